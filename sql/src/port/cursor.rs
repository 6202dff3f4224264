//! Sends the rows of a query, all at once or in parts. Only one batch is in memory.

use std::sync::Arc;

use arrow_pg::datatypes::field_into_pg_type;
use arrow_pg::encoder::{Encoder, encode_value};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use datafusion::arrow::compute::{cast, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Field, Schema, TimeUnit};
use datafusion::common::format::DEFAULT_CAST_OPTIONS;
use futures::SinkExt;
use pgwire::api::Type;
use pgwire::api::results::{DataRowEncoder, FieldFormat, FieldInfo};
use pgwire::messages::PgWireBackendMessage as Backend;
use pgwire::messages::data::{DataRow, RowDescription};

use crate::failure::{Failure, Outcome, state};
use crate::port::encoding;
use crate::port::wire::Socket;
use crate::query::{Rows, Watch};
use crate::values::{Zone, read};

/// For each of `count` values, whether it has the binary format. One code applies to all.
pub fn is_binary(codes: &[i16], count: usize) -> Outcome<Vec<bool>> {
    match codes {
        _ if codes.iter().any(|code| !matches!(code, 0 | 1)) => {
            Err(Failure::new(state::PROTOCOL_VIOLATION, "invalid format code; use 0 or 1"))
        }
        [] => Ok(vec![false; count]),
        [code] => Ok(vec![*code == 1; count]),
        _ if codes.len() == count => Ok(codes.iter().map(|code| *code == 1).collect()),
        _ => {
            let message = format!("there are {} format codes for {count} values", codes.len());
            Err(Failure::new(state::PROTOCOL_VIOLATION, message))
        }
    }
}

/// The columns of a result for the client.
pub fn columns(schema: &Schema, codes: &[i16]) -> Outcome<Vec<FieldInfo>> {
    if i16::try_from(schema.fields().len()).is_err() {
        let message = format!("a result is limited to {} columns", i16::MAX);
        return Err(Failure::new(state::LIMIT_EXCEEDED, message));
    }
    let column = |(field, is_binary): (&Arc<Field>, bool)| {
        let of = match field.data_type() {
            DataType::Null => Type::TEXT,
            other => encoding::own_type(other).map_or_else(|| field_into_pg_type(field), Ok)?,
        };
        let format = if is_binary { FieldFormat::Binary } else { FieldFormat::Text };
        Ok(FieldInfo::new(field.name().replace('\0', ""), None, None, of, format))
    };
    schema.fields().iter().zip(is_binary(codes, schema.fields().len())?).map(column).collect()
}

pub fn description(columns: &[FieldInfo]) -> Backend {
    Backend::RowDescription(RowDescription::new(columns.iter().map(Into::into).collect()))
}

/// A result, and the position of the client in it.
pub struct Cursor {
    rows: Rows,
    pub columns: Arc<Vec<FieldInfo>>,
    /// The rows of the current batch that were not sent yet. Each fetch can ask for another format.
    pending: RecordBatch,
    /// Whether rows were requested.
    pub has_begun: bool,
}

impl Cursor {
    pub fn new(rows: Rows, codes: &[i16]) -> Outcome<Cursor> {
        let columns = Arc::new(columns(&rows.schema(), codes)?);
        Ok(Cursor {
            pending: RecordBatch::new_empty(rows.schema()),
            rows,
            columns,
            has_begun: false,
        })
    }

    /// The columns in these formats.
    pub fn columns_as(&self, codes: &[i16]) -> Outcome<Arc<Vec<FieldInfo>>> {
        columns(&self.rows.schema(), codes).map(Arc::new)
    }

    /// The next rows, at most `rows_max`. `None` if it is 0, or at the end.
    async fn take(&mut self, rows_max: usize, watch: &Watch) -> Outcome<Option<RecordBatch>> {
        self.has_begun = true;
        while rows_max > 0 && self.pending.num_rows() == 0 {
            let Some(batch) = self.rows.next(watch).await? else { break };
            self.pending = batch;
        }
        let rows = rows_max.min(self.pending.num_rows());
        let taken = self.pending.slice(0, rows);
        self.pending = self.pending.slice(rows, self.pending.num_rows() - rows);
        Ok((rows > 0).then_some(taken))
    }

