//! Finds the blocks of a ledger for verification, and checks names, lengths, file headers, block
//! heads and footers. The content of the blocks is checked by the workers.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Fault, FaultKind, Report};
use crate::disk::VfsFile;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, Reason, Result, Storage};
use crate::ledger::archive::REPLACED;
use crate::ledger::format::block::BlockHead;
use crate::ledger::format::footer::{
    IndexEntry, SparseIndex, Trailer, footer_bytes, page_is_whole,
};
use crate::ledger::position::LedgerPosition;
use crate::ledger::read::locate::{purged_trailer, read_trailer};
use crate::ledger::read::window::{HOP_BYTES, Window};
use crate::ledger::store::Store;
use crate::ledger::tree::rebuild;
use crate::ledger::tree::tiles::{self, LEVELS_MAX};
use crate::ledger::write::recover::segment_number;

/// A block to hash.
#[derive(Clone, Debug)]
pub(super) struct Job {
    pub file: Arc<dyn VfsFile>,
    pub path: PathBuf,
    pub offset: u64,
    pub head: BlockHead,
    /// Whether the segment is marked as purged, so that it must not contain bodies.
    pub purged: bool,
    /// The first position at which blocks were lost since the previous job, if any.
    pub lost: Option<Lost>,
}

/// The first position at which blocks were lost.
pub(super) type Lost = (PathBuf, u64);

/// Reads the segments one after the other.
pub(super) struct Walker<'a> {
    store: &'a Store,
    end: LedgerPosition,
    number: u32,
    segment: Option<SegmentWalk>,
    /// Earlier blocks are skipped after reading their heads.
    from_block: u64,
    lost: Option<Lost>,
}

struct SegmentWalk {
    window: Window,
    file: Arc<dyn VfsFile>,
    offset: u64,
    /// The end of the blocks, if it is known.
    limit: Option<u64>,
    /// `None` for the unfinished segment.
    footer: Option<Footer>,
    index: SparseIndex,
    blocks: u64,
    last: Option<BlockHead>,
    /// Whether blocks were lost, so that the index cannot be recomputed.
    broken: bool,
    /// The object that the last fault has named.
    named: Option<PathBuf>,
}

struct Footer {
    trailer: Option<Trailer>,
}

impl<'a> Walker<'a> {
    /// Starts at block `from_block`, which is in `segment`.
    pub fn new(store: &'a Store, end: LedgerPosition, segment: u32, from_block: u64) -> Self {
        let number = segment.saturating_sub(1);
        Walker { store, end, number, segment: None, from_block, lost: None }
    }

    /// The next block. Damaged blocks are reported and skipped.
    pub fn next(&mut self, fault: Report<'_>) -> Result<Option<Job>> {
        loop {
            match &mut self.segment {
                Some(segment) => match segment.step(&mut self.lost, fault)? {
                    Some(job) if job.head.id() < self.from_block => {}
                    Some(job) => return Ok(Some(job)),
                    None => {
                        segment.finish(fault)?;
                        self.segment = None;
                    }
                },
                None if self.number >= self.end.segment => return Ok(None),
                None => {
                    self.number += 1;
                    self.segment = open(self.store, self.number, &self.end, fault)?;
                    // The heads of the blocks before the first one would cost a request for each chunk.
                    let segment = self.segment.as_mut().filter(|it| it.window.is_archived());
                    if let Some(segment) = segment.filter(|_| self.from_block > 0) {
                        let start = self.store.indexed_offset(self.number, self.from_block);
                        segment.offset =
                            missing_is_none(start)?.flatten().unwrap_or(segment.offset);
                    }
                    if self.segment.is_none() {
                        let path = self.store.segment_path(self.number);
                        self.lost.get_or_insert((path, 0));
                    }
                }
            }
        }
    }

    /// The position of blocks that were lost after the last job, if any.
    pub fn lost(self) -> Option<Lost> {
        self.lost
    }
}

