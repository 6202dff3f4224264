//! Bulk inserts. Items arrive in a stream, are committed in batches, and each commit is reported at once. The next
//! message is read while a batch is committed, and no more than that is kept in memory. If the next message comes
//! late, the items before it are committed, although their batch is not full.

use std::time::Duration;

use blockdb::api::incoming::Skipping;
use blockdb::api::remote::status::error_of;
use blockdb::api::remote::wire;
use blockdb::{BulkResult, Error, OnError, Result};
use blockdb_proto::v1;
use tokio::time::timeout;
use tonic::{Response, Status, Streaming};

use crate::app::App;
use crate::grpc::answers::{Answers, stream_to_the_end};
use crate::requests::import::{Decoded, Decoder, Import};

/// Handles a bulk insert. If it `is_forwarded`, a proxy may be between the server and the client.
pub async fn insert_many(
    app: &App,
    is_forwarded: bool,
    mut requests: Streaming<v1::InsertManyRequest>,
) -> Result<Response<Answers<v1::InsertManyResponse>>, Status> {
    // If the client disconnects, the items that it has sent are inserted all the same.
    stream_to_the_end(app, move |app, pieces| {
        let first = app.hear(requests.message())?;
        let first = first.map_err(|status| error_of(&status))?.unwrap_or_default();
        let options = first.options.ok_or_else(|| {
            Error::invalid("the first message must name the collection in the field \"options\"")
        })?;
        let on_error = if options.skip { OnError::Skip } else { OnError::Stop };
        let import = Import {
            collection: options.collection.clone(),
            batch: (options.batch > 0).then_some(options.batch as usize),
            skipping: Skipping { on_error, identical: options.skip_identical },
        };
        let ready = first.items.into_iter();
        let messages = Messages { app, requests, options, ready, ends_in_pause: first.pause };
        let told = |items: u64, result: &BulkResult, done: bool| v1::InsertManyResponse {
            items,
            result: Some(wire::bulk(result, done)),
            done,
        };
        if is_forwarded && messages.ready.as_slice().is_empty() {
            // The client libraries send their items when they have the header of the response. nginx holds this header
            // back until a message follows.
            pieces.put(told(0, &BulkResult::default(), false))?;
        }
        let mut committed = |items: u64, result: &BulkResult| {
            // If the client has disconnected or reads nothing, the items that it has sent are inserted all the same.
            // The last send fails then too, so the client does not take the response for complete.
            let _ = pieces.put(told(items, result, false));
        };
        let result = import.run(app, messages, &mut committed)?;
        pieces.put(told(0, &result, true))
    })
    .await
}

/// The request stream.
struct Messages<'a> {
    app: &'a App,
    requests: Streaming<v1::InsertManyRequest>,
    /// The options of the first message.
    options: v1::InsertManyOptions,
    ready: std::vec::IntoIter<v1::Item>,
    /// Whether the client pauses after the items in `ready`.
    ends_in_pause: bool,
}

impl Decoder for Messages<'_> {
    fn decode(&mut self, patience: impl Fn() -> Option<Duration>) -> Result<Option<Decoded>> {
        loop {
            if let Some(item) = self.ready.next() {
                return Ok(Some(Decoded::Item(wire::read_item(item))));
            }
            if std::mem::take(&mut self.ends_in_pause) {
                return Ok(Some(Decoded::Pause));
            }
            let message = self.requests.message();
            let message = self.app.hear(async {
                match patience() {
                    Some(patience) => timeout(patience, message).await.ok(),
                    None => Some(message.await),
                }
            })?;
            let Some(message) = message else { return Ok(Some(Decoded::Pause)) };
            let Some(message) = message.map_err(|status| error_of(&status))? else {
                return Ok(None);
            };
            if message.options.is_some_and(|options| options != self.options) {
                return Err(Error::invalid(
                    "`options` differs from that of the first message; begin another call",
                ));
            }
            self.ready = message.items.into_iter();
            self.ends_in_pause = message.pause;
        }
    }
}
