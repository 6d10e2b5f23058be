//! `rookery config …`, and how commands read a configuration.

use std::fmt::Write as _;
use std::path::Path;

use api::configuration::{ChangedKey, ConfigKey, Reloaded, RunningConfig};
use config::{Config, ConfigError, Effective, EffectiveKey, Sources};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use util::open_enum::OpenEnum;
use util::settings::Applies;

use super::args::{ConfigCommand, Format, SourceArgs};
use super::client::Api;
use super::exit::{Exit, Failure};
use super::{local, out};

/// A valid configuration.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Good {
    /// Always true: errors go to stderr.
    ok: bool,
    /// The node's name.
    node: String,
    /// The file that was checked; null if none was read.
    file: Option<String>,
}

impl From<SourceArgs> for Sources {
    fn from(SourceArgs { config, set }: SourceArgs) -> Self {
        Self { file: config, assignments: set }
    }
}

pub async fn run(command: ConfigCommand, format: Format) -> Result<(), Failure> {
    match command {
        ConfigCommand::Check(sources) => {
            let sources = Sources::from(sources);
            warn_of_unread_files(&sources);
            let loaded = load(&sources)?;
            for warning in loaded.warnings() {
                out::say(&format!("warning: {}", out::escaped(&warning)));
            }
            let file = sources.file.map(|file| file.display().to_string());
            out::show(format, &Good { ok: true, node: loaded.config().node_name(), file }, |good| match &good
                .file
            {
                Some(file) => format!("{}: configuration is valid\n", out::escaped(file)),
                None => "no configuration file was read; the defaults and overrides are valid\n".to_owned(),
            })
        }
        ConfigCommand::Show { sources, origin } => show(&sources.into(), origin, format),
        ConfigCommand::Example => out::file(format, "a configuration file", &Config::example()),
        ConfigCommand::Schema => out::show(format, &Config::schema(), |schema| format!("{schema:#}\n")),
        ConfigCommand::Running(api) => {
            let running: RunningConfig = Api::new(api.api).get("/api/v1/config").await?;
            out::show(format, &running, describe)
        }
        ConfigCommand::Reload(api) => {
            let reloaded: Reloaded = Api::new(api.api).post("/api/v1/config/reload", &()).await?;
            out::show(format, &reloaded, describe_changes)
        }
    }
}

/// Without `--config` no file is read, which surprises users who have one in a conventional place.
pub fn warn_of_unread_files(sources: &Sources) {
    if sources.file.is_some() {
        return;
    }
    for file in ["rookery.toml", local::SERVICE] {
        if Path::new(file).is_file() {
            out::say(&format!("warning: {file} exists but was not read: pass --config {file} to use it"));
        }
    }
}

/// Reads the configuration without checking it.
pub fn read(sources: &Sources) -> Result<Effective, Failure> {
    sources.read().map_err(wrong)
}

/// Reads the configuration and checks that a node can start with it.
pub fn load(sources: &Sources) -> Result<Effective, Failure> {
    let effective = read(sources)?;
    check(&effective)?;
    Ok(effective)
}

/// Checks that a node can start with it.
pub fn check(effective: &Effective) -> Result<(), Failure> {
    server::check_config(effective).map_err(wrong)
}

fn wrong(error: ConfigError) -> Failure {
    Failure::new(Exit::Usage, error.to_string())
}

/// Errors come after the values, whose origins help to fix them.
fn show(sources: &Sources, with_origin: bool, format: Format) -> Result<(), Failure> {
    warn_of_unread_files(sources);
    let effective = sources.read().map_err(wrong)?;
    match format {
        Format::Table => out::file(format, "a configuration file", &as_file(&effective, with_origin))?,
        Format::Json => out::show(format, &ConfigKey::all(&effective), |_| String::new())?,
    }
    check(&effective)
}

/// Formats a configuration file. Origins are comments, aligned within a section.
fn as_file(effective: &Effective, with_origin: bool) -> String {
    let keys = effective.keys();
    let mut text = String::new();
    for section in keys.chunk_by(|a, b| a.section == b.section) {
        let lines: Vec<String> = section.iter().map(line).collect();
        let width = lines.iter().map(|line| line.chars().count()).filter(|width| *width <= 60).max();
        let width = width.unwrap_or(0);
        let _ = writeln!(text, "{}[{}]", if text.is_empty() { "" } else { "\n" }, section[0].section);
        for (line, key) in lines.iter().zip(section) {
            let _ = match with_origin {
                true => writeln!(text, "{line:width$}  # {}", origin(key)),
                false => writeln!(text, "{line}"),
            };
        }
    }
    text
}

/// A secret becomes a comment, so that no placeholder is read back as its value.
fn line(key: &EffectiveKey<'_>) -> String {
    match &key.value {
        Some(value) => format!("{} = {value}", key.name),
        None => format!("#{} is set, and not shown", key.name),
    }
}

fn origin(key: &EffectiveKey<'_>) -> String {
    key.origin.map_or_else(|| "default".to_owned(), |place| out::escaped(&place.to_string()))
}

/// A value in a table.
fn shown(value: Option<&Value>) -> String {
    match value {
        None => "(secret)".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(value) => value.to_string(),
    }
}

fn takes(applies: &OpenEnum<Applies>) -> String {
    let takes = match applies {
        OpenEnum::Known(Applies::Restart) => "restart",
        OpenEnum::Known(Applies::NewConnections) => "reload, new connections",
        OpenEnum::Known(Applies::Reload) => "reload",
        OpenEnum::Unknown(name) => name.as_str(),
    };
    takes.to_owned()
}

fn describe(running: &RunningConfig) -> String {
    let rows = running.keys.iter().map(|key| {
        let pending = key.pending.as_ref().map(|pending| shown(pending.value.as_ref()));
        [
            key.key.clone(),
            shown(key.value.as_ref()),
            pending.unwrap_or_default(),
            takes(&key.applies),
            key.origin.clone(),
        ]
    });
    let mut text = out::table(["KEY", "VALUE", "AFTER RESTART", "A CHANGE TAKES", "ORIGIN"], rows);
    if let Some(error) = &running.error {
        let _ = writeln!(text, "\nthe last reload failed:");
        for line in error.lines() {
            let _ = writeln!(text, "{}", out::escaped(line));
        }
    }
    text
}

fn describe_changes(reloaded: &Reloaded) -> String {
    let row = |key: &ChangedKey, counts: &str| {
        let [before, after] = [&key.before, &key.after].map(|value| shown(value.as_ref()));
        [key.key.clone(), before, after, counts.to_owned()]
    };
    let in_force = reloaded.in_force.iter().map(|key| match &key.applies {
        OpenEnum::Known(Applies::NewConnections) => row(key, "for new connections"),
        OpenEnum::Known(Applies::Reload | Applies::Restart) => row(key, "now"),
        OpenEnum::Unknown(name) => row(key, name),
    });
    let waiting = reloaded.needs_restart.iter().map(|key| row(key, "after a restart"));
    let rows: Vec<_> = in_force.chain(waiting).collect();
    if rows.is_empty() {
        return "no changes\n".to_owned();
    }
    out::table(["KEY", "BEFORE", "AFTER", "IN FORCE"], rows)
}
