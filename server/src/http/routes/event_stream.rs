//! Streams changes as server-sent events while they are committed. An idle feed is a sleeping task. A commit wakes it,
//! and only then it uses a thread to read new events.
//!
//! ```text
//!   commits ─▶ wake ─▶ read (on a thread that may block) ─▶ a few chunks ─▶ connection
//!                          ▲            │ nothing new
//!                          └── sleep ◀──┘ a comment every 15 s keeps the connection
//! ```
//!
//! Only these few chunks are buffered for a client. If a feed fails, or drops a client that reads nothing, its last
//! event is an error event with the reason. The response then ends normally, because breaking off the connection could
//! lose this event. The client can continue after its last event, without gaps or duplicates.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderName;
use axum::http::header::CACHE_CONTROL;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::api::remote::reads::{LOCAL_READS_VALUE, READS_HEADER};
use blockdb::{Code, Error, Event, Result, Watch};
use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_stream::StreamExt;

use crate::app::App;
use crate::http::call::HttpCall;
use crate::http::response::{EVENT_STREAM, with_header, with_media_type};
use crate::http::route::HttpResult;
use crate::http::validation::{LAST_EVENT_ID_ADVICE, unsupported_header_error};
use crate::requests::problem::error_event;
use crate::requests::stream::{ChunkSender, with_producer_error};
use crate::tasks::spawn;

/// Interval of comments on an idle feed. Proxies close connections that are silent for longer.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// Pause between two reads, so that a thousand feeds do not read a thousand times for each commit.
const READ_PAUSE: Duration = Duration::from_millis(10);
/// Pause between two reads if too many calls wait for the database.
const BUSY_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Events are collected up to this size before they are sent.
const CHUNK_BYTES: usize = 64 << 10;
/// Chunks that are buffered between a feed and its connection.
const BUFFERED_CHUNKS: usize = 2;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// The collections that a feed follows. The id of an event is a cursor, which is refused by other logs.
pub enum FeedScope {
    /// One collection.
    Collection(String),
    /// All collections with this prefix.
    Prefix(String),
}

impl FeedScope {
    /// A number that changes when there are new events. `None` if this node cannot know it.
    fn change_counter(&self, app: &App) -> Option<u64> {
        let database = &app.unrestricted_engine;
        match self {
            FeedScope::Collection(name) => database.collection(name).ok().map(|view| view.end_seq),
            FeedScope::Prefix(_) => (!app.spans_groups()).then(|| database.status().applied_index),
        }
    }
}

/// The id of the last event that the client has received.
fn last_event_id(call: &HttpCall) -> Result<Option<String>> {
    Ok(call.header(LAST_EVENT_ID)?.filter(|id| !id.is_empty()).map(str::to_owned))
}

/// Refuses the options of events in a request for pages or lines.
pub fn refuse_sse_options(call: &HttpCall) -> Result<()> {
    if last_event_id(call)?.is_some() {
        return Err(unsupported_header_error("last-event-id", LAST_EVENT_ID_ADVICE));
    }
    call.refuse_params(&["receipt"], "needs …/changes.sse, or the header Accept: text/event-stream")
}

/// Streams the events of the watch that `open_watch` returns, without an end. `open_watch` gets the start position: the last event
/// that the client has received, the position in `start_param`, or the present.
pub async fn stream_events(
    call: HttpCall,
    scope: FeedScope,
    start_param: Option<String>,
    open_watch: impl FnOnce(&App, &str) -> Result<Watch> + Send + 'static,
) -> HttpResult {
    // A receipt can seal a block, and HEAD must not write.
    let with_receipts = call.bool_param("receipt")? && !call.is_head;
    let accepts_stale =
        call.header(HeaderName::from_static(READS_HEADER))? == Some(LOCAL_READS_VALUE);
    let permit = call.app.acquire_feed_permit()?;
    let commits = call.app.commit_notifier.subscribe()?;
    let start = match (last_event_id(&call)?.or(start_param), &scope) {
        (Some(position), _) => position,
        (None, FeedScope::Prefix(prefix)) => {
            call.app.last_commit_time_for_prefix(prefix).await?.to_string()
        }
        (None, FeedScope::Collection(_)) => call.app.last_commit_time().to_string(),
    };
    let (sender, receiver) = ChunkSender::channel(BUFFERED_CHUNKS);
    // An id without data is not an event. But a client that loses the connection before the first event sends this id
    // when it reconnects.
    sender.send(Bytes::from(format!("id: {start}\n\n"))).await?;
    let watch = call.run(move |app| open_watch(app, &start)).await?;
    let reader = EventReader { watch, with_receipts };
    let feed = SseFeed {
        app: call.app.clone(),
        scope: Arc::new(scope),
        reader: Arc::new(Mutex::new(reader)),
        sender,
        accepts_stale,
    };
    let task = spawn(async move {
        let _permit = permit;
        feed.sender.until_closed(feed.run(commits)).await
    });
    let stream = with_producer_error(&call.app, receiver, task)
        .map(|chunk| Ok::<_, Infallible>(chunk.unwrap_or_else(error_event)));
    let response = with_header(
        with_media_type(EVENT_STREAM, Body::from_stream(stream)),
        CACHE_CONTROL,
        "no-store",
    );
    // Otherwise nginx keeps events back until its buffer is full.
    Ok(with_header(response, HeaderName::from_static("x-accel-buffering"), "no"))
}

