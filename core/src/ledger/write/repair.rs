//! Replaces damaged files of a ledger that is not in use, with blocks from another copy of its log. A new segment has
//! the blocks of the old one, so its neighbours and all stored positions stay valid.
//!
//! The *head* of a block has its header fields and the directory of its frames. A *window* is a buffered
//! reader of a segment file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::import::{ChainEnd, ReceivedBlock};
use super::recover::parse_segment_number;
use crate::disk::FileAccess;
use crate::disk::damage::none_if_corrupt;
use crate::disk::header::HEADER_BYTES;
use crate::disk::if_exists::{if_exists, remove_if_exists};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::supervision;
use crate::ledger::Ledger;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::footer::{BlockIndexEntry, SegmentTrailer, SparseIndex};
use crate::ledger::inspect::inspect_block;
use crate::ledger::read::buffered_file::{HEAD_SCAN_BYTES, STREAM_READ_BYTES};
use crate::ledger::read::locate::read_trailer;
use crate::ledger::tree::stored_levels::SegmentKind;
use crate::proof::Frontier;

/// Fetches at least one block from another copy of the log, starting at the given sequence number.
type FetchBlocksFn<'a> = &'a dyn Fn(u64) -> Result<Vec<ReceivedBlock>>;

impl Ledger {
    /// Replaces the segments and tiles among the `damaged` files. The caller has checked that `fetch_blocks`
    /// reads the same log. Each file is replaced in one step, and stays as it is after an error.
    pub fn replace_files(
        &self,
        damaged: &[PathBuf],
        fetch_blocks: FetchBlocksFn<'_>,
    ) -> Result<()> {
        let files = &*self.files;
        let segment_number_of = |path: &PathBuf| parse_segment_number(path.file_name()?.to_str()?);
        let numbers: BTreeSet<u32> = damaged.iter().filter_map(segment_number_of).collect();
        let chain = ChainEnd { frontier: Frontier::new(), block_count: 0, head_hash: [0; 32] };
        let mut replacer = SegmentReplacer { files, fetch_blocks, chain_end: chain };
        replacer.detect_leaf_level()?;
        self.switch_to_newest_archive_objects(&|error| error.code() == Code::Corrupt)?;
        // The tiles may be damaged too, so the tree is computed from the first leaf on.
        for number in 1..=numbers.last().copied().unwrap_or(0) {
            if numbers.contains(&number) {
                replacer.replace(number)?
            } else {
                replacer.hash_intact_segment(number)?
            }
        }
        files.reset_to(self.position(), &mut files.lock_appender());
        match damaged.iter().any(|path| path.starts_with(files.tiles_dir())) {
            true => self.rebuild_tiles(),
            false => Ok(()),
        }
    }
}

/// Walks through the segments in order.
struct SegmentReplacer<'a> {
    files: &'a LedgerFiles,
    fetch_blocks: FetchBlocksFn<'a>,
    /// The end of the segments so far.
    chain_end: ChainEnd,
}

