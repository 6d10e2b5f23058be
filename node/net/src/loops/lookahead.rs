//! Reads the rest of a socket whose packets are held up, in case the client has sent DISCONNECT.

use mio::Token;
use session::LookaheadCause;

use super::{HUNG_UP_MS, Loop, SLOTS};

impl Loop {
    /// Reading ahead shares the budget of connections that have hung up. Beyond it, their wills are published.
    pub(super) fn look_ahead(&mut self, token: Token, cause: LookaheadCause) {
        if self.hung_up_ms >= HUNG_UP_MS || !self.slot(token).is_some_and(|slot| slot.has_unprocessed_input())
        {
            return;
        }
        let began_ms = self.clock_ms();
        // Not with `self.slot`, because the buffers are borrowed too.
        if let Some(slot) = self.slots.get_mut(token.0 & (SLOTS - 1)) {
            slot.look_ahead(&mut self.buffers, cause);
        }
        self.hung_up_ms += self.clock_ms() - began_ms;
    }
}
