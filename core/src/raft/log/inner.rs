//! The operations on a Raft log that its store, its readers and its background syncs share: write, commit, recycle and
//! read.
//!
//! Lock order: the committer role, the writer, the state of the group. No lock is held during a sync, except for the
//! committer role, and by a purge also the writer.
//!
//! The state in memory contains a vote as soon as the vote is in the buffer, and entries as soon as they are written.
//! Both may not be synced yet. Raft does not use this data before it is reported as durable, and after a failure all
//! calls fail.

use std::sync::Arc;

use super::committer_role::{CommitterRole, RoleGuard};
use super::encoding::{HardState, decode_entry};
use super::group::RaftLogGroup;
use super::state::RaftLogState;
use super::writer::RaftLogWriter;
use crate::error::{Error, Result};
use crate::host::sync::Mutex;
use crate::raft::types::{LogId, RaftLogEntry, Vote};
use crate::shard::environment::ShardEnv;
use crate::wal::{FrameReader, WalFrame, WalFrameKind, WalWriter};

/// Data shared by the log, its store and its readers.
#[derive(Debug)]
pub(in crate::raft) struct RaftLogInner {
    /// Buffers and writes the frames. It is locked after `committer`, and before the state of the group.
    pub writer: Mutex<RaftLogWriter>,
    /// Lets one thread at a time commit a batch for all waiting threads.
    committer: CommitterRole,
    /// Reads the entries that are no longer in memory. A read holds it, so that its segments are
    /// not recycled meanwhile.
    frames: FrameReader,
    /// The state of the group in memory, and the failure that has made the log unusable.
    pub group: Arc<RaftLogGroup>,
    /// Receives the metrics of the syncs. With `None`, they are not measured.
    env: Option<Arc<ShardEnv>>,
}

impl RaftLogInner {
    pub fn new(
        log: WalWriter,
        frames: FrameReader,
        group: Arc<RaftLogGroup>,
        env: Option<Arc<ShardEnv>>,
    ) -> Self {
        let writer = Mutex::new(RaftLogWriter::new(log, group.clone()));
        RaftLogInner { writer, committer: CommitterRole::default(), frames, group, env }
    }

    /// Appends `entries`. Returns when they are durable.
    pub fn append(&self, entries: Vec<RaftLogEntry>) -> Result<()> {
        self.group.poison_on_error(|| {
            self.group.state.lock().check_append(&entries)?;
            let batch = {
                let mut writer = self.writer.lock();
                for entry in entries {
                    writer.push_entry(entry)?;
                }
                writer.batch()
            };
            self.commit(batch)
        })
    }

    /// Writes entries, so that they can be read. Returns the number of the batch that has to be committed to make them
    /// durable.
    pub fn append_unsynced(&self, entries: Vec<RaftLogEntry>) -> Result<u64> {
        self.group.poison_on_error(|| {
            self.group.state.lock().check_append(&entries)?;
            let mut writer = self.writer.lock();
            for entry in entries {
                writer.push_entry(entry)?;
            }
            writer.write()?;
            Ok(writer.batch())
        })
    }

    /// Stores `vote`. Returns when it is durable.
    pub fn save_vote(&self, vote: Vote) -> Result<()> {
        self.group.poison_on_error(|| {
            self.group.state.lock().check_vote(&vote)?;
            let batch = {
                let mut writer = self.writer.lock();
                let hard_state = self.group.state.lock().hard_state.clone();
                let hard_state = HardState { vote: Some(vote), ..hard_state };
                writer.push_state(hard_state, None)?;
                writer.batch()
            };
            self.commit(batch)
        })
    }

    /// Adds the committed entry to the buffer. It is written with the next write.
    pub fn save_committed(&self, committed: Option<LogId>) -> Result<()> {
        self.group.poison_on_error(|| {
            let mut writer = self.writer.lock();
            let hard_state = self.group.state.lock().hard_state.clone();
            if hard_state.committed == committed {
                return Ok(());
            }
            let hard_state = HardState { committed, ..hard_state };
            writer.push_state(hard_state, None)
        })
    }

    /// Removes the entries after `last`. Returns when this is durable.
    pub fn truncate(&self, last: Option<LogId>) -> Result<()> {
        self.group.poison_on_error(|| {
            let Some(truncate_from) = self.group.state.lock().check_truncation(last)? else {
                return Ok(());
            };
            let batch = {
                let mut writer = self.writer.lock();
                writer.push_truncation(truncate_from)?;
                writer.batch()
            };
            self.commit(batch)
        })
    }

    /// Returns when `batch` is durable. This thread commits the batch, unless another thread does.
    pub fn commit(&self, batch: u64) -> Result<()> {
        let Some(mut committer) = self.committer.take_unless_done(batch) else {
            return self.group.check_not_poisoned();
        };
        let (written_batch, handle, bytes) = {
            let mut writer = self.writer.lock();
            let written_batch = write_batch(&mut writer, &mut committer)?;
            (written_batch, writer.log()?.sync_handle(), writer.take_written_bytes())
        };
        assert!(written_batch >= batch, "a batch is written before the sync that acknowledges it");
        // The writer is free during the sync, so Raft can append further entries. They belong to the next batch. If
        // the sync fails, the other threads find the log unusable when they become the committer.
        let synced = self.measure_sync(bytes, || handle.sync())?;
        self.writer.lock().log()?.mark_synced(synced);
        committer.done_batch = written_batch;
        self.group.check_not_poisoned()
    }

