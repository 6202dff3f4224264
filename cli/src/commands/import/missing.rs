//! `import --mark-missing`: marks records as ended whose keys are not in the input any more. The mark is a field in the next
//! revision of the record, which the setting `ended_field` of the collection names.

use blockdb::collection::query::FieldPath;
use blockdb::host::Host;
use blockdb::{
    Code, Collection, Db, Document, Error, IndexOptions, Object, OperationList, Record, Result,
    Timestamp, TransactionOptions, Value,
};

use super::parse::Batch;
use super::seen::SeenKeys;
use crate::commands::rejected::{Rejected, is_about_item};

/// The field that marks ended records, if the collection has no other.
const ENDED_FIELD: &str = "_ended";
/// The name of the index on this field.
const ENDED_INDEX: &str = "ended";
/// Maximum number of records, and of their bytes, that are marked together.
const BATCH_RECORDS: usize = 1000;
const BATCH_BYTES: usize = 8 << 20;

/// Finds the records that are missing in an import.
pub struct Missing {
    /// The field that marks ended records.
    field: String,
    /// Records from this sequence number on were written by this import, or by others at the same time.
    begin_seq: u64,
    keys: SeenKeys,
    documents: u64,
    /// Number of rejected documents whose keys are unknown.
    unknown: u64,
}

impl Missing {
    /// Prepares the collection: it needs a field that marks ended records.
    pub fn new(collection: &Collection) -> Result<Self> {
        let info = collection.describe()?;
        let field = match info.settings.ended_field {
            Some(field) => match FieldPath::parse(&field)?.likely_names()[..] {
                [name] => name.to_owned(),
                _ => {
                    return Err(Error::invalid(format!(
                        "--mark-missing cannot set the field {field:?} within an object; name another \
                         one with blockdb configure {} ended_field=FIELD",
                        collection.name()
                    )));
                }
            },
            None => begin_marking(collection)?,
        };
        let keys = SeenKeys::new();
        Ok(Missing { field, begin_seq: info.size, keys, documents: 0, unknown: 0 })
    }

    /// Notes the keys of a batch.
    pub fn add(&mut self, batch: &Batch) {
        self.unknown += batch.rejected.len() as u64;
        self.documents += batch.items.len() as u64;
        batch
            .items
            .iter()
            .filter_map(|item| item.key.as_deref())
            .for_each(|key| self.keys.add(key));
    }

    /// Marks the missing records after all documents were read. Returns their number.
    pub fn mark(
        mut self,
        db: &Db,
        collection: &Collection,
        rejected: &mut Rejected,
    ) -> Result<u64> {
        if self.documents == 0 || self.unknown > 0 {
            let cause = match self.documents {
                0 => "the input has no documents".to_owned(),
                _ => format!("the keys of {} rejected documents are unknown", self.unknown),
            };
            rejected.note(&format!("no record was marked as ended, because {cause}"));
            return Ok(0);
        }
        self.keys.sort();
        let now = Value::Timestamp(Timestamp::from_micros(Host::real().clock.wall_us()));
        let (mut ended, mut records, mut bytes) = (0, Vec::new(), 0);
        for record in collection.scan(..).iter()? {
            let record = record?;
            if record.seq >= self.begin_seq || self.keys.contains(&record.key) {
                continue;
            }
            bytes += record.document.len_bytes();
            let mut document = record.document.try_to_object()?;
            document.insert(self.field.as_str(), now.clone());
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
    let (mut exists, mut having) = (Object::new(), Object::new());
    exists.insert("$exists", true);
    having.insert(ENDED_FIELD, exists);
    if let Some(record) = collection.find(having)?.first()? {
        return Err(Error::invalid(format!(
            "--mark-missing marks ended records with the field {ENDED_FIELD:?}, but {:?} has it already; name another \
             field with blockdb configure {} ended_field=FIELD",
            record.key,
            collection.name()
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
                return Err(error.note(format!("while the record {key:?} was marked as ended")));
            }
        }
    }
    Ok(count)
}
