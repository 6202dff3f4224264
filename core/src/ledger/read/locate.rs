//! Finds the position of a block. The index of a finished segment is in its footer and is read
//! during the search. The unfinished segment is indexed by reading its block heads once. Between
//! two indexed blocks, the search follows the block heads. It also finds where the blocks of a segment end.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::window::{HOP_BYTES, Window};
use crate::disk::damage::unless_corrupt;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, Result};
use crate::ledger::format::block::BlockHead;
use crate::ledger::format::footer::{
    IndexEntry, SparseIndex, TRAILER_BYTES, Trailer, Wanted, find_entry, find_page, page_is_whole,
};
use crate::ledger::position::LedgerPosition;
use crate::ledger::store::Store;
use crate::ledger::view::{Segment, View};
use crate::ledger::write::append::Appender;
use crate::lsm::cache::Kind;

/// The position of a block.
#[derive(Clone, Copy, Debug)]
pub(in crate::ledger) struct BlockAddress {
    pub number: u32,
    pub file_id: u64,
    pub offset: u64,
    /// The end of the segment's blocks.
    pub limit: u64,
}

impl Store {
    /// Indexes the blocks of the unfinished segment, unless this was already done.
    pub fn load_tail(&self, appender: &mut Appender) -> Result<()> {
        let mut view = View::clone(&self.current());
        let Some(tail) = view.tail.as_mut().filter(|tail| tail.index.is_none()) else {
            return Ok(());
        };
        let number = tail.number;
        let file_id = tail.file_id;
        let mut window = self.window(number, HOP_BYTES)?;
        match purged_trailer(&mut window, &view.end)? {
            Some(trailer) => view.replace(Segment::new(number, file_id, trailer)),
            None => {
                view.end.offset = self.settled_end(&mut window, &view.end)?;
                let damaged = |error: &Error| self.pool().damages().note(error);
                tail.index = Some(walk(&mut window, &view.end, &damaged)?);
            }
        }
        self.publish(view, appender);
        Ok(())
    }

