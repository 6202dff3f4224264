//! An immutable state of a ledger, as used by readers: its end and its segments. Operations that
//! change the files publish a new view.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::archive::Summary;
use super::format::footer::{IndexEntry, SparseIndex, Trailer};
use super::format::leaf::Tally;
use super::position::LedgerPosition;
use crate::disk::header::HEADER_BYTES;
use crate::lsm::cache::{BlockCache, Kind};
use crate::proof::Hash;

/// A finished segment, described by its trailer.
#[derive(Debug)]
pub(super) struct Segment {
    pub number: u32,
    pub file_id: u64,
    pub trailer: Trailer,
    /// The page where a search begins: the root page, or the only index page if there is no root. It
    /// needs at most 3 KiB and saves one cache lookup per read.
    pub first_page: OnceLock<Bytes>,
    /// `None` if its blocks are in the local file.
    pub archived: Option<Summary>,
}

impl Segment {
    /// A segment whose index is not loaded yet.
    pub fn new(number: u32, file_id: u64, trailer: Trailer) -> Segment {
        Segment { number, file_id, trailer, first_page: OnceLock::new(), archived: None }
    }

    /// The length of the local file.
    pub fn file_bytes(&self) -> u64 {
        let whole = self.trailer.footer_offset + self.trailer.footer_bytes();
        self.archived.map_or(whole, |summary| summary.stub_bytes)
    }
}

/// Finished segments in order, starting with number 1. Each is loaded when first needed.
pub(super) type Finished = Vec<OnceLock<Arc<Segment>>>;

/// The last, unfinished segment.
#[derive(Clone, Debug)]
pub(super) struct Tail {
    pub number: u32,
    pub file_id: u64,
    /// `None` until the first read or append indexes the segment.
    pub index: Option<SparseIndex>,
}

/// One state of the ledger.
/// It is published through `Store::view`. A writer changes only its own copy.
#[derive(Clone, Debug)]
pub(super) struct View {
    /// The position after the last appended block, which may not be synced yet.
    pub end: LedgerPosition,
    /// Views share this list until one of its segments changes.
    pub finished: Arc<Finished>,
    /// `None` if the next block has to begin a new segment.
    pub tail: Option<Tail>,
    /// Incremented when files are replaced under their names. Files of an older view may then be
    /// gone.
    pub epoch: u64,
}

impl View {
    /// The state at `position`, as far as it is known without reading files.
    pub fn at(position: LedgerPosition, cache: &BlockCache, epoch: u64) -> View {
        let finished = position.segment.saturating_sub(1) as usize;
        let tail = (position.segment > 0).then(|| Tail {
            number: position.segment,
            file_id: cache.new_file_id(Kind::Frames),
            index: None,
        });
        let finished = Arc::new(vec![OnceLock::new(); finished]);
        View { end: position, finished, tail, epoch }
    }

    /// Whether the tail is indexed.
    pub fn is_loaded(&self) -> bool {
        self.tail.as_ref().is_none_or(|tail| tail.index.is_some())
    }

    /// Replaces a segment by a finished one. If it was the last segment, the next block begins a new one.
    pub fn replace(&mut self, segment: Segment) {
        let place = segment.number as usize - 1;
        if place == self.finished.len() {
            self.end.offset = segment.trailer.footer_offset;
            return self.finish(segment);
        }
        let mut finished = Finished::clone(&self.finished);
        finished[place] = OnceLock::from(Arc::new(segment));
        self.finished = Arc::new(finished);
    }

    /// Moves the last segment to the finished ones.
    pub fn finish(&mut self, segment: Segment) {
        let mut finished = Finished::clone(&self.finished);
        finished.push(OnceLock::from(Arc::new(segment)));
        self.finished = Arc::new(finished);
        self.tail = None;
    }

    /// Adds a whole segment with these leaves after the finished ones.
    pub fn add_finished(&mut self, segment: Segment, tally: &Tally) {
        let Trailer { footer_offset, first_block, blocks, end_seq, head, .. } = segment.trailer;
        self.end.segment = segment.number;
        self.end.offset = 0;
        self.end.segment_raw_bytes = 0;
        self.advance(end_seq, head, footer_offset, tally);
        self.end.blocks = first_block + blocks;
        self.finish(segment);
    }

    /// Discards the loaded indexes of the segments. File ids are kept, so that cached pieces remain
    /// usable.
    pub fn forget_indexes(&mut self) {
        if let Some(tail) = &mut self.tail {
            tail.index = None;
        }
        let forget = |cell: &OnceLock<Arc<Segment>>| match cell.get() {
            None => OnceLock::new(),
            Some(old) => Arc::new(Segment { first_page: OnceLock::new(), ..**old }).into(),
        };
        self.finished = Arc::new(self.finished.iter().map(forget).collect());
    }

    /// The number of segments.
    pub fn segment_count(&self) -> u32 {
        self.finished.len() as u32 + u32::from(self.tail.is_some())
    }

    /// Starts segment `number`.
    pub fn begin(&mut self, number: u32, file_id: u64) {
        self.tail = Some(Tail { number, file_id, index: Some(Default::default()) });
        self.end.segment = number;
        self.end.offset = HEADER_BYTES as u64;
        self.end.segment_raw_bytes = 0;
    }

    /// Advances the end past a block of `block_bytes` bytes.
    pub fn advance(&mut self, end_seq: u64, hash: Hash, block_bytes: u64, tally: &Tally) {
        let end = &mut self.end;
        if let Some(index) = self.tail.as_mut().and_then(|tail| tail.index.as_mut()) {
            index.note(IndexEntry {
                first_seq: end.end_seq,
                block: end.blocks,
                offset: end.offset,
            });
        }
        end.last_time_us = match end.blocks {
            0 => tally.last_time_us,
            _ => end.last_time_us.max(tally.last_time_us),
        };
        end.offset += block_bytes;
        end.segment_raw_bytes = end.segment_raw_bytes.saturating_add(tally.raw_bytes);
        end.end_seq = end_seq;
        end.blocks += 1;
        end.head = hash;
        end.records += tally.records;
        end.keys += tally.keys;
        end.body_bytes = end.body_bytes.saturating_add(tally.body_bytes);
    }
}
