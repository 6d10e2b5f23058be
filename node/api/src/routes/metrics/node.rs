//! Metrics of the process: resources, configuration, overload and authentication.

use std::collections::BTreeMap;
use std::fs;

use accounting::{Category, Class, MemoryUsage};
use auth::Count;
use net::HandshakeFailure;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};
use server::client_certificates::PERIOD_DAYS;
use server::resident_bytes;
use server::{LoginCaches, Node};
use session::overload::Level;

use super::family::{Family, Series};
use crate::routes::expiries;

/// Reads a counter of the authenticators; sets nothing if none has it.
fn counted(node: &Node, count: Count, to: &mut Series) {
    let Some(chain) = node.mqtt().chain() else { return };
    if let Some((_, n)) = chain.metrics().find(|(of, _)| *of == count) {
        to.set(n);
    }
}

/// The number of open descriptors. Before Linux 6.2 they have to be listed.
fn open_descriptors() -> Option<u64> {
    let folder = "/proc/self/fd";
    match fs::metadata(folder).ok()?.len() {
        0 => Some(fs::read_dir(folder).ok()?.count() as u64),
        open => Some(open),
    }
}

fn memory(node: &Node) -> Option<MemoryUsage> {
    node.member().map(|member| member.broker.node.memory.usage())
}

type Entry = Family<Node>;

