//! The settings of a development cluster's nodes, and warnings about those that are ignored.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use config::{Effective, Location};

use super::ports::Ports;

/// Keys that have a different value on each node, and what to do instead of setting them.
const PER_NODE_KEYS: [(&str, &str); 7] = [
    ("node.name", "the nodes are called n1, n2 and so on"),
    ("node.data_dir", "use --data-dir"),
    ("listeners.tcp.bind", "use --host and --mqtt-port"),
    ("listeners.ws.bind", "use --host and --ws-port"),
    ("api.bind", "use --api-port"),
    ("api.socket", "it is api.sock in each node's folder"),
    ("cluster.bind", "use --peer-port"),
];

/// The settings of one node, in the form of `--set`. MQTT listens on `host`, everything else on loopback. If others
/// can reach `host`, anyone may connect without TLS, unless the user's settings say who may log in.
pub fn of_node(ports: &Ports, data_dir: &Path, host: IpAddr, wished: &Effective) -> Vec<String> {
    let Ports { name, mqtt, ws, api, peer } = ports;
    let mut settings = vec![
        format!("node.name={name}"),
        format!("node.data_dir={}", data_dir.display()),
        format!("listeners.tcp.bind={}", SocketAddr::new(host, *mqtt)),
        format!("listeners.ws.bind={}", SocketAddr::new(host, *ws)),
        format!("api.bind=127.0.0.1:{api}"),
        "api.socket=".to_owned(),
        format!("cluster.bind=127.0.0.1:{peer}"),
    ];
    if !host.is_loopback() && !is_said(wished, "auth.allow_anonymous") && !wished.config().auth.required {
        settings.push("auth.allow_anonymous=true".to_owned());
    }
    if !host.is_loopback() && !is_said(wished, "auth.allow_plaintext") {
        settings.push("auth.allow_plaintext=true".to_owned());
    }
    settings
}

/// The other nodes as seeds, so that nodes with stored addresses find each other on new ports. `None` if the user's
/// settings say how to find a cluster.
pub fn seeds(node: &Ports, all: &[Ports], wished: &Effective) -> Option<String> {
    if ["cluster.seeds", "cluster.expect", "cluster.token_file"].iter().any(|key| is_said(wished, key)) {
        return None;
    }
    let others = all.iter().filter(|other| other.name != node.name);
    let seeds: Vec<String> = others.map(|other| format!("127.0.0.1:{}", other.peer)).collect();
    Some(format!("cluster.seeds={}", seeds.join(",")))
}

/// Whether the user has set a key.
fn is_said(wished: &Effective, path: &str) -> bool {
    wished.keys().iter().any(|key| key.path() == path && key.origin.is_some())
}

/// Flows may reach databases on this machine, and have their secrets in the cluster's folder.
pub fn of_flows(secrets: &Path, wished: &Effective) -> Vec<String> {
    let settings = [
        ("flows.allowed_networks", "127.0.0.0/8,::1".to_owned()),
        ("flows.secrets_dir", secrets.display().to_string()),
    ];
    let unsaid = settings.into_iter().filter(|(key, _)| !is_said(wished, key));
    unsaid.map(|(key, value)| format!("{key}={value}")).collect()
}

/// The assignments that `nodes` nodes can share, and a warning for each of the others.
pub fn shared(set: &[String], nodes: u16) -> (Vec<String>, Vec<String>) {
    let (mut kept, mut warnings) = (Vec::new(), Vec::new());
    for assignment in set {
        let (key, value) = assignment.split_once('=').unwrap_or((assignment, ""));
        let instead = PER_NODE_KEYS.iter().find(|(own, _)| *own == key.trim()).map(|(_, instead)| instead);
        // A single node may listen anywhere. So may several, if the port is 0 or they do not listen at all.
        let has_port = value.trim().parse::<SocketAddr>().is_ok_and(|address| address.port() != 0);
        let is_shared = match key.trim() {
            "node.data_dir" | "api.socket" => false,
            "node.name" => nodes == 1,
            _ => nodes == 1 || !has_port,
        };
        match instead {
            Some(instead) if !is_shared => {
                warnings.push(format!("--set {} is ignored: {instead}", key.trim()))
            }
            _ => kept.push(assignment.clone()),
        }
    }
    (kept, warnings)
}

