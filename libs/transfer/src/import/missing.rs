//! The option `mark_missing`: marks records as ended whose keys are not in the input any more. The mark is a field in the next
//! revision of the record, which the setting `ended_field` of the collection names.

use std::collections::BTreeMap;

use blockdb::hosting::collections::FieldPath;
use blockdb::hosting::system::Host;
use blockdb::{
    Code, Collection, Db, Document, Error, IndexOptions, Object, OperationList, Record, Result,
    Timestamp, TransactionOptions, Value,
};

use super::parse::Batch;
use super::rejected::{Rejected, is_about_item};
use super::seen::SeenKeys;
use crate::advice::{MARK_MISSING, MISSING_MAX, configure};

/// The field that marks ended records, if the collection has no other.
pub const ENDED_FIELD: &str = "_ended";
/// The name of the index on this field.
const ENDED_INDEX: &str = "ended";
/// Maximum number of records, and of their bytes, that are marked together.
const BATCH_RECORDS: usize = 1000;
const BATCH_BYTES: usize = 8 << 20;
/// So many records can always end, even if they are more than half of a small collection.
const ENDED_FEW: u64 = 10;

/// Finds the records that are missing in an import.
pub struct Missing {
    /// Records from this sequence number on were written by this import, or by others at the same time.
    begin_seq: u64,
    /// Number of records before the import.
    records: u64,
    /// The number of records that may end, if the user has named it.
    ended_max: Option<u64>,
    keys: SeenKeys,
    documents: u64,
    /// Number of rejected documents whose keys are unknown.
    unknown: u64,
    /// The names of the files that had no document so far, by their position.
    empty: BTreeMap<usize, String>,
}

/// Prepares the collection: it needs a field that marks ended records. Returns its name.
pub fn prepare(collection: &Collection) -> Result<String> {
    let Some(field) = collection.describe()?.settings.ended_field else {
        return begin_marking(collection);
    };
    let path = FieldPath::parse(&field)?;
    match path.likely_names()[..] {
        [name] => Ok(name.to_owned()),
        _ => Err(Error::invalid(format!(
            "{MARK_MISSING} cannot set the field {field:?} within an object; name another one with {}",
            other_field(collection)
        ))),
    }
}

/// The call that names another field for the marks.
fn other_field(collection: &Collection) -> String {
    configure(collection.name(), &[("ended_field", "FIELD".into())])
}

/// Whether a document of the batch has the mark that `mark_missing` sets by default.
pub fn has_marks(batch: &Batch) -> bool {
    let is_marked = |document: &Document| matches!(document.get(ENDED_FIELD), Ok(Some(mark)) if !mark.is_null());
    // A search for the name is faster than skipping the other fields.
    let name = memchr::memmem::Finder::new(ENDED_FIELD);
    let has_name = |document: &Document| name.find(document.as_bytes()).is_some();
    batch.items.iter().any(|item| has_name(&item.document) && is_marked(&item.document))
}

impl Missing {
    /// Begins an import of these files. It changes nothing.
    pub fn new(
        collection: &Collection,
        files: Vec<String>,
        ended_max: Option<u64>,
    ) -> Result<Self> {
        Ok(Missing {
            begin_seq: collection.describe()?.size,
            records: collection.count()?,
            ended_max,
            keys: SeenKeys::new(),
            documents: 0,
            unknown: 0,
            empty: files.into_iter().enumerate().collect(),
        })
    }

    /// Notes the keys of a batch.
    pub fn add(&mut self, batch: &Batch) {
        self.unknown += batch.rejected.len() as u64;
        self.documents += batch.items.len() as u64;
        for item in &batch.items {
            self.empty.remove(&item.line.file);
            if let Some(key) = &item.key {
                self.keys.add(key);
            }
        }
    }

    /// Counts the records that end, after all documents were read.
    pub fn count(&mut self, collection: &Collection, rejected: &mut Rejected) -> Result<u64> {
        if self.documents == 0 || self.unknown > 0 {
            let cause = match self.documents {
                0 => "the input has no documents".to_owned(),
                _ => format!("the keys of {} rejected documents are unknown", self.unknown),
            };
            rejected.note(&format!("no record was soft-deleted, because {cause}"));
            return Ok(0);
        }
        self.keys.sort();
        let mut count = 0;
        for record in collection.scan(..).iter()? {
            count += u64::from(self.is_missing(&record?));
        }
        Ok(count)
    }

    fn is_missing(&self, record: &Record) -> bool {
        record.seq < self.begin_seq && !self.keys.contains(&record.key)
    }

    /// Returns `precondition_failed` if the end of `count` records suggests an incomplete input.
    pub fn check(&self, count: u64) -> Result<()> {
        let cause = match (self.ended_max, self.empty.values().next()) {
            (Some(max), _) if count > max => format!("{MISSING_MAX} is {max}"),
            (None, Some(file)) if count > 0 => format!("{file} has no documents"),
            (None, None) if count > ENDED_FEW.max(self.records / 2) => {
                "this is more than half".to_owned()
            }
            _ => return Ok(()),
        };
        Err(Error::new(
            Code::PreconditionFailed,
            format!(
                "{count} of {} records are missing in the input, but none is soft-deleted, because {cause}; \
                 if the input is complete, import it with {advice}",
                self.records,
                advice = MISSING_MAX.with(count)
            ),
        ))
    }

    /// Sets `field` in the missing records after all documents were read. Returns their number.
    pub fn mark(
        mut self,
        db: &Db,
        collection: &Collection,
        field: &str,
        rejected: &mut Rejected,
    ) -> Result<u64> {
        let count = self.count(collection, rejected)?;
        self.check(count)?;
        if count == 0 {
            return Ok(0);
        }
        let now = Value::Timestamp(Timestamp::from_micros(Host::real().clock.wall_us()));
        let mut ended = 0;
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
                ended += put_all(db, collection, &std::mem::take(&mut records))?;
                bytes = 0;
            }
        }
        Ok(ended + put_all(db, collection, &records)?)
    }
}

/// Sets the field that marks ended records. Returns its name.
fn begin_marking(collection: &Collection) -> Result<String> {
    let mut exists = Object::new();
    let mut having = Object::new();
    exists.insert("$exists", true);
    having.insert(ENDED_FIELD, exists);
    if let Some(record) = collection.find(having)?.first()? {
        return Err(Error::invalid(format!(
            "{MARK_MISSING} marks soft-deleted records with the field {ENDED_FIELD:?}, but {:?} has it already; name another \
             field with {}",
            record.key,
            other_field(collection)
        )));
    }
    collection.configure(&[("ended_field".to_owned(), ENDED_FIELD.into())])?;
    // Counting needs the number of ended records.
    let options =
        IndexOptions { sparse: true, background: true, if_not_exists: true, ..Default::default() };
    collection.create_index(ENDED_INDEX, &[ENDED_FIELD], options)?;
    Ok(ENDED_FIELD.to_owned())
}

/// Appends a revision to each record, unless another client has changed it. Returns the number of revisions.
fn put_all(db: &Db, collection: &Collection, records: &[(Record, Document)]) -> Result<u64> {
    if records.is_empty() {
        return Ok(0);
    }
    let mut list = OperationList::default();
    for (record, document) in records {
        list.put(collection.name(), &record.key, document.clone(), Some(record.revision));
    }
    match db.run(&list, TransactionOptions::default()) {
        Ok(_) => return Ok(records.len() as u64),
        Err(error) if is_about_item(error.code()) => {}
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
