//! The live feeds of gRPC and of server-sent events. An idle feed is a sleeping task, which only the commits of its
//! collections wake. It reads only when its connection asks for a chunk, so it has no queue.
//!
//! ```text
//!   the connection asks ─▶ read (on a thread that may block) ─▶ one chunk ─▶ connection
//!                             ▲           │ nothing new
//!                             └── sleep ◀─┘ a heartbeat every 15 s
//! ```

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use blockdb::{Code, Error, Event, FeedQuery, LogBound, Result, Watch};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::app::App;
use crate::context::duration_from_ms;
use crate::requests::middleware::request_limits;
use crate::requests::stream::{slow_client_error, with_producer_error};
use crate::tasks::spawn;

/// Clients begin an outage without heartbeats, and proxies close connections that are silent for longer.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// A feed whose filter has moved its cursor says so after this time.
const PROGRESS_DELAY: Duration = Duration::from_secs(1);
/// A feed whose connection asks for nothing during this time frees its buffers.
const RELEASE_DELAY: Duration = Duration::from_secs(1);
/// Pause of a feed that has found no memory.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(250);
/// Interval of the reads of a feed that cannot know of commits, because they happen on other nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A chunk ends when it has this many events or bytes.
const CHUNK_EVENTS_MAX: usize = 256;
const CHUNK_BYTES_TARGET: usize = 128 << 10;

/// An event, and its receipt if the client has asked for it.
pub type SentEvent = (Event, Option<Vec<u8>>);

/// What a feed sends at once.
#[derive(Debug)]
pub enum FeedChunk {
    /// At least one event.
    Events(Vec<SentEvent>),
    /// No events. It has the cursor if that has passed records which the filter has left out.
    Heartbeat(Option<String>),
}

/// Turns a chunk into the messages of a protocol.
type Encoder<T> = Arc<dyn Fn(FeedChunk) -> Result<Vec<T>> + Send + Sync>;

/// What a client asks for.
#[derive(Clone, Debug)]
pub struct FeedRequest {
    /// The collections, the start and the filter.
    pub query: FeedQuery,
    /// Whether each record carries its receipt.
    pub with_receipts: bool,
    /// Whether the feed may stay on a node that is cut off from its cluster.
    pub accepts_stale: bool,
}

/// Adds the receipt to `event` if `with_receipts`. Returns `None` if its record was erased since, and has no receipt.
pub fn attach_receipt(app: &App, event: Event, with_receipts: bool) -> Result<Option<SentEvent>> {
    Ok(match event.record().filter(|_| with_receipts) {
        Some(record) => app.receipt_for_revision(record)?.map(|receipt| (event, Some(receipt))),
        None => Some((event, None)),
    })
}

/// Begins a feed. Returns the position after which it begins, and its messages. They end only with an error.
pub async fn follow<T: Send + 'static>(
    app: &App,
    request: FeedRequest,
    encode: impl Fn(FeedChunk) -> Result<Vec<T>> + Send + Sync + 'static,
) -> Result<(LogBound, BoxStream<'static, Result<T>>)> {
    let permit = app.acquire_feed_permit()?;
    let FeedRequest { query, with_receipts, accepts_stale } = request;
    let first_query = query.clone();
    let watch = app.run_blocking(move |app| app.db.watch_with(&first_query)).await?;
    let start = match query.after {
        LogBound::Open => LogBound::parse_optional(watch.cursor())?,
        after => after,
    };
    let reader = Reader {
        query: query.after(start),
        watch: Some(watch),
        with_receipts,
        has_progress: false,
    };
    let feed = LiveFeed {
        app: app.clone(),
        encode: Arc::new(encode),
        state: ReadState::Idle(Box::new(reader), NextRead::Now),
        accepts_stale,
        idle_timeout: duration_from_ms(request_limits::current().idle_ms),
    };
    let (demands, demand_receiver) = mpsc::channel(1);
    let task = spawn(async move {
        let _permit = permit;
        feed.run(demand_receiver).await
    });
    let messages = stream::unfold(demands, |demands| async move {
        let (reply, chunk) = oneshot::channel::<Vec<T>>();
        demands.send(reply).await.ok()?;
        Some((stream::iter(chunk.await.ok()?), demands))
    });
    Ok((start, with_producer_error(app, messages.flatten(), task)))
}

/// The position of a feed.
struct Reader {
    /// Its `after` is the position after all that was sent or left out.
    query: FeedQuery,
    /// `None` while it has freed its buffers. The next read begins it again.
    watch: Option<Watch>,
    with_receipts: bool,
    /// Whether the client does not know the position.
    has_progress: bool,
}