struct SseFeed {
    /// The state of the server, with the rights of the feed's client.
    app: App,
    /// The collections whose state is compared after each commit, to skip needless reads.
    scope: Arc<FeedScope>,
    /// Locked by the blocking thread of each read. The reads of one feed never overlap.
    reader: Arc<Mutex<EventReader>>,
    /// The bounded buffer of encoded events for the connection.
    sender: ChunkSender<Bytes>,
    /// Whether the feed may stay on a node that is cut off from its cluster.
    accepts_stale: bool,
}

/// The result of one read.
struct EventBatch {
    events: Vec<u8>,
    /// Whether more events may be available already.
    is_full: bool,
    error: Option<Error>,
}

impl SseFeed {
    /// Runs until an error, for example because the client disconnects. The caller must report it to the client.
    async fn run(&self, mut commits: watch::Receiver<u64>) -> Result<()> {
        let app = &self.app;
        let mut last_change_counter = None;
        let mut heartbeat_at = Instant::now();
        loop {
            commits.borrow_and_update();
            let counter = self.scope.change_counter(app);
            if counter.is_none() || last_change_counter != counter {
                let batch = match self.read_batch().await {
                    Err(error) if error.code() == Code::RateLimited => {
                        sleep(BUSY_RETRY_DELAY).await;
                        continue;
                    }
                    batch => batch?,
                };
                if !batch.events.is_empty() {
                    self.sender.send(batch.events.into()).await?;
                    heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
                }
                if let Some(error) = batch.error {
                    return Err(error);
                }
                if batch.is_full {
                    continue;
                }
                last_change_counter = counter;
                sleep(READ_PAUSE).await;
            }
            match timeout_at(heartbeat_at, commits.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => {
                    return Err(Error::new(Code::Unavailable, "the server is stopping"));
                }
                Err(_) => {
                    app.check_feed_freshness(self.accepts_stale)?;
                    self.sender.send(Bytes::from_static(b":\n\n")).await?;
                    heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
                }
            }
        }
    }

    async fn read_batch(&self) -> Result<EventBatch> {
        let reader = self.reader.clone();
        let read = move |app: &App| {
            Ok(reader.lock().unwrap_or_else(PoisonError::into_inner).read_batch(app))
        };
        self.app.run_blocking(read).await
    }
}

/// The reading side of a feed, guarded by `SseFeed::reader`.
struct EventReader {
    /// Holds the position of the feed. It is only read with a timeout of zero.
    watch: Watch,
    /// Whether each event carries the receipt of its record.
    with_receipts: bool,
}

impl EventReader {
    fn read_batch(&mut self, app: &App) -> EventBatch {
        let mut events = Vec::new();
        while events.len() < CHUNK_BYTES {
            let text = match self.watch.next_within(Duration::ZERO) {
                Ok(Some(event)) => self.encode(app, &event),
                Ok(None) => return EventBatch { events, is_full: false, error: None },
                Err(error) => Err(error),
            };
            match text {
                Ok(text) => events.extend_from_slice(text.as_bytes()),
                Err(error) => return EventBatch { events, is_full: false, error: Some(error) },
            }
        }
        EventBatch { events, is_full: true, error: None }
    }

    /// Encodes an event. The text is empty if its record was erased since, and has no receipt.
    fn encode(&self, app: &App, event: &Event) -> Result<String> {
        let id = &event.cursor;
        let record = &event.record;
        let mut record_json = record.to_json();
        if self.with_receipts {
            let Some(receipt) = app.receipt_for_revision(record)? else { return Ok(String::new()) };
            record_json.pop();
            let receipt = STANDARD.encode(receipt);
            record_json.push_str(&format!(",\"receipt\":\"{receipt}\"}}"));
        }
        Ok(format!("id: {id}\ndata: {record_json}\n\n"))
    }
}

#[cfg(test)]
mod tests {
    use blockdb::{Db, doc};

    use super::*;
    use crate::config::Limits;
    use crate::context::duration_from_ms;

    /// The paused clock jumps ahead whenever all tasks wait.
    #[tokio::test(start_paused = true)]
    async fn a_reader_that_reads_nothing_gets_an_error_and_is_disconnected() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path()).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        let text = "x".repeat(CHUNK_BYTES);
        for _ in 0..BUFFERED_CHUNKS + 2 {
            events.insert(doc! { "text": text.clone() }).unwrap();
        }
        let app = App::new(db.clone(), 2, 2);
        let watch = events.watch(Some(blockdb::LogPosition::Seq(0))).unwrap();
        let (sender, mut receiver) = ChunkSender::channel(BUFFERED_CHUNKS);
        let feed = SseFeed {
            accepts_stale: false,
            app: app.clone(),
            scope: Arc::new(FeedScope::Collection("events".to_owned())),
            reader: Arc::new(Mutex::new(EventReader { watch, with_receipts: false })),
            sender,
        };
        let started_at = Instant::now();
        let error = feed.run(app.commit_notifier.subscribe().unwrap()).await.unwrap_err();
        assert_eq!(error.code(), Code::RateLimited);
        assert!(started_at.elapsed() >= duration_from_ms(Limits::default().idle_ms));
        drop(feed);
        let mut buffered_chunk_count = 0;
        while receiver.recv().await.is_some() {
            buffered_chunk_count += 1;
        }
        assert_eq!(buffered_chunk_count, BUFFERED_CHUNKS, "nothing else is buffered");
        db.close().unwrap();
    }
}
