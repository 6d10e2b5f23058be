use super::*;

fn parse(text: &str, tenant: Option<&str>) -> Result<Definitions, Failure> {
    let source = Source { path: "f".into(), text: text.to_owned() };
    source.parse(tenant.map(|name| name.parse().expect("a tenant")))
}

#[test]
fn invalid_files_are_refused_with_the_location() {
    for (text, expected) in [
        ("# nothing", "f: has no definitions"),
        ("[stream.a]", "f:1: unknown field `stream`"),
        ("[streams.a]\nfilters = ['a']\nmax_age = 7", "f:3: expected a duration with a unit"),
        ("[streams.a]\nfilters = ['a']\nmax_bytes = 1.5", "f:3: expected a non-negative integer"),
        ("[streams.a]\nfilters = ['a']\n[streams.b]", "f:3: streams.b: "),
        ("[queues.a]\nfilters = ['a']\nbackoff = 'none'", "f:3: expected a duration"),
        ("[tenants.a]\nquotas = { clients = 1 }", "f:2: unknown quota `clients`"),
        ("[schemas.a]", "f:1: schemas.a: set either"),
        ("[flows.a]\nsql = 'SELECT'\nto = 'topic:a'", "f:1: flows.a: sql: "),
        ("[acl]", "f:1: missing field `rules`"),
        ("\n[acl]\nrules = ['deny any a', 'permit any a']", "f:2: acl: rule 2: "),
        ("[acl]\nrules = ['''allow any a\ndeny any b''']", "f:1: acl: rule 1 has several lines"),
        ("[users.a]\npassword_file = 'a'\npassword_env = 'A'", "f:1: users.a: set password_file or"),
        ("[users.'Zoe\u{308}']\n[users.'Zo\u{eb}']", "f:2: users.\"Zo\u{eb}\": is listed twice"),
        ("[users.a]\npassword_file = ''", "f:1: users.a: the password reference is empty"),
        ("[users.a]\npassword_env =\u{a0}'A'", "no-break space"),
        ("[users.ann.lee]", "f:1: unknown field `lee`"),
        ("[users]\n[prune]\nkeep_users = ['*-pump']", "f:3: expected a username, or a prefix"),
        ("tenant = 'acme'\n[users]", "f: is for the tenant acme"),
    ] {
        let failure = parse(text, None).expect_err(text);
        assert!(failure.exit == Exit::Usage && failure.message.contains(expected), "{text}: {failure}");
    }
}

#[test]
fn a_literal_password_is_refused_without_being_printed() {
    for text in ["users.a.password = 'hunter2'", "users.a = 'hunter2'", "users.a.password = hunter2"] {
        let failure = parse(text, None).expect_err(text);
        assert!(!failure.message.contains("hunter2"), "{failure}");
    }
}

#[test]
fn a_tenants_file_cannot_reach_beyond_the_tenant() {
    assert!(parse("tenant = 'acme'\n[users.ann]", Some("acme")).is_ok());
    for text in [
        "tenant = 'other'\n[users]",
        "[tenants]",
        "[schemas]",
        "[users.'$tenant/other/ann']",
        "acl.rules = ['allow tenant other any #']",
    ] {
        assert!(parse(text, Some("acme")).is_err(), "{text}");
    }
}

#[test]
fn extreme_values_and_empty_sections_survive_an_export() {
    let text = "[users]\n[streams.'a.b']\nfilters = ['a']\nmax_age = 'none'\n[user_quotas.a]\nsessions = '18446744073709551615'\nconnections = 0";
    let definitions = parse(text, None).expect("valid");
    let exported = toml::to_string_pretty(&definitions).expect("TOML");
    assert_eq!(format!("{:?}", parse(&exported, None).expect(&exported)), format!("{definitions:?}"));
}
