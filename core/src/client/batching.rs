//! Batches single inserts, reads and requests for receipts of several callers into shared gRPC calls, because such a
//! call costs more than the work that it asks for.
//!
//! ```text
//!   caller ──▶ queue ──▶ sender, a task ──▶ Insert or InsertEach, Get or GetEach, Prove or ProveEach
//!      ▲                     │
//!      └───── response ◀─────┘    a caller without a response makes the call itself
//! ```
//!
//! A request is sent at once if no call is in flight. Otherwise it waits in the queue, and the next call
//! carries all waiting requests. If the call in flight is slow, a waiting caller starts another sender after
//! `BATCH_WAIT_MAX`. So slow calls and long distances delay other callers by a few milliseconds at most.
//!
//! In a cluster with several groups, each group has queues of its own, because a node executes a shared call in the group
//! of its first request. Requests for other groups get no response. Their callers then make the call themselves, and
//! so the client learns their group.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::v1::insert_each_result::Result as Inserted;
use blockdb_proto::{Message, v1};
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

use crate::api::request::{may_have_been_executed, unknown_unless_refused};
use crate::client::routes::{GROUPS_MAX, insert_bounded};
use crate::client::status::{decode_error, error_from_grpc_status, is_unsent};
use crate::client::transport::writes::Verdicts;
use crate::client::transport::{
    BoxedFuture, ClientTransport, GrpcClient, RETRY_DELAY_MIN, RetryPolicy, grpc_call_fn,
    is_transient,
};
use crate::error::{Code, Result};
use crate::host::batch_delay;
use crate::host::locks::Mutex;
use crate::limits::RESPONSE_BYTES_MAX;
use crate::transaction::locks::EnclosingTransactions;

/// How long a request waits for a call that is in flight. Calls to a near server are faster.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(5);
/// Maximum number of requests in one call. Each waits for the responses to all others.
const REQUESTS_MAX: usize = 256;
/// Larger requests are sent alone. So a call stays below 4 MiB, which gRPC servers accept by default.
const REQUEST_BYTES_MAX: usize = 15 << 10;
const _: () = assert!(REQUESTS_MAX * (REQUEST_BYTES_MAX + 4) <= RESPONSE_BYTES_MAX);

/// The result of a shared call: a response for each request, in their order. Callers without a response make the
/// call themselves.
type BatchFuture<A> = BoxedFuture<Result<Vec<Option<Result<A>>>, Status>>;

/// The shared calls of a client.
#[derive(Debug)]
pub struct CallBatcher {
    inserts: GroupBatchers<v1::InsertRequest, v1::Record>,
    gets: GroupBatchers<v1::GetRequest, v1::GetResponse>,
    proofs: GroupBatchers<v1::ProveRequest, v1::Receipt>,
}

impl Default for CallBatcher {
    fn default() -> Self {
        CallBatcher {
            inserts: GroupBatchers::new(send_insert_batch),
            gets: GroupBatchers::new(send_get_batch),
            proofs: GroupBatchers::new(send_prove_batch),
        }
    }
}

impl CallBatcher {
    /// Inserts a record. The response lacks the document if it is the one in the request.
    pub async fn insert(
        &self,
        transport: &Arc<ClientTransport>,
        request: v1::InsertRequest,
    ) -> Result<v1::Record> {
        let deadline = Instant::now() + transport.timeout();
        let group = transport.group_of(&request.collection);
        // Within the function of a transaction, the call needs a header of its own.
        let mut attempts = transport.begin_write(Verdicts::OF_REQUEST);
        let reply = match EnclosingTransactions::current_remote_ids().is_empty() {
            true => self.inserts.submit(transport, group, &request, deadline).await,
            false => Reply::CallAlone { is_in_doubt: false },
        };
        match reply {
            Reply::Answer(result) => return result.map_err(unknown_unless_refused),
            Reply::CallAlone { is_in_doubt } => attempts.note_doubt(is_in_doubt),
        }
        let destination = transport.leader_destination(&request.collection);
        let send = grpc_call_fn!(insert, request);
        transport.call_write(deadline, RetryPolicy::Idempotent, &destination, attempts, send).await
    }

