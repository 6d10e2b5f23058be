//! The center's end of site links: the handshake, control frames, and the decoding of messages. `publish/site_holds.rs` tells
//! a site of its holds, and `apply` does the rest.

use std::sync::Arc;

use auth::Ask;
use mqtt::{Publication, QoS, ReasonCode};
use parking_lot::Mutex;
use session::{AckTicket, Cause, Conn, ConnectRequest, LinkPhase, Reason, SiteLink};
use site_link::seal::{Content, Sealer};
use site_link::{
    Accept, CONTROL_TOPIC, Context, Decoded, Decoder, EXPIRED, Frame as _, Malformed, Notice, Offer, Origin,
    Position, Release, Request, declares_replacement, report_topic, stable_hash,
};
use state::{Command, DropReason, LinkedPublish, Outcome, SessionChoice, SiteCommand, SiteKey, SiteSync};

use crate::access::Acl;
use crate::log::{ChangeFailed, Proposal, Sponsor};
use crate::node::LocalNode;
use crate::node::clients::requester_of;

/// A longer list of subscriptions is not announced.
const SUBSCRIPTIONS_MAX_BYTES: usize = 32 << 10;
/// A site that is less far behind has sent the duplicates before it could read a notice.
const RECEIVED_AHEAD_MIN: u64 = 1_000;
const RECEIVED_RANGES_MAX: usize = 2_048;
/// Bounds the notices that a connection can ask for.
const RECEIVED_NOTICES_MAX: usize = 16;

/// A site's message, ready to be published.
pub(crate) struct SiteMessage {
    pub decoded: Decoded,
    pub expiry_s: Option<u32>,
    pub link: Option<LinkedPublish>,
}

/// The session that a link gets instead of the requested one.
pub(crate) struct SiteSession {
    pub client_id: Arc<str>,
    pub expiry_s: u32,
}

pub struct SiteLinks {
    node: Arc<LocalNode>,
    acl: Arc<Acl>,
    /// The cluster's secret, from which the keys for the sites' seals are derived.
    secret: Vec<u8>,
}

impl SiteLinks {
    pub(crate) fn new(node: &Arc<LocalNode>, acl: &Arc<Acl>, secret: Vec<u8>) -> Arc<Self> {
        Arc::new(Self { node: node.clone(), acl: acl.clone(), secret })
    }

    /// Forgets a site and its positions. A site that is still running registers again.
    ///
    /// # Errors
    /// See [`ChangeFailed`].
    pub async fn remove(&self, site: SiteKey) -> Result<(), ChangeFailed> {
        self.node.log.change(Command::Site(SiteCommand::Remove { site })).await.map(drop)
    }

    /// Accepts the offer in the CONNECT of an admitted client. `None`: it speaks plain MQTT. `may_claim` says whether it may
    /// have another client ID than it asked for.
    pub(crate) fn accept(
        &self,
        conn: &Conn,
        request: &ConnectRequest<'_>,
        may_claim: impl FnOnce(&str) -> bool,
    ) -> Option<SiteSession> {
        let offer = Offer::from_handshake(request.user_properties).filter(Offer::is_valid)?;
        let names = conn.namespace();
        let site = SiteKey {
            name: names.global_name(&offer.site).into(),
            user: conn.principal().map(|principal| principal.name.clone()),
        };
        let topic = report_topic(&offer.site);
        let ask = Ask::Publish { topic: &names.mount(&topic), qos: QoS::AtLeastOnce, retain: true };
        // A known site needs no permission: without its link, it would repeat messages while an ACL is broken.
        let is_known = self.node.state().sites().get(&site).is_some();
        if request.client_id.is_empty()
            || conn.is_observer()
            || !(is_known || self.acl.permits_as(conn, request.client_id, ask))
        {
            return None;
        }
        let (mut client_id, mut choice) = {
            let state = self.node.state();
            let replaces = declares_replacement(request.user_properties);
            let has_session = |id: &str| state.sessions().has_session(id);
            state.sites().choose_session(&site, &offer, replaces, request.client_id, has_session)
        };
        if choice != SessionChoice::Requested && !may_claim(&client_id) {
            client_id = request.client_id.into();
            choice = SessionChoice::Requested;
        }
        let is_contested = {
            let state = self.node.state();
            if !state.sites().has_room(&site, &client_id, state.cluster()) {
                return None;
            }
            state.sessions().owner(&client_id).is_some()
                && state.sites().has_other_instance(&client_id, &offer)
        };
        let sealer =
            Sealer::delegate(offer.cluster.as_str().into(), &self.secret, &site.name, site.user.as_deref());
        // The site chose its interval before it knew the broker, and commands should outlast any outage.
        let is_inbound = offer.role == state::SiteRole::Down;
        let expiry_s = if is_inbound && request.expiry_s > 0 {
            conn.limits().session_expiry_max_s
        } else {
            request.expiry_s
        };
        conn.set_link(SiteLink {
            accept: Accept {
                clock_ms: self.node.clock.now_ms(),
                delegate: sealer.public_key.0.clone(),
                is_contested,
                is_diverted: choice == SessionChoice::Diverted,
            },
            decoder: Mutex::new(Decoder::new(sealer)),
            phase: Mutex::new(LinkPhase::Suspended),
            announced_filters: Mutex::default(),
            announced_sequences: Mutex::default(),
            site,
            offer,
            choice,
        });
        Some(SiteSession { client_id, expiry_s })
    }

