//! Which ports the nodes get, and whether they are free.

use std::collections::{HashMap, HashSet};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};

use serde::{Deserialize, Serialize};
use util::env;

use super::super::args::DevArgs;
use super::super::exit::{Exit, Failure};

/// Free ports are taken from here, below Linux's range for outgoing connections: none of these can occupy a node's
/// port while the node restarts.
const FREE_RANGE: std::ops::Range<u16> = 20_000..32_000;

/// A node's name and its ports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ports {
    pub name: String,
    pub mqtt: u16,
    pub ws: u16,
    pub api: u16,
    pub peer: u16,
}

/// Keeps other `rookery dev` processes from picking the same free ports, which stay unbound until a node has started. A
/// UDP socket with the port's number serves as an advisory lock.
#[derive(Debug, Default)]
pub struct Reservation(Vec<UdpSocket>);

/// Node i listens on each base port + i - 1. A base of 0 takes any free ports, those of an
/// earlier run on the same data (`remembered`) if they are still free.
///
/// # Errors
/// Ports that overlap, do not exist, or are in use: all of them in one message.
pub fn plan(args: &DevArgs, remembered: &[Ports]) -> Result<(Vec<Ports>, Reservation), Failure> {
    let bases =
        [args.mqtt_port, args.ws_port, args.api_port, args.peer_port].into_iter().filter(|base| *base != 0);
    let requested = bases.flat_map(|base| (0..args.nodes).filter_map(move |index| base.checked_add(index)));
    let mut taken = Taken { requested: requested.collect(), ..Taken::default() };
    let mut nodes = Vec::new();
    for index in 0..args.nodes {
        let name = format!("n{}", index + 1);
        let earlier = remembered.iter().find(|ports| ports.name == name);
        let mut port = |what: &'static str, base: u16, earlier: Option<u16>| {
            let label = format!("{name} {what}");
            let host = if matches!(what, "mqtt" | "ws") { args.host } else { Ipv4Addr::LOCALHOST.into() };
            match base {
                0 => taken.any(host, earlier, label),
                base => match base.checked_add(index) {
                    Some(port) => taken.exactly(host, port, label),
                    None => {
                        let message = format!("--{what}-port {base} leaves no room for {} nodes", args.nodes);
                        Err(Failure::new(Exit::Usage, message))
                    }
                },
            }
        };
        nodes.push(Ports {
            mqtt: port("mqtt", args.mqtt_port, earlier.map(|e| e.mqtt))?,
            ws: port("ws", args.ws_port, earlier.map(|e| e.ws))?,
            api: port("api", args.api_port, earlier.map(|e| e.api))?,
            peer: port("peer", args.peer_port, earlier.map(|e| e.peer))?,
            name,
        });
    }
    Ok((nodes, taken.finish()?))
}

/// Ports that were assigned. They are kept open until all are assigned, so that none is assigned twice.
#[derive(Default)]
struct Taken {
    /// Ports that options name, assigned or not.
    requested: HashSet<u16>,
    owners: HashMap<u16, String>,
    held: Vec<TcpListener>,
    reservation: Reservation,
    in_use: Vec<String>,
}