    /// Reads a record.
    pub async fn get(
        &self,
        transport: &Arc<ClientTransport>,
        request: v1::GetRequest,
    ) -> Result<v1::GetResponse> {
        let deadline = Instant::now() + transport.timeout();
        let group = transport.group_of(&request.collection);
        if let Reply::Answer(result) = self.gets.submit(transport, group, &request, deadline).await
        {
            return result;
        }
        let destination = transport.read_destination(&request.collection);
        transport
            .call(deadline, RetryPolicy::Idempotent, &destination, grpc_call_fn!(get, request))
            .await
    }

    /// Requests the receipt of a record.
    pub async fn prove(
        &self,
        transport: &Arc<ClientTransport>,
        request: v1::ProveRequest,
    ) -> Result<v1::Receipt> {
        let deadline = Instant::now() + transport.timeout();
        let group = transport.group_of(&request.collection);
        if EnclosingTransactions::current_remote_ids().is_empty()
            && let Reply::Answer(result) =
                self.proofs.submit(transport, group, &request, deadline).await
        {
            return result;
        }
        let destination = transport.leader_destination(&request.collection);
        transport
            .call(deadline, RetryPolicy::Idempotent, &destination, grpc_call_fn!(prove, request))
            .await
    }
}

/// Sends a single insert with `Insert`, and several with `InsertEach`.
fn send_insert_batch(
    transport: Arc<ClientTransport>,
    inserts: Vec<v1::InsertRequest>,
) -> BatchFuture<v1::Record> {
    Box::pin(async move {
        let destination =
            transport.leader_destination(inserts.first().map_or("", |first| &first.collection));
        let inserts = match <[_; 1]>::try_from(inserts) {
            Err(inserts) => inserts,
            Ok([insert]) => {
                let send = |mut client: GrpcClient| async move { client.insert(insert).await };
                return match transport.call_once(&destination, send).await {
                    Err(status) if is_unsent(&status) => Err(status),
                    record => Ok(vec![Some(record.map_err(|it| error_from_grpc_status(&it)))]),
                };
            }
        };
        let request = v1::InsertEachRequest { inserts };
        let send = |mut client: GrpcClient| async move { client.insert_each(request).await };
        let results = transport.call_once(&destination, send).await?.results.into_iter();
        let responses = results.map(|result| {
            result.result.map(|result| match result {
                Inserted::Record(record) => Ok(record),
                Inserted::Status(status) => Err(decode_error(status)),
            })
        });
        Ok(responses.collect())
    })
}

/// Sends a single read with `Get`, and several with `GetEach`.
fn send_get_batch(
    transport: Arc<ClientTransport>,
    gets: Vec<v1::GetRequest>,
) -> BatchFuture<v1::GetResponse> {
    Box::pin(async move {
        let destination =
            transport.read_destination(gets.first().map_or("", |first| &first.collection));
        let gets = match <[_; 1]>::try_from(gets) {
            Err(gets) => gets,
            Ok([get]) => {
                let send = |mut client: GrpcClient| async move { client.get(get).await };
                let response = transport.call_once(&destination, send).await;
                return Ok(vec![Some(response.map_err(|status| error_from_grpc_status(&status)))]);
            }
        };
        let request = v1::GetEachRequest { gets };
        let send = |mut client: GrpcClient| async move { client.get_each(request).await };
        let results = transport.call_once(&destination, send).await?.results.into_iter();
        Ok(results.map(|result| result.found.map(Ok)).collect())
    })
}

/// Sends a single request for a receipt with `Prove`, and several with `ProveEach`.
fn send_prove_batch(
    transport: Arc<ClientTransport>,
    prove_requests: Vec<v1::ProveRequest>,
) -> BatchFuture<v1::Receipt> {
    Box::pin(async move {
        let destination = transport
            .leader_destination(prove_requests.first().map_or("", |first| &first.collection));
        let prove_requests = match <[_; 1]>::try_from(prove_requests) {
            Err(prove_requests) => prove_requests,
            Ok([prove_request]) => {
                let send =
                    |mut client: GrpcClient| async move { client.prove(prove_request).await };
                let receipt = transport.call_once(&destination, send).await;
                return Ok(vec![Some(receipt.map_err(|status| error_from_grpc_status(&status)))]);
            }
        };
        let request = v1::ProveEachRequest { proofs: prove_requests };
        let send = |mut client: GrpcClient| async move { client.prove_each(request).await };
        let results = transport.call_once(&destination, send).await?.results.into_iter();
        Ok(results.map(|result| result.found.map(Ok)).collect())
    })
}

