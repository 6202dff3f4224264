//! The true time and the true history. The model uses nothing of the product but the commit time of each record.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::{Document, doc};

pub const HOUR_US: i64 = 3_600_000_000;
pub const DAY_US: i64 = 24 * HOUR_US;
/// The model accepts both outcomes this near to the end of a period. Commit times follow a wrong clock by a twentieth, and
/// a clock is wrong for less than a day.
const SLACK_US: i64 = 2 * HOUR_US;
/// Surrounds the number of a record in its document, so that a search finds it in files.
pub const MARK: &str = "~doc~";

/// The content of a database. A backup has a copy of it.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// The live collections.
    pub logs: BTreeMap<String, Log>,
    /// The numbers of all records that were erased or have expired.
    pub erased: BTreeSet<u64>,
    /// The erased records that can have expired. A file of erasures does not list these.
    pub expired: BTreeSet<u64>,
    /// The numbers of all records whose erasure was requested by person.
    pub requested: BTreeSet<u64>,
    /// The numbers of all records whose collections were purged.
    pub purged: BTreeSet<u64>,
    /// The numbers of records that no file of the database may contain any more.
    pub removed: BTreeSet<u64>,
    pub tokens: Vec<Token>,
}

/// One collection.
#[derive(Clone, Debug, Default)]
pub struct Log {
    /// Differs between collections that had the same name.
    pub number: u64,
    pub has_revisions: bool,
    pub has_personal_keys: bool,
    /// Whether the schema marks the field with the person.
    pub marks_person: bool,
    pub has_index: bool,
    pub maps: Maps,
    /// An answer that a client has kept.
    pub answer: Option<Vec<u8>>,
    pub min_days: i64,
    pub max_days: i64,
    pub holds: BTreeMap<String, Hold>,
    /// All records in their order, also erased ones.
    pub entries: Vec<Entry>,
}

/// The maps with which a collection proves answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Maps {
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
pub struct Entry {
    /// Unique in a life.
    pub number: u64,
    pub key: u64,
    /// The true time of the write.
    pub written_us: i64,
    /// The commit time. It differs from the true time after a wrong clock.
    pub dated_us: i64,
    pub fate: Fate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Kept,
    /// Its erasure was requested. The record can disappear whenever no rule protects it.
    Requested,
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

/// The beginning of a log, as a defence has seen it.
#[derive(Clone, Debug)]
pub struct History {
    log: u64,
    records: Vec<u64>,
}

/// The number of people. Each key belongs to one of them.
pub const PEOPLE: u64 = 3;

pub fn key_text(key: u64) -> String {
    format!("key-{key}")
}

pub fn address(person: u64) -> String {
    format!("person-{person}@example.org")
}

/// The document of a record.
pub fn document(number: u64, key: u64) -> Document {
    doc! { "n": number as i64, "person": address(key % PEOPLE), "text": format!("{MARK}{number}~") }
}

impl Log {
    /// The records that are not erased.
    pub fn live(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.fate != Fate::Erased)
    }

    /// The newest revision of each key among the records up to the number `until`, also if it is erased.
    pub fn newest(&self, until: u64) -> impl Iterator<Item = &Entry> {
        let mut keys = BTreeSet::new();
        self.entries.iter().rev().filter(move |it| it.number <= until && keys.insert(it.key))
    }

    pub fn is_held(&self, entry: &Entry) -> bool {
        self.holds.values().any(|hold| match hold {
            Hold::All => true,
            Hold::Key(key) => *key == entry.key,
            Hold::Person(person) => *person == entry.key % PEOPLE,
        })
    }

    /// Whether a rule certainly protects the record.
    pub fn must_keep(&self, entry: &Entry, now_us: i64) -> bool {
        self.is_held(entry) || self.min_days > 0 && !entry.may_be_older(self.min_days, now_us)
    }

    /// Whether a rule can be a reason to keep the record.
    pub fn may_keep(&self, entry: &Entry, now_us: i64) -> bool {
        self.is_held(entry) || self.min_days > 0 && !entry.is_older(self.min_days, now_us)
    }

    /// Whether the record can disappear without a further request.
    pub fn may_lose(&self, entry: &Entry, now_us: i64) -> bool {
        let has_cause = self.may_expire(entry, now_us) || entry.fate == Fate::Requested;
        has_cause && !self.must_keep(entry, now_us)
    }

    pub fn may_expire(&self, entry: &Entry, now_us: i64) -> bool {
        self.max_days > 0 && entry.may_be_older(self.max_days, now_us)
    }

    /// Whether a round of expiry must erase the record.
    pub fn is_due(&self, entry: &Entry, now_us: i64) -> bool {
        let has_expired = self.max_days > 0 && entry.is_older(self.max_days, now_us);
        (has_expired || entry.fate == Fate::Requested) && !self.may_keep(entry, now_us)
    }

    pub fn history(&self) -> History {
        let records = self.entries.iter().map(|entry| entry.number).collect();
        History { log: self.number, records }
    }
}

impl Entry {
    /// Age counts from the commit time. A clock that is behind makes a record older than it is.
    fn may_be_older(&self, days: i64, now_us: i64) -> bool {
        self.written_us.min(self.dated_us) + days * DAY_US <= now_us + SLACK_US
    }

    fn is_older(&self, days: i64, now_us: i64) -> bool {
        self.written_us.max(self.dated_us) + days * DAY_US <= now_us - SLACK_US
    }
}

impl History {
    /// Whether this history has all records of an earlier one.
    pub fn contains(&self, earlier: &History) -> bool {
        self.log == earlier.log && self.records.starts_with(&earlier.records)
    }
}

impl Model {
    pub fn log(&mut self, name: &str) -> &mut Log {
        self.logs.get_mut(name).expect("steps choose live collections")
    }

    /// Notes that the records with these numbers are erased.
    pub fn erase(&mut self, numbers: &BTreeSet<u64>) {
        let entries = self.logs.values_mut().flat_map(|log| &mut log.entries);
        for entry in entries.filter(|entry| numbers.contains(&entry.number)) {
            entry.fate = Fate::Erased;
        }
        self.erased.extend(numbers);
    }

    /// Notes that the files must not contain the documents of any record that is erased or purged by now.
    pub fn promise_removal(&mut self) {
        self.removed.extend(self.erased.union(&self.purged));
    }
}
