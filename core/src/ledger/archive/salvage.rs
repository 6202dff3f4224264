//! Copies a partly lost ledger, for a restore. A block-by-block copy would stop at the first lost block, because
//! later blocks cannot be compared with the tree. So this copies the files as they are, with their tiles. Lost bytes
//! become zeros. Reads and `verify` report them as damage in the copy.

use std::path::Path;
use std::sync::Arc;

use super::stub::Stub;
use crate::disk::VfsFile;
use crate::disk::damage::none_if_corrupt;
use crate::disk::header::HEADER_BYTES;
use crate::disk::if_exists::list_if_exists;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::supervision;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::footer::{BlockIndexEntry, SegmentTrailer, SparseIndex};
use crate::ledger::read::buffered_file::{FileWindow, HEAD_SCAN_BYTES, STREAM_READ_BYTES};
use crate::ledger::tree::stored_levels::SegmentKind;
use crate::ledger::view::LedgerView;
use crate::ledger::{Ledger, LedgerPosition};
use crate::proof::Positions;

/// Local files are copied in units of this size. An encrypted file reports the damage of one as an error.
const COPY_UNIT_BYTES: u64 = 4 << 10;

impl Ledger {
    /// Copies the files of `source` into the folder of this empty ledger, and syncs them. Archived segments
    /// become local ones. `is_data_loss` says which errors of the archive mean that its bytes are lost. Purged
    /// objects count as lost too. Returns the leaves of lost chunks.
    pub fn salvage(
        &self,
        source: &Ledger,
        is_data_loss: &dyn Fn(&Error) -> bool,
    ) -> Result<Positions> {
        let target = &*self.files;
        let source_files = &*source.files;
        let salvage = LedgerSalvage { source: source_files, target };
        let archived = source_files.archived_segments();
        target.file_headers.leaf_level_presence.set(source_files.tree().stores_leaf_hashes()?);
        let mut lost_seqs = Positions::default();
        for number in 1..=source.position().segment_number {
            supervision::check_caller_rights()?;
            let (source_path, target_path) =
                (source_files.segment_path(number), target.segment_path(number));
            let is_archived = archived.is_archived(&source_files.current_view(), number);
            match is_archived.and_then(|it| it.then(|| archived.effective_stub(number)).transpose())
            {
                Ok(Some(stub)) => {
                    lost_seqs.add(&salvage.copy_archived(number, &stub, is_data_loss)?)
                }
                Err(error) if error.code() != Code::Corrupt => return Err(error),
                Err(_) => salvage.copy_without_trailer(number)?,
                Ok(None) => salvage.copy_file(&source_path, &target_path, None)?,
            }
        }
        let vfs = target.pool().vfs();
        let tiles_dir = target.tiles_dir();
        vfs.create_dir(&tiles_dir).during("create", &tiles_dir)?;
        for entry in list_if_exists(&**vfs, &source_files.tiles_dir())? {
            let source_path = source_files.tiles_dir().join(&entry.name);
            salvage.copy_file(&source_path, &tiles_dir.join(&entry.name), None)?;
        }
        target.sync_dir(&tiles_dir)?;
        target.sync_dir(target.dir()).map(|()| lost_seqs)
    }

    /// Lets this handle end with its last finished segment, if the unfinished one cannot be read. No file changes.
    pub fn drop_lost_active_segment(&self) -> Result<()> {
        let files = &*self.files;
        if none_if_corrupt(files.indexed_view())?.is_some() {
            return Ok(());
        }
        let appender = &mut *files.lock_appender();
        let mut view = LedgerView::clone(&files.current_view());
        let last_intact = (0..view.finished_segments.len())
            .rev()
            .find_map(|index| files.finished_segment(&view, index).ok().cloned());
        view.end = last_intact.map_or_else(LedgerPosition::default, |segment| {
            let SegmentTrailer {
                footer_offset: offset,
                first_block,
                block_count,
                end_seq,
                head_hash,
                ..
            } = segment.trailer;
            LedgerPosition {
                segment_number: segment.number,
                offset,
                block_count: first_block + block_count,
                end_seq,
                head_hash,
                ..view.end
            }
        });
        view.finished_segments =
            Arc::new(view.finished_segments[..view.end.segment_number as usize].to_vec());
        (view.active_segment, view.file_replacement_count) =
            (None, view.file_replacement_count + 1);
        files.publish(view, appender);
        Ok(())
    }