/// When a feed reads again.
enum NextRead {
    Now,
    AfterNews,
    At(Instant),
    /// The feed ends with this error.
    Never(Error),
}

impl Reader {
    /// Reads the events that are available now. This blocks.
    fn read(&mut self, app: &App) -> (Vec<SentEvent>, NextRead) {
        let mut events = Vec::new();
        let next_read = match self.fill(app, &mut events) {
            Ok(true) => NextRead::Now,
            Ok(false) => NextRead::AfterNews,
            // Its events stay in the log until the server has room for them.
            Err(error) if error.code() == Code::RateLimited => {
                self.watch = None;
                NextRead::At(Instant::now() + BUSY_RETRY_DELAY)
            }
            Err(error) => NextRead::Never(error),
        };
        (events, next_read)
    }

    /// Returns whether `events` are a full chunk.
    fn fill(&mut self, app: &App, events: &mut Vec<SentEvent>) -> Result<bool> {
        let watch = match &mut self.watch {
            Some(watch) => watch,
            released => released.insert(app.db.watch_with(&self.query)?),
        };
        let mut bytes = 0;
        while events.len() < CHUNK_EVENTS_MAX && bytes < CHUNK_BYTES_TARGET {
            let event = watch.next_within(Duration::ZERO)?;
            let is_drained = event.is_none();
            let sent =
                event.map(|it| attach_receipt(app, it, self.with_receipts)).transpose()?.flatten();
            let position = LogBound::parse_optional(watch.cursor())?;
            self.has_progress =
                sent.is_none() && (self.has_progress || position != self.query.after);
            self.query.after = position;
            if is_drained {
                return Ok(false);
            }
            bytes += sent.as_ref().map_or(0, |(event, _)| event.item.size_bytes());
            events.extend(sent);
        }
        Ok(true)
    }

    /// Waits until a read may find events.
    async fn await_news(&mut self) {
        let poll =
            |context: &mut Context<'_>| match self.watch.as_mut().map(|it| it.poll_news(context)) {
                Some(Some(news)) => news.map(|()| true),
                Some(None) => Poll::Ready(false),
                None => Poll::Ready(true),
            };
        if !poll_fn(poll).await {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The result of a read: the reader, its messages, and when it reads again.
type ReadResult<T> = Result<(Box<Reader>, Vec<T>, NextRead)>;

enum ReadState<T> {
    Idle(Box<Reader>, NextRead),
    /// A read continues while the feed sends heartbeats.
    Reading(BoxFuture<'static, ReadResult<T>>),
    Failed,
}

struct LiveFeed<T> {
    /// The state of the server, with the rights of the feed's client.
    app: App,
    encode: Encoder<T>,
    state: ReadState<T>,
    accepts_stale: bool,
    /// How long the client may read nothing.
    idle_timeout: Duration,
}

impl<T: Send + 'static> LiveFeed<T> {
    /// Answers the demands of the connection until it has gone, or until an error.
    async fn run(mut self, mut demands: mpsc::Receiver<oneshot::Sender<Vec<T>>>) -> Result<()> {
        loop {
            let mut demand = timeout(RELEASE_DELAY.min(self.idle_timeout), demands.recv()).await;
            if demand.is_err() {
                if let ReadState::Idle(reader, _) = &mut self.state {
                    reader.watch = None;
                }
                demand =
                    timeout(self.idle_timeout.saturating_sub(RELEASE_DELAY), demands.recv()).await;
            }
            let demand = demand.map_err(|_| slow_client_error(self.idle_timeout))?;
            let Some(mut reply) = demand else { return Ok(()) };
            let messages = tokio::select! {
                messages = self.next_messages() => messages?,
                () = reply.closed() => return Ok(()),
            };
            if reply.send(messages).is_err() {
                return Ok(());
            }
        }
    }

    /// Returns the next events, or else a heartbeat when it is due.
    async fn next_messages(&mut self) -> Result<Vec<T>> {
        let began = Instant::now();
        loop {
            let has_progress = matches!(&self.state, ReadState::Idle(it, _) if it.has_progress);
            let heartbeat_at =
                began + if has_progress { PROGRESS_DELAY } else { HEARTBEAT_INTERVAL };
            tokio::select! {
                biased;
                () = sleep_until(heartbeat_at) => break,
                messages = self.advance() => match messages? {
                    messages if messages.is_empty() => {}
                    messages => return Ok(messages),
                },
            }
        }
        self.app.check_feed_freshness(self.accepts_stale)?;
        let mut cursor = None;
        if let ReadState::Idle(reader, _) = &mut self.state {
            cursor =
                std::mem::take(&mut reader.has_progress).then(|| reader.query.after.to_string());
        }
        (self.encode)(FeedChunk::Heartbeat(cursor))
    }

    /// Begins the next read when it is due, and returns its messages. If the future is dropped, nothing is lost.
    async fn advance(&mut self) -> Result<Vec<T>> {
        if let ReadState::Idle(reader, next_read) = &mut self.state {
            match next_read {
                NextRead::AfterNews => reader.await_news().await,
                NextRead::At(time) => sleep_until(*time).await,
                NextRead::Now | NextRead::Never(_) => {}
            }
        }
        self.state = match std::mem::replace(&mut self.state, ReadState::Failed) {
            ReadState::Idle(_, NextRead::Never(error)) => return Err(error),
            ReadState::Idle(reader, _) => ReadState::Reading(self.begin_read(reader)),
            reading => reading,
        };
        let ReadState::Reading(read) = &mut self.state else {
            return Err(Error::new(Code::Internal, "a feed was read after its end"));
        };
        let (reader, messages, next_read) = read.await?;
        self.state = ReadState::Idle(reader, next_read);
        Ok(messages)
    }

    fn begin_read(&self, mut reader: Box<Reader>) -> BoxFuture<'static, ReadResult<T>> {
        let (app, encode) = (self.app.clone(), self.encode.clone());
        let read = move |app: &App| {
            let (events, next_read) = reader.read(app);
            let messages =
                if events.is_empty() { Vec::new() } else { encode(FeedChunk::Events(events))? };
            Ok((reader, messages, next_read))
        };
        async move { app.run_feed_read(read).await }.boxed()
    }
}

#[cfg(test)]
mod tests {
    use blockdb::{Db, EraseOptions, FeedItem, doc};

