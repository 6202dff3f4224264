//! Streams changes while they are committed. An idle feed is a sleeping task. After a commit it reads the new events
//! on a thread for blocking work, as fast as the client takes them.

use std::time::Duration;

use blockdb::api::remote::status::status_from_error;
use blockdb::api::remote::wire;
use blockdb::{Code, Error, Event, LogBound, Result, Watch};
use blockdb_proto::v1;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_stream::StreamExt;
use tonic::{Response, Status};

use crate::app::App;
use crate::grpc::message_limits::MessageBatcher;
use crate::grpc::responses::{
    DocumentEncoding, MESSAGE_BYTES_TARGET, ResponseStream, run_streaming,
};
use crate::requests::stream::{ChunkSender, with_producer_error};
use crate::tasks::spawn;

/// Events in one message. Large documents end a message earlier, at [`MESSAGE_BYTES_TARGET`].
const EVENTS_PER_MESSAGE_MAX: usize = 256;
/// Messages that are buffered for the client.
const BUFFERED_MESSAGES: usize = 4;
/// How often an idle feed sends an empty message, to show that it is alive.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// Streams changes: those up to now, or without an end if `request` follows. A client that `accepts_stale` data may stay
/// on a node that is cut off from its cluster.
pub async fn stream_feed(
    app: &App,
    encoding: DocumentEncoding,
    accepts_stale: bool,
    mut request: v1::FeedRequest,
) -> Result<Response<ResponseStream<v1::Events>>, Status> {
    let encoder = EventEncoder { encoding, includes_receipts: request.receipts };
    let to_status = |error: Error| status_from_error(&error);
    let after = wire::decode_log_bound(request.after.take()).map_err(to_status)?;
    let mut start = match after {
        LogBound::Open => LogBound::parse_optional(request.cursor.as_deref()).map_err(to_status)?,
        after => after,
    };
    if !request.follow {
        return stream_past_changes(app, encoder, request, start).await;
    }
    let permit = app.acquire_feed_permit().map_err(|error| status_from_error(&error))?;
    let mut start_us = None;
    if start == LogBound::Open {
        let last_commit_time = match &request.scope {
            Some(v1::feed_request::Scope::Prefix(prefix)) => {
                app.last_commit_time_for_prefix(prefix).await.map_err(to_status)?
            }
            _ => app.last_commit_time(),
        };
        start = last_commit_time.into();
        start_us = Some(last_commit_time.micros());
    }
    let commits = app.commit_notifier.subscribe().map_err(to_status)?;
    let watch =
        app.run_blocking(move |app| open_watch(app, request, start)).await.map_err(to_status)?;
    let reader = EventReader::new(app, watch, encoder);
    let (sender, receiver) = ChunkSender::channel(BUFFERED_MESSAGES);
    let task = spawn(async move {
        let _permit = permit;
        sender
            .until_closed(stream_live_changes(reader, commits, &sender, start_us, accepts_stale))
            .await
    });
    let messages = with_producer_error(app, receiver, task);
    Ok(Response::new(Box::pin(messages.map(move |message| message.map_err(to_status)))))
}

/// Sends events until an error, for example because the client disconnects. The caller must report it to the client.
async fn stream_live_changes(
    mut reader: EventReader,
    mut commits: watch::Receiver<u64>,
    sender: &ChunkSender<v1::Events>,
    begins_us: Option<i64>,
    accepts_stale: bool,
) -> Result<()> {
    // The first message confirms that no later change will be missed. It has no events.
    sender.send(v1::Events { begins_us, ..Default::default() }).await?;
    let mut heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
    loop {
        commits.borrow_and_update();
        let (returned_reader, events) = reader.read().await?;
        reader = returned_reader;
        if !events.is_empty() {
            sender.send(v1::Events { events, begins_us: None }).await?;
            heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
            continue;
        }
        // Commits that this feed does not show send no message, so they cannot reveal that the client has gone.
        if sender.is_closed() {
            return Ok(());
        }
        match timeout_at(heartbeat_at, commits.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(Error::new(Code::Unavailable, "the server is stopping")),
            Err(_) => {
                reader.app.check_feed_freshness(accepts_stale)?;
                sender.send(v1::Events::default()).await?;
                heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
            }
        }
    }
}

