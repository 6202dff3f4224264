//! A collection handle with the operations on records. It works the same with an embedded database and with a
//! server.

pub(super) mod update;

use std::path::Path;
use std::sync::Arc;

use crate::api::embedded::proofs;
use crate::api::engine::{Engine, Records};
use crate::api::find::{Find, FindQuery, IntoFilter};
use crate::api::incoming::Incoming;
use crate::api::info::{BlockInfo, CollectionInfo, IndexInfo};
use crate::api::leaves::VerifiedLeaves;
use crate::api::operation::aggregation::AggregateRecords;
use crate::api::operation::collections::{Configure, Describe, StatsOfCollection};
use crate::api::operation::proofs::{Block, Checkpoint, Origin, Seal, path_between, prove};
use crate::api::operation::schemas::{CreateIndex, DropIndex, Indexes, SetSchema};
use crate::api::operation::{self, Control, Operation};
use crate::api::place::{LogBound, Span};
use crate::api::range::{IntoItem, KeyBounds, Keyed};
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::results::{BulkResult, InsertMany, Scan};
use crate::api::trust::against::AgainstReport;
use crate::api::trust::{Observed, Trust};
use crate::api::watch::Watch;
use crate::api::witness::{Cosigned, Witness};
use crate::api::witnessed;
use crate::collection::query::Aggregate;
use crate::database::Database;
use crate::database::model::IndexOptions;
use crate::database::proofs::ProveOptions;
use crate::database::proofs::export_tlog::TlogExport;
use crate::database::stats::CollectionStats;
use crate::document::{Document, Value};
use crate::error::{Code, Error, Result};
use crate::host::suspension;
use crate::proof::{self, ConsistencyProof, Note, VerifiedCheckpoint};
use crate::shard::read::KeyRange;

/// A handle to a collection. It is cheap to clone and can be used from any thread.
#[derive(Clone, Debug, blockdb_derive::ThreadSafe)]
pub struct Collection {
    pub(crate) engine: Arc<dyn Engine>,
    trust: Arc<Trust>,
    name: String,
}

impl Collection {
    pub(crate) fn new(engine: Arc<dyn Engine>, trust: Arc<Trust>, name: &str) -> Self {
        Collection { engine, trust, name: name.to_owned() }
    }

    pub(crate) fn perform<O: Operation>(&self, operation: &O) -> Result<O::Answer> {
        operation::perform(&*self.engine, operation, &Control::default())
    }

    /// The collection's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Inserts a document under a new key: `insert(doc! {…})` or `insert(("key", doc! {…}))`. If no key is
    /// given, it is read from the collection's `key_field`, or a new UUIDv7 is generated. Errors:
    /// `duplicate_key`, `collection_not_found`, `invalid_argument`, `too_large`.
    pub fn insert(&self, item: impl IntoItem) -> Result<Record> {
        self.engine.insert(&self.name, Keyed::of(item), None)
    }

    /// [`Collection::insert`] with the request id `id`. If the request is repeated, it has no second effect
    /// and returns the first result. Errors: `invalid_argument` if the id was used for a different request.
    pub fn insert_once(&self, item: impl IntoItem, id: &RequestId) -> Result<Record> {
        self.engine.insert(&self.name, Keyed::of(item), Some(id))
    }

    /// Appends the next revision of `key`, or revision 1 of a new key. The collection needs the setting
    /// `revisions`. If `expect` is given, the newest revision must be `expect`; 0 means that the key must not
    /// exist. Errors: `unsupported`, `precondition_failed`, `collection_not_found`.
    pub fn put(&self, key: &str, document: Document, expect: Option<u64>) -> Result<Record> {
        self.engine.put(&self.name, key, document, expect, None)
    }

    /// [`Collection::put`] with a request id, as in [`Collection::insert_once`].
    pub fn put_once(
        &self,
        key: &str,
        document: Document,
        expect: Option<u64>,
        id: &RequestId,
    ) -> Result<Record> {
        self.engine.put(&self.name, key, document, expect, Some(id))
    }

