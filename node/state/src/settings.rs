//! What operators set for the whole cluster: users, their groups, rules, bans, API keys and flows.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use auth::scram::{Shape, Shapes, Verifier};
use auth::{Banned, Network, Role, Rules, SecretHash, SubscriptionTemplate, User};
use serde::{Deserialize, Serialize};

use super::cow::CowMap;
use super::flows::{Flow, Flows};
use super::holdings::Holding;
use super::limits::{API_KEYS_MAX, BANS_LIFTED_PER_TICK, BANS_MAX, RULES_MAX, USERS_MAX};
use super::user_groups::UserGroups;

/// How long a ban lasts, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ban {
    pub reason: Box<str>,
    /// By the replicated clock, milliseconds; `None`: until it is lifted.
    pub until_ms: Option<u64>,
}

/// An API key. An expired one stays until it is removed: without any key, the API is open to programs on this
/// machine, and an expiry must not open it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiKey {
    pub role: Role,
    pub hash: SecretHash,
    /// By the replicated clock, milliseconds; `None`: until it is removed.
    pub until_ms: Option<u64>,
}

impl ApiKey {
    pub fn is_over(&self, clock_ms: u64) -> bool {
        self.until_ms.is_some_and(|until_ms| until_ms <= clock_ms)
    }
}

/// One change of the settings. New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Adds or replaces a user.
    SetUser {
        name: Arc<str>,
        user: User,
    },
    RemoveUser {
        name: Arc<str>,
    },
    /// Replaces all rules; with `expected`, only if that is their revision.
    SetRules {
        rules: Rules,
        expected: Option<u64>,
    },
    /// `for_ms`: `None`: until it is lifted.
    Ban {
        banned: Banned,
        reason: Box<str>,
        for_ms: Option<u64>,
    },
    LiftBan {
        banned: Banned,
    },
    /// Since [`API_KEYS_LEVEL`](super::API_KEYS_LEVEL). `for_ms`: `None`: until it is removed.
    AddApiKey {
        name: Arc<str>,
        role: Role,
        hash: SecretHash,
        for_ms: Option<u64>,
    },
    RemoveApiKey {
        name: Arc<str>,
    },
    /// Since [`VERIFIERS_LEVEL`](super::VERIFIERS_LEVEL). Replaces the user's verifier by another one of the
    /// same password; the user's clients stay connected. Changes nothing if the user has another password
    /// than `user` by now.
    RenewVerifier {
        name: Arc<str>,
        user: User,
    },
    /// Since [`FLOWS_LEVEL`](super::FLOWS_LEVEL). Adds or replaces a flow. `text`: its definition, which the state
    /// does not read. With `expected`, only if that is its revision; 0: only if there is none of this name.
    SetFlow {
        name: Arc<str>,
        text: Arc<str>,
        expected: Option<u64>,
    },
    RemoveFlow {
        name: Arc<str>,
    },
    /// Since [`PRESUBSCRIPTION_LEVEL`](super::PRESUBSCRIPTION_LEVEL). Adds a group of users, or replaces its
    /// subscriptions.
    SetGroup {
        name: Arc<str>,
        subscriptions: Arc<[SubscriptionTemplate]>,
    },
    RemoveGroup {
        name: Arc<str>,
    },
    /// Users join and leave a group.
    SetMembers {
        group: Arc<str>,
        add: Vec<Arc<str>>,
        remove: Vec<Arc<str>>,
    },
}

/// Why a [`Change`] changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unchanged {
    #[error("there is none")]
    NotFound,
    /// The rules or the flow have another revision than expected.
    #[error("somebody else has changed this meanwhile; read it again")]
    Conflict,
    #[error("there are as many as there can be")]
    Full,
    #[error("there is one of this name already")]
    Exists,
}

/// Users, their groups, rules, bans, keys and flows.
#[derive(Clone, Debug, Default)]
pub(super) struct Settings {
    users: CowMap<User>,
    /// Of the users' verifiers.
    shapes: Shapes,
    rules: Rules,
    /// Of the rules: how often they have been replaced.
    revision: u64,
    bans: CowMap<Ban>,
    /// Bans that older releases stored under a name that is not in its canonical form: (canonical key, stored
    /// key).
    other_forms: BTreeSet<(Arc<str>, Arc<str>)>,
    /// When temporary bans end.
    ends: BTreeSet<(u64, Arc<str>)>,
    /// Prefix lengths of banned networks, with the number of bans that have each.
    prefixes: Vec<(Prefix, usize)>,
    api_keys: CowMap<ApiKey>,
    flows: Flows,
    groups: UserGroups,
}

