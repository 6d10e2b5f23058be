//! Translates the files of mosquitto and EMQX into users, rules, flows and configuration. `DESIGN.md` has the
//! decisions.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod acl;
mod detect;
mod emqx;
mod json;
pub mod mosquitto;
mod mount;
mod notes;
mod pattern;
mod plan;
mod reconcile;
mod source;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

pub use notes::{Location, Note, NoteKind, Notes};
pub use plan::{Credential, Flow, Plan, User};
pub use reconcile::{Changes, ClusterState, Conflict, ExistingUsers, Overrides, reconcile};

use detect::Format;

/// What the files do not say.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The port of the mosquitto listener whose access settings are imported.
    pub listener: Option<u16>,
    /// Where the absolute paths in `mosquitto.conf` point. `None`: the import stops if that is ambiguous.
    pub paths: Option<PathOrigin>,
    /// The original accepts clients without a user name. `mosquitto.conf` takes precedence.
    pub allow_anonymous: bool,
    /// EMQX's `authorization.no_match` is `allow`.
    pub allow_unmatched: bool,
    /// How EMQX has hashed the passwords.
    pub password_hash: Option<auth::HashScheme>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathOrigin {
    /// To another host or a container, whose files were copied along with the configuration.
    Copy,
    Host,
}

/// Reads the files of one broker, and those that they name. Blocks. The plan must not be applied if its notes
/// [have errors](Notes::has_errors).
pub fn plan(paths: &[PathBuf], options: &Options) -> Plan {
    let mut plan = Plan::default();
    let (mut of_mosquitto, mut of_emqx) = (Vec::new(), Vec::new());
    for path in paths {
        let Some(source) = plan.read(path, &Location::of(path)) else { continue };
        match detect::format(&source, &mut plan.notes) {
            Some(Format::Mosquitto(format)) => of_mosquitto.push((source, format)),
            Some(Format::Emqx(format)) => of_emqx.push((source, format)),
            None => {}
        }
    }
    match (of_mosquitto.first(), of_emqx.first()) {
        (Some((other, _)), Some((source, _))) => {
            let what = format!(
                "is an EMQX file, but {} is a mosquitto file: import one broker at a time",
                other.path.display()
            );
            plan.notes.error(&source.whole(), what);
        }
        (Some(_), None) => mosquitto::import(of_mosquitto, options, &mut plan),
        (None, Some(_)) => emqx::import(&of_emqx, options, &mut plan),
        (None, None) => {}
    }
    if let Some(path) = paths.first() {
        plan.keep_plaintext_logins(&Location::of(path));
    }
    plan
}
