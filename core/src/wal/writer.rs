//! The only writer of the log. It collects frames into a group, writes the group in one piece,
//! syncs it, and rotates to the next segment when the current one is full.
//!
//! Callers must not acknowledge anything beyond `synced_end`. After a failed write or sync, every
//! call fails until the log is replayed and opened again.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use super::cipher::{CIPHER_OVERHEAD_BYTES, SegmentCipher};
use super::finish_segment::finish_segment;
use super::folder::{WalFolder, list_segments};
use super::frame::{self, END_FRAME_BYTES_MAX, FrameMeta, WalFrameKind};
use super::live_segment::{ActiveWalSegment, LARGE_GROUP_BYTES};
use super::sync::SyncHandle;
use super::{ReplayOutcome, WalOptions, WalPosition};
use crate::disk::{Vfs, is_disk_full};
use crate::error::{Code, Error, Result};

/// Capacity kept in the group buffer after a write. Larger buffers are freed.
const GROUP_BUFFER_BYTES_MAX: usize = 4 << 20;

/// A segment is short if its length is at most its capacity divided by this: 256 KiB with default settings.
const SHORT_SEGMENT_DIVISOR: u64 = 64;

/// A segment that precedes the live one.
#[derive(Clone, Copy, Debug)]
struct CompleteSegment {
    generation: u64,
    /// The length of its file.
    size_bytes: u64,
}

/// Appends to the log of one database.
///
/// ```text
/// append, append, … ── write ── sync ── acknowledge up to synced_end
/// ```
#[derive(Debug)]
pub struct WalWriter {
    folder: WalFolder,
    live_segment: ActiveWalSegment,
    /// Complete segments, oldest first.
    complete_segments: VecDeque<CompleteSegment>,
    /// Frames that are appended but not yet written.
    group: Vec<u8>,
    /// Whether the folder had a newer key than the live segment when the group began. The group then goes to a new
    /// segment.
    has_outdated_key: bool,
}

impl WalWriter {
    /// Opens the log in folder `dir` for writing, in a new generation. Creates the folder if it is
    /// missing.
    ///
    /// `recovered` is the result of the preceding `replay`. Its torn tail is cut here, and
    /// everything it read is made durable. Pass `None` for a new database; this fails if a log
    /// exists.
    pub fn open(
        vfs: Arc<dyn Vfs>,
        dir: &Path,
        options: WalOptions,
        recovered: Option<&ReplayOutcome>,
    ) -> Result<WalWriter> {
        let mut folder = WalFolder::open(vfs, dir, &options)?;
        let mut generations = list_segments(&*folder.vfs, dir)?;
        let newest_generation = generations.last().copied().unwrap_or(0);
        if newest_generation != recovered.map_or(0, |recovered| recovered.end.generation) {
            return Err(Error::invalid(
                "the log has changed since it was replayed; replay it again",
            ));
        }
        let is_newest_empty =
            recovered.is_some_and(|recovered| recovered.is_newest_segment_empty());
        let generation = if is_newest_empty {
            // The segment has no frames, so it is created again under the same name.
            generations.pop();
            newest_generation
        } else {
            if let Some(recovered) = recovered.filter(|_| newest_generation > 0) {
                finish_segment(&folder, recovered)?;
            }
            newest_generation + 1
        };
        let segment_results = generations.iter().map(|&generation| {
            Ok(CompleteSegment { generation, size_bytes: folder.segment_size(generation)? })
        });
        let complete_segments = segment_results.collect::<Result<_>>()?;
        let mut live = folder.prepare_segment(generation, 0)?;
        folder.install_segment(&mut live)?;
        Ok(WalWriter {
            folder,
            live_segment: live,
            complete_segments,
            group: Vec::new(),
            has_outdated_key: false,
        })
    }

    /// Adds a frame to the group without I/O, and returns the position after it.
    ///
    /// If a later frame makes the group too large for the segment, the whole group moves to the
    /// next segment. The returned position is then in the older generation and only a lower bound.
    /// Comparing it with [`WalWriter::synced_end`] and retiring by its generation remain correct.
    pub fn append(&mut self, meta: &FrameMeta<'_>, payload: &[u8]) -> Result<WalPosition> {
        self.check_append(meta)?;
        if self.group.is_empty() {
            self.has_outdated_key = self.folder.has_newer_key(&self.live_segment)?;
        }
        frame::push_frame(&mut self.group, meta, payload, self.folder.is_encrypted)?;
        Ok(self.appended_end())
    }

