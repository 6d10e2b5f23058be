//! The clusters, versions and transports that cases run with.

use std::io::{self, Write as _};
use std::sync::OnceLock;
use std::time::Duration;

use tempfile::NamedTempFile;

use super::tenants::{TWINS, Tenants};
use super::{Case, Outcome};
use crate::cluster::Cluster;
use crate::fresh;
use crate::mqtt::{Client, Error, Options, Prop, Props, Publish, Result, Transport, Version, prop};
use crate::wait::eventually;

/// Configuration of every node. `keep_alive_max_s` is set because a node announces it only when it differs from the
/// default. No case tests failover, so long time-outs keep leaders in office on a busy machine.
const CONFIG: &str = "heartbeat_ms = 100
election_min_ms = 1500
election_max_ms = 3000
failover_promise_ms = 10000

[limits]
keep_alive_max_s = 600
";

/// A user who can log in with SCRAM-SHA-256.
pub const USER: &str = "ann";
pub const PASSWORD: &str = "pencil";

/// The output of `rookery users scram` for this user.
const USERS: &str = "ann:SCRAM-SHA-256$4096:Zic0tPQ/VGDbBmtIP8YrtQ==$\
                     MT416eXMz7iIslLGiW/TSq9s3IUaFp6vKvzms0LUKn4=:9NwjHpGH4Cwd3wZfOrMVCpiu7AXvMU0R67hpXwRY1Qo=\n";

/// Time for a message to cross the cluster on a busy machine.
const ARRIVES: Duration = Duration::from_secs(20);

/// The cluster and transports of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ground {
    /// One node, TCP.
    Tcp,
    /// One node, WebSocket.
    WebSocket,
    /// Three nodes: the near end on one, the far end on another, both over TCP.
    Cluster,
    /// Three nodes: the near end over TCP, the far end on another node over WebSocket.
    Mixed,
    /// As `Mixed`, inside two tenants at once.
    Tenants,
}

impl Ground {
    pub const ALL: [Ground; 5] =
        [Ground::Tcp, Ground::WebSocket, Ground::Cluster, Ground::Mixed, Ground::Tenants];

    pub fn name(self) -> &'static str {
        match self {
            Ground::Tcp => "tcp",
            Ground::WebSocket => "ws",
            Ground::Cluster => "cluster",
            Ground::Mixed => "mixed",
            Ground::Tenants => "tenants",
        }
    }
}

/// The clusters; each is started when it is first needed.
pub struct Grounds {
    users: NamedTempFile,
    single: OnceLock<Cluster>,
    three: OnceLock<Cluster>,
    tenants: OnceLock<Tenants>,
}

impl Grounds {
    /// No cluster runs yet.
    ///
    /// # Errors
    /// When the users file cannot be written.
    pub fn new() -> io::Result<Self> {
        let mut users = NamedTempFile::new()?;
        users.write_all(USERS.as_bytes())?;
        for tenant in TWINS {
            write!(users, "$tenant/{tenant}/{USERS}")?;
        }
        Ok(Grounds { users, single: OnceLock::new(), three: OnceLock::new(), tenants: OnceLock::new() })
    }

    fn config(&self) -> String {
        let users = self.users.path().display();
        format!("{CONFIG}\n[auth]\nscram_users_file = \"{users}\"\nchain = []\nfailed_login_delay_ms = 0\n")
    }

    /// Stops the clusters, and keeps their logs.
    pub fn keep_logs(self) {
        let tenants = self.tenants.into_inner().map(|tenants| tenants.cluster);
        for mut cluster in [self.single.into_inner(), self.three.into_inner(), tenants].into_iter().flatten()
        {
            cluster.keep_logs();
        }
    }

    /// Runs a case.
    ///
    /// # Errors
    /// Those of the case.
    pub fn run(&self, case: &Case, ground: Ground, version: Version) -> Outcome {
        let single =
            || serving(self.single.get_or_init(|| Cluster::start_with(1, &self.config()).with_open_topics()));
        let three =
            || serving(self.three.get_or_init(|| Cluster::start_with(3, &self.config()).with_open_topics()));
        let ends = |cluster: &Cluster, near: End, far: End| (near(cluster), far(cluster));
        let (near, far) = match ground {
            Ground::Tcp => ends(single(), |c| Transport::Tcp(c.mqtt(1)), |c| Transport::Tcp(c.mqtt(1))),
            Ground::WebSocket => ends(single(), |c| Transport::Ws(c.ws(1)), |c| Transport::Ws(c.ws(1))),
            Ground::Cluster => ends(three(), |c| Transport::Tcp(c.mqtt(1)), |c| Transport::Tcp(c.mqtt(2))),
            Ground::Mixed => ends(three(), |c| Transport::Tcp(c.mqtt(3)), |c| Transport::Ws(c.ws(1))),
            Ground::Tenants => {
                let tenants = self.tenants.get_or_init(|| Tenants::start(self.config()));
                serving(&tenants.cluster);
                return tenants.run(case, version);
            }
        };
        (case.run)(&Site::new(version, ground, near, far))
    }
}

type End = fn(&Cluster) -> Transport;

/// Waits for the cluster: a failover on a busy machine must not fail the next cases.
fn serving(cluster: &Cluster) -> &Cluster {
    eventually("every node serves", ARRIVES, || cluster.is_ready().then_some(()));
    cluster
}