    /// Inserts many documents in batches of 1,000. Each batch is committed atomically. The first rejected
    /// item ends the call with an error, and nothing of its batch is written. Earlier batches remain.
    pub fn insert_many<I>(&self, items: I) -> Result<BulkResult>
    where
        I: IntoIterator,
        I::Item: IntoItem,
    {
        self.insert_many_with(items, InsertMany::default(), &mut |_, _| {})
    }

    /// [`Collection::insert_many`] with options. While one batch is committed, the next one is read from
    /// `items` and prepared. `committed` is called on the calling thread after each batch, with the number of
    /// items processed and the result so far. This call may wait until the next batch is prepared.
    pub fn insert_many_with<I>(
        &self,
        items: I,
        options: InsertMany,
        committed: &mut dyn FnMut(u64, &BulkResult),
    ) -> Result<BulkResult>
    where
        I: IntoIterator,
        I::Item: IntoItem,
    {
        let items = items.into_iter().map(|item| Incoming::Item(Keyed::of(item)));
        self.insert_incoming(items, options, committed)
    }

    /// [`Collection::insert_many_with`] for servers and bindings, whose items can come slowly. When `items` returns
    /// [`Incoming::Pause`], the items before are committed and reported, although their batch is not full.
    #[doc(hidden)]
    pub fn insert_incoming(
        &self,
        mut items: impl Iterator<Item = Incoming>,
        options: InsertMany,
        committed: &mut dyn FnMut(u64, &BulkResult),
    ) -> Result<BulkResult> {
        self.engine.insert_many(&self.name, &mut items, options, committed)
    }

    /// Returns the newest revision of `key`; `None` if the key does not exist.
    pub fn get(&self, key: &str) -> Result<Option<Record>> {
        self.engine.get(&self.name, key, None)
    }

    /// Returns revision `revision` of `key`; `None` if it does not exist.
    pub fn get_revision(&self, key: &str, revision: u64) -> Result<Option<Record>> {
        self.engine.get(&self.name, key, Some(revision))
    }

    /// Returns the revision of `key` that was the newest one at an earlier moment ([`Find::as_of`]); `None` if the key did
    /// not exist. Errors: `erased` if its document was erased since.
    pub fn get_as_of(&self, key: &str, moment: impl Into<LogBound>) -> Result<Option<Record>> {
        self.engine.get_as_of(&self.name, key, moment.into())
    }

    /// [`Collection::get`], [`Collection::get_revision`] or [`Collection::get_as_of`], for other interfaces.
    #[doc(hidden)]
    pub fn get_given(
        &self,
        key: &str,
        revision: Option<u64>,
        as_of: LogBound,
    ) -> Result<Option<Record>> {
        match (revision, as_of) {
            (revision, LogBound::Open) => self.engine.get(&self.name, key, revision),
            (None, as_of) => self.engine.get_as_of(&self.name, key, as_of),
            (Some(_), _) => Err(Error::invalid(
                "a revision and a moment are both given; use `revision` or `as_of`",
            )),
        }
    }

    /// Returns the newest revisions of several keys from one snapshot, in the order of `keys`.
    pub fn get_many(&self, keys: &[&str]) -> Result<Vec<Option<Record>>> {
        self.engine.get_many(&self.name, keys)
    }

    /// Returns all revisions of `key`, the oldest first. The result is empty if the key does not exist.
    pub fn history(&self, key: &str) -> Result<Vec<Record>> {
        self.engine.history(&self.name, key)
    }

    /// Scans a range of keys in key order: `scan(..)`, `scan("a".."b")`. The end is exclusive.
    pub fn scan(&self, range: impl KeyBounds) -> Scan {
        self.scan_range(range.into_key_range())
    }

