//! Segments whose blocks are in an archive. A small *stub* takes the place of such a segment's file, and readers see
//! the segment through it as before.
//!
//! ```text
//!   blockchain_000007.dat (stub)                  archive
//!   outline │ objects: chunks, hashes, keys ───▶  <segment>/<leaves>.<generation> │ header │ chunk │ chunk │ …
//! ```
//!
//! | term | meaning |
//! |---|---|
//! | object | whole blocks with about 8 MiB before compression. An erasure writes one again |
//! | chunk | whole blocks of an object with at least 128 KiB. A read fetches one, and compares it with its hash in the stub |
//! | generation | the number of an object among those with the same leaves. The next one lacks more documents, or has another key |
//! | prefix | the folder with the objects of one segment. All replicas derive the same name for it from the log |
//!
//! Invariants:
//! - A stub names only objects that this process has read back and compared with the tree.
//! - An object never changes. It is deleted only after a later generation was read back in the same way.
//! - Only the owner of the archive creates and deletes objects (`archive/ownership.rs`).
//! - The archived segments of a database are its first ones, and its last segment is never among them.
//!
//! `docs/internals/format/archive.md` has the bytes.

mod backup_copy;
mod backup_reference;
mod object;
mod prefix;
mod refresh;
mod rewrite;
mod salvage;
mod stub;
mod transfer;
mod verify;
mod virtual_file;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::Ledger;
use super::files::LedgerFiles;
use super::format::footer::{BlockTarget, SegmentTrailer};
use super::view::{FinishedSegment, LedgerView};
use crate::archive::{Archive, ArchiveStore};
use crate::disk::damage::none_if_corrupt;
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::AtomicBool;
use crate::proof::Hash;

pub use backup_copy::ArchivedObject;
pub use backup_reference::{BackupSourceArchive, SegmentReference};
pub use prefix::outdated_object_names;
pub use refresh::MissingDocuments;
pub(super) use refresh::OBJECT_REPLACED_MESSAGE;
pub use rewrite::ObjectRewrite;
pub(super) use stub::StubSummary;
pub use transfer::SegmentUploadOptions;
pub use verify::{ObjectCheckDepth, UsedPrefix};

/// The state of a ledger's archived segments in memory.
#[derive(Debug, Default)]
pub(super) struct StubState {
    /// Locked while objects or stubs change. Lock it before `rewrite_lock`.
    update_lock: Mutex<()>,
    /// Stubs that name newer objects than the stub files do, by segment number. Readers prefer them (`refresh.rs`).
    refreshed_stubs: Mutex<BTreeMap<u32, Arc<stub::Stub>>>,
    /// The segments that readers want refreshed. It stays locked during the refresh. Lock it before the appender.
    stale_segments: Arc<Mutex<refresh::StaleSegments>>,
    /// Whether the collection is purged. Then no document counts as lost.
    is_purged: AtomicBool,
}

/// Finds, reads and replaces the stubs and objects of one ledger.
#[derive(Clone, Copy)]
pub(super) struct ArchivedSegments<'a> {
    files: &'a LedgerFiles,
    stub_state: &'a StubState,
}

/// The location to which the segments of one ledger are uploaded.
#[derive(Clone, Debug)]
pub struct ArchiveDestination {
    /// The bucket or folder of the archive.
    pub object_store: Arc<ArchiveStore>,
    /// The folder with the prefixes of this ledger.
    pub folder: String,
}

/// The archived segments of a ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedPart {
    /// The address of the object store that has the oldest segment.
    pub address: String,
    /// The number of archived segments.
    pub segments: u32,
    /// The number of their leaves.
    pub end_seq: u64,
    /// The length of their objects.
    pub bytes: u64,
    /// The time of their last block, in microseconds since the epoch.
    pub last_time_us: i64,
    /// Whether the objects of all of them are purged.
    pub is_purged: bool,
}

/// The oldest segment that is finished and not archived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OldestLocalSegment {
    /// Its number.
    pub number: u32,
    /// The position after its last leaf.
    pub end_seq: u64,
    /// The time of its last block, in microseconds since the epoch.
    pub last_time_us: i64,
    /// The length of this segment and of all later ones.
    pub local_bytes: u64,
}

