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
//! - Only the owner of the archive creates and deletes objects (`archive/owner.rs`).
//! - The archived segments of a database are its first ones, and its last segment is never among them.
//!
//! `docs/internals/format/archive.md` has the bytes.

mod checking;
mod file;
mod following;
mod moving;
mod object;
mod reference;
mod removal;
mod salvage;
mod shelf;
mod stub;
mod whole;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::Ledger;
use super::format::footer::{Trailer, Wanted};
use super::store::Store;
use super::view::{Segment, View};
use crate::archive::{Archive, Place};
use crate::disk::damage::unless_corrupt;
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::AtomicBool;
use crate::proof::Hash;

pub use checking::{Depth, UsedShelf};
pub use following::Followed;
pub(super) use following::REPLACED;
pub use moving::Sending;
pub use reference::{ArchivedSource, Reference};
pub use removal::Change;
pub use shelf::outdated_names;
pub(super) use stub::Summary;
pub use whole::WholeObject;

/// The state of a ledger's archived segments in memory.
#[derive(Debug, Default)]
pub(super) struct Stubs {
    /// Locked while objects or stubs change. Lock it before `rewrite_lock`.
    turn: Mutex<()>,
    /// Stubs that name newer objects than the stub files do, by segment number. Readers prefer them (`refresh.rs`).
    followed: Mutex<BTreeMap<u32, Arc<stub::Stub>>>,
    /// The segments that readers want refreshed. It stays locked during the refresh. Lock it before the appender.
    replaced: Arc<Mutex<following::Replaced>>,
    /// Whether the collection is purged. Then no document counts as lost.
    is_purged: AtomicBool,
}

/// Finds, reads and replaces the stubs and objects of one ledger.
#[derive(Clone, Copy)]
pub(super) struct ArchivedSegments<'a> {
    store: &'a Store,
    stubs: &'a Stubs,
}

/// The location to which the segments of one ledger are uploaded.
#[derive(Clone, Debug)]
pub struct Destination {
    /// The bucket or folder of the archive.
    pub place: Arc<Place>,
    /// The folder with the prefixes of this ledger.
    pub folder: String,
}

/// The archived segments of a ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedPart {
    /// The address of the object store that has the oldest segment.
    pub place: String,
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
pub struct OldestLocal {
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
    pub fn archived_end(&self) -> Result<u64> {
        Ok(self.store.archived().last_trailer()?.map_or(0, |last| last.end_seq))
    }

    /// Empties the cache of the archive if this ledger uses it. So a verification that begins now fetches each object
    /// again.
    pub(super) fn forget_chunks(&self) {
        // The verification itself reports an error.
        let has_chunks = self.archived_end().map_or(true, |end_seq| end_seq > 0);
        if let Some(archive) = self.store.pool().archive().filter(|_| has_chunks) {
            archive.cache().clear();
        }
    }

    /// The archived segments. `None` if the ledger has none.
    pub fn archived(&self) -> Result<Option<ArchivedPart>> {
        let store = &*self.store;
        let archived = self.store.archived();
        store.retrying_unloaded(|view| {
            let Some(last) = archived.last(view)? else { return Ok(None) };
            let outline = archived.outline(last.number)?;
            let mut part = ArchivedPart {
                place: archived.outline(1)?.place,
                segments: last.number,
                end_seq: last.trailer.end_seq,
                bytes: 0,
                last_time_us: outline.tally.last_time_us,
                is_purged: true,
            };
            for place in 0..last.number as usize {
                let segment = store.segment(view, place)?;
                part.bytes += segment.archived.map_or(0, |summary| summary.stored_bytes);
                part.is_purged &= segment.trailer.purged;
            }
            Ok(Some(part))
        })
    }

    /// Corrects the stubs with a damaged half. No read fails for them, because it uses the other half.
    pub fn mend_stubs(&self) -> Result<()> {
        let store = &*self.store;
        let archived = self.store.archived();
        for number in 1..self.position().segment {
            let is_archived = archived.contains(&store.current(), number);
            let mend = |it: bool| it.then(|| archived.mend_stub(number)).transpose();
            // If both halves are damaged, the reads of this segment report it.
            unless_corrupt(is_archived.and_then(mend))?;
        }
        Ok(())
    }

    /// The segment that moves to the archive next.
    pub fn oldest_local(&self) -> Result<Option<OldestLocal>> {
        let store = &*self.store;
        if self.position().segment < 2 {
            return Ok(None);
        }
        store.retrying(|view| {
            let count = store.archived().last(view)?.map_or(0, |last| last.number);
            if count + 1 >= view.end.segment {
                return Ok(None);
            }
            let mut local_bytes = if view.tail.is_some() { view.end.offset } else { 0 };
            for place in count as usize..view.finished.len() {
                local_bytes += store.segment(view, place)?.file_bytes();
            }
            let end_seq = store.segment(view, count as usize)?.trailer.end_seq;
            let last_time_us = store.find(view, Wanted::Seq(end_seq - 1))?.0.header().timestamp;
            Ok(Some(OldestLocal { number: count + 1, end_seq, last_time_us, local_bytes }))
        })
    }

