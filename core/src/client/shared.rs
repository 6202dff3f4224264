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
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb_proto::v1::insert_each_result::Result as Inserted;
use blockdb_proto::{Message, v1};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

use crate::client::routes::{GROUPS_MAX, insert_bounded};
use crate::client::status::{decode_error, error_of, is_unknown_method};
use crate::client::transport::{Act, Client, PAUSE_MIN, Repeat, Transport, calling, is_passing};
use crate::error::Result;
use crate::host::arrivals;
use crate::limits::ANSWER_BYTES_MAX;
use crate::transaction::locks::Running;

/// How long a request waits for a call that is in flight. Calls to a near server are faster.
const PATIENCE: Duration = Duration::from_millis(5);
/// Maximum number of requests in one call. Each waits for the responses to all others.
const REQUESTS_MAX: usize = 256;
/// Larger requests are sent alone. So a call stays below 4 MiB, which gRPC servers accept by default.
const REQUEST_BYTES_MAX: usize = 15 << 10;
const _: () = assert!(REQUESTS_MAX * (REQUEST_BYTES_MAX + 4) <= ANSWER_BYTES_MAX);

/// The result of a shared call: a response for each request, in their order. Callers without a response make the
/// call themselves.
type Exchanged<A> = Act<Result<Vec<Option<Result<A>>>, Status>>;

/// The shared calls of a client.
#[derive(Debug)]
pub struct SharedCalls {
    inserts: SharedByGroup<v1::InsertRequest, v1::Record>,
    gets: SharedByGroup<v1::GetRequest, v1::GetResponse>,
    proofs: SharedByGroup<v1::ProveRequest, v1::Receipt>,
}

impl Default for SharedCalls {
    fn default() -> Self {
        SharedCalls {
            inserts: SharedByGroup::by(insert_all),
            gets: SharedByGroup::by(get_all),
            proofs: SharedByGroup::by(prove_all),
        }
    }
}

impl SharedCalls {
    /// Inserts a record. The response lacks the document if it is the one in the request.
    pub async fn insert(
        &self,
        transport: &Arc<Transport>,
        request: v1::InsertRequest,
    ) -> Result<v1::Record> {
        let deadline = Instant::now() + transport.timeout();
        let group = transport.group_of(&request.collection);
        // Within the function of a transaction, the call needs a header of its own.
        if Running::remote().is_empty()
            && let Some(record) = self.inserts.ask(transport, group, &request, deadline).await?
        {
            return Ok(record);
        }
        let to = transport.leader_of(&request.collection);
        transport.call(deadline, Repeat::Safe, &to, calling!(insert, request)).await
    }

    /// Reads a record.
    pub async fn get(
        &self,
        transport: &Arc<Transport>,
        request: v1::GetRequest,
    ) -> Result<v1::GetResponse> {
        let deadline = Instant::now() + transport.timeout();
        let group = transport.group_of(&request.collection);
        if let Some(found) = self.gets.ask(transport, group, &request, deadline).await? {
            return Ok(found);
        }
        let to = transport.reader_of(&request.collection);
        transport.call(deadline, Repeat::Safe, &to, calling!(get, request)).await
    }

    /// Requests the receipt of a record.
    pub async fn prove(
        &self,
        transport: &Arc<Transport>,
        request: v1::ProveRequest,
    ) -> Result<v1::Receipt> {
        let deadline = Instant::now() + transport.timeout();
        let group = transport.group_of(&request.collection);
        if Running::remote().is_empty()
            && let Some(receipt) = self.proofs.ask(transport, group, &request, deadline).await?
        {
            return Ok(receipt);
        }
        let to = transport.leader_of(&request.collection);
        transport.call(deadline, Repeat::Safe, &to, calling!(prove, request)).await
    }
}

/// Sends a single insert with `Insert`, and several with `InsertEach`.
fn insert_all(transport: Arc<Transport>, inserts: Vec<v1::InsertRequest>) -> Exchanged<v1::Record> {
    Box::pin(async move {
        let to = transport.leader_of(inserts.first().map_or("", |first| &first.collection));
        let inserts = match <[_; 1]>::try_from(inserts) {
            Err(inserts) => inserts,
            Ok([insert]) => {
                let ask = |mut client: Client| async move { client.insert(insert).await };
                let record = transport.ask_once(&to, ask).await;
                return Ok(vec![Some(record.map_err(|status| error_of(&status)))]);
            }
        };
        let request = v1::InsertEachRequest { inserts };
        let ask = |mut client: Client| async move { client.insert_each(request).await };
        let results = transport.ask_once(&to, ask).await?.results.into_iter();
        let answers = results.map(|result| {
            result.result.map(|result| match result {
                Inserted::Record(record) => Ok(record),
                Inserted::Status(status) => Err(decode_error(status)),
            })
        });
        Ok(answers.collect())
    })
}

