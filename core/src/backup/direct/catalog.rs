//! The catalog of a direct backup, which the groups send straight to a bucket, and the decisions about what
//! to send. A *state* is a restorable snapshot, and is *partial* if groups were skipped. Nothing here
//! accesses the bucket.
//!
//! Each reason to send something again removes pieces from the catalog. So the work that is left is always its gaps,
//! and an unfinished catalog is all that the next attempt needs to continue.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::objects::{StoredObject, sha256_hex};
use crate::backup::retention::BackupRetention;
use crate::backup::snapshot::{BackupSnapshot, SourceCollection};
use crate::collection::CollectionId;
use crate::disk::encryption::BackupKey;
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::host::trusted_clock::ClockDoubtRecord;
use crate::proof::Positions;

/// A shorter piece at the end of a log is sent again with the next blocks. Otherwise each backup would add a small
/// object.
const PIECE_BYTES_MIN: u64 = 256 << 10;

/// All pieces and states of a backup.
#[derive(Clone, Debug)]
pub struct BackupCatalog {
    pub database_id: CollectionId,
    pub logs: BTreeMap<CollectionId, CatalogLog>,
    /// By their times, in microseconds since the epoch.
    pub states: BTreeMap<i64, CatalogStateEntry>,
}

/// The log of one collection.
#[derive(Clone, Debug)]
pub struct CatalogLog {
    /// The collection at the last snapshot that had it. The pieces lack the documents that were erased until then.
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
}

impl BinaryField for PieceFormat {
    fn encode_to(&self, out: &mut Vec<u8>) {
        match self {
            PieceFormat::Leaves => 0u8.encode_to(out),
            PieceFormat::ArchiveReference => 1u8.encode_to(out),
            PieceFormat::ArchiveObjectCopy(sha256, key) => {
                (2u8, sha256.clone(), key.clone()).encode_to(out)
            }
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
}

/// The entry of a state in the catalog.
#[derive(Clone, Debug)]
pub struct CatalogStateEntry {
    pub is_partial: bool,
    /// See [`snapshot_digest`].
    pub sha256: String,
    pub object: StoredObject,
}

/// The content of the object of a state.
#[derive(Clone, Debug)]
pub struct StateObject {
    pub snapshot: BackupSnapshot,
    /// How far the source distrusted its clock after jumps.
    pub clock: Option<ClockDoubtRecord>,
}

impl_binary_field! {
    BackupCatalog { database_id, logs, states }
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
    /// Continues with the collection of a later snapshot, whose new leaves erase the records `erased_positions`.
    pub fn advance_to_snapshot(&mut self, source: SourceCollection, erased_positions: &Positions) {
        if source.is_purged() && !self.source.is_purged() {
            self.pieces.clear();
        }
        self.pieces
            .retain(|first_seq, piece| !erased_positions.overlaps(*first_seq, piece.end_seq));
        if source.end_seq > self.source.end_seq
            && let Some(last) = self.pieces.last_entry()
            && last.get().object.bytes < PIECE_BYTES_MIN
            && matches!(last.get().format, PieceFormat::Leaves)
        {
            last.remove();
        }
        self.source = source;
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
    /// The time under which `snapshot` is listed. It replaces the newest state if nothing has changed, and is later
    /// than it otherwise. The time of a snapshot alone does not ensure this, because the groups have different clocks.
    pub fn time_us_for_new_state(&self, snapshot: &BackupSnapshot) -> i64 {
        let Some((last_us, last)) = self.states.last_key_value() else { return snapshot.time_us };
        let is_same = last.sha256 == snapshot_digest(snapshot)
            && last.is_partial == snapshot.partial.is_some();
        snapshot.time_us.max(last_us + i64::from(!is_same))
    }

    /// Removes the states that `retention` does not include.
    pub fn apply_retention(&mut self, retention: &BackupRetention) {
        let state_times = |is_partial: bool| -> BTreeSet<i64> {
            let states = self.states.iter().filter(|(_, state)| state.is_partial == is_partial);
            states.map(|(time_us, _)| *time_us).collect()
        };
        let retained_times =
            retention.retained_times_with_partial(&state_times(false), &state_times(true));
        self.states.retain(|time_us, _| retained_times.contains(time_us));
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
