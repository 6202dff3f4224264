//! A transaction on the node that serves its client. This node sends each read and write to a branch on the leader of
//! the collection's group, and stores nothing itself. `commit.rs` ends the transaction.
//!
//! Each group finds deadlocks among its own locks at once. A cycle over several groups ends by time: a transaction
//! with several branches waits at most a second for a lock, then fails with `deadlock` and runs again.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use blockdb_proto::{Message, v1};

use super::branch_calls::{Count, End, Found, Keep, More, Read, Search, Within, Write};
use super::cut::{ConsistentCut, Snap};
use crate::api::engine::{Records, Session};
use crate::api::find::FindQuery;
use crate::api::range::Keyed;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::retries::{Pace, is_abort};
use crate::api::transaction::CommitInfo;
use crate::client::wire;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::host::patience;
use crate::host::sync::Mutex;
use crate::proof::answer::followed::{POSITION_KEY, is_journal_name};
use crate::shard::entry::Actor;
use crate::shard::prepared::TxnId;
use crate::shard::read::KeyRange;
use crate::shard::state::directory::Directory;
use crate::sharding::messages::calls::Call;
use crate::sharding::messages::hub::{Hub, LEADER_WITHIN, is_unknown};
use crate::transaction::{TransactionOptions, TransactionState};

/// The longest wait for a lock of a transaction with several branches. Each transaction takes a random time between
/// half of this and all of it, so that usually only one of a cycle gives way.
const CYCLE_MS: u64 = 1_000;
/// The last bytes of a transaction's id contain the number of its coordinator.
const NODE_BYTES: usize = 3;

/// Returns the node that coordinates the transaction with this id, if it began in a cluster with several groups.
pub fn coordinator_of(id: &str) -> Option<u64> {
    let id = uuid::Uuid::try_parse(id).ok()?;
    Some(id.as_u64_pair().1 & ((1 << (8 * NODE_BYTES)) - 1))
}

/// The open transactions of this node, each with the nodes and groups of its branches.
#[derive(Default)]
pub struct OpenTransactions(Mutex<BTreeMap<TxnId, Vec<(u64, u32)>>>);

impl Hub {
    /// Tells the branches of all open transactions of this node that it still runs. Must be called twice a second.
    pub fn keep_branches(&self) {
        let mut by_replica = BTreeMap::<(u64, u32), Vec<TxnId>>::new();
        for (txn, branches) in self.coordinated.0.lock().iter() {
            branches.iter().for_each(|replica| by_replica.entry(*replica).or_default().push(*txn));
        }
        for ((node, group), txns) in by_replica {
            self.post(node, group, &Keep { txns });
        }
    }

    /// Returns a new id for a transaction or a snapshot.
    pub(in crate::sharding) fn new_id(&self) -> TxnId {
        let host = &self.root.shard.env.host;
        let mut id = TxnId::new(host.clock.wall_us(), &*host.random);
        id.0[16 - NODE_BYTES..].copy_from_slice(&self.node.to_be_bytes()[8 - NODE_BYTES..]);
        id
    }
}

/// An open transaction. Dropping it rolls it back.
pub struct Coordinator {
    /// Sends the calls to the branches.
    pub(in crate::sharding) hub: Arc<Hub>,
    /// The id that all branches share.
    pub(in crate::sharding) txn: TxnId,
    /// The timeouts, and whether the transaction is read-only.
    pub(in crate::sharding) options: TransactionOptions,
    /// The principal that the branches record as the writer.
    actor: Actor,
    /// When it began, in microseconds since 1970.
    begun_us: i64,
    /// When it expires, in monotonic microseconds.
    end_us: u64,
    /// The directory of the snapshot, if it is read-only.
    cut: Option<Arc<Directory>>,
    /// Locked during each call, so that the calls of one transaction run one at a time.
    inner: Mutex<TxnProgress>,
}

/// The changing state of a transaction. The mutex `TxnCoordinator::progress` guards it.
pub(in crate::sharding) struct TxnProgress {
    state: TransactionState,
    /// The error that has ended it, if the caller has not.
    failure: Option<Error>,
    /// For each group with a branch, the node of this branch.
    pub branches: BTreeMap<u32, u64>,
    /// The group of each write, in the order of the calls.
    pub writes: Vec<u32>,
    /// The journals of followers whose positions it revises.
    pub journals: Vec<String>,
    /// The group of each collection that it has used.
    places: BTreeMap<String, u32>,
}

