//! Feeds of a server's events. After a connection error, and if the server has disconnected a slow reader, a feed
//! reconnects and continues after the last event that it returned. So no event is lost or repeated.
//!
//! An *outage* lasts from the loss of a live feed's stream until the next one is open. A task of the runtime connects for as
//! long as this takes. The timeout of the client limits only the beginning of a feed, because it is chosen for single calls.

mod connecting;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Once};
use std::task::{Poll, Waker};
use std::time::Duration;

use blockdb_proto::v1;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

use crate::api::engine::{ChangeFeed, FeedProgress};
use crate::api::feed::{Event, FeedQuery, FeedScope};
use crate::api::position::LogBound;
use crate::api::watch::Stopper;
use crate::client::completion::{call_waker, poll_once};
use crate::client::transport::{BoxedFuture, ClientTransport, RetryPolicy, is_transient};
use crate::client::wire;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::locks::Mutex;
use crate::host::suspension::{self, run_suspendable};
use crate::host::warnings::warn;
use crate::query::Warning;

use connecting::{StreamAndMessage, next_message, open_stream, reopen_stream};

/// An outage gives a warning after this time, or after the timeout of the client if that is shorter. A restart of a server
/// or an election usually ends earlier.
const WARNING_DELAY_MAX: Duration = Duration::from_secs(5);
/// The code of this warning.
const OUTAGE_WARNING_CODE: &str = "feed_interrupted";

/// Prints once that the feeds of this process lack removals.
pub fn warn_of_missing_removals() {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        warn("the server has version 0.3, so its feeds report no erasures, and can split commits; upgrade it")
    });
}

/// The result of a wait for the next message. `None` if the feed was stopped or its client closed.
type ReceivedMessage = Option<Result<StreamAndMessage>>;

/// The next event, or else a warning. Both are `None` if the time is over, or if the feed was stopped.
type EventOrWarning = (Option<Event>, Option<Warning>);

/// The time in which a live feed has no stream.
struct Outage {
    began_at: Instant,
    /// The cause, or the error of the last attempt to connect.
    last_error: Arc<Mutex<Error>>,
    /// When the warning is due. `None` after it was returned.
    warn_at: Option<Instant>,
}

/// A feed of events.
pub struct RemoteFeed {
    /// The connections of the client that has begun the feed.
    transport: Arc<ClientTransport>,
    /// What each new connection asks for, except for its start.
    request: v1::FeedRequest,
    /// Advances with each returned event, so that a new connection resumes after this event. It is open if a server has not
    /// reported where the feed begins.
    after: LogBound,
    /// Whether `after` has passed records that the filter has left out.
    has_progress: bool,
    /// Whether the server of the last message sends removals and the ends of commits.
    has_removals: bool,
    /// The wait for the next message, or for a new stream during an outage. `None` after the end and after an error.
    pending_receive: Option<BoxedFuture<ReceivedMessage>>,
    outage: Option<Outage>,
    /// The events of the last message that were not returned yet.
    buffered_events: std::vec::IntoIter<v1::Event>,
    buffered_removal: Option<v1::Removal>,
    /// An error that the next call returns.
    deferred_error: Option<Error>,
    /// Lets another thread end the feed.
    stopper: Stopper,
    /// Notified by the stopper. If the transport is closed, [`ClientTransport::subscribe_closed`] reports it instead.
    stop_signal: Arc<Notify>,
}

