//! Corrects single wrong bytes in segments, as bad memory or a bad disk leaves them. Each piece of a segment has a
//! CRC-32C. The difference between the stored and the computed checksum gives the position and the value of one
//! changed byte. A correction is accepted only if the hashes of the block confirm it, so it restores exactly the
//! bytes that were written.
//!
//! The correction replaces one byte of the file in place. A crash leaves the old or the new byte. The footer of a
//! finished segment follows from its blocks, so it is written again as a whole.
//!
//! In an encrypted file, the layer below corrects single bits first (`disk/encryption/error_correction.rs`).
//!
//! The head of a block is its first part on disk, with the header fields and the directory of its frames.

use std::path::Path;

use super::files::LedgerFiles;
use super::format::block::{BlockHead, FrameKind, HEAD_FIXED_BYTES};
use super::format::footer::{BlockIndexEntry, SegmentTrailer, SparseIndex, footer_bytes};
use super::inspect::inspect_block;
use super::read::buffered_file::{FileWindow, HEAD_SCAN_BYTES, STREAM_READ_BYTES};
use super::read::locate::{read_trailer, read_trailer_if_purged};
use super::write::recover::parse_segment_number;
use crate::disk::FileAccess;
use crate::disk::damage::none_if_corrupt;
use crate::disk::header::HEADER_BYTES;
use crate::disk::if_exists::if_exists;
use crate::error::{Code, Error, IoResultExt, Result};

/// The change of one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BytePatch {
    pub offset: u64,
    pub xor: u8,
}

/// The segment that is being corrected.
struct SegmentCorrector<'a> {
    files: &'a LedgerFiles,
    segment_number: u32,
    window: FileWindow,
    /// Offsets of the corrected pieces.
    corrected_offsets: Vec<u64>,
}

impl LedgerFiles {
    /// Corrects wrong bytes in the segment at `path`. Returns their offsets. Bytes that cannot be corrected stay as
    /// they are. Returns nothing if the file is not a segment of this ledger.
    pub fn correct_segment(&self, path: &Path) -> Result<Vec<u64>> {
        let name = path.file_name().and_then(|name| name.to_str());
        let Some(number) =
            name.and_then(parse_segment_number).filter(|_| path.parent() == Some(self.dir()))
        else {
            return Ok(Vec::new());
        };
        let bit_correction_result =
            self.pool().vfs().encryption().map(|it| it.correct_single_bit_errors(path)).transpose();
        // The next line reports a missing file.
        let corrected_offsets =
            if_exists(bit_correction_result).during("correct", path)?.flatten().unwrap_or_default();
        let window =
            FileWindow::new(self.open_existing(path)?, path.to_owned(), STREAM_READ_BYTES)?;
        let mut corrector =
            SegmentCorrector { files: self, segment_number: number, window, corrected_offsets };
        corrector.correct_header()?;
        if number != self.current_view().end.segment_number && corrector.is_stub()? {
            // The correction may have left the raw stub in the file pool, where readers expect the virtual file.
            self.pool().evict(path);
            corrector.corrected_offsets.extend(self.archived_segments().repair_stub(number)?);
        } else {
            corrector.correct_blocks()?;
        }
        if let Some(offset) = corrector.corrected_offsets.first() {
            let detail =
                "a wrong byte was corrected; check the memory and the disk of this machine";
            self.pool().damage_registry().report(&Error::corrupt(path, *offset, detail));
            self.pool().damage_registry().mark_repaired(|file| file == path);
            self.pool()
                .damage_registry()
                .add_corrections(path, corrector.corrected_offsets.len() as u64);
            // The index of the unfinished segment may lack a block.
            self.unload_indexes(&mut self.lock_appender());
        }
        Ok(corrector.corrected_offsets)
    }
}