impl fmt::Debug for Coordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Coordinator").field("txn", &self.txn).finish_non_exhaustive()
    }
}

impl Coordinator {
    /// Begins a transaction. A read-only one takes a snapshot of all groups now.
    pub fn begin(hub: &Arc<Hub>, options: TransactionOptions, actor: &Actor) -> Result<Self> {
        options.check()?;
        hub.root.check_open()?;
        let begun_us = hub.root.shard.env.host.clock.wall_us();
        let end_us = hub.now_us() + options.timeout_ms * 1000;
        let (txn, cut, branches) = match options.read_only {
            true => {
                let cut = ConsistentCut::take(hub, &[], |cut| Snap { cut, options })?;
                (cut.id, Some(cut.directory), cut.leaders)
            }
            false => (hub.new_id(), None, BTreeMap::new()),
        };
        let replicas = branches.iter().map(|(group, node)| (*node, *group));
        hub.coordinated.0.lock().insert(txn, replicas.collect());
        let state = TransactionState::Active;
        let writes = Vec::new();
        let places = BTreeMap::new();
        let inner = Mutex::new(TxnProgress {
            state,
            failure: None,
            branches,
            writes,
            journals: Vec::new(),
            places,
        });
        Ok(Coordinator {
            hub: hub.clone(),
            txn,
            options,
            actor: actor.clone(),
            begun_us,
            end_us,
            cut,
            inner,
        })
    }

    /// Runs a call on the open transaction. An error that is more than a refusal of this call ends the transaction.
    fn run<T>(&self, call: impl FnOnce(&mut TxnProgress) -> Result<T>) -> Result<T> {
        let mut inner = self.inner.lock();
        self.check(&mut inner)?;
        call(&mut inner).map_err(|error| match ends_transaction(&error) {
            true => self.fail(&mut inner, error),
            false => error,
        })
    }

    /// Fails if the transaction has ended. Ends it if its time is over.
    fn check(&self, inner: &mut TxnProgress) -> Result<()> {
        if inner.state == TransactionState::Active && self.hub.now_us() >= self.end_us {
            let detail =
                format!("the transaction exceeded its timeout of {} ms", self.options.timeout_ms);
            self.fail(inner, Error::new(Code::TransactionExpired, detail));
        }
        match (&inner.failure, inner.state) {
            (_, TransactionState::Active) => Ok(()),
            (Some(failure), _) => Err(failure.again()),
            (None, TransactionState::Committed) => {
                Err(Error::invalid("the transaction is already committed; begin a new one"))
            }
            (None, _) => {
                Err(Error::invalid("the transaction is already rolled back; begin a new one"))
            }
        }
    }

    fn fail(&self, inner: &mut TxnProgress, error: Error) -> Error {
        inner.failure = Some(error.again());
        self.end(inner, TransactionState::RolledBack);
        error
    }

    /// Ends the branches that are left. If a message is lost, its branch ends when it gets no more heartbeats.
    fn end(&self, inner: &mut TxnProgress, state: TransactionState) {
        inner.state = state;
        self.hub.coordinated.0.lock().remove(&self.txn);
        for (group, node) in std::mem::take(&mut inner.branches) {
            self.hub.post(node, group, &End { txn: self.txn });
        }
    }

    /// How long a call waits for a lock if the transaction has branches in other groups, or not.
    pub(in crate::sharding) fn lock_timeout_ms(&self, has_others: bool) -> u64 {
        let own_ms = patience::limited(self.options.lock_timeout_ms);
        let random = u64::from(u16::from_le_bytes([self.txn.0[10], self.txn.0[11]]));
        if has_others { own_ms.min(CYCLE_MS - random % (CYCLE_MS / 2)) } else { own_ms }
    }

    /// Translates the error of a branch that has waited up to `waited_ms` for locks.
    pub(in crate::sharding) fn judged(&self, error: Error, waited_ms: u64) -> Error {
        match error.code() {
            Code::LockTimeout if waited_ms < patience::limited(self.options.lock_timeout_ms) => {
                Error::new(Code::Deadlock, error.detail())
                    .note("it may be a deadlock over several groups")
            }
            _ => lost_branch(error),
        }
    }