    use super::*;

    async fn follow_chunks(db: &Db, query: FeedQuery) -> BoxStream<'static, Result<FeedChunk>> {
        let request = FeedRequest { query, with_receipts: false, accepts_stale: false };
        follow(&App::new(db.clone(), 2, 2), request, |chunk| Ok(vec![chunk])).await.unwrap().1
    }

    async fn next_events(chunks: &mut BoxStream<'static, Result<FeedChunk>>) -> Vec<Event> {
        loop {
            if let FeedChunk::Events(events) = chunks.next().await.unwrap().unwrap() {
                return events.into_iter().map(|(event, _)| event).collect();
            }
        }
    }

    /// The paused clock jumps ahead whenever all tasks wait.
    #[tokio::test(start_paused = true)]
    async fn a_feed_reads_nothing_before_its_client_asks_and_ends_if_it_never_does() {
        let db = Db::open(":memory:").unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        let text = "x".repeat(CHUNK_BYTES_TARGET);
        for key in ["a", "b", "c", "d"] {
            events.insert((key, doc! { "text": &*text })).unwrap();
        }
        let mut chunks = follow_chunks(&db, FeedQuery::prefix("").after(LogBound::START)).await;
        assert_eq!(next_events(&mut chunks).await[0].record().unwrap().key, "a");

        sleep(RELEASE_DELAY * 2).await;
        let options = EraseOptions { reason: "request 17".to_owned(), ..Default::default() };
        events.erase(&["b"], &options).unwrap();
        assert_eq!(next_events(&mut chunks).await[0].record().unwrap().key, "c");

        sleep(Duration::from_secs(3600)).await;
        assert_eq!(chunks.next().await.unwrap().unwrap_err().code(), Code::RateLimited);
    }

    #[tokio::test(start_paused = true)]
    async fn a_filtered_feed_reports_its_position_and_a_drop_comes_before_its_error() {
        let db = Db::open(":memory:").unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        let query = FeedQuery::collection("events").filter(doc! { "n": 1 }).unwrap();
        let mut chunks = follow_chunks(&db, query).await;
        events.insert(doc! { "n": 2 }).unwrap();
        let cursor = loop {
            if let FeedChunk::Heartbeat(Some(cursor)) = chunks.next().await.unwrap().unwrap() {
                break LogBound::parse(&cursor).unwrap();
            }
        };
        assert_eq!(events.changes(cursor, None).unwrap().count(), 0);

        db.drop_collection("events", false).unwrap();
        assert!(matches!(next_events(&mut chunks).await[0].item, FeedItem::Removal(_)));
        assert_eq!(chunks.next().await.unwrap().unwrap_err().code(), Code::CollectionNotFound);
    }
}