impl Ledger {
    /// The number of leaves in archived segments.
    pub fn archived_end_seq(&self) -> Result<u64> {
        Ok(self.files.archived_segments().last_trailer()?.map_or(0, |last| last.end_seq))
    }

    /// Empties the cache of the archive if this ledger uses it. So a verification that begins now fetches each object
    /// again.
    pub(super) fn clear_archive_chunk_cache(&self) {
        // The verification itself reports an error.
        let has_chunks = self.archived_end_seq().map_or(true, |end_seq| end_seq > 0);
        if let Some(archive) = self.files.pool().archive().filter(|_| has_chunks) {
            archive.cache().clear();
        }
    }

    /// The archived segments. `None` if the ledger has none.
    pub fn archived_part(&self) -> Result<Option<ArchivedPart>> {
        let files = &*self.files;
        let archived = self.files.archived_segments();
        files.with_view(|view| {
            let Some(last) = archived.last_segment(view)? else { return Ok(None) };
            let outline = archived.outline(last.number)?;
            let mut part = ArchivedPart {
                address: archived.outline(1)?.store_address,
                segments: last.number,
                end_seq: last.trailer.end_seq,
                bytes: 0,
                last_time_us: outline.totals.last_time_us,
                is_purged: true,
            };
            for index in 0..last.number as usize {
                let segment = files.finished_segment(view, index)?;
                part.bytes += segment.stub_summary.map_or(0, |summary| summary.stored_bytes);
                part.is_purged &= segment.trailer.is_purged;
            }
            Ok(Some(part))
        })
    }

    /// Corrects the stubs with a damaged half. No read fails for them, because it uses the other half.
    pub fn repair_archived_segment_stubs(&self) -> Result<()> {
        let files = &*self.files;
        let archived = self.files.archived_segments();
        for number in 1..self.position().segment_number {
            let is_archived = archived.is_archived(&files.current_view(), number);
            let repair = |is_stub: bool| is_stub.then(|| archived.repair_stub(number)).transpose();
            // If both halves are damaged, the reads of this segment report it.
            none_if_corrupt(is_archived.and_then(repair))?;
        }
        Ok(())
    }

    /// The segment that moves to the archive next.
    pub fn oldest_local_segment(&self) -> Result<Option<OldestLocalSegment>> {
        let files = &*self.files;
        if self.position().segment_number < 2 {
            return Ok(None);
        }
        files.with_indexed_view(|view| {
            let archived_count =
                files.archived_segments().last_segment(view)?.map_or(0, |last| last.number);
            if archived_count + 1 >= view.end.segment_number {
                return Ok(None);
            }
            let mut local_bytes = if view.active_segment.is_some() { view.end.offset } else { 0 };
            for index in archived_count as usize..view.finished_segments.len() {
                local_bytes += files.finished_segment(view, index)?.file_bytes();
            }
            let end_seq = files.finished_segment(view, archived_count as usize)?.trailer.end_seq;
            let last_time_us =
                files.find_block(view, BlockTarget::Seq(end_seq - 1))?.0.header().timestamp;
            Ok(Some(OldestLocalSegment {
                number: archived_count + 1,
                end_seq,
                last_time_us,
                local_bytes,
            }))
        })
    }

    /// Narrows down the position of the first leaf at or after `time_us`, using only the stubs. The range is within
    /// one chunk, or it begins after all archived segments and ends with `u64::MAX`.
    pub fn seqs_around_time(&self, time_us: i64) -> Result<Range<u64>> {
        let files = &*self.files;
        let archived = self.files.archived_segments();
        files.with_view(|view| {
            let Some(last) = archived.last_segment(view)? else { return Ok(0..u64::MAX) };
            let is_before = |segment: &FinishedSegment| {
                segment.stub_summary.is_some_and(|summary| summary.last_time_us < time_us)
            };
            if is_before(last) {
                return Ok(last.trailer.end_seq..u64::MAX);
            }
            let index = archived.partition_point(view, last.number as usize, is_before)?;
            Ok(archived.stub(index as u32 + 1)?.seqs_around(time_us))
        })
    }
}

impl<'a> ArchivedSegments<'a> {
    pub(super) fn new(files: &'a LedgerFiles, stubs: &'a StubState) -> Self {
        ArchivedSegments { files, stub_state: stubs }
    }