impl SegmentCorrector<'_> {
    /// Corrects the file header. Its content is known, except for the features.
    fn correct_header(&mut self) -> Result<()> {
        let Some(actual) = self.window.get_if_intact(0, HEADER_BYTES)? else { return Ok(()) };
        let actual = actual.to_vec();
        let differences = |expected: &[u8; HEADER_BYTES]| {
            let pairs = actual.iter().zip(expected).enumerate();
            pairs
                .filter(|(_, (a, b))| a != b)
                .map(|(position, (a, b))| (position, a ^ b))
                .collect::<Vec<_>>()
        };
        for expected in self.files.file_headers.possible_headers(self.segment_number) {
            if let [(position, xor)] = differences(&expected)[..] {
                self.apply(BytePatch { offset: position as u64, xor })?;
                break;
            }
        }
        Ok(())
    }

    /// Whether the file is the stub of an archived segment.
    fn is_stub(&mut self) -> Result<bool> {
        let header = self.window.get_if_intact(0, HEADER_BYTES)?.and_then(|it| it.try_into().ok());
        Ok(header.is_some_and(|header| {
            self.files.file_headers.is_stub_header(self.segment_number, header)
        }))
    }

    /// Corrects block heads, frames and the footer.
    fn correct_blocks(&mut self) -> Result<()> {
        // Find the end of the blocks. It is unknown if the trailer is damaged.
        let mut end = self.files.current_view().end;
        if self.segment_number == end.segment_number {
            end.offset = match self.files.resolve_end_offset(&mut self.window, &end) {
                // The file header cannot be corrected, but other pieces may be.
                Err(error) if matches!(error.code(), Code::Corrupt | Code::Unsupported) => {
                    end.offset
                }
                offset => offset?,
            };
        }
        let is_unfinished = self.segment_number == end.segment_number
            && read_trailer_if_purged(&mut self.window, &end)?.is_none();
        let trailer = if is_unfinished { None } else { read_trailer(&mut self.window)? };
        let blocks_end = match (is_unfinished, trailer) {
            (true, _) => Some(end.offset),
            (false, trailer) => trailer.map(|trailer| trailer.footer_offset),
        };
        let end_offset = blocks_end.unwrap_or(self.window.file_bytes());
        // Correct each block, and rebuild the index for the footer.
        let mut index = SparseIndex::default();
        let mut last_head = None::<BlockHead>;
        let mut offset = HEADER_BYTES as u64;
        let mut is_intact = true;
        while offset < end_offset {
            let remaining_bytes = self.window.file_bytes().saturating_sub(offset);
            if blocks_end.is_none() && remaining_bytes == footer_bytes(index.len()) {
                break;
            }
            let head = match self.window.read_head(offset, end_offset) {
                Err(error) if error.code() == Code::Corrupt => match self
                    .correct_head(offset, end_offset)?
                {
                    Some(head) => head,
                    None => {
                        is_intact = false;
                        let previous_block = last_head.as_ref().map(BlockHead::id);
                        let next = self.window.find_head(offset + 1, end_offset, previous_block)?;
                        let Some((next, head)) = next else { break };
                        offset = next;
                        head
                    }
                },
                head => head?,
            };
            self.correct_frames(offset, &head, end_offset)?;
            // The footer can be rebuilt only from consecutive blocks.
            is_intact &= last_head
                .as_ref()
                .is_none_or(|last_head| last_head.id().checked_add(1) == Some(head.id()));
            index.add_if_stride_reached(BlockIndexEntry {
                first_seq: head.first_seq(),
                block_id: head.id(),
                offset,
            });
            offset += head.block_bytes();
            last_head = Some(head);
        }
        match last_head {
            Some(last_head) if is_intact && !is_unfinished => {
                self.correct_footer(offset, &index, &last_head)
            }
            _ => Ok(()),
        }
    }

    /// Corrects the head of the block at `offset`.
    fn correct_head(&mut self, offset: u64, end_offset: u64) -> Result<Option<BlockHead>> {
        let Some(fixed_part) = self.window.get_if_intact(offset, HEAD_FIXED_BYTES)? else {
            return Ok(None);
        };
        let mut patches = Vec::new();
        for length in BlockHead::possible_lengths(fixed_part) {
            let Some(head) = self.window.get_if_intact(offset, length)? else { continue };
            let (stored, rest) = head.split_first_chunk::<4>().expect("a head is longer");
            let fixes = single_byte_fixes(rest, u32::from_le_bytes(*stored));
            patches.extend(fixes.map(|(position, xor)| (4 + position, xor)));
            // The checksum itself can be wrong.
            let computed = crc32c::crc32c(rest).to_le_bytes();
            let differences = (0..4)
                .filter(|position| stored[*position] != computed[*position])
                .collect::<Vec<_>>();
            if let [position] = differences[..] {
                patches.push((position, stored[position] ^ computed[position]));
            }
        }
        let patches = patches.into_iter();
        let patches =
            patches.map(|(position, xor)| BytePatch { offset: offset + position as u64, xor });
        match self.apply_first_valid(patches, offset, end_offset)? {
            true => self.window.read_head(offset, end_offset).map(Some),
            false => Ok(None),
        }
    }

    /// Corrects the frames of the block at `offset`.
    fn correct_frames(&mut self, offset: u64, head: &BlockHead, end_offset: u64) -> Result<()> {
        for kind in [FrameKind::Leaves, FrameKind::Bodies] {
            for index in 0..head.frame_count(kind) {
                let frame = head.frame(kind, index);
                let start = offset + frame.offset;
                let Some(stored) = self.window.get_if_intact(start, frame.stored_bytes)? else {
                    continue;
                };
                if crc32c::crc32c(stored) != frame.crc {
                    let patch =
                        |(position, xor)| BytePatch { offset: start + position as u64, xor };
                    let patches: Vec<BytePatch> =
                        single_byte_fixes(stored, frame.crc).map(patch).collect();
                    self.apply_first_valid(patches.into_iter(), offset, end_offset)?;
                }
            }
        }
        Ok(())
    }

    /// Applies the first patch with which the block at `offset` is the one that was written.
    fn apply_first_valid(
        &mut self,
        patches: impl Iterator<Item = BytePatch>,
        offset: u64,
        end_offset: u64,
    ) -> Result<bool> {
        for patch in patches {
            if self.is_valid_patch(patch, offset, end_offset)? {
                return self.apply(patch).map(|()| true);
            }
        }
        Ok(false)
    }

    /// Whether a patch makes the block at `offset` match its header, the tree and the tiles.
    fn is_valid_patch(&self, patch: BytePatch, offset: u64, end_offset: u64) -> Result<bool> {
        let check = || {
            let path = self.window.path();
            let window = FileWindow::new(
                self.files.open_existing(path)?,
                path.to_owned(),
                STREAM_READ_BYTES,
            )?;
            let mut window = window.with_patch(patch);
            let head = window.read_head(offset, end_offset)?;
            let header = head.header();
            let collection_id = self.files.collection_id();
            if head.hash() != header.hash(collection_id, header.first_seq + header.count) {
                return Ok(false);
            }
            let inspection = inspect_block(&mut window, offset, &head, collection_id);
            let hashes = inspection.all_hashes().filter(|_| inspection.faults.is_empty());
            let Some(hashes) = hashes else { return Ok(false) };
            let mut tree = self.files.tree().frontier(head.first_seq())?;
            self.files.tree().extend_and_check(&mut tree, &head, hashes)
        };
        Ok(none_if_corrupt(check())?.unwrap_or(false))
    }

    /// Writes the footer again if it differs from the one that follows from the blocks.
    fn correct_footer(&mut self, offset: u64, index: &SparseIndex, last: &BlockHead) -> Result<()> {
        let size = footer_bytes(index.len());
        if self.window.file_bytes() - offset != size {
            return Ok(());
        }
        let Some(actual) = self.window.get_if_intact(offset, size as usize)? else { return Ok(()) };
        let trailer = index.trailer(offset, last.id() + 1, last.end_seq(), last.hash());
        let Some(trailer) = trailer else { return Ok(()) };
        let expected = [false, true]
            .map(|is_purged| index.encode_footer(&SegmentTrailer { is_purged, ..trailer }));
        let differing_byte_count =
            |footer: &&Vec<u8>| actual.iter().zip(*footer).filter(|(a, b)| a != b).count();
        let nearest = expected.iter().min_by_key(differing_byte_count).expect("there are two");
        if differing_byte_count(&nearest) > 0 {
            self.write(offset, nearest)?;
        }
        Ok(())
    }

    /// Changes one byte of the file.
    fn apply(&mut self, patch: BytePatch) -> Result<()> {
        let byte = self.window.get_if_intact(patch.offset, 1)?.map(|bytes| bytes[0] ^ patch.xor);
        byte.map_or(Ok(()), |byte| self.write(patch.offset, &[byte]))
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<()> {
        let path = self.window.path().to_owned();
        let file = self.files.pool().get(&path, FileAccess::ReadWrite)?;
        file.write_all_at(bytes, offset)
            .and_then(|()| file.sync_data())
            .during("correct", &path)?;
        self.corrected_offsets.push(offset);
        self.window = FileWindow::new(file, path, HEAD_SCAN_BYTES)?;
        Ok(())
    }
}