impl RemoteFeed {
    /// Begins a feed. If it `is_live`, it continues with new commits. Otherwise it ends at the present.
    pub fn begin(
        transport: Arc<ClientTransport>,
        query: &FeedQuery,
        is_live: bool,
    ) -> Result<RemoteFeed> {
        let scope = match query.scope.clone() {
            FeedScope::Collection(name) => v1::feed_request::Scope::Collection(name),
            FeedScope::Prefix(prefix) => v1::feed_request::Scope::Prefix(prefix),
        };
        let request = v1::FeedRequest {
            scope: Some(scope),
            follow: is_live,
            filter: query.filter.as_ref().map(wire::encode_object).transpose()?,
            until: wire::encode_log_bound(query.until),
            ..Default::default()
        };
        let stop_signal = Arc::new(Notify::new());
        let stopper_signal = stop_signal.clone();
        let mut feed = RemoteFeed {
            transport,
            request,
            after: query.after,
            has_progress: false,
            has_removals: false,
            pending_receive: None,
            outage: None,
            buffered_events: Vec::new().into_iter(),
            buffered_removal: None,
            deferred_error: None,
            stopper: Stopper::new(move || stopper_signal.notify_one()),
            stop_signal,
        };
        feed.connect()?;
        Ok(feed)
    }

    /// The request for the events after the current position.
    fn request(&self) -> v1::FeedRequest {
        v1::FeedRequest { after: wire::encode_log_bound(self.after), ..self.request.clone() }
    }

    fn cursor(&self) -> Option<String> {
        (self.after != LogBound::Open).then(|| self.after.to_string())
    }

    /// Refuses a server of 0.3 if it would ignore a part of the request.
    fn check_old_server(&self) -> Result<()> {
        let v1::FeedRequest { scope, filter, until, .. } = &self.request;
        let is_prefix = matches!(scope, Some(v1::feed_request::Scope::Prefix(_)));
        if until.is_some() || is_prefix && filter.is_some() {
            let detail = "the server has version 0.3, whose feeds of several collections take no filter and no end; upgrade it";
            return Err(Error::new(Code::Unsupported, detail));
        }
        warn_of_missing_removals();
        Ok(())
    }

    /// Connects within the timeout of a call.
    fn connect(&mut self) -> Result<()> {
        let request = self.request();
        let deadline = self.transport.deadline();
        let opened = self.transport.run_operation(|transport| async move {
            open_stream(&transport, &request, deadline, RetryPolicy::Idempotent).await
        })?;
        self.handle_message(Some(Ok(opened))).map(drop)
    }

    /// Begins an outage. The feed connects in the background, so that this also advances while no caller waits.
    fn begin_outage(&mut self, cause: Error) {
        let last_error = Arc::new(Mutex::new(cause));
        let began_at = self.transport.now();
        let warn_at = Some(began_at + self.transport.timeout().min(WARNING_DELAY_MAX));
        self.outage = Some(Outage { began_at, last_error: last_error.clone(), warn_at });

        let transport = self.transport.clone();
        let request = self.request();
        let reopen = self
            .until_stopped(async move { reopen_stream(&transport, &request, last_error).await });
        let (sender, receiver) = oneshot::channel();
        let task = self.transport.runtime_driver.spawn_call(Box::pin(async move {
            // Without a receiver, the feed was dropped.
            let _ = sender.send(reopen.await);
        }));
        self.pending_receive = Some(Box::pin(async move {
            // Dropping the feed cancels the task.
            let _task = task;
            receiver.await.unwrap_or_else(|_| {
                let detail = "a bug in BlockDB ended the feed; see the panic message on stderr";
                Some(Err(Error::new(Code::Internal, detail)))
            })
        }));
    }

    /// Runs `receive` until the feed is stopped or its client closed. The runtime also runs while no caller waits.
    fn until_stopped(
        &self,
        receive: impl Future<Output = Result<StreamAndMessage>> + Send + 'static,
    ) -> BoxedFuture<ReceivedMessage> {
        let stop_signal = self.stop_signal.clone();
        let mut closed_receiver = self.transport.subscribe_closed();
        let runtime_guard = self.transport.runtime_driver.keep_runtime_running();
        Box::pin(async move {
            let _runtime_guard = runtime_guard;
            let mut receive = pin!(receive);
            let mut stopped = pin!(stop_signal.notified());
            let mut closed = pin!(closed_receiver.wait_for(|closed| *closed));
            poll_fn(|cx| {
                let is_stopped =
                    stopped.as_mut().poll(cx).is_ready() || closed.as_mut().poll(cx).is_ready();
                if is_stopped { Poll::Ready(None) } else { receive.as_mut().poll(cx).map(Some) }
            })
            .await
        })
    }

