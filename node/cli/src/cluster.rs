//! `rookery cluster …`

use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use api::nodes::{NodeInfo, SELF};
use api::unreadable::DiscardRequest;
use api::{
    CaStatus, ClusterStatus, ForgetRequest, JoinRequest, JoinToken, Member, MemberState, NewLeader, Role,
    RotateRequest, TokenRequest, TransferRequest,
};
use serde_json::json;
use util::{env, text};

use super::args::{ClusterCommand, Format, NodeArgs};
use super::client::Api;
use super::endpoint::Endpoint;
use super::exit::{Exit, Failure};
use super::{backup, listeners, node, out, progress, rebalance, recover, unreadable};

/// The environment variable for the token of `join`. It is never an argument, since everyone on the machine
/// can read those.
pub(super) const TOKEN_VARIABLE: &str = "ROOKERY_TOKEN";
/// Tokens are shorter; a longer file is the wrong one.
const MAX_TOKEN_BYTES: u64 = 4_096;
const POLL: Duration = Duration::from_millis(100);
/// Timeout of replacing the cluster's CA.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(110);

pub async fn run(command: ClusterCommand, format: Format) -> Result<(), Failure> {
    match command {
        ClusterCommand::Init { api, restore, drill, wait, timeout } => {
            let node = Api::new(api.api.clone());
            if wait {
                wait_until(&node, "the node has started", timeout, |_| None).await?;
            }
            let mut status: ClusterStatus = match restore {
                None => node.post("/api/v1/cluster/init", &json!({})).await?,
                Some(file) => {
                    let role = if drill { RestoreAs::Drill } else { RestoreAs::Successor };
                    init_from_backup(api.api.into(), &file, role).await?
                }
            };
            out::say("formed a new cluster");
            listeners::fill_in_members(&node, format, &mut status.members).await;
            out::show(format, &status, describe)
        }
        ClusterCommand::Token { api, ttl } => {
            let request = TokenRequest { ttl_s: ttl.as_secs() };
            let token: JoinToken = Api::new(api.api).post("/api/v1/cluster/token", &request).await?;
            out::show(format, &token, |token| format!("{}\n", token.token))
        }
        ClusterCommand::Join { api, seeds, token_file } => {
            let request = JoinRequest { seeds, token: read_token(token_file.as_deref())? };
            let api = Api::new(api.api).with_timeout(Duration::MAX);
            let mut status = follow_startup(&api, api.post("/api/v1/cluster/join", &request)).await?;
            out::say("joined the cluster");
            listeners::fill_in_members(&api, format, &mut status.members).await;
            out::show(format, &status, describe)
        }
        ClusterCommand::Status { api, wait, nodes, timeout } => {
            let api = Api::new(api.api);
            let mut status = if wait {
                wait_until(&api, "the cluster is healthy", timeout, |status| unhealthy_reason(status, nodes))
                    .await?
            } else {
                fetch(&api).await?
            };
            listeners::fill_in_members(&api, format, &mut status.members).await;
            out::show(format, &status, describe)?;
            match unhealthy_reason(&status, nodes) {
                None => Ok(()),
                Some(trouble) => Err(Failure::new(Exit::Unhealthy, trouble)),
            }
        }
        ClusterCommand::Members(api) => {
            let api = Api::new(api.api);
            let mut status = fetch(&api).await?;
            listeners::fill_in_members(&api, format, &mut status.members).await;
            warn_without_leader(status.leader.is_some() || status.members.is_empty());
            out::show(format, &status.members, |members| member_table(members))
        }
        ClusterCommand::Leave { api, yes } => {
            let api = Api::new(api.api);
            let status = fetch(&api).await?;
            warn_of_two_voters(&status, &status.node);
            let question =
                format!("Permanently remove {} from its cluster and close all its connections?", status.node);
            out::confirm(&question, yes)?;
            let api = api.with_timeout(Duration::MAX);
            let clients_left = async || node::clients_left(&api, SELF).await.map(Some);
            progress::follow(api.post::<()>("/api/v1/cluster/leave", &json!({})), clients_left).await?;
            out::say(&format!("{} has left the cluster", status.node));
            out::done(format, &out::Removed { removed: status.node })
        }
        ClusterCommand::Forget { api, node, force, yes } => {
            let api = Api::new(api.api);
            // Check that the node exists before asking.
            let found: NodeInfo = api.get(&node::path(&node, "")).await?;
            warn_of_two_voters(&fetch(&api).await?, &found.name);
            let name = out::printable(&found.name);
            let at_risk = if force { ", even if that loses acknowledged data" } else { "" };
            let question = format!(
                "Messages that flows buffer on {name} are lost. Permanently remove {name} from the cluster{at_risk}?"
            );
            out::confirm(&question, yes)?;
            api.post::<()>("/api/v1/cluster/forget", &ForgetRequest { node, force }).await?;
            out::say(&format!("{name} is no longer a member"));
            out::done(format, &out::Removed { removed: found.name })
        }
        ClusterCommand::Recover { sources, dry_run, yes } => recover::run(sources, dry_run, yes, format),
        ClusterCommand::DiscardUnreadable { api, dry_run, force, yes } => {
            let request = DiscardRequest { dry_run, force, max_messages: None };
            unreadable::discard(Api::new(api.api), request, yes, format).await
        }
        ClusterCommand::RotateCa { api, force, yes } => {
            if force {
                out::confirm("Continue without unreachable members?", yes)?;
            }
            let ca = rotate(&api.api, force).await?;
            out::say("rotated the cluster CA; older tokens are no longer valid");
            out::show(format, &ca, ca_table)
        }
        ClusterCommand::Rebalance(args) => rebalance::run(args, format).await,
        ClusterCommand::TransferLeader { api, to } => {
            let request = TransferRequest { to };
            let leader: NewLeader =
                Api::new(api.api).post("/api/v1/cluster/transfer-leader", &request).await?;
            out::say(&format!("{} is now the leader", leader.leader));
            out::show(format, &leader, |leader| format!("{}\n", leader.leader))
        }
    }
}