    fn check_append(&self, meta: &FrameMeta<'_>) -> Result<()> {
        self.folder.sync_state.check_not_poisoned()?;
        match meta.kind.ends_segment() {
            true => Err(Error::invalid("End and Close frames are written by the log itself")),
            false => Ok(()),
        }
    }

    /// The position after the group.
    fn appended_end(&self) -> WalPosition {
        let bytes = self.group.len() as u64;
        match self.live_segment.fits(bytes) && !self.has_outdated_key {
            true => self.live_segment.position_at(self.live_segment.end_offset + bytes),
            false => {
                let offset = self.folder.first_frame_offset() + bytes;
                WalPosition { generation: self.live_segment.generation + 1, offset }
            }
        }
    }

    /// Size on disk of a new frame with a request id and a payload of these lengths.
    pub fn frame_bytes(&self, request_id_bytes: usize, payload_bytes: usize) -> usize {
        let overhead_bytes = if self.folder.is_encrypted { CIPHER_OVERHEAD_BYTES } else { 0 };
        frame::frame_bytes(request_id_bytes, payload_bytes + overhead_bytes)
    }

    /// Writes the group in one piece, to the next segment if it does not fit. The caller must not
    /// acknowledge it before a sync.
    ///
    /// The group is empty afterwards, also after an error. After `storage_full`, nothing of the
    /// group is in the log, and the log remains usable. Any other error poisons the log, except
    /// when no new segment could be created; [`WalWriter::is_poisoned`] distinguishes them.
    pub fn write(&mut self) -> Result<()> {
        let mut group = std::mem::take(&mut self.group);
        let outcome = self.write_group(&mut group);
        group.clear();
        group.shrink_to(GROUP_BUFFER_BYTES_MAX);
        self.group = group;
        outcome
    }

    fn write_group(&mut self, group: &mut Vec<u8>) -> Result<()> {
        self.folder.sync_state.check_not_poisoned()?;
        if group.is_empty() {
            return Ok(());
        }
        if !self.live_segment.fits(group.len() as u64) || self.has_outdated_key {
            self.rotate(group.len() as u64)?;
        }
        assert!(self.live_segment.fits(group.len() as u64), "a group never spans two segments");
        assert!(
            self.live_segment.synced_end_offset <= self.live_segment.end_offset,
            "a watermark covers only written frames"
        );
        if group.len() < LARGE_GROUP_BYTES {
            // A folio is a unit of Linux's page cache. Large writes leave large ones, which slow down small writes.
            self.live_segment.drop_large_folios();
        }
        let cipher = self.live_segment.cipher.as_ref().zip(self.folder.vfs.encryption());
        let cipher = cipher.map(|(cipher, encryption)| {
            (cipher, SegmentCipher::nonces(encryption.random(), frame::count_frames(group)))
        });
        frame::finalize_group(
            group,
            self.live_segment.position_at(self.live_segment.end_offset),
            self.live_segment.synced_end_offset,
            cipher,
        );
        let fill_result = self.live_segment.zero_fill_for(group.len() as u64);
        // With space for the final frame, the segment can be completed on a full disk.
        self.write_padded(group, END_FRAME_BYTES_MAX, fill_result)
    }

    /// Switches to a new segment that has space for a group of `group_bytes`.
    fn rotate(&mut self, group_bytes: u64) -> Result<()> {
        let mut next =
            self.folder.prepare_segment(self.live_segment.generation + 1, group_bytes)?;
        if let Err(error) = self.end_segment(WalFrameKind::End) {
            self.folder.discard_prepared(&next.path);
            return Err(error);
        }
        assert_eq!(
            self.live_segment.synced_end_offset, self.live_segment.end_offset,
            "a segment is durable before the next begins"
        );
        self.folder.install_segment(&mut next)?;
        let previous = std::mem::replace(&mut self.live_segment, next);
        self.complete_segments.push_back(CompleteSegment {
            generation: previous.generation,
            size_bytes: previous.end_offset,
        });
        self.has_outdated_key = false;
        Ok(())
    }

    /// Begins a new segment unless the current one is short. [`WalWriter::retire`] can then remove all
    /// frames written so far. Changes nothing if the disk has no space for a new segment.
    pub fn rotate_unless_short(&mut self) -> Result<()> {
        self.write()?;
        if self.live_segment.end_offset <= self.live_segment.capacity_bytes / SHORT_SEGMENT_DIVISOR
        {
            return Ok(());
        }
        match self.rotate(0) {
            Err(error) if error.code() == Code::StorageFull => Ok(()),
            result => result,
        }
    }

