//! `apply` refuses a claim or an API change whose credential has changed since a node checked it.

use auth::scram::Verifier;
use auth::{Banned, CredentialRevision, GeneratedPassword, Role, SecretHash, User};

use super::*;

const REVOKED: Outcome = Outcome::Unchanged(Unchanged::Revoked);

/// A user with a new password, and the revisions of a login by password and by SCRAM.
fn user() -> (User, [CredentialRevision; 2]) {
    let password = GeneratedPassword::random().expect("randomness");
    let (hash, verifier): (_, Verifier) = (password.hash(), password.verifier().expect("randomness"));
    let revisions = [CredentialRevision::of_password(&hash), CredentialRevision::of_verifier(&verifier)];
    (User { password: Some(hash), scram: Some(verifier.to_string().into()) }, revisions)
}

fn log_in(rig: &mut Rig, credential: Option<CredentialRevision>) -> Outcome {
    rig.log_in(1, Claim { credential, ..clean("c") }, login("ann", "web"), ConflictPolicy::default())
}

fn ban(banned: Banned) -> Change {
    Change::Ban { banned, reason: "test".into(), for_ms: None }
}

fn add_key(name: &str, secret: &str, for_ms: Option<u64>) -> Command {
    let (name, hash) = (name.into(), SecretHash::of(secret.as_bytes()));
    Command::Settings(Change::AddApiKey { name, role: Role::Admin, hash, for_ms, scope: None, tenant: None })
}

fn authorized(credential: &ApiCredential, command: Command) -> Command {
    Command::Authorized { credential: credential.clone(), command: Box::new(command) }
}

#[test]
fn a_claim_with_an_old_credential_displaces_nothing() {
    let name: Arc<str> = "ann".into();
    let changes = [
        Change::SetUser { name: name.clone(), user: user().0 },
        Change::SetUsers { users: [(name.clone(), user().0)].into(), replace: true },
        Change::RemoveUser { name: name.clone(), keeps_sessions: false },
    ];
    for change in changes {
        let (mut rig, (user, revisions)) = (Rig::new(2), user());
        rig.run(2, Command::Settings(Change::SetUser { name: name.clone(), user }));
        for revision in revisions {
            assert!(matches!(log_in(&mut rig, Some(revision)), Outcome::Claimed { .. }));
        }
        rig.run(2, Command::Settings(change));
        let outcome = rig.log_in(2, persistent("c"), login("ann", "web"), ConflictPolicy::default());
        let Outcome::Claimed { incarnation: owner, .. } = outcome else { panic!("{outcome:?}") };
        for revision in revisions {
            assert_eq!(log_in(&mut rig, Some(revision)), REVOKED);
        }
        assert_eq!(rig.state.sessions().client("c").map(|client| client.incarnation), Some(owner));
    }
}

#[test]
fn a_banned_claim_is_refused_whatever_its_login_method() {
    let network = Banned::Network("10.0.0.0/24".parse().expect("a network"));
    for banned in [Banned::Client("c".into()), Banned::User("ann".into()), network] {
        for (release, is_refused) in [(release::V0_2, false), (release::V0_3, true)] {
            let mut rig = Rig::at(release).with_nodes(1);
            rig.run(1, Command::Settings(ban(banned.clone())));
            assert_eq!(log_in(&mut rig, None) == REVOKED, is_refused, "{banned} at {release}");
        }
    }
}

#[test]
fn a_change_needs_its_key_to_be_valid_when_it_is_applied() {
    let key = ApiCredential::Key { name: "ci".into(), revision: SecretHash::of(b"secret").revision() };
    let remove = || Command::Settings(Change::RemoveApiKey { name: "ci".into() });
    let expire = Command::Clock { now_ms: 1_000 };
    for revocation in [vec![remove()], vec![remove(), add_key("ci", "another", None)], vec![expire]] {
        let mut rig = Rig::new(1);
        assert_eq!(
            rig.run(1, authorized(&ApiCredential::NoKeys, add_key("ci", "secret", Some(1_000)))),
            Outcome::Ok
        );
        assert_eq!(rig.run(1, authorized(&ApiCredential::NoKeys, add_key("second", "x", None))), REVOKED);
        assert_eq!(rig.run(1, authorized(&key, add_key("before", "y", None))), Outcome::Ok);
        revocation.into_iter().for_each(|command| _ = rig.run(1, command));
        let keys = rig.state.settings().api_key_count();
        assert_eq!(rig.run(1, authorized(&key, add_key("after", "z", None))), REVOKED);
        assert_eq!(rig.state.settings().api_key_count(), keys);
    }
}

