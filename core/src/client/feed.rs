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

use crate::api::engine::ChangeFeed;
use crate::api::position::{Event, LogBound, LogPosition};
use crate::api::watch::Stopper;
use crate::client::completion::{call_waker, poll_once};
use crate::client::routes::CallDestination;
use crate::client::status::error_from_grpc_status;
use crate::client::transport::{
    BoxedFuture, ClientTransport, RetryPolicy, grpc_call_fn, is_transient, truncated_response_error,
};
use crate::client::wire;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::suspension::{self, run_suspendable};

/// Pause before another attempt if a server ends a feed before its first message.
const REOPEN_DELAY: Duration = Duration::from_millis(100);

/// The logs that a feed follows, and its current position.
#[derive(Clone, Debug)]
pub enum FeedCursor {
    /// One collection, after a position.
    Collection(String, LogBound),
    /// All collections whose names begin with a prefix, after a cursor.
    Prefix(String, Option<String>),
}

impl FeedCursor {
    /// Sets the position of a feed that was requested from the next commit on.
    // `LogBound::Place` is a sequence number or a time, which is valid in any log.
    fn start_at(&mut self, time: Timestamp) {
        match self {
            FeedCursor::Collection(_, after) => *after = LogBound::Place(LogPosition::Time(time)),
            FeedCursor::Prefix(_, cursor) => *cursor = Some(time.to_string()),
        }
    }
}

/// The stream of a feed, and its next message. `None` if the feed was stopped or its client closed.
type ReceivedMessage = (Streaming<v1::Events>, Option<Result<Option<v1::Events>, Status>>);

/// A feed of events.
pub struct RemoteFeed {
    /// The connections of the client that has begun the feed.
    transport: Arc<ClientTransport>,
    /// Advances with each returned event, so that a new connection resumes after this event.
    cursor: FeedCursor,
    /// The filter that the server applies. Each new connection sends it again.
    filter: Option<v1::Document>,
    /// True if the feed continues with new commits, false if it ends at the present.
    is_live: bool,
    /// The wait for the next message. `None` while the feed is not connected.
    pending_receive: Option<BoxedFuture<ReceivedMessage>>,
    /// The events of the last message that were not returned yet.
    buffered_events: std::vec::IntoIter<v1::Event>,
    /// An error that the next call returns.
    deferred_error: Option<Error>,
    /// Lets another thread end the feed.
    stopper: Stopper,
    /// Notified by the stopper. If the transport is closed, [`ClientTransport::subscribe_closed`] reports it instead.
    stop_signal: Arc<Notify>,
}

/// Waits for the next message of `stream`. It must also arrive while no caller waits.
fn receive_next(
    mut stream: Streaming<v1::Events>,
    stop_signal: Arc<Notify>,
    transport: &ClientTransport,
) -> BoxedFuture<ReceivedMessage> {
    let mut closed_receiver = transport.subscribe_closed();
    let runtime_guard = transport.runtime_driver.keep_runtime_running();
    Box::pin(async move {
        let _runtime_guard = runtime_guard;
        let received = {
            let closed = closed_receiver.wait_for(|closed| *closed);
            let mut message = pin!(stream.message());
            let mut stop_signal = pin!(stop_signal.notified());
            let mut closed = pin!(closed);
            poll_fn(|cx| {
                let is_stopped =
                    stop_signal.as_mut().poll(cx).is_ready() || closed.as_mut().poll(cx).is_ready();
                if is_stopped { Poll::Ready(None) } else { message.as_mut().poll(cx).map(Some) }
            })
            .await
        };
        (stream, received)
    })
}

