//! What is sent for a row. Text of users is always an argument of its own, never a part of a command.

use std::borrow::Cow;

use ::redis::{Cmd, RedisWrite as _};
use sql::{Row, Template, Value};

use crate::{FLOW_HOPS, Item};

/// Commands after which a connection no longer gives one answer for each row, or is another user's.
const REFUSED: [&str; 17] = [
    "ASKING",
    "AUTH",
    "CLIENT",
    "DISCARD",
    "EXEC",
    "HELLO",
    "MONITOR",
    "MULTI",
    "PSUBSCRIBE",
    "PSYNC",
    "QUIT",
    "REPLICAOF",
    "RESET",
    "SELECT",
    "SSUBSCRIBE",
    "SUBSCRIBE",
    "SYNC",
];
/// Commands with a program in their first argument.
const PROGRAMS: [&str; 2] = ["EVAL", "EVAL_RO"];

#[derive(Debug)]
pub enum Command {
    /// Adds an entry to a stream: the row's id, and a field for each column that has a value.
    Stream { name: Template, maxlen: usize },
    /// The name of the command and its arguments.
    Any(Vec<Template>),
}

impl Command {
    /// # Errors
    /// The name of the stream cannot be used.
    pub fn stream(name: &str, maxlen: usize, columns: Option<&[&str]>) -> Result<Self, String> {
        Ok(Self::Stream { name: template(name, columns)?, maxlen })
    }

    /// # Errors
    /// Says which part of the command cannot be used.
    pub fn parse(text: &str, columns: Option<&[&str]>) -> Result<Self, String> {
        let words = words(text)?;
        let name = words.first().ok_or("is empty: write a command such as SET ${clientid} ${t}")?;
        let upper = name.to_ascii_uppercase();
        let arguments = words.iter().map(|word| template(word, columns)).collect::<Result<Vec<_>, _>>()?;
        if arguments[0].has_columns() {
            return Err("the command name must not come from a column".to_owned());
        }
        if REFUSED.contains(&&*upper) {
            return Err(format!("{upper} is not allowed because it changes the connection's state"));
        }
        if PROGRAMS.contains(&&*upper) && arguments.get(1).is_some_and(Template::has_columns) {
            return Err(format!("the script of {upper} cannot contain columns: pass them as arguments"));
        }
        Ok(Self::Any(arguments))
    }

    fn arguments<'a>(&self, item: &'a Item) -> Vec<Cow<'a, [u8]>> {
        match self {
            Self::Any(arguments) => {
                arguments.iter().map(|argument| argument.render_bytes(&item.row).into()).collect()
            }
            Self::Stream { name, maxlen } => {
                let mut arguments: Vec<Cow<'_, [u8]>> =
                    vec![b"XADD".into(), name.render_bytes(&item.row).into()];
                if *maxlen > 0 {
                    // Redis trims whole blocks with `~`, which costs nothing.
                    let maxlen = maxlen.to_string().into_bytes();
                    arguments.extend([b"MAXLEN".into(), b"~".into(), maxlen.into()]);
                }
                arguments.push(b"*".into());
                if item.row.get("id").is_none() {
                    arguments.extend([b"id".into(), item.id.as_bytes().into()]);
                }
                for (column, value) in &item.row.0 {
                    if *value != Value::Null {
                        arguments.extend([column.as_bytes().into(), value.to_bytes()]);
                    }
                }
                if let Some(hops) = item.flow_hops() {
                    arguments.extend([FLOW_HOPS.as_bytes().into(), hops.as_bytes().into()]);
                }
                arguments
            }
        }
    }

    pub fn build(&self, item: &Item) -> Cmd {
        let mut command = Cmd::new();
        for argument in self.arguments(item) {
            command.write_arg(&argument);
        }
        command
    }

    pub fn name(&self) -> String {
        match self {
            Self::Any(arguments) => {
                String::from_utf8_lossy(&arguments[0].render_bytes(&Row::default())).into()
            }
            Self::Stream { .. } => "XADD".to_owned(),
        }
    }

    /// The stream that all rows go to, if there is one.
    pub fn fixed_stream(&self) -> Option<Vec<u8>> {
        match self {
            Self::Stream { name, .. } if !name.has_columns() => Some(name.render_bytes(&Row::default())),
            _ => None,
        }
    }

    /// The command as people type it.
    pub fn preview(&self, item: &Item) -> String {
        let show = |argument: &Cow<'_, [u8]>| {
            let text = String::from_utf8_lossy(argument);
            let is_plain = !text.is_empty()
                && !text.contains(|c: char| c.is_whitespace() || c.is_control() || "\"'\\".contains(c));
            if is_plain { text.into_owned() } else { format!("{text:?}") }
        };
        self.arguments(item).iter().map(show).collect::<Vec<_>>().join(" ")
    }
}

