//! All listeners of a node: the default one of each kind, `listeners.KIND`, and named ones, `listeners.KIND.NAME`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use auth::{Network, TenantName};
use net::{AllowedOrigin, ForwardedHeader, Kind, TlsFiles};
use parking_lot::Mutex;
use session::Durability;
use util::settings::Section;

use super::{TcpConfig, TlsConfig, WsConfig};

/// The sections of the default listeners.
pub(super) const DEFAULT_SECTIONS: [&str; 4] =
    ["listeners.tcp", "listeners.ws", "listeners.tls", "listeners.wss"];
const PREFIX: &str = "listeners.";
/// Each listener has a socket in every event loop.
const NAMED_MAX: usize = 64;
const NAME_MAX_BYTES: usize = 32;
/// What `check_name` accepts, for the schema.
pub(super) const NAME_PATTERN: &str = "^[a-z0-9_-]{1,32}$";

/// `listeners.*`
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenersConfig {
    pub tcp: TcpConfig,
    pub ws: WsConfig,
    pub tls: TlsConfig,
    pub wss: TlsConfig,
    pub(super) named: NamedListeners,
}

/// The settings of a listener of any kind. Keys that its kind lacks have their defaults.
#[derive(Clone, Copy, Debug)]
pub struct ListenerConfig<'a> {
    /// Such as `listeners.tls` or `listeners.tls.devices`.
    pub section: &'static str,
    pub kind: Kind,
    /// `None`: the listener is disabled.
    pub bind: Option<SocketAddr>,
    pub durability: Durability,
    pub tenant: Option<&'a TenantName>,
    pub max_connections: u32,
    pub accept_rate: u32,
    pub proxy_protocol: bool,
    pub proxy_trusted: &'a [Network],
    pub allowed_origins: &'a [AllowedOrigin],
    pub forwarded_header: ForwardedHeader,
    pub forwarded_trusted: &'a [Network],
    /// `None`: it is not encrypted.
    pub tls: Option<&'a TlsConfig>,
}

impl ListenerConfig<'_> {
    /// The name in the API and in events, such as `tls` or `tls.devices`.
    pub fn name(&self) -> &'static str {
        &self.section[PREFIX.len()..]
    }

    pub fn tls_files(&self) -> Option<TlsFiles> {
        self.tls.map(|tls| tls.files(self.section))
    }

    /// Whether HTTP proxies report the addresses of its clients.
    pub fn has_http_proxies(&self) -> bool {
        self.forwarded_header != ForwardedHeader::None
    }

    pub fn requires_client_cert(&self) -> bool {
        self.tls.is_some_and(|tls| tls.require_client_cert)
    }
}

/// The [`ListenerConfig`] with the keys that all kinds have.
macro_rules! common_keys {
    ($config:ident, $section:ident, $kind:expr) => {
        ListenerConfig {
            section: $section,
            kind: $kind,
            bind: $config.bind,
            durability: $config.durability,
            tenant: $config.tenant.as_ref(),
            max_connections: $config.max_connections,
            accept_rate: $config.accept_rate,
            proxy_protocol: $config.proxy_protocol,
            proxy_trusted: &$config.proxy_trusted,
            allowed_origins: &[],
            forwarded_header: ForwardedHeader::None,
            forwarded_trusted: &[],
            tls: None,
        }
    };
}

fn tcp<'a>(section: &'static str, config: &'a TcpConfig) -> ListenerConfig<'a> {
    common_keys!(config, section, Kind::Tcp)
}

fn ws<'a>(section: &'static str, config: &'a WsConfig) -> ListenerConfig<'a> {
    ListenerConfig {
        allowed_origins: &config.allowed_origins,
        forwarded_header: config.forwarded_header,
        forwarded_trusted: &config.forwarded_trusted,
        ..common_keys!(config, section, Kind::WebSocket)
    }
}

fn tls<'a>(section: &'static str, config: &'a TlsConfig, kind: Kind) -> ListenerConfig<'a> {
    ListenerConfig {
        allowed_origins: &config.allowed_origins,
        forwarded_header: config.forwarded_header,
        forwarded_trusted: &config.forwarded_trusted,
        tls: Some(config),
        ..common_keys!(config, section, kind)
    }
}

