//! Finds the blocks of a ledger for verification, and checks names, lengths, file headers, block
//! heads and footers. The content of the blocks is checked by the workers.
//!
//! The *head* of a block has its header fields and the directory of its frames. A finished segment ends with a
//! *footer*: the pages of its block index, and a *trailer* of fixed length. An archived segment is read from objects in
//! *chunks*, and only a *stub* of it is local.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{FaultSink, LedgerFault, LedgerFaultKind};
use crate::disk::VfsFile;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, IoResultExt, Reason, Result};
use crate::ledger::archive::OBJECT_REPLACED_MESSAGE;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::block::BlockHead;
use crate::ledger::format::footer::{
    BlockIndexEntry, SegmentTrailer, SparseIndex, footer_bytes, is_page_intact,
};
use crate::ledger::position::LedgerPosition;
use crate::ledger::read::buffered_file::{FileWindow, HEAD_SCAN_BYTES};
use crate::ledger::read::locate::{read_trailer, read_trailer_if_purged};
use crate::ledger::tree::rebuild;
use crate::ledger::tree::tiles::{self, LEVELS_MAX};
use crate::ledger::write::recover::parse_segment_number;

/// A block to hash.
#[derive(Clone, Debug)]
pub(super) struct BlockJob {
    pub file: Arc<dyn VfsFile>,
    pub path: PathBuf,
    pub offset: u64,
    pub head: BlockHead,
    /// Whether the segment is marked as purged, so that it must not contain bodies.
    pub is_purged: bool,
    /// The first position at which blocks were lost since the previous job, if any.
    pub loss_location: Option<LossLocation>,
}

/// The first position at which blocks were lost.
pub(super) type LossLocation = (PathBuf, u64);

/// Reads the segments one after the other.
pub(super) struct BlockWalker<'a> {
    files: &'a LedgerFiles,
    end: LedgerPosition,
    segment_number: u32,
    segment: Option<SegmentWalker>,
    /// Earlier blocks are skipped after reading their heads.
    from_block: u64,
    loss_location: Option<LossLocation>,
}

struct SegmentWalker {
    window: FileWindow,
    file: Arc<dyn VfsFile>,
    offset: u64,
    /// The end of the blocks, if it is known.
    blocks_end_offset: Option<u64>,
    /// `None` for the unfinished segment.
    footer: Option<ExpectedFooter>,
    index: SparseIndex,
    block_count: u64,
    last_head: Option<BlockHead>,
    /// Whether blocks were lost, so that the index cannot be recomputed.
    has_lost_blocks: bool,
    /// The object that the last fault has named.
    reported_archive_object: Option<PathBuf>,
}

struct ExpectedFooter {
    trailer: Option<SegmentTrailer>,
}

impl<'a> BlockWalker<'a> {
    /// Starts at block `from_block`, which is in `segment`.
    pub fn new(files: &'a LedgerFiles, end: LedgerPosition, segment: u32, from_block: u64) -> Self {
        let segment_number = segment.saturating_sub(1);
        BlockWalker { files, end, segment_number, segment: None, from_block, loss_location: None }
    }

    /// The next block. Damaged blocks are reported and skipped.
    pub fn next(&mut self, on_fault: FaultSink<'_>) -> Result<Option<BlockJob>> {
        loop {
            match &mut self.segment {
                Some(segment) => match segment.next_job(&mut self.loss_location, on_fault)? {
                    Some(job) if job.head.id() < self.from_block => {}
                    Some(job) => return Ok(Some(job)),
                    None => {
                        segment.finish(on_fault)?;
                        self.segment = None;
                    }
                },
                None if self.segment_number >= self.end.segment_number => return Ok(None),
                None => {
                    self.segment_number += 1;
                    self.segment =
                        open_segment(self.files, self.segment_number, &self.end, on_fault)?;
                    // The heads of the blocks before the first one would cost a request for each chunk.
                    let segment = self.segment.as_mut().filter(|it| it.window.is_archived());
                    if let Some(segment) = segment.filter(|_| self.from_block > 0) {
                        let start_offset = self
                            .files
                            .nearest_indexed_block_offset(self.segment_number, self.from_block);
                        segment.offset =
                            none_if_damaged(start_offset)?.flatten().unwrap_or(segment.offset);
                    }
                    if self.segment.is_none() {
                        let path = self.files.segment_path(self.segment_number);
                        self.loss_location.get_or_insert((path, 0));
                    }
                }
            }
        }
    }

