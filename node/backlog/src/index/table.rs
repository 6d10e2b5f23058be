//! The slots of one file in memory, until they are merged into pages.

use std::sync::Arc;

use state::{Address, FeedId};

use super::page::Cell;
use super::{BUCKET_LEN, FileInfo, Run, Slot};
use crate::disk::FileId;

/// A [`Slot`] with its whole address.
#[derive(Clone, Copy)]
pub(super) struct Row {
    pub address: Address,
    pub slot: Slot,
}

impl Row {
    fn cell(&self) -> Cell {
        Cell::of(self.address)
    }
}

pub(super) fn sort(rows: &mut [Row]) {
    rows.sort_by_key(|row| (row.cell(), row.address.feed));
}

pub(crate) struct Table {
    pub file: FileId,
    pub info: FileInfo,
    /// By cell, then by feed, then in the order of the file.
    rows: Box<[Row]>,
}

impl Table {
    pub(super) fn new(file: FileId, info: FileInfo, mut rows: Vec<Row>) -> Self {
        sort(&mut rows);
        Self { file, info, rows: rows.into() }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        size_of_val(&*self.rows) as u64
    }

    /// The pages that it would take alone.
    pub(super) fn cells(&self) -> usize {
        self.rows.chunk_by(|a, b| a.cell() == b.cell()).count()
    }
}

/// Walks several tables, cell by cell.
pub(super) struct Merge<'a>(Vec<(FileId, &'a [Row])>);

impl<'a> Merge<'a> {
    pub(super) fn new(tables: &'a [Arc<Table>]) -> Self {
        Self(tables.iter().map(|table| (table.file, &*table.rows)).collect())
    }

    pub(super) fn starting_at(mut self, cell: Cell) -> Self {
        for (_, rows) in &mut self.0 {
            *rows = &rows[rows.partition_point(|row| row.cell() < cell)..];
        }
        self
    }

    pub(super) fn peek(&self) -> Option<Cell> {
        self.0.iter().filter_map(|(_, rows)| rows.first().map(Row::cell)).min()
    }

    /// Moves past `cell` if that is next, and appends its runs: those of `only` one feed, or all.
    pub(super) fn take(&mut self, cell: Cell, only: Option<FeedId>, runs: &mut Vec<Run>) {
        for (file, rows) in &mut self.0 {
            let taken;
            (taken, *rows) = rows.split_at(rows.iter().take_while(|row| row.cell() == cell).count());
            for run in taken.chunk_by(|a, b| a.address.feed == b.address.feed) {
                let Address { feed, position } = run[0].address;
                if only.is_none_or(|only| only == feed) {
                    let slots = run.iter().map(|row| row.slot).collect();
                    runs.push(Run { feed, bucket: position / BUCKET_LEN, file: *file, slots });
                }
            }
        }
    }
}
