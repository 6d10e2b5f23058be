use super::*;
use auth::{Effect, PasswordHash};

fn network(text: &str) -> Banned {
    Banned::parse("address", text).expect("a network")
}

fn ban(settings: &mut Settings, banned: Banned, for_ms: Option<u64>, clock_ms: u64) {
    let change = Change::Ban { banned, reason: "because".into(), for_ms };
    assert_eq!(settings.change(&change, clock_ms), Ok(true));
}

#[test]
fn bans_end_when_they_expire_or_are_lifted() {
    let mut settings = Settings::default();
    let client = Banned::Client("a b".into());
    ban(&mut settings, client.clone(), Some(100), 1_000);
    ban(&mut settings, Banned::User("u".into()), None, 1_000);
    let is_banned = |settings: &Settings, clock_ms| settings.is_banned("a b", None, None, clock_ms);
    assert!(is_banned(&settings, 1_099));
    assert!(!is_banned(&settings, 1_100), "even before it is forgotten");
    assert!(!settings.is_banned("x", Some("a b"), None, 1_000));
    assert!(settings.is_banned("x", Some("u"), None, 1_000));
    ban(&mut settings, client.clone(), Some(1_000), 1_050);
    settings.expire(1_100);
    assert!(is_banned(&settings, 1_100), "the later ban counts");
    settings.expire(2_050);
    assert_eq!(settings.bans.len(), 1);
    let lift = Change::LiftBan { banned: Banned::User("u".into()) };
    assert_eq!(settings.change(&lift, 0), Ok(true));
    assert_eq!(settings.change(&lift, 0), Err(Unchanged::NotFound));
}

#[test]
fn a_name_is_banned_in_any_form() {
    let mut settings = Settings::default();
    let (composed, apart) = ("Zo\u{eb}", "Zoe\u{308}");
    ban(&mut settings, Banned::User(composed.into()), None, 0);
    // As an older release stored it.
    ban(&mut settings, Banned::Client(apart.into()), None, 0);
    for (client, user, banned) in
        [("c", composed, true), ("c", apart, true), ("c", "Zoe", false), (apart, "u", true)]
    {
        assert_eq!(settings.is_banned(client, Some(user), None, 0), banned, "{client:?} {user:?}");
    }
}

#[test]
fn an_address_is_banned_by_any_network_that_contains_it() {
    let mut settings = Settings::default();
    for text in ["10.1.0.0/16", "10.2.3.4", "2001:db8::/32"] {
        ban(&mut settings, network(text), None, 0);
    }
    let is_banned = |settings: &Settings, text: &str| settings.is_address_banned(text.parse().unwrap(), 5);
    for (address, banned) in [
        ("10.1.2.3", true),
        ("::ffff:10.1.2.3", true),
        ("10.2.3.4", true),
        ("10.2.3.5", false),
        ("2001:db8::1", true),
        ("2001:db9::1", false),
    ] {
        assert_eq!(is_banned(&settings, address), banned, "{address}");
    }
    settings.change(&Change::LiftBan { banned: network("10.1.0.0/16") }, 0).unwrap();
    assert!(!is_banned(&settings, "10.1.2.3") && is_banned(&settings, "10.2.3.4"));
    assert_eq!(settings.prefixes.len(), 2);
}

#[test]
fn setting_a_user_to_the_same_value_changes_nothing() {
    let mut settings = Settings::default();
    let set = |scram: &str| {
        let user = User { scram: Some(scram.into()), ..User::default() };
        Change::SetUser { name: "ann".into(), user }
    };
    for (scram, changes) in [("a", true), ("a", false), ("b", true)] {
        assert_eq!(settings.change(&set(scram), 0), Ok(changes), "{scram}");
    }
}

