//! Decodes the next pack on another thread while `apply` is behind, which is when its serial time limits the cluster.

use std::ops::RangeInclusive;

use futures::FutureExt;
use state::{Pack, PackError};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::codec::LogId;
use super::types::Packed;

/// A smaller pack is decoded sooner than a thread wakes up. The upper bound limits the extra memory.
const AHEAD_BYTES: RangeInclusive<usize> = (16 << 10)..=(1 << 20);

pub(super) struct Decoder {
    /// A node with one Raft thread has no core to spare, and a simulation has no other thread.
    is_parallel: bool,
    ahead: Option<(LogId, JoinHandle<Result<Pack, PackError>>)>,
}

impl Decoder {
    pub fn new() -> Self {
        let is_parallel = Handle::try_current().is_ok_and(|runtime| runtime.metrics().num_workers() > 1);
        Self { is_parallel, ahead: None }
    }

    /// Starts on the pack that the next call of [`Self::decode`] will ask for.
    pub fn decode_ahead(&mut self, log_id: LogId, packed: &Packed) {
        if self.is_parallel && AHEAD_BYTES.contains(&packed.0.len()) {
            let bytes = packed.0.clone();
            self.ahead = Some((log_id, tokio::task::spawn_blocking(move || Pack::decode(&bytes))));
        }
    }

    /// Never waits for the other thread, which may not have a core.
    pub fn decode(&mut self, log_id: LogId, packed: &Packed) -> Result<Pack, PackError> {
        let decoded = self.ahead.take().and_then(|(ahead, task)| {
            task.abort();
            task.now_or_never()?.ok().filter(|_| ahead == log_id)
        });
        decoded.unwrap_or_else(|| Pack::decode(&packed.0))
    }
}

#[cfg(test)]
mod tests {
    use openraft::alias::CommittedLeaderIdOf;
    use state::Command;

    use super::super::types::TypeConfig;
    use super::*;

    fn entry(index: u64) -> (LogId, Packed) {
        let commands = vec![Command::Tick { elapsed_ms: 1 }; *AHEAD_BYTES.start()];
        let pack = Pack { origin: 7, epoch: 1, seq: index, commands };
        let leader = CommittedLeaderIdOf::<TypeConfig> { term: 1, node_id: 7 };
        (LogId::new(leader, index), Packed(pack.encode().into()))
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_pack_that_was_decoded_ahead_is_used_for_its_own_entry_only() {
        let ((first, ahead), (second, other)) = (entry(1), entry(2));
        for (asked, seq) in [(first, 1), (second, 2)] {
            let mut decoder = Decoder::new();
            decoder.decode_ahead(first, &ahead);
            while !decoder.ahead.as_ref().expect("a task").1.is_finished() {
                tokio::task::yield_now().await;
            }
            assert_eq!(decoder.decode(asked, &other).map(|pack| pack.seq), Ok(seq));
        }
    }

    #[tokio::test]
    async fn apply_does_not_wait_for_a_starved_thread() {
        let (log_id, packed) = entry(1);
        let starved = util::env::spawn(std::future::pending());
        let mut decoder = Decoder { is_parallel: true, ahead: Some((log_id, starved)) };
        assert_eq!(decoder.decode(log_id, &packed).map(|pack| pack.seq), Ok(1));
    }
}
