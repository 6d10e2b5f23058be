//! How an event loop ends connections: refusals, lingering, removal, and the drain at shutdown.

use mio::Token;
use mqtt::ReasonCode;
use session::{Cause, Flow, LookaheadCause, Metric};

use super::{Loop, SLOTS, token_of};
use crate::refused::Refused;
use crate::slot::{Reading, Setup};

impl Loop {
    /// Ends a connection whose client has closed its side, once everything owed to it is written.
    pub(super) fn ended(&mut self, token: Token) {
        let Some(slot) = self.slot(token) else { return };
        slot.hung_up = true;
        if slot.conn.writer().has_output() {
            self.linger(token);
        } else {
            self.remove(token);
        }
    }

    /// Ends a connection with a TLS error. The alert is written, and nothing can follow it.
    pub(super) fn broken_tls(&mut self, token: Token, error: &rustls::Error) {
        let Some(slot) = self.slot(token) else { return };
        let conn = slot.conn.clone();
        match Refused::by_tls(error) {
            Some(refused) => self.count_refusal(&conn.peer(), &refused),
            None => {
                conn.context().counters.increment(Metric::TlsFailures);
                self.faults.log_tls(&conn, error, self.now_ms);
            }
        }
        conn.writer().abort();
        if let Some(slot) = self.slot(token) {
            slot.finish();
        }
        self.linger(token);
    }

    /// Closes a connection that was refused before MQTT.
    pub(super) fn refused(&mut self, token: Token, refused: &Refused) {
        let Some(slot) = self.slot(token) else { return };
        let address = slot.conn.peer();
        self.count_refusal(&address, refused);
        if refused.has_response() {
            self.linger(token);
            return;
        }
        // Close the socket first: nothing must be sent in TLS to a client that has not got that far.
        if let Some(slot) = self.slot(token) {
            slot.transport.shut();
        }
        self.remove(token);
    }

    pub(super) fn count_refusal(&mut self, address: &str, refused: &Refused) {
        self.mailbox.context.counters.increment(refused.metric());
        refused.report(&*self.mailbox.context.service, address);
        self.faults.log_refusal(address, refused, self.now_ms);
    }

    /// Ends a connection. The client gets a moment to read the last packets and to close, because a reset
    /// could overtake them.
    pub(super) fn linger(&mut self, token: Token) {
        self.look_ahead(token, LookaheadCause::Ending);
        let Some(slot) = self.slot(token) else { return };
        let reading = std::mem::replace(&mut slot.reading, Reading::Discarding);
        if reading == Reading::Discarding {
            return;
        }
        slot.inbound.end(&slot.conn);
        slot.transport.leaves();
        // The check that was due next would cut that moment short.
        slot.check_ms = 0;
        if reading == Reading::Held || slot.hung_up {
            self.resumed.push(token);
        }
        self.advance_setup(token, Setup::Over);
        let linger_ms = u64::from(self.mailbox.context.limits().linger_ms);
        self.schedule(token, self.now_ms + linger_ms);
    }

    pub(super) fn remove(&mut self, token: Token) {
        if self.slot(token).is_none() {
            return;
        }
        self.look_ahead(token, LookaheadCause::Ending);
        self.advance_setup(token, Setup::Over);
        let mut slot = self.slots.remove(token.0 & (SLOTS - 1));
        self.mailbox.context.counters.subtract(Metric::SocketBytes, slot.memory_bytes());
        // A client that closed only its own side may still read.
        slot.conn.writer().flush();
        if !slot.lingers() {
            slot.inbound.end(&slot.conn);
        }
        slot.conn.writer().abort();
        slot.shut();
        slot.transport.leaves();
        self.mailbox.context.counters.decrement(Metric::Sockets);
    }

    pub(super) fn close_all(&mut self) {
        let tokens: Vec<_> = self.slots.iter().map(|(key, slot)| token_of(key, slot.generation)).collect();
        for token in tokens {
            if let Some(slot) = self.slot(token)
                && !slot.lingers()
            {
                slot.conn.close(Cause::Server, ReasonCode::ServerShuttingDown);
                self.handle_flow(token, Flow::Over);
            }
        }
    }

    /// Closes the connections that are left.
    pub(super) fn close_remaining(&mut self) {
        let tokens: Vec<_> = self.slots.iter().map(|(key, slot)| token_of(key, slot.generation)).collect();
        for token in tokens {
            self.remove(token);
        }
    }
}