    /// Begins a new segment in a new file, and deletes the spare files. Returns its generation. The segment is
    /// encrypted if its folder has been encrypted since the log was opened. Earlier segments are deleted when they
    /// are retired, and never reused. After that, no file of the log contains anything that was written before this
    /// call.
    ///
    /// After `storage_full`, the log remains usable, and the call can be repeated.
    pub fn rotate_without_reuse(&mut self) -> Result<u64> {
        self.write()?;
        self.folder.forbid_reuse_before(self.live_segment.generation + 1)?;
        self.folder.detect_encryption()?;
        let result = self.rotate(0);
        // On a full disk, the earlier segment stays in use. The next frames must be encrypted only if it has a key.
        self.folder.is_encrypted = self.live_segment.cipher.is_some();
        result.map(|()| self.live_segment.generation)
    }

    /// Appends the frame that ends the live segment, syncs it, and cuts the file after it.
    fn end_segment(&mut self, kind: WalFrameKind) -> Result<()> {
        let mut end_frame = frame::encode_end_frame(
            kind,
            self.live_segment.position_at(self.live_segment.end_offset),
            self.live_segment.synced_end_offset,
        );
        // The file is cut after this frame, so it needs no zeros ahead.
        self.write_padded(&mut end_frame, 0, Ok(()))?;
        self.sync()?;
        match self.live_segment.file.set_len(self.live_segment.end_offset) {
            // The segment is complete and synced. A power loss could leave its zeros too.
            Err(cause) if is_disk_full(&cause) => Ok(()),
            result => result.map_err(|cause| {
                self.folder.sync_state.poison("cut", &self.live_segment.path, cause)
            }),
        }
    }

    /// Writes complete frames at the end of the live segment, padded with zeros to the end of the
    /// page. With the padding, a partial write never produces a file length that looks final, and
    /// the kernel does not have to read the page first (see `live_segment.rs`). The file has at least
    /// `reserved_bytes` bytes after the frames. `fill_result` is the result of writing zeros ahead.
    fn write_padded(
        &mut self,
        frames: &mut Vec<u8>,
        reserved_bytes: u64,
        fill_result: io::Result<()>,
    ) -> Result<()> {
        let bytes = frames.len() as u64;
        let live = &mut self.live_segment;
        let padded_end = live.padded_end(bytes, reserved_bytes);
        frames.resize((padded_end - live.end_offset) as usize, 0);
        match fill_result.and_then(|()| live.file.write_all_at(frames, live.end_offset)) {
            Ok(()) => {
                live.end_offset += bytes;
                live.file_bytes = live.file_bytes.max(padded_end);
                Ok(())
            }
            Err(cause) if is_disk_full(&cause) => {
                let disk_full = Error::storage("write", &live.path, cause);
                self.undo_partial_write()?;
                Err(disk_full)
            }
            Err(cause) => Err(self.folder.sync_state.poison("write", &live.path, cause)),
        }
    }

    /// Durably removes the remains of a write that failed on a full disk, so that the rejected
    /// group cannot reappear after a crash. The remaining frames are synced first, as before every
    /// cut.
    fn undo_partial_write(&mut self) -> Result<()> {
        self.sync()?;
        let live = &mut self.live_segment;
        let sync_state = &self.folder.sync_state;
        live.truncate_to_end().map_err(|cause| sync_state.poison("cut", &live.path, cause))?;
        sync_state.sync(&*live.file, &live.path)
    }

    /// Makes all written frames durable. Does nothing if they already are.
    pub fn sync(&mut self) -> Result<()> {
        self.folder.sync_state.check_not_poisoned()?;
        if self.live_segment.synced_end_offset < self.live_segment.end_offset {
            self.folder.sync_state.sync(&*self.live_segment.file, &self.live_segment.path)?;
            self.live_segment.synced_end_offset = self.live_segment.end_offset;
        }
        Ok(())
    }

    /// Returns a handle that syncs the frames written so far from another thread.
    pub fn sync_handle(&self) -> SyncHandle {
        SyncHandle {
            sync_state: self.folder.sync_state.clone(),
            file: self.live_segment.file.clone(),
            path: self.live_segment.path.clone(),
            end: self.written_end(),
        }
    }