type Prefix = (bool, u8);

fn shape(user: &User) -> Option<Shape> {
    user.scram.as_ref()?.parse().ok().as_ref().map(Verifier::shape)
}

fn prefix(network: &Network) -> Prefix {
    (network.is_ipv4(), network.prefix_bits())
}

/// The key of a ban.
fn key(banned: &Banned) -> String {
    banned.to_string()
}

/// The reverse of [`key`].
fn banned(key: &str) -> Option<Banned> {
    Banned::try_from(key.to_owned()).ok()
}

impl Settings {
    /// See [`State::holdings`](super::State::holdings).
    pub(super) fn holdings(&self) -> impl Iterator<Item = Holding> {
        // No `..`: a new field does not compile until it is counted here, or explained.
        let Self {
            users,
            groups,
            rules,
            bans,
            api_keys,
            flows,
            // Derived from these.
            shapes: _,
            revision: _,
            other_forms: _,
            ends: _,
            prefixes: _,
        } = self;
        [
            Holding::new(users.len(), "user"),
            Holding::new(groups.all().len(), "group"),
            Holding::new(rules.0.len(), "rule"),
            Holding::new(bans.len(), "ban"),
            Holding::new(api_keys.len(), "API key"),
            Holding::new(flows.all().len(), "flow"),
        ]
        .into_iter()
    }

    /// Makes a change; returns whether anything is different now.
    pub(super) fn change(&mut self, change: &Change, clock_ms: u64) -> Result<bool, Unchanged> {
        match change {
            Change::SetUser { name, user } => match self.users.get(name) {
                Some(before) if before == user => return Ok(false),
                None if self.users.len() >= USERS_MAX => return Err(Unchanged::Full),
                _ => self.set_user(Arc::clone(name), user.clone()),
            },
            Change::RemoveUser { name } => {
                let removed = self.users.remove(name).ok_or(Unchanged::NotFound)?;
                shape(&removed).into_iter().for_each(|shape| self.shapes.remove(shape));
            }
            Change::RenewVerifier { name, user } => {
                let before = self.users.get(name).ok_or(Unchanged::NotFound)?;
                if before.password != user.password || before == user {
                    return Ok(false);
                }
                self.set_user(Arc::clone(name), user.clone());
            }
            Change::SetRules { rules, expected } => {
                if expected.is_some_and(|expected| expected != self.revision) {
                    return Err(Unchanged::Conflict);
                }
                if rules.0.len() > RULES_MAX {
                    return Err(Unchanged::Full);
                }
                self.set_rules(rules.clone(), self.revision + 1);
            }
            Change::Ban { banned, reason, for_ms } => {
                if self.bans.len() >= BANS_MAX && self.bans.get(&key(banned)).is_none() {
                    return Err(Unchanged::Full);
                }
                let until_ms = for_ms.map(|for_ms| clock_ms.saturating_add(for_ms));
                self.ban(banned, Ban { reason: reason.clone(), until_ms });
            }
            Change::LiftBan { banned } => {
                if !self.lift(&key(banned)) {
                    return Err(Unchanged::NotFound);
                }
            }
            Change::AddApiKey { name, .. } if self.api_keys.get(name).is_some() => {
                return Err(Unchanged::Exists);
            }
            Change::AddApiKey { .. } if self.api_keys.len() >= API_KEYS_MAX => return Err(Unchanged::Full),
            Change::AddApiKey { name, role, hash, for_ms } => {
                let until_ms = for_ms.map(|for_ms| clock_ms.saturating_add(for_ms));
                self.set_api_key(Arc::clone(name), ApiKey { role: *role, hash: hash.clone(), until_ms });
            }
            Change::RemoveApiKey { name } => {
                self.api_keys.remove(name).ok_or(Unchanged::NotFound)?;
            }
            Change::SetFlow { name, text, expected } => return self.flows.set(name, text, *expected),
            Change::RemoveFlow { name } => self.flows.remove(name)?,
            Change::SetGroup { .. } | Change::RemoveGroup { .. } | Change::SetMembers { .. } => {
                return self.groups.change(change);
            }
        }
        Ok(true)
    }

