//! Corrects single wrong bytes in segments, as bad memory or a bad disk leaves them. Each piece of a segment has a
//! CRC-32C. The difference between the stored and the computed checksum gives the position and the value of one
//! changed byte. A correction is accepted only if the hashes of the block confirm it, so it restores exactly the
//! bytes that were written.
//!
//! The correction replaces one byte of the file in place. A crash leaves the old or the new byte. The footer of a
//! finished segment follows from its blocks, so it is written again as a whole.
//!
//! In an encrypted file, the layer below corrects single bits first (`disk/encryption/bits.rs`).

use std::path::Path;

use super::format::block::{BlockHead, FrameKind, HEAD_FIXED_BYTES};
use super::format::footer::{IndexEntry, SparseIndex, Trailer, footer_bytes};
use super::inspect::inspect;
use super::read::locate::{purged_trailer, read_trailer};
use super::read::window::{HOP_BYTES, STREAM_BYTES, Window};
use super::store::Store;
use super::write::recover::segment_number;
use crate::disk::Access;
use crate::disk::damage::unless_corrupt;
use crate::disk::found::found;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, Result, Storage};

/// The change of one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Patch {
    pub offset: u64,
    pub xor: u8,
}

/// The segment that is being corrected.
struct Mending<'a> {
    store: &'a Store,
    number: u32,
    window: Window,
    /// Offsets of the corrected pieces.
    corrected: Vec<u64>,
}

impl Store {
    /// Corrects wrong bytes in the segment at `path`. Returns their offsets. Bytes that cannot be corrected stay as
    /// they are. Returns nothing if the file is not a segment of this ledger.
    pub fn mend(&self, path: &Path) -> Result<Vec<u64>> {
        let name = path.file_name().and_then(|name| name.to_str());
        let Some(number) =
            name.and_then(segment_number).filter(|_| path.parent() == Some(self.dir()))
        else {
            return Ok(Vec::new());
        };
        let bits = self.pool().vfs().encryption().map(|it| it.correct_bits(path)).transpose();
        // The next line reports a missing file.
        let corrected = found(bits).during("correct", path)?.flatten().unwrap_or_default();
        let window = Window::new(self.existing(path)?, path.to_owned(), STREAM_BYTES)?;
        let mut mending = Mending { store: self, number, window, corrected };
        mending.header()?;
        if number != self.current().end.segment && mending.is_stub()? {
            // The correction may have left the raw stub in the file pool, where readers expect the virtual file.
            self.pool().forget(path);
            mending.corrected.extend(self.archived().mend_stub(number)?);
        } else {
            mending.blocks()?;
        }
        if let Some(offset) = mending.corrected.first() {
            let what = "a wrong byte was corrected; check the memory and the disk of this machine";
            self.pool().damages().note(&Error::corrupt(path, *offset, what));
            self.pool().damages().repaired(|file| file == path);
            self.pool().damages().note_corrected(path, mending.corrected.len() as u64);
            // The index of the unfinished segment may lack a block.
            self.forget_indexes(&mut self.lock());
        }
        Ok(mending.corrected)
    }
}

