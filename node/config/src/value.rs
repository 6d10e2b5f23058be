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

word_setting!(LogFormat { Text = "text", Json = "json" });
word_setting!(AuthMethod { Certificate = "certificate", Users = "users", Jwt = "jwt", Http = "http", Database = "database" });
