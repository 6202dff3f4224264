//! The open branches on the leader of a group. A branch is the part of a transaction in one group: an ordinary
//! transaction, with the id that all its branches share.
//!
//! Nothing here is replicated. A new leader knows no branches, so their transactions fail with `conflict` and run
//! again.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::engine::Records;
use crate::embedded::transaction::EmbeddedSession;
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::shard::epoch::EpochWritePermit;
use crate::shard::prepared::TxnId;

/// A branch is rolled back if its coordinator sends no heartbeat for this time.
const BRANCH_LEASE_US: u64 = 3_000_000;
/// A coordinator sends a heartbeat twice a second. It counts as running for this time afterwards.
const COORDINATOR_ALIVE_US: u64 = 1_500_000;
/// A branch that waits for a snapshot asks again within this time.
const COMMIT_RETRY_WINDOW_US: u64 = 50_000;
/// The rest of a scan is dropped if no one asks for it within this time.
const CURSOR_TTL_US: u64 = 120_000_000;
/// How long a late commit is refused. Its branch has expired long before.
const FENCE_TTL_US: u64 = 60_000_000;

/// The branches of one replica. All times are monotonic microseconds.
#[derive(Default)]
pub struct OpenBranches(Mutex<BranchTable>);

/// The state of `OpenBranches`. Its one mutex orders the beginning of a commit against snapshots and fences.
#[derive(Default)]
struct BranchTable {
    /// The branches by transaction. A branch is rolled back and dropped without the lock of this
    /// table.
    branches: BTreeMap<TxnId, Branch>,
    /// The consistent snapshots that hold commits back, by id. While there is one, no further commit begins.
    commit_holds: BTreeMap<TxnId, CommitHold>,
    /// The slots of requests that must not commit any more, each with the end of this refusal.
    fenced_slots: BTreeMap<[u8; 16], u64>,
    /// Scans that have more records, each with its expiry time.
    cursors: BTreeMap<u64, (u64, Records)>,
}

/// Holds back the commits over several groups while a consistent snapshot is taken.
struct CommitHold {
    /// When commits continue even if the hold was not released.
    expires_us: u64,
    /// The permit under which the running commits have ended. `None` until they have.
    drained_permit: Option<EpochWritePermit>,
}

struct Branch {
    session: Arc<EmbeddedSession>,
    /// When the last call or heartbeat of its coordinator arrived.
    last_heartbeat_us: u64,
    /// Whether its commit has begun. A snapshot waits for its end.
    has_begun_commit: bool,
    /// Until when it counts as waiting for the end of a snapshot. Further snapshots let it go first.
    waits_until_us: u64,
    /// The slot of the request that commits it at the moment.
    committing_slot: Option<[u8; 16]>,
}

fn unknown_branch_error(txn: TxnId) -> Error {
    let detail =
        format!("a group does not know transaction {txn} any more, because its leader has changed");
    Error::new(Code::Conflict, detail)
}

impl OpenBranches {
    /// Adds a branch.
    pub fn add(&self, txn: TxnId, session: EmbeddedSession, now_us: u64) -> Arc<EmbeddedSession> {
        let session = Arc::new(session);
        let branch = Branch {
            session: session.clone(),
            last_heartbeat_us: now_us,
            has_begun_commit: false,
            waits_until_us: 0,
            committing_slot: None,
        };
        let _replaced = self.0.lock().branches.insert(txn, branch);
        session
    }

    /// Returns a branch. It does not expire while the caller holds it.
    pub fn get(&self, txn: TxnId) -> Result<Arc<EmbeddedSession>> {
        self.0
            .lock()
            .branches
            .get(&txn)
            .map(|branch| branch.session.clone())
            .ok_or_else(|| unknown_branch_error(txn))
    }

    /// Records a heartbeat of the coordinators of these transactions.
    pub fn record_heartbeat(&self, txns: &[TxnId], now_us: u64) {
        let mut table = self.0.lock();
        for txn in txns {
            table.branches.entry(*txn).and_modify(|branch| branch.last_heartbeat_us = now_us);
        }
    }

    /// Removes a branch, and rolls it back unless it has ended.
    pub fn end(&self, txn: TxnId) {
        let session = self.get(txn);
        // It counts for snapshots until it has released its locks.
        session.iter().for_each(|embedded_session| embedded_session.session.rollback());
        let _removed = self.0.lock().branches.remove(&txn);
    }

    /// Rolls all branches back.
    pub fn end_all(&self) {
        let table = std::mem::take(&mut *self.0.lock());
        table.branches.values().for_each(|branch| branch.session.session.rollback());
    }

    /// Rolls back branches whose coordinator is silent, and forgets everything else whose time is over.
    pub fn expire(&self, now_us: u64) {
        let mut table = self.0.lock();
        table.commit_holds.retain(|_, hold| hold.expires_us > now_us);
        table.fenced_slots.retain(|_, expires_us| *expires_us > now_us);
        let cursors: Vec<_> =
            table.cursors.extract_if(.., |_, (expires_us, _)| *expires_us <= now_us).collect();
        let is_abandoned = |_: &TxnId, branch: &mut Branch| {
            branch.last_heartbeat_us + BRANCH_LEASE_US <= now_us
                && Arc::strong_count(&branch.session) == 1
        };
        let abandoned: Vec<_> = table.branches.extract_if(.., is_abandoned).collect();
        drop(table);
        drop((abandoned, cursors));
    }

