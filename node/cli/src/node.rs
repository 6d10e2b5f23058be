//! `rookery node …`

use std::time::Duration;

use api::MemberState;
use api::nodes::{DecommissionRequest, DrainRequest, NodeInfo, NodeList, SELF};
use serde_json::json;
use util::env;

use super::args::{Format, NodeArgs, NodeCommand};
use super::client::{Api, escape};
use super::cluster::{fetch, heard, json_name, warn_of_two_voters, warn_without_leader};
use super::exit::{Exit, Failure};
use super::listeners::Listeners;
use super::out;
use super::progress::{self, Progress};

const POLL: Duration = Duration::from_millis(200);
/// The default of `--timeout`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(600);
/// Added to the timeout for the node's clients: the rest of a decommission takes time, too.
const GRACE: Duration = Duration::from_secs(60);

pub async fn run(command: NodeCommand, format: Format) -> Result<(), Failure> {
    match command {
        NodeCommand::Ls(api) => {
            let api = Api::new(api.api);
            let NodeList { mut nodes } = api.get("/api/v1/nodes").await?;
            if nodes.iter().any(|node| node.mqtt_addr.is_empty()) {
                let listeners = Listeners::for_table(&api, format).await;
                for node in &mut nodes {
                    listeners.fill_in(&mut node.mqtt_addr, &node.name, "mqtts");
                }
            }
            warn_without_leader(nodes.iter().any(|node| node.leader));
            out::show(format, &nodes, |nodes| table(nodes))
        }
        NodeCommand::Ready(api) => {
            let readiness = Api::new(api.api).readiness().await?;
            out::show(format, &readiness, |readiness| {
                if readiness.ready { "ready\n".to_owned() } else { String::new() }
            })?;
            if readiness.ready {
                return Ok(());
            }
            Err(Failure::new(Exit::Unhealthy, format!("not ready: {}", readiness.reasons.join("; "))))
        }
        NodeCommand::Drain { api, node, rate, timeout, delay, wait } => {
            let api = Api::new(api.api);
            if let Some(delay) = delay {
                out::say(&format!("draining starts in {delay:?}"));
                tokio::time::sleep(delay).await;
            }
            let request = DrainRequest { rate_per_s: rate };
            let mut info: NodeInfo = api.post(&path(&or_self(node), "/drain"), &request).await?;
            let name = out::printable(&info.name);
            let rate_per_s = info.draining.map_or(0, |drain| drain.rate_per_s);
            out::say(&format!("draining {name}: {} clients at {rate_per_s} per second", info.clients));
            if wait {
                let wait = async |timeout| wait_until_drained(&api, info.clone(), timeout).await;
                info = with_drain_timeout(&api, &info, timeout, wait).await?;
                out::say(&format!("{name} has no clients left"));
            }
            out::show(format, &info, |info| table(std::slice::from_ref(info)))
        }
        NodeCommand::Undrain { api, node } => {
            let info: NodeInfo =
                Api::new(api.api).post(&path(&or_self(node), "/undrain"), &json!({})).await?;
            out::say(&format!("{} accepts clients again", out::printable(&info.name)));
            out::show(format, &info, |info| table(std::slice::from_ref(info)))
        }
        NodeCommand::Decommission { api, node, rate, timeout, yes, ignore_not_found } => {
            let info: NodeInfo = match Api::new(api.api.clone()).get(&path(&node, "")).await {
                Err(failure) if ignore_not_found && failure.exit == Exit::NotFound => {
                    out::say(&format!("{} is not a member", out::printable(&node)));
                    return out::done(format, &out::Removed { removed: None::<String> });
                }
                found => found?,
            };
            warn_of_two_voters(&fetch(&Api::new(api.api.clone())).await?, &info.name);
            let name = out::printable(&info.name);
            // A node that is up hands its buffers over first.
            let warning = if info.state == MemberState::Down {
                format!("Messages that flows buffer on {name} are lost. ")
            } else {
                String::new()
            };
            out::confirm(
                &format!(
                    "{warning}Permanently remove {name} from the cluster and disconnect its {} clients?",
                    info.clients
                ),
                yes,
            )?;
            let remove = async |timeout| decommission(&api.api, &info, rate, timeout).await;
            with_drain_timeout(&Api::new(api.api.clone()), &info, timeout, remove).await?;
            out::say(&format!("{name} is no longer a member"));
            out::done(format, &out::Removed { removed: Some(info.name) })
        }
    }
}

fn or_self(node: Option<String>) -> String {
    node.unwrap_or_else(|| SELF.to_owned())
}

/// The API's path for a node, or for an action on it.
pub(super) fn path(node: &str, verb: &str) -> String {
    let node = if node == SELF { node.to_owned() } else { escape(node) };
    format!("/api/v1/nodes/{node}{verb}")
}

