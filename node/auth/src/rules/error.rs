//! Why a rule is refused, in its text form and in the JSON forms of a client's ACL.

use mqtt::topic::TopicError;
use util::settings::Unexpected;

use super::pattern::{GROUP, known_placeholders};
use crate::RULES_MAX;

const FORM: &str = "allow|deny [user NAME] [client ID] [address NETWORK] [anonymous] [share GROUP] \
                    [exact] publish|subscribe|retain|any[,…] [qos=0,1,2] TOPIC…, or ends with connect";

/// What is wrong with a rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("a quote is not closed in {0:?}")]
    UnclosedQuote(String),
    #[error("{error} in {line:?}; a rule is {FORM}")]
    Syntax { line: String, error: RuleSyntaxError },
    #[error("{0:?} is not a topic filter: {1}")]
    BadFilter(String, TopicError),
    #[error(
        "{0:?}: a rule names topics; shared subscriptions are matched by their filter, without \"$share/GROUP/\""
    )]
    SharedFilter(String),
    #[error(
        "{0:?} has an unknown placeholder; known are {known}, and {GROUP} as a whole level",
        known = known_placeholders()
    )]
    UnknownPlaceholder(String),
    #[error("rules are a list or an object with pub, sub and all")]
    NotAnAcl,
    #[error("{0} rules; at most {RULES_MAX} are allowed")]
    TooMany(usize),
    #[error("{0:?} has a condition on the client, but it applies to this client alone")]
    ClientCondition(String),
    #[error("{0:?} is about connecting, which only the cluster's rules decide")]
    ConnectInClientAcl(String),
    #[error("a rule is a line or an object")]
    NotARule,
    /// The message of the JSON deserializer.
    #[error("{0}")]
    Json(String),
    #[error("a rule without a topic")]
    NoTopic,
    #[error("there is no QoS {0}")]
    Qos(serde_json::Value),
    #[error("retain is true, false or all, not {0}")]
    Retain(serde_json::Value),
}

/// What is wrong with the words of a rule. Each `String` is the offending word.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleSyntaxError {
    #[error("neither allow nor deny but {0:?}")]
    Effect(String),
    #[error("no action")]
    NoAction,
    #[error("nothing after {0:?}")]
    NoValue(String),
    #[error(transparent)]
    Address(Unexpected),
    #[error("{0:?} is neither a condition nor an action")]
    UnknownWord(String),
    #[error("{0:?} twice")]
    DuplicateCondition(String),
    #[error("a user who is anonymous")]
    AnonymousUser,
    #[error("{0:?} is not a list of QoS levels")]
    Qos(String),
    #[error(
        "{0:?} begins or ends with a comma: lists such as publish,subscribe have no blanks, and topics no \
         commas between them; in quotes, it belongs to the word"
    )]
    StrayComma(String),
    #[error("{0:?} has ${{group}} as a part of a level; it is a whole one")]
    PartialGroupLevel(String),
    #[error("{0:?} is among the topics: it comes before them; a topic of that name is written in quotes")]
    KeywordAsTopic(String),
    #[error("connect takes no topics, and neither share nor exact")]
    ConnectWithTopics,
    #[error("share needs subscribe as the only action")]
    ShareWithoutSubscribe,
    #[error("no topic")]
    NoTopic,
}