    /// Runs `sync` and adds it to the metrics of the node. `bytes` were written since the last sync.
    fn measure_sync<T>(&self, bytes: u64, sync: impl FnOnce() -> T) -> T {
        let Some(env) = &self.env else { return sync() };
        let start_us = env.host.clock.monotonic_us();
        let synced = sync();
        env.metrics.log_syncs.record_since(start_us, &*env.host.clock);
        env.metrics.log_syncs.add_bytes(bytes);
        synced
    }

    /// Begins a new segment in a new file. Returns its generation.
    pub fn begin_new_file(&self) -> Result<u64> {
        let mut committer = self.committer.take();
        let mut writer = self.writer.lock();
        let written_batch = write_batch(&mut writer, &mut committer)?;
        let generation = writer.log()?.rotate_without_reuse()?;
        // The end of the earlier segment was synced.
        committer.done_batch = written_batch;
        Ok(generation)
    }

    /// Removes the entries up to `id`, durably, and recycles the segments that are not needed any more.
    pub fn purge(&self, id: LogId) -> Result<()> {
        let purged = self.group.state.lock().hard_state.purged;
        match purged {
            Some(purged) if purged.index >= id.index => self.group.check_not_poisoned(),
            _ => self.purge_and_recycle(Some(id)),
        }
    }

    /// Recycles the segments that are not needed any more.
    pub fn recycle(&self) -> Result<()> {
        let oldest = self.writer.lock().log()?.segments()[0].0;
        let oldest_needed = self.group.state.lock().index.oldest_generation();
        match oldest_needed.is_some_and(|oldest_needed| oldest_needed <= oldest) {
            true => self.group.check_not_poisoned(),
            false => self.purge_and_recycle(None),
        }
    }

    /// Removes the entries up to `id`, if it is given, and recycles segments.
    fn purge_and_recycle(&self, id: Option<LogId>) -> Result<()> {
        self.group.poison_on_error(|| {
            let mut committer = self.committer.take();
            let mut writer = self.writer.lock();
            // Another thread may have failed meanwhile. The state in memory then differs from that on disk.
            self.group.check_not_poisoned()?;
            // Write the buffer first, because its frames may need the segment they are written to.
            writer.write()?;
            let (oldest_needed, hard_state) = {
                let mut state = self.group.state.lock();
                if let Some(id) = id {
                    state.purge(id);
                }
                (state.index.oldest_generation(), state.hard_state.clone())
            };
            let oldest = writer.log()?.segments()[0].0;
            let current = writer.log()?.current_generation();
            let retire_before = oldest_needed
                .map_or(current, |oldest_needed| oldest_needed.min(current))
                .max(oldest);
            assert!(
                oldest_needed.is_none_or(|oldest_needed| retire_before <= oldest_needed),
                "a segment is recycled only after all its entries were purged or truncated"
            );
            // The state must survive the recycling of its segment. Copy it to the newest segment, and sync that one
            // first.
            writer.push_state(hard_state, Some(retire_before))?;
            let written_batch = write_batch(&mut writer, &mut committer)?;
            writer.log()?.sync()?;
            committer.done_batch = written_batch;
            if retire_before > oldest {
                self.frames.retire(writer.log()?, retire_before)
            } else {
                Ok(())
            }
        })
    }

    /// Returns the existing entries from `start` to before `end`. If they have more than `bytes_max` bytes, returns
    /// only the first part of them, but at least one entry. `precondition` can reject the read, depending on the state
    /// of the group.
    pub fn read(
        &self,
        (start, end): (u64, u64),
        bytes_max: usize,
        precondition: impl FnOnce(&RaftLogState) -> Result<()>,
    ) -> Result<Vec<RaftLogEntry>> {
        self.group.check_not_poisoned()?;
        let read_guard = self.frames.pin_segments();
        let plan = {
            let state = self.group.state.lock();
            precondition(&state)?;
            state.plan_read((start, end), bytes_max)
        };
        self.group.poison_on_error(|| {
            let mut entries = Vec::with_capacity(plan.positions.len() + plan.cached.len());
            let mut ids = plan.ids.into_iter();
            read_guard.read(&plan.positions, &mut |frame| {
                entries.push(self.decode_expected_entry(&frame, ids.next())?);
                Ok(())
            })?;
            entries.extend(plan.cached);
            Ok(entries)
        })
    }

    /// Decodes the entry of a frame, and checks that it is the expected one.
    fn decode_expected_entry(&self, frame: &WalFrame, id: Option<LogId>) -> Result<RaftLogEntry> {
        let path = || self.frames.segment_path(frame.position.generation);
        let entry = decode_entry(frame).map_err(|(code, detail)| {
            Error::new(code, format!("{detail} ({})", path().display()))
        })?;
        if frame.kind != WalFrameKind::Entry
            || frame.shard != self.group.number
            || Some(entry.log_id) != id
        {
            let detail = format!("expected entry {id:?}, found {}", entry.log_id);
            return Err(Error::corrupt(&path(), frame.start().offset, detail));
        }
        Ok(entry)
    }
}

/// Writes the current batch and returns its number.
///
/// If the disk is full, the group has failed, and the batch counts as done. If the log is
/// unusable, it does not. Frames of an earlier batch may have been lost by a failed sync, so the threads that wait for
/// them must become the committer and find the error.
fn write_batch(writer: &mut RaftLogWriter, committer: &mut RoleGuard<'_>) -> Result<u64> {
    let batch = writer.batch();
    let written = writer.write_batch();
    if written.is_err() && writer.log_if_open().is_some_and(|log| !log.is_poisoned()) {
        committer.done_batch = batch;
    }
    written.map(|()| batch)
}
