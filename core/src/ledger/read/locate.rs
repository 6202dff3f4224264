//! Finds the position of a block. The index of a finished segment is in its footer and is read
//! during the search. The unfinished segment is indexed by reading its block heads once. Between
//! two indexed blocks, the search follows the block heads. It also finds where the blocks of a segment end.
//! The head of a block is its first part on disk, with the header fields and the directory of its frames.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::buffered_file::{FileWindow, HEAD_SCAN_BYTES};
use crate::disk::damage::none_if_corrupt;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, Result};
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::block::BlockHead;
use crate::ledger::format::footer::{
    BlockIndexEntry, BlockTarget, SegmentTrailer, SparseIndex, TRAILER_BYTES, find_entry,
    find_page, is_page_intact,
};
use crate::ledger::position::LedgerPosition;
use crate::ledger::view::{FinishedSegment, LedgerView};
use crate::ledger::write::append::Appender;
use crate::lsm::cache::CacheKind;

/// The position of a block.
#[derive(Clone, Copy, Debug)]
pub(in crate::ledger) struct BlockAddress {
    pub segment_number: u32,
    /// The id of the segment's file in the block cache.
    pub file_id: u64,
    pub offset: u64,
    /// The end of the segment's blocks.
    pub blocks_end_offset: u64,
}

impl LedgerFiles {
    /// Indexes the blocks of the unfinished segment, unless this was already done.
    pub fn index_active_segment(&self, appender: &mut Appender) -> Result<()> {
        let mut view = LedgerView::clone(&self.current_view());
        let Some(active_segment) =
            view.active_segment.as_mut().filter(|active_segment| active_segment.index.is_none())
        else {
            return Ok(());
        };
        let number = active_segment.number;
        let file_id = active_segment.file_id;
        let mut window = self.open_window(number, HEAD_SCAN_BYTES)?;
        match read_trailer_if_purged(&mut window, &view.end)? {
            Some(trailer) => view.replace_segment(FinishedSegment::new(number, file_id, trailer)),
            None => {
                view.end.offset = self.resolve_end_offset(&mut window, &view.end)?;
                let on_damage = |error: &Error| self.pool().damage_registry().report(error);
                active_segment.index =
                    Some(build_active_segment_index(&mut window, &view.end, &on_damage)?);
            }
        }
        self.publish(view, appender);
        Ok(())
    }