/// Runs `attempt` with the user's `timeout`. Without one, repeats it for as long as clients leave the node.
async fn with_drain_timeout<T>(
    api: &Api,
    info: &NodeInfo,
    timeout: Option<Duration>,
    attempt: impl AsyncFn(Duration) -> Result<T, Failure>,
) -> Result<T, Failure> {
    if let Some(timeout) = timeout {
        return attempt(timeout).await;
    }
    let clients = async || Ok(api.get::<NodeInfo>(&path(&info.id, "")).await?.clients);
    progress::repeat_while_shrinking(info.clients, async || attempt(DRAIN_TIMEOUT).await, clients).await
}

/// The progress of a node that drains.
pub(super) async fn clients_left(api: &Api, node: &str) -> Result<String, Failure> {
    Ok(drain_status(&api.get(&path(node, "")).await?))
}

fn drain_status(info: &NodeInfo) -> String {
    format!("{}: {} clients left", out::printable(&info.name), info.clients)
}

/// Waits until the node has no clients, and returns its last state.
async fn wait_until_drained(api: &Api, mut info: NodeInfo, timeout: Duration) -> Result<NodeInfo, Failure> {
    let deadline = env::now() + timeout;
    let mut progress = Progress::start();
    while info.clients > 0 {
        if info.draining.is_none() {
            let message = format!(
                "{} is no longer draining: it was undrained or restarted",
                out::printable(&info.name)
            );
            return Err(Failure::new(Exit::Error, message));
        }
        if env::now() >= deadline {
            let message = format!(
                "{} still has {} clients after {} s and is still draining; cancel with `rookery node undrain`",
                out::printable(&info.name),
                info.clients,
                timeout.as_secs()
            );
            return Err(Failure::new(Exit::Timeout, message));
        }
        tokio::time::sleep(POLL.min(deadline.saturating_duration_since(env::now()))).await;
        info = api.get(&path(&info.id, "")).await?;
        progress.update(&drain_status(&info));
    }
    Ok(info)
}

/// Removes the node from the cluster, and shows meanwhile how many clients are left.
async fn decommission(
    node: &NodeArgs,
    info: &NodeInfo,
    rate_per_s: Option<u32>,
    timeout: Duration,
) -> Result<(), Failure> {
    let api = Api::new(node.clone()).with_timeout(timeout + GRACE);
    let request = DecommissionRequest { rate_per_s, timeout_s: timeout.as_secs() };
    let path_of = path(&info.id, "/decommission");
    let asked = api.post(&path_of, &request);
    let mut progress = Progress::start();
    let watched = async {
        let api = Api::new(node.clone());
        loop {
            tokio::time::sleep(POLL).await;
            // This only shows progress; the other request returns the result.
            if let Ok(status) = clients_left(&api, &info.id).await {
                progress.update(&status);
            }
        }
    };
    tokio::select! {
        answer = asked => answer,
        () = watched => unreachable!("it loops forever"),
    }
}

fn table(nodes: &[NodeInfo]) -> String {
    let rows = nodes.iter().map(|node| {
        let state = match node.draining {
            Some(drain) if drain.for_good => "leaving".to_owned(),
            Some(_) => "draining".to_owned(),
            None => json_name(&node.state),
        };
        [
            node.name.clone(),
            if node.leader { "leader".to_owned() } else { json_name(&node.role) },
            state,
            node.clients.to_string(),
            node.mqtt_addr.clone(),
            node.server_reference.clone(),
            util::version::join(&node.version, node.commit.as_deref()),
            node.id.clone(),
            heard(node.heard_s_ago),
        ]
    });
    out::table(["NAME", "ROLE", "STATE", "CLIENTS", "MQTT", "REFERENCE", "VERSION", "ID", "HEARD"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::nodes::DrainInfo;
    use api::{MemberState, Role};

    fn node(name: &str, draining: Option<bool>) -> NodeInfo {
        NodeInfo {
            id: "00000000000000aa".to_owned(),
            name: name.to_owned(),
            role: Role::Voter.into(),
            state: MemberState::Up.into(),
            heard_s_ago: None,
            leader: name == "n1",
            draining: draining.map(|for_good| DrainInfo { rate_per_s: 1_000, for_good }),
            clients: 7,
            mqtt_addr: "127.0.0.1:1883".to_owned(),
            api_addr: String::new(),
            server_reference: String::new(),
            version: "0.1.0".to_owned(),
            commit: None,
        }
    }

    #[test]
    fn the_table_shows_which_nodes_drain() {
        let text = table(&[node("n1", None), node("n2", Some(false)), node("n3", Some(true))]);
        let lines: Vec<Vec<&str>> = text.lines().map(|l| l.split_whitespace().collect()).collect();
        let begin: Vec<_> = lines[1..].iter().map(|line| line[..4].join(" ")).collect();
        assert_eq!(begin, ["n1 leader up 7", "n2 voter draining 7", "n3 voter leaving 7"]);
        assert!(lines.iter().all(|line| line.len() == 9), "{text}");
    }

    #[test]
    fn node_names_are_escaped_in_paths() {
        assert_eq!(path(SELF, "/drain"), "/api/v1/nodes/@self/drain");
        assert_eq!(path("a/b", ""), "/api/v1/nodes/a%2Fb");
        assert_eq!(or_self(Some("n1".to_owned())), "n1");
    }
}
