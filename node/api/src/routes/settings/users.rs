//! The users that clients log in as.

use std::num::NonZeroU32;
use std::sync::Arc;

use auth::scram::{SALT_BYTES as SCRAM_SALT_BYTES, Verifier, iterations_of};
use auth::{Directory as _, PasswordHash, User, lint, prepare_username};
use axum::Extension;
use axum::extract::State;
use mqtt::tenant;
use schemars::JsonSchema;
use serde::Deserialize;
use server::{Member, Node};
use state::{Change, Settings, SettingsTable, UserBatch};
use util::env;

use super::{change, first_user, namesakes};
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::member_of;
use crate::request::{Body, Paging, Query, Reply, check_bounds, run_to_completion};
use crate::routes::settings::names;
use crate::settings::{LOCKED_HASH, USERNAME_MAX_BYTES, UserInfo, UserPage, UserRequest};
use crate::tenancy::allowance::Allowance;
use crate::tenancy::{Name, View};
use crate::warning::Warning;

/// Longest password that fits into a CONNECT, bytes.
const PASSWORD_MAX_BYTES: usize = 65_535;
const GRACE_MAX_S: u64 = 366 * 86_400;

pub async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Query(paging): Query<Paging>,
) -> Reply<UserPage> {
    let member = member_of(&node)?;
    let has_users = member.broker.state().settings().user_count() > 0;
    let first_user = if has_users || caller.admission.tenant().is_some() {
        None
    } else {
        Some(first_user::impact(&node, &member).await)
    };
    let (page, next) =
        names::page(&member, &view, paging, SettingsTable::Users, Settings::user_count, Settings::user).await;
    let now_ms = member.broker.clock().now_ms();
    let grace_s = |name: &str| {
        Some(member.broker.state().settings().previous_credentials(name)?.1.saturating_sub(now_ms) / 1_000)
    };
    let shown = |(name, user): (Arc<str>, User)| UserInfo {
        name: name.to_string(),
        locked: user.password.as_ref().is_some_and(|hash| hash.expose() == LOCKED_HASH),
        password: user.password.map(|hash| hash.scheme().to_owned()),
        scram: user.scram.is_some(),
        scram_iterations: user.scram.as_deref().and_then(iterations_of),
        grace_s: grace_s(&name),
    };
    Ok(view.json(UserPage { users: page.into_iter().map(shown).collect(), next, first_user }))
}

/// Adds or replaces a user.
pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Name(name): Name,
    Body(user): Body<UserRequest>,
) -> Reply<()> {
    let name = name_of(&name)?;
    check_cost(&caller, user.password_hash.as_deref())?;
    run_to_completion(async move {
        let member = member_of(&node)?;
        first_user::authorize(&member, &caller, 0)?;
        let is_new = member.broker.state().settings().user(&name).is_none();
        let _permit = Allowance::Users.reserve(&member, &caller, is_new.into()).await?;
        let salt = member.broker.acl.shared_salt(&name);
        let before = member.broker.state().settings().user(&name).cloned();
        let mut verifiers = Verifiers { iterations: node.config().auth.scram_iterations, salt };
        let (stored, grace_s) = (name.clone(), user.grace_s);
        if grace_s.is_some()
            && let Some((salt, iterations)) = before.as_ref().and_then(challenge_of)
        {
            verifiers = Verifiers { iterations, salt: salt.try_into().ok() };
        }
        let current = before.clone().filter(|_| is_rotating(&member, &name));
        let mut wanted = env::blocking(move || change_of(stored, user, before.as_ref(), verifiers)).await?;
        if let (Some(grace_s), Change::SetUser { name, user }) = (grace_s, &wanted) {
            wanted = rotation(&member, [(name.clone(), user.clone())].into(), grace_s)?;
        } else if let (Some(current), Change::SetUser { user, .. } | Change::RenewVerifier { user, .. }) =
            (current, &wanted)
            && current.has_same_password(user)
        {
            // Without a grace period, only this password may work afterwards.
            wanted = rotation(&member, [(name.clone(), current)].into(), 0)?;
        }
        check_new_user(&member, &view, &name)?;
        change(&node, &caller, "user_set", wanted).await?;
        if is_new {
            warning.extend(lint::name("user", &name));
        }
        warning.extend(namesakes::warning(&member, &name));
        Ok(())
    })
    .await
}

fn is_rotating(member: &Member, name: &str) -> bool {
    let now_ms = member.broker.clock().now_ms();
    member
        .broker
        .state()
        .settings()
        .previous_credentials(name)
        .is_some_and(|(_, until_ms)| now_ms < *until_ms)
}

