//! Encodes the ordinary rows of a table as documents, without JSON in between.

use blockdb::Document;
use blockdb::document::{FlatDocumentEncoder, FlatValue};
use blockdb::unstable::text::strip_bom;

use super::rows::RowSplitter;
use super::{TableReader, pg_copy};
use crate::event_time::{DERIVED_TIME_FIELD, EventTimeBuilder, TimeDerivation};

/// Encodes rows on one thread. A document equals the one whose JSON [`TableReader::convert_row`] returns.
pub struct RowEncoder<'t> {
    table: &'t TableReader,
    splitter: RowSplitter,
    writer: FlatDocumentEncoder,
    /// The columns from which the event time is derived.
    time_column_indices: Vec<usize>,
    time_builder: Option<EventTimeBuilder<'t>>,
}

impl<'t> RowEncoder<'t> {
    /// Returns `None` if the rows have keys besides their documents, if they continue in further lines, or if a column has a reserved name.
    pub fn new(table: &'t TableReader, derived_time: Option<&'t TimeDerivation>) -> Option<Self> {
        let columns = table.structure.columns.iter();
        let mut names: Vec<Option<&str>> = columns.map(|column| column.name.as_deref()).collect();
        let fields = derived_time.iter().flat_map(|it| &it.fields);
        let time_column_indices: Vec<usize> =
            fields.filter_map(|field| names.iter().position(|it| *it == Some(field))).collect();
        let time_builder = derived_time
            .filter(|it| it.fields.len() == time_column_indices.len())
            .map(TimeDerivation::builder);
        names.push(time_builder.as_ref().map(|_| DERIVED_TIME_FIELD));
        let writer = FlatDocumentEncoder::new(&names)
            .filter(|_| !table.has_key_column() && table.structure.continuations.is_empty())?;
        Some(RowEncoder {
            table,
            splitter: RowSplitter::new(table.dialect()),
            writer,
            time_column_indices,
            time_builder,
        })
    }

    /// Returns `None` for a row that has no document, or that needs a message or another treatment.
    pub fn encode(&mut self, row: &[u8]) -> Option<Document> {
        let table = self.table;
        if pg_copy::is_end_of_data(row) || strip_bom(row).len() < row.len() {
            return None;
        }
        self.splitter.split(row).ok()?;
        let fields = &self.splitter.fields;
        let columns = &table.structure.columns;
        let mut unnamed =
            (0..columns.len()).filter(|column_index| columns[*column_index].name.is_none());
        if table.classify_non_data_row(row, fields).ok()?.is_some()
            || unnamed.any(|column_index| table.cell(fields, column_index).is_err())
        {
            return None;
        }
        let parts = self.time_column_indices.iter().map(|column_index| {
            table.cell(fields, *column_index).ok().flatten().unwrap_or_default()
        });
        let time = self.time_builder.as_mut().and_then(|it| it.build_from_parts(parts));
        self.writer.write(|column_index| match columns.get(column_index) {
            Some(column) => table
                .cell(fields, column_index)
                .ok()?
                .map_or(Some(FlatValue::Missing), |it| column.parse_value(it)),
            None => Some(time.map_or(FlatValue::Missing, FlatValue::Text)),
        })
    }
}
