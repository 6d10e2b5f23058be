//! Lets the commands of one request share its permit.
//!
//! A change of subscriptions takes its turn before it touches the subscriber index, and only then learns which commands it
//! needs: none, one, or one per filter.

use std::cell::RefCell;
use std::sync::Arc;

use super::Sponsor;
use crate::pacing::Permit;

struct Turn {
    client: Option<Arc<str>>,
    permit: Arc<Permit>,
}

thread_local! {
    static CURRENT: RefCell<Option<Turn>> = const { RefCell::new(None) };
}

/// Runs `request`. The permit pays for the commands that it submits for this client or for the node, and is held until all
/// of them are applied.
pub(crate) fn in_turn(client: Option<Arc<str>>, permit: Permit, request: impl FnOnce()) {
    let outer = CURRENT.replace(Some(Turn { client, permit: Arc::new(permit) }));
    request();
    drop(CURRENT.replace(outer));
}

/// The permit of the enclosing [`in_turn`], if it pays for this sponsor.
pub(super) fn shared_permit(sponsor: &Sponsor) -> Option<Arc<Permit>> {
    CURRENT.with_borrow(|turn| {
        let turn = turn.as_ref()?;
        let pays = match sponsor {
            Sponsor::Node => true,
            Sponsor::Requester(requester) => requester.client.is_some() && requester.client == turn.client,
            Sponsor::Operator | Sponsor::Paid(_) => false,
        };
        pays.then(|| turn.permit.clone())
    })
}
