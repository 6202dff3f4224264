//! Operations on a collection. Each call passes the name of the collection, so that a handle in Kotlin or Swift needs
//! no native object.

use std::sync::Arc;

use blockdb::{
    Collection, Cosigned, Document, EraseOptions, ErasedRevisions, Error, InsertMany, OnError,
    ProveOptions, RequestId,
};

use crate::database::{NativeDatabase, to_json};
use crate::error::Result;
use crate::page::{
    NativePage, NativeQuery, NativeRange, NativeWatch, QueryPage, non_negative, parse_filter,
    parse_log_bound,
};
use crate::record::{NativeItem, NativeRecord};
use crate::transaction::NativeName;
use crate::warning::{ProofWarningGuard, QueryWarningGuard};

/// The revisions to erase, and why.
#[derive(Clone, Debug, uniffi::Record)]
pub struct NativeErasure {
    /// Why the records are erased.
    pub reason: String,
    /// Erase only this revision of each key.
    pub revision: Option<i64>,
    /// Erase all revisions.
    pub all_revisions: bool,
    /// Return immediately and remove the documents from the files in the background.
    pub background: bool,
}

/// Asks the witnesses to cosign the collection's checkpoint.
#[cfg(feature = "witnesses")]
fn request_cosignatures(
    collection: &Collection,
    witnesses: &[String],
    policy: &str,
) -> blockdb::Result<Cosigned> {
    blockdb_audit::cosigning::ask_now(collection, witnesses, policy)
}

#[cfg(not(feature = "witnesses"))]
fn request_cosignatures(_: &Collection, _: &[String], _: &str) -> blockdb::Result<Cosigned> {
    let detail = "this library was built without the feature `witnesses`, as for phones; use `blockdb witness ask`";
    Err(blockdb::Error::new(blockdb::Code::Unsupported, detail))
}

#[uniffi::export]
impl NativeDatabase {
    /// Inserts a document under a new key.
    pub fn insert(
        &self,
        collection: &str,
        item: NativeItem,
        request_id: Option<String>,
    ) -> Result<NativeRecord> {
        let collection = self.0.collection(collection);
        let item = item.parse()?;
        let record = match request_id {
            None => collection.insert(item)?,
            Some(name) => collection.insert_once(item, &RequestId::from_name(&name)?)?,
        };
        Ok(record.into())
    }

    /// Appends the next revision of a key.
    pub fn put(
        &self,
        collection: &str,
        key: &str,
        document: &str,
        expect: Option<i64>,
        request_id: Option<String>,
    ) -> Result<NativeRecord> {
        let expect = expect.map(|revision| non_negative("expect", revision)).transpose()?;
        let document = Document::from_json(document)?;
        let collection = self.0.collection(collection);
        let record = match request_id {
            None => collection.put(key, document, expect)?,
            Some(name) => {
                collection.put_once(key, document, expect, &RequestId::from_name(&name)?)?
            }
        };
        Ok(record.into())
    }

    /// Returns the record that the committed update with this request id has written.
    pub fn record_of_update(
        &self,
        collection: &str,
        key: &str,
        name: NativeName,
    ) -> Result<NativeRecord> {
        let id = name.parse()?.ok_or_else(|| Error::invalid("the update has no requestId"))?;
        Ok(self.0.collection(collection).record_of_update(key, &id)?.into())
    }

    /// Returns the number of leaves of a collection as soon as it differs from `seen`. Only for an embedded database.
    pub fn await_leaves(&self, collection: &str, seen: Option<i64>) -> Result<i64> {
        let seen = seen.map(|seen| non_negative("seen", seen)).transpose()?;
        Ok(self.0.collection(collection).await_leaves(seen)? as i64)
    }

    /// Inserts many documents in batches.
    pub fn insert_many(
        &self,
        collection: &str,
        items: Vec<NativeItem>,
        batch: i64,
        skip: bool,
    ) -> Result<String> {
        let on_error = if skip { OnError::Skip } else { OnError::Stop };
        let options = InsertMany { batch: non_negative("batch", batch)? as usize, on_error };
        let items = items.into_iter().enumerate().map(|(index, item)| item.parse_at_index(index));
        let items: Vec<_> = items.collect::<Result<_>>()?;
        to_json(&self.0.collection(collection).insert_many_with(items, options, &mut |_, _| {})?)
    }

