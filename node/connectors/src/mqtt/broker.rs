//! Another broker, and how to log in there.

use std::sync::Arc;
use std::time::Duration;

use ::mqtt::{Connect, Packet, ReasonCode, SubOptions, Version, decode_from_server};
use client::{Connection, Error, Kind, Login, Remedies, Target, Tls, Url, within};
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;
use tokio::time::timeout;
use util::env;
use util::settings::HostPort;

use crate::context::has_secret;
use crate::dial::dial;
use crate::tls::TlsOptions;
use crate::{BadTarget, Context, Options, Secrets};

const KEEP_ALIVE_S: u16 = 60;
/// The largest packet that the broker may send, bytes. A client that only publishes gets small ones.
const ANSWER_MAX_BYTES: u32 = 64 << 10;
const MESSAGE_MAX_BYTES: u32 = 16 << 20;
/// Messages that the broker may send before the first of them is acknowledged.
const RECEIVE_MAXIMUM: u16 = 1_024;
/// Where a cluster of this kind says its id.
const CLUSTER: &str = "$SYS/broker/cluster";
/// How long to wait for that. Other brokers have nothing there.
const TELLS_WITHIN: Duration = Duration::from_secs(2);
/// Stands for the node's name in the option `client_id`.
pub const NODE: &str = "${node}";

const REMEDIES: Remedies = Remedies {
    unknown_ca: "name the secret with its CA in the option ca",
    no_certificate: "name the secrets of one in the options cert and key",
};

pub struct Broker {
    url: Url,
    pub place: HostPort,
    pub version: Version,
    /// User and password, with the names of secrets in them.
    login: Option<(String, Option<String>)>,
    /// With [`NODE`] in it.
    client_id: String,
    tls: Option<TlsOptions>,
    alpn: Vec<Vec<u8>>,
}

/// How a connection begins.
#[derive(Clone, Copy, Default)]
pub struct Opening {
    /// The lane, from 0.
    pub lane: usize,
    /// How long the broker keeps the session after this connection, seconds. Before 5.0 it decides that by itself.
    pub expiry_s: u32,
    /// The session goes on from an earlier connection.
    pub resumes: bool,
    /// The broker sends messages.
    pub receives: bool,
    /// Tells a broker before 5.0 that the client is a bridge.
    pub is_bridge: bool,
}

impl Broker {
    /// `client_id`: if there is no such option.
    pub fn take(options: &mut Options, client_id: String) -> Result<Self, BadTarget> {
        let (scheme, rest) = options.url.split_once("://").unwrap_or_default();
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (login, host) =
            authority.rsplit_once('@').map_or((None, authority), |(login, host)| (Some(login), host));
        if has_secret(host) || has_secret(path) {
            return Err(BadTarget::url("only the user and the password can be secrets"));
        }
        let url: Url = format!("{scheme}://{host}{path}")
            .parse()
            .map_err(|error: client::Error| BadTarget::url(error.message))?;
        let place = url.address.parse::<HostPort>().map_err(|error| BadTarget::url(error.to_string()))?;
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let login = login.map(|login| match login.split_once(':') {
            None => (decode(login), None),
            Some((user, password)) => (decode(user), Some(decode(password))),
        });
        let version = match options.text("version").as_deref() {
            None | Some("5" | "5.0") => Version::V5,
            Some("3.1.1" | "4") => Version::V311,
            Some(_) => return Err(BadTarget::option("version", "expected 5 or 3.1.1")),
        };
        let client_id = options.text("client_id").unwrap_or(client_id);
        let tls = url.is_encrypted.then(|| TlsOptions::take(options)).transpose()?;
        let alpn = url.is_encrypted.then(|| options.text("alpn")).flatten().unwrap_or_default();
        let alpn = alpn.split(',').map(|name| name.trim().as_bytes().to_vec());
        let alpn = alpn.filter(|name| !name.is_empty()).collect();
        Ok(Self { url, place, version, login, client_id, tls, alpn })
    }

    pub fn is_encrypted(&self) -> bool {
        self.url.is_encrypted
    }

    pub fn has_node_in_client_id(&self) -> bool {
        self.client_id.contains(NODE)
    }

    /// Each connection needs a client id of its own, or the broker ends the other one.
    pub fn client_id(&self, context: &Context, lane: usize) -> String {
        let id = self.client_id.replace(NODE, &context.node);
        if lane == 0 { id } else { format!("{id}-{}", lane + 1) }
    }