    /// Sends a read or a write to the branch in the group of the collection `name`. Also returns this group.
    fn send<C: Call>(
        &self,
        inner: &mut TxnProgress,
        name: &str,
        call: impl Fn(Within) -> C,
    ) -> Result<(u32, C::Reply)> {
        let known = self.cut.as_ref().map(|cut| cut.group_of(name));
        let Some(group) = known.or(inner.places.get(name).copied()) else {
            return self.hub.in_group_of(name, |group| self.send_to(inner, group, name, &call));
        };
        match self.send_to(inner, group, name, &call) {
            Err(error) if error.code() != Code::CollectionNotFound => Err(error),
            // A snapshot has the collections of its time, unless they have moved since.
            Err(_)
                if self.cut.as_ref().is_some_and(|cut| {
                    cut.places.get(name) == self.hub.directory().places.get(name)
                }) =>
            {
                Err(crate::shard::state::collection_not_found(name))
            }
            Err(_) => Err(Error::new(
                Code::Conflict,
                format!("collection {name:?} was dropped or has moved to another group"),
            )),
            sent => sent,
        }
    }

    fn send_to<C: Call>(
        &self,
        inner: &mut TxnProgress,
        group: u32,
        name: &str,
        call: &impl Fn(Within) -> C,
    ) -> Result<(u32, C::Reply)> {
        let lock_timeout_ms =
            self.lock_timeout_ms(inner.branches.keys().any(|other| *other != group));
        let within =
            Within { txn: self.txn, begin: None, lock_timeout_ms, collection: name.to_owned() };
        let answer = match inner.branches.get(&group) {
            Some(node) => self.hub.call_at(*node, group, &call(within)),
            None => {
                let timeout_ms = (self.end_us.saturating_sub(self.hub.now_us()) / 1000).max(1);
                let begin = Some((
                    self.options.timeout_ms(timeout_ms),
                    self.actor.as_deref().map(str::to_owned),
                ));
                let (node, answer) =
                    self.hub.call_leader(group, &call(Within { begin, ..within }), LEADER_WITHIN);
                // No replica has answered, so another attempt would wait just as long.
                let Some(node) = node else { return answer.map(|reply| (group, reply)) };
                if !answer.as_ref().is_err_and(|error| error.code() == Code::CollectionNotFound) {
                    inner.branches.insert(group, node);
                    self.hub.coordinated.0.lock().entry(self.txn).or_default().push((node, group));
                }
                answer
            }
        };
        if !answer.as_ref().is_err_and(|error| error.code() == Code::CollectionNotFound) {
            inner.places.insert(name.to_owned(), group);
        }
        answer.map(|reply| (group, reply)).map_err(|error| self.judged(error, lock_timeout_ms))
    }

    fn commit_with(&self, needs_records: bool, request: Option<&RequestId>) -> Result<CommitInfo> {
        let mut inner = self.inner.lock();
        self.check(&mut inner)?;
        let decided = match self.decide(&mut inner, request.copied()) {
            Ok(decided) => decided,
            Err(error) => return Err(self.fail(&mut inner, error)),
        };
        self.end(&mut inner, TransactionState::Committed);
        self.finish(decided, needs_records.then_some(&inner.writes))
    }

    fn write(
        &self,
        name: &str,
        key: Option<String>,
        document: Document,
        put: Option<Option<u64>>,
    ) -> Result<String> {
        self.run(|inner| {
            let write =
                |within| Write { within, key: key.clone(), document: document.clone(), put };
            let (group, key) = self.send(inner, name, write)?;
            inner.writes.push(group);
            if key == POSITION_KEY && is_journal_name(name) {
                inner.journals.push(name.to_owned());
            }
            Ok(key)
        })
    }

    fn search(&self, name: &str, is_scan: bool, request: Vec<u8>) -> Result<Records> {
        self.run(|inner| {
            let (group, Found { records, cursor }) = self.send(inner, name, |within| Search {
                within,
                is_scan,
                request: request.clone().into(),
            })?;
            let hub = self.hub.clone();
            let node = inner.branches[&group];
            Ok(Box::new(BranchCursor { hub, node, group, records: records.into_iter(), cursor })
                as Records)
        })
    }
}

