//! Another broker, and how to log in there.

use std::sync::Arc;
use std::time::Duration;

use ::mqtt::{Connect, ReasonCode, SubOptions, UserProperties, Version};
use client::{Connection, Error, Kind, Login, Remedies, Target, Tls, within};
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;
use tokio::time::timeout;
use util::env;
use util::settings::HostPort;

use super::addresses::{Address, Addresses};
use super::form::stable_hash;
use super::reader::{FILTERS_PER_SUBSCRIBE, RETAINED_NEVER};
use crate::context::has_secret;
use crate::dial::dial;
use crate::tls::{self, TlsOptions};
use crate::{BadTarget, Context, Options, Secrets};

const KEEP_ALIVE_S: u16 = 60;
/// The largest packet that the broker may send, bytes. A client that only publishes gets small ones.
const ANSWER_MAX_BYTES: u32 = 64 << 10;
const MESSAGE_MAX_BYTES: u32 = 16 << 20;
/// Messages that the broker may send before the first of them is acknowledged.
const RECEIVE_MAXIMUM: u16 = 1_024;
/// Stands for the node's name in the option `client_id`.
pub const NODE: &str = "${node}";

const REMEDIES: Remedies = Remedies {
    unknown_ca: "set the option ca to a secret containing its CA certificate",
    no_certificate: "set the options cert and key to secrets containing a client certificate and its key",
};

pub struct Broker {
    pub addresses: Addresses,
    /// The address of the URL, which identifies the broker.
    pub place: HostPort,
    /// Whether a site bridge offers a link.
    pub offers_link: bool,
    pub version: Version,
    /// User and password, with the names of secrets in them.
    login: Option<(String, Option<String>)>,
    /// The option, possibly with [`NODE`] in it.
    client_id: Option<String>,
    /// Everything that a connection depends on but the client id, with the names of secrets.
    pub settings: String,
    tls: Option<TlsOptions>,
    alpn: Vec<Vec<u8>>,
}

/// A client of the broker.
#[derive(Clone, Debug)]
pub struct Identity {
    pub client_id: String,
    /// The session may hold a source's messages, so no connection may start clean or shorten its expiry.
    pub is_persistent: bool,
}

/// How a connection begins.
#[derive(Clone, Default)]
pub struct Opening {
    pub client_id: String,
    /// How long the broker keeps the session after this connection, seconds. Before 5.0 it decides that by itself.
    pub expiry_s: u32,
    /// The session goes on from an earlier connection.
    pub resumes: bool,
    /// The broker sends messages.
    pub receives: bool,
    /// The user properties of the CONNECT, in wire form.
    pub properties: Vec<u8>,
}

impl Broker {
    pub fn take(options: &mut Options) -> Result<Self, BadTarget> {
        let text = options.url.to_owned();
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (login, host) =
            authority.rsplit_once('@').map_or((None, authority), |(login, host)| (Some(login), host));
        if has_secret(host) || has_secret(path) {
            return Err(BadTarget::url("only the user and the password can be secrets"));
        }
        let addresses = Addresses::take(scheme, host, path, options)?;
        let Address { url, place } = addresses.primary();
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
        let client_id = options.text("client_id");
        let offers_link = options.parsed("link")?.unwrap_or(true) && version == Version::V5;
        let mut unread = options.clone();
        let tls_options: Vec<_> = tls::KNOWN.iter().chain(&["alpn"]).map(|name| unread.text(name)).collect();
        let settings =
            format!("{:?}", (&url.address, &url.path, url.is_encrypted, &login, version, tls_options));
        let tls = url.is_encrypted.then(|| TlsOptions::take(options)).transpose()?;
        let alpn = url.is_encrypted.then(|| options.text("alpn")).flatten().unwrap_or_default();
        let alpn = alpn.split(',').map(|name| name.trim().as_bytes().to_vec());
        let alpn = alpn.filter(|name| !name.is_empty()).collect();
        Ok(Self {
            place: place.clone(),
            addresses,
            offers_link,
            version,
            login,
            client_id,
            settings,
            tls,
            alpn,
        })
    }