/// Sends a single read with `Get`, and several with `GetEach`.
fn get_all(transport: Arc<Transport>, gets: Vec<v1::GetRequest>) -> Exchanged<v1::GetResponse> {
    Box::pin(async move {
        let to = transport.reader_of(gets.first().map_or("", |first| &first.collection));
        let gets = match <[_; 1]>::try_from(gets) {
            Err(gets) => gets,
            Ok([get]) => {
                let ask = |mut client: Client| async move { client.get(get).await };
                let found = transport.ask_once(&to, ask).await;
                return Ok(vec![Some(found.map_err(|status| error_of(&status)))]);
            }
        };
        let request = v1::GetEachRequest { gets };
        let ask = |mut client: Client| async move { client.get_each(request).await };
        let results = transport.ask_once(&to, ask).await?.results.into_iter();
        Ok(results.map(|result| result.found.map(Ok)).collect())
    })
}

/// Sends a single request for a receipt with `Prove`, and several with `ProveEach`.
fn prove_all(transport: Arc<Transport>, proofs: Vec<v1::ProveRequest>) -> Exchanged<v1::Receipt> {
    Box::pin(async move {
        let to = transport.leader_of(proofs.first().map_or("", |first| &first.collection));
        let proofs = match <[_; 1]>::try_from(proofs) {
            Err(proofs) => proofs,
            Ok([proof]) => {
                let ask = |mut client: Client| async move { client.prove(proof).await };
                let receipt = transport.ask_once(&to, ask).await;
                return Ok(vec![Some(receipt.map_err(|status| error_of(&status)))]);
            }
        };
        let request = v1::ProveEachRequest { proofs };
        let ask = |mut client: Client| async move { client.prove_each(request).await };
        let results = transport.ask_once(&to, ask).await?.results.into_iter();
        Ok(results.map(|result| result.found.map(Ok)).collect())
    })
}

/// The queues for requests of one kind.
#[derive(Debug)]
struct SharedByGroup<Q, A> {
    /// For collections whose group is unknown. These are all collections unless the cluster has several groups.
    ungrouped: Arc<Shared<Q, A>>,
    /// A queue that is removed from here still sends its requests, because its sender owns it too.
    groups: Mutex<HashMap<u32, Arc<Shared<Q, A>>>>,
}

impl<Q: Message + Clone + 'static, A: Send + 'static> SharedByGroup<Q, A> {
    fn by(exchange: fn(Arc<Transport>, Vec<Q>) -> Exchanged<A>) -> Self {
        SharedByGroup { ungrouped: Shared::by(exchange), groups: Mutex::default() }
    }

    /// [`RequestBatcher::submit`] with the queue of `group`.
    async fn ask(
        &self,
        transport: &Arc<Transport>,
        group: Option<u32>,
        request: &Q,
        deadline: Instant,
    ) -> Result<Option<A>> {
        let of_group = group.map(|group| self.of_group(group));
        of_group.as_ref().unwrap_or(&self.ungrouped).ask(transport, request, deadline).await
    }

    fn of_group(&self, group: u32) -> Arc<Shared<Q, A>> {
        let mut groups = self.groups.lock();
        if let Some(shared) = groups.get(&group) {
            return shared.clone();
        }
        let shared = Shared::by(self.ungrouped.exchange);
        insert_bounded(&mut groups, GROUPS_MAX, group, shared.clone());
        shared
    }
}

/// Requests of one kind that wait for the next call.
#[derive(Debug)]
struct Shared<Q, A> {
    /// Callers add requests, and the newest sender takes them. The lock is never held during a
    /// call.
    queue: Mutex<Queue<Q, A>>,
    /// Sends requests in one call.
    exchange: fn(Arc<Transport>, Vec<Q>) -> Exchanged<A>,
    /// Whether the server is of an earlier version, which does not know shared calls.
    is_unknown: AtomicBool,
}