#[test]
fn the_api_stays_closed_after_the_removal_of_what_closed_it() {
    let tenant: mqtt::Tenant = "acme".parse().expect("a name");
    let set_rules = |rules: &[&str]| {
        let rules = auth::Rules(rules.iter().map(|rule| rule.parse().expect("a rule")).collect());
        Command::Settings(Change::SetRules { rules, expected: None })
    };
    let keyless = |rig: &mut Rig| {
        rig.run(
            1,
            authorized(&ApiCredential::Unprotected, Command::Settings(ban(Banned::Client("c".into())))),
        )
    };
    let cases = [
        (add_key("ci", "secret", None), Command::Settings(Change::RemoveApiKey { name: "ci".into() })),
        (
            Command::Settings(Change::SetUser { name: "ann".into(), user: user().0 }),
            Command::Settings(Change::RemoveUser { name: "ann".into(), keeps_sessions: false }),
        ),
        (set_rules(&["deny any a"]), set_rules(&[])),
        (
            Command::Settings(Change::SetTenant { tenant: tenant.clone(), config: TenantConfig::default() }),
            Command::Settings(Change::RemoveTenant { tenant, at_ms: 1 }),
        ),
    ];
    for (add, remove) in cases {
        for level in [release::V0_4, FEATURE_LEVEL] {
            let mut rig = Rig::at(level).with_nodes(1);
            assert!(!rig.state.cluster().is_api_closed());
            assert_eq!(rig.run(1, add.clone()), Outcome::Ok);
            assert!(rig.state.cluster().is_api_closed(), "{add:?}");
            rig.raise(FEATURE_LEVEL);
            assert_eq!(rig.run(1, remove.clone()), Outcome::Ok);
            assert_eq!(keyless(&mut rig), REVOKED, "{remove:?}");

            let mut snapshot = Vec::new();
            rig.state.freeze().write(&mut snapshot).expect("writing to memory");
            let loaded = State::read(&mut &*snapshot, Arc::default()).expect("a valid snapshot");
            assert!(loaded.cluster().is_api_closed(), "{remove:?}");
        }
    }
    let mut rig = Rig::new(1);
    assert_eq!(keyless(&mut rig), Outcome::Ok);
    rig.run(1, Command::CloseApi);
    assert_eq!(keyless(&mut rig), REVOKED);
}

#[test]
fn a_change_needs_its_token_to_be_newer_than_the_removal_of_its_tenant() {
    let tenant: mqtt::Tenant = "acme".parse().expect("a name");
    let add = Change::SetTenant { tenant: tenant.clone(), config: TenantConfig::default() };
    let remove = Change::RemoveTenant { tenant, at_ms: 5_000 };
    let mut rig = Rig::new(1);
    for (change, accepted) in [(add.clone(), [true, true]), (remove, [false, false]), (add, [false, true])] {
        assert_eq!(rig.run(1, Command::Settings(change)), Outcome::Ok);
        let outcomes = [4_999, 5_000].map(|issued_at_ms| {
            let token = ApiCredential::TenantToken { tenant: "acme".into(), issued_at_ms };
            rig.run(1, authorized(&token, Command::Settings(ban(Banned::Client("c".into())))))
        });
        assert_eq!(outcomes.map(|outcome| outcome != REVOKED), accepted);
    }
}