/// Opens segment `number` and checks its file header. Returns `None` if the file is missing.
fn open(
    store: &Store,
    number: u32,
    end: &LedgerPosition,
    fault: Report<'_>,
) -> Result<Option<SegmentWalk>> {
    let path = store.segment_path(number);
    let replaced = store.archived().follow_to_verify(number);
    let file = store.existing(&path);
    if let Some(error) =
        file.as_ref().err().filter(|error| error.reason() == Some(Reason::StubDamaged))
    {
        report(error, &path, fault)?;
    }
    // `check_segments` has already reported a missing file.
    let Some(file) = missing_is_none(file)? else { return Ok(None) };
    let mut window = Window::new(file.clone(), path.clone(), HOP_BYTES)?;
    if let Err(error) = store.headers.check_segment(number, &mut window) {
        report(&error, &path, fault)?;
    }
    if window.is_archived() {
        match store.archived().check_stub(number).and(replaced) {
            Ok(replaced) => replaced.into_iter().for_each(|path| {
                let kind = FaultKind::Damaged;
                let what = REPLACED.to_owned();
                fault(Fault { kind, path, offset: 0, block: None, seq: None, what });
            }),
            Err(error) => report(&error, &path, fault)?,
        }
    }
    let purged = if number == end.segment { purged_trailer(&mut window, end)? } else { None };
    let (limit, footer) = if number == end.segment && purged.is_none() {
        // An erasure may have written the segment again since the end was read.
        let offset = missing_is_none(store.settled_end(&mut window, end))?;
        (Some(offset.unwrap_or(end.offset)), None)
    } else {
        let trailer = read_trailer(&mut window)?;
        (trailer.map(|trailer| trailer.footer_offset), Some(Footer { trailer }))
    };
    Ok(Some(SegmentWalk {
        window,
        file,
        offset: HEADER_BYTES as u64,
        limit,
        footer,
        index: SparseIndex::default(),
        blocks: 0,
        last: None,
        broken: false,
        named: None,
    }))
}

impl SegmentWalk {
    fn step(&mut self, lost: &mut Option<Lost>, fault: Report<'_>) -> Result<Option<Job>> {
        let stop = self.limit.unwrap_or(self.window.file_bytes());
        while self.offset < stop {
            let head = match self.window.head(self.offset, stop) {
                Ok(head) => head,
                Err(_) if self.footer_begins() => break,
                Err(error) if self.window.is_archived() => {
                    self.skip_chunk(&error, lost, fault)?;
                    continue;
                }
                Err(error) => {
                    let block = self.last.as_ref().map(|last| last.id() + 1);
                    let path = self.window.path().to_owned();
                    let offset = place_of(&error, self.offset)?;
                    let kind = FaultKind::Damaged;
                    let what = error.detail().to_owned();
                    lost.get_or_insert((path.clone(), self.offset));
                    fault(Fault { kind, path, offset, block, seq: None, what });
                    self.broken = true;
                    let after = self.last.as_ref().map(BlockHead::id);
                    match self.window.find_head(self.offset + 1, stop, after)? {
                        Some((offset, _)) => {
                            self.offset = offset;
                            continue;
                        }
                        None => {
                            self.offset = stop;
                            break;
                        }
                    }
                }
            };
            return Ok(Some(self.take(head, lost.take())));
        }
        Ok(None)
    }

    /// Continues after a chunk that cannot be read. Names its object, unless the chunk before has done so.
    fn skip_chunk(
        &mut self,
        error: &Error,
        lost: &mut Option<Lost>,
        fault: Report<'_>,
    ) -> Result<()> {
        let offset = place_of(error, 0)?;
        let path = error.place().map_or(self.window.path(), |(path, _)| path).to_owned();
        lost.get_or_insert((path.clone(), offset));
        if self.named.replace(path.clone()).as_ref() != Some(&path) {
            let block = self.last.as_ref().map(|last| last.id() + 1);
            let what = error.detail().to_owned();
            fault(Fault { kind: FaultKind::Damaged, path, offset, block, seq: None, what });
        }
        self.offset = self.window.chunk_end(self.offset).unwrap_or(u64::MAX);
        Ok(())
    }

    fn take(&mut self, head: BlockHead, lost: Option<Lost>) -> Job {
        let first_seq = head.first_seq();
        let block = head.id();
        let offset = self.offset;
        self.index.note(IndexEntry { first_seq, block, offset });
        self.blocks += 1;
        self.offset += head.block_bytes();
        self.last = Some(head.clone());
        let trailer = self.footer.as_ref().and_then(|footer| footer.trailer);
        let purged = trailer.is_some_and(|trailer| trailer.purged);
        let path = self.window.path().to_owned();
        Job { file: self.file.clone(), path, offset, head, purged, lost }
    }

