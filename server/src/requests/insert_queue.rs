//! Commits single inserts of many clients together, across all collections. The thread of the connection decodes and
//! validates an insert. It then waits in a queue and blocks no thread. One thread commits all waiting inserts,
//! together with the other writes that wait, so the cost of each falls as the number of clients grows. An insert that
//! would have to wait for a lock or for background work returns to its caller. `docs/internals/decisions/server.md`
//! gives the reasons.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use blockdb::api::group_insert::{
    CommitTurn, InsertGroup, InsertOutcome, InsertWithRequestId, insert_groups,
};
use blockdb::unstable::Database;
use blockdb::unstable::access::{AccessRequirement, Permission};
use blockdb::unstable::node::raft;
use blockdb::unstable::supervision::{self, NON_BLOCKING_BYTES_MAX};
use blockdb::unstable::system::Mutex;
use blockdb::{Code, Error, Record, Result};
use tokio::sync::oneshot;

use crate::app::App;
use crate::requests::admission::AdmissionPermit;
use crate::requests::middleware::RequestClient;
use crate::requests::write_tracking::LastWrite;
use crate::tasks::{spawn, spawn_blocking};

/// Inserts in one batch. This is about the default length of the queue. Checking them takes a few milliseconds.
const BATCH_INSERTS_MAX: u32 = 1024;
/// A batch ends when its requests reach this size, because their documents are copied on their way to the log.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Larger calls have a thread of their own, because the queue limits only the number of inserts and not their memory.
const QUEUED_BYTES_MAX: usize = 256 << 10;

/// The inserts of a call into one collection, before they are decoded.
pub struct EncodedInserts {
    /// The name of the collection.
    pub collection: String,
    /// Number of inserts.
    pub count: u32,
    /// Their size in the request.
    pub bytes: usize,
    /// Decodes the inserts.
    pub decode: Box<dyn FnOnce() -> Vec<Result<InsertWithRequestId>> + Send>,
}

/// The inserts of one call in the queue.
struct QueuedCall {
    /// The decoded and validated inserts, by collection.
    groups: Vec<InsertGroup>,
    /// Number of inserts.
    count: u32,
    /// Size of the request.
    bytes: usize,
    /// Shows at the commit whether the client has cancelled these writes.
    client: Option<Arc<RequestClient>>,
    /// Delivers the results to the task of the request.
    reply: oneshot::Sender<CallResults>,
    /// Queue permit. Held until the inserts complete, even if the client disconnects; this bounds the queue.
    queue_permit: AdmissionPermit,
}

/// The results of a call.
struct CallResults {
    /// The outcomes of each group of inserts.
    results: Vec<Vec<InsertOutcome>>,
    /// If its batch has written something, the permit of that write: the leader's write epoch at that time.
    write_permit: Option<raft::EpochWritePermit>,
}

/// The waiting calls. The mutex of `InsertQueue` guards them, and is not held during a commit.
#[derive(Default)]
struct QueueState {
    /// The calls that belong to no batch yet, oldest first.
    waiting_calls: VecDeque<QueuedCall>,
    /// Whether a thread is working on the queue.
    has_worker: bool,
}

/// The queue of inserts.
#[derive(Default)]
pub struct InsertQueue(Mutex<QueueState>);

impl std::fmt::Debug for InsertQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Inserts({})", self.0.lock().waiting_calls.len())
    }
}

impl InsertQueue {
    /// Adds the inserts of a call to the queue. Returns true if no thread is working on the queue. The caller must
    /// start one then.
    fn enqueue(&self, call: QueuedCall) -> bool {
        let mut queue = self.0.lock();
        queue.waiting_calls.push_back(call);
        !std::mem::replace(&mut queue.has_worker, true)
    }

    /// Removes the oldest calls from the queue, as many as fit into a batch.
    fn take_batch(&self) -> Vec<QueuedCall> {
        let mut queue = self.0.lock();
        let mut batch = Vec::with_capacity(queue.waiting_calls.len());
        let mut count = 0;
        let mut bytes = 0;
        while count < BATCH_INSERTS_MAX
            && bytes < BATCH_BYTES_MAX
            && let Some(call) = queue.waiting_calls.pop_front()
        {
            count += call.count;
            bytes += call.bytes;
            batch.push(call);
        }
        batch
    }

    /// Whether calls wait. If not, the thread must end its work, and the next [`InsertQueue::enqueue`] returns true.
    fn should_worker_continue(&self) -> bool {
        let mut queue = self.0.lock();
        queue.has_worker = !queue.waiting_calls.is_empty();
        queue.has_worker
    }