    /// Reads the secrets. Blocks.
    ///
    /// # Errors
    /// This node does not have one of them, or a certificate cannot be used.
    pub fn prepare(&self, context: &Context, opening: Opening) -> Result<(Target, Login), String> {
        let secrets = &context.secrets;
        let config = self.tls.as_ref().map(|tls| self.config(tls, secrets)).transpose()?;
        let tls = config.map(|config| Tls { config, remedies: REMEDIES });
        let fill = |text: &String| secrets.fill(text, str::to_owned);
        let (user, password) = match &self.login {
            None => (None, None),
            Some((user, password)) => (Some(fill(user)?), password.as_ref().map(fill).transpose()?),
        };
        let connect = Connect {
            bridge: opening.is_bridge,
            clean_start: !opening.resumes,
            keep_alive_s: KEEP_ALIVE_S,
            client_id: &self.client_id(context, opening.lane),
            username: user.as_ref().map(|user| user.as_str()),
            password: password.as_ref().map(|password| password.as_bytes()),
            session_expiry_s: opening.expiry_s,
            receive_maximum: RECEIVE_MAXIMUM,
            maximum_packet_size: Some(if opening.receives { MESSAGE_MAX_BYTES } else { ANSWER_MAX_BYTES }),
            ..Connect::new(self.version)
        };
        let login = Login::new(&connect).map_err(|_| "the user, password or client id is too long")?;
        Ok((Target { url: self.url.clone(), tls }, login))
    }

    /// Returns what the broker says to the log-in. `knows_bridges`: whether a broker before 5.0 may understand how bridges
    /// announce themselves; it is noted if this one does not.
    ///
    /// # Errors
    /// The broker was not reached.
    pub async fn connect(
        self: &Arc<Self>,
        context: &Arc<Context>,
        opening: Opening,
        knows_bridges: &mut bool,
        patience: Duration,
    ) -> Result<Result<Connection, Error>, String> {
        let opening = Opening { is_bridge: self.version != Version::V5 && *knows_bridges, ..opening };
        let mut connected = self.log_in(context, opening, patience).await?;
        if opening.is_bridge && matches!(&connected, Err(error) if is_unknown_version(error)) {
            connected = self.log_in(context, Opening { is_bridge: false, ..opening }, patience).await?;
            *knows_bridges = connected.is_err();
        }
        Ok(connected)
    }

    async fn log_in(
        self: &Arc<Self>,
        context: &Arc<Context>,
        opening: Opening,
        patience: Duration,
    ) -> Result<Result<Connection, Error>, String> {
        let (broker, node, place) = (self.clone(), context.clone(), &self.place);
        let (target, login) = env::blocking(move || broker.prepare(&node, opening)).await?;
        let stream = match timeout(patience, dial(&context.reach, &place.host, place.port)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(format!("{place}: no connection: {error}")),
            Err(_) => return Err(format!("{place}: no connection in time")),
        };
        Ok(within(patience, "connecting", login.over(stream, &target)).await)
    }

    /// Says where it happened and what to do. `client_id`: what to do if another client has the same.
    pub fn describe(&self, error: &Error, client_id: impl FnOnce() -> String) -> String {
        let remedy = match error.reason {
            Some(ReasonCode::UnsupportedProtocolVersion) => "; set the option version to 3.1.1".to_owned(),
            Some(ReasonCode::BadUserNameOrPassword | ReasonCode::NotAuthorized) => {
                "; check the user and the password in the URL".to_owned()
            }
            Some(ReasonCode::SessionTakenOver | ReasonCode::ClientIdentifierNotValid) => {
                format!("; {}", client_id())
            }
            _ => String::new(),
        };
        format!("{}: {error}{remedy}", self.place)
    }

    fn config(&self, tls: &TlsOptions, secrets: &Secrets) -> Result<Arc<ClientConfig>, String> {
        let config = tls.load(secrets)?;
        if self.alpn.is_empty() {
            return Ok(config);
        }
        let mut config = ClientConfig::clone(&config);
        config.alpn_protocols.clone_from(&self.alpn);
        Ok(Arc::new(config))
    }
}

/// The id of the cluster that the broker belongs to; `None`: it is of another kind, or does not tell. What else arrives
/// meanwhile is dropped.
pub async fn cluster_behind(
    connection: &mut Connection,
    version: Version,
    patience: Duration,
) -> Option<String> {
    let subscribed = connection.subscribe(&[CLUSTER], SubOptions::default());
    within(patience, "the subscription", subscribed).await.ok()?;
    let told = async {
        loop {
            let packet = connection.next().await.ok()?;
            match decode_from_server(&packet, version).ok()? {
                Packet::Publish(publish) if publish.topic == CLUSTER => {
                    return String::from_utf8(publish.payload.to_vec()).ok();
                }
                _ => {}
            }
        }
    };
    timeout(TELLS_WITHIN, told).await.ok().flatten()
}

