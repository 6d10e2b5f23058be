//! A network namespace for each node: real sockets, real packets, and a switch between them. Made with iproute2;
//! dropping them removes them.

use std::fs::File;
use std::net::Ipv4Addr;
use std::panic::resume_unwind;
use std::process::Command;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// The directory of `ip netns`.
const NAMED: &str = "/run/netns";
/// The prefix of the names; the process id of the test follows.
const PREFIX: &str = "rookery-";
/// The interface of a node's namespace towards the others.
const INTERFACE: &str = "peers";
/// An unused hardware address: packets to it are lost.
const NOBODY: &str = "02:00:00:00:ff:ff";

/// The namespaces of one cluster, numbered from 1 like the nodes. A node's loopback sockets can only be reached from
/// within its namespace: see [`Namespaces::enter`].
#[derive(Debug)]
pub struct Namespaces {
    count: usize,
    tag: String,
}

fn ip(args: &str) -> Result<(), String> {
    let output = Command::new("ip").args(args.split(' ')).output().map_err(|e| format!("ip: {e}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("ip {args}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}

/// Removes namespaces of tests that were killed.
fn sweep() {
    for entry in std::fs::read_dir(NAMED).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let pid = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
        if pid.is_some_and(|pid| !std::path::Path::new("/proc").join(pid).exists()) {
            // Another test may remove it first.
            let _ = ip(&format!("netns del {name}"));
        }
    }
}

impl Namespaces {
    /// Creates namespaces for `count` nodes that can all reach each other.
    ///
    /// # Errors
    /// When this machine does not allow it: no root, no iproute2, no namespaces.
    pub fn create(count: usize) -> Result<Self, String> {
        if !super::is_root() {
            return Err("network namespaces need root".into());
        }
        sweep();
        let this = Namespaces { count, tag: crate::fresh(PREFIX.trim_end_matches('-')) };
        let switch = this.switch();
        ip(&format!("netns add {switch}"))?;
        ip(&format!("-n {switch} link add switch type bridge"))?;
        ip(&format!("-n {switch} link set switch up"))?;
        for i in 1..=count {
            let (name, port) = (this.name(i), format!("port{i}"));
            ip(&format!("netns add {name}"))?;
            ip(&format!("-n {name} link set lo up"))?;
            let mac = mac(i);
            ip(&format!(
                "-n {name} link add {INTERFACE} address {mac} type veth peer name {port} netns {switch}"
            ))?;
            ip(&format!("-n {name} addr add {}/24 dev {INTERFACE}", this.address(i)))?;
            ip(&format!("-n {name} link set {INTERFACE} up"))?;
            ip(&format!("-n {switch} link set {port} master switch up"))?;
        }
        this.heal();
        Ok(this)
    }

    fn switch(&self) -> String {
        format!("{}-switch", self.tag)
    }

    fn name(&self, i: usize) -> String {
        format!("{}-n{i}", self.tag)
    }

    /// The address at which the others reach node `i`.
    ///
    /// # Panics
    /// For more than 255 nodes.
    pub fn address(&self, i: usize) -> Ipv4Addr {
        Ipv4Addr::new(10, 99, 0, u8::try_from(i).expect("few nodes"))
    }

    /// Runs `work` in the namespace of node `i`. Sockets that it opens and programs that it starts stay there.
    pub fn enter<T: Send>(&self, i: usize, work: impl FnOnce() -> T + Send) -> T {
        let namespace = File::open(format!("{NAMED}/{}", self.name(i))).expect("the node's namespace");
        std::thread::scope(|scope| {
            let inside = scope.spawn(|| {
                use std::os::fd::AsFd;
                move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
                    .expect("root enters the namespace");
                work()
            });
            inside.join().unwrap_or_else(|panic| resume_unwind(panic))
        })
    }

    /// Drops all packets from `from` to `to`.
    pub fn cut_one_way(&self, from: usize, to: usize) {
        self.point(from, to, NOBODY);
    }

    /// Drops all packets between two nodes.
    pub fn cut(&self, a: usize, b: usize) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Drops all packets between node `i` and the others.
    pub fn isolate(&self, i: usize) {
        (1..=self.count).filter(|other| *other != i).for_each(|other| self.cut(i, other));
    }

    /// Drops all packets to a TCP port in namespace `i`, those of established connections too. Outgoing connections
    /// still work.
    ///
    /// # Errors
    /// When nftables is not installed.
    pub fn block_port(&self, i: usize, port: u16) -> Result<(), String> {
        let chain = "add chain inet firewall input { type filter hook input priority 0 ; }";
        let rule = format!("add rule inet firewall input tcp dport {port} drop");
        ip(&format!("netns exec {} nft add table inet firewall ; {chain} ; {rule}", self.name(i)))
    }

    /// Reverts [`block_port`](Self::block_port).
    ///
    /// # Errors
    /// When no port is blocked.
    pub fn unblock_ports(&self, i: usize) -> Result<(), String> {
        ip(&format!("netns exec {} nft delete table inet firewall", self.name(i)))
    }

    /// Lets all packets pass.
    pub fn heal(&self) {
        for from in 1..=self.count {
            (1..=self.count).filter(|to| *to != from).for_each(|to| self.point(from, to, &mac(to)));
        }
    }

    /// Sets the hardware address to which `from` sends its packets for `to`.
    fn point(&self, from: usize, to: usize, mac: &str) {
        let (name, address) = (self.name(from), self.address(to));
        let said =
            ip(&format!("-n {name} neigh replace {address} lladdr {mac} dev {INTERFACE} nud permanent"));
        said.unwrap_or_else(|error| panic!("{error}"));
    }
}

fn mac(i: usize) -> String {
    format!("02:00:00:00:00:{i:02x}")
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // Not all of them may exist. Their interfaces are removed with them.
        for i in 1..=self.count {
            let _ = ip(&format!("netns del {}", self.name(i)));
        }
        let _ = ip(&format!("netns del {}", self.switch()));
    }
}
