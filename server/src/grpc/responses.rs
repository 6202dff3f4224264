//! Converts results to gRPC responses: records to messages, errors to statuses, and documents to the encoding that the
//! client asks for.

use std::pin::Pin;
use std::sync::Arc;

use blockdb::QueryWarnings;
use blockdb::api::pagination::Snapshot;
use blockdb::api::remote::request_slots::{RESPONSE_RETENTION_SECONDS, client_id_from_slot};
use blockdb::api::remote::status::status_from_error;
use blockdb::api::remote::wire;
use blockdb::unstable::supervision;
use blockdb::{Record, Records, RequestId, Result, Transaction, TransactionState};
use blockdb_proto::{Message, v1};
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status};

use crate::app::App;
use crate::grpc::message_limits::MessageBatcher;
use crate::requests::admission::PermitKind;
use crate::requests::stream::ChunkSender;
use crate::requests::transactions::TransactionInUse;

/// The response to a call, or the status of its failure.
pub type GrpcResult<T> = Result<Response<T>, Status>;

/// A stream of response messages.
pub type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Records in the first message. It is small, so that a client that needs one record does not wait for a thousand.
const FIRST_MESSAGE_RECORDS: usize = 32;
/// Later messages end after this number of records or bytes.
const MESSAGE_RECORDS_MAX: usize = 1024;
/// A stream holds about six messages for a slow client, and they must fit into its part of the memory budget.
pub const MESSAGE_BYTES_TARGET: usize = 128 << 10;
/// The memory of a decoded query for each byte of its message. A value can have a single byte.
const DECODED_BYTES_PER_BYTE: u64 = 32;

/// A longer request may have so many conditions or keys that it needs another thread.
pub const SHORT_REQUEST_BYTES_MAX: usize = 1 << 10;

/// The request metadata with which a client asks for documents in JSON.
pub const ENCODING_HEADER: &str = "blockdb-documents";

/// The encoding of documents in responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DocumentEncoding {
    /// Deterministic CBOR.
    Cbor,
    /// JSON text.
    Json,
}

impl DocumentEncoding {
    /// The encoding that `request` asks for.
    pub fn from_request<T>(request: &Request<T>) -> DocumentEncoding {
        let requested_encoding =
            request.metadata().get(ENCODING_HEADER).and_then(|value| value.to_str().ok());
        if requested_encoding == Some("json") {
            DocumentEncoding::Json
        } else {
            DocumentEncoding::Cbor
        }
    }

    /// Encodes a record that a call has read. This cannot be interrupted, so the supervisor learns its size first.
    pub fn encode_read_record(self, record: Record) -> Result<v1::Record> {
        supervision::charge_examined_bytes(record.document.len_bytes())?;
        if self == DocumentEncoding::Json {
            supervision::begin_json_conversion(record.document.len_bytes())?;
        }
        Ok(self.encode_record(record))
    }

    /// Encodes a record.
    pub fn encode_record(self, record: Record) -> v1::Record {
        if self == DocumentEncoding::Cbor {
            return wire::encode_record(record);
        }
        let json = record.document.to_json();
        let document = v1::Document { form: Some(v1::document::Form::Json(json)) };
        v1::Record { document: Some(document), ..wire::encode_record(record) }
    }
}

/// A request, with the state for its caller.
pub struct GrpcRequest<T> {
    /// The database with the rights of the caller.
    pub app: App,
    /// The encoding of documents that the caller asks for.
    pub encoding: DocumentEncoding,
    /// The message.
    pub request: T,
}

impl<T: Message> GrpcRequest<T> {
    /// Waits until there is memory to decode the filter or the arguments in the message.
    pub async fn with_memory_for_decoding(mut self) -> Result<Self, Status> {
        let bytes = DECODED_BYTES_PER_BYTE * self.request.encoded_len() as u64;
        self.app.reserve_for_parsing(bytes).await.map_err(|error| status_from_error(&error))?;
        Ok(self)
    }
}

/// Registers a write, and returns the id under which its result is stored. The id contains the name of the caller.
pub fn register_request_id(app: &App, id: Option<v1::RequestId>) -> Result<Option<RequestId>> {
    let id = wire::decode_request_id(id, RESPONSE_RETENTION_SECONDS)?;
    // The `lane` of an id is its request slot.
    id.iter().try_for_each(|id| app.register_write(client_id_from_slot(id.lane), id.number))?;
    Ok(id.map(|id| restrict_to_caller(app, id)))
}

/// Decodes the name of a commit.
pub fn decode_request_id(app: &App, id: Option<v1::RequestId>) -> Result<Option<RequestId>> {
    let id = wire::decode_request_id(id, RESPONSE_RETENTION_SECONDS)?;
    Ok(id.map(|id| restrict_to_caller(app, id)))
}

