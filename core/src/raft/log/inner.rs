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

use super::committer_role::{CommitterRole, CommitterRoleGuard};
use super::encoding::{HardState, decode_entry};
use super::shared_state::RaftLogGroup;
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
    frame_reader: FrameReader,
    /// The state of the group in memory, and the failure that has made the log unusable.
    pub group: Arc<RaftLogGroup>,
    /// Has the disk reserve, and receives the metrics of the syncs. With `None`, they are not measured.
    pub env: Option<Arc<ShardEnv>>,
}

impl RaftLogInner {
    pub fn new(
        wal: WalWriter,
        frame_reader: FrameReader,
        group: Arc<RaftLogGroup>,
        env: Option<Arc<ShardEnv>>,
    ) -> Self {
        let writer = Mutex::new(RaftLogWriter::new(wal, group.clone()));
        RaftLogInner { writer, committer: CommitterRole::default(), frame_reader, group, env }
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
                writer.batch_number()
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
            Ok(writer.batch_number())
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
                writer.batch_number()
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
                writer.batch_number()
            };
            self.commit(batch)
        })
    }

    /// Returns when `batch` is durable. This thread commits the batch, unless another thread does.
    pub fn commit(&self, batch: u64) -> Result<()> {
        let Some(mut committer) = self.committer.acquire_unless_completed(batch) else {
            return self.group.check_not_poisoned();
        };
        let (written_batch, sync_handle, bytes) = {
            let mut writer = self.writer.lock();
            let written_batch = write_batch(&mut writer, &mut committer)?;
            (written_batch, writer.wal()?.sync_handle(), writer.take_written_bytes())
        };
        assert!(written_batch >= batch, "a batch is written before the sync that acknowledges it");
        // The writer is free during the sync, so Raft can append further entries. They belong to the next batch. If
        // the sync fails, the other threads find the log unusable when they become the committer.
        let synced_position = self.measure_sync(bytes, || sync_handle.sync())?;
        self.writer.lock().wal()?.mark_synced(synced_position);
        committer.last_completed_batch = written_batch;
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
    pub fn rotate_to_new_file(&self) -> Result<u64> {
        let mut committer = self.committer.acquire();
        let mut writer = self.writer.lock();
        let written_batch = write_batch(&mut writer, &mut committer)?;
        let generation = writer.wal()?.rotate_without_reuse()?;
        // The end of the earlier segment was synced.
        committer.last_completed_batch = written_batch;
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
    pub fn recycle_segments(&self) -> Result<()> {
        let oldest_generation = self.writer.lock().wal()?.segments()[0].0;
        let oldest_needed = self.group.state.lock().entry_index.oldest_generation();
        match oldest_needed.is_some_and(|oldest_needed| oldest_needed <= oldest_generation) {
            true => self.group.check_not_poisoned(),
            false => self.purge_and_recycle(None),
        }
    }

    /// Removes the entries up to `id`, if it is given, and recycles segments.
    fn purge_and_recycle(&self, id: Option<LogId>) -> Result<()> {
        self.group.poison_on_error(|| {
            let mut committer = self.committer.acquire();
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
                (state.entry_index.oldest_generation(), state.hard_state.clone())
            };
            let oldest_generation = writer.wal()?.segments()[0].0;
            let current_generation = writer.wal()?.current_generation();
            let recycle_before_generation = oldest_needed
                .map_or(current_generation, |oldest_needed| oldest_needed.min(current_generation))
                .max(oldest_generation);
            assert!(
                oldest_needed
                    .is_none_or(|oldest_needed| recycle_before_generation <= oldest_needed),
                "a segment is recycled only after all its entries were purged or truncated"
            );
            // The state must survive the recycling of its segment. Copy it to the newest segment, and sync that one
            // first.
            writer.push_state(hard_state, Some(recycle_before_generation))?;
            let written_batch = write_batch(&mut writer, &mut committer)?;
            writer.wal()?.sync()?;
            committer.last_completed_batch = written_batch;
            if recycle_before_generation > oldest_generation {
                self.frame_reader.recycle_segments_before(writer.wal()?, recycle_before_generation)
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
        let read_guard = self.frame_reader.pin_segments();
        let plan = {
            let state = self.group.state.lock();
            precondition(&state)?;
            state.plan_read((start, end), bytes_max)
        };
        self.group.poison_on_error(|| {
            let mut entries =
                Vec::with_capacity(plan.disk_frames.len() + plan.cached_entries.len());
            let mut ids = plan.disk_log_ids.into_iter();
            read_guard.read(&plan.disk_frames, &mut |frame| {
                entries.push(self.decode_expected_entry(&frame, ids.next())?);
                Ok(())
            })?;
            entries.extend(plan.cached_entries);
            Ok(entries)
        })
    }

    /// Decodes the entry of a frame, and checks that it is the expected one.
    fn decode_expected_entry(&self, frame: &WalFrame, id: Option<LogId>) -> Result<RaftLogEntry> {
        let path = || self.frame_reader.segment_path(frame.end_position.generation);
        let entry = decode_entry(frame).map_err(|(code, detail)| {
            Error::new(code, format!("{detail} ({})", path().display()))
        })?;
        if frame.kind != WalFrameKind::Entry
            || frame.shard_or_group != self.group.group_number
            || Some(entry.log_id) != id
        {
            let detail = format!("expected entry {id:?}, found {}", entry.log_id);
            return Err(Error::corrupt(&path(), frame.start_position().offset, detail));
        }
        Ok(entry)
    }
}

/// Writes the current batch and returns its number.
///
/// If the disk is full, the group has failed, and the batch counts as done. If the log is
/// unusable, it does not. Frames of an earlier batch may have been lost by a failed sync, so the threads that wait for
/// them must become the committer and find the error.
fn write_batch(writer: &mut RaftLogWriter, committer: &mut CommitterRoleGuard<'_>) -> Result<u64> {
    let batch = writer.batch_number();
    let write_result = writer.write_batch();
    if write_result.is_err() && writer.wal_if_open().is_some_and(|log| !log.is_poisoned()) {
        committer.last_completed_batch = batch;
    }
    write_result.map(|()| batch)
}