    /// The finished segment at `index` in `view`. Its number is `index + 1`. The first call reads its trailer.
    pub fn finished_segment<'v>(
        &self,
        view: &'v LedgerView,
        index: usize,
    ) -> Result<&'v Arc<FinishedSegment>> {
        let cell = &view.finished_segments[index];
        if let Some(segment) = cell.get() {
            return Ok(segment);
        }
        let number = index as u32 + 1;
        let mut window = self.open_window(number, TRAILER_BYTES)?;
        let trailer = read_trailer(&mut window)?.ok_or_else(|| {
            let offset = window.file_bytes().saturating_sub(TRAILER_BYTES as u64);
            Error::corrupt(window.path(), offset, "the finished segment has no valid trailer")
        })?;
        let file_id = self.cache().new_file_id(CacheKind::Frames);
        let stub_summary =
            window.is_archived().then(|| self.archived_segments().summary(number)).transpose()?;
        Ok(cell.get_or_init(|| {
            Arc::new(FinishedSegment {
                stub_summary,
                ..FinishedSegment::new(number, file_id, trailer)
            })
        }))
    }

    /// The finished segment `number` in a new file, which shares nothing in the cache with the old one.
    pub fn new_finished_segment(&self, number: u32, trailer: SegmentTrailer) -> FinishedSegment {
        FinishedSegment::new(number, self.cache().new_file_id(CacheKind::Frames), trailer)
    }

    /// The leaves of a segment.
    pub fn segment_seqs(&self, view: &LedgerView, number: u32) -> Result<Range<u64>> {
        let index = number as usize - 1;
        if index < view.finished_segments.len() {
            return match self.finished_segment(view, index) {
                // A restore has left this file for a lost segment.
                Err(error) if error.code() == Code::Corrupt && self.is_empty_segment(number) => {
                    Ok(0..0)
                }
                segment => segment.map(|it| it.trailer.first_seq..it.trailer.end_seq),
            };
        }
        let first_indexed_block = view
            .active_segment
            .as_ref()
            .and_then(|active_segment| active_segment.index.as_ref()?.first());
        let first_seq = match (
            first_indexed_block.filter(|it| it.offset == HEADER_BYTES as u64),
            index.checked_sub(1),
        ) {
            (Some(first), _) => first.first_seq,
            (None, Some(previous)) => self.finished_segment(view, previous)?.trailer.end_seq,
            (None, None) => 0,
        };
        Ok(first_seq..view.end.end_seq)
    }

    /// Whether the file of a segment has only its header.
    fn is_empty_segment(&self, number: u32) -> bool {
        self.open_window(number, HEADER_BYTES)
            .is_ok_and(|it| it.file_bytes() == HEADER_BYTES as u64)
    }

    /// The end of the blocks in a segment.
    pub fn blocks_end_offset(&self, view: &LedgerView, number: u32) -> Result<u64> {
        match number as usize <= view.finished_segments.len() {
            true => Ok(self.finished_segment(view, number as usize - 1)?.trailer.footer_offset),
            false => Ok(view.end.offset),
        }
    }

    /// Corrects the end of the current view, if no file was read yet and the last segment was written again since the
    /// restart point.
    pub fn correct_end_after_rewrite(&self, appender: &mut Appender) -> Result<()> {
        let mut view = LedgerView::clone(&self.current_view());
        if view.is_active_segment_indexed() {
            return Ok(());
        }
        let mut window = self.open_window(view.end.segment_number, HEAD_SCAN_BYTES)?;
        let offset = self.resolve_end_offset(&mut window, &view.end)?;
        if offset != view.end.offset {
            view.end.offset = offset;
            self.publish(view, appender);
        }
        Ok(())
    }

    /// The offset at which the blocks of the last segment end. If the segment was written again since the restart
    /// point with the position `end`, this is another offset than the one in `end`.
    pub fn resolve_end_offset(&self, window: &mut FileWindow, end: &LedgerPosition) -> Result<u64> {
        if end.segment_number == 0 || !self.file_headers.is_rewritten(end.segment_number, window)? {
            return Ok(end.offset);
        }
        let mut offset = HEADER_BYTES as u64;
        let limit = window.file_bytes();
        let mut last_id = None;
        while offset < limit {
            let head = match window.read_head(offset, limit) {
                Err(error) if error.code() == Code::Corrupt => {
                    match window.find_head(offset + 1, limit, last_id)? {
                        Some((next_offset, head)) => {
                            offset = next_offset;
                            head
                        }
                        None => break,
                    }
                }
                head => head?,
            };
            offset += head.block_bytes();
            last_id = Some(head.id());
            if (head.end_seq(), head.hash()) == (end.end_seq, end.head_hash) {
                return Ok(offset);
            }
        }
        // The caller compares the blocks with the position, and reports the damage.
        Ok(end.offset)
    }

    /// The head and position of the block `target`. It must be before the end of the ledger.
    pub fn find_block(
        &self,
        view: &LedgerView,
        target: BlockTarget,
    ) -> Result<(BlockHead, BlockAddress)> {
        let mut address = self.locate(view, target)?;
        loop {
            let head = match self.block_head(address) {
                Err(error) if error.code() == Code::Corrupt => {
                    // The wanted block may follow the damaged one.
                    let Some((next_offset, head)) = self.head_after(address)? else {
                        return Err(error);
                    };
                    if !target.is_at_or_after(head.first_seq(), head.id()) {
                        return Err(error);
                    }
                    address.offset = next_offset;
                    head
                }
                head => head?,
            };
            let ends_after_target = match target {
                BlockTarget::Seq(seq) => seq < head.end_seq(),
                BlockTarget::Block(id) => id <= head.id(),
            };
            if ends_after_target && target.is_at_or_after(head.first_seq(), head.id()) {
                return Ok((head, address));
            }
            let next_offset = address.offset + head.block_bytes();
            if ends_after_target || next_offset >= address.blocks_end_offset {
                let path = self.segment_path(address.segment_number);
                return Err(Error::corrupt(&path, address.offset, "the index misses a block"));
            }
            address.offset = next_offset;
        }
    }

    /// The first valid head after the one at `address`, which is damaged.
    fn head_after(&self, address: BlockAddress) -> Result<Option<(u64, BlockHead)>> {
        let path = self.segment_path(address.segment_number);
        let mut window = FileWindow::new(self.open_existing(&path)?, path, HEAD_SCAN_BYTES)?;
        match window.is_archived() {
            // The search began in the chunk of the wanted block.
            true => Ok(None),
            false => window.find_head(address.offset + 1, address.blocks_end_offset, None),
        }
    }

    /// The first leaf after `seq` whose block can be found; `None` if there is no later block.
    pub fn next_readable_block_seq(&self, view: &LedgerView, seq: u64) -> Result<Option<u64>> {
        // If the position of the leaf is unknown, all segments are searched.
        let start = self.locate(view, BlockTarget::Seq(seq));
        let (first_segment, mut offset) = start
            .map_or((1, HEADER_BYTES as u64), |address| (address.segment_number, address.offset));
        for number in first_segment..=view.segment_count() {
            let path = self.segment_path(number);
            let Some(file) = none_if_corrupt(self.open_existing(&path))? else { continue };
            let mut window = FileWindow::new(file, path, HEAD_SCAN_BYTES)?;
            let mut limit = match number as usize > view.finished_segments.len() {
                true => view.end.offset,
                false => window.file_bytes(),
            };
            if window.is_archived() {
                // The search returns the head of the chunk after this byte.
                (offset, limit) = (offset - 1, self.blocks_end_offset(view, number)?);
            }
            while let Some((next_offset, head)) = window.find_head(offset, limit, None)? {
                if head.first_seq() > seq {
                    return Ok(Some(head.first_seq()));
                }
                offset = next_offset + head.block_bytes() - u64::from(window.is_archived());
            }
            offset = HEADER_BYTES as u64;
        }
        Ok(None)
    }

    /// The offset of the last indexed block at or before block `id`, if that is in segment `number`.
    pub fn nearest_indexed_block_offset(&self, number: u32, id: u64) -> Result<Option<u64>> {
        let address = self.with_indexed_view(|view| self.locate(view, BlockTarget::Block(id)))?;
        Ok((address.segment_number == number).then_some(address.offset))
    }

    /// The last indexed block at or before the target.
    fn locate(&self, view: &LedgerView, target: BlockTarget) -> Result<BlockAddress> {
        if let Some(active_segment) = &view.active_segment
            && let Some(entry) = active_segment.index.as_ref().and_then(|index| index.find(target))
        {
            let number = active_segment.number;
            let file_id = active_segment.file_id;
            let blocks_end = view.end.offset;
            return Ok(BlockAddress {
                segment_number: number,
                file_id,
                offset: entry.offset,
                blocks_end_offset: blocks_end,
            });
        }
        if let Some(address) = self.damaged_active_segment_start(view, target)? {
            return Ok(address);
        }
        let segment = self.find_segment(view, target)?;
        let entry = self.footer_entry(segment, target)?;
        let offset = entry.offset;
        let blocks_end = segment.trailer.footer_offset;
        Ok(BlockAddress {
            segment_number: segment.number,
            file_id: segment.file_id,
            offset,
            blocks_end_offset: blocks_end,
        })
    }

    /// The finished segment with the target. The damage of other segments does not matter.
    fn find_segment<'v>(
        &self,
        view: &'v LedgerView,
        target: BlockTarget,
    ) -> Result<&'v Arc<FinishedSegment>> {
        let mut low = 0;
        let mut high = view.finished_segments.len();
        let mut corruption_error = None;
        // Binary search that steps over damaged segments. Those from `middle` until `index` are damaged.
        let mut middle = high / 2;
        let mut index = middle;
        while low < high {
            match self.finished_segment(view, index) {
                Err(error) if error.code() == Code::Corrupt => {
                    (corruption_error, index) = (Some(error), index + 1);
                    if index < high {
                        continue;
                    }
                    high = middle;
                }
                segment => {
                    let segment = segment?;
                    let SegmentTrailer { first_seq, first_block, end_seq, block_count, .. } =
                        segment.trailer;
                    match (
                        target.is_at_or_after(first_seq, first_block),
                        target.is_at_or_after(end_seq, first_block + block_count),
                    ) {
                        (true, false) => return Ok(segment),
                        (true, true) => low = index + 1,
                        (false, _) => high = middle,
                    }
                }
            }
            middle = low + high.saturating_sub(low) / 2;
            index = middle;
        }
        Err(corruption_error
            .unwrap_or_else(|| Error::corrupt(self.dir(), 0, "no segment holds the leaf")))
    }

    /// The start of the unfinished segment if its first block is damaged, so that the index does not contain it, and
    /// the target is in this segment.
    fn damaged_active_segment_start(
        &self,
        view: &LedgerView,
        target: BlockTarget,
    ) -> Result<Option<BlockAddress>> {
        let Some(active_segment) = &view.active_segment else { return Ok(None) };
        let offset = HEADER_BYTES as u64;
        let first = active_segment.index.as_ref().and_then(SparseIndex::first);
        if active_segment.index.is_none() || first.is_some_and(|first| first.offset == offset) {
            return Ok(None);
        }
        let is_in_active_segment = match view.finished_segments.len().checked_sub(1) {
            None => true,
            Some(last) => {
                let trailer = &self.finished_segment(view, last)?.trailer;
                target.is_at_or_after(trailer.end_seq, trailer.first_block + trailer.block_count)
            }
        };
        let segment_number = active_segment.number;
        let file_id = active_segment.file_id;
        let blocks_end = view.end.offset;
        Ok(is_in_active_segment.then_some(BlockAddress {
            segment_number,
            file_id,
            offset,
            blocks_end_offset: blocks_end,
        }))
    }

    fn footer_entry(
        &self,
        segment: &FinishedSegment,
        target: BlockTarget,
    ) -> Result<BlockIndexEntry> {
        let trailer = &segment.trailer;
        let missing_error = || {
            let path = self.segment_path(segment.number);
            Error::corrupt(&path, trailer.footer_offset, "the segment's index misses the leaf")
        };
        let top_page = self.top_index_page(segment)?;
        let entry = match trailer.root_page_extent() {
            None => find_entry(top_page, target),
            Some(_) => {
                let page = find_page(top_page, target).ok_or_else(missing_error)?;
                let (offset, size) = trailer.page_extent(page);
                find_entry(&self.footer_page(segment, offset, size)?, target)
            }
        };
        let entry = entry.ok_or_else(missing_error)?;
        let is_in_bounds =
            entry.offset >= HEADER_BYTES as u64 && entry.offset < trailer.footer_offset;
        if is_in_bounds { Ok(entry) } else { Err(missing_error()) }
    }

    fn top_index_page<'s>(&self, segment: &'s FinishedSegment) -> Result<&'s Bytes> {
        if let Some(page) = segment.top_index_page.get() {
            return Ok(page);
        }
        let (offset, size) =
            segment.trailer.root_page_extent().unwrap_or_else(|| segment.trailer.page_extent(0));
        let page = self.footer_page(segment, offset, size)?;
        Ok(segment.top_index_page.get_or_init(|| page))
    }

    fn footer_page(&self, segment: &FinishedSegment, offset: u64, size: usize) -> Result<Bytes> {
        self.get_or_read(segment.file_id, offset, || {
            let path = self.segment_path(segment.number);
            let page = self.read_exact(&path, offset, size)?;
            match is_page_intact(&page) {
                true => Ok(page.into()),
                false => Err(Error::corrupt(&path, offset, "the index page is damaged")),
            }
        })
    }

    fn block_head(&self, address: BlockAddress) -> Result<BlockHead> {
        let head = self.get_or_read(address.file_id, address.offset, || {
            let path = self.segment_path(address.segment_number);
            let mut window = FileWindow::new(self.open_existing(&path)?, path, HEAD_SCAN_BYTES)?;
            Ok(window.read_head(address.offset, address.blocks_end_offset)?.bytes().clone())
        })?;
        Ok(BlockHead::from_cache(head))
    }
}

