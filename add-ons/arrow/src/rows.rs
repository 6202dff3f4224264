//! The records of one batch, until the types of all columns are known.

use std::sync::Arc;

use arrow_array::builder::StringBuilder;
use arrow_array::{ArrayRef, Int64Array, RecordBatch, TimestampMicrosecondArray};
use arrow_schema::{ArrowError, DataType, Schema, SchemaRef, TimeUnit};
use blockdb::{Code, Error, Record, Result};
use minicbor::Decoder;

use crate::column::{append_fields, finish_fields};
use crate::column_type::nullable_field;
use crate::columns::{BUILT_IN_COLUMNS, Columns};

/// Maximum number of records in a batch. Types are inferred from the first batch of a stream, so it is not small.
const BATCH_ROWS_MAX: usize = 1 << 16;
/// Size of the documents in bytes at which a batch ends. Offsets within a column have 31 bits.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// Copies of the records of one batch. They keep no shared buffer of the engine alive.
#[derive(Default)]
pub(crate) struct RowBuffer {
    keys: StringBuilder,
    seqs: Vec<i64>,
    times_us: Vec<i64>,
    revisions: Vec<i64>,
    actors: StringBuilder,
    transactions: StringBuilder,
    documents: Vec<u8>,
    /// The end of each document in `documents`.
    document_ends: Vec<usize>,
}

impl RowBuffer {
    /// Reads the records of the next batch, and calls `on_record` for each. Returns `None` after the last one.
    pub fn read_batch(
        records: &mut impl Iterator<Item = Result<Record>>,
        mut on_record: impl FnMut(&Record) -> Result<()>,
    ) -> Result<Option<RowBuffer>> {
        let mut rows = RowBuffer::default();
        while rows.document_ends.len() < BATCH_ROWS_MAX && rows.documents.len() < BATCH_BYTES_MAX {
            let Some(record) = records.next() else { break };
            let record = record?;
            on_record(&record)?;
            rows.add(&record)?;
        }
        Ok((!rows.document_ends.is_empty()).then_some(rows))
    }

    fn add(&mut self, record: &Record) -> Result<()> {
        let to_i64 = |value: u64| i64::try_from(value).map_err(|_| overflow_error(&record.key));
        self.seqs.push(to_i64(record.seq)?);
        self.revisions.push(to_i64(record.revision)?);
        self.times_us.push(record.timestamp.micros());
        self.keys.append_value(&record.key);
        self.actors.append_option(record.actor.as_deref());
        self.transactions.append_option(record.transaction.as_deref());
        self.documents.extend_from_slice(record.document.as_bytes());
        self.document_ends.push(self.documents.len());
        Ok(())
    }

    /// Converts the records to a batch with these columns.
    pub fn into_record_batch(
        mut self,
        columns: &Columns,
        schema: &SchemaRef,
    ) -> Result<RecordBatch> {
        let keys = self.keys.finish();
        let row_count = self.document_ends.len();
        let mut column_builders = columns.new_builders();
        let mut start = 0;
        for (row, end) in self.document_ends.into_iter().enumerate() {
            let mut decoder = Decoder::new(&self.documents[start..end]);
            let mut field = "";
            append_fields(&mut column_builders, &mut decoder, row, |name| field = name)
                .map_err(|mismatch| mismatch.into_error(keys.value(row), field))?;
            start = end;
        }
        drop(self.documents);
        let mut arrays: Vec<ArrayRef> = vec![
            Arc::new(keys),
            Arc::new(Int64Array::from(self.seqs)),
            Arc::new(TimestampMicrosecondArray::from(self.times_us).with_timezone("UTC")),
            Arc::new(Int64Array::from(self.revisions)),
            Arc::new(self.actors.finish()),
            Arc::new(self.transactions.finish()),
        ];
        let (_, values) = finish_fields(column_builders, row_count).map_err(internal_error)?;
        arrays.extend(values);
        RecordBatch::try_new(schema.clone(), arrays).map_err(internal_error)
    }
}

/// The schema of batches with these columns.
pub(crate) fn build_schema(columns: &Columns) -> SchemaRef {
    let time = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
    let types =
        [DataType::Utf8, DataType::Int64, time, DataType::Int64, DataType::Utf8, DataType::Utf8];
    let built_in_fields = BUILT_IN_COLUMNS
        .into_iter()
        .zip(types)
        .map(|(name, column_type)| nullable_field(name, column_type));
    let document_fields =
        columns.types().map(|(name, column_type)| nullable_field(name, column_type.data_type()));
    Arc::new(Schema::new(built_in_fields.chain(document_fields).collect::<Vec<_>>()))
}

fn overflow_error(key: &str) -> Error {
    let detail = format!("a number of the record with key '{key}' is beyond 64 bits with a sign");
    Error::new(Code::Corrupt, detail)
}

/// The arrays are built from the schema, so they always fit.
fn internal_error(error: ArrowError) -> Error {
    Error::new(Code::Internal, format!("the columns do not fit together: {error}"))
}