    /// Returns the newest revision of a key, or revision `revision`, or the newest one at the moment `as_of`.
    pub fn get(
        &self,
        collection: &str,
        key: &str,
        revision: Option<i64>,
        as_of: Option<String>,
    ) -> Result<Option<NativeRecord>> {
        let revision = revision.map(|revision| non_negative("revision", revision)).transpose()?;
        let as_of = parse_log_bound(as_of.as_deref())?;
        crate::warning::report_warnings(self.0.collection(collection).warnings_at(as_of)?);
        let record = self.0.collection(collection).get_revision_or_as_of(key, revision, as_of)?;
        Ok(record.map(NativeRecord::from))
    }

    /// Returns several keys as of the same snapshot.
    pub fn get_many(
        &self,
        collection: &str,
        keys: Vec<String>,
    ) -> Result<Vec<Option<NativeRecord>>> {
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let records = self.0.collection(collection).get_many(&keys)?;
        Ok(records.into_iter().map(|record| record.map(NativeRecord::from)).collect())
    }

    /// Returns all revisions of a key, oldest first.
    pub fn history(&self, collection: &str, key: &str) -> Result<Vec<NativeRecord>> {
        let revisions = self.0.collection(collection).history(key)?;
        Ok(revisions.into_iter().map(NativeRecord::from).collect())
    }

    /// Returns records sorted by key.
    pub fn scan(&self, collection: &str, range: NativeRange) -> Result<NativePage> {
        let as_of = parse_log_bound(range.as_of.as_deref())?;
        let (range, limit) = range.into_range_and_limit()?;
        crate::warning::report_warnings(self.0.collection(collection).warnings_at(as_of)?);
        let scan = self.0.collection(collection).scan_range(range).as_of(as_of);
        NativePage::from_records(limit.map_or(scan.clone(), |limit| scan.limit(limit)).iter()?)
    }

    /// Returns the records that match a query.
    pub fn find(&self, collection: &str, query: NativeQuery) -> Result<NativePage> {
        let warnings = QueryWarningGuard::new(collection);
        let find = self
            .0
            .collection(collection)
            .find_by_query(query.to_find_query()?)
            .with_warnings(&warnings.sink);
        NativePage::from_records(warnings.attach_to(find.iter()?))
    }

    /// Returns one page of a query result. `cursor` is the position after the previous page.
    pub fn page(
        &self,
        collection: &str,
        query: NativeQuery,
        limit: i64,
        cursor: Option<String>,
    ) -> Result<QueryPage> {
        let find = self.0.collection(collection).find_by_query(query.to_find_query()?);
        let warnings = QueryWarningGuard::new(collection);
        let page = find
            .with_warnings(&warnings.sink)
            .page(non_negative("limit", limit)?, cursor.as_deref())?;
        let records = page.records.into_iter().map(NativeRecord::from).collect();
        Ok(QueryPage { records, next_cursor: page.next_cursor })
    }

    /// Runs a query and returns its plan.
    pub fn explain(&self, collection: &str, query: NativeQuery) -> Result<String> {
        to_json(&self.0.collection(collection).find_by_query(query.to_find_query()?).explain()?)
    }

    /// Returns the number of keys, or of records that match a filter.
    pub fn count(
        &self,
        collection: &str,
        matching: Option<String>,
        as_of: Option<String>,
        all_revisions: bool,
    ) -> Result<i64> {
        let warnings = QueryWarningGuard::new(collection);
        let find = self
            .0
            .collection(collection)
            .find(parse_filter(matching.as_deref())?)?
            .with_warnings(&warnings.sink);
        Ok(find.as_of(parse_log_bound(as_of.as_deref())?).all_revisions(all_revisions).count()?
            as i64)
    }

    /// Groups records. `query` is a JSON object with the names of the engine. Returns one document per group.
    pub fn aggregate(&self, collection: &str, query: &str) -> Result<Vec<String>> {
        let query = Document::from_json(query)?.deserialize()?;
        let groups = self
            .0
            .collection(collection)
            .aggregate_with_warnings(&query, &QueryWarningGuard::new(collection).sink)?;
        Ok(groups.iter().map(Document::to_json).collect())
    }

