//! Turns rows into the parameters of a statement.

use std::borrow::Cow;
use std::collections::HashMap;

use sql::Value;

use super::cell::{Cell, Kind, quoted};
use super::database::{Column, Insert, Layout};
use super::{Dialect, Rows, Way, moment};
use crate::Item;

/// Where the values of a batch go.
pub struct Binding<'a> {
    dialect: Dialect,
    way: &'a Way,
    layout: &'a Layout,
    /// The columns of the INSERT, that of the ids first; or the parameters of the user's statement.
    columns: Vec<&'a Column>,
    /// The position in `columns` for each name in the rows; `None`: the table has no such column.
    places: HashMap<&'a str, Option<usize>>,
    has_id: bool,
    /// The position of the time column.
    time: Option<usize>,
}

impl<'a> Binding<'a> {
    /// # Errors
    /// The table has no column for anything in these rows.
    pub fn new(
        dialect: Dialect,
        way: &'a Way,
        layout: &'a Layout,
        items: &[&'a Item],
    ) -> Result<Self, String> {
        let (columns, places) = (Vec::new(), HashMap::new());
        let mut binding = Self { dialect, way, layout, columns, places, has_id: false, time: None };
        let Way::Rows(rows) = way else {
            binding.columns.extend(&layout.columns);
            return Ok(binding);
        };
        binding.columns.extend(rows.id.as_ref().and_then(|id| layout.id(id)));
        binding.has_id = !binding.columns.is_empty();
        let selected = rows.columns.iter().flatten().map(String::as_str);
        let members = items.iter().flat_map(|item| rows.members(item, Some(layout))).map(|(name, _)| name);
        for name in selected.chain(members) {
            if !binding.places.contains_key(name) {
                let place = layout.column(name).map(|column| binding.place(column));
                binding.places.insert(name, place);
            }
        }
        binding.time = layout.time().map(|column| binding.place(column));
        if binding.columns.is_empty() {
            let table = dialect.quote_table(&rows.table);
            return Err(format!("table {table} has none of the selected columns: add them"));
        }
        Ok(binding)
    }

    fn place(&mut self, column: &'a Column) -> usize {
        self.columns.iter().position(|known| known.name == column.name).unwrap_or_else(|| {
            self.columns.push(column);
            self.columns.len() - 1
        })
    }

    /// Parameters per row.
    pub fn width(&self) -> usize {
        self.columns.len()
    }

    pub fn insert<'b>(&'b self, rows: &'b Rows, wants_layout: bool) -> Insert<'b> {
        let key = if self.has_id { &*self.layout.key } else { &[] };
        let (row_type, id) = (self.layout.row_type.as_deref(), rows.id.as_deref());
        Insert { table: &rows.table, columns: &self.columns, key, row_type, id, wants_layout }
    }

    /// # Errors
    /// A value does not fit its column.
    pub fn cells(&self, item: &'a Item) -> Result<Vec<Cell<'a>>, String> {
        match self.way {
            Way::Rows(rows) => self.table_cells(rows, item),
            Way::Own(own) => {
                let values = own.values(&item.row).into_iter().zip(&self.columns);
                let cells = values.map(|(value, column)| match value {
                    Cow::Borrowed(value) => cell(value, column),
                    Cow::Owned(value) => cell(&value, column).map(Cell::into_owned),
                });
                cells.collect()
            }
        }
    }

    fn table_cells(&self, rows: &'a Rows, item: &'a Item) -> Result<Vec<Cell<'a>>, String> {
        let mut cells = vec![Cell::Null; self.columns.len()];
        if self.has_id {
            cells[0] = Cell::Text(Cow::Borrowed(&item.id));
        }
        for (name, value) in rows.members(item, Some(self.layout)).filter(|(_, value)| **value != Value::Null)
        {
            let Some(place) = self.places.get(name).copied().flatten() else {
                if rows.extends(self.layout) {
                    self.dialect.new_column(name)?;
                }
                continue;
            };
            let column = self.columns[place];
            if cells[place] != Cell::Null {
                return Err(format!(
                    "the row has two values for column {}: select them by name",
                    column.name
                ));
            }
            cells[place] = cell(value, column)?;
        }
        if let Some(place) = self.time.filter(|place| cells[*place] == Cell::Null)
            && let Kind::Moment { has_zone } = self.columns[place].kind
        {
            cells[place] =
                moment::of_message(item.at_ms, has_zone).map_or(Cell::Null, |at| Cell::Text(at.into()));
        }
        Ok(cells)
    }
}

fn cell<'a>(value: &'a Value, column: &Column) -> Result<Cell<'a>, String> {
    column.kind.cell(value).map_err(|misfit| {
        let Column { name, type_name, .. } = column;
        format!("column {name} is {type_name}, which cannot hold {}{}", quoted(value), misfit.hint())
    })
}
