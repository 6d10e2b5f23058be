//! Maps TLS server names to tenants.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use mqtt::Tenant;
use rustls::pki_types::DnsName;
use util::settings::written_setting;

/// A DNS domain whose subdomains name tenants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantDomain(Arc<str>);

fn normalize(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

impl TenantDomain {
    pub(crate) fn tenant(&self, server_name: &str) -> Option<Tenant> {
        normalize(server_name).strip_suffix(&*self.0)?.strip_suffix('.')?.parse().ok()
    }
}

impl FromStr for TenantDomain {
    type Err = String;

    fn from_str(domain: &str) -> Result<Self, String> {
        match DnsName::try_from(domain) {
            Ok(_) => Ok(Self(normalize(domain).into())),
            Err(_) => {
                Err(format!("{domain:?} is not a DNS name: write it as mqtt.example.com, without a wildcard"))
            }
        }
    }
}

impl fmt::Display for TenantDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

written_setting!(TenantDomain = "a DNS name");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_subdomain_names_a_tenant() {
        let domain: TenantDomain = "MQTT.example.com.".parse().unwrap();
        for (server_name, tenant) in [
            ("acme.mqtt.example.com", Some("acme")),
            ("ACME.eu.mqtt.Example.com.", Some("acme.eu")),
            ("mqtt.example.com", None),
            ("acmemqtt.example.com", None),
            ("acme.mqtt.example.com.example.org", None),
        ] {
            assert_eq!(domain.tenant(server_name).as_ref().map(Tenant::name), tenant, "{server_name}");
        }
        assert!("*.example.com".parse::<TenantDomain>().is_err());
    }
}
