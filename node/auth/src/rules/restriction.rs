//! A tenant's own ACL. It applies on top of the operator's, so it can only take permissions away.

use mqtt::Tenant;

use super::{Ask, Effect, Rule, Rules, Subject};

/// Rules are evaluated on event loops that all tenants share.
pub const TENANT_RULES_MAX: usize = 100;
const RULE_BYTES_MAX: usize = 256;

impl Rule {
    /// The rule as one of a tenant's own.
    ///
    /// # Errors
    /// It names another tenant, or would be too costly to evaluate.
    pub fn owned_by(self, tenant: &Tenant) -> Result<Self, String> {
        if self.tenant().is_some_and(|named| named != tenant.name()) {
            return Err("names another tenant: omit the condition `tenant`".to_owned());
        }
        if self.local_text().len() > RULE_BYTES_MAX {
            return Err(format!("is longer than {RULE_BYTES_MAX} bytes: split it"));
        }
        // Matching would take time in proportion to the name, which a client chooses.
        if self
            .who
            .user
            .iter()
            .chain(&self.who.client)
            .any(|name| name.text.trim_end_matches('*').contains('*'))
        {
            return Err("in a tenant's rule, `*` can only end a name".to_owned());
        }
        Ok(self.for_tenant(tenant.name()))
    }

    /// The rule without its `tenant` condition.
    pub fn local_text(&self) -> String {
        let mut rule = self.clone();
        rule.who.tenant = None;
        rule.to_string()
    }

    /// Whether its denial holds even where a broader decision would not be consulted, or would be overridden.
    fn is_specific(&self) -> bool {
        self.is_exact()
            || ["$stream/", "$reader/", "$queue/", "$worker/"].iter().any(|prefix| self.names_prefix(prefix))
    }
}

impl Rules {
    /// A former allowlist as a list that denies what it does not match even in a tenant without that history.
    #[must_use]
    pub fn closed_for(self, tenant: &Tenant) -> Self {
        if self.grants_topics() {
            return self;
        }
        let last = Rule { effect: Effect::Deny, ..Rule::allow_everything() }.for_tenant(tenant.name());
        Self(self.0.iter().cloned().chain([last]).collect())
    }

    /// Narrows the operator's decision, which is whether `ask` is allowed and by which rule. The first matching rule
    /// decides. Without a match, `ask` is denied if any rule allows topics, or if one did: `was_allowlist`.
    pub fn restrict<'a>(
        &'a self,
        subject: &Subject<'_>,
        ask: Ask<'_>,
        decision: (bool, Option<&'a Rule>),
        was_allowlist: bool,
    ) -> (bool, Option<&'a Rule>) {
        match (decision, self.deciding(subject, ask)) {
            ((false, Some(rule)), _) if rule.is_specific() => decision,
            (_, Some(own)) if own.effect == Effect::Deny => (false, Some(own)),
            ((true, _), None) if was_allowlist || self.grants_topics() => (false, None),
            _ => decision,
        }
    }
}

#[cfg(test)]
mod tests {
    use mqtt::QoS;

    use super::*;

    #[test]
    fn a_tenants_rules_only_take_permissions_away() {
        let tenant: Tenant = "acme".parse().unwrap();
        let subject = Subject { tenant: Some(&tenant), user: Some("$tenant/acme/ann"), ..Subject::default() };
        let ask = Ask::Publish { topic: "$tenant/acme/home/ann", qos: QoS::AtMostOnce, retain: false };
        for (lines, allows) in [
            (&[][..], true),
            (&["allow user ann any home/%u"], true),
            (&["allow user bob any #"], false),
            (&["deny any secret/#"], true),
            (&["deny user a* any home/#", "allow any #"], false),
        ] {
            let rules = Rules(
                lines.iter().map(|line| Rule::read(line).unwrap().owned_by(&tenant).unwrap()).collect(),
            );
            assert_eq!(rules.restrict(&subject, ask, (true, None), false).0, allows, "{lines:?}");
            assert!(!rules.restrict(&subject, ask, (false, None), false).0, "{lines:?}");
        }
        assert!(!Rules::default().restrict(&subject, ask, (true, None), true).0, "an emptied allowlist");
        for refused in
            ["deny tenant other any #", "deny client *a any #", &format!("deny any {}", "x".repeat(300))]
        {
            assert!(Rule::read(refused).unwrap().owned_by(&tenant).is_err(), "{refused}");
        }
    }
}
