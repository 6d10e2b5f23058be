use serde_json::{Value, json};

use super::{HEADERS_MAX_BYTES, WARNING_HEADER};
use crate::testing::{Here, SOCKET, call};

async fn warnings(here: &Here, method: &'static str, path: &str, body: &Value) -> String {
    let response = call(method, format!("/api/v1/{path}")).from(SOCKET).json(body).response(here).await;
    assert_eq!(response.status(), 200, "{method} {path} {body}");
    let headers = response.headers().get_all(WARNING_HEADER);
    headers.iter().map(|text| text.to_str().expect("ASCII")).collect::<Vec<_>>().join("\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn input_that_cannot_work_is_accepted_with_a_warning() {
    let here = Here::serving().await;
    for (method, path, body, expected) in [
        ("PUT", "bans/client/dev-*", json!({}), "wildcards"),
        ("PUT", "bans/client/192.0.2.7", json!({}), "address"),
        ("PUT", "bans/user/ann", json!({ "for_s": 0 }), "expired"),
        ("PUT", "bans/user/ann", json!({}), ""),
        ("PUT", "groups/g", json!({ "subscriptions": ["a/*"] }), "wildcards"),
        ("PUT", "groups/g", json!({ "subscriptions": ["a/%u"] }), ""),
        ("POST", "groups/g/members", json!({ "add": ["änn,bob"] }), "not a list"),
        ("POST", "groups/g/members", json!({ "add": ["ann"], "remove": ["ann,bob"] }), ""),
        ("PUT", "users/*/quotas", json!({}), "wildcards"),
        ("POST", "streams", json!({ "name": "s", "filters": ["a/%u"] }), "not expanded"),
        ("PUT", "streams/s", json!({ "filters": ["a/+"] }), ""),
        ("POST", "queues", json!({ "name": "q", "filters": ["b,c"] }), "not a list"),
        ("POST", "users", json!({ "users": [{ "name": "ann,bob" }] }), "not a list"),
        ("PUT", "bans/user/ann,bob", json!({}), ""),
        ("POST", "apikeys", json!({ "name": "root", "role": "admin" }), ""),
        ("POST", "apikeys", json!({ "name": "k", "role": "publisher", "topic": "a/*" }), "wildcards"),
    ] {
        let found = warnings(&here, method, path, &body).await;
        assert!(
            found.contains(expected) && found.is_empty() == expected.is_empty(),
            "{path} {body}: {found}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn warning_headers_are_bounded() {
    let here = Here::serving().await;
    let users: Vec<_> = (0..100).map(|n| json!({ "name": format!("a,{n}") })).collect();
    let found = warnings(&here, "POST", "users", &json!({ "users": users })).await;
    assert!(found.len() < HEADERS_MAX_BYTES + 100 && found.ends_with("not shown"), "{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_acl_has_warnings_for_as_long_as_they_apply() {
    let here = Here::serving().await;
    let count = |list: Value| list["warnings"].as_array().map_or(0, Vec::len);
    let rules = json!({ "rules": ["allow user a,b any a", "allow tenant acme any a", "deny any #"] });
    assert_eq!(count(call("PUT", "/api/v1/rules").json(&rules).send(&here).await.1), 2);
    warnings(&here, "POST", "tenants", &json!({ "name": "acme" })).await;
    assert_eq!(count(call("GET", "/api/v1/rules").send(&here).await.1), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_fails_open_is_refused_unless_it_is_stored_or_unchecked() {
    let here = Here::serving().await;
    let put = async |rules: &[&str]| {
        let (status, answer) =
            call("PUT", "/api/v1/rules").json(&json!({ "rules": rules })).send(&here).await;
        (status == 200, answer.to_string())
    };
    // This rule becomes void when a tenant gets the user.
    let stored = "deny user tim any a";
    assert!(put(&[stored]).await.0);
    warnings(&here, "POST", "tenants", &json!({ "name": "acme" })).await;
    warnings(&here, "POST", "users?tenant=acme", &json!({ "users": [{ "name": "tim" }] })).await;
    for (rule, fix) in [
        ("deny any b/secret", "--at 2"),
        ("deny any c/*", "wildcards are"),
        ("deny user tim any c", "tenant acme"),
        ("deny tenant acne any c", "add the tenant"),
        ("allow any c/%c", "auth.client_ids"),
    ] {
        let (is_stored, answer) = put(&[stored, "allow any b/#", rule]).await;
        assert!(!is_stored && answer.contains("rule 3: ") && answer.contains(fix), "{rule}: {answer}");
        assert!(put(&[stored, "allow any b/#", &rule.replacen(' ', " unchecked ", 1)]).await.0, "{rule}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_its_local_name_cannot_reach_is_told_its_global_name() {
    let here = Here::serving().await;
    let hash = auth::PasswordHash::derive(b"secret", &[1; auth::SALT_BYTES]);
    let user = json!({ "password_hash": hash.expose() });
    for n in 1..=auth::CHECKED_USERS_MAX + 1 {
        warnings(&here, "POST", "tenants", &json!({ "name": format!("t{n}") })).await;
        let found = warnings(&here, "PUT", &format!("users/hub?tenant=t{n}"), &user).await;
        assert_eq!(found.contains(&format!("$tenant/t{n}/hub")), n > auth::CHECKED_USERS_MAX, "{n}: {found}");
    }
    // A user outside tenants is checked first, and displaces the last tenant's.
    let found = warnings(&here, "PUT", "users/hub", &user).await;
    assert!(found.contains("other users") && !found.contains("$tenant/t1"), "{found}");
}
