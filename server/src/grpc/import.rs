//! Bulk inserts. Items arrive in a stream, are committed in batches, and each commit is reported at once. The next
//! message is read while a batch is committed, and no more than that is kept in memory. If the next message comes late,
//! the items before it are committed, although their batch is not full.

use std::sync::Arc;

use blockdb::api::incoming::{Incoming, Pauses};
use blockdb::api::remote::status::error_of;
use blockdb::api::remote::wire;
use blockdb::hosting::system::RealClock;
use blockdb::{BulkResult, BulkStop, Error, InsertMany, OnError, Result};
use blockdb_proto::v1;
use tokio::time::timeout;
use tonic::{Response, Status, Streaming};

use crate::app::App;
use crate::grpc::answers::{Answers, stream_to_the_end};

/// Answers a bulk insert.
pub async fn insert_many(
    app: &App,
    mut requests: Streaming<v1::InsertManyRequest>,
) -> Result<Response<Answers<v1::InsertManyResponse>>, Status> {
    // If the client disconnects, the items that it has sent are inserted all the same.
    stream_to_the_end(app, move |app, pieces| {
        let first = app.hear(requests.message())?;
        let first = first.map_err(|status| error_of(&status))?;
        let options = first.as_ref().and_then(|first| first.options.clone());
        let options = options.ok_or_else(|| {
            Error::invalid("the first message must name the collection in the field \"options\"")
        })?;
        let on_error = if options.skip { OnError::Skip } else { OnError::Stop };
        let chosen = (options.batch > 0).then_some(options.batch as usize);
        let batch = chosen.unwrap_or(InsertMany::default().batch);
        let mut items = Items {
            app,
            ends_in_pause: first.as_ref().is_some_and(|first| first.pause),
            ready: first.map(|first| first.items).unwrap_or_default().into_iter(),
            requests,
            pauses: Pauses::new(Arc::new(RealClock::new()), chosen),
            failure: None,
        };
        let collection = app.db.collection(&options.collection);
        let told = |items: u64, result: &BulkResult, done: bool| v1::InsertManyResponse {
            items,
            result: Some(wire::bulk(result, done)),
            done,
        };
        let mut committed = |items: u64, result: &BulkResult| {
            // If the client has disconnected or reads nothing, the items that it has sent are inserted all the same.
            // The last `put` fails then too, so the client does not take the answer for complete.
            let _ = pieces.put(told(items, result, false));
        };
        let options = InsertMany { batch, on_error };
        let result = collection.insert_incoming(&mut items, options, &mut committed)?;
        if let Some(failure) = items.failure {
            return Err(failure.ending_bulk(BulkStop { item: None, inserted: result.inserted }));
        }
        pieces.put(told(0, &result, true))
    })
    .await
}

/// The items of the request stream. A message that cannot be read ends them, and its error is kept in `failure`.
struct Items<'a> {
    app: &'a App,
    requests: Streaming<v1::InsertManyRequest>,
    ready: std::vec::IntoIter<v1::Item>,
    /// Whether the client pauses after the items in `ready`.
    ends_in_pause: bool,
    pauses: Pauses,
    failure: Option<Error>,
}

impl Items<'_> {
    fn read(&mut self) -> Result<Option<Incoming>> {
        loop {
            if let Some(item) = self.ready.next() {
                self.pauses.note_item();
                return wire::read_item(item).map(|item| Some(Incoming::Item(item)));
            }
            if std::mem::take(&mut self.ends_in_pause) {
                self.pauses.note_pause();
                return Ok(Some(Incoming::Pause));
            }
            let (patience, message) = (self.pauses.patience(), self.requests.message());
            let message = self.app.hear(async {
                match patience {
                    Some(patience) => timeout(patience, message).await.ok(),
                    None => Some(message.await),
                }
            })?;
            let Some(message) = message else {
                self.pauses.note_pause();
                return Ok(Some(Incoming::Pause));
            };
            match message.map_err(|status| error_of(&status))? {
                Some(message) => {
                    (self.ready, self.ends_in_pause) = (message.items.into_iter(), message.pause);
                }
                None => return Ok(None),
            }
        }
    }
}

impl Iterator for Items<'_> {
    type Item = Incoming;

    fn next(&mut self) -> Option<Incoming> {
        if self.failure.is_some() {
            return None;
        }
        self.read().unwrap_or_else(|error| {
            self.failure = Some(error);
            None
        })
    }
}
