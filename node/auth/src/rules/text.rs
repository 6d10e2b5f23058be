//! Rules as text, one line each: as people write them, and as they are stored. A stored rule keeps its
//! meaning; in new ones, likely mistakes are refused.

use std::fmt;
use std::str::FromStr;

use mqtt::tenant::{self, Tenant};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::pattern::splits_group;
use super::rule::Who;
use super::{Actions, Effect, Rule, RuleError, RuleSyntaxError as Syntax, TopicPattern};

/// All QoS levels.
const ALL_QOS: u8 = 7;

/// A word of a rule.
#[derive(Clone, Debug)]
struct Word {
    text: String,
    /// It was in quotes: it begins no comment and is not checked for mistakes.
    quoted: bool,
}

/// Splits a line into words at blanks. In double quotes, blanks belong to the word, and `\"` and `\\` stand
/// for a quote and a backslash.
fn split_words(line: &str) -> Result<Vec<Word>, RuleError> {
    let mut words = Vec::new();
    let mut chars = line.chars().peekable();
    loop {
        while chars.next_if(|c| c.is_whitespace()).is_some() {}
        let Some(first) = chars.peek() else { return Ok(words) };
        let mut word = String::new();
        if *first != '"' {
            while let Some(c) = chars.next_if(|c| !c.is_whitespace()) {
                word.push(c);
            }
            words.push(Word { text: word, quoted: false });
            continue;
        }
        chars.next();
        loop {
            match chars.next() {
                None => return Err(RuleError::UnclosedQuote(line.into())),
                Some('"') => break,
                Some('\\') => word.extend(chars.next()),
                Some(c) => word.push(c),
            }
        }
        words.push(Word { text: word, quoted: true });
    }
}

/// The words of a line; see [`split_words`].
pub(crate) fn words(line: &str) -> Result<Vec<String>, RuleError> {
    Ok(split_words(line)?.into_iter().map(|word| word.text).collect())
}

/// Whether an unquoted word after these topics begins a comment. `#` alone is a topic where it adds something
/// to them: as the first, or after topics that begin with `$`, which it does not match.
fn begins_comment(topics: &[&str], word: &str, is_last: bool) -> bool {
    match word {
        "#" if topics.is_empty() => false,
        "#" => !is_last || !topics.iter().all(|topic| topic.starts_with('$')),
        _ => word.starts_with('#') || !word.starts_with('$') && topics.contains(&"#"),
    }
}

fn has_stray_comma(word: &str) -> bool {
    word.starts_with(',') || word.ends_with(',')
}

/// Whether a word is a keyword, and not a topic. After `any`, names of actions are topics: there is no action
/// to add.
fn is_keyword(word: &str, behind: Actions) -> bool {
    behind != Actions::ANY && actions(word).is_some()
        || ["allow", "deny", "user", "client", "address", "anonymous"].contains(&word)
}

/// Prints a word, with quotes if it needs them or `quoted` is set.
pub(crate) struct Written<'a> {
    word: &'a str,
    quoted: bool,
}

/// A value of a condition, or another word that [`words`] reads again.
pub(crate) fn value(word: &str) -> Written<'_> {
    Written { word, quoted: false }
}

impl fmt::Display for Written<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { word, quoted } = self;
        let is_plain = !word.is_empty() && !word.starts_with('"') && !word.contains(char::is_whitespace);
        if is_plain && !quoted && !has_stray_comma(word) {
            return f.write_str(word);
        }
        f.write_str("\"")?;
        for c in word.chars() {
            if matches!(c, '"' | '\\') {
                f.write_str("\\")?;
            }
            write!(f, "{c}")?;
        }
        f.write_str("\"")
    }
}

fn actions(word: &str) -> Option<Actions> {
    if word == "any" {
        return Some(Actions::ANY);
    }
    word.split(',').try_fold(Actions::NONE, |all, name| {
        Actions::NAMED.iter().find(|(known, _)| *known == name).map(|(_, action)| all.and(*action))
    })
}

fn qos(list: &str) -> Option<u8> {
    list.split(',').try_fold(0, |all, level| match level {
        "0" => Some(all | 1),
        "1" => Some(all | 2),
        "2" => Some(all | 4),
        _ => None,
    })
}

/// Parses a stored rule.
impl FromStr for Rule {
    type Err = RuleError;

    fn from_str(line: &str) -> Result<Self, RuleError> {
        let words = split_words(line)?;
        Self::of(&words.into_iter().map(|word| Word { quoted: true, ..word }).collect::<Vec<_>>(), false)
    }
}

