//! The [`FilterQuota`] of this node's clean sessions. The replicated state has that of persistent sessions.

use parking_lot::Mutex;
use session::Conn;
use state::{FilterQuota, StreamFilter};

use crate::node::clients::owner_of;

pub(super) const QUOTA_EXCEEDED: &str =
    "too many distinct wildcard patterns or share names: unsubscribe from some";

/// Sessions are named by their connection IDs.
#[derive(Default)]
pub(super) struct CleanQuota(Mutex<FilterQuota>);

impl CleanQuota {
    /// Charges a subscription of a clean session if it fits. Call this after every other check, and before the
    /// subscription is made: the batches of several large requests interleave.
    pub(super) fn try_charge(&self, conn: &Conn, filter: &str) -> bool {
        if conn.is_persistent() || !FilterQuota::applies_to(filter) || StreamFilter::is_bounded(filter) {
            return true;
        }
        let (owner, mut quota) = (owner_of(conn), self.0.lock());
        let fits = quota.admits(&owner, filter);
        // The charges of a closing connection may have been released already.
        if fits && !conn.is_closing() {
            quota.charge(&conn.id(), &owner, filter);
        }
        fits
    }

    pub(super) fn release(&self, conn_id: u64, filter: &str) {
        if FilterQuota::applies_to(filter) {
            self.0.lock().release(&conn_id, filter);
        }
    }

    /// Also releases what was charged and never subscribed, because the connection ended first.
    pub(super) fn release_all(&self, conn_id: u64) {
        self.0.lock().release_all(&conn_id);
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = FilterQuota::default();
    }
}
