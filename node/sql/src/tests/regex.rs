//! Regular expressions behave like those of `regex-lite`, with which stored statements were written.

use proptest::prelude::*;
use proptest::sample::select;

use crate::budget::Budget;
use crate::regex::{Regex, Search};

const PARTS: &[&str] = &[
    "a",
    "b",
    "A",
    "ä",
    ".",
    "\\d",
    "\\W",
    "\\s",
    "[ab]",
    "[^a]",
    "[a-ä]",
    "[^\\W1]",
    "[[:upper:]]",
    "[]a-]",
    "^",
    "$",
    "\\b",
    "\\B",
    "\\<",
    "\\>",
    "\\b{end-half}",
    "\\z",
    "\\n",
    "(?i)",
    "(?m)",
    "(?s)",
    "(?mR)",
    "(?U)",
    "(?x) ",
    "",
];
const REPETITIONS: &[&str] = &["*", "+", "?", "*?", "+?", "??", "{2}", "{2,}", "{0,2}", "{1,3}?"];

fn pattern() -> impl Strategy<Value = String> {
    select(PARTS).prop_map(str::to_owned).prop_recursive(4, 16, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| parts.concat()),
            prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join("|"))),
            (inner, select(&["", "?:", "?i:"][..]), select(REPETITIONS))
                .prop_map(|(body, kind, repetition)| format!("({kind}{body}){repetition}")),
        ]
    })
}

proptest! {
    #[test]
    fn matches_and_groups_agree(pattern in pattern(), text in "[aaabAäÄ1 \r\n]{0,10}") {
        let oracle = regex_lite::Regex::new(&pattern).expect("a valid pattern");
        let budget = Budget::unlimited();
        let regex = Regex::new(&pattern, &budget).expect("a valid pattern");
        let mut search = Search::new(&regex, &text, &budget).unwrap();
        for expected in oracle.captures_iter(&text) {
            prop_assert_eq!(search.next_match(), Ok(expected.get(0).map(|all| all.range())));
            let groups: Vec<_> = (0..regex.groups()).map(|number| search.group(number)).collect();
            let expected: Vec<_> = expected.iter().map(|group| group.map_or("", |group| group.as_str())).collect();
            prop_assert_eq!(groups, expected);
        }
        prop_assert_eq!(search.next_match(), Ok(None));
    }

    #[test]
    fn the_same_syntax_is_accepted(pattern in r"[-a1,:^$.*+?|(){}\[\]\\ bdxi<>#&]{0,8}") {
        let accepted = Regex::new(&pattern, &Budget::unlimited());
        prop_assert!(accepted.is_ok() || regex_lite::Regex::new(&pattern).is_err(), "{:?}", accepted.err());
    }
}
