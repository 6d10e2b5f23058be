use serde_json::json;

use super::*;
use crate::testing::{context, row};

fn render(encoding: Encoding, text: &str, value: Value) -> Result<String, RenderError> {
    let pattern = Pattern::parse(text, encoding, None).expect(text);
    let body = pattern.render_body(&Row(vec![("v".into(), value)]), &Keys::default())?;
    Ok(String::from_utf8(body).expect("text"))
}

fn text(text: &str) -> Value {
    Value::Text(text.into())
}

#[test]
fn values_stay_values() {
    let (_folder, node) = context(&[("key", "k\"&/")]);
    let keys = Keys::read(["key"], &node.secrets).expect("there");
    let row = row(r#"{"t": 30.5, "who": "a\"b\n<../c> &ü", "in": {"x": [1, "2"]}, "no": null}"#);
    for (encoding, text, expected) in [
        (Encoding::Plain, "${t} ${who} ${secret.key} ${$}{t}", "30.5 a\"b\n<../c> &ü k\"&/ ${t}"),
        (Encoding::Line, "${who}\t!", "a\"b <../c> &ü\t!"),
        (
            Encoding::Url,
            "/a b/${who}?t=${t}&k=${secret.key}",
            "/a%20b/a%22b%0A%3C..%2Fc%3E%20%26%C3%BC?t=30.5&k=k%22%26%2F",
        ),
        // HTML has no CDATA sections.
        (Encoding::Html, "<![CDATA[${who}]]>", "<![CDATA[a&quot;b\n&lt;../c&gt; &amp;ü]]>"),
        (
            Encoding::Json,
            r#"{"t": ${t}, "a \"${who}\" ${no}": ${in.x}, "w": ${who}, "k": ["${secret.key}", ${secret.key}]}"#,
            r#"{"t": 30.5, "a \"a\"b\n<../c> &ü\" null": [1,"2"], "w": "a\"b\n<../c> &ü", "k": ["k\"&/", "k\"&/"]}"#,
        ),
        (Encoding::Json, "${who}", "\"a\\\"b\\n<../c> &ü\""),
    ] {
        let pattern = Pattern::parse(text, encoding, None).expect(text);
        assert_eq!(pattern.render(&row, &keys), expected, "{text}");
    }
    let alone = Pattern::parse("${who}", Encoding::Json, None).expect("a column");
    assert_eq!(alone.render_body(&row, &keys), Ok("a\"b\n<../c> &ü".into()));
}

#[test]
fn only_a_json_payload_is_embedded() {
    let object = "{\n\"t\": 21.5}";
    for (value, embedded) in [
        (Value::Document(object.into()), json!({"t": 21.5})),
        (Value::Document("21.5".into()), json!(21.5)),
        (Value::Document("on".into()), json!("on")),
        (Value::Document(r#"1, "admin": true"#.into()), json!(r#"1, "admin": true"#)),
        (text(object), json!(object)),
    ] {
        let expected = json!({"data": embedded, "raw": value.to_text()});
        let body = render(Encoding::Json, r#"{"data": ${v}, "raw": "${v}"}"#, value).expect("a body");
        assert_eq!(body.parse::<serde_json::Value>().expect("JSON"), expected);
        assert!(!body.contains('\n'), "a file needs it on one line: {body}");
    }
}

#[test]
fn a_backslash_before_a_column_does_not_open_the_string() {
    for template in [r#"{"path": "C:\${v}"}"#, r#"{"path": "C:\\${v}"}"#] {
        let body = render(Encoding::Json, template, text(r#"", "admin": true"#)).expect("a body");
        assert_eq!(
            body.parse::<serde_json::Value>().expect("JSON"),
            json!({"path": r#"C:\", "admin": true"#})
        );
    }
}

#[test]
fn xml_stays_well_formed() {
    for (template, value, expected) in [
        ("<a>${v}</a>", "</a>&\r\n]]>", Ok("<a>&lt;/a&gt;&amp;&#13;\n]]&gt;</a>")),
        ("<a>${v}></a>", "]]", Ok("<a>]&#93;></a>")),
        (
            "<a b='>${v}' c=\"'${v}\"/>",
            "'\"\t\n",
            Ok("<a b='>&#39;&quot;&#9;&#10;' c=\"'&#39;&quot;&#9;&#10;\"/>"),
        ),
        ("<a><![CDATA[${v}]]>${v}</a>", "<&]]>", Ok("<a><![CDATA[<&]]]]><![CDATA[>]]>&lt;&amp;]]&gt;</a>")),
        ("<a><![CDATA[${v}${v}]]></a>", ">]]", Ok("<a><![CDATA[>]]]]><![CDATA[>]]]]></a>")),
        ("<a><![CDATA[${v}]>]]></a>", "]", Ok("<a><![CDATA[]]]><![CDATA[]>]]></a>")),
        ("<!--${v}--><a>${v}</a>", "-5", Ok("<!---5--><a>-5</a>")),
        ("<!-- it's --><a>${v}</a>", "a -- b", Ok("<!-- it's --><a>a -- b</a>")),
        ("<!-- ${v} --><a/>", "a--b", Err("comment")),
        ("<!-- ${v}--><a/>", "a-", Err("comment")),
        ("<?p ${v}?><a/>", "?><b/>", Ok("<?p ?&gt;&lt;b/&gt;?><a/>")),
        ("<?p ${v}> ?><a/>", "?", Err("processing instruction")),
        ("<s${v}>1</s${v}>", "1.ü", Ok("<s1.ü>1</s1.ü>")),
        ("<${v}/>", "1a", Err("XML name")),
        ("<${v}/>", "a admin=1", Err("XML name")),
        ("<a>${v}</a>", "a\u{1b}[0m", Err("U+001B")),
        ("<a b='${v}'/>", "\0", Err("U+0000")),
        ("<a><![CDATA[${v}]]></a>", "\u{FFFF}", Err("U+FFFF")),
        ("${v}", "<a>&amp;</a>", Ok("<a>&amp;</a>")),
        ("${v}", "<a>\u{1}</a>", Err("U+0001")),
    ] {
        match (render(Encoding::Xml, template, text(value)), expected) {
            (Ok(body), Ok(expected)) => assert_eq!(body, expected),
            (Err(RenderError::Row(why)), Err(cause)) if why.starts_with("${v}: ") && why.contains(cause) => {}
            (rendered, _) => panic!("{template} with {value:?}: {rendered:?}"),
        }
    }
    let terminated = Value::Document("21.5\0".into());
    assert_eq!(render(Encoding::Xml, "<a>${v}</a>", terminated), Ok("<a>21.5</a>".to_owned()));
}

#[test]
fn a_secret_that_does_not_fit_is_not_the_fault_of_the_row() {
    let (_folder, node) = context(&[("key", "a--b")]);
    let keys = Keys::read(["key"], &node.secrets).expect("there");
    let pattern = Pattern::parse("<!-- ${secret.key} -->", Encoding::Xml, None).expect("a pattern");
    assert_eq!(pattern.render_body(&Row::default(), &keys), Err(RenderError::Secret("key".to_owned())));
}

#[test]
fn expansion_is_bounded() {
    let row = Row(vec![("v".into(), text(&"€".repeat(CHUNK_BYTES)))]);
    let pattern = Pattern::parse("${v}${v}", Encoding::Url, None).expect("a pattern");
    let length = 2 * CHUNK_BYTES * "%E2%82%AC".len();
    assert_eq!(pattern.try_render(&row, &Keys::default(), length).map(|text| text.len()), Ok(length));
    assert!(pattern.try_render(&row, &Keys::default(), length - 1).is_err());

    let megabyte = "x".repeat(1 << 20);
    let error = render(Encoding::Plain, &"${v}".repeat(10_000), text(&megabyte)).expect_err("10 GiB");
    assert!(error.to_string().contains("longer than"), "{error}");
    let shown = preview(std::iter::repeat_with(|| Ok(megabyte.clone())));
    assert!(shown.len() == 10 && shown[9].contains("omitted"));
}

#[test]
fn bad_texts_are_refused() {
    for (encoding, text, named) in [
        (Encoding::Plain, "a ${b", "closing brace"),
        (Encoding::Json, "{\"a\": ${b}", "not valid JSON"),
        (Encoding::Json, "hot: ${b}", "not valid JSON"),
        (Encoding::Json, "{\"a\": \"${b}}", "not valid JSON"),
        (Encoding::Plain, "${other}", "other"),
    ] {
        let error = Pattern::parse(text, encoding, Some(&["b"])).expect_err(text);
        assert!(error.contains(named), "{error}");
    }
    assert_eq!(Encoding::of_type("application/vnd.api+JSON; charset=utf-8"), Encoding::Json);
    assert_eq!(Encoding::of_type("application/xhtml+xml"), Encoding::Xml);
    assert_eq!(Encoding::of_type("text/html"), Encoding::Html);
    assert_eq!(Encoding::of_type("text/plain"), Encoding::Plain);
}