impl Rule {
    /// Parses a rule that a person wrote; a comment may follow it.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(line: &str) -> Result<Self, RuleError> {
        Self::written(&split_words(line)?, true)
    }

    /// Parses a rule from its words, such as arguments of a command.
    ///
    /// # Errors
    /// What is wrong with them.
    pub fn from_words(words: &[String]) -> Result<Self, RuleError> {
        let words = words.iter().map(|text| Word { text: text.clone(), quoted: false });
        Self::written(&words.collect::<Vec<_>>(), false)
    }

    fn written(words: &[Word], commented: bool) -> Result<Self, RuleError> {
        let rule = Self::of(words, commented)?;
        rule.topics.iter().try_for_each(TopicPattern::check_placeholders)?;
        let mut names = rule.who.user.iter().chain(&rule.who.client);
        if let Some(name) = names.find(|name| tenant::split_name(&name.text).is_some()) {
            return Err(RuleError::GlobalName(name.text.to_string()));
        }
        Ok(rule)
    }

    /// `commented`: a comment may follow the topics.
    fn of(all: &[Word], commented: bool) -> Result<Self, RuleError> {
        let line = || all.iter().map(|word| &*word.text).collect::<Vec<_>>().join(" ");
        let wrong = |error| RuleError::Syntax { line: line(), error };
        let mut words = all.iter().map(|word| &*word.text).peekable();
        let effect = match words.next() {
            Some("allow") => Effect::Allow,
            Some("deny") => Effect::Deny,
            other => return Err(wrong(Syntax::Effect(other.unwrap_or_default().into()))),
        };
        let (mut who, mut share, mut exact) = (Who::default(), None::<Box<str>>, false);
        let mut is_unchecked = false;
        let actions = loop {
            let Some(word) = words.next() else { return Err(wrong(Syntax::NoAction)) };
            if let Some(actions) = actions(word) {
                break actions;
            }
            if word == "connect" {
                break Actions::CONNECT;
            }
            if word == "anonymous" {
                who.anonymous = true;
                continue;
            }
            if word == "unchecked" {
                is_unchecked = true;
                continue;
            }
            if word == "exact" {
                exact = true;
                continue;
            }
            let value = words.next().ok_or_else(|| wrong(Syntax::NoValue(word.into())))?;
            let twice = match word {
                "tenant" => {
                    let tenant: Tenant = value.parse().map_err(|error| wrong(Syntax::Tenant(error)))?;
                    who.tenant.replace(tenant.name().into()).is_some()
                }
                "user" => who.user.replace(value.into()).is_some(),
                "client" => who.client.replace(value.into()).is_some(),
                "share" => share.replace(value.into()).is_some(),
                "address" => {
                    let network = value.parse().map_err(|error| wrong(Syntax::Address(error)))?;
                    who.network.replace(network).is_some()
                }
                _ => return Err(wrong(Syntax::UnknownWord(word.into()))),
            };
            if twice {
                return Err(wrong(Syntax::DuplicateCondition(word.into())));
            }
        };
        if who.anonymous && who.user.is_some() {
            return Err(wrong(Syntax::AnonymousUser));
        }
        if actions == Actions::CONNECT {
            let has_topics = words.next().is_some_and(|word| !(commented && word.starts_with('#')));
            if has_topics || exact || share.is_some() {
                return Err(wrong(Syntax::ConnectWithTopics));
            }
            return Ok(Self { who, is_unchecked, ..Self::new(effect, actions, Vec::new()) });
        }
        if share.is_some() && actions != Actions::SUBSCRIBE {
            return Err(wrong(Syntax::ShareWithoutSubscribe));
        }
        let mut levels = 0;
        let list = words.next_if(|word| word.starts_with("qos="));
        if let Some(list) = list.and_then(|word| word.strip_prefix("qos=")) {
            levels = qos(list).ok_or_else(|| wrong(Syntax::Qos(list.into())))?;
            if levels == ALL_QOS {
                levels = 0;
            }
        }
        let topics: Vec<&str> = words.collect();
        let first = all.len() - topics.len();
        let is_comment = |at: &usize| {
            !all[first + at].quoted && begins_comment(&topics[..*at], topics[*at], at + 1 == topics.len())
        };
        let count = (0..topics.len()).find(is_comment).filter(|_| commented).unwrap_or(topics.len());
        for (at, Word { text, .. }) in
            all[..first + count].iter().enumerate().filter(|(_, word)| !word.quoted)
        {
            if has_stray_comma(text) {
                return Err(wrong(Syntax::StrayComma(text.clone())));
            }
            // Stored rules may have it as plain text.
            if at >= first && !exact && splits_group(text) {
                return Err(wrong(Syntax::PartialGroupLevel(text.clone())));
            }
            if at >= first && (is_keyword(text, actions) || list.is_none() && text.starts_with("qos=")) {
                return Err(wrong(Syntax::KeywordAsTopic(text.clone())));
            }
        }
        let pattern = |text: &&str| if exact { TopicPattern::exactly(text) } else { text.parse() };
        let topics: Vec<TopicPattern> = topics[..count].iter().map(pattern).collect::<Result<_, _>>()?;
        if topics.is_empty() {
            return Err(wrong(Syntax::NoTopic));
        }
        Ok(Self { who, qos: levels, share, is_unchecked, ..Self::new(effect, actions, topics) })
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.effect {
            Effect::Allow => "allow",
            Effect::Deny => "deny",
        })?;
        if self.is_unchecked {
            f.write_str(" unchecked")?;
        }
        if let Some(tenant) = &self.who.tenant {
            write!(f, " tenant {tenant}")?;
        }
        if let Some(user) = &self.who.user {
            write!(f, " user {}", value(&user.text))?;
        }
        if let Some(client) = &self.who.client {
            write!(f, " client {}", value(&client.text))?;
        }
        if let Some(network) = self.who.network {
            write!(f, " address {network}")?;
        }
        if self.who.anonymous {
            f.write_str(" anonymous")?;
        }
        if self.is_connect() {
            return f.write_str(" connect");
        }
        if let Some(group) = &self.share {
            write!(f, " share {}", value(group))?;
        }
        if self.topics.iter().all(TopicPattern::is_exact) {
            f.write_str(" exact")?;
        }
        if self.actions == Actions::ANY {
            f.write_str(" any")?;
        } else {
            let named = Actions::NAMED.iter().filter(|(_, action)| self.actions.has(*action));
            for (index, (name, _)) in named.enumerate() {
                write!(f, "{}{name}", if index == 0 { " " } else { "," })?;
            }
        }
        // A topic such as `qos=1` must not be read as the QoS levels.
        let hides = self.qos == 0 && self.topics.first().is_some_and(|t| t.as_str().starts_with("qos="));
        let qos = if hides { ALL_QOS } else { self.qos };
        let levels = (0..3).filter(|level| qos & (1 << level) != 0);
        for (index, level) in levels.enumerate() {
            write!(f, "{}{level}", if index == 0 { " qos=" } else { "," })?;
        }
        let topics: Vec<&str> = self.topics.iter().map(TopicPattern::as_str).collect();
        topics.iter().enumerate().try_for_each(|(at, word)| {
            let quoted = is_keyword(word, self.actions)
                || begins_comment(&topics[..at], word, at + 1 == topics.len())
                || (qos == 0 && word.starts_with("qos="));
            write!(f, " {}", Written { word, quoted })
        })
    }
}