    /// The finished segment at `index` in `view`. Its number is `index + 1`. The first call reads its trailer.
    pub fn segment<'v>(&self, view: &'v View, place: usize) -> Result<&'v Arc<Segment>> {
        let cell = &view.finished[place];
        if let Some(segment) = cell.get() {
            return Ok(segment);
        }
        let number = place as u32 + 1;
        let mut window = self.window(number, TRAILER_BYTES)?;
        let trailer = read_trailer(&mut window)?.ok_or_else(|| {
            let at = window.file_bytes().saturating_sub(TRAILER_BYTES as u64);
            Error::corrupt(window.path(), at, "the finished segment has no valid trailer")
        })?;
        let file_id = self.cache().new_file_id(Kind::Frames);
        let archived = window.is_archived().then(|| self.archived().summary(number)).transpose()?;
        Ok(cell.get_or_init(|| {
            Arc::new(Segment { archived, ..Segment::new(number, file_id, trailer) })
        }))
    }

    /// The finished segment `number` in a new file, which shares nothing in the cache with the old one.
    pub fn new_segment(&self, number: u32, trailer: Trailer) -> Segment {
        Segment::new(number, self.cache().new_file_id(Kind::Frames), trailer)
    }

    /// The leaves of a segment.
    pub fn seqs_of(&self, view: &View, number: u32) -> Result<Range<u64>> {
        let place = number as usize - 1;
        if place < view.finished.len() {
            return match self.segment(view, place) {
                // A restore has left this file for a lost segment.
                Err(error) if error.code() == Code::Corrupt && self.is_empty_segment(number) => {
                    Ok(0..0)
                }
                segment => segment.map(|it| it.trailer.first_seq..it.trailer.end_seq),
            };
        }
        let first = view.tail.as_ref().and_then(|tail| tail.index.as_ref()?.first());
        let first_seq =
            match (first.filter(|it| it.offset == HEADER_BYTES as u64), place.checked_sub(1)) {
                (Some(first), _) => first.first_seq,
                (None, Some(before)) => self.segment(view, before)?.trailer.end_seq,
                (None, None) => 0,
            };
        Ok(first_seq..view.end.end_seq)
    }

    /// Whether the file of a segment has only its header.
    fn is_empty_segment(&self, number: u32) -> bool {
        self.window(number, HEADER_BYTES).is_ok_and(|it| it.file_bytes() == HEADER_BYTES as u64)
    }

    /// The end of the blocks in a segment.
    pub fn blocks_end(&self, view: &View, number: u32) -> Result<u64> {
        match number as usize <= view.finished.len() {
            true => Ok(self.segment(view, number as usize - 1)?.trailer.footer_offset),
            false => Ok(view.end.offset),
        }
    }

    /// Corrects the end of the current view, if no file was read yet and the last segment was written again since the
    /// restart point.
    pub fn settle(&self, appender: &mut Appender) -> Result<()> {
        let mut view = View::clone(&self.current());
        if view.is_loaded() {
            return Ok(());
        }
        let mut window = self.window(view.end.segment, HOP_BYTES)?;
        let offset = self.settled_end(&mut window, &view.end)?;
        if offset != view.end.offset {
            view.end.offset = offset;
            self.publish(view, appender);
        }
        Ok(())
    }

    /// The offset at which the blocks of the last segment end. If the segment was written again since the restart
    /// point with the position `end`, this is another offset than the one in `end`.
    pub fn settled_end(&self, window: &mut Window, end: &LedgerPosition) -> Result<u64> {
        if end.segment == 0 || !self.headers.is_rewritten(end.segment, window)? {
            return Ok(end.offset);
        }
        let mut offset = HEADER_BYTES as u64;
        let limit = window.file_bytes();
        let mut last_id = None;
        while offset < limit {
            let head = match window.head(offset, limit) {
                Err(error) if error.code() == Code::Corrupt => {
                    match window.find_head(offset + 1, limit, last_id)? {
                        Some((next, head)) => {
                            offset = next;
                            head
                        }
                        None => break,
                    }
                }
                head => head?,
            };
            offset += head.block_bytes();
            last_id = Some(head.id());
            if (head.end_seq(), head.hash()) == (end.end_seq, end.head) {
                return Ok(offset);
            }
        }
        // The caller compares the blocks with the position, and reports the damage.
        Ok(end.offset)
    }

    /// The head and position of the block `target`. It must be before the end of the ledger.
    pub fn find(&self, view: &View, wanted: Wanted) -> Result<(BlockHead, BlockAddress)> {
        let mut place = self.locate(view, wanted)?;
        loop {
            let head = match self.head(place) {
                Err(error) if error.code() == Code::Corrupt => {
                    // The wanted block may follow the damaged one.
                    let Some((next, head)) = self.head_after(place)? else { return Err(error) };
                    if !wanted.reached(head.first_seq(), head.id()) {
                        return Err(error);
                    }
                    place.offset = next;
                    head
                }
                head => head?,
            };
            let found = match wanted {
                Wanted::Seq(seq) => seq < head.end_seq(),
                Wanted::Block(id) => id <= head.id(),
            };
            if found && wanted.reached(head.first_seq(), head.id()) {
                return Ok((head, place));
            }
            let next = place.offset + head.block_bytes();
            if found || next >= place.limit {
                let path = self.segment_path(place.number);
                return Err(Error::corrupt(&path, place.offset, "the index misses a block"));
            }
            place.offset = next;
        }
    }

    /// The first valid head after the one at `address`, which is damaged.
    fn head_after(&self, place: BlockAddress) -> Result<Option<(u64, BlockHead)>> {
        let path = self.segment_path(place.number);
        let mut window = Window::new(self.existing(&path)?, path, HOP_BYTES)?;
        match window.is_archived() {
            // The search began in the chunk of the wanted block.
            true => Ok(None),
            false => window.find_head(place.offset + 1, place.limit, None),
        }
    }

    /// The first leaf after `seq` whose block can be found; `None` if there is no later block.
    pub fn next_block_after(&self, view: &View, seq: u64) -> Result<Option<u64>> {
        // If the position of the leaf is unknown, all segments are searched.
        let start = self.locate(view, Wanted::Seq(seq));
        let (first, mut offset) =
            start.map_or((1, HEADER_BYTES as u64), |place| (place.number, place.offset));
        for number in first..=view.segment_count() {
            let path = self.segment_path(number);
            let Some(file) = unless_corrupt(self.existing(&path))? else { continue };
            let mut window = Window::new(file, path, HOP_BYTES)?;
            let mut limit = match number as usize > view.finished.len() {
                true => view.end.offset,
                false => window.file_bytes(),
            };
            if window.is_archived() {
                // The search returns the head of the chunk after this byte.
                (offset, limit) = (offset - 1, self.blocks_end(view, number)?);
            }
            while let Some((next, head)) = window.find_head(offset, limit, None)? {
                if head.first_seq() > seq {
                    return Ok(Some(head.first_seq()));
                }
                offset = next + head.block_bytes() - u64::from(window.is_archived());
            }
            offset = HEADER_BYTES as u64;
        }
        Ok(None)
    }

    /// The offset of the last indexed block at or before block `id`, if that is in segment `number`.
    pub fn indexed_offset(&self, number: u32, id: u64) -> Result<Option<u64>> {
        let place = self.retrying(|view| self.locate(view, Wanted::Block(id)))?;
        Ok((place.number == number).then_some(place.offset))
    }

    /// The last indexed block at or before the target.
    fn locate(&self, view: &View, wanted: Wanted) -> Result<BlockAddress> {
        if let Some(tail) = &view.tail
            && let Some(entry) = tail.index.as_ref().and_then(|index| index.find(wanted))
        {
            let number = tail.number;
            let file_id = tail.file_id;
            let limit = view.end.offset;
            return Ok(BlockAddress { number, file_id, offset: entry.offset, limit });
        }
        if let Some(damaged) = self.damaged_start(view, wanted)? {
            return Ok(damaged);
        }
        let segment = self.segment_with(view, wanted)?;
        let entry = self.footer_entry(segment, wanted)?;
        let offset = entry.offset;
        let limit = segment.trailer.footer_offset;
        Ok(BlockAddress { number: segment.number, file_id: segment.file_id, offset, limit })
    }

    /// The finished segment with the target. The damage of other segments does not matter.
    fn segment_with<'v>(&self, view: &'v View, wanted: Wanted) -> Result<&'v Arc<Segment>> {
        let mut low = 0;
        let mut high = view.finished.len();
        let mut damage = None;
        // Binary search that steps over damaged segments. Those from `middle` until `index` are damaged.
        let mut middle = high / 2;
        let mut place = middle;
        while low < high {
            match self.segment(view, place) {
                Err(error) if error.code() == Code::Corrupt => {
                    (damage, place) = (Some(error), place + 1);
                    if place < high {
                        continue;
                    }
                    high = middle;
                }
                segment => {
                    let segment = segment?;
                    let Trailer { first_seq, first_block, end_seq, blocks, .. } = segment.trailer;
                    match (
                        wanted.reached(first_seq, first_block),
                        wanted.reached(end_seq, first_block + blocks),
                    ) {
                        (true, false) => return Ok(segment),
                        (true, true) => low = place + 1,
                        (false, _) => high = middle,
                    }
                }
            }
            middle = low + high.saturating_sub(low) / 2;
            place = middle;
        }
        Err(damage.unwrap_or_else(|| Error::corrupt(self.dir(), 0, "no segment holds the leaf")))
    }

    /// The start of the unfinished segment if its first block is damaged, so that the index does not contain it, and
    /// the target is in this segment.
    fn damaged_start(&self, view: &View, wanted: Wanted) -> Result<Option<BlockAddress>> {
        let Some(tail) = &view.tail else { return Ok(None) };
        let offset = HEADER_BYTES as u64;
        let first = tail.index.as_ref().and_then(SparseIndex::first);
        if tail.index.is_none() || first.is_some_and(|first| first.offset == offset) {
            return Ok(None);
        }
        let is_reached = match view.finished.len().checked_sub(1) {
            None => true,
            Some(last) => {
                let trailer = &self.segment(view, last)?.trailer;
                wanted.reached(trailer.end_seq, trailer.first_block + trailer.blocks)
            }
        };
        let number = tail.number;
        let file_id = tail.file_id;
        let limit = view.end.offset;
        Ok(is_reached.then_some(BlockAddress { number, file_id, offset, limit }))
    }

    fn footer_entry(&self, segment: &Segment, wanted: Wanted) -> Result<IndexEntry> {
        let trailer = &segment.trailer;
        let missing = || {
            let path = self.segment_path(segment.number);
            Error::corrupt(&path, trailer.footer_offset, "the segment's index misses the leaf")
        };
        let first_page = self.first_page(segment)?;
        let entry = match trailer.root() {
            None => find_entry(first_page, wanted),
            Some(_) => {
                let page = find_page(first_page, wanted).ok_or_else(missing)?;
                let (offset, size) = trailer.page(page);
                find_entry(&self.footer_page(segment, offset, size)?, wanted)
            }
        };
        let entry = entry.ok_or_else(missing)?;
        let inside = entry.offset >= HEADER_BYTES as u64 && entry.offset < trailer.footer_offset;
        if inside { Ok(entry) } else { Err(missing()) }
    }

    fn first_page<'s>(&self, segment: &'s Segment) -> Result<&'s Bytes> {
        if let Some(page) = segment.first_page.get() {
            return Ok(page);
        }
        let (offset, size) = segment.trailer.root().unwrap_or_else(|| segment.trailer.page(0));
        let page = self.footer_page(segment, offset, size)?;
        Ok(segment.first_page.get_or_init(|| page))
    }

    fn footer_page(&self, segment: &Segment, offset: u64, size: usize) -> Result<Bytes> {
        self.cached(segment.file_id, offset, || {
            let path = self.segment_path(segment.number);
            let page = self.read_exact(&path, offset, size)?;
            match page_is_whole(&page) {
                true => Ok(page.into()),
                false => Err(Error::corrupt(&path, offset, "the index page is damaged")),
            }
        })
    }

    fn head(&self, place: BlockAddress) -> Result<BlockHead> {
        let head = self.cached(place.file_id, place.offset, || {
            let path = self.segment_path(place.number);
            let mut window = Window::new(self.existing(&path)?, path, HOP_BYTES)?;
            Ok(window.head(place.offset, place.limit)?.bytes().clone())
        })?;
        Ok(BlockHead::cached(head))
    }
}

