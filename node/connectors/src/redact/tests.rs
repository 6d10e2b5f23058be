use proptest::prelude::*;
use sql::Row;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;
use crate::keys::Keys;
use crate::pattern::{Encoding, Pattern, escape_json};
use crate::testing::{Reply, Server, connector, context, items, target};

fn redact(secret: &str, text: &str) -> String {
    let mut redactor = Redactor::default();
    redactor.add(secret);
    redactor.redact(text)
}

#[test]
fn a_secret_is_redacted_in_any_encoding() {
    for (secret, echoed) in [
        ("a-b/c==", "a-b%2Fc%3D%3D"),
        ("a-b/c==", "a%2db%2fc%3d%3d"),
        ("a-b/c==", "a-b%252Fc%253D%253D"),
        ("a-b/c==", r"a-b\/c\u003d\u003D"),
        ("a-b/c==", "a-b&#x2F;c&#61;&#61;"),
        ("a&b<'c", "a&amp;b&lt;&#39;c"),
        ("a&b\"c", r"a\u0026amp;b\u0026quot;c"),
        ("a\"b", r#"a\\\"b"#),
        ("a b+c", "a+b c"),
        ("a\nb", "a b"),
        ("a\nb", r"a\nb"),
        ("ü🔑", r"\u00fc\ud83d\udd11"),
        ("ü", r"\xc3\xbc"),
        ("50%41/", "50%2541%2F"),
        ("50%41/", r"50%41\/"),
        ("truncated-by-the-server", "truncated-b"),
        ("made-up/Value42==", "bWFkZS11cC9WYWx1ZTQyPT0"),
    ] {
        assert_eq!(redact(secret, &format!("no key [{echoed}] here")), "no key [***] here", "{echoed}");
    }
}

#[test]
fn other_text_is_unchanged() {
    let text = r"100% of a%2Fb &amp; \u00fc \ud83d &#xFFFFFFFF; ü %4 \";
    assert_eq!(redact("made-up/Value42==", text), text);
    assert_eq!(redact("", text), text);
}

proptest! {
    #[test]
    fn a_secret_is_redacted_as_it_was_sent(secret in "[!-~][ -~ü🔑]{0,20}[!-~]") {
        let (_folder, node) = context(&[("key", &secret)]);
        let keys = Keys::read(["key"], &node.secrets).expect("the secret");
        for encoding in [Encoding::Plain, Encoding::Line, Encoding::Url, Encoding::Xml] {
            let pattern = Pattern::parse("${secret.key}", encoding, None).expect("a pattern");
            let sent = pattern.render(&Row::default(), &keys);
            prop_assert_eq!(keys.redactor.redact(&sent), MASK);
            prop_assert_eq!(keys.redactor.redact(&escape_json(&sent)), MASK);
        }
    }
}

#[tokio::test]
async fn a_webhook_that_echoes_its_url_reveals_no_secret() {
    let server = Server::start(|_, seen| Reply::Answer(400, "", format!("Cannot {}", seen.line))).await;
    let (_folder, node) = context(&[("key", "made-up/Value42==")]);
    let hook = connector(&format!("http://127.0.0.1:{}/?key=${{secret.key}}", server.port), &[]);
    let report = hook.expect("a target").open(&node).deliver(&items(["{}"])).await;
    assert!(report.rejected().any(|(_, why)| why.ends_with("Cannot POST /?key=***")), "{report:?}");
}

#[tokio::test]
async fn a_redis_server_that_echoes_auth_reveals_no_secret() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("redis://:${{secret.pw}}@{}", listener.local_addr().expect("bound"));
    let server = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 1024]).await;
            let replies = b"-ERR invalid password 'hunter2'\r\n+PONG\r\n";
            stream.write_all(replies).await.expect("connected");
            // The client may reset the connection.
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    let (_folder, node) = context(&[("pw", "hunter2")]);
    let report = connector(&url, &[]).expect("a target").open(&node).deliver(&items(["{}"])).await;
    let mut source = crate::source(&target(&url, &[]), &["s".into()], "f", &node).expect("a source");
    for error in [report.outage.expect("refused").why, source.next(1).await.expect_err("refused").to_string()]
    {
        assert!(error.contains("invalid password '***'"), "{error}");
    }
    server.abort();
}
