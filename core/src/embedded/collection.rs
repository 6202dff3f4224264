//! Reads and writes the records of one collection, which is looked up by name for each call.

use std::sync::Arc;

use crate::api::engine::{Records, Visit};
use crate::api::info::BlockInfo;
use crate::api::position::{LogBound, LogPosition, Span};
use crate::api::range::{IntoItem, Keyed};
use crate::api::record::{Record, RecordRef};
use crate::api::request::RequestId;
use crate::collection::name::is_reserved;
use crate::collection::{CollectionOptions, DEFAULT_NAME};
use crate::database::Database;
use crate::document::{Document, Timestamp, key_from_value, validate_key};
use crate::embedded::idempotency;
use crate::embedded::positions::{checked_seq_after, seq_after};
use crate::embedded::replica_lag::AppliedHorizon;
use crate::embedded::soft_delete::SoftDeleteFilter;
use crate::error::{Code, Error, Result};
use crate::host::suspension::{self, repeatable};
use crate::host::{non_blocking, supervision};
use crate::shard::entry::Actor;
use crate::shard::entry::idempotency::{IdempotencyKey, RequestResult};
use crate::shard::metrics::CountedOp;
use crate::shard::read::{KeyRange, ViewLeaves};
use crate::shard::state::CollectionView;
use crate::shard::two_phase::ReadScope;
use crate::transaction::{KeyPrecondition, WriteCaller, WriteItem, WrittenRecord, write_one};

/// The name of a collection, with the database and the user of the call.
#[derive(Clone, Copy)]
pub struct CollectionRef<'a> {
    /// The database that is searched for the collection.
    pub database: &'a Arc<Database>,
    /// The name. The collection may not exist.
    pub name: &'a str,
    /// The user recorded as the writer of records.
    pub actor: &'a Actor,
}

