//! What errors of MySQL and MariaDB mean for a batch, and what people can do.

use mysql_async::{DriverError, Error};

use crate::table::{Refusal, certificate_hint};

/// Errors about the content of a row. The SQLSTATE is no guide: it is `HY000` for many of these, and a trigger can
/// signal any.
const OF_ROWS: [u16; 22] = [
    1048, // NULL in a NOT NULL column
    1062, // duplicate key
    1264, // out of range
    1265, // truncated
    1292, // incorrect date, time or number
    1300, // invalid character string
    1365, // division by zero
    1366, // incorrect value for the column
    1367, // illegal value for the type
    1369, // CHECK OPTION of a view
    1406, // too long
    1411, // incorrect argument of a function
    1416, // invalid geometry
    1586, // duplicate key
    1690, // arithmetic overflow
    3140, // invalid JSON
    3141, // invalid JSON in an argument
    3157, // JSON nested too deeply
    3819, // CHECK constraint in MySQL
    3854, // not in the character set
    3988, // not in the character set of the column
    4025, // CHECK constraint in MariaDB
];

/// Errors about the server: a full disk, too many connections, not ready, shutting down, read-only, connection killed.
const OF_SERVER: [u16; 8] = [1021, 1040, 1047, 1053, 1290, 1792, 1836, 1927];

const NO_DEFAULT: u16 = 1364;

/// Classifies an error. `is_sent`: whether the rows supply the column with this name.
pub fn refusal(error: &Error, is_sent: impl Fn(&str) -> bool) -> Refusal {
    let Error::Server(answer) = error else { return Refusal::Unanswered(told(error)) };
    let lacks_member = answer.code == NO_DEFAULT && answer.message.split('\'').nth(1).is_some_and(is_sent);
    if lacks_member || OF_ROWS.contains(&answer.code) {
        Refusal::Rows(told(error))
    } else if OF_SERVER.contains(&answer.code) {
        Refusal::Unavailable(told(error))
    } else {
        Refusal::Failed(told(error))
    }
}

/// The error in the server's words, with its code and a hint. Holds no secret.
pub fn told(error: &Error) -> String {
    if matches!(error, Error::Driver(DriverError::NoClientSslFlagFromServer)) {
        return "the server does not support TLS: enable it, or add sslmode=disable to the URL to connect without TLS"
            .to_owned();
    }
    let Error::Server(answer) = error else {
        let mut cause: &dyn std::error::Error = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        let text = util::tls_error::explain(cause);
        let hint = certificate_hint(&text);
        return text + hint;
    };
    let hint = match answer.code {
        1045 | 1698 => ": correct the user in the URL, or the secret",
        1044 | 1142 | 1143 | 1227 => ": grant it to the user in the URL",
        1049 => ": create the database, or correct the URL",
        1146 => ": create the table, or correct its name",
        1526 => ": create the partition",
        3988 => ": convert the column to utf8mb4",
        NO_DEFAULT => ": give it one, or select a column for it",
        _ => "",
    };
    format!("{} ({}){hint}", answer.message, answer.code)
}
