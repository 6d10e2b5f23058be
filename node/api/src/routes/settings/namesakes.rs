//! Warns about a username that several tenants use. On a shared listener, only the password tells them apart.

use auth::{CHECKED_USERS_MAX, NAMESAKES_MAX, reachable_users};
use mqtt::tenant;
use server::Member;

/// Passwords are not compared, or a tenant could test guesses at another's. Nor are other tenants named.
pub fn warning(member: &Member, name: &str) -> Option<String> {
    let local = tenant::split_name(name).map_or(name, |(_, local)| local);
    let (is_generated, candidates) = {
        let state = member.broker.state();
        let settings = state.settings();
        if !settings.has_namesake(name) {
            return None;
        }
        (settings.user(name)?.has_generated_password(), settings.login_candidates(local))
    };
    let with_password = candidates.iter().filter(|(_, user)| user.password.is_some());
    let with_password: Vec<_> = with_password.map(|(stored, _)| stored.clone()).collect();
    let is_candidate = candidates.iter().any(|(stored, _)| **stored == *name);
    let reachable = reachable_users(local, candidates);
    let is_cut_off = |stored: &str| !reachable.iter().any(|user| **user == *stored);
    let limits = format!(
        "a login is checked against the {CHECKED_USERS_MAX} oldest users with one name, or {NAMESAKES_MAX} with \
         generated passwords"
    );
    if !is_candidate || with_password.iter().any(|stored| **stored == *name) && is_cut_off(name) {
        Some(format!(
            "this user cannot log in as {local:?} on shared listeners, because {limits}. Log in as {name:?}, or \
             use the tenant's own host name or port"
        ))
    } else if with_password.iter().any(|stored| is_cut_off(stored)) {
        Some(format!(
            "other users named {local:?} cannot log in by that name on shared listeners, because {limits}. They \
             need their global names, or their tenants' own host names or ports"
        ))
    } else if is_generated {
        None
    } else {
        Some(format!(
            "the username {local:?} is not unique in the cluster: if its password is not either, logins are refused \
             on shared listeners. Use a unique password, or the tenant's own host name or port"
        ))
    }
}