    pub(super) fn set_user(&mut self, name: Arc<str>, user: User) {
        shape(&user).into_iter().for_each(|shape| self.shapes.add(shape));
        let before = self.users.insert(name, user);
        before.as_ref().and_then(shape).into_iter().for_each(|shape| self.shapes.remove(shape));
    }

    pub(super) fn set_rules(&mut self, rules: Rules, revision: u64) {
        (self.rules, self.revision) = (rules, revision);
    }

    pub(super) fn ban(&mut self, banned: &Banned, ban: Ban) {
        let key: Arc<str> = key(banned).into();
        self.lift(&key);
        if let Some(until_ms) = ban.until_ms {
            self.ends.insert((until_ms, Arc::clone(&key)));
        }
        let canonical = self::key(&banned.canonical());
        if canonical != *key {
            self.other_forms.insert((canonical.into(), Arc::clone(&key)));
        }
        if let Banned::Network(network) = banned {
            let prefix = prefix(network);
            match self.prefixes.iter_mut().find(|(known, _)| *known == prefix) {
                Some((_, count)) => *count += 1,
                None => self.prefixes.push((prefix, 1)),
            }
        }
        self.bans.insert(key, ban);
    }

    fn lift(&mut self, key: &str) -> bool {
        let Some(ban) = self.bans.remove(key) else { return false };
        if let Some(until_ms) = ban.until_ms {
            self.ends.remove(&(until_ms, key.into()));
        }
        let banned = banned(key);
        if let Some(banned) = &banned {
            self.other_forms.remove(&(self::key(&banned.canonical()).into(), key.into()));
        }
        if let Some(Banned::Network(network)) = banned {
            let prefix = prefix(&network);
            self.prefixes.iter_mut().filter(|(known, _)| *known == prefix).for_each(|(_, count)| *count -= 1);
            self.prefixes.retain(|(_, count)| *count > 0);
        }
        true
    }

    /// Removes expired bans, a bounded number of them. The others have no effect any more.
    pub(super) fn expire(&mut self, clock_ms: u64) {
        for _ in 0..BANS_LIFTED_PER_TICK {
            match self.ends.first() {
                Some((until_ms, key)) if *until_ms <= clock_ms => {
                    let key = Arc::clone(key);
                    self.lift(&key);
                }
                _ => return,
            }
        }
    }

    pub(super) fn set_api_key(&mut self, name: Arc<str>, key: ApiKey) {
        self.api_keys.insert(name, key);
    }

    pub(super) fn api_keys(&self) -> &CowMap<ApiKey> {
        &self.api_keys
    }

    pub(super) fn flows(&self) -> &Flows {
        &self.flows
    }

    pub(super) fn groups(&self) -> &UserGroups {
        &self.groups
    }

    pub(super) fn groups_mut(&mut self) -> &mut UserGroups {
        &mut self.groups
    }

    pub(super) fn restore_flows(&mut self, revision: u64) {
        self.flows.restore_revision(revision);
    }

    pub(super) fn restore_flow(&mut self, name: Arc<str>, flow: Flow) {
        self.flows.put(name, flow);
    }

    pub(super) fn users(&self) -> &CowMap<User> {
        &self.users
    }

    pub(super) fn shapes(&self) -> &Shapes {
        &self.shapes
    }

    pub(super) fn rules(&self) -> (&Rules, u64) {
        (&self.rules, self.revision)
    }

    /// Includes expired bans that are not removed yet.
    pub(super) fn ban_count(&self) -> usize {
        self.bans.len()
    }

    /// Up to `limit` bans that follow `after`.
    pub(super) fn ban_page(&self, after: Option<&Banned>, limit: usize) -> Vec<(Banned, Ban)> {
        let after = after.map(key);
        let page = self.bans.page(after.as_deref(), limit).into_iter();
        page.filter_map(|(key, ban)| Some((banned(key)?, ban.clone()))).collect()
    }

    fn is_in_force(&self, banned: &Banned, clock_ms: u64) -> bool {
        self.is_key_in_force(&key(banned), clock_ms)
    }

    fn is_key_in_force(&self, key: &str, clock_ms: u64) -> bool {
        self.bans.get(key).is_some_and(|ban| ban.until_ms.is_none_or(|until_ms| until_ms > clock_ms))
    }

