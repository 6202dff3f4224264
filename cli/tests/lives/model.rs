//! The true time and the true history of a life (one simulated history of a database). The model uses nothing
//! of the product but the commit time of each record.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::{Document, doc};

pub const HOUR_US: i64 = 3_600_000_000;
pub const DAY_US: i64 = 24 * HOUR_US;
/// The model accepts both outcomes this near to the end of a period. Commit times follow a wrong clock by a twentieth, and
/// a clock is wrong for less than a day.
const SLACK_US: i64 = 2 * HOUR_US;
/// Surrounds the number of a record in its document, so that a search finds it in files.
pub const DOCUMENT_MARKER: &str = "~doc~";

/// The content of a database. A backup has a copy of it.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// The live collections.
    pub collections: BTreeMap<String, ModelCollection>,
    /// The numbers of all records that were erased or have expired.
    pub erased_serial_numbers: BTreeSet<u64>,
    /// The erased records that can have expired. A file of erasures does not list these.
    pub expired: BTreeSet<u64>,
    /// The numbers of all records whose erasure was requested by person.
    pub erasure_requested: BTreeSet<u64>,
    /// The numbers of all records whose collections were purged.
    pub purged_serial_numbers: BTreeSet<u64>,
    /// The numbers of records that no file of the database may contain any more.
    pub numbers_absent_from_files: BTreeSet<u64>,
    pub tokens: Vec<Token>,
}

/// One collection.
#[derive(Clone, Debug, Default)]
pub struct ModelCollection {
    /// Differs between collections that had the same name.
    pub creation_number: u64,
    pub has_revisions: bool,
    pub has_personal_keys: bool,
    /// Whether the schema marks the field with the person.
    pub has_data_subject_field: bool,
    pub has_index: bool,
    pub provable_maps: ProvableMaps,
    /// A completeness proof that a client has kept.
    pub saved_proof: Option<Vec<u8>>,
    pub retain_min_days: i64,
    pub retain_max_days: i64,
    pub holds: BTreeMap<String, Hold>,
    /// All records in their order, also erased ones.
    pub records: Vec<ModelRecord>,
}

/// The maps with which a collection makes completeness proofs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProvableMaps {
    #[default]
    None,
    Keys,
    KeysAndIndex,
}

/// The records that a legal hold protects.
#[derive(Clone, Debug)]
pub enum Hold {
    All,
    Key(u64),
    Person(u64),
}

/// One record.
#[derive(Clone, Debug)]
pub struct ModelRecord {
    /// Unique in a life.
    pub serial_number: u64,
    pub key: u64,
    /// The true time of the write.
    pub written_us: i64,
    /// The commit time. It differs from the true time after a wrong clock.
    pub commit_time_us: i64,
    pub state: RecordState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordState {
    Live,
    /// Its erasure was requested. The record can disappear whenever no rule protects it.
    ErasureRequested,
    Erased,
}

/// An access token with one role in one collection.
#[derive(Clone, Debug)]
pub struct Token {
    pub name: String,
    pub secret: String,
    pub role: &'static str,
    pub collection: &'static str,
    pub is_revoked: bool,
}

/// The beginning of a log, as a defence (a party that remembers logs to detect forks) has seen it.
#[derive(Clone, Debug)]
pub struct ObservedLogPrefix {
    collection_number: u64,
    record_numbers: Vec<u64>,
}

/// The number of people. Each key belongs to one of them.
pub const PERSON_COUNT: u64 = 3;

pub fn key_text(key: u64) -> String {
    format!("key-{key}")
}

pub fn email_address(person: u64) -> String {
    format!("person-{person}@example.org")
}

/// The document of a record.
pub fn record_document(number: u64, key: u64) -> Document {
    doc! { "n": number as i64, "person": email_address(key % PERSON_COUNT), "text": format!("{DOCUMENT_MARKER}{number}~") }
}

impl ModelCollection {
    /// The records that are not erased.
    pub fn live_records(&self) -> impl Iterator<Item = &ModelRecord> {
        self.records.iter().filter(|entry| entry.state != RecordState::Erased)
    }

