//! An immutable state of a ledger, as used by readers: its end and its segments. Operations that
//! change the files publish a new view.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::archive::StubSummary;
use super::format::footer::{BlockIndexEntry, SegmentTrailer, SparseIndex};
use super::format::leaf::LeafTotals;
use super::position::LedgerPosition;
use crate::disk::header::HEADER_BYTES;
use crate::lsm::cache::{BlockCache, CacheKind};
use crate::proof::Hash;

/// A finished segment, described by its trailer.
#[derive(Debug)]
pub(super) struct FinishedSegment {
    pub number: u32,
    pub file_id: u64,
    pub trailer: SegmentTrailer,
    /// The page where a search begins: the root page, or the only index page if there is no root. It
    /// needs at most 3 KiB and saves one cache lookup per read.
    pub top_index_page: OnceLock<Bytes>,
    /// Describes the stub, the local file that is left of an archived segment. `None` if its blocks are in the
    /// local file.
    pub stub_summary: Option<StubSummary>,
}

impl FinishedSegment {
    /// A segment whose index is not loaded yet.
    pub fn new(number: u32, file_id: u64, trailer: SegmentTrailer) -> FinishedSegment {
        FinishedSegment {
            number,
            file_id,
            trailer,
            top_index_page: OnceLock::new(),
            stub_summary: None,
        }
    }

    /// The length of the local file.
    pub fn file_bytes(&self) -> u64 {
        let segment_bytes = self.trailer.footer_offset + self.trailer.footer_bytes();
        self.stub_summary.map_or(segment_bytes, |summary| summary.stub_bytes)
    }
}

/// Finished segments in order, starting with number 1. Each is loaded when first needed.
pub(super) type FinishedSegments = Vec<OnceLock<Arc<FinishedSegment>>>;

/// The last, unfinished segment.
#[derive(Clone, Debug)]
pub(super) struct ActiveSegment {
    pub number: u32,
    pub file_id: u64,
    /// `None` until the first read or append indexes the segment.
    pub index: Option<SparseIndex>,
}

/// One state of the ledger.
/// It is published through `LedgerFiles::view`. A writer changes only its own copy.
#[derive(Clone, Debug)]
pub(super) struct LedgerView {
    /// The position after the last appended block, which may not be synced yet.
    pub end: LedgerPosition,
    /// Views share this list until one of its segments changes.
    pub finished_segments: Arc<FinishedSegments>,
    /// `None` if the next block has to begin a new segment.
    pub active_segment: Option<ActiveSegment>,
    /// Incremented when files are replaced under their names. Files of an older view may then be
    /// gone.
    pub file_replacement_count: u64,
}

impl LedgerView {
    /// The state at `position`, as far as it is known without reading files.
    pub fn from_position(
        position: LedgerPosition,
        cache: &BlockCache,
        replacement_count: u64,
    ) -> LedgerView {
        let finished_count = position.segment_number.saturating_sub(1) as usize;
        let active_segment = (position.segment_number > 0).then(|| ActiveSegment {
            number: position.segment_number,
            file_id: cache.new_file_id(CacheKind::Frames),
            index: None,
        });
        let finished = Arc::new(vec![OnceLock::new(); finished_count]);
        LedgerView {
            end: position,
            finished_segments: finished,
            active_segment,
            file_replacement_count: replacement_count,
        }
    }

    /// Whether the active segment is indexed, or there is none.
    pub fn is_active_segment_indexed(&self) -> bool {
        self.active_segment.as_ref().is_none_or(|tail| tail.index.is_some())
    }

    /// Replaces a segment by a finished one. If it was the last segment, the next block begins a new one.
    pub fn replace_segment(&mut self, segment: FinishedSegment) {
        let index = segment.number as usize - 1;
        if index == self.finished_segments.len() {
            self.end.offset = segment.trailer.footer_offset;
            return self.finish_active_segment(segment);
        }
        let mut finished = FinishedSegments::clone(&self.finished_segments);
        finished[index] = OnceLock::from(Arc::new(segment));
        self.finished_segments = Arc::new(finished);
    }

    /// Moves the last segment to the finished ones.
    pub fn finish_active_segment(&mut self, segment: FinishedSegment) {
        let mut finished = FinishedSegments::clone(&self.finished_segments);
        finished.push(OnceLock::from(Arc::new(segment)));
        self.finished_segments = Arc::new(finished);
        self.active_segment = None;
    }

    /// Adds a whole segment with these leaves after the finished ones.
    pub fn add_finished_segment(&mut self, segment: FinishedSegment, totals: &LeafTotals) {
        let SegmentTrailer {
            footer_offset,
            first_block,
            block_count: blocks,
            end_seq,
            head_hash,
            ..
        } = segment.trailer;
        self.end.segment_number = segment.number;
        self.end.offset = 0;
        self.end.segment_raw_bytes = 0;
        self.advance(end_seq, head_hash, footer_offset, totals);
        self.end.block_count = first_block + blocks;
        self.finish_active_segment(segment);
    }

    /// Discards the loaded indexes of the segments. File ids are kept, so that cache entries remain usable.
    pub fn unload_indexes(&mut self) {
        if let Some(tail) = &mut self.active_segment {
            tail.index = None;
        }
        let unload = |cell: &OnceLock<Arc<FinishedSegment>>| match cell.get() {
            None => OnceLock::new(),
            Some(segment) => {
                Arc::new(FinishedSegment { top_index_page: OnceLock::new(), ..**segment }).into()
            }
        };
        self.finished_segments = Arc::new(self.finished_segments.iter().map(unload).collect());
    }

    /// The number of segments.
    pub fn segment_count(&self) -> u32 {
        self.finished_segments.len() as u32 + u32::from(self.active_segment.is_some())
    }

    /// Starts segment `number`.
    pub fn begin_active_segment(&mut self, number: u32, file_id: u64) {
        self.active_segment =
            Some(ActiveSegment { number, file_id, index: Some(Default::default()) });
        self.end.segment_number = number;
        self.end.offset = HEADER_BYTES as u64;
        self.end.segment_raw_bytes = 0;
    }

    /// Advances the end past a block of `block_bytes` bytes.
    pub fn advance(
        &mut self,
        end_seq: u64,
        last_block_hash: Hash,
        block_bytes: u64,
        totals: &LeafTotals,
    ) {
        let end = &mut self.end;
        if let Some(index) = self.active_segment.as_mut().and_then(|tail| tail.index.as_mut()) {
            index.add_if_stride_reached(BlockIndexEntry {
                first_seq: end.end_seq,
                block_id: end.block_count,
                offset: end.offset,
            });
        }
        end.last_time_us = match end.block_count {
            0 => totals.last_time_us,
            _ => end.last_time_us.max(totals.last_time_us),
        };
        end.offset += block_bytes;
        end.segment_raw_bytes = end.segment_raw_bytes.saturating_add(totals.raw_bytes);
        end.end_seq = end_seq;
        end.block_count += 1;
        end.head_hash = last_block_hash;
        end.record_count += totals.record_count;
        end.key_count += totals.key_count;
        end.body_bytes = end.body_bytes.saturating_add(totals.body_bytes);
    }
}
