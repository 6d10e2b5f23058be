//! Discovers where clients connect. The cluster status has only plaintext addresses; the URLs of TLS listeners depend on
//! each node's current certificate, so the nodes are asked for them.

use std::time::Duration;

use api::Member;
use api::nodes::{ListenerInfo, ListenerList};

use super::args::Format;
use super::client::Api;
use super::exit::Failure;

/// How long a table waits for the listeners. A frozen node delays the response until it is declared down.
const TABLE_TIMEOUT: Duration = Duration::from_secs(3);

/// The MQTT listeners of the nodes that responded.
#[derive(Default)]
pub struct Listeners(Vec<ListenerInfo>);

impl Listeners {
    pub async fn fetch(api: &Api) -> Result<Self, Failure> {
        let list: ListenerList = api.get("/api/v1/listeners").await?;
        Ok(Self(list.listeners))
    }

    /// Best effort, since a table is most needed when the cluster is unhealthy. JSON keeps its `HOST:PORT` fields as they are.
    pub async fn for_table(api: &Api, format: Format) -> Self {
        if format != Format::Table {
            return Self::default();
        }
        match tokio::time::timeout(TABLE_TIMEOUT, Self::fetch(api)).await {
            Ok(Ok(listeners)) => listeners,
            Ok(Err(_)) | Err(_) => Self::default(),
        }
    }

    /// Replaces an empty `address` with the URL of the node's listener for `scheme`, if it has one.
    pub fn fill_in(&self, address: &mut String, node: &str, scheme: &str) {
        if !address.is_empty() {
            return;
        }
        if let Some(listener) = self.with_scheme(node, scheme).first() {
            address.clone_from(&listener.url);
        }
    }

    /// The URL of a listener of `node` that accepts direct connections, for the first of `schemes` that has one. A
    /// listener that requires a client certificate is preferred if the client has one, and is the last resort otherwise.
    pub fn direct_url(&self, node: &str, schemes: &[&str], has_certificate: bool) -> Option<&str> {
        schemes
            .iter()
            .flat_map(|scheme| self.with_scheme(node, scheme))
            .filter(|listener| !listener.proxy_protocol)
            .min_by_key(|listener| listener.require_client_cert != has_certificate)
            .map(|listener| listener.url.as_str())
    }

    /// Sorted by name, so the default listener comes first.
    fn with_scheme(&self, node: &str, scheme: &str) -> Vec<&ListenerInfo> {
        let prefix = format!("{scheme}://");
        self.0.iter().filter(|listener| listener.node == node && listener.url.starts_with(&prefix)).collect()
    }
}

/// In a table, shows the TLS URLs of members that have no plaintext MQTT listener.
pub async fn fill_in_members(api: &Api, format: Format, members: &mut [Member]) {
    if members.iter().all(|member| !member.mqtt_addr.is_empty()) {
        return;
    }
    let listeners = Listeners::for_table(api, format).await;
    for member in members {
        listeners.fill_in(&mut member.mqtt_addr, &member.name, "mqtts");
        listeners.fill_in(&mut member.ws_addr, &member.name, "wss");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listener(node: &str, url: &str) -> ListenerInfo {
        ListenerInfo { node: node.to_owned(), url: url.to_owned(), ..ListenerInfo::default() }
    }

    #[test]
    fn a_client_gets_a_listener_that_accepts_it() {
        let listeners = Listeners(vec![
            ListenerInfo { proxy_protocol: true, ..listener("n1", "mqtts://n1:1") },
            ListenerInfo { require_client_cert: true, ..listener("n1", "mqtts://n1:2") },
            listener("n1", "mqtts://n1:3"),
            listener("n1", "wss://n1:4/mqtt"),
            listener("n2", "mqtt://n2:1"),
            listener("n2", "wss://n2:2/mqtt"),
        ]);
        for (node, has_certificate, expected) in [
            ("n1", false, Some("mqtts://n1:3")),
            ("n1", true, Some("mqtts://n1:2")),
            ("n2", true, Some("wss://n2:2/mqtt")),
            ("n3", false, None),
        ] {
            assert_eq!(listeners.direct_url(node, &["mqtts", "wss"], has_certificate), expected, "{node}");
        }
    }
}
