//! A transaction: reads and writes in any number of collections, committed atomically as one log
//! entry. Transactions are strictly serializable.
//!
//! ```text
//!   get           shared lock on the key ─────────┐
//!   scan, find    predicate over the range ───────┼─► commit: gates ─► check predicates of
//!   insert, put   exclusive locks, staged here ───┘   others ─► log ─► apply ─► release locks
//! ```
//!
//! A gate is the lock of a collection (`OpenCollection::collection_lock`). A rejected call leaves the transaction open.
//! A deadlock, a timeout or a conflict rolls it back.
//!
//! Serializability comes from strict two-phase locking:
//! - A key that was read, present or absent, stays locked shared until the transaction ends.
//! - A key that was written and its values in unique indexes stay locked exclusively.
//! - A range or filter that was read is registered as a predicate. No other transaction can commit
//!   a record that would enter or leave its result.
//!
//! Each call reads the newest committed state after its lock was granted. Nothing that was read can
//! change before the commit, so all reads are valid at the time of the commit.
//!
//! A read-only transaction takes no locks. It reads a snapshot taken at its beginning.
//!
//! A transaction that exceeds its timeout is rolled back by its next call or by the sealer
//! (`shard/open_transactions.rs`), whichever comes first. Dropping the handle rolls an open transaction
//! back.

mod guests;
mod locking;
mod options;
mod reads;
mod writes;

use std::sync::{Arc, Weak};

use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::host::memory::{Charging, TransactionMemory};
use crate::host::non_blocking;
use crate::host::supervision;
use crate::host::suspension::{self, ResumableCall};
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::sync::{Condvar, Mutex, MutexGuard};
use crate::shard::Shard;
use crate::shard::entry::Actor;
use crate::shard::epoch::EpochWritePermit;
use crate::shard::open_transactions::{ExpirableSession, SessionKey, SessionOutcome};
use crate::shard::state::{CollectionView, ShardState};
use crate::transaction::locks::{Deadline, LockManager, LockOwner, OwnerId, ScanPredicate};
use crate::transaction::write::is_item_rejection;
use crate::transaction::write_set::WriteSet;

pub use guests::{Guest, SeriesCommit};
pub use options::TransactionOptions;

/// The state of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    /// Open for calls.
    Active,
    /// All its writes are committed.
    Committed,
    /// Ended without any effect: by its caller, by an error, or by its timeout.
    RolledBack,
}

/// One transaction on a shard.
pub struct TransactionSession {
    /// A UUIDv7, which is stored in the records of the transaction.
    pub(super) id: [u8; 16],
    pub(super) shard: Arc<Shard>,
    /// The write permit from the beginning of the transaction.
    pub(super) permit: EpochWritePermit,
    /// The principal that is recorded as the author of the records.
    pub(super) actor: Actor,
    pub(super) locks: LockManager,
    /// The id under which the locks are held.
    owner_id: OwnerId,
    /// How long one call waits for a lock. Any thread can change it, without the mutex.
    lock_timeout_ms: AtomicU64,
    /// The wall time of the beginning, since the epoch.
    start_time_us: i64,
    /// When the transaction expires, which is `timeout_ms` after its beginning.
    deadline: Deadline,
    timeout_ms: u64,
    /// Its entry in the shard's list of open transactions.
    registration: SessionKey,
    /// The snapshot of a read-only transaction.
    snapshot: Option<Arc<ShardState>>,
    /// Locked for the whole of each call, so that the calls of a transaction run one at a time.
    pub(super) inner: Mutex<SessionInner>,
    /// Notified when a suspended call continues.
    call_resumed: Condvar,
}

/// The state of a transaction that its calls change, guarded by `TransactionSession::inner`.
pub(super) struct SessionInner {
    pub state: TransactionState,
    /// The error that ended the transaction, if the caller did not end it.
    failure: Option<Error>,
    /// Holds the locks and the predicates.
    pub owner: LockOwner,
    /// The uncommitted writes.
    pub write_set: WriteSet,
    /// The journals of followers whose positions the transaction revises in other groups.
    pub revised_journals: Vec<String>,
    /// The ranges and filters that it has registered as predicates.
    predicates: Vec<(CollectionId, Arc<ScanPredicate>)>,
    /// The collections that it has read, if they can move to another group.
    movable_collections_read: Vec<CollectionView>,
    /// The number of uncommitted records.
    record_count: u64,
    /// Their estimated size in a log entry.
    size_bytes: usize,
    /// The charge for the writes and the locks.
    memory: TransactionMemory,
    /// The other transactions whose writes follow its own ones in `write_set`.
    guests: Vec<guests::StagedGuest>,
    /// The call that waits without a thread (`host/suspension.rs`), with the remarks for the error of its wait.
    suspended_call: Option<(Weak<ResumableCall>, Vec<String>)>,
    /// Calls without a thread that wait for the end of this call.
    queued_calls: Vec<Weak<ResumableCall>>,
}

