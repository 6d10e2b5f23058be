//! `rookery users …`

mod credentials;
mod first_user;
mod generate;
mod names;

use std::io::{IsTerminal as _, stderr, stdin};
use std::num::NonZeroU32;
use std::path::Path;

use api::presence::{UserBacklog, UserPresence};
use api::settings::{UserInfo, UserPage, UserRequest};
use auth::UserTable;
use auth::scram::{SALT_BYTES, Verifier};
use import::{Credential, mosquitto};
use schemars::JsonSchema;
use serde::Serialize;
use util::env;

pub(super) use self::credentials::CredentialLine;
pub(super) use self::first_user::FirstUser;
use super::args::{Format, UsersCommand};
use super::client::{Api, escape};
use super::definitions::Request;
use super::exit::{Exit, Failure};
use super::{input, out, password, rules, tenants, warnings};

/// Users per request.
const PAGE: usize = 1_000;

/// The user that was added or updated.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Added {
    user: String,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Imported {
    /// The number of users imported.
    imported: usize,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ScramLine {
    user: String,
    /// The line for the file; keep it secret.
    line: String,
}

pub async fn run(command: UsersCommand, format: Format) -> Result<(), Failure> {
    match command {
        UsersCommand::Ls(api) => {
            let users = list(&Api::new(api.api)).await?;
            out::show(format, &users, |users| table(users))
        }
        UsersCommand::Add { api, name, password_file, grace, rule } => {
            add(&Api::new(api.api), &name, &password_file, grace.map(|grace| grace.as_secs()), &rule).await?;
            out::done(format, &Added { user: name })
        }
        UsersCommand::Generate(args) => generate::run(&Api::new(args.api.api.clone()), &args, format).await,
        UsersCommand::Rm { api, name, keep_sessions, yes } => {
            let (api, shown) = (Api::new(api.api), out::printable(&name));
            if !keep_sessions
                && out::will_prompt(yes)
                && let Some(loss) = removal_loss(&api, &name).await?
            {
                out::confirm(&format!("Remove {shown} and discard {loss}?"), yes)?;
            }
            let query = if keep_sessions { "?keep_sessions=true" } else { "" };
            api.delete::<()>(&format!("{}{query}", path(&name))).await?;
            out::say(&format!("removed {shown} and disconnected its clients"));
            out::done(format, &out::Removed { removed: name })
        }
        UsersCommand::Presence { api, name } => {
            let presence: UserPresence = Api::new(api.api).get(&format!("{}/presence", path(&name))).await?;
            out::show(format, &presence, presence_text)
        }
        UsersCommand::Quotas { api, name, quotas } => {
            tenants::of_user(&Api::new(api.api), &name, quotas, format).await
        }
        UsersCommand::Import { api, file } => {
            let imported = import_file(&Api::new(api.api), &file).await?;
            out::done(format, &Imported { imported })
        }
        UsersCommand::Scram { name, password_file, iterations } => {
            scram(&name, &password_file, iterations, format)
        }
    }
}

/// Describes the queued messages that removing the user would discard, if any.
pub(crate) async fn removal_loss(api: &Api, name: &str) -> Result<Option<String>, Failure> {
    let UserBacklog { queued, partial, .. } = api.get(&format!("{}/backlog", path(name))).await?;
    let bound = if partial { "at least " } else { "" };
    Ok((queued > 0 || partial).then(|| format!("the queued messages ({bound}{queued}) of its sessions")))
}

async fn add(
    api: &Api,
    name: &str,
    password_file: &Path,
    grace_s: Option<u64>,
    new_rules: &[String],
) -> Result<(), Failure> {
    auth::prepare_username(name).map_err(|error| usage(format!("the username {error}")))?;
    let mut new_rules = rules::parse_options(new_rules, api.tenant())?;
    let user =
        UserRequest { password: Some(text_password(password_file)?), grace_s, ..UserRequest::default() };
    if let Some(first) = FirstUser::check(api).await? {
        first.warn(&new_rules);
        // A script may inherit a terminal, but it does not type the password.
        let is_interactive =
            password_file == Path::new("-") && stdin().is_terminal() && stderr().is_terminal();
        if is_interactive && new_rules.is_empty() {
            new_rules = first.prompt(api.tenant())?;
        }
    }
    // Rules go first, so that the clients they allow are never denied in between.
    rules::append(api, new_rules).await?;
    let warned = warnings::count();
    api.put::<()>(&path(name), &user).await?;
    out::say(&format!("{} {}", out::printable(name), outcome(warned)));
    Ok(())
}

/// Returns the number of users imported.
async fn import_file(api: &Api, file: &Path) -> Result<usize, Failure> {
    let read = mosquitto::users(&input::text(file)?).map_err(|lines| input::usage_error(file, &lines))?;
    input::note(file, &read.skipped);
    let total = read.found.len();
    if total > 0
        && let Some(first) = FirstUser::check(api).await?
    {
        first.warn(&[]);
    }
    let warned = warnings::count();
    for (done, (name, hash)) in read.found.iter().enumerate() {
        Request::set_user(name, &Credential::Hash(hash.clone())).execute(api).await.map_err(
            |mut failure| {
                let (file, cause) = (file.display(), &failure.message);
                failure.message =
                    format!("{file}: user {name:?}: {cause} ({done} of {total} users imported)");
                failure
            },
        )?;
    }
    out::say(&format!("{total} users {}", outcome(warned)));
    Ok(total)
}

/// A node's warning may say that a user cannot log in. `warned`: the number of warnings before the request.
fn outcome(warned: usize) -> &'static str {
    if warnings::count() == warned { "can log in" } else { "saved, with warnings" }
}

