//! The rules of `acl.conf`.

use super::authz::{Action, AuthzRule, Condition, Name, effect};
use super::terms::{self, SyntaxError, Term};
use crate::acl::Acl;
use crate::source::Source;
use crate::{Location, Notes};

pub(super) fn translate(source: &Source, acl: &mut Acl, notes: &mut Notes) {
    let terms = match terms::parse(&source.text) {
        Ok(terms) => terms,
        Err(SyntaxError { line, expected }) => {
            return notes.error(&source.at(line), format!("expected {expected}"));
        }
    };
    for (line, term) in terms {
        let at = source.at(line);
        match rule(&term, &at) {
            Some(rule) => rule.translate(acl, notes),
            None => notes.error(
                &at,
                "expected {allow|deny, WHO, ACTION, [TOPIC, …]} or {allow|deny, all}: correct it",
            ),
        }
    }
}

fn rule(term: &Term, at: &Location) -> Option<AuthzRule> {
    let (permission, rest) = term.tagged()?;
    let (who, action, topics) = match rest {
        [who] => (who, Action::named("all")?, vec!["#".to_owned()]),
        [who, what, Term::List(topics)] => {
            (who, action(what)?, topics.iter().map(topic).collect::<Option<_>>()?)
        }
        [who, what, topics] if topics.word() == Some("all") => (who, action(what)?, vec!["#".to_owned()]),
        _ => return None,
    };
    Some(AuthzRule {
        at: at.clone(),
        effect: effect(permission)?,
        condition: condition(who)?,
        action,
        topics,
    })
}

fn topic(term: &Term) -> Option<String> {
    match term.tagged() {
        Some(("eq", [filter])) => Some(format!("eq {}", filter.text()?)),
        _ => term.text().map(str::to_owned),
    }
}

fn action(term: &Term) -> Option<Action> {
    let Some((name, [Term::List(options)])) = term.tagged() else { return Action::named(term.word()?) };
    let mut action = Action::named(name)?;
    // The first `retain` counts, so it is applied last.
    for option in options.iter().rev() {
        match option.tagged()? {
            ("qos", [Term::List(levels)]) => {
                action.qos.get_or_insert_default();
                levels.iter().try_for_each(|level| action.add_qos(level.word()?))?;
            }
            ("qos", [level]) => action.add_qos(level.word()?)?,
            ("retain", [value]) => action.set_retain(value.word()?)?,
            _ => return None,
        }
    }
    Some(action)
}

fn condition(term: &Term) -> Option<Condition> {
    if term.word() == Some("all") {
        return Some(Condition::And(Vec::new()));
    }
    let address = |term: &Term| Some(Condition::Address(term.text()?.to_owned()));
    Some(match term.tagged()? {
        ("user" | "username", [value]) => Condition::User(name(value)?),
        ("client" | "clientid", [value]) => Condition::Client(name(value)?),
        ("ipaddr", [value]) => address(value)?,
        ("ipaddrs", [Term::List(values)]) => {
            Condition::Or(values.iter().map(address).collect::<Option<_>>()?)
        }
        ("and", [Term::List(all)]) => Condition::And(all.iter().map(condition).collect::<Option<_>>()?),
        ("or", [Term::List(any)]) => Condition::Or(any.iter().map(condition).collect::<Option<_>>()?),
        (other, _) => Condition::Unsupported(other.to_owned()),
    })
}

fn name(term: &Term) -> Option<Name> {
    match term.tagged() {
        Some(("re", [regex])) => Some(Name::Regex(regex.text()?.to_owned())),
        _ => Some(Name::Literal(term.text()?.to_owned())),
    }
}