impl SessionInner {
    /// Must be called before the transaction has writes of `size_bytes`, or `lock_count` locks.
    fn charge_memory(&mut self, size_bytes: usize, lock_count: usize) -> Result<()> {
        /// A staged write with its entries in the maps of the write set, without key and document.
        const WRITE_BYTES: u64 = 256;
        const LOCK_BYTES: u64 = 40;
        let overhead_bytes = WRITE_BYTES * self.record_count + LOCK_BYTES * lock_count as u64;
        self.memory.grow_to(size_bytes as u64 + overhead_bytes)
    }
}

impl std::fmt::Debug for TransactionSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TransactionSession")
            .field("id", &uuid::Uuid::from_bytes(self.id))
            .finish_non_exhaustive()
    }
}

impl TransactionSession {
    /// Begins a transaction. When a transaction is retried after a deadlock, `owner` is that of the
    /// failed attempt. The new attempt keeps its age, so it has priority over younger transactions.
    pub fn begin(
        shard: &Arc<Shard>,
        locks: &LockManager,
        options: TransactionOptions,
        actor: Actor,
        owner: Option<LockOwner>,
    ) -> Result<Arc<TransactionSession>> {
        TransactionSession::begin_with_id(None, shard, locks, options, actor, owner)
    }

    /// [`TransactionSession::begin`] with the id `id`, which the parts of a transaction over several groups share.
    pub fn begin_with_id(
        id: Option<[u8; 16]>,
        shard: &Arc<Shard>,
        locks: &LockManager,
        options: TransactionOptions,
        actor: Actor,
        owner: Option<LockOwner>,
    ) -> Result<Arc<TransactionSession>> {
        options.validate()?;
        let host = &shard.env.host;
        let deadline_us = host.clock.monotonic_us() + options.timeout_ms * 1000;
        let start_time_us = host.clock.wall_us();
        let random: [u8; 10] = host.random.random_bytes();
        let start_time_ms = (start_time_us / 1000).max(0) as u64;
        let (snapshot, permit) = match options.read_only {
            true => (
                Some(shard.prepared_txn_barrier().resolved_snapshot(deadline_us)?),
                EpochWritePermit::read_only(),
            ),
            false => (None, shard.write_permit()?),
        };
        let new_id =
            || uuid::Builder::from_unix_timestamp_millis(start_time_ms, &random).into_uuid();
        let id = id.unwrap_or_else(|| new_id().into_bytes());
        let owner = owner.unwrap_or_else(|| locks.new_owner());
        Ok(Arc::new_cyclic(|session: &Weak<TransactionSession>| TransactionSession {
            id,
            shard: shard.clone(),
            permit,
            actor,
            locks: locks.clone(),
            owner_id: owner.id(),
            lock_timeout_ms: AtomicU64::new(options.lock_timeout_ms),
            start_time_us,
            deadline: Deadline::at_us(deadline_us),
            timeout_ms: options.timeout_ms,
            registration: shard.open_transactions.register(
                &shard.env,
                deadline_us,
                session.clone(),
            ),
            snapshot,
            inner: Mutex::new(SessionInner {
                state: TransactionState::Active,
                failure: None,
                owner,
                write_set: WriteSet::default(),
                predicates: Vec::new(),
                movable_collections_read: Vec::new(),
                revised_journals: Vec::new(),
                record_count: 0,
                size_bytes: 0,
                memory: TransactionMemory::default(),
                guests: Vec::new(),
                suspended_call: None,
                queued_calls: Vec::new(),
            }),
            call_resumed: Condvar::new(),
        }))
    }

    /// The id of the transaction, which is stored in its records.
    pub fn id(&self) -> uuid::Uuid {
        uuid::Uuid::from_bytes(self.id)
    }

    /// Start time, microseconds since the epoch.
    pub fn start_time_us(&self) -> i64 {
        self.start_time_us
    }

    /// The current state.
    pub fn state(&self) -> TransactionState {
        self.inner.lock().state
    }

    /// The code of the error that has ended the transaction, unless its caller has ended it.
    pub fn failure_code(&self) -> Option<Code> {
        self.inner.lock().failure.as_ref().map(Error::code)
    }

    /// Returns the collection called `name` as the transaction sees it.
    pub fn view(&self, name: &str) -> Result<CollectionView> {
        match &self.snapshot {
            Some(snapshot) => snapshot.by_name(name).cloned(),
            None => self.shard.snapshot().by_name(name).cloned(),
        }
    }