    pub fn is_encrypted(&self) -> bool {
        self.addresses.primary().url.is_encrypted
    }

    pub fn has_node_in_client_id(&self) -> bool {
        self.client_id.as_ref().is_some_and(|id| id.contains(NODE))
    }

    pub fn has_fixed_client_id(&self) -> bool {
        self.client_id.is_some() && !self.has_node_in_client_id()
    }

    /// Nodes with one client id would take over each other's connection, and an MQTT 3.1.1 echo is recognized only by
    /// the node that sent the message. The name omits the client id, because the echo also crosses client ids.
    pub fn sole_connection(&self) -> Option<String> {
        let can_echo = self.version != Version::V5 && self.client_id.is_none();
        (self.has_fixed_client_id() || can_echo).then(|| format!("mqtt://{}", self.place))
    }

    /// The client of a lane. With a fixed client id, the first lane may share its session with a source.
    pub fn publisher(&self, flow: &str, context: &Context, lane: usize) -> Identity {
        let id = match &self.client_id {
            Some(id) => id.replace(NODE, &context.node),
            None => format!("{}-{}", default_client_id(flow, &context.cluster), context.node),
        };
        Identity {
            client_id: if lane == 0 { id } else { format!("{id}-{}", lane + 1) },
            is_persistent: lane == 0 && self.has_fixed_client_id(),
        }
    }

    /// The client of a source, which is the same on all nodes.
    pub fn subscriber(&self, flow: &str, context: &Context) -> Identity {
        let scope = match context.tenant_generation {
            0 if context.legacy_client_ids => String::new(),
            0 => context.cluster.to_string(),
            generation => format!("{}/{generation}", context.cluster),
        };
        let client_id = self.client_id.clone().unwrap_or_else(|| default_client_id(flow, &scope));
        Identity { client_id, is_persistent: true }
    }

    /// Logs in and subscribes to `filters` under a client id of its own, because the flow's id would take over the
    /// flow's connection.
    ///
    /// # Errors
    /// The broker is unreachable, or refuses the login or a filter.
    pub async fn check(
        self: &Arc<Self>,
        context: &Arc<Context>,
        identity: &Identity,
        filters: &[Box<str>],
        patience: Duration,
    ) -> Result<(), String> {
        let client_id = format!("{}-check", identity.client_id);
        let opening = Opening { client_id, receives: true, ..Opening::default() };
        // Subscribing to a shared subscription or a queue would consume its messages.
        let filters: Vec<_> = filters.iter().filter(|filter| !filter.starts_with('$')).collect();
        let connected = self.log_in(context, &opening, false, patience).await?;
        let checked = async {
            let mut connection = connected?;
            let options = SubOptions { retain_handling: RETAINED_NEVER, ..SubOptions::default() };
            for filters in filters.chunks(FILTERS_PER_SUBSCRIBE) {
                within(patience, "subscribing", connection.subscribe(filters, options)).await?;
            }
            // The check has succeeded whether or not the DISCONNECT arrives.
            let _ = connection.disconnect().await;
            Ok::<(), Error>(())
        };
        match checked.await {
            Ok(()) => Ok(()),
            // This says nothing about the flow's own id.
            Err(error) if error.reason == Some(ReasonCode::ClientIdentifierNotValid) => Ok(()),
            Err(error) => Err(format!(
                "{} (checked as client {}, which a broker that authorizes by client id may refuse)",
                self.describe(&error, &identity.client_id),
                opening.client_id
            )),
        }
    }

