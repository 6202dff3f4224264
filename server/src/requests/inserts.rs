//! Commits single inserts of many clients together, across all collections. The thread of the connection decodes and
//! validates an insert. It then waits in a queue and blocks no thread. One thread commits all waiting inserts,
//! together with the other writes that wait, so the cost of each falls as the number of clients grows. An insert that
//! would have to wait for a lock or for background work returns to its caller. `docs/internals/decisions/server.md`
//! gives the reasons.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use blockdb::api::each::{Each, Insert, Inserter, Part, insert_parts};
use blockdb::hosting::Database;
use blockdb::hosting::access::{Needs, Permission};
use blockdb::hosting::node::raft;
use blockdb::hosting::supervision::{self, QUICK_BYTES_MAX};
use blockdb::hosting::system::Mutex;
use blockdb::{Record, Result};
use tokio::sync::oneshot;

use crate::app::App;
use crate::requests::agreed::Written;
use crate::requests::front::Presence;
use crate::requests::sharing::Permit;
use crate::tasks::{spawn, spawn_blocking};

/// Inserts in one batch. This is about the default length of the queue. Checking them takes a few milliseconds.
const TOGETHER_MAX: u32 = 1024;
/// A batch ends when its requests reach this size, because their documents are copied on their way to the log.
const TOGETHER_BYTES_MAX: usize = 4 << 20;
/// Larger calls have a thread of their own, because the queue limits only the number of inserts and not their memory.
const APART_BYTES: usize = 256 << 10;

/// The inserts of a call into one collection, before they are decoded.
pub struct Sent {
    /// The name of the collection.
    pub collection: String,
    /// Number of inserts.
    pub count: u32,
    /// Their size in the request.
    pub bytes: usize,
    /// Decodes the inserts.
    pub read: Box<dyn FnOnce() -> Vec<Result<Insert>> + Send>,
}

/// The inserts of one call in the queue.
struct Waiting {
    /// The decoded and validated inserts, by collection.
    parts: Vec<Part>,
    /// Number of inserts.
    count: u32,
    /// Size of the request.
    bytes: usize,
    /// Shows at the commit whether the client has cancelled these writes.
    client: Option<Arc<Presence>>,
    /// Delivers the results to the task of the request.
    answer: oneshot::Sender<Answer>,
    /// Queue permit. Held until the inserts complete, even if the client disconnects; this bounds the queue.
    place: Permit,
}

/// The results of a call.
struct Answer {
    /// Those of each part.
    results: Vec<Vec<Each>>,
    /// If the call or another one of its batch has written something, the permit of that write.
    written: Option<raft::Permit>,
}

/// The waiting calls. The mutex of `Inserts` guards them, and is not held during a commit.
#[derive(Default)]
struct Queue {
    /// The calls that belong to no batch yet, oldest first.
    waiting: VecDeque<Waiting>,
    /// Whether a thread is working on the queue.
    served: bool,
}

/// The queue of inserts.
#[derive(Default)]
pub struct Inserts(Mutex<Queue>);

impl std::fmt::Debug for Inserts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Inserts({})", self.0.lock().waiting.len())
    }
}

impl Inserts {
    /// Adds the inserts of a call to the queue. Returns true if no thread is working on the queue. The caller must
    /// start one then.
    fn enqueue(&self, waiting: Waiting) -> bool {
        let mut queue = self.0.lock();
        queue.waiting.push_back(waiting);
        !std::mem::replace(&mut queue.served, true)
    }

    /// Removes the oldest calls from the queue, as many as fit into a batch.
    fn next(&self) -> Vec<Waiting> {
        let mut queue = self.0.lock();
        let mut batch = Vec::with_capacity(queue.waiting.len());
        let mut count = 0;
        let mut bytes = 0;
        while count < TOGETHER_MAX
            && bytes < TOGETHER_BYTES_MAX
            && let Some(waiting) = queue.waiting.pop_front()
        {
            count += waiting.count;
            bytes += waiting.bytes;
            batch.push(waiting);
        }
        batch
    }

    /// Whether calls wait. If not, the thread must end its work, and the next [`Inserts::enqueue`] returns true.
    fn keep_serving(&self) -> bool {
        let mut queue = self.0.lock();
        queue.served = !queue.waiting.is_empty();
        queue.served
    }

    /// Executes inserts until the queue is empty.
    fn serve(&self, database: &Arc<Database>) {
        while self.keep_serving() {
            // After a panic, clients without a response see that their channel is closed.
            let _ = catch_unwind(AssertUnwindSafe(|| self.commit_batches(database)));
        }
    }

    /// Commits batches until the queue is empty, or until another queue of the same database waits.
    fn commit_batches(&self, database: &Arc<Database>) {
        // The batch is taken after this wait, so that it has all inserts that arrive during the commit in progress.
        let mut inserter = Inserter::new(database);
        loop {
            let batch = self.next();
            let calls = batch.len();
            if calls == 0 {
                return;
            }
            carry_out(&mut inserter, batch);
            if inserter.is_awaited() {
                return;
            }
            // The clients of this batch have just got their results, so wait briefly for their next inserts. A single
            // client would only wait for itself.
            if calls > 1 {
                let now_us = || database.host().clock.monotonic_us();
                supervision::gather(calls, calls, now_us, || self.0.lock().waiting.len());
            }
        }
    }
}

