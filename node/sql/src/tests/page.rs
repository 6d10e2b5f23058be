//! The reference says what the language does: each example on its page is evaluated.

use std::collections::HashMap;
use std::path::Path;

use super::{SAMPLE, json, parsed, rows, value};
use crate::{Row, Statement, Template, Value};

/// The cells of each row, by the heading of its table.
fn tables() -> HashMap<Vec<String>, Vec<Vec<String>>> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/flows.md");
    let page = std::fs::read_to_string(page).expect("the page of the reference");
    let mut tables: HashMap<_, Vec<_>> = HashMap::new();
    let mut heading: Option<Vec<String>> = None;
    for line in page.lines() {
        let Some(cells) = line.strip_prefix("| ").map(|line| line.trim_end_matches('|')) else {
            heading = heading.filter(|_| line.starts_with("|-"));
            continue;
        };
        let cells = cells.replace("\\|", "\u{0}");
        let cells: Vec<String> = cells.split('|').map(|cell| cell.trim().replace('\0', "|")).collect();
        match &heading {
            None => heading = Some(cells),
            Some(heading) => tables.entry(heading.clone()).or_default().push(cells),
        }
    }
    tables
}

/// The parts of a cell that are code.
fn codes(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

#[test]
fn each_example_gives_what_the_page_says() {
    let mut wrong = Vec::new();
    let mut count = 0;
    for (heading, table) in tables() {
        let Some(at) = heading.iter().position(|cell| cell == "Expression" || cell == "Example") else {
            continue;
        };
        for cells in table {
            let (expression, expected) = (codes(&cells[at])[0], codes(&cells[at + 1])[0]);
            count += 1;
            match value(expression) {
                Ok(found) if found == parsed(expected) => {}
                found => wrong.push(format!("{expression} gives {found:?}, and the page says {expected}")),
            }
        }
    }
    assert!(wrong.is_empty() && count > 140, "{count} examples\n{}", wrong.join("\n"));
}

#[test]
fn columns_are_called_as_the_page_says() {
    let tables = tables();
    let table = &tables[&vec!["Column".to_owned(), "Output".to_owned()]];
    for cells in table {
        let [columns, row] = [&cells[0], &cells[1]].map(|cell| codes(cell)[0]);
        if row.starts_with('{') {
            let found = rows(&format!("SELECT {columns} FROM \"#\""), SAMPLE);
            assert_eq!(found, Ok(vec![parsed(row)]), "{columns}");
        }
    }
    assert!(table.len() > 7);
}

#[test]
fn fields_exist() {
    let tables = tables();
    for cells in &tables[&vec!["Field".to_owned(), "Description".to_owned()]] {
        for field in codes(&cells[0]) {
            let statement = Statement::parse(&format!("SELECT {field} AS v FROM \"#\"")).expect(field);
            assert_eq!(statement.warnings(), [], "{field}");
        }
    }
    for cells in &tables[&["Source", "When", "Fields"].map(str::to_owned).to_vec()] {
        let fields = cells[2].split([':', ';']).next().unwrap_or_default();
        let (source, fields) = (codes(&cells[0])[0], codes(fields).join(", "));
        let statement = Statement::parse(&format!("SELECT {fields}, event FROM \"{source}\"")).expect(source);
        assert_eq!(statement.warnings(), [], "{source}");
    }
}

#[test]
fn templates_give_what_the_page_says() {
    let tables = tables();
    let (heading, table) =
        tables.iter().find(|(heading, _)| heading[0] == "Template").expect("a table of templates");
    let Value::Map(columns) = Value::from_json(codes(&heading[1])[0].as_bytes()).expect("a row") else {
        panic!("a row is an object")
    };
    let row = Row(columns);
    assert!(json(&row).is_object());
    for cells in table {
        let [template, expected] = [&cells[0], &cells[1]].map(|cell| codes(cell)[0]);
        assert_eq!(Template::parse(template).expect(template).render(&row), expected, "{template}");
    }
    assert!(table.len() > 5);
}
