//! The option `mark_missing`: soft-deletes records whose keys are not in the input any more. The mark is a
//! field in the next revision of the record. The collection's setting "ended_field" names that field.

use std::collections::BTreeMap;

use blockdb::unstable::collections::FieldPath;
use blockdb::unstable::system::Host;
use blockdb::{
    Code, Collection, Db, Document, Error, IndexOptions, Object, OperationList, Record, Result,
    Timestamp, TransactionOptions, Value,
};

use super::parse::ImportBatch;
use super::rejected::{RejectionReporter, is_item_error};
use super::seen_keys::SeenKeys;
use crate::option_names::{MARK_MISSING_OPTION, MISSING_MAX, format_configure_call};

/// The field that marks soft-deleted records, if the collection has no other.
pub const SOFT_DELETE_FIELD: &str = "_ended";
/// The name of the index on this field.
const SOFT_DELETE_INDEX: &str = "ended";
/// Maximum number of records, and of their bytes, that are marked together.
const BATCH_RECORDS: usize = 1000;
const BATCH_BYTES: usize = 8 << 20;
/// So many records can always be soft-deleted, even if they are more than half of a small collection.
const ALWAYS_ALLOWED_SOFT_DELETES: u64 = 10;

/// Finds the records that are missing in an import.
pub struct MissingRecordTracker {
    /// Records from this sequence number on were written by this import, or by others at the same time.
    import_start_seq: u64,
    /// Number of records before the import.
    initial_record_count: u64,
    /// The number of records that may be soft-deleted, if the user has named it.
    soft_deletes_max: Option<u64>,
    seen_keys: SeenKeys,
    document_count: u64,
    /// Number of rejected documents whose keys are unknown.
    unknown_key_count: u64,
    /// The names of the files that had no document so far, by their position.
    empty_files: BTreeMap<usize, String>,
}

/// Makes sure that the collection has a field that marks soft-deleted records. Returns its name.
pub fn prepare_soft_delete_field(collection: &Collection) -> Result<String> {
    let Some(field) = collection.describe()?.settings.ended_field else {
        return enable_soft_deletes(collection);
    };
    let path = FieldPath::parse(&field)?;
    match path.split_keeping_abbreviations()[..] {
        [name] => Ok(name.to_owned()),
        _ => Err(Error::invalid(format!(
            "{MARK_MISSING_OPTION} cannot set the field {field:?} within an object; name another one with {}",
            configure_field_advice(collection)
        ))),
    }
}

/// The call that names another field for the marks.
fn configure_field_advice(collection: &Collection) -> String {
    format_configure_call(collection.name(), &[("ended_field", "FIELD".into())])
}

/// Whether a document of the batch has the mark that `mark_missing` sets by default.
pub fn has_soft_delete_marks(batch: &ImportBatch) -> bool {
    let is_marked = |document: &Document| matches!(document.get(SOFT_DELETE_FIELD), Ok(Some(mark)) if !mark.is_null());
    // A search for the name is faster than skipping the other fields.
    let name_finder = memchr::memmem::Finder::new(SOFT_DELETE_FIELD);
    let has_name = |document: &Document| name_finder.find(document.as_bytes()).is_some();
    batch.items.iter().any(|item| has_name(&item.document) && is_marked(&item.document))
}

impl MissingRecordTracker {
    /// Begins an import of these files. It changes nothing.
    pub fn new(
        collection: &Collection,
        files: Vec<String>,
        soft_deletes_max: Option<u64>,
    ) -> Result<Self> {
        Ok(MissingRecordTracker {
            import_start_seq: collection.describe()?.size,
            initial_record_count: collection.count()?,
            soft_deletes_max,
            seen_keys: SeenKeys::new(),
            document_count: 0,
            unknown_key_count: 0,
            empty_files: files.into_iter().enumerate().collect(),
        })
    }

    /// Notes the keys of a batch.
    pub fn add(&mut self, batch: &ImportBatch) {
        self.unknown_key_count += batch.rejected.len() as u64;
        self.document_count += batch.items.len() as u64;
        for item in &batch.items {
            self.empty_files.remove(&item.line.file_index);
            if let Some(key) = &item.key {
                self.seen_keys.add(key);
            }
        }
    }

    /// Counts the records to soft-delete, after all documents were read.
    pub fn count_missing(
        &mut self,
        collection: &Collection,
        reporter: &mut RejectionReporter,
    ) -> Result<u64> {
        if self.document_count == 0 || self.unknown_key_count > 0 {
            let cause = match self.document_count {
                0 => "the input has no documents".to_owned(),
                _ => {
                    format!("the keys of {} rejected documents are unknown", self.unknown_key_count)
                }
            };
            reporter.note(&format!("no record was soft-deleted, because {cause}"));
            return Ok(0);
        }
        self.seen_keys.sort_and_count_duplicates();
        let mut count = 0;
        for record in collection.scan(..).iter()? {
            count += u64::from(self.is_missing(&record?));
        }
        Ok(count)
    }

