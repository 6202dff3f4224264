//! Commits several transactions on one key with one sync. A key stays locked until its write is durable. So a busy key would get
//! only one commit for each sync.
//!
//! Instead, the holder of the lock executes waiting transactions as its *guests*, after its own writes. Each guest reads the
//! writes before it, and is a log entry of its own, with its own id and time. The host holds all locks until the whole series
//! is durable. So the result is the same as if the transactions had run one after another.
//!
//! A host never waits or fails for a guest. It takes back a guest that is refused or needs a busy lock, and this guest then
//! runs by itself.

use std::ops::Range;

use crate::error::{Error, Result};
use crate::host::suspension;
use crate::shard::commit::call_write_tracker;
use crate::shard::commit::committer::CommitWork;
use crate::shard::commit::throttle::throttle_non_blocking;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::entry::{Actor, BatchBuilder, Proposal};
use crate::shard::epoch::EpochWritePermit;
use crate::shard::open_transactions::SessionOutcome;
use crate::shard::state::CollectionView;
use crate::transaction::commit::{CommittedRecord, CommittedTransaction, not_leader_to_conflict};
use crate::transaction::locks::{LockMode, Offer, OwnerId, lock_id_for_key};
use crate::transaction::session::locking::with_locked_key;
use crate::transaction::session::{SessionInner, TransactionSession, TransactionState};

/// A host takes no more guests when the series has this size.
const SERIES_BYTES_MAX: usize = 256 << 10;

/// A transaction that another one can execute.
#[derive(Debug)]
pub struct Guest {
    id: [u8; 16],
    actor: Actor,
    permit: EpochWritePermit,
    /// The owner that waits for the lock.
    pub owner: OwnerId,
}

/// A guest in the write set of its host.
pub(super) struct StagedGuest {
    id: [u8; 16],
    idempotency_key: Option<IdempotencyKey>,
    /// The number and the size of the writes before it.
    first_ordinal: u64,
    earlier_bytes: usize,
}

/// The result of one transaction of a series.
pub struct SeriesCommit {
    /// The id of the transaction.
    pub id: uuid::Uuid,
    /// Commit time, microseconds since the epoch.
    pub time_us: i64,
    /// Its records, in the order in which they were written.
    pub records: Vec<CommittedRecord>,
}

impl SessionInner {
    /// The ordinals of the writes of the last guest, or of all writes if there is no guest.
    pub(super) fn current_ordinals(&self) -> Range<u64> {
        self.guests.last().map_or(0, |guest| guest.first_ordinal)..self.record_count
    }

    /// Takes back the writes of all guests after the first `count`. Their locks stay.
    fn keep_guests(&mut self, count: usize) {
        let Some(first_removed) = self.guests.get(count) else { return };
        self.write_set.truncate(first_removed.first_ordinal);
        self.record_count = first_removed.first_ordinal;
        self.size_bytes = first_removed.earlier_bytes;
        self.guests.truncate(count);
    }
}

impl TransactionSession {
    /// Describes this transaction for a host.
    pub fn as_guest(&self) -> Guest {
        Guest { id: self.id, actor: self.actor.clone(), permit: self.permit, owner: self.owner_id }
    }

    /// Waits until the transaction has locked `key`, or until the holder of this lock has executed `offer`. The transaction
    /// must not hold other locks, because its host would need them. Without an offer, this only continues the wait of a suspended
    /// call.
    pub fn wait_for_host(
        &self,
        view: &CollectionView,
        key: &str,
        offer: Option<Offer>,
    ) -> Result<()> {
        let lock = lock_id_for_key(view.collection.id, key.as_bytes());
        self.run_call(|inner| match offer {
            Some(offer) => inner
                .owner
                .lock_busy(lock, LockMode::Exclusive, Some(offer), self.lock_deadline())
                .map_err(|error| with_locked_key(error, view, key.as_bytes())),
            None => Ok(()),
        })
    }

    /// Releases the lock of [`TransactionSession::wait_for_host`]. The transaction has not read anything under it.
    pub fn release_unused_lock(&self) {
        self.inner.lock().owner.restart_keeping_age();
    }

    /// Ends this transaction after its host has committed it.
    pub fn end_as_guest(&self) {
        call_write_tracker::record_commit(self.permit);
        let mut inner = self.inner.lock();
        if inner.state == TransactionState::Active {
            self.end(&mut inner, SessionOutcome::Committed);
        }
    }