/// Executes a batch and answers its clients.
fn carry_out(inserter: &mut Inserter<'_>, mut batch: Vec<Waiting>) {
    let counts: Vec<usize> = batch.iter().map(|call| call.parts.len()).collect();
    let mut parts = Vec::with_capacity(batch.len());
    let mut clients = Vec::with_capacity(batch.len());
    for Waiting { parts: own, client, .. } in &mut batch {
        clients.extend(std::iter::repeat_n(client.as_deref(), own.len()));
        parts.append(own);
    }
    let proceed = |part: usize| clients[part].map_or(Ok(()), Presence::check_writes);
    let (results, written) = raft::during(|| inserter.insert(parts, &proceed));
    let is_lone = batch.len() == 1;
    let send = move || {
        let mut results = results.into_iter();
        for (Waiting { answer, place, .. }, count) in batch.into_iter().zip(counts) {
            // The caller needs a slot in the queue for each insert that it has to execute alone.
            drop(place);
            // Sending fails only if the client has disconnected.
            let _ =
                answer.send(Answer { results: results.by_ref().take(count).collect(), written });
        }
    };
    // Several responses are sent by a task, so that this thread wakes one thread and not one for each call. A task
    // wakes the other tasks of the runtime almost without system calls.
    match is_lone {
        true => send(),
        false => drop(spawn(async move { send() })),
    }
}

impl App {
    /// Executes the inserts of a call, in one batch with those of concurrent calls. Returns the results for each
    /// collection, or the reason why the caller may not write there. `rate_limited` if too many calls are waiting.
    pub async fn insert_each(&self, sent: Vec<Sent>) -> Result<Vec<Result<Vec<Each>>>> {
        let mut names = Vec::with_capacity(sent.len());
        let mut allowed = Vec::with_capacity(sent.len());
        for part in sent {
            let name = part.collection.clone();
            let checked = self.check_insert(&name).await;
            allowed.extend(checked.is_ok().then_some(part));
            names.push(checked.map(|()| name));
        }
        let results = if allowed.is_empty() { Vec::new() } else { self.execute(allowed).await? };
        let mut results = results.into_iter();
        let shown = names.into_iter().map(|name| {
            let name = name?;
            let shown = |one| match one {
                Each::Done(Err(error)) => Each::Done(Err(self.without_data(&name, error))),
                one => one,
            };
            Ok(results.next().expect("each part has results").into_iter().map(shown).collect())
        });
        Ok(shown.collect())
    }

    /// Fails if the caller may not insert into `collection`, or if its tenant has reached its limits.
    async fn check_insert(&self, collection: &str) -> Result<()> {
        let check = |app: &App, name: &str| {
            app.reach_to_write("insert", Needs::One(Permission::Write), name).map(drop)
        };
        // A refusal is recorded in the audit log, and the data of a tenant is counted every second. Both may need the
        // disk.
        if let Some(checked) = supervision::attempt(|| check(self, collection)) {
            return checked;
        }
        let name = collection.to_owned();
        self.call(move |app| check(app, &name)).await
    }

    /// Executes inserts that the caller may make.
    async fn execute(&self, sent: Vec<Sent>) -> Result<Vec<Vec<Each>>> {
        let count: u32 = sent.iter().map(|part| part.count).sum();
        let bytes: usize = sent.iter().map(|part| part.bytes).sum();
        if bytes > APART_BYTES {
            let insert = move |app: &App| {
                supervision::begin_conversion(bytes)?;
                Ok(insert_parts(&app.engine, app.validate(sent), &|_| supervision::check_caller()))
            };
            return self.call(insert).await;
        }
        let (_, place) = self.places_in_queue(count)?;
        let parts = if bytes > QUICK_BYTES_MAX {
            let app = self.clone();
            self.compute(move || app.validate(sent)).await
        } else {
            self.validate(sent)
        };
        let (answer, answered) = oneshot::channel();
        let client = self.presence.clone();
        if self.inserts.enqueue(Waiting { parts, count, bytes, client, answer, place }) {
            let app = self.clone();
            spawn_blocking(move || app.inserts.serve(&app.engine));
        }
        let Answer { results, written } = answered.await.map_err(|_| self.ended_early())?;
        if let Some(call) = Written::of_task() {
            call.note(written);
        }
        Ok(results)
    }

    /// Decodes inserts, and checks them against their schemas.
    fn validate(&self, sent: Vec<Sent>) -> Vec<Part> {
        let actor = self.caller.as_ref().map(|caller| &caller.guard.principal.name);
        let part = |Sent { collection, read, .. }| {
            Part::new(&self.engine, collection, actor.cloned(), read())
        };
        sent.into_iter().map(part).collect()
    }

    /// Inserts the record that `read` decodes from `bytes` bytes, in one batch with concurrent inserts. `rate_limited`
    /// if too many calls are waiting.
    pub async fn insert(
        &self,
        collection: String,
        bytes: usize,
        read: impl FnOnce() -> Result<Insert> + Send + 'static,
    ) -> Result<Record> {
        let read = Box::new(move || vec![read()]);
        let sent = Sent { collection: collection.clone(), count: 1, bytes, read };
        let mut each = self.insert_each(vec![sent]).await?.pop().expect("one part has results")?;
        match each.pop().expect("one insert has one result") {
            Each::Done(result) => result,
            Each::Alone(Insert { item, request }) => {
                let alone = move |app: &App| {
                    let collection = app.db.collection(&collection);
                    match request {
                        Some(id) => collection.insert_once(item, &id),
                        None => collection.insert(item),
                    }
                };
                self.call(alone).await
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
