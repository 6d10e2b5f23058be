//! A node without sockets or files, through which the simulation calls the HTTP API.

use std::sync::Arc;

use cluster::store::{DataDir, Identity};
use tokio::runtime::Handle;

use super::Node;
use crate::process::Shared;
use crate::testing::NoInquiries;
use crate::{Configuration, Member};

impl Node {
    /// Wraps a member that is serving clients. It runs no monitors and answers no inquiries.
    pub fn simulated(
        member: Arc<Member>,
        identity: Arc<Identity>,
        configuration: Configuration,
    ) -> Arc<Self> {
        let shared = Shared {
            configuration: Arc::new(configuration),
            dir: DataDir::new("/nonexistent"),
            info: member.info().clone(),
            loops: 0,
            archive: None,
            acceptors: Vec::new(),
            ticket_keys: Arc::default(),
            handles_sighup: false,
        };
        let node = Self::new(&shared, identity, None, Handle::current(), Arc::new(NoInquiries));
        node.member.write().replace(member);
        node.mqtt.listening.send_replace(true);
        node
    }
}
