use auth::Password;
use auth_backends::database::DatabaseAuthenticator;

use super::*;

const SELECT: &str = "SELECT password_hash FROM users WHERE name = ${username}";

fn config(url: &str, user_query: &str) -> DatabaseConfig {
    let user_query = Some(user_query.to_owned()).filter(|query| !query.is_empty());
    DatabaseConfig { url: Some(url.parse().expect(url)), user_query, ..DatabaseConfig::default() }
}

fn check(config: &DatabaseConfig) -> Result<(), String> {
    account_database(config)
        .and_then(|database| DatabaseAuthenticator::check(&*database))
        .map_err(|e| e.to_string())
}

#[test]
fn urls_and_queries_are_accepted() {
    for (url, query) in [
        ("postgres://u@a,b:5433/d?sslmode=verify-full", SELECT),
        ("postgresql:///d?host=a&user=u", "SELECT h FROM t WHERE id = '${clientid}';"),
        ("mysql://u@[::1]/d", SELECT),
        ("redis://a/2", "GET ${username}"),
        ("rediss://a,b", "hmget user:${username} password_hash salt"),
    ] {
        assert_eq!(check(&config(url, query)), Ok(()), "{url}");
        let password = Some(Password::new(b"p@ss/word"));
        assert_eq!(check(&DatabaseConfig { password, ..config(url, query) }), Ok(()), "{url}");
    }
}

#[test]
fn errors_name_the_key_and_the_fix() {
    let (postgres, redis) = ("postgres://u@h/d", "redis://h");
    let acl = |url, user, acl: &str| DatabaseConfig { acl_query: Some(acl.to_owned()), ..config(url, user) };
    for (config, key, what) in [
        (config("postgres://h/d", SELECT), "url", "postgres://USER@HOST/DATABASE"),
        (config("mysql://u@h", SELECT), "url", "missing a database name"),
        (config("redis://u@h", "GET ${username}"), "password_file", "is required"),
        (config(postgres, ""), "user_query", "is required"),
        (config(postgres, "SELECT h FROM t LIMIT 1"), "user_query", "must select the user"),
        (config(postgres, "SELECT h FROM t WHERE a = ${peerhost}"), "user_query", "must select the user"),
        (config(postgres, "SELECT h FROM t WHERE n = $1"), "user_query", "${username}"),
        (config(postgres, "SELECT h FROM t WHERE n = ${password}"), "user_query", "${password} is unknown"),
        (config(postgres, "SELECT h FROM t WHERE n = 'a/${username}'"), "user_query", "concat()"),
        (acl(postgres, SELECT, "SELECT * FROM acl WHERE n = '%u'"), "acl_query", "'%u' is not replaced"),
        (config(redis, "DEL ${username}"), "user_query", "HMGET"),
        (config(redis, "GET a:${username}; GET b:${username}"), "user_query", "a single command"),
        (config(redis, "HMGET a ${username}"), "user_query", "only the key"),
        (acl(redis, "GET ${username}", "HGETALL acl:%u"), "acl_query", "%u is unknown"),
        (acl(redis, "GET ${username}", "SMEMBERS ${username}:acls"), "acl_query", "AS"),
        (
            DatabaseConfig { sentinel_master: Some("main".into()), ..config(postgres, SELECT) },
            "sentinel_master",
            "only for Redis",
        ),
    ] {
        let error = check(&config).expect_err(what);
        assert!(error.starts_with(key) && error.contains(what) && !error.contains("secret."), "{error}");
    }
}
