//! The log filter, which can be changed while the process runs.

use std::time::Duration;

use broker::audit;
use config::log_level;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::reload::Handle;
use util::env::{self, Instant};

/// Longest filter that may be set, bytes.
pub const FILTER_MAX_BYTES: usize = 1_024;
/// Longest time for which a filter may be set, seconds: a day.
pub const FOR_MAX_S: u64 = 86_400;
/// Always in force, unless the filter names these targets. openraft warns of every heartbeat that a dead peer
/// misses, which this node reports once. What opentelemetry-otlp warns of, its SDK reports too. fjall logs every
/// write, and lsm-tree warns at every start that the cache is too small for filters, which the index does not have.
const ALWAYS: &str =
    "openraft=error,fjall=warn,lsm_tree=warn,lsm_tree::tree=error,opentelemetry-otlp=error,audit=info";

/// Applies a filter to the process.
type Apply = Box<dyn Fn(EnvFilter) -> Result<(), String> + Send + Sync>;

/// The log filter of the process.
pub struct Filter {
    apply: Apply,
    now: Mutex<Now>,
}

struct Now {
    configured: String,
    filter: String,
    /// When the configured filter applies again.
    until: Option<Instant>,
    /// Number of changes.
    changes: u64,
}

/// The active log filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InForce {
    pub filter: String,
    /// The configured filter.
    pub configured: String,
    /// Seconds until the configured filter applies again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_s: Option<u64>,
}

/// Why a filter cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error("a log filter must be at most {FILTER_MAX_BYTES} bytes")]
    TooLong,
    #[error("{0}")]
    Unusable(String),
}

/// Parts of a node as filters may name them, and the log targets of their crates.
const PARTS: [(&str, &str); 19] = [
    ("auth", "rookery_auth"),
    ("broker", "rookery_broker"),
    ("config", "rookery_config"),
    ("env", "rookery_util::env"),
    ("logging", "rookery_server::logging"),
    ("mqtt", "rookery_mqtt"),
    ("net", "rookery_net"),
    ("overload", "rookery_session::overload"),
    ("peer", "rookery_cluster::peer"),
    ("raft", "rookery_cluster::raft"),
    ("server", "rookery_server"),
    ("session", "rookery_session"),
    ("state", "rookery_state"),
    ("store", "rookery_cluster::store"),
    ("telemetry", "rookery_broker::observe::telemetry"),
    ("trace", "rookery_broker::observe::trace"),
    ("workers", "rookery_util::workers"),
    // Crates on top of this one.
    ("admin", "rookery_api"),
    ("cli", "rookery_cli"),
];

/// Parses a filter. A part of the node may be named as `rookery::PART`, whichever crate it is in.
pub(super) fn env_filter(text: &str) -> Result<EnvFilter, ParseError> {
    let present = |directive: &str| {
        let named = directive.strip_prefix("rookery::")?;
        let (part, rest) = named.split_at(named.find([':', '=']).unwrap_or(named.len()));
        let (_, target) = PARTS.iter().find(|(name, _)| *name == part)?;
        Some(format!("{target}{rest}"))
    };
    let directives = text.split(',').map(|one| present(one).unwrap_or_else(|| one.to_owned()));
    EnvFilter::try_new(directives.collect::<Vec<_>>().join(","))
}

/// Adds what is always in force. Removes blanks, because what follows one would be ignored.
fn in_full(filter: &str) -> String {
    let filter: String = filter.split_whitespace().collect();
    format!("{ALWAYS},{filter}")
}

/// The filter for a level of the configuration.
pub(super) fn of_level(level: &str) -> (String, EnvFilter) {
    let text = in_full(level);
    let filter = env_filter(&text).unwrap_or_else(|_| EnvFilter::new(&text));
    (text, filter)
}

pub(super) fn applier<S: 'static>(handle: Handle<EnvFilter, S>) -> Apply {
    Box::new(move |filter| handle.reload(filter).map_err(|error| error.to_string()))
}