/// Connects, and waits for the first message. For a live feed, the server sends it immediately. After that, no event
/// is missed. If it ends the feed instead, because it is stopping, another server or the next one at this address
/// continues it. The first past event can take longer to find.
async fn open_feed_stream(
    transport: Arc<ClientTransport>,
    request: v1::FeedRequest,
    deadline: Instant,
) -> Result<(Streaming<v1::Events>, Option<v1::Events>)> {
    let destination = CallDestination::any_node(transport.is_balancing_reads());
    loop {
        let feed = transport.call(
            deadline,
            RetryPolicy::Idempotent,
            &destination,
            grpc_call_fn!(feed, request.clone()),
        );
        let mut stream = feed.await?;
        if !request.follow {
            let first_message =
                stream.message().await.map_err(|status| error_from_grpc_status(&status))?;
            return Ok((stream, first_message));
        }
        let first_message =
            timeout_at(deadline, stream.message()).await.map_err(|_| transport.timeout_error())?;
        let error = match first_message {
            Ok(Some(events)) => return Ok((stream, Some(events))),
            Ok(None) => truncated_response_error("the beginning of the feed"),
            Err(status) => error_from_grpc_status(&status),
        };
        let is_retryable = is_transient(&error) && error.code() != Code::RateLimited;
        if !is_retryable || Instant::now() + REOPEN_DELAY >= deadline {
            return Err(error);
        }
        sleep(REOPEN_DELAY).await;
    }
}

impl RemoteFeed {
    /// Begins a feed.
    pub fn begin(
        transport: Arc<ClientTransport>,
        cursor: FeedCursor,
        filter: Option<v1::Document>,
        is_live: bool,
    ) -> Result<RemoteFeed> {
        let buffered_events = Vec::new().into_iter();
        let stop_signal = Arc::new(Notify::new());
        let stopper_signal = stop_signal.clone();
        let stopper = Stopper::new(move || stopper_signal.notify_one());
        let pending_receive = None;
        let deferred_error = None;
        let mut feed = RemoteFeed {
            transport,
            cursor,
            filter,
            is_live,
            pending_receive,
            buffered_events,
            deferred_error,
            stopper,
            stop_signal,
        };
        feed.connect()?;
        Ok(feed)
    }

    fn connect(&mut self) -> Result<()> {
        let mut request = v1::FeedRequest {
            follow: self.is_live,
            filter: self.filter.clone(),
            ..Default::default()
        };
        match &self.cursor {
            FeedCursor::Collection(name, after) => {
                request.scope = Some(v1::feed_request::Scope::Collection(name.clone()));
                request.after = wire::encode_log_bound(*after);
            }
            FeedCursor::Prefix(prefix, cursor) => {
                request.scope = Some(v1::feed_request::Scope::Prefix(prefix.clone()));
                request.cursor = cursor.clone();
            }
        }
        let deadline = self.transport.deadline();
        let (stream, first_message) = self
            .transport
            .run_operation(|transport| open_feed_stream(transport, request, deadline))?;
        self.handle_message((stream, Some(Ok(first_message)))).map(drop)
    }

    /// Takes the events of a message, and begins to wait for the next one. Returns false if the feed has ended or was
    /// stopped. Fails with `closed` if the client was closed.
    fn handle_message(&mut self, (stream, received): ReceivedMessage) -> Result<bool> {
        match received {
            None => self.transport.check_open().map(|()| false),
            Some(Ok(Some(events))) => {
                // The time after which a feed begins that was requested from the next commit on.
                if let Some(time_us) = events.begins_us {
                    self.cursor.start_at(Timestamp::from_micros(time_us));
                }
                self.buffered_events = events.events.into_iter();
                self.pending_receive =
                    Some(receive_next(stream, self.stop_signal.clone(), &self.transport));
                Ok(true)
            }
            Some(Ok(None)) if self.is_live => {
                let detail = "the server ended the feed, because it is stopping";
                Err(Error::new(Code::Unavailable, detail))
            }
            Some(Ok(None)) => Ok(false),
            Some(Err(status)) => Err(error_from_grpc_status(&status)),
        }
    }

