//! Bulk inserts. Items arrive in a stream, are committed in batches, and each commit is reported at once. The next
//! message is read while a batch is committed, and no more than that is kept in memory. If the next message comes
//! late, the items before it are committed, although their batch is not full.

use std::time::Duration;

use blockdb::api::bulk_input::SkipPolicy;
use blockdb::api::remote::status::error_from_grpc_status;
use blockdb::api::remote::wire;
use blockdb::{BulkResult, Error, OnError, Result};
use blockdb_proto::v1;
use tokio::time::timeout;
use tonic::{Response, Status, Streaming};

use crate::app::App;
use crate::grpc::responses::{ResponseStream, run_streaming_uncancellable};
use crate::requests::import::{ImportDecoder, ImportElement, ImportRequest};

/// Handles a bulk insert. If it `is_forwarded`, a proxy may be between the server and the client.
pub async fn insert_many(
    app: &App,
    is_forwarded: bool,
    mut requests: Streaming<v1::InsertManyRequest>,
) -> Result<Response<ResponseStream<v1::InsertManyResponse>>, Status> {
    // If the client disconnects, the items that it has sent are inserted all the same.
    run_streaming_uncancellable(app, move |app, sender| {
        let first_message = app.wait_for_client(requests.message())?;
        let first_message =
            first_message.map_err(|status| error_from_grpc_status(&status))?.unwrap_or_default();
        let options = first_message.options.ok_or_else(|| {
            Error::invalid("the first message must name the collection in the field \"options\"")
        })?;
        let on_error = if options.skip { OnError::Skip } else { OnError::Stop };
        let import = ImportRequest {
            collection: options.collection.clone(),
            batch_size: (options.batch > 0).then_some(options.batch as usize),
            skip_policy: SkipPolicy { on_error, should_skip_identical: options.skip_identical },
        };
        let buffered_items = first_message.items.into_iter();
        let item_stream = ItemStream {
            app,
            requests,
            options,
            buffered_items,
            has_pause_after_buffer: first_message.pause,
        };
        let response = |item_count: u64, result: &BulkResult, done: bool| v1::InsertManyResponse {
            items: item_count,
            result: Some(wire::encode_bulk_result(result, done)),
            done,
        };
        if is_forwarded && item_stream.buffered_items.as_slice().is_empty() {
            // The client libraries send their items when they have the header of the response. nginx holds this header
            // back until a message follows.
            sender.blocking_send(response(0, &BulkResult::default(), false))?;
        }
        let mut on_commit = |item_count: u64, result: &BulkResult| {
            // If the client has disconnected or reads nothing, the items that it has sent are inserted all the same.
            // The last send fails then too, so the client does not take the response for complete.
            let _ = sender.blocking_send(response(item_count, result, false));
        };
        let result = import.run(app, item_stream, &mut on_commit)?;
        sender.blocking_send(response(0, &result, true))
    })
    .await
}

/// The request stream.
struct ItemStream<'a> {
    app: &'a App,
    requests: Streaming<v1::InsertManyRequest>,
    /// The options of the first message.
    options: v1::InsertManyOptions,
    buffered_items: std::vec::IntoIter<v1::Item>,
    /// Whether the client pauses after the items in `buffered_items`.
    has_pause_after_buffer: bool,
}

impl ImportDecoder for ItemStream<'_> {
    fn decode(&mut self, wait_max: impl Fn() -> Option<Duration>) -> Result<Option<ImportElement>> {
        loop {
            if let Some(item) = self.buffered_items.next() {
                return Ok(Some(ImportElement::Item(wire::decode_item(item))));
            }
            if std::mem::take(&mut self.has_pause_after_buffer) {
                return Ok(Some(ImportElement::InputIdle));
            }
            let message = self.requests.message();
            let message = self.app.wait_for_client(async {
                match wait_max() {
                    Some(wait_max) => timeout(wait_max, message).await.ok(),
                    None => Some(message.await),
                }
            })?;
            let Some(message) = message else { return Ok(Some(ImportElement::InputIdle)) };
            let Some(message) = message.map_err(|status| error_from_grpc_status(&status))? else {
                return Ok(None);
            };
            if message.options.is_some_and(|options| options != self.options) {
                return Err(Error::invalid(
                    "`options` differs from that of the first message; begin another call",
                ));
            }
            self.buffered_items = message.items.into_iter();
            self.has_pause_after_buffer = message.pause;
        }
    }
}
