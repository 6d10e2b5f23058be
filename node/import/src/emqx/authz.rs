//! An authorization rule of EMQX, whatever its syntax, and its translation.

use auth::{Actions, Effect};
use mqtt::QoS;

use crate::acl::{Acl, Entry, Who, accepts_name, without_false_placeholders};
use crate::pattern::{EVERYTHING, including_dollar, truncate};
use crate::{Location, Notes};

/// Most rules that the conditions of one rule expand to.
const ALTERNATIVES_MAX: usize = 1_000;

#[derive(Clone)]
pub(super) enum Name {
    Literal(String),
    Regex(String),
}

#[derive(Clone)]
pub(super) enum Condition {
    User(Name),
    Client(Name),
    Address(String),
    /// Empty: everybody.
    And(Vec<Condition>),
    Or(Vec<Condition>),
    /// The name of a condition that rules do not have, such as `zone`.
    Unsupported(String),
}

pub(super) struct AuthzRule {
    pub at: Location,
    pub effect: Effect,
    pub condition: Condition,
    pub action: Action,
    /// `eq FILTER` matches only that filter. `None`: all, including `$` topics.
    pub topics: Option<Vec<String>>,
}

pub(super) struct Action {
    publish: bool,
    subscribe: bool,
    /// `None`: any.
    pub qos: Option<Vec<QoS>>,
    /// `None`: with and without RETAIN.
    retain: Option<bool>,
}

impl Action {
    pub fn named(name: &str) -> Option<Self> {
        let (publish, subscribe) = match name {
            "publish" | "pub" => (true, false),
            "subscribe" | "sub" => (false, true),
            "all" | "pubsub" => (true, true),
            _ => return None,
        };
        Some(Self { publish, subscribe, qos: None, retain: None })
    }

    pub fn add_qos(&mut self, level: &str) -> Option<()> {
        self.qos.get_or_insert_default().push(QoS::from_u8(level.trim().parse().ok()?)?);
        Some(())
    }

    pub fn set_retain(&mut self, value: &str) -> Option<()> {
        self.retain = match value {
            "all" => None,
            "true" | "1" => Some(true),
            "false" | "0" => Some(false),
            _ => return None,
        };
        Some(())
    }

    /// Our `retain` rules decide about retained messages as EMQX does, and our `publish` rules about the others.
    fn actions(&self) -> Option<Actions> {
        let actions = [
            (self.publish && self.retain != Some(true), Actions::PUBLISH),
            (self.publish && self.retain != Some(false), Actions::RETAIN),
            (self.subscribe, Actions::SUBSCRIBE),
            (self.subscribe && self.publish && self.retain.is_none(), Actions::CONSUME),
        ];
        actions.into_iter().filter(|(applies, _)| *applies).map(|(_, action)| action).reduce(Actions::and)
    }
}

pub(super) fn effect(permission: &str) -> Option<Effect> {
    match permission {
        "allow" => Some(Effect::Allow),
        "deny" => Some(Effect::Deny),
        _ => None,
    }
}

impl AuthzRule {
    pub fn translate(&self, acl: &mut Acl, notes: &mut Notes) {
        let Self { at, effect, action, .. } = self;
        let is_void =
            action.qos.as_ref().is_some_and(Vec::is_empty) || self.topics.as_ref().is_some_and(Vec::is_empty);
        let Some(actions) = action.actions().filter(|_| !is_void) else {
            return notes.skipped(at, "an empty list of topics or QoS levels matches nothing");
        };
        if action.publish && action.retain == Some(*effect == Effect::Allow) {
            let what = "a retained message needs publish as well as retain here, so a client cannot be limited to \
                        retained messages: allow it both";
            notes.stricter(at, what);
        }
        let (mut exact, mut patterns) = (Vec::new(), Vec::new());
        if self.topics.is_none() {
            patterns.extend(EVERYTHING.map(str::to_owned));
        }
        for topic in self.topics.iter().flatten() {
            match topic.strip_prefix("eq ") {
                Some(filter) => exact.push(filter.to_owned()),
                None => patterns.extend(self.patterns(topic, notes)),
            }
        }
        let qos = action.qos.clone().filter(|qos| (0..3).any(|level| qos.iter().all(|q| *q as u8 != level)));
        for who in self.alternatives(&self.condition, notes) {
            for (exact, topics) in [(false, &patterns), (true, &exact)] {
                // One entry each, so that an invalid topic does not take the others with it.
                for topic in topics {
                    let entry = Entry::new(*effect, who.clone(), actions, &[topic]);
                    acl.push(at, Entry { exact, qos: qos.clone().unwrap_or_default(), ..entry });
                }
            }
        }
    }