pub(super) const FAMILIES: &[Entry] = &[
    Entry::gauge("rookery_build_info", "Always 1, with the running version as a label", |_, to| {
        to.set_of([env!("CARGO_PKG_VERSION")], true);
    })
    .by(&["version"]),
    Entry::gauge("process_start_time_seconds", "Node start time, as a Unix timestamp", |node, to| {
        to.set(node.lifecycle().started_at_s());
    }),
    Entry::counter("process_cpu_seconds_total", "CPU time of all threads", |_, to| {
        let spent = clock_gettime(ClockId::ProcessCPUTime);
        to.set(spent.tv_sec as f64 + spent.tv_nsec as f64 / 1e9);
    }),
    Entry::gauge("process_resident_memory_bytes", "Resident memory", |_, to| {
        if let Some(bytes) = resident_bytes() {
            to.set(bytes);
        }
    }),
    Entry::gauge("process_open_fds", "Open file descriptors, including sockets", |_, to| {
        if let Some(open) = open_descriptors() {
            to.set(open);
        }
    }),
    Entry::gauge("process_max_fds", "Maximum number of open file descriptors", |_, to| {
        if let Some(most) = getrlimit(Resource::Nofile).current {
            to.set(most);
        }
    }),
    Entry::gauge("rookery_connections_limit", "Maximum number of connected clients", |node, to| {
        to.set(u64::from(node.mqtt().connections_max()));
    }),
    Entry::gauge(
        "rookery_config_last_reload_successful",
        "0 if the last configuration reload failed and was not applied",
        |node, to| to.set(node.configuration().last_read().1),
    ),
    Entry::gauge(
        "rookery_config_last_reload_success_timestamp_seconds",
        "Time of the last successful configuration load or reload, as a Unix timestamp",
        |node, to| to.set(node.configuration().last_read().0),
    ),
    Entry::gauge(
        "rookery_tls_certificate_expiry_timestamp_seconds",
        "Earliest expiry time in the listener's certificate chains, as a Unix timestamp",
        |node, to| {
            for acceptor in node.acceptors() {
                to.set_of([acceptor.section()], acceptor.expires_at_s() as f64);
            }
        },
    )
    .by(&["listener"]),
Entry::gauge("rookery_tls_reload_successful", "0 if the listener's TLS files have changed but are unusable", |node, to| {
for acceptor in node.acceptors() { to.set_of([acceptor.section()], acceptor.failure().is_none()); }
}).by(&["listener"]),
Entry::gauge("rookery_expiring", "Certificates, revocation lists and API keys that are due for renewal or have expired", |node, to| {
let keys = node.member().map(|member| expiries::of_keys(&member)).unwrap_or_default();
let mut counts = BTreeMap::from([(expiries::API_KEY.to_owned(), 0)]);
for expiry in expiries::of_files(node).into_iter().chain(keys) {
*counts.entry(expiry.kind).or_default() += u64::from(expiry.alarm_at_s <= expiries::now_s());
}
for (kind, count) in counts { to.set_of([kind.as_str()], count); }
}).by(&["kind"]),
    Entry::gauge(
        "rookery_tls_client_certificates",
        "Devices in the whole cluster, by the state of their last certificate: valid, due (for renewal) or expired",
        |node, to| {
            let summary = node.client_certificates().summary();
            to.set_of(["valid"], summary.total - summary.due - summary.expired);
            to.set_of(["due"], summary.due);
            to.set_of(["expired"], summary.expired);
        },
    )
    .by(&["state"]),
    Entry::gauge(
        "rookery_tls_client_certificates_expiring",
        "Devices in the whole cluster whose last certificate is still valid and expires within this many days",
        |node, to| {
            for (days, count) in PERIOD_DAYS.into_iter().zip(node.client_certificates().summary().within) {
                to.set_of([days.to_string().as_str()], count);
            }
        },
    )
    .by(&["within_days"]),
    Entry::gauge(
        "rookery_tls_client_certificates_truncated",
        "1 if the table of client certificates was full, so that their counts are lower bounds",
        |node, to| to.set(node.client_certificates().summary().truncated_from_s.is_some()),
    ),
    Entry::counter("rookery_tls_handshake_failures_total", "Failed TLS handshakes of MQTT clients", |node, to| {
        for cause in HandshakeFailure::ALL {
            let counts = node.acceptors().iter().map(|acceptor| acceptor.handshakes().total_failures(cause));
            to.set_of([cause.name()], counts.sum::<u64>());
        }
    })
    .by(&["cause"]),
    Entry::gauge(
        "rookery_overload_level",
        "Overload level. 0: normal; 1: shrinking windows; 2: accepts paused; 3: refusing clients",
        |node, to| to.set(node.overload().level() as u64),
    ),
    Entry::counter(
        "rookery_accept_pauses_total",
        "Times accepting connections was paused by overload",
        |node, to| {
            to.set(node.overload().reached(Level::Pause));
        },
    ),
    Entry::histogram(
        "rookery_throttle_duration_seconds",
        "Time that work waited in a fair queue; work that starts at once is not counted",
        |node, to| {
            let Some(member) = node.member() else { return };
            for resource in accounting::Resource::ALL {
                to.set_durations_of([resource.name()], member.broker.node.waits.durations(resource));
            }
        },
    )
    .by(&["resource"]),
    Entry::gauge(
        "rookery_throttled_requesters",
        "Clients, flows and API callers that have work waiting in a fair queue",
        |node, to| {
            let Some(member) = node.member() else { return };
            for resource in accounting::Resource::ALL {
                to.set_of([resource.name()], member.broker.node.waits.requesters(resource));
            }
        },
    )
    .by(&["resource"]),
    Entry::gauge(
        "rookery_memory_bytes",
        "Resident memory as measured by the overload controller",
        |node, to| {
            // The controller starts with the listeners, after the node has caught up.
            let sampled = Some(node.overload().memory_bytes().0).filter(|bytes| *bytes > 0);
            to.set(sampled.or_else(server::resident_bytes).unwrap_or(0));
        },
    ),
    Entry::gauge("rookery_memory_limit_bytes", "Memory limit of this node; 0 if unknown", |node, to| {
        to.set(node.overload().memory_bytes().1);
    }),
    Entry::gauge("rookery_memory_accounted_bytes", "Memory in use, by category", |node, to| {
        let Some(usage) = memory(node) else { return };
        for category in Category::ALL {
            to.set_of([category.name()], usage.of(category));
        }
    })
    .by(&["category"]),
    Entry::gauge(
        "rookery_memory_unaccounted_bytes",
        "Memory in no category, such as thread stacks and what the allocator has not yet returned to the OS",
        |node, to| memory(node).into_iter().for_each(|usage| to.set(usage.unaccounted)),
    ),
    Entry::gauge(
        "rookery_memory_available_bytes",
        "Memory left for buffers before they wait, and for state before it is refused; absent without a limit",
        |node, to| {
            if let Some(usage) = memory(node).filter(|usage| usage.limit > 0)
                && let Some(member) = node.member()
            {
                to.set_of(["buffer"], usage.free(Class::Buffer));
                to.set_of(["state"], member.broker.admission.available_bytes());
            }
        },
    )
    .by(&["class"]),
    Entry::counter(
        "rookery_state_refused_total",
        "Sessions, subscriptions, wills, and retained or delayed messages refused for lack of memory",
        |node, to| node.member().into_iter().for_each(|member| to.set(member.broker.admission.refused())),
    ),
    Entry::gauge(
        "rookery_event_loop_lag_seconds",
        "Longest event loop iteration in the last 100 ms",
        |node, to| to.set(node.overload().lag().0),
    ),
    Entry::gauge(
        "rookery_consensus_lag_seconds",
        "Longest scheduling delay on the Raft runtime in the last 100 ms",
        |node, to| to.set(node.overload().lag().1),
    ),
    Entry::histogram(
        "rookery_event_loop_lag_duration_seconds",
        "Longest event loop iteration per 100 ms interval",
        |node, to| to.set_durations(node.overload().lags().0),
    ),
    Entry::histogram(
        "rookery_consensus_lag_duration_seconds",
        "Longest scheduling delay on the Raft runtime per 100 ms interval",
        |node, to| to.set_durations(node.overload().lags().1),
    ),
    Entry::gauge("rookery_disk_free_bytes", "Free disk space for this node's data", |node, to| {
        to.set(node.disk().free_bytes());
    }),
    Entry::gauge("rookery_disk_short", "1 while disk space is low", |node, to| {
        to.set(node.disk().is_short());
    }),
    Entry::gauge(
        "rookery_log_waits_for_disk",
        "1 while Raft log writes are blocked by a full disk",
        |node, to| {
            to.set(node.disk().is_waiting());
        },
    ),
    Entry::counter(
        "rookery_auth_password_cache_hits_total",
        "Passwords accepted from the cache, without a slow hash",
        |node, to| node.mqtt().login_caches().into_iter().for_each(|caches| to.set(caches.passwords().hits())),
    ),
    Entry::counter(
        "rookery_auth_password_cache_misses_total",
        "Passwords of known users that needed a slow hash",
        |node, to| node.mqtt().login_caches().into_iter().for_each(|caches| to.set(caches.passwords().checks())),
    ),
    Entry::gauge("rookery_auth_cache_entries", "Cached successful logins, from all nodes", |node, to| {
        for (name, stats) in node.mqtt().login_caches().into_iter().flat_map(LoginCaches::stats) {
            to.set_of([name], stats.entries);
        }
    })
    .by(&["cache"]),
    Entry::counter("rookery_auth_cache_imported_total", "Cached logins received from other nodes", |node, to| {
        for (name, stats) in node.mqtt().login_caches().into_iter().flat_map(LoginCaches::stats) {
            to.set_of([name], stats.imported);
        }
    })
    .by(&["cache"]),
    Entry::counter(
        "rookery_auth_http_requests_total",
        "Requests to the HTTP authentication service",
        |node, to| counted(node, Count::HttpRequests, to),
    ),
    Entry::counter(
        "rookery_auth_http_failures_total",
        "Requests to the HTTP authentication service without a valid response",
        |node, to| counted(node, Count::HttpFailures, to),
    ),
    Entry::counter("rookery_auth_http_cached_total", "Logins decided by a cached response", |node, to| {
        counted(node, Count::HttpCached, to);
    }),
    Entry::counter(
        "rookery_auth_http_joined_total",
        "Logins coalesced with another login's request",
        |node, to| counted(node, Count::HttpJoined, to),
    ),
    Entry::counter(
        "rookery_auth_http_busy_total",
        "Logins refused because too many were waiting for the HTTP authentication service",
        |node, to| counted(node, Count::HttpBusy, to),
    ),
    Entry::counter(
        "rookery_auth_database_requests_total",
        "Logins looked up in the authentication database",
        |node, to| counted(node, Count::DatabaseRequests, to),
    ),
    Entry::counter(
        "rookery_auth_database_failures_total",
        "Lookups in the authentication database that failed",
        |node, to| counted(node, Count::DatabaseFailures, to),
    ),
    Entry::counter(
        "rookery_auth_database_cached_total",
        "Logins decided by a cached database lookup",
        |node, to| counted(node, Count::DatabaseCached, to),
    ),
    Entry::counter(
        "rookery_auth_database_joined_total",
        "Logins coalesced with another login's database lookup",
        |node, to| counted(node, Count::DatabaseJoined, to),
    ),
    Entry::counter(
        "rookery_auth_database_busy_total",
        "Logins refused because too many were waiting for the authentication database or for a password \
         check",
        |node, to| counted(node, Count::DatabaseBusy, to),
    ),
    Entry::counter(
        "rookery_auth_database_unusable_total",
        "Logins refused because the user's rows in the authentication database are unusable",
        |node, to| counted(node, Count::DatabaseUnusable, to),
    ),
    Entry::counter("rookery_auth_jwks_refreshes_total", "JWKS fetches", |node, to| {
        counted(node, Count::KeyRefreshes, to);
    }),
    Entry::counter("rookery_auth_jwks_failures_total", "Failed JWKS fetches", |node, to| {
        counted(node, Count::KeyFailures, to);
    }),
];
