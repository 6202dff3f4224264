//! Converts results to gRPC responses: records to messages, errors to statuses, and documents to the encoding that the
//! client asks for.

use std::pin::Pin;
use std::sync::Arc;

use blockdb::Tally;
use blockdb::api::parts::Snapshot;
use blockdb::api::remote::lanes::{KEEP_SECONDS, client_of};
use blockdb::api::remote::status::status_of;
use blockdb::api::remote::wire;
use blockdb::{Record, Records, RequestId, Result, Transaction, TransactionState};
use blockdb_proto::v1;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status};

use crate::app::App;
use crate::grpc::messages::Groups;
use crate::requests::stream::Pieces;
use crate::requests::transactions::Using;

/// The response to a call, or the status of its failure.
pub type Answer<T> = Result<Response<T>, Status>;

/// A stream of response messages.
pub type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Records in the first message. It is small, so that a client that needs one record does not wait for a thousand.
const FIRST_PIECE_RECORDS: usize = 32;
/// Later messages end after this number of records or bytes.
const PIECE_RECORDS: usize = 1024;
pub const PIECE_BYTES: usize = 1 << 20;

/// The request metadata with which a client asks for documents in JSON.
pub const DOCUMENTS: &str = "blockdb-documents";

/// The encoding of documents in responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Deterministic CBOR.
    Cbor,
    /// JSON text.
    Json,
}

impl Form {
    /// The encoding that `request` asks for.
    pub fn of<T>(request: &Request<T>) -> Form {
        let asked = request.metadata().get(DOCUMENTS).and_then(|value| value.to_str().ok());
        if asked == Some("json") { Form::Json } else { Form::Cbor }
    }

    /// Encodes a record.
    pub fn record(self, record: Record) -> v1::Record {
        if self == Form::Cbor {
            return wire::record(record);
        }
        let json = record.document.to_json();
        let document = v1::Document { form: Some(v1::document::Form::Json(json)) };
        v1::Record { document: Some(document), ..wire::record(record) }
    }
}

/// A request, with the state for its caller.
pub struct Received<T> {
    /// The database with the rights of the caller.
    pub app: App,
    /// The encoding of documents that the caller asks for.
    pub form: Form,
    /// The message.
    pub request: T,
}

/// Registers a write, and returns the id under which its result is stored. The id contains the name of the caller.
pub fn request_of(app: &App, id: Option<v1::RequestId>) -> Result<Option<RequestId>> {
    let id = wire::read_request(id, KEEP_SECONDS)?;
    id.iter().try_for_each(|id| app.begin_write(client_of(id.lane), id.number))?;
    Ok(if app.caller.is_some() { id.map(|id| id.by(app.caller_name())) } else { id })
}

/// Runs `work` on a thread for blocking work and returns its result as a response.
pub async fn answer<T: Send + 'static>(
    app: &App,
    act: impl FnOnce(&App) -> Result<T> + Send + 'static,
) -> Answer<T> {
    app.call(act).await.map(Response::new).map_err(|error| status_of(&error))
}

/// Like [`answer`], for calls that end a transaction. They skip the queue, because the calls in it may wait for the
/// locks that this transaction holds.
pub async fn ended<T: Send + 'static>(
    app: &App,
    act: impl FnOnce(&App) -> Result<T> + Send + 'static,
) -> Answer<T> {
    app.release(act).await.map(Response::new).map_err(|error| status_of(&error))
}

/// Returns the messages of `produce` as a stream. An error of `produce` ends the stream with a status.
pub async fn stream<T: Send + 'static>(
    app: &App,
    produce: impl FnOnce(&App, &Pieces<T>) -> Result<()> + Send + 'static,
) -> Answer<Answers<T>> {
    let place = app.place_for_stream().map_err(|error| status_of(&error))?;
    Ok(Response::new(messages(app.stream_at(place, true, produce))))
}

/// Like [`stream`], but `produce` runs to its end if the client disconnects.
pub async fn stream_to_the_end<T: Send + 'static>(
    app: &App,
    produce: impl FnOnce(&App, &Pieces<T>) -> Result<()> + Send + 'static,
) -> Answer<Answers<T>> {
    let place = app.place_for_stream().map_err(|error| status_of(&error))?;
    Ok(Response::new(messages(app.stream_at(place, false, produce))))
}

/// Converts the errors of a stream to statuses.
fn messages<T: Send + 'static>(
    pieces: impl Stream<Item = Result<T>> + Send + 'static,
) -> Answers<T> {
    Box::pin(pieces.map(|piece| piece.map_err(|error| status_of(&error))))
}

/// Executes operations with `open`, and streams the messages that it returns. A short result is complete before the
/// response begins, and counts as a call and not as a stream. A long one waits if too many streams are open.
pub async fn parts<T, I>(
    app: &App,
    open: impl FnOnce(&App) -> Result<I> + Send + 'static,
) -> Answer<Answers<T>>
where
    T: Send + 'static,
    I: Iterator<Item = Result<T>> + Send + 'static,
{
    let begin = move |app: &App| {
        let mut rest = open(app)?;
        let first = rest.by_ref().take(2).collect::<Result<Vec<T>>>()?;
        Ok((first, rest))
    };
    let (first, rest) = app.call(begin).await.map_err(|error| status_of(&error))?;
    if first.len() < 2 {
        return Ok(Response::new(ready(first)));
    }
    let place = app.next_place_for_stream().await.map_err(|error| status_of(&error))?;
    let mut all = first.into_iter().map(Ok).chain(rest);
    let produce = move |_: &App, pieces: &Pieces<T>| all.try_for_each(|one| pieces.put(one?));
    Ok(Response::new(messages(app.stream_at(place, true, produce))))
}