    /// Finds the footer when the trailer is damaged: it starts where the rest of the file has the
    /// length of a footer.
    fn footer_begins(&self) -> bool {
        let rest = self.window.file_bytes().saturating_sub(self.offset);
        self.limit.is_none() && rest == footer_bytes(self.index.len())
    }

    /// Compares the data after the blocks with the expected footer.
    fn finish(&mut self, fault: Report<'_>) -> Result<()> {
        // The footer of an archived segment is not stored.
        let Some(footer) = self.footer.as_ref().filter(|_| !self.window.is_archived()) else {
            return Ok(());
        };
        let path = self.window.path().to_owned();
        let mut damaged = |offset, what: &str| {
            let kind = FaultKind::Damaged;
            let path = path.clone();
            let what = what.to_owned();
            fault(Fault { kind, path, offset, block: None, seq: None, what });
        };
        let file_bytes = self.window.file_bytes();
        let (Some(first), Some(last), false) = (self.index.first(), &self.last, self.broken) else {
            match footer.trailer {
                None => damaged(file_bytes, "the finished segment has no valid trailer"),
                Some(trailer) => {
                    check_pages(&mut self.window, &trailer, &mut damaged)?;
                }
            }
            return Ok(());
        };
        let trailer = Trailer {
            footer_offset: self.offset,
            entries: self.index.len(),
            first_block: first.block,
            blocks: self.blocks,
            first_seq: first.first_seq,
            end_seq: last.end_seq(),
            head: last.hash(),
            purged: footer.trailer.is_some_and(|trailer| trailer.purged),
        };
        let expected = self.index.footer(&trailer);
        let found_bytes = (file_bytes - self.offset.min(file_bytes)) as usize;
        let found = self.window.readable(self.offset, found_bytes.min(expected.len()))?;
        let found = found.unwrap_or_default();
        let same =
            found.iter().zip(&expected).take_while(|(found, wanted)| found == wanted).count();
        if same < expected.len() {
            damaged(self.offset + same as u64, "the footer differs from the blocks before it");
        } else if found_bytes > expected.len() {
            let offset = self.offset + expected.len() as u64;
            damaged(offset, "the segment has data after its footer");
        }
        Ok(())
    }
}

fn check_pages(
    window: &mut Window,
    trailer: &Trailer,
    damaged: &mut dyn FnMut(u64, &str),
) -> Result<()> {
    let pages = (0..).map(|page| trailer.page(page)).take(trailer.pages() as usize);
    for (offset, size) in pages.chain(trailer.root()) {
        if !window.readable(offset, size)?.is_some_and(page_is_whole) {
            damaged(offset, "the index page is damaged");
        }
    }
    Ok(())
}

/// Checks which files exist, and those lengths that are known in advance. Returns the end up to
/// which the ledger is verified.
pub(super) fn check_files(store: &Store, fault: Report<'_>) -> Result<LedgerPosition> {
    // The appender's mutex ensures that the end and the files match.
    let mut appender = store.lock();
    missing_is_none(store.settle(&mut appender))?;
    let end = store.current().end;
    let names = missing_is_none(store.names(store.dir()))?.unwrap_or_default();
    let tile_names = missing_is_none(store.names(&store.tiles_dir()))?.unwrap_or_default();
    let tail_bytes = match end.segment {
        0 => None,
        number => size_of(store, &store.segment_path(number))?,
    };
    let levels: Vec<Option<u64>> = (0..LEVELS_MAX)
        .map(|level| size_of(store, &store.tile_path(level)))
        .collect::<Result<_>>()?;
    drop(appender);
    // Compare the names and lengths with those that the end of the ledger implies.
    let mut say = |kind, path: PathBuf, offset, what: &str| {
        fault(Fault { kind, path, offset, block: None, seq: None, what: what.to_owned() });
    };
    check_segments(store, &end, &names, tail_bytes, &mut say)?;
    for name in tile_names.iter().filter(|name| tiles::named_level(name).is_none()) {
        let (kind, what) = match rebuild::is_left(name) {
            // `Ledger::cut` removes this file.
            true => (FaultKind::Trailing, "left by an interrupted repair"),
            false => (FaultKind::Unknown, "not a file of tiles"),
        };
        say(kind, store.tiles_dir().join(name), 0, what);
    }
    for (level, found) in (0u8..).zip(levels) {
        let path = store.tile_path(level);
        // If the file header that states the levels is damaged, they are unknown. That fault is
        // reported separately.
        let expected = match missing_is_none(store.tree().tile_bytes(level, end.end_seq))? {
            None => found,
            Some(expected) => expected,
        };
        match (found, expected) {
            (None, Some(_)) => say(FaultKind::Missing, path, 0, "the tile file is missing"),
            (Some(_), None) => {
                say(FaultKind::Trailing, path, 0, "a tile level that the ledger does not have");
            }
            (Some(found), Some(size)) if found < size => {
                say(FaultKind::Damaged, path, found, "the tile file ends too early");
            }
            (Some(found), Some(size)) if found > size => {
                say(FaultKind::Trailing, path, size, "tiles beyond the ledger's end");
            }
            _ => {}
        }
    }
    Ok(end)
}

