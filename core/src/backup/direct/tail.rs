//! Reads the tail of a direct backup: the increments that follow its catalog. Each has the blocks between two consistent
//! snapshots. Their numbers have no gaps, and continue across runs.
//!
//! A run merges the tail while further increments arrive. So the first ones after a catalog can be older than its
//! state, and each log takes only what is later than its own end.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::BackupHead;
use super::catalog::{BackupCatalog, CatalogLog, LogPiece, PieceFormat, StateObject};
use super::group_upload::LogGrowth;
use super::objects::{ObjectUnpacker, StoredObject, sha256_hex};
use super::removals::removal_time_us;
use crate::backup::snapshot::SourceCollection;
use crate::disk::fields::impl_binary_field;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::host::trusted_clock::ClockDoubtRecord;
use crate::proof::Positions;

/// The folder of all increments.
pub const TAIL_FOLDER: &str = "tail";
/// Increments that are requested at the same time.
const CONCURRENT_INCREMENTS: usize = 32;
/// An increment ends with its SHA-256 in hexadecimal digits.
const HASH_LENGTH: usize = 64;
const SERIES_LENGTH: usize = 16;

/// Whether `name` has the form of the name of an increment.
pub(super) fn is_increment(name: &str) -> bool {
    matches!(Vec::from_iter(name.split('/'))[..], [TAIL_FOLDER, series, number] if series.len() == SERIES_LENGTH && number.parse::<u64>().is_ok())
}

/// Where a tail begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailStart {
    /// Separates the increments from those of an earlier backup in the same place, and from those with another key.
    series: String,
    /// The generation of the database that appends to it. A restored copy begins another series, because its original may
    /// still run.
    pub generation: u64,
    /// The number of the first increment that the catalog does not cover.
    pub number: u64,
}

impl TailStart {
    /// A new series, which the run with this prefix of names begins.
    pub fn new(run_prefix: &str, generation: u64) -> TailStart {
        TailStart {
            series: sha256_hex(run_prefix.as_bytes())[..SERIES_LENGTH].to_owned(),
            generation,
            number: 0,
        }
    }

    fn folder(&self) -> String {
        format!("{TAIL_FOLDER}/{}", self.series)
    }

    /// The name of the increment at this position.
    pub fn name(&self) -> String {
        format!("{}/{:012}", self.folder(), self.number)
    }

    /// The number of the increment `name`, unless it is before this position or of another series.
    pub fn number_of(&self, name: &str) -> Option<u64> {
        let number = name.strip_prefix(&self.folder())?.strip_prefix('/')?.parse().ok()?;
        (number >= self.number).then_some(number)
    }

    fn with_number(&self, number: u64) -> TailStart {
        TailStart { number, ..self.clone() }
    }
}

/// The content of an object of the tail.
#[derive(Debug)]
pub(super) struct Increment {
    /// Its name, so that no increment can take the place of another one.
    pub name: String,
    /// When it was sent, by the clock of the machine.
    pub sent_us: i64,
    pub change: StateChange,
    /// The new leaves of each collection in `change`.
    pub growth: Vec<LogGrowth>,
}

/// How a snapshot differs from the one before.
#[derive(Debug)]
pub(super) struct StateChange {
    pub time_us: i64,
    pub clock: Option<ClockDoubtRecord>,
    /// The collections that have changed, each with the number of its group.
    pub collections: Vec<(u32, SourceCollection)>,
}

impl_binary_field! {
    Increment { name, sent_us, change, growth }
    StateChange { time_us, clock, collections }
}

impl Increment {
    /// Decodes the received `content` of the increment `name`.
    pub fn unpack(
        unpacker: &ObjectUnpacker<'_>,
        name: &str,
        content: Option<Bytes>,
    ) -> Result<Increment> {
        let object = StoredObject { name: name.to_owned(), bytes: 0 };
        let mut content = content;
        let hash = content.as_mut().map(|it| it.split_off(it.len().saturating_sub(HASH_LENGTH)));
        let hash = hash.unwrap_or_default();
        let content = unpacker.check_hash(&object, &String::from_utf8_lossy(&hash), content)?;
        let increment: Increment = unpacker.decode(&object, content)?;
        if increment.name != name || increment.growth.len() != increment.change.collections.len() {
            return Err(Error::corrupt(&unpacker.path(&object), 0, "it is another increment"));
        }
        Ok(increment)
    }

    /// Its time, if it erases or purges documents.
    fn removal_us(&self) -> Option<i64> {
        let has_erasure = self.growth.iter().any(|growth| !growth.erased.is_empty());
        let has_purge = self.change.collections.iter().any(|(_, source)| source.is_purged());
        (has_erasure || has_purge).then_some(self.change.time_us)
    }

    /// The size of its leaves.
    pub fn leaf_bytes(&self) -> u64 {
        self.growth.iter().map(LogGrowth::leaf_bytes).sum()
    }
}

/// The increments after a catalog, without their leaves.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    changes: Vec<StateChange>,
    /// The position after its last object. `None` if the backup has no tail.
    pub end: Option<TailStart>,
    /// The size of its leaves.
    pub leaf_bytes: u64,
    /// The time of the first increment that erases or purges documents.
    pub first_removal_us: Option<i64>,
    /// The first damaged increment, and its error. It and all later ones are left out.
    pub damage: Option<(String, Error)>,
}

