//! The segment that is being written. Its file is filled with zeros ahead of the frames, so that
//! the fdatasync of a commit does not have to change file metadata. The zeros are written in
//! growing steps, so that a small database has a small log. Very large groups make the file longer
//! themselves, because the zeros would take longer than the change of metadata. The data after the
//! last synced frame always ends with a whole page.
//!
//! **Page cache.** Linux caches a large write as one unit (a large folio: ext4 since 6.16, XFS
//! since 5.18), and a small write into such a unit marks all of it as dirty. A commit of 300 bytes
//! was then counted as 64 to 257 KiB written, and really wrote that much on file systems that do
//! not track dirty blocks. Two measures avoid this:
//! - Synced zeros, and the old data of a recycled file, are dropped from the cache before a small
//!   group is written. Large groups change whole units anyway. They are written faster if the cache
//!   keeps the pages.
//! - Groups are padded to whole pages. A page that is written from its start is cached on its own,
//!   without being read first.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::WalPosition;
use super::cipher::SegmentCipher;
use super::frame::END_FRAME_BYTES_MAX;
use crate::disk::VfsFile;

/// Files grow in units of this size.
pub(super) const PAGE_BYTES: u64 = 4096;
/// The first step of writing zeros ahead.
pub(super) const ZERO_FILL_BYTES_MIN: u64 = 256 << 10;
/// The largest step of writing zeros ahead: about as much as a disk writes during one slow sync.
const ZERO_FILL_BYTES_MAX: u64 = 4 << 20;

/// No zeros are written ahead of groups of this size. A disk that writes 1 GB per second needs a
/// quarter of a millisecond for as many zeros, and a change of metadata takes about as long.
const NO_FILL_GROUP_BYTES_MIN: u64 = 256 << 10;

/// Smaller groups are written to pages that are cached one by one.
pub(super) const LARGE_GROUP_BYTES: usize = 64 << 10;

/// The live segment and its progress.
#[derive(Debug)]
pub(super) struct LiveSegment {
    pub generation: u64,
    pub path: PathBuf,
    pub file: Arc<dyn VfsFile>,
    /// Encrypts the frames, if the folder is encrypted.
    pub cipher: Option<SegmentCipher>,
    /// End of the written frames.
    pub end: u64,
    /// End of the synced frames.
    pub synced_end: u64,
    /// Length of the file. After `end` it contains zeros, or old data if the file is recycled.
    pub file_bytes: u64,
    /// Maximum length of the file.
    pub capacity: u64,
    /// Whether the page cache may contain large folios of zeros or of old data.
    pub has_large_folios: bool,
    /// Size of the next step of writing zeros ahead. It grows only with the steps, not with the file: after a bulk
    /// load, few small groups need few zeros.
    pub zero_fill_bytes: u64,
}

impl LiveSegment {
    /// Capacity of a segment whose first group has `group_bytes` and begins at `first_frame`:
    /// `segment_bytes`, or more if the group needs it.
    pub fn capacity_for(segment_bytes: u64, first_frame: u64, group_bytes: u64) -> u64 {
        let needed = first_frame + group_bytes + END_FRAME_BYTES_MAX;
        needed.next_multiple_of(PAGE_BYTES).max(segment_bytes)
    }

    pub fn position_at(&self, offset: u64) -> WalPosition {
        WalPosition { generation: self.generation, offset }
    }

    /// Whether a group of `bytes` fits, together with the frame that ends the segment.
    pub fn fits(&self, bytes: u64) -> bool {
        self.end + bytes + END_FRAME_BYTES_MAX <= self.capacity
    }

    /// Writes zeros ahead, so that the file has space for a group of `bytes` and for the final
    /// frame. A very large group needs no zeros, because it is written up to [`LiveSegment::padded_end`].
    pub fn zero_fill_for(&mut self, bytes: u64) -> io::Result<()> {
        let needed = (self.end + bytes + END_FRAME_BYTES_MAX).min(self.capacity);
        if self.file_bytes >= needed {
            return Ok(());
        }
        if bytes >= NO_FILL_GROUP_BYTES_MIN {
            // The last of its pages can be part of a large folio.
            self.has_large_folios = true;
            return Ok(());
        }
        let step = self.zero_fill_bytes;
        self.zero_fill_bytes = (2 * step).min(ZERO_FILL_BYTES_MAX);
        let target = (self.file_bytes + step).max(needed).next_multiple_of(PAGE_BYTES);
        let target = target.min(self.capacity);
        self.has_large_folios = true;
        // A direct write waits for the disk, so few large ones take less time.
        let zeros = vec![0; ZERO_FILL_BYTES_MIN.min(self.capacity) as usize];
        while self.file_bytes < target {
            let next = (self.file_bytes + zeros.len() as u64) / PAGE_BYTES * PAGE_BYTES;
            let next = next.min(target);
            let count = (next - self.file_bytes) as usize;
            self.file.write_all_at(&zeros[..count], self.file_bytes)?;
            self.file_bytes = next;
        }
        Ok(())
    }

    /// The end of the page up to which a write of `bytes` is padded with zeros. The file then has at
    /// least `reserved` bytes after the write.
    pub fn padded_end(&self, bytes: u64, reserved: u64) -> u64 {
        let end = self.end + bytes;
        let reserved = if end + reserved > self.file_bytes { reserved } else { 0 };
        (end + reserved).next_multiple_of(PAGE_BYTES).min(self.capacity)
    }

    /// Drops large folios from the page cache. Does nothing while written data is not synced, because the cache
    /// cannot drop it.
    pub fn drop_large_folios(&mut self) {
        if self.has_large_folios && self.synced_end == self.end {
            self.has_large_folios = false;
            self.file.drop_cache();
        }
    }

    /// Cuts the file after the last good frame, when a write has failed on a full disk. Cutting
    /// needs no space. The file may then have any length until zeros are written ahead again.
    pub fn truncate_to_end(&mut self) -> io::Result<()> {
        self.file.set_len(self.end)?;
        self.file_bytes = self.end;
        Ok(())
    }
}