fn open_watch(app: &App, request: v1::FeedRequest, after: LogBound) -> Result<Watch> {
    match wire::required_field(request.scope, "scope")? {
        v1::feed_request::Scope::Prefix(prefix) => app.db.watch(&prefix, Some(&after.to_string())),
        v1::feed_request::Scope::Collection(name) => {
            let collection = app.db.collection(&name);
            match request.filter {
                Some(filter) => {
                    collection.watch_matching(after, wire::decode_document(Some(filter))?)
                }
                None => collection.watch(after),
            }
        }
    }
}

/// The events of a feed that are available now. After the last one, further events can become available.
type AvailableEvents = Box<dyn Iterator<Item = Result<v1::Event>> + Send>;

/// Reads the events of a feed.
struct EventReader {
    app: App,
    events: MessageBatcher<v1::Event, AvailableEvents>,
}

impl EventReader {
    fn new(app: &App, mut watch: Watch, encoder: EventEncoder) -> Self {
        let encoder_app = app.clone();
        let events = std::iter::from_fn(move || watch.next_within(Duration::ZERO).transpose());
        let encode_event = move |event| encoder.encode(&encoder_app, event).transpose();
        let events: AvailableEvents = Box::new(events.filter_map(encode_event));
        EventReader { app: app.clone(), events: MessageBatcher::new(events) }
    }

    /// Reads the events that are available now. Also returns the reader itself, for the next call.
    async fn read(mut self) -> Result<(EventReader, Vec<v1::Event>)> {
        let app = self.app.clone();
        let read = move |_: &App| {
            let events = self.events.next_batch(EVENTS_PER_MESSAGE_MAX, MESSAGE_BYTES_TARGET)?;
            Ok((self, events))
        };
        app.run_feed_read(read).await
    }
}

/// How events are encoded.
#[derive(Clone, Copy)]
struct EventEncoder {
    encoding: DocumentEncoding,
    includes_receipts: bool,
}

impl EventEncoder {
    /// Encodes an event. `None` if its record was erased since, and has no receipt.
    fn encode(self, app: &App, event: Result<Event>) -> Result<Option<v1::Event>> {
        let event = event?;
        let mut receipt = None;
        if self.includes_receipts {
            let Some(bytes) = app.receipt_for_revision(&event.record)? else { return Ok(None) };
            receipt = Some(bytes.into());
        }
        let record = Some(self.encoding.encode_record(event.record));
        Ok(Some(v1::Event { record, cursor: event.cursor, receipt }))
    }
}