    /// Executes inserts until the queue is empty.
    fn run_worker(&self, database: &Arc<Database>) {
        while self.should_worker_continue() {
            // After a panic, clients without a response see that their channel is closed.
            let _ = catch_unwind(AssertUnwindSafe(|| self.commit_batches(database)));
        }
    }

    /// Commits batches until the queue is empty, or until another queue of the same database waits.
    fn commit_batches(&self, database: &Arc<Database>) {
        // The batch is taken after this wait, so that it has all inserts that arrive during the commit in progress.
        let mut commit_turn = CommitTurn::new(database);
        loop {
            let batch = self.take_batch();
            let call_count = batch.len();
            if call_count == 0 {
                return;
            }
            commit_batch(&mut commit_turn, batch);
            if commit_turn.has_waiters() {
                return;
            }
            // The clients of this batch have just got their results, so wait briefly for their next inserts. A single
            // client would only wait for itself.
            if call_count > 1 {
                let now_us = || database.host().clock.monotonic_us();
                supervision::wait_for_batch(call_count, call_count, now_us, || {
                    self.0.lock().waiting_calls.len()
                });
            }
        }
    }
}

/// Executes a batch and answers its clients.
fn commit_batch(commit_turn: &mut CommitTurn<'_>, mut batch: Vec<QueuedCall>) {
    let group_counts: Vec<usize> = batch.iter().map(|call| call.groups.len()).collect();
    let mut groups = Vec::with_capacity(batch.len());
    let mut clients = Vec::with_capacity(batch.len());
    for QueuedCall { groups: call_groups, client, .. } in &mut batch {
        clients.extend(std::iter::repeat_n(client.as_deref(), call_groups.len()));
        groups.append(call_groups);
    }
    let check_cancelled = |group_index: usize| {
        clients[group_index].map_or(Ok(()), RequestClient::check_writes_not_cancelled)
    };
    let (results, write_permit) =
        raft::track_commits(|| commit_turn.insert(groups, &check_cancelled));
    let is_single_call = batch.len() == 1;
    let send_replies = move || {
        let mut results = results.into_iter();
        for (QueuedCall { reply, queue_permit, .. }, count) in batch.into_iter().zip(group_counts) {
            // The caller needs a slot in the queue for each insert that it has to execute alone.
            drop(queue_permit);
            // Sending fails only if the client has disconnected.
            let _ = reply.send(CallResults {
                results: results.by_ref().take(count).collect(),
                write_permit,
            });
        }
    };
    // Several responses are sent by a task, so that this thread wakes one thread and not one for each call. A task
    // wakes the other tasks of the runtime almost without system calls.
    match is_single_call {
        true => send_replies(),
        false => drop(spawn(async move { send_replies() })),
    }
}

/// Refuses the inserts of a full tenant. A named one may be a repetition, which needs no room.
fn refuse_new_inserts(inserts: EncodedInserts, full: &Error) -> Vec<InsertOutcome> {
    let outcome = |insert: Result<InsertWithRequestId>| match insert {
        Ok(insert) if insert.request.is_some_and(|id| id.only_as_repetition().is_some()) => {
            InsertOutcome::Alone(insert)
        }
        _ => InsertOutcome::Done(Err(full.duplicate())),
    };
    (inserts.decode)().into_iter().map(outcome).collect()
}

impl App {
    /// Executes the inserts of a call, in one batch with those of concurrent calls. Returns the results for each
    /// collection, or the reason why the caller may not write there. `rate_limited` if too many calls are waiting.
    pub async fn insert_each(
        &self,
        encoded: Vec<EncodedInserts>,
    ) -> Result<Vec<Result<Vec<InsertOutcome>>>> {
        let mut checked_names = Vec::with_capacity(encoded.len());
        let mut allowed_inserts = Vec::with_capacity(encoded.len());
        for part in encoded {
            let name = part.collection.clone();
            checked_names.push(match self.check_insert(&name).await {
                Ok(()) => {
                    allowed_inserts.push(part);
                    Ok(name)
                }
                Err(full) if full.code() == Code::StorageFull => {
                    Err(Ok(refuse_new_inserts(part, &full)))
                }
                Err(error) => Err(Err(error)),
            });
        }
        let results = if allowed_inserts.is_empty() {
            Vec::new()
        } else {
            self.execute_inserts(allowed_inserts).await?
        };
        let mut results = results.into_iter();
        let redacted_results = checked_names.into_iter().map(|name| {
            let name = match name {
                Ok(name) => name,
                Err(outcomes) => return outcomes,
            };
            let redact = |outcome| match outcome {
                InsertOutcome::Done(Err(error)) => {
                    InsertOutcome::Done(Err(self.redact_error(&name, error)))
                }
                outcome => outcome,
            };
            Ok(results.next().expect("each part has results").into_iter().map(redact).collect())
        });
        Ok(redacted_results.collect())
    }

