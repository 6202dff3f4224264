//! Record batches of [Apache Arrow](https://arrow.apache.org) from records, for programs that work on tables: pandas,
//! Polars, pyarrow, DuckDB. The values go from the encoded documents into columns, without an object per value.
//!
//! ```text
//!   records ─────read─────▶ encoded documents ─────build─────▶ RecordBatch ──export──▶ C stream interface
//!                                  └──Columns::include──▶ types of the columns ─▲
//! ```
//!
//! All batches have the same columns. [`records_to_batches`] reads all records before it chooses the types. [`records_to_lazy_batches`] reads only
//! the first batch, and needs little memory. A caller that can read the records twice gets both with a [`Converter`].
//!
//! ```
//! use blockdb::{Db, doc};
//! use blockdb_arrow::{Columns, records_to_lazy_batches};
//!
//! let db = Db::open(":memory:")?;
//! let events = db.create_collection("events", Default::default())?;
//! events.insert(doc! { "user": "ada", "amount_cents": 1200 })?;
//!
//! let mut batches = records_to_lazy_batches(events.scan(..).iter()?, Columns::default())?;
//! assert_eq!(batches.schema().field(6).name(), "user");
//! assert_eq!(batches.next().transpose()?.map(|batch| batch.num_rows()), Some(1));
//! # Ok::<(), blockdb::Error>(())
//! ```

mod column;
mod column_type;
mod columns;
mod converter;
mod export;
mod field_map;
mod mismatch;
mod rows;
#[cfg(test)]
mod tests;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use blockdb::{Record, Records, Result};

pub use columns::Columns;
pub use converter::Converter;
pub use export::to_ffi_stream;
use rows::{RowBuffer, build_schema};

/// Batches with the same columns: `$key`, `$seq`, `$time`, `$revision`, `$actor`, `$transaction`, and the fields of
/// the documents. It ends after the first error.
pub struct Batches {
    schema: SchemaRef,
    batches: Box<dyn Iterator<Item = Result<RecordBatch>> + Send>,
}

impl Batches {
    /// The columns of all batches.
    pub fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }
}

impl Iterator for Batches {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        self.batches.next()
    }
}

/// Reads all records and converts them. The types of the columns suit all values. Returns `invalid_argument` if a
/// field has values of different types, except within arrays and objects: these become JSON text then.
pub fn records_to_batches(
    mut records: impl Iterator<Item = Result<Record>>,
    mut columns: Columns,
) -> Result<Batches> {
    let mut row_batches = Vec::new();
    while let Some(rows) =
        RowBuffer::read_batch(&mut records, |record| columns.widen_for_record(record))?
    {
        row_batches.push(rows);
    }
    columns.finish_inference();
    let schema = build_schema(&columns);
    // Each batch frees the documents that it was built from.
    let batches = row_batches.into_iter().map(|rows| rows.into_record_batch(&columns, &schema));
    let batches = batches.collect::<Result<Vec<_>>>()?;
    Ok(Batches { schema, batches: Box::new(batches.into_iter().map(Ok)) })
}

/// Converts records when their batch is requested. The types of the columns are those of the first batch, if `columns`
/// does not contain them. A later value that does not fit ends the stream with `invalid_argument`.
pub fn records_to_lazy_batches(records: Records, mut columns: Columns) -> Result<Batches> {
    let mut records = records.fuse();
    let mut first = RowBuffer::read_batch(&mut records, |record| columns.widen_for_record(record))?;
    columns.finish_inference();
    let schema = build_schema(&columns);
    let batch_schema = schema.clone();
    let mut is_finished = false;
    let batches = std::iter::from_fn(move || {
        if is_finished {
            return None;
        }
        let rows = match first.take() {
            Some(rows) => Ok(Some(rows)),
            None => RowBuffer::read_batch(&mut records, |_| Ok(())),
        };
        let batch = rows.and_then(|rows| {
            rows.map(|rows| rows.into_record_batch(&columns, &batch_schema)).transpose()
        });
        is_finished = !matches!(batch, Ok(Some(_)));
        batch.transpose()
    });
    Ok(Batches { schema, batches: Box::new(batches) })
}