    /// Scans the keys that begin with `prefix`, in key order.
    pub fn scan_prefix(&self, prefix: &str) -> Scan {
        self.scan_range(KeyRange::prefix(prefix.as_bytes()))
    }

    /// Scans a range of keys with explicit bounds.
    pub fn scan_range(&self, range: KeyRange) -> Scan {
        Scan {
            engine: self.engine.clone(),
            name: self.name.clone(),
            range,
            limit: None,
            as_of: LogBound::Open,
        }
    }

    /// Creates a query for the records that match `filter` (see `docs/guides/queries.md`). Errors:
    /// `invalid_argument`, which names the field, the operator and what was expected.
    pub fn find(&self, filter: impl IntoFilter) -> Result<Find> {
        let query = FindQuery::new(filter.into_filter()?)?;
        Ok(Find { engine: self.engine.clone(), name: self.name.clone(), query })
    }

    /// [`Collection::find`] with an existing query.
    pub fn find_as(&self, query: FindQuery) -> Find {
        Find { engine: self.engine.clone(), name: self.name.clone(), query }
    }

    /// Counts the keys.
    pub fn count(&self) -> Result<u64> {
        self.engine.count(&self.name, None)
    }

    /// Groups the records that match a filter. Returns one document per group, with the number of records, sums, and other
    /// values. All records are read in one snapshot. Errors: `invalid_argument` if a sum does not fit into 64 bits or has a
    /// value that is not a number; `too_large` if there are too many groups. [`Aggregate`] has an example.
    pub fn aggregate(&self, query: &Aggregate) -> Result<Vec<Document>> {
        let (collection, query) = (self.name.clone(), query.clone());
        self.perform(&AggregateRecords { collection, query }).map(|list| list.groups)
    }

    /// Returns all revisions of all records in sequence order, after `after` (exclusive) and up to `until`
    /// (inclusive). The result ends at the present. Each bound is a [`LogBound`], a [`Place`](crate::Place)
    /// or `None`.
    ///
    /// Errors: `precondition_failed` if `after` belongs to another log or is beyond the end of this one. Then
    /// the database was restored from a backup, or the collection was dropped and created again.
    pub fn changes(
        &self,
        after: impl Into<LogBound>,
        until: impl Into<LogBound>,
    ) -> Result<Records> {
        self.engine.changes(&self.name, Span { after: after.into(), until: until.into() })
    }

    /// Returns records as they are committed, without an end. It starts after `after`, or with the next
    /// commit if that is `None`. Errors are those of [`Collection::changes`].
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let db = blockdb::Db::open(dir.path())?;
    /// # let events = db.create_collection("events", Default::default())?;
    /// use std::time::Duration;
    /// let mut news = events.watch(None)?;
    /// events.insert(("e-1", blockdb::doc! { "user": "u1" }))?;
    /// let event = news.next_within(Duration::from_secs(5))?.expect("it was just committed");
    /// assert_eq!(event.record.key, "e-1");
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn watch(&self, after: impl Into<LogBound>) -> Result<Watch> {
        Ok(Watch::new(self.engine.watch(&self.name, after.into(), None)?))
    }

    /// [`Collection::watch`] for the records that match `filter`.
    pub fn watch_matching(
        &self,
        after: impl Into<LogBound>,
        filter: impl IntoFilter,
    ) -> Result<Watch> {
        let filter = filter.into_filter()?;
        Ok(Watch::new(self.engine.watch(&self.name, after.into(), Some(&filter))?))
    }

    /// Seals pending records and waits until their block is in the ledger. Returns the newest block, or
    /// `None` if the collection has no block.
    pub fn seal(&self) -> Result<Option<BlockInfo>> {
        self.perform(&Seal { collection: self.name.clone() }).map(|sealed| sealed.block)
    }

    /// Returns the header of block `id`; `not_found` if the block does not exist.
    pub fn block(&self, id: u64) -> Result<BlockInfo> {
        self.perform(&Block { collection: self.name.clone(), block: id })
    }

