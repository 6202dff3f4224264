//! Pairs the rows of a snapshot with the records of a collection. Both are read in the order of the keys, so the memory
//! does not depend on the size of the table.

use std::collections::VecDeque;
use std::ops::Bound;

use blockdb::{Code, Collection, Error, KeyRange, Object, Record, Result};

use super::followed_table::FollowedTable;
use super::key::key_sql;
use super::row_layout::RowLayout;
use crate::client::{Connection, quote_identifier};
use crate::pgoutput::Cell;
use crate::source::table::{Column, Table};
use crate::values::TypeCatalog;

const PAGE_RECORDS: u64 = 2000;
const PAGE_BYTES: usize = 4 << 20;

/// A key that the table, the collection or both have. Soft-deleted and erased records count as absent.
pub(crate) struct RowRecordPair {
    pub key: String,
    pub row: Option<Object>,
    pub record: Option<Record>,
}

/// Calls `visit` for each key.
pub(crate) fn merge_join(
    conn: &mut Connection,
    types: &TypeCatalog,
    table: &Table,
    followed: &FollowedTable,
    collection: &Collection,
    mut visit: impl FnMut(RowRecordPair) -> Result<()>,
) -> Result<()> {
    let columns: Vec<&Column> = followed.stored_columns(table).collect();
    let layout = RowLayout::from_columns(table, &columns, types)?;
    let names: Vec<String> = columns.iter().map(|column| quote_identifier(&column.name)).collect();
    let mut query = format!("SELECT {} FROM {}", names.join(", "), table.sql_table_expression());
    let mut records = RecordPager::new(collection.clone());
    // An empty collection needs no order, which saves PostgreSQL a sort.
    let is_sorted = records.peek()?.is_some();
    if is_sorted {
        query += &format!(" ORDER BY {}", key_sql(&table.key));
    }
    let mut previous_key = String::new();
    conn.query_each(&query, |row| {
        let cells: Vec<Cell<'_>> =
            row.iter().map(|cell| cell.map_or(Cell::Null, Cell::Text)).collect();
        let key = layout.key(&cells, None)?;
        if is_sorted {
            if key <= previous_key {
                let detail = format!(
                    "PostgreSQL returned the row {key} of {} after {previous_key}",
                    table.name
                );
                return Err(Error::new(Code::Internal, detail));
            }
            previous_key.clone_from(&key);
        }
        while let Some(record) = records.next_if(|record| record.key < key)? {
            visit(RowRecordPair { key: record.key.clone(), row: None, record: Some(record) })?;
        }
        let record = records.next_if(|record| record.key == key)?;
        visit(RowRecordPair { key, row: Some(layout.fields(&cells, None)?.0), record })
    })?;
    while let Some(record) = records.next_if(|_| true)? {
        visit(RowRecordPair { key: record.key.clone(), row: None, record: Some(record) })?;
    }
    Ok(())
}

/// The records of a collection in the order of their keys. No scan stays open while the caller waits or writes.
pub(crate) struct RecordPager {
    collection: Collection,
    page: VecDeque<Record>,
    /// Where the next page begins; `None` at the end.
    next_page_start: Option<Bound<Vec<u8>>>,
}

impl RecordPager {
    pub fn new(collection: Collection) -> Self {
        RecordPager { collection, page: VecDeque::new(), next_page_start: Some(Bound::Unbounded) }
    }

    /// Drops the records that were read ahead.
    pub fn discard_read_ahead(&mut self) {
        if let Some(first) = std::mem::take(&mut self.page).pop_front() {
            self.next_page_start = Some(Bound::Included(first.key.into_bytes()));
        }
    }

    fn peek(&mut self) -> Result<Option<&Record>> {
        if let Some(lower) = self.next_page_start.take_if(|_| self.page.is_empty()) {
            let range = KeyRange { lower, upper: Bound::Unbounded, reverse: false };
            let mut bytes = 0;
            for record in self.collection.scan_range(range).limit(PAGE_RECORDS).iter()? {
                let record = record?;
                bytes += record.document.len_bytes();
                self.page.push_back(record);
                if bytes >= PAGE_BYTES {
                    break;
                }
            }
            self.next_page_start =
                self.page.back().map(|last| Bound::Excluded(last.key.clone().into_bytes()));
        }
        Ok(self.page.front())
    }

    pub fn next_if(&mut self, is_wanted: impl FnOnce(&Record) -> bool) -> Result<Option<Record>> {
        Ok(if self.peek()?.is_some_and(is_wanted) { self.page.pop_front() } else { None })
    }
}
