//! What errors of PostgreSQL mean for a batch, and what people can do.

use std::error::Error as _;

use tokio_postgres::Error;
use tokio_postgres::error::DbError;

use crate::table::{Refusal, certificate_hint};

/// Classifies an error. `is_sent`: whether the rows supply the column with this name.
pub fn refusal(error: &Error, is_sent: impl Fn(&str) -> bool) -> Refusal {
    let Some(answer) = error.as_db_error() else { return Refusal::Unanswered(told(error)) };
    let code = answer.code().code();
    // A read-only server, a full disk, too many connections, and a server or pooler that closes the connection.
    if matches!(code, "25006" | "53100" | "53300")
        || ["08", "28", "57P"].iter().any(|class| code.starts_with(class))
    {
        return Refusal::Unavailable(told(error));
    }
    if let ("23502", Some(column)) = (code, null_column(answer).filter(|name| !is_sent(name))) {
        let why = told(error);
        return Refusal::Failed(format!("{why}: give column {column} a default, or select a value for it"));
    }
    if is_about_content(answer, is_sent) { Refusal::Rows(told(error)) } else { Refusal::Failed(told(error)) }
}

/// The column of a NOT NULL violation. TimescaleDB names a hypertable's time column only in the message.
fn null_column(answer: &DbError) -> Option<&str> {
    answer.column().or_else(|| {
        answer
            .message()
            .strip_prefix("NULL value in column \"")?
            .strip_suffix("\" violates not-null constraint")
    })
}

fn is_about_content(answer: &DbError, is_sent: impl Fn(&str) -> bool) -> bool {
    // Whatever its code, an error within a trigger or function may be a bug in that function.
    if answer.where_().is_some_and(|context| context.contains("PL/") || context.contains("SQL function")) {
        return false;
    }
    match answer.code().code() {
        // A sequence is exhausted, or has outgrown its column. Parameters overflow in the type's input function.
        "2200H" => false,
        "22003" => !matches!(answer.routine(), Some("int84" | "int82" | "int42")),
        "23502" => null_column(answer).is_some(),
        // A key that the rows have no part in collides because a sequence is behind. The server names the key only
        // to users who may read it.
        "23505" => answer.detail().and_then(|detail| detail.split_once(")=(")).is_some_and(|(key, _)| {
            key.split(['(', ')', ',']).any(|name| is_sent(name.trim_matches([' ', '"'])))
        }),
        // Without a constraint, 23514 is a missing partition, and 54000 is a limit of the server rather than of an index.
        "23514" | "54000" => answer.constraint().is_some(),
        "23P01" | "44000" => true,
        code => code.starts_with("22"),
    }
}

/// The error in the server's words, with its code and a hint. Holds no secret.
pub fn told(error: &Error) -> String {
    let Some(answer) = error.as_db_error() else {
        let mut text = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            text = format!("{text}: {}", util::tls_error::explain(error));
            cause = error.source();
        }
        let hint = if text.contains("password missing") {
            ": write USER:${secret.NAME}@ before the host"
        } else if text.contains("TLS handshake") && !text.contains("certificate") {
            ": correct the server's TLS settings, or add sslmode=disable to the URL to connect without TLS"
        } else {
            certificate_hint(&text)
        };
        return text + hint;
    };
    let (code, message) = (answer.code().code(), answer.message());
    let hint = match code {
        "08P01" if message.contains("statement pooling") => ": the option sql needs pool_mode = transaction",
        "28P01" => ": correct the user in the URL, or the secret",
        "28000" if message.contains("no encryption") => ": add ?sslmode=require to the URL",
        "28000" => ": allow this user and node in pg_hba.conf",
        "3D000" => ": create the database, or correct the URL",
        "3F000" => ": create the schema, or correct the table's name",
        "23514" if answer.constraint().is_none() => ": create the partition",
        "42501" if message.contains("row-level") => ": correct the table's policy",
        "42501" => ": grant it to the user in the URL",
        "42P18" => ": add a cast, such as ${COLUMN}::text",
        "22021" | "22P05" => ": PostgreSQL cannot store NUL characters",
        _ => "",
    };
    format!("{message} ({code}){hint}")
}
