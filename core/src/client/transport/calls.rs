//! Makes one call on a transport: chooses its address, repeats it after temporary errors, and notes which nodes lead.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use super::writes::WriteAttempts;
use super::{BoxedFuture, ClientTransport, GrpcClient, RETRY_BACKOFF, RetryPolicy, is_transient};
use crate::api::request::may_have_been_executed;
use crate::client::reads::{GROUP_HEADER, GROUP_LEADER_HEADER, LEADER_ADDRESS_HEADER};
use crate::client::routes::CallDestination;
use crate::client::security::token::TokenHeader;
use crate::client::status::{error_from_grpc_status, is_unsent};
use crate::error::{Code, Error, Reason, Result};
use crate::host::locks::Mutex;

/// No attempt begins later than this before the deadline. It could time out before its connection is refused, and so make
/// the outcome of a write unknown.
const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(100);

impl ClientTransport {
    /// Makes a call that has to end at `deadline`, and waits for its response as [`ClientTransport::run_operation`]
    /// does. The other arguments are those of [`ClientTransport::call`].
    pub fn call_blocking<T, F>(
        self: &Arc<Self>,
        deadline: Instant,
        retry: RetryPolicy,
        destination: CallDestination,
        send: impl Fn(GrpcClient) -> F + Send + Sync + 'static,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        self.run_operation(|transport| async move {
            transport.call(deadline, retry, &destination, send).await
        })
    }

    /// Makes a call that has to end at `deadline`. After a temporary error, the call is repeated at the next address
    /// until then, if `retry` allows it.
    pub async fn call<T, F>(
        &self,
        deadline: Instant,
        retry: RetryPolicy,
        destination: &CallDestination,
        send: impl Fn(GrpcClient) -> F + Send + Sync,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let result = self.call_noting_doubt(deadline, retry, destination, None, send).await;
        // A server can report an unknown outcome for an operation that is safe to repeat.
        result.map_err(|error| if retry.is_idempotent() { error.of_named_write() } else { error })
    }

    /// [`ClientTransport::call`], which notes in `write` if an attempt gets no definite response.
    pub(super) async fn call_noting_doubt<T, F>(
        &self,
        deadline: Instant,
        retry: RetryPolicy,
        destination: &CallDestination,
        write: Option<&mut WriteAttempts>,
        send: impl Fn(GrpcClient) -> F + Send + Sync,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let response = Arc::new(Mutex::new(None));
        self.call_with_retries(deadline, retry, destination, write, &|client| {
            let response_future = send(client);
            let response = response.clone();
            Box::pin(async move {
                let (headers, message, _) = response_future.await?.into_parts();
                *response.lock() = Some(message);
                Ok(headers)
            })
        })
        .await?;
        Ok(response.lock().take().expect("it has succeeded"))
    }

    /// [`Self::call`] without type parameters, so that it is compiled once. `send` stores its response itself, and
    /// returns the headers.
    async fn call_with_retries(
        &self,
        deadline: Instant,
        retry: RetryPolicy,
        destination: &CallDestination,
        mut write: Option<&mut WriteAttempts>,
        send: &(dyn Fn(GrpcClient) -> BoxedFuture<Result<MetadataMap, Status>> + Send + Sync),
    ) -> Result<()> {
        use RetryPolicy::{IdempotentNoDeadline, UntilSent, UntilSentNoDeadline};
        self.check_open()?;
        let is_idempotent = retry.is_idempotent();
        // A local call may take as long as with an embedded database. Pings notice a process that does not respond.
        let has_deadline =
            !self.is_local() && !matches!(retry, IdempotentNoDeadline | UntilSentNoDeadline);
        let mut retry_delay = RETRY_BACKOFF.next_delay(None);
        let mut previous_error: Option<Error> = None;
        loop {
            let (node, client) = self.choose_node(destination, Instant::now());
            let sent_token = self.token_header();
            write.iter_mut().try_for_each(|write| write.begin_attempt(&sent_token))?;
            let response_future = send(client.clone());
            let outcome = match has_deadline {
                true => timeout_at(deadline, response_future).await,
                false => Ok(response_future.await),
            };
            let status = match outcome {
                Ok(Ok(headers)) => {
                    self.record_headers(destination, &headers);
                    return Ok(());
                }
                Ok(Err(status)) => status,
                Err(_) => {
                    write.iter_mut().for_each(|write| write.note_doubt(true));
                    self.mark_failed(node, destination, Instant::now());
                    let error = self.timeout_error();
                    return Err(match previous_error {
                        Some(previous_error) => {
                            error.note(format!("an earlier attempt: {}", previous_error.detail()))
                        }
                        None => error,
                    });
                }
            };
            let error = error_from_grpc_status(&status);
            let was_sent = !is_unsent(&status);
            let is_in_doubt = was_sent && may_have_been_executed(&error);
            write.iter_mut().for_each(|write| write.note_doubt(is_in_doubt));
            if error.code() == Code::Unauthenticated {
                match self.renew_token(sent_token.as_ref()) {
                    Ok(true) if is_idempotent || !is_in_doubt => continue,
                    Ok(_) => return Err(error),
                    Err(cause) => return Err(error.note(format!("cannot read it again: {cause}"))),
                }
            }
            // All nodes share an archive, and its outage outlasts a call.
            if !is_transient(&error) || error.reason() == Some(Reason::ArchiveUnavailable) {
                // A refusal such as `duplicate_key` depends on data that later reads must see.
                self.record_headers(destination, status.metadata());
                return Err(error);
            }
            // The error is temporary. Back off and try another node, if the policy allows it.
            self.mark_failed(node, destination, Instant::now());
            let may_repeat =
                is_idempotent || (matches!(retry, UntilSent | UntilSentNoDeadline) && !was_sent);
            if !may_repeat {
                return Err(error);
            }
            sleep(retry_delay).await;
            // After `close`, a call that is repeated could not succeed any more.
            self.check_open()?;
            if Instant::now() + ATTEMPT_TIME_MIN.min(self.timeout / 4) >= deadline {
                sleep_until(deadline).await;
                return Err(error.note(format!("tried again for {} ms", self.timeout.as_millis())));
            }
            retry_delay = RETRY_BACKOFF.next_delay(Some(retry_delay));
            previous_error = Some(error);
        }
    }

    /// The token that the next attempt sends.
    pub(super) fn token_header(&self) -> Option<TokenHeader> {
        self.token.as_ref().map(|token| token.header())
    }

    /// Reads the token's file again, after the server has refused `refused`. Returns whether it has another token.
    fn renew_token(&self, refused: Option<&TokenHeader>) -> Result<bool> {
        self.token.as_ref().zip(refused).map_or(Ok(false), |(token, refused)| token.renew(refused))
    }

    /// Whether a call can get another token after a refusal.
    pub fn has_token_file(&self) -> bool {
        self.token.as_ref().is_some_and(|token| token.has_file())
    }

    /// Makes one attempt of a call. Only for tasks of this transport's runtime.
    pub async fn call_once<T, F>(
        &self,
        destination: &CallDestination,
        send: impl FnOnce(GrpcClient) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let (node, client) = self.choose_node(destination, Instant::now());
        let response = send(client.clone()).await;
        let response =
            response.inspect_err(|status| match is_transient(&error_from_grpc_status(status)) {
                true => self.mark_failed(node, destination, Instant::now()),
                false => self.record_headers(destination, status.metadata()),
            })?;
        self.record_headers(destination, response.metadata());
        Ok(response.into_inner())
    }

    /// Stores the log position, the group and the leaders from the headers of a response.
    fn record_headers(&self, destination: &CallDestination, headers: &MetadataMap) {
        self.balancer.record_position(headers);
        if let Some(leader) = self.balancer.node_from_header(headers, LEADER_ADDRESS_HEADER) {
            self.current_node_index.store(leader, Ordering::Relaxed);
        }
        if let Some(group) = headers.get(GROUP_HEADER).and_then(|it| it.to_str().ok()?.parse().ok())
        {
            self.routes.record_route(
                destination,
                group,
                self.balancer.node_from_header(headers, GROUP_LEADER_HEADER),
            );
        }
    }

    /// Returns the index and the client of the address for the next call.
    fn choose_node(&self, destination: &CallDestination, now: Instant) -> (usize, &GrpcClient) {
        match destination.is_balanced {
            true => {
                let node = self.balancer.next_node(now);
                (node, &self.read_clients[node])
            }
            false => {
                let node = self.routes.leader(destination).unwrap_or_else(|| self.current_node());
                (node, &self.clients[node])
            }
        }
    }

    /// Sends the next calls to another address, after a temporary error of the one with the index `node`.
    fn mark_failed(&self, node: usize, destination: &CallDestination, now: Instant) {
        if destination.is_balanced {
            return self.balancer.mark_failed(node, now);
        }
        self.routes.forget_leader(destination, node);
        self.fail_over(node);
    }
}
