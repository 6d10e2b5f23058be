//! Keeps a client's retained messages in order when it moves to another node. Its old node may get a message into the
//! log long after that. So a message that the client still waits for names its connection, and `apply` drops it if the
//! client id has gone to another one ([`Command::Retain`](state::Command::Retain)).

use mqtt::{Publication, QoS, topic};
use session::{Conn, Durability, PublishOrder};
use state::{Incarnation, RETAIN_LEVEL};

use super::Broker;
use super::publish::{Order, Request};

impl Broker {
    /// The incarnation that must still own the client id when the publish is applied. `None`: it is applied in any case.
    pub(super) fn required_incarnation(&self, request: &Request<'_>, order: &Order) -> Option<Incarnation> {
        self.may_drop_if_late(request, order).then(|| request.conn.incarnation())?
    }

    fn may_drop_if_late(&self, request: &Request<'_>, order: &Order) -> bool {
        is_retained_before_acknowledged(request.conn, request.publication)
            // After DISCONNECT the client id is released already, and the client may never send the message again.
            && !order.as_deref().is_some_and(PublishOrder::is_disconnected)
            && self.state().cluster().feature_level() >= RETAIN_LEVEL
    }
}

/// Whether the client hears nothing of this message before it is retained, and so cannot rely on it.
fn is_retained_before_acknowledged(conn: &Conn, publication: &Publication<'_>) -> bool {
    // That command names the incarnation together with the packet id.
    let is_exactly_once = || publication.qos == QoS::ExactlyOnce && conn.is_persistent();
    publication.retain
        && publication.qos != QoS::AtMostOnce
        && conn.durability() == Durability::Quorum
        && !is_exactly_once()
        && !topic::is_delayed(publication.topic)
}