/// The waiting requests and their senders, guarded by `RequestBatcher::queue`.
#[derive(Debug)]
struct Queue<Q, A> {
    /// The requests that were not sent yet, oldest first. Each has the channel for its response.
    waiting: VecDeque<(Q, Reply<A>)>,
    /// Number of requests that have left the queue.
    sent: u64,
    /// Number of senders so far. Only the last one takes requests from the queue.
    senders: u64,
    /// Whether the last sender is running.
    is_sending: bool,
}

/// Passes the response to a caller. If it is dropped instead, the caller makes the call itself.
type Reply<A> = oneshot::Sender<Result<A>>;

impl<Q: Message + Clone + 'static, A: Send + 'static> Shared<Q, A> {
    fn by(exchange: fn(Arc<Transport>, Vec<Q>) -> Exchanged<A>) -> Arc<Self> {
        let queue = Queue { waiting: VecDeque::new(), sent: 0, senders: 0, is_sending: false };
        Arc::new(Shared { queue: Mutex::new(queue), exchange, is_unknown: AtomicBool::new(false) })
    }

    /// Sends `request` in a shared call and waits for the response. Returns `None` if the caller has to make the
    /// call itself.
    async fn ask(
        self: &Arc<Self>,
        transport: &Arc<Transport>,
        request: &Q,
        deadline: Instant,
    ) -> Result<Option<A>> {
        transport.check_open()?;
        if transport.driver.has_lone_calls()
            || self.is_unknown.load(Ordering::Relaxed)
            || request.encoded_len() > REQUEST_BYTES_MAX
        {
            return Ok(None);
        }
        let (reply, mut answer) = oneshot::channel();
        let (number, mut sender) = self.enqueue(transport, (request.clone(), reply));
        let mut is_queued = true;
        loop {
            let patience = if is_queued { Instant::now() + PATIENCE } else { deadline };
            match timeout_at(deadline.min(patience), &mut answer).await {
                Ok(Ok(Err(error))) if is_passing(&error) => {
                    sleep(PAUSE_MIN).await;
                    return Ok(None);
                }
                Ok(Ok(answer)) => return answer.map(Some),
                Ok(Err(_)) => return Ok(None),
                Err(_) if Instant::now() >= deadline => return Err(transport.too_late()),
                Err(_) => is_queued = self.hurry(transport, number, &mut sender),
            }
        }
    }

    /// Adds a request to the queue. Returns its number, and that of the sender that will take it.
    fn enqueue(self: &Arc<Self>, transport: &Arc<Transport>, waiting: (Q, Reply<A>)) -> (u64, u64) {
        let mut queue = self.queue.lock();
        queue.waiting.push_back(waiting);
        if !queue.is_sending {
            self.start(transport, &mut queue);
        }
        (queue.sent + queue.waiting.len() as u64, queue.senders)
    }

    /// Starts another sender if the request `number` still waits for `sender`, whose call is slow. Returns
    /// whether the request is in the queue.
    fn hurry(self: &Arc<Self>, transport: &Arc<Transport>, number: u64, sender: &mut u64) -> bool {
        let mut queue = self.queue.lock();
        let is_queued = number > queue.sent;
        if is_queued && queue.senders == *sender {
            self.start(transport, &mut queue);
        }
        *sender = queue.senders;
        is_queued
    }

    fn start(self: &Arc<Self>, transport: &Arc<Transport>, queue: &mut Queue<Q, A>) {
        queue.senders += 1;
        queue.is_sending = true;
        transport.leave(self.clone().send(transport.clone(), queue.senders));
    }

    /// Sends requests until the queue is empty, or until another sender has started.
    async fn send(self: Arc<Self>, transport: Arc<Transport>, sender: u64) {
        let mut last_call = 0;
        loop {
            if last_call > 1 {
                // Callers without a thread continue on this one.
                yield_now().await;
            }
            self.gather(last_call);
            let Some((requests, replies)) = self.next(sender) else { return };
            last_call = requests.len();
            let exchanged = (self.exchange)(transport.clone(), requests);
            match timeout(transport.timeout(), exchanged).await {
                Ok(Ok(answers)) => {
                    let answered = replies.into_iter().zip(answers);
                    for (reply, answer) in answered.filter_map(|(to, it)| Some((to, it?))) {
                        // The caller may have stopped waiting.
                        let _ = reply.send(answer);
                    }
                }
                Ok(Err(status)) if is_unknown_method(&status) => {
                    self.is_unknown.store(true, Ordering::Relaxed);
                }
                // Each caller makes the call itself and gets its own error.
                Ok(Err(_)) | Err(_) => {}
            }
        }
    }

