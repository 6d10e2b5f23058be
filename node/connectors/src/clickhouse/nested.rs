//! Maps and tuples, whose members are checked and converted like columns.

use std::sync::Arc;

use sql::Value;

use super::column::{Hint, Type, push_string};

#[derive(Debug)]
pub struct Element {
    name: Option<String>,
    kind: Type,
}

/// Splits at the separators that are outside parentheses and quotes.
fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let (mut depth, mut quote, mut is_escaped) = (0_i32, None, false);
    text.split(move |char: char| {
        match (quote, char) {
            _ if std::mem::take(&mut is_escaped) => {}
            (Some(_), '\\') => is_escaped = true,
            (Some(open), _) => quote = (char != open).then_some(open),
            (None, '\'' | '`') => quote = Some(char),
            (None, '(') => depth += 1,
            (None, ')') => depth -= 1,
            (None, _) => return depth == 0 && char == separator,
        }
        false
    })
}

/// Newer servers put each on a line of its own.
pub fn arguments(text: &str) -> Vec<&str> {
    split(text, ',').map(str::trim).collect()
}

pub fn elements(text: &str) -> Vec<Element> {
    let element = |declared: &str| match *split(declared, ' ').collect::<Vec<_>>() {
        [name, kind] => Element { name: Some(name.trim_matches('`').to_owned()), kind: Type::parse(kind) },
        _ => Element { name: None, kind: Type::parse(declared) },
    };
    arguments(text).into_iter().map(element).collect()
}

/// The server gives a null member its type's default, as it does for a column.
fn push_member(kind: &Type, value: &Value, out: &mut Vec<u8>) -> Result<(), Hint> {
    if *value == Value::Null {
        out.extend_from_slice(b"null");
        return Ok(());
    }
    kind.push(value, out)
}

pub fn push_map(
    keys: &Type,
    values: &Type,
    members: &[(Arc<str>, Value)],
    out: &mut Vec<u8>,
) -> Result<(), Hint> {
    out.push(b'{');
    for (at, (key, value)) in members.iter().enumerate() {
        out.extend((at > 0).then_some(b','));
        let start = out.len();
        keys.push(&Value::Text((**key).into()), out)?;
        if out[start] != b'"' {
            out.insert(start, b'"');
            out.push(b'"');
        }
        out.push(b':');
        push_member(values, value, out)?;
    }
    out.push(b'}');
    Ok(())
}

pub fn push_tuple(elements: &[Element], tuple: &Value, out: &mut Vec<u8>) -> Result<(), Hint> {
    match tuple {
        Value::List(values) if values.len() == elements.len() => {
            out.push(b'[');
            for (at, (element, value)) in elements.iter().zip(values).enumerate() {
                out.extend((at > 0).then_some(b','));
                push_member(&element.kind, value, out)?;
            }
            out.push(b']');
        }
        Value::Map(members) => {
            out.push(b'{');
            for (at, (name, value)) in members.iter().enumerate() {
                out.extend((at > 0).then_some(b','));
                push_string(out, name.as_bytes());
                out.push(b':');
                // The server's settings decide about members that the tuple lacks.
                let element = elements.iter().find(|element| element.name.as_deref() == Some(name));
                push_member(element.map_or(&Type::Other, |element| &element.kind), value, out)?;
            }
            out.push(b'}');
        }
        _ => return Err(": a tuple needs an object, or an array of its length"),
    }
    Ok(())
}