    /// The position of blocks that were lost after the last job, if any.
    pub fn into_lost_blocks_location(self) -> Option<LossLocation> {
        self.loss_location
    }
}

/// Opens segment `number` and checks its file header. Returns `None` if the file is missing.
fn open_segment(
    files: &LedgerFiles,
    number: u32,
    end: &LedgerPosition,
    on_fault: FaultSink<'_>,
) -> Result<Option<SegmentWalker>> {
    let path = files.segment_path(number);
    let reappeared_objects = files.archived_segments().refresh_for_verify(number);
    let file = files.open_existing(&path);
    if let Some(error) =
        file.as_ref().err().filter(|error| error.reason() == Some(Reason::StubDamaged))
    {
        report_damage(error, &path, on_fault)?;
    }
    // `check_segments` has already reported a missing file.
    let Some(file) = none_if_damaged(file)? else { return Ok(None) };
    let mut window = FileWindow::new(file.clone(), path.clone(), HEAD_SCAN_BYTES)?;
    if let Err(error) = files.file_headers.check_segment_header(number, &mut window) {
        report_damage(&error, &path, on_fault)?;
    }
    if window.is_archived() {
        match files.archived_segments().check_stub(number).and(reappeared_objects) {
            Ok(reappeared_objects) => reappeared_objects.into_iter().for_each(|path| {
                let kind = LedgerFaultKind::Damaged;
                let detail = OBJECT_REPLACED_MESSAGE.to_owned();
                on_fault(LedgerFault { kind, path, offset: 0, block: None, seq: None, detail });
            }),
            Err(error) => report_damage(&error, &path, on_fault)?,
        }
    }
    let purge_trailer =
        if number == end.segment_number { read_trailer_if_purged(&mut window, end)? } else { None };
    let (blocks_end_offset, footer) = if number == end.segment_number && purge_trailer.is_none() {
        // An erasure may have written the segment again since the end was read.
        let offset = none_if_damaged(files.resolve_end_offset(&mut window, end))?;
        (Some(offset.unwrap_or(end.offset)), None)
    } else {
        let trailer = read_trailer(&mut window)?;
        (trailer.map(|trailer| trailer.footer_offset), Some(ExpectedFooter { trailer }))
    };
    Ok(Some(SegmentWalker {
        window,
        file,
        offset: HEADER_BYTES as u64,
        blocks_end_offset,
        footer,
        index: SparseIndex::default(),
        block_count: 0,
        last_head: None,
        has_lost_blocks: false,
        reported_archive_object: None,
    }))
}

impl SegmentWalker {
    fn next_job(
        &mut self,
        loss_location: &mut Option<LossLocation>,
        on_fault: FaultSink<'_>,
    ) -> Result<Option<BlockJob>> {
        let end_offset = self.blocks_end_offset.unwrap_or(self.window.file_bytes());
        while self.offset < end_offset {
            let head = match self.window.read_head(self.offset, end_offset) {
                Ok(head) => head,
                Err(_) if self.is_at_footer() => break,
                Err(error) if self.window.is_archived() => {
                    self.skip_chunk(&error, loss_location, on_fault)?;
                    continue;
                }
                Err(error) => {
                    let block = self.last_head.as_ref().map(|last| last.id() + 1);
                    let path = self.window.path().to_owned();
                    let offset = damage_offset(&error, self.offset)?;
                    let kind = LedgerFaultKind::Damaged;
                    let detail = error.detail().to_owned();
                    loss_location.get_or_insert((path.clone(), self.offset));
                    on_fault(LedgerFault { kind, path, offset, block, seq: None, detail });
                    self.has_lost_blocks = true;
                    let previous_block = self.last_head.as_ref().map(BlockHead::id);
                    match self.window.find_head(self.offset + 1, end_offset, previous_block)? {
                        Some((offset, _)) => {
                            self.offset = offset;
                            continue;
                        }
                        None => {
                            self.offset = end_offset;
                            break;
                        }
                    }
                }
            };
            return Ok(Some(self.make_job(head, loss_location.take())));
        }
        Ok(None)
    }

