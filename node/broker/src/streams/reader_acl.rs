//! Caches what a reader may get until the ACL, the user's groups or the stream may have changed.

use mqtt::QoS;
use tokio::sync::watch;

use super::Streams;
use super::fan_out::Parked;
use super::readers::Reader;
use crate::access::read::StreamGrant;

pub(super) struct ReaderAcl {
    changes: watch::Receiver<u64>,
    /// The value of `changes` when `grant` was decided.
    version: u64,
    /// The QoS that `grant` was decided for. `None`: it has to be decided again.
    qos: Option<QoS>,
    /// `None`: the reader is denied altogether.
    pub grant: Option<StreamGrant>,
}

impl ReaderAcl {
    pub(super) fn new(streams: &Streams) -> Self {
        Self { changes: streams.node.changes(), version: 0, qos: None, grant: None }
    }

    /// Updates the grant, and returns whether there is one.
    pub(super) fn refresh(&mut self, streams: &Streams, reader: &Reader, qos: QoS) -> bool {
        if self.is_stale() || self.qos != Some(qos) {
            self.version = *self.changes.borrow_and_update();
            let access = streams.acl.read_access(&reader.conn);
            self.grant = access.stream_grant(&reader.stream, reader.filter.as_deref(), qos);
            self.qos = Some(qos);
        }
        self.grant.is_some()
    }

    /// Lends the decision to the fan-out, which then delivers from `offset` on.
    pub(super) fn park(&self, offset: u64) -> Option<Parked> {
        Some(Parked { offset, grant: self.grant.clone()?, acl_version: self.version })
    }

    pub(super) fn is_stale(&self) -> bool {
        self.changes.has_changed().unwrap_or(false)
    }

    /// Waits until the decision may have changed, or the reader is woken.
    pub(super) async fn wait(&mut self, reader: &Reader) {
        tokio::select! {
            biased;
            Ok(()) = self.changes.changed() => self.qos = None,
            () = reader.wake.notified() => {}
        }
    }
}