impl Mending<'_> {
    /// Corrects the file header. Its content is known, except for the features.
    fn header(&mut self) -> Result<()> {
        let Some(found) = self.window.readable(0, HEADER_BYTES)? else { return Ok(()) };
        let found = found.to_vec();
        let differing = |expected: &[u8; HEADER_BYTES]| {
            let pairs = found.iter().zip(expected).enumerate();
            pairs.filter(|(_, (a, b))| a != b).map(|(at, (a, b))| (at, a ^ b)).collect::<Vec<_>>()
        };
        for expected in self.store.headers.possible_headers(self.number) {
            if let [(at, xor)] = differing(&expected)[..] {
                self.apply(Patch { offset: at as u64, xor })?;
                break;
            }
        }
        Ok(())
    }

    /// Whether the file is the stub of an archived segment.
    fn is_stub(&mut self) -> Result<bool> {
        let header = self.window.readable(0, HEADER_BYTES)?.and_then(|it| it.try_into().ok());
        Ok(header.is_some_and(|header| self.store.headers.is_stub_header(self.number, header)))
    }

    /// Corrects block heads, frames and the footer.
    fn blocks(&mut self) -> Result<()> {
        // Find the end of the blocks. It is unknown if the trailer is damaged.
        let mut end = self.store.current().end;
        if self.number == end.segment {
            end.offset = match self.store.settled_end(&mut self.window, &end) {
                // The file header cannot be corrected, but other pieces may be.
                Err(error) if matches!(error.code(), Code::Corrupt | Code::Unsupported) => {
                    end.offset
                }
                offset => offset?,
            };
        }
        let is_unfinished =
            self.number == end.segment && purged_trailer(&mut self.window, &end)?.is_none();
        let trailer = if is_unfinished { None } else { read_trailer(&mut self.window)? };
        let limit = match (is_unfinished, trailer) {
            (true, _) => Some(end.offset),
            (false, trailer) => trailer.map(|trailer| trailer.footer_offset),
        };
        let stop = limit.unwrap_or(self.window.file_bytes());
        // Correct each block, and rebuild the index for the footer.
        let mut index = SparseIndex::default();
        let mut last = None::<BlockHead>;
        let mut offset = HEADER_BYTES as u64;
        let mut is_whole = true;
        while offset < stop {
            let rest = self.window.file_bytes().saturating_sub(offset);
            if limit.is_none() && rest == footer_bytes(index.len()) {
                break;
            }
            let head = match self.window.head(offset, stop) {
                Err(error) if error.code() == Code::Corrupt => match self.head(offset, stop)? {
                    Some(head) => head,
                    None => {
                        is_whole = false;
                        let after = last.as_ref().map(BlockHead::id);
                        let next = self.window.find_head(offset + 1, stop, after)?;
                        let Some((next, head)) = next else { break };
                        offset = next;
                        head
                    }
                },
                head => head?,
            };
            self.frames(offset, &head, stop)?;
            // The footer can be rebuilt only from consecutive blocks.
            is_whole &=
                last.as_ref().is_none_or(|last| last.id().checked_add(1) == Some(head.id()));
            index.note(IndexEntry { first_seq: head.first_seq(), block: head.id(), offset });
            offset += head.block_bytes();
            last = Some(head);
        }
        match last {
            Some(last) if is_whole && !is_unfinished => self.footer(offset, &index, &last),
            _ => Ok(()),
        }
    }

    /// Corrects the head of the block at `offset`.
    fn head(&mut self, offset: u64, stop: u64) -> Result<Option<BlockHead>> {
        let Some(fixed) = self.window.readable(offset, HEAD_FIXED_BYTES)? else { return Ok(None) };
        let mut patches = Vec::new();
        for length in BlockHead::possible_lengths(fixed) {
            let Some(head) = self.window.readable(offset, length)? else { continue };
            let (stored, rest) = head.split_first_chunk::<4>().expect("a head is longer");
            let found = wrong_bytes(rest, u32::from_le_bytes(*stored));
            patches.extend(found.map(|(at, xor)| (4 + at, xor)));
            // The checksum itself can be wrong.
            let computed = crc32c::crc32c(rest).to_le_bytes();
            let differing = (0..4).filter(|at| stored[*at] != computed[*at]).collect::<Vec<_>>();
            if let [at] = differing[..] {
                patches.push((at, stored[at] ^ computed[at]));
            }
        }
        let patches = patches.into_iter();
        let patches = patches.map(|(at, xor)| Patch { offset: offset + at as u64, xor });
        match self.first_confirmed(patches, offset, stop)? {
            true => self.window.head(offset, stop).map(Some),
            false => Ok(None),
        }
    }

    /// Corrects the frames of the block at `offset`.
    fn frames(&mut self, offset: u64, head: &BlockHead, stop: u64) -> Result<()> {
        for kind in [FrameKind::Leaves, FrameKind::Bodies] {
            for index in 0..head.frame_count(kind) {
                let frame = head.frame(kind, index);
                let start = offset + frame.offset;
                let Some(stored) = self.window.readable(start, frame.stored_bytes)? else {
                    continue;
                };
                if crc32c::crc32c(stored) != frame.crc {
                    let patch = |(at, xor)| Patch { offset: start + at as u64, xor };
                    let patches: Vec<Patch> = wrong_bytes(stored, frame.crc).map(patch).collect();
                    self.first_confirmed(patches.into_iter(), offset, stop)?;
                }
            }
        }
        Ok(())
    }

    /// Applies the first patch with which the block at `offset` is the one that was written.
    fn first_confirmed(
        &mut self,
        patches: impl Iterator<Item = Patch>,
        offset: u64,
        stop: u64,
    ) -> Result<bool> {
        for patch in patches {
            if self.confirms(patch, offset, stop)? {
                return self.apply(patch).map(|()| true);
            }
        }
        Ok(false)
    }

    /// Whether a patch makes the block at `offset` match its header, the tree and the tiles.
    fn confirms(&self, patch: Patch, offset: u64, stop: u64) -> Result<bool> {
        let check = || {
            let path = self.window.path();
            let window = Window::new(self.store.existing(path)?, path.to_owned(), STREAM_BYTES)?;
            let mut window = window.patched(patch);
            let head = window.head(offset, stop)?;
            let header = head.header();
            let collection = self.store.collection();
            if head.hash() != header.hash(collection, header.first_seq + header.count) {
                return Ok(false);
            }
            let found = inspect(&mut window, offset, &head, collection);
            let hashes = found.whole_hashes().filter(|_| found.faults.is_empty());
            let Some(hashes) = hashes else { return Ok(false) };
            let mut tree = self.store.tree().frontier(head.first_seq())?;
            self.store.tree().grow_if_right(&mut tree, &head, hashes)
        };
        Ok(unless_corrupt(check())?.unwrap_or(false))
    }

    /// Writes the footer again if it differs from the one that follows from the blocks.
    fn footer(&mut self, offset: u64, index: &SparseIndex, last: &BlockHead) -> Result<()> {
        let size = footer_bytes(index.len());
        if self.window.file_bytes() - offset != size {
            return Ok(());
        }
        let Some(found) = self.window.readable(offset, size as usize)? else { return Ok(()) };
        let trailer = index.trailer(offset, last.id() + 1, last.end_seq(), last.hash());
        let Some(trailer) = trailer else { return Ok(()) };
        let expected = [false, true].map(|purged| index.footer(&Trailer { purged, ..trailer }));
        let distance =
            |footer: &&Vec<u8>| found.iter().zip(*footer).filter(|(a, b)| a != b).count();
        let nearest = expected.iter().min_by_key(distance).expect("there are two");
        if distance(&nearest) > 0 {
            self.write(offset, nearest)?;
        }
        Ok(())
    }

    /// Changes one byte of the file.
    fn apply(&mut self, patch: Patch) -> Result<()> {
        let byte = self.window.readable(patch.offset, 1)?.map(|found| found[0] ^ patch.xor);
        byte.map_or(Ok(()), |byte| self.write(patch.offset, &[byte]))
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<()> {
        let path = self.window.path().to_owned();
        let file = self.store.pool().get(&path, Access::ReadWrite)?;
        file.write_all_at(bytes, offset)
            .and_then(|()| file.sync_data())
            .during("correct", &path)?;
        self.corrected.push(offset);
        self.window = Window::new(file, path, HOP_BYTES)?;
        Ok(())
    }
}

