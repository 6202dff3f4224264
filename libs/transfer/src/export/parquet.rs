//! Writes records as a Parquet file. A column has one type, so all records are read twice: first for the types, then
//! for the values. Memory is limited by one batch and one row group. `docs/guides/export.md` describes the file for users.

use std::io::Write;

use blockdb::{Code, Error, Record, Result};
use blockdb_arrow::Converter;
use parquet::arrow::arrow_writer::compute_leaves;
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::WriterProperties;

use super::Written;
use super::columns::Columns;
use crate::advice::{DOCUMENTS, FIELDS};
use crate::failure::Outcome;
use crate::similar::listed;
use crate::spreadsheet::headings::ATTRIBUTES;

/// Size of an encoded row group, which is kept in memory until it is complete. Readers are slow with many small ones.
const GROUP_BYTES_MAX: usize = 64 << 20;
/// The writer of a column needs about 100 KB, however few values it has. A file with more columns than this is written
/// one field after the other. Each value within an object counts as a column.
const WRITERS_MAX: usize = 256;
/// Maximum number of columns within one field, whose writers exist at the same time.
const FIELD_COLUMNS_MAX: usize = 2000;
/// Number of cells in a batch. A missing value needs as much memory as a number.
const BATCH_CELLS_MAX: usize = 16 << 20;

/// The columns of a Parquet file.
pub struct Parquet {
    converter: Converter,
    /// The columns that the user has chosen.
    chosen: Option<Columns>,
    /// For each column of the file, its place in a batch.
    places: Vec<usize>,
    /// Number of columns in a batch, including those within objects.
    width: usize,
}

impl Parquet {
    /// Reads the records to find the types of the columns. Without `chosen`, each field of the documents has a column,
    /// and so has each attribute if `has_attributes` is set.
    pub fn of(
        records: impl Iterator<Item = Result<Record>>,
        mut chosen: Option<Columns>,
        has_attributes: bool,
    ) -> Result<Parquet> {
        let mut columns = blockdb_arrow::Columns::default().lenient();
        chosen.iter().flat_map(Columns::headings).for_each(|name| columns.add(name));
        for record in records {
            let record = selected(chosen.as_mut(), record?)?;
            columns.include(&record).map_err(|error| reworded(error, &record.key))?;
        }
        let converter = Converter::new(columns);
        let schema = converter.schema();
        let places: Vec<usize> = match &chosen {
            Some(chosen) => {
                let place = |name: &String| schema.index_of(name).map_err(internal);
                chosen.headings().iter().map(place).collect::<Result<_>>()?
            }
            None if has_attributes => (0..schema.fields().len()).collect(),
            None => (ATTRIBUTES.len()..schema.fields().len()).collect(),
        };
        if places.is_empty() {
            return Err(Error::invalid(format!(
                "a Parquet file needs a column, but no document has a field; leave {DOCUMENTS} out"
            )));
        }
        let stored = ArrowSchemaConverter::new().convert(&schema).map_err(internal)?;
        let width = stored.num_columns();
        let mut widths = vec![0; schema.fields().len()];
        (0..width).for_each(|column| widths[stored.get_column_root_idx(column)] += 1);
        if let Some(place) = widths.iter().position(|width| *width > FIELD_COLUMNS_MAX) {
            return Err(Error::invalid(format!(
                "the field {:?} needs {} columns, but the limit is {FIELD_COLUMNS_MAX}; choose other fields \
                 with {FIELDS}",
                schema.field(place).name(),
                widths[place]
            )));
        }
        Ok(Parquet { converter, chosen, places, width })
    }

    /// The columns that the user has chosen.
    pub fn chosen(&self) -> Option<&Columns> {
        self.chosen.as_ref()
    }

    /// A sentence about the fields that become JSON text, if there are any.
    pub fn note(&self) -> Option<String> {
        let mut fields = self.converter.json_fields().peekable();
        fields.peek()?;
        Some(format!(
            "no type of Parquet fits all values of {}, so they are written as JSON text",
            listed(fields)
        ))
    }

    /// Writes the file. The records must be those that [`Parquet::of`] has read.
    pub(super) fn write(
        &mut self,
        records: &mut impl Iterator<Item = Result<Record>>,
        out: &mut dyn Write,
    ) -> Outcome<Written> {
        let schema = self.converter.schema().project(&self.places).map_err(internal)?;
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_max_row_group_bytes(Some(GROUP_BYTES_MAX))
            .build();
        // The writer fills a buffer, so that errors of `out` keep their kind, such as a full disk or a closed pipe.
        let mut writer = ArrowWriter::try_new(Vec::new(), schema.into(), Some(properties.clone()))
            .map_err(internal)?;
        let mut written = Written::default();
        let mut records = records.fuse().map(|record| {
            let record = record?;
            written.add(&record);
            selected(self.chosen.as_mut(), record)
        });
        let rows_max = (BATCH_CELLS_MAX / self.width).max(1);
        let mut next = || self.converter.batch(&mut records.by_ref().take(rows_max));
        if self.width <= WRITERS_MAX {
            while let Some(batch) = next()? {
                writer.write(&batch.project(&self.places).map_err(internal)?).map_err(internal)?;
                out.write_all(&std::mem::take(writer.inner_mut()))?;
            }
            out.write_all(&writer.into_inner().map_err(internal)?)?;
            return Ok(written);
        }
        // Each batch is a row group. A writer for a file with only one field supplies the writers of its columns.
        let (mut file, _) = writer.into_serialized_writer().map_err(internal)?;
        while let Some(batch) = next()? {
            let mut group = file.next_row_group().map_err(internal)?;
            for place in &self.places {
                let schema = batch.schema_ref().project(&[*place]).map_err(internal)?;
                let values =
                    compute_leaves(schema.field(0), batch.column(*place)).map_err(internal)?;
                let alone =
                    ArrowWriter::try_new(Vec::new(), schema.into(), Some(properties.clone()));
                let (_, factory) =
                    alone.and_then(ArrowWriter::into_serialized_writer).map_err(internal)?;
                let columns = factory.create_column_writers(0).map_err(internal)?;
                for (mut column, values) in columns.into_iter().zip(values) {
                    column.write(&values).map_err(internal)?;
                    column
                        .close()
                        .and_then(|chunk| chunk.append_to_row_group(&mut group))
                        .map_err(internal)?;
                }
            }
            group.close().map_err(internal)?;
            out.write_all(&std::mem::take(file.inner_mut()))?;
        }
        out.write_all(&file.into_inner().map_err(internal)?)?;
        Ok(written)
    }
}

/// The record with only the chosen fields.
fn selected(chosen: Option<&mut Columns>, record: Record) -> Result<Record> {
    match chosen {
        Some(chosen) => Ok(Record { document: chosen.select(&record)?, ..record }),
        None => Ok(record),
    }
}

/// Replaces the advice for Python programs in an error about a field.
fn reworded(error: Error, key: &str) -> Error {
    let Some(violation) = error.errors().first() else { return error };
    let cause = match violation.rule.as_str() {
        "name" => "has the name of an attribute",
        "columns" => "exceeds the limit of columns",
        _ => return error,
    };
    Error::invalid(format!(
        "the field {:?} of key {key:?} {cause}; choose other fields with {FIELDS}",
        violation.path
    ))
}

/// The batches are built from the schema and written to memory, so such an error is a defect.
fn internal(error: impl std::fmt::Display) -> Error {
    Error::new(Code::Internal, format!("the Parquet file cannot be built: {error}"))
}
