//! Commits single inserts of many clients together. An insert that arrives while others are being committed waits in a
//! queue and blocks no thread. One thread then commits all waiting inserts in batches, so the cost of each insert falls
//! as the number of clients grows. `docs/internals/decisions/server.md` says why the queue of the committer is not enough.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use blockdb::api::each::{Each, Insert, insert_each};
use blockdb::hosting::access::{Needs, Permission};
use blockdb::hosting::node::raft;
use blockdb::hosting::system::Mutex;
use blockdb::hosting::{Database, Hosted, supervision};
use blockdb::{Record, Result};
use tokio::sync::oneshot;

use crate::app::App;
use crate::requests::agreed::Written;
use crate::requests::front::Presence;
use crate::requests::sharing::Permit;
use crate::tasks::{spawn, spawn_blocking};

/// Inserts in one batch. This is enough to share the cost of one sync, and few enough that no client waits long for the
/// others.
const TOGETHER_MAX: u32 = 256;
/// A batch ends when its requests reach this size, because their documents are copied on their way to the log.
const TOGETHER_BYTES_MAX: usize = 4 << 20;
/// Larger calls have a thread of their own, because the others would wait while their documents are parsed.
const APART_BYTES: usize = 256 << 10;

/// The inserts of one call in the queue.
struct Waiting {
    collection: String,
    /// Number of inserts.
    count: u32,
    /// Size of the request.
    bytes: usize,
    /// The authenticated user, whose name is stored in the records.
    actor: Option<Arc<str>>,
    client: Option<Arc<Presence>>,
    /// Decodes the inserts.
    read: Box<dyn FnOnce() -> Vec<Result<Insert>> + Send>,
    /// Takes the results. If the call or another one of its batch has written something, also the permit of that write.
    answer: oneshot::Sender<(Vec<Each>, Option<raft::Permit>)>,
    /// Queue permit. Held until the inserts complete, even if the client disconnects; this bounds the queue.
    place: Permit,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Waiting>,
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
        queue.waiting.push(waiting);
        !std::mem::replace(&mut queue.served, true)
    }

    /// Removes the next batch from the queue: the oldest call and others into the same collection. If the queue is
    /// empty, this returns nothing, and the next [`Inserts::enqueue`] returns true.
    fn next(&self) -> Vec<Waiting> {
        let mut queue = self.0.lock();
        let Some(first) = queue.waiting.first() else {
            queue.served = false;
            return Vec::new();
        };
        let (collection, mut count, mut bytes) = (first.collection.clone(), 0, 0);
        let together = queue.waiting.extract_if(.., |waiting| {
            let has_room = count < TOGETHER_MAX && bytes < TOGETHER_BYTES_MAX;
            let fits = has_room && waiting.collection == collection;
            if fits {
                count += waiting.count;
                bytes += waiting.bytes;
            }
            fits
        });
        together.collect()
    }

    /// Carries out inserts until the queue is empty.
    fn serve(&self, database: &Arc<Database>) {
        let mut last_batch = 0;
        loop {
            // The clients of the last batch have just been answered.
            let now_us = || Hosted(database).host().clock.monotonic_us();
            supervision::gather(last_batch, last_batch, now_us, || self.0.lock().waiting.len());
            let together = self.next();
            if together.is_empty() {
                return;
            }
            last_batch = together.len();
            // After a panic, clients without an answer see that their channel is closed.
            let _ = std::panic::catch_unwind(AssertUnwindSafe(|| carry_out(database, together)));
        }
    }
}

/// Carries out a batch and answers its clients.
fn carry_out(database: &Arc<Database>, together: Vec<Waiting>) {
    let collection = together[0].collection.clone();
    let clients: Vec<_> = together.iter().filter_map(|waiting| waiting.client.clone()).collect();
    let proceed = || clients.iter().try_for_each(|client| client.check_writes());
    let (mut inserts, mut answers) = (Vec::new(), Vec::with_capacity(together.len()));
    for Waiting { actor, read, answer, place, .. } in together {
        let read = read();
        answers.push((read.len(), answer, place));
        inserts.extend(read.into_iter().map(|insert| (insert, actor.clone())));
    }
    let insert = || insert_each(database, &collection, inserts, &proceed);
    let (results, written) = raft::during(insert);
    let (calls, mut results) = (answers.len(), results.into_iter());
    let send = move || {
        for (count, answer, _place) in answers {
            // Sending fails only if the client has disconnected.
            let _ = answer.send((results.by_ref().take(count).collect(), written));
        }
    };
    // Several answers are sent by a task, so that this thread wakes one thread and not one for each call. A task wakes the
    // other tasks of the runtime almost without system calls.
    match calls {
        1 => send(),
        _ => drop(spawn(async move { send() })),
    }
}

