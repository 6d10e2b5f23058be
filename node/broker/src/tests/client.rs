//! The MQTT client of the bench.

use std::sync::atomic::Ordering;
use std::time::Duration;

use session::testing::{MemoryTransport, encoded, packets};
use session::{Conn, Context, Flow, Inbound, batch_writes};

use super::bench::SOON;
use super::*;

/// A client without a socket, on one node.
pub struct Client {
    pub conn: Arc<Conn>,
    inbound: Inbound,
    pub link: Arc<MemoryTransport>,
    version: Version,
    wakes: usize,
    got: Vec<String>,
    over: bool,
    next_id: u16,
}

impl Client {
    /// A client that has sent its CONNECT.
    pub fn dial(context: Arc<Context>, connect: &Connect<'_>) -> Self {
        let link = MemoryTransport::new(context);
        let conn = Conn::new(link.clone());
        let inbound = Inbound::new(0);
        let mut client = Self {
            conn,
            inbound,
            link,
            version: connect.version,
            wakes: 0,
            got: Vec::new(),
            over: false,
            next_id: 0,
        };
        client.send(&encoded(|out| encode::connect(out, connect).expect("fits")));
        client
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.inbound.begin_turn();
        let flow = batch_writes(|| self.inbound.feed(&self.conn, bytes, 0));
        self.follow(flow);
    }

    fn follow(&mut self, mut flow: Flow) {
        while flow == Flow::Yield {
            self.inbound.begin_turn();
            flow = batch_writes(|| self.inbound.feed(&self.conn, &[], 0));
        }
        if matches!(flow, Flow::Over | Flow::Broken(_)) {
            self.lose();
        }
    }

    /// Does what the thread that owns the connection would do.
    fn attend(&mut self) {
        while !self.over && self.wakes < self.link.wakes.load(Ordering::Relaxed) {
            self.wakes = self.link.wakes.load(Ordering::Relaxed);
            let flow = batch_writes(|| self.inbound.attend(&self.conn, 0));
            self.follow(flow);
        }
        if !self.over && batch_writes(|| self.inbound.check(&self.conn, 0)).is_none() {
            self.lose();
        }
        let bytes = std::mem::take(&mut *self.link.bytes.lock());
        self.got.extend(packets(&bytes, self.version));
    }

    /// Ends the connection, as if the socket had failed.
    pub fn lose(&mut self) {
        self.over = true;
        batch_writes(|| self.inbound.end(&self.conn));
        self.conn.writer().flush();
    }

    /// The packets received since the last call, as text.
    pub fn take(&mut self) -> Vec<String> {
        self.attend();
        std::mem::take(&mut self.got)
    }

    /// The oldest packet that has not been taken.
    pub fn take_first(&mut self) -> String {
        self.attend();
        self.got.remove(0)
    }

    /// Waits for frames of other nodes to bring this many packets. Returns all received since the last call.
    pub async fn wait(&mut self, count: usize) -> Vec<String> {
        let arrived = async {
            loop {
                self.attend();
                if self.got.len() >= count {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(SOON, arrived).await.unwrap_or_else(|_| panic!("only {:?} came", self.got));
        std::mem::take(&mut self.got)
    }

    /// Whether the stream has ended.
    pub fn is_closed(&mut self) -> bool {
        self.attend();
        self.link.finished.load(Ordering::Relaxed)
    }

    fn id(&mut self) -> u16 {
        self.next_id += 1;
        self.next_id
    }

    /// Returns the packet id.
    pub fn subscribe(&mut self, filter: &str, qos: QoS) -> u16 {
        let (id, version) = (self.id(), self.version);
        let options = SubOptions { qos, ..SubOptions::default() };
        let filters = [SubscribeFilter { filter, options }];
        self.send(&encoded(|out| encode::subscribe(out, version, id, 0, &filters).expect("fits")));
        id
    }

    pub fn unsubscribe(&mut self, filter: &str) -> u16 {
        let (id, version) = (self.id(), self.version);
        self.send(&encoded(|out| encode::unsubscribe(out, version, id, &[filter]).expect("fits")));
        id
    }

    pub fn publish(&mut self, topic: &str, payload: &str, qos: QoS) -> u16 {
        self.send_publish(topic, payload, qos, false)
    }

    pub fn retain(&mut self, topic: &str, payload: &str, qos: QoS) -> u16 {
        self.send_publish(topic, payload, qos, true)
    }

    fn send_publish(&mut self, topic: &str, payload: &str, qos: QoS, retain: bool) -> u16 {
        let id = if qos == QoS::AtMostOnce { 0 } else { self.id() };
        let publication = Publication {
            topic,
            payload: payload.as_bytes(),
            properties: &[],
            qos,
            retain,
            expires_at_ms: 0,
            publisher: "",
        };
        let version = self.version;
        self.send(&encoded(|out| {
            let publish = PublishOut { packet_id: id, retain, ..PublishOut::new(version, &publication) };
            encode::publish(out, &publish).expect("fits");
        }));
        id
    }

    pub fn pubrel(&mut self, id: u16) {
        let version = self.version;
        self.send(&encoded(|out| encode::pubrel(out, version, id, ReasonCode::Success)));
    }
}
