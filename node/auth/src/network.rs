//! IP networks in the configuration and in rules.

use std::fmt::{self, Display};
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::{IpNet, Ipv4Net};
use util::settings::Unexpected;

/// An IP address or network. An IPv4-mapped IPv6 address counts as IPv4.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Network(IpNet);

impl Network {
    /// The network of `address` with this prefix length; `None` if the address is shorter.
    pub fn of(address: IpAddr, prefix_bits: u8) -> Option<Self> {
        IpNet::new(address.to_canonical(), prefix_bits).ok().map(|network| Self(network.trunc()))
    }

    pub fn is_ipv4(&self) -> bool {
        self.0.addr().is_ipv4()
    }

    pub fn prefix_bits(&self) -> u8 {
        self.0.prefix_len()
    }

    /// From the first address to the last.
    pub fn addresses(&self) -> std::ops::RangeInclusive<IpAddr> {
        self.0.network()..=self.0.broadcast()
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl From<IpAddr> for Network {
    /// The address alone.
    fn from(address: IpAddr) -> Self {
        Self(address.to_canonical().into())
    }
}

impl FromStr for Network {
    type Err = Unexpected;

    fn from_str(text: &str) -> Result<Self, Unexpected> {
        let network = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        let network = network.ok().or_else(|| zero_padded(text)).ok_or_else(|| {
            Unexpected::text("an address or a network such as 10.1.2.3, 10.0.0.0/8 or fd00::/8", text)
        })?;
        Ok(Self(canonical(network.trunc())))
    }
}

/// An IPv4 network such as `192.168.001.000/24`, which ipnet rejects and existing configurations may contain. The octets
/// are decimal.
fn zero_padded(text: &str) -> Option<IpNet> {
    let number = |digits: &str| {
        let is_plain = digits.len() <= 3 && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse::<u8>().ok().filter(|_| is_plain)
    };
    let (address, bits) = text.split_once('/')?;
    let octets: [u8; 4] = address.split('.').map(number).collect::<Option<Vec<_>>>()?.try_into().ok()?;
    Ipv4Net::new(octets.into(), number(bits)?).ok().map(IpNet::V4)
}

fn canonical(network: IpNet) -> IpNet {
    const MAPPED_BITS: u8 = 96;
    let bits = network.prefix_len().checked_sub(MAPPED_BITS);
    match (network.addr().to_canonical(), bits) {
        (IpAddr::V4(address), Some(bits)) if matches!(network, IpNet::V6(_)) => {
            Ipv4Net::new(address, bits).map_or(network, IpNet::V4)
        }
        _ => network,
    }
}

impl Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.prefix_len() == self.0.max_prefix_len() { self.0.addr().fmt(f) } else { self.0.fmt(f) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(text: &str) -> Network {
        text.parse().expect(text)
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().expect(text)
    }

    #[test]
    fn addresses_and_networks() {
        for (written, inside, outside) in [
            ("10.1.2.3", "10.1.2.3", "10.1.2.4"),
            ("10.1.2.3/8", "10.255.0.0", "11.0.0.0"),
            ("10.1.2.3/32", "10.1.2.3", "10.1.2.2"),
            ("010.001.000.000/16", "10.1.9.9", "8.1.9.9"),
            ("10.0.0.0/08", "10.1.9.9", "11.0.0.0"),
            ("0.0.0.0/0", "255.255.255.255", "::1"),
            ("10.0.0.0/8", "::ffff:10.1.1.1", "::ffff:11.1.1.1"),
            ("::ffff:10.0.0.0/104", "10.9.9.9", "11.0.0.0"),
            ("::ffff:10.0.0.1", "10.0.0.1", "10.0.0.2"),
            ("fd00::/8", "fdff::1", "fe00::1"),
            ("::1", "::1", "127.0.0.1"),
            ("::/0", "2001:db8::1", "10.0.0.1"),
        ] {
            assert!(network(written).contains(ip(inside)), "{inside} in {written}");
            assert!(!network(written).contains(ip(outside)), "{outside} in {written}");
            assert_eq!(network(&network(written).to_string()), network(written));
        }
        assert_eq!(network("10.1.2.3/8").to_string(), "10.0.0.0/8");
        assert_eq!(network("10.1.2.3/32").to_string(), "10.1.2.3");
        for wrong in [
            "",
            "10.0.0",
            "10.0.0.0/33",
            "10.0.0.0/",
            "host",
            "::/129",
            "10.0.0.0/8 ",
            "+10.0.0.0/8",
            "010.0.0/8",
        ] {
            assert!(wrong.parse::<Network>().is_err_and(|e| e.to_string().contains("10.0.0.0/8")), "{wrong}");
        }
    }
}
