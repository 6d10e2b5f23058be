//! A connection's part in withholding queued deliveries. It is kept under the outbox's lock, because several threads may
//! deliver at once, and has one command in flight at a time, so that the log gets the positions in order.

use state::{AclDigest, QueueSeq};

use super::QueuedDeliveries;
use super::sending::Sending;
use super::withheld_live::LiveQueue;

#[derive(Debug, Default)]
pub(super) struct Withholding {
    /// The ACL that denied the first delivery that this connection has withheld.
    acl: Option<AclDigest>,
    unreported: Vec<QueueSeq>,
    phase: Phase,
    /// Here, so that a connection that withholds nothing pays for one pointer.
    pub live: Option<LiveQueue>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    /// `Command::Withhold` is in flight.
    Reporting,
    /// `Command::Readmit` is in flight. It renumbers the unsent deliveries, so none may be taken.
    Readmitting,
}

impl Withholding {
    fn take_unreported(&mut self) -> Option<(Vec<QueueSeq>, AclDigest)> {
        if self.unreported.is_empty() {
            return None;
        }
        self.phase = Phase::Reporting;
        Some((std::mem::take(&mut self.unreported), self.acl?))
    }
}

impl Sending {
    #[inline]
    pub(super) fn may_deliver(&self, withheld_under: Option<AclDigest>) -> bool {
        self.withholding.as_ref().and_then(|withholding| withholding.acl) == withheld_under
            && !self.is_readmitting()
    }

    fn is_readmitting(&self) -> bool {
        self.withholding.as_ref().is_some_and(|withholding| withholding.phase == Phase::Readmitting)
    }

    pub(super) fn can_take(&self, seq: QueueSeq) -> bool {
        seq >= self.window.next() && !self.is_readmitting()
    }
}

impl QueuedDeliveries<'_> {
    /// As [`Self::skip`], and notes the position for [`Self::begin_report`]. Returns whether it is the first one.
    pub fn withhold(self, seq: QueueSeq, acl: AclDigest) -> bool {
        let mut out = self.conn.out.lock();
        if out.is_closing() || !out.sending().can_take(seq) {
            return false;
        }
        let sending = out.sending();
        sending.window.skip(seq);
        let withholding = sending.withholding.get_or_insert_default();
        withholding.unreported.push(seq);
        let is_first = withholding.acl.is_none();
        withholding.acl.get_or_insert(acl);
        is_first
    }

    /// The ACL under which this connection has withheld deliveries, whether or not the state knows of them yet.
    pub fn withheld_under(self) -> Option<AclDigest> {
        self.with_withholding(|withholding| withholding.acl)
    }

    /// Takes the positions for a `Command::Withhold`, unless a command is in flight. Call [`Self::finish_report`] once it
    /// is applied.
    pub fn begin_report(self) -> Option<(Vec<QueueSeq>, AclDigest)> {
        self.with_withholding(|withholding| match withholding.phase {
            Phase::Idle => withholding.take_unreported(),
            Phase::Reporting | Phase::Readmitting => None,
        })
    }

    /// As [`Self::begin_report`], for a connection that has ended and cannot wait for its turn.
    pub fn last_report(self) -> Option<(Vec<QueueSeq>, AclDigest)> {
        self.with_withholding(Withholding::take_unreported)
    }

    /// Allows the next command.
    pub fn finish_report(self) {
        self.with_withholding(|withholding| Some(std::mem::take(&mut withholding.phase)));
    }

    /// Stops deliveries until [`Self::finish_readmit`], and returns the first position that was not taken. `None`: the state
    /// does not know all withheld positions yet.
    pub fn begin_readmit(self) -> Option<QueueSeq> {
        let mut out = self.conn.out.lock();
        if out.is_closing() {
            return None;
        }
        let sending = out.try_sending_mut()?;
        let sent = sending.window.next();
        let withholding = sending.withholding.get_or_insert_default();
        if withholding.phase != Phase::Idle || !withholding.unreported.is_empty() {
            return None;
        }
        withholding.phase = Phase::Readmitting;
        Some(sent)
    }

    /// Resumes deliveries at `next`. Pages that were read before `Command::Readmit` have only lower positions.
    pub fn finish_readmit(self, next: QueueSeq) {
        let mut out = self.conn.out.lock();
        let Some(sending) = out.try_sending_mut() else { return };
        let live = sending.withholding.take().and_then(|withholding| withholding.live);
        sending.withholding =
            live.map(|live| Box::new(Withholding { live: Some(live), ..Withholding::default() }));
        if let Some(last) = next.checked_sub(1) {
            sending.window.skip(last);
        }
    }

    fn with_withholding<R>(self, change: impl FnOnce(&mut Withholding) -> Option<R>) -> Option<R> {
        let mut out = self.conn.out.lock();
        change(out.try_sending_mut()?.withholding.as_deref_mut()?)
    }
}