/// The trailer at the end of a segment; `None` if it is missing or invalid.
pub(in crate::ledger) fn read_trailer(window: &mut Window) -> Result<Option<Trailer>> {
    let file_bytes = window.file_bytes();
    let Some(offset) = file_bytes.checked_sub((TRAILER_BYTES + HEADER_BYTES) as u64) else {
        return Ok(None);
    };
    // A power loss can destroy the unsynced end of a file.
    let bytes = window.readable(offset + HEADER_BYTES as u64, TRAILER_BYTES)?;
    Ok(bytes
        .and_then(|bytes| bytes.try_into().ok())
        .and_then(|bytes| Trailer::decode(bytes, file_bytes)))
}

/// The trailer of the last segment, if a purge has rewritten and finished it. Its length then
/// differs from the position, but it ends with the same block.
pub(in crate::ledger) fn purged_trailer(
    window: &mut Window,
    end: &LedgerPosition,
) -> Result<Option<Trailer>> {
    let trailer = read_trailer(window)?;
    Ok(trailer.filter(|trailer| {
        trailer.purged && trailer.end_seq == end.end_seq && trailer.head == end.head
    }))
}

/// Indexes the blocks of the unfinished segment, and checks that they end at `end`. Blocks with a damaged head are
/// skipped, so that the others can be read. Their errors are passed to `on_damage`.
fn walk(
    window: &mut Window,
    end: &LedgerPosition,
    damaged: &dyn Fn(&Error),
) -> Result<SparseIndex> {
    let mut index = SparseIndex::default();
    let mut offset = HEADER_BYTES as u64;
    let mut last = None::<BlockHead>;
    let mut is_whole = true;
    while offset < end.offset {
        let head = match window.head(offset, end.offset) {
            Err(error) if error.code() == Code::Corrupt => {
                damaged(&error);
                is_whole = false;
                let after = last.as_ref().map(BlockHead::id);
                let next = window.find_head(offset + 1, end.offset, after)?;
                let Some((next, head)) = next else { return Ok(index) };
                let first_seq = head.first_seq();
                let block = head.id();
                index.add(IndexEntry { first_seq, block, offset: next });
                offset = next + head.block_bytes();
                last = Some(head);
                continue;
            }
            head => head?,
        };
        let chained = last.as_ref().is_none_or(|last| {
            head.first_seq() == last.end_seq()
                && head.id() == last.id() + 1
                && head.header().previous_hash == last.hash()
        });
        if !chained {
            return Err(Error::corrupt(
                window.path(),
                offset,
                "the block does not follow the last",
            ));
        }
        index.note(IndexEntry { first_seq: head.first_seq(), block: head.id(), offset });
        offset += head.block_bytes();
        last = Some(head);
    }
    let whole = last.is_some_and(|last| {
        last.end_seq() == end.end_seq && last.id() + 1 == end.blocks && last.hash() == end.head
    });
    match whole || !is_whole {
        true => Ok(index),
        false => {
            let what = "the segment's blocks differ from the restart point";
            Err(Error::corrupt(window.path(), offset, what))
        }
    }
}
