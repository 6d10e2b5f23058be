//! What a node allows its connectors: the secrets that it keeps, and the addresses that they may reach.

use std::collections::BTreeMap;
use std::env;
use std::net::{IpAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;

use auth::{Network, Password};
use util::text;
use zeroize::Zeroizing;

use crate::Sealer;

/// Longest secret, bytes: room for a chain of certificates.
const SECRET_MAX_BYTES: u64 = 1 << 20;
const BEGIN: &str = "${secret.";

/// What the connectors of a flow need of their node.
#[derive(Clone, Debug, Default)]
pub struct Context {
    pub flow: Arc<str>,
    /// The node's name.
    pub node: Arc<str>,
    /// The cluster's id, which messages to other brokers carry, so that they do not go round in circles.
    pub cluster: Arc<str>,
    /// Authenticates that id. Without one, nothing is sealed, and unsealed marks are believed.
    pub sealer: Option<Arc<Sealer>>,
    pub secrets: Secrets,
    pub reach: Reach,
    /// The folder below which flows may write files; `None`: they may not.
    pub files: Option<PathBuf>,
    /// The definition predates default client ids that include the cluster. Its MQTT source keeps the old id, under which
    /// the remote broker holds its session.
    pub legacy_client_ids: bool,
    /// Tells the flow's tenant from removed ones of the same name, whose remote sessions it must not resume. 0: none.
    pub tenant_generation: u64,
    /// The Raft cluster ID. Unlike `cluster`, it changes with every restore, recovery and promotion.
    pub incarnation: Arc<str>,
    /// The name of the site, if the flow is part of a site bridge.
    pub site: Option<Arc<str>>,
    /// Whether the cluster was a drill when this node started.
    pub is_drill: bool,
}

/// The secrets of a node: the variable `ROOKERY_SECRET_NAME`, or the file `NAME` in a folder.
#[derive(Clone, Debug, Default)]
pub struct Secrets {
    folder: Option<PathBuf>,
    /// Replaces the variables and the folder.
    fixed: Option<Arc<BTreeMap<&'static str, Password>>>,
}

impl Secrets {
    pub fn new(folder: Option<PathBuf>) -> Self {
        Self { folder, fixed: None }
    }

    /// These secrets, and none of the node's.
    pub(crate) fn only(secrets: BTreeMap<&'static str, Password>) -> Self {
        Self { folder: None, fixed: Some(Arc::new(secrets)) }
    }

    /// Reads a secret. Blocks.
    ///
    /// # Errors
    /// This node does not have it. Says where it was looked for.
    pub(crate) fn read(&self, name: &str) -> Result<Zeroizing<String>, String> {
        check_name(name)?;
        let variable = format!("ROOKERY_SECRET_{}", name.to_ascii_uppercase().replace(['-', '.'], "_"));
        let bytes = if let Some(fixed) = &self.fixed {
            Zeroizing::new(
                fixed.get(name).ok_or_else(|| format!("there is no secret {name}"))?.expose().to_vec(),
            )
        } else if let Some(value) = env::var_os(&variable) {
            Zeroizing::new(value.into_encoded_bytes())
        } else if let Some(path) = self.folder.as_ref().map(|folder| folder.join(name)) {
            let shown = path.display();
            let length = std::fs::metadata(&path).map(|file| file.len());
            let length = length
                .map_err(|error| format!("secret {name}: {variable} is not set, and {shown}: {error}"))?;
            if length > SECRET_MAX_BYTES {
                return Err(format!("secret {name}: {shown} is larger than {SECRET_MAX_BYTES} bytes"));
            }
            Zeroizing::new(std::fs::read(&path).map_err(|error| format!("secret {name}: {shown}: {error}"))?)
        } else {
            return Err(format!("secret {name}: set {variable} for this node, or flows.secrets_dir"));
        };
        let text = String::from_utf8(text::secret(&bytes).to_vec());
        text.map(Zeroizing::new).map_err(|_| format!("secret {name} is not valid UTF-8"))
    }

    /// Replaces the names of secrets in `text` by their values, each as `encode` writes it. Blocks.
    ///
    /// # Errors
    /// See [`Self::read`].
    pub(crate) fn fill(&self, text: &str, encode: fn(&str) -> String) -> Result<Zeroizing<String>, String> {
        replace(text, |name| Ok(encode(&self.read(name)?))).map(Zeroizing::new)
    }
}

fn check_name(name: &str) -> Result<(), String> {
    let good = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.');
    if !name.is_empty() && name.len() <= 64 && name.bytes().all(good) && !name.starts_with('.') {
        Ok(())
    } else {
        Err(format!("{name:?} is not a valid secret name: use letters, digits, '_', '-' and '.'"))
    }
}

/// Whether `text` names a secret.
pub fn has_secret(text: &str) -> bool {
    text.contains(BEGIN)
}

/// The names of the secrets that `text` refers to.
pub fn secret_names(text: &str) -> impl Iterator<Item = &str> {
    text.split(BEGIN).skip(1).filter_map(|rest| Some(rest.split_once('}')?.0))
}

/// The text with `secret` in place of each secret.
///
/// # Errors
/// A name is wrong, or has no end.
pub fn without_secrets(text: &str) -> Result<String, String> {
    replace(text, |name| check_name(name).map(|()| "secret".to_owned()))
}

fn replace(text: &str, mut value: impl FnMut(&str) -> Result<String, String>) -> Result<String, String> {
    let (mut done, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((before, after)) = rest.split_once(BEGIN) {
        let (name, after) = after.split_once('}').ok_or("${secret.NAME} is missing a closing brace")?;
        done.push_str(before);
        done.push_str(&value(name)?);
        rest = after;
    }
    done.push_str(rest);
    Ok(done)
}

/// Which addresses connectors may reach. A flow is set by whoever has a key of the API, and must not open this machine
/// or its cloud's metadata to them.
#[derive(Clone, Debug, Default)]
pub struct Reach {
    /// Allowed although they would be refused.
    pub allowed: Vec<Network>,
}

/// Metadata services that are not at link-local addresses: those of Alibaba, Azure, Oracle, AWS (its instances, and
/// its pods), Google, Oracle again and Scaleway.
const METADATA: [&str; 8] = [
    "100.100.100.200",
    "168.63.129.16",
    "192.0.0.192",
    "fd00:ec2::254",
    "fd00:ec2::23",
    "fd20:ce::254",
    "fd00:c1::a9fe:a9fe",
    "fd00:42::42",
];

impl Reach {
    pub(crate) fn anywhere() -> Self {
        Self { allowed: ["0.0.0.0/0", "::/0"].iter().filter_map(|network| network.parse().ok()).collect() }
    }

    /// # Errors
    /// The address is inside this machine or belongs to a metadata service, and the configuration does not allow it.
    pub(crate) fn check(&self, address: IpAddr) -> Result<(), String> {
        let address = address.to_canonical();
        if self.allowed.iter().any(|network| network.contains(address)) {
            return Ok(());
        }
        let why = special(address).or_else(|| is_own(address).then_some("is a local address"));
        match why {
            None => Ok(()),
            Some(why) => {
                Err(format!("{address} {why}: to allow it, add it to flows.allowed_networks on this node"))
            }
        }
    }
}

/// Why an address is refused on every machine.
fn special(address: IpAddr) -> Option<&'static str> {
    if address.is_loopback() || address.is_unspecified() {
        Some("is a local address")
    } else if is_link_local(address) || METADATA.iter().any(|known| known.parse() == Ok(address)) {
        Some("is link-local or a metadata service")
    } else if address.is_multicast() {
        Some("is a multicast address")
    } else {
        None
    }
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// Whether the address belongs to this machine. Sends nothing.
fn is_own(address: IpAddr) -> bool {
    let can_bind = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    // An address of documentation, which nobody has. Who can bind to it can bind to any (`ip_nonlocal_bind`).
    let (any, foreign): (IpAddr, IpAddr) = if address.is_ipv4() {
        ([0; 4].into(), [203, 0, 113, 255].into())
    } else {
        ([0; 16].into(), [0x2001, 0xdb8, 0, 0, 0, 0, 0, 0xffff].into())
    };
    if !can_bind(foreign) {
        return can_bind(address);
    }
    // The system would send from it.
    let from = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((address, 9))?;
        socket.local_addr()
    });
    from.is_ok_and(|from| from.ip() == address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_and_metadata_are_refused() {
        let reach = Reach::default();
        let address = |text: &str| text.parse::<IpAddr>().expect(text);
        for inside in ["127.0.0.1", "127.9.9.9", "::1", "0.0.0.0", "::ffff:127.0.0.1"] {
            let error = reach.check(address(inside)).expect_err(inside);
            assert!(error.contains("flows.allowed_networks"), "{error}");
        }
        for inside in ["169.254.169.254", "fe80::1", "224.0.0.1"].iter().chain(&METADATA) {
            assert!(special(address(inside)).is_some(), "{inside}");
        }
        assert!(is_own(address("127.9.9.9")), "an address that the system does not send from");
        assert_eq!(reach.check(address("192.0.2.1")), Ok(()));
        let reach = Reach { allowed: vec!["127.0.0.0/8".parse().expect("a network")] };
        assert!(reach.check("127.0.0.1".parse().expect("an address")).is_ok());
        assert!(reach.check("::1".parse().expect("an address")).is_err());
    }

    #[test]
    fn secrets_are_filled_in_by_name() {
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("pg-1"), "s3 cret\n").expect("written");
        let secrets = Secrets::new(Some(folder.path().to_owned()));
        let fill =
            |text| secrets.fill(text, |secret| secret.replace(' ', "%20")).map(|text| text.to_string());
        assert_eq!(fill("postgres://a:${secret.pg-1}@b/c"), Ok("postgres://a:s3%20cret@b/c".to_owned()));
        assert_eq!(fill("${other}"), Ok("${other}".to_owned()));
        for (wrong, named) in [
            ("${secret.pg-2}", "ROOKERY_SECRET_PG_2"),
            ("${secret.../pg-1}", "not a valid secret name"),
            ("${secret.pg-1", "closing brace"),
        ] {
            let error = fill(wrong).expect_err(wrong);
            // The message may have the path of the folder, whose random name can contain any short text.
            assert!(error.contains(named) && !error.contains("s3 cret"), "{error}");
        }
    }
}
