//! The catalog of a direct backup, which the groups send straight to a bucket, and the decisions about what
//! to send. A *state* is a restorable snapshot, and is *partial* if groups were skipped.
//!
//! Each reason to send something again removes pieces from the catalog. So the work that is left is always its gaps,
//! and an unfinished catalog is all that the next attempt needs to continue.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::objects::{ObjectUnpacker, StoredObject, sha256_hex};
use super::removals::WaitingRemovals;
use super::{BackupHead, UploadedBackup};
use crate::backup::BackupReport;
use crate::backup::retention::BackupRetention;
use crate::backup::snapshot::{BackupSnapshot, SourceCollection};
use crate::collection::CollectionId;
use crate::disk::encryption::BackupKey;
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::error::{Error, Result};
use crate::host::trusted_clock::ClockDoubtRecord;
use crate::proof::Positions;
use crate::shard::placement::transfer::TransferLeaf;

/// A shorter piece is sent again together with its neighbours. Otherwise each run would add a small object.
const PIECE_BYTES_MIN: u64 = 256 << 10;
/// The removals after a state of this age are carried out.
const UNDO_STATE_AGE_US_MAX: i64 = 26 * 3600 * 1_000_000;

/// All pieces and states of a backup.
#[derive(Clone, Debug)]
pub struct BackupCatalog {
    pub database_id: CollectionId,
    pub logs: BTreeMap<CollectionId, CatalogLog>,
    /// By their times, in microseconds since the epoch.
    pub states: BTreeMap<i64, CatalogStateEntry>,
    /// The time of the newest state, if the next run replaces it.
    pub interim_us: Option<i64>,
    /// The erased and purged documents that the pieces still have.
    pub removals: WaitingRemovals,
    /// The times of the states that stay only so that these removals can be undone.
    pub undo_times_us: Vec<i64>,
}

/// The last three fields are left out if they are empty. Version 0.3 does not know them.
impl BinaryField for BackupCatalog {
    fn encode_to(&self, out: &mut Vec<u8>) {
        self.database_id.encode_to(out);
        self.logs.encode_to(out);
        self.states.encode_to(out);
        if self.interim_us.or(self.removals.next_us()).is_some() {
            self.interim_us.encode_to(out);
            self.removals.encode_to(out);
            self.undo_times_us.encode_to(out);
        }
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        let (database_id, logs, states) = BinaryField::decode_from(from)?;
        let (interim_us, removals, undo_times_us) =
            if from.is_empty() { Default::default() } else { BinaryField::decode_from(from)? };
        Some(BackupCatalog { database_id, logs, states, interim_us, removals, undo_times_us })
    }
}

/// The log of one collection.
#[derive(Clone, Debug)]
pub struct CatalogLog {
    /// The collection at the last snapshot that had it.
    pub source: SourceCollection,
    /// By the position of their first leaves.
    pub pieces: BTreeMap<u64, LogPiece>,
}

/// Some whole blocks of a log.
#[derive(Clone, Debug)]
pub struct LogPiece {
    /// The position after its last leaf.
    pub end_seq: u64,
    /// The number of its records.
    pub record_count: u64,
    pub format: PieceFormat,
    pub object: StoredObject,
}

/// The content of the object of a piece.
#[derive(Clone, Debug)]
pub enum PieceFormat {
    /// The leaves of the blocks, with their documents.
    Leaves,
    /// The reference to an archived segment.
    ArchiveReference,
    /// The bytes of an object of the archive: their SHA-256, and the key of its chunks.
    ArchiveObjectCopy(String, Option<BackupKey>),
    /// Leaves that were read from the tail. Such a piece has no object of its own, and its records are not counted.
    InTail(Arc<[TransferLeaf]>),
}

impl BinaryField for PieceFormat {
    fn encode_to(&self, out: &mut Vec<u8>) {
        match self {
            PieceFormat::Leaves => 0u8.encode_to(out),
            PieceFormat::ArchiveReference => 1u8.encode_to(out),
            PieceFormat::ArchiveObjectCopy(sha256, key) => {
                (2u8, sha256.clone(), key.clone()).encode_to(out)
            }
            PieceFormat::InTail(_) => unreachable!("a run replaces these pieces first"),
        }
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        match u8::decode_from(from)? {
            0 => Some(PieceFormat::Leaves),
            1 => Some(PieceFormat::ArchiveReference),
            2 => Some(PieceFormat::ArchiveObjectCopy(
                BinaryField::decode_from(from)?,
                BinaryField::decode_from(from)?,
            )),
            _ => None,
        }
    }
}

impl LogPiece {
    pub fn is_archive_reference(&self) -> bool {
        matches!(self.format, PieceFormat::ArchiveReference)
    }

