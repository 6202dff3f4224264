//! Copies a partly lost ledger, for a restore. A block-by-block copy would stop at the first lost block, because
//! later blocks cannot be compared with the tree. So this copies the files as they are, with their tiles. Lost bytes
//! become zeros. Reads and `verify` report them as damage in the copy.

use std::path::Path;
use std::sync::Arc;

use super::stub::Stub;
use crate::disk::VfsFile;
use crate::disk::damage::unless_corrupt;
use crate::disk::header::HEADER_BYTES;
use crate::disk::if_exists::list_if_exists;
use crate::error::{Code, Error, Result, Storage};
use crate::host::supervision;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::footer::{BlockIndexEntry, SegmentTrailer, SparseIndex};
use crate::ledger::read::buffered_file::{FileWindow, HEAD_SCAN_BYTES, STREAM_BYTES};
use crate::ledger::tree::levels::SegmentKind;
use crate::ledger::view::LedgerView;
use crate::ledger::{Ledger, LedgerPosition};
use crate::proof::Positions;

/// Local files are copied in pieces of this size. An encrypted file reports the damage of one as an error.
const PIECE_BYTES: u64 = 4 << 10;

impl Ledger {
    /// Copies the files of `source` into the folder of this empty ledger, and syncs them. Archived segments become
    /// local ones. `is_lost` says which errors of the archive mean that its bytes are lost. Purged objects count as
    /// lost too. Returns the leaves of lost chunks.
    pub fn salvage(&self, source: &Ledger, is_lost: &dyn Fn(&Error) -> bool) -> Result<Positions> {
        let target = &*self.files;
        let source_files = &*source.files;
        let salvage = LedgerSalvage { source: source_files, target };
        let archived = source_files.archived();
        target.headers.leaf_level.set(source_files.tree().has_leaf_level()?);
        let mut lost = Positions::default();
        for number in 1..=source.position().segment {
            supervision::check_rights()?;
            let (old, new) = (source_files.segment_path(number), target.segment_path(number));
            let is_archived = archived.contains(&source_files.current_view(), number);
            match is_archived.and_then(|it| it.then(|| archived.effective_stub(number)).transpose())
            {
                Ok(Some(stub)) => lost.add(&salvage.copy_archived(number, &stub, is_lost)?),
                Err(error) if error.code() != Code::Corrupt => return Err(error),
                Err(_) => salvage.copy_without_trailer(number)?,
                Ok(None) => salvage.copy_file(&old, &new, None)?,
            }
        }
        let vfs = target.pool().vfs();
        let tiles = target.tiles_dir();
        vfs.create_dir(&tiles).during("create", &tiles)?;
        for entry in list_if_exists(&**vfs, &source_files.tiles_dir())? {
            let old = source_files.tiles_dir().join(&entry.name);
            salvage.copy_file(&old, &tiles.join(&entry.name), None)?;
        }
        target.sync_dir(&tiles)?;
        target.sync_dir(target.dir()).map(|()| lost)
    }

    /// Lets this handle end with its last finished segment, if the unfinished one cannot be read. No file changes.
    pub fn drop_lost_tail(&self) -> Result<()> {
        let files = &*self.files;
        if unless_corrupt(files.loaded_view())?.is_some() {
            return Ok(());
        }
        let appender = &mut *files.lock_appender();
        let mut view = LedgerView::clone(&files.current_view());
        let last_intact = (0..view.finished.len())
            .rev()
            .find_map(|index| files.segment(&view, index).ok().cloned());
        view.end = last_intact.map_or_else(LedgerPosition::default, |segment| {
            let SegmentTrailer {
                footer_offset: offset,
                first_block,
                blocks,
                end_seq,
                head_hash,
                ..
            } = segment.trailer;
            LedgerPosition {
                segment: segment.number,
                offset,
                blocks: first_block + blocks,
                end_seq,
                head_hash,
                ..view.end
            }
        });
        view.finished = Arc::new(view.finished[..view.end.segment as usize].to_vec());
        (view.tail, view.epoch) = (None, view.epoch + 1);
        files.publish(view, appender);
        Ok(())
    }

    /// Returns `corrupt` if a segment is missing or cut short. This reads no document.
    pub fn check_segments(&self) -> Result<()> {
        let view = self.files.loaded_view()?;
        (0..view.finished.len())
            .try_for_each(|index| self.files.segment(&view, index).map(drop))?;
        let Some(tail) = &view.tail else { return Ok(()) };
        let window = self.files.open_window(tail.number, HEADER_BYTES)?;
        match window.file_bytes() < view.end.offset {
            true => Err(Error::corrupt(
                window.path(),
                window.file_bytes(),
                "the segment ends too early",
            )),
            false => Ok(()),
        }
    }
}

/// Copies the files of a damaged ledger to an empty one.
struct LedgerSalvage<'a> {
    source: &'a LedgerFiles,
    target: &'a LedgerFiles,
}