fn check_segments(
    store: &Store,
    end: &LedgerPosition,
    names: &[String],
    tail_bytes: Option<u64>,
    say: &mut dyn FnMut(FaultKind, PathBuf, u64, &str),
) -> Result<()> {
    let mut expected = 1;
    let mut numbers: Vec<u32> = names.iter().filter_map(|name| segment_number(name)).collect();
    numbers.sort_unstable();
    for number in numbers {
        if number > end.segment {
            let what = "a segment above the ledger's end";
            say(FaultKind::Trailing, store.segment_path(number), 0, what);
            continue;
        }
        for missing in expected..number {
            say(FaultKind::Missing, store.segment_path(missing), 0, "the segment is missing");
        }
        expected = number + 1;
    }
    for missing in expected..=end.segment {
        say(FaultKind::Missing, store.segment_path(missing), 0, "the segment is missing");
    }
    for name in names.iter().filter(|name| name.starts_with("blockchain_")) {
        let is_left = name.strip_suffix(".tmp").is_some_and(|name| segment_number(name).is_some());
        if is_left {
            // `Ledger::cut` removes this file.
            let what = "left by an interrupted purge or erasure";
            say(FaultKind::Trailing, store.dir().join(name), 0, what);
        } else if segment_number(name).is_none() {
            say(FaultKind::Unknown, store.dir().join(name), 0, "not a segment of the ledger");
        }
    }
    let Some(found) = tail_bytes else { return Ok(()) };
    let path = store.segment_path(end.segment);
    let file = store.existing(&path)?;
    let mut window = Window::new(file, path.clone(), HOP_BYTES)?;
    if purged_trailer(&mut window, end)?.is_some() {
        return Ok(());
    }
    if found < end.offset {
        say(FaultKind::Damaged, path, found, "the segment ends before the ledger does");
    } else if found > end.offset {
        say(FaultKind::Trailing, path, end.offset, "bytes beyond the ledger's end");
    }
    Ok(())
}

fn size_of(store: &Store, path: &Path) -> Result<Option<u64>> {
    let Some(file) = missing_is_none(store.existing(path))? else { return Ok(None) };
    file.size().map(Some).during("size", path)
}

/// Converts the error of a missing or damaged file into `None`, because this is a fault to report
/// and not a failure of the disk.
pub(super) fn missing_is_none<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if matches!(error.code(), Code::Corrupt | Code::Unsupported) => Ok(None),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reports `error` as a fault if it describes wrong bytes. A failure of the disk is returned as an
/// error.
pub(super) fn report(error: &Error, path: &Path, fault: Report<'_>) -> Result<()> {
    let offset = place_of(error, 0)?;
    let kind = FaultKind::Damaged;
    let path = path.to_owned();
    let what = error.detail().to_owned();
    fault(Fault { kind, path, offset, block: None, seq: None, what });
    Ok(())
}

/// The offset in `error`; `default_offset` if it has none.
fn place_of(error: &Error, otherwise: u64) -> Result<u64> {
    match error.code() {
        Code::Corrupt | Code::Unsupported => {
            Ok(error.place().and_then(|(_, offset)| offset).unwrap_or(otherwise))
        }
        Code::Unavailable => Err(error.again()),
        code => Err(Error::new(code, error.to_string())),
    }
}
