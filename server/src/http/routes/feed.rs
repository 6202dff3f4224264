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
use blockdb::api::remote::reads::{LOCAL, READS};
use blockdb::{Code, Error, Event, Result, Watch};
use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_stream::StreamExt;

use crate::app::App;
use crate::http::answer::{EVENTS, typed, with};
use crate::http::call::Call;
use crate::http::inputs::{ONLY_FOR_EVENTS, unsupported_header};
use crate::http::route::Answer;
use crate::requests::problem::error_event;
use crate::requests::stream::{Pieces, with_outcome};
use crate::tasks::spawn;

/// Interval of comments on an idle feed. Proxies close connections that are silent for longer.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// Pause between two reads, so that a thousand feeds do not read a thousand times for each commit.
const BETWEEN_LOOKS: Duration = Duration::from_millis(10);
/// Pause between two reads if too many calls wait for the database.
const WHEN_BUSY: Duration = Duration::from_secs(1);
/// Events are collected up to this size before they are sent.
const PIECE_BYTES: usize = 64 << 10;
/// Chunks that are buffered between a feed and its connection.
const PIECES_WAITING: usize = 2;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// The collections that a feed follows. The id of an event is a cursor, which is refused by other logs.
pub enum Scope {
    /// One collection.
    Collection(String),
    /// All collections with this prefix.
    Prefix(String),
}

impl Scope {
    /// A number that changes when there are new events. `None` if this node cannot know it.
    fn state(&self, app: &App) -> Option<u64> {
        let database = &app.engine;
        match self {
            Scope::Collection(name) => database.collection(name).ok().map(|view| view.end_seq),
            Scope::Prefix(_) => (!app.is_whole()).then(|| database.status().applied),
        }
    }
}

/// The id of the last event that the client has received.
fn last_event(call: &Call) -> Result<Option<String>> {
    Ok(call.header(LAST_EVENT_ID)?.filter(|id| !id.is_empty()).map(str::to_owned))
}

/// Refuses the options of events in a request for pages or lines.
pub fn refuse_options(call: &Call) -> Result<()> {
    if last_event(call)?.is_some() {
        return Err(unsupported_header("last-event-id", ONLY_FOR_EVENTS));
    }
    call.refuse(&["receipt"], "needs …/changes.sse, or the header Accept: text/event-stream")
}

/// Streams the events of the watch that `open` returns, without an end. `open` gets the start position: the last event
/// that the client has received, the position in `named`, or the present.
pub async fn follow(
    call: Call,
    scope: Scope,
    named: Option<String>,
    open: impl FnOnce(&App, &str) -> Result<Watch> + Send + 'static,
) -> Answer {
    // A receipt can seal a block, and HEAD must not write.
    let with_receipts = call.flag("receipt")? && !call.is_head;
    let accepts_old = call.header(HeaderName::from_static(READS))? == Some(LOCAL);
    let place = call.app.place_for_feed()?;
    let news = call.app.commits.listen()?;
    let begins = match (last_event(&call)?.or(named), &scope) {
        (Some(place), _) => place,
        (None, Scope::Prefix(prefix)) => call.app.present(prefix).await?.to_string(),
        (None, Scope::Collection(_)) => call.app.now().to_string(),
    };
    let (pieces, unread) = Pieces::channel(PIECES_WAITING);
    // An id without data is not an event. But a client that loses the connection before the first event sends this id
    // when it reconnects.
    pieces.send(Bytes::from(format!("id: {begins}\n\n"))).await?;
    let watch = call.run(move |app| open(app, &begins)).await?;
    let source = Source { watch, with_receipts };
    let feed = Feed {
        app: call.app.clone(),
        scope: Arc::new(scope),
        source: Arc::new(Mutex::new(source)),
        pieces,
        accepts_old,
    };
    let running = spawn(async move {
        let _held = place;
        feed.run(news).await
    });
    let stream = with_outcome(&call.app, unread, running)
        .map(|piece| Ok::<_, Infallible>(piece.unwrap_or_else(error_event)));
    let response = with(typed(EVENTS, Body::from_stream(stream)), CACHE_CONTROL, "no-store");
    // Otherwise nginx keeps events back until its buffer is full.
    Ok(with(response, HeaderName::from_static("x-accel-buffering"), "no"))
}

struct Feed {
    /// The state of the server, with the rights of the feed's client.
    app: App,
    /// The collections whose state is compared after each commit, to skip needless reads.
    scope: Arc<Scope>,
    /// Locked by the blocking thread of each read. The reads of one feed never overlap.
    source: Arc<Mutex<Source>>,
    /// The bounded buffer of encoded events for the connection.
    pieces: Pieces<Bytes>,
    /// Whether the feed may stay on a node that is cut off from its cluster.
    accepts_old: bool,
}