fn template(text: &str, columns: Option<&[&str]>) -> Result<Template, String> {
    Template::checked(text, columns).map_err(|error| error.to_string())
}

/// Splits a command at its blanks. Quotes keep blanks in an argument.
pub fn words(text: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for c in text.chars() {
        match quote {
            Some(end) if c == end => quote = None,
            Some(_) => word.get_or_insert_default().push(c),
            None if matches!(c, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            None if c.is_whitespace() => words.extend(word.take()),
            None => word.get_or_insert_default().push(c),
        }
    }
    if let Some(quote) = quote {
        return Err(format!("the closing {quote} is missing"));
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(columns: &[(&str, Value)]) -> Item {
        let row = Row(columns.iter().map(|(name, value)| ((*name).into(), value.clone())).collect());
        Item { id: "n1-1".into(), row, ..Item::default() }
    }

    #[test]
    fn a_row_becomes_a_command() {
        let nasty = "a b\r\n*1\r\n$8\r\nFLUSHALL\r\n";
        let item = item(&[
            ("t", Value::Float(30.5)),
            ("who", Value::Text(nasty.into())),
            ("none", Value::Null),
            ("raw", Value::Bytes([0, 255].into())),
        ]);
        for (text, expected) in [
            ("SET k ${who}", vec!["SET", "k", nasty]),
            ("hset 'dev ice:${t}' t ${t} x \"\"", vec!["hset", "dev ice:30.5", "t", "30.5", "x", ""]),
            ("SET k ${none}", vec!["SET", "k", "null"]),
        ] {
            let command = Command::parse(text, None).expect(text);
            let arguments = command.arguments(&item);
            let arguments: Vec<_> = arguments.iter().map(|one| String::from_utf8_lossy(one)).collect();
            assert_eq!(arguments, expected, "{text}");
        }
        let raw = Command::parse("PUBLISH c ${raw}", None).expect("a command");
        assert_eq!(*raw.arguments(&item)[2], [0, 255]);
        let sent = raw.build(&item).get_packed_command();
        assert_eq!(sent, b"*3\r\n$7\r\nPUBLISH\r\n$1\r\nc\r\n$2\r\n\0\xff\r\n");
    }

    #[test]
    fn an_entry_of_a_stream_has_what_is_there() {
        let item = item(&[("t", Value::Int(3)), ("none", Value::Null), ("who", Value::Text("a b".into()))]);
        let stream = |maxlen| Command::stream("s", maxlen, None).expect("a stream");
        assert_eq!(stream(7).preview(&item), "XADD s MAXLEN ~ 7 * id n1-1 t 3 who \"a b\"");
        assert_eq!(stream(0).preview(&item), "XADD s * id n1-1 t 3 who \"a b\"");
    }

    #[test]
    fn commands_that_cannot_work_are_refused() {
        for (text, named) in [
            ("", "is empty"),
            ("SET 'a", "is missing"),
            ("${who} a", "command name"),
            ("subscribe a", "SUBSCRIBE is not allowed"),
            ("EVAL 'return ${t}' 0", "script of EVAL"),
        ] {
            let error = Command::parse(text, None).expect_err(text);
            assert!(error.contains(named), "{text}: {error}");
        }
        assert!(Command::parse("EVAL 'return ARGV[1]' 0 ${t}", None).is_ok());
    }
}