/// One version on one ground. Cases run in parallel, so each uses its own client ids and topics.
#[derive(Clone, Copy, Debug)]
pub struct Site {
    pub version: Version,
    pub ground: Ground,
    near: Transport,
    far: Transport,
}

impl Site {
    pub(super) fn new(version: Version, ground: Ground, near: Transport, far: Transport) -> Self {
        Self { version, ground, near, far }
    }

    pub fn is_v5(&self) -> bool {
        self.version == Version::V5
    }

    /// The length of the longest topic name. A tenant's prefix counts towards MQTT's limit.
    pub fn topic_max_bytes(&self) -> usize {
        let prefix_bytes =
            if self.ground == Ground::Tenants { "$tenant//".len() + TWINS[0].len() } else { 0 };
        65_535 - prefix_bytes
    }

    /// Where publishers and single clients connect.
    pub fn near(&self) -> Transport {
        self.near
    }

    /// Where their counterparts connect.
    pub fn far(&self) -> Transport {
        self.far
    }

    /// A unique topic of two levels; also usable as a prefix.
    pub fn topic(&self) -> String {
        fresh("conformance/t")
    }

    /// Options of a clean session with a unique client id.
    pub fn options(&self) -> Options {
        // 3.1 limits client ids to 23 characters.
        Options::new(self.version, &fresh("c"))
    }

    /// Connects a clean session at the near end.
    ///
    /// # Errors
    /// See [`Client::connect`].
    pub fn client(&self) -> Result<Client> {
        Client::connect(self.near, &self.options())
    }

    /// Connects a clean session at the far end.
    ///
    /// # Errors
    /// See [`Client::connect`].
    pub fn far_client(&self) -> Result<Client> {
        Client::connect(self.far, &self.options())
    }

    /// Connects a clean session at the far end and subscribes it.
    ///
    /// # Errors
    /// See [`Client::connect`] and [`Client::subscribe`].
    pub fn subscriber(&self, filter: &str, qos: u8) -> Result<Client> {
        let mut client = self.far_client()?;
        let codes = client.subscribe(&[(filter, qos)])?;
        assert_eq!(codes, [qos], "granted for {filter}");
        Ok(client)
    }

    /// Opens a near connection without sending anything.
    ///
    /// # Errors
    /// See [`Client::open`].
    pub fn open(&self) -> Result<Client> {
        Client::open(self.near, self.version)
    }

    /// Waits for the next message.
    ///
    /// # Errors
    /// `Timeout` when none arrives.
    pub fn recv(&self, subscriber: &mut Client) -> Result<Publish> {
        subscriber.recv(ARRIVES)
    }

    /// Everything that `subscriber` gets of what was published before this call, by `publisher` or by clients whose
    /// publishes were acknowledged. It subscribes to a marker topic and waits for messages there, so "nothing arrives"
    /// needs no waiting time.
    ///
    /// # Errors
    /// Those of the client's calls.
    pub fn received(&self, publisher: &mut Client, subscriber: &mut Client) -> Result<Vec<Publish>> {
        let marker = self.topic();
        // At QoS 2, so that no acknowledgement of a persistent session is still pending afterwards: messages that were
        // received are not sent again when the session resumes, on whatever node.
        subscriber.subscribe(&[(&marker, 2)])?;
        // Messages may take another path at each QoS; order holds only within one.
        for qos in 0..=2 {
            publisher.publish(&marker, format!("{qos}"), qos)?;
        }
        let (mut before, mut markers) = (Vec::new(), 0);
        while markers < 3 {
            let message = subscriber.recv(ARRIVES)?;
            if message.topic == marker { markers += 1 } else { before.push(message) }
        }
        subscriber.unsubscribe(&[&marker])?;
        Ok(before)
    }

    /// Asserts that the broker closes the connection: 5.0 with DISCONNECT and one of these reason codes, or with
    /// CONNACK if it has not accepted the client yet; 3.x without a packet.
    ///
    /// # Errors
    /// `Timeout` when it does not close.
    #[track_caller]
    pub fn assert_ends(&self, mut client: Client, codes: &[u8]) -> Result<()> {
        match client.ending(ARRIVES)? {
            Error::Disconnected(code) | Error::Refused(code) if self.is_v5() => {
                assert!(codes.contains(&code), "reason {code:#04x}, not one of {codes:02x?}");
            }
            Error::Closed if !self.is_v5() => {}
            other => panic!("closed with another error: {other}"),
        }
        Ok(())
    }

    /// Options of a session that outlives its connection by an hour.
    pub fn persistent(&self) -> Options {
        self.options().persistent()
    }

    /// Deletes the session of [`persistent`](Self::persistent) options.
    ///
    /// # Errors
    /// See [`Client::connect`].
    pub fn forget(&self, options: &Options) -> Result<()> {
        let clean = Options { clean_start: true, props: Props::default(), will: None, ..options.clone() };
        Client::connect(self.near, &clean)?.disconnect()
    }

    /// Options with a Session Expiry Interval (5.0 only).
    pub fn expiring(&self, expiry_s: u32) -> Options {
        let mut options = self.options().prop(prop::SESSION_EXPIRY_S, Prop::U32(expiry_s));
        options.clean_start = false;
        options
    }
}
