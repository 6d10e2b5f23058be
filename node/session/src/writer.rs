//! Writes the outboxes of connections to their clients: one write per connection and batch. What a thread appends to
//! outboxes during a batch is written at its end.

use std::io;

use parking_lot::MutexGuard;
use util::batch::Flush;

use super::closing::Stage;
use super::deliver::Sender;
use super::outbound::{Outbound, Taken};
use super::status::{Framing, WriteState};
use super::{Conn, Metric, pool};

/// A fuller outbox is written by the thread that filled it. That paces a publisher whose subscribers' event loop is
/// busy, before their queues overflow.
pub(crate) const MAX_DELEGATED_BYTES: usize = 4 << 10;

impl Flush for Conn {
    fn flush(&self) {
        self.writer().flush();
    }

    fn delegate(&self) -> bool {
        let mut out = self.out.lock();
        if out.status.write_state() != WriteState::Scheduled || out.len() > MAX_DELEGATED_BYTES {
            return false;
        }
        // The next append schedules the outbox again, so it is written even if its owner is slow.
        out.status.set_write_state(WriteState::Idle);
        drop(out);
        self.transport.request_write()
    }

    fn offload(&self) -> bool {
        let is_offloaded = self.out.lock().offload(self);
        is_offloaded && self.transport.request_write()
    }
}

/// Moves the bytes of an outbox to the transport, and ends the stream.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'a> {
    pub(crate) conn: &'a Conn,
}

impl Writer<'_> {
    /// Called by the owner when the socket accepts bytes again.
    pub fn writable(self) {
        let mut out = self.conn.out.lock();
        if out.is_blocked() {
            out.note_progress();
            self.write_out(out);
        }
    }

    /// Writes what waits, unless another thread is writing.
    pub fn flush(self) {
        let out = self.conn.out.lock();
        if matches!(
            out.status.write_state(),
            WriteState::Idle | WriteState::Scheduled | WriteState::Offloaded
        ) {
            self.write_out(out);
        }
    }

    /// Whether another thread has left a large write to the owner.
    pub fn is_offloaded(self) -> bool {
        self.conn.out.lock().is_offloaded()
    }

    /// Whether bytes wait to be written, or are being written.
    pub fn has_output(self) -> bool {
        let out = self.conn.out.lock();
        match out.status.write_state() {
            WriteState::Finished => false,
            WriteState::Writing => true,
            _ => !out.is_empty(),
        }
    }

    /// The front end drops the connection: nothing is written any more. Frees the buffers and queues, because
    /// other threads may hold the `Conn` for longer.
    pub fn abort(self) {
        let cold = {
            let mut out = self.conn.out.lock();
            out.stop_writing();
            self.conn.count_packets(&mut out);
            out.cold.take()
        };
        drop(cold);
    }

    /// Ends the stream of a closing connection if nothing waits to be written. Otherwise the front end
    /// decides how long the client may take.
    pub(super) fn finish_if_written(self) {
        let out = self.conn.out.lock();
        let state = out.status.write_state();
        if !matches!(out.stage, Stage::Closing(_))
            || matches!(state, WriteState::Finished | WriteState::Writing)
        {
            return;
        }
        if out.is_empty() {
            self.finish(out);
        } else if state == WriteState::Blocked {
            drop(out);
            self.conn.wake();
        }
    }

    /// Ends the stream: all is written, or the socket failed.
    fn finish(self, mut out: MutexGuard<'_, Outbound>) {
        if out.stage == Stage::Leaving {
            return;
        }
        out.stop_writing();
        self.conn.count_packets(&mut out);
        let awaits_close_frame = out.status.framing() == Framing::WebSocket;
        drop(out);
        if !awaits_close_frame {
            self.conn.transport.finish();
        }
        self.conn.wake();
    }

    /// Takes the buffer, writes it without the lock, and checks for more: threads that append meanwhile leave the
    /// writing to this one.
    fn write_out(self, mut out: MutexGuard<'_, Outbound>) {
        let conn = self.conn;
        let was_offloaded = out.is_offloaded() || out.status.is_reclaimed();
        out.status.set_write_state(WriteState::Idle);
        out.status.set_reclaimed(false);
        if out.is_held() {
            return;
        }
        loop {
            if out.is_empty() && !has_unreported(&out) {
                out.recycle();
                if out.is_closing() {
                    return self.finish(out);
                }
                Sender::new(conn, &mut out).send_queued();
                if out.is_empty() {
                    out.may_have_caught_up();
                    conn.count_packets(&mut out);
                    // Resume what the backlog held up. An offloaded one also holds up QoS 0, which needs no window.
                    let resumes = conn.backpressure().end_stall(&mut out)
                        || out.may_resume()
                        || (was_offloaded && out.wants_more());
                    conn.unlock(out);
                    if resumes {
                        conn.wake();
                    }
                    return;
                }
            }
            out.clear_refusal();
            let mut taken = out.take();
            out.status.set_write_state(WriteState::Writing);
            let tracker = out.try_sending_mut().and_then(|sending| sending.tracker.as_mut());
            let tracked = tracker.map(|tracker| tracker.take_unwritten());
            let mut result = MutexGuard::unlocked(&mut out, || {
                if let Some(tracked) = tracked {
                    // Before the write, so that no acknowledgement is reported ahead of its delivery.
                    tracked.into_iter().for_each(|(sent, _)| conn.context().service.delivered(conn, sent));
                }
                self.write_all(&mut taken)
            });
            if out.status.write_state() == WriteState::Finished {
                return pool::give(taken.bytes);
            }
            out.status.set_write_state(WriteState::Idle);
            if matches!(result, Err(WriteError::WouldBlock)) {
                // The socket may have become writable before the state is `Blocked`, and that event would be lost. So try
                // once more under the lock.
                result = self.write_some(taken.unwritten()).map(|written| taken.head += written);
            }
            if matches!(result, Err(WriteError::Broken)) {
                return self.finish(out);
            }
            out.put_back(taken);
            if result.is_err() {
                return self.block(out);
            }
        }
    }

    fn block(self, mut out: MutexGuard<'_, Outbound>) {
        out.status.set_write_state(WriteState::Blocked);
        out.falls_behind(self.conn.context().service.monotonic_ms());
        out.keep_unwritten(self.conn);
        let closing = out.is_closing();
        self.conn.unlock(out);
        if closing {
            self.conn.wake();
        }
    }

    fn write_all(self, taken: &mut Taken) -> Result<(), WriteError> {
        while taken.head < taken.bytes.len() {
            taken.head += self.write_some(taken.unwritten())?;
        }
        Ok(())
    }

    fn write_some(self, bytes: &[u8]) -> Result<usize, WriteError> {
        loop {
            match self.conn.transport.write(bytes) {
                Ok(0) => return Err(WriteError::Broken),
                Ok(written) => {
                    self.conn.context().counters.add(Metric::BytesSent, written as u64);
                    self.conn.traffic.add_bytes_sent(written);
                    return Ok(written);
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Err(WriteError::WouldBlock),
                Err(_) => return Err(WriteError::Broken),
            }
        }
    }
}

/// Whether deliveries wait to be reported. The retry under the lock may have written them already.
#[inline]
fn has_unreported(out: &Outbound) -> bool {
    out.try_sending()
        .and_then(|sending| sending.tracker.as_ref())
        .is_some_and(|tracker| tracker.has_unwritten())
}

enum WriteError {
    WouldBlock,
    Broken,
}
