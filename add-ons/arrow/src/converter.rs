//! Converts records whose columns are known, one batch at a time.

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use blockdb::{Record, Result};

use crate::column_type::ColumnType;
use crate::columns::Columns;
use crate::rows::{RowBuffer, build_schema};

/// Builds batches with fixed columns. Memory is limited by one batch.
///
/// ```
/// use blockdb::{Db, doc};
/// use blockdb_arrow::{Columns, Converter};
///
/// let db = Db::open(":memory:")?;
/// let events = db.create_collection("events", Default::default())?;
/// events.insert(doc! { "id": 1 })?;
/// events.insert(doc! { "id": "two" })?;
///
/// let mut columns = Columns::default().lenient();
/// for record in events.scan(..).iter()? {
///     columns.widen_for_record(&record?)?;
/// }
/// let converter = Converter::new(columns);
/// assert_eq!(converter.json_fields().collect::<Vec<_>>(), ["id"]);
/// let batch = converter.convert_next_batch(&mut events.scan(..).iter()?)?;
/// assert_eq!(batch.map(|batch| batch.num_rows()), Some(2));
/// # Ok::<(), blockdb::Error>(())
/// ```
pub struct Converter {
    columns: Columns,
    schema: SchemaRef,
}

impl Converter {
    /// Ends the inference of the columns.
    pub fn new(mut columns: Columns) -> Converter {
        columns.finish_inference();
        Converter { schema: build_schema(&columns), columns }
    }

    /// The columns of all batches.
    pub fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    /// The fields whose column has JSON text.
    pub fn json_fields(&self) -> impl Iterator<Item = &str> {
        self.columns
            .types()
            .filter(|(_, column_type)| matches!(column_type, ColumnType::Json))
            .map(|(name, _)| name)
    }

    /// Converts the next records. Returns `None` after the last one, and `invalid_argument` if a value does not fit.
    pub fn convert_next_batch(
        &self,
        records: &mut impl Iterator<Item = Result<Record>>,
    ) -> Result<Option<RecordBatch>> {
        let rows = RowBuffer::read_batch(records, |_| Ok(()))?;
        rows.map(|rows| rows.into_record_batch(&self.columns, &self.schema)).transpose()
    }
}