    /// The archive of the database.
    fn archive(&self) -> Result<&'a Arc<Archive>> {
        self.files.pool().archive().ok_or_else(|| {
            let detail = format!("{} has archived segments", self.files.dir().display());
            Error::new(Code::Unsupported, detail)
        })
    }

    /// Finds by binary search how many of the first `count` segments satisfy `is_before`. These must come first.
    fn partition_point(
        &self,
        view: &LedgerView,
        count: usize,
        is_before: impl Fn(&FinishedSegment) -> bool,
    ) -> Result<usize> {
        let (mut low, mut high) = (0, count);
        while low < high {
            let middle = low + (high - low) / 2;
            match is_before(self.files.finished_segment(view, middle)?) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        Ok(low)
    }

    /// The last one of the archived segments at the beginning of the ledger.
    fn last_segment<'v>(&self, view: &'v LedgerView) -> Result<Option<&'v Arc<FinishedSegment>>> {
        if view.finished_segments.is_empty() {
            return Ok(None);
        }
        match self.files.finished_segment(view, 0) {
            Ok(first) if first.stub_summary.is_some() => {}
            // Reads of this segment report its damage. It must not stop those of others.
            Err(error) if error.code() != Code::Corrupt => return Err(error),
            _ => return Ok(None),
        }
        let count = self
            .partition_point(view, view.finished_segments.len(), |it| it.stub_summary.is_some())?;
        self.files.finished_segment(view, count - 1).map(Some)
    }

    /// The archived segment that contains leaf `seq`.
    fn segment_at<'v>(
        &self,
        view: &'v LedgerView,
        seq: u64,
    ) -> Result<Option<&'v Arc<FinishedSegment>>> {
        let first_active_block = view
            .active_segment
            .as_ref()
            .and_then(|active_segment| active_segment.index.as_ref()?.first());
        if first_active_block.is_some_and(|first_tail_block| first_tail_block.first_seq <= seq) {
            return Ok(None);
        }
        let count = view.finished_segments.len();
        let index = self.partition_point(view, count, |it| it.trailer.end_seq <= seq);
        // The search for the block reports a damaged segment.
        let index = none_if_corrupt(index)?.unwrap_or(count);
        let segment =
            (index < count).then(|| self.files.finished_segment(view, index)).transpose()?;
        Ok(segment.filter(|segment| segment.stub_summary.is_some()))
    }

    /// The hashes of the leaves from `seq` to the end of their segment, if it is archived and its stub has them. So
    /// the tree continues after a segment without the archive.
    pub(super) fn hashes_from_stub(
        &self,
        view: &LedgerView,
        seq: u64,
    ) -> Result<Option<Vec<Hash>>> {
        let Some(segment) = self.segment_at(view, seq)? else { return Ok(None) };
        let end_seq = segment.trailer.end_seq;
        if seq < stub::first_stub_hash_seq(segment.trailer.first_seq..end_seq) {
            return Ok(None);
        }
        let mut hashes = self.outline(segment.number)?.trailing_leaf_hashes;
        let start_index = hashes.len().checked_sub((end_seq - seq) as usize);
        Ok(start_index.map(|start_index| hashes.split_off(start_index)))
    }

    /// The trailer of the last archived segment.
    pub(super) fn last_trailer(&self) -> Result<Option<SegmentTrailer>> {
        self.files.with_view(|view| Ok(self.last_segment(view)?.map(|last| last.trailer)))
    }

    /// The hash of the block that ends with `end_seq`, if it is the last one of an archived segment.
    pub(super) fn head_hash_at(&self, end_seq: u64) -> Result<Option<Hash>> {
        self.files.with_indexed_view(|view| {
            let trailer = self.segment_at(view, end_seq - 1)?.map(|segment| segment.trailer);
            Ok(trailer
                .filter(|trailer| trailer.end_seq == end_seq)
                .map(|trailer| trailer.head_hash))
        })
    }

    /// Whether the segment `number` of `view` is archived.
    pub(super) fn is_archived(&self, view: &LedgerView, number: u32) -> Result<bool> {
        let index = number as usize - 1;
        Ok(index < view.finished_segments.len()
            && self.files.finished_segment(view, index)?.stub_summary.is_some())
    }
}
