//! Provisions users in batches, with one log entry and one audit line each.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;

use auth::{GeneratedPassword, User, lint};
use axum::Extension;
use axum::extract::State;
use broker::{ChangeFailed, audit};
use server::{Member, Node};
use state::{Change, Unchanged, UserBatch};
use util::env;

use super::users::{check_cost, check_new_user, hash_of, name_of, rotation, verifier_of};
use super::{first_user, namesakes};
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::{member_of, wait_committed};
use crate::request::{Body, Reply, check_bounds, run_to_completion};
use crate::settings::{BatchUser, GeneratedUser, USER_BATCH_MAX, UserBatchRequest, UserBatchResult};
use crate::tenancy::View;
use crate::tenancy::allowance::Allowance;
use crate::warning::Warning;

/// Fits a full batch of the longest names.
pub const BODY_MAX_BYTES: usize = 4 << 20;

pub async fn add(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Body(UserBatchRequest { mut users, replace, grace_s, scram, dry_run }): Body<UserBatchRequest>,
) -> Reply<UserBatchResult> {
    check_bounds("the number of users", &users.len(), &(1..=USER_BATCH_MAX))?;
    for user in &mut users {
        user.name = view.name(std::mem::take(&mut user.name));
    }
    run_to_completion(async move {
        let member = member_of(&node)?;
        first_user::authorize(&member, &caller, 0)?;
        let added =
            users.iter().filter(|user| member.broker.state().settings().user(&user.name).is_none()).count();
        let _permit = Allowance::Users.reserve(&member, &caller, added).await?;
        let requester = caller.clone();
        let (users, generated) = env::blocking(move || resolve(&requester, users, scram)).await?;
        users.iter().try_for_each(|(name, _)| check_new_user(&member, &view, name))?;
        let existing = conflicts(&member, &users);
        if !dry_run {
            let committed = wait_committed(commit(&member, users.clone(), replace, grace_s)).await;
            let (count, first, last) = (users.len(), &users[0].0, &users[users.len() - 1].0);
            let replaced = if replace || grace_s.is_some() { existing.len() } else { 0 };
            let shown = format!("{count} users from {first} to {last}, replacing {replaced}");
            audit::noted(&caller.name, "users_set", &shown, committed)?;
            let check = move || {
                for (name, _) in users.iter() {
                    warning.extend(lint::name("user", name));
                    warning.extend(namesakes::warning(&member, name));
                }
            };
            env::blocking(check).await;
        }
        Ok(view.show(UserBatchResult { generated, existing }))
    })
    .await
}

async fn commit(
    member: &Member,
    users: UserBatch,
    replace: bool,
    grace_s: Option<u64>,
) -> Result<(), ApiError> {
    let _reserved = member.broker.admission.users(&users, grace_s.is_some()).map_err(|_| {
        let what = "not enough memory for more users: remove unused sessions or users, or raise \
                    limits.max_memory_bytes on the smallest node";
        ApiError::new(ErrorKind::Conflict, what)
    })?;
    let change = match grace_s {
        Some(grace_s) => rotation(member, users.clone(), grace_s)?,
        None => Change::SetUsers { users: users.clone(), replace },
    };
    let changed = member.broker.node.change_settings(change).await;
    if changed == Err(ChangeFailed::Unchanged(Unchanged::Exists))
        && let Some(name) = conflicts(member, &users).first()
    {
        let what =
            format!("user {name:?} already exists with a different password; the batch was not applied");
        return Err(ApiError::new(ErrorKind::Conflict, what));
    }
    Ok(changed?)
}

fn conflicts(member: &Member, users: &UserBatch) -> Vec<String> {
    member.broker.state().settings().conflicting_users(users).map(ToString::to_string).collect()
}

/// Validates the users, and generates the missing passwords. With `scram`, a full batch takes about a second.
fn resolve(
    caller: &Caller,
    requested: Vec<BatchUser>,
    scram: bool,
) -> Result<(UserBatch, Vec<GeneratedUser>), ApiError> {
    let (mut users, mut generated, mut names) = (Vec::new(), Vec::new(), HashSet::new());
    for (index, mut user) in requested.into_iter().enumerate() {
        let located = |error: ApiError| ApiError { message: format!("users[{index}]: {error}"), ..error };
        let name = name_of(&user.name).map_err(located)?;
        if !names.insert(name.clone()) {
            return Err(located(ApiError::invalid(format!("{name:?} is listed twice"))));
        }
        check_cost(caller, user.password_hash.as_deref()).map_err(located)?;
        if user.password_hash.is_none() && user.scram.is_none() {
            let new = generate(&name, scram);
            let new = new.map_err(|error| ApiError::new(ErrorKind::Internal, error.to_string()))?;
            (user.password_hash, user.scram) = (Some(new.password_hash.clone()), new.scram.clone());
            generated.push(new);
        }
        let password = user.password_hash.as_deref().map(hash_of).transpose().map_err(located)?;
        let scram = user.scram.as_deref().map(verifier_of).transpose().map_err(located)?;
        users.push((name, User { password, scram }));
    }
    Ok((users.into(), generated))
}

fn generate(name: &str, scram: bool) -> io::Result<GeneratedUser> {
    let password = GeneratedPassword::random()?;
    Ok(GeneratedUser {
        name: name.to_owned(),
        password: password.expose().to_owned(),
        password_hash: password.hash().into(),
        scram: scram.then(|| password.verifier()).transpose()?.map(|verifier| verifier.to_string()),
    })
}
