//! Writes rows in the formats of `COPY` (PostgreSQL manual, "COPY", section "File Formats").

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use futures::SinkExt;
use pgwire::api::results::FieldInfo;
use pgwire::messages::PgWireBackendMessage as Backend;
use pgwire::messages::copy::{CopyData, CopyDone, CopyOutResponse};
use pgwire::messages::data::DataRow;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::port::cursor::{encode_data_rows, result_columns};
use crate::port::wire::PgSocket;
use crate::query::{CopyFormat, CopyOptions, RequestControl, RowStream};

/// The signature, no flags, and no extension.
const BINARY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
const BINARY_TRAILER: &[u8] = b"\xff\xff";

/// The result of `COPY`, in the messages that PostgreSQL sends: one for each row.
pub struct CopyOut {
    rows: RowStream,
    encoder: Arc<CopyRowEncoder>,
    /// The header, until it was returned.
    header: Option<Vec<u8>>,
    is_finished: bool,
    /// The number of rows so far.
    row_count: usize,
}

struct CopyRowEncoder {
    options: CopyOptions,
    columns: Arc<Vec<FieldInfo>>,
    force_quote_flags: Vec<bool>,
}

impl CopyOut {
    pub fn new(rows: RowStream, options: &CopyOptions) -> SqlResult<CopyOut> {
        let encoder = CopyRowEncoder::new(options.clone(), &rows.schema())?;
        let header = match options.format {
            CopyFormat::Binary => Some(BINARY_HEADER.to_vec()),
            _ if options.has_header => {
                let names = encoder.columns.iter().map(|it| (Some(it.name().as_bytes()), false));
                Some(encoder.encode_line(names))
            }
            _ => None,
        };
        Ok(CopyOut { rows, encoder: Arc::new(encoder), header, is_finished: false, row_count: 0 })
    }

    /// The next messages, or `None` at the end.
    pub async fn next_messages(
        &mut self,
        control: &RequestControl,
    ) -> SqlResult<Option<Vec<Vec<u8>>>> {
        if self.is_finished {
            return Ok(None);
        }
        let is_binary = self.encoder.options.format == CopyFormat::Binary;
        let mut messages = Vec::new();
        if let Some(batch) = self.rows.next_batch(control).await? {
            let encoder = self.encoder.clone();
            messages =
                control.run_on_query_runtime(async move { encoder.encode_batch(&batch) }).await?;
            self.row_count += messages.len();
        } else {
            self.is_finished = true;
            messages.extend(is_binary.then(|| BINARY_TRAILER.to_vec()));
        }
        match messages.first_mut() {
            // Drivers expect the binary header in the message with the first row.
            Some(first) if is_binary => {
                first.splice(..0, self.header.take().unwrap_or_default());
            }
            None if is_binary => {}
            _ => drop(messages.splice(..0, self.header.take())),
        }
        Ok(Some(messages))
    }

    /// Sends all rows, and returns their number.
    pub(super) async fn send(
        mut self,
        socket: &mut PgSocket,
        control: &RequestControl,
    ) -> SqlResult<usize> {
        let is_binary = self.encoder.options.format == CopyFormat::Binary;
        let formats = vec![i16::from(is_binary); self.encoder.columns.len()];
        let start = CopyOutResponse::new(is_binary.into(), formats.len() as i16, formats);
        socket.feed(Backend::CopyOutResponse(start)).await?;
        while let Some(messages) = self.next_messages(control).await? {
            // A client that does not read must not keep the query beyond its time.
            let feed = async {
                for message in messages {
                    socket.feed(Backend::CopyData(CopyData::new(Bytes::from(message)))).await?;
                }
                Ok(())
            };
            control.wait_unless_cancelled(feed).await?;
        }
        socket.feed(Backend::CopyDone(CopyDone::new())).await?;
        Ok(self.row_count)
    }
}

impl CopyRowEncoder {
    fn new(options: CopyOptions, schema: &Schema) -> SqlResult<CopyRowEncoder> {
        let columns = result_columns(schema, &[i16::from(options.format == CopyFormat::Binary)])?;
        let force_quote_columns = options.force_quote.as_deref();
        let is_column = |name: &&String| columns.iter().any(|column| column.name() == *name);
        if let Some(name) = force_quote_columns.into_iter().flatten().find(|name| !is_column(name))
        {
            let message =
                format!("FORCE_QUOTE names {name:?}, which is not a column of the result");
            return Err(SqlError::new(sqlstate::UNKNOWN_COLUMN, message));
        }
        let is_forced = |column: &FieldInfo| {
            force_quote_columns
                .is_some_and(|names| names.is_empty() || names.iter().any(|it| it == column.name()))
        };
        let force_quote_flags = columns.iter().map(is_forced).collect();
        Ok(CopyRowEncoder { options, columns: Arc::new(columns), force_quote_flags })
    }

    fn encode_batch(&self, batch: &RecordBatch) -> SqlResult<Vec<Vec<u8>>> {
        Ok(encode_data_rows(batch, self.columns.clone())?
            .iter()
            .map(|row| self.encode_row(row))
            .collect())
    }

    /// A row of a query has the length of each value, or -1 for null, followed by its bytes.
    fn encode_row(&self, row: &DataRow) -> Vec<u8> {
        let mut rest = &row.data[..];
        if self.options.format == CopyFormat::Binary {
            return [&row.field_count.to_be_bytes(), rest].concat();
        }
        self.encode_line(self.force_quote_flags.iter().map(move |is_forced| {
            let value = usize::try_from(rest.get_i32()).ok().map(|length| {
                let (value, after) = rest.split_at(length);
                rest = after;
                value
            });
            (value, *is_forced)
        }))
    }

    /// Each value comes with whether it must be quoted.
    fn encode_line<'a>(&self, values: impl Iterator<Item = (Option<&'a [u8]>, bool)>) -> Vec<u8> {
        let mut line = Vec::new();
        for (column_index, (value, is_forced)) in values.enumerate() {
            if column_index > 0 {
                line.push(self.options.delimiter);
            }
            match (value, self.options.format) {
                (None, _) => line.put_slice(self.options.null.as_bytes()),
                (Some(value), CopyFormat::Csv) => self.write_csv_value(value, is_forced, &mut line),
                (Some(value), _) => self.write_text_value(value, &mut line),
            }
        }
        line.push(b'\n');
        line
    }

    fn write_text_value(&self, value: &[u8], line: &mut Vec<u8>) {
        for &byte in value {
            match byte {
                0x08..=0x0d => line.extend([b'\\', b"btnvfr"[usize::from(byte - 0x08)]]),
                _ if byte == b'\\' || byte == self.options.delimiter => line.extend([b'\\', byte]),
                _ => line.push(byte),
            }
        }
    }

    fn write_csv_value(&self, value: &[u8], is_forced: bool, line: &mut Vec<u8>) {
        let CopyOptions { delimiter, quote, escape, .. } = self.options;
        let is_quoted = is_forced
            || value == self.options.null.as_bytes()
            // Such a line would end the data.
            || (self.columns.len() == 1 && value == b"\\.")
            || value.iter().any(|byte| [delimiter, quote, b'\n', b'\r'].contains(byte));
        if !is_quoted {
            return line.put_slice(value);
        }
        line.push(quote);
        for &byte in value {
            line.extend((byte == quote || byte == escape).then_some(escape));
            line.push(byte);
        }
        line.push(quote);
    }
}
