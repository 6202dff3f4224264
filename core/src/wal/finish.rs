//! Finishes the newest segment of an earlier run before a newer segment is created: cuts its torn
//! tail, writes an End frame, and makes everything durable.
//!
//! The segment is copied, and the copy replaces it atomically. Syncing the old file would not be
//! enough: `replay` may have read data that is only in the page cache, and after a failed sync the
//! kernel may treat that data as clean and never write it. Rewriting the file in place could tear
//! frames that were acknowledged.

use super::Recovered;
use super::folder::Folder;
use super::frame::{self, FrameKind};
use super::window::Window;
use crate::disk::VfsFile;
use crate::error::{Error, Result, Storage};

const COPY_BYTES: u64 = 1 << 20;

/// Makes the segment that `recovered` ends in complete and durable. Does nothing if it already is.
pub(super) fn finish_segment(folder: &Folder, recovered: &Recovered) -> Result<()> {
    let generation = recovered.end.generation;
    let end = recovered.end.offset;
    let mut window = folder.read_segment(generation)?;
    if window.size < end {
        let what = "the segment is shorter than when it was replayed";
        return Err(Error::corrupt(&window.path, end, what));
    }
    if recovered.complete && window.size == end {
        // A segment is truncated to its last frame only after all of it was synced.
        return Ok(());
    }
    let ender = match recovered.complete {
        true => Vec::new(),
        false => frame::ender(FrameKind::End, recovered.end, recovered.watermark),
    };
    // `move` closes the old file before it is replaced: Windows refuses to replace open files on some volumes.
    folder.replace_segment(generation, move |file| copy(&mut window, file, end, &ender))
}

/// Copies everything before `end` and appends `end_frame`.
fn copy(window: &mut Window, file: &dyn VfsFile, end: u64, ender: &[u8]) -> Result<()> {
    let mut at = 0;
    while at < end {
        let count = COPY_BYTES.min(end - at);
        let bytes = window.get(at, count as usize)?;
        file.write_all_at(bytes, at).during("write", &window.path)?;
        at += count;
    }
    file.write_all_at(ender, end).during("write", &window.path)
}
