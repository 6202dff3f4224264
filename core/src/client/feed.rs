//! Feeds of a server's events. After a connection error, and if the server has disconnected a slow reader, a feed
//! reconnects and continues after the last event that it returned. So no event is lost or repeated.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use blockdb_proto::v1;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Status, Streaming};

use crate::api::engine::Follow;
use crate::api::place::{Event, LogBound, Place};
use crate::api::watch::Stopper;
use crate::client::routes::Destination;
use crate::client::status::error_of;
use crate::client::transport::{Act, Repeat, Transport, broken, calling, is_passing};
use crate::client::waiting::{step, waker};
use crate::client::wire;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::suspension::{self, repeatable};

/// Pause before another attempt if a server ends a feed before its first message.
const OPEN_AGAIN: Duration = Duration::from_millis(100);

/// The logs that a feed follows, and its current position.
#[derive(Clone, Debug)]
pub enum Scope {
    /// One collection, after a position.
    Collection(String, LogBound),
    /// All collections whose names begin with a prefix, after a cursor.
    Prefix(String, Option<String>),
}

impl Scope {
    /// Sets the position of a feed that was requested from the next commit on.
    fn begin(&mut self, time: Timestamp) {
        match self {
            Scope::Collection(_, after) => *after = LogBound::Place(Place::Time(time)),
            Scope::Prefix(_, cursor) => *cursor = Some(time.to_string()),
        }
    }
}

/// The stream of a feed, and its next message. `None` if the feed was stopped or its client closed.
type Heard = (Streaming<v1::Events>, Option<Result<Option<v1::Events>, Status>>);

/// A feed of events.
pub struct Feed {
    /// The connections of the client that has begun the feed.
    transport: Arc<Transport>,
    /// Advances with each returned event, so that a new connection resumes after this event.
    scope: Scope,
    /// The filter that the server applies. Each new connection sends it again.
    filter: Option<v1::Document>,
    /// True if the feed continues with new commits, false if it ends at the present.
    follows: bool,
    /// The wait for the next message. `None` while the feed is not connected.
    hearing: Option<Act<Heard>>,
    /// The events of the last message that were not returned yet.
    ready: std::vec::IntoIter<v1::Event>,
    /// An error that the next call returns.
    failed: Option<Error>,
    /// Lets another thread end the feed.
    stopper: Stopper,
    /// Notified by the stopper. If the transport is closed, [`ClientTransport::subscribe_closed`] reports it instead.
    stopped: Arc<Notify>,
}

/// Waits for the next message of `stream`. It must also arrive while no caller waits.
fn hear(mut stream: Streaming<v1::Events>, stopped: Arc<Notify>, client: &Transport) -> Act<Heard> {
    let mut closing = client.closing();
    let need = client.driver.need();
    Box::pin(async move {
        let _need = need;
        let heard = {
            let closed = closing.wait_for(|closed| *closed);
            let mut message = pin!(stream.message());
            let mut stopped = pin!(stopped.notified());
            let mut closed = pin!(closed);
            poll_fn(|cx| {
                let ends =
                    stopped.as_mut().poll(cx).is_ready() || closed.as_mut().poll(cx).is_ready();
                if ends { Poll::Ready(None) } else { message.as_mut().poll(cx).map(Some) }
            })
            .await
        };
        (stream, heard)
    })
}

/// Connects, and waits for the first message. For a live feed, the server sends it immediately. After that, no event
/// is missed. If it ends the feed instead, because it is stopping, another server or the next one at this address
/// continues it. The first past event can take longer to find.
async fn open(
    transport: Arc<Transport>,
    request: v1::FeedRequest,
    deadline: Instant,
) -> Result<(Streaming<v1::Events>, Option<v1::Events>)> {
    let to = Destination::any(transport.is_spread());
    loop {
        let feed = transport.call(deadline, Repeat::Safe, &to, calling!(feed, request.clone()));
        let mut stream = feed.await?;
        if !request.follow {
            let first = stream.message().await.map_err(|status| error_of(&status))?;
            return Ok((stream, first));
        }
        let first =
            timeout_at(deadline, stream.message()).await.map_err(|_| transport.too_late())?;
        let error = match first {
            Ok(Some(events)) => return Ok((stream, Some(events))),
            Ok(None) => broken("the beginning of the feed"),
            Err(status) => error_of(&status),
        };
        let can_pass = is_passing(&error) && error.code() != Code::RateLimited;
        if !can_pass || Instant::now() + OPEN_AGAIN >= deadline {
            return Err(error);
        }
        sleep(OPEN_AGAIN).await;
    }
}

impl Feed {
    /// Begins a feed.
    pub fn begin(
        transport: Arc<Transport>,
        scope: Scope,
        filter: Option<v1::Document>,
        follows: bool,
    ) -> Result<Feed> {
        let ready = Vec::new().into_iter();
        let stopped = Arc::new(Notify::new());
        let wake = stopped.clone();
        let stopper = Stopper::new(move || wake.notify_one());
        let hearing = None;
        let failed = None;
        let mut feed =
            Feed { transport, scope, filter, follows, hearing, ready, failed, stopper, stopped };
        feed.connect()?;
        Ok(feed)
    }