    /// Records the position up to which a [`SyncHandle`] has synced.
    pub fn mark_synced(&mut self, position: WalPosition) {
        if position.generation == self.live_segment.generation && !self.is_poisoned() {
            self.live_segment.synced_end_offset = self
                .live_segment
                .synced_end_offset
                .max(position.offset.min(self.live_segment.end_offset));
        }
    }

    /// The end of the written frames.
    pub fn written_end(&self) -> WalPosition {
        self.live_segment.position_at(self.live_segment.end_offset)
    }

    /// The end of the durable frames.
    pub fn synced_end(&self) -> WalPosition {
        self.live_segment.position_at(self.live_segment.synced_end_offset)
    }

    /// Removes segments with generations below `before_generation` from the log, except the current
    /// one. Up to two files are kept for reuse, the others are deleted. The restart point that
    /// replaces these segments must already be durable.
    ///
    /// Segments are removed one at a time, oldest first, with a sync after each. Without the syncs,
    /// a crash could keep any subset of the directory changes and leave a gap in the log.
    pub fn retire(&mut self, before_generation: u64) -> Result<()> {
        self.folder.sync_state.check_not_poisoned()?;
        while let Some(oldest) = self.complete_segments.front().copied() {
            if oldest.generation >= before_generation {
                break;
            }
            assert!(
                oldest.generation < self.live_segment.generation,
                "the live segment is never retired"
            );
            let spare = self.folder.retire_segment(oldest.generation, oldest.size_bytes)?;
            self.complete_segments.pop_front();
            self.folder.sync_dir()?;
            self.folder.add_spare(spare);
        }
        Ok(())
    }

    /// Generation and size of every segment, oldest first. The size covers header and frames, not
    /// the preallocated rest.
    pub fn segments(&self) -> Vec<(u64, u64)> {
        let current = (self.live_segment.generation, self.live_segment.end_offset);
        self.complete_segments
            .iter()
            .map(|it| (it.generation, it.size_bytes))
            .chain([current])
            .collect()
    }

    /// Total size of all segments, as in [`WalWriter::segments`].
    pub fn total_bytes(&self) -> u64 {
        self.live_segment.end_offset
            + self.complete_segments.iter().map(|it| it.size_bytes).sum::<u64>()
    }

    /// The space that the current segment has on disk after its frames.
    pub fn preallocated_bytes(&self) -> u64 {
        self.live_segment.file_bytes.saturating_sub(self.live_segment.end_offset)
    }

    /// The generation of the current segment.
    pub fn current_generation(&self) -> u64 {
        self.live_segment.generation
    }

    /// Whether an earlier failure makes every call fail.
    pub fn is_poisoned(&self) -> bool {
        self.folder.sync_state.is_poisoned()
    }

    /// Writes the remaining group and a Close frame, syncs, cuts the unused rest of the file, and
    /// deletes the spare files. Returns the end of the log.
    pub fn close(mut self) -> Result<WalPosition> {
        let end = self.write_close_frame()?;
        self.folder.sync_state.sync(&*self.live_segment.file, &self.live_segment.path)?;
        self.folder.remove_spares()?;
        self.folder.sync_dir()?;
        Ok(end)
    }

    /// Writes the remaining group and a Close frame, syncs, and cuts the unused rest of the file.
    /// Returns the end of the log. A power loss can undo the cut, but nothing else. The caller then
    /// stores its last restart point, and calls [`WalWriter::delete_obsolete`].
    pub fn write_close_frame(&mut self) -> Result<WalPosition> {
        self.write()?;
        // Sync first, so that the watermark of the Close frame (the durable offset that each frame records) covers
        // every frame before it.
        self.sync()?;
        self.end_segment(WalFrameKind::Close)?;
        Ok(self.written_end())
    }

    /// Deletes the files that an ended log does not need: spare files, and segments with generations
    /// below `before_generation`. A power loss can bring the last deleted segment back, which is
    /// harmless, because no segment is missing between it and the others.
    pub fn delete_obsolete(mut self, before_generation: u64) -> Result<()> {
        let obsolete_generations =
            self.complete_segments.iter().take_while(|it| it.generation < before_generation);
        let obsolete_generations: Vec<u64> = obsolete_generations.map(|it| it.generation).collect();
        for (index, generation) in obsolete_generations.into_iter().enumerate() {
            if index > 0 {
                self.folder.sync_dir()?;
            }
            self.folder.remove_segment(generation)?;
            self.complete_segments.pop_front();
        }
        if self.folder.remove_spares()? == 0 { Ok(()) } else { self.folder.sync_dir() }
    }
}