/// Whether the broker may not have understood the protocol version. Some close the connection then.
fn is_unknown_version(error: &Error) -> bool {
    match error.reason {
        Some(reason) => reason == ReasonCode::UnsupportedProtocolVersion,
        None => error.kind == Kind::Unreachable,
    }
}

#[cfg(test)]
mod tests {
    use client::testing::listener;
    use rustls::crypto::aws_lc_rs;
    use rustls::pki_types::PrivateKeyDer;
    use rustls::server::WebPkiClientVerifier;
    use rustls::{RootCertStore, ServerConfig};
    use tokio::io::AsyncReadExt as _;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::testing::{connector, context, items};

    #[test]
    fn targets_are_checked() {
        for (url, options, named) in [
            ("mqtt://h/x", &[][..], "url: mqtt://h/x: only ws://"),
            ("mqtt://u:s3cret@h", &[], "must not be stored"),
            ("mqtt://${secret.x}", &[], "only the user and the password"),
            ("wss://h/mqtt?token=${secret.x}", &[], "only the user and the password"),
            ("mqtt://h?x=1", &[], "url: "),
            ("mqtt://h", &[("topic", "a/#")], "topic: a wildcard"),
            ("mqtt://h", &[("topic", "a"), ("prefix", "b")], "prefix: stands before"),
            ("mqtt://h", &[("prefix", "a+")], "prefix: a wildcard"),
            ("mqtt://h", &[("qos", "3")], "qos: expected 0, 1, 2 or message"),
            ("mqtt://h", &[("retain", "yes")], "retain: expected true, false or message"),
            ("mqtt://h", &[("version", "3.1")], "version: expected 5 or 3.1.1"),
            ("mqtt://h", &[("alpn", "mqtt")], "alpn: mqtt has no such option"),
            ("mqtts://h", &[("cert", "x")], "key: is needed with cert"),
            ("mqtt://h", &[("batch", "0")], "batch: expected a number from 1"),
        ] {
            let error = connector(url, options).err().expect(url).to_string();
            assert!(error.contains(named) && !error.contains("s3cret"), "{url}: {error}");
        }
        for url in ["mqtt://u%40x:${secret.pw}@h", "mqtts://[::1]:8884/", "ws://h", "wss://h:443/mqtt?a=b"] {
            let batching = connector(url, &[("lanes", "2")]).expect(url).batching();
            assert_eq!((batching.rows, batching.lanes), (500, 2));
        }
    }

    #[tokio::test]
    async fn clouds_get_certificates_and_a_protocol_name() {
        let listener = listener().await;
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
        let (certificate, key) = (own.cert.pem(), own.signing_key.serialize_pem());
        let (_folder, context) = context(&[("ca", &certificate), ("key", &key)]);
        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone()).expect("a certificate");
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_client_cert_verifier(verifier.expect("a verifier"))
            .with_single_cert(
                vec![own.cert.der().clone()],
                PrivateKeyDer::try_from(own.signing_key.serialize_der()).expect("a key"),
            )
            .expect("a key that fits");
        config.alpn_protocols = vec![b"x-amzn-mqtt-ca".to_vec()];
        let acceptor = TlsAcceptor::from(Arc::new(config));

        let url = format!("mqtts://{}", listener.local_addr().expect("bound"));
        let identity = [("cert", "ca"), ("key", "key")];
        let alpn = [("alpn", "x-amzn-mqtt-ca")];
        for (options, named) in [
            (&[&[("ca", "ca")], &identity[..], &alpn].concat(), "the broker closed it"),
            (&[&[("ca", "ca")], &identity[..], &[("alpn", "mqtt")]].concat(), "NoApplicationProtocol"),
            (&[&[("ca", "ca")], &alpn[..]].concat(), "options cert and key"),
        ] {
            let mut lane = connector(&url, options).expect("a target").open(&context);
            let broker = async {
                let (stream, _) = listener.accept().await.expect("a client");
                let mut stream = acceptor.accept(stream).await.ok()?;
                let mut first = [0];
                stream.read_exact(&mut first).await.expect("a CONNECT");
                Some(first[0] >> 4)
            };
            let items = items([r#"{"t":1}"#]);
            let (sent, connected) = tokio::join!(lane.send(&items), broker);
            let why = sent.expect_err("the broker closes").why;
            assert!(why.contains(named), "{why}");
            assert_eq!(connected, named.contains("closed").then_some(1), "{why}");
        }
    }
}