    /// Continues after a chunk that cannot be read. Names its object, unless the chunk before has done so.
    fn skip_chunk(
        &mut self,
        error: &Error,
        loss_location: &mut Option<LossLocation>,
        on_fault: FaultSink<'_>,
    ) -> Result<()> {
        let offset = damage_offset(error, 0)?;
        let path = error.file_and_offset().map_or(self.window.path(), |(path, _)| path).to_owned();
        loss_location.get_or_insert((path.clone(), offset));
        if self.reported_archive_object.replace(path.clone()).as_ref() != Some(&path) {
            let block = self.last_head.as_ref().map(|last| last.id() + 1);
            let detail = error.detail().to_owned();
            on_fault(LedgerFault {
                kind: LedgerFaultKind::Damaged,
                path,
                offset,
                block,
                seq: None,
                detail,
            });
        }
        self.offset = self.window.archive_chunk_end(self.offset).unwrap_or(u64::MAX);
        Ok(())
    }

    fn make_job(&mut self, head: BlockHead, loss_location: Option<LossLocation>) -> BlockJob {
        let first_seq = head.first_seq();
        let block = head.id();
        let offset = self.offset;
        self.index.add_if_stride_reached(BlockIndexEntry { first_seq, block_id: block, offset });
        self.block_count += 1;
        self.offset += head.block_bytes();
        self.last_head = Some(head.clone());
        let trailer = self.footer.as_ref().and_then(|footer| footer.trailer);
        let is_purged = trailer.is_some_and(|trailer| trailer.is_purged);
        let path = self.window.path().to_owned();
        BlockJob { file: self.file.clone(), path, offset, head, is_purged, loss_location }
    }

    /// Finds the footer when the trailer is damaged: it starts where the rest of the file has the
    /// length of a footer.
    fn is_at_footer(&self) -> bool {
        let remaining_bytes = self.window.file_bytes().saturating_sub(self.offset);
        self.blocks_end_offset.is_none() && remaining_bytes == footer_bytes(self.index.len())
    }

    /// Compares the data after the blocks with the expected footer.
    fn finish(&mut self, on_fault: FaultSink<'_>) -> Result<()> {
        // The footer of an archived segment is not stored.
        let Some(footer) = self.footer.as_ref().filter(|_| !self.window.is_archived()) else {
            return Ok(());
        };
        let path = self.window.path().to_owned();
        let mut on_damage = |offset, detail: &str| {
            let kind = LedgerFaultKind::Damaged;
            let path = path.clone();
            let detail = detail.to_owned();
            on_fault(LedgerFault { kind, path, offset, block: None, seq: None, detail });
        };
        let file_bytes = self.window.file_bytes();
        let (Some(first), Some(last), false) =
            (self.index.first(), &self.last_head, self.has_lost_blocks)
        else {
            match footer.trailer {
                None => on_damage(file_bytes, "the finished segment has no valid trailer"),
                Some(trailer) => {
                    check_index_pages(&mut self.window, &trailer, &mut on_damage)?;
                }
            }
            return Ok(());
        };
        let trailer = SegmentTrailer {
            footer_offset: self.offset,
            index_entry_count: self.index.len(),
            first_block: first.block_id,
            block_count: self.block_count,
            first_seq: first.first_seq,
            end_seq: last.end_seq(),
            head_hash: last.hash(),
            is_purged: footer.trailer.is_some_and(|trailer| trailer.is_purged),
        };
        let expected = self.index.encode_footer(&trailer);
        let actual_bytes = (file_bytes - self.offset.min(file_bytes)) as usize;
        let actual = self.window.get_if_intact(self.offset, actual_bytes.min(expected.len()))?;
        let actual = actual.unwrap_or_default();
        let matching_bytes = actual
            .iter()
            .zip(&expected)
            .take_while(|(actual, expected_byte)| actual == expected_byte)
            .count();
        if matching_bytes < expected.len() {
            on_damage(
                self.offset + matching_bytes as u64,
                "the footer differs from the blocks before it",
            );
        } else if actual_bytes > expected.len() {
            let offset = self.offset + expected.len() as u64;
            on_damage(offset, "the segment has data after its footer");
        }
        Ok(())
    }
}

