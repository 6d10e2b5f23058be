//! Collects translated ACL entries and turns them into a closed list of rules.

use std::collections::{BTreeMap, BTreeSet};

use auth::{Actions, Effect, KnownNames, Network, Rule, RuleError, Rules, TopicPattern};
use mqtt::{QoS, tenant};

use crate::mount::{Unmounted, unmount};
use crate::pattern::{self, EVERYTHING};
use crate::{Location, Notes, User};

/// Most rules that a cluster stores.
const RULES_MAX: usize = 10_000;
/// Our own topics, which carry other clients' data. The original had none, so its wildcards do not grant them.
const OWN_TOPICS: [&str; 3] = ["$flows/#", "$presence/#", "$tenant/#"];

pub(crate) const PUBLISH: Actions = Actions::PUBLISH.and(Actions::RETAIN);

/// The conditions of a rule. In names, `*` stands for any text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Who {
    pub tenant: Option<String>,
    pub user: Option<String>,
    pub client: Option<String>,
    pub network: Option<Network>,
    pub anonymous: bool,
    pub share: Option<String>,
}

impl Who {
    pub fn user(name: &str) -> Self {
        Self { user: Some(name.to_owned()), ..Self::default() }
    }

    pub fn client(id: &str) -> Self {
        Self { client: Some(id.to_owned()), ..Self::default() }
    }

    pub fn anonymous() -> Self {
        Self { anonymous: true, ..Self::default() }
    }

    /// False only if no client is subject to both.
    fn may_overlap(&self, other: &Self) -> bool {
        let differ = |a: &Option<String>, b: &Option<String>| {
            a.as_ref().zip(b.as_ref()).is_some_and(|(a, b)| a != b && !a.contains('*') && !b.contains('*'))
        };
        !(self.tenant != other.tenant
            || differ(&self.user, &other.user)
            || differ(&self.client, &other.client)
            || self.anonymous && other.user.is_some()
            || other.anonymous && self.user.is_some())
    }
}

/// A rule with its topics as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub effect: Effect,
    pub who: Who,
    pub actions: Actions,
    /// Empty: any.
    pub qos: Vec<QoS>,
    pub exact: bool,
    pub topics: Vec<String>,
}

impl Entry {
    pub fn new(effect: Effect, who: Who, actions: Actions, topics: &[impl AsRef<str>]) -> Self {
        let topics = topics.iter().map(|topic| topic.as_ref().to_owned()).collect();
        Self { effect, who, actions, qos: Vec::new(), exact: false, topics }
    }

    pub fn connect(effect: Effect, who: Who) -> Self {
        Self::new(effect, who, Actions::CONNECT, &[""; 0])
    }

    pub fn rule(&self) -> Result<Rule, RuleError> {
        let pattern = |topic: &String| if self.exact { TopicPattern::exactly(topic) } else { topic.parse() };
        let topics = self.topics.iter().map(pattern).collect::<Result<_, _>>()?;
        let mut rule = Rule::new(self.effect, self.actions, topics).at_qos(&self.qos);
        let Who { tenant, user, client, network, anonymous, share } = &self.who;
        if let Some(tenant) = tenant {
            rule = rule.for_tenant(tenant);
        }
        if let Some(user) = user {
            rule = rule.for_user(user);
        }
        if let Some(client) = client {
            rule = rule.for_client(client);
        }
        if let Some(network) = network {
            rule = rule.for_network(*network);
        }
        if let Some(group) = share {
            rule = rule.for_share(group);
        }
        Ok(if *anonymous { rule.for_anonymous() } else { rule })
    }

    fn differs_only_in_topics(&self, other: &Self) -> bool {
        (self.effect, &self.who, self.actions, &self.qos, self.exact)
            == (other.effect, &other.who, other.actions, &other.qos, other.exact)
    }

