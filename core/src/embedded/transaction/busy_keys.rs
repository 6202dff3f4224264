//! Lets lists of operations on a busy key share one sync. A list that finds one of its keys locked waits for this lock first, and
//! offers itself to the holder. If the holder is a list too, it commits the waiting ones as its guests
//! (`transaction/session/guests.rs`). In all other cases, a list gets the lock in its turn, and runs as usual.

use std::sync::Arc;

use super::EmbeddedSession;
use crate::api::operation_list::OperationList;
use crate::api::request::RequestId;
use crate::api::transaction::CommitInfo;
use crate::error::{Code, Error, Result};
use crate::host::archive_bypass::try_without_archive;
use crate::host::sync::{Condvar, Mutex};
use crate::host::{supervision, suspension};
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::state::CollectionView;
use crate::transaction::locks::{Offer, lock_id_for_key};
use crate::transaction::session::{Guest, SeriesCommit};

/// A host executes its guests one after another, so this limits how long they delay it.
const GUESTS_MAX: usize = 128;

/// What a transaction knows of the list that it executes.
#[derive(Default)]
pub(super) struct ListState {
    /// The locks of the keys that the list revises, in its order. The commit takes them out.
    locks: Vec<u64>,
    /// The wait for a busy key. It outlasts a suspended call.
    wait: Option<KeyWait>,
}

impl std::fmt::Debug for ListState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ListState").finish_non_exhaustive()
    }
}

#[derive(Clone)]
struct KeyWait {
    /// The position of the key among the revised ones.
    position: usize,
    view: CollectionView,
    key: String,
    list: Arc<WaitingList>,
}

/// The offer of a list.
struct WaitingList {
    operations: OperationList,
    request: Option<RequestId>,
    guest: Guest,
    is_cancelled: Box<dyn Fn() -> bool + Send + Sync>,
    progress: Mutex<Progress>,
    /// Notified when a host has finished with the list.
    host_finished: Condvar,
}

enum Progress {
    Offered,
    /// A host is executing the list.
    Taken,
    /// A host has committed the list, or has failed with an unknown outcome.
    Executed(Result<CommitInfo>),
    /// No host has stored the list, and none will.
    Closed,
}

impl WaitingList {
    /// Ends the offer. Returns the result if a host has executed the list, and waits for a host that is at work.
    fn close(&self) -> Option<Result<CommitInfo>> {
        let mut progress = self.progress.lock();
        while matches!(*progress, Progress::Taken) {
            supervision::release_cpu_permit();
            self.host_finished.wait(&mut progress);
        }
        match std::mem::replace(&mut *progress, Progress::Closed) {
            Progress::Executed(result) => Some(result),
            _ => None,
        }
    }
}

/// A list that a host has taken. Its owner gets `result` when this is dropped, also after a panic.
struct TakenList {
    list: Arc<WaitingList>,
    result: Option<Result<CommitInfo>>,
}

impl TakenList {
    /// Returns `None` if the owner has ended its offer.
    fn take(offer: Offer) -> Option<TakenList> {
        let list: Arc<WaitingList> = offer.downcast().ok()?;
        let mut progress = list.progress.lock();
        let Progress::Offered = *progress else { return None };
        *progress = Progress::Taken;
        drop(progress);
        Some(TakenList { list, result: None })
    }
}

impl Drop for TakenList {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let error = Error::new(Code::Internal, "the commit of this transaction has failed");
            self.result.get_or_insert(Err(error.with_unknown_outcome()));
        }
        *self.list.progress.lock() =
            self.result.take().map_or(Progress::Closed, Progress::Executed);
        self.list.host_finished.notify_one();
    }
}

impl EmbeddedSession {
    /// If a key of `list` is busy, waits for it. Returns the commit if the holder of the key has executed the list.
    pub(super) fn offer_list(
        &self,
        list: &OperationList,
        request: Option<&RequestId>,
    ) -> Result<Option<CommitInfo>> {
        let suspended_wait = self.list.lock().wait.take();
        let is_resumed = suspended_wait.is_some();
        let Some(wait) = suspended_wait.or_else(|| self.find_busy_key(list, request)) else {
            return Ok(None);
        };
        let offer = (!is_resumed).then(|| wait.list.clone() as Offer);
        let wait_result = self.session.wait_for_host(&wait.view, &wait.key, offer);
        if suspension::is_suspended() {
            self.list.lock().wait = Some(wait);
            return wait_result.map(|()| None);
        }
        // The result of a host counts, also if the wait has timed out or was cancelled meanwhile.
        if let Some(result) = wait.list.close() {
            return result.inspect(|_| self.session.end_as_guest()).map(Some);
        }
        wait_result?;
        // Lists that name their keys in the same order must not deadlock.
        let earlier_locks = self.list.lock().locks[..wait.position].to_vec();
        if earlier_locks.into_iter().any(|lock| self.database.locks.is_held(lock)) {
            self.session.release_unused_lock();
        }
        Ok(None)
    }