/// No other caller gets the stored response of a numbered request, and no other tenant that of a name.
fn restrict_to_caller(app: &App, id: RequestId) -> RequestId {
    app.restrict_to_tenant(if app.caller.is_some() { id.of_token(app.caller_name()) } else { id })
}

/// Runs `work` on a thread for blocking work and returns its result as a response.
pub async fn run_call<T: Send + 'static>(
    app: &App,
    work: impl FnOnce(&App) -> Result<T> + Send + 'static,
) -> GrpcResult<T> {
    respond(app.run_blocking(work).await)
}

/// Returns the result of a call as its response.
pub fn respond<T>(result: Result<T>) -> GrpcResult<T> {
    result.map(Response::new).map_err(|error| status_from_error(&error))
}

/// Like [`run_call`], for a read of `collection` that is often short. It is first tried on this thread, unless its
/// request has so many `bytes` that it can hardly be short.
pub async fn run_read<T: Send + 'static>(
    app: &App,
    collection: &str,
    bytes: usize,
    work: impl Fn(&App) -> Result<T> + Send + 'static,
) -> GrpcResult<T> {
    match bytes <= SHORT_REQUEST_BYTES_MAX {
        true => respond(app.point_read(collection, work).await),
        false => run_call(app, work).await,
    }
}

/// Like [`run_call`], for calls that end a transaction. They skip the queue, because the calls in it may wait for the
/// locks that this transaction holds.
pub async fn run_call_bypassing_queue<T: Send + 'static>(
    app: &App,
    work: impl FnOnce(&App) -> Result<T> + Send + 'static,
) -> GrpcResult<T> {
    respond(app.call_without_admission(work).await)
}

/// Returns the messages of `produce` as a stream. An error of `produce` ends the stream with a status.
pub async fn run_streaming<T: Send + 'static>(
    app: &App,
    produce: impl FnOnce(&App, &ChunkSender<T>) -> Result<()> + Send + 'static,
) -> GrpcResult<ResponseStream<T>> {
    let permit =
        app.admit_stream(PermitKind::Download).await.map_err(|error| status_from_error(&error))?;
    // With `true`, `produce` is cancelled if the client disconnects.
    Ok(Response::new(into_response_stream(app.stream_with_permit(permit, true, produce))))
}

/// Like [`run_streaming`], for an import. `produce` runs to its end if the client disconnects.
pub async fn run_streaming_uncancellable<T: Send + 'static>(
    app: &App,
    produce: impl FnOnce(&App, &ChunkSender<T>) -> Result<()> + Send + 'static,
) -> GrpcResult<ResponseStream<T>> {
    let permit =
        app.admit_stream(PermitKind::Import).await.map_err(|error| status_from_error(&error))?;
    Ok(Response::new(into_response_stream(app.stream_with_permit(permit, false, produce))))
}

/// Converts the errors of a stream to statuses.
fn into_response_stream<T: Send + 'static>(
    chunks: impl Stream<Item = Result<T>> + Send + 'static,
) -> ResponseStream<T> {
    Box::pin(chunks.map(|chunk| chunk.map_err(|error| status_from_error(&error))))
}

/// Executes operations with `execute`, and streams the messages that it returns. A short result is complete before the
/// response begins, and counts as a call and not as a stream. A long one waits if too many streams are open.
pub async fn run_with_streamed_results<T, I>(
    app: &App,
    execute: impl FnOnce(&App) -> Result<I> + Send + 'static,
) -> GrpcResult<ResponseStream<T>>
where
    T: Send + 'static,
    I: Iterator<Item = Result<T>> + Send + 'static,
{
    let begin = move |app: &App| {
        let mut remaining_messages = execute(app)?;
        let first_messages = remaining_messages.by_ref().take(2).collect::<Result<Vec<T>>>()?;
        Ok((first_messages, remaining_messages))
    };
    let (first_messages, remaining_messages) =
        app.run_blocking(begin).await.map_err(|error| status_from_error(&error))?;
    if first_messages.len() < 2 {
        return Ok(Response::new(stream_from_vec(first_messages)));
    }
    let permit = app.acquire_stream_permit().await.map_err(|error| status_from_error(&error))?;
    let mut messages = first_messages.into_iter().map(Ok).chain(remaining_messages);
    let produce = move |_: &App, sender: &ChunkSender<T>| {
        messages.try_for_each(|message| sender.blocking_send(message?))
    };
    Ok(Response::new(into_response_stream(app.stream_with_permit(permit, true, produce))))
}

/// Streams messages that are complete already.
pub fn stream_from_vec<T: Send + 'static>(messages: Vec<T>) -> ResponseStream<T> {
    Box::pin(tokio_stream::iter(messages).map(Ok::<T, Status>))
}

