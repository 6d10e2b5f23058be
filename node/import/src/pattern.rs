//! Topic patterns in the syntax of rules, as text.

use auth::Effect;

/// Together these match every topic.
pub(crate) const EVERYTHING: [&str; 2] = ["#", "$#"];

/// Whether rules would substitute something in this text.
pub(crate) fn has_placeholder(text: &str) -> bool {
    ["%c", "%u", "${"].iter().any(|placeholder| text.contains(placeholder))
}

/// The patterns for a filter whose leading wildcard also matches topics that begin with `$`.
pub(crate) fn including_dollar(filter: &str) -> Vec<String> {
    let dollar = filter.starts_with(['#', '+']).then(|| format!("${filter}"));
    [filter.to_owned()].into_iter().chain(dollar).collect()
}

/// Replaces some levels by `+`.
pub(crate) fn widen(pattern: &str, is_widened: impl Fn(&str) -> bool) -> String {
    pattern.split('/').map(|level| if is_widened(level) { "+" } else { level }).collect::<Vec<_>>().join("/")
}

/// Replaces the first level that `is_cut` accepts, and all after it, by `#`.
pub(crate) fn truncate(pattern: &str, is_cut: impl Fn(&str) -> bool) -> Option<String> {
    let levels: Vec<&str> = pattern.split('/').collect();
    let cut = levels.iter().position(|level| is_cut(level))?;
    Some([&levels[..cut], &["#"]].concat().join("/"))
}

/// The topics that both patterns match. Where a placeholder meets other text, the result depends on the client:
/// it is then empty for an allow rule, and assumes that they are equal for a deny rule.
pub(crate) fn intersect(one: &str, other: &str, effect: Effect) -> Option<String> {
    let is_dollar = one.starts_with('$') && !one.starts_with("${");
    if is_dollar != (other.starts_with('$') && !other.starts_with("${")) {
        return None;
    }
    let (mut one, mut other) = (levels(one), levels(other));
    let mut both = Vec::new();
    loop {
        match (one.next(), other.next()) {
            (None, None) => break,
            (Some("#"), level) => {
                both.extend(level.into_iter().chain(other));
                break;
            }
            (level, Some("#")) => {
                both.extend(level.into_iter().chain(one));
                break;
            }
            (Some("+"), Some(level)) | (Some(level), Some("+")) => both.push(level),
            (Some(a), Some(b)) if a == b || effect == Effect::Deny && has_placeholder(b) => both.push(a),
            (Some(a), Some(b)) if effect == Effect::Deny && has_placeholder(a) => both.push(b),
            _ => return None,
        }
    }
    let both = both.join("/");
    let both = if is_dollar && !both.starts_with('$') { format!("${both}") } else { both };
    // `/#` and `+` have only the empty topic in common, which does not exist.
    Some(both).filter(|both| !both.is_empty())
}

/// The levels, with `$#` and `$+` as plain wildcards.
fn levels(pattern: &str) -> std::str::Split<'_, char> {
    pattern.strip_prefix('$').filter(|rest| rest.starts_with(['#', '+'])).unwrap_or(pattern).split('/')
}
