//! The first user makes the ACL deny by default. This reports the affected clients and offers the first rules.

use api::settings::{FirstUserImpact, RuleList, UserPage};
use mqtt::Tenant;

use crate::client::Api;
use crate::exit::Failure;
use crate::{out, rules};

const ALLOW_USERS: &str = "allow user * any #";
const ALLOW_ALL: &str = "allow any # $SYS/#";

pub struct FirstUser {
    impact: FirstUserImpact,
    has_rules: bool,
}

impl FirstUser {
    /// `None`: the cluster already has users.
    pub async fn check(api: &Api) -> Result<Option<Self>, Failure> {
        let page: UserPage = api.get("/api/v1/users?limit=1").await?;
        let Some(impact) = page.first_user else { return Ok(None) };
        let acl: RuleList = api.cluster_wide().await.get(rules::PATH).await?;
        Ok(Some(Self { impact, has_rules: !acl.rules.is_empty() }))
    }

    /// Whether the ACL would switch to denying by default on some node.
    pub fn may_restrict(&self) -> bool {
        self.impact.restricts || !self.impact.unanswered.is_empty()
    }

    fn affects_clients(&self) -> bool {
        self.impact.clients > 0 || !self.impact.unanswered.is_empty()
    }

    pub fn warn(&self, new_rules: &[String]) {
        let FirstUserImpact { clients, unanswered, .. } = &self.impact;
        if !self.may_restrict() {
            return;
        }
        let count = match unanswered.as_slice() {
            [] => clients.to_string(),
            nodes => format!("at least {clients} (no count from {})", out::printable(&nodes.join(", "))),
        };
        out::say(&format!(
            "warning: adding the first user makes the ACL deny by default and rejects unknown usernames.\n\
             Connected clients affected: {count}. They keep their connections and their own\n\
             subscriptions, but can publish and subscribe only where an ACL rule allows it."
        ));
        if new_rules.is_empty() {
            out::say("To allow everything:\n  rookery rules add allow any '#' '$SYS/#'");
        }
    }

    /// Asks on the terminal which rules to add, and for confirmation if clients may be cut off.
    pub fn prompt(&self, tenant: Option<&Tenant>) -> Result<Vec<String>, Failure> {
        let mut rules = Vec::new();
        let mut offer = |question: &str, rule: &str| {
            let accepted = !self.has_rules && out::confirm(&format!("{question} ({rule})?"), false).is_ok();
            rules.extend(accepted.then(|| rule.to_owned()));
            accepted
        };
        let allow_users = rules::parse_options(&[ALLOW_USERS.to_owned()], tenant)?.concat();
        offer("add an ACL rule that gives users access to all topics", &allow_users);
        if self.affects_clients() && !offer("keep full access for all clients", ALLOW_ALL) {
            out::confirm(
                "clients without a matching ACL rule will lose access; add the user anyway?",
                false,
            )?;
        }
        Ok(rules)
    }
}