/// Streams messages that are complete already.
pub fn ready<T: Send + 'static>(messages: Vec<T>) -> Answers<T> {
    Box::pin(tokio_stream::iter(messages).map(Ok::<T, Status>))
}

/// Runs an administrative operation and returns its result as a response.
pub async fn administer<T: Send + 'static>(
    app: &App,
    act: impl FnOnce(&App) -> Result<T> + Send + 'static,
) -> Answer<T> {
    app.administer(act).await.map(Response::new).map_err(|error| status_of(&error))
}

/// The records of a response, and the metadata that its messages carry.
pub struct Listed {
    records: Records,
    source: Source,
    /// Counts the values that a query has skipped. If there are any, a further message after the last record has them.
    pub tally: Tally,
    /// Whether the query has omitted its first records.
    pub has_skipped: bool,
}

/// What a response reads. It decides what happens to a slow reader.
enum Source {
    /// The server ends the stream of a slow reader, who can then request the rest of the snapshot.
    Snapshot(Snapshot),
    /// The server waits for a slow reader until the transaction ends. Its lease and its timeout limit this.
    Transaction(Arc<Transaction>),
}

impl Listed {
    /// Records that a client can read again from `snapshot`.
    pub fn of_snapshot((records, snapshot): (Records, Snapshot)) -> Self {
        Listed::new(records, Source::Snapshot(snapshot))
    }

    /// Records that a transaction reads.
    pub fn of_transaction(records: Records, using: &Using) -> Self {
        Listed::new(records, Source::Transaction(using.transaction()))
    }

    fn new(records: Records, source: Source) -> Self {
        Listed { records, source, tally: Tally::default(), has_skipped: false }
    }

    fn send(self, form: Form, pieces: &Pieces<v1::Records>) -> Result<()> {
        let Listed { records, source, tally, has_skipped } = self;
        let (mut snapshot, transaction) = match source {
            Source::Snapshot(snapshot) => (Some(snapshot), None),
            Source::Transaction(transaction) => (None, Some(transaction)),
        };
        let is_open =
            || transaction.as_ref().is_some_and(|it| it.state() == TransactionState::Active);
        let mut groups = Groups::new(records.map(|record| record.map(|it| form.record(it))));

        let mut records = groups.next_group(FIRST_PIECE_RECORDS, PIECE_BYTES)?;
        if !records.is_empty() {
            pieces.put(v1::Records { records, has_skipped, ..Default::default() })?;
            records = groups.next_group(PIECE_RECORDS, PIECE_BYTES)?;
        }
        while !records.is_empty() {
            // Naming the snapshot reads a leaf, which a short result does not need.
            let moment = snapshot.take().map(|snapshot| snapshot.moment()).transpose()?;
            let snapshot = moment.and_then(wire::place);
            pieces.wait_for_room(is_open);
            pieces.put(v1::Records { records, snapshot, ..Default::default() })?;
            records = groups.next_group(PIECE_RECORDS, PIECE_BYTES)?;
        }

        let last = v1::Records { left_out: wire::left_out(&tally), ..Default::default() };
        if last.left_out.is_empty() { Ok(()) } else { pieces.put(last) }
    }
}

/// Streams the records that `read` returns. If the request `has_moment`, the response begins only with its first
/// message. Until then, a node of a cluster can forward the request or confirm that it leads.
pub async fn records(
    app: &App,
    form: Form,
    has_moment: bool,
    read: impl FnOnce(&App) -> Result<Listed> + Send + 'static,
) -> Answer<Answers<v1::Records>> {
    let response = stream(app, move |app, pieces| read(app)?.send(form, pieces)).await?;
    if !has_moment {
        return Ok(response);
    }
    let mut rest = response.into_inner();
    let first = rest.next().await.transpose()?;
    Ok(Response::new(Box::pin(tokio_stream::iter(first.map(Ok)).chain(rest.fuse()))))
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use blockdb::{Code, Db, Error};
    use tokio::time::timeout;

    use super::*;

    /// The paused clock jumps ahead when the operations have ended and all tasks wait.
    #[tokio::test(start_paused = true)]
    async fn results_of_operations_are_not_refused_if_too_many_streams_are_open() {
        let folder = tempfile::tempdir().unwrap();
        let app = App::new(Db::open(folder.path()).unwrap(), 1, 1);
        let places: Vec<_> = std::iter::from_fn(|| app.place_for_stream().ok()).collect();
        let mut results = pin!(parts(&app, |_| Ok((0..3).map(Ok::<u8, Error>))));
        assert!(timeout(Duration::from_secs(1), &mut results).await.is_err(), "the results wait");
        assert_eq!(app.place_for_stream().unwrap_err().code(), Code::RateLimited);
        drop(places);
        // A running clock does not jump to the timeout of the stream.
        tokio::time::resume();
        let results = results.await;
        let results: Result<Vec<u8>, Status> = results.unwrap().into_inner().collect().await;
        assert_eq!(results.unwrap(), [0, 1, 2]);
    }
}