    /// Ends the current block, signs the log and returns the checkpoint, a C2SP signed note. If the database
    /// was opened read-only, returns the last signed checkpoint.
    pub fn checkpoint(&self) -> Result<String> {
        let signed = self.perform(&Checkpoint { collection: self.name.clone(), last: false })?;
        signed.note.ok_or_else(|| Error::new(Code::NotFound, "there is no signed checkpoint yet"))
    }

    /// Returns the last signed checkpoint, without signing a new one.
    pub fn last_checkpoint(&self) -> Result<Option<String>> {
        self.perform(&Checkpoint { collection: self.name.clone(), last: true })
            .map(|signed| signed.note)
    }

    /// Returns the origin of the collection's log: `<name>/<database id>/<collection>`. Checkpoints and tools
    /// identify the log by it.
    pub fn origin(&self) -> Result<String> {
        self.perform(&Origin { collection: self.name.clone() }).map(|name| name.origin)
    }

    /// Returns the receipt of the newest revision of a key, in CBOR. [`check`](crate::check) needs only the
    /// receipt and a verifier key. If the record is not in a signed block yet, the call waits for one.
    /// Errors: `not_found` if the key does not exist.
    pub fn prove(&self, key: &str) -> Result<Vec<u8>> {
        self.prove_with(key, &ProveOptions::default())
    }

    /// [`Collection::prove`] with options: for an earlier revision, with a consistency proof from a
    /// checkpoint that the verifier has, with the block's header, or with a COSE receipt.
    pub fn prove_with(&self, key: &str, options: &ProveOptions) -> Result<Vec<u8>> {
        prove(&*self.engine, &self.name, key, options)
    }

    /// Returns the proof that the log of `to_size` leaves extends the log of `from_size` leaves (RFC 9162,
    /// section 2.1.4). Both sizes must be in the ledger.
    pub fn consistency(&self, from_size: u64, to_size: u64) -> Result<ConsistencyProof> {
        let path = path_between(&*self.engine, &self.name, from_size, to_size)?;
        Ok(ConsistencyProof { held_size: from_size, path })
    }

    /// Asks witnesses to cosign the log. See [`Witness::ask_all`].
    pub fn ask_witnesses(&self, witnesses: &[Witness], witnesses_min: usize) -> Result<Cosigned> {
        Witness::ask_all(self, witnesses, witnesses_min)
    }

    /// Returns the newest revision of `key` after verifying that it is in the log. A log cannot prove that a
    /// revision is the newest one. If the record is not in a signed block yet, the call waits for one.
    ///
    /// Errors: `unverified` if no verifier key is configured (`Options::verifier_key`,
    /// `BLOCKDB_VERIFIER_KEY`); `not_found` if the key does not exist; `integrity_violation` if the proof is
    /// invalid, or if the log contradicts the remembered checkpoint.
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// use blockdb::{Db, Options, doc};
    ///
    /// # let path = dir.path().join("data");
    /// # let db = Db::open(&path)?;
    /// # db.create_collection("events", Default::default())?.insert(("e-1", doc! { "n": 1 }))?;
    /// # let line = db.verifier_key()?;
    /// # db.close()?;
    /// let db = Options::new().verifier_key(&line).state(dir.path().join("seen")).open(&path)?;
    /// let record = db.collection("events").get_verified("e-1")?;
    /// assert_eq!(record.key, "e-1");
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn get_verified(&self, key: &str) -> Result<Record> {
        self.trust.require_key()?;
        let record = self.engine.get_verified(&self.name, key, &self.trust)?;
        if self.trust.keys().witnesses_min() > 0 {
            suspension::blocking(|| witnessed::require_leaf(self, &self.trust, record.seq))?;
        }
        Ok(record)
    }