#[test]
fn a_verifier_is_renewed_while_the_password_is_the_same() {
    let user = |salt: u8, iterations: u32| User {
        password: Some(PasswordHash::derive(b"secret", &[salt; 16])),
        scram: Some(
            format!("SCRAM-SHA-256${iterations}:AAAA${keys}:{keys}", keys = format!("{}=", "A".repeat(43)))
                .into(),
        ),
    };
    let mut settings = Settings::default();
    let renew = |user| Change::RenewVerifier { name: "ann".into(), user };
    assert_eq!(settings.change(&renew(user(1, 600_000)), 0), Err(Unchanged::NotFound));
    let set = Change::SetUser { name: "ann".into(), user: user(1, 4096) };
    assert_eq!(settings.change(&set, 0), Ok(true));
    let iterations = |settings: &Settings| settings.shapes.at(0).map(|shape| shape.iterations);
    assert_eq!(iterations(&settings), Some(4096));
    assert_eq!(settings.change(&renew(user(2, 600_000)), 0), Ok(false), "the password was replaced");
    assert_eq!(settings.change(&renew(user(1, 600_000)), 0), Ok(true));
    assert_eq!(settings.change(&renew(user(1, 600_000)), 0), Ok(false));
    assert_eq!(iterations(&settings), Some(600_000));
    assert_eq!(
        settings.change(&Change::RemoveUser { name: "ann".into(), keeps_sessions: false }, 0),
        Ok(true)
    );
    assert_eq!(iterations(&settings), None);
}

#[test]
fn a_key_is_added_once_and_stays_until_it_is_removed() {
    let mut settings = Settings::default();
    let hash = SecretHash::of(b"secret");
    let add = |for_ms| Change::AddApiKey {
        name: "k".into(),
        role: Role::Viewer,
        hash: SecretHash::of(b"secret"),
        for_ms,
        scope: None,
        tenant: None,
    };
    assert_eq!(settings.change(&add(Some(100)), 1_000), Ok(true));
    assert_eq!(settings.change(&add(None), 1_000), Err(Unchanged::Exists), "its secret is in use");
    let key = settings.api_keys.get("k").expect("there").clone();
    assert!(key.hash.is(&hash) && !key.is_over(1_099) && key.is_over(1_100));
    settings.expire(5_000);
    assert_eq!(settings.api_keys.len(), 1, "or else the API would open by itself");
    let remove = Change::RemoveApiKey { name: "k".into() };
    assert_eq!(settings.change(&remove, 0), Ok(true));
    assert_eq!(settings.change(&remove, 0), Err(Unchanged::NotFound));
}

#[test]
fn a_scoped_change_is_void_if_the_group_has_left_the_scope_meanwhile() {
    let mut settings = Settings::default();
    let set = |filter: &str| GroupChange::Set { subscriptions: Arc::from([filter.parse().unwrap()]) };
    let scoped = |change: GroupChange| change.of("g".into(), Some("chat/#".parse().unwrap()));
    let join = GroupChange::Members { add: vec!["ann".into()], remove: vec![] };
    assert_eq!(settings.change(&scoped(set("chat/a")), 0), Ok(true));
    assert_eq!(settings.change(&scoped(set("other")), 0), Err(Unchanged::Conflict));
    assert_eq!(settings.change(&set("other").of("g".into(), None), 0), Ok(true));
    let before = settings.user_group("g").cloned();
    for change in [join, set("chat/a"), GroupChange::Remove] {
        assert_eq!(settings.change(&scoped(change), 0), Err(Unchanged::Conflict));
    }
    assert_eq!(settings.user_group("g").cloned(), before);
}

#[test]
fn rules_are_replaced_only_at_the_expected_revision() {
    let mut settings = Settings::default();
    let rules = Rules(Arc::new(["allow any #".parse().unwrap()]));
    let set = |expected| Change::SetRules { rules: rules.clone(), expected };
    assert_eq!(settings.change(&set(Some(1)), 0), Err(Unchanged::Conflict));
    assert_eq!(settings.change(&set(Some(0)), 0), Ok(true));
    assert_eq!(settings.change(&set(Some(0)), 0), Err(Unchanged::Conflict));
    assert_eq!(settings.change(&set(None), 0), Ok(true));
    let (rules, revision) = settings.rules();
    assert_eq!((rules.0[0].effect, revision), (Effect::Allow, 2));
}
