//! The writer of a Raft log. Frames are collected in the log's buffer, and one write takes all of them. Their
//! positions are known only after the write, and are then added to the state of the group.

use std::sync::Arc;

use super::encoding::{HardState, encode_payload};
use super::shared_state::RaftLogGroup;
use crate::error::{Code, Error, Result};
use crate::limits::RAFT_WRITE_BYTES_MAX;
use crate::raft::types::{LogId, RaftLogEntry};
use crate::wal::{FrameHandle, FrameMeta, WalFrameKind, WalPosition, WalWriter};

/// The writer, and the frames that are not written yet.
/// The mutex `RaftLogInner::writer` guards it.
#[derive(Debug)]
pub(in crate::raft) struct RaftLogWriter {
    /// `None` if the log is closed.
    wal: Option<WalWriter>,
    /// The frames in the buffer of `wal`, in their order.
    pending: Vec<PendingFrame>,
    /// The total size of the frames in `pending`.
    pending_bytes: usize,
    /// Bytes written since the last call of [`RaftLogWriter::take_written_bytes`].
    written_bytes: u64,
    /// Number of the batch that is being collected.
    batch_number: u64,
    /// The group whose state is updated after each write.
    group: Arc<RaftLogGroup>,
}

/// A frame in the buffer.
#[derive(Debug)]
struct PendingFrame {
    frame_bytes: u32,
    content: FrameContent,
}

#[derive(Debug)]
enum FrameContent {
    Entry(RaftLogEntry),
    /// The first removed index.
    Truncation(u64),
    HardState,
}

fn closed_error() -> Error {
    Error::new(Code::Closed, "the Raft log was closed")
}

impl RaftLogWriter {
    pub fn new(wal: WalWriter, group: Arc<RaftLogGroup>) -> Self {
        let pending = Vec::new();
        let pending_bytes = 0;
        let written_bytes = 0;
        RaftLogWriter {
            wal: Some(wal),
            pending,
            pending_bytes,
            written_bytes,
            batch_number: 1,
            group,
        }
    }

    /// Returns the log. Fails if it is closed.
    pub fn wal(&mut self) -> Result<&mut WalWriter> {
        self.wal.as_mut().ok_or_else(closed_error)
    }

    /// Returns the log, or `None` if it is closed.
    pub fn wal_if_open(&self) -> Option<&WalWriter> {
        self.wal.as_ref()
    }

    /// Takes the log, which closes it.
    pub fn take_wal(&mut self) -> Result<WalWriter> {
        self.wal.take().ok_or_else(closed_error)
    }

    /// Returns the number of the batch to which frames are added now.
    pub fn batch_number(&self) -> u64 {
        self.batch_number
    }

    /// Adds an entry.
    pub fn push_entry(&mut self, entry: RaftLogEntry) -> Result<()> {
        let payload = encode_payload(&entry.payload)?;
        self.push(WalFrameKind::Entry, entry.log_id, &payload, FrameContent::Entry(entry))
    }

    /// Adds a truncation that removes the entries from `truncate_from` on.
    pub fn push_truncation(&mut self, truncate_from: u64) -> Result<()> {
        let payload = truncate_from.to_le_bytes();
        let id = LogId::new_term_index(0, truncate_from);
        self.push(WalFrameKind::Truncate, id, &payload, FrameContent::Truncation(truncate_from))
    }

    /// Adds a state, which becomes the group's state. `oldest_segment` is the first segment that is still needed. If
    /// it is `None`, the oldest existing segment is used.
    pub fn push_state(&mut self, hard_state: HardState, oldest_segment: Option<u64>) -> Result<()> {
        let oldest_segment = if let Some(oldest_segment) = oldest_segment {
            oldest_segment
        } else {
            self.wal()?.segments()[0].0
        };
        let id = LogId::new_term_index(0, 0);
        self.push(
            WalFrameKind::State,
            id,
            &hard_state.encode(oldest_segment),
            FrameContent::HardState,
        )?;
        self.group.state.lock().hard_state = hard_state;
        Ok(())
    }

    fn push(
        &mut self,
        kind: WalFrameKind,
        id: LogId,
        payload: &[u8],
        content: FrameContent,
    ) -> Result<()> {
        let frame_bytes = self.wal()?.frame_bytes(0, payload.len());
        self.write_if_full(frame_bytes)?;
        // The field `shard` of a frame has the number of the Raft group.
        let shard_or_group = self.group.group_number;
        let term = id.leader_id.term;
        let index = id.index;
        let meta = FrameMeta {
            shard_or_group,
            kind,
            term,
            index,
            request_id: &[],
            txn_id: [0; 16],
            apply_version: 1,
        };
        self.wal()?.append(&meta, payload)?;
        self.track_pending(frame_bytes, content);
        Ok(())
    }

    fn track_pending(&mut self, frame_bytes: usize, content: FrameContent) {
        self.pending_bytes += frame_bytes;
        let frame_bytes = frame_bytes as u32;
        self.pending.push(PendingFrame { frame_bytes, content });
    }

    /// Writes the buffer if the next frame would make it larger than `RAFT_WRITE_BYTES_MAX`.
    fn write_if_full(&mut self, frame_bytes: usize) -> Result<()> {
        let is_full = self.pending_bytes + frame_bytes > RAFT_WRITE_BYTES_MAX;
        if is_full && self.pending_bytes > 0 { self.write() } else { Ok(()) }
    }

    /// Writes all frames at once and updates the state of the group. If the write fails, the group has failed.
    pub fn write(&mut self) -> Result<()> {
        let pending = std::mem::take(&mut self.pending);
        let pending_bytes = std::mem::take(&mut self.pending_bytes) as u64;
        let writer = self.wal()?;
        if let Err(cause) = writer.write() {
            self.group.poison(&cause);
            return Err(cause);
        }
        // All frames of a write are adjacent in one segment, so the end of the write gives all positions.
        let end = writer.written_end();
        self.written_bytes += pending_bytes;
        let mut offset = end.offset - pending_bytes;
        let mut state = self.group.state.lock();
        for PendingFrame { frame_bytes, content } in pending {
            let frame_handle =
                FrameHandle { start: WalPosition { offset, ..end }, size_bytes: frame_bytes };
            offset += u64::from(frame_bytes);
            match content {
                FrameContent::Entry(entry) => state.push(entry, frame_handle),
                FrameContent::Truncation(truncate_from) => state.truncate(truncate_from),
                FrameContent::HardState => {}
            }
        }
        Ok(())
    }

    /// Returns the number of bytes written since the last call.
    pub fn take_written_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.written_bytes)
    }

    /// Writes the current batch and begins the next one.
    pub fn write_batch(&mut self) -> Result<()> {
        self.batch_number += 1;
        self.write()
    }
}