/// The result of one read.
struct Look {
    events: Vec<u8>,
    /// Whether more events may be available already.
    is_full: bool,
    error: Option<Error>,
}

impl Feed {
    /// Runs until an error, for example because the client disconnects. The caller must report it to the client.
    async fn run(&self, mut news: watch::Receiver<u64>) -> Result<()> {
        let app = &self.app;
        let mut looked_at = None;
        let mut beat_at = Instant::now();
        loop {
            news.borrow_and_update();
            let state = self.scope.state(app);
            if state.is_none() || looked_at != state {
                let look = match self.look().await {
                    Err(error) if error.code() == Code::RateLimited => {
                        sleep(WHEN_BUSY).await;
                        continue;
                    }
                    look => look?,
                };
                if !look.events.is_empty() {
                    self.pieces.send(look.events.into()).await?;
                    beat_at = Instant::now() + HEARTBEAT;
                }
                if let Some(error) = look.error {
                    return Err(error);
                }
                if look.is_full {
                    continue;
                }
                looked_at = state;
                sleep(BETWEEN_LOOKS).await;
            }
            match timeout_at(beat_at, news.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => {
                    return Err(Error::new(Code::Unavailable, "the server is stopping"));
                }
                Err(_) => {
                    app.check_feed(self.accepts_old)?;
                    self.pieces.send(Bytes::from_static(b":\n\n")).await?;
                    beat_at = Instant::now() + HEARTBEAT;
                }
            }
        }
    }

    async fn look(&self) -> Result<Look> {
        let source = self.source.clone();
        let look =
            move |app: &App| Ok(source.lock().unwrap_or_else(PoisonError::into_inner).look(app));
        self.app.call(look).await
    }
}

/// The reading side of a feed, guarded by `Feed::source`.
struct Source {
    /// Holds the position of the feed. It is only read with a timeout of zero.
    watch: Watch,
    /// Whether each event carries the receipt of its record.
    with_receipts: bool,
}

impl Source {
    fn look(&mut self, app: &App) -> Look {
        let mut events = Vec::new();
        while events.len() < PIECE_BYTES {
            let text = match self.watch.next_within(Duration::ZERO) {
                Ok(Some(event)) => self.text(app, &event),
                Ok(None) => return Look { events, is_full: false, error: None },
                Err(error) => Err(error),
            };
            match text {
                Ok(text) => events.extend_from_slice(text.as_bytes()),
                Err(error) => return Look { events, is_full: false, error: Some(error) },
            }
        }
        Look { events, is_full: true, error: None }
    }

    /// Encodes an event. The text is empty if its record was erased since, and has no receipt.
    fn text(&self, app: &App, event: &Event) -> Result<String> {
        let id = &event.cursor;
        let record = &event.record;
        let mut data = record.to_json();
        if self.with_receipts {
            let Some(receipt) = app.receipt(record)? else { return Ok(String::new()) };
            data.pop();
            let receipt = STANDARD.encode(receipt);
            data.push_str(&format!(",\"receipt\":\"{receipt}\"}}"));
        }
        Ok(format!("id: {id}\ndata: {data}\n\n"))
    }
}

#[cfg(test)]
mod tests {
    use blockdb::{Db, doc};

    use super::*;
    use crate::config::Limits;
    use crate::running::ms;

    /// The paused clock jumps ahead whenever all tasks wait.
    #[tokio::test(start_paused = true)]
    async fn a_reader_that_reads_nothing_gets_an_error_and_is_disconnected() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path()).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        let text = "x".repeat(PIECE_BYTES);
        for _ in 0..PIECES_WAITING + 2 {
            events.insert(doc! { "text": text.clone() }).unwrap();
        }
        let app = App::new(db.clone(), 2, 2);
        let watch = events.watch(Some(blockdb::Place::Seq(0))).unwrap();
        let (pieces, mut unread) = Pieces::channel(PIECES_WAITING);
        let feed = Feed {
            accepts_old: false,
            app: app.clone(),
            scope: Arc::new(Scope::Collection("events".to_owned())),
            source: Arc::new(Mutex::new(Source { watch, with_receipts: false })),
            pieces,
        };
        let begun = Instant::now();
        let error = feed.run(app.commits.listen().unwrap()).await.unwrap_err();
        assert_eq!(error.code(), Code::RateLimited);
        assert!(begun.elapsed() >= ms(Limits::default().idle_ms));
        drop(feed);
        let mut held = 0;
        while unread.recv().await.is_some() {
            held += 1;
        }
        assert_eq!(held, PIECES_WAITING, "nothing else is buffered");
        db.close().unwrap();
    }
}
