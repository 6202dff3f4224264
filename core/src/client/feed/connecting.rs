//! Opens the stream of a feed: within the timeout of a call when the feed begins, and without a limit after an outage.
//!
//! A proxy can keep a dead stream open, reset it, or respond by itself. So once a feed has begun, only the messages and
//! errors of BlockDB count.

use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::v1;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Response, Status, Streaming};

use crate::client::connections::socket_activity::Sockets;
use crate::client::routes::CallDestination;
use crate::client::status::{error_from_grpc_status, is_server_error};
use crate::client::transport::{
    ClientTransport, RETRY_DELAY_MIN, RetryPolicy, grpc_call_fn, is_transient,
    truncated_response_error,
};
use crate::error::{Code, Error, Result};
use crate::host::backoff::Backoff;
use crate::host::locks::Mutex;

/// Pause before another attempt if a server ends a feed before its first message.
const REOPEN_DELAY: Duration = Duration::from_millis(100);
/// The pauses between the attempts during an outage.
const OUTAGE_BACKOFF: Backoff = Backoff::new(RETRY_DELAY_MIN, Duration::from_millis(500));
/// The lowest time limit of one such attempt. A node responds within 8 seconds, also if its cluster elects no leader.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_secs(10);
/// A live feed without a message for this time has missed two heartbeats.
const SILENCE_MAX: Duration = Duration::from_secs(40);

/// The response of a feed.
pub struct FeedStream {
    messages: Streaming<v1::Events>,
    /// The sockets of its connection.
    sockets: Option<Arc<Sockets>>,
}

/// The stream of a feed, and its next message. The message is `None` at the end of the stream.
pub type StreamAndMessage = (FeedStream, Option<v1::Events>);

/// Waits for the next message.
pub async fn next_message(mut stream: FeedStream, is_live: bool) -> Result<StreamAndMessage> {
    let silence_error = |_| {
        // A proxy still answers the pings of this connection, so the next stream would use it too.
        stream.sockets.iter().for_each(|sockets| sockets.cut());
        let detail = format!("the server has sent no heartbeat for {} s", SILENCE_MAX.as_secs());
        Error::new(Code::Unavailable, detail)
    };
    let message = match is_live {
        true => timeout(SILENCE_MAX, stream.messages.message()).await.map_err(silence_error)?,
        false => stream.messages.message().await,
    };
    Ok((stream, message.map_err(|status| error_from_grpc_status(&temporary_unless_own(status)))?))
}

/// Turns a status that BlockDB has not sent into one of an outage.
fn temporary_unless_own(status: Status) -> Status {
    if is_server_error(&status) || is_transient(&error_from_grpc_status(&status)) {
        return status;
    }
    Status::unavailable(error_from_grpc_status(&status).detail())
}

/// Connects, and waits for the first message. For a live feed, the server sends it immediately. After that, no event
/// is missed. If it ends the feed instead, because it is stopping, another server or the next one at this address
/// continues it. The first past event can take longer to find.
pub async fn open_stream(
    transport: &ClientTransport,
    request: &v1::FeedRequest,
    deadline: Instant,
    retry: RetryPolicy,
) -> Result<StreamAndMessage> {
    let destination = CallDestination::any_node(transport.is_balancing_reads());
    loop {
        let call = grpc_call_fn!(feed, request.clone());
        let classify = move |status| match retry {
            RetryPolicy::Never => temporary_unless_own(status),
            _ => status,
        };
        let send = move |client| {
            let response = call(client);
            async move {
                let response: Response<_> = response.await.map_err(classify)?;
                let sockets = response.extensions().get().cloned();
                Ok(response.map(|messages| FeedStream { messages, sockets }))
            }
        };
        let mut stream = transport.call(deadline, retry, &destination, send).await?;
        let first_message = match request.follow {
            true => timeout_at(deadline, stream.messages.message())
                .await
                .map_err(|_| transport.timeout_error())?,
            false => stream.messages.message().await,
        };
        let error = match first_message {
            Ok(None) if request.follow => truncated_response_error("the beginning of the feed"),
            Ok(message) => return Ok((stream, message)),
            Err(status) if !request.follow && is_server_error(&status) => {
                return Err(error_from_grpc_status(&status));
            }
            Err(status) => error_from_grpc_status(&classify(status)),
        };
        let is_retryable = retry == RetryPolicy::Idempotent
            && is_transient(&error)
            && error.code() != Code::RateLimited;
        if !is_retryable || Instant::now() + REOPEN_DELAY >= deadline {
            return Err(error);
        }
        sleep(REOPEN_DELAY).await;
    }
}

/// Connects a live feed again, however long this takes. Stores each temporary error in `last_error`, and returns any other.
pub async fn reopen_stream(
    transport: &ClientTransport,
    request: &v1::FeedRequest,
    last_error: Arc<Mutex<Error>>,
) -> Result<StreamAndMessage> {
    let mut delay = OUTAGE_BACKOFF.next_delay(None);
    loop {
        let deadline = Instant::now() + transport.timeout().max(ATTEMPT_TIMEOUT_MIN);
        match open_stream(transport, request, deadline, RetryPolicy::Never).await {
            Err(error) if is_transient(&error) => *last_error.lock() = error,
            result => return result,
        }
        sleep(delay).await;
        delay = OUTAGE_BACKOFF.next_delay(Some(delay));
    }
}
