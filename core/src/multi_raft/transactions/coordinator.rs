//! A transaction on the node that serves its client. This node sends each read and write to a branch on the leader of
//! the collection's group, and stores nothing itself. `commit.rs` ends the transaction.
//!
//! Each group finds deadlocks among its own locks at once. A cycle over several groups ends by time: a transaction
//! with several branches waits at most a second for a lock, then fails with `deadlock` and runs again.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use blockdb_proto::{Message, v1};

use super::branch_calls::{
    BranchCountCall, BranchReadCall, BranchScope, BranchSearchCall, BranchWriteCall, HeartbeatCall,
    RollbackBranchCall,
};
use super::branch_cursor::BranchCursor;
use super::consistent_snapshot::{BeginSnapshotReadCall, ConsistentSnapshot};
use super::named_writes::{ClaimNameCall, ListStagedPartsCall};
use crate::api::engine::{Records, TransactionSession};
use crate::api::find::FindQuery;
use crate::api::range::KeyedDocument;
use crate::api::record::Record;
use crate::api::request::{RequestId, RequestName, unknown_unless_refused};
use crate::api::retries::{RetryTimer, is_retryable_abort};
use crate::api::transaction::CommitInfo;
use crate::client::wire;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::host::call_timeout;
use crate::host::sync::Mutex;
use crate::multi_raft::rpc::calls::GroupCall;
use crate::multi_raft::rpc::router::{GroupRouter, LEADER_WAIT_TIMEOUT, is_outcome_unknown};
use crate::named_writes::NAMES_COLLECTION;
use crate::proof::answer::followed::{JOURNAL_POSITION_KEY, is_journal_name};
use crate::shard::entry::Actor;
use crate::shard::prepared::TxnId;
use crate::shard::read::KeyRange;
use crate::shard::state::directory::ShardDirectory;
use crate::transaction::{TransactionOptions, TransactionState};

/// The longest wait for a lock of a transaction with several branches. Each transaction takes a random time between
/// half of this and all of it, so that usually only one of a cycle gives way.
const DEADLOCK_TIMEOUT_MS: u64 = 1_000;
/// The last bytes of a transaction's id contain the number of its coordinator.
const NODE_ID_BYTES: usize = 3;

/// Returns the node that coordinates the transaction with this id, if it began in a cluster with several groups.
pub fn transaction_coordinator(id: &str) -> Option<u64> {
    let id = uuid::Uuid::try_parse(id).ok()?;
    Some(id.as_u64_pair().1 & ((1 << (8 * NODE_ID_BYTES)) - 1))
}

/// The open transactions of this node, each with the nodes and groups of its branches.
#[derive(Default)]
pub struct OpenTransactions(Mutex<BTreeMap<TxnId, Vec<(u64, u32)>>>);

impl GroupRouter {
    /// Tells the branches of all open transactions of this node that it still runs. Must be called twice a second.
    pub fn send_branch_heartbeats(&self) {
        let mut by_replica = BTreeMap::<(u64, u32), Vec<TxnId>>::new();
        for (txn, branches) in self.open_transactions.0.lock().iter() {
            branches.iter().for_each(|replica| by_replica.entry(*replica).or_default().push(*txn));
        }
        for ((node, group), txns) in by_replica {
            self.send_one_way(node, group, &HeartbeatCall { txns });
        }
    }

    /// Returns a new id for a transaction or a snapshot.
    pub(in crate::multi_raft) fn new_txn_id(&self) -> TxnId {
        let host = &self.group_zero_database.shard.env.host;
        let mut id = TxnId::new(host.clock.wall_us(), &*host.random);
        id.0[16 - NODE_ID_BYTES..]
            .copy_from_slice(&self.node_id.to_be_bytes()[8 - NODE_ID_BYTES..]);
        id
    }
}