    fn connect(&mut self) -> Result<()> {
        let mut request = v1::FeedRequest {
            follow: self.follows,
            filter: self.filter.clone(),
            ..Default::default()
        };
        match &self.scope {
            Scope::Collection(name, after) => {
                request.scope = Some(v1::feed_request::Scope::Collection(name.clone()));
                request.after = wire::place(*after);
            }
            Scope::Prefix(prefix, cursor) => {
                request.scope = Some(v1::feed_request::Scope::Prefix(prefix.clone()));
                request.cursor = cursor.clone();
            }
        }
        let deadline = self.transport.deadline();
        let (stream, first) =
            self.transport.complete(|transport| open(transport, request, deadline))?;
        self.take((stream, Some(Ok(first)))).map(drop)
    }

    /// Takes the events of a message, and begins to wait for the next one. Returns false if the feed has ended or was
    /// stopped. Fails with `closed` if the client was closed.
    fn take(&mut self, (stream, heard): Heard) -> Result<bool> {
        match heard {
            None => self.transport.check_open().map(|()| false),
            Some(Ok(Some(events))) => {
                if let Some(time_us) = events.begins_us {
                    self.scope.begin(Timestamp::from_micros(time_us));
                }
                self.ready = events.events.into_iter();
                self.hearing = Some(hear(stream, self.stopped.clone(), &self.transport));
                Ok(true)
            }
            Some(Ok(None)) if self.follows => {
                let detail = "the server ended the feed, because it is stopping";
                Err(Error::new(Code::Unavailable, detail))
            }
            Some(Ok(None)) => Ok(false),
            Some(Err(status)) => Err(error_of(&status)),
        }
    }

    /// Waits for the next message, at most for `remaining`, or without a limit. Returns `None` if none arrived.
    fn hear(&mut self, left: Option<Duration>) -> Result<Option<Heard>> {
        let Some(mut hearing) = self.hearing.take() else { return Ok(None) };
        let call = suspension::here().filter(|_| left != Some(Duration::ZERO));
        let heard = if call.is_some() || left == Some(Duration::ZERO) {
            let _context = self.transport.enter();
            step(&mut hearing, &call.as_ref().map_or(Waker::noop().clone(), waker))
        } else {
            let heard;
            (heard, hearing) = self.transport.wait(async move {
                let heard = match left {
                    Some(left) => timeout(left, &mut hearing).await.ok(),
                    None => Some((&mut hearing).await),
                };
                (heard, hearing)
            });
            heard
        };
        if heard.is_none() {
            // The next call continues this wait.
            self.hearing = Some(hearing);
            if let Some(call) = call {
                return Err(call.suspend(left));
            }
        }
        Ok(heard)
    }

    fn pop_event(&mut self) -> Option<Result<Event>> {
        let event = wire::read_event(self.ready.next()?);
        if let Ok(event) = &event {
            match &mut self.scope {
                Scope::Collection(_, after) => *after = LogBound::from(&event.record),
                Scope::Prefix(_, cursor) => *cursor = Some(event.cursor.clone()),
            }
        }
        Some(event)
    }
}

/// The deadline of a wait for new events, which a suspended call keeps between its runs. `None` if it has no limit.
struct WaitsUntil(Option<Instant>);

impl Follow for Feed {
    fn next(&mut self, timeout: Duration) -> Result<Option<Event>> {
        // A cancelled call runs once more. Nobody gets its result, so it must not take an event.
        let is_over = self.stopper.is_stopped() || repeatable(suspension::is_cancelled);
        if !is_over && let Some(event) = self.pop_event() {
            return event.map(Some);
        }
        repeatable(|| {
            let until = match suspension::take() {
                Some(WaitsUntil(until)) => until,
                None => self.transport.now().checked_add(timeout),
            };
            let next = self.next_until(until);
            if suspension::is_suspended() {
                suspension::keep(WaitsUntil(until));
            }
            next
        })
    }

    fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }
}

impl Feed {
    fn next_until(&mut self, until: Option<Instant>) -> Result<Option<Event>> {
        let earlier = self.failed.take();
        while !self.stopper.is_stopped() && !suspension::is_cancelled() {
            if let Some(event) = self.pop_event() {
                return event.map(Some);
            }
            self.transport.check_open()?;
            if let Some(error) = earlier {
                return Err(error);
            }
            let left = until.map(|until| until.saturating_duration_since(self.transport.now()));
            let is_over = left == Some(Duration::ZERO);
            if is_over && (self.hearing.is_none() || self.failed.is_some()) {
                return Ok(None);
            }
            if self.hearing.is_none() {
                self.connect()?;
                continue;
            }
            let Some(heard) = self.hear(left)? else { return Ok(None) };
            match self.take(heard) {
                Ok(true) => {}
                Ok(false) => return Ok(None),
                // The next round connects again.
                Err(error) if is_passing(&error) => {}
                // A caller that does not wait may ignore the error. So the next call returns it again.
                Err(error) if is_over => self.failed = Some(error),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

impl Iterator for Feed {
    type Item = Result<Event>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(event) = self.pop_event() {
                return Some(event);
            }
            let heard = self.hear(None).transpose()?;
            match heard.and_then(|heard| self.take(heard)) {
                Ok(true) => {}
                Ok(false) => return None,
                // The server has disconnected this slow reader. The new stream also includes the events committed
                // meanwhile.
                Err(error) if error.code() == Code::RateLimited => {
                    if let Err(error) = suspension::blocking(|| self.connect()) {
                        return Some(Err(error));
                    }
                }
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