/// The queues for requests of one kind.
#[derive(Debug)]
struct GroupBatchers<Q, A> {
    /// For collections whose group is unknown. These are all collections unless the cluster has several groups.
    ungrouped: Arc<RequestBatcher<Q, A>>,
    /// A queue that is removed from here still sends its requests, because its sender owns it too.
    groups: Mutex<HashMap<u32, Arc<RequestBatcher<Q, A>>>>,
}

impl<Q: Message + Clone + 'static, A: Send + 'static> GroupBatchers<Q, A> {
    fn new(send_batch: fn(Arc<ClientTransport>, Vec<Q>) -> BatchFuture<A>) -> Self {
        GroupBatchers { ungrouped: RequestBatcher::new(send_batch), groups: Mutex::default() }
    }

    /// [`RequestBatcher::submit`] with the queue of `group`.
    async fn submit(
        &self,
        transport: &Arc<ClientTransport>,
        group: Option<u32>,
        request: &Q,
        deadline: Instant,
    ) -> Reply<A> {
        let group_batcher = group.map(|group| self.for_group(group));
        group_batcher.as_ref().unwrap_or(&self.ungrouped).submit(transport, request, deadline).await
    }

    fn for_group(&self, group: u32) -> Arc<RequestBatcher<Q, A>> {
        let mut groups = self.groups.lock();
        if let Some(batcher) = groups.get(&group) {
            return batcher.clone();
        }
        let batcher = RequestBatcher::new(self.ungrouped.send_batch);
        insert_bounded(&mut groups, GROUPS_MAX, group, batcher.clone());
        batcher
    }
}

/// Requests of one kind that wait for the next call.
#[derive(Debug)]
struct RequestBatcher<Q, A> {
    /// Callers add requests, and the newest sender takes them. The lock is never held during a
    /// call.
    queue: Mutex<RequestQueue<Q, A>>,
    /// Sends requests in one call.
    send_batch: fn(Arc<ClientTransport>, Vec<Q>) -> BatchFuture<A>,
}

/// The waiting requests and their senders, guarded by `RequestBatcher::queue`.
#[derive(Debug)]
struct RequestQueue<Q, A> {
    /// The requests that were not sent yet, oldest first. Each has the channel for its response.
    waiting: VecDeque<(Q, ReplySender<A>)>,
    /// Number of requests that have left the queue.
    sent_count: u64,
    /// Number of senders so far. Only the last one takes requests from the queue.
    last_sender_id: u64,
    /// Whether the last sender is running.
    is_sending: bool,
}

/// The end of a request in a shared call.
#[derive(Debug)]
enum Reply<A> {
    Answer(Result<A>),
    /// The caller has to make the call itself. It `is_in_doubt` if the server may have executed the shared one.
    CallAlone {
        is_in_doubt: bool,
    },
}

/// Passes the reply to a caller. If it is dropped instead, the caller makes the call itself, in doubt.
type ReplySender<A> = oneshot::Sender<Reply<A>>;

impl<Q: Message + Clone + 'static, A: Send + 'static> RequestBatcher<Q, A> {
    fn new(send_batch: fn(Arc<ClientTransport>, Vec<Q>) -> BatchFuture<A>) -> Arc<Self> {
        let queue = RequestQueue {
            waiting: VecDeque::new(),
            sent_count: 0,
            last_sender_id: 0,
            is_sending: false,
        };
        Arc::new(RequestBatcher { queue: Mutex::new(queue), send_batch })
    }

    /// Sends `request` in a shared call and waits for the reply.
    async fn submit(
        self: &Arc<Self>,
        transport: &Arc<ClientTransport>,
        request: &Q,
        deadline: Instant,
    ) -> Reply<A> {
        if transport.check_open().is_err()
            || transport.runtime_driver.are_calls_sequential()
            || request.encoded_len() > REQUEST_BYTES_MAX
        {
            return Reply::CallAlone { is_in_doubt: false };
        }
        let (reply, mut response) = oneshot::channel();
        let (request_number, mut sender_id) = self.enqueue(transport, (request.clone(), reply));
        let mut is_queued = true;
        loop {
            let wake_at = if is_queued { Instant::now() + BATCH_WAIT_MAX } else { deadline };
            match timeout_at(deadline.min(wake_at), &mut response).await {
                // The caller's own call also renews the token.
                Ok(Ok(Reply::Answer(Err(error))))
                    if is_transient(&error) || error.code() == Code::Unauthenticated =>
                {
                    sleep(RETRY_DELAY_MIN).await;
                    return Reply::CallAlone { is_in_doubt: may_have_been_executed(&error) };
                }
                Ok(Ok(reply)) => return reply,
                Ok(Err(_)) => return Reply::CallAlone { is_in_doubt: true },
                Err(_) if Instant::now() >= deadline => {
                    return Reply::Answer(Err(transport.timeout_error()));
                }
                Err(_) => {
                    is_queued = self.bypass_slow_sender(transport, request_number, &mut sender_id)
                }
            }
        }
    }