    /// Fails if the caller may not insert into `collection`, or if the collection's tenant has reached its limits.
    async fn check_insert(&self, collection: &str) -> Result<()> {
        let check = |app: &App, name: &str| {
            app.engine_for_write("insert", AccessRequirement::Single(Permission::Write), name)
                .map(drop)
        };
        // A refusal is recorded in the audit log, and the data of a tenant is counted every second. Both may need the
        // disk.
        if let Some(check_result) = supervision::try_non_blocking(|| check(self, collection)) {
            return check_result;
        }
        let name = collection.to_owned();
        self.run_blocking(move |app| check(app, &name)).await
    }

    /// Executes inserts that the caller may make.
    async fn execute_inserts(
        &self,
        encoded: Vec<EncodedInserts>,
    ) -> Result<Vec<Vec<InsertOutcome>>> {
        let count: u32 = encoded.iter().map(|part| part.count).sum();
        let bytes: usize = encoded.iter().map(|part| part.bytes).sum();
        if bytes > QUEUED_BYTES_MAX {
            let insert = move |app: &App| {
                supervision::begin_json_conversion(bytes)?;
                Ok(insert_groups(&app.unrestricted_engine, app.validate_inserts(encoded), &|_| {
                    supervision::check_caller_connected()
                }))
            };
            return self.run_blocking(insert).await;
        }
        let (_, queue_permit) = self.reserve_queue_slots(count)?;
        let groups = if bytes > NON_BLOCKING_BYTES_MAX {
            let app = self.clone();
            self.run_cpu_bound(move || app.validate_inserts(encoded)).await
        } else {
            self.validate_inserts(encoded)
        };
        // Named inserts run alone, so they need not wait for the queue.
        if !groups.iter().any(InsertGroup::needs_commit) {
            return Ok(groups.into_iter().map(InsertGroup::into_outcomes).collect());
        }
        let (reply, receiver) = oneshot::channel();
        let client = self.client.clone();
        if self.insert_queue.enqueue(QueuedCall {
            groups,
            count,
            bytes,
            client,
            reply,
            queue_permit,
        }) {
            let app = self.clone();
            spawn_blocking(move || app.insert_queue.run_worker(&app.unrestricted_engine));
        }
        let CallResults { results, write_permit } =
            receiver.await.map_err(|_| self.count_panic_and_make_error())?;
        if let Some(last_write) = LastWrite::current() {
            last_write.record(write_permit);
        }
        Ok(results)
    }

    /// Decodes inserts, and checks them against their schemas.
    fn validate_inserts(&self, encoded: Vec<EncodedInserts>) -> Vec<InsertGroup> {
        let actor = self.caller.as_ref().map(|caller| &caller.access_guard.principal.name);
        let to_group = |EncodedInserts { collection, decode, .. }| {
            InsertGroup::new(&self.unrestricted_engine, collection, actor.cloned(), decode())
        };
        encoded.into_iter().map(to_group).collect()
    }

    /// Inserts the record that `decode` decodes from `bytes` bytes, in one batch with concurrent inserts. `rate_limited`
    /// if too many calls are waiting.
    pub async fn insert(
        &self,
        collection: String,
        bytes: usize,
        decode: impl FnOnce() -> Result<InsertWithRequestId> + Send + 'static,
    ) -> Result<Record> {
        let decode = Box::new(move || vec![decode()]);
        let encoded = EncodedInserts { collection: collection.clone(), count: 1, bytes, decode };
        let mut outcomes =
            self.insert_each(vec![encoded]).await?.pop().expect("one part has results")?;
        match outcomes.pop().expect("one insert has one result") {
            InsertOutcome::Done(result) => result,
            // The insert was not executed, because it would have made its batch wait. It gets a call of its own.
            InsertOutcome::Alone(InsertWithRequestId { item, request: request_id }) => {
                // Only some of these inserts get a thread, so that they leave the queue to other calls.
                let turn = self.caller_permits().acquire_blocked_insert().await?;
                let insert_alone = move |app: &App| {
                    let _turn = turn;
                    let collection = app.db.collection(&collection);
                    match request_id {
                        Some(id) => collection.insert_once(item, &id),
                        None => collection.insert(item),
                    }
                };
                self.run_blocking(insert_alone).await
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
