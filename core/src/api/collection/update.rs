//! Calls that programs would otherwise write again and again. They consist of other calls: [`Collection::update`] changes a
//! record depending on its content, and [`Collection::get_or_insert`] inserts one unless it exists.

use crate::api::collection::Collection;
use crate::api::find::IntoFilter;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::transaction::Transaction;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Reason, Result};
use crate::host::suspension;
use crate::shard::entry::idempotency::request_id_reused_error;
use crate::transaction::TransactionOptions;

impl Collection {
    /// Changes a record: calls `change` with the newest document of `key`, and appends the document that it returns. The
    /// collection needs the setting `revisions`. Concurrent updates of a key take turns, so none is lost. After a
    /// `conflict` or `deadlock`, `change` runs again, as in [`Db::transaction`](crate::Db::transaction). Errors:
    /// `not_found` if the key does not exist, those of [`Collection::put`], and those of `change`.
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// # let db = blockdb::Db::open(dir.path())?;
    /// use blockdb::{CollectionOptions, Value, doc};
    /// let counters = db.create_collection("counters", CollectionOptions::new().revisions(true))?;
    /// for _ in 0..3 {
    ///     counters.update_or("visits", doc! { "n": 0 }, |counter| {
    ///         let n = counter.get("n")?.as_ref().and_then(Value::as_i64).unwrap_or_default();
    ///         Ok(doc! { "n": n + 1 })
    ///     })?;
    /// }
    /// assert_eq!(counters.get("visits")?.unwrap().document, doc! { "n": 3 });
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn update(
        &self,
        key: &str,
        change: impl FnMut(Document) -> Result<Document>,
    ) -> Result<Record> {
        self.run_update(key, None, None, change)
    }

    /// [`Collection::update`], but if the key does not exist, `change` gets the document `default`.
    pub fn update_or(
        &self,
        key: &str,
        default: Document,
        change: impl FnMut(Document) -> Result<Document>,
    ) -> Result<Record> {
        self.run_update(key, Some(default), None, change)
    }

    /// [`Collection::update`] or [`Collection::update_or`] with the request id `id`. If the request is repeated, `change`
    /// does not run, and the result is the first one. Errors: `invalid_argument` if the id was used for another key, or was
    /// [bound](RequestId::bound_to) to another request.
    pub fn update_once(
        &self,
        key: &str,
        default: Option<Document>,
        id: &RequestId,
        change: impl FnMut(Document) -> Result<Document>,
    ) -> Result<Record> {
        match self.run_update(key, default, Some(id), change) {
            Err(error) if error.reason() == Some(Reason::AlreadyCommitted) => {
                self.record_of_update(key, id)
            }
            result => result,
        }
    }

    /// Returns the revision of `key` that the committed update with the request id `id` has written.
    #[doc(hidden)]
    pub fn record_of_update(&self, key: &str, id: &RequestId) -> Result<Record> {
        // These calls must not run again because of a wait, so they block the thread.
        suspension::run_blocking(|| {
            let records =
                self.engine.find_commit(&id.of_update(), None)?.map(|commit| commit.records);
            let written = match records.as_deref() {
                Some([only]) if only.collection == self.name() && only.key == key => only,
                _ => return Err(request_id_reused_error("it wrote other records")),
            };
            let record = self.get_revision(key, written.revision)?;
            record.ok_or_else(|| key_not_found_error(self.name(), key))
        })
        // The failure of these reads must not look as if the update were not stored.
        .map_err(|error| match error.reason() {
            Some(Reason::RequestIdReused | Reason::AlreadyCommitted) => error,
            _ => error.with_unknown_outcome().of_named_write(),
        })
    }

    /// Begins the transaction of an update.
    pub(in crate::api) fn begin_update(&self, id: Option<&RequestId>) -> Result<Transaction> {
        let options = TransactionOptions::default();
        let engine = self.engine_for_write()?;
        match id {
            Some(id) => self.db().begin_once(options, &id.of_update()),
            None => Transaction::begin_on(engine.clone(), options),
        }
    }

