//! Requests for the leader's commit index, which travel on the lease stream. No I/O, no clock.

use parking_lot::Mutex;
use rookery_proto::peer::LeaseGrant;
use state::LogIndex;
use tokio::sync::oneshot;

/// The readers of this node that wait for the leader's answer. Concurrent ones share a request.
#[derive(Default)]
pub(super) struct ReadIndexRequests(Mutex<Readers>);

#[derive(Default)]
struct Readers {
    /// The current leader answers these requests.
    is_served: bool,
    /// Each with the id of the request that covers it.
    waiting: Vec<(u64, oneshot::Sender<LogIndex>)>,
    last_sent: u64,
    /// There is no leader, and readers go ahead at once.
    #[cfg(any(test, feature = "testing"))]
    is_bypassed: bool,
}

impl ReadIndexRequests {
    /// Adds a reader to the next request. `None`: there is no leader to ask.
    pub fn push(&self) -> Option<oneshot::Receiver<LogIndex>> {
        let mut readers = self.0.lock();
        let (sender, index) = oneshot::channel();
        #[cfg(any(test, feature = "testing"))]
        if readers.is_bypassed {
            return sender.send(0).ok().map(|()| index);
        }
        let request = readers.last_sent + 1;
        readers.is_served.then(|| readers.waiting.push((request, sender)))?;
        Some(index)
    }

    /// The id of a request to send now; 0: none.
    pub fn next_request(&self) -> u64 {
        let mut readers = self.0.lock();
        match readers.waiting.last() {
            Some(&(request, _)) if request > readers.last_sent => {
                readers.last_sent = request;
                request
            }
            _ => 0,
        }
    }

    pub fn receive(&self, grant: &LeaseGrant) {
        let mut readers = self.0.lock();
        readers.is_served = grant.serves_read_index;
        let Some(answer) = &grant.read_index else { return };
        for (_, reader) in readers.waiting.extract_if(.., |(request, _)| *request <= answer.id) {
            // The reader may have timed out.
            let _ = reader.send(answer.committed);
        }
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn bypass(&self) {
        self.0.lock().is_bypassed = true;
    }

    /// The stream to the leader has ended, so no answer will come.
    pub fn cancel(&self) {
        let mut readers = self.0.lock();
        readers.is_served = false;
        readers.waiting.clear();
    }
}
