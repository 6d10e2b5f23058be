//! Reads the sources of a configuration: file, environment, command line.

use std::path::Path;

use toml::Spanned;
use toml::de::{DeTable, DeValue};
use util::settings::{Input, Section, SettingError};

use super::error::{Location, Problem, nearest};
use super::origin::Origins;
use super::{Config, SECTIONS};

/// Variables with this prefix name configuration keys; `__` stands for a dot.
pub(super) const ENV_PREFIX: &str = "ROOKERY__";

/// The result of the sources read so far, and their problems.
#[derive(Default)]
pub(super) struct Reader {
    pub config: Config,
    pub origins: Origins,
    pub problems: Vec<Problem>,
}

impl Reader {
    pub fn file(&mut self, path: &Path, text: &str) {
        let (root, errors) = DeTable::parse_recoverable(text);
        for error in errors {
            let line = error.span().map_or(1, |span| line_of(text, span.start));
            self.problems.push(Problem::in_file(path, line, error.message().replace('\n', "; ")));
        }
        Walk { reader: self, path, text }.table("", root.get_ref());
    }

    pub fn environment(&mut self, variables: impl Iterator<Item = (String, String)>) {
        let mut named: Vec<_> = variables.filter(|(name, _)| name.starts_with(ENV_PREFIX)).collect();
        named.sort();
        for (name, value) in named {
            if value.contains(char::REPLACEMENT_CHARACTER) {
                self.problems.push(Problem::new(Location::Environment(name), "is not UTF-8"));
                continue;
            }
            let key = name[ENV_PREFIX.len()..].to_ascii_lowercase().replace("__", ".");
            self.set_text(&key, &value, Location::Environment(name), |key| {
                format!("{ENV_PREFIX}{}", key.to_ascii_uppercase().replace('.', "__"))
            });
        }
    }

    /// `assignments` are of the form `key=value`.
    pub fn assignments(&mut self, assignments: &[String]) {
        for assignment in assignments {
            let Some((key, value)) = assignment.split_once('=') else {
                self.problems.push(Problem::new(Location::Set(assignment.clone()), "expected key=value"));
                continue;
            };
            let place = Location::Set(key.trim().to_owned());
            if is_secret(&self.config, key.trim()) {
                let what = "is a secret, and command-line arguments are visible to all local users: use an \
                 environment variable or a file";
                self.problems.push(Problem::new(place, what));
                continue;
            }
            self.set_text(key.trim(), value.trim(), place, str::to_owned);
        }
    }

    /// Refuses named listeners whose `bind` no source sets. Otherwise a misspelt name would declare another listener,
    /// and its keys would silently have no effect.
    pub fn require_addresses(&mut self) {
        // An invalid `bind` has been reported already.
        if !self.problems.is_empty() {
            return;
        }
        for section in self.config.listeners.named.sections() {
            if !self.origins.contains_key(&format!("{section}.bind")) {
                let what = "is not set: check the listener's name, or give it an IP address and port (\"\" disables it)";
                self.problems.push(Problem::new(Location::KeyOf { section, key: "bind" }, what));
            }
        }
    }

    fn set_text(&mut self, path: &str, value: &str, place: Location, spell: impl Fn(&str) -> String) {
        let what = match self.set(path, &Input::Text(value), || place.clone()) {
            Some(Ok(())) => return,
            Some(Err(error)) => error.to_string(),
            None => unknown(&self.config, path, spell),
        };
        self.problems.push(Problem::new(place, what));
    }

    /// `None`: there is no such key.
    fn set(
        &mut self,
        path: &str,
        input: &Input<'_>,
        place: impl FnOnce() -> Location,
    ) -> Option<Result<(), SettingError>> {
        let (section, key) = path.rsplit_once('.')?;
        if let Err(error) = self.config.listeners.named.declare(section) {
            return Some(Err(SettingError::invalid(error)));
        }
        let result = self.config.section_mut(section)?.set(key, input)?;
        if result.is_ok() {
            self.origins.insert(path.to_owned(), place());
        }
        Some(result)
    }
}

fn is_secret(config: &Config, path: &str) -> bool {
    let Some((section, name)) = path.rsplit_once('.') else { return false };
    let keys = config.section(section).map(Section::keys).unwrap_or_default();
    keys.iter().any(|key| key.name == name && key.secret)
}

fn unknown(config: &Config, path: &str, spell: impl Fn(&str) -> String) -> String {
    if config.section(path).is_some() || path_of_sections(path) {
        return format!("{path} is a section, not a key");
    }
    let keys = config.key_paths();
    match nearest(path, keys.iter().map(String::as_str)) {
        Some(near) => format!("unknown key {}, did you mean {}?", spell(path), spell(near)),
        None => format!("unknown key {}; `rookery config example` lists all keys", spell(path)),
    }
}

/// Whether `path` is only the beginning of sections' paths, such as `listeners`.
fn path_of_sections(path: &str) -> bool {
    SECTIONS.iter().any(|s| s.strip_prefix(path).is_some_and(|rest| rest.starts_with('.')))
}

struct Walk<'a> {
    reader: &'a mut Reader,
    path: &'a Path,
    text: &'a str,
}

impl Walk<'_> {
    fn table(&mut self, prefix: &str, table: &DeTable<'_>) {
        for (key, value) in table {
            let path = if prefix.is_empty() {
                key.get_ref().to_string()
            } else {
                format!("{prefix}.{}", key.get_ref())
            };
            let is_section = SECTIONS.contains(&path.as_str()) || path_of_sections(&path);
            let problem = match value.get_ref() {
                DeValue::Table(inner) if is_section => {
                    self.table(&path, inner);
                    None
                }
                DeValue::Table(inner) => match self.reader.config.listeners.named.declare(&path) {
                    Ok(true) => {
                        self.table(&path, inner);
                        None
                    }
                    Ok(false) => self.value(&path, key.span().start, value),
                    Err(error) => Some((key.span().start, format!("{path}: {error}"))),
                },
                _ => self.value(&path, key.span().start, value),
            };
            if let Some((offset, what)) = problem {
                let line = line_of(self.text, offset);
                self.reader.problems.push(Problem::in_file(self.path, line, what));
            }
        }
    }

    /// Sets the key at `key_offset`. Returns the problem, if any, with its offset in the file.
    fn value(
        &mut self,
        path: &str,
        key_offset: usize,
        value: &Spanned<DeValue<'_>>,
    ) -> Option<(usize, String)> {
        let (file, line) = (self.path, line_of(self.text, value.span().start));
        let place = || Location::File { path: file.to_owned(), line };
        match self.reader.set(path, &Input::Toml(value.get_ref()), place) {
            Some(Ok(())) => None,
            Some(Err(what)) => Some((value.span().start, format!("{path}: {what}"))),
            None => Some((key_offset, unknown(&self.reader.config, path, str::to_owned))),
        }
    }
}

fn line_of(text: &str, offset: usize) -> usize {
    1 + text.as_bytes()[..offset.min(text.len())].iter().filter(|b| **b == b'\n').count()
}