    /// Handles a PUBLISH on a link. `None`: there is nothing to publish, and it has been answered.
    pub(crate) fn receive(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        link: &Arc<SiteLink>,
        publication: &Publication<'_>,
        ticket: Option<AckTicket>,
    ) -> Option<SiteMessage> {
        let Publication { topic, payload, properties, .. } = *publication;
        let local_topic = conn.namespace().unmount(topic).unwrap_or(topic.into());
        let received = if ticket.is_none() && local_topic == CONTROL_TOPIC {
            self.control(conn, link, payload).map(|()| None)
        } else {
            let decoded = link.decoder.lock().decode(Content { topic: &local_topic, payload }, properties);
            decoded.map(|decoded| self.unless_expired(conn, topic, decoded, ticket))
        };
        received.unwrap_or_else(|Malformed| {
            conn.close(Cause::Lost, Reason::new(ReasonCode::ProtocolError, "malformed frame on a site link"));
            None
        })
    }

    fn unless_expired(
        &self,
        conn: &Arc<Conn>,
        topic: &str,
        decoded: Decoded,
        ticket: Option<AckTicket>,
    ) -> Option<SiteMessage> {
        let Context { origin, position, attempt, deadline_ms } = decoded.context;
        let is_sequenced = decoded.context.is_sequenced();
        let left_ms = (deadline_ms > 0).then(|| deadline_ms.saturating_sub(self.node.clock.now_ms()));
        let is_duplicate = || is_sequenced && self.node.state().sites().has_received(conn.client(), position);
        if left_ms == Some(0) && !is_duplicate() {
            self.node.drops.publish(conn, DropReason::MessageExpired, Some(topic));
            if let Some(ticket) = ticket {
                conn.acks().acknowledge(ticket, EXPIRED);
            }
            return None;
        }
        let link = match ticket {
            None => None,
            Some(_) if is_sequenced => {
                let is_relayed = origin == Origin::Relayed;
                Some(LinkedPublish::Up { incarnation: conn.incarnation()?, position, attempt, is_relayed })
            }
            Some(_) => Some(LinkedPublish::Unsequenced),
        };
        let expiry_s =
            left_ms.map(|ms| u32::try_from(ms.saturating_add(500) / 1_000).unwrap_or(u32::MAX).max(1));
        Some(SiteMessage { decoded, expiry_s, link })
    }

    fn control(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        link: &Arc<SiteLink>,
        frame: &[u8],
    ) -> Result<(), Malformed> {
        match Request::from_bytes(frame)? {
            Request::Certificate(certificate) => link.decoder.lock().sealer.set_certificate(&certificate),
            Request::Base { position, time_ms } => {
                link.decoder.lock().rebase(position, time_ms);
                self.announce_received(conn, link, position);
            }
            Request::Sync(release) => {
                // One at a time, which bounds what a connection has waiting for the log.
                if std::mem::replace(&mut *link.phase.lock(), LinkPhase::Syncing) == LinkPhase::Syncing {
                    return Err(Malformed);
                }
                self.sync(conn.clone(), link.clone(), release);
            }
        }
        Ok(())
    }

    fn sync(self: &Arc<Self>, conn: Arc<Conn>, link: Arc<SiteLink>, release: Release) {
        let Some((client, incarnation)) = conn.claim() else { return };
        let command = Command::Site(SiteCommand::Sync(Box::new(SiteSync {
            site: link.site.clone(),
            client: client.clone(),
            incarnation,
            choice: link.choice,
            offer: link.offer.clone(),
            accepted_ms: link.accept.clock_ms,
            release,
        })));
        let this = self.clone();
        self.node.log.submit(
            Proposal::new(Sponsor::Requester(requester_of(&conn)), command),
            move |result| {
                match result.map(|applied| applied.outcome) {
                    Ok(Outcome::Ok) => session::batch_writes(|| {
                        *link.phase.lock() = LinkPhase::Open;
                        this.announce_subscriptions(&conn, &link);
                        conn.notify_site(&Notice::Synced { clock_ms: this.node.clock.now_ms() });
                    }),
                    Ok(Outcome::Stale) => conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver),
                    Ok(_) => conn
                        .close(Cause::Server, Reason::new(ReasonCode::QuotaExceeded, "too many site links")),
                    // The epoch has ended, and the connection with it.
                    Err(_) => {}
                }
            },
        );
    }

    /// Spares a restarted or restored site from sending again what this cluster has, once per sequence.
    fn announce_received(&self, conn: &Arc<Conn>, link: &SiteLink, from: Position) {
        let mut announced = link.announced_sequences.lock();
        if announced.len() == RECEIVED_NOTICES_MAX || announced.contains(&from.sequence) {
            return;
        }
        announced.push(from.sequence);
        drop(announced);
        let received = self.node.state().sites().received_from(conn.client(), from, RECEIVED_RANGES_MAX);
        if received.ranges.last().is_some_and(|last| last.end() - from.index >= RECEIVED_AHEAD_MIN) {
            conn.notify_site(&Notice::Received(received));
        }
    }

    /// Lets the site notice a filter that it no longer wants or has lost, without polling.
    fn announce_subscriptions(&self, conn: &Arc<Conn>, link: &SiteLink) {
        let subscriptions = self.node.state().sessions().subscriptions(conn.client());
        let access = self.acl.read_access(conn);
        let permitted =
            subscriptions.iter().filter(|subscription| access.permits_filter(&subscription.filter));
        let filters: Vec<String> = permitted
            .filter_map(|subscription| Some(conn.namespace().unmount(&subscription.filter)?.into_owned()))
            .collect();
        let digest = stable_hash(filters.iter().flat_map(|filter| [filter.as_bytes(), b"\0"]));
        let has_changed = link.announced_filters.lock().replace(digest) != Some(digest);
        if has_changed && filters.iter().map(String::len).sum::<usize>() <= SUBSCRIPTIONS_MAX_BYTES {
            conn.notify_site(&Notice::Subscriptions(filters));
        }
    }
}
