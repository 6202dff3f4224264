//! Searches files for a text, byte by byte. Compressed frames are unpacked first; `docs/internals/format` describes their layout.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use blockdb::internals::disk::compression::Compression;
use blockdb::internals::disk::encryption::EncryptedVfs;
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::simulated::SimRandom;

use super::master_key;

const BLOCK_HEAD_BYTES: usize = 160;
const FRAME_TABLE_ENTRY_BYTES: usize = 17;
const TABLE_FOOTER_BYTES: usize = 88;
const TABLE_FRAME_TRAILER_BYTES: usize = 9;

/// Returns the files that contain `text`.
pub fn files_containing_text(disk: &SimDisk, text: &str) -> Vec<PathBuf> {
    let has_text = |bytes: &[u8]| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    let contains = |path: &PathBuf| {
        let bytes = disk.read_file(path);
        has_text(&bytes) || decompressed_frames(&bytes).iter().any(|frame| has_text(frame))
    };
    disk.files().into_iter().filter(contains).collect()
}

/// Returns the bytes of a file, followed by its uncompressed frames.
pub fn raw_and_decompressed_bytes(disk: &SimDisk, path: &Path) -> Vec<u8> {
    let bytes = disk.read_file(path);
    let frames = decompressed_frames(&bytes).concat();
    [bytes, frames].concat()
}

/// Returns a copy of `folder` as the engine reads it with a master key. Only the log stays encrypted.
///
/// # Panics
/// If a file cannot be read.
pub fn decrypted_copy(disk: &SimDisk, folder: &str, master_key_number: u8) -> SimDisk {
    let files = Arc::new(disk.clone());
    let random = Arc::new(SimRandom::new(0));
    let vfs = EncryptedVfs::new(files, random, master_key(master_key_number));
    SimDisk::load_from(&vfs, Path::new(folder)).expect("each file can be decrypted")
}

/// Returns the uncompressed frames of the blocks or the table in a file.
fn decompressed_frames(bytes: &[u8]) -> Vec<Vec<u8>> {
    let magic_offsets =
        memchr::memchr_iter(b'B', bytes).filter(|position| bytes[*position..].starts_with(b"BLCK"));
    let blocks = magic_offsets
        .filter_map(|position| frames_of_block(bytes.get(position.checked_sub(4)?..)?));
    blocks.flatten().chain(frames_of_table(bytes).unwrap_or_default()).collect()
}

fn frames_of_block(block: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut start = read_u32(block, 8)?;
    let mut frames = Vec::new();
    for frame_index in 0..read_u32(block, 16)? + read_u32(block, 20)? {
        let entry_offset = BLOCK_HEAD_BYTES + FRAME_TABLE_ENTRY_BYTES * frame_index;
        let end = read_u32(block, entry_offset + 4)?;
        let raw_bytes = read_u32(block, entry_offset + 8)?;
        let codec = *block.get(entry_offset + 16)?;
        frames.push(decompress(block.get(start..end)?, codec, raw_bytes)?);
        start = end;
    }
    Some(frames)
}

fn frames_of_table(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let footer = bytes.get(bytes.len().checked_sub(TABLE_FOOTER_BYTES)?..)?;
    if !footer.starts_with(b"BDBTABLE") {
        return None;
    }
    let index = frame_of_table(bytes, read_u32(footer, 8)?, read_u32(footer, 16)?)?;
    let count = read_u32(&index, index.len().checked_sub(4)?)?;
    let offsets_start = index.len().checked_sub(12 + 4 * count)?;
    let mut frames = Vec::with_capacity(count + 1);
    for block in 0..count {
        let mut position = read_u32(&index, offsets_start + 4 * block)?;
        let suffix_bytes = read_varint(&index, &mut position)?;
        position += suffix_bytes;
        let _rank = read_varint(&index, &mut position)?;
        let offset = read_varint(&index, &mut position)?;
        let length = read_varint(&index, &mut position)?;
        frames.push(frame_of_table(bytes, offset, length)?);
    }
    frames.push(index);
    Some(frames)
}

fn frame_of_table(bytes: &[u8], offset: usize, length: usize) -> Option<Vec<u8>> {
    let frame = bytes.get(offset..offset.checked_add(length)?)?;
    let (stored, trailer) =
        frame.split_at_checked(length.checked_sub(TABLE_FRAME_TRAILER_BYTES)?)?;
    decompress(stored, trailer[0], read_u32(trailer, 1)?)
}

fn decompress(stored: &[u8], codec: u8, raw_bytes: usize) -> Option<Vec<u8>> {
    Compression::from_number(codec)?.decompress(stored, raw_bytes, Path::new("frame"), 0).ok()
}

/// Returns the number in the four bytes at `position`.
fn read_u32(bytes: &[u8], position: usize) -> Option<usize> {
    let bytes_le = bytes.get(position..position.checked_add(4)?)?;
    Some(u32::from_le_bytes(bytes_le.try_into().ok()?) as usize)
}

/// Reads a number in LEB128 at `position`, and moves `position` to its end.
fn read_varint(bytes: &[u8], position: &mut usize) -> Option<usize> {
    let mut value = 0;
    for shift in (0..usize::BITS).step_by(7) {
        let byte = *bytes.get(*position)?;
        *position += 1;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