/// The trailer at the end of a segment; `None` if it is missing or invalid.
pub(in crate::ledger) fn read_trailer(window: &mut FileWindow) -> Result<Option<SegmentTrailer>> {
    let file_bytes = window.file_bytes();
    let Some(offset) = file_bytes.checked_sub((TRAILER_BYTES + HEADER_BYTES) as u64) else {
        return Ok(None);
    };
    // A power loss can destroy the unsynced end of a file.
    let bytes = window.get_if_intact(offset + HEADER_BYTES as u64, TRAILER_BYTES)?;
    Ok(bytes
        .and_then(|bytes| bytes.try_into().ok())
        .and_then(|bytes| SegmentTrailer::decode(bytes, file_bytes)))
}

/// The trailer of the last segment, if a purge has rewritten and finished it. Its length then
/// differs from the position, but it ends with the same block.
pub(in crate::ledger) fn read_trailer_if_purged(
    window: &mut FileWindow,
    end: &LedgerPosition,
) -> Result<Option<SegmentTrailer>> {
    let trailer = read_trailer(window)?;
    Ok(trailer.filter(|trailer| {
        trailer.is_purged && trailer.end_seq == end.end_seq && trailer.head_hash == end.head_hash
    }))
}

/// Indexes the blocks of the unfinished segment, and checks that they end at `end`. Blocks with a damaged head are
/// skipped, so that the others can be read. Their errors are passed to `on_damage`.
fn build_active_segment_index(
    window: &mut FileWindow,
    end: &LedgerPosition,
    on_damage: &dyn Fn(&Error),
) -> Result<SparseIndex> {
    let mut index = SparseIndex::default();
    let mut offset = HEADER_BYTES as u64;
    let mut last_head = None::<BlockHead>;
    let mut is_intact = true;
    while offset < end.offset {
        let head = match window.read_head(offset, end.offset) {
            Err(error) if error.code() == Code::Corrupt => {
                on_damage(&error);
                is_intact = false;
                let previous_block = last_head.as_ref().map(BlockHead::id);
                let next = window.find_head(offset + 1, end.offset, previous_block)?;
                let Some((next_offset, head)) = next else { return Ok(index) };
                let first_seq = head.first_seq();
                let block_id = head.id();
                index.add_ignoring_stride(BlockIndexEntry {
                    first_seq,
                    block_id,
                    offset: next_offset,
                });
                offset = next_offset + head.block_bytes();
                last_head = Some(head);
                continue;
            }
            head => head?,
        };
        let is_chained = last_head.as_ref().is_none_or(|last_head| {
            head.first_seq() == last_head.end_seq()
                && head.id() == last_head.id() + 1
                && head.header().previous_hash == last_head.hash()
        });
        if !is_chained {
            return Err(Error::corrupt(
                window.path(),
                offset,
                "the block does not follow the last",
            ));
        }
        index.add_if_stride_reached(BlockIndexEntry {
            first_seq: head.first_seq(),
            block_id: head.id(),
            offset,
        });
        offset += head.block_bytes();
        last_head = Some(head);
    }
    let matches_end = last_head.is_some_and(|last_head| {
        last_head.end_seq() == end.end_seq
            && last_head.id() + 1 == end.block_count
            && last_head.hash() == end.head_hash
    });
    match matches_end || !is_intact {
        true => Ok(index),
        false => {
            let detail = "the segment's blocks differ from the restart point";
            Err(Error::corrupt(window.path(), offset, detail))
        }
    }
}
