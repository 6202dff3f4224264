//! Lets a server end or delay the operation on the current thread. Long reads call [`check_cancelled`] every few
//! records. So they end when their client disconnects, and those of one client leave time for others. Without a
//! supervisor, as in embedded use, operations always continue.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use crate::error::Result;
use crate::host::memory::{Charging, MemoryCharge, MemoryClaim};
use crate::host::non_blocking::{self, NON_BLOCKING_BYTES_MAX, STEP_BYTES};

/// Steps between two calls of [`Supervisor::check_cancelled`]. A step reads a record or an index entry.
const STEPS_PER_CHECK: u32 = 64;
/// Converting a document of this size takes about a millisecond.
const SLOW_CONVERSION_BYTES: usize = 128 << 10;

/// Supervises the operation on the current thread.
pub trait Supervisor {
    /// Called regularly by long reads. Fails if the result is not needed any more. May block to let other operations
    /// run.
    fn check_cancelled(&self) -> Result<()>;
    /// Called before work that takes milliseconds and cannot be interrupted. May block like [`Supervisor::check_cancelled`].
    fn admit_long_work(&self) -> Result<()>;
    /// Called before each part of a long write. Fails if the caller has lost its rights since the beginning.
    fn check_still_authorized(&self) -> Result<()>;
    /// Called before a change that cannot be stopped, and during a wait for a lock. Fails if the caller has
    /// disconnected. Does not block.
    fn check_caller_connected(&self) -> Result<()> {
        Ok(())
    }
    /// Returns [`Supervisor::check_caller_connected`] as a function that other threads can call.
    fn caller_check(&self) -> Option<CallerCheck> {
        None
    }
    /// Called before the thread waits for something. Other operations can use the processor meanwhile.
    fn release_cpu_permit(&self);
    /// Charges `bytes` to the budget, if there is one. Only [`MemoryClaim::Work`] waits for room.
    fn charge_memory(&self, _bytes: u64, _claim: MemoryClaim) -> Result<Option<MemoryCharge>> {
        Ok(None)
    }
    /// Keeps `charges` until the result of the operation is sent, or until the next call of this method.
    fn keep_memory(&self, _charges: Vec<MemoryCharge>) {}
    /// Whether it keeps such charges.
    fn keeps_memory(&self) -> bool {
        false
    }
    /// The tenant whose share the operation uses, if it has one.
    fn tenant(&self) -> Option<Arc<str>> {
        None
    }
    /// Returns a permit for a further thread of the operation, if a processor is idle and the tenant's share allows
    /// it. Does not block.
    fn try_helper_permit(&self) -> Option<Box<dyn HelperPermit>> {
        None
    }
}

/// Fails if the caller of an operation no longer wants it.
pub type CallerCheck = Box<dyn Fn() -> Result<()> + Send + Sync>;

/// Lets a further thread work for an operation, until it is dropped.
pub trait HelperPermit: Send {
    /// Whether another operation needs the permit or the processor.
    fn is_contended(&self) -> bool;
    /// See [`Supervisor::check_caller_connected`].
    fn check_caller(&self) -> Result<()>;
    /// See [`Supervisor::charge_memory`].
    fn charge_memory(&self, _bytes: u64, _claim: MemoryClaim) -> Result<Option<MemoryCharge>> {
        Ok(None)
    }
}

thread_local! {
    static SUPERVISOR: RefCell<Option<Rc<dyn Supervisor>>> = const { RefCell::new(None) };
    /// Steps since the last check.
    static STEPS_SINCE_CHECK: Cell<u32> = const { Cell::new(0) };
    /// Whether the operation continues if its caller disconnects.
    static IGNORES_DISCONNECT: Cell<bool> = const { Cell::new(false) };
}

/// Calls `run` with `supervisor` as the supervisor of this thread.
pub fn with_supervisor<T>(supervisor: Rc<dyn Supervisor>, run: impl FnOnce() -> T) -> T {
    let _guard = RestoreOnDrop {
        supervisor: SUPERVISOR.replace(Some(supervisor)),
        ignores_disconnect: IGNORES_DISCONNECT.replace(false),
    };
    let _charging = Charging::reset();
    run()
}

/// Calls `run`, which has to take effect also if the caller disconnects.
pub(crate) fn run_ignoring_disconnect<T>(run: impl FnOnce() -> T) -> T {
    let _guard = RestoreOnDrop {
        supervisor: supervisor(),
        ignores_disconnect: IGNORES_DISCONNECT.replace(true),
    };
    run()
}

