//! Applies a changed configuration to a running node: all of it, or nothing if anything is wrong.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use broker::audit;
use config::{Config, ConfigError};
use net::{Acceptor, Loaded, TlsFileError};
use tokio::signal::unix::Signal;
use tracing::{error, info, warn};
use util::env;

use super::access::{access, log_in_rules, permissions};
use super::configuration::Reload;
use super::descriptors;
use super::error::StartError;
use super::listeners::offered;
use super::node::{Node, session_limits};
use crate::logging;
use crate::revalidation::close_withdrawn;

/// How often to check whether certificates have been renewed.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Why a node keeps its old configuration.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    /// All errors, one per line.
    #[error(transparent)]
    Configuration(#[from] ConfigError),
    #[error(transparent)]
    Certificate(#[from] TlsFileError),
    #[error(transparent)]
    Access(#[from] StartError),
    #[error("this node is stopping or restarting")]
    Stopping,
}

/// Reads the configuration again and applies what can change while a node runs. `by`: the caller, for the audit
/// log.
///
/// # Errors
/// The configuration is invalid, and nothing has changed.
pub async fn reload(node: &Node, by: &audit::Actor) -> Result<Reload, ReloadError> {
    let outcome = try_reload(node).await;
    match &outcome {
        Ok(Reload { before, in_force, read }) => {
            let changed = before.config().changed(in_force.config()).join(", ");
            audit::operator(by, "config_reloaded", &changed, Ok(()));
            let waiting = in_force.config().changed(read.config());
            if !waiting.is_empty() {
                warn!("these changed keys require a restart: {}", waiting.join(", "));
            }
        }
        Err(error) => {
            let why = error.to_string();
            node.configuration().note_failure(why.clone());
            // One line for one event.
            let why = why.replace('\n', "; ");
            audit::operator(by, "config_reloaded", &"", Err(&why));
            warn!("configuration reload failed; nothing was changed: {why}");
        }
    }
    outcome
}

async fn try_reload(node: &Node) -> Result<Reload, ReloadError> {
    let configuration = node.configuration().clone();
    let mut authenticators = configuration.turn.lock().await;
    if node.lifecycle().is_stopping() {
        return Err(ReloadError::Stopping);
    }
    let reading = configuration.clone();
    let (read, next, warnings) = env::blocking(move || {
        let (read, next) = reading.read()?;
        let warnings = next.warnings();
        Ok::<_, ConfigError>((read, next, warnings))
    })
    .await?;
    let (before, config) = (configuration.now(), next.config().clone());
    // Everything that can fail comes first.
    let certificates = prepare_certificates(node.acceptors(), &config).await?;
    let new_access = match (node.member(), node.mqtt().front(), node.mqtt().login_caches()) {
        (Some(member), Some(front), Some(caches)) => {
            let seed = member.channels.identity().keyring.seed();
            let made =
                access(&config, &member.broker, &seed, caches, node.runtime(), &authenticators).await?;
            Some((member, front, caches, made))
        }
        _ => None,
    };
    let reload = configuration.put(read, next);
    for warning in warnings {
        warn!("{warning}");
    }
    for (acceptor, loaded) in certificates {
        acceptor.put(loaded);
        renewed(&acceptor);
    }
    if let Some((member, front, caches, (access, made))) = new_access {
        front.set_access(access);
        caches.set_backends(made.backend_caches());
        member.broker.acl.set_permissions(permissions(&config));
        member.broker.log_ins.set_rules(log_in_rules(&config.clients));
        member.broker.overlap.set(config.mqtt.overlapping_subscriptions);
        member.broker.stamps.set_filters(config.clients.sender_stamps.clone());
        member.broker.presubscriptions.set_templates(config.clients.subscriptions.clone());
        *authenticators = made;
    }
    if before.limits.max_connections != config.limits.max_connections {
        descriptors::room_for_clients(&config);
    }
    if let Some(server) = node.mqtt().server() {
        server.set_limits(session_limits(&config));
        server.change_listeners(|options| offered(&config.listeners, options));
    }
    if before.log.level != config.log.level
        && let Some(filter) = logging::filter()
        && let Err(error) = filter.configure(&config.log.level)
    {
        warn!(%error, "cannot apply log.level");
    }
    if let Some(member) = node.member() {
        close_withdrawn(&member.broker).await;
    }
    Ok(reload)
}

async fn prepare_certificates(
    acceptors: &[Arc<Acceptor>],
    config: &Config,
) -> Result<Vec<(Arc<Acceptor>, Loaded)>, TlsFileError> {
    let files: Vec<_> = config.listeners.tls_files().chain(config.api.tls_files()).collect();
    let with_files = |acceptor: &Arc<Acceptor>| {
        let files = files.iter().find(|files| files.section == acceptor.section())?;
        Some((acceptor.clone(), files.clone()))
    };
    let all: Vec<_> = acceptors.iter().filter_map(with_files).collect();
    let prepare = move || {
        let load = |(acceptor, files): (Arc<Acceptor>, _)| {
            let loaded = acceptor.prepare(files)?;
            Ok((acceptor, loaded))
        };
        all.into_iter().map(load).collect()
    };
    env::blocking(prepare).await
}

/// Reads certificates again if their files have changed, so that renewing them takes no reload.
async fn renew_certificates(node: &Node) {
    let _no_reload_meanwhile = node.configuration().turn.lock().await;
    for acceptor in node.acceptors() {
        let (reading, reported) = (acceptor.clone(), acceptor.failure());
        match env::blocking(move || reading.is_outdated().then(|| reading.reload())).await {
            None => {}
            Some(Ok(())) => {
                if let Some(member) = node.member() {
                    close_withdrawn(&member.broker).await;
                }
                renewed(acceptor);
            }
            Some(Err(error)) if reported.as_ref() == Some(&error) => {}
            Some(Err(error)) => error!(%error, "cannot reload certificates; keeping the previous ones"),
        }
    }
}

fn renewed(acceptor: &Acceptor) {
    info!("{}: certificates reloaded", acceptor.section());
}

/// Reloads at every SIGHUP, and renews changed certificates, until the node has stopped.
pub(super) async fn run(node: Arc<Node>, mut hangups: Signal) {
    let mut stopping = node.lifecycle().stopping();
    let mut stopped = pin!(async move { drop(stopping.wait_for(|stop| *stop).await) });
    loop {
        tokio::select! {
            hangup = hangups.recv() => match hangup {
                // An error has been logged.
                Some(()) => drop(reload(&node, &audit::Actor::new(node.events(), "SIGHUP", None)).await),
                None => return,
            },
            () = stopped.as_mut() => return,
            () = tokio::time::sleep(CERTIFICATE_POLL_INTERVAL), if !node.acceptors().is_empty() => {
                renew_certificates(&node).await;
            }
        }
    }
}