    /// Returns `corrupt` if a segment is missing or cut short. This reads no document.
    pub fn check_segments_complete(&self) -> Result<()> {
        let view = self.files.indexed_view()?;
        (0..view.finished_segments.len())
            .try_for_each(|index| self.files.finished_segment(&view, index).map(drop))?;
        let Some(active_segment) = &view.active_segment else { return Ok(()) };
        let window = self.files.open_window(active_segment.number, HEADER_BYTES)?;
        if window.file_bytes() < view.end.offset {
            Err(Error::corrupt(window.path(), window.file_bytes(), "the segment ends too early"))
        } else {
            Ok(())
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
        let (source_path, target_path) = (source.segment_path(number), target.segment_path(number));
        let mut index = SparseIndex::default();
        let mut offset = HEADER_BYTES as u64;
        let mut last_head = None;
        let mut scan_block_heads = || -> Result<()> {
            let mut window = source.open_window(number, HEAD_SCAN_BYTES)?;
            loop {
                let head = window.read_head(offset, window.file_bytes())?;
                index.add_if_stride_reached(BlockIndexEntry {
                    first_seq: head.first_seq(),
                    block_id: head.id(),
                    offset,
                });
                offset += head.block_bytes();
                last_head = Some(head);
            }
        };
        none_if_corrupt(scan_block_heads())?;
        let trailer =
            last_head.and_then(|it| index.trailer(offset, it.id() + 1, it.end_seq(), it.hash()));
        match trailer {
            Some(trailer) => self.copy_file(
                &source_path,
                &target_path,
                Some((offset, index.encode_footer(&trailer))),
            ),
            // Without a file of each number, no segment would be read.
            None => target
                .create_segment(&target_path, number, SegmentKind::Original)?
                .sync_data()
                .during("sync", &target_path),
        }
    }

    /// Copies a file. If `footer` is given, the copy ends at its offset, followed by its bytes.
    fn copy_file(
        &self,
        source_path: &Path,
        target_path: &Path,
        footer: Option<(u64, Vec<u8>)>,
    ) -> Result<()> {
        // If the file is missing, the copy lacks it too.
        let Some(source_file) = none_if_corrupt(self.source.open_existing(source_path))? else {
            return Ok(());
        };
        let target_file = self.target.create_file(target_path, &[])?;
        let length = source_file.size().during("size", source_path)?;
        let (length, footer) = footer.unwrap_or((length, Vec::new()));
        let mut bytes = Vec::new();
        for start in (0..length).step_by(STREAM_READ_BYTES) {
            bytes.clear();
            for offset in (start..length.min(start + STREAM_READ_BYTES as u64))
                .step_by(COPY_UNIT_BYTES as usize)
            {
                let size = COPY_UNIT_BYTES.min(length - offset) as usize;
                let unit = read_unless_lost(&*source_file, source_path, offset, size, &|it| {
                    it.code() == Code::Corrupt
                })?;
                bytes.extend(unit.unwrap_or_else(|| vec![0; size]));
            }
            target_file.write_all_at(&bytes, start).during("write", target_path)?;
        }
        target_file
            .write_all_at(&footer, length)
            .and_then(|()| target_file.sync_data())
            .during("write", target_path)
    }

    /// Writes the blocks of the archived segment `number`. Returns the leaves of its lost chunks.
    fn copy_archived(
        &self,
        number: u32,
        stub: &Stub,
        is_data_loss: &dyn Fn(&Error) -> bool,
    ) -> Result<Positions> {
        let LedgerSalvage { source, target } = *self;
        let (source_path, target_path) = (source.segment_path(number), target.segment_path(number));
        let (source_file, target_file) = (
            source.open_existing(&source_path)?,
            target.create_segment(&target_path, number, SegmentKind::Original)?,
        );
        let mut offset = HEADER_BYTES as u64;
        let mut lost_seqs = Positions::default();
        for object in &stub.objects {
            let chunk_end_seqs =
                object.chunks.iter().skip(1).map(|next| next.first_seq).chain([object.end_seq]);
            for (chunk, end_seq) in object.chunks.iter().zip(chunk_end_seqs) {
                let size = chunk.block_bytes as usize;
                let read =
                    || read_unless_lost(&*source_file, &source_path, offset, size, is_data_loss);
                let bytes = if object.is_purged() { None } else { read()? }.unwrap_or_else(|| {
                    lost_seqs.add(&Positions::from_runs([(chunk.first_seq, end_seq - 1)]));
                    vec![0; size]
                });
                target_file.write_all_at(&bytes, offset).during("write", &target_path)?;
                offset += size as u64;
            }
        }
        if lost_seqs.is_empty() {
            // An intact segment needs the index of a local one, which follows from the heads of its blocks.
            drop(target_file);
            let window = FileWindow::new(source_file, source_path, STREAM_READ_BYTES)?;
            return target
                .archived_segments()
                .write_blocks(number, window, stub.outline.trailer, &target_path, &|| Ok(()))
                .map(|_| lost_seqs);
        }
        let mut stub = stub.clone();
        stub.outline.trailer.is_purged = false;
        let write_result = target_file.write_all_at(&stub.footer(), offset);
        write_result
            .and_then(|()| target_file.sync_data())
            .during("write", &target_path)
            .map(|()| lost_seqs)
    }
}

fn read_unless_lost(
    file: &dyn VfsFile,
    path: &Path,
    offset: u64,
    size: usize,
    is_data_loss: &dyn Fn(&Error) -> bool,
) -> Result<Option<Vec<u8>>> {
    let mut bytes = vec![0; size];
    match file.read_exact_at(&mut bytes, offset).during("read", path) {
        Err(error) if is_data_loss(&error) => Ok(None),
        result => result.map(|()| Some(bytes)),
    }
}