impl LedgerSalvage<'_> {
    /// Copies the intact blocks at the beginning of a finished segment that has lost its trailer, and gives them a
    /// new footer.
    fn copy_without_trailer(&self, number: u32) -> Result<()> {
        let LedgerSalvage { source, target } = *self;
        let (from, to) = (source.segment_path(number), target.segment_path(number));
        let mut index = SparseIndex::default();
        let mut offset = HEADER_BYTES as u64;
        let mut last = None;
        let mut walk = || -> Result<()> {
            let mut window = source.open_window(number, HEAD_SCAN_BYTES)?;
            loop {
                let head = window.read_head(offset, window.file_bytes())?;
                index.add_sparse(BlockIndexEntry {
                    first_seq: head.first_seq(),
                    block: head.id(),
                    offset,
                });
                offset += head.block_bytes();
                last = Some(head);
            }
        };
        unless_corrupt(walk())?;
        let trailer =
            last.and_then(|it| index.trailer(offset, it.id() + 1, it.end_seq(), it.hash()));
        match trailer {
            Some(trailer) => {
                self.copy_file(&from, &to, Some((offset, index.encode_footer(&trailer))))
            }
            // Without a file of each number, no segment would be read.
            None => target
                .create_segment(&to, number, SegmentKind::Plain)?
                .sync_data()
                .during("sync", &to),
        }
    }

    /// Copies a file. If `footer` is given, the copy ends at its offset, followed by its bytes.
    fn copy_file(&self, from: &Path, to: &Path, footer: Option<(u64, Vec<u8>)>) -> Result<()> {
        // If the file is missing, the copy lacks it too.
        let Some(old) = unless_corrupt(self.source.open_existing(from))? else { return Ok(()) };
        let new = self.target.new_file(to, &[])?;
        let length = old.size().during("size", from)?;
        let (length, footer) = footer.unwrap_or((length, Vec::new()));
        let mut bytes = Vec::new();
        for start in (0..length).step_by(STREAM_BYTES) {
            bytes.clear();
            for offset in
                (start..length.min(start + STREAM_BYTES as u64)).step_by(PIECE_BYTES as usize)
            {
                let size = PIECE_BYTES.min(length - offset) as usize;
                let piece =
                    read_unless_lost(&*old, from, offset, size, &|it| it.code() == Code::Corrupt)?;
                bytes.extend(piece.unwrap_or_else(|| vec![0; size]));
            }
            new.write_all_at(&bytes, start).during("write", to)?;
        }
        new.write_all_at(&footer, length).and_then(|()| new.sync_data()).during("write", to)
    }

    /// Writes the blocks of the archived segment `number`. Returns the leaves of its lost chunks.
    fn copy_archived(
        &self,
        number: u32,
        stub: &Stub,
        is_lost: &dyn Fn(&Error) -> bool,
    ) -> Result<Positions> {
        let LedgerSalvage { source, target } = *self;
        let (from, to) = (source.segment_path(number), target.segment_path(number));
        let (old, new) =
            (source.open_existing(&from)?, target.create_segment(&to, number, SegmentKind::Plain)?);
        let mut offset = HEADER_BYTES as u64;
        let mut lost = Positions::default();
        for object in &stub.objects {
            let ends =
                object.chunks.iter().skip(1).map(|next| next.first_seq).chain([object.end_seq]);
            for (chunk, end_seq) in object.chunks.iter().zip(ends) {
                let size = chunk.block_bytes as usize;
                let read = || read_unless_lost(&*old, &from, offset, size, is_lost);
                let bytes = if object.is_purged() { None } else { read()? }.unwrap_or_else(|| {
                    lost.add(&Positions::from_runs([(chunk.first_seq, end_seq - 1)]));
                    vec![0; size]
                });
                new.write_all_at(&bytes, offset).during("write", &to)?;
                offset += size as u64;
            }
        }
        if lost.is_empty() {
            // An intact segment needs the index of a local one, which follows from the heads of its blocks.
            drop(new);
            let window = FileWindow::new(old, from, STREAM_BYTES)?;
            return target
                .archived()
                .write_blocks(number, window, stub.outline.trailer, &to, &|| Ok(()))
                .map(|_| lost);
        }
        let mut stub = stub.clone();
        stub.outline.trailer.is_purged = false;
        let written = new.write_all_at(&stub.footer(), offset);
        written.and_then(|()| new.sync_data()).during("write", &to).map(|()| lost)
    }
}

fn read_unless_lost(
    file: &dyn VfsFile,
    path: &Path,
    offset: u64,
    size: usize,
    is_lost: &dyn Fn(&Error) -> bool,
) -> Result<Option<Vec<u8>>> {
    let mut bytes = vec![0; size];
    match file.read_exact_at(&mut bytes, offset).during("read", path) {
        Err(error) if is_lost(&error) => Ok(None),
        read => read.map(|()| Some(bytes)),
    }
}
