//! Encodes the ordinary rows of a table as documents, without JSON in between.

use blockdb::Document;
use blockdb::document::{FlatValue, FlatWriter};
use blockdb::hosting::text::without_mark;

use super::rows::Splitter;
use super::{Table, copy};

/// Encodes rows on one thread. A document equals the one whose JSON [`Table::document`] returns.
pub struct RowEncoder<'t> {
    table: &'t Table,
    splitter: Splitter,
    writer: FlatWriter,
}

impl<'t> RowEncoder<'t> {
    /// Returns `None` if the rows have keys besides their documents, or if a column has a reserved name.
    pub fn new(table: &'t Table) -> Option<Self> {
        let columns = table.structure.columns.iter();
        let names: Vec<Option<&str>> = columns.map(|column| column.name.as_deref()).collect();
        let writer = FlatWriter::new(&names).filter(|_| !table.has_keys())?;
        Some(RowEncoder { table, splitter: Splitter::new(table.dialect()), writer })
    }

    /// Returns `None` for a row that has no document, or that needs a message or another treatment.
    pub fn encode(&mut self, row: &[u8]) -> Option<Document> {
        let table = self.table;
        if copy::is_end(row) || without_mark(row).len() < row.len() {
            return None;
        }
        self.splitter.split(row).ok()?;
        let fields = &self.splitter.fields;
        let columns = &table.structure.columns;
        let mut unnamed = (0..columns.len()).filter(|place| columns[*place].name.is_none());
        if table.without_document(row, fields).ok()?.is_some()
            || unnamed.any(|place| table.cell(fields, place).is_err())
        {
            return None;
        }
        self.writer.write(|place| match table.cell(fields, place).ok()? {
            Some(cell) => columns[place].value(cell),
            None => Some(FlatValue::Missing),
        })
    }
}