impl App {
    /// Executes the `count` inserts that `read` decodes from `bytes` bytes, in one batch with those of concurrent calls.
    /// Returns a result for each. `rate_limited` if too many calls are waiting.
    pub async fn insert_each(
        &self,
        collection: &str,
        count: u32,
        bytes: usize,
        read: impl FnOnce() -> Vec<Result<Insert>> + Send + 'static,
    ) -> Result<Vec<Each>> {
        let (operation, needs) = ("insert", Needs::One(Permission::Write));
        let principal = self.caller.as_ref().map(|caller| &caller.guard.principal);
        // A refusal is recorded in the audit log, and the data of a tenant is counted every second. Both may need the disk.
        let check =
            move |app: &App, name: &str| app.reach_to_write(operation, needs, name).map(drop);
        match supervision::attempt(|| check(self, collection)) {
            Some(checked) => checked?,
            None => {
                let name = collection.to_owned();
                self.call(move |app| check(app, &name)).await?;
            }
        }
        let actor = principal.map(|principal| principal.name.clone());
        let name = collection.to_owned();
        let each = if bytes > APART_BYTES {
            let insert = move |app: &App| {
                supervision::begin_conversion(bytes)?;
                let inserts = read().into_iter().map(|insert| (insert, actor.clone()));
                Ok(insert_each(&app.engine, &name, inserts.collect(), &supervision::check_caller))
            };
            self.call(insert).await?
        } else {
            let (_, place) = self.places_in_queue(count)?;
            let (answer, answered) = oneshot::channel();
            let (collection, client, read) = (name, self.presence.clone(), Box::new(read));
            let waiting = Waiting { collection, count, bytes, actor, client, read, answer, place };
            if self.inserts.enqueue(waiting) {
                let app = self.clone();
                spawn_blocking(move || app.inserts.serve(&app.engine));
            }
            let (each, written) = answered.await.map_err(|_| self.ended_early())?;
            if let Some(call) = Written::of_task() {
                call.note(written);
            }
            each
        };
        let shown = |one| match one {
            Each::Done(Err(error)) => Each::Done(Err(self.without_data(collection, error))),
            one => one,
        };
        Ok(each.into_iter().map(shown).collect())
    }

    /// Inserts the record that `read` decodes from `bytes` bytes, in one batch with concurrent inserts. `rate_limited` if
    /// too many calls are waiting.
    pub async fn insert(
        &self,
        collection: String,
        bytes: usize,
        read: impl FnOnce() -> Result<Insert> + Send + 'static,
    ) -> Result<Record> {
        let mut each = self.insert_each(&collection, 1, bytes, move || vec![read()]).await?;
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
mod tests {
    use std::sync::mpsc::{Receiver, channel};
    use std::time::Duration;

    use blockdb::{Code, Db, Keyed, doc};
    use blockdb_test_support::wait;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_insert_queue_is_bounded_even_if_clients_disconnect() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        let app = App::new(db, 1, 2);
        let insert = |held: Option<Receiver<()>>| {
            app.insert("events".to_owned(), 10, move || {
                // Ends when the sender is dropped.
                let _ = held.map(|held| held.recv());
                Ok(Insert { item: Keyed { key: None, document: doc! { "n": 1 } }, request: None })
            })
        };
        let (go_on, held) = channel();
        for held in [Some(held), None, None] {
            assert!(
                timeout(Duration::ZERO, insert(held)).await.is_err(),
                "it waits, and is given up"
            );
        }
        assert_eq!(insert(None).await.unwrap_err().code(), Code::RateLimited);
        drop(go_on);
        let carried_out = async {
            while insert(None).await.is_err() {
                tokio::task::yield_now().await;
            }
        };
        timeout(wait::TIMEOUT, carried_out).await.unwrap();
        assert_eq!(events.count().unwrap(), 4);
    }
}
