//! Passes batches to other languages through the Arrow C stream interface
//! (<https://arrow.apache.org/docs/format/CStreamInterface.html>).

use std::panic::{AssertUnwindSafe, catch_unwind};

use arrow_array::ffi_stream::FFI_ArrowArrayStream;
use arrow_array::{RecordBatch, RecordBatchReader};
use arrow_schema::{ArrowError, SchemaRef};
use blockdb::{Code, Error, Result};

/// Returns the C structure of a stream. `next` returns its batches, which have the columns of `schema`. The reader
/// calls it from any thread.
pub fn to_ffi_stream(
    schema: SchemaRef,
    next: impl FnMut() -> Option<Result<RecordBatch>> + Send + 'static,
) -> FFI_ArrowArrayStream {
    FFI_ArrowArrayStream::new(Box::new(StreamReader {
        schema,
        next_batch: next,
        is_finished: false,
    }))
}

struct StreamReader<F> {
    schema: SchemaRef,
    next_batch: F,
    is_finished: bool,
}

impl<F: FnMut() -> Option<Result<RecordBatch>>> Iterator for StreamReader<F> {
    type Item = std::result::Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_finished {
            return None;
        }
        // The caller is a C function, which a panic would abort.
        let batch = catch_unwind(AssertUnwindSafe(&mut self.next_batch)).unwrap_or_else(|_| {
            Some(Err(Error::new(Code::Internal, "reading the records ended by a panic")))
        });
        self.is_finished = !matches!(batch, Some(Ok(_)));
        batch.map(|batch| batch.map_err(|error| to_arrow_error(&error)))
    }
}

impl<F: FnMut() -> Option<Result<RecordBatch>>> RecordBatchReader for StreamReader<F> {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }
}

/// pyarrow raises `ArrowInvalid`, a `ValueError`, for the first kind, and `OSError` for the second.
fn to_arrow_error(error: &Error) -> ArrowError {
    // The interface passes C strings. A key can contain a zero character.
    let text = error.to_string().replace('\0', "\\0");
    match error.code() {
        Code::InvalidArgument => ArrowError::InvalidArgumentError(text),
        _ => ArrowError::IoError(text.clone(), std::io::Error::other(text)),
    }
}
