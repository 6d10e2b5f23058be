//! `rookery users generate`. Passwords are generated here and written out before the cluster gets their hashes. So no
//! failure leaves a user with an unknown password, and a batch whose outcome is unknown can be sent again.

use std::collections::HashSet;
use std::time::Duration;
use std::{io, thread};

use api::settings::{BatchUser, USER_BATCH_MAX, UserBatchRequest, UserBatchResult};
use auth::GeneratedPassword;
use util::env;

use super::credentials::{Credential, CredentialsFile, header};
use super::first_user::FirstUser;
use super::names;
use crate::args::{Format, GenerateArgs};
use crate::client::Api;
use crate::exit::{Exit, Failure};
use crate::{out, rules};

const PATH: &str = "/api/v1/users";
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

pub async fn run(api: &Api, args: &GenerateArgs, format: Format) -> Result<(), Failure> {
    let names = names::select(args)?;
    let new_rules = rules::parse_options(&args.rule, api.tenant())?;
    let path = args.file.as_deref().filter(|path| path.as_os_str() != "-");
    let opened = path.map(|path| CredentialsFile::open(path, format, args.overwrite));
    let (mut file, resumed) = opened.transpose()?.unzip();
    let mut credentials = resumed.unwrap_or_default();
    let resumed = credentials.len();
    let missing = match &file {
        Some(file) if resumed > 0 => not_pending(names, &credentials, file)?,
        _ => names,
    };
    for user in missing {
        credentials.push(Credential { user, password: GeneratedPassword::random()? });
    }

    let first_user = FirstUser::check(api).await?;
    let existing = existing(api, &credentials).await?;
    let mut conflicts = credentials.iter().enumerate().filter(|(_, new)| existing.contains(&new.user));
    if !args.replace
        && let Some((index, Credential { user, .. })) = conflicts.next()
    {
        if let Some(file) = file.as_ref().filter(|_| index < resumed) {
            return Err(file.failure(format!(
                "user {user:?} exists with a different password: pass --replace, or delete its line and pass \
                 --skip-existing"
            )));
        }
        if !args.skip_existing {
            let what = format!(
                "user {user:?} already exists (conflicts: {} of {}): pass --skip-existing to keep their passwords, or \
                 --replace to rotate them\nnothing was changed",
                existing.len(),
                credentials.len()
            );
            return Err(Failure::new(Exit::Error, what));
        }
        credentials.retain(|new| !existing.contains(&new.user));
    }
    if let Some(first_user) = first_user {
        first_user.warn(&new_rules);
    }
    // Rules go first, so that the clients they allow are never denied in between.
    rules::append(api, new_rules).await?;

    match &mut file {
        Some(file) => file.append(&credentials[resumed..])?,
        None => print(header(format))?,
    }
    provision(api, args, &credentials, file.as_ref(), format).await?;
    file.map(CredentialsFile::finish).transpose()?;
    let existed = match existing.len() {
        0 => String::new(),
        count if args.grace.is_some() => format!("; rotated: {count}"),
        count if args.replace => {
            format!("; replaced, with their clients disconnected: {count}")
        }
        count => format!("; existing users skipped: {count}"),
    };
    out::say(&format!("passwords generated: {}{existed}", credentials.len()));
    Ok(())
}

/// The names for which an interrupted run has not generated a password.
fn not_pending(
    mut names: Vec<String>,
    resumed: &[Credential],
    file: &CredentialsFile,
) -> Result<Vec<String>, Failure> {
    let mut pending = HashSet::new();
    if let Some(Credential { user, .. }) = resumed.iter().find(|resumed| !pending.insert(&*resumed.user)) {
        return Err(file.failure(format!("lists {user:?} twice")));
    }
    names.retain(|name| !pending.remove(&**name));
    if let Some(user) = pending.iter().min() {
        return Err(file.failure(format!(
            "belongs to an interrupted run with other users, such as {user:?}: rerun that command, or choose \
             another file"
        )));
    }
    out::say(&format!("resuming from {}", file.pending.display()));
    Ok(names)
}