    /// The original substitutes a name with `/` as several levels, and our placeholders match one. These entries
    /// deny such clients everything from the placeholder on.
    fn multi_level_denials(&self) -> Vec<Self> {
        let mut denials = Vec::new();
        if self.effect == Effect::Allow || self.exact {
            return denials;
        }
        for (is_user, forms) in [(false, ["%c", "${clientid}"]), (true, ["%u", "${username}"])] {
            let is_cut = |level: &str| forms.iter().any(|form| level.contains(form));
            let topics: Vec<_> = self.topics.iter().filter_map(|t| pattern::truncate(t, is_cut)).collect();
            let mut who = self.who.clone();
            let name = if is_user { &mut who.user } else { &mut who.client };
            if name.as_deref().is_none_or(|name| name == "*") {
                *name = Some("*/*".to_owned());
            }
            let may_have_levels = name.as_deref().is_some_and(|name| name.contains(['/', '*']));
            if may_have_levels && !topics.is_empty() && !(is_user && who.anonymous) {
                denials.push(Self { who, topics, ..self.clone() });
            }
        }
        denials
    }

    /// Whether this deny entry refuses a filter that `allow` covers, although it denies only a part of that filter.
    fn narrows(&self, allow: &Self) -> bool {
        let subscribes = |entry: &Self| entry.actions.has(Actions::SUBSCRIBE) && !entry.exact;
        // No filter is wider than `$NAME/#` and still matches its topics.
        let is_widest = |topic: &str| topic.starts_with('$') && topic.split('/').nth(1) == Some("#");
        (self.effect, allow.effect) == (Effect::Deny, Effect::Allow)
            && subscribes(self)
            && subscribes(allow)
            && self.who.may_overlap(&allow.who)
            && self.who.share.is_none()
            && self.topics.iter().filter(|denied| !is_widest(denied)).any(|denied| {
                let is_part =
                    |t: &String| pattern::intersect(t, denied, Effect::Deny).is_some_and(|both| both != *t);
                allow.topics.iter().any(is_part)
            })
    }
}

/// The clients that entries are for, and how the original sees their requests.
#[derive(Clone, Default)]
pub(crate) struct Scope {
    pub tenant: Option<String>,
    /// The original prepends this to a topic before it consults the ACL.
    pub mount_point: Option<String>,
    /// `%c` means the user name.
    pub client_id_is_user: bool,
}

/// Entries in the order in which they decide.
#[derive(Default)]
pub(crate) struct Acl {
    entries: Vec<(Location, Entry)>,
    scope: Scope,
    /// Lines that match no topic below some mount point.
    outside: BTreeSet<Location>,
    /// Lines whose effect below some mount point was approximated.
    undecidable: BTreeSet<Location>,
}

impl Acl {
    /// Adds the entries of one scope. A rule for everybody also applies inside tenants, so a tenant's entries end with
    /// its defaults.
    pub fn within(&mut self, at: &Location, scope: Scope, add: impl FnOnce(&mut Self)) {
        self.scope = scope;
        add(self);
        if let Some(tenant) = std::mem::take(&mut self.scope).tenant {
            let who = Who { tenant: Some(tenant), ..Who::default() };
            let connect = Entry::connect(Effect::Allow, who.clone());
            let last = Entry::new(Effect::Deny, who, Actions::ANY, &EVERYTHING);
            self.entries.extend([connect, last].map(|entry| (at.clone(), entry)));
        }
    }

    pub fn push(&mut self, at: &Location, mut entry: Entry) {
        if self.scope.client_id_is_user && !entry.exact {
            entry.topics.iter_mut().for_each(|topic| *topic = topic.replace("%c", "%u"));
        }
        entry.who.tenant.clone_from(&self.scope.tenant);
        let denials = entry.multi_level_denials();
        for entry in [entry].into_iter().chain(denials) {
            match self.scope.mount_point.clone().filter(|_| !entry.topics.is_empty()) {
                Some(mount_point) => self.push_unmounted(at, &entry, &mount_point),
                None => self.entries.push((at.clone(), entry)),
            }
        }
    }