/// The reflected polynomial of CRC-32C.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// The checksum register after each byte, if it was zero before.
const CRC_TABLE: [u32; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut register = byte as u32;
        let mut bit = 0;
        while bit < 8 {
            register = (register >> 1) ^ (POLYNOMIAL & (register & 1).wrapping_neg());
            bit += 1;
        }
        table[byte] = register;
        byte += 1;
    }
    table
};

/// The changes of one byte with which `bytes` have the CRC-32C `expected`, as positions and differences.
///
/// The checksum is linear: the difference of two checksums is the checksum of the difference of the messages. So this
/// searches for a message with one byte that is not zero, by running the register backwards from the difference.
fn single_byte_fixes(bytes: &[u8], expected: u32) -> impl Iterator<Item = (usize, u8)> + use<> {
    // The highest bytes of the table are all different.
    let mut by_top_byte = [0; 256];
    CRC_TABLE
        .iter()
        .zip(0u8..=255)
        .for_each(|(entry, byte)| by_top_byte[(entry >> 24) as usize] = byte);
    let mut register = crc32c::crc32c(bytes) ^ expected;
    (0..bytes.len()).rev().filter_map(move |position| {
        let byte = by_top_byte[(register >> 24) as usize];
        let previous_register = register ^ CRC_TABLE[usize::from(byte)];
        let fix = (previous_register == 0 && register != 0).then_some((position, byte));
        register = previous_register << 8 | u32::from(byte);
        fix
    })
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn any_single_wrong_byte_is_found_from_the_checksum() {
        for length in [1, 2, 9, 300] {
            let bytes: Vec<u8> = (0..length).map(|position| (position * 37 + 5) as u8).collect();
            let crc = crc32c::crc32c(&bytes);
            assert_eq!(single_byte_fixes(&bytes, crc).next(), None);
            for position in 0..bytes.len() {
                for xor in [1, 0x80, 0xff] {
                    let mut corrupted = bytes.clone();
                    corrupted[position] ^= xor;
                    assert!(single_byte_fixes(&corrupted, crc).any(|fix| fix == (position, xor)));
                }
            }
        }
    }
}
