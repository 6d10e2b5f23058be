//! The center's end of a [site link](site_link), as far as it belongs to one connection.

use std::sync::Arc;

use parking_lot::Mutex;
use site_link::{Accept, Decoder, Frame as _, Notice, Offer};
use state::{SessionChoice, SiteKey};

use crate::Conn;

#[derive(Debug)]
pub struct SiteLink {
    pub site: SiteKey,
    pub offer: Offer,
    pub accept: Accept,
    pub choice: SessionChoice,
    /// Only the connection's owner locks it.
    pub decoder: Mutex<Decoder>,
    /// No other lock is taken under this one.
    pub phase: Mutex<LinkPhase>,
    /// A digest of the last [`Notice::Subscriptions`].
    pub announced_filters: Mutex<Option<u64>>,
    /// The sequences that were considered for a [`Notice::Received`].
    pub announced_sequences: Mutex<Vec<u64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkPhase {
    /// Publishes are refused until the site syncs: it has not attached yet, or they would overtake a refused one.
    Suspended,
    Syncing,
    Open,
}

impl Conn {
    /// Makes this connection a link. Must precede CONNACK.
    pub fn set_link(&self, link: SiteLink) {
        self.out.lock().cold().link = Some(Arc::new(link));
        self.mark_as_link();
    }

    /// Costs an ordinary client only the test of a flag.
    #[inline]
    pub fn link(&self) -> Option<Arc<SiteLink>> {
        if !self.is_link() {
            return None;
        }
        self.out.lock().cold.as_ref()?.link.clone()
    }

    /// Sends a control frame. Like an acknowledgement, it answers a packet of the site, and is never dropped.
    pub fn notify_site(self: &Arc<Self>, notice: &Notice) {
        self.with_out(|out| out.append(|buffer| notice.write_packet(buffer)));
    }
}