    /// Reads the secrets. Blocks.
    ///
    /// # Errors
    /// This node does not have one of them, or a certificate cannot be used.
    fn prepare(
        &self,
        context: &Context,
        opening: &Opening,
        is_bridge: bool,
    ) -> Result<(Option<Tls>, Login), String> {
        let secrets = &context.secrets;
        let config = self.tls.as_ref().map(|tls| self.config(tls, secrets)).transpose()?;
        let tls = config.map(|config| Tls { config, remedies: REMEDIES });
        let fill = |text: &String| secrets.fill(text, str::to_owned);
        let (user, password) = match &self.login {
            None => (None, None),
            Some((user, password)) => (Some(fill(user)?), password.as_ref().map(fill).transpose()?),
        };
        let connect = Connect {
            bridge: is_bridge,
            clean_start: !opening.resumes,
            keep_alive_s: KEEP_ALIVE_S,
            client_id: &opening.client_id,
            username: user.as_ref().map(|user| user.as_str()),
            password: password.as_ref().map(|password| password.as_bytes()),
            session_expiry_s: opening.expiry_s,
            receive_maximum: RECEIVE_MAXIMUM,
            maximum_packet_size: Some(if opening.receives { MESSAGE_MAX_BYTES } else { ANSWER_MAX_BYTES }),
            user_properties: UserProperties::from_wire(&opening.properties).unwrap_or(UserProperties::NONE),
            ..Connect::new(self.version)
        };
        let login = Login::new(&connect).map_err(|_| "the user, password or client id is too long")?;
        Ok((tls, login))
    }

    /// Returns what the broker says to the log-in. `knows_bridges`: whether a broker before 5.0 may understand how bridges
    /// announce themselves; it is noted if this one does not.
    ///
    /// # Errors
    /// The broker was not reached.
    pub async fn connect(
        self: &Arc<Self>,
        context: &Arc<Context>,
        opening: &Opening,
        knows_bridges: &mut bool,
        patience: Duration,
    ) -> Result<Result<Connection, Error>, String> {
        let is_bridge = self.version != Version::V5 && *knows_bridges;
        let mut connected = self.log_in(context, opening, is_bridge, patience).await?;
        if is_bridge && matches!(&connected, Err(error) if is_unknown_version(error)) {
            connected = self.log_in(context, opening, false, patience).await?;
            *knows_bridges = connected.is_err();
        }
        Ok(connected)
    }

    /// Tries each address, beginning with the last one that has worked.
    async fn log_in(
        self: &Arc<Self>,
        context: &Arc<Context>,
        opening: &Opening,
        is_bridge: bool,
        patience: Duration,
    ) -> Result<Result<Connection, Error>, String> {
        let mut refusal = None;
        let mut failures = Vec::new();
        for skipped in 0..self.addresses.count() {
            let (position, address) = self.addresses.candidate(skipped);
            match self.log_in_at(address, context, opening, is_bridge, patience).await {
                Ok(Ok(connection)) => {
                    self.addresses.prefer(position);
                    return Ok(Ok(connection));
                }
                Ok(Err(error)) => {
                    let place = &address.place;
                    failures.push(if self.addresses.count() > 1 {
                        format!("at {place}: {error}")
                    } else {
                        error.to_string()
                    });
                    refusal = Some(error);
                }
                Err(why) => failures.push(why),
            }
        }
        failures.dedup();
        let message = failures.join("; ");
        match refusal {
            Some(error) => Ok(Err(Error { message, ..error })),
            None => Err(message),
        }
    }

    async fn log_in_at(
        self: &Arc<Self>,
        Address { url, place }: &Address,
        context: &Arc<Context>,
        opening: &Opening,
        is_bridge: bool,
        patience: Duration,
    ) -> Result<Result<Connection, Error>, String> {
        let broker = self.clone();
        let node = context.clone();
        let opening = opening.clone();
        let (tls, login) = env::blocking(move || broker.prepare(&node, &opening, is_bridge)).await?;
        let target = Target { url: url.clone(), tls };
        let stream = match timeout(patience, dial(&context.reach, &place.host, place.port)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(format!("{place}: cannot connect: {error}")),
            Err(_) => return Err(format!("{place}: connection timed out")),
        };
        Ok(within(patience, "connecting", login.over(stream, &target)).await)
    }

