//! Bulk inserts. Items arrive in a stream, are committed in batches, and each commit is reported at once. The next
//! message is read while a batch is committed, and no more than that is kept in memory. If the next message comes
//! late, the items before it are committed, although their batch is not full.

use std::time::Duration;

use blockdb::api::bulk_input::Skipping;
use blockdb::api::remote::status::error_of;
use blockdb::api::remote::wire;
use blockdb::{BulkResult, Error, OnError, Result};
use blockdb_proto::v1;
use tokio::time::timeout;
use tonic::{Response, Status, Streaming};

use crate::app::App;
use crate::grpc::responses::{ResponseStream, stream_uncancellable};
use crate::requests::import::{ImportDecoder, ImportElement, ImportRequest};

/// Handles a bulk insert. If it `is_forwarded`, a proxy may be between the server and the client.
pub async fn insert_many(
    app: &App,
    is_forwarded: bool,
    mut requests: Streaming<v1::InsertManyRequest>,
) -> Result<Response<ResponseStream<v1::InsertManyResponse>>, Status> {
    // If the client disconnects, the items that it has sent are inserted all the same.
    stream_uncancellable(app, move |app, sender| {
        let first = app.wait_for_client(requests.message())?;
        let first = first.map_err(|status| error_of(&status))?.unwrap_or_default();
        let options = first.options.ok_or_else(|| {
            Error::invalid("the first message must name the collection in the field \"options\"")
        })?;
        let on_error = if options.skip { OnError::Skip } else { OnError::Stop };
        let import = ImportRequest {
            collection: options.collection.clone(),
            batch: (options.batch > 0).then_some(options.batch as usize),
            skipping: Skipping { on_error, identical: options.skip_identical },
        };
        let buffered_items = first.items.into_iter();
        let messages =
            ItemStream { app, requests, options, buffered_items, ends_in_pause: first.pause };
        let response = |items: u64, result: &BulkResult, done: bool| v1::InsertManyResponse {
            items,
            result: Some(wire::bulk(result, done)),
            done,
        };
        if is_forwarded && messages.buffered_items.as_slice().is_empty() {
            // The client libraries send their items when they have the header of the response. nginx holds this header
            // back until a message follows.
            sender.blocking_send(response(0, &BulkResult::default(), false))?;
        }
        let mut on_commit = |items: u64, result: &BulkResult| {
            // If the client has disconnected or reads nothing, the items that it has sent are inserted all the same.
            // The last send fails then too, so the client does not take the response for complete.
            let _ = sender.blocking_send(response(items, result, false));
        };
        let result = import.run(app, messages, &mut on_commit)?;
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
    ends_in_pause: bool,
}

impl ImportDecoder for ItemStream<'_> {
    fn decode(&mut self, wait_max: impl Fn() -> Option<Duration>) -> Result<Option<ImportElement>> {
        loop {
            if let Some(item) = self.buffered_items.next() {
                return Ok(Some(ImportElement::Item(wire::read_item(item))));
            }
            if std::mem::take(&mut self.ends_in_pause) {
                return Ok(Some(ImportElement::Pause));
            }
            let message = self.requests.message();
            let message = self.app.wait_for_client(async {
                match wait_max() {
                    Some(wait_max) => timeout(wait_max, message).await.ok(),
                    None => Some(message.await),
                }
            })?;
            let Some(message) = message else { return Ok(Some(ImportElement::Pause)) };
            let Some(message) = message.map_err(|status| error_of(&status))? else {
                return Ok(None);
            };
            if message.options.is_some_and(|options| options != self.options) {
                return Err(Error::invalid(
                    "`options` differs from that of the first message; begin another call",
                ));
            }
            self.buffered_items = message.items.into_iter();
            self.ends_in_pause = message.pause;
        }
    }
}
