//! Writes that their clients have cancelled. They must not take effect after a later call of their client.
//! `blockdb::api::remote::request_slots` describes how clients name them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use blockdb::{Code, Error, Result};

use crate::app::App;

/// Beyond this number of clients and bounds together, all are forgotten. The next call of a client names its own
/// again.
const ENTRIES_MAX: usize = 1 << 18;

/// The name of a caller and the id of its client. So no caller can cancel the writes of another one.
type ClientKey = (Option<Arc<str>>, u128);

/// The cancelled writes of all clients.
#[derive(Debug, Default)]
pub struct CancelledWrites(Mutex<CancelledRanges>);

/// The ranges of cancelled write numbers, guarded by the mutex of [`CancelledWrites`].
#[derive(Debug, Default)]
struct CancelledRanges {
    /// The bounds of each client in ascending order. Each pair is the start and the exclusive end of a range.
    by_client: HashMap<ClientKey, Vec<u64>>,
    /// The number of all bounds in `by_client`.
    bound_count: usize,
}

/// A write of a request.
#[derive(Debug)]
pub struct NumberedWrite {
    /// The cancelled writes of all clients.
    cancelled_writes: Arc<CancelledWrites>,
    /// The client that has sent this write.
    client: ClientKey,
    /// The number that this client has given to it.
    number: u64,
}

impl NumberedWrite {
    /// Fails if its client has cancelled it.
    pub fn check_not_cancelled(&self) -> Result<()> {
        let NumberedWrite { cancelled_writes: cancelled, client, number } = self;
        let ranges = cancelled.0.lock().unwrap_or_else(PoisonError::into_inner);
        let bounds = ranges.by_client.get(client);
        // A number is within a range if an odd number of bounds is not above it.
        match bounds.is_some_and(|it| it.partition_point(|bound| bound <= number) % 2 == 1) {
            true => Err(Error::new(Code::PreconditionFailed, "its client has given this write up")),
            false => Ok(()),
        }
    }
}

impl App {
    fn client_key(&self, client_id: u128) -> ClientKey {
        (self.caller.as_ref().map(|caller| caller.access_guard.principal.name.clone()), client_id)
    }

    /// Records the ranges that a call names. Calls can arrive in any order, but a later one never names fewer writes.
    pub(crate) fn record_cancelled_writes(&self, client_id: u128, bounds: Vec<u64>) {
        let cancelled_count = |range_bounds: &[u64]| {
            range_bounds.as_chunks().0.iter().map(|[start, end]| end - start).sum::<u64>()
        };
        let mut ranges = self.cancelled_writes.0.lock().unwrap_or_else(PoisonError::into_inner);
        if ranges.by_client.len() + ranges.bound_count >= ENTRIES_MAX {
            *ranges = Default::default();
        }
        let CancelledRanges { by_client, bound_count } = &mut *ranges;
        let client_bounds = by_client.entry(self.client_key(client_id)).or_default();
        if cancelled_count(&bounds) > cancelled_count(client_bounds) {
            *bound_count = *bound_count + bounds.len() - client_bounds.len();
            *client_bounds = bounds;
        }
    }

    /// Registers a write of the current request, which checks it again when it holds its locks. Fails if it was
    /// cancelled.
    pub(crate) fn register_write(&self, client_id: u128, number: u64) -> Result<()> {
        let write = NumberedWrite {
            cancelled_writes: self.cancelled_writes.clone(),
            client: self.client_key(client_id),
            number,
        };
        write.check_not_cancelled()?;
        if let Some(request_client) = &self.client {
            request_client.numbered_writes().push(write);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use blockdb::api::group_insert::InsertWithRequestId;
    use blockdb::{Db, KeyedDocument, TransactionOptions, Value, doc};
    use blockdb_test_support::wait;
    use tokio::time::{Instant, timeout_at};

    use super::*;

    fn test_app() -> App {
        App::new(Db::open(":memory:").unwrap(), 4, 4)
    }

    /// The same app for a request with the write `number` of client 1. The client stays connected.
    fn app_with_write(app: &App, number: u64) -> App {
        let mut app = app.clone();
        app.client = Some(Arc::default());
        app.register_write(1, number).unwrap();
        app
    }

    #[test]
    fn the_ranges_of_the_latest_call_are_refused_for_its_caller_only() {
        let app = test_app();
        app.record_cancelled_writes(1, vec![0, 5, 6, 8]);
        app.record_cancelled_writes(1, vec![0, 3]);
        let passes = |number| app.register_write(1, number).is_ok();
        assert_eq!([1, 4, 5, 6, 7, 8].map(passes), [false, false, true, false, false, true]);
        app.register_write(2, 1).unwrap();
        let client: ClientKey = (Some("other".into()), 1);
        NumberedWrite { cancelled_writes: app.cancelled_writes.clone(), client, number: 1 }
            .check_not_cancelled()
            .unwrap();
    }

    #[test]
    fn many_clients_need_bounded_memory() {
        let app = test_app();
        (0..ENTRIES_MAX as u128).for_each(|client| app.record_cancelled_writes(client, vec![0, 1]));
        let ranges = app.cancelled_writes.0.lock().unwrap();
        assert!(
            ranges.bound_count == 2 * ranges.by_client.len()
                && ranges.by_client.len() <= ENTRIES_MAX / 3 + 1
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_write_that_is_given_up_after_its_arrival_has_no_effect() {
        let app = test_app();
        let notes = app.db.create_collection("notes", Default::default()).unwrap();
        let [inserting_app, waiting_app, configuring_app] =
            [1, 2, 3].map(|number| app_with_write(&app, number));
        let lock_holder = app.db.begin(Default::default()).unwrap();
        lock_holder.collection("notes").insert(("held", doc! {})).unwrap();
        let insert = |app: &App| app.db.collection("notes").insert(("held", doc! {}));
        // The limit for lock waits would end the call with the same error, but not before this time.
        let lock_deadline = Instant::now()
            + Duration::from_millis(TransactionOptions::default().lock_timeout_ms - 1);
        let waiting_task = tokio::spawn(async move { waiting_app.run_blocking(insert).await });
        wait::until("the insert waits for the lock", || {
            app.unrestricted_engine.locks.stats().waiting_owner_count > 0
        });

        app.record_cancelled_writes(1, vec![0, 4]);
        let wait_result = timeout_at(lock_deadline, waiting_task).await;
        assert_eq!(wait_result.unwrap().unwrap().unwrap_err().code(), Code::LockTimeout);
        lock_holder.rollback();
        let decode_insert = || {
            Ok(InsertWithRequestId {
                item: KeyedDocument { key: None, document: doc! {} },
                request: None,
            })
        };
        let insert_result = inserting_app.insert("notes".to_owned(), 10, decode_insert).await;
        assert_eq!(insert_result.unwrap_err().code(), Code::PreconditionFailed);
        assert_eq!(notes.count().unwrap(), 0);
        // This begins after the first check of an operation, like one that has waited for another operation.
        let changes = [("revisions".to_owned(), Value::from(true))];
        let configure =
            move |app: &App| app.unrestricted_engine.configure("notes", &changes, &None);
        let configure_result = configuring_app.run_blocking(configure).await;
        assert_eq!(configure_result.unwrap_err().code(), Code::PreconditionFailed);
    }
}
