//! The segment that is being written. Its file is filled with zeros ahead of the frames, so that
//! the fdatasync of a commit does not have to change file metadata. The zeros are written in
//! growing steps, so that a small database has a small log. Very large groups make the file longer
//! themselves, because the zeros would take longer than the change of metadata. The data after the
//! last synced frame always ends with a whole page. A *group* is the log entries of one write.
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
pub(crate) const ZERO_FILL_BYTES_MAX: u64 = 4 << 20;

/// No zeros are written ahead of groups of this size. A disk that writes 1 GB per second needs a
/// quarter of a millisecond for as many zeros, and a change of metadata takes about as long.
const NO_FILL_GROUP_BYTES_MIN: u64 = 256 << 10;

/// Smaller groups are written to pages that are cached one by one.
pub(super) const LARGE_GROUP_BYTES: usize = 64 << 10;

/// The live segment and its progress.
#[derive(Debug)]
pub(super) struct ActiveWalSegment {
    pub generation: u64,
    pub path: PathBuf,
    pub file: Arc<dyn VfsFile>,
    /// Encrypts the frames, if the folder is encrypted.
    pub cipher: Option<SegmentCipher>,
    /// End of the written frames.
    pub end_offset: u64,
    /// End of the synced frames.
    pub synced_end_offset: u64,
    /// Length of the file. After `end` it contains zeros, or old data if the file is recycled.
    pub file_bytes: u64,
    /// Maximum length of the file.
    pub capacity_bytes: u64,
    /// Whether the page cache may contain large folios of zeros or of old data.
    pub has_large_folios: bool,
    /// Size of the next step of writing zeros ahead. It grows only with the steps, not with the file: after a bulk
    /// load, few small groups need few zeros.
    pub zero_fill_bytes: u64,
}

impl ActiveWalSegment {
    /// Capacity of a segment whose first group has `group_bytes` and begins at `first_frame_offset`:
    /// `segment_bytes`, or more if the group needs it.
    pub fn capacity_for(segment_bytes: u64, first_frame_offset: u64, group_bytes: u64) -> u64 {
        let needed_bytes = first_frame_offset + group_bytes + END_FRAME_BYTES_MAX;
        needed_bytes.next_multiple_of(PAGE_BYTES).max(segment_bytes)
    }

    pub fn position_at(&self, offset: u64) -> WalPosition {
        WalPosition { generation: self.generation, offset }
    }

    /// Whether a group of `group_bytes` fits, together with the frame that ends the segment.
    pub fn fits(&self, group_bytes: u64) -> bool {
        self.end_offset + group_bytes + END_FRAME_BYTES_MAX <= self.capacity_bytes
    }

    /// Writes zeros ahead, so that the file has space for a group of `group_bytes` and for the final
    /// frame. A very large group needs no zeros, because it is written up to [`ActiveWalSegment::padded_end`].
    pub fn zero_fill_for(&mut self, group_bytes: u64) -> io::Result<()> {
        let needed_bytes =
            (self.end_offset + group_bytes + END_FRAME_BYTES_MAX).min(self.capacity_bytes);
        if self.file_bytes >= needed_bytes {
            return Ok(());
        }
        if group_bytes >= NO_FILL_GROUP_BYTES_MIN {
            // The last of its pages can be part of a large folio.
            self.has_large_folios = true;
            return Ok(());
        }
        let step_bytes = self.zero_fill_bytes;
        self.zero_fill_bytes = (2 * step_bytes).min(ZERO_FILL_BYTES_MAX);
        let target_file_bytes =
            (self.file_bytes + step_bytes).max(needed_bytes).next_multiple_of(PAGE_BYTES);
        let target_file_bytes = target_file_bytes.min(self.capacity_bytes);
        self.has_large_folios = true;
        // A direct write waits for the disk, so few large ones take less time.
        let zeros = vec![0; ZERO_FILL_BYTES_MIN.min(self.capacity_bytes) as usize];
        while self.file_bytes < target_file_bytes {
            let next = (self.file_bytes + zeros.len() as u64) / PAGE_BYTES * PAGE_BYTES;
            let next = next.min(target_file_bytes);
            let count = (next - self.file_bytes) as usize;
            self.file.write_all_at(&zeros[..count], self.file_bytes)?;
            self.file_bytes = next;
        }
        Ok(())
    }

    /// The end of the page up to which a write of `bytes` is padded with zeros. The file then has at
    /// least `reserved_bytes` bytes after the write.
    pub fn padded_end(&self, bytes: u64, reserved_bytes: u64) -> u64 {
        let end = self.end_offset + bytes;
        let reserved_bytes =
            if end + reserved_bytes > self.file_bytes { reserved_bytes } else { 0 };
        (end + reserved_bytes).next_multiple_of(PAGE_BYTES).min(self.capacity_bytes)
    }

    /// Drops large folios from the page cache. Does nothing while written data is not synced, because the cache
    /// cannot drop it.
    pub fn drop_large_folios(&mut self) {
        if self.has_large_folios && self.synced_end_offset == self.end_offset {
            self.has_large_folios = false;
            self.file.drop_cache();
        }
    }

    /// Cuts the file after the last good frame, when a write has failed on a full disk. Cutting
    /// needs no space. The file may then have any length until zeros are written ahead again.
    pub fn truncate_to_end(&mut self) -> io::Result<()> {
        self.file.set_len(self.end_offset)?;
        self.file_bytes = self.end_offset;
        Ok(())
    }
}
