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

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::port::encoding;
use crate::port::wire::PgSocket;
use crate::query::{RequestControl, RowStream};
use crate::values::{SqlTimeZone, values_from_array};

/// For each of `count` values, whether it has the binary format. One code applies to all.
pub fn binary_format_flags(format_codes: &[i16], count: usize) -> SqlResult<Vec<bool>> {
    match format_codes {
        _ if format_codes.iter().any(|code| !matches!(code, 0 | 1)) => {
            Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, "invalid format code; use 0 or 1"))
        }
        [] => Ok(vec![false; count]),
        [code] => Ok(vec![*code == 1; count]),
        _ if format_codes.len() == count => {
            Ok(format_codes.iter().map(|code| *code == 1).collect())
        }
        _ => {
            let message =
                format!("there are {} format codes for {count} values", format_codes.len());
            Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, message))
        }
    }
}

/// The columns of a result for the client.
pub fn result_columns(schema: &Schema, format_codes: &[i16]) -> SqlResult<Vec<FieldInfo>> {
    if i16::try_from(schema.fields().len()).is_err() {
        let message = format!("a result is limited to {} columns", i16::MAX);
        return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, message));
    }
    let column = |(field, is_binary): (&Arc<Field>, bool)| {
        let pg_type = match field.data_type() {
            DataType::Null => Type::TEXT,
            other => {
                encoding::custom_pg_type(other).map_or_else(|| field_into_pg_type(field), Ok)?
            }
        };
        let format = if is_binary { FieldFormat::Binary } else { FieldFormat::Text };
        Ok(FieldInfo::new(field.name().replace('\0', ""), None, None, pg_type, format))
    };
    schema
        .fields()
        .iter()
        .zip(binary_format_flags(format_codes, schema.fields().len())?)
        .map(column)
        .collect()
}

pub fn row_description(columns: &[FieldInfo]) -> Backend {
    Backend::RowDescription(RowDescription::new(columns.iter().map(Into::into).collect()))
}

/// A result, and the position of the client in it.
pub struct Cursor {
    rows: RowStream,
    pub columns: Arc<Vec<FieldInfo>>,
    /// The rows of the current batch that were not sent yet. Each fetch can ask for another format.
    pending: RecordBatch,
    /// Whether rows were requested.
    pub has_begun: bool,
}

impl Cursor {
    pub fn new(rows: RowStream, format_codes: &[i16]) -> SqlResult<Cursor> {
        let columns = Arc::new(result_columns(&rows.schema(), format_codes)?);
        Ok(Cursor {
            pending: RecordBatch::new_empty(rows.schema()),
            rows,
            columns,
            has_begun: false,
        })
    }

    /// The columns in these formats.
    pub fn columns_with_formats(&self, format_codes: &[i16]) -> SqlResult<Arc<Vec<FieldInfo>>> {
        result_columns(&self.rows.schema(), format_codes).map(Arc::new)
    }

    /// The next rows, at most `rows_max`. `None` if it is 0, or at the end.
    async fn take_rows(
        &mut self,
        rows_max: usize,
        control: &RequestControl,
    ) -> SqlResult<Option<RecordBatch>> {
        self.has_begun = true;
        while rows_max > 0 && self.pending.num_rows() == 0 {
            let Some(batch) = self.rows.next_batch(control).await? else { break };
            self.pending = batch;
        }
        let row_count = rows_max.min(self.pending.num_rows());
        let batch_slice = self.pending.slice(0, row_count);
        self.pending = self.pending.slice(row_count, self.pending.num_rows() - row_count);
        Ok((row_count > 0).then_some(batch_slice))
    }

    /// Skips up to `rows_max` rows, and returns their number.
    pub async fn skip(&mut self, rows_max: usize, control: &RequestControl) -> SqlResult<usize> {
        let mut skipped = 0;
        while let Some(batch) = self.take_rows(rows_max - skipped, control).await? {
            skipped += batch.num_rows();
        }
        Ok(skipped)
    }