async fn stream_past_changes(
    app: &App,
    encoder: EventEncoder,
    request: v1::FeedRequest,
    after: LogBound,
) -> Result<Response<ResponseStream<v1::Events>>, Status> {
    run_streaming(app, move |app, sender| {
        let v1::feed_request::Scope::Prefix(prefix) = wire::required_field(request.scope, "scope")?
        else {
            let detail = "`collection` needs `follow`; use Changes for its past changes";
            return Err(Error::invalid(detail));
        };
        let cursor = (after != LogBound::Open).then(|| after.to_string());
        let changes = app.db.changes(&prefix, cursor.as_deref())?;
        let encode_event = |event| encoder.encode(app, event).transpose();
        let mut events = MessageBatcher::new(changes.filter_map(encode_event));
        loop {
            let events = events.next_batch(EVENTS_PER_MESSAGE_MAX, MESSAGE_BYTES_TARGET)?;
            if events.is_empty() {
                return Ok(());
            }
            sender.blocking_send(v1::Events { events, begins_us: None })?;
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use blockdb::proof::VerifierKeys;
    use blockdb::{CollectionOptions, Db, EraseOptions, doc};

    use super::*;

    /// The paused clock jumps ahead whenever all tasks wait.
    #[tokio::test(start_paused = true)]
    async fn a_client_that_reads_nothing_gets_an_error_after_the_buffered_events() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path()).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events
            .insert_many((0..(BUFFERED_MESSAGES + 1) * EVENTS_PER_MESSAGE_MAX).map(|_| doc! {}))
            .unwrap();
        let app = App::new(db, 2, 2);
        let scope = Some(v1::feed_request::Scope::Prefix(String::new()));
        let cursor = Some(blockdb::Timestamp::from_micros(0).to_string());
        let request = v1::FeedRequest { scope, cursor, follow: true, ..Default::default() };
        let messages =
            stream_feed(&app, DocumentEncoding::Cbor, false, request).await.unwrap().into_inner();
        tokio::time::sleep(Duration::from_secs(3600)).await;
        let messages: Vec<_> = messages.collect().await;
        assert_eq!(messages.len(), BUFFERED_MESSAGES + 1);
        let status = messages.last().unwrap().as_ref().unwrap_err();
        assert_eq!(status.code(), tonic::Code::ResourceExhausted);
    }

    #[tokio::test]
    async fn large_documents_come_in_several_messages() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path()).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert_many((0..10).map(|_| doc! { "text": "x".repeat(40_000) })).unwrap();
        let app = App::new(db, 2, 2);
        for follow in [false, true] {
            let scope = Some(v1::feed_request::Scope::Prefix(String::new()));
            let cursor = follow.then(|| blockdb::Timestamp::from_micros(0).to_string());
            let request = v1::FeedRequest { scope, cursor, follow, ..Default::default() };
            let mut messages = stream_feed(&app, DocumentEncoding::Cbor, false, request)
                .await
                .unwrap()
                .into_inner();
            let mut event_count = 0;
            let mut largest_batch = 0;
            while event_count < 10 {
                let count = messages.next().await.unwrap().unwrap().events.len();
                (event_count, largest_batch) = (event_count + count, largest_batch.max(count));
            }
            assert_eq!((event_count, largest_batch), (10, 4), "{follow}");
        }
    }

    #[tokio::test]
    async fn each_event_can_carry_its_receipt() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path()).unwrap();
        let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert(("e-1", doc! { "n": 1 })).unwrap();
        let app = App::new(db, 2, 2);
        for (follow, receipts) in [(false, false), (false, true), (true, true)] {
            let scope = Some(v1::feed_request::Scope::Prefix(String::new()));
            let cursor = follow.then(|| blockdb::Timestamp::from_micros(0).to_string());
            let request = v1::FeedRequest { scope, cursor, follow, receipts, ..Default::default() };
            let messages = stream_feed(&app, DocumentEncoding::Cbor, false, request)
                .await
                .unwrap()
                .into_inner();
            let mut messages =
                messages.filter(|message| !message.as_ref().unwrap().events.is_empty());
            let event = messages.next().await.unwrap().unwrap().events.remove(0);
            assert_eq!(event.receipt.is_some(), receipts);
            if let Some(receipt) = event.receipt {
                let verdict = blockdb::check(&receipt, &keys).unwrap();
                assert_eq!((&*verdict.record.key, verdict.body_matches), ("e-1", true));
            }
        }
    }

    #[tokio::test]
    async fn an_event_of_an_erased_personal_key_gets_no_receipt_of_another_record() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path()).unwrap();
        let options = CollectionOptions::new().personal_keys(true);
        let people = db.create_collection("people", options).unwrap();
        people.insert(("ada", doc! { "n": 1 })).unwrap();
        let event = db.changes("", None).unwrap().next().unwrap().unwrap();
        let app = App::new(db.clone(), 2, 2);
        let encoder = EventEncoder { encoding: DocumentEncoding::Cbor, includes_receipts: true };
        let is_sent = || encoder.encode(&app, Ok(event.clone())).unwrap().is_some();
        assert!(is_sent());
        let request = EraseOptions { reason: "request 17".to_owned(), ..Default::default() };
        people.erase(&["ada"], &request).unwrap();
        assert!(!is_sent());
        people.insert(("ada", doc! { "n": 2 })).unwrap();
        assert!(!is_sent());
    }
}
