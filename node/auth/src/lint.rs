//! Finds names and topic filters that are valid, but were almost certainly meant as something else, such as `'*'` or
//! `a,b`. MQTT allows nearly any text in both, so a client may really have such a name.

use mqtt::tenant;

/// Warnings travel in HTTP headers, and a name can have 64 KiB.
const SHOWN_CHARS_MAX: usize = 120;
const QUOTES: [char; 7] = ['\'', '"', '`', '\u{2018}', '\u{2019}', '\u{201c}', '\u{201d}'];
/// Zero-width characters, which are pasted along with a name.
const INVISIBLE: [char; 3] = ['\u{200b}', '\u{2060}', '\u{feff}'];

/// What happens to `%u`, `${clientid}` and the like in a topic filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placeholders {
    Expanded,
    Literal,
}

/// Checks a username, client ID or group name that is compared literally. `kind` says which.
pub fn name(kind: &str, name: &str) -> Option<String> {
    let local = tenant::split_name(name).map_or(name, |(_, local)| local);
    let has_wildcard = local.contains('*') || has_foreign_wildcard(local);
    let mistake = if has_wildcard { Some("is matched literally: wildcards do not work here") } else { None };
    let mistake = name_mistake(local).or(mistake)?;
    Some(format!("the {kind} {:?} {mistake}", abridged(local)))
}

/// Checks a condition of an ACL rule, in which `*` is a wildcard.
pub(crate) fn name_pattern(kind: &str, pattern: &str) -> Option<String> {
    let mistake = match pattern {
        "" => "is empty, and matches nobody",
        "all" | "any" | "everyone" | "$all" => "is an ordinary name: write * to match every name",
        "anonymous" => "is an ordinary name: write the condition `anonymous` by itself",
        _ if pattern.starts_with('@') || pattern.starts_with("group:") => {
            "is an ordinary name: a rule can refer to groups only with ${group} in a topic"
        }
        _ if pattern.starts_with('!') => "is not negated: put a rule for that name first instead",
        _ if pattern == ".*" || has_foreign_wildcard(pattern) => {
            "is matched literally: the only wildcard is *"
        }
        _ => name_mistake(pattern)?,
    };
    Some(format!("the {kind} {:?} {mistake}", abridged(pattern)))
}

/// Checks a topic filter.
pub fn filter(filter: &str, placeholders: Placeholders) -> Option<String> {
    let mistake = text_mistake(filter).or_else(|| filter_mistake(filter, placeholders))?;
    Some(format!("the topic filter {:?} {mistake}", abridged(filter)))
}

/// The text as a warning quotes it.
pub fn abridged(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

fn text_mistake(text: &str) -> Option<&'static str> {
    if text.starts_with(QUOTES) || text.ends_with(QUOTES) {
        Some("includes its quotes, which are matched literally: remove them")
    } else if text.trim() != text || text.contains(INVISIBLE) {
        Some("has surrounding whitespace or an invisible character, which is matched literally: remove it")
    } else if text.contains([',', ';']) && !has_attributes(text) {
        Some("is one value, not a list: give each value separately")
    } else {
        None
    }
}

fn name_mistake(name: &str) -> Option<&'static str> {
    let is_variable = name.starts_with('$') || has_placeholder(name);
    text_mistake(name)
        .or(is_variable.then_some("is matched literally: placeholders are not expanded in names"))
}

fn filter_mistake(filter: &str, placeholders: Placeholders) -> Option<&'static str> {
    let first = filter.split('/').next().unwrap_or_default();
    if filter.contains('*') || filter.ends_with("/>") || filter.ends_with(".>") {
        Some("is matched literally: MQTT's wildcards are + for one level and # for the rest")
    } else if placeholders == Placeholders::Literal && has_placeholder(filter) {
        Some("is matched literally: placeholders are not expanded here, so use +")
    } else if filter.split('/').any(is_foreign_placeholder) {
        Some(match placeholders {
            Placeholders::Expanded => {
                "has a level that is not a placeholder: use ${username}, ${clientid} or +"
            }
            Placeholders::Literal => "is matched literally: use + for a level that varies",
        })
    } else if filter.len() > 1 && filter.ends_with('/') {
        Some("ends with an empty level: append # to match the topics below it")
    } else if first != "$SYS" && first.eq_ignore_ascii_case("$SYS") {
        Some("does not match $SYS: topics are case-sensitive")
    } else {
        None
    }
}

/// Distinguished names and Azure-style usernames legitimately contain commas and question marks.
fn has_attributes(text: &str) -> bool {
    text.contains('=')
}

/// Whether a name has a wildcard of MQTT, SQL, a shell or a regular expression, other than `*`.
fn has_foreign_wildcard(name: &str) -> bool {
    let has_class = name.contains('[') && name.contains(']') || name.starts_with('(') && name.contains('|');
    let has_wildcard = name.starts_with('^') || name.ends_with(['#', '+', '%']) || name.contains('?');
    (has_class || has_wildcard || name.contains("\\d")) && !has_attributes(name)
}

fn has_placeholder(text: &str) -> bool {
    ["%u", "%c", "${"].iter().any(|placeholder| text.contains(placeholder))
}

/// Whether a level is a placeholder in the syntax of another broker, or of documentation.
fn is_foreign_placeholder(level: &str) -> bool {
    const WORDS: [&str; 10] =
        ["%U", "%C", "%g", "%username", "%clientid", "$user", "$username", "$client", "$clientid", "$group"];
    let inner = level.strip_prefix(['{', '<']).and_then(|rest| rest.strip_suffix(['}', '>']));
    // A GUID in braces is an ordinary level.
    WORDS.contains(&level) || inner.is_some_and(|inner| !inner.contains(|c: char| c.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_look_like_syntax_are_reported() {
        for text in
            ["'ann'", "\u{201c}ann\u{201d}", "a,b", "a;b", " ann", "ann\u{200b}", "dev-#", "dev-?", "%u"]
        {
            assert!(name("user", text).is_some(), "{text}");
            assert!(name("user", &format!("$tenant/acme/{text}")).is_some(), "{text}");
            assert!(name_pattern("user", text).is_some(), "{text}");
        }
        assert!(name("user", "dev-*").is_some());
        assert_eq!(name_pattern("user", "dev-*"), None);
    }

    #[test]
    fn real_world_names_are_not_reported() {
        for text in [
            "o'brien",
            "Ann Lee",
            "a+b@example.com",
            "+4930123",
            "CN=a,O=b",
            "auth0|17",
            "hub/d/?api-version=1",
        ] {
            assert_eq!(name("user", &format!("$tenant/acme/{text}")), None);
            assert_eq!(name_pattern("user", text), None);
        }
    }

    #[test]
    fn filters_are_reported_only_if_they_look_like_other_syntax() {
        for placeholders in [Placeholders::Expanded, Placeholders::Literal] {
            for text in
                ["'a/b'", "a,b", "a/*", "a.>", "a/", "a/{id}/b", "a/<id>", "a/$username", "$sys/#", "a "]
            {
                assert!(filter(text, placeholders).is_some(), "{text}");
            }
            for text in ["#", "/a/+", "/", "$SYS/#", "homie/+/$state", "living room/lamp", "a/{12-ab}"] {
                assert_eq!(filter(text, placeholders), None);
            }
        }
        assert!(filter("a/${username}", Placeholders::Literal).is_some());
        assert_eq!(filter("a/${username}/%c", Placeholders::Expanded), None);
    }
}
