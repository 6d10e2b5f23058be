//! Admission of new members. No two running nodes may have the same name, since operators and logs identify nodes by
//! it.

use std::time::Duration;

use state::NodeId;
use util::env;

use super::node::{ChangeError, Node};
use crate::peer::Member;

/// A member counts as missing after it has been silent for this long. A restart is shorter.
const MISSING: Duration = Duration::from_secs(2);
/// Pause between two checks of that.
const LOOK: Duration = Duration::from_millis(250);

impl Node {
    /// On the leader: adds a learner, or changes the address of a member.
    ///
    /// # Errors
    /// See [`ChangeError`]; refused if another running member has the newcomer's name.
    pub(super) async fn admit_member(&self, newcomer: Member) -> Result<(), ChangeError> {
        let status = self.leading()?;
        if !status.is_member(newcomer.node) {
            for namesake in status.members().filter(|member| member.name == newcomer.name) {
                if namesake.node == self.id() || !self.is_missing(namesake.node, || false).await {
                    return Err(ChangeError::Refused(name_is_taken(namesake)));
                }
            }
        }
        self.add_learner(newcomer).await
    }

    /// Whether a member is neither up, according to `is_up`, nor answers, for two seconds.
    pub async fn is_missing(&self, member: NodeId, is_up: impl Fn() -> bool) -> bool {
        let deadline = env::now() + MISSING;
        loop {
            if is_up() || self.answers(member).await {
                return false;
            }
            if env::now() >= deadline {
                return true;
            }
            tokio::time::sleep(LOOK).await;
        }
    }
}

/// Explains to an operator why a newcomer with this member's name is refused.
pub fn name_is_taken(namesake: &Member) -> String {
    format!(
        "its member {} at {} counts as up; unless this node replaces it, give this one another node.name \
         (or ROOKERY__NODE__NAME)",
        namesake.name, namesake.peer_addr
    )
}