    /// The newest revision of each key among the records up to the number `max_number`, also if it is erased.
    pub fn newest_revisions(&self, max_number: u64) -> impl Iterator<Item = &ModelRecord> {
        let mut keys = BTreeSet::new();
        self.records
            .iter()
            .rev()
            .filter(move |it| it.serial_number <= max_number && keys.insert(it.key))
    }

    pub fn is_held(&self, entry: &ModelRecord) -> bool {
        self.holds.values().any(|hold| match hold {
            Hold::All => true,
            Hold::Key(key) => *key == entry.key,
            Hold::Person(person) => *person == entry.key % PERSON_COUNT,
        })
    }

    /// Whether a rule certainly protects the record.
    pub fn must_keep(&self, entry: &ModelRecord, now_us: i64) -> bool {
        self.is_held(entry)
            || self.retain_min_days > 0 && !entry.may_be_older(self.retain_min_days, now_us)
    }

    /// Whether a rule can be a reason to keep the record.
    pub fn may_keep(&self, entry: &ModelRecord, now_us: i64) -> bool {
        self.is_held(entry)
            || self.retain_min_days > 0 && !entry.is_certainly_older(self.retain_min_days, now_us)
    }

    /// Whether the record can disappear without a further request.
    pub fn may_lose(&self, entry: &ModelRecord, now_us: i64) -> bool {
        let has_cause =
            self.may_expire(entry, now_us) || entry.state == RecordState::ErasureRequested;
        has_cause && !self.must_keep(entry, now_us)
    }

    pub fn may_expire(&self, entry: &ModelRecord, now_us: i64) -> bool {
        self.retain_max_days > 0 && entry.may_be_older(self.retain_max_days, now_us)
    }

    /// Whether a round of expiry must erase the record.
    pub fn is_due_for_erasure(&self, entry: &ModelRecord, now_us: i64) -> bool {
        let has_expired =
            self.retain_max_days > 0 && entry.is_certainly_older(self.retain_max_days, now_us);
        (has_expired || entry.state == RecordState::ErasureRequested)
            && !self.may_keep(entry, now_us)
    }

    pub fn history(&self) -> ObservedLogPrefix {
        let records = self.records.iter().map(|entry| entry.serial_number).collect();
        ObservedLogPrefix { collection_number: self.creation_number, record_numbers: records }
    }
}

impl ModelRecord {
    /// Age counts from the commit time. A clock that is behind makes a record older than it is.
    fn may_be_older(&self, days: i64, now_us: i64) -> bool {
        self.written_us.min(self.commit_time_us) + days * DAY_US <= now_us + SLACK_US
    }

    fn is_certainly_older(&self, days: i64, now_us: i64) -> bool {
        self.written_us.max(self.commit_time_us) + days * DAY_US <= now_us - SLACK_US
    }
}

impl ObservedLogPrefix {
    /// Whether this history has all records of an earlier one.
    pub fn contains(&self, earlier: &ObservedLogPrefix) -> bool {
        self.collection_number == earlier.collection_number
            && self.record_numbers.starts_with(&earlier.record_numbers)
    }
}

impl Model {
    pub fn collection_mut(&mut self, name: &str) -> &mut ModelCollection {
        self.collections.get_mut(name).expect("steps choose live collections")
    }

    /// Notes that the records with these numbers are erased.
    pub fn mark_erased(&mut self, numbers: &BTreeSet<u64>) {
        let entries = self
            .collections
            .values_mut()
            .flat_map(|model_collection| &mut model_collection.records);
        for entry in entries.filter(|entry| numbers.contains(&entry.serial_number)) {
            entry.state = RecordState::Erased;
        }
        self.erased_serial_numbers.extend(numbers);
    }

    /// Notes that the files must not contain the documents of any record that is erased or purged by now.
    pub fn expect_removal_from_files(&mut self) {
        self.numbers_absent_from_files
            .extend(self.erased_serial_numbers.union(&self.purged_serial_numbers));
    }
}