    /// Notes the locks that `list` needs, and returns the first one that another transaction holds.
    fn find_busy_key(&self, list: &OperationList, request: Option<&RequestId>) -> Option<KeyWait> {
        if self.options.read_only || !list.is_short_write() {
            return None;
        }
        let state = self.database.shard.snapshot();
        // The operation itself reports a missing collection.
        let keys = list.revised_keys().map(|(name, key)| Some((state.by_name(name).ok()?, key)));
        let keys: Vec<(&CollectionView, &str)> = keys.collect::<Option<_>>()?;
        let locks =
            keys.iter().map(|(view, key)| lock_id_for_key(view.collection.id, key.as_bytes()));
        let locks: Vec<u64> = locks.collect();
        let position = locks.iter().position(|lock| self.database.locks.is_held(*lock));
        self.list.lock().locks = locks;
        let position = position?;
        let list = Arc::new(WaitingList {
            operations: list.clone(),
            request: request.copied(),
            guest: self.session.as_guest(),
            is_cancelled: Box::new(suspension::cancellation_probe()),
            progress: Mutex::new(Progress::Offered),
            host_finished: Condvar::new(),
        });
        let (view, key) = keys[position];
        Some(KeyWait { position, view: view.clone(), key: key.to_owned(), list })
    }

    /// Commits this transaction together with the lists that wait for its keys. Returns `None` if it has to commit by itself.
    pub(super) fn commit_with_waiting_lists(
        &self,
        idempotency_key: Option<IdempotencyKey>,
    ) -> Option<Result<CommitInfo>> {
        let locks = std::mem::take(&mut self.list.lock().locks);
        let mut offers = Vec::new();
        for lock in locks {
            offers.extend(self.database.locks.take_offers(lock, GUESTS_MAX - offers.len()));
        }
        if offers.is_empty() {
            return None;
        }
        // Other callers wait for these steps, so they cannot be suspended.
        suspension::run_cancellable(|| {
            let taken_lists = offers.into_iter().filter_map(TakenList::take);
            let guests: Vec<TakenList> = taken_lists.filter(|it| self.stage(&it.list)).collect();
            self.session
                .commit_with_guests(idempotency_key, |commits| self.deliver(guests, commits))
        })
    }

    /// Makes the writes of a waiting list. If this fails, the list gets the error when it runs by itself.
    fn stage(&self, list: &WaitingList) -> bool {
        let (name, idempotency_key) = self.name_or_key(list.request.as_ref());
        // The first name of a database needs commits of its own.
        if name.is_some() && self.database.name_secret.get().is_none() {
            return false;
        }
        let write = || {
            list.operations.write_in(self)?;
            name.map_or(Ok(()), |name| self.claim_name(&name, self.session.staged_parts()?))
        };
        // As in any write, the check for a cancellation follows the locks.
        self.session.stage_guest(&list.guest, idempotency_key, || {
            matches!(try_without_archive(write), Some(Ok(()))) && !(list.is_cancelled)()
        })
    }

    /// Gives the guests their results, and returns that of the host. After a definite failure, they continue to wait.
    fn deliver(
        &self,
        mut guests: Vec<TakenList>,
        commits: Result<Vec<SeriesCommit>>,
    ) -> Result<CommitInfo> {
        let mut results: Vec<Result<CommitInfo>> = match commits {
            Ok(commits) => commits.into_iter().map(|it| Ok(CommitInfo::from(it))).collect(),
            Err(error) if !error.outcome_unknown() => return Err(error),
            Err(error) => (0..=guests.len()).map(|_| Err(error.duplicate())).collect(),
        };
        let owners: Vec<_> = guests.iter().map(|it| it.list.guest.owner).collect();
        for (guest, result) in guests.iter_mut().zip(results.drain(1..)) {
            guest.result = Some(result);
        }
        drop(guests);
        self.database.locks.skip_waits(&owners);
        results.remove(0)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