impl CollectionRef<'_> {
    /// Returns the newest state of the collection.
    pub fn view(&self) -> Result<CollectionView> {
        self.database.check_open()?;
        self.database.shard.current().by_name(self.name).cloned()
    }

    /// Returns the view for reading the keys in `scope`. If a transaction over several shards has prepared writes to
    /// them, waits until it is resolved.
    pub fn resolved_view(&self, scope: ReadScope<'_>) -> Result<CollectionView> {
        self.database.check_open()?;
        self.database.shard.prepared_barrier().resolved_view(self.name, scope)
    }

    /// [`CollectionRef::resolved_view`] for a read that ends at `until`. The records of a prepared transaction get
    /// later times and positions than all applied entries. So a read that ends within these entries does not wait.
    fn resolved_view_until(&self, scope: ReadScope<'_>, until: LogBound) -> Result<CollectionView> {
        if until == LogBound::Open {
            return self.resolved_view(scope);
        }
        self.database.check_open()?;
        let state = self.database.shard.snapshot();
        let view = state.by_name(self.name)?;
        let is_applied = match until {
            LogBound::Open => false,
            LogBound::Place(LogPosition::Time(time)) => time.micros() <= state.last_time_us,
            LogBound::Place(LogPosition::Seq(seq)) | LogBound::Record { seq, .. } => {
                seq < view.end_seq
            }
            LogBound::Event(position) => position.seq < view.end_seq,
        };
        if is_applied { Ok(view.clone()) } else { self.resolved_view(scope) }
    }

    /// Returns the view for reading `scope` in the newest state or at an earlier moment: after the commit of the
    /// record `as_of`, or after all records committed up to its time. Errors: `precondition_failed` if the log has no
    /// such record, and `unavailable` if this node may lack records of that moment.
    pub fn resolved_view_as_of(
        &self,
        scope: ReadScope<'_>,
        as_of: LogBound,
    ) -> Result<CollectionView> {
        let horizon = AppliedHorizon::capture(&self.database.shard, as_of);
        let newest = self.resolved_view_until(scope, as_of)?;
        if as_of == LogBound::Open {
            return Ok(newest);
        }
        if let LogBound::Place(LogPosition::Time(time)) = as_of
            && newest.descriptor.settings.is_followed()
        {
            let end_seq = newest.end_seq_at_source_time(time)?;
            horizon.map_or(Ok(()), |horizon| horizon.check(&newest, as_of, end_seq))?;
            return Ok(newest.truncated_to(end_seq));
        }
        let name = &self.name;
        let end_seq = checked_seq_after(self.database, &newest, as_of, newest.end_seq);
        let end_seq = end_seq.map_err(|error| match error.code() {
            Code::PreconditionFailed => Error::new(
                Code::PreconditionFailed,
                format!("the log of collection {name:?} has no record {as_of}"),
            ),
            _ => error,
        })?;
        match end_seq <= newest.end_seq {
            true => {
                let end_seq = newest.end_of_commit(end_seq)?;
                horizon.map_or(Ok(()), |horizon| horizon.check(&newest, as_of, end_seq))?;
                Ok(newest.truncated_to(end_seq))
            }
            // Another process writes, or has written since this one opened the folder.
            false => Err(Error::new(
                Code::Unavailable,
                format!(
                    "record {as_of} of collection {name:?} is not visible yet; open the database again"
                ),
            )),
        }
    }

    /// Returns the view for a write outside of transactions.
    pub fn writable_view(&self) -> Result<CollectionView> {
        let view = self.writable_in_transaction()?;
        view.descriptor.check_writer(|_| false)?;
        Ok(view)
    }

    /// Returns the view for writing. Creates the default collection on its first write.
    pub fn writable_in_transaction(&self) -> Result<CollectionView> {
        self.database.check_writable()?;
        if is_reserved(self.name) {
            return Err(Error::new(
                Code::PermissionDenied,
                format!("collection {:?} is reserved; only the database writes to it", self.name),
            ));
        }
        match self.view() {
            Err(error) if error.code() == Code::CollectionNotFound && self.name == DEFAULT_NAME => {
                let options = CollectionOptions::new().if_not_exists(true);
                self.database.create_collection(DEFAULT_NAME, &options, self.actor)
            }
            found => found,
        }
    }

    /// Determines the key of an item: the given one, the one in the key field, or a new one.
    pub fn keyed_item(&self, view: &CollectionView, item: impl IntoItem) -> Result<WriteItem> {
        let (explicit_key, document) = item.into_item();
        let key = choose_key(view, self.database, explicit_key, &document)?;
        validate_key(&key)?;
        Ok(WriteItem { key, document })
    }

    /// Runs `body` and counts it in the collection's statistics.
    pub fn with_stats<T>(
        &self,
        view: &CollectionView,
        operation: CountedOp,
        body: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        if suspension::is_resumed() {
            return body();
        }
        let clock = &*self.database.shard.env.host.clock;
        let started_us = view.collection.operations.begin(operation, clock);
        let result = body();
        match non_blocking::has_failed() {
            true => view.collection.operations.undo_begin(operation),
            false => view.collection.operations.end(operation, started_us, clock),
        }
        result
    }

    /// Returns a record that was just written.
    pub fn written_record(&self, written: WrittenRecord) -> Record {
        let WrittenRecord { item, seq, revision, time_us, schema } = written;
        Record {
            collection: self.name.to_owned(),
            key: item.key,
            seq,
            revision,
            timestamp: Timestamp::from_micros(time_us),
            schema: Some(u64::from(schema)).filter(|version| *version > 0),
            transaction: None,
            actor: self.actor.as_deref().map(str::to_owned),
            document: item.document,
        }
    }

    /// Inserts one item. With an `id`, a repeated request returns the first result.
    pub fn insert(&self, item: Keyed, id: Option<&RequestId>) -> Result<Record> {
        let Some(id) = id else { return repeatable(|| self.execute_insert(item, None)) };
        let idempotency_key = self.insert_idempotency_key(&item, id);
        let replay = |stored: &RequestResult| idempotency::stored_record(self.database, stored);
        let insert = || self.execute_insert(item, Some(idempotency_key));
        idempotency_key.execute_once(&self.database.shard, id.wait_ms, replay, insert)
    }

    /// The request id with a hash of the insert's content.
    pub fn insert_idempotency_key(&self, item: &Keyed, id: &RequestId) -> IdempotencyKey {
        let key = item.key.as_deref().unwrap_or_default();
        let content = [b"insert", self.name.as_bytes(), key.as_bytes(), item.document.as_bytes()];
        idempotency::idempotency_key(id, &content)
    }

    fn execute_insert(&self, item: Keyed, request: Option<IdempotencyKey>) -> Result<Record> {
        let view = self.writable_view()?;
        self.write(
            &view,
            CountedOp::Insert,
            self.keyed_item(&view, item)?,
            KeyPrecondition::New,
            request,
        )
    }

    /// Writes a record, and counts this as `operation`.
    fn write(
        &self,
        view: &CollectionView,
        operation: CountedOp,
        item: WriteItem,
        expect: KeyPrecondition,
        request: Option<IdempotencyKey>,
    ) -> Result<Record> {
        let shard = &self.database.shard;
        let locks = &self.database.locks;
        let caller = WriteCaller { actor: self.actor.clone(), request };
        let write =
            || write_one(shard, locks, view, item, expect, caller, suspension::check_not_cancelled);
        self.with_stats(view, operation, write).map(|written| self.written_record(written))
    }

    /// Appends a revision. With an `id`, a repeated request returns the first result.
    pub fn put(
        &self,
        key: &str,
        document: Document,
        expect: Option<u64>,
        id: Option<&RequestId>,
    ) -> Result<Record> {
        let Some(id) = id else {
            return repeatable(|| self.execute_put(key, document, expect, None));
        };
        let expected = expect.map_or([0; 9], |expect| {
            let mut bytes = [1; 9];
            bytes[1..].copy_from_slice(&expect.to_le_bytes());
            bytes
        });
        let content: [&[u8]; 5] =
            [b"put", self.name.as_bytes(), key.as_bytes(), document.as_bytes(), &expected];
        let idempotency_key = idempotency::idempotency_key(id, &content);
        let replay = |stored: &RequestResult| idempotency::stored_record(self.database, stored);
        let put = || self.execute_put(key, document, expect, Some(idempotency_key));
        idempotency_key.execute_once(&self.database.shard, id.wait_ms, replay, put)
    }

    fn execute_put(
        &self,
        key: &str,
        document: Document,
        expect: Option<u64>,
        request: Option<IdempotencyKey>,
    ) -> Result<Record> {
        self.put_to(&self.writable_view()?, key, document, expect, request)
    }

    /// Appends a revision to the collection of `view`, even if its name now belongs to another one.
    pub fn put_to(
        &self,
        view: &CollectionView,
        key: &str,
        document: Document,
        expect: Option<u64>,
        request: Option<IdempotencyKey>,
    ) -> Result<Record> {
        let item = self.keyed_item(view, (key, document))?;
        self.write(view, CountedOp::Put, item, KeyPrecondition::Revision(expect), request)
    }

    /// Returns revision `revision` of a key, or the newest one.
    pub fn get(&self, key: &str, revision: Option<u64>) -> Result<Option<Record>> {
        self.database.check_open()?;
        let scope = ReadScope::Key(key.as_bytes());
        let found =
            self.database.shard.prepared_barrier().read_resolved(self.name, scope, |view| {
                self.with_stats(view, CountedOp::Get, || view.get(key.as_bytes(), revision))
            })?;
        found.map_or(Ok(None), |leaf| Record::from_lookup(self.name, key, leaf))
    }

    /// [`CollectionRef::get`] in the newest state or in an earlier one. Also returns the view that was read.
    pub fn get_with_view(
        &self,
        key: &str,
        revision: Option<u64>,
        as_of: LogBound,
    ) -> Result<(CollectionView, Option<Record>)> {
        let view = self.resolved_view_as_of(ReadScope::Key(key.as_bytes()), as_of)?;
        let found =
            self.with_stats(&view, CountedOp::Get, || view.get(key.as_bytes(), revision))?;
        let record = match found {
            Some(leaf) => Record::from_leaf(self.name, leaf)?,
            None => None,
        };
        Ok((view, record))
    }

    /// Returns the newest revisions of several keys from one snapshot. Erased records are missing.
    pub fn get_many(&self, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        let view = self.resolved_view(ReadScope::Keys(keys))?;
        let get_one = |key: &&str| match view.get(key.as_bytes(), None)? {
            Some(leaf) if leaf.is_erased() => Ok(None),
            Some(leaf) => Record::from_leaf(self.name, leaf),
            None => Ok(None),
        };
        self.with_stats(&view, CountedOp::Get, || keys.iter().map(get_one).collect())
    }

    /// Returns all revisions of a key that are not erased.
    pub fn history(&self, key: &str) -> Result<Vec<Record>> {
        let view = self.resolved_view(ReadScope::Key(key.as_bytes()))?;
        let leaves = view.history(key.as_bytes())?;
        let leaves = leaves.into_iter().filter(|leaf| !leaf.is_erased());
        let records = leaves.map(|leaf| Record::from_leaf(self.name, leaf));
        records.filter_map(Result::transpose).collect()
    }

    /// Returns the records in a range of keys.
    pub fn scan(&self, range: &KeyRange, limit: Option<u64>, as_of: LogBound) -> Result<Records> {
        self.scan_in(&self.resolved_view_as_of(ReadScope::Range(range), as_of)?, range, limit)
    }

    /// Returns the records of `view` in a range of keys.
    pub fn scan_in(
        &self,
        view: &CollectionView,
        range: &KeyRange,
        limit: Option<u64>,
    ) -> Result<Records> {
        view.collection.operations.count(CountedOp::Scan);
        let name = self.name.to_owned();
        let soft_deletes = SoftDeleteFilter::for_view(view)?;
        let mut leaves = view.scan(range).with_size_hint(limit);
        let records =
            std::iter::from_fn(move || leaves.next_as(|leaf| Record::from_borrowed(&name, leaf)));
        Ok(soft_deletes.skip_deleted(records, limit))
    }

    /// Calls `visit` for the records in a range of keys.
    pub fn scan_each(
        &self,
        range: &KeyRange,
        limit: Option<u64>,
        as_of: LogBound,
        visit: Visit<'_>,
    ) -> Result<()> {
        let view = self.resolved_view_as_of(ReadScope::Range(range), as_of)?;
        view.collection.operations.count(CountedOp::Scan);
        let mut leaves = view.scan(range).with_size_hint(limit);
        let soft_deletes = SoftDeleteFilter::for_view(&view)?;
        let mut remaining = limit.unwrap_or(u64::MAX);
        while remaining > 0 {
            let visited = leaves.next_as(|leaf| {
                let record = RecordRef::from_leaf(self.name, leaf)?;
                match soft_deletes.is_deleted(record.document)? {
                    true => Ok(0),
                    false => visit(record).map(|()| 1),
                }
            });
            match visited {
                Some(visited) => remaining -= visited?,
                None => break,
            }
        }
        Ok(())
    }

    /// Returns records in sequence order.
    pub fn changes(&self, span: Span) -> Result<Records> {
        self.changes_with_view(span).map(|(_, records)| records)
    }

    /// Like [`CollectionRef::changes`], but also returns the state at the end of the range.
    pub fn changes_with_view(&self, span: Span) -> Result<(CollectionView, Records)> {
        let horizon = AppliedHorizon::capture(&self.database.shard, span.until);
        let view = self.resolved_view_until(ReadScope::Collection, span.until)?;
        let from_seq = checked_seq_after(self.database, &view, span.after, 0)?;
        let end_seq = seq_after(self.database, &view, span.until, u64::MAX)?;
        horizon.map_or(Ok(()), |horizon| horizon.check(&view, span.until, end_seq))?;
        let changes = ChangeIter { end_seq, ..ChangeIter::new(&view, from_seq) };
        Ok((view.truncated_to(end_seq), Box::new(changes)))
    }

    /// Seals pending records, and returns the newest block.
    pub fn seal(&self) -> Result<Option<BlockInfo>> {
        self.database.check_writable()?;
        let view = self.view()?;
        self.database.shard.seal(view.collection.id)?;
        self.database.shard.sealer.wait_for_ledger(&self.database.shard, view.collection.id)?;
        match view.collection.ledger.position().blocks.checked_sub(1) {
            Some(newest) => self.block(newest).map(Some),
            None => Ok(None),
        }
    }

    /// Returns the header of a block. If the block is sealed but not in the ledger yet, waits for it: after a
    /// crash, the caller may have seen it before.
    pub fn block(&self, id: u64) -> Result<BlockInfo> {
        let collection = self.view()?.collection;
        let shard = &self.database.shard;
        let mut header = collection.ledger.header(id)?;
        if header.is_none() && !shard.env.read_only && id < collection.sealed_blocks() {
            let read_header = || collection.ledger.header(id);
            let write = || shard.write_blocks().map(drop);
            header =
                Some(shard.env.wait_for_workers("a block to be written", read_header, write)?);
        }
        let (header, hash) = header.ok_or_else(|| {
            Error::new(Code::NotFound, format!("collection {:?} has no block {id}", self.name))
        })?;
        Ok(BlockInfo::from_header(&header, &hash))
    }
}