    /// Returns all revisions of all records in a range of the log.
    pub fn changes_of(
        &self,
        collection: &str,
        after: Option<String>,
        until: Option<String>,
        limit: Option<i64>,
    ) -> Result<NativePage> {
        let after = parse_log_bound(after.as_deref())?;
        let until = parse_log_bound(until.as_deref())?;
        NativePage::from_events(self.0.collection(collection).changes(after, until)?, limit)
    }

    /// Returns records as they are committed.
    pub fn watch_of(
        &self,
        collection: &str,
        after: Option<String>,
        matching: Option<String>,
    ) -> Result<Arc<NativeWatch>> {
        let collection = self.0.collection(collection);
        let after = blockdb::LogBound::parse_watch_start(after.as_deref())?;
        let watch = match matching {
            None => collection.watch(after)?,
            Some(text) => collection.watch_matching(after, parse_filter(Some(&text))?)?,
        };
        Ok(Arc::new(watch.into()))
    }

    /// Returns a receipt for a key.
    pub fn prove(
        &self,
        collection: &str,
        key: &str,
        revision: Option<i64>,
        since: Option<String>,
        block: bool,
        cose: bool,
    ) -> Result<Vec<u8>> {
        let revision = revision.map(|revision| non_negative("revision", revision)).transpose()?;
        let options = ProveOptions { revision, since, block, cose };
        Ok(self.0.collection(collection).prove_with(key, &options)?)
    }

    /// Returns the consistency proof from a smaller tree size to a larger one.
    pub fn consistency(
        &self,
        collection: &str,
        from_size: i64,
        to_size: i64,
    ) -> Result<Vec<Vec<u8>>> {
        let (from, to) = (non_negative("from_size", from_size)?, non_negative("to_size", to_size)?);
        let proof = self.0.collection(collection).consistency(from, to)?;
        Ok(proof.path.iter().map(|hash| hash.to_vec()).collect())
    }

    /// Signs the log, asks witnesses to cosign the checkpoint, and stores their signatures.
    pub fn ask_witnesses(
        &self,
        collection: &str,
        witnesses: Vec<String>,
        policy: &str,
    ) -> Result<String> {
        to_json(&request_cosignatures(&self.0.collection(collection), &witnesses, policy)?)
    }

    /// Checks that the log contains everything that a checkpoint from another place has signed.
    pub fn verify_against(&self, collection: &str, note: &str) -> Result<String> {
        to_json(&self.0.collection(collection).verify_against(note)?)
    }

    /// Returns the newest revision of a key after checking its proof.
    pub fn get_verified(&self, collection: &str, key: &str) -> Result<NativeRecord> {
        Ok(ProofWarningGuard(self.0.collection(collection)).0.get_verified(key)?.into())
    }

    /// Returns the records in a range of the log after checking the proof of each.
    pub fn scan_verified(
        &self,
        collection: &str,
        after: Option<i64>,
        until: Option<i64>,
    ) -> Result<NativePage> {
        let after = after.map(|seq| non_negative("after", seq)).transpose()?;
        let until = until.map(|seq| non_negative("until", seq)).transpose()?;
        let guard = ProofWarningGuard(self.0.collection(collection));
        let records = guard.0.scan_verified(after, until)?;
        NativePage::from_records(guard.attach_to(records))
    }

    /// Erases the documents of records for ever.
    pub fn erase(
        &self,
        collection: &str,
        keys: Vec<String>,
        wanted: NativeErasure,
    ) -> Result<String> {
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let revision =
            wanted.revision.map(|revision| non_negative("revision", revision)).transpose()?;
        let options = EraseOptions {
            revisions: ErasedRevisions::of(revision, wanted.all_revisions),
            reason: wanted.reason,
            in_background: wanted.background,
        };
        to_json(&self.0.collection(collection).erase(&keys, &options)?)
    }

    /// Exports the log to a folder in the layout of C2SP tlog-tiles.
    pub fn export_tlog(&self, collection: &str, path: &str) -> Result<String> {
        to_json(&self.0.collection(collection).export_tlog(path, &|_, _| {})?)
    }
}
