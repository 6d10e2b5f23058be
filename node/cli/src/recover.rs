//! `rookery cluster recover`

use std::path::{Path, PathBuf};

use cluster::peer::Member;
use cluster::store::DataDir;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use server::{StartError, Survivor};

use super::args::{Format, SourceArgs};
use super::exit::{Exit, Failure};
use super::{backup, config, out};

/// The state of a stopped node's data, and the cluster recovered from it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Recovery {
    /// The node's name.
    node: String,
    /// The id of its old cluster.
    cluster: String,
    /// The term of the last entry in its log.
    term: u64,
    /// The index of that entry.
    index: u64,
    /// The cluster's time at that entry, RFC 3339; null if unknown.
    time: Option<String>,
    /// The names of the voters.
    voters: Vec<String>,
    /// The names of the learners.
    learners: Vec<String>,
    /// Whether this node was a voter. A learner may lack the latest acknowledged data.
    voted: bool,
    sessions: usize,
    retained_messages: usize,
    users: usize,
    // The note of an interrupted recovery may be from an older release.
    #[serde(default)]
    streams: usize,
    #[serde(default)]
    work_queues: usize,
    /// The id of the new cluster; null with --dry-run.
    new_cluster: Option<String>,
    /// The directory that keeps the node's old data.
    kept: Option<PathBuf>,
}

pub fn run(sources: SourceArgs, dry_run: bool, yes: bool, format: Format) -> Result<(), Failure> {
    let sources = sources.into();
    config::warn_of_unread_files(&sources);
    let loaded = config::load(&sources)?;
    let config = loaded.config();
    let dir = DataDir::new(&config.node.data_dir);
    if let Some(note) = dir.sealed_recovery()? {
        let recovery = serde_json::from_slice(&note).map_err(|e| Failure::new(Exit::Error, e.to_string()))?;
        out::say("resuming an interrupted recovery");
        return finish(&dir, &recovery, format);
    }
    check_owner(&dir.meta())?;
    let mut survivor = Survivor::open(dir.clone()).map_err(failed)?;
    let mut recovery = Recovery::of(&survivor, config.node_name());
    if dry_run {
        return out::show(format, &recovery, describe);
    }
    if format == Format::Table {
        out::print(&describe(&recovery))?;
    }
    out::confirm("Create a new cluster from this node's data? The old cluster must never run again.", yes)?;
    let address = config.advertised_peer().to_string();
    let downtime = server::DowntimePolicy::from(&config.cluster);
    let (cluster, missing) =
        survivor.found_successor(config.node_name(), address, downtime).map_err(failed)?;
    if missing > 0 {
        out::say(&format!(
            "warning: {missing} stored messages are missing or damaged on this node. Their consumers will stop at the \
             first of them, until you run `rookery cluster discard-unreadable`."
        ));
    }
    recovery.kept = Some(dir.root().join(format!("cluster-{}", recovery.cluster)));
    recovery.new_cluster = Some(cluster.to_string());
    let note = serde_json::to_vec(&recovery).map_err(|e| Failure::new(Exit::Error, e.to_string()))?;
    dir.seal_successor(&note)?;
    // Unlocks the directory.
    drop(survivor);
    finish(&dir, &recovery, format)
}

fn finish(dir: &DataDir, recovery: &Recovery, format: Format) -> Result<(), Failure> {
    let kept = recovery.kept.as_deref().unwrap_or(Path::new("before"));
    dir.install_successor(kept).map_err(|e| failed(StartError::Open(e)))?;
    out::say(&format!(
        "{} is now a single-node cluster. Start it, then join other nodes with empty data directories, \
         using a token from `rookery cluster token` or their configured seeds.\nIts old data is kept in \
         {}: remove it once you have verified that nothing is missing.",
        out::printable(&recovery.node),
        kept.display()
    ));
    out::done(format, recovery)
}

fn failed(error: StartError) -> Failure {
    Failure::new(Exit::Error, error.to_string())
}

/// Refuses to run as another user than the node's, since the node could not open the files. `dir` was made by the
/// node itself: the root of a volume often belongs to another user.
fn check_owner(dir: &Path) -> Result<(), Failure> {
    use std::os::unix::fs::MetadataExt as _;
    // A missing directory is reported when it is read.
    let Ok(metadata) = std::fs::metadata(dir) else { return Ok(()) };
    let me = rustix::process::geteuid().as_raw();
    if metadata.uid() == me {
        return Ok(());
    }
    let what = format!(
        "{} belongs to user {}, but you are user {me}: run this command as the owner (sudo -u '#{}' …)",
        dir.display(),
        metadata.uid(),
        metadata.uid()
    );
    Err(Failure::new(Exit::Usage, what))
}

impl Recovery {
    fn of(survivor: &Survivor, node: String) -> Self {
        let stopped = survivor.stopped();
        let counts = stopped.state.counts();
        // The log has them in the order of their ids, which users do not know.
        let names = |members: &[Member]| {
            let mut names: Vec<String> = members.iter().map(|member| member.name.clone()).collect();
            names.sort_unstable();
            names
        };
        Self {
            node,
            cluster: survivor.cluster().to_string(),
            term: stopped.term,
            index: stopped.index,
            time: survivor.ended_at_ms().map(backup::shown_time),
            voters: names(&stopped.voters),
            learners: names(&stopped.learners),
            voted: stopped.voters.iter().any(|member| member.node == survivor.node()),
            sessions: counts.persistent_sessions,
            retained_messages: counts.retained_messages,
            users: stopped.state.settings().user_count(),
            streams: stopped.state.streams().len(),
            work_queues: stopped.state.work_queues().len(),
            new_cluster: None,
            kept: None,
        }
    }
}

fn describe(recovery: &Recovery) -> String {
    let names = |names: &[String]| out::printable(&names.join(", "));
    let rows = [
        ("node", out::printable(&recovery.node)),
        ("cluster", recovery.cluster.clone()),
        (
            "log ends",
            format!(
                "in term {} at index {}, {}",
                recovery.term,
                recovery.index,
                recovery.time.as_deref().unwrap_or("-")
            ),
        ),
        ("voters", names(&recovery.voters)),
        ("learners", names(&recovery.learners)),
        ("sessions", recovery.sessions.to_string()),
        ("retained", recovery.retained_messages.to_string()),
        ("streams", recovery.streams.to_string()),
        ("queues", recovery.work_queues.to_string()),
        ("users", recovery.users.to_string()),
    ];
    let table: String = rows.iter().map(|(name, value)| format!("{name:<9} {value}\n")).collect();
    let missing = if recovery.voted {
        "Any later writes that the other voters acknowledged without this node are missing."
    } else {
        "This node was not a voter: the latest acknowledged data may be missing."
    };
    format!(
        "{table}\n{missing}\nIf other nodes survive, run this with --dry-run on each, and recover the one \
         with the highest term,\nthen the highest index. Clean sessions are discarded.\n"
    )
}