    /// Waits for the next message, at most for `remaining`, or without a limit. Returns `None` if none arrived.
    fn await_message(&mut self, remaining: Option<Duration>) -> Result<Option<ReceivedMessage>> {
        let Some(mut pending_receive) = self.pending_receive.take() else { return Ok(None) };
        let call = suspension::current_call().filter(|_| remaining != Some(Duration::ZERO));
        let received = if call.is_some() || remaining == Some(Duration::ZERO) {
            let _context = self.transport.enter_runtime();
            poll_once(
                &mut pending_receive,
                &call.as_ref().map_or(Waker::noop().clone(), call_waker),
            )
        } else {
            let received;
            (received, pending_receive) = self.transport.block_on(async move {
                let received = match remaining {
                    Some(remaining) => timeout(remaining, &mut pending_receive).await.ok(),
                    None => Some((&mut pending_receive).await),
                };
                (received, pending_receive)
            });
            received
        };
        if received.is_none() {
            // The next call continues this wait.
            self.pending_receive = Some(pending_receive);
            if let Some(call) = call {
                return Err(call.suspend(remaining));
            }
        }
        Ok(received)
    }

    fn pop_event(&mut self) -> Option<Result<Event>> {
        let event = wire::decode_event(self.buffered_events.next()?);
        if let Ok(event) = &event {
            match &mut self.cursor {
                FeedCursor::Collection(_, after) => *after = LogBound::from(&event.record),
                FeedCursor::Prefix(_, cursor) => *cursor = Some(event.cursor.clone()),
            }
        }
        Some(event)
    }
}

/// The deadline of a wait for new events, which a suspended call keeps between its runs. `None` if it has no limit.
struct RemoteFeedDeadline(Option<Instant>);

impl ChangeFeed for RemoteFeed {
    fn next(&mut self, timeout: Duration) -> Result<Option<Event>> {
        // A cancelled call runs once more. Nobody gets its result, so it must not take an event.
        let is_stopped = self.stopper.is_stopped() || run_suspendable(suspension::is_cancelled);
        if !is_stopped && let Some(event) = self.pop_event() {
            return event.map(Some);
        }
        run_suspendable(|| {
            let deadline = match suspension::take_kept_value() {
                Some(RemoteFeedDeadline(deadline)) => deadline,
                None => self.transport.now().checked_add(timeout),
            };
            let next = self.next_until(deadline);
            if suspension::is_suspended() {
                suspension::keep_until_resumed(RemoteFeedDeadline(deadline));
            }
            next
        })
    }

    fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }
}

impl RemoteFeed {
    fn next_until(&mut self, deadline: Option<Instant>) -> Result<Option<Event>> {
        let deferred_error = self.deferred_error.take();
        while !self.stopper.is_stopped() && !suspension::is_cancelled() {
            if let Some(event) = self.pop_event() {
                return event.map(Some);
            }
            self.transport.check_open()?;
            if let Some(error) = deferred_error {
                return Err(error);
            }
            let remaining =
                deadline.map(|deadline| deadline.saturating_duration_since(self.transport.now()));
            let has_deadline_passed = remaining == Some(Duration::ZERO);
            if has_deadline_passed
                && (self.pending_receive.is_none() || self.deferred_error.is_some())
            {
                return Ok(None);
            }
            if self.pending_receive.is_none() {
                self.connect()?;
                continue;
            }
            let Some(received) = self.await_message(remaining)? else { return Ok(None) };
            match self.handle_message(received) {
                Ok(true) => {}
                Ok(false) => return Ok(None),
                // The next round connects again.
                Err(error) if is_transient(&error) => {}
                // A caller that does not wait may ignore the error. So the next call returns it again.
                Err(error) if has_deadline_passed => self.deferred_error = Some(error),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

impl Iterator for RemoteFeed {
    type Item = Result<Event>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(event) = self.pop_event() {
                return Some(event);
            }
            let received = self.await_message(None).transpose()?;
            match received.and_then(|received| self.handle_message(received)) {
                Ok(true) => {}
                Ok(false) => return None,
                // The server has disconnected this slow reader. The new stream also includes the events committed
                // meanwhile.
                Err(error) if error.code() == Code::RateLimited => {
                    if let Err(error) = suspension::run_blocking(|| self.connect()) {
                        return Some(Err(error));
                    }
                }
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
