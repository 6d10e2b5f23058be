//! Interprets query results, in the schemas of EMQX and mosquitto-go-auth. Pure.

use std::sync::Arc;

use auth::{
    Actions, BadHash, Effect, HashScheme, PasswordHash, RULES_MAX, Rule, RuleError, Rules, TopicPattern,
    read_acl,
};
use serde_json::{Map, Value, json};

/// One row, by lower-case column name.
pub type Record = Map<String, Value>;

/// One more than any query may return, so that a truncated result is recognised as too large.
pub const RECORDS_MAX: usize = RULES_MAX + 1;

const HASH_COLUMNS: [&str; 2] = ["password_hash", "password"];

pub struct UserRecord {
    /// The name as the database spells it.
    pub name: Option<Arc<str>>,
    /// `None`: the user exists, but cannot log in.
    pub hash: Option<PasswordHash>,
    pub is_superuser: bool,
}

/// Why a result cannot be used. Never contains a hash.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRecord {
    #[error("multiple rows match: the query must select one user")]
    Ambiguous,
    #[error("missing column {0}: alias it with AS")]
    MissingColumn(&'static str),
    #[error("the column {0} is not text")]
    NotText(&'static str),
    /// Trimming could turn one account into another, and keeping it would evade bans and denials.
    #[error("the {0} ends in a space, as in a CHAR column: select rtrim({0}) AS {0}")]
    Padded(&'static str),
    #[error("the password hash {0}")]
    Hash(#[from] BadHash),
    #[error("the password hash does not identify its algorithm: set auth.database.hash")]
    NoScheme,
    #[error("more than {RULES_MAX} rows")]
    TooManyRules,
    #[error(
        "the column {0:?} is unknown or redundant, and might be a condition: select only topic, action, permission, \
         qos and retain"
    )]
    UnknownColumn(String),
    #[error("{column} cannot be {value}")]
    UnknownValue { column: String, value: Value },
    #[error(transparent)]
    Rule(#[from] RuleError),
}

impl BadRecord {
    /// Whether the query's columns are wrong, which affects every user.
    pub fn is_misconfiguration(&self) -> bool {
        matches!(self, Self::MissingColumn(_) | Self::UnknownColumn(_))
    }
}

/// The result of the user query; `None`: there is no such user.
///
/// # Errors
/// It is not one user with a usable hash.
pub fn user(records: &[Record], scheme: Option<HashScheme>) -> Result<Option<UserRecord>, BadRecord> {
    let record = match records {
        [] => return Ok(None),
        [record] => record,
        _ => return Err(BadRecord::Ambiguous),
    };
    let hash = HASH_COLUMNS.iter().find_map(|column| record.get(*column)).or_else(|| only_value(record));
    let hash = text(Some(hash.ok_or(BadRecord::MissingColumn(HASH_COLUMNS[0]))?), HASH_COLUMNS[0])?;
    let salt = text(record.get("salt"), "salt")?.unwrap_or_default();
    // CHAR columns are padded with spaces.
    let hash = match (hash.as_deref().map(str::trim_end), scheme) {
        (None | Some(""), _) => None,
        // Django's marker for an account without a password, and that of `passwd --lock`.
        (Some(hash), _) if hash.starts_with('!') => None,
        (Some(hash), Some(scheme)) => Some(PasswordHash::from_columns(scheme, salt.as_bytes(), hash)?),
        (Some(hash), None) if PasswordHash::names_algorithm(hash) => Some(hash.parse()?),
        (Some(_), None) => return Err(BadRecord::NoScheme),
    };
    let name = text(record.get("username"), "username")?.filter(|name| !name.is_empty()).map(Into::into);
    Ok(Some(UserRecord { name, hash, is_superuser: record.get("is_superuser").is_some_and(is_true) }))
}

/// The result of the superuser query: one value, such as a flag or a `count(*)`.
pub fn is_superuser(records: &[Record]) -> bool {
    matches!(records, [record] if only_value(record).is_some_and(is_true))
}

pub fn superuser_rules() -> Rules {
    Rules([Rule::new(Effect::Allow, Actions::ANY, vec![TopicPattern::everything()])].into())
}

/// The result of the ACL query.
///
/// # Errors
/// A row cannot be understood. It might be a denial, so none of the others may apply either.
pub fn rules(records: &[Record]) -> Result<Rules, BadRecord> {
    if records.len() > RULES_MAX {
        return Err(BadRecord::TooManyRules);
    }
    let entries = records.iter().filter_map(|record| acl_entry(record).transpose());
    Ok(read_acl(&Value::Array(entries.collect::<Result<_, _>>()?))?)
}

/// Translates a row to the form that [`read_acl`] takes. `None`: it grants nothing.
fn acl_entry(record: &Record) -> Result<Option<Value>, BadRecord> {
    let mut entry = Record::new();
    for (column, value) in record {
        let unknown = || BadRecord::UnknownValue { column: column.clone(), value: value.clone() };
        let (field, value) = match (column.as_str(), word(value).as_str()) {
            ("topic", _) if value.as_str().is_some_and(|topic| topic.ends_with(' ')) => {
                return Err(BadRecord::Padded("topic"));
            }
            ("topic" | "qos" | "retain", _) => (column.as_str(), value.clone()),
            ("permission" | "allow", "allow" | "1" | "true") => ("permission", json!("allow")),
            ("permission" | "allow", "deny" | "0" | "false") => ("permission", json!("deny")),
            // 1, 2 and 3 mean the same to EMQX 4 and to mosquitto. mosquitto's bit 4 allows a subscription, but only
            // bit 1 allows deliveries to it.
            ("action" | "access" | "rw", "subscribe" | "1") | ("rw", "5") => ("action", json!("subscribe")),
            ("action" | "access" | "rw", "publish" | "2") | ("rw", "6") => ("action", json!("publish")),
            ("action" | "access" | "rw", "all" | "3") | ("rw", "7") => ("action", json!("all")),
            ("action" | "access" | "rw", "consume") => ("action", json!("consume")),
            ("rw", "0" | "4") => ("action", Value::Null),
            ("permission" | "allow" | "action" | "access" | "rw", _) => return Err(unknown()),
            _ => return Err(BadRecord::UnknownColumn(column.clone())),
        };
        if entry.insert(field.to_owned(), value).is_some() {
            return Err(BadRecord::UnknownColumn(column.clone()));
        }
    }
    let allows = *entry.entry("permission").or_insert(json!("allow")) == "allow";
    match entry.get("action") {
        None => Err(BadRecord::MissingColumn("action")),
        Some(Value::Null) if allows => Ok(None),
        Some(_) => Ok(Some(Value::Object(entry))),
    }
}

fn only_value(record: &Record) -> Option<&Value> {
    record.values().next().filter(|_| record.len() == 1)
}

/// `None`: the column is missing or NULL.
fn text(value: Option<&Value>, column: &'static str) -> Result<Option<String>, BadRecord> {
    match value {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone())),
        Some(Value::Number(number)) => Ok(Some(number.to_string())),
        Some(_) => Err(BadRecord::NotText(column)),
    }
}

/// A flag or an enumeration, whichever type its column has.
fn word(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_ascii_lowercase())
}

fn is_true(value: &Value) -> bool {
    matches!(word(value).as_str(), "true" | "1")
}
