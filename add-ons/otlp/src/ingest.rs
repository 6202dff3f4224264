//! Creates the collection for a batch, and stores each of its records once.

use std::sync::OnceLock;

use blockdb::unstable::Database;
use blockdb::{
    BulkCause, Code, Collection, CollectionOptions, Db, Document, IndexOptions, InsertMany, Object,
    OnError, Result,
};

use crate::batch::{KeyPrefix, OtlpBatch};
use crate::trace::{TRACE_ID_FIELD, TRACE_INDEX_NAME};

/// Records per commit. The batches of SDKs and of the Collector are smaller, so each needs one sync.
const RECORDS_PER_COMMIT: usize = 10_000;
const INSERT_OPTIONS: InsertMany =
    InsertMany { batch: RECORDS_PER_COMMIT, on_error: OnError::Skip };
/// The text of a refused record is cut at this size, so that it fits into a document.
const REFUSED_TEXT_BYTES_MAX: usize = 8 << 20;

/// The result of a request. All records that were not rejected are durable.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct IngestOutcome {
    /// The number of records that cannot be stored. The client must not send them again.
    pub rejected: u64,
    /// Why records were rejected, or a warning.
    pub message: Option<String>,
    /// The number of records that an equal request has stored before.
    pub duplicates: u64,
    /// The number of rejected records that are kept as text, in documents with the field `refused`.
    pub kept_as_text: u64,
    /// The error codes of the rejected records. Unlike `message`, they contain no values.
    pub error_codes: Vec<String>,
}

/// Creates the collection `name` and its index of trace ids, with the rights of `db`. `engine` is the database of
/// `db`.
///
/// An existing collection gets the index too, unless it has lost an index. So one that was dropped stays dropped.
pub fn prepare_collection(db: &Db, engine: &Database, name: &str) -> Result<()> {
    let should_build_in_background = match engine.collection(name) {
        Ok(view) => {
            let mut indexes = view.descriptor.indexes.iter();
            let has_index = indexes
                .any(|index| index.name == TRACE_INDEX_NAME || index.fields == [TRACE_ID_FIELD]);
            let has_dropped_index =
                view.descriptor.next_index_id as usize > view.descriptor.indexes.len();
            if has_index || has_dropped_index {
                return Ok(());
            }
            view.record_count > 0
        }
        Err(error) if error.code() == Code::CollectionNotFound => {
            db.create_collection(name, CollectionOptions::new().if_not_exists(true))?;
            // This sets `time_field` if the caller may configure the collection.
            db.collection(name).offer_time_field("time")?;
            false
        }
        Err(error) => return Err(error),
    };
    let options = IndexOptions {
        sparse: true,
        background: should_build_in_background,
        if_not_exists: true,
        ..IndexOptions::default()
    };
    db.collection(name).create_index(TRACE_INDEX_NAME, &[TRACE_ID_FIELD], options).map(drop)
}