    /// Takes the events of a message, and begins to wait for the next one. Returns false if the feed has ended or was
    /// stopped. Fails with `closed` if the client was closed.
    fn handle_message(&mut self, received: ReceivedMessage) -> Result<bool> {
        self.outage = None;
        match received.transpose()? {
            None => self.transport.check_open().map(|()| false),
            Some((stream, Some(message))) => {
                self.has_removals = message.has_removals;
                if !message.has_removals {
                    self.check_old_server()?;
                }
                // The time after which a feed begins that was requested from the next commit on.
                if let Some(time_us) = message.begins_us {
                    self.after = Timestamp::from_micros(time_us).into();
                }
                if let Some(cursor) = &message.cursor {
                    (self.after, self.has_progress) = (LogBound::parse(cursor)?, true);
                }
                self.buffered_events = message.events.into_iter();
                self.buffered_removal = message.removal;
                let next = next_message(stream, self.request.follow);
                self.pending_receive = Some(self.until_stopped(next));
                Ok(true)
            }
            Some((_, None)) if self.request.follow => {
                let detail = "the server ended the feed, because it is stopping";
                Err(Error::new(Code::Unavailable, detail))
            }
            Some((_, None)) => Ok(false),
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
        let event = match self.buffered_events.next() {
            Some(event) => wire::decode_event(event),
            None => wire::decode_removal(self.buffered_removal.take()?),
        };
        Some(event.and_then(|event| {
            (self.after, self.has_progress) = (LogBound::parse(&event.cursor)?, false);
            Ok(event)
        }))
    }
}

/// The deadline of a wait for new events, which a suspended call keeps between its runs. `None` if it has no limit.
struct RemoteFeedDeadline(Option<Instant>);

impl ChangeFeed for RemoteFeed {
    fn next(&mut self, timeout: Duration) -> Result<Option<Event>> {
        let next = self.next_with(timeout, |feed, deadline| {
            loop {
                let (event, warning) = feed.next_until(deadline)?;
                let Some(warning) = warning else { return Ok((event, None)) };
                warn(&warning.message);
            }
        });
        Ok(next?.0)
    }

    fn next_or_warning(&mut self, timeout: Duration) -> Result<EventOrWarning> {
        self.next_with(timeout, RemoteFeed::next_until)
    }

    fn marks_commits(&self) -> bool {
        self.has_removals
    }

    fn take_progress(&mut self) -> Option<FeedProgress> {
        let cursor = std::mem::take(&mut self.has_progress).then(|| self.after.to_string())?;
        Some(FeedProgress { cursor, collection: None })
    }

    fn start_cursor(&self) -> Option<String> {
        self.cursor()
    }

    fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }
}

impl RemoteFeed {
    /// Returns a buffered event. Otherwise calls `wait` with a deadline that stays the same if the call runs again.
    fn next_with(
        &mut self,
        timeout: Duration,
        wait: fn(&mut RemoteFeed, Option<Instant>) -> Result<EventOrWarning>,
    ) -> Result<EventOrWarning> {
        // A cancelled call runs once more. Nobody gets its result, so it must not take an event.
        let is_stopped = self.stopper.is_stopped() || run_suspendable(suspension::is_cancelled);
        if !is_stopped && let Some(event) = self.pop_event() {
            return Ok((Some(event?), None));
        }
        run_suspendable(|| {
            let deadline = match suspension::take_kept_value() {
                Some(RemoteFeedDeadline(deadline)) => deadline,
                None => self.transport.now().checked_add(timeout),
            };
            let next = wait(self, deadline);
            if suspension::is_suspended() {
                suspension::keep_until_resumed(RemoteFeedDeadline(deadline));
            }
            next
        })
    }

