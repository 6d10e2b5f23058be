//! Names in the conditions of rules. They are stored as written, and compared in normalized form.

use std::cell::OnceCell;

use util::text::glob;

use super::{Effect, Subject};
use crate::{canonical, prepare};

/// A user's name or a client id; `*` stands for any text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NamePattern {
    pub text: Box<str>,
    /// The form that [`prepare`] gives it, if different.
    form: Option<Box<str>>,
}

impl From<&str> for NamePattern {
    fn from(text: &str) -> Self {
        // Normalization must not add a `*`.
        let part = |part: &str| match part {
            "" => Some(String::new()),
            part => prepare(part).ok().filter(|form| !form.contains('*')),
        };
        let form = text.split('*').map(part).collect::<Option<Vec<_>>>().map(|parts| parts.join("*"));
        Self { text: text.into(), form: form.filter(|form| form != text).map(Into::into) }
    }
}

/// A subject with the canonical forms of its names, computed when needed.
pub(super) struct Names<'a> {
    pub subject: &'a Subject<'a>,
    user: OnceCell<String>,
    client: OnceCell<String>,
}

impl<'a> Names<'a> {
    pub fn of(subject: &'a Subject<'a>) -> Self {
        Self { subject, user: OnceCell::new(), client: OnceCell::new() }
    }

    /// Every form of the username that a rule may compare.
    pub fn user_forms(&self) -> [Option<&str>; 2] {
        self.subject.user.map_or([None; 2], |user| forms(user, &self.user))
    }

    /// Every form of the client ID that a rule may compare.
    pub fn client_forms(&self) -> [Option<&str>; 2] {
        forms(self.subject.client_id, &self.client)
    }

    pub fn is_user(&self, pattern: &NamePattern, effect: Effect) -> bool {
        self.subject.user.is_some_and(|user| pattern.matches(user, &self.user, effect))
    }

    pub fn is_client(&self, pattern: &NamePattern, effect: Effect) -> bool {
        pattern.matches(self.subject.client_id, &self.client, effect)
    }
}

fn forms<'a>(name: &'a str, form: &'a OnceCell<String>) -> [Option<&'a str>; 2] {
    [Some(name), (!name.is_ascii()).then(|| form.get_or_init(|| canonical(name).into_owned()).as_str())]
}

impl NamePattern {
    /// The pattern as written, and normalized if that differs.
    pub fn forms(&self) -> [Option<&str>; 2] {
        [Some(&*self.text), self.form.as_deref()]
    }

    /// The normalized name, if the pattern has no wildcard.
    pub fn literal(&self) -> Option<&str> {
        Some(self.form.as_deref().unwrap_or(&self.text)).filter(|name| !name.contains('*'))
    }

    /// A name from a log-in by password is prepared already. Other authenticators may tell names apart that
    /// have the same canonical form, so only deny rules compare that form.
    fn matches(&self, name: &str, form: &OnceCell<String>, effect: Effect) -> bool {
        let is = |name: &str| {
            glob(&self.text, name) || self.form.as_deref().is_some_and(|pattern| glob(pattern, name))
        };
        is(name)
            || effect == Effect::Deny
                && !name.is_ascii()
                && is(form.get_or_init(|| canonical(name).into_owned()))
    }
}