impl Taken {
    fn exactly(&mut self, host: IpAddr, port: u16, label: String) -> Result<u16, Failure> {
        if let Some(other) = self.owners.get(&port) {
            return Err(Failure::new(
                Exit::Usage,
                format!("port {port} is needed for both {other} and {label}"),
            ));
        }
        match TcpListener::bind((host, port)) {
            Ok(listener) => self.held.push(listener),
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                self.in_use.push(format!("{port} ({label})"))
            }
            Err(error) => {
                let what = format!("cannot listen on {host}, port {port} ({label}): {error}");
                return Err(Failure::new(Exit::Error, what));
            }
        }
        self.owners.insert(port, label);
        Ok(port)
    }

    fn any(&mut self, host: IpAddr, preferred: Option<u16>, label: String) -> Result<u16, Failure> {
        let size = FREE_RANGE.end - FREE_RANGE.start;
        let start = env::random_below(size.into()) as u16;
        let others = (0..size).map(|step| FREE_RANGE.start + (start + step) % size);
        for port in preferred.into_iter().chain(others) {
            if self.owners.contains_key(&port) || self.requested.contains(&port) {
                continue;
            }
            // The lock comes first: probing another process's port could make its node fail to bind.
            if let Ok(lock) = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))
                && let Ok(listener) = TcpListener::bind((host, port))
            {
                self.reservation.0.push(lock);
                self.held.push(listener);
                self.owners.insert(port, label);
                return Ok(port);
            }
        }
        Err(Failure::new(Exit::Error, "there is no free port"))
    }

    fn finish(self) -> Result<Reservation, Failure> {
        if self.in_use.is_empty() {
            return Ok(self.reservation);
        }
        let message = format!(
            "in use: port {}; choose others with --mqtt-port, --ws-port, --api-port and --peer-port (0: any free ones)",
            self.in_use.join(", ")
        );
        Err(Failure::new(Exit::Error, message))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};

    fn args(line: &str) -> DevArgs {
        let words = ["rookery", "dev"].into_iter().chain(line.split_whitespace());
        match Cli::try_parse_from(words).expect("parses").command {
            Command::Dev(args) => args,
            other => panic!("{other:?}"),
        }
    }

    /// `count` ports in a row that are free at present.
    fn free_row(count: u16) -> u16 {
        let free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        let start = 10_000 + env::random_below(8_000) as u16;
        (start..19_000).find(|base| (0..count).all(|i| free(base + i))).expect("a free row")
    }

    #[test]
    fn node_i_listens_on_the_base_ports_plus_i_minus_1() {
        let base = free_row(12);
        let line = format!(
            "--nodes 3 --mqtt-port {base} --ws-port {} --api-port {} --peer-port {}",
            base + 3,
            base + 6,
            base + 9
        );
        let nodes = plan(&args(&line), &[]).expect("free").0;
        let last =
            Ports { name: "n3".to_owned(), mqtt: base + 2, ws: base + 5, api: base + 8, peer: base + 11 };
        assert_eq!((nodes.len(), &nodes[2]), (3, &last));
    }

    #[test]
    fn base_zero_takes_free_ports_and_an_earlier_runs_ports_again() {
        let line = "--nodes 2 --mqtt-port 0 --ws-port 0 --api-port 0 --peer-port 0";
        let nodes = plan(&args(line), &[]).expect("free").0;
        let mut ports: Vec<u16> = nodes.iter().flat_map(|n| [n.mqtt, n.ws, n.api, n.peer]).collect();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 8);
        assert_eq!(plan(&args(line), &nodes).expect("still free").0, nodes);
    }

    #[test]
    fn concurrent_clusters_never_get_the_same_free_port() {
        let args = args("--nodes 2 --mqtt-port 0 --ws-port 0 --api-port 0 --peer-port 0");
        let (first, _reservation) = plan(&args, &[]).expect("free");
        let (second, _) = plan(&args, &first).expect("free");
        let ports: HashSet<u16> =
            first.iter().chain(&second).flat_map(|n| [n.mqtt, n.ws, n.api, n.peer]).collect();
        assert_eq!(ports.len(), 16);
    }

    #[test]
    fn base_zero_gives_up_an_earlier_runs_port_that_is_in_use_or_requested() {
        let base = free_row(4);
        let earlier =
            [Ports { name: "n1".to_owned(), mqtt: base, ws: base + 1, api: base + 2, peer: base + 3 }];
        let _in_use = TcpListener::bind((Ipv4Addr::LOCALHOST, base + 3)).expect("free");
        let line = format!("--nodes 1 --mqtt-port 0 --ws-port {base} --api-port 0 --peer-port 0");
        let node = plan(&args(&line), &earlier).expect("planned").0.remove(0);
        assert_eq!((node.ws, node.api), (base, base + 2));
        assert!(FREE_RANGE.contains(&node.mqtt) && FREE_RANGE.contains(&node.peer), "{node:?}");
    }

    #[test]
    fn ports_in_use_are_all_named() {
        let a = TcpListener::bind("127.0.0.1:0").expect("a port");
        let b = TcpListener::bind("127.0.0.1:0").expect("a port");
        let (a, b) = (a.local_addr().map(|l| (l.port(), a)), b.local_addr().map(|l| (l.port(), b)));
        let ((a, _a), (b, _b)) = (a.expect("bound"), b.expect("bound"));
        let line = format!("--nodes 1 --mqtt-port {a} --ws-port {b} --api-port 0 --peer-port 0");
        let failure = plan(&args(&line), &[]).expect_err("in use");
        assert_eq!(failure.exit, Exit::Error);
        assert!(failure.message.contains(&format!("{a} (n1 mqtt")), "{failure}");
        assert!(failure.message.contains(&format!("{b} (n1 ws")), "{failure}");
        assert_eq!(failure.message.lines().count(), 1, "{failure}");
    }

    #[test]
    fn overlapping_and_impossible_ports_are_usage_errors() {
        let rest = "--ws-port 0 --api-port 0 --peer-port 0";
        for line in [
            format!("--nodes 3 --mqtt-port 65534 {rest}"),
            format!("--nodes 3 --mqtt-port {0} --ws-port {0} --api-port 0 --peer-port 0", free_row(3)),
        ] {
            assert_eq!(plan(&args(&line), &[]).expect_err("refused").exit, Exit::Usage, "{line}");
        }
    }
}