impl Tail {
    /// Reads the tail of `head`, and adds its leaves and its removals to `catalog`.
    pub fn read(
        unpacker: &ObjectUnpacker<'_>,
        head: &BackupHead,
        catalog: &mut BackupCatalog,
    ) -> Result<Tail> {
        let Some(start) = &head.tail else { return Ok(Tail::default()) };
        let names = unpacker.bucket.list(&start.folder())?;
        let last_number = names.iter().filter_map(|name| start.number_of(name)).max();
        let end_number = last_number.map_or(start.number, |number| number.saturating_add(1));
        let mut tail = Tail { end: Some(start.with_number(end_number)), ..Tail::default() };
        let mut numbers = start.number..end_number;
        while !numbers.is_empty() && tail.damage.is_none() {
            supervision::check_caller_rights()?;
            let next_numbers = numbers.by_ref().take(CONCURRENT_INCREMENTS);
            let names: Vec<String> = next_numbers.map(|it| start.with_number(it).name()).collect();
            tail.add_objects(unpacker, &names, catalog)?;
        }
        // A run deletes the increments that it has merged, and the listing may have missed them.
        unpacker.check_not_replaced()?;
        Ok(tail)
    }

    fn add_objects(
        &mut self,
        unpacker: &ObjectUnpacker<'_>,
        names: &[String],
        catalog: &mut BackupCatalog,
    ) -> Result<()> {
        let contents = unpacker.bucket.get(&Vec::from_iter(names.iter().map(String::as_str)))?;
        for (name, content) in names.iter().zip(contents) {
            let change = Increment::unpack(unpacker, name, content).and_then(|increment| {
                self.leaf_bytes += increment.leaf_bytes();
                self.first_removal_us = self.first_removal_us.or(increment.removal_us());
                catalog.add_increment(increment).ok_or_else(|| {
                    let path = unpacker.path(&StoredObject { name: name.clone(), bytes: 0 });
                    Error::corrupt(&path, 0, "it does not continue the logs before it")
                })
            });
            match change {
                Ok(change) => self.changes.push(change),
                Err(error) if error.code() == Code::Corrupt => {
                    self.damage = Some((name.clone(), error));
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// The number of its increments.
    pub fn len(&self) -> u64 {
        self.changes.len() as u64
    }

    /// Continues `state`, the newest one of the catalog, with the increments until `until_us`.
    pub fn state_until(&self, mut state: StateObject, until_us: i64) -> StateObject {
        let catalog_us = state.snapshot.time_us;
        let stored = std::mem::take(&mut state.snapshot.collections).into_iter();
        let mut collections: BTreeMap<_, _> = stored.map(|it| (it.1.descriptor.id, it)).collect();
        for change in &self.changes {
            let known = |source: &SourceCollection| collections.get(&source.descriptor.id);
            let is_new = |(_, source): &(u32, SourceCollection)| {
                known(source).is_none_or(|(_, known)| source.progress() > known.progress())
            };
            // A state that differs from the stored one must not have its time.
            let earliest_us = catalog_us + i64::from(change.collections.iter().any(is_new));
            let time_us = state.snapshot.time_us.max(change.time_us).max(earliest_us);
            if time_us > until_us {
                break;
            }
            let is_recent = change.time_us >= catalog_us;
            let later = change.collections.iter().filter(|(_, source)| {
                known(source).is_none_or(|(_, known)| source.replaces(known, is_recent))
            });
            let later: Vec<_> = later.map(|it| (it.1.descriptor.id, it.clone())).collect();
            collections.extend(later);
            state.snapshot.time_us = time_us;
            if is_recent {
                state.clock = change.clock;
            }
        }
        state.snapshot.collections = collections.into_values().collect();
        state
    }
}

impl BackupCatalog {
    /// Adds the new leaves of `increment` as pieces in memory. Returns the rest of it, or `None` if leaves before it are
    /// missing.
    pub(super) fn add_increment(&mut self, increment: Increment) -> Option<StateChange> {
        let Increment { name, sent_us, change, growth } = increment;
        let sources = || change.collections.iter().map(|(_, source)| source);
        let known_end = |logs: &BTreeMap<_, CatalogLog>, source: &SourceCollection| {
            logs.get(&source.descriptor.id).map_or(0, |log| log.source.end_seq)
        };
        let new_count = |logs: &BTreeMap<_, CatalogLog>, source: &SourceCollection| {
            source.end_seq.saturating_sub(known_end(logs, source)) as usize
        };
        if sources()
            .zip(&growth)
            .any(|(source, it)| new_count(&self.logs, source) > it.leaves.len())
        {
            return None;
        }
        let is_recent = self.states.keys().next_back().is_none_or(|it| change.time_us >= *it);
        for (source, LogGrowth { mut leaves, erased }) in sources().zip(growth) {
            let id = source.descriptor.id;
            if self.logs.get(&id).is_some_and(|log| !source.replaces(&log.source, is_recent)) {
                continue;
            }
            let first_seq = known_end(&self.logs, source);
            leaves.drain(..leaves.len() - new_count(&self.logs, source));
            self.advance_log(source, &Positions::from_runs(erased), removal_time_us(sent_us));
            if let Some(log) = self.logs.get_mut(&id).filter(|_| !leaves.is_empty()) {
                let object = StoredObject { name: name.clone(), bytes: 0 };
                let format = PieceFormat::InTail(leaves.into());
                let piece = LogPiece { end_seq: source.end_seq, record_count: 0, format, object };
                log.pieces.insert(first_seq, piece);
            }
        }
        Some(change)
    }
}