pub(super) fn path(name: &str) -> String {
    format!("/api/v1/users/{}", escape(name))
}

fn usage(what: impl Into<String>) -> Failure {
    Failure::new(Exit::Usage, what)
}

pub(super) fn text_password(file: &Path) -> Result<String, Failure> {
    password_as_text(password::read(file)?)
}

pub(super) fn password_as_text(bytes: Vec<u8>) -> Result<String, Failure> {
    let password = String::from_utf8(bytes).map_err(|_| usage("the password is not UTF-8 text"))?;
    if password.is_empty() { Err(usage("the password is empty")) } else { Ok(password) }
}

pub(super) async fn list(api: &Api) -> Result<Vec<UserInfo>, Failure> {
    let mut users = Vec::new();
    let mut cursor = String::new();
    loop {
        let page: UserPage = api.get(&format!("/api/v1/users?limit={PAGE}{cursor}")).await?;
        users.extend(page.users);
        let Some(next) = page.next else { return Ok(users) };
        cursor = format!("&cursor={}", escape(&next));
    }
}

fn table(users: &[UserInfo]) -> String {
    let rows = users.iter().map(|user| {
        let scram = if user.scram { "yes" } else { "no" };
        let iterations = user.scram_iterations.map_or_else(String::new, |iterations| iterations.to_string());
        [
            user.name.clone(),
            user.password.clone().unwrap_or_default(),
            scram.to_owned(),
            iterations,
            super::units::age(user.grace_s.map(|seconds| seconds * 1_000)),
        ]
    });
    out::table(["USER", "PASSWORD", "SCRAM", "ITERATIONS", "GRACE"], rows)
}

fn presence_text(presence: &UserPresence) -> String {
    let devices = match presence.devices.as_slice() {
        [] => String::new(),
        devices => format!(" ({})", devices.join(", ")),
    };
    let state = if presence.online { "online" } else { "offline" };
    let summary = out::printable(&format!("{} is {state}{devices}", presence.username));
    if presence.clients.is_empty() {
        return format!("{summary}\n");
    }
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let now_ms = env::wall_ms();
    let rows = presence.clients.iter().map(|client| {
        let state = if client.online { "connected" } else { "offline" }.to_owned();
        let for_s = client.since_ms.map(|since_ms| now_ms.saturating_sub(since_ms) / 1_000);
        [
            client.clientid.clone(),
            state,
            text(&client.device),
            text(&client.node),
            text(&client.ipaddress),
            for_s.map_or_else(String::new, |seconds| seconds.to_string()),
        ]
    });
    format!("{summary}\n{}", out::listing(["CLIENT", "STATE", "DEVICE", "NODE", "ADDRESS", "FOR (S)"], rows))
}

fn scram(name: &str, password_file: &Path, iterations: u32, format: Format) -> Result<(), Failure> {
    let password = text_password(password_file)?;
    let mut salt = [0; SALT_BYTES];
    aws_lc_rs::rand::fill(&mut salt)
        .map_err(|_| Failure::new(Exit::Error, "the system random number generator failed"))?;
    let iterations = NonZeroU32::new(iterations).ok_or_else(|| usage("--iterations must not be 0"))?;
    let verifier = Verifier::derive(&password, &salt, iterations)
        .map_err(|error| usage(format!("the password {error}")))?;
    let line = UserTable::line(name, &verifier).map_err(|error| usage(error.to_string()))?;
    out::show(format, &ScramLine { user: name.to_owned(), line }, |scram| format!("{}\n", scram.line))
}