/// Warnings about environment variables that are ignored.
pub fn ignored_variables(effective: &Effective) -> Vec<String> {
    let keys = effective.keys();
    let warning = |(own, instead): &(&str, &str)| {
        let key = keys.iter().find(|key| key.path() == *own)?;
        let Some(Location::Environment(name)) = key.origin else { return None };
        Some(format!("the environment variable {name} is ignored: {instead}"))
    };
    PER_NODE_KEYS.iter().filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::Config;

    fn read(variables: &[(&str, &str)], assignments: &[String]) -> Effective {
        let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Config::read(None, variables, assignments).expect("good")
    }

    #[test]
    fn only_mqtt_clients_may_connect_from_other_machines() {
        let ports = Ports { name: "n2".to_owned(), mqtt: 1884, ws: 8084, api: 18084, peer: 17884 };
        for (host, tcp, ws, is_open) in [
            ("127.0.0.1", "127.0.0.1:1884", "127.0.0.1:8084", false),
            ("::1", "[::1]:1884", "[::1]:8084", false),
            ("0.0.0.0", "0.0.0.0:1884", "0.0.0.0:8084", true),
            ("192.0.2.7", "192.0.2.7:1884", "192.0.2.7:8084", true),
        ] {
            let host: IpAddr = host.parse().expect("an address");
            let settings = of_node(&ports, Path::new("/data"), host, &read(&[], &[]));
            let effective = read(&[("ROOKERY__API__SOCKET", "/one")], &settings);
            server::check_config(&effective).expect("a node starts with it");
            let config = effective.config();
            assert_eq!(config.listeners.tcp.bind.map(|bind| bind.to_string()).as_deref(), Some(tcp));
            assert_eq!(config.listeners.ws.bind.map(|bind| bind.to_string()).as_deref(), Some(ws));
            assert_eq!(config.api.bind.to_string(), "127.0.0.1:18084");
            assert_eq!(config.cluster.bind.to_string(), "127.0.0.1:17884");
            assert_eq!(config.api_socket(), Path::new("/data/api.sock"));
            assert_eq!(config.auth.allow_anonymous, is_open, "{host}");

            // A choice of who may log in is not overruled.
            for wish in ["auth.allow_anonymous=false", "auth.required=true"] {
                let wished = read(&[], &[wish.to_owned()]);
                let settings = of_node(&ports, Path::new("/data"), host, &wished);
                assert!(!settings.iter().any(|setting| setting.contains("anonymous")), "{settings:?}");
            }
        }
    }

    #[test]
    fn the_other_nodes_are_seeds_unless_the_user_names_a_cluster() {
        let node = |peer: u16| Ports { name: format!("n{peer}"), mqtt: 0, ws: 0, api: 0, peer };
        let all = [node(1), node(2), node(3)];
        let seeds_of_n2 = |wished: &[(&str, &str)]| seeds(&all[1], &all, &read(wished, &[]));
        assert_eq!(seeds_of_n2(&[]).as_deref(), Some("cluster.seeds=127.0.0.1:1,127.0.0.1:3"));
        assert_eq!(seeds_of_n2(&[("ROOKERY__CLUSTER__SEEDS", "a:1")]), None);
        assert_eq!(seeds_of_n2(&[("ROOKERY__CLUSTER__TOKEN_FILE", "/token")]), None);
    }

    #[test]
    fn flows_may_reach_this_machine_unless_the_user_says_otherwise() {
        let secrets = tempfile::tempdir().expect("made");
        let allowed = |wished: &[(&str, &str)]| {
            let effective = read(wished, &of_flows(secrets.path(), &read(wished, &[])));
            server::check_config(&effective).expect("a node starts with it");
            let config = effective.config();
            assert_eq!(config.flows.secrets_dir.as_deref(), Some(secrets.path()));
            config.flows.allowed_networks.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(allowed(&[]), ["127.0.0.0/8", "::1"]);
        assert_eq!(allowed(&[("ROOKERY__FLOWS__ALLOWED_NETWORKS", "10.0.0.7")]), ["10.0.0.7"]);
    }

    #[test]
    fn settings_that_nodes_cannot_share_are_ignored_with_a_warning() {
        let set = [
            "log.level=debug",
            "listeners.tcp.bind=127.0.0.1:1999",
            "listeners.ws.bind=",
            "api.bind=127.0.0.1:0",
            "node.data_dir=/x",
            "node.name=a",
        ]
        .map(str::to_owned);
        let (kept, warnings) = shared(&set, 3);
        assert_eq!(kept, ["log.level=debug", "listeners.ws.bind=", "api.bind=127.0.0.1:0"]);
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        assert_eq!(warnings[0], "--set listeners.tcp.bind is ignored: use --host and --mqtt-port");
        // A single node may have all of them but a data directory.
        let (kept, warnings) = shared(&set, 1);
        assert_eq!((kept.len(), warnings.len()), (5, 1), "{kept:?}");
    }

    #[test]
    fn environment_variables_of_such_keys_are_ignored_with_a_warning() {
        let effective =
            read(&[("ROOKERY__LISTENERS__TCP__BIND", "0.0.0.0:1"), ("ROOKERY__LOG__LEVEL", "debug")], &[]);
        let warnings = ignored_variables(&effective);
        assert!(warnings.len() == 1 && warnings[0].contains("ROOKERY__LISTENERS__TCP__BIND"), "{warnings:?}");
    }
}
