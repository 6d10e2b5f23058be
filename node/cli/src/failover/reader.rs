//! Reads a retained message repeatedly, with a new subscription on one node after the other. It must never be
//! older than the last one acknowledged before.

use std::sync::Arc;
use std::time::Duration;

use mqtt::{Packet, QoS, decode_from_server};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::super::exit::Failure;
use super::connection::{self, Caller, VERSION};
use super::history::StreamId;
use super::record::Record;
use super::subscriber::parse;

/// Pause between two reads.
const PAUSE: Duration = Duration::from_millis(200);

pub struct Reader {
    pub stream: StreamId,
    pub caller: Caller,
    pub topic: String,
    pub record: Arc<Mutex<Record>>,
    /// True once nothing new is sent.
    pub stop: watch::Receiver<bool>,
}

impl Reader {
    pub async fn run(mut self) {
        let mut stop = self.stop.clone();
        let looking = async {
            loop {
                // A node that does not answer proves nothing.
                let _ = self.look().await;
                self.caller.choose_next_node();
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::select! {
            () = looking => {}
            // An error means that the run was aborted.
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn look(&self) -> Result<(), Failure> {
        let timeout = self.caller.common.timeout;
        let mut connection = self.caller.try_connect(true).await?;
        let acked = self.record.lock().history.last_acked(self.stream);
        if acked.is_none() {
            connection::leave(connection).await;
            return Ok(());
        }
        connection::subscribe(&mut connection, &self.topic, QoS::AtLeastOnce, timeout).await?;
        let got = match tokio::time::timeout(timeout, connection.receive()).await {
            Err(_) => None,
            Ok(packet) => match decode_from_server(&packet?, VERSION)? {
                Packet::Publish(publish) => parse(publish.payload).map(|(_, number)| number),
                other => return Err(connection::unexpected(&other)),
            },
        };
        self.record.lock().history.read_retained(self.stream, acked, got);
        connection::leave(connection).await;
        Ok(())
    }
}