    /// Lets other threads run while they add requests to the queue, until as many wait as the last call had. The
    /// callers of that call have just been answered. Without this pause, they would miss the next call, and every
    /// other call would have a single request.
    fn gather(&self, last_call: usize) {
        if last_call > 1 {
            let begun = Instant::now();
            let now_us = || begun.elapsed().as_micros() as u64;
            arrivals::gather(last_call, 1, now_us, || self.queue.lock().waiting.len());
        }
    }

    /// Takes the requests of the next call from the queue. Returns `None` if `sender` has to end.
    fn next(&self, sender: u64) -> Option<(Vec<Q>, Vec<Reply<A>>)> {
        let mut queue = self.queue.lock();
        if queue.senders != sender {
            return None;
        }
        let count = queue.waiting.len().min(REQUESTS_MAX);
        queue.sent += count as u64;
        queue.is_sending = count > 0;
        (count > 0).then(|| queue.waiting.drain(..count).unzip())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::security::Security;

    /// A request whose call lasts until [`END_OF_SLOW_CALL`] is notified.
    const SLOW: u64 = 7;
    static END_OF_SLOW_CALL: tokio::sync::Notify = tokio::sync::Notify::const_new();

    /// Answers each request with the number of requests in its call.
    fn count_all(_: Arc<Transport>, requests: Vec<v1::CountResponse>) -> Exchanged<usize> {
        Box::pin(async move {
            if requests.iter().any(|request| request.count == SLOW) {
                END_OF_SLOW_CALL.notified().await;
            }
            // The round trip, during which further requests arrive.
            tokio::time::sleep(Duration::from_millis(2)).await;
            let count = requests.len();
            Ok(requests.iter().map(|_| Some(Ok(count))).collect())
        })
    }

    type Counting = Arc<Shared<v1::CountResponse, usize>>;

    /// The transport is never used, so it opens no connection.
    fn counting() -> (Arc<Transport>, Counting) {
        let timeout = Duration::from_secs(60);
        let security = Security::default();
        let transport = Transport::new("http://127.0.0.1:1", timeout, None, &security);
        (Arc::new(transport.unwrap()), Shared::by(count_all))
    }

    fn ask(counting: &(Arc<Transport>, Counting), count: u64) -> usize {
        let (transport, shared) = counting;
        let request = v1::CountResponse { count, left_out: Vec::new() };
        let shared = shared.clone();
        let own = transport.clone();
        let asked = async move { shared.ask(&own, &request, own.deadline()).await };
        transport.wait(asked).unwrap().unwrap()
    }

    #[test]
    fn a_lone_request_is_sent_alone_and_those_that_arrive_meanwhile_together() {
        let counting = counting();
        assert_eq!(ask(&counting, 1), 1);
        let most = std::thread::scope(|scope| {
            let work = || (0..20).map(|_| ask(&counting, 1)).max();
            let threads: Vec<_> = (0..8).map(|_| scope.spawn(work)).collect();
            threads.into_iter().filter_map(|thread| thread.join().unwrap()).max()
        });
        assert!(most > Some(1), "{most:?}");
    }

    #[test]
    fn each_group_has_one_queue_of_its_own() {
        let shared = SharedByGroup::by(count_all);
        assert!(Arc::ptr_eq(&shared.of_group(1), &shared.of_group(1)));
        assert!(!Arc::ptr_eq(&shared.of_group(1), &shared.of_group(2)));
    }

    #[test]
    fn others_do_not_wait_for_a_slow_call() {
        let counting = counting();
        std::thread::scope(|scope| {
            let slow = scope.spawn(|| ask(&counting, SLOW));
            while counting.1.queue.lock().sent == 0 {
                std::thread::yield_now();
            }
            for _ in 0..10 {
                ask(&counting, 1);
            }
            assert!(!slow.is_finished());
            END_OF_SLOW_CALL.notify_one();
        });
    }
}