    /// Says where it happened and what to do.
    pub fn describe(&self, error: &Error, client_id: &str) -> String {
        let remedy = match error.reason {
            Some(ReasonCode::UnsupportedProtocolVersion) => "; set the option version to 3.1.1".to_owned(),
            Some(ReasonCode::BadUserNameOrPassword | ReasonCode::NotAuthorized) => {
                "; check the user and the password in the URL, and the user's permissions".to_owned()
            }
            Some(ReasonCode::SessionTakenOver | ReasonCode::ClientIdentifierNotValid) => {
                format!(
                    "; the client id is {client_id}: set the option client_id to one that no other client uses"
                )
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

/// A 32-bit hash of the cluster's id keeps the id short: some brokers accept only 23 characters.
fn default_client_id(flow: &str, cluster: &str) -> String {
    if cluster.is_empty() {
        return format!("rookery-{flow}");
    }
    let hash = stable_hash(cluster);
    format!("rookery-{flow}-{:08x}", (hash ^ (hash >> 32)) as u32)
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
    use crate::Item;
    use crate::testing::{connector, context};

    #[test]
    fn targets_are_checked() {
        for (url, options, named) in [
            ("mqtt://h/x", &[][..], "url: mqtt://h/x: only ws://"),
            ("mqtt://u:s3cret@h", &[], "cannot be stored"),
            ("mqtt://${secret.x}", &[], "only the user and the password"),
            ("wss://h/mqtt?token=${secret.x}", &[], "only the user and the password"),
            ("mqtt://h?x=1", &[], "url: "),
            ("mqtt://h", &[("topic", "a/#")], "topic: wildcard"),
            ("mqtt://h", &[("topic", "a"), ("prefix", "b")], "prefix: only applies"),
            ("mqtt://h", &[("prefix", "a+")], "prefix: wildcard"),
            ("mqtt://h", &[("fallback", "mqtt://u:s3cret@b")], "fallback: expected"),
            ("mqtt://h", &[("fallback", "a:1,")], "fallback: expected"),
            ("mqtt://h", &[("qos", "3")], "qos: expected 0, 1, 2 or message"),
            ("mqtt://h", &[("retain", "yes")], "retain: expected true, false or message"),
            ("mqtt://h", &[("version", "3.1")], "version: expected 5 or 3.1.1"),
            ("mqtt://h", &[("alpn", "mqtt")], "alpn: unknown option for mqtt"),
            ("mqtts://h", &[("cert", "x")], "key: is required with cert"),
            ("mqtt://h", &[("rate", "0")], "rate: expected a number from 1"),
            ("mqtt://h", &[("topic_levels", "2")], "topic_levels: expected one or any"),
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

    #[test]
    fn one_node_sends_only_where_that_is_needed() {
        for (options, is_sole) in [
            (&[][..], false),
            (&[("client_id", "a")], true),
            (&[("client_id", "a-${node}")], false),
            (&[("version", "3.1.1")], true),
            (&[("version", "3.1.1"), ("client_id", "a-${node}")], false),
        ] {
            let name = connector("mqtt://h", options).expect("a target").sole_connection();
            assert_eq!(name.as_deref(), is_sole.then_some("mqtt://h:1883"), "{options:?}");
        }
    }

    #[test]
    fn default_client_ids_differ_between_clusters_but_for_legacy_sources() {
        let mut options = Options::of(&crate::testing::target("mqtt://h", &[])).expect("options");
        let broker = Broker::take(&mut options).expect("a broker");
        let ids = |cluster: &str, legacy_client_ids| {
            let context = Context {
                cluster: cluster.into(),
                node: "n1".into(),
                legacy_client_ids,
                ..Context::default()
            };
            [broker.subscriber("in", &context).client_id, broker.publisher("up", &context, 0).client_id]
        };
        // A change of these ids would abandon the sessions of existing flows.
        assert_eq!(ids("a", false), ["rookery-in-296230c0", "rookery-up-296230c0-n1"]);
        assert!(ids("b", false).iter().all(|id| !ids("a", false).contains(id)));
        assert_eq!(ids("a", true), ["rookery-in", "rookery-up-296230c0-n1"]);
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
            let items = [Item { topic: "t".into(), ..Item::default() }];
            let (sent, connected) = tokio::join!(lane.deliver(&items), broker);
            let why = sent.outage.expect("the broker closes").why;
            assert!(why.contains(named), "{why}");
            assert_eq!(connected, named.contains("closed").then_some(1), "{why}");
        }
    }
}
