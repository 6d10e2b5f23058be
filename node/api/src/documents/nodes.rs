//! Nodes, their listeners, and draining.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{MemberState, Role};

/// Stands for the answering node wherever a request names one. No node has this name.
pub const SELF: &str = "@self";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeList {
    pub nodes: Vec<NodeInfo>,
}

/// A member and the number of its clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeInfo {
    /// 16 hexadecimal digits.
    pub id: String,
    pub name: String,
    pub role: Role,
    /// The state that the cluster has agreed on. If the answering node is cut off from the majority: whether the member
    /// answers it.
    pub state: MemberState,
    /// Seconds since the member last answered the answering node, which asks every five seconds. Absent for the
    /// answering node itself, and for a member that has not answered since that node started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heard_s_ago: Option<u64>,
    pub leader: bool,
    /// The drain in progress; `null`: the node does not drain.
    pub draining: Option<DrainInfo>,
    /// Number of connected clients.
    pub clients: u64,
    /// HOST:PORT; empty: it does not listen.
    pub mqtt_addr: String,
    pub api_addr: String,
    /// Server Reference that redirects clients to this node; empty: none are redirected.
    pub server_reference: String,
    pub version: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrainInfo {
    /// Clients disconnected per second, at most.
    pub rate_per_s: u32,
    /// The node will be removed from the cluster.
    pub for_good: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListenerList {
    /// Sorted by node and name.
    pub listeners: Vec<ListenerInfo>,
    /// Names of nodes that did not answer.
    pub unanswered: Vec<String>,
}

/// A listener for MQTT clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ListenerInfo {
    /// Name of the node.
    pub node: String,
    /// Name of the listener: its section of `[listeners]`, such as `tls` or `tls.devices`.
    pub name: String,
    /// IP:PORT.
    pub address: String,
    /// Clients connected through this listener.
    pub connections: u64,
    /// `null`: only the node's limit applies.
    pub connections_max: Option<u32>,
    /// Connections accepted per second, at most; `null`: only the node's limit applies.
    pub accept_rate_per_s: Option<u64>,
    /// What an acknowledgement of a publish promises on this listener.
    pub durability: String,
    /// Only proxies may connect, and must send the client's address in a PROXY header.
    pub proxy_protocol: bool,
}

/// Body of `POST /api/v1/nodes/{node}/drain`, which may be left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// Clients to disconnect per second, at most; without it, `drain.rate` of the answering node.
    #[serde(default)]
    pub rate_per_s: Option<u32>,
}

/// Body of `POST /api/v1/nodes/{node}/decommission`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DecommissionRequest {
    /// Clients to disconnect per second, at most; without it, `drain.rate` of the answering node.
    #[serde(default)]
    pub rate_per_s: Option<u32>,
    /// How long the drain may take, seconds: up to a day.
    pub timeout_s: u64,
}