/// The filter in full, as text and parsed.
fn parse(text: &str) -> Result<(String, EnvFilter), FilterError> {
    if text.len() > FILTER_MAX_BYTES {
        return Err(FilterError::TooLong);
    }
    log_level(text).map_err(|error| FilterError::Unusable(error.to_string()))?;
    // Otherwise an operator who can change the filter could act without being logged.
    if text.split(',').any(|part| part.split('=').next().is_some_and(|name| name.trim() == audit::TARGET)) {
        return Err(FilterError::Unusable(format!(
            "administrative actions are always logged: omit {}",
            audit::TARGET
        )));
    }
    let full = in_full(text);
    let filter = env_filter(&full).map_err(|error| FilterError::Unusable(error.to_string()))?;
    Ok((full, filter))
}

impl Filter {
    /// Starts with `configured` in force.
    pub(super) fn new(configured: String, apply: Apply) -> Self {
        let now = Now { filter: configured.clone(), configured, until: None, changes: 0 };
        Self { apply, now: Mutex::new(now) }
    }

    pub fn in_force(&self) -> InForce {
        let now = self.now.lock();
        let left = now.until.map(|until| until.saturating_duration_since(env::now()));
        InForce {
            filter: now.filter.clone(),
            configured: now.configured.clone(),
            for_s: left.map(|left| left.as_secs_f64().ceil() as u64),
        }
    }

    /// Puts a filter in force: levels and `TARGET=LEVEL`, separated by commas. With `lasting`, the caller
    /// must call [`Filter::expire`] after that time, with the number that this returns.
    ///
    /// # Errors
    /// The text is not a filter. Nothing has changed.
    pub fn set(&self, text: &str, lasting: Option<Duration>) -> Result<u64, FilterError> {
        let (full, filter) = parse(text)?;
        self.put(&mut self.now.lock(), full, filter, lasting)
    }

    /// Puts the filter for a new level of the configuration in force, whatever was set before.
    ///
    /// # Errors
    /// As [`Filter::set`].
    pub fn configure(&self, level: &str) -> Result<(), FilterError> {
        let mut now = self.now.lock();
        (now.configured, _) = of_level(level);
        self.put_back(&mut now)
    }

    /// Puts the configured filter in force again.
    ///
    /// # Errors
    /// As [`Filter::set`].
    pub fn reset(&self) -> Result<(), FilterError> {
        self.put_back(&mut self.now.lock())
    }

    /// As [`Filter::reset`], but only if no change followed the one with this number. Returns whether it did
    /// so.
    ///
    /// # Errors
    /// As [`Filter::set`].
    pub fn expire(&self, change: u64) -> Result<bool, FilterError> {
        let mut now = self.now.lock();
        let is_last = now.changes == change;
        if is_last {
            self.put_back(&mut now)?;
        }
        Ok(is_last)
    }

    fn put_back(&self, now: &mut Now) -> Result<(), FilterError> {
        let configured = now.configured.clone();
        let filter = env_filter(&configured);
        let filter = filter.map_err(|error| FilterError::Unusable(error.to_string()))?;
        self.put(now, configured, filter, None).map(|_| ())
    }