impl Serialize for Rule {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Rule {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_printed_as_it_was_parsed() {
        for line in [
            "allow user alice publish,subscribe home/alice/#",
            "allow subscribe user/%c/inbox",
            "deny client \"old *\" any #",
            "allow address 10.0.0.0/8 publish qos=0 telemetry/+ other",
            "deny anonymous publish,retain qos=1,2 \"with blank\"",
            "allow user \"a \\\"b\\\\\" any x",
            "allow user \"\" any x",
            "deny exact subscribe #",
            "allow user u share g* exact subscribe qos=1 a/${x} b/+",
            "deny any # $# $+/a",
            "allow user u client c connect",
            "allow tenant acme user u any tenant",
            "deny tenant acme connect",
            "deny unchecked user a,b connect",
            "allow unchecked user unchecked subscribe,consume unchecked",
            "allow publish,subscribe,retain a",
            "allow publish connect exact share",
        ] {
            let rule: Rule = line.parse().expect("a rule");
            assert_eq!(rule.to_string(), line);
            assert_eq!(postcard::from_bytes::<Rule>(&postcard::to_vec(&rule).unwrap()), Ok(rule));
        }
    }

    #[test]
    fn a_comment_may_follow_a_rule() {
        for (line, rule) in [
            ("allow user ann publish home/lamp # the lamp only", "allow user ann publish home/lamp"),
            ("allow user ann publish home/lamp #the lamp, only", "allow user ann publish home/lamp"),
            ("allow user ann publish home/lamp #", "allow user ann publish home/lamp"),
            ("allow any # # everything", "allow any #"),
            ("allow any # any user may do everything", "allow any #"),
            ("allow any $SYS/# # what nodes say", "allow any $SYS/#"),
            ("allow user any any a # b", "allow user any any a"),
            ("deny anonymous connect # log in first", "deny anonymous connect"),
            // These are topics.
            ("allow any $SYS/# #", "allow any $SYS/# #"),
            ("allow any # $SYS/# $x # all", "allow any # $SYS/# $x"),
            ("allow any a \"#\"", "allow any a \"#\""),
        ] {
            let read = Rule::read(line).expect(line);
            assert_eq!(read.to_string(), rule);
            assert_eq!(Rule::read(rule), Ok(read), "{line}");
        }
        assert!(Rule::read("allow any # ").is_ok() && Rule::read("allow any #all").is_err());
    }