/// An open transaction. Dropping it rolls it back.
pub struct TxnCoordinator {
    /// Sends the calls to the branches.
    pub(in crate::multi_raft) router: Arc<GroupRouter>,
    /// The id that all branches share.
    pub(in crate::multi_raft) txn: TxnId,
    /// The timeouts, and whether the transaction is read-only.
    pub(in crate::multi_raft) options: TransactionOptions,
    /// The principal that the branches record as the writer.
    actor: Actor,
    /// When it began, in microseconds since 1970.
    started_us: i64,
    /// When it expires, in monotonic microseconds.
    deadline_us: u64,
    /// The directory of the snapshot, if it is read-only.
    snapshot_directory: Option<Arc<ShardDirectory>>,
    /// Locked during each call, so that the calls of one transaction run one at a time.
    progress: Mutex<TxnProgress>,
}

/// The changing state of a transaction. The mutex `TxnCoordinator::progress` guards it.
pub(in crate::multi_raft) struct TxnProgress {
    state: TransactionState,
    /// The error that has ended it, if the caller has not.
    failure: Option<Error>,
    /// For each group with a branch, the node of this branch.
    pub branches: BTreeMap<u32, u64>,
    /// The group of each write, in the order of the calls.
    pub write_groups: Vec<u32>,
    /// Whether it also writes the record of its name, in group 0.
    pub has_name_record: bool,
    /// The journals of followers that it revises.
    pub journals: Vec<String>,
    /// The group of each collection that it has used.
    collection_groups: BTreeMap<String, u32>,
}

impl fmt::Debug for TxnCoordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TxnCoordinator").field("txn", &self.txn).finish_non_exhaustive()
    }
}

impl TxnCoordinator {
    /// Begins a transaction. A read-only one takes a snapshot of all groups now.
    pub fn begin(
        router: &Arc<GroupRouter>,
        options: TransactionOptions,
        actor: &Actor,
    ) -> Result<Self> {
        options.validate()?;
        router.group_zero_database.check_open()?;
        let started_us = router.group_zero_database.shard.env.host.clock.wall_us();
        let deadline_us = router.now_us() + options.timeout_ms * 1000;
        let (txn, snapshot_directory, branches) = if options.read_only {
            let snapshot = ConsistentSnapshot::take(router, &[], |snapshot_id| {
                BeginSnapshotReadCall { snapshot_id, options }
            })?;
            (snapshot.id, Some(snapshot.directory), snapshot.leaders)
        } else {
            (router.new_txn_id(), None, BTreeMap::new())
        };
        let replicas = branches.iter().map(|(group, node)| (*node, *group));
        router.open_transactions.0.lock().insert(txn, replicas.collect());
        let state = TransactionState::Active;
        let write_groups = Vec::new();
        let collection_groups = BTreeMap::new();
        let progress = Mutex::new(TxnProgress {
            state,
            failure: None,
            branches,
            write_groups,
            has_name_record: false,
            journals: Vec::new(),
            collection_groups,
        });
        Ok(TxnCoordinator {
            router: router.clone(),
            txn,
            options,
            actor: actor.clone(),
            started_us,
            deadline_us,
            snapshot_directory,
            progress,
        })
    }

    /// Runs a call on the open transaction. An error that is more than a refusal of this call ends the transaction.
    fn run_if_active<T>(&self, call: impl FnOnce(&mut TxnProgress) -> Result<T>) -> Result<T> {
        let mut progress = self.progress.lock();
        self.check_active(&mut progress)?;
        call(&mut progress).map_err(|error| {
            if ends_transaction(&error) { self.fail(&mut progress, error) } else { error }
        })
    }