    /// Returns the collection in its newest state, or in the snapshot of a read-only transaction.
    fn current_view(&self, view: &CollectionView) -> Result<CollectionView> {
        if self.snapshot.is_some() {
            return Ok(view.clone());
        }
        view_in_state(&self.shard.snapshot(), view)
    }

    /// Records that the current thread has started to run the function of this transaction. Until
    /// [`TransactionSession::leave_function`], calls on this thread that do not use the transaction are rejected if
    /// they would wait for its locks.
    pub fn enter_function(&self) {
        self.locks.enter_transaction(self.owner_id);
    }

    /// Records that the function has returned.
    pub fn leave_function(&self) {
        self.locks.leave_transaction(self.owner_id);
    }

    /// Rolls the transaction back and releases all its locks. Does nothing if it has ended already.
    pub fn rollback(&self) {
        let mut inner = self.inner.lock();
        if inner.state == TransactionState::Active {
            self.end(&mut inner, SessionOutcome::RolledBack);
        }
    }

    /// Takes the lock owner of an ended transaction, for the next attempt.
    pub fn take_lock_owner(&self) -> LockOwner {
        std::mem::replace(&mut self.inner.lock().owner, self.locks.new_owner())
    }

    /// Runs a call on the open transaction. A rejected call leaves the transaction open. Any other
    /// error ends it.
    pub(super) fn run_call<T>(
        &self,
        call: impl FnOnce(&mut SessionInner) -> Result<T>,
    ) -> Result<T> {
        let mut inner = self.begin_call()?;
        self.check_active(&mut inner)?;
        let resume_result = self.resume_suspended_call(&mut inner);
        resume_result
            .and_then(|()| call(&mut inner))
            .map_err(|error| self.handle_error(&mut inner, error))
    }

