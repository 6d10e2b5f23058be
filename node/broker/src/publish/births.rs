//! Records Sparkplug births in the replicated state while a flow decodes Sparkplug.
//!
//! The record is a command of its own, proposed just ahead of the publish. The device uses its new aliases even if that
//! publish is refused, and a birth at QoS 0 keeps its direct path.

use std::sync::Arc;

use cluster::raft::{Abandoned, Applied};
use mqtt::sparkplug::Topic;
use mqtt::{Publication, ReasonCode, tenant};
use session::{Cause, Conn, PublishOrder, Reason};
use state::{Birth, BirthBatch, BirthOrigin, BirthPosition, Command, State};

use super::{Order, Publisher};
use crate::log::Proposal;

/// What a publish is to the registry of births.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SparkplugRole {
    #[default]
    Untracked,
    Birth,
    /// It may use the aliases of a birth.
    Data,
}

impl SparkplugRole {
    #[inline]
    pub(super) fn of(publication: &Publication<'_>, state: &State) -> Self {
        match state.tracks_births().then(|| Topic::parse(publication.topic)).flatten() {
            None => Self::Untracked,
            // An empty one only deletes a retained message.
            Some(topic) if topic.is_birth() && !publication.payload.is_empty() => Self::Birth,
            Some(_) => Self::Data,
        }
    }
}

impl Publisher {
    fn is_birth(&self, publication: &Publication<'_>) -> bool {
        SparkplugRole::of(publication, &self.node.state()) == SparkplugRole::Birth
    }

    fn birth_command(&self, birth: &Publication<'_>, conn: Option<&Conn>) -> Command {
        let user = conn.and_then(Conn::principal).map(|user| &*user.name);
        let publisher = conn.and_then(Conn::claim).map(|(client, incarnation)| (client.clone(), incarnation));
        let owner = match tenant::of_topic(birth.topic) {
            Some(tenant) => format!("{}{tenant}", tenant::PREFIX).into(),
            None => user.unwrap_or_default().into(),
        };
        // When the disk is short, only the end of the previous birth is recorded.
        let table = (!self.node.refuses_writes()).then(|| sql::metric_table(birth.payload)).flatten();
        let birth = Birth { topic: birth.topic.into(), table: table.map(Arc::new), preceded_by: Vec::new() };
        Command::Births(BirthBatch { origin: BirthOrigin::Local { owner, publisher }, births: vec![birth] })
    }

    /// It counts as a logged publish, so the client's next direct ones wait until it is applied.
    pub(super) fn record_birth(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        birth: &Publication<'_>,
        order: &mut Order,
    ) {
        let command = self.birth_command(birth, Some(conn));
        let (order, bytes) = (order.get_or_insert_default(), birth.size_bytes());
        order.birth_started(bytes);
        if self.node.is_congested() {
            order.log_is_congested();
        }
        let (this, conn) = (self.clone(), conn.clone());
        let done = move |result: Result<Applied, Abandoned>| {
            // The connection has ended with its epoch, and the caller of `submit` may hold the lock.
            let Ok(applied) = result else { return };
            if let Some(order) = conn.publish_order().lock().as_mut() {
                order.birth_ended(applied.at.index, bytes);
                order.throttle_if(|| this.node.log.is_saturated());
            }
            this.drain_held(&conn);
        };
        self.node.log.submit(Proposal::of_node(command), done);
    }

    /// For the API and for flows, whose publishes all follow it through the log.
    pub(super) fn record_operator_birth(&self, publication: &Publication<'_>) {
        if self.is_birth(publication) {
            self.node.log.submit(Proposal::of_node(self.birth_command(publication, None)), drop);
        }
    }

    /// Call this when a publish is refused before it could be recorded. Data after a lost birth would get the names of the
    /// previous one, whereas an edge node that reconnects publishes its births again.
    pub(super) fn disconnect_if_birth(&self, conn: &Arc<Conn>, publication: &Publication<'_>) {
        if self.is_birth(publication) {
            conn.close(Cause::Server, Reason::new(ReasonCode::ServerBusy, "a Sparkplug birth was refused"));
        }
    }

    /// The position of a publish that takes the direct path now.
    pub(super) fn birth_position(&self, role: SparkplugRole, order: &Order) -> Option<BirthPosition> {
        let revision = (role == SparkplugRole::Data).then(|| self.node.state().births().revision())?;
        let is_overtaking = order.as_deref().is_some_and(PublishOrder::has_births_in_flight);
        Some(if is_overtaking {
            BirthPosition::Overtaking(revision)
        } else {
            BirthPosition::Revision(revision)
        })
    }
}