/// The salt and iterations that a SCRAM client is sent, before the node can know which password it has.
fn challenge_of(user: &User) -> Option<(Vec<u8>, u32)> {
    let verifier: Verifier = user.scram.as_ref()?.parse().ok()?;
    Some((verifier.salt().to_vec(), verifier.iterations()))
}

/// The change that rotates these users, unless it would lock out clients during the grace period.
pub(super) fn rotation(member: &Member, users: UserBatch, grace_s: u64) -> Result<Change, ApiError> {
    check_bounds("grace_s", &grace_s, &(0..=GRACE_MAX_S))?;
    for (name, user) in users.iter() {
        let Some(current) = member.broker.state().settings().user(name).cloned() else { continue };
        if grace_s > 0 && !current.has_same_password(user) && is_rotating(member, name) {
            let what = format!(
                "{name:?} already has two valid passwords: wait for its grace period to end, or revoke both by \
                 omitting the grace period"
            );
            return Err(ApiError::new(ErrorKind::Conflict, what));
        }
        let before = challenge_of(&current);
        if before.zip(challenge_of(user)).is_some_and(|(before, new)| before != new) {
            return Err(ApiError::invalid(format!(
                "the new SCRAM verifier of {name:?} needs the salt and iterations of the old one for both to work: \
                 set the password with `rookery users add --grace`"
            )));
        }
    }
    Ok(Change::RotateUsers { users, grace_ms: grace_s * 1_000 })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Removing {
    /// Remove only the credentials, for a user who moves to another authenticator. The next login with this name inherits
    /// its sessions, memberships, quotas and delayed messages.
    #[serde(default)]
    keep_sessions: bool,
}

pub async fn remove(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Name(name): Name,
    Query(Removing { keep_sessions }): Query<Removing>,
) -> Reply<()> {
    let name = name_of(&name)?;
    run_to_completion(async move {
        let member = member_of(&node)?;
        let _permit = Allowance::Users.reserve(&member, &caller, 0).await?;
        if member.broker.state().settings().user(&name).is_some() {
            first_user::authorize(&member, &caller, 1)?;
        }
        // Until the upgrade is complete, every removal keeps them.
        let keeps_sessions = keep_sessions && member.broker.state().cluster().binds_sessions_to_users();
        change(&node, &caller, "user_removed", Change::RemoveUser { name, keeps_sessions }).await
    })
    .await
}

pub(super) fn name_of(name: &str) -> Result<Arc<str>, ApiError> {
    let name = prepare_username(name).map_err(|error| ApiError::invalid(format!("the username {error}")))?;
    if name.len() > USERNAME_MAX_BYTES {
        return Err(ApiError::invalid(format!("the username must be at most {USERNAME_MAX_BYTES} bytes")));
    }
    Ok(name.into())
}

/// Without tenants, `$tenant/…` is an ordinary username. Call this last: if the request's tenant is removed while it
/// hashes, the user would end up outside tenants.
pub(super) fn check_new_user(member: &Member, view: &View, name: &str) -> Result<(), ApiError> {
    let has_tenants = view.tenant().is_some() || member.broker.state().settings().tenant_count() > 0;
    if has_tenants { check_tenant(member, name) } else { Ok(()) }
}

/// A user that was added before its tenant would be inherited by whoever gets that name.
pub(super) fn check_tenant(member: &Member, name: &str) -> Result<(), ApiError> {
    match tenant::split_name(name) {
        Some((tenant, _)) if member.broker.state().settings().tenant(tenant).is_none() => {
            Err(ApiError::invalid(format!(
                "the tenant {tenant:?} does not exist: add it with `rookery tenants add`"
            )))
        }
        _ => Ok(()),
    }
}

/// All tenants share the hashing threads, so none may choose a hash that holds one for seconds.
pub(super) fn check_cost(caller: &Caller, hash: Option<&str>) -> Result<(), ApiError> {
    if caller.admission.tenant().is_none()
        || !hash.map(hash_of).transpose()?.is_some_and(|hash| hash.is_expensive())
    {
        return Ok(());
    }
    Err(ApiError::invalid(
        "password_hash is too expensive for a tenant's key: lower its cost, send the password instead, or ask an \
         administrator of the cluster to add it",
    ))
}

pub(super) fn hash_of(text: &str) -> Result<PasswordHash, ApiError> {
    text.parse().map_err(|error| ApiError::invalid(format!("password_hash {error}")))
}

pub(super) fn verifier_of(text: &str) -> Result<Box<str>, ApiError> {
    let verifier: Verifier = text.parse().map_err(|error| ApiError::invalid(format!("scram: {error}")))?;
    Ok(verifier.to_string().into())
}

/// Settings for SCRAM verifiers.
#[derive(Clone, Copy)]
struct Verifiers {
    /// 0: no verifier is stored.
    iterations: u32,
    /// See [`auth::Directory::shared_salt`].
    salt: Option<[u8; SCRAM_SALT_BYTES]>,
}

/// Converts a request to a change. Slow if it has a password.
fn change_of(
    name: Arc<str>,
    request: UserRequest,
    before: Option<&User>,
    verifiers: Verifiers,
) -> Result<Change, ApiError> {
    let scram = request.scram.as_deref().map(verifier_of).transpose()?;
    match (request.password, request.password_hash) {
        (Some(_), Some(_)) => Err(ApiError::invalid("set password or password_hash, not both")),
        (None, None) if scram.is_none() => Err(ApiError::invalid("set password, password_hash or scram")),
        (None, hash) => {
            let hash = hash.as_deref().map(hash_of);
            Ok(Change::SetUser { name, user: User { password: hash.transpose()?, scram } })
        }
        (Some(password), None) => {
            if password.is_empty() || password.len() > PASSWORD_MAX_BYTES {
                return Err(ApiError::invalid(format!("password must be 1 to {PASSWORD_MAX_BYTES} bytes")));
            }
            // If the password stays the same, connected clients stay connected.
            let same = before.filter(|user| {
                user.password.as_ref().is_some_and(|hash| hash.verifies(password.as_bytes()))
                    && (scram.is_none() || user.scram == scram)
            });
            let Some(same) = same else {
                let scram = if scram.is_some() { scram } else { verifier(&password, verifiers)? };
                let hash = PasswordHash::derive(password.as_bytes(), &random()?);
                return Ok(Change::SetUser { name, user: User { password: Some(hash), scram } });
            };
            let outdated = |has: u32| has < verifiers.iterations || verifiers.iterations == 0;
            let renewed = scram.is_none()
                && !same.has_generated_password()
                && same.scram.as_deref().and_then(iterations_of).is_some_and(outdated);
            if !renewed {
                return Ok(Change::SetUser { name, user: same.clone() });
            }
            let scram = verifier(&password, verifiers)?;
            Ok(Change::RenewVerifier { name, user: User { scram, ..same.clone() } })
        }
    }
}

/// The SCRAM verifier of a password. `None`: SCRAM is off, or SASLprep does not allow the password, which then works
/// only as a plain one.
fn verifier(
    password: &str,
    Verifiers { iterations, salt, .. }: Verifiers,
) -> Result<Option<Box<str>>, ApiError> {
    let Some(iterations) = NonZeroU32::new(iterations) else { return Ok(None) };
    let salt = salt.map_or_else(random, Ok)?;
    Ok(Verifier::derive(password, &salt, iterations).ok().map(|verifier| verifier.to_string().into()))
}

fn random<const N: usize>() -> Result<[u8; N], ApiError> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| ApiError::new(ErrorKind::Internal, "the system random number generator failed"))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(password: &str, before: Option<&User>, iterations: u32) -> Change {
        let request = UserRequest { password: Some(password.into()), ..UserRequest::default() };
        change_of("ann".into(), request, before, Verifiers { iterations, salt: None }).expect("a user")
    }

    fn iterations(user: &User) -> Option<u32> {
        user.scram.as_deref().and_then(iterations_of)
    }

    #[test]
    fn setting_the_same_password_changes_only_the_verifier() {
        let Change::SetUser { user: old, .. } = set("secret", None, 4_096) else { panic!("a user") };
        assert_eq!(iterations(&old), Some(4_096));
        let unchanged = Change::SetUser { name: "ann".into(), user: old.clone() };
        assert_eq!(set("secret", Some(&old), 4_096), unchanged);
        for (wanted, kept) in [(5_000, Some(5_000)), (0, None)] {
            let Change::RenewVerifier { user, .. } = set("secret", Some(&old), wanted) else {
                panic!("{wanted}: its clients would have to go")
            };
            assert_eq!((iterations(&user), &user.password), (kept, &old.password));
        }
        let Change::SetUser { user: other, .. } = set("other", Some(&old), 0) else { panic!("a user") };
        assert!(other.scram.is_none() && other.password != old.password);
    }
}
