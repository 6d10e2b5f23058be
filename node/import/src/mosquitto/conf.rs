//! Parses `mosquitto.conf` and its `include_dir` into sections.

use std::path::{Path, PathBuf};

use util::text;

use super::options::{Scope, scope};
use crate::source::Source;
use crate::{Location, Notes, Plan};

/// A line of the configuration.
// Not `Debug`: the value may be a password.
#[derive(Clone)]
pub(super) struct Setting {
    pub at: Location,
    pub name: String,
    pub value: String,
}

impl Setting {
    pub fn words(&self) -> std::str::SplitWhitespace<'_> {
        self.value.split_whitespace()
    }

    pub fn word(&self) -> &str {
        self.words().next().unwrap_or_default()
    }

    pub fn flag(&self, notes: &mut Notes) -> bool {
        if !matches!(self.word(), "true" | "1" | "false" | "0") {
            notes.error(&self.at, format!("{} must be true or false", self.name));
        }
        matches!(self.word(), "true" | "1")
    }
}

#[derive(Default)]
pub(super) struct Section(pub Vec<Setting>);

impl Section {
    /// The last setting of that name.
    pub fn get(&self, name: &str) -> Option<&Setting> {
        self.any_of(&[name])
    }

    /// The last setting with one of these names.
    pub fn any_of(&self, names: &[&str]) -> Option<&Setting> {
        self.0.iter().rev().find(|setting| names.contains(&&*setting.name))
    }

    pub fn is_set(&self, name: &str, notes: &mut Notes) -> bool {
        self.get(name).is_some_and(|setting| setting.flag(notes))
    }
}

pub(super) struct Conf {
    pub at: Location,
    directory: PathBuf,
    pub global: Section,
    /// The first is the default listener; the others begin with their `listener` line.
    pub listeners: Vec<Section>,
    /// Each begins with its `connection` line.
    pub bridges: Vec<Section>,
    pub per_listener: bool,
}

impl Conf {
    pub fn read(source: &Source, plan: &mut Plan) -> Self {
        let mut conf = Self {
            at: source.whole(),
            directory: source.path.parent().map(Path::to_owned).unwrap_or_default(),
            global: Section::default(),
            listeners: vec![Section::default()],
            bridges: Vec::new(),
            per_listener: false,
        };
        conf.parse(source, true, plan);
        conf
    }

    /// Finds the file that a setting names. The configuration may be a copy, or from a container, so a path that
    /// does not exist is also looked for beside it.
    pub fn resolve(&self, setting: &Setting, notes: &mut Notes) -> PathBuf {
        let written = setting.value.trim_matches('"');
        let path = self.directory.join(written);
        if path.exists() {
            return path;
        }
        let parts: Vec<&str> = written.split(['/', '\\']).filter(|part| !part.is_empty()).collect();
        let mut beside = (0..parts.len()).map(|from| self.directory.join(parts[from..].join("/")));
        let Some(found) = beside.find(|path| path.exists()) else { return path };
        notes.note(&setting.at, format!("{written} does not exist here, so {} is used", found.display()));
        found
    }

    fn parse(&mut self, source: &Source, is_main: bool, plan: &mut Plan) {
        // As in mosquitto, a section does not continue into an included file.
        let (mut listener, mut bridge) = (0, None);
        for (number, line) in text::lines(&source.text) {
            let (name, value) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
            let setting = Setting { at: source.at(number), name: name.into(), value: value.trim().into() };
            let at = &setting.at;
            match (name, scope(name)) {
                (_, None) => {
                    let is_name = name.chars().all(|c| c.is_ascii_lowercase() || c == '_');
                    let name = if is_name { name } else { "this" };
                    let what = "is not an option that can be imported, and may restrict access: correct it, or \
                                remove it from a copy of the file";
                    plan.notes.error(at, format!("{name} {what}"));
                }
                (_, Some(Scope::Skipped(why))) => plan.notes.skipped(at, format!("{name} {why}")),
                _ if setting.value.is_empty() => plan.notes.error(at, format!("{name} needs a value")),
                ("include_dir", _) if is_main => self.include(&setting, plan),
                ("include_dir", _) => {
                    plan.notes.skipped(at, "mosquitto ignores include_dir in an included file")
                }
                ("per_listener_settings", _) => self.per_listener = setting.flag(&mut plan.notes),
                ("listener", _) => {
                    listener = self.listeners.len();
                    self.listeners.push(Section(vec![setting]));
                }
                ("connection", _) => {
                    bridge = Some(self.bridges.len());
                    self.bridges.push(Section(vec![setting]));
                }
                ("port" | "bind_address", _) => self.listeners[0].0.push(setting),
                (_, Some(Scope::Listener)) => self.listeners[listener].0.push(setting),
                (_, Some(Scope::Security)) if self.per_listener => self.listeners[listener].0.push(setting),
                (_, Some(Scope::Security | Scope::Global)) => self.global.0.push(setting),
                (_, Some(Scope::Bridge)) => match bridge {
                    Some(bridge) => self.bridges[bridge].0.push(setting),
                    None => plan.notes.error(at, format!("{name} must follow a connection line")),
                },
            }
        }
    }

    fn include(&mut self, setting: &Setting, plan: &mut Plan) {
        let directory = self.resolve(setting, &mut plan.notes);
        let listed = std::fs::read_dir(&directory)
            .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>());
        let mut paths = match listed {
            Ok(paths) => paths,
            Err(error) => {
                return plan
                    .notes
                    .error(&setting.at, format!("cannot read {}: {error}", directory.display()));
            }
        };
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
        // mosquitto's order: alphabetical, with a capital before its small letter.
        paths.sort_by_cached_key(|path| {
            let name = path.to_string_lossy();
            name.bytes().map(|byte| (byte.to_ascii_lowercase(), byte)).collect::<Vec<_>>()
        });
        for path in paths {
            if let Some(source) = plan.read(&path, &setting.at) {
                self.parse(&source, false, plan);
            }
        }
    }
}