impl SegmentReplacer<'_> {
    /// Finds out whether the ledger stores the hashes of its leaves. Any intact file header states it.
    fn detect_leaf_level(&self) -> Result<()> {
        for number in 1..=self.files.current_view().end.segment_number {
            if none_if_corrupt(self.files.open_window(number, HEADER_BYTES))?.is_some() {
                return Ok(());
            }
        }
        let path = self.files.tile_path(0);
        let file = if_exists(self.files.pool().vfs().open(&path, FileAccess::Read))
            .during("open", &path)?;
        self.files.file_headers.leaf_level_presence.set(file.is_some());
        Ok(())
    }

    /// Adds the blocks of an intact, finished segment to the chain.
    fn hash_intact_segment(&mut self, number: u32) -> Result<()> {
        let path = self.files.segment_path(number);
        let damage_error = |offset| Error::corrupt(&path, offset, "the segment is damaged");
        let mut window = self.files.open_window(number, STREAM_READ_BYTES)?;
        let blocks_end_offset =
            read_trailer(&mut window)?.ok_or_else(|| damage_error(0))?.footer_offset;
        let mut offset = HEADER_BYTES as u64;
        while offset < blocks_end_offset {
            // Fails if the caller has lost its access rights since the repair began.
            supervision::check_caller_rights()?;
            let head = window.read_head(offset, blocks_end_offset)?;
            window.fetch_block(offset, &head)?;
            let inspection = inspect_block(&mut window, offset, &head, self.files.collection_id());
            self.chain_end
                .frontier
                .extend(&inspection.all_hashes().ok_or_else(|| damage_error(offset))?);
            self.chain_end.frontier.push(head.hash());
            self.chain_end.block_count += 1;
            self.chain_end.head_hash = head.hash();
            offset += head.block_bytes();
        }
        Ok(())
    }

    fn replace(&mut self, number: u32) -> Result<()> {
        let files = self.files;
        let temporary_path = files.temporary_path(number);
        if let Err(error) = self.write_segment(number, &temporary_path) {
            // The file has documents, and no erasure would reach them.
            return Err(match remove_if_exists(&**files.pool().vfs(), &temporary_path) {
                Ok(()) => error,
                Err(remove_error) => error.note(remove_error.detail_with_place()),
            });
        }
        files.rename_segment(&temporary_path, number)?;
        files.sync_dir(files.dir())
    }

    /// Writes segment `number` into the file `path`, and reads it back.
    fn write_segment(&mut self, number: u32, path: &Path) -> Result<()> {
        let files = self.files;
        let end = files.current_view().end;
        let known_end = if number == end.segment_number {
            Some(end.end_seq)
        } else {
            self.segment_end_seq(number)?
        };
        let end_seq = known_end.unwrap_or(end.end_seq);
        // If no file records the end of the segment, apply the size limit that ended it originally.
        let raw_bytes_max =
            known_end.map_or(files.options().segment_bytes_max(number), |_| u64::MAX);

        // The flag `Rewritten` tells recovery that the offsets may differ from those in the restart point.
        let file = files.create_segment(path, number, SegmentKind::Rewritten)?;
        let mut offset = HEADER_BYTES as u64;
        let mut index = SparseIndex::default();
        let mut raw_bytes = 0;
        let mut checksum = 0;
        let mut received_blocks = Vec::new().into_iter();
        while self.chain_end.frontier.size() < end_seq {
            supervision::check_caller_rights()?;
            let Some(ReceivedBlock { leaves, header_leaf }) = received_blocks.next() else {
                received_blocks = (self.fetch_blocks)(self.chain_end.frontier.size())?.into_iter();
                continue;
            };
            let mut chain = self.chain_end.clone();
            let block = chain.seal_next_block(files, &leaves, &header_leaf)?;
            if raw_bytes > 0 && raw_bytes + block.totals.raw_bytes > raw_bytes_max {
                break;
            }
            file.write_all_at(&block.bytes, offset).during("write", path)?;
            index.add_if_stride_reached(BlockIndexEntry {
                first_seq: block.first_seq,
                block_id: block.header.id,
                offset,
            });
            checksum = crc32c::crc32c_append(checksum, &block.bytes);
            offset += block.bytes.len() as u64;
            raw_bytes += block.totals.raw_bytes;
            self.chain_end = chain;
        }

        // Finish and sync the file.
        let ChainEnd { frontier, block_count, head_hash } = &self.chain_end;
        let has_expected_end =
            known_end.map_or(frontier.size() < end_seq, |seq| frontier.size() == seq);
        let trailer = index
            .trailer(offset, *block_count, frontier.size(), *head_hash)
            .filter(|_| has_expected_end);
        let trailer = trailer.ok_or_else(|| {
            Error::corrupt(&files.segment_path(number), 0, "the end of the segment is unknown")
        })?;
        if number < end.segment_number {
            file.write_all_at(&index.encode_footer(&trailer), offset).during("write", path)?;
        }
        file.sync_data().during("sync", path)?;

        // Read the blocks back, and compare their checksum.
        let mut read_checksum = 0;
        for start in (HEADER_BYTES as u64..offset).step_by(STREAM_READ_BYTES) {
            let mut bytes = vec![0; (offset - start).min(STREAM_READ_BYTES as u64) as usize];
            file.read_exact_at(&mut bytes, start).during("read", path)?;
            read_checksum = crc32c::crc32c_append(read_checksum, &bytes);
        }
        match read_checksum == checksum {
            true => Ok(()),
            false => {
                Err(Error::corrupt(path, 0, "the copied blocks differ when they are read back"))
            }
        }
    }

    /// The position after the last leaf of the finished segment `number`, if this file or the next one states it.
    fn segment_end_seq(&self, number: u32) -> Result<Option<u64>> {
        let first_head =
            self.files.open_window(number + 1, HEAD_SCAN_BYTES).and_then(|mut window| {
                let limit = window.file_bytes();
                window.read_head(HEADER_BYTES as u64, limit)
            });
        if let Some(head) = none_if_corrupt(first_head)? {
            return Ok(Some(head.first_seq()));
        }
        let next_first_seq = self.trailer(number + 1)?.map(|next| next.first_seq);
        Ok(next_first_seq.or(self.trailer(number)?.map(|trailer| trailer.end_seq)))
    }

    fn trailer(&self, number: u32) -> Result<Option<SegmentTrailer>> {
        let result = self
            .files
            .open_window(number, HEAD_SCAN_BYTES)
            .and_then(|mut it| read_trailer(&mut it));
        Ok(none_if_corrupt(result)?.flatten())
    }
}