    fn next_until(&mut self, deadline: Option<Instant>) -> Result<EventOrWarning> {
        let deferred_error = self.deferred_error.take();
        while !self.stopper.is_stopped() && !suspension::is_cancelled() {
            if let Some(event) = self.pop_event() {
                return Ok((Some(event?), None));
            }
            self.transport.check_open()?;
            if let Some(error) = deferred_error {
                return Err(error);
            }
            if self.pending_receive.is_none() {
                // The caller reads again after an error, whose cause may have been corrected.
                self.begin_outage(Error::new(Code::Unavailable, "the server has not responded"));
            }

            // Wait for a message, until the deadline or until a warning is due.
            let now = self.transport.now();
            let has_deadline_passed = deadline.is_some_and(|deadline| deadline <= now);
            let warn_at = self.outage.as_ref().and_then(|outage| outage.warn_at);
            let wake_at = deadline.into_iter().chain(warn_at).min();
            let remaining = wake_at.map(|wake_at| wake_at.saturating_duration_since(now));
            let Some(received) = self.await_message(remaining)? else {
                if warn_at.is_some_and(|warn_at| warn_at <= now) {
                    return Ok((None, self.take_warning(now)));
                }
                if has_deadline_passed {
                    return self.check_outage_within_timeout(now).map(|()| (None, None));
                }
                continue;
            };

            let was_connected = self.outage.is_none();
            match self.handle_message(received) {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) if is_transient(&error) => self.begin_outage(error),
                // A new call reads the file again, and ends the feed if the file has no better token.
                Err(error)
                    if error.code() == Code::Unauthenticated
                        && was_connected
                        && self.transport.has_token_file() =>
                {
                    self.begin_outage(error)
                }
                // A caller that does not wait may ignore the error. So the next call returns it.
                Err(error) if has_deadline_passed => {
                    self.deferred_error = Some(error);
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok((None, None))
    }

    /// Returns the warning about the current outage, and notes that it was returned.
    fn take_warning(&mut self, now: Instant) -> Option<Warning> {
        self.outage.as_mut()?.warn_at = None;
        let message = self.describe_outage(self.outage.as_ref()?, now);
        Some(Warning::new(OUTAGE_WARNING_CODE, "", message))
    }

    /// Fails if an outage has lasted longer than a call may. A caller with a timeout would otherwise take it for a time
    /// without commits.
    fn check_outage_within_timeout(&self, now: Instant) -> Result<()> {
        match &self.outage {
            Some(outage) if now - outage.began_at >= self.transport.timeout() => {
                Err(Error::new(Code::Unavailable, self.describe_outage(outage, now)))
            }
            _ => Ok(()),
        }
    }

    fn describe_outage(&self, outage: &Outage, now: Instant) -> String {
        let position = self.cursor().map(|cursor| format!(" after the cursor {cursor}"));
        format!(
            "the feed has been disconnected for {} ms, and keeps trying to continue{}: {}",
            (now - outage.began_at).as_millis(),
            position.unwrap_or_default(),
            outage.last_error.lock().detail(),
        )
    }
}

impl Iterator for RemoteFeed {
    type Item = Result<Event>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut has_reconnected = false;
        loop {
            if let Some(event) = self.pop_event() {
                return Some(event);
            }
            let received = self.await_message(None).transpose()?;
            match received.and_then(|received| self.handle_message(received)) {
                Ok(true) => {}
                Ok(false) => return None,
                // The server is gone, or has disconnected this slow reader. The new stream also includes the events
                // committed meanwhile.
                Err(error) if is_transient(&error) && !has_reconnected => {
                    has_reconnected = true;
                    if let Err(error) = suspension::run_blocking(|| self.connect()) {
                        return Some(Err(error));
                    }
                }
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