impl ListenersConfig {
    /// All listeners, including disabled ones. The default listeners come first.
    pub fn all(&self) -> impl Iterator<Item = ListenerConfig<'_>> {
        let [tcp_section, ws_section, tls_section, wss_section] = DEFAULT_SECTIONS;
        let defaults = [
            tcp(tcp_section, &self.tcp),
            ws(ws_section, &self.ws),
            tls(tls_section, &self.tls, Kind::Tcp),
            tls(wss_section, &self.wss, Kind::WebSocket),
        ];
        defaults.into_iter().chain(self.named.0.iter().map(|(&section, named)| match named {
            Named::Tcp(config) => tcp(section, config),
            Named::Ws(config) => ws(section, config),
            Named::Tls(config, kind) => tls(section, config, *kind),
        }))
    }

    /// The listeners that have an address, with that address.
    pub fn enabled(&self) -> impl Iterator<Item = (SocketAddr, ListenerConfig<'_>)> {
        self.all().filter_map(|listener| Some((listener.bind?, listener)))
    }

    /// The files of the enabled listeners with TLS.
    pub fn tls_files(&self) -> impl Iterator<Item = TlsFiles> {
        self.enabled().filter_map(|(_, listener)| listener.tls_files())
    }

    pub fn named_count(&self) -> usize {
        self.named.0.len()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Named {
    Tcp(TcpConfig),
    Ws(WsConfig),
    Tls(TlsConfig, Kind),
}

impl Named {
    /// A listener with the defaults of its kind but no address, and its name. `None`: `section` is not below the
    /// section of a kind.
    fn disabled(section: &str) -> Option<(Self, &str)> {
        let (kind, name) = section.strip_prefix(PREFIX)?.split_once('.')?;
        let listener = match kind {
            "tcp" => Self::Tcp(TcpConfig { bind: None, ..TcpConfig::default() }),
            "ws" => Self::Ws(WsConfig { bind: None, ..WsConfig::default() }),
            "tls" => Self::Tls(TlsConfig::default(), Kind::Tcp),
            "wss" => Self::Tls(TlsConfig::default(), Kind::WebSocket),
            _ => return None,
        };
        Some((listener, name))
    }

    fn section(&self) -> &dyn Section {
        match self {
            Self::Tcp(config) => config,
            Self::Ws(config) => config,
            Self::Tls(config, _) => config,
        }
    }

    fn reloaded(&self, new: &Self) -> Self {
        match (self, new) {
            (Self::Tcp(old), Self::Tcp(new)) => Self::Tcp(old.reloaded(new)),
            (Self::Ws(old), Self::Ws(new)) => Self::Ws(old.reloaded(new)),
            (Self::Tls(old, kind), Self::Tls(new, _)) => Self::Tls(old.reloaded(new), *kind),
            // The kind is part of the section's path, so it cannot differ.
            _ => self.clone(),
        }
    }
}

/// Why a named listener cannot be declared.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadListener {
    #[error(
        "{0:?} is not a valid listener name: use 1 to {NAME_MAX_BYTES} lowercase letters, digits, '_' and '-'"
    )]
    Name(String),
    #[error("there can be at most {NAMED_MAX} named listeners")]
    TooMany,
}

/// The named listeners, by section.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NamedListeners(BTreeMap<&'static str, Named>);

impl NamedListeners {
    /// Adds the listener of this section unless it exists. Returns whether `section` is that of a named listener.
    pub fn declare(&mut self, section: &str) -> Result<bool, BadListener> {
        if self.0.contains_key(section) {
            return Ok(true);
        }
        let Some((listener, name)) = Named::disabled(section) else { return Ok(false) };
        // These were valid names before they became keys.
        if !["tenant", "tenant_domain"].contains(&name)
            && listener.section().keys().iter().any(|key| key.name == name)
        {
            return Ok(false);
        }
        check_name(name)?;
        if self.0.len() == NAMED_MAX {
            return Err(BadListener::TooMany);
        }
        self.0.insert(intern(section), listener);
        Ok(true)
    }

    pub fn sections(&self) -> impl Iterator<Item = &'static str> {
        self.0.keys().copied()
    }

    pub fn section(&self, section: &str) -> Option<&dyn Section> {
        self.0.get(section).map(Named::section)
    }

    pub fn section_mut(&mut self, section: &str) -> Option<&mut dyn Section> {
        Some(match self.0.get_mut(section)? {
            Named::Tcp(config) => config,
            Named::Ws(config) => config,
            Named::Tls(config, _) => config,
        })
    }

    /// These listeners, and a disabled one for each that only `other` has.
    pub fn padded(&self, other: &Self) -> Self {
        let disabled = other.sections().filter_map(|section| Some((section, Named::disabled(section)?.0)));
        let mut all: BTreeMap<_, _> = disabled.collect();
        all.extend(self.0.clone());
        Self(all)
    }

    /// The dotted paths of the keys whose values differ in `new`.
    pub fn changed(&self, new: &Self) -> Vec<String> {
        let (old, new) = (self.padded(new), new.padded(self));
        let mut paths = Vec::new();
        for ((section, old), new) in old.0.iter().zip(new.0.values()) {
            let keys = old.section().keys().into_iter().zip(new.section().keys());
            let changed = keys.filter(|(old, new)| old.value != new.value);
            paths.extend(changed.map(|(key, _)| format!("{section}.{}", key.name)));
        }
        paths
    }

    /// The listeners after a reload of `new`. A removed listener stays open until the restart, so it keeps all its
    /// settings: the defaults would drop restrictions such as `require_client_cert`.
    pub fn reloaded(&self, new: &Self) -> Self {
        let mut next = self.padded(new);
        for (section, listener) in &mut next.0 {
            if let Some(new) = new.0.get(section) {
                *listener = listener.reloaded(new);
            }
        }
        next
    }
}

/// Names are lowercase because those in environment variables are lowercased.
fn check_name(name: &str) -> Result<(), BadListener> {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
    if (1..=NAME_MAX_BYTES).contains(&name.len()) && name.bytes().all(is_allowed) {
        Ok(())
    } else {
        Err(BadListener::Name(name.to_owned()))
    }
}

/// Connections and their events refer to a listener by a static name, without a reference count. Each distinct section
/// is leaked once, however often the configuration is reloaded.
fn intern(section: &str) -> &'static str {
    static INTERNED: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut interned = INTERNED.lock();
    if let Some(&known) = interned.get(section) {
        return known;
    }
    let new: &'static str = section.to_owned().leak();
    interned.insert(new);
    new
}
