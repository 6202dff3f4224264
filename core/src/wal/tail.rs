//! Reads a log that another process writes. Writers never change the valid frames of a segment, so a reader can continue
//! where it has stopped. It follows one segment only. If the log has moved on, the caller begins again at the restart point.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::WalPosition;
use super::folder::{list_segments, segment_name};
use super::frame::{FRAME_HEADER_BYTES, WalFrame, WalFrameHeader};
use super::replay::{ReplayOutcome, SegmentEnding, replay_segment, replay_with_tail_check};
use super::segment_reader::WalSegmentReader;
use crate::disk::if_exists::if_exists;
use crate::disk::{FileAccess, Vfs, VfsFile};
use crate::error::{IoResultExt, Result};

/// How many bytes before its end a reader compares. They reach beyond an End frame, into the random salts of records.
const FINGERPRINT_BYTES: u64 = 256;

/// What has happened to the log since a reader has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalChange {
    /// It has no further frame.
    None,
    /// [`WalTail::read_new_frames`] may find further frames.
    Grown,
    /// It continues in another segment, or does not have the reader's last frame any more.
    MovedOn,
}

/// The position up to which a reader has read the log.
#[derive(Debug)]
pub struct WalTail {
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    database_id: [u8; 16],
    end: WalPosition,
    has_end_frame: bool,
    /// The bytes before `end`. They change if the writer cuts a failed write, or if somebody replaces the folder.
    fingerprint: Vec<u8>,
}

impl WalTail {
    /// Continues where a replay has ended.
    pub fn after(
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        database_id: [u8; 16],
        outcome: &ReplayOutcome,
    ) -> Result<Self> {
        let mut tail = WalTail {
            vfs: vfs.clone(),
            dir: dir.to_owned(),
            database_id,
            end: outcome.end,
            has_end_frame: outcome.has_end_frame,
            fingerprint: Vec::new(),
        };
        tail.take_fingerprint()?;
        Ok(tail)
    }

    /// Like [`super::replay`], for a log that is being written. An invalid frame in the newest segment is a write in progress.
    pub fn replay(
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        database_id: [u8; 16],
        known_end: Option<WalPosition>,
        on_frame: &mut dyn FnMut(WalFrame) -> Result<()>,
    ) -> Result<Self> {
        let outcome = replay_with_tail_check(vfs, dir, database_id, known_end, 0, on_frame, false)?;
        WalTail::after(vfs, dir, database_id, &outcome)
    }

    /// Looks for a change. This reads a few hundred bytes.
    pub fn change(&self) -> Result<WalChange> {
        let moved_on_if =
            |has_moved_on| if has_moved_on { WalChange::MovedOn } else { WalChange::None };
        if self.end.generation == 0 {
            return Ok(moved_on_if(!list_segments(&*self.vfs, &self.dir)?.is_empty()));
        }
        // Old segments are deleted in order. So if this one is still there afterwards, no later one was missed.
        if self.has_end_frame && self.open_segment(self.end.generation + 1)?.is_some() {
            return Ok(WalChange::MovedOn);
        }
        let bytes = self.read_around_end()?;
        let next_header = match bytes.strip_prefix(&self.fingerprint[..]) {
            Some(rest) if !self.fingerprint.is_empty() => rest.first_chunk::<FRAME_HEADER_BYTES>(),
            _ => return Ok(WalChange::MovedOn),
        };
        let has_next_frame = !self.has_end_frame
            && next_header.is_some_and(|it| WalFrameHeader::generation(it) == self.end.generation);
        Ok(if has_next_frame { WalChange::Grown } else { WalChange::None })
    }

    /// Passes the further frames of the segment to `on_frame`. Returns whether the segment ends with them.
    pub fn read_new_frames(
        &mut self,
        on_frame: &mut dyn FnMut(WalFrame) -> Result<()>,
    ) -> Result<bool> {
        if self.has_end_frame {
            return Ok(true);
        }
        let WalPosition { generation, offset } = self.end;
        let mut reader =
            WalSegmentReader::open(&*self.vfs, &self.dir, self.database_id, generation)?;
        let stop = replay_segment(&mut reader, offset, on_frame, &mut ReplayOutcome::default())?;
        self.end.offset = stop.offset;
        self.has_end_frame = matches!(stop.ending, SegmentEnding::Complete(_));
        self.take_fingerprint()?;
        Ok(self.has_end_frame)
    }

    /// The fingerprint is empty if the segment is gone or too short.
    fn take_fingerprint(&mut self) -> Result<()> {
        let length = self.end.offset.min(FINGERPRINT_BYTES) as usize;
        self.fingerprint = self.read_around_end()?.get(..length).unwrap_or_default().to_vec();
        Ok(())
    }

    /// Reads the place of the fingerprint and of the next frame header, as far as they exist.
    fn read_around_end(&self) -> Result<Vec<u8>> {
        let Some((file, path)) = self.open_segment(self.end.generation)? else {
            return Ok(Vec::new());
        };
        let start = self.end.offset.saturating_sub(FINGERPRINT_BYTES);
        let mut bytes = vec![0; (self.end.offset - start) as usize + FRAME_HEADER_BYTES];
        let mut length = 0;
        while length < bytes.len() {
            let read_result = file.read_at(&mut bytes[length..], start + length as u64);
            match read_result.during("read", &path)? {
                0 => break,
                count => length += count,
            }
        }
        bytes.truncate(length);
        Ok(bytes)
    }

    /// Opens a segment by its name each time, because recovery replaces the newest one by a copy.
    fn open_segment(&self, generation: u64) -> Result<Option<(Arc<dyn VfsFile>, PathBuf)>> {
        let path = self.dir.join(segment_name(generation));
        let file = if_exists(self.vfs.open(&path, FileAccess::Read)).during("open", &path)?;
        Ok(file.map(|file| (file, path)))
    }
}