    pub fn is_in_tail(&self) -> bool {
        matches!(self.format, PieceFormat::InTail(_))
    }

    /// Whether it should be joined with its neighbours.
    pub fn is_small(&self) -> bool {
        self.is_in_tail()
            || matches!(self.format, PieceFormat::Leaves) && self.object.bytes < PIECE_BYTES_MIN
    }
}

/// The entry of a state in the catalog.
#[derive(Clone, Debug)]
pub struct CatalogStateEntry {
    pub is_partial: bool,
    /// See [`snapshot_digest`].
    pub sha256: String,
    pub object: StoredObject,
}

impl CatalogStateEntry {
    pub fn new(snapshot: &BackupSnapshot, object: StoredObject) -> CatalogStateEntry {
        let is_partial = snapshot.partial.is_some();
        CatalogStateEntry { is_partial, sha256: snapshot_digest(snapshot), object }
    }
}

/// The content of the object of a state.
#[derive(Clone, Debug)]
pub struct StateObject {
    pub snapshot: BackupSnapshot,
    /// How far the source distrusted its clock after jumps.
    pub clock: Option<ClockDoubtRecord>,
}

impl_binary_field! {
    CatalogLog { source, pieces }
    LogPiece { end_seq, record_count, format, object }
    CatalogStateEntry { is_partial, sha256, object }
    StateObject { snapshot, clock }
}

/// Identifies a state. It covers the last hash of each log.
pub fn snapshot_digest(snapshot: &BackupSnapshot) -> String {
    let mut bytes = Vec::new();
    for (group, SourceCollection { descriptor, end_seq, head_hash, .. }) in &snapshot.collections {
        (*group, descriptor.id, *end_seq, *head_hash).encode_to(&mut bytes);
    }
    sha256_hex(&bytes)
}

impl CatalogLog {
    /// Removes the small pieces next to gaps, so that they become a part of larger ones.
    pub fn drop_small_pieces(&mut self) {
        let gaps = self.gaps();
        let small = self.pieces.iter().filter(|(_, piece)| piece.is_small());
        let small: Vec<Range<u64>> = small.map(|(first_seq, it)| *first_seq..it.end_seq).collect();
        for run in small.chunk_by(|one, next| one.end == next.start) {
            let (start, end) = (run[0].start, run[run.len() - 1].end);
            if gaps.iter().any(|gap| gap.end == start || gap.start == end) {
                self.pieces.extract_if(start..end, |_, _| true).for_each(drop);
            }
        }
    }

    /// Removes the copies of the first `archived_end_seq` leaves, which are archived, and the references to later ones.
    pub fn align_with_archive(&mut self, archived_end_seq: u64) {
        self.pieces.retain(|first_seq, piece| {
            if piece.is_archive_reference() {
                piece.end_seq <= archived_end_seq
            } else {
                *first_seq >= archived_end_seq
            }
        });
    }

    /// The leaves that are in no piece.
    pub fn gaps(&self) -> Vec<Range<u64>> {
        let starts = std::iter::once(0).chain(self.pieces.values().map(|piece| piece.end_seq));
        let ends = self.pieces.keys().copied().chain([self.source.end_seq]);
        starts.zip(ends).map(|(start, end)| start..end).filter(|gap| !gap.is_empty()).collect()
    }
}

impl BackupCatalog {
    pub fn new(database_id: CollectionId) -> BackupCatalog {
        let (logs, states, interim_us, removals, undo_times_us) = Default::default();
        BackupCatalog { database_id, logs, states, interim_us, removals, undo_times_us }
    }

    /// Continues a log with the collection of a later snapshot, whose new leaves erase the records `erased`. These documents, or
    /// all of a purged collection, are to be removed at `due_us`. Returns whether there are any.
    pub fn advance_log(
        &mut self,
        source: &SourceCollection,
        erased: &Positions,
        due_us: i64,
    ) -> bool {
        let id = source.descriptor.id;
        let new_log = || CatalogLog { source: source.clone(), pieces: BTreeMap::new() };
        let log = self.logs.entry(id).or_insert_with(new_log);
        let is_newly_purged = source.is_purged() && !log.source.is_purged();
        let removed = if is_newly_purged { &Positions::all() } else { erased };
        self.removals.add(due_us, id, removed);
        let earlier_source = std::mem::replace(&mut log.source, source.clone());
        log.source.keep_checkpoint_of(&earlier_source);
        !removed.is_empty()
    }

    /// Lists the stored state `snapshot`, whose blocks have to be sent again. States must be added in their order.
    pub fn add_state_without_pieces(&mut self, snapshot: BackupSnapshot, object: StoredObject) {
        self.states.insert(snapshot.time_us, CatalogStateEntry::new(&snapshot, object));
        for (_, source) in snapshot.collections {
            let id = source.descriptor.id;
            if self.logs.get(&id).is_none_or(|log| log.source.end_seq <= source.end_seq) {
                self.logs.insert(id, CatalogLog { source, pieces: BTreeMap::new() });
            }
        }
    }