    /// Adds a request to the queue. Returns its number, and that of the sender that will take it.
    fn enqueue(
        self: &Arc<Self>,
        transport: &Arc<ClientTransport>,
        entry: (Q, ReplySender<A>),
    ) -> (u64, u64) {
        let mut queue = self.queue.lock();
        queue.waiting.push_back(entry);
        if !queue.is_sending {
            self.spawn_sender(transport, &mut queue);
        }
        (queue.sent_count + queue.waiting.len() as u64, queue.last_sender_id)
    }

    /// Starts another sender if the request `request_number` still waits for `sender_id`, whose call is slow. Returns
    /// whether the request is in the queue.
    fn bypass_slow_sender(
        self: &Arc<Self>,
        transport: &Arc<ClientTransport>,
        request_number: u64,
        sender_id: &mut u64,
    ) -> bool {
        let mut queue = self.queue.lock();
        let is_queued = request_number > queue.sent_count;
        if is_queued && queue.last_sender_id == *sender_id {
            self.spawn_sender(transport, &mut queue);
        }
        *sender_id = queue.last_sender_id;
        is_queued
    }

    fn spawn_sender(
        self: &Arc<Self>,
        transport: &Arc<ClientTransport>,
        queue: &mut RequestQueue<Q, A>,
    ) {
        queue.last_sender_id += 1;
        queue.is_sending = true;
        transport.spawn_detached(self.clone().run_sender(transport.clone(), queue.last_sender_id));
    }

    /// Sends requests until the queue is empty, or until another sender has started.
    async fn run_sender(self: Arc<Self>, transport: Arc<ClientTransport>, sender_id: u64) {
        let mut last_batch_len = 0;
        loop {
            if last_batch_len > 1 {
                // Callers without a thread continue on this one.
                yield_now().await;
            }
            self.await_more_requests(last_batch_len);
            let Some((requests, replies)) = self.take_batch(sender_id) else { return };
            last_batch_len = requests.len();
            let batch_call = (self.send_batch)(transport.clone(), requests);
            match timeout(transport.timeout(), batch_call).await {
                Ok(Ok(responses)) => {
                    let pairs = replies.into_iter().zip(responses);
                    for (reply, response) in pairs.filter_map(|(reply, it)| Some((reply, it?))) {
                        // The caller may have stopped waiting.
                        let _ = reply.send(Reply::Answer(response));
                    }
                }
                // Each caller makes the call itself and gets its own error.
                Ok(Err(status)) => {
                    let is_in_doubt = !is_unsent(&status)
                        && may_have_been_executed(&error_from_grpc_status(&status));
                    for reply in replies {
                        // The caller may have stopped waiting.
                        let _ = reply.send(Reply::CallAlone { is_in_doubt });
                    }
                }
                Err(_) => {}
            }
        }
    }

    /// Lets other threads run while they add requests to the queue, until as many wait as the last call had. The
    /// callers of that call have just been answered. Without this pause, they would miss the next call, and every
    /// other call would have a single request.
    fn await_more_requests(&self, last_batch_len: usize) {
        if last_batch_len > 1 {
            let started = Instant::now();
            let now_us = || started.elapsed().as_micros() as u64;
            // The wait ends after one attempt that brings no new request.
            batch_delay::wait_for_batch(last_batch_len, 1, now_us, || {
                self.queue.lock().waiting.len()
            });
        }
    }

    /// Takes the requests of the next call from the queue. Returns `None` if `sender_id` has to end.
    fn take_batch(&self, sender_id: u64) -> Option<(Vec<Q>, Vec<ReplySender<A>>)> {
        let mut queue = self.queue.lock();
        if queue.last_sender_id != sender_id {
            return None;
        }
        let count = queue.waiting.len().min(REQUESTS_MAX);
        queue.sent_count += count as u64;
        queue.is_sending = count > 0;
        (count > 0).then(|| queue.waiting.drain(..count).unzip())
    }
}

#[cfg(test)]
mod tests;