    /// Sends up to `rows_max` rows, and returns their number.
    pub async fn send(
        &mut self,
        socket: &mut PgSocket,
        rows_max: usize,
        control: &RequestControl,
    ) -> SqlResult<usize> {
        let mut sent = 0;
        while let Some(batch) = self.take_rows(rows_max - sent, control).await? {
            sent += batch.num_rows();
            let columns = self.columns.clone();
            let rows = control
                .run_on_query_runtime(async move { encode_data_rows(&batch, columns) })
                .await?;
            // A client that does not read must not keep the query beyond its time.
            let feed = async {
                for row in rows {
                    socket.feed(Backend::DataRow(row)).await?;
                }
                Ok(())
            };
            control.wait_unless_cancelled(feed).await?;
        }
        Ok(sent)
    }
}

pub(super) fn encode_data_rows(
    batch: &RecordBatch,
    columns: Arc<Vec<FieldInfo>>,
) -> SqlResult<Vec<DataRow>> {
    let arrays =
        batch.columns().iter().map(with_microsecond_timestamps).collect::<SqlResult<Vec<_>>>()?;
    let mut custom_encoded_columns = Vec::new();
    for (array, column) in arrays.iter().zip(columns.iter()) {
        check_no_nul_character(array, column)?;
        let needs_custom_encoding = encoding::needs_custom_encoding(
            array.data_type(),
            column.format() == FieldFormat::Binary,
        );
        custom_encoded_columns.push(if needs_custom_encoding {
            Some((values_from_array(array)?, SqlTimeZone::from_arrow_type(array.data_type())?))
        } else {
            None
        });
    }
    let fields = batch.schema_ref().fields().iter().zip(&arrays);
    let fields =
        fields.map(|(field, array)| Field::clone(field).with_data_type(array.data_type().clone()));
    let fields: Vec<Field> = fields.collect();
    let mut encoder = DataRowEncoder::new(columns.clone());
    let mut rows = Vec::with_capacity(batch.num_rows());
    for row in 0..batch.num_rows() {
        for (column_index, (array, column)) in arrays.iter().zip(columns.iter()).enumerate() {
            match &custom_encoded_columns[column_index] {
                // arrow-pg reads the value of a null interval.
                _ if array.is_null(row) => {
                    Encoder::encode_field(&mut encoder, &None::<&str>, column)?
                }
                Some((values, zone)) => {
                    let is_binary = column.format() == FieldFormat::Binary;
                    let bytes = encoding::encode(&values[row], column.datatype(), is_binary, zone);
                    // pgwire copies a binary `bytea` as it is.
                    let (pg_type, options) = (&Type::BYTEA, column.format_options());
                    encoder.encode_field_with_type_and_format(
                        &bytes,
                        pg_type,
                        FieldFormat::Binary,
                        options,
                    )?;
                }
                None => encode_value(&mut encoder, array, row, &fields[column_index], column)?,
            }
        }
        rows.push(encoder.take_row());
    }
    Ok(rows)
}

/// Times of PostgreSQL have microseconds.
fn with_microsecond_timestamps(array: &ArrayRef) -> SqlResult<ArrayRef> {
    let timestamp_type = |zone| DataType::Timestamp(TimeUnit::Microsecond, zone);
    let target_type = match array.data_type() {
        DataType::Timestamp(_, zone) => timestamp_type(zone.clone()),
        _ => return Ok(array.clone()),
    };
    Ok(cast_with_options(array, &target_type, &DEFAULT_CAST_OPTIONS)?)
}

/// Texts of PostgreSQL cannot contain the character 0. Clients in C would drop the rest of the text.
fn check_no_nul_character(array: &dyn Array, column: &FieldInfo) -> SqlResult<()> {
    if let Some(lists) = array.as_list_opt::<i32>() {
        return lists.iter().flatten().try_for_each(|list| check_no_nul_character(&list, column));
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
        return Err(SqlError::new(sqlstate::INVALID_CHARACTER, message));
    }
    Ok(())
}
