//! Notifies the service manager (systemd's `Type=notify`), if there is one.

use sd_notify::NotifyState;
use tracing::warn;

/// Reports that the node has started: it has loaded its data, and listens as soon as its cluster allows. The cluster
/// may not have a quorum yet, for which other nodes may have to start.
pub(super) fn started() {
    tell(NotifyState::Ready);
}

pub(super) fn stopping() {
    tell(NotifyState::Stopping);
}

fn tell(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        warn!(%error, "cannot notify the service manager");
    }
}