    /// Lists the state of a run, and removes those that `retention` does not include. Without `retention`, the next run
    /// replaces the new state.
    pub fn add_state(
        &mut self,
        time_us: i64,
        entry: CatalogStateEntry,
        retention: Option<&BackupRetention>,
    ) {
        // A partial state never displaces a complete one.
        if let Some(interim_us) = self.interim_us.take()
            && self.states.get(&interim_us).is_some_and(|it| it.is_partial || !entry.is_partial)
        {
            self.states.remove(&interim_us);
        }
        let has_removals = self.removals.next_us().is_some();
        let is_outdated =
            |undo_us: &mut i64| !has_removals || time_us - *undo_us > UNDO_STATE_AGE_US_MAX;
        for undo_us in self.undo_times_us.extract_if(.., is_outdated) {
            self.states.remove(&undo_us);
        }
        let is_only_state = self.states.is_empty();
        let has_replaced_kept_state = self.states.insert(time_us, entry).is_some();
        match retention {
            Some(retention) => self.apply_retention(retention),
            None if is_only_state || has_replaced_kept_state => {}
            None => self.interim_us = Some(time_us),
        }
    }

    /// Whether the state of this time stays by the rules of retention.
    pub fn is_kept(&self, time_us: i64) -> bool {
        self.states.contains_key(&time_us)
            && Some(time_us) != self.interim_us
            && !self.undo_times_us.contains(&time_us)
    }

    /// The backup with this catalog, whose newest state has the time `time_us`.
    pub fn describe_upload(
        &self,
        head: BackupHead,
        time_us: i64,
        report: BackupReport,
    ) -> UploadedBackup {
        let objects = self.objects().chain([&head.catalog]);
        let last_kept_us = self.states.keys().copied().rfind(|it| self.is_kept(*it));
        UploadedBackup {
            objects: objects.map(|object| (object.name.clone(), object.bytes)).collect(),
            head,
            has_archived_copies: self
                .pieces()
                .any(|it| matches!(it.format, PieceFormat::ArchiveObjectCopy(..))),
            time_us,
            kept_us: last_kept_us.unwrap_or(time_us),
            removal_us: self.removals.next_us(),
            report,
        }
    }

    pub fn read_newest_state(&self, unpacker: &ObjectUnpacker<'_>) -> Result<StateObject> {
        let address = Path::new(unpacker.bucket.address());
        let newest = self.states.values().next_back();
        unpacker.read(
            &newest.ok_or_else(|| Error::corrupt(address, 0, "the catalog has no state"))?.object,
        )
    }

    /// The time under which `snapshot` is listed. It replaces the newest state if nothing has changed, and is later
    /// than it otherwise. The time of a snapshot alone does not ensure this, because the groups have different clocks.
    pub fn time_us_for_new_state(&self, snapshot: &BackupSnapshot) -> i64 {
        let Some((last_us, last)) = self.states.last_key_value() else { return snapshot.time_us };
        let is_same = last.sha256 == snapshot_digest(snapshot)
            && last.is_partial == snapshot.partial.is_some();
        snapshot.time_us.max(last_us + i64::from(!is_same))
    }

    /// Removes the states that `retention` does not include.
    fn apply_retention(&mut self, retention: &BackupRetention) {
        let state_times = |is_partial: bool| -> BTreeSet<i64> {
            let states = self.states.iter().filter(|(time_us, state)| {
                state.is_partial == is_partial && self.is_kept(**time_us)
            });
            states.map(|(time_us, _)| *time_us).collect()
        };
        let retained_times =
            retention.retained_times_with_partial(&state_times(false), &state_times(true));
        self.states.retain(|time_us, _| {
            retained_times.contains(time_us) || self.undo_times_us.contains(time_us)
        });
    }

    /// The time of the last complete state until `time_us`.
    pub fn last_complete_time_us(&self, time_us: i64) -> Option<i64> {
        let mut states = self.states.range(..=time_us);
        states.rfind(|(_, state)| !state.is_partial).map(|(time_us, _)| *time_us)
    }

    /// The pieces of all logs.
    pub fn pieces(&self) -> impl Iterator<Item = &LogPiece> {
        self.logs.values().flat_map(|log| log.pieces.values())
    }

    /// All objects that it names.
    pub fn objects(&self) -> impl Iterator<Item = &StoredObject> {
        self.pieces()
            .map(|piece| &piece.object)
            .chain(self.states.values().map(|state| &state.object))
    }
}
