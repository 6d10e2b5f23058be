//! Callers of a node's peer port that are not in its cluster: one without a certificate, and one with the keys of a
//! node, as if stolen from its disk.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster::peer::{Channels, ClusterId, Connector, Identity, Keyring};
use cluster_tests::cluster::Cluster;
use cluster_tests::http::document;
use cluster_tests::peers::trusting_all;
use hyper_util::rt::TokioIo;
use rookery_proto::consensus::HelloRequest;
use rookery_proto::consensus::consensus_client::ConsensusClient;
use rustls::pki_types::ServerName;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

const PATIENCE: Duration = Duration::from_secs(5);

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime")
}

fn hello() -> HelloRequest {
    HelloRequest { wire: 1, group: 0, ..HelloRequest::default() }
}

async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let called = tokio::time::timeout(PATIENCE, call).await;
    called.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")))
}

/// The keys of a node, as they were on its disk at some point.
pub struct Stolen {
    runtime: Runtime,
    channels: Channels,
}

impl Stolen {
    /// Copies the keys of node `i`.
    ///
    /// # Panics
    /// When it has none.
    pub fn from(cluster: &mut Cluster, i: usize) -> Self {
        let keys = std::fs::read(keys_file(&cluster.node(i).data_dir())).expect("a member's keys");
        let status = document(cluster.api(i), "/api/v1/cluster");
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        let id: ClusterId = text(&status["cluster_id"]).parse().expect("a cluster's id");
        let named = |m: &&Value| m["name"] == status["node"];
        let member = status["members"].as_array().expect("members").iter().find(named).expect("a member");
        let node = u64::from_str_radix(&text(&member["id"]), 16).expect("a node's id");
        let keyring = Keyring::load(id, node, &keys, Box::new(|_| Ok(()))).expect("usable keys");
        // Use the owner's address: nodes remember the address of a caller, and must keep the right one.
        let advertised = text(&member["peer_addr"]);
        let runtime = runtime();
        let me = Identity { cluster: id, node, advertised, keyring: keyring.clone() };
        let channels = Channels::new(me, Connector::new(&keyring), runtime.handle().clone());
        Self { runtime, channels }
    }

    /// Whether the member at `peer` accepts these keys.
    pub fn is_accepted(&self, peer: SocketAddr) -> bool {
        let channel = self.channels.dial(&peer.to_string()).expect("an address");
        let called = self.runtime.block_on(in_time(ConsensusClient::new(channel).hello(hello())));
        match called {
            Ok(_) => true,
            Err(status) if matches!(status.code(), Code::Unavailable | Code::Unauthenticated) => false,
            // The node closes the connection once it has seen the certificate.
            Err(status) if status.code() == Code::Unknown => false,
            Err(status) => panic!("neither accepted nor refused: {status:?}"),
        }
    }
}

/// The file with the keys and certificates of a node.
pub fn keys_file(data_dir: &Path) -> std::path::PathBuf {
    data_dir.join("cluster.keys")
}

/// Calls the member at `peer` over TLS without a certificate.
pub fn call_without_certificate(peer: SocketAddr) -> Result<(), Status> {
    runtime().block_on(async {
        let connector = tower::service_fn(move |_: tonic::transport::Uri| async move {
            let tcp = TcpStream::connect(peer).await?;
            let name = ServerName::try_from("anybody").expect("a name");
            let tls = tokio_rustls::TlsConnector::from(Arc::new(trusting_all())).connect(name, tcp).await?;
            Ok::<_, std::io::Error>(TokioIo::new(tls))
        });
        let endpoint = Endpoint::from_shared(format!("http://{peer}")).expect("an address");
        let channel = endpoint.connect_with_connector(connector).await.expect("a TLS connection");
        in_time(ConsensusClient::new(channel).hello(hello())).await.map(drop)
    })
}