/// Calls `run`, which does work of the database itself. No caller can end it, and it uses no share of a caller.
pub(crate) fn run_unsupervised<T>(run: impl FnOnce() -> T) -> T {
    release_cpu_permit();
    let _guard = RestoreOnDrop {
        supervisor: SUPERVISOR.take(),
        ignores_disconnect: IGNORES_DISCONNECT.get(),
    };
    run()
}

/// Must be called for each step of a long read, and not while the thread holds locks that other callers need.
pub fn check_cancelled() -> Result<()> {
    let step_count = STEPS_SINCE_CHECK.get() + 1;
    if step_count < STEPS_PER_CHECK {
        STEPS_SINCE_CHECK.set(step_count);
        return Ok(());
    }
    STEPS_SINCE_CHECK.set(0);
    if non_blocking::is_attempt_active() {
        return non_blocking::charge_examined_bytes(STEPS_PER_CHECK as usize * STEP_BYTES);
    }
    supervisor().map_or(Ok(()), |supervisor| supervisor.check_cancelled())
}

/// Like [`check_cancelled`], for steps that take a millisecond or more.
pub fn check_cancelled_now() -> Result<()> {
    non_blocking::check_may_block()?;
    supervisor().map_or(Ok(()), |supervisor| supervisor.check_cancelled())
}

/// Must be called before a document of `bytes` bytes is parsed or converted to JSON.
pub fn begin_json_conversion(bytes: usize) -> Result<()> {
    if bytes > NON_BLOCKING_BYTES_MAX {
        non_blocking::check_may_block()?;
    }
    if bytes > SLOW_CONVERSION_BYTES { admit_long_work() } else { Ok(()) }
}

/// Must be called before work that takes long and does not call [`check_cancelled`].
pub fn admit_long_work() -> Result<()> {
    supervisor().map_or(Ok(()), |supervisor| supervisor.admit_long_work())
}

/// Must be called before each part of a long write.
pub fn check_caller_rights() -> Result<()> {
    supervisor().map_or(Ok(()), |supervisor| supervisor.check_still_authorized())
}

/// See [`Supervisor::check_caller_connected`].
pub fn check_caller_connected() -> Result<()> {
    supervisor()
        .filter(|_| !IGNORES_DISCONNECT.get())
        .map_or(Ok(()), |it| it.check_caller_connected())
}

/// See [`Supervisor::caller_check`].
pub(super) fn caller_check() -> Option<CallerCheck> {
    supervisor().filter(|_| !IGNORES_DISCONNECT.get())?.caller_check()
}

/// Must be called before the thread waits for a lock, another thread or a client.
pub fn release_cpu_permit() {
    if let Some(supervisor) = supervisor() {
        supervisor.release_cpu_permit();
    }
}

/// The tenant of the operation on the current thread. Work that other nodes do for it uses the share of this tenant
/// there.
pub fn tenant() -> Option<Arc<str>> {
    supervisor()?.tenant()
}

/// Whether the operation has just read a large document or page, whose copies its charge covers.
pub fn keeps_memory() -> bool {
    supervisor().is_some_and(|supervisor| supervisor.keeps_memory())
}

/// Whether the operation on the current thread runs in a server.
pub(crate) fn is_supervised() -> bool {
    SUPERVISOR.with_borrow(Option::is_some)
}

pub(super) fn supervisor() -> Option<Rc<dyn Supervisor>> {
    // The clone allows the supervisor to run operations itself.
    SUPERVISOR.with_borrow(Clone::clone)
}

/// Sets the earlier state again, also after a panic.
struct RestoreOnDrop {
    supervisor: Option<Rc<dyn Supervisor>>,
    ignores_disconnect: bool,
}