    /// Releases without comments have stored these words as topics. They stay topics, and are printed in
    /// quotes.
    #[test]
    fn stored_rules_keep_their_meaning_and_can_be_read_again() {
        for (stored, shown) in [
            ("allow publish a # the lamp", "allow publish a \"#\" \"the\" \"lamp\""),
            ("allow user ann, any a, b", "allow user \"ann,\" any \"a,\" b"),
            ("allow publish subscribe,retain x", "allow publish \"subscribe,retain\" x"),
            ("deny any publish secret/#", "deny any publish secret/#"),
            ("allow retain x qos=1 user", "allow retain x \"qos=1\" \"user\""),
            ("allow any qos=0,1,2 qos=1 qos=2", "allow any qos=0,1,2 qos=1 qos=2"),
        ] {
            let rule: Rule = stored.parse().expect(stored);
            assert_eq!(rule.to_string(), shown);
            assert_eq!(Rule::read(shown).as_ref(), Ok(&rule));
            assert_eq!(shown.parse().as_ref(), Ok(&rule));
        }
    }

    /// A node that could not read them could not read its log.
    #[test]
    fn stored_rules_may_have_an_unknown_placeholder_behind_a_known_one() {
        let stored = "allow any ${username}/${user}";
        assert_eq!(stored.parse::<Rule>().expect("a rule").to_string(), stored);
    }

    #[test]
    fn a_topic_is_not_read_as_qos_levels() {
        let rule: Rule = "allow any qos=0,1,2 qos=1 x".parse().unwrap();
        assert_eq!(rule.to_string(), "allow any qos=0,1,2 qos=1 x");
        assert_eq!("allow any qos=0,1,2 x".parse::<Rule>().unwrap().to_string(), "allow any x");
    }

    #[test]
    fn order_and_blanks_do_not_matter() {
        let rule: Rule =
            "  allow  client c user u\tretain,consume,publish,subscribe  qos=2,0  a ".parse().unwrap();
        assert_eq!(rule.to_string(), "allow user u client c any qos=0,2 a");
    }

    #[test]
    fn errors_name_what_is_wrong() {
        for (line, what) in [
            ("", "expected allow or deny"),
            ("permit any #", "expected allow or deny, not \"permit\""),
            ("allow", "missing action"),
            ("allow user", "missing value after \"user\""),
            ("allow user a user b any #", "duplicate \"user\""),
            ("allow user a anonymous any #", "user and anonymous are mutually exclusive"),
            ("allow group g any #", "\"group\" is neither a condition nor an action"),
            ("allow publish,write #", "neither a condition nor an action"),
            ("allow address 10.0.0.0/33 any #", "10.0.0.0/33"),
            ("allow any", "missing topic"),
            ("deny connect a", "connect cannot be combined"),
            ("deny exact connect", "connect cannot be combined"),
            ("deny connect,publish a", "neither a condition nor an action"),
            ("deny share g any a", "share requires subscribe"),
            ("deny any a/$#", "is not a valid topic filter"),
            ("deny exact any $#", "is not a valid topic filter"),
            ("allow any qos=3 #", "\"3\" is not a list of QoS levels"),
            ("allow any a/#/b", "is not a valid topic filter"),
            ("allow user \"a any #", "unclosed quote"),
            ("allow user ann, any a", "\"ann,\" begins or ends with a comma"),
            ("allow any a, b", "\"a,\" begins or ends with a comma"),
            ("allow any a ,b", "\",b\" begins or ends with a comma"),
            ("allow publish, subscribe a", "\"publish,\" is neither"),
            ("allow publish subscribe a", "\"subscribe\" must come before the topics"),
            ("allow publish a user ann", "\"user\" must come before the topics"),
            ("allow publish a qos=1", "\"qos=1\" must come before the topics"),
            ("allow publish ${username}/x-${group}", "an entire level"),
            ("allow publish ${username}/${user}", "has an unknown placeholder"),
            ("allow publish \"${username}/${user}\"", "has an unknown placeholder"),
        ] {
            let error = Rule::read(line).expect_err(line).to_string();
            assert!(error.contains(what), "{line}: {error}");
        }
    }

    #[test]
    fn a_tenant_condition_that_could_match_nobody_is_refused() {
        for line in [
            "deny tenant * any #",
            "deny tenant a tenant b any #",
            "deny user $tenant/a/ann any #",
            "deny tenant",
        ] {
            assert!(Rule::read(line).is_err(), "{line}");
        }
    }
}
