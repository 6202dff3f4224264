//! The result of a query. It is computed batch by batch on request, so a portal that waits uses no processor.

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::StreamExt;
use tokio_util::sync::DropGuard;

use crate::failure::Outcome;
use crate::query::names::shown_name;
use crate::query::watch::Watch;

/// The rows of a query. They end after an error.
pub struct Rows {
    schema: SchemaRef,
    stream: Option<SendableRecordBatchStream>,
    /// Interrupts the plan when it is dropped.
    stop: Option<DropGuard>,
}

/// The schema with the names that the client sees.
pub fn shown(schema: &Schema) -> SchemaRef {
    let fields = schema.fields().iter();
    let fields = fields.map(|field| field.as_ref().clone().with_name(shown_name(field.name())));
    Arc::new(Schema::new(fields.map(|field| field.with_nullable(true)).collect::<Vec<_>>()))
}

impl Rows {
    pub(super) fn new(stream: SendableRecordBatchStream, stop: Option<DropGuard>) -> Rows {
        Rows { schema: shown(&stream.schema()), stream: Some(stream), stop }
    }

    pub(super) fn of_batch(batch: RecordBatch) -> Rows {
        let schema = batch.schema();
        let stream = RecordBatchStreamAdapter::new(schema, futures::stream::iter([Ok(batch)]));
        Rows::new(Box::pin(stream), None)
    }

    pub fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    pub async fn next(&mut self, watch: &Watch) -> Outcome<Option<RecordBatch>> {
        let Some(mut stream) = self.stream.take() else { return Ok(None) };
        let stop = self.stop.take();
        let next = async move { Ok(stream.next().await.transpose()?.map(|batch| (batch, stream))) };
        let Some((batch, stream)) = watch.run(next).await? else { return Ok(None) };
        (self.stream, self.stop) = (Some(stream), stop);
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        let options = options.with_match_field_names(false);
        let columns = batch.columns().to_vec();
        Ok(Some(RecordBatch::try_new_with_options(self.schema(), columns, &options)?))
    }
}
