//! Makes one call on a transport: chooses its address, repeats it after temporary errors, and notes which nodes lead.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::{Instant, sleep, timeout_at};
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use super::{BoxedFuture, ClientTransport, GrpcClient, RETRY_BACKOFF, RetryPolicy, is_transient};
use crate::client::reads::{GROUP_HEADER, GROUP_LEADER_HEADER, LEADER_ADDRESS_HEADER};
use crate::client::routes::CallDestination;
use crate::client::status::{error_from_grpc_status, is_unsent};
use crate::error::{Error, Reason, Result};
use crate::host::locks::Mutex;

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
        let response = Arc::new(Mutex::new(None));
        self.call_with_retries(deadline, retry, destination, &|client| {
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
        send: &(dyn Fn(GrpcClient) -> BoxedFuture<Result<MetadataMap, Status>> + Send + Sync),
    ) -> Result<()> {
        self.check_open()?;
        let mut retry_delay = RETRY_BACKOFF.next_delay(None);
        let mut previous_error: Option<Error> = None;
        loop {
            let (node, client) = self.choose_node(destination, Instant::now());
            let response_future = send(client.clone());
            let outcome = match self.is_local() || retry == RetryPolicy::UntilSentNoDeadline {
                // A local call may take as long as with an embedded database. Pings notice a process that does not
                // respond.
                true => Ok(response_future.await),
                false => timeout_at(deadline, response_future).await,
            };
            let (error, was_sent) = match outcome {
                Ok(Ok(headers)) => {
                    self.record_headers(destination, &headers);
                    return Ok(());
                }
                Ok(Err(status)) => {
                    let error = error_from_grpc_status(&status);
                    // All nodes share an archive, and its outage outlasts a call.
                    if !is_transient(&error) || error.reason() == Some(Reason::ArchiveUnavailable) {
                        // A refusal such as `duplicate_key` depends on data that later reads must see.
                        self.record_headers(destination, status.metadata());
                        return Err(error);
                    }
                    (error, !is_unsent(&status))
                }
                Err(_) => {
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
            // The error is temporary. Back off and try another node, if the policy allows it.
            self.mark_failed(node, destination, Instant::now());
            match retry {
                RetryPolicy::Idempotent => {}
                // `UntilSent` allows a retry only as long as the request has not been sent.
                RetryPolicy::UntilSent | RetryPolicy::UntilSentNoDeadline if !was_sent => {}
                _ => return Err(error),
            }
            let retry_at = Instant::now() + retry_delay;
            sleep(retry_delay).await;
            // After `close`, a call that is repeated could not succeed any more.
            self.check_open()?;
            if retry_at >= deadline {
                return Err(error.note(format!("tried again for {} ms", self.timeout.as_millis())));
            }
            retry_delay = RETRY_BACKOFF.next_delay(Some(retry_delay));
            previous_error = Some(error);
        }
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