    fn put(
        &self,
        now: &mut Now,
        text: String,
        filter: EnvFilter,
        lasting: Option<Duration>,
    ) -> Result<u64, FilterError> {
        (self.apply)(filter).map_err(FilterError::Unusable)?;
        let until = lasting.map(|lasting| env::now() + lasting);
        (now.filter, now.until) = (text, until);
        now.changes += 1;
        Ok(now.changes)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// A filter, and the list of filters that it applies.
    fn filter() -> (Filter, Arc<Mutex<Vec<String>>>) {
        let applied = Arc::new(Mutex::new(Vec::new()));
        let notes = applied.clone();
        let (configured, _) = of_level("info");
        let apply: Apply = Box::new(move |filter| {
            notes.lock().push(filter.to_string());
            Ok(())
        });
        (Filter::new(configured, apply), applied)
    }

    #[test]
    fn a_filter_is_in_force_until_it_is_reset() {
        let (filter, applied) = filter();
        filter.set("warn,rookery::peer=debug", None).expect("a filter");
        let now = filter.in_force();
        assert_eq!(now.filter, format!("{ALWAYS},warn,rookery::peer=debug"));
        assert_eq!((&now.configured, now.for_s), (&format!("{ALWAYS},info"), None));
        filter.reset().expect("the configured one");
        assert_eq!(filter.in_force().filter, now.configured);
        let applied = applied.lock();
        assert_eq!(applied.len(), 2);
        assert!(
            applied[0].contains("rookery_cluster::peer=debug") && applied[0].contains("audit=info"),
            "{applied:?}"
        );
    }

    #[test]
    fn blanks_do_not_matter() {
        let (filter, applied) = filter();
        filter.set("off, rookery::peer = debug", None).expect("a filter");
        filter.configure(" warn, rookery::raft=info").expect("a level");
        let applied = applied.lock();
        assert!(applied[0].contains("rookery_cluster::peer=debug"), "{applied:?}");
        assert!(applied[1].contains("rookery_cluster::raft=info"), "{applied:?}");
    }

    /// The target of a log line is the path of its module, which is also the beginning of a type's path.
    #[test]
    fn a_part_of_the_node_is_found_in_its_crate() {
        use std::any::type_name;
        let types = [
            ("auth", type_name::<auth::Role>()),
            ("broker", type_name::<broker::Broker>()),
            ("config", type_name::<config::Config>()),
            ("env", type_name::<util::env::PauseWitnesses>()),
            ("logging", type_name::<Filter>()),
            ("mqtt", type_name::<mqtt::QoS>()),
            ("net", type_name::<net::Server>()),
            ("overload", type_name::<session::overload::Rate>()),
            ("peer", type_name::<cluster::peer::JoinToken>()),
            ("raft", type_name::<cluster::raft::Proposer>()),
            ("server", type_name::<crate::Node>()),
            ("session", type_name::<session::Conn>()),
            ("state", type_name::<state::State>()),
            ("store", type_name::<cluster::store::DataDir>()),
            ("telemetry", type_name::<broker::telemetry::Spans>()),
            ("trace", type_name::<broker::trace::Tracer>()),
            ("workers", type_name::<util::workers::Workers<()>>()),
        ];
        for ((part, target), (named, path)) in PARTS.into_iter().zip(types) {
            assert!(part == named && path.starts_with(&format!("{target}::")), "{part}: {target}, {path}");
            let filter =
                env_filter(&format!("rookery::{part}=debug,rookery::{part}::x=trace")).expect("a filter");
            let filter = filter.to_string();
            assert!(filter.contains(&format!("{target}=debug")), "{filter}");
            assert!(filter.contains(&format!("{target}::x=trace")), "{filter}");
        }
    }

    #[test]
    fn a_new_configuration_replaces_what_was_set() {
        let (filter, applied) = filter();
        filter.set("trace", None).expect("a filter");
        filter.configure("warn").expect("a level");
        let now = filter.in_force();
        assert_eq!((&now.filter, &now.configured), (&format!("{ALWAYS},warn"), &now.filter));
        assert_eq!(applied.lock().len(), 2);
    }

    #[test]
    fn a_target_that_is_always_in_force_can_be_named() {
        let (filter, applied) = filter();
        filter.set("info,openraft=debug", None).expect("a filter");
        assert!(applied.lock()[0].contains("openraft=debug"));
        assert!(!applied.lock()[0].contains("openraft=error"));
    }

    #[test]
    fn an_invalid_filter_changes_nothing() {
        let (filter, applied) = filter();
        for text in [
            "audit=off",
            "info, audit = warn",
            "",
            "verbose",
            "debgu",
            "info,",
            "rookery=loud",
            "info debug",
            &"x=info,".repeat(200),
        ] {
            assert!(filter.set(text, None).is_err(), "{text}");
        }
        assert!(applied.lock().is_empty());
        assert_eq!(filter.in_force().filter, filter.in_force().configured);
    }

    #[test]
    fn a_later_change_stays_when_an_earlier_one_expires() {
        let (filter, _) = filter();
        let first = filter.set("debug", Some(Duration::from_secs(600))).expect("a filter");
        assert_eq!(filter.in_force().for_s, Some(600));
        let second = filter.set("trace", Some(Duration::from_secs(60))).expect("a filter");
        assert_eq!(filter.expire(first), Ok(false));
        assert!(filter.in_force().filter.ends_with(",trace"));
        assert_eq!(filter.expire(second), Ok(true));
        assert_eq!(filter.in_force().filter, filter.in_force().configured);
    }
}
