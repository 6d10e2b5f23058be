//! Receives librdkafka's callbacks for one client, and remembers why its connections fail.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::producer::{DeliveryResult, ProducerContext};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::Reach;

/// How long librdkafka gets to reconnect or fail over before a connection error counts as an outage.
const GRACE: Duration = Duration::from_secs(2);
/// What librdkafka is told when the address guard refuses a connection.
pub const REFUSED: i32 = libc::EACCES;

pub struct Monitor {
    reach: Reach,
    /// The client's event queue is no longer empty.
    pub events: Notify,
    /// A broker has refused the credentials.
    pub login_refused: Notify,
    /// A delivery report has arrived.
    progress: Arc<Notify>,
    /// The last connection error. Receivers are notified of each one.
    failure: watch::Sender<Option<String>>,
    /// Why the credentials cannot be refreshed.
    pub refresh_error: Arc<Mutex<Option<String>>>,
}

impl Monitor {
    pub fn new(reach: Reach) -> Self {
        Self {
            reach,
            events: Notify::new(),
            login_refused: Notify::new(),
            progress: Arc::default(),
            failure: watch::Sender::new(None),
            refresh_error: Arc::default(),
        }
    }

    /// A monitor for another client, which shares its progress and errors with this one.
    pub fn sibling(&self) -> Self {
        Self {
            progress: Arc::clone(&self.progress),
            failure: self.failure.clone(),
            refresh_error: Arc::clone(&self.refresh_error),
            ..Self::new(self.reach.clone())
        }
    }

    /// The address guard. `broker`: its host and port, as configured or advertised.
    pub fn allows(&self, broker: &str, address: IpAddr) -> bool {
        let checked = self.reach.check(address);
        checked.map_err(|why| self.failure.send_replace(Some(format!("broker {broker}: {why}")))).is_ok()
    }

    /// Waits for the next connection error.
    pub async fn failed(&self) {
        // The sender outlives this borrow.
        let _ = self.failure.subscribe().changed().await;
    }

    /// Waits for a connection error and the grace period. Race it against a request to fail before the timeout.
    pub async fn outage(&self) -> String {
        self.failed().await;
        sleep(GRACE).await;
        self.explain("no connection")
    }

    /// Waits until there has been no delivery report for `limit`. A large batch on a slow link may take longer than that.
    pub async fn stalled(&self, limit: Duration) {
        while timeout(limit, self.progress.notified()).await.is_ok() {}
    }

    /// Appends the known causes to an error.
    pub fn explain(&self, what: &str) -> String {
        let causes = [self.refresh_error.lock().clone(), self.failure.borrow().clone()];
        causes.into_iter().flatten().fold(what.to_owned(), |text, cause| format!("{text}; {cause}"))
    }

    /// Forgets the last connection error, after a request has succeeded.
    pub fn recovered(&self) {
        self.failure.send_if_modified(|failure| {
            *failure = None;
            false
        });
    }
}

/// Whether librdkafka recovers from the error by reconnecting.
pub fn is_connection_error(code: Code) -> bool {
    is_login_error(code)
        || matches!(
            code,
            Code::AllBrokersDown
                | Code::BrokerTransportFailure
                | Code::Resolve
                | Code::SSL
                | Code::OperationTimedOut
        )
}

fn is_login_error(code: Code) -> bool {
    matches!(code, Code::Authentication | Code::SaslAuthenticationFailed | Code::UnsupportedSASLMechanism)
}

impl ClientContext for Monitor {
    fn error(&self, error: KafkaError, reason: &str) {
        let Some(code) = error.rdkafka_error_code().filter(|code| is_connection_error(*code)) else { return };
        if is_login_error(code) {
            self.login_refused.notify_one();
        }
        // These only follow from an earlier error, which says more.
        let refused = io::Error::from_raw_os_error(REFUSED).to_string();
        let is_echo = code == Code::AllBrokersDown
            || refused.split_once(" (").is_some_and(|(refused, _)| reason.contains(refused));
        // The timing at the end would make each repetition of an error look new.
        let reason = reason.rsplit_once(" (after ").map_or(reason, |(reason, _)| reason);
        self.failure.send_modify(|failure| {
            if failure.is_none() || !is_echo {
                *failure = Some(reason.to_owned());
            }
        });
    }
}

impl ConsumerContext for Monitor {}

impl ProducerContext for Monitor {
    type DeliveryOpaque = Box<oneshot::Sender<Result<(), Code>>>;

    fn delivery(&self, result: &DeliveryResult<'_>, sender: Self::DeliveryOpaque) {
        // The lane may be gone.
        let _ = sender.send(result.as_ref().map(drop).map_err(|(error, _)| code_of(error)));
        self.progress.notify_waiters();
    }
}

pub fn code_of(error: &KafkaError) -> Code {
    error.rdkafka_error_code().unwrap_or(Code::Unknown)
}