    /// Fails if the transaction has ended. Ends it if its time is over.
    fn check_active(&self, progress: &mut TxnProgress) -> Result<()> {
        if progress.state == TransactionState::Active && self.router.now_us() >= self.deadline_us {
            let detail =
                format!("the transaction exceeded its timeout of {} ms", self.options.timeout_ms);
            self.fail(progress, Error::new(Code::TransactionExpired, detail));
        }
        match (&progress.failure, progress.state) {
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

    fn fail(&self, progress: &mut TxnProgress, error: Error) -> Error {
        progress.failure = Some(error.duplicate());
        self.end(progress, TransactionState::RolledBack);
        error
    }

    /// Ends the branches that are left. If a message is lost, its branch ends when it gets no more heartbeats.
    fn end(&self, progress: &mut TxnProgress, state: TransactionState) {
        progress.state = state;
        self.router.open_transactions.0.lock().remove(&self.txn);
        for (group, node) in std::mem::take(&mut progress.branches) {
            self.router.send_one_way(node, group, &RollbackBranchCall { txn: self.txn });
        }
    }

    /// How long a call waits for a lock if the transaction has branches in other groups, or not.
    pub(in crate::multi_raft) fn lock_timeout_ms(&self, has_other_branches: bool) -> u64 {
        let configured_ms = call_timeout::clamp_to_lock_timeout_ms(self.options.lock_timeout_ms);
        let random = u64::from(u16::from_le_bytes([self.txn.0[10], self.txn.0[11]]));
        if has_other_branches {
            configured_ms.min(DEADLOCK_TIMEOUT_MS - random % (DEADLOCK_TIMEOUT_MS / 2))
        } else {
            configured_ms
        }
    }

    /// Translates the error of a branch that has waited up to `lock_timeout_ms` for locks.
    pub(in crate::multi_raft) fn translate_branch_error(
        &self,
        error: Error,
        lock_timeout_ms: u64,
    ) -> Error {
        match error.code() {
            Code::LockTimeout
                if lock_timeout_ms
                    < call_timeout::clamp_to_lock_timeout_ms(self.options.lock_timeout_ms) =>
            {
                Error::new(Code::Deadlock, error.detail())
                    .note("it may be a deadlock over several groups")
            }
            _ => conflict_if_branch_lost(error),
        }
    }

    /// Sends a read or a write to the branch in the group of the collection `name`. Also returns this group.
    fn send<C: GroupCall>(
        &self,
        progress: &mut TxnProgress,
        name: &str,
        make_call: impl Fn(BranchScope) -> C,
    ) -> Result<(u32, C::Reply)> {
        let snapshot_group =
            self.snapshot_directory.as_ref().map(|directory| directory.group_of(name));
        let Some(group) = snapshot_group.or(progress.collection_groups.get(name).copied()) else {
            return self
                .router
                .with_group_of(name, |group| self.send_to(progress, group, name, &make_call));
        };
        match self.send_to(progress, group, name, &make_call) {
            Err(error) if error.code() != Code::CollectionNotFound => Err(error),
            // A snapshot has the collections of its time, unless they have moved since.
            Err(_)
                if self.snapshot_directory.as_ref().is_some_and(|directory| {
                    directory.placements.get(name) == self.router.directory().placements.get(name)
                }) =>
            {
                Err(crate::shard::state::collection_not_found_error(name))
            }
            Err(_) => Err(Error::new(
                Code::Conflict,
                format!("collection {name:?} was dropped or has moved to another group"),
            )),
            result => result,
        }
    }

    fn send_to<C: GroupCall>(
        &self,
        progress: &mut TxnProgress,
        group: u32,
        name: &str,
        make_call: &impl Fn(BranchScope) -> C,
    ) -> Result<(u32, C::Reply)> {
        let lock_timeout_ms =
            self.lock_timeout_ms(progress.branches.keys().any(|other| *other != group));
        let scope = BranchScope {
            txn: self.txn,
            begin_params: None,
            lock_timeout_ms,
            collection: name.to_owned(),
        };
        let response = match progress.branches.get(&group) {
            Some(node) => self.router.call_node(*node, group, &make_call(scope)),
            None => {
                let timeout_ms =
                    (self.deadline_us.saturating_sub(self.router.now_us()) / 1000).max(1);
                let begin_params = Some((
                    self.options.timeout_ms(timeout_ms),
                    self.actor.as_deref().map(str::to_owned),
                ));
                let (node, response) = self.router.call_leader(
                    group,
                    &make_call(BranchScope { begin_params, ..scope }),
                    LEADER_WAIT_TIMEOUT,
                );
                // No replica has answered, so another attempt would wait just as long.
                let Some(node) = node else { return response.map(|reply| (group, reply)) };
                if !response.as_ref().is_err_and(|error| error.code() == Code::CollectionNotFound) {
                    progress.branches.insert(group, node);
                    self.router
                        .open_transactions
                        .0
                        .lock()
                        .entry(self.txn)
                        .or_default()
                        .push((node, group));
                }
                response
            }
        };
        if !response.as_ref().is_err_and(|error| error.code() == Code::CollectionNotFound) {
            progress.collection_groups.insert(name.to_owned(), group);
        }
        response
            .map(|reply| (group, reply))
            .map_err(|error| self.translate_branch_error(error, lock_timeout_ms))
    }

    /// Lets group 0 lock the name of the transaction, and write its record.
    fn claim_name(&self, progress: &mut TxnProgress, name: RequestName) -> Result<()> {
        let writers =
            progress.branches.iter().filter(|(group, _)| progress.write_groups.contains(group));
        let calls: Vec<_> = writers
            .map(|(group, node)| (*node, *group, ListStagedPartsCall { txn: self.txn }))
            .collect();
        let parts: Result<Vec<_>> = self.router.call_nodes(&calls).into_iter().collect();
        let parts = parts.map_err(conflict_if_branch_lost)?.concat();
        let claim = |scope| ClaimNameCall { scope, name, parts: parts.clone() };
        self.send_to(progress, 0, NAMES_COLLECTION, &claim)?;
        progress.has_name_record = !parts.is_empty();
        Ok(())
    }

    fn commit_with(&self, needs_records: bool, request: Option<&RequestId>) -> Result<CommitInfo> {
        let mut progress = self.progress.lock();
        self.check_active(&mut progress)?;
        let name = request.and_then(|id| self.router.group_zero_database.lasting_name(id));
        let name = name.filter(|_| !self.options.read_only);
        let claim = name.map_or(Ok(()), |name| self.claim_name(&mut progress, name));
        claim.map_err(|error| self.fail(&mut progress, error))?;
        let request = request.filter(|_| name.is_none());
        let decided = match self.run_to_commit_point(&mut progress, request.copied()) {
            Ok(decided) => decided,
            Err(error) => return Err(self.fail(&mut progress, unknown_unless_refused(error))),
        };
        self.end(&mut progress, TransactionState::Committed);
        self.finish(decided, needs_records.then_some(&progress.write_groups))
            .map_err(Error::with_unknown_outcome)
    }

    fn write(
        &self,
        name: &str,
        key: Option<String>,
        document: Document,
        put_expected_revision: Option<Option<u64>>,
    ) -> Result<String> {
        self.run_if_active(|progress| {
            let write = |scope| BranchWriteCall {
                scope,
                key: key.clone(),
                document: document.clone(),
                put_precondition: put_expected_revision,
            };
            let (group, key) = self.send(progress, name, write)?;
            progress.write_groups.push(group);
            if key == JOURNAL_POSITION_KEY && is_journal_name(name) {
                progress.journals.push(name.to_owned());
            }
            Ok(key)
        })
    }

    fn search(&self, name: &str, is_scan: bool, request: Vec<u8>) -> Result<Records> {
        self.run_if_active(|progress| {
            let (group, page) = self.send(progress, name, |scope| BranchSearchCall {
                scope,
                is_scan,
                request: request.clone().into(),
            })?;
            let node = progress.branches[&group];
            Ok(Box::new(BranchCursor::new(self.router.clone(), node, group, page)) as Records)
        })
    }
}

/// Turns the loss of a branch into `conflict`, so that the transaction runs again.
pub(in crate::multi_raft) fn conflict_if_branch_lost(error: Error) -> Error {
    if is_outcome_unknown(&error) || error.code() == Code::NotLeader {
        Error::new(Code::Conflict, error.detail()).note("the leader of a group may have changed")
    } else {
        error
    }
}

fn ends_transaction(error: &Error) -> bool {
    use Code::{
        Conflict, Corrupt, Deadlock, Internal, LockTimeout, StorageFailed, TransactionExpired,
        Unavailable,
    };
    [
        Conflict,
        Corrupt,
        Deadlock,
        Internal,
        LockTimeout,
        StorageFailed,
        TransactionExpired,
        Unavailable,
    ]
    .contains(&error.code())
}

impl TransactionSession for TxnCoordinator {
    fn id(&self) -> String {
        self.txn.to_string()
    }

    fn state(&self) -> TransactionState {
        self.progress.lock().state
    }

    fn started_at(&self) -> Timestamp {
        Timestamp::from_micros(self.started_us)
    }

    fn insert(&self, name: &str, item: KeyedDocument) -> Result<String> {
        self.write(name, item.key, item.document, None)
    }

    fn put(
        &self,
        name: &str,
        key: &str,
        document: Document,
        expected_revision: Option<u64>,
    ) -> Result<String> {
        self.write(name, Some(key.to_owned()), document, Some(expected_revision))
    }

    fn get(&self, name: &str, key: &str, for_update: bool) -> Result<Option<Record>> {
        let read = |scope| BranchReadCall { scope, key: key.to_owned(), for_update };
        self.run_if_active(|progress| self.send(progress, name, read).map(|(_, record)| record))
    }

    fn scan(&self, name: &str, range: &KeyRange, limit: Option<u64>) -> Result<Records> {
        let (lower, upper) = wire::encode_key_range(range);
        let scan =
            v1::ScanRequest { lower, upper, reverse: range.reverse, limit, ..Default::default() };
        self.search(name, true, scan.encode_to_vec())
    }

    fn find(&self, name: &str, query: &FindQuery) -> Result<Records> {
        self.search(name, false, wire::query(name, query, None)?.encode_to_vec())
    }

    fn count(&self, name: &str, query: &FindQuery) -> Result<u64> {
        let request = bytes::Bytes::from(wire::query(name, query, None)?.encode_to_vec());
        let count = |scope| BranchCountCall { scope, request: request.clone() };
        self.run_if_active(|progress| self.send(progress, name, count).map(|(_, count)| count))
    }

    fn commit(
        &self,
        wants_result: bool,
        request: Option<&RequestId>,
    ) -> Result<Option<CommitInfo>> {
        self.commit_with(wants_result, request).map(|info| wants_result.then_some(info))
    }

    /// Commits without waiting for the sequence numbers of the records, so the result may lack them.
    fn commit_briefly(&self, request: &RequestId) -> Result<CommitInfo> {
        self.commit_with(false, Some(request))
    }

    fn rollback(&self) {
        let mut progress = self.progress.lock();
        if progress.state == TransactionState::Active {
            self.end(&mut progress, TransactionState::RolledBack);
        }
    }

    fn was_aborted(&self) -> bool {
        self.progress
            .lock()
            .failure
            .as_ref()
            .is_some_and(|failure| is_retryable_abort(failure.code()))
    }

    /// Begins the next attempt after an abort.
    fn again(&self) -> Result<Box<dyn TransactionSession>> {
        Ok(Box::new(TxnCoordinator::begin(&self.router, self.options, &self.actor)?))
    }

    /// The timer for the pauses between attempts.
    fn pace(&self) -> RetryTimer {
        RetryTimer::from_host(&self.router.group_zero_database.shard.env.host)
    }

    // Calls outside of the transaction run on other nodes, so they cannot be recognised. They wait for its locks like
    // all others.
    fn enter(&self) {}

    fn leave(&self) {}
}

impl Drop for TxnCoordinator {
    fn drop(&mut self) {
        self.rollback();
    }
}