    /// Locks the transaction for one call. While another call is suspended, this waits for its end.
    pub(super) fn begin_call(&self) -> Result<MutexGuard<'_, SessionInner>> {
        if self.snapshot.is_none() {
            // The locks outlast the call, and so do the iterators that it returns.
            Charging::UnderLock.keep();
        }
        let mut inner = match self.inner.try_lock() {
            Some(inner) => inner,
            None => {
                non_blocking::check_may_block()?;
                // Another call of the transaction is running, and may need the processor permit of this thread.
                supervision::release_cpu_permit();
                self.inner.lock()
            }
        };
        while let Some((other_call, _)) = &inner.suspended_call {
            non_blocking::check_may_block()?;
            // A strong reference to the other call could be its last one, and be dropped under the mutex.
            match (suspension::current_call(), other_call.strong_count() > 0) {
                (Some(current), true) if Arc::as_ptr(&current) == other_call.as_ptr() => break,
                (Some(current), true) => {
                    inner.queued_calls.push(Arc::downgrade(&current));
                    return Err(current.suspend(None));
                }
                (None, true) => self.call_resumed.wait(&mut inner),
                // The call was dropped and will not run again.
                (_, false) => {
                    inner.owner.abandon_wait();
                    inner.suspended_call = None;
                }
            }
        }
        Ok(inner)
    }

    /// Continues the wait of this call, if it was suspended.
    pub(super) fn resume_suspended_call(&self, inner: &mut SessionInner) -> Result<()> {
        let Some((_, remarks)) = inner.suspended_call.take() else { return Ok(()) };
        self.wake_queued_calls(inner);
        inner.owner.resume_wait().map_err(|error| remarks.iter().fold(error, Error::note))
    }

    /// Lets calls continue that wait for the end of a suspended one.
    fn wake_queued_calls(&self, inner: &mut SessionInner) {
        inner.queued_calls.drain(..).filter_map(|call| call.upgrade()).for_each(|call| call.wake());
        self.call_resumed.notify_all();
    }

    /// Ends the transaction unless `error` only rejects the current call.
    pub(super) fn handle_error(&self, inner: &mut SessionInner, error: Error) -> Error {
        if let Some(call) = suspension::current_call().filter(|_| suspension::is_suspended()) {
            inner.suspended_call = Some((Arc::downgrade(&call), error.remarks().to_vec()));
            return error;
        }
        let is_cancelled =
            error.code() == Code::LockTimeout && suspension::check_not_cancelled().is_err();
        if is_cancelled || non_blocking::needs_blocking_retry() {
            return error;
        }
        let rejects_only_this_call = !inner.guests.is_empty()
            || is_item_rejection(&error)
            || matches!(
                error.code(),
                Code::PreconditionFailed | Code::Unsupported | Code::CollectionNotFound
            );
        if rejects_only_this_call || inner.state != TransactionState::Active {
            return error;
        }
        let is_expired = error.code() == Code::LockTimeout && self.is_expired();
        let (outcome, error) = match error.code() {
            _ if is_expired => (SessionOutcome::Expired, self.expired_error()),
            Code::Deadlock => (SessionOutcome::Deadlock, error),
            _ => (SessionOutcome::Failed, error),
        };
        let error = error.note("the transaction was rolled back");
        inner.failure = Some(error.duplicate());
        self.end(inner, outcome);
        error
    }

    /// Returns an error if the transaction has ended. Ends it if its timeout has passed.
    pub(super) fn check_active(&self, inner: &mut SessionInner) -> Result<()> {
        if inner.state == TransactionState::Active && self.is_expired() {
            inner.failure = Some(self.expired_error());
            self.end(inner, SessionOutcome::Expired);
        }
        match (&inner.failure, inner.state) {
            (_, TransactionState::Active) => Ok(()),
            (Some(failure), _) => Err(failure.duplicate()),
            (None, TransactionState::Committed) => {
                Err(Error::invalid("the transaction is already committed; begin a new one"))
            }
            (None, _) => {
                Err(Error::invalid("the transaction is already rolled back; begin a new one"))
            }
        }
    }

    /// Fails with `conflict` if another node may have written since the transaction began, because that node did not
    /// know its locks.
    pub(super) fn check_write_permit_unchanged(&self) -> Result<()> {
        let is_valid = || self.shard.write_permit().is_ok_and(|permit| permit == self.permit);
        match self.snapshot.is_some() || is_valid() {
            true => Ok(()),
            false => Err(Error::new(
                Code::Conflict,
                "the leader has changed since the transaction began, so its reads may be outdated",
            )),
        }
    }

    /// Notes that the transaction reads a collection under locks.
    fn track_movable_collection_read(&self, inner: &mut SessionInner, view: &CollectionView) {
        let is_known =
            |tracked: &CollectionView| Arc::ptr_eq(&tracked.collection, &view.collection);
        if self.shard.is_replica() && !inner.movable_collections_read.iter().any(is_known) {
            inner.movable_collections_read.push(view.clone());
        }
    }

    /// Fails with `conflict` if a collection that the transaction has read has left the group. Its new group does not
    /// know the locks of the transaction.
    pub(super) fn check_not_moved(&self, inner: &SessionInner, state: &ShardState) -> Result<()> {
        let has_moved = |view: &&CollectionView| {
            let current = state.collections.get(&view.collection.id);
            view.collection.has_moved()
                || current.is_none_or(|current| !current.descriptor.status.is_owned_by_this_group())
        };
        let Some(view) = inner.movable_collections_read.iter().find(has_moved) else {
            return Ok(());
        };
        let name = &view.descriptor.name;
        Err(Error::new(Code::Conflict, format!("collection {name:?} has moved to another group")))
    }

    /// Changes how long the next calls wait for a lock.
    pub fn set_lock_timeout(&self, lock_timeout_ms: u64) {
        self.lock_timeout_ms.store(lock_timeout_ms, Ordering::Relaxed);
    }

    fn is_expired(&self) -> bool {
        self.deadline.remaining_us(self.shard.env.host.clock.monotonic_us()) == Some(0)
    }

    fn expired_error(&self) -> Error {
        let detail = format!("the transaction exceeded its timeout of {} ms", self.timeout_ms);
        Error::new(Code::TransactionExpired, detail)
    }

    pub(super) fn end(&self, inner: &mut SessionInner, outcome: SessionOutcome) {
        inner.state = match outcome {
            SessionOutcome::Committed => TransactionState::Committed,
            _ => TransactionState::RolledBack,
        };
        inner.owner.restart_keeping_age();
        inner.write_set = WriteSet::default();
        inner.memory = TransactionMemory::default();
        inner.guests.clear();
        inner.predicates.clear();
        inner.movable_collections_read.clear();
        if let Some((call, _)) = inner.suspended_call.take() {
            inner.queued_calls.push(call);
        }
        self.wake_queued_calls(inner);
        self.shard.open_transactions.unregister(self.registration, outcome);
    }
}

/// Returns the collection of `view` as of `state`.
fn view_in_state(state: &ShardState, view: &CollectionView) -> Result<CollectionView> {
    state.live_view_of(&view.collection, &view.descriptor.name).cloned()
}

impl ExpirableSession for TransactionSession {
    fn try_expire(&self) -> bool {
        let Some(mut inner) = self.inner.try_lock() else { return false };
        // The check itself ends an expired transaction.
        let _ = self.check_active(&mut inner);
        true
    }
}

impl Drop for TransactionSession {
    fn drop(&mut self) {
        let mut inner = self.inner.lock();
        if inner.state == TransactionState::Active {
            self.end(&mut inner, SessionOutcome::RolledBack);
        }
    }
}