impl Drop for RestoreOnDrop {
    fn drop(&mut self) {
        SUPERVISOR.set(self.supervisor.take());
        IGNORES_DISCONNECT.set(self.ignores_disconnect);
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::{Code, Db, Error, InsertMany, doc};

    /// Allows `remaining_checks` checks.
    #[derive(Default)]
    struct CountingSupervisor {
        remaining_checks: Cell<u32>,
        /// Number of parts that may be written.
        remaining_writes: Cell<u32>,
        is_disconnected: bool,
    }

    impl Supervisor for CountingSupervisor {
        fn check_cancelled(&self) -> Result<()> {
            let remaining = self.remaining_checks.get().checked_sub(1);
            self.remaining_checks
                .set(remaining.ok_or_else(|| Error::new(Code::Unavailable, "gone"))?);
            Ok(())
        }

        fn admit_long_work(&self) -> Result<()> {
            Ok(())
        }

        fn check_still_authorized(&self) -> Result<()> {
            let remaining = self.remaining_writes.get().checked_sub(1);
            self.remaining_writes
                .set(remaining.ok_or_else(|| Error::new(Code::Unauthenticated, "revoked"))?);
            Ok(())
        }

        fn check_caller_connected(&self) -> Result<()> {
            if self.is_disconnected { Err(Error::new(Code::Unavailable, "gone")) } else { Ok(()) }
        }

        fn release_cpu_permit(&self) {}
    }

    #[test]
    fn only_a_supervised_read_can_be_stopped_by_its_supervisor() {
        let supervisor = Rc::new(CountingSupervisor {
            remaining_checks: Cell::new(3),
            ..CountingSupervisor::default()
        });
        let steps =
            || (0..10 * STEPS_PER_CHECK).take_while(|_| check_cancelled().is_ok()).count() as u32;
        let step_count = with_supervisor(supervisor, steps);
        assert!((3 * STEPS_PER_CHECK..=4 * STEPS_PER_CHECK).contains(&step_count), "{step_count}");
        assert_eq!(steps(), 10 * STEPS_PER_CHECK);
    }

    fn open_temp_db() -> (Db, tempfile::TempDir) {
        let dir = tempfile::tempdir().unwrap();
        (Db::open(dir.path().join("data")).unwrap(), dir)
    }

    #[test]
    fn the_supervisor_can_stop_long_reads_and_verifications() {
        let (db, _dir) = open_temp_db();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert_many((0..1000).map(|n| doc! { "n": n })).unwrap();
        events.create_index("by_n", &["n"], Default::default()).unwrap();
        let supervised_error_code = |read: &dyn Fn() -> Result<()>| {
            let remaining = Cell::new(2);
            with_supervisor(
                Rc::new(CountingSupervisor {
                    remaining_checks: remaining,
                    ..CountingSupervisor::default()
                }),
                read,
            )
            .unwrap_err()
            .code()
        };
        let unmatched_filter = || doc! { "n": { "$gte": 0 }, "other": 1 };
        let find =
            || events.find(unmatched_filter())?.iter()?.try_for_each(|record| record.map(drop));
        let sort = || {
            events
                .find(unmatched_filter())?
                .sort("-other")?
                .iter()?
                .try_for_each(|record| record.map(drop))
        };
        let count = || events.find(doc! { "n": { "$gte": 0 } })?.count().map(drop);
        let scan = || events.scan(..).iter()?.try_for_each(|record| record.map(drop));
        let changes = || events.revisions(None, None)?.try_for_each(|record| record.map(drop));
        let reads: [&dyn Fn() -> Result<()>; 5] = [&find, &sort, &count, &scan, &changes];
        for (index, read) in reads.into_iter().enumerate() {
            assert_eq!(supervised_error_code(read), Code::Unavailable, "read {index}");
            read().unwrap();
        }
        let verify = || db.verify(&Default::default(), &|_, _| {});
        let report = with_supervisor(Rc::new(CountingSupervisor::default()), verify).unwrap();
        assert!(report.interrupted.is_some(), "{report:?}");
    }

    #[test]
    fn an_operation_whose_caller_has_left_changes_nothing() {
        let (db, _dir) = open_temp_db();
        let events = db.create_collection("events", Default::default()).unwrap();
        let supervisor =
            Rc::new(CountingSupervisor { is_disconnected: true, ..CountingSupervisor::default() });
        let hold = || events.hold("audit", &[], None);
        assert_eq!(
            with_supervisor(supervisor.clone(), hold).unwrap_err().code(),
            Code::Unavailable
        );
        assert!(events.holds().unwrap().is_empty());
        with_supervisor(supervisor, || run_ignoring_disconnect(hold)).unwrap();
    }

    #[test]
    fn no_batch_is_committed_after_the_caller_has_lost_its_rights() {
        let (db, _dir) = open_temp_db();
        let events = db.create_collection("events", Default::default()).unwrap();
        let insert = |items: usize| {
            let remaining_writes = Cell::new(2);
            let options = InsertMany { batch: 10, ..InsertMany::default() };
            let items = (0..items).map(|n| doc! { "n": n as i64 });
            let supervisor = CountingSupervisor {
                remaining_writes,
                remaining_checks: Cell::new(u32::MAX),
                ..Default::default()
            };
            let insert = || events.insert_many_with(items, options, &mut |_, _| {});
            with_supervisor(Rc::new(supervisor), insert)
        };
        let error = insert(100).unwrap_err();
        assert_eq!(error.code(), Code::Unauthenticated);
        assert!(error.detail().contains("20 items"), "{error}");
        assert_eq!(events.count().unwrap(), 20);
        assert_eq!(insert(20).unwrap().inserted, 20);
    }
}