fn check_index_pages(
    window: &mut FileWindow,
    trailer: &SegmentTrailer,
    on_damage: &mut dyn FnMut(u64, &str),
) -> Result<()> {
    let pages = (0..).map(|page| trailer.page_extent(page)).take(trailer.page_count() as usize);
    for (offset, size) in pages.chain(trailer.root_page_extent()) {
        if !window.get_if_intact(offset, size)?.is_some_and(is_page_intact) {
            on_damage(offset, "the index page is damaged");
        }
    }
    Ok(())
}

/// Checks which files exist, and those lengths that are known in advance. Returns the end up to
/// which the ledger is verified.
pub(super) fn check_files(files: &LedgerFiles, on_fault: FaultSink<'_>) -> Result<LedgerPosition> {
    // The appender's mutex ensures that the end and the files match.
    let mut appender = files.lock_appender();
    none_if_damaged(files.correct_end_after_rewrite(&mut appender))?;
    let end = files.current_view().end;
    let names = none_if_damaged(files.file_names(files.dir()))?.unwrap_or_default();
    let tile_names = none_if_damaged(files.file_names(&files.tiles_dir()))?.unwrap_or_default();
    let last_segment_bytes = match end.segment_number {
        0 => None,
        number => file_size(files, &files.segment_path(number))?,
    };
    let tile_file_sizes: Vec<Option<u64>> = (0..LEVELS_MAX)
        .map(|level| file_size(files, &files.tile_path(level)))
        .collect::<Result<_>>()?;
    drop(appender);
    // Compare the names and lengths with those that the end of the ledger implies.
    let mut add_fault = |kind, path: PathBuf, offset, detail: &str| {
        on_fault(LedgerFault {
            kind,
            path,
            offset,
            block: None,
            seq: None,
            detail: detail.to_owned(),
        });
    };
    check_segments(files, &end, &names, last_segment_bytes, &mut add_fault)?;
    for name in tile_names.iter().filter(|name| tiles::parse_tile_file_name(name).is_none()) {
        let (kind, detail) = if rebuild::is_leftover_tile_file(name) {
            // `Ledger::truncate_to_position` removes this file.
            (LedgerFaultKind::BeyondEnd, "left by an interrupted repair")
        } else {
            (LedgerFaultKind::ForeignFile, "not a file of tiles")
        };
        add_fault(kind, files.tiles_dir().join(name), 0, detail);
    }
    for (level, actual) in (0u8..).zip(tile_file_sizes) {
        let path = files.tile_path(level);
        // If the file header that states the levels is damaged, they are unknown. That fault is
        // reported separately.
        let expected = match none_if_damaged(files.tree().tile_file_bytes(level, end.end_seq))? {
            None => actual,
            Some(expected) => expected,
        };
        match (actual, expected) {
            (None, Some(_)) => {
                add_fault(LedgerFaultKind::Missing, path, 0, "the tile file is missing")
            }
            (Some(_), None) => {
                add_fault(
                    LedgerFaultKind::BeyondEnd,
                    path,
                    0,
                    "a tile level that the ledger does not have",
                );
            }
            (Some(actual), Some(size)) if actual < size => {
                add_fault(LedgerFaultKind::Damaged, path, actual, "the tile file ends too early");
            }
            (Some(actual), Some(size)) if actual > size => {
                add_fault(LedgerFaultKind::BeyondEnd, path, size, "tiles beyond the ledger's end");
            }
            _ => {}
        }
    }
    Ok(end)
}

