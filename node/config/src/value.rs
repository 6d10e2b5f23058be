//! Types of values that only this crate uses.

use util::settings::word_setting;

/// A way to authenticate a client when it connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthMethod {
    /// The client's certificate.
    Certificate,
    /// User name and password of a user of the cluster.
    Users,
    /// A JSON Web Token.
    Jwt,
    /// An HTTP service of the operator.
    Http,
    /// A database of the operator.
    Database,
}

/// How log lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object per line.
    Json,
}

/// What happens when a client logs in while another connection has its client id, or its user and kind of device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnConflict {
    /// The new connection replaces the older one, as the standard requires [MQTT-3.1.4-3].
    Replace,
    /// The new connection is refused.
    Refuse,
}

/// How many connections a user may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DevicesPerUser {
    Any,
    OnePerKind,
}

word_setting!(OnConflict { Replace = "replace", Refuse = "refuse" });
word_setting!(DevicesPerUser { Any = "any", OnePerKind = "one_per_kind" });
word_setting!(LogFormat { Text = "text", Json = "json" });
word_setting!(AuthMethod { Certificate = "certificate", Users = "users", Jwt = "jwt", Http = "http", Database = "database" });