    /// Narrows down the position of the first leaf at or after `time_us`, using only the stubs. The range is within
    /// one chunk, or it begins after all archived segments and ends with `u64::MAX`.
    pub fn seqs_around(&self, time_us: i64) -> Result<Range<u64>> {
        let store = &*self.store;
        let archived = self.store.archived();
        store.retrying_unloaded(|view| {
            let Some(last) = archived.last(view)? else { return Ok(0..u64::MAX) };
            let is_before = |segment: &Segment| {
                segment.archived.is_some_and(|summary| summary.last_time_us < time_us)
            };
            if is_before(last) {
                return Ok(last.trailer.end_seq..u64::MAX);
            }
            let place = archived.count_segments(view, last.number as usize, is_before)?;
            Ok(archived.stub(place as u32 + 1)?.seqs_around(time_us))
        })
    }
}

impl<'a> ArchivedSegments<'a> {
    pub(super) fn new(store: &'a Store, stubs: &'a Stubs) -> Self {
        ArchivedSegments { store, stubs }
    }

    /// The archive of the database.
    fn archive(&self) -> Result<&'a Arc<Archive>> {
        self.store.pool().archive().ok_or_else(|| {
            let detail = format!("{} has archived segments", self.store.dir().display());
            Error::new(Code::Unsupported, detail)
        })
    }

    /// Finds by binary search how many of the first `count` segments satisfy `is_before`. These must come first.
    fn count_segments(
        &self,
        view: &View,
        count: usize,
        is_before: impl Fn(&Segment) -> bool,
    ) -> Result<usize> {
        let (mut low, mut high) = (0, count);
        while low < high {
            let middle = low + (high - low) / 2;
            match is_before(self.store.segment(view, middle)?) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        Ok(low)
    }

    /// The last one of the archived segments at the beginning of the ledger.
    fn last<'v>(&self, view: &'v View) -> Result<Option<&'v Arc<Segment>>> {
        if view.finished.is_empty() {
            return Ok(None);
        }
        match self.store.segment(view, 0) {
            Ok(first) if first.archived.is_some() => {}
            // Reads of this segment report its damage. It must not stop those of others.
            Err(error) if error.code() != Code::Corrupt => return Err(error),
            _ => return Ok(None),
        }
        let count = self.count_segments(view, view.finished.len(), |it| it.archived.is_some())?;
        self.store.segment(view, count - 1).map(Some)
    }

    /// The archived segment that contains leaf `seq`.
    fn segment_at<'v>(&self, view: &'v View, seq: u64) -> Result<Option<&'v Arc<Segment>>> {
        let first = view.tail.as_ref().and_then(|tail| tail.index.as_ref()?.first());
        if first.is_some_and(|first| first.first_seq <= seq) {
            return Ok(None);
        }
        let count = view.finished.len();
        let place = self.count_segments(view, count, |it| it.trailer.end_seq <= seq);
        // The search for the block reports a damaged segment.
        let place = unless_corrupt(place)?.unwrap_or(count);
        let segment = (place < count).then(|| self.store.segment(view, place)).transpose()?;
        Ok(segment.filter(|segment| segment.archived.is_some()))
    }

    /// The hashes of the leaves from `seq` to the end of their segment, if it is archived and its stub has them. So
    /// the tree continues after a segment without the archive.
    pub(super) fn stubbed_hashes(&self, view: &View, seq: u64) -> Result<Option<Vec<Hash>>> {
        let Some(segment) = self.segment_at(view, seq)? else { return Ok(None) };
        let end_seq = segment.trailer.end_seq;
        if seq < stub::first_kept_hash(segment.trailer.first_seq..end_seq) {
            return Ok(None);
        }
        let mut hashes = self.outline(segment.number)?.last_hashes;
        let first = hashes.len().checked_sub((end_seq - seq) as usize);
        Ok(first.map(|first| hashes.split_off(first)))
    }

    /// The trailer of the last archived segment.
    pub(super) fn last_trailer(&self) -> Result<Option<Trailer>> {
        self.store.retrying_unloaded(|view| Ok(self.last(view)?.map(|last| last.trailer)))
    }

    /// The hash of the block that ends with `end_seq`, if it is the last one of an archived segment.
    pub(super) fn head_at(&self, end_seq: u64) -> Result<Option<Hash>> {
        self.store.retrying(|view| {
            let trailer = self.segment_at(view, end_seq - 1)?.map(|segment| segment.trailer);
            Ok(trailer.filter(|trailer| trailer.end_seq == end_seq).map(|trailer| trailer.head))
        })
    }

    /// Whether the segment `number` of `view` is archived.
    pub(super) fn contains(&self, view: &View, number: u32) -> Result<bool> {
        let place = number as usize - 1;
        Ok(place < view.finished.len() && self.store.segment(view, place)?.archived.is_some())
    }
}
