//! mosquitto's listeners as configuration. Authentication and ACLs are cluster-wide here, so only listeners with
//! the same access settings can be imported together.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::conf::{Conf, Section, Setting};
use super::options::{Scope, scope};
use crate::{Location, Notes, Plan};

const DEFAULT_PORT: u16 = 1883;

/// What decides who may use a listener, and for what.
pub(super) struct Access {
    pub allow_anonymous: bool,
    /// Files, plugins, `mount_point` and `use_username_as_clientid`.
    pub settings: Section,
}

impl Access {
    fn equals(&self, other: &Self) -> bool {
        let lines = |access: &Self| -> BTreeSet<(String, String)> {
            access.settings.0.iter().map(|setting| (setting.name.clone(), setting.value.clone())).collect()
        };
        self.allow_anonymous == other.allow_anonymous && lines(self) == lines(other)
    }
}

struct Listener<'a> {
    at: &'a Location,
    port: u16,
    host: Option<&'a str>,
    section: &'a Section,
    access: Access,
}

impl<'a> Listener<'a> {
    /// `is_implicit`: the configuration has no listener, so mosquitto accepts everyone on loopback.
    fn new(conf: &'a Conf, section: &'a Section, is_implicit: bool, notes: &mut Notes) -> Self {
        let line = section.any_of(&["listener", "port"]);
        let port = line.map_or(DEFAULT_PORT, |line| {
            line.word().parse().unwrap_or_else(|_| {
                notes.error(&line.at, "expected a port number");
                0
            })
        });
        let host = section.get("bind_address").map(Setting::word).or_else(|| line?.words().nth(1));
        let security = if conf.per_listener { section } else { &conf.global };
        let anonymous = section.get("listener_allow_anonymous").or_else(|| security.get("allow_anonymous"));
        let shared = conf.global.0.iter().chain(&section.0).filter(|setting| match &*setting.name {
            "allow_anonymous" => false,
            "mount_point" | "global_plugin" => true,
            "use_username_as_clientid" => setting.flag(notes),
            name => scope(name) == Some(Scope::Security),
        });
        let settings = Section(shared.cloned().collect());
        let allow_anonymous = anonymous.map_or(is_implicit, |setting| setting.flag(notes));
        Self {
            at: line.map_or(&conf.at, |line| &line.at),
            port,
            host: host.or(is_implicit.then_some("localhost")),
            section,
            access: Access { allow_anonymous, settings },
        }
    }

    fn requires_certificate(&self, notes: &mut Notes) -> bool {
        self.section.is_set("require_certificate", notes)
    }

    fn names_users_by_certificate(&self, notes: &mut Notes) -> bool {
        self.requires_certificate(notes) && self.section.is_set("use_identity_as_username", notes)
    }

