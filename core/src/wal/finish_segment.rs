//! Finishes the newest segment of an earlier run before a newer segment is created: cuts its torn
//! tail, writes an End frame, and makes everything durable.
//!
//! The segment is copied, and the copy replaces it atomically. Syncing the old file would not be
//! enough: `replay` may have read data that is only in the page cache, and after a failed sync the
//! kernel may treat that data as clean and never write it. Rewriting the file in place could tear
//! frames that were acknowledged.

use super::ReplayOutcome;
use super::folder::WalFolder;
use super::frame::{self, WalFrameKind};
use super::segment_reader::WalSegmentReader;
use crate::disk::VfsFile;
use crate::error::{Error, IoResultExt, Result};

const COPY_CHUNK_BYTES: u64 = 1 << 20;

/// Makes the segment that `recovered` ends in complete and durable. Does nothing if it already is.
pub(super) fn finish_segment(folder: &WalFolder, recovered: &ReplayOutcome) -> Result<()> {
    let generation = recovered.end.generation;
    let end_offset = recovered.end.offset;
    let mut reader = folder.read_segment(generation)?;
    if reader.file_bytes < end_offset {
        let detail = "the segment is shorter than when it was replayed";
        return Err(Error::corrupt(&reader.path, end_offset, detail));
    }
    if recovered.has_end_frame && reader.file_bytes == end_offset {
        // A segment is truncated to its last frame only after all of it was synced.
        return Ok(());
    }
    let end_frame = match recovered.has_end_frame {
        true => Vec::new(),
        false => frame::encode_end_frame(WalFrameKind::End, recovered.end, recovered.synced_offset),
    };
    // `move` closes the old file before it is replaced: Windows refuses to replace open files on some volumes.
    folder.replace_segment(generation, move |file| {
        copy_segment(&mut reader, file, end_offset, &end_frame)
    })
}

/// Copies everything before `end_offset` and appends `end_frame`.
fn copy_segment(
    reader: &mut WalSegmentReader,
    file: &dyn VfsFile,
    end_offset: u64,
    end_frame: &[u8],
) -> Result<()> {
    let mut offset = 0;
    while offset < end_offset {
        let chunk_bytes = COPY_CHUNK_BYTES.min(end_offset - offset);
        let bytes = reader.read_at(offset, chunk_bytes as usize)?;
        file.write_all_at(bytes, offset).during("write", &reader.path)?;
        offset += chunk_bytes;
    }
    file.write_all_at(end_frame, end_offset).during("write", &reader.path)
}
