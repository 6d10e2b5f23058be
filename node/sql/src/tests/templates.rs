//! Templates: what they refuse, and how values are written for their place.

use std::borrow::Cow;

use crate::{Row, Template, Value};

fn row(json: &str) -> Row {
    match Value::from_json(json.as_bytes()) {
        Ok(Value::Map(columns)) => Row(columns),
        other => panic!("{other:?} is no row"),
    }
}

#[test]
fn places_in_a_row() {
    let mut row =
        row(r#"{"a": {"b c": [1, {"x": "y"}]}, "t": "{\"n\": 5}", "f": 1e-7, "big": 18446744073709551615}"#);
    row.0.push(("raw".into(), Value::Bytes([0xFF, 0].into())));
    for (template, expected) in [
        ("", ""),
        ("$ {t} $$", "$ {t} $$"),
        ("${a.'b c'[2].x}", "y"),
        ("${ a.\"b c\"[-2] }!", "1!"),
        ("${.t}", "{\"n\": 5}"),
        ("${t.n}", "5"),
        ("${t.m}${x}${a.b}", "nullnullnull"),
        ("${f} ${big}", "1e-7 18446744073709551615"),
        ("${raw}", "/wA="),
        ("${$}{a}${$}", "${a}$"),
    ] {
        assert_eq!(Template::parse(template).expect(template).render(&row), expected, "{template}");
    }
    let template = Template::parse("a=${raw}").expect("a template");
    assert_eq!(template.render_bytes(&row), b"a=\xFF\0");
    let quoted = Template::parse("'${t}'").expect("a template");
    let doubled = quoted.render_with(&row, |text| Cow::Owned(text.replace('"', "\"\"")));
    assert_eq!(doubled, "'{\"\"n\"\": 5}'");
    assert!(quoted.has_columns() && quoted.value(&row).is_none());
    let alone = Template::parse("${big}").expect("a template");
    assert_eq!(alone.value(&row).as_deref(), Some(&Value::Int(u64::MAX.into())));
}

#[test]
fn substituted_values_can_be_checked() {
    let row = row(r#"{"a": "x", "b": "y/z"}"#);
    let one_level = |text: &str| if text.contains('/') { Err(text.to_owned()) } else { Ok(()) };
    for (text, rendered, prefix, is_one_column) in [
        ("up/${a}/t", Ok("up/x/t"), "up/", false),
        ("${a}/${b}", Err("y/z"), "", false),
        ("${a}", Ok("x"), "", true),
    ] {
        let template = Template::parse(text).expect(text);
        assert_eq!(template.render_each(&row, one_level), rendered.map(str::to_owned).map_err(str::to_owned));
        assert_eq!((template.literal_prefix(), template.is_one_column()), (prefix, is_one_column), "{text}");
    }
}

#[test]
fn mistakes_have_a_place() {
    for (template, at) in [
        ("ab ${t", 3),
        ("${}", 0),
        ("a${ }", 1),
        ("${a..b}", 0),
        ("${a[x]}", 0),
        ("${a b\"}", 0),
        ("${a[1}", 0),
    ] {
        let error = Template::parse(template).expect_err(template);
        assert_eq!(error.at, at, "{template}: {error}");
    }
}

#[test]
fn columns_are_checked() {
    let check = |columns| Template::checked("${a.b} ${.} ${c}", columns).map(drop).map_err(|e| e.to_string());
    assert_eq!(check(Some(&["a", "c"])), Ok(()));
    assert_eq!(check(None), Ok(()));
    assert_eq!(check(Some(&["a", "b"])), Err("unknown column c: the SELECT has a, b".to_owned()));
}