    fn push_unmounted(&mut self, at: &Location, entry: &Entry, mount_point: &str) {
        let is_denial = entry.effect == Effect::Deny;
        for topic in &entry.topics {
            let unmounted = if entry.who.share.is_some() && !is_denial {
                // mosquitto puts the mount point before `$share`, so these clients had no shared subscriptions.
                Unmounted::Outside
            } else if entry.exact {
                let local = topic.strip_prefix(mount_point).filter(|local| !local.is_empty());
                local.map_or(Unmounted::Outside, |local| {
                    Unmounted::Inside(entry.who.clone(), local.to_owned())
                })
            } else {
                unmount(mount_point, topic, &entry.who, entry.effect)
            };
            let (who, local) = match unmounted {
                Unmounted::Inside(who, local) => (who, local),
                Unmounted::Outside => {
                    self.outside.insert(at.clone());
                    continue;
                }
                Unmounted::Undecidable => {
                    self.undecidable.insert(at.clone());
                    if !is_denial {
                        continue;
                    }
                    (entry.who.clone(), "#".to_owned())
                }
            };
            // Below a mount point `$` is an ordinary character. Here it leads to the tenant's `$SYS`, so only denials
            // extend to it.
            let topics =
                if is_denial && !entry.exact { pattern::including_dollar(&local) } else { vec![local] };
            self.entries.push((at.clone(), Entry { who, topics, ..entry.clone() }));
        }
    }

    pub fn has_user_conditions(&self) -> bool {
        self.entries.iter().any(|(_, entry)| entry.who.user.is_some())
    }

    fn note_unmounted(&self, notes: &mut Notes) {
        let converted: BTreeSet<&Location> = self.entries.iter().map(|(at, _)| at).collect();
        for at in self.outside.iter().filter(|at| !converted.contains(at)) {
            notes.skipped(at, "matches no topic below a mount_point, and mosquitto checks the mounted topic");
        }
        for at in &self.undecidable {
            let what = "a placeholder overlaps a mount_point, so in that tenant an allow rule grants nothing and a deny \
                        rule denies everything: write the rule by hand";
            notes.stricter(at, what);
        }
    }

    /// The rules, with a last one that denies everything else. `at`: the file that they are from.
    pub fn finish(mut self, at: &Location, users: &BTreeMap<String, User>, notes: &mut Notes) -> Vec<Rule> {
        self.note_unmounted(notes);
        self.entries.sort_by_key(|(_, entry)| entry.who.tenant.is_none());
        self.entries
            .retain(|(at, entry)| is_valid(at, entry, notes) && is_spelled_alike(at, entry, users, notes));
        let mut merged: Vec<Entry> = Vec::new();
        let grants_dollar = |entry: &Entry| {
            entry.effect == Effect::Allow
                && entry.topics.iter().any(|t| t.starts_with("$#") || t.starts_with("$+"))
        };
        let guard = self.entries.iter().any(|(_, entry)| grants_dollar(entry));
        let guard = guard.then(|| Entry::new(Effect::Deny, Who::default(), Actions::ANY, &OWN_TOPICS));
        let last = Entry::new(Effect::Deny, Who::default(), Actions::ANY, &EVERYTHING);
        for entry in guard.iter().chain(self.entries.iter().map(|(_, entry)| entry)).chain([&last]) {
            match merged.last_mut().filter(|previous| previous.differs_only_in_topics(entry)) {
                Some(previous) => {
                    for topic in &entry.topics {
                        if !previous.topics.contains(topic) {
                            previous.topics.push(topic.clone());
                        }
                    }
                }
                None => merged.push(entry.clone()),
            }
        }
        if merged.len() > RULES_MAX {
            let what = format!(
                "this produces {} rules, but the maximum is {RULES_MAX}: replace per-user ACLs \
                 with rules with %u or %c, or return each client's ACL from its authentication",
                merged.len()
            );
            notes.error(at, what);
            return Vec::new();
        }
        self.note_narrowed_subscriptions(notes);
        let rules = merged.iter().map(|entry| entry.rule().expect("invalid entries were removed")).collect();
        acceptable(&Rules(rules), users, |_, what| notes.note(at, what))
    }

    fn note_narrowed_subscriptions(&self, notes: &mut Notes) {
        let denials = self.entries.iter().enumerate().filter(|(_, (_, entry))| entry.effect == Effect::Deny);
        for (index, (at, deny)) in denials {
            if self.entries[index..].iter().take(RULES_MAX).any(|(_, allow)| deny.narrows(allow)) {
                let what = "a subscription that overlaps this deny rule is refused entirely: have clients \
                 subscribe to filters that avoid it";
                notes.stricter(at, what);
            }
        }
    }
}