/// The reflected polynomial of CRC-32C.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// The checksum register after each byte, if it was zero before.
const TABLE: [u32; 256] = {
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
fn wrong_bytes(bytes: &[u8], expected: u32) -> impl Iterator<Item = (usize, u8)> + use<> {
    // The highest bytes of the table are all different.
    let mut by_highest = [0; 256];
    TABLE.iter().zip(0u8..=255).for_each(|(entry, byte)| by_highest[(entry >> 24) as usize] = byte);
    let mut register = crc32c::crc32c(bytes) ^ expected;
    (0..bytes.len()).rev().filter_map(move |at| {
        let byte = by_highest[(register >> 24) as usize];
        let before = register ^ TABLE[usize::from(byte)];
        let found = (before == 0 && register != 0).then_some((at, byte));
        register = before << 8 | u32::from(byte);
        found
    })
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    #[test]
    fn any_single_wrong_byte_is_found_from_the_checksum() {
        for length in [1, 2, 9, 300] {
            let bytes: Vec<u8> = (0..length).map(|at| (at * 37 + 5) as u8).collect();
            let crc = crc32c::crc32c(&bytes);
            assert_eq!(wrong_bytes(&bytes, crc).next(), None);
            for at in 0..bytes.len() {
                for xor in [1, 0x80, 0xff] {
                    let mut wrong = bytes.clone();
                    wrong[at] ^= xor;
                    assert!(wrong_bytes(&wrong, crc).any(|found| found == (at, xor)));
                }
            }
        }
    }
}
