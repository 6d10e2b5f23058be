//! Collects translated ACL entries and turns them into a closed list of rules.

use auth::{Actions, Effect, Network, Rule, RuleError, TopicPattern};
use mqtt::QoS;

use crate::pattern::{self, EVERYTHING};
use crate::{Location, Notes};

/// Most rules that a cluster stores.
const RULES_MAX: usize = 10_000;
/// Our own topics, which carry other clients' data. The original had none, so its wildcards do not grant them.
const OWN_TOPICS: [&str; 2] = ["$flows/#", "$presence/#"];

pub(crate) const PUBLISH: Actions = Actions::PUBLISH.and(Actions::RETAIN);

/// The conditions of a rule. In names, `*` stands for any text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Who {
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

    /// False only if no client can meet both.
    fn may_overlap(&self, other: &Self) -> bool {
        let differ = |a: &Option<String>, b: &Option<String>| {
            a.as_ref().zip(b.as_ref()).is_some_and(|(a, b)| a != b && !a.contains('*') && !b.contains('*'))
        };
        !(differ(&self.user, &other.user)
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
        let Who { user, client, network, anonymous, share } = &self.who;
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

/// Entries in the order in which they decide.
#[derive(Default)]
pub(crate) struct Acl {
    entries: Vec<(Location, Entry)>,
    /// `%c` means the user name.
    pub client_id_is_user: bool,
}

impl Acl {
    pub fn push(&mut self, at: &Location, mut entry: Entry) {
        if self.client_id_is_user && !entry.exact {
            entry.topics.iter_mut().for_each(|topic| *topic = topic.replace("%c", "%u"));
        }
        let denials = entry.multi_level_denials();
        self.entries.extend([entry].into_iter().chain(denials).map(|entry| (at.clone(), entry)));
    }

    /// The rules, with a last one that denies everything else. `at`: the file that they are from.
    pub fn finish(mut self, at: &Location, notes: &mut Notes) -> Vec<Rule> {
        self.entries.retain(|(at, entry)| is_valid(at, entry, notes));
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
        merged.iter().map(|entry| entry.rule().expect("invalid entries were removed")).collect()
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