    /// Signs the log as [`Collection::checkpoint`] does, and verifies the checkpoint with the keys in this
    /// client's configuration. The log must continue the largest checkpoint that was verified before, which the
    /// state file remembers. Errors are those of [`Trust::observe`](crate::Trust::observe) and
    /// [`Trust::require_log`](crate::Trust::require_log).
    pub fn checkpoint_verified(&self) -> Result<Observed> {
        self.trust.require_key()?;
        let note = self.checkpoint()?;
        // Only the first request of a call can wait without a thread.
        suspension::blocking(|| self.observe(&note))
    }

    /// Verifies a checkpoint of this collection's log, and compares it with the remembered one.
    fn observe(&self, note: &str) -> Result<Observed> {
        let origin = proof::Checkpoint::parse_text(Note::parse(note)?.text())?.origin;
        self.trust.require_log(&origin, &self.name)?;
        self.compare(&origin, note)
    }

    /// Like [`Collection::observe`], also for a checkpoint of an earlier log of this collection.
    fn compare(&self, origin: &str, note: &str) -> Result<Observed> {
        self.trust.observe(origin, note, |held_size, shown_size| {
            let (from_size, to_size) = (held_size.min(shown_size), held_size.max(shown_size));
            self.consistency(from_size, to_size).map(|proof| proof.path)
        })
    }

