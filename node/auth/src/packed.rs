//! The encoding of a [`Principal`] in login caches, and between nodes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::rules::PackedRule;
use crate::{Basis, Claim, Principal, Rules, SubscriptionTemplate};

/// A change needs a new cache kind in each backend; see [`crate::CacheContext::derive`]. The name of the tenant, if any,
/// follows it. Older releases would ignore that, but never share a cache that has tenants.
#[derive(Serialize, Deserialize)]
struct PackedPrincipal {
    name: Arc<str>,
    common_name: Option<Arc<str>>,
    expires_at_ms: Option<u64>,
    rules: Vec<PackedRule>,
    device: Option<Arc<str>>,
    subscriptions: Vec<SubscriptionTemplate>,
    claims: Vec<Claim>,
}

impl Principal {
    /// `None`: it does not survive a round trip, which could change its rights.
    pub fn pack(&self) -> Option<Box<[u8]>> {
        let Self {
            name,
            method,
            common_name,
            expires_at_ms,
            rules,
            device,
            subscriptions,
            claims,
            tenant,
            revision: _,
            basis: _,
            issued_at_ms: _,
        } = self;
        let packed = PackedPrincipal {
            name: name.clone(),
            common_name: common_name.clone(),
            expires_at_ms: *expires_at_ms,
            rules: rules.0.iter().map(PackedRule::new).collect(),
            device: device.clone(),
            subscriptions: subscriptions.to_vec(),
            claims: claims.to_vec(),
        };
        let mut bytes = postcard::to_vec(&packed).ok()?;
        bytes.extend(tenant.iter().flat_map(|tenant| tenant.name().bytes()));
        (Self::unpack(&bytes, method)? == *self).then(|| bytes.into())
    }

    pub fn unpack(bytes: &[u8], method: &'static str) -> Option<Self> {
        let (packed, tenant): (PackedPrincipal, _) = postcard::take_from_bytes(bytes).ok()?;
        let tenant = if tenant.is_empty() { None } else { Some(str::from_utf8(tenant).ok()?.parse().ok()?) };
        Some(Self {
            name: packed.name,
            method,
            common_name: packed.common_name,
            expires_at_ms: packed.expires_at_ms,
            rules: Rules(packed.rules.into_iter().map(PackedRule::unpack).collect::<Option<_>>()?),
            device: packed.device,
            subscriptions: packed.subscriptions.into(),
            claims: packed.claims.into(),
            tenant,
            revision: None,
            basis: Basis::None,
            issued_at_ms: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{read_acl, read_subscriptions};

    #[test]
    fn every_form_of_acl_survives_a_round_trip() {
        for acl in [
            json!([
                "allow share g* subscribe a/%c/#",
                "deny any qos=2 $# \"b c\"",
                "allow exact subscribe a/+"
            ]),
            json!([{ "permission": "deny", "action": "publish", "topics": ["eq t/#", "${clientid}"], "retain": true }]),
            json!({ "pub": ["a"], "sub": ["#"] }),
        ] {
            let principal = Principal {
                name: "ann".into(),
                method: "http",
                common_name: Some("dev-7".into()),
                expires_at_ms: Some(5),
                revision: None,
                basis: Basis::None,
                issued_at_ms: None,
                rules: read_acl(&acl).unwrap(),
                device: Some("phone".into()),
                subscriptions: read_subscriptions(&json!([{ "filter": "a b/%u", "qos": 2 }])).unwrap(),
                claims: [("org".into(), "acme".into())].into(),
                tenant: "acme".parse().ok(),
            };
            assert_eq!(Principal::unpack(&principal.pack().unwrap(), "http"), Some(principal));
        }
    }

    #[test]
    fn a_rule_that_would_lose_a_condition_is_not_packed() {
        let rules = Rules(["allow user bob publish a".parse().unwrap()].into());
        assert_eq!(Principal { rules, ..Principal::default() }.pack(), None);
    }
}