    /// Records that the commit of a branch begins. Returns false if it has to wait for a snapshot.
    pub fn try_begin_commit(&self, txn: TxnId, now_us: u64) -> Result<bool> {
        let mut table = self.0.lock();
        let are_commits_held = table.commit_holds.values().any(|hold| hold.expires_us > now_us);
        let branch = table.branches.get_mut(&txn).ok_or_else(|| unknown_branch_error(txn))?;
        branch.has_begun_commit = !are_commits_held;
        branch.waits_until_us = if are_commits_held { now_us + COMMIT_RETRY_WINDOW_US } else { 0 };
        Ok(!are_commits_held)
    }

    /// Whether the commit of a transaction over several groups has begun here and not ended.
    pub fn has_begun_commit(&self) -> bool {
        self.0.lock().branches.values().any(|branch| branch.has_begun_commit)
    }

    /// Whether the commit of `txn` has begun here, and its coordinator still runs.
    pub fn has_active_commit(&self, txn: TxnId, now_us: u64) -> bool {
        let table = self.0.lock();
        table.branches.get(&txn).is_some_and(|it| {
            it.has_begun_commit && now_us < it.last_heartbeat_us + COORDINATOR_ALIVE_US
        })
    }

    /// Lets no further branch begin its commit for `duration_us`. Returns false if branches wait for an earlier
    /// snapshot. Otherwise overlapping snapshots could keep them waiting for ever.
    pub fn try_hold_commits(&self, snapshot_id: TxnId, now_us: u64, duration_us: u64) -> bool {
        let mut table = self.0.lock();
        let has_no_waiters = table.branches.values().all(|branch| branch.waits_until_us <= now_us);
        if has_no_waiters {
            let hold = CommitHold { expires_us: now_us + duration_us, drained_permit: None };
            table.commit_holds.insert(snapshot_id, hold);
        }
        has_no_waiters
    }

    /// Records that all commits have ended for which a snapshot has waited.
    pub fn mark_drained(&self, snapshot_id: TxnId, permit: EpochWritePermit) {
        self.0
            .lock()
            .commit_holds
            .entry(snapshot_id)
            .and_modify(|hold| hold.drained_permit = Some(permit));
    }

    /// Ends a hold. Returns its permit if it has lasted until now.
    pub fn release_hold(&self, snapshot_id: TxnId, now_us: u64) -> Option<EpochWritePermit> {
        self.0
            .lock()
            .commit_holds
            .remove(&snapshot_id)
            .filter(|hold| hold.expires_us > now_us)?
            .drained_permit
    }

    /// Records that the request on `request_slot` commits a branch. Fails if a client has learned that this request is
    /// not committed.
    pub fn register_committing_request(&self, txn: TxnId, request_slot: [u8; 16]) -> Result<()> {
        let mut table = self.0.lock();
        if table.fenced_slots.contains_key(&request_slot) {
            let detail = format!(
                "transaction {txn} was given up, because its client has continued at another node"
            );
            return Err(Error::new(Code::Conflict, detail));
        }
        table.branches.get_mut(&txn).ok_or_else(|| unknown_branch_error(txn))?.committing_slot =
            Some(request_slot);
        Ok(())
    }

    /// Refuses later commits of the request on `request_slot`.
    pub fn fence(&self, request_slot: [u8; 16], now_us: u64) {
        self.0.lock().fenced_slots.insert(request_slot, now_us + FENCE_TTL_US);
    }

    /// Whether the request on `request_slot` commits a branch at the moment.
    pub fn is_committing(&self, request_slot: [u8; 16]) -> bool {
        self.0.lock().branches.values().any(|branch| branch.committing_slot == Some(request_slot))
    }

    /// Keeps the rest of a scan under the number `cursor`.
    pub fn store_cursor(&self, cursor: u64, records: Records, now_us: u64) {
        self.0.lock().cursors.insert(cursor, (now_us + CURSOR_TTL_US, records));
    }

    /// Takes the rest of a scan.
    pub fn take_cursor(&self, cursor: u64) -> Option<Records> {
        self.0.lock().cursors.remove(&cursor).map(|(_, records)| records)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::{Db, TransactionOptions};

    const TXN: TxnId = TxnId([1; 16]);

    fn open_one_branch(db: &Db) -> OpenBranches {
        let session = EmbeddedSession::begin_branch(
            db.database(),
            TXN.0,
            TransactionOptions::default(),
            None,
        );
        let branches = OpenBranches::default();
        branches.add(TXN, session.unwrap(), 0);
        branches
    }

    #[test]
    fn a_commit_that_waits_for_a_snapshot_runs_before_the_next_snapshot() {
        let db = Db::open(":memory:").unwrap();
        let first = TxnId([2; 16]);
        let second = TxnId([3; 16]);
        let branches = open_one_branch(&db);
        assert!(branches.try_hold_commits(first, 0, 1_000_000));
        assert!(!branches.try_begin_commit(TXN, 10).unwrap());
        assert!(!branches.try_hold_commits(second, 20, 1_000_000));
        branches.release_hold(first, 30);
        assert!(branches.try_begin_commit(TXN, 40).unwrap());
        assert!(branches.try_hold_commits(second, 50, 1_000_000));
    }

    #[test]
    fn a_commit_advances_as_long_as_its_coordinator_is_heard() {
        let db = Db::open(":memory:").unwrap();
        let branches = open_one_branch(&db);
        assert!(!branches.has_active_commit(TXN, 0));
        assert!(branches.try_begin_commit(TXN, 0).unwrap());
        branches.record_heartbeat(&[TXN], 9_000_000);
        assert!(branches.has_active_commit(TXN, 9_000_000 + COORDINATOR_ALIVE_US - 1));
        assert!(!branches.has_active_commit(TXN, 9_000_000 + COORDINATOR_ALIVE_US));
    }
}