    /// Checks that the log contains everything that `note` has signed: a checkpoint of this log from another place, such as
    /// a published one. The log must also continue the checkpoint that this client remembers.
    ///
    /// Errors: `unverified` if no verifier key is configured, or if the keys accept a break after the log of `note`;
    /// `invalid_argument` if it is of another collection; `integrity_violation` if its signature is invalid, or if the log
    /// was rolled back or rewritten. With a state file, both signed notes are then kept next to it.
    ///
    /// ```
    /// use blockdb::{Db, doc};
    ///
    /// let db = Db::open(":memory:")?;
    /// let events = db.create_collection("events", Default::default())?;
    /// events.insert(("e-1", doc! { "n": 1 }))?;
    /// let published = events.checkpoint()?;
    /// events.insert(("e-2", doc! { "n": 2 }))?;
    /// assert!(events.verify_against(&published)?.log_size > 2);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn verify_against(&self, note: &str) -> Result<AgainstReport> {
        self.trust.require_key()?;
        let given = VerifiedCheckpoint::verify(note, self.trust.keys())?;
        let own = self.checkpoint_verified()?.checkpoint;
        let report = AgainstReport::new(given.checkpoint(), own.checkpoint(), self.trust.keys())?;
        suspension::blocking(|| self.compare(&given.checkpoint().origin, note))?;
        Ok(report)
    }

    /// Returns the records with sequence numbers after `after` and up to `until`, in order, each of them
    /// verified. Without `until`, the range ends at the present. The range is complete, because sequence
    /// numbers have no gaps and every leaf is verified, including leaves that are not records. Errors are
    /// those of [`Collection::get_verified`], and `precondition_failed` if `after` is beyond the end of the log.
    /// The iterator ends after the first error. A record is left out only if a verified erasure leaf names it. Any other
    /// missing document is an `integrity_violation`. To find such a leaf, a client reads the log after the record, also
    /// beyond `until`.
    pub fn scan_verified(&self, after: Option<u64>, until: Option<u64>) -> Result<Records> {
        self.trust.require_key()?;
        let keys = self.trust.keys();
        if keys.witnesses_min() == 0 {
            return self.engine.scan_verified(&self.name, after, until, &self.trust);
        }
        suspension::blocking(|| {
            let newest = self.checkpoint_verified()?.checkpoint;
            let last = witnessed::last_of_scan(self, keys, newest.checkpoint(), until)?;
            let records = self.engine.scan_verified(&self.name, after, Some(last), &self.trust)?;
            // The scan could have read a later log than the one that the witnesses have signed.
            self.trust.require_log(&newest.checkpoint().origin, &self.name).map(|()| records)
        })
    }

    /// Returns the leaves of a server's log from `first_seq` up to `end_seq` (exclusive), each of them verified. They include
    /// block headers and changes of settings. A missing document is checked as in [`Collection::scan_verified`]. `end_seq` must not be beyond the end of the log. Errors are those of
    /// [`Collection::get_verified`], and `unsupported` for a database folder.
    pub fn leaves_verified(&self, first_seq: u64, end_seq: u64) -> Result<VerifiedLeaves> {
        self.trust.require_key()?;
        self.engine.leaves_verified(&self.name, first_seq, end_seq, &self.trust)
    }

    /// Signs the log as [`Collection::checkpoint`] does, and writes it into the folder `dir` in the C2SP
    /// tlog-tiles layout, which third-party tools can read. If the folder has an earlier export, only missing
    /// files are added. `progress` is called with the number of leaves done and the total.
    pub fn export_tlog(
        &self,
        dir: impl AsRef<Path>,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<TlogExport> {
        let export =
            |database: &Database| proofs::export_tlog(database, &self.name, dir.as_ref(), progress);
        if let Some(database) = self.engine.embedded() {
            return export(database);
        }
        // The owner of a shared folder signs. This process writes the export, with its own rights.
        match self.engine.shared_folder() {
            Some(open_files) => {
                self.checkpoint()?;
                // The files name a new collection only after the system collection has ended its block.
                let collection = crate::collection::SYSTEM_NAME.to_owned();
                self.perform(&Checkpoint { collection, last: false })?;
                export(&*open_files()?)
            }
            None => Err(Error::new(
                Code::Unsupported,
                format!(
                    "a server cannot export a log to a folder; third-party tools can read the log at \
                     /v1/collections/{}/tlog",
                    self.name
                ),
            )),
        }
    }

    /// Returns the collection's identity, settings, size, schema and indexes.
    pub fn describe(&self) -> Result<CollectionInfo> {
        self.perform(&Describe { collection: self.name.clone() })
    }

    /// Returns statistics of the collection.
    pub fn stats(&self) -> Result<CollectionStats> {
        self.perform(&StatsOfCollection { collection: self.name.clone() })
    }

    /// Changes settings while the collection is in use; `Value::Null` restores a default.
    pub fn configure(&self, changes: &[(String, Value)]) -> Result<CollectionInfo> {
        let changes = changes.iter().cloned().collect();
        self.perform(&Configure { collection: self.name.clone(), changes })
    }

    /// Sets the schema that new documents must match, and returns its version. `docs/guides/schema.md` lists the
    /// supported subset of JSON Schema. Errors: `invalid_argument` names the fault in the schema;
    /// `schema_violation` lists its incompatibilities with existing documents.
    pub fn set_schema(&self, schema: &Document) -> Result<u32> {
        let (collection, schema) = (self.name.clone(), schema.clone());
        self.perform(&SetSchema { collection, schema }).map(|set| set.version)
    }

    /// Creates an index on `fields` (dotted paths; a leading `-` means descending). Waits until the index is
    /// ready, unless `options.background` is set. Errors: `duplicate_key` if the index is unique and existing
    /// records have equal values. The error names their keys.
    pub fn create_index(
        &self,
        index: &str,
        fields: &[&str],
        options: IndexOptions,
    ) -> Result<IndexInfo> {
        self.perform(&CreateIndex {
            collection: self.name.clone(),
            name: index.to_owned(),
            fields: fields.iter().map(|field| (*field).to_owned()).collect(),
            unique: options.unique,
            sparse: options.sparse,
            background: options.background,
            if_not_exists: options.if_not_exists,
        })
    }

    /// Drops an index.
    pub fn drop_index(&self, index: &str) -> Result<()> {
        self.perform(&DropIndex { collection: self.name.clone(), index: index.to_owned() })
    }

    /// Returns the indexes and how far each is built.
    pub fn indexes(&self) -> Result<Vec<IndexInfo>> {
        self.perform(&Indexes { collection: self.name.clone() }).map(|list| list.indexes)
    }
}