    /// Its kind and address, or why it cannot be carried over without accepting more clients.
    fn endpoint(&self, notes: &mut Notes) -> Result<(&'static str, SocketAddr), &'static str> {
        let has = |name| self.section.get(name).is_some();
        let word = |name| self.section.get(name).map(Setting::word);
        let obstacles = [
            (self.port == 0, "Unix sockets are not supported: use a listener on 127.0.0.1"),
            (has("bind_interface"), "bind_interface is not supported: bind to the interface's address"),
            (has("psk_hint"), "TLS-PSK is not supported: give its clients certificates or passwords"),
            (has("enable_proxy_protocol"), "add it by hand, with proxy_protocol and proxy_trusted"),
            (has("certfile") != has("keyfile"), "TLS needs both certfile and keyfile"),
            (
                self.section.is_set("use_subject_as_username", notes),
                "the username comes from the common name, not the subject: add it by hand, and \
                 rename its users in the rules",
            ),
            (
                self.requires_certificate(notes) && !(has("cafile") && has("certfile")),
                "client certificates need certfile and cafile: concatenate the files of capath into one",
            ),
        ];
        if let Some((_, why)) = obstacles.into_iter().find(|(applies, _)| *applies) {
            return Err(why);
        }
        let kind = match (word("protocol").unwrap_or("mqtt"), has("certfile")) {
            ("mqtt", false) => "tcp",
            ("mqtt", true) => "tls",
            ("websockets", false) => "ws",
            ("websockets", true) => "wss",
            _ => return Err("only MQTT and WebSocket listeners are supported"),
        };
        let ip: IpAddr = match self.host {
            None if word("socket_domain") == Some("ipv6") => Ipv6Addr::UNSPECIFIED.into(),
            None => Ipv4Addr::UNSPECIFIED.into(),
            Some("localhost") => Ipv4Addr::LOCALHOST.into(),
            Some(host) => {
                host.parse().map_err(|_| "it binds to a host name: add it by hand, with the IP address")?
            }
        };
        Ok((kind, SocketAddr::new(ip, self.port)))
    }

    /// Sets the keys below `table`, other than `bind`.
    fn configure(&self, conf: &Conf, table: &str, plan: &mut Plan) {
        let verifies = self.requires_certificate(&mut plan.notes);
        if verifies {
            plan.set(&format!("{table}.require_client_cert"), true);
        }
        let mut origins = Vec::new();
        for setting in &self.section.0 {
            let key = match &*setting.name {
                "certfile" => "cert_file",
                "keyfile" => "key_file",
                "cafile" if verifies => "ca_file",
                "crlfile" if verifies => "crl_file",
                name @ ("cafile" | "crlfile" | "capath") => {
                    let why = if verifies {
                        "append its files to cafile"
                    } else {
                        "no client certificate is verified"
                    };
                    plan.notes.skipped(&setting.at, format!("{name} is not used: {why}"));
                    continue;
                }
                "max_connections" => {
                    plan.set(&format!("{table}.max_connections"), setting.word().parse::<u32>().unwrap_or(0));
                    continue;
                }
                "websockets_origin" => {
                    origins.push(setting.word());
                    continue;
                }
                _ => continue,
            };
            let path = conf.resolve(setting, &mut plan.notes);
            let path = std::path::absolute(&path).unwrap_or(path);
            plan.set(&format!("{table}.{key}"), path.display().to_string());
        }
        if !origins.is_empty() {
            plan.set(&format!("{table}.allowed_origins"), origins);
        } else if table.starts_with("listeners.ws") {
            let what = "web pages from other hosts are refused: list them in allowed_origins";
            plan.notes.stricter(self.at, what);
        }
    }
}

/// Configures the listeners that have the access settings of the one on `port`, and returns those settings.
pub(super) fn import(conf: &Conf, port: Option<u16>, plan: &mut Plan) -> Option<Access> {
    let (default, explicit) = conf.listeners.split_first()?;
    let has_default = default.any_of(&["port", "bind_address"]).is_some();
    let mut listeners = Vec::new();
    if has_default || explicit.is_empty() {
        listeners.push(Listener::new(conf, default, !has_default, &mut plan.notes));
    } else {
        for Setting { at, name, .. } in &default.0 {
            plan.notes
                .error(at, format!("{name} precedes the first listener: move it below the one it is for"));
        }
    }
    listeners.extend(explicit.iter().map(|section| Listener::new(conf, section, false, &mut plan.notes)));
    let chosen = choose(conf, &listeners, port, &mut plan.notes)?;
    let access = &listeners[chosen].access;
    let by_certificate = listeners.iter().any(|listener| {
        listener.access.equals(access) && listener.names_users_by_certificate(&mut plan.notes)
    });
    // These are on by default.
    plan.set("listeners.tcp.bind", "");
    plan.set("listeners.ws.bind", "");
    let (mut tables, mut bound) = (BTreeSet::new(), Vec::<(SocketAddr, String)>::new());
    for listener in &listeners {
        let notes = &mut plan.notes;
        let verifies = listener.requires_certificate(notes);
        let endpoint = if !listener.access.equals(access) {
            Err("it has different access settings: move its clients to the imported users and rules")
        } else if by_certificate && verifies && !listener.names_users_by_certificate(notes) {
            Err("a certificate alone would log a client in, as on the listener with use_identity_as_username")
        } else {
            listener.endpoint(notes)
        };
        let (kind, address) = match endpoint {
            Ok(endpoint) => endpoint,
            Err(why) => {
                notes.skipped(listener.at, format!("this listener and its options are skipped; {why}"));
                continue;
            }
        };
        if let Some((_, table)) = bound.iter().find(|(other, _)| conflict(*other, address)) {
            let port = address.port();
            let what = format!(
                "this listener and its options are skipped; {table} already uses its port. For \
                 IPv4 and IPv6, set {table}.bind to \"[::]:{port}\""
            );
            notes.skipped(listener.at, what);
            continue;
        }
        let mut table = format!("listeners.{kind}");
        for number in 2.. {
            if tables.insert(table.clone()) {
                break;
            }
            table = format!("listeners.{kind}.listener-{number}");
        }
        plan.set(&format!("{table}.bind"), address.to_string());
        listener.configure(conf, &table, plan);
        bound.push((address, table));
        if verifies && !by_certificate {
            // By default a verified certificate would replace the password.
            plan.set("auth.chain", vec!["users"]);
        }
    }
    Some(listeners.swap_remove(chosen).access)
}

/// Unlike in mosquitto, a wildcard address takes its port for both IPv4 and IPv6.
fn conflict(one: SocketAddr, other: SocketAddr) -> bool {
    one.port() == other.port() && (one == other || one.ip().is_unspecified() || other.ip().is_unspecified())
}

fn choose(conf: &Conf, listeners: &[Listener<'_>], port: Option<u16>, notes: &mut Notes) -> Option<usize> {
    let ports = listeners.iter().map(|listener| listener.port.to_string()).collect::<Vec<_>>().join(", ");
    let is_candidate = |listener: &Listener<'_>| port.is_none_or(|port| listener.port == port);
    let Some(chosen) = listeners.iter().position(is_candidate) else {
        notes.error(&conf.at, format!("--listener matches none of its ports: {ports}"));
        return None;
    };
    let differs =
        |other: &&Listener<'_>| is_candidate(other) && !other.access.equals(&listeners[chosen].access);
    let Some(other) = listeners.iter().find(differs) else { return Some(chosen) };
    let what = format!(
        "this listener has different access settings from the one at {}, but users and rules \
         apply to all listeners here: choose the settings of one with --listener PORT ({ports})",
        listeners[chosen].at
    );
    notes.error(other.at, what);
    None
}
