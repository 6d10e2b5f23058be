//! Whether this node campaigns in elections. It votes either way.

use parking_lot::Mutex;

use super::Consensus;

/// Owns openraft's election switch, which has two independent reasons to be off.
pub(super) struct Candidacy {
    raft: Consensus,
    bars: Mutex<Bars>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Bars {
    is_log_incomplete: bool,
    is_unfit: bool,
}

impl Candidacy {
    /// `is_log_incomplete`: Raft was started with elections disabled for that reason.
    pub(super) fn new(raft: Consensus, is_log_incomplete: bool) -> Self {
        Self { raft, bars: Mutex::new(Bars { is_log_incomplete, is_unfit: false }) }
    }

    pub(super) fn is_log_incomplete(&self) -> bool {
        self.bars.lock().is_log_incomplete
    }

    pub(super) fn set_log_incomplete(&self, is_log_incomplete: bool) {
        self.update(|bars| bars.is_log_incomplete = is_log_incomplete);
    }

    pub(super) fn set_unfit(&self, is_unfit: bool) {
        self.update(|bars| bars.is_unfit = is_unfit);
    }

    fn update(&self, change: impl FnOnce(&mut Bars)) {
        let mut bars = self.bars.lock();
        let before = *bars;
        change(&mut bars);
        if *bars != before {
            self.raft.runtime_config().elect(*bars == Bars::default());
        }
    }
}
