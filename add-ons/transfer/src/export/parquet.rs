//! Writes records as a Parquet file. A column has one type, so all records are read twice: first for the types, then
//! for the values. Memory is limited by one batch and one row group. `docs/guides/export.md` describes the file for users.

use std::io::Write;

use blockdb::{Code, Error, Record, Result};
use blockdb_arrow::Converter;
use parquet::arrow::arrow_writer::compute_leaves;
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;

use super::WriteProgress;
use super::columns::ExportColumns;
use crate::collection_setup::{CollectionSetup, PARQUET_SETUP_KEY};
use crate::failure::TransferResult;
use crate::option_names::{DOCUMENTS, FIELDS_OPTION};
use crate::spreadsheet::headings::ATTRIBUTE_COLUMNS;
use crate::suggestions::quoted_list;

/// Size of an encoded row group, which is kept in memory until it is complete. Readers are slow with many small ones.
const ROW_GROUP_BYTES_MAX: usize = 64 << 20;
/// The writer of a column needs about 100 KB, however few values it has. A file with more columns than this is written
/// one field after the other. Each value within an object counts as a column.
const COLUMN_WRITERS_MAX: usize = 256;
/// Maximum number of columns within one field, whose writers exist at the same time.
const FIELD_COLUMNS_MAX: usize = 2000;
/// Number of cells in a batch. A missing value needs as much memory as a number.
const BATCH_CELLS_MAX: usize = 16 << 20;

/// The columns of a Parquet file.
pub struct ParquetLayout {
    converter: Converter,
    /// The columns that the user has chosen.
    selected_columns: Option<ExportColumns>,
    /// For each column of the file, its index in a batch.
    batch_column_indices: Vec<usize>,
    /// Number of columns in a batch, including those within objects.
    leaf_column_count: usize,
    /// The settings of the event time, which an import gives to a new collection.
    pub setup: Option<CollectionSetup>,
}

impl ParquetLayout {
    /// Reads the records to find the types of the columns. Without `selected_columns`, each field of the documents has a column,
    /// and so has each attribute if `has_attributes` is set.
    pub fn infer_from_records(
        records: impl Iterator<Item = Result<Record>>,
        mut selected_columns: Option<ExportColumns>,
        has_attributes: bool,
    ) -> Result<ParquetLayout> {
        let mut columns = blockdb_arrow::Columns::default().lenient();
        selected_columns
            .iter()
            .flat_map(ExportColumns::headings)
            .for_each(|name| columns.add(name));
        for record in records {
            let record = project_record(selected_columns.as_mut(), record?)?;
            columns
                .widen_for_record(&record)
                .map_err(|error| reword_field_error(error, &record.key))?;
        }
        let converter = Converter::new(columns);
        let schema = converter.schema();
        let batch_column_indices: Vec<usize> = match &selected_columns {
            Some(selected_columns) => {
                let column_index = |name: &String| schema.index_of(name).map_err(internal_error);
                selected_columns.headings().iter().map(column_index).collect::<Result<_>>()?
            }
            None if has_attributes => (0..schema.fields().len()).collect(),
            None => (ATTRIBUTE_COLUMNS.len()..schema.fields().len()).collect(),
        };
        if batch_column_indices.is_empty() {
            return Err(Error::invalid(format!(
                "a Parquet file needs a column, but no document has a field; leave {DOCUMENTS} out"
            )));
        }
        let parquet_schema =
            ArrowSchemaConverter::new().convert(&schema).map_err(internal_error)?;
        let leaf_column_count = parquet_schema.num_columns();
        let mut leaf_counts_by_field = vec![0; schema.fields().len()];
        (0..leaf_column_count).for_each(|column| {
            leaf_counts_by_field[parquet_schema.get_column_root_idx(column)] += 1
        });
        if let Some(column_index) =
            leaf_counts_by_field.iter().position(|leaf_count| *leaf_count > FIELD_COLUMNS_MAX)
        {
            return Err(Error::invalid(format!(
                "the field {:?} needs {} columns, but the limit is {FIELD_COLUMNS_MAX}; choose other fields \
                 with {FIELDS_OPTION}",
                schema.field(column_index).name(),
                leaf_counts_by_field[column_index]
            )));
        }
        Ok(ParquetLayout {
            converter,
            selected_columns,
            batch_column_indices,
            leaf_column_count,
            setup: None,
        })
    }

    /// The columns that the user has chosen.
    pub fn selected_columns(&self) -> Option<&ExportColumns> {
        self.selected_columns.as_ref()
    }

