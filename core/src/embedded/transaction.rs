//! Transactions of the embedded engine, as an implementation of [`engine::TransactionSession`].

mod busy_keys;

use std::sync::Arc;

use self::busy_keys::ListState;
use crate::api::engine::{self, Records};
use crate::api::find::{FindQuery, ParsedQuery};
use crate::api::operation_list::OperationList;
use crate::api::range::KeyedDocument;
use crate::api::record::Record;
use crate::api::request::{RequestId, RequestName};
use crate::api::retries::{RetryTimer, is_retryable_abort};
use crate::api::transaction::CommitInfo;
use crate::database::Database;
use crate::document::{Document, Timestamp};
use crate::embedded::collection::{CollectionRef, with_defaults};
use crate::embedded::idempotency;
use crate::embedded::soft_delete::SoftDeleteFilter;
use crate::error::Result;
use crate::host::non_blocking;
use crate::host::suspension::{self, run_suspendable};
use crate::host::sync::Mutex;
use crate::named_writes::written::StagedPart;
use crate::named_writes::{NAMES_COLLECTION, Names};
use crate::query::Projection;
use crate::shard::entry::Actor;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::metrics::CountedOp;
use crate::shard::read::KeyRange;
use crate::shard::state::CollectionView;
use crate::transaction::locks::{LockMode, LockOwner};
use crate::transaction::{
    KeyPrecondition, MergedRecords, TransactionOptions, TransactionSession, TransactionState,
    WriteItem,
};

/// An open transaction, with the options that it was begun with.
#[derive(Debug)]
pub struct EmbeddedSession {
    database: Arc<Database>,
    pub session: Arc<TransactionSession>,
    options: TransactionOptions,
    actor: Actor,
    list: Mutex<ListState>,
    _file_pin: Option<Arc<()>>,
}

/// Begins a transaction. Its records name `actor`. `lock_owner` comes from the previous attempt, if there was one.
pub fn begin(
    database: &Arc<Database>,
    options: TransactionOptions,
    actor: &Actor,
    lock_owner: Option<LockOwner>,
) -> Result<Box<dyn engine::TransactionSession>> {
    match options.read_only {
        true => database.check_open()?,
        false => database.check_writable()?,
    }
    let Database { shard, locks, .. } = &*database.current()?;
    let session = TransactionSession::begin(shard, locks, options, actor.clone(), lock_owner)?;
    Ok(Box::new(EmbeddedSession {
        database: database.clone(),
        session,
        options,
        actor: actor.clone(),
        list: Mutex::default(),
        _file_pin: database.pin_files(),
    }))
}

impl EmbeddedSession {
    /// Begins the part that the transaction `id` has in one group of a cluster.
    #[cfg(all(feature = "cluster", feature = "client"))]
    pub fn begin_branch(
        database: &Arc<Database>,
        id: [u8; 16],
        options: TransactionOptions,
        actor: Actor,
    ) -> Result<Self> {
        database.check_open()?;
        let session = TransactionSession::begin_with_id(
            Some(id),
            &database.shard,
            &database.locks,
            options,
            actor.clone(),
            None,
        )?;
        Ok(EmbeddedSession {
            database: database.clone(),
            session,
            options,
            actor,
            list: Mutex::default(),
            _file_pin: None,
        })
    }

    /// Locks a name, and writes its record. `parts` are the writes of the transaction in all groups.
    pub(crate) fn claim_name(&self, name: &RequestName, parts: Vec<StagedPart>) -> Result<()> {
        Names { database: &self.database, actor: self.actor.as_deref() }.claim(self, name, parts)
    }

    /// Inserts the record of a name, which no caller may write.
    pub(crate) fn insert_name(&self, key: String, document: Document) -> Result<()> {
        let view = self.view(NAMES_COLLECTION)?;
        self.session.write(&view, WriteItem { key, document }, KeyPrecondition::MustNotExist)
    }

    /// How a commit stores `request`: as the record of a name, or as the key of a result that expires.
    fn name_or_key(
        &self,
        request: Option<&RequestId>,
    ) -> (Option<RequestName>, Option<IdempotencyKey>) {
        match request.and_then(|id| self.database.lasting_name(id)) {
            Some(name) if !self.options.read_only => (Some(name), None),
            _ => (None, request.map(|id| idempotency::idempotency_key(id, &[]))),
        }
    }

    fn collection<'a>(&'a self, name: &'a str) -> CollectionRef<'a> {
        CollectionRef { database: &self.database, name, actor: &self.actor }
    }

    fn view(&self, name: &str) -> Result<CollectionView> {
        self.database.check_open()?;
        let view = self.session.view(name)?;
        self.database.apply_later_erasures(&view)?;
        Ok(view)
    }

    fn write(
        &self,
        name: &str,
        item: KeyedDocument,
        precondition: KeyPrecondition,
        operation: CountedOp,
    ) -> Result<String> {
        let target = self.collection(name);
        let view = target.writable_view_in_transaction()?;
        let item = target.assign_key(&view, item)?;
        view.check_gaps_preserved(&item.key, &item.document)?;
        let key = item.key.clone();
        let write = || self.session.write(&view, item, precondition);
        run_suspendable(|| target.with_stats(&view, operation, write))?;
        Ok(key)
    }

