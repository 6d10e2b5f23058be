//! Starts the center and the sites of each contender.

use std::any::Any;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use cluster_tests::cluster::{Cluster, PATIENT, Setup, binary};
use cluster_tests::mqtt::Transport;
use cluster_tests::servers::{Sandbox, Server, listens};
use cluster_tests::tls::{self, CA_FILE, CERT_FILE, KEY_FILE};

use crate::stdout;

/// The unacknowledged messages of mosquitto's bridge and of the plain client, as in `compare`.
pub const WINDOW: usize = 128;

pub enum Contender {
    Rookery,
    /// A bridge with an urgent filter, which costs another connection.
    Urgent,
    /// Another build of Rookery at both ends, with the deduplication window that release 0.3 needs.
    Baseline(PathBuf),
    Mosquitto(PathBuf),
    /// No site: the sensor connects to a Rookery center itself.
    Plain,
}

/// A broker of one node. Dropping it kills the process.
pub struct Host {
    pub mqtt: SocketAddr,
    pub tls: SocketAddr,
    pub pid: u32,
    _process: Box<dyn Any>,
}

impl From<Cluster> for Host {
    fn from(cluster: Cluster) -> Self {
        Host { mqtt: cluster.mqtt(1), tls: cluster.tls(1), pid: cluster.pid(1), _process: Box::new(cluster) }
    }
}

/// What a bridge prepends to the topics of a site.
pub fn prefix(site: usize) -> String {
    format!("sites/s{site:03}/")
}

/// A topic of a site. It includes the site's number, because sites can share a broker.
pub fn topic(site: usize, name: &str) -> String {
    format!("plant/{site:03}/{name}")
}

impl Contender {
    pub fn name(&self) -> &'static str {
        match self {
            Contender::Rookery => "Rookery",
            Contender::Urgent => "with `--urgent`",
            Contender::Baseline(_) => "baseline",
            Contender::Mosquitto(_) => "mosquitto",
            Contender::Plain => "plain MQTT",
        }
    }

    pub fn start_center(&self) -> io::Result<Host> {
        let (program, window) = match self {
            Contender::Rookery | Contender::Urgent | Contender::Plain => (binary(), "none"),
            Contender::Baseline(program) => (program.clone(), "24h"),
            Contender::Mosquitto(program) => return start_mosquitto(program, ""),
        };
        let cluster = start_rookery(&program, "")?;
        command(&program, &cluster, &format!("stream add readings sites/# --dedup-window {window}"))?;
        Ok(cluster.into())
    }

    /// Starts one broker with a bridge for each of these sites. `None`: the contender has no bridge.
    pub fn start_sites(&self, sites: &[usize], center: Transport) -> io::Result<Option<Host>> {
        match self {
            Contender::Rookery | Contender::Urgent => {
                self.start_rookery_sites(&binary(), sites, center).map(Some)
            }
            Contender::Baseline(program) => self.start_rookery_sites(program, sites, center).map(Some),
            Contender::Mosquitto(program) => {
                let bridges: String = sites.iter().map(|site| mosquitto_bridge(*site, center)).collect();
                start_mosquitto(program, &bridges).map(Some)
            }
            Contender::Plain => Ok(None),
        }
    }

    fn start_rookery_sites(&self, program: &Path, sites: &[usize], center: Transport) -> io::Result<Host> {
        let secrets = tempfile::tempdir()?;
        fs::write(secrets.path().join("center-ca"), tls::authority().pem())?;
        let flows =
            format!("[flows]\nallowed_networks = ['127.0.0.1']\nsecrets_dir = {:?}\n", secrets.path());
        let cluster = start_rookery(program, &flows)?;
        let target = if let Transport::Tls(address) = center {
            format!("mqtts://{address} --with ca=center-ca")
        } else {
            format!("mqtt://{}", center.address())
        };
        for &site in sites {
            let mut line = format!(
                "bridge add s{site:03} {target} --up {} --prefix {} --when-full refuse --down commands/{site:03}/#",
                topic(site, "#"),
                prefix(site)
            );
            if matches!(self, Contender::Urgent) {
                line += &format!(" --urgent {}", topic(site, "alarm"));
            }
            command(program, &cluster, &line)?;
        }
        let host = Host::from(cluster);
        Ok(Host { _process: Box::new((host._process, secrets)), ..host })
    }
}

fn start_rookery(program: &Path, toml: &str) -> io::Result<Cluster> {
    let setup = Setup { toml: format!("{PATIENT}{toml}"), binary: Some(program.into()), ..Setup::default() };
    Cluster::set_up(1, setup).map_err(io::Error::other)
}

fn command(program: &Path, cluster: &Cluster, line: &str) -> io::Result<()> {
    stdout(Command::new(program).args(line.split(' ')).args(["--api", &cluster.api(1).to_string()])).map(drop)
}

fn mosquitto_bridge(site: usize, center: Transport) -> String {
    let trust =
        if matches!(center, Transport::Tls(_)) { format!("bridge_cafile {CA_FILE}") } else { String::new() };
    format!(
        "connection s{site:03}\naddress {}\nbridge_protocol_version mqttv50\nrestart_timeout 1\n{trust}\n\
         topic {} out 1 \"\" {}\ntopic commands/{site:03}/# in 1\n",
        center.address(),
        topic(site, "#"),
        prefix(site)
    )
}

fn start_mosquitto(program: &Path, bridges: &str) -> io::Result<Host> {
    let mut sandbox = Sandbox::create();
    tls::install(sandbox.path());
    let mqtt = sandbox.address();
    let tls = sandbox.address();
    // `user root` keeps the current user, who can read the key.
    let config = format!(
        "user root\nallow_anonymous true\npersistence false\nset_tcp_nodelay true\nlog_type error\n\
         max_inflight_messages {WINDOW}\nmax_queued_messages 1000000\n\
         listener {} 127.0.0.1\ncertfile {CERT_FILE}\nkeyfile {KEY_FILE}\nlistener {} 127.0.0.1\n{bridges}",
        tls.port(),
        mqtt.port()
    );
    fs::write(sandbox.path().join("conf"), config)?;
    let mut command = sandbox.command(program);
    command.args(["-c", "conf"]);
    let server = Server::start("mosquitto", sandbox, mqtt, command, listens);
    Ok(Host { mqtt, tls, pid: server.pid(), _process: Box::new(server) })
}