    fn run_update(
        &self,
        key: &str,
        default: Option<Document>,
        id: Option<&RequestId>,
        mut change: impl FnMut(Document) -> Result<Document>,
    ) -> Result<Record> {
        let name = self.name();
        let attempt = |tx: &Transaction| {
            let collection_in_tx = tx.collection(name);
            let existing = collection_in_tx.get_for_update(key)?.map(|record| record.document);
            let document = existing
                .or_else(|| default.clone())
                .ok_or_else(|| key_not_found_error(name, key))?;
            let new_document = tx.run_as_body(|| change(document))?;
            collection_in_tx.put(key, new_document, None)?;
            tx.commit_record(name, key)
        };
        // The function must not run again because of a wait, so it blocks the thread.
        suspension::run_blocking(|| {
            self.begin_update(id)?.retry_loop(attempt, |error| Some(error.code()))
        })
    }

    /// Returns the newest revision of `key`. If the key does not exist, inserts `document` and returns the new record. If
    /// several callers do this at the same time, all get the same record.
    pub fn get_or_insert(&self, key: &str, document: Document) -> Result<Record> {
        // These calls must not run again because of a wait, so they block the thread.
        suspension::run_blocking(|| {
            if let Some(existing) = self.get(key)? {
                return Ok(existing);
            }
            match self.insert((key, document)) {
                // Another caller was faster. If the key does not exist, the error is about a unique index.
                Err(error) if error.code() == Code::DuplicateKey => self.get(key)?.ok_or(error),
                inserted => inserted,
            }
        })
    }

    /// Returns the first record that matches `filter`. Without a sort, this can be any of them.
    pub fn find_one(&self, filter: impl IntoFilter) -> Result<Option<Record>> {
        self.find(filter)?.first()
    }
}

/// The error of an update without a default.
pub(in crate::api) fn key_not_found_error(collection: &str, key: &str) -> Error {
    Error::new(Code::NotFound, format!("there is no key {key:?} in {collection:?}"))
}

/// The last record of a transaction, read before its commit. A commit that has to wait runs again, and the transaction may
/// have ended by then.
struct StagedRecord(Record);

impl Transaction {
    /// [`Transaction::commit_by_ref`]. Returns the newest record that the transaction has written under `key`.
    #[cfg_attr(doc, doc(hidden))]
    pub fn commit_record(&self, collection: &str, key: &str) -> Result<Record> {
        self.commit_record_once(collection, key, None)
    }

    /// [`Transaction::commit_record`] with an optional request id.
    pub(crate) fn commit_record_once(
        &self,
        collection: &str,
        key: &str,
        id: Option<&RequestId>,
    ) -> Result<Record> {
        // A suspended call keeps values for its next run with `keep_until_resumed`, and gets them back with `take_kept_value`.
        let staged = match suspension::run_suspendable(suspension::take_kept_value) {
            Some(StagedRecord(record)) => record,
            None => {
                let uncommitted =
                    suspension::run_blocking(|| self.collection(collection).get(key))?;
                uncommitted
                    .ok_or_else(|| Error::new(Code::NotFound, format!("there is no key {key:?}")))?
            }
        };
        let commit_info = self.commit_with_id(id).inspect_err(|_| {
            suspension::run_suspendable(|| {
                if suspension::is_suspended() {
                    suspension::keep_until_resumed(StagedRecord(staged.clone()));
                }
            });
        })?;
        let mut newest_first = commit_info.records.iter().rev();
        let written = newest_first.find(|it| it.collection == collection && it.key == key);
        let (Some(written), Some(time)) = (written, &commit_info.timestamp) else {
            return Err(Error::invalid(format!("the transaction has not written {key:?}")));
        };
        let seq = written.seq;
        let revision = written.revision;
        let timestamp = Timestamp::parse(time)?;
        Ok(Record { seq, revision, timestamp, ..staged })
    }
}