    /// Lets `write` make the writes of `guest` in this transaction. Takes them back unless it returns true.
    pub fn stage_guest(
        &self,
        guest: &Guest,
        idempotency_key: Option<IdempotencyKey>,
        write: impl FnOnce() -> bool,
    ) -> bool {
        let mut inner = self.inner.lock();
        let is_similar = guest.actor == self.actor && guest.permit == self.permit;
        if !is_similar || inner.size_bytes > SERIES_BYTES_MAX {
            return false;
        }
        let earlier_count = inner.guests.len();
        let (first_ordinal, earlier_bytes) = (inner.record_count, inner.size_bytes);
        inner.guests.push(StagedGuest {
            id: guest.id,
            idempotency_key,
            first_ordinal,
            earlier_bytes,
        });
        drop(inner);
        let is_staged = write();
        if !is_staged {
            self.inner.lock().keep_guests(earlier_count);
        }
        is_staged
    }

    /// Commits this transaction and its guests, and ends it. `deliver` gets their results before the locks are released.
    ///
    /// Returns `None` if there are no guests, or if the commit would have to wait or to check the writes again. The transaction
    /// is then as it was before its first guest, and its own commit finds out whether the cause concerns it.
    pub fn commit_with_guests<T>(
        &self,
        idempotency_key: Option<IdempotencyKey>,
        deliver: impl FnOnce(Result<Vec<SeriesCommit>>) -> T,
    ) -> Option<T> {
        let inner = &mut *self.inner.lock();
        if inner.guests.is_empty() || self.check_active(inner).is_err() {
            return None;
        }
        inner.write_set.remove_empty_collections();
        let collections = inner.write_set.collections();
        let size_bytes = || inner.size_bytes as u64;
        let is_admitted =
            collections.iter().all(|it| throttle_non_blocking(&self.shard, it, size_bytes).is_ok());
        let gates: Vec<_> = collections.iter().map(|it| it.collection_lock.read()).collect();
        if !is_admitted || !self.is_series_unhindered(inner) {
            inner.keep_guests(0);
            return None;
        }
        let host = StagedGuest { id: self.id, idempotency_key, first_ordinal: 0, earlier_bytes: 0 };
        let members: Vec<StagedGuest> = [host].into_iter().chain(inner.guests.drain(..)).collect();
        let ends = members[1..].iter().map(|next| next.first_ordinal).chain([inner.record_count]);
        let ordinals: Vec<Range<u64>> =
            members.iter().zip(ends).map(|(member, end)| member.first_ordinal..end).collect();
        let proposals =
            members.iter().zip(&ordinals).map(|(it, range)| self.encode(inner, it, range));
        let outcome = self.shard.commit(CommitWork::Series(proposals.collect()));
        drop(gates);
        let commits = outcome.map(|outcome| {
            suspension::note_committed_write();
            let times = outcome.time_us..;
            let mut records = CommittedTransaction::new(inner, outcome).records().into_iter();
            let commits = members.iter().zip(ordinals).zip(times);
            let commits = commits.map(|((member, ordinals), time_us)| SeriesCommit {
                id: uuid::Uuid::from_bytes(member.id),
                time_us,
                records: records.by_ref().take(ordinals.count()).collect(),
            });
            commits.collect()
        });
        let outcome =
            commits.as_ref().map_or(SessionOutcome::Failed, |_| SessionOutcome::Committed);
        let result = deliver(commits.map_err(with_rollback));
        self.end(inner, outcome);
        Some(result)
    }

    /// Whether the series can be committed at once. The caller holds its gates.
    fn is_series_unhindered(&self, inner: &SessionInner) -> bool {
        let state = self.shard.snapshot();
        // Each transaction in a followed collection has to revise the follower's position itself.
        let needs_no_check = |id| {
            state
                .live_view(id)
                .is_some_and(|view| view.descriptor.check_follower_write(|_| false).is_ok())
                && !inner.owner.may_conflict_with_predicates(id)
        };
        inner.write_set.iter().all(|part| needs_no_check(part.collection.id))
            && matches!(self.has_current_schemas(inner), Ok(true))
            && suspension::check_not_cancelled().is_ok()
    }

    fn encode(
        &self,
        inner: &mut SessionInner,
        member: &StagedGuest,
        ordinals: &Range<u64>,
    ) -> Proposal {
        let mut batch =
            BatchBuilder::new(self.permit, Some(member.id)).with_actor(self.actor.clone());
        inner.write_set.iter_mut().for_each(|part| part.encode(ordinals, &mut batch));
        batch.finish().with_idempotency_key(member.idempotency_key)
    }
}

fn with_rollback(error: Error) -> Error {
    match not_leader_to_conflict(error) {
        error if error.outcome_unknown() => error,
        error => error.note("the transaction was rolled back"),
    }
}