/// Runs an administrative operation and returns its result as a response.
pub async fn run_admin_call<T: Send + 'static>(
    app: &App,
    work: impl FnOnce(&App) -> Result<T> + Send + 'static,
) -> GrpcResult<T> {
    app.call_as_admin(work).await.map(Response::new).map_err(|error| status_from_error(&error))
}

/// The records of a response, and the metadata that its messages carry.
pub struct RecordListing {
    records: Records,
    source: ReadSource,
    /// Counts the values that a query has skipped. If there are any, a further message after the last record has them.
    pub warnings: QueryWarnings,
    /// Whether the query has omitted its first records.
    pub has_skipped_records: bool,
}

/// What a response reads. It decides what happens to a slow reader.
enum ReadSource {
    /// The server ends the stream of a slow reader, who can then request the rest of the snapshot.
    Snapshot(Snapshot),
    /// The server waits for a slow reader until the transaction ends. Its lease and its timeout limit this.
    Transaction(Arc<Transaction>),
}

impl RecordListing {
    /// Records that a client can read again from `snapshot`.
    pub fn from_snapshot((records, snapshot): (Records, Snapshot)) -> Self {
        RecordListing::new(records, ReadSource::Snapshot(snapshot))
    }

    /// Records that a transaction reads.
    pub fn from_transaction(records: Records, in_use: &TransactionInUse) -> Self {
        RecordListing::new(records, ReadSource::Transaction(in_use.transaction()))
    }

    fn new(records: Records, source: ReadSource) -> Self {
        RecordListing {
            records,
            source,
            warnings: QueryWarnings::default(),
            has_skipped_records: false,
        }
    }

    fn send(self, encoding: DocumentEncoding, sender: &ChunkSender<v1::Records>) -> Result<()> {
        let RecordListing { records, source, warnings, has_skipped_records: has_skipped } = self;
        let (mut snapshot, transaction) = match source {
            ReadSource::Snapshot(snapshot) => (Some(snapshot), None),
            ReadSource::Transaction(transaction) => (None, Some(transaction)),
        };
        let is_transaction_active =
            || transaction.as_ref().is_some_and(|it| it.state() == TransactionState::Active);
        let mut batcher =
            MessageBatcher::new(records.map(|record| record.map(|it| encoding.encode_record(it))));

        let mut records = batcher.next_batch(FIRST_MESSAGE_RECORDS, MESSAGE_BYTES_TARGET)?;
        if !records.is_empty() {
            sender.blocking_send(v1::Records { records, has_skipped, ..Default::default() })?;
            records = batcher.next_batch(MESSAGE_RECORDS_MAX, MESSAGE_BYTES_TARGET)?;
        }
        while !records.is_empty() {
            // Naming the snapshot reads a leaf, which a short result does not need.
            let position = snapshot.take().map(|snapshot| snapshot.log_position()).transpose()?;
            let snapshot = position.and_then(wire::encode_log_bound);
            sender.wait_for_capacity(is_transaction_active);
            sender.blocking_send(v1::Records { records, snapshot, ..Default::default() })?;
            records = batcher.next_batch(MESSAGE_RECORDS_MAX, MESSAGE_BYTES_TARGET)?;
        }

        let warnings_message =
            v1::Records { left_out: wire::encode_warnings(&warnings), ..Default::default() };
        if warnings_message.left_out.is_empty() {
            Ok(())
        } else {
            sender.blocking_send(warnings_message)
        }
    }
}

/// Streams the records that `read` returns. If the request `has_as_of`, the response begins only with its first
/// message. Until then, a node of a cluster can forward the request or confirm that it leads.
pub async fn stream_records(
    app: &App,
    encoding: DocumentEncoding,
    has_as_of: bool,
    read: impl FnOnce(&App) -> Result<RecordListing> + Send + 'static,
) -> GrpcResult<ResponseStream<v1::Records>> {
    let response = run_streaming(app, move |app, sender| read(app)?.send(encoding, sender)).await?;
    if !has_as_of {
        return Ok(response);
    }
    let mut messages = response.into_inner();
    let first = messages.next().await.transpose()?;
    Ok(Response::new(Box::pin(tokio_stream::iter(first.map(Ok)).chain(messages.fuse()))))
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
        let permits: Vec<_> = std::iter::from_fn(|| app.try_stream_permit().ok()).collect();
        let mut results =
            pin!(run_with_streamed_results(&app, |_| Ok((0..3).map(Ok::<u8, Error>))));
        assert!(timeout(Duration::from_secs(1), &mut results).await.is_err(), "the results wait");
        assert_eq!(app.try_stream_permit().unwrap_err().code(), Code::RateLimited);
        drop(permits);
        // A running clock does not jump to the timeout of the stream.
        tokio::time::resume();
        let results = results.await;
        let results: Result<Vec<u8>, Status> = results.unwrap().into_inner().collect().await;
        assert_eq!(results.unwrap(), [0, 1, 2]);
    }
}