    /// A leading wildcard matches `$` topics only before EMQX 5.8.2. The files do not tell the version, so it denies
    /// them and never grants them.
    fn patterns(&self, topic: &str, notes: &mut Notes) -> Vec<String> {
        let Self { at, effect, .. } = self;
        if topic.starts_with("$#") || topic.starts_with("$+") || topic.starts_with("$share/") {
            notes.skipped(
                at,
                format!("{topic:?} matches nothing in EMQX, which ignores the group of a subscription"),
            );
            return Vec::new();
        }
        let mut topic = topic.replace("${cert_common_name}", "${cert.cn}").replace("${cn}", "${cert.cn}");
        let is_unknown = |level: &str| {
            let known = ["${clientid}", "${username}", "${cert.cn}"];
            known.iter().fold(level.to_owned(), |rest, known| rest.replace(known, "")).contains("${")
        };
        if let Some(widened) = truncate(&topic, is_unknown) {
            let why = format!("{topic:?} has an unsupported placeholder");
            if *effect == Effect::Allow {
                notes.skipped(at, format!("{why}: write a rule for each value, or use ${{group}}"));
                return Vec::new();
            }
            notes.stricter(at, format!("{why}, so {widened:?} is denied: edit the rule if that is too wide"));
            topic = widened;
        }
        let is_text = |level: &str| level.contains("%c") || level.contains("%u");
        let Some(topic) = without_false_placeholders(&topic, is_text, *effect, at, notes) else {
            return Vec::new();
        };
        if topic.starts_with(['#', '+']) {
            let what = "whether a leading wildcard and {allow, all} match $ topics depends on EMQX's version, so here \
                        they match them only in deny rules: add rules for the $ topics that clients need";
            notes.note(&Location { line: None, ..at.clone() }, what);
        }
        if *effect == Effect::Deny { including_dollar(&topic) } else { vec![topic] }
    }

    /// The condition in disjunctive normal form: narrower than the original for an allow rule, wider for a deny rule.
    fn alternatives(&self, condition: &Condition, notes: &mut Notes) -> Vec<Who> {
        match condition {
            Condition::User(name) => self.name(name, notes).iter().map(|glob| Who::user(glob)).collect(),
            Condition::Client(name) => self.name(name, notes).iter().map(|glob| Who::client(glob)).collect(),
            Condition::Address(text) => match text.parse() {
                Ok(network) => vec![Who { network: Some(network), ..Who::default() }],
                Err(_) => self.approximate(&format!("the address {text:?}"), Who::default(), notes),
            },
            Condition::Unsupported(name) => {
                self.approximate(&format!("the condition {name}"), Who::default(), notes)
            }
            Condition::Or(any) => {
                if any.is_empty() {
                    notes.skipped(&self.at, "an empty list of conditions matches no client");
                }
                any.iter().flat_map(|condition| self.alternatives(condition, notes)).collect()
            }
            Condition::And(all) => {
                let mut product = vec![Who::default()];
                for condition in all {
                    let factor = self.alternatives(condition, notes);
                    if product.len() * factor.len() > ALTERNATIVES_MAX {
                        return self.approximate(
                            "a condition with this many alternatives",
                            Who::default(),
                            notes,
                        );
                    }
                    let pairs = product.iter().flat_map(|one| factor.iter().map(move |other| (one, other)));
                    product = pairs.flat_map(|(one, other)| self.both(one, other, notes)).collect();
                }
                product
            }
        }
    }

    fn both(&self, one: &Who, other: &Who, notes: &mut Notes) -> Vec<Who> {
        fn differ<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
            one.zip(other).is_some_and(|(one, other)| one != other)
        }
        let who = Who {
            user: one.user.clone().or_else(|| other.user.clone()),
            client: one.client.clone().or_else(|| other.client.clone()),
            network: one.network.or(other.network),
            ..Who::default()
        };
        if differ(one.user.as_ref(), other.user.as_ref())
            || differ(one.client.as_ref(), other.client.as_ref())
            || differ(one.network, other.network)
        {
            return self.approximate("a second condition of the same kind", who, notes);
        }
        vec![who]
    }

    /// The globs for a name.
    fn name(&self, name: &Name, notes: &mut Notes) -> Vec<String> {
        match name {
            Name::Literal(name) => {
                accepts_name(name, self.effect, &self.at, notes).then(|| name.clone()).into_iter().collect()
            }
            Name::Regex(regex) => glob_of(regex).map_or_else(
                || self.approximate(&format!("the regular expression {regex:?}"), "*".to_owned(), notes),
                |glob| vec![glob],
            ),
        }
    }

    /// What replaces a condition that cannot be expressed: nothing in an allow rule, `wider` in a deny rule.
    fn approximate<T>(&self, what: &str, wider: T, notes: &mut Notes) -> Vec<T> {
        let why = format!("{what} cannot be expressed");
        if self.effect == Effect::Allow {
            notes.skipped(
                &self.at,
                format!("{why}, so it grants nothing: write rules for its clients by hand"),
            );
            return Vec::new();
        }
        notes.stricter(
            &self.at,
            format!("{why}, so the deny rule applies without it: narrow the rule by hand"),
        );
        vec![wider]
    }
}

/// The glob for a regular expression that has only literals, anchors and `.*`.
fn glob_of(regex: &str) -> Option<String> {
    let (mut glob, rest) =
        regex.strip_prefix('^').map_or(("*".to_owned(), regex), |rest| (String::new(), rest));
    let mut chars = rest.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '$' if chars.peek().is_none() => return Some(glob),
            '.' if chars.next_if_eq(&'*').is_some() => glob.extend((!glob.ends_with('*')).then_some('*')),
            '\\' => glob.push(chars.next().filter(|c| c.is_ascii_punctuation() && *c != '*')?),
            c if "^$.*+?|()[]{}".contains(c) => return None,
            c => glob.push(c),
        }
    }
    Some(if glob.ends_with('*') { glob } else { glob + "*" })
}