/// The same decisions as rules that a node accepts. An unreachable deny rule is left out. Another that the node would
/// refuse becomes `unchecked`, because devices may depend on it, and is reported with its position.
pub(crate) fn acceptable(
    rules: &Rules,
    users: &BTreeMap<String, User>,
    mut report: impl FnMut(usize, String),
) -> Vec<Rule> {
    let tenants: BTreeMap<&str, &str> =
        users.keys().filter_map(|name| tenant::split_name(name)).map(|(of, user)| (user, of)).collect();
    let known = KnownNames {
        // The node gets the rules before the users, so it cannot tell that an odd name is real.
        has_user: &|_| false,
        tenant_of_user: &|user| {
            tenants.get(user).filter(|_| !users.contains_key(user)).map(|&of| of.to_owned())
        },
        binds_client_ids: false,
        ..KnownNames::ANYTHING
    };
    let mut accepted: Vec<Option<Rule>> = rules.0.iter().cloned().map(Some).collect();
    for refusal in rules.refusals(&Rules::default(), known, Rule::to_string) {
        let rule = &mut accepted[refusal.position];
        *rule = rule.take().filter(|_| !refusal.is_unreachable).map(Rule::unchecked);
        if let Some(rule) = rule {
            let shown = auth::lint::abridged(&rule.to_string());
            report(refusal.position, format!("`{shown}` keeps its behavior, but {}", refusal.mistake));
        }
    }
    accepted.into_iter().flatten().collect()
}

/// Whether the entry makes a rule that the API accepts.
fn is_valid(at: &Location, entry: &Entry, notes: &mut Notes) -> bool {
    let Err(error) = entry.rule().and_then(|rule| Rule::read(&rule.to_string())) else { return true };
    match entry.effect {
        Effect::Allow => notes.skipped(at, format!("{error}; write a rule for it by hand")),
        Effect::Deny => {
            notes.error(at, format!("a deny rule cannot be imported: {error}; correct or remove it"))
        }
    }
    false
}

/// False for an allow rule that would reach a user only because names are normalized here. The original compares bytes.
fn is_spelled_alike(at: &Location, entry: &Entry, users: &BTreeMap<String, User>, notes: &mut Notes) -> bool {
    let Some(name) = entry.who.user.as_ref().filter(|_| entry.effect == Effect::Allow) else { return true };
    let prefix =
        entry.who.tenant.as_ref().map(|name| format!("{}{name}/", tenant::PREFIX)).unwrap_or_default();
    let user = auth::prepare(name).ok().and_then(|local| users.get(&(prefix + local.as_str())));
    let Some(User { spelling, .. }) = user.filter(|user| user.spelling != *name) else { return true };
    notes.skipped(
        at,
        format!("{name:?} did not match the user {spelling:?}, but would here: spell them alike"),
    );
    false
}

/// Whether a literal name can be the condition of a rule, in which `*` stands for any text.
pub(crate) fn accepts_name(name: &str, effect: Effect, at: &Location, notes: &mut Notes) -> bool {
    if !name.contains('*') {
        return true;
    }
    let why = format!("the '*' in {name:?} would be a wildcard in an ACL rule");
    match effect {
        Effect::Allow => notes.skipped(at, format!("{why}, so it is granted nothing: rename it")),
        Effect::Deny => {
            notes.stricter(at, format!("{why}, so the deny rule applies to more clients: rename it"))
        }
    }
    effect == Effect::Deny
}

/// The pattern for a topic with levels that are plain text in the original, but placeholders in a rule.
pub(crate) fn without_false_placeholders(
    topic: &str,
    is_false: impl Fn(&str) -> bool,
    effect: Effect,
    at: &Location,
    notes: &mut Notes,
) -> Option<String> {
    if !topic.split('/').any(&is_false) {
        return Some(topic.to_owned());
    }
    let why = format!("{topic:?} contains literal text that would be a placeholder in a rule");
    if effect == Effect::Allow {
        notes.skipped(at, format!("{why}: add a rule by hand if a placeholder is meant"));
        return None;
    }
    let widened = pattern::widen(topic, is_false);
    notes.stricter(at, format!("{why}, so {widened:?} is denied: edit the rule if that is too wide"));
    Some(widened)
}