fn check_segments(
    files: &LedgerFiles,
    end: &LedgerPosition,
    names: &[String],
    last_segment_bytes: Option<u64>,
    add_fault: &mut dyn FnMut(LedgerFaultKind, PathBuf, u64, &str),
) -> Result<()> {
    let mut expected_number = 1;
    let mut numbers: Vec<u32> =
        names.iter().filter_map(|name| parse_segment_number(name)).collect();
    numbers.sort_unstable();
    for number in numbers {
        if number > end.segment_number {
            let detail = "a segment above the ledger's end";
            add_fault(LedgerFaultKind::BeyondEnd, files.segment_path(number), 0, detail);
            continue;
        }
        for missing_number in expected_number..number {
            add_fault(
                LedgerFaultKind::Missing,
                files.segment_path(missing_number),
                0,
                "the segment is missing",
            );
        }
        expected_number = number + 1;
    }
    for missing_number in expected_number..=end.segment_number {
        add_fault(
            LedgerFaultKind::Missing,
            files.segment_path(missing_number),
            0,
            "the segment is missing",
        );
    }
    for name in names.iter().filter(|name| name.starts_with("blockchain_")) {
        let is_leftover =
            name.strip_suffix(".tmp").is_some_and(|name| parse_segment_number(name).is_some());
        if is_leftover {
            // `Ledger::truncate_to_position` removes this file.
            let detail = "left by an interrupted purge or erasure";
            add_fault(LedgerFaultKind::BeyondEnd, files.dir().join(name), 0, detail);
        } else if parse_segment_number(name).is_none() {
            add_fault(
                LedgerFaultKind::ForeignFile,
                files.dir().join(name),
                0,
                "not a segment of the ledger",
            );
        }
    }
    let Some(actual_bytes) = last_segment_bytes else { return Ok(()) };
    let path = files.segment_path(end.segment_number);
    let file = files.open_existing(&path)?;
    let mut window = FileWindow::new(file, path.clone(), HEAD_SCAN_BYTES)?;
    if read_trailer_if_purged(&mut window, end)?.is_some() {
        return Ok(());
    }
    if actual_bytes < end.offset {
        add_fault(
            LedgerFaultKind::Damaged,
            path,
            actual_bytes,
            "the segment ends before the ledger does",
        );
    } else if actual_bytes > end.offset {
        add_fault(LedgerFaultKind::BeyondEnd, path, end.offset, "bytes beyond the ledger's end");
    }
    Ok(())
}

fn file_size(files: &LedgerFiles, path: &Path) -> Result<Option<u64>> {
    let Some(file) = none_if_damaged(files.open_existing(path))? else { return Ok(None) };
    file.size().map(Some).during("size", path)
}

/// Converts the error of a missing or damaged file into `None`, because this is a fault to report
/// and not a failure of the disk.
pub(super) fn none_if_damaged<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if matches!(error.code(), Code::Corrupt | Code::Unsupported) => Ok(None),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reports `error` as a fault if it describes wrong bytes. A failure of the disk is returned as an
/// error.
pub(super) fn report_damage(error: &Error, path: &Path, on_fault: FaultSink<'_>) -> Result<()> {
    let offset = damage_offset(error, 0)?;
    let kind = LedgerFaultKind::Damaged;
    let path = path.to_owned();
    let detail = error.detail().to_owned();
    on_fault(LedgerFault { kind, path, offset, block: None, seq: None, detail });
    Ok(())
}

/// The offset in `error`; `default_offset` if it has none.
fn damage_offset(error: &Error, default_offset: u64) -> Result<u64> {
    match error.code() {
        Code::Corrupt | Code::Unsupported => {
            Ok(error.file_and_offset().and_then(|(_, offset)| offset).unwrap_or(default_offset))
        }
        Code::Unavailable => Err(error.duplicate()),
        code => Err(Error::new(code, error.to_string())),
    }
}