    /// Skips up to `rows_max` rows, and returns their number.
    pub async fn skip(&mut self, rows_max: usize, watch: &Watch) -> Outcome<usize> {
        let mut skipped = 0;
        while let Some(batch) = self.take(rows_max - skipped, watch).await? {
            skipped += batch.num_rows();
        }
        Ok(skipped)
    }

    /// Sends up to `rows_max` rows, and returns their number.
    pub async fn send(
        &mut self,
        socket: &mut Socket,
        rows_max: usize,
        watch: &Watch,
    ) -> Outcome<usize> {
        let mut sent = 0;
        while let Some(batch) = self.take(rows_max - sent, watch).await? {
            sent += batch.num_rows();
            let columns = self.columns.clone();
            let rows = watch.run(async move { encode(&batch, columns) }).await?;
            // A client that does not read must not keep the query beyond its time.
            let feed = async {
                for row in rows {
                    socket.feed(Backend::DataRow(row)).await?;
                }
                Ok(())
            };
            watch.wait(feed).await?;
        }
        Ok(sent)
    }
}

pub(super) fn encode(batch: &RecordBatch, columns: Arc<Vec<FieldInfo>>) -> Outcome<Vec<DataRow>> {
    let arrays = batch.columns().iter().map(for_client).collect::<Outcome<Vec<_>>>()?;
    let mut own = Vec::new();
    for (array, column) in arrays.iter().zip(columns.iter()) {
        check_text(array, column)?;
        let is_own = encoding::is_own(array.data_type(), column.format() == FieldFormat::Binary);
        own.push(if is_own { Some((read(array)?, Zone::of(array.data_type())?)) } else { None });
    }
    let fields = batch.schema_ref().fields().iter().zip(&arrays);
    let fields =
        fields.map(|(field, array)| Field::clone(field).with_data_type(array.data_type().clone()));
    let fields: Vec<Field> = fields.collect();
    let mut encoder = DataRowEncoder::new(columns.clone());
    let mut rows = Vec::with_capacity(batch.num_rows());
    for row in 0..batch.num_rows() {
        for (place, (array, column)) in arrays.iter().zip(columns.iter()).enumerate() {
            match &own[place] {
                // arrow-pg reads the value of a null interval.
                _ if array.is_null(row) => {
                    Encoder::encode_field(&mut encoder, &None::<&str>, column)?
                }
                Some((values, zone)) => {
                    let is_binary = column.format() == FieldFormat::Binary;
                    let bytes = encoding::encode(&values[row], column.datatype(), is_binary, zone);
                    // pgwire copies a binary `bytea` as it is.
                    let (of, options) = (&Type::BYTEA, column.format_options());
                    encoder.encode_field_with_type_and_format(
                        &bytes,
                        of,
                        FieldFormat::Binary,
                        options,
                    )?;
                }
                None => encode_value(&mut encoder, array, row, &fields[place], column)?,
            }
        }
        rows.push(encoder.take_row());
    }
    Ok(rows)
}

/// Times of PostgreSQL have microseconds.
fn for_client(array: &ArrayRef) -> Outcome<ArrayRef> {
    let time = |zone| DataType::Timestamp(TimeUnit::Microsecond, zone);
    let wanted = match array.data_type() {
        DataType::Timestamp(_, zone) => time(zone.clone()),
        _ => return Ok(array.clone()),
    };
    Ok(cast_with_options(array, &wanted, &DEFAULT_CAST_OPTIONS)?)
}

/// Texts of PostgreSQL cannot contain the character 0. Clients in C would drop the rest of the text.
fn check_text(array: &dyn Array, column: &FieldInfo) -> Outcome<()> {
    if let Some(lists) = array.as_list_opt::<i32>() {
        return lists.iter().flatten().try_for_each(|list| check_text(&list, column));
    }
    if !array.data_type().is_string() {
        return Ok(());
    }
    let texts = cast(array, &DataType::Utf8)?;
    if texts.as_string::<i32>().iter().flatten().any(|text| text.contains('\0')) {
        let message = format!(
            "the column {:?} has a text with the character 0, which the protocol does not allow; \
             read it from _document, or cast it to bytea",
            column.name()
        );
        return Err(Failure::new(state::INVALID_CHARACTER, message));
    }
    Ok(())
}