/// The users that exist with a different password. Also validates all names before anything is changed.
async fn existing(api: &Api, credentials: &[Credential]) -> Result<HashSet<String>, Failure> {
    let mut existing = HashSet::new();
    for batch in credentials.chunks(USER_BATCH_MAX) {
        let request = UserBatchRequest { users: hashed(batch, false)?, dry_run: true, ..Default::default() };
        existing.extend(api.post::<UserBatchResult>(PATH, &request).await?.existing);
    }
    Ok(existing)
}

/// Commits the credentials batch by batch. Without a file, each batch is printed first.
async fn provision(
    api: &Api,
    args: &GenerateArgs,
    credentials: &[Credential],
    file: Option<&CredentialsFile>,
    format: Format,
) -> Result<(), Failure> {
    let (total, mut done, mut reported) = (credentials.len(), 0, env::now());
    for batch in credentials.chunks(USER_BATCH_MAX) {
        let committed = async {
            let users = hashed(batch, args.scram)?;
            if file.is_none() {
                print(&batch.iter().map(|credential| credential.line(format)).collect::<String>())?;
            }
            let request = UserBatchRequest {
                users,
                replace: args.replace,
                grace_s: args.grace.map(|grace| grace.as_secs()),
                ..Default::default()
            };
            commit(api, &request, args.timeout).await
        };
        if let Err(failure) = committed.await {
            let advice = match file {
                Some(file) => format!("Keep {} and rerun the command to resume.", file.pending.display()),
                None if args.replace => "Rerun the command for those users.".to_owned(),
                None => {
                    "Keep the output and rerun with --skip-existing; a password printed then supersedes this \
                         run's."
                        .to_owned()
                }
            };
            let message = format!(
                "{}\n{done} of {total} users are confirmed; the passwords from {:?} on may not work. {advice}",
                failure.message, batch[0].user
            );
            return Err(Failure { message, ..failure });
        }
        done += batch.len();
        if env::now().duration_since(reported) >= PROGRESS_INTERVAL {
            reported = env::now();
            out::say(&format!("provisioned {done} of {total} users"));
        }
    }
    Ok(())
}

/// Retries through a leader election or a restart of the node.
async fn commit(api: &Api, request: &UserBatchRequest, timeout: Duration) -> Result<(), Failure> {
    let started = env::now();
    loop {
        match api.post::<UserBatchResult>(PATH, request).await {
            Err(Failure { exit: Exit::Unhealthy | Exit::Timeout, .. })
                if env::now().duration_since(started) < timeout =>
            {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            result => return result.map(drop),
        }
    }
}

/// SCRAM verifiers take a millisecond each, so they are derived on all cores.
fn hashed(batch: &[Credential], scram: bool) -> io::Result<Vec<BatchUser>> {
    let hash = |Credential { user, password }: &Credential| -> io::Result<BatchUser> {
        let scram = scram.then(|| password.verifier()).transpose()?.map(|verifier| verifier.to_string());
        Ok(BatchUser { name: user.clone(), password_hash: Some(password.hash().into()), scram })
    };
    if !scram {
        return batch.iter().map(hash).collect();
    }
    let per_thread = batch.len().div_ceil(thread::available_parallelism().map_or(1, usize::from));
    thread::scope(|scope| {
        let parts = batch.chunks(per_thread);
        let threads: Vec<_> =
            parts.map(|part| scope.spawn(move || part.iter().map(hash).collect::<Vec<_>>())).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("hashing does not panic")).collect()
    })
}

/// Unlike [`out::print`], fails on a closed pipe: nobody would have these passwords.
fn print(text: &str) -> Result<(), Failure> {
    match out::write(text.as_bytes())?.is_break() {
        true => Err(Failure::new(Exit::Error, "stdout was closed before all passwords were written")),
        false => Ok(()),
    }
}
