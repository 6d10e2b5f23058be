//! The cluster, its members and its CA.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use util::open_enum::OpenEnum;

/// The cluster as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterStatus {
    /// `null`: the node is not in a cluster yet.
    pub cluster_id: Option<String>,
    /// The responding node formed a standalone cluster because none was configured. While it is empty, it can join
    /// another cluster; `cluster init` makes the standalone cluster permanent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub alone: bool,
    /// Name of the responding node.
    pub node: String,
    /// Name of the leader; `null` if unknown.
    pub leader: Option<String>,
    /// The Raft term, which increases with every election.
    pub term: u64,
    /// The newest feature level that all members support; 0: not agreed on yet.
    pub feature_level: u32,
    /// SHA-256 fingerprint of the cluster CA's certificate that this node uses, hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// Human-readable progress of the responding node, from when it joins or restarts until it serves clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub startup: Option<String>,
    /// Sorted by name.
    pub members: Vec<Member>,
}

impl ClusterStatus {
    /// The reasons why the cluster is not healthy, for people.
    pub fn problems(&self) -> Vec<String> {
        if self.cluster_id.is_none() {
            return vec![format!("{} is not in a cluster yet", self.node)];
        }
        let mut wrong = Vec::new();
        if self.leader.is_none() {
            wrong.push("no leader is known".to_owned());
        }
        if self.members.is_empty() {
            wrong.push("no members are known".to_owned());
        }
        for member in &self.members {
            match &member.state {
                OpenEnum::Known(MemberState::Up) => {}
                OpenEnum::Known(MemberState::Down) => wrong.push(format!("{} is down", member.name)),
                OpenEnum::Unknown(state) => wrong.push(format!("{} is {state}", member.name)),
            }
            if let Some(trouble) = &member.trouble {
                wrong.push(format!("{}: {trouble}", member.name));
            }
        }
        wrong
    }
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Member {
    /// 16 hexadecimal digits.
    pub id: String,
    pub name: String,
    pub role: OpenEnum<Role>,
    /// The committed state of the member. If the responding node has lost quorum: whether it can reach the member.
    pub state: OpenEnum<MemberState>,
    /// Seconds since the member last replied to the responding node, which probes it every five seconds. Absent for
    /// the responding node itself, and for a member that has not replied since that node started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heard_s_ago: Option<u64>,
    /// The node is disconnecting its clients and refusing new ones.
    #[serde(default)]
    pub draining: bool,
    /// Peer address, HOST:PORT.
    pub peer_addr: String,
    /// Address of the HTTP API, HOST:PORT; empty if disabled.
    pub api_addr: String,
    /// Address for MQTT clients, HOST:PORT; empty if disabled.
    pub mqtt_addr: String,
    /// Address for MQTT over WebSocket, HOST:PORT; empty if disabled.
    pub ws_addr: String,
    /// The last Raft log index that the member is known to have applied.
    pub applied: u64,
    /// Number of entries by which `applied` trails the responding node's Raft log.
    pub lag: u64,
    /// Version of Rookery that the member runs.
    pub version: String,
    /// The abbreviated git commit of its build; absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Whether it is the leader.
    pub leader: bool,
    /// A problem reported by the member, or a note that it is unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "MemberRole")]
pub enum Role {
    /// Votes and counts toward the quorum.
    Voter,
    /// Replicates the Raft log, but does not vote.
    Learner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MemberState {
    Up,
    Down,
}

/// A join token.
// Not `Debug`: it must not reach a log.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JoinToken {
    pub token: String,
    /// Seconds until it expires.
    pub expires_in_s: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewLeader {
    /// Name of the new leader.
    pub leader: String,
}

/// The CA status of each member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CaStatus {
    /// SHA-256 fingerprint of the CA certificate that the responding node uses, hexadecimal.
    pub fingerprint: String,
    /// A member trusts two CAs: a rotation is in progress, or was interrupted and must be resumed.
    pub rotating: bool,
    /// Sorted by name.
    pub members: Vec<CaMember>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CaMember {
    pub name: String,
    pub state: OpenEnum<CaState>,
    /// Fingerprint of the member's CA certificate; `null` if the member is unreachable.
    pub fingerprint: Option<String>,
}

/// A member's progress in a CA rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CaState {
    /// Trusts only the CA that it uses.
    Settled,
    /// Also trusts the next CA.
    TrustsNext,
    /// Uses the new CA, and still trusts the old one.
    TrustsOld,
    Unreachable,
}

/// Body of `POST /api/v1/cluster/token`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    /// Token lifetime in seconds, from one minute to one month.
    pub ttl_s: u64,
}

/// Body of `POST /api/v1/cluster/join`.
// Not `Debug`: it holds a secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinRequest {
    /// Peer addresses of members, HOST:PORT; one must be reachable. Defaults to the addresses in the token.
    #[serde(default)]
    pub seeds: Vec<String>,
    /// A join token issued by a member.
    pub token: String,
}

/// Body of `POST /api/v1/cluster/forget`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ForgetRequest {
    /// Name or ID of the node.
    pub node: String,
    /// Remove the node even if it is up.
    #[serde(default)]
    pub force: bool,
}

/// Optional body of `POST /api/v1/cluster/transfer-leader`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// Name or ID of the new leader. Defaults to the most up-to-date voter.
    #[serde(default)]
    pub to: Option<String>,
}

/// Optional body of `POST /api/v1/cluster/rotate-ca`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateRequest {
    /// Skip unreachable members. They must rejoin afterwards.
    #[serde(default)]
    pub force: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_name_what_is_unhealthy() {
        let member = |name: &str, state: &str, trouble: Option<&str>| -> Member {
            let member = serde_json::json!({
                "id": "", "name": name, "role": "voter", "state": state, "peer_addr": "", "api_addr": "",
                "mqtt_addr": "", "ws_addr": "", "applied": 0, "lag": 0, "version": "", "leader": false,
                "trouble": trouble
            });
            serde_json::from_value(member).expect("a member")
        };
        let none = ClusterStatus { node: "n1".to_owned(), ..ClusterStatus::default() };
        let (up, down) = (member("n1", "up", None), member("n2", "down", None));
        let ailing = member("n3", "up", Some("its disk is full"));
        let well = ClusterStatus {
            cluster_id: Some("c".to_owned()),
            leader: Some("n1".to_owned()),
            members: vec![up.clone()],
            ..none.clone()
        };
        for (cluster, wrong) in [
            (none, &["n1 is not in a cluster yet"][..]),
            (well.clone(), &[]),
            (ClusterStatus { members: vec![], ..well.clone() }, &["no members are known"]),
            (ClusterStatus { leader: None, ..well.clone() }, &["no leader is known"]),
            (
                ClusterStatus { members: vec![up, down, ailing], ..well },
                &["n2 is down", "n3: its disk is full"],
            ),
        ] {
            assert_eq!(cluster.problems(), wrong);
        }
    }
}
