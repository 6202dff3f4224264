//! The result of a query. It is computed batch by batch on request, so a portal that waits uses no processor.

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::StreamExt;
use tokio_util::sync::DropGuard;

use crate::failure::SqlResult;
use crate::query::column_names::display_name;
use crate::query::request_control::RequestControl;

/// The rows of a query. They end after an error.
pub struct RowStream {
    schema: SchemaRef,
    stream: Option<SendableRecordBatchStream>,
    /// Interrupts the plan when it is dropped.
    cancel_guard: Option<DropGuard>,
}

/// The schema with the names that the client sees.
pub fn client_schema(schema: &Schema) -> SchemaRef {
    let fields = schema.fields().iter();
    let fields = fields.map(|field| field.as_ref().clone().with_name(display_name(field.name())));
    Arc::new(Schema::new(fields.map(|field| field.with_nullable(true)).collect::<Vec<_>>()))
}

impl RowStream {
    pub(super) fn new(
        stream: SendableRecordBatchStream,
        cancel_guard: Option<DropGuard>,
    ) -> RowStream {
        RowStream { schema: client_schema(&stream.schema()), stream: Some(stream), cancel_guard }
    }

    pub(super) fn from_batch(batch: RecordBatch) -> RowStream {
        let schema = batch.schema();
        let stream = RecordBatchStreamAdapter::new(schema, futures::stream::iter([Ok(batch)]));
        RowStream::new(Box::pin(stream), None)
    }

    pub fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    pub async fn next_batch(&mut self, control: &RequestControl) -> SqlResult<Option<RecordBatch>> {
        let Some(mut stream) = self.stream.take() else { return Ok(None) };
        let cancel_guard = self.cancel_guard.take();
        let next = async move { Ok(stream.next().await.transpose()?.map(|batch| (batch, stream))) };
        let Some((batch, stream)) = control.run_on_query_runtime(next).await? else {
            return Ok(None);
        };
        (self.stream, self.cancel_guard) = (Some(stream), cancel_guard);
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        let options = options.with_match_field_names(false);
        let columns = batch.columns().to_vec();
        Ok(Some(RecordBatch::try_new_with_options(self.schema(), columns, &options)?))
    }
}