    /// Whether the address is in a banned network.
    pub(super) fn is_address_banned(&self, address: IpAddr, clock_ms: u64) -> bool {
        let address = address.to_canonical();
        let lengths = self.prefixes.iter().filter(|((is_ipv4, _), _)| *is_ipv4 == address.is_ipv4());
        let mut networks = lengths.filter_map(|((_, length), _)| Network::of(address, *length));
        networks.any(|network| self.is_in_force(&Banned::Network(network), clock_ms))
    }

    /// Whether a name is banned, in whatever Unicode form it is written.
    fn is_name_banned(&self, kind: fn(Arc<str>) -> Banned, name: &str, clock_ms: u64) -> bool {
        let banned = kind(name.into());
        if self.is_in_force(&banned, clock_ms) {
            return true;
        }
        if name.is_ascii() && self.other_forms.is_empty() {
            return false;
        }
        let canonical: Arc<str> = key(&banned.canonical()).into();
        let others = self.other_forms.range((Arc::clone(&canonical), "".into())..);
        let mut others = others.take_while(|(form, _)| *form == canonical);
        self.is_key_in_force(&canonical, clock_ms)
            || others.any(|(_, kept)| self.is_key_in_force(kept, clock_ms))
    }

    /// Whether the client id, the user or the address is banned.
    pub(super) fn is_banned(
        &self,
        client: &str,
        user: Option<&str>,
        address: Option<IpAddr>,
        clock_ms: u64,
    ) -> bool {
        self.bans.len() > 0
            && (self.is_name_banned(Banned::Client, client, clock_ms)
                || user.is_some_and(|user| self.is_name_banned(Banned::User, user, clock_ms))
                || address.is_some_and(|address| self.is_address_banned(address, clock_ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use auth::{Effect, PasswordHash};

    fn network(text: &str) -> Banned {
        Banned::parse("address", text).expect("a network")
    }

    fn ban(settings: &mut Settings, banned: Banned, for_ms: Option<u64>, clock_ms: u64) {
        let change = Change::Ban { banned, reason: "because".into(), for_ms };
        assert_eq!(settings.change(&change, clock_ms), Ok(true));
    }

    #[test]
    fn bans_end_when_they_expire_or_are_lifted() {
        let mut settings = Settings::default();
        let client = Banned::Client("a b".into());
        ban(&mut settings, client.clone(), Some(100), 1_000);
        ban(&mut settings, Banned::User("u".into()), None, 1_000);
        let is_banned = |settings: &Settings, clock_ms| settings.is_banned("a b", None, None, clock_ms);
        assert!(is_banned(&settings, 1_099));
        assert!(!is_banned(&settings, 1_100), "even before it is forgotten");
        assert!(!settings.is_banned("x", Some("a b"), None, 1_000));
        assert!(settings.is_banned("x", Some("u"), None, 1_000));
        ban(&mut settings, client.clone(), Some(1_000), 1_050);
        settings.expire(1_100);
        assert!(is_banned(&settings, 1_100), "the later ban counts");
        settings.expire(2_050);
        assert_eq!(settings.bans.len(), 1);
        let lift = Change::LiftBan { banned: Banned::User("u".into()) };
        assert_eq!(settings.change(&lift, 0), Ok(true));
        assert_eq!(settings.change(&lift, 0), Err(Unchanged::NotFound));
    }

    #[test]
    fn a_name_is_banned_in_any_form() {
        let mut settings = Settings::default();
        let (composed, apart) = ("Zo\u{eb}", "Zoe\u{308}");
        ban(&mut settings, Banned::User(composed.into()), None, 0);
        // As an older release stored it.
        ban(&mut settings, Banned::Client(apart.into()), None, 0);
        for (client, user, banned) in
            [("c", composed, true), ("c", apart, true), ("c", "Zoe", false), (apart, "u", true)]
        {
            assert_eq!(settings.is_banned(client, Some(user), None, 0), banned, "{client:?} {user:?}");
        }
    }

    #[test]
    fn an_address_is_banned_by_any_network_that_contains_it() {
        let mut settings = Settings::default();
        for text in ["10.1.0.0/16", "10.2.3.4", "2001:db8::/32"] {
            ban(&mut settings, network(text), None, 0);
        }
        let is_banned =
            |settings: &Settings, text: &str| settings.is_address_banned(text.parse().unwrap(), 5);
        for (address, banned) in [
            ("10.1.2.3", true),
            ("::ffff:10.1.2.3", true),
            ("10.2.3.4", true),
            ("10.2.3.5", false),
            ("2001:db8::1", true),
            ("2001:db9::1", false),
        ] {
            assert_eq!(is_banned(&settings, address), banned, "{address}");
        }
        settings.change(&Change::LiftBan { banned: network("10.1.0.0/16") }, 0).unwrap();
        assert!(!is_banned(&settings, "10.1.2.3") && is_banned(&settings, "10.2.3.4"));
        assert_eq!(settings.prefixes.len(), 2);
    }

    #[test]
    fn setting_a_user_to_the_same_value_changes_nothing() {
        let mut settings = Settings::default();
        let set = |scram: &str| {
            let user = User { scram: Some(scram.into()), ..User::default() };
            Change::SetUser { name: "ann".into(), user }
        };
        for (scram, changes) in [("a", true), ("a", false), ("b", true)] {
            assert_eq!(settings.change(&set(scram), 0), Ok(changes), "{scram}");
        }
    }

    #[test]
    fn a_verifier_is_renewed_while_the_password_is_the_same() {
        let user = |salt: u8, iterations: u32| User {
            password: Some(PasswordHash::derive(b"secret", &[salt; 16])),
            scram: Some(
                format!(
                    "SCRAM-SHA-256${iterations}:AAAA${keys}:{keys}",
                    keys = format!("{}=", "A".repeat(43))
                )
                .into(),
            ),
        };
        let mut settings = Settings::default();
        let renew = |user| Change::RenewVerifier { name: "ann".into(), user };
        assert_eq!(settings.change(&renew(user(1, 600_000)), 0), Err(Unchanged::NotFound));
        let set = Change::SetUser { name: "ann".into(), user: user(1, 4096) };
        assert_eq!(settings.change(&set, 0), Ok(true));
        let iterations = |settings: &Settings| settings.shapes().at(0).map(|shape| shape.iterations);
        assert_eq!(iterations(&settings), Some(4096));
        assert_eq!(settings.change(&renew(user(2, 600_000)), 0), Ok(false), "the password was replaced");
        assert_eq!(settings.change(&renew(user(1, 600_000)), 0), Ok(true));
        assert_eq!(settings.change(&renew(user(1, 600_000)), 0), Ok(false));
        assert_eq!(iterations(&settings), Some(600_000));
        assert_eq!(settings.change(&Change::RemoveUser { name: "ann".into() }, 0), Ok(true));
        assert_eq!(iterations(&settings), None);
    }

    #[test]
    fn a_key_is_added_once_and_stays_until_it_is_removed() {
        let mut settings = Settings::default();
        let hash = SecretHash::of(b"secret");
        let add = |for_ms| Change::AddApiKey {
            name: "k".into(),
            role: Role::Viewer,
            hash: SecretHash::of(b"secret"),
            for_ms,
        };
        assert_eq!(settings.change(&add(Some(100)), 1_000), Ok(true));
        assert_eq!(settings.change(&add(None), 1_000), Err(Unchanged::Exists), "its secret is in use");
        let key = settings.api_keys().get("k").expect("there").clone();
        assert!(key.hash.is(&hash) && !key.is_over(1_099) && key.is_over(1_100));
        settings.expire(5_000);
        assert_eq!(settings.api_keys().len(), 1, "or else the API would open by itself");
        let remove = Change::RemoveApiKey { name: "k".into() };
        assert_eq!(settings.change(&remove, 0), Ok(true));
        assert_eq!(settings.change(&remove, 0), Err(Unchanged::NotFound));
    }

    #[test]
    fn rules_are_replaced_only_at_the_expected_revision() {
        let mut settings = Settings::default();
        let rules = Rules(Arc::new(["allow any #".parse().unwrap()]));
        let set = |expected| Change::SetRules { rules: rules.clone(), expected };
        assert_eq!(settings.change(&set(Some(1)), 0), Err(Unchanged::Conflict));
        assert_eq!(settings.change(&set(Some(0)), 0), Ok(true));
        assert_eq!(settings.change(&set(Some(0)), 0), Err(Unchanged::Conflict));
        assert_eq!(settings.change(&set(None), 0), Ok(true));
        let (rules, revision) = settings.rules();
        assert_eq!((rules.0[0].effect, revision), (Effect::Allow, 2));
    }
}