/// Stores the records of `batch` that `collection` does not have yet. After an error some of them can be stored, and
/// the same request completes them. `engine` is the database of the collection, without checks of rights.
pub fn store_batch(
    collection: &Collection,
    engine: &Database,
    mut batch: OtlpBatch,
) -> Result<IngestOutcome> {
    let name = collection.name();
    let mut reason = batch.first_rejection_reason.take();
    let mut outcome = IngestOutcome { rejected: batch.rejected_count, ..IngestOutcome::default() };
    outcome.error_codes.extend(reason.as_ref().map(|_| Code::TooLarge.as_str().to_owned()));
    if !batch.is_empty() {
        // Insert all records, and find those that the collection has refused.
        batch.set_arrival_time_if_missing(engine.host())?;
        let key_prefix = choose_key_prefix(engine, &batch)?;
        let items = batch
            .documents
            .iter()
            .map(|(position, document)| (key_prefix.key_at(*position), document.clone()));
        let result = collection.insert_many_with(items, INSERT_OPTIONS, &mut |_, _| {})?;
        let causes = result.causes.iter().filter(|it| it.cause != BulkCause::IDENTICAL);
        let causes: Vec<String> = causes.map(|it| it.cause.clone()).collect();
        let refused_indexes = if causes.is_empty() {
            Vec::new()
        } else {
            find_missing(engine, name, &batch, &key_prefix)?
        };
        outcome.duplicates = result.rejected.saturating_sub(refused_indexes.len() as u64);

        // The result lists only the first errors, which can all be about repeated records.
        let reason_of = |index: u64| {
            let default_reason =
                "they violate the schema, the key field or an index of the collection";
            let error = result.errors.iter().find(|error| error.index == index);
            error.map_or(default_reason, |error| error.detail.as_str())
        };
        if let Some(first) = refused_indexes.first() {
            // Keep each refused record as text.
            let notice_item = |index: &u64| {
                let (position, document) = &batch.documents[*index as usize];
                Ok((
                    format!("{}-refused", key_prefix.key_at(*position)),
                    refusal_notice(document, reason_of(*index))?,
                ))
            };
            let notices = refused_indexes.iter().map(notice_item).collect::<Result<Vec<_>>>()?;
            let notices_result =
                collection.insert_many_with(notices, INSERT_OPTIONS, &mut |_, _| {})?;
            let stored_before =
                notices_result.causes.iter().filter(|it| it.cause == BulkCause::IDENTICAL);
            outcome.kept_as_text =
                notices_result.inserted + stored_before.map(|it| it.count).sum::<u64>();
            outcome.rejected += refused_indexes.len() as u64;
            outcome.error_codes.extend(causes);
            reason.get_or_insert_with(|| reason_of(*first).to_owned());
        }
    }
    let rejection = reason.map(|reason| {
        format!("collection {name:?} cannot store {} of the records: {reason}", outcome.rejected)
    });
    Ok(IngestOutcome { message: rejection.or(batch.warning), ..outcome })
}

/// The document that keeps a refused record as text. The handlers of loggers use the same field.
fn refusal_notice(record: &Document, reason: &str) -> Result<Document> {
    let mut text = record.to_json();
    text.truncate(text.floor_char_boundary(REFUSED_TEXT_BYTES_MAX));
    let mut fields = Object::from_iter([("severity", "ERROR"), ("otel.scope.name", "blockdb")]);
    fields.extend(record.get("time")?.map(|time| ("time", time)));
    fields.insert("refused", Object::from_iter([("reason", reason), ("line", &*text)]));
    Document::from_value(&fields)
}

/// The keys for `batch`, which is not empty.
fn choose_key_prefix(engine: &Database, batch: &OtlpBatch) -> Result<KeyPrefix> {
    // A database without its signing key recognises repeated requests until the process ends.
    static PROCESS_SECRET: OnceLock<[u8; 32]> = OnceLock::new();
    let random_secret = || {
        let mut secret = [0; 32];
        engine.host().random.fill_snapshot_safe(&mut secret);
        secret
    };
    Ok(batch.key_prefix(
        &engine
            .keys()
            .derived_secret()?
            .unwrap_or_else(|| PROCESS_SECRET.get_or_init(random_secret).to_vec()),
    ))
}

/// The indexes of the documents of `batch` whose keys the collection does not have. The errors of an insert do not
/// show this: `duplicate_key` can mean a repeated record, an erased one, or a value of a unique index.
fn find_missing(
    engine: &Database,
    name: &str,
    batch: &OtlpBatch,
    key_prefix: &KeyPrefix,
) -> Result<Vec<u64>> {
    let view = engine.collection(name)?;
    let mut missing = Vec::new();
    for (index, (position, _)) in (0..).zip(&batch.documents) {
        if !view.has_key(&key_prefix.key_at(*position))? {
            missing.push(index);
        }
    }
    Ok(missing)
}