/// Awaits a request that returns once the node serves clients, and shows the node's progress meanwhile.
async fn follow_startup(
    api: &Api,
    request: impl Future<Output = Result<ClusterStatus, Failure>>,
) -> Result<ClusterStatus, Failure> {
    progress::follow(request, async || Ok(fetch(api).await?.startup)).await
}

#[derive(Clone, Copy)]
pub(super) enum RestoreAs {
    Successor,
    Drill,
}

/// Forms a cluster from a backup.
pub(super) async fn init_from_backup(
    node: Endpoint,
    file: &Path,
    role: RestoreAs,
) -> Result<ClusterStatus, Failure> {
    let api = Api::new(node.clone());
    // Refuse before a large upload, not after it.
    let status = fetch(&api).await?;
    if let Some(cluster) = status.cluster_id.filter(|_| !status.alone) {
        let node = out::printable(&status.node);
        let what = format!(
            "{node} is already in cluster {cluster}; a backup can only be restored into a new one. To discard this \
             cluster and its data, stop all nodes, empty their data directories and start them again. If they have \
             seeds, first set cluster.wait_for_restore = true, or they form another empty cluster"
        );
        return Err(Failure::new(Exit::Error, what));
    }
    let path = match role {
        RestoreAs::Successor => "/api/v1/cluster/restore",
        RestoreAs::Drill => "/api/v1/cluster/restore?drill=true",
    };
    let untimed = Api::new(node).with_timeout(Duration::MAX);
    let status = follow_startup(&api, untimed.upload(path, backup::to_restore(file).await?)).await?;
    if matches!(role, RestoreAs::Successor)
        && let Ok(archive) = api.get::<serde_json::Value>("/api/v1/archive").await
        && archive["role"] == "drill"
    {
        out::say(
            "warning: the backup is from a drill, so this cluster is one until `rookery archive end-drill`",
        );
    }
    Ok(status)
}