/// Turns the loss of a branch into `conflict`, so that the transaction runs again.
pub(in crate::sharding) fn lost_branch(error: Error) -> Error {
    match is_unknown(&error) || error.code() == Code::NotLeader {
        true => Error::new(Code::Conflict, error.detail())
            .note("the leader of a group may have changed"),
        false => error,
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

impl Session for Coordinator {
    fn id(&self) -> String {
        self.txn.to_string()
    }

    fn state(&self) -> TransactionState {
        self.inner.lock().state
    }

    fn started_at(&self) -> Timestamp {
        Timestamp::from_micros(self.begun_us)
    }

    fn insert(&self, name: &str, item: Keyed) -> Result<String> {
        self.write(name, item.key, item.document, None)
    }

    fn put(
        &self,
        name: &str,
        key: &str,
        document: Document,
        expect: Option<u64>,
    ) -> Result<String> {
        self.write(name, Some(key.to_owned()), document, Some(expect))
    }

    fn get(&self, name: &str, key: &str, for_update: bool) -> Result<Option<Record>> {
        let read = |within| Read { within, key: key.to_owned(), for_update };
        self.run(|inner| self.send(inner, name, read).map(|(_, found)| found))
    }

    fn scan(&self, name: &str, range: &KeyRange, limit: Option<u64>) -> Result<Records> {
        let (lower, upper) = wire::range(range);
        let scan =
            v1::ScanRequest { lower, upper, reverse: range.reverse, limit, ..Default::default() };
        self.search(name, true, scan.encode_to_vec())
    }

    fn find(&self, name: &str, query: &FindQuery) -> Result<Records> {
        self.search(name, false, wire::query(name, query, None)?.encode_to_vec())
    }

    fn count(&self, name: &str, query: &FindQuery) -> Result<u64> {
        let request = bytes::Bytes::from(wire::query(name, query, None)?.encode_to_vec());
        let count = |within| Count { within, request: request.clone() };
        self.run(|inner| self.send(inner, name, count).map(|(_, count)| count))
    }

    fn commit(&self, told: bool, request: Option<&RequestId>) -> Result<Option<CommitInfo>> {
        self.commit_with(told, request).map(|info| told.then_some(info))
    }

    fn commit_briefly(&self, request: &RequestId) -> Result<CommitInfo> {
        self.commit_with(false, Some(request))
    }

    fn rollback(&self) {
        let mut inner = self.inner.lock();
        if inner.state == TransactionState::Active {
            self.end(&mut inner, TransactionState::RolledBack);
        }
    }

    fn was_aborted(&self) -> bool {
        self.inner.lock().failure.as_ref().is_some_and(|failure| is_abort(failure.code()))
    }

    fn again(&self) -> Result<Box<dyn Session>> {
        Ok(Box::new(Coordinator::begin(&self.hub, self.options, &self.actor)?))
    }

    fn pace(&self) -> Pace {
        Pace::of(&self.hub.root.shard.env.host)
    }

    // Calls outside of the transaction run on other nodes, so they cannot be recognised. They wait for its locks like
    // all others.
    fn enter(&self) {}

    fn leave(&self) {}
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        self.rollback();
    }
}

/// The records of a search in a branch.
struct BranchCursor {
    hub: Arc<Hub>,
    node: u64,
    group: u32,
    records: std::vec::IntoIter<Record>,
    cursor: Option<u64>,
}

impl Iterator for BranchCursor {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.records.next() {
                return Some(Ok(record));
            }
            let more = More { cursor: self.cursor.take()?, is_wanted: true };
            match self.hub.call_at(self.node, self.group, &more) {
                Ok(found) => {
                    (self.records, self.cursor) = (found.records.into_iter(), found.cursor)
                }
                Err(error) if error.code() == Code::CollectionNotFound => {
                    return Some(Err(Error::new(Code::Conflict, error.detail())));
                }
                Err(error) => return Some(Err(lost_branch(error))),
            }
        }
    }
}

impl Drop for BranchCursor {
    fn drop(&mut self) {
        if let Some(cursor) = self.cursor {
            self.hub.post(self.node, self.group, &More { cursor, is_wanted: false });
        }
    }
}
