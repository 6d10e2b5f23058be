//! Who may read the guarded topics: the rules and credentials that the nodes get, and a model of them that shares no code
//! with the ACL.

use auth::{GeneratedPassword, Rules};

use crate::actors::cast::{self, GUARDED_FILTER};
use crate::credentials;
use cluster_tests::mqtt::Options;

/// The group whose name is the second level of the guarded topics.
pub const GROUP: &str = "staff";
pub const GROUP_FILTER: &str = "a/${group}/#";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum User {
    /// Allowed by a rule, which is mistyped at times.
    Ruled,
    /// Always in [`GROUP`], and allowed by a `${group}` rule, which is mistyped at times.
    Staff,
    /// Joins and leaves [`GROUP`].
    Visitor,
    /// A replicated user that is removed and added again. Only some of its generations join [`GROUP`].
    Reused,
    /// Allowed only by the rules of its token.
    Bearer,
    /// Never allowed.
    Intruder,
}

impl User {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ruled => "ruled-reader",
            Self::Staff => "staff-reader",
            Self::Visitor => "visiting-reader",
            Self::Reused => "user-reader",
            Self::Bearer => "token-reader",
            Self::Intruder => "intruding-reader",
        }
    }
}

/// The guarded topics that a user's rules or token leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denied {
    Nothing,
    /// The topic of this publisher.
    Topic(&'static str),
    Everything,
}

impl Denied {
    pub fn covers(self, publisher: &'static str) -> bool {
        self == Self::Everything || self == Self::Topic(publisher)
    }

    /// The rules for clients that match `condition`, if they would otherwise be allowed `filter`.
    fn rules(self, condition: &str, filter: &str) -> Vec<String> {
        let allow = format!("allow {condition}subscribe {filter}");
        match self {
            Self::Nothing => vec![allow],
            Self::Topic(publisher) => {
                vec![format!("deny {condition}subscribe {}", cast::topic_of(publisher)), allow]
            }
            Self::Everything => vec![format!("allow {condition}subscribe typo/{filter}")],
        }
    }
}

/// The cluster's ACL with at most one typo. It allows everything to the clients of the other workloads.
pub fn rules(mistyped: User, denied: Denied) -> Rules {
    let of_user = |user: User| {
        let denied = if user == mistyped { denied } else { Denied::Nothing };
        let filter = if user == User::Ruled { GUARDED_FILTER } else { GROUP_FILTER };
        denied.rules(&format!("user {} ", user.name()), filter)
    };
    let users = [User::Ruled, User::Staff, User::Visitor, User::Reused].into_iter().flat_map(of_user);
    let others = ["deny user *-reader subscribe a/#", "allow any # $#"].map(str::to_owned);
    Rules(users.chain(others).map(|rule| rule.parse().expect("a valid rule")).collect())
}

/// The password of a generation of [`User::Reused`].
pub fn password(generation: u64) -> GeneratedPassword {
    GeneratedPassword::restore(&format!("rkp_{generation:026}")).expect("a well-formed password")
}

/// Something that an operator grants and withdraws.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Right {
    /// The user's rules allow the topic of this publisher.
    Rule(User, &'static str),
    Membership(User),
    /// This generation of [`User::Reused`] exists.
    Account(u64),
}

/// The credentials of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Login {
    Anonymous,
    /// A user whose credentials never change.
    Plain(User),
    /// A generation of [`User::Reused`].
    Generation(u64),
    /// A token of [`User::Bearer`].
    Token(Denied),
}

impl Login {
    pub fn add_to(self, options: Options) -> Options {
        match self {
            Self::Anonymous => options,
            Self::Plain(user) => options.user(user.name(), "any"),
            Self::Generation(number) => options.user(User::Reused.name(), password(number).expose()),
            Self::Token(denied) => {
                credentials::with_rules(options, User::Bearer.name(), &denied.rules("", GUARDED_FILTER))
            }
        }
    }

    /// The rights that it needs to read the topic of `publisher`. `None`: no right allows it.
    pub fn needs(self, publisher: &'static str) -> Option<Vec<Right>> {
        match self {
            Self::Plain(user @ (User::Ruled | User::Staff)) => Some(vec![Right::Rule(user, publisher)]),
            Self::Plain(User::Visitor) => Some(vec![Right::Membership(User::Visitor)]),
            Self::Generation(number) => Some(vec![Right::Account(number), Right::Membership(User::Reused)]),
            Self::Token(denied) => (!denied.covers(publisher)).then(Vec::new),
            Self::Plain(_) | Self::Anonymous => None,
        }
    }
}