/// Replaces the CA, and prints the members' progress meanwhile.
async fn rotate(node: &NodeArgs, force: bool) -> Result<CaStatus, Failure> {
    let api = Api::new(node.clone()).with_timeout(ROTATION_TIMEOUT);
    let request = RotateRequest { force };
    let asked = api.post("/api/v1/cluster/rotate-ca", &request);
    let watched = async {
        let api = Api::new(node.clone());
        let mut told = std::collections::BTreeMap::new();
        loop {
            // This only shows progress; the other request returns the result.
            let ca: CaStatus = api.get("/api/v1/cluster/ca").await.unwrap_or_default();
            for member in ca.members {
                let state = (member.state, member.fingerprint);
                let before = told.insert(member.name.clone(), state.clone());
                if before.is_some_and(|before| before != state) {
                    out::say(&format!("{}: {}", out::printable(&member.name), json_name(&state.0)));
                }
            }
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::select! {
        answer = asked => answer,
        () = watched => unreachable!("it loops forever"),
    }
}

fn ca_table(ca: &CaStatus) -> String {
    let rows = ca
        .members
        .iter()
        .map(|m| [m.name.clone(), json_name(&m.state), m.fingerprint.clone().unwrap_or_default()]);
    out::table(["NAME", "STATE", "CA"], rows)
}

pub(super) async fn fetch(api: &Api) -> Result<ClusterStatus, Failure> {
    api.get("/api/v1/cluster").await
}

/// Why the cluster is not healthy with at least `nodes` members; `None` if it is.
fn unhealthy_reason(status: &ClusterStatus, nodes: usize) -> Option<String> {
    if status.cluster_id.is_none() {
        let what = "use `rookery cluster init`, `init --restore` or `join`; with automatic formation, /readyz shows what \
             it is waiting for";
        return Some(format!("{} is not in a cluster yet: {what}", status.node));
    }
    let mut wrong = if status.members.len() < nodes {
        vec![format!("the cluster has {} of {nodes} members", status.members.len())]
    } else {
        status.problems()
    };
    if let Some(startup) = &status.startup
        && !wrong.is_empty()
    {
        wrong.push(format!("{} is starting: {startup}", status.node));
    }
    (!wrong.is_empty()).then(|| out::escaped(&wrong.join("; ")))
}

/// Polls the status until `wrong` finds nothing; `wanted` names the state for the error message.
async fn wait_until(
    api: &Api,
    wanted: &str,
    timeout: Duration,
    wrong: impl Fn(&ClusterStatus) -> Option<String>,
) -> Result<ClusterStatus, Failure> {
    let deadline = env::now() + timeout;
    loop {
        let why = match fetch(api).await {
            Ok(status) => match wrong(&status) {
                None => return Ok(status),
                Some(why) => why,
            },
            // Retrying helps with neither.
            Err(failure) if matches!(failure.exit, Exit::Usage | Exit::Unauthorized) => return Err(failure),
            Err(failure) => failure.message,
        };
        if env::now() >= deadline {
            return Err(Failure::new(Exit::Timeout, format!("timed out waiting until {wanted}: {why}")));
        }
        tokio::time::sleep(POLL).await;
    }
}

fn read_token(file: Option<&Path>) -> Result<String, Failure> {
    let mut token = Vec::new();
    match file {
        Some(path) if path == Path::new("-") => {
            std::io::stdin().lock().take(MAX_TOKEN_BYTES).read_to_end(&mut token)?;
        }
        Some(path) => {
            let wrong = |e| Failure::new(Exit::Usage, format!("token file {}: {e}", path.display()));
            let file = std::fs::File::open(path).map_err(wrong)?;
            file.take(MAX_TOKEN_BYTES).read_to_end(&mut token).map_err(wrong)?;
        }
        None => token = std::env::var(TOKEN_VARIABLE).unwrap_or_default().into_bytes(),
    }
    match &*String::from_utf8_lossy(&text::secret(&token)) {
        "" => {
            let message =
                format!("a token is required: use --token-file FILE, --token-file - or {TOKEN_VARIABLE}");
            Err(Failure::new(Exit::Usage, message))
        }
        token => Ok(token.to_owned()),
    }
}

fn describe(status: &ClusterStatus) -> String {
    let or_none = |text: &Option<String>| text.as_deref().map_or("none".to_owned(), out::printable);
    let advice = advice(status).map_or(String::new(), |advice| format!("\n{advice}\n"));
    format!(
        "cluster   {}\nleader    {}\nterm      {}\nfeatures  level {}\nca        {}\nasked     {}\n\n{}{advice}",
        or_none(&status.cluster_id),
        or_none(&status.leader),
        status.term,
        status.feature_level,
        or_none(&status.ca),
        out::printable(&status.node),
        member_table(&status.members)
    )
}

const TWO_VOTERS: &str = "if either is down, quorum is lost and nothing is acknowledged. Add a third node to tolerate one \
     failure.";

/// Warns if two voters are left without `leaving`. (A cluster that grows to two nodes has one voter.)
pub(super) fn warn_of_two_voters(status: &ClusterStatus, leaving: &str) {
    if leaves_two(status, leaving) {
        out::say(&format!("without {}, two voters are left: {TWO_VOTERS}", out::printable(leaving)));
    }
}

fn leaves_two(status: &ClusterStatus, leaving: &str) -> bool {
    status.members.len() == 3
        && voters(status).count() == 3
        && status.members.iter().any(|member| member.name == leaving)
}

fn voters(status: &ClusterStatus) -> impl Iterator<Item = &Member> {
    status.members.iter().filter(|member| member.role == Role::Voter)
}

/// What to do if the cluster cannot lose a node, or if the asked node knows no leader.
fn advice(status: &ClusterStatus) -> Option<String> {
    if status.leader.is_some() && voters(status).count() == 2 {
        return Some(format!("There are two voters: {TWO_VOTERS}"));
    }
    if status.leader.is_some() || status.members.is_empty() {
        return None;
    }
    let voters: Vec<&Member> = voters(status).collect();
    let (up, down): (Vec<&Member>, Vec<&Member>) = voters.iter().partition(|m| m.state == MemberState::Up);
    let majority = voters.len() / 2 + 1;
    let asked = out::printable(&status.node);
    if up.len() >= majority {
        return Some(format!(
            "{asked} sees no leader. An election takes a second or two; if this persists, query another node \
             (--api) and check the network between them."
        ));
    }
    let names: Vec<String> = down.iter().map(|m| out::printable(&m.name)).collect();
    let missing = match majority - up.len() {
        1 => "one".to_owned(),
        more => more.to_string(),
    };
    Some(format!(
        "There is no leader: {asked} reaches {} of {} voters, including itself, but a quorum is \
         {majority}. Nothing is acknowledged without a quorum.\nRestart {missing} of the others ({}) with \
         their data, or restore connectivity.\nOnly if most disks are permanently lost: `rookery cluster \
         recover` creates a new cluster from one node's data.",
        up.len(),
        voters.len(),
        names.join(", "),
    ))
}

/// For listings that do not show it themselves.
pub(super) fn warn_without_leader(has_leader: bool) {
    if !has_leader {
        out::say("no leader is known; see `rookery cluster status`");
    }
}

/// How long ago a member was last heard from.
pub(super) fn heard(s_ago: Option<u64>) -> String {
    s_ago.map_or(String::new(), |s| format!("{s}s"))
}

fn member_table(members: &[Member]) -> String {
    let rows = members.iter().map(|m| {
        let role = if m.leader { "leader".to_owned() } else { json_name(&m.role) };
        // The lag of a member that does not answer is out of date.
        let lag = if m.state == MemberState::Up { m.lag.to_string() } else { String::new() };
        [
            m.name.clone(),
            role,
            if m.draining { "draining".to_owned() } else { json_name(&m.state) },
            m.mqtt_addr.clone(),
            m.ws_addr.clone(),
            m.api_addr.clone(),
            m.peer_addr.clone(),
            lag,
            util::version::join(&m.version, m.commit.as_deref()),
            m.id.clone(),
            heard(m.heard_s_ago),
        ]
    });
    out::table(["NAME", "ROLE", "STATE", "MQTT", "WS", "API", "PEER", "LAG", "VERSION", "ID", "HEARD"], rows)
}

/// The JSON name of `value`, so that tables and JSON use the same words.
pub(super) fn json_name(value: &impl serde::Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(word)) => word,
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use api::{CaMember, CaState};

    fn member(name: &str, state: MemberState) -> Member {
        Member {
            id: "00000000000000aa".to_owned(),
            name: name.to_owned(),
            role: Role::Voter.into(),
            state: state.into(),
            heard_s_ago: (name != "n1").then_some(3),
            draining: false,
            peer_addr: "127.0.0.1:17883".to_owned(),
            api_addr: "127.0.0.1:18083".to_owned(),
            mqtt_addr: "127.0.0.1:1883".to_owned(),
            ws_addr: String::new(),
            applied: 7,
            lag: 0,
            version: "0.2.0".to_owned(),
            commit: Some("1a2b3c4d".to_owned()),
            leader: name == "n1",
            trouble: None,
        }
    }

    #[test]
    fn a_cluster_is_healthy_only_as_a_whole() {
        let mut status = ClusterStatus { node: "n1".to_owned(), ..ClusterStatus::default() };
        assert!(unhealthy_reason(&status, 1).expect("no cluster").contains("not in a cluster yet"));
        status.cluster_id = Some("c".to_owned());
        status.members = vec![member("n1", MemberState::Up), member("n2", MemberState::Down)];
        assert!(unhealthy_reason(&status, 1).expect("no leader").contains("no leader"));
        status.leader = Some("n1".to_owned());
        assert!(unhealthy_reason(&status, 2).expect("one down").contains("n2 is down"));
        status.members[1].state = MemberState::Up.into();
        assert_eq!(unhealthy_reason(&status, 2), None);
        status.members[1].trouble = Some("its disk is full".to_owned());
        assert_eq!(unhealthy_reason(&status, 2).expect("one in trouble"), "n2: its disk is full");
        status.members[1].trouble = None;
        assert!(unhealthy_reason(&status, 3).expect("one missing").contains("2 of 3"));
        status.startup = Some("waiting for a leader".to_owned());
        assert!(
            unhealthy_reason(&status, 3).expect("a join").ends_with("n1 is starting: waiting for a leader")
        );
    }

    #[test]
    fn the_table_names_the_leader_and_what_is_down() {
        let draining = Member { draining: true, ..member("n3", MemberState::Up) };
        let text = member_table(&[member("n1", MemberState::Up), member("n2", MemberState::Down), draining]);
        let lines: Vec<Vec<&str>> = text.lines().map(|l| l.split_whitespace().collect()).collect();
        assert_eq!(lines[1][..4], ["n1", "leader", "up", "127.0.0.1:1883"]);
        assert_eq!(lines[2][..3], ["n2", "voter", "down"]);
        assert_eq!(lines[3][..3], ["n3", "voter", "draining"]);
        assert!(lines[1].contains(&"0.2.0+1a2b3c4d"), "{text}");
        assert_eq!(lines[1].len(), lines[0].len());
    }

    #[test]
    fn removing_the_third_voter_warns_of_two() {
        let members = |names: &[&str]| ClusterStatus {
            members: names.iter().map(|name| member(name, MemberState::Up)).collect(),
            ..ClusterStatus::default()
        };
        assert!(leaves_two(&members(&["n1", "n2", "n3"]), "n3"));
        assert!(!leaves_two(&members(&["n1", "n2", "n3", "n4"]), "n3"));
        assert!(!leaves_two(&members(&["n1", "n2"]), "n2"));
        assert!(!leaves_two(&members(&["n1", "n2", "n3"]), "n9"), "it has gone already");
        let mut one_votes = members(&["n1", "n2", "n3"]);
        one_votes.members[1..].iter_mut().for_each(|member| member.role = Role::Learner.into());
        assert!(!leaves_two(&one_votes, "n3"));
    }

    #[test]
    fn advice_says_what_to_do_without_a_leader() {
        let status = |leader: Option<&str>, states: &[(&str, MemberState)]| ClusterStatus {
            node: "n1".to_owned(),
            leader: leader.map(str::to_owned),
            members: states.iter().map(|(name, state)| member(name, *state)).collect(),
            ..ClusterStatus::default()
        };
        let (up, down) = (MemberState::Up, MemberState::Down);
        assert_eq!(advice(&status(None, &[])), None, "not in a cluster yet");
        assert_eq!(advice(&status(Some("n2"), &[("n1", up), ("n2", up), ("n3", down)])), None);
        let two = advice(&status(Some("n2"), &[("n1", up), ("n2", up)])).expect("advice");
        assert!(two.contains("if either is down, quorum is lost"), "{two}");
        let mut grown = status(Some("n2"), &[("n1", up), ("n2", up)]);
        grown.members[0].role = Role::Learner.into();
        assert_eq!(advice(&grown), None, "only one of them votes");
        assert_eq!(advice(&status(Some("n1"), &[("n1", up)])), None, "a single node");
        let two_dead = advice(&status(None, &[("n1", up), ("n2", down), ("n3", down)])).expect("advice");
        assert!(
            two_dead.contains("n1 reaches 1 of 3 voters, including itself, but a quorum is 2"),
            "{two_dead}"
        );
        assert!(two_dead.contains("Restart one of the others (n2, n3)"), "{two_dead}");
        let cut_off = advice(&status(None, &[("n1", up), ("n2", up), ("n3", down)])).expect("advice");
        assert!(cut_off.contains("n1 sees no leader"), "{cut_off}");
    }

    #[test]
    fn the_rotation_table_shows_the_progress_of_each_member() {
        let member = |name: &str, state: CaState, fingerprint: Option<&str>| CaMember {
            name: name.to_owned(),
            state: state.into(),
            fingerprint: fingerprint.map(str::to_owned),
        };
        let members = vec![
            member("n1", CaState::TrustsOld, Some("bb")),
            member("n2", CaState::TrustsNext, Some("aa")),
            member("n3", CaState::Unreachable, None),
        ];
        let text = ca_table(&CaStatus { fingerprint: "bb".to_owned(), rotating: true, members });
        let lines: Vec<Vec<&str>> = text.lines().map(|l| l.split_whitespace().collect()).collect();
        assert_eq!(
            lines[1..],
            [vec!["n1", "trusts_old", "bb"], vec!["n2", "trusts_next", "aa"], vec!["n3", "unreachable", "-"]]
        );
    }

    #[test]
    fn json_names_do_not_change() {
        let json = serde_json::to_value(member("n2", MemberState::Down)).expect("JSON");
        assert_eq!((&json["role"], &json["state"]), (&json!("voter"), &json!("down")));
    }

    #[test]
    fn the_line_end_of_a_token_file_is_ignored() {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        file.write_all(b"secret\n").expect("written");
        assert_eq!(read_token(Some(file.path())).expect("read"), "secret");
        let missing = read_token(Some(Path::new("/nonexistent"))).expect_err("refused");
        assert_eq!(missing.exit, Exit::Usage);
    }
}