    /// A sentence about the fields that become JSON text, if there are any.
    pub fn json_fields_note(&self) -> Option<String> {
        let mut fields = self.converter.json_fields().peekable();
        fields.peek()?;
        Some(format!(
            "no type of Parquet fits all values of {}, so they are written as JSON text",
            quoted_list(fields)
        ))
    }

    /// Writes the file. The records must be those that [`ParquetLayout::infer_from_records`] has read.
    pub(super) fn write(
        &mut self,
        records: &mut impl Iterator<Item = Result<Record>>,
        out: &mut dyn Write,
    ) -> TransferResult<WriteProgress> {
        let schema =
            self.converter.schema().project(&self.batch_column_indices).map_err(internal_error)?;
        let metadata = self.setup.as_ref().map(|setup| {
            vec![KeyValue::new(PARQUET_SETUP_KEY.to_owned(), serde_json::json!(setup).to_string())]
        });
        let properties = WriterProperties::builder()
            .set_key_value_metadata(metadata)
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_max_row_group_bytes(Some(ROW_GROUP_BYTES_MAX))
            .build();
        // The writer fills a buffer, so that errors of `out` keep their kind, such as a full disk or a closed pipe.
        let mut writer = ArrowWriter::try_new(Vec::new(), schema.into(), Some(properties.clone()))
            .map_err(internal_error)?;
        let mut written = WriteProgress::default();
        let mut records = records.fuse().map(|record| {
            let record = record?;
            written.add(&record);
            project_record(self.selected_columns.as_mut(), record)
        });
        let rows_max = (BATCH_CELLS_MAX / self.leaf_column_count).max(1);
        let mut next_batch =
            || self.converter.convert_next_batch(&mut records.by_ref().take(rows_max));
        if self.leaf_column_count <= COLUMN_WRITERS_MAX {
            while let Some(batch) = next_batch()? {
                writer
                    .write(&batch.project(&self.batch_column_indices).map_err(internal_error)?)
                    .map_err(internal_error)?;
                out.write_all(&std::mem::take(writer.inner_mut()))?;
            }
            out.write_all(&writer.into_inner().map_err(internal_error)?)?;
            return Ok(written);
        }
        // Each batch is a row group. A writer for a file with only one field supplies the writers of its columns.
        let (mut file, _) = writer.into_serialized_writer().map_err(internal_error)?;
        while let Some(batch) = next_batch()? {
            let mut row_group = file.next_row_group().map_err(internal_error)?;
            for column_index in &self.batch_column_indices {
                let schema =
                    batch.schema_ref().project(&[*column_index]).map_err(internal_error)?;
                let values = compute_leaves(schema.field(0), batch.column(*column_index))
                    .map_err(internal_error)?;
                let single_field_writer =
                    ArrowWriter::try_new(Vec::new(), schema.into(), Some(properties.clone()));
                let (_, factory) = single_field_writer
                    .and_then(ArrowWriter::into_serialized_writer)
                    .map_err(internal_error)?;
                let columns = factory.create_column_writers(0).map_err(internal_error)?;
                for (mut column, values) in columns.into_iter().zip(values) {
                    column.write(&values).map_err(internal_error)?;
                    column
                        .close()
                        .and_then(|chunk| chunk.append_to_row_group(&mut row_group))
                        .map_err(internal_error)?;
                }
            }
            row_group.close().map_err(internal_error)?;
            out.write_all(&std::mem::take(file.inner_mut()))?;
        }
        out.write_all(&file.into_inner().map_err(internal_error)?)?;
        Ok(written)
    }
}

/// The record with only the chosen fields.
fn project_record(selected_columns: Option<&mut ExportColumns>, record: Record) -> Result<Record> {
    match selected_columns {
        Some(selected_columns) => {
            Ok(Record { document: selected_columns.select(&record)?, ..record })
        }
        None => Ok(record),
    }
}

/// Replaces the advice for Python programs in an error about a field.
fn reword_field_error(error: Error, key: &str) -> Error {
    let Some(violation) = error.errors().first() else { return error };
    let cause = match violation.rule.as_str() {
        "name" => "has the name of an attribute",
        "columns" => "exceeds the limit of columns",
        _ => return error,
    };
    Error::invalid(format!(
        "the field {:?} of key {key:?} {cause}; choose other fields with {FIELDS_OPTION}",
        violation.path
    ))
}

/// The batches are built from the schema and written to memory, so such an error is a defect.
fn internal_error(error: impl std::fmt::Display) -> Error {
    Error::new(Code::Internal, format!("the Parquet file cannot be built: {error}"))
}
