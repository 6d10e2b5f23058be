//! Keeps a site's messages from overtaking one that was refused.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use site_link::{Release, Scope};

const HOLD_BYTES: usize = 16;

/// The scopes in which a message was refused, each with the latest attempt that was. Only a later attempt passes, and a new
/// message has the attempt 0. A hold that the site has forgotten costs one refusal, after which the site releases it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holds {
    scopes: BTreeMap<Scope, u32>,
    /// A hold on every scope, for those that did not fit.
    overflow: Option<u32>,
}

impl Holds {
    pub(crate) fn is_empty(&self) -> bool {
        self.scopes.is_empty() && self.overflow.is_none()
    }

    pub(crate) fn blocks(&self, scopes: &[Scope], attempt: u32) -> bool {
        let refused = scopes.iter().filter_map(|scope| self.scopes.get(scope));
        refused.chain(&self.overflow).any(|refused| attempt <= *refused)
    }

    pub(crate) fn hold(&mut self, scopes: &[Scope], attempt: u32, max_bytes: usize) {
        for scope in scopes {
            let fits = self.heap_bytes() < max_bytes || self.scopes.contains_key(scope);
            let refused = if fits {
                self.scopes.entry(*scope).or_default()
            } else {
                self.overflow.get_or_insert_default()
            };
            *refused = attempt.max(*refused);
        }
    }

    pub(crate) fn release(&mut self, release: &Release) {
        match release {
            Release::All => *self = Self::default(),
            Release::Scopes(scopes) => scopes.iter().for_each(|scope| _ = self.scopes.remove(scope)),
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.scopes.len() * HOLD_BYTES
    }
}
