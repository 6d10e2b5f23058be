//! `sslmode` means what it means to the programs of the databases.

use sql::Value;

use super::{Attempt as _, Flow, PRODUCTS, Product, Server, item, per};

/// How a server runs, what the URL says, whether its certificate is named as `ca`, and what comes of it: whether the
/// row arrives encrypted, or a word of the error.
type Case = (Has, &'static str, bool, Result<bool, &'static str>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Has {
    Nothing,
    /// A certificate for `localhost`.
    Certificate,
    /// A certificate for another name.
    OtherName,
}

const CASES: [Case; 13] = [
    (Has::Nothing, "", false, Ok(false)),
    (Has::Nothing, "?sslmode=allow", false, Ok(false)),
    (Has::Nothing, "?sslmode=require", false, Err("sslmode=disable")),
    (Has::Certificate, "", false, Ok(true)),
    (Has::Certificate, "", true, Ok(true)),
    (Has::Certificate, "?sslmode=disable", false, Ok(false)),
    (Has::Certificate, "?sslmode=require", false, Ok(true)),
    (Has::Certificate, "?sslmode=verify-full", true, Ok(true)),
    (Has::Certificate, "?sslmode=verify-full", false, Err("sslmode=require")),
    (Has::OtherName, "?sslmode=require", false, Ok(true)),
    (Has::OtherName, "?sslmode=verify-full", true, Err("not valid for name")),
    (Has::OtherName, "", true, Err("not valid for name")),
    // The client for MySQL can only verify the name as well.
    (Has::OtherName, "?sslmode=verify-ca", true, Ok(true)),
];

#[tokio::test]
async fn connections_are_encrypted_as_asked() {
    for product in PRODUCTS {
        let Some(mut server) = Server::start(product).await else { continue };
        server.query("CREATE TABLE seen (n int, is_encrypted int)").await;
        // This short form of 127.0.0.1 is taken for the name of a remote host.
        let remote = Flow { hosts: format!("127.1:{}", server.port), ..Flow::new(&server, "seen", &["n"]) };
        let remote = remote.with("sql", "DELETE FROM seen WHERE n = ${n}");
        let why = remote.open().check().await.expect_err("the server has no TLS");
        assert!(why.contains("sslmode=disable"), "{product:?}: {why}");
        assert_eq!(remote.ending("?sslmode=disable").open().check().await, Ok(()), "{product:?}");

        let mut runs = (Has::Nothing, String::new());
        for (has, url_end, names_ca, expected) in CASES {
            if runs.0 != has {
                runs = (has, certify(&mut server, has));
            }
            let sql = per(
                &server,
                "INSERT INTO seen SELECT ${n}, ssl::int FROM pg_stat_ssl WHERE pid = pg_backend_pid()",
                "INSERT INTO seen SELECT ${n}, variable_value <> '' FROM information_schema.session_status \
                 WHERE variable_name = 'Ssl_cipher'",
            );
            let mut flow = Flow::new(&server, "seen", &["n"]).with("sql", sql);
            flow.url_end = url_end.to_owned();
            if names_ca {
                std::fs::write(server.secrets.path().join("ca"), &runs.1).expect("written");
                flow = flow.with("ca", "ca");
            }
            let expected = match expected {
                Ok(_) if product == Product::MariaDb && url_end.contains("verify-ca") => {
                    Err("not valid for name")
                }
                expected => expected,
            };
            server.query("DELETE FROM seen").await;
            let sent = flow.open().attempt(&[item(1, &[("n", Value::Int(1))])]).await;
            let case = format!("{product:?} {has:?} {url_end:?} {names_ca}: {sent:?}");
            match expected {
                Ok(is_encrypted) => {
                    assert_eq!(sent, Ok(vec![]), "{case}");
                    let seen = format!("1|{}", u8::from(is_encrypted));
                    assert_eq!(server.query("SELECT n, is_encrypted FROM seen").await, [seen], "{case}");
                }
                Err(word) => assert!(sent.expect_err(&case).contains(word), "{case}"),
            }
        }
        if product == Product::MariaDb {
            // The client has no CBC cipher suites.
            server.restart_with(&["--tls-version=TLSv1.2", "--ssl-cipher=ECDHE-ECDSA-AES256-SHA384"]);
            assert_eq!(
                Flow::new(&server, "seen", &["n"]).with("sql", "DELETE FROM seen").open().check().await,
                Ok(())
            );
        }
    }
}

/// Starts the server again with a certificate, and returns it.
fn certify(server: &mut Server, has: Has) -> String {
    let name = if has == Has::Certificate { "localhost" } else { "db.example" };
    let own = rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate");
    server.certify(&own.cert.pem(), &own.signing_key.serialize_pem());
    own.cert.pem()
}