    fn is_missing(&self, record: &Record) -> bool {
        record.seq < self.import_start_seq && !self.seen_keys.contains(&record.key)
    }

    /// Returns `precondition_failed` if soft-deleting `count` records suggests an incomplete input.
    pub fn check_soft_delete_limit(&self, count: u64) -> Result<()> {
        let cause = match (self.soft_deletes_max, self.empty_files.values().next()) {
            (Some(max), _) if count > max => format!("{MISSING_MAX} is {max}"),
            (None, Some(file)) if count > 0 => format!("{file} has no documents"),
            (None, None)
                if count > ALWAYS_ALLOWED_SOFT_DELETES.max(self.initial_record_count / 2) =>
            {
                "this is more than half".to_owned()
            }
            _ => return Ok(()),
        };
        Err(Error::new(
            Code::PreconditionFailed,
            format!(
                "{count} of {} records are missing in the input, but none is soft-deleted, because {cause}; \
                 if the input is complete, import it with {advice}",
                self.initial_record_count,
                advice = MISSING_MAX.with_value(count)
            ),
        ))
    }

    /// Sets `field` in the missing records after all documents were read. Returns their number.
    pub fn soft_delete_missing(
        mut self,
        db: &Db,
        collection: &Collection,
        field: &str,
        reporter: &mut RejectionReporter,
    ) -> Result<u64> {
        let count = self.count_missing(collection, reporter)?;
        self.check_soft_delete_limit(count)?;
        if count == 0 {
            return Ok(0);
        }
        let now = Value::Timestamp(Timestamp::from_micros(Host::real().clock.wall_us()));
        let mut soft_deleted_count = 0;
        let mut records = Vec::new();
        let mut bytes = 0;
        for record in collection.scan(..).iter()? {
            let record = record?;
            if !self.is_missing(&record) {
                continue;
            }
            bytes += record.document.len_bytes();
            let mut document = record.document.try_to_object()?;
            document.insert(field, now.clone());
            records.push((record, Document::from_value(&document)?));
            if records.len() >= BATCH_RECORDS || bytes >= BATCH_BYTES {
                soft_deleted_count +=
                    put_unless_changed(db, collection, &std::mem::take(&mut records))?;
                bytes = 0;
            }
        }
        Ok(soft_deleted_count + put_unless_changed(db, collection, &records)?)
    }
}

/// Sets the field that marks soft-deleted records. Returns its name.
fn enable_soft_deletes(collection: &Collection) -> Result<String> {
    let mut exists = Object::new();
    let mut filter = Object::new();
    exists.insert("$exists", true);
    filter.insert(SOFT_DELETE_FIELD, exists);
    if let Some(record) = collection.find(filter)?.first()? {
        return Err(Error::invalid(format!(
            "{MARK_MISSING_OPTION} marks soft-deleted records with the field {SOFT_DELETE_FIELD:?}, but {:?} has it already; name another \
             field with {}",
            record.key,
            configure_field_advice(collection)
        )));
    }
    collection.configure(&[("ended_field".to_owned(), SOFT_DELETE_FIELD.into())])?;
    // Counting needs the number of soft-deleted records.
    let options =
        IndexOptions { sparse: true, background: true, if_not_exists: true, ..Default::default() };
    collection.create_index(SOFT_DELETE_INDEX, &[SOFT_DELETE_FIELD], options)?;
    Ok(SOFT_DELETE_FIELD.to_owned())
}

/// Appends a revision to each record, unless another client has changed it. Returns the number of revisions.
fn put_unless_changed(
    db: &Db,
    collection: &Collection,
    records: &[(Record, Document)],
) -> Result<u64> {
    if records.is_empty() {
        return Ok(0);
    }
    let mut list = OperationList::default();
    for (record, document) in records {
        list.put(collection.name(), &record.key, document.clone(), Some(record.revision));
    }
    match db.run(&list, TransactionOptions::default()) {
        Ok(_) => return Ok(records.len() as u64),
        Err(error) if is_item_error(error.code()) => {}
        Err(error) => return Err(error),
    }
    let mut count = 0;
    for (record, document) in records {
        match collection.put(&record.key, document.clone(), Some(record.revision)) {
            Ok(_) => count += 1,
            Err(error) if error.code() == Code::PreconditionFailed => {}
            Err(error) => {
                let key = &record.key;
                return Err(error.note(format!("while the record {key:?} was soft-deleted")));
            }
        }
    }
    Ok(count)
}