/// Iterates over the records among a view's leaves, in sequence order.
pub struct ChangeIter {
    name: String,
    view: CollectionView,
    leaves: ViewLeaves,
    end_seq: u64,
    has_failed: bool,
}

impl ChangeIter {
    /// Starts at `from_seq`.
    pub fn new(view: &CollectionView, from_seq: u64) -> Self {
        let name = view.descriptor.name.clone();
        let leaves = view.leaves(from_seq);
        let view = view.clone();
        ChangeIter { name, view, leaves, end_seq: u64::MAX, has_failed: false }
    }
}

impl Iterator for ChangeIter {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_failed {
            return None;
        }
        loop {
            if let Err(error) = self.view.check_live().and_then(|()| supervision::check()) {
                self.has_failed = true;
                return Some(Err(error));
            }
            let leaf = match self.leaves.next()? {
                Ok(leaf) if leaf.seq >= self.end_seq => return None,
                Ok(leaf) if leaf.is_erased() => continue,
                Ok(leaf) => leaf,
                Err(error) => return Some(Err(error)),
            };
            if let Some(record) = Record::from_leaf(&self.name, leaf).transpose() {
                return Some(record);
            }
        }
    }
}

/// Returns the key of a document: the given one, the one in the key field, or a new one.
fn choose_key(
    view: &CollectionView,
    database: &Database,
    explicit_key: Option<String>,
    document: &Document,
) -> Result<String> {
    let field = view.descriptor.settings.key_field.as_deref();
    let field_key = match field {
        Some(field) => document.get(field)?.map(|value| key_from_value(&value)).transpose(),
        None => Ok(None),
    };
    let field_key = field_key.map_err(|error| {
        Error::invalid(format!("key field {:?}: {}", field.unwrap_or_default(), error.detail()))
    })?;
    match (explicit_key, field_key) {
        (Some(explicit_key), Some(field_key)) if explicit_key != field_key => {
            Err(Error::invalid(format!(
                "key {explicit_key:?} and key field {:?} with {field_key:?} disagree",
                field.unwrap_or_default()
            )))
        }
        (Some(key), _) | (None, Some(key)) => Ok(key),
        (None, None) => Ok(new_key(database)),
    }
}

/// Returns a new key that is greater than all earlier ones, because the engine handles ascending keys
/// fastest.
fn new_key(database: &Database) -> String {
    let env = &database.shard.env;
    env.key_source.next(env.commit_clock.now_us(), &*env.host.random).to_string()
}