#[test]
fn only_a_restored_tenant_keeps_its_cutoff() {
    let tenant: mqtt::Tenant = "acme".parse().expect("a name");
    let add = || Change::SetTenant { tenant: tenant.clone(), config: TenantConfig::default() };
    let restore = |cutoff| Change::RestoreTenant { tenant: tenant.clone(), cutoff };
    let (first, strict) = (CredentialCutoff::default(), |at_ms| CredentialCutoff { at_ms, is_strict: true });
    let successors = vec![
        (add(), first),
        (restore(first), first),
        (add(), strict(2)),
        (restore(strict(2)), strict(2)),
        // The credentials of the tenant in between must not enter it.
        (restore(first), strict(4)),
    ];
    let of_0_4 = vec![(add(), first), (add(), CredentialCutoff { at_ms: 1, is_strict: false })];
    for (mut rig, steps) in [(Rig::new(1), successors), (Rig::at(crate::release::V0_4).with_nodes(1), of_0_4)]
    {
        for (at_ms, (change, cutoff)) in (1..).zip(steps) {
            for change in [change, add()] {
                assert_eq!(rig.run(1, Command::Settings(change)), Outcome::Ok);
            }
            rig.state = store::restored(&rig.state);
            assert_eq!(rig.state.settings().credential_cutoff("acme"), cutoff, "tenant {at_ms}");
            rig.run(1, Command::Settings(Change::RemoveTenant { tenant: tenant.clone(), at_ms }));
        }
    }
}

#[test]
fn a_previous_credential_lasts_until_its_grace_period_ends_or_the_user_changes() {
    let name: Arc<str> = "ann".into();
    let rotate = |user: &User, grace_ms| {
        Command::Settings(Change::RotateUsers { users: [(name.clone(), user.clone())].into(), grace_ms })
    };
    let ((old, of_old), (new, of_new)) = (user(), user());
    let endings = [
        (None, 10_000),
        (Some(rotate(&new, 0)), 1),
        (Some(rotate(&user().0, 10_000)), 1),
        (Some(Command::Settings(Change::SetUser { name: name.clone(), user: user().0 })), 1),
        (Some(Command::Settings(Change::RemoveUser { name: name.clone(), keeps_sessions: false })), 1),
    ];
    for (ending, elapsed_ms) in endings {
        let mut rig = Rig::new(1);
        for command in [rotate(&old, 0), rotate(&new, 10_000), rotate(&new, 99_000)] {
            rig.run(1, command);
        }
        rig.state = store::restored(&rig.state);
        for revision in of_old.into_iter().chain(of_new) {
            assert!(matches!(log_in(&mut rig, Some(revision)), Outcome::Claimed { .. }));
        }
        if let Some(command) = ending {
            rig.run(1, command);
        }
        rig.tick(elapsed_ms);
        for revision in of_old {
            assert_eq!(log_in(&mut rig, Some(revision)), REVOKED);
        }
        assert!(rig.state.settings().login_candidates("ann").iter().all(|(_, user)| *user != old));
    }
}

#[test]
fn a_new_key_displaces_only_the_oldest_expired_one_from_a_full_table() {
    use crate::limits::API_KEYS_MAX;
    const FULL: Outcome = Outcome::Unchanged(Unchanged::Full);
    let has = |rig: &Rig, name| rig.state.settings().api_keys.get(name).is_some();
    for (release, expected) in [(release::V0_3, FULL), (release::V0_4, Outcome::Ok)] {
        let mut rig = Rig::at(release).with_nodes(1);
        for (name, for_ms) in [("late", 2_000), ("oldest", 1_000), ("valid", 9_000)] {
            assert_eq!(rig.run(1, add_key(name, name, Some(for_ms))), Outcome::Ok);
        }
        for number in 3..API_KEYS_MAX {
            assert_eq!(rig.run(1, add_key(&number.to_string(), "x", None)), Outcome::Ok);
        }
        assert_eq!(rig.run(1, add_key("first", "x", None)), FULL);
        rig.tick(2_000);
        assert_eq!(rig.run(1, add_key("valid", "x", None)), Outcome::Unchanged(Unchanged::Exists));
        assert!(has(&rig, "oldest"), "a refused key displaces nothing");
        assert_eq!(rig.run(1, add_key("first", "x", None)), expected);
        assert_eq!(has(&rig, "oldest"), expected == FULL);
        assert!(has(&rig, "late"));
        assert_eq!(rig.run(1, add_key("second", "x", None)), expected);
        assert_eq!(rig.run(1, add_key("third", "x", None)), FULL);
        assert_eq!(rig.state.settings().api_key_count(), API_KEYS_MAX);
    }
}
