//! Writes the outboxes of connections to their clients: one write per connection and batch. What a thread appends to
//! outboxes during a batch is written at its end.

use std::sync::Arc;

use parking_lot::MutexGuard;
use util::batch::Flush;

use super::outbound::{Flags, Outbound};
use super::{Conn, Metric, pool};

impl Flush for Conn {
    fn flush(&self) {
        Conn::flush(self);
    }
}

impl Conn {
    /// Lets what the client is sent wait in the outbox, until [`Conn::release_output`] or the end of the connection.
    /// Called before [`Conn::accept`], this holds CONNACK back and keeps it the first packet.
    pub fn hold_output(&self) {
        self.out.lock().cold().held = true;
    }

    /// Writes what [`Conn::hold_output`] held back.
    pub fn release_output(self: &Arc<Self>) {
        self.with_out(|out| {
            if let Some(cold) = &mut out.cold {
                cold.held = false;
            }
        });
    }

    /// Called by the owner when the socket accepts bytes again.
    pub fn writable(&self) {
        let mut out = self.out.lock();
        if out.flags.clear(Flags::BLOCKED) && !out.flags.has(Flags::WRITING) {
            self.write_out(out);
        }
    }

    /// Writes what waits, unless another thread is writing.
    pub fn flush(&self) {
        let mut out = self.out.lock();
        out.flags.clear(Flags::DIRTY);
        if !out.flags.has(Flags::WRITING | Flags::BLOCKED | Flags::FINISHED) {
            self.write_out(out);
        }
    }

    /// Takes the buffer, writes it without the lock, and looks again: threads that append meanwhile leave the
    /// writing to this one.
    fn write_out(&self, mut out: MutexGuard<'_, Outbound>) {
        if out.is_held() {
            return;
        }
        loop {
            if out.is_empty() {
                out.recycle();
                if out.is_closing() {
                    self.finish(out);
                    return;
                }
                self.send_waiting(&mut out);
                if out.is_empty() {
                    out.may_have_caught_up();
                    self.count_packets(&mut out);
                    // Resume what the backlog held up.
                    let relieved = out.flags.has(Flags::STALLED) && !self.is_overloaded(&out);
                    if relieved {
                        out.flags.clear(Flags::STALLED);
                    }
                    let held_up = relieved || out.may_resume();
                    drop(out);
                    if held_up {
                        self.transport.wake();
                    }
                    return;
                }
            }
            let (bytes, mut head) = out.take();
            out.flags.set(Flags::WRITING);
            let result = MutexGuard::unlocked(&mut out, || self.write_all(&bytes, &mut head));
            out.flags.clear(Flags::WRITING);
            if out.flags.has(Flags::FINISHED) {
                pool::give(bytes);
                return;
            }
            match result {
                Ok(true) => pool::give(bytes),
                Ok(false) => {
                    // The socket may have become writable before `BLOCKED` was set, and that event would be
                    // lost. So try once more under the lock.
                    out.put_back(bytes, head);
                    match self.write_some(out.front()) {
                        Ok(Some(written)) => out.consume(written),
                        Ok(None) => {
                            out.flags.set(Flags::BLOCKED);
                            out.falls_behind(self.context().service.monotonic_ms());
                            let closing = out.is_closing();
                            drop(out);
                            if closing {
                                self.transport.wake();
                            }
                            return;
                        }
                        Err(()) => {
                            self.finish(out);
                            return;
                        }
                    }
                }
                Err(()) => {
                    self.finish(out);
                    return;
                }
            }
        }
    }

    /// Returns whether everything was written; `Err`: the connection is broken.
    fn write_all(&self, bytes: &[u8], head: &mut usize) -> Result<bool, ()> {
        while *head < bytes.len() {
            match self.write_some(&bytes[*head..])? {
                Some(written) => *head += written,
                None => return Ok(false),
            }
        }
        Ok(true)
    }

    /// One write; `None`: it would block.
    fn write_some(&self, bytes: &[u8]) -> Result<Option<usize>, ()> {
        loop {
            match self.transport.write(bytes) {
                Ok(0) => return Err(()),
                Ok(written) => {
                    self.context().counters.add(Metric::BytesSent, written as u64);
                    return Ok(Some(written));
                }
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => return Ok(None),
                Err(_) => return Err(()),
            }
        }
    }
}
