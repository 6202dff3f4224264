//! Encodes the ordinary rows of a table as documents, without JSON in between.

use blockdb::Document;
use blockdb::document::{FlatValue, FlatWriter};
use blockdb::hosting::text::strip_bom;

use super::rows::Splitter;
use super::{Table, copy};
use crate::event_time::{DERIVED_FIELD, DerivedTime, TimeJoiner};

/// Encodes rows on one thread. A document equals the one whose JSON [`Table::document`] returns.
pub struct RowEncoder<'t> {
    table: &'t Table,
    splitter: Splitter,
    writer: FlatWriter,
    /// The columns from which the event time is derived.
    time_places: Vec<usize>,
    joiner: Option<TimeJoiner<'t>>,
}

impl<'t> RowEncoder<'t> {
    /// Returns `None` if the rows have keys besides their documents, if they continue in further lines, or if a column has a reserved name.
    pub fn new(table: &'t Table, time: Option<&'t DerivedTime>) -> Option<Self> {
        let columns = table.structure.columns.iter();
        let mut names: Vec<Option<&str>> = columns.map(|column| column.name.as_deref()).collect();
        let fields = time.iter().flat_map(|it| &it.fields);
        let time_places: Vec<usize> =
            fields.filter_map(|field| names.iter().position(|it| *it == Some(field))).collect();
        let joiner =
            time.filter(|it| it.fields.len() == time_places.len()).map(DerivedTime::joiner);
        names.push(joiner.as_ref().map(|_| DERIVED_FIELD));
        let writer = FlatWriter::new(&names)
            .filter(|_| !table.has_keys() && table.structure.continuations.is_empty())?;
        Some(RowEncoder {
            table,
            splitter: Splitter::new(table.dialect()),
            writer,
            time_places,
            joiner,
        })
    }

    /// Returns `None` for a row that has no document, or that needs a message or another treatment.
    pub fn encode(&mut self, row: &[u8]) -> Option<Document> {
        let table = self.table;
        if copy::is_end(row) || strip_bom(row).len() < row.len() {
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
        let parts = self
            .time_places
            .iter()
            .map(|place| table.cell(fields, *place).ok().flatten().unwrap_or_default());
        let time = self.joiner.as_mut().and_then(|it| it.join(parts));
        self.writer.write(|place| match columns.get(place) {
            Some(column) => table
                .cell(fields, place)
                .ok()?
                .map_or(Some(FlatValue::Missing), |it| column.value(it)),
            None => Some(time.map_or(FlatValue::Missing, FlatValue::Text)),
        })
    }
}
