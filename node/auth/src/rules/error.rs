//! Why a rule is refused, in its text form and in the JSON forms of a client's ACL.

use mqtt::tenant::InvalidTenant;
use mqtt::topic::TopicError;
use util::settings::Unexpected;

use super::pattern::{GROUP, known_placeholders};
use crate::RULES_MAX;

const FORM: &str = "allow|deny [unchecked] [tenant NAME] [user NAME] [client ID] [address NETWORK] [anonymous] \
                    [share GROUP] [exact] publish|subscribe|retain|consume|any[,…] [qos=0,1,2] TOPIC…, or ends with connect";

/// What is wrong with a rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("unclosed quote in {0:?}")]
    UnclosedQuote(String),
    #[error("{error} in {line:?}; a rule is {FORM}")]
    Syntax { line: String, error: RuleSyntaxError },
    #[error("{0:?} is not a valid topic filter: {1}")]
    BadFilter(String, TopicError),
    #[error("{0:?}: omit \"$share/GROUP/\"; rules match shared subscriptions by their topic filter")]
    SharedFilter(String),
    #[error(
        "{0:?} has an unknown placeholder; expected {known}, or {GROUP} as an entire level",
        known = known_placeholders()
    )]
    UnknownPlaceholder(String),
    #[error(
        "{0:?} would match nobody: write `tenant NAME`, and the username or client ID without its prefix"
    )]
    GlobalName(String),
    #[error("rules must be a list or an object with pub, sub and all")]
    NotAnAcl,
    #[error("{0} rules; at most {RULES_MAX} are allowed")]
    TooMany(usize),
    #[error("{0:?} cannot have a client condition: it already applies to this client only")]
    ClientCondition(String),
    #[error("{0:?} is a connect rule, which is only allowed in the cluster's ACL")]
    ConnectInClientAcl(String),
    #[error("a rule must be a string or an object")]
    NotARule,
    /// The message of the JSON deserializer.
    #[error("{0}")]
    Json(String),
    #[error("the rule has no topic")]
    NoTopic,
    #[error("invalid QoS {0}")]
    Qos(serde_json::Value),
    #[error("retain must be true, false or all, not {0}")]
    Retain(serde_json::Value),
}

/// What is wrong with the words of a rule. Each `String` is the offending word.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleSyntaxError {
    #[error("expected allow or deny, not {0:?}")]
    Effect(String),
    #[error("missing action")]
    NoAction,
    #[error("missing value after {0:?}")]
    NoValue(String),
    #[error(transparent)]
    Address(Unexpected),
    #[error(transparent)]
    Tenant(InvalidTenant),
    #[error("{0:?} is neither a condition nor an action")]
    UnknownWord(String),
    #[error("duplicate {0:?}")]
    DuplicateCondition(String),
    #[error("user and anonymous are mutually exclusive")]
    AnonymousUser,
    #[error("{0:?} is not a list of QoS levels")]
    Qos(String),
    #[error(
        "{0:?} begins or ends with a comma: write lists such as publish,subscribe without spaces, and \
         separate topics with spaces; quote the value for a literal comma"
    )]
    StrayComma(String),
    #[error("${{group}} must occupy an entire level of {0:?}")]
    PartialGroupLevel(String),
    #[error("{0:?} must come before the topics; quote it to use it as a topic")]
    KeywordAsTopic(String),
    #[error("connect cannot be combined with topics, share or exact")]
    ConnectWithTopics,
    #[error("share requires subscribe as the only action")]
    ShareWithoutSubscribe,
    #[error("missing topic")]
    NoTopic,
}