    /// Runs a call that returns records.
    fn read<T>(
        &self,
        name: &str,
        operation: CountedOp,
        read: impl FnOnce(&CollectionView) -> Result<T>,
    ) -> Result<T> {
        let view = self.view(name)?;
        run_suspendable(|| {
            let result = read(&view);
            if !suspension::is_resumed() && !non_blocking::needs_blocking_retry() {
                view.collection.operation_counters.count_untimed(operation);
            }
            result.map_err(|error| self.database.explain_missing_file(error))
        })
    }
}

impl engine::TransactionSession for EmbeddedSession {
    fn id(&self) -> String {
        self.session.id().to_string()
    }

    fn state(&self) -> TransactionState {
        self.session.state()
    }

    fn started_at(&self) -> Timestamp {
        Timestamp::from_micros(self.session.start_time_us())
    }

    fn insert(&self, name: &str, item: KeyedDocument) -> Result<String> {
        self.write(name, item, KeyPrecondition::MustNotExist, CountedOp::Insert)
    }

    fn put(
        &self,
        name: &str,
        key: &str,
        document: Document,
        expected_revision: Option<u64>,
    ) -> Result<String> {
        let item = KeyedDocument { key: Some(key.to_owned()), document };
        self.write(name, item, KeyPrecondition::Revision(expected_revision), CountedOp::Put)
    }

    fn get(&self, name: &str, key: &str, for_update: bool) -> Result<Option<Record>> {
        let view = self.view(name)?;
        let mode = if for_update { LockMode::Exclusive } else { LockMode::Shared };
        let get = || {
            self.session
                .get(&view, key, mode)
                .map_err(|error| self.database.explain_missing_file(error))
        };
        match run_suspendable(|| self.collection(name).with_stats(&view, CountedOp::Get, get))? {
            Some(leaf) => Record::from_transaction_leaf(name, leaf),
            None => Ok(None),
        }
    }

    fn scan(&self, name: &str, range: &KeyRange, limit: Option<u64>) -> Result<Records> {
        let view = self.view(name)?;
        let soft_deletes = SoftDeleteFilter::for_view(&view)?;
        let scan_limit = soft_deletes.scan_limit(limit);
        let scan = |view: &CollectionView| self.session.scan(view, range, scan_limit);
        let merged = self.read(name, CountedOp::Scan, scan)?;
        let records =
            TransactionRecords { merged, name: name.to_owned(), projection: Projection::all() };
        Ok(soft_deletes.skip_deleted(with_defaults(view, records), limit))
    }

    fn find(&self, name: &str, query: &FindQuery) -> Result<Records> {
        let ParsedQuery { shard_query, projection, .. } = query.parse()?;
        let find = |view: &CollectionView| {
            self.session.find(view, &*SoftDeleteFilter::rewrite_query(view, &shard_query)?)
        };
        let merged = self.read(name, CountedOp::Find, find)?;
        Ok(Box::new(TransactionRecords { merged, name: name.to_owned(), projection }))
    }

    fn count(&self, name: &str, query: &FindQuery) -> Result<u64> {
        let shard_query = query.parse()?.shard_query;
        let view = self.view(name)?;
        let query = SoftDeleteFilter::rewrite_query(&view, &shard_query)?;
        run_suspendable(|| self.session.count(&view, &query))
    }

    fn begin_list(
        &self,
        list: &OperationList,
        request: Option<&RequestId>,
    ) -> Result<Option<CommitInfo>> {
        self.offer_list(list, request)
    }

    fn commit(&self, needs_info: bool, request: Option<&RequestId>) -> Result<Option<CommitInfo>> {
        self.database.check_open()?;
        let (name, idempotency_key) = self.name_or_key(request);
        let commit = || {
            if let Some(commit) = self.commit_with_waiting_lists(idempotency_key) {
                return commit.map(Some);
            }
            let commit = run_suspendable(|| self.session.commit(idempotency_key))?;
            Ok(needs_info.then(|| CommitInfo::from_commit(self.id(), commit)))
        };
        let Some(name) = name else { return commit() };
        // The claim must not run again because of a wait.
        suspension::run_cancellable(|| {
            let claim = self.claim_name(&name, self.session.staged_parts()?);
            claim.inspect_err(|_| self.session.rollback())?;
            commit()
        })
    }

    fn rollback(&self) {
        self.session.rollback();
    }

    fn was_aborted(&self) -> bool {
        self.session.failure_code().is_some_and(is_retryable_abort)
    }

    // Begins the next attempt after an abort. It keeps this transaction's age, so it wins against younger ones.
    fn again(&self) -> Result<Box<dyn engine::TransactionSession>> {
        begin(&self.database, self.options, &self.actor, Some(self.session.take_lock_owner()))
    }

    // Returns the clock and the random source for the pauses between attempts.
    fn pace(&self) -> RetryTimer {
        RetryTimer::from_host(&self.database.shard.env.host)
    }

    fn enter(&self) {
        self.session.enter_function();
    }

    fn leave(&self) {
        self.session.leave_function();
    }
}

/// Records read within a transaction.
struct TransactionRecords {
    merged: MergedRecords,
    name: String,
    projection: Projection,
}

impl Iterator for TransactionRecords {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let record = self.merged.next()?.and_then(|leaf| {
                let record = Record::from_transaction_leaf(&self.name, leaf)?;
                record.map(|record| record.project(&self.projection)).transpose()
            });
            match record.transpose() {
                Some(record) => return Some(record),
                None => continue,
            }
        }
    }
}
