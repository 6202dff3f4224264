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

use super::encoding::{HardState, decode_entry};
use super::group::Group;
use super::state::GroupState;
use super::turn::{CommitterRole, RoleGuard};
use super::writer::RaftLogWriter;
use crate::error::{Error, Result};
use crate::host::sync::Mutex;
use crate::raft::types::{Entry, LogId, Vote};
use crate::shard::environment::Environment;
use crate::wal::{Frame, FrameKind, FrameReader, LogWriter};

/// Data shared by the log, its store and its readers.
#[derive(Debug)]
pub(in crate::raft) struct Shared {
    /// Buffers and writes the frames. It is locked after `committer`, and before the state of the group.
    pub writer: Mutex<RaftLogWriter>,
    /// Lets one thread at a time commit a batch for all waiting threads.
    turn: CommitterRole,
    /// Reads the entries that are no longer in memory. A read holds it, so that its segments are
    /// not recycled meanwhile.
    frames: FrameReader,
    /// The state of the group in memory, and the failure that has made the log unusable.
    pub group: Arc<Group>,
    /// Receives the metrics of the syncs. With `None`, they are not measured.
    env: Option<Arc<Environment>>,
}

impl Shared {
    pub fn new(
        log: LogWriter,
        frames: FrameReader,
        group: Arc<Group>,
        env: Option<Arc<Environment>>,
    ) -> Self {
        let writer = Mutex::new(RaftLogWriter::new(log, group.clone()));
        Shared { writer, turn: CommitterRole::default(), frames, group, env }
    }

    /// Appends `entries`. Returns when they are durable.
    pub fn append(&self, entries: Vec<Entry>) -> Result<()> {
        self.group.guard(|| {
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
    pub fn append_unsynced(&self, entries: Vec<Entry>) -> Result<u64> {
        self.group.guard(|| {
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
        self.group.guard(|| {
            self.group.state.lock().check_vote(&vote)?;
            let batch = {
                let mut writer = self.writer.lock();
                let hard = self.group.state.lock().hard.clone();
                let hard = HardState { vote: Some(vote), ..hard };
                writer.push_state(hard, None)?;
                writer.batch()
            };
            self.commit(batch)
        })
    }

    /// Adds the committed entry to the buffer. It is written with the next write.
    pub fn save_committed(&self, committed: Option<LogId>) -> Result<()> {
        self.group.guard(|| {
            let mut writer = self.writer.lock();
            let hard = self.group.state.lock().hard.clone();
            if hard.committed == committed {
                return Ok(());
            }
            let hard = HardState { committed, ..hard };
            writer.push_state(hard, None)
        })
    }

    /// Removes the entries after `last`. Returns when this is durable.
    pub fn truncate(&self, last: Option<LogId>) -> Result<()> {
        self.group.guard(|| {
            let Some(first_void) = self.group.state.lock().truncation(last)? else {
                return Ok(());
            };
            let batch = {
                let mut writer = self.writer.lock();
                writer.push_truncation(first_void)?;
                writer.batch()
            };
            self.commit(batch)
        })
    }

    /// Returns when `batch` is durable. This thread commits the batch, unless another thread does.
    pub fn commit(&self, batch: u64) -> Result<()> {
        let Some(mut turn) = self.turn.take_for(batch) else {
            return self.group.check();
        };
        let (covered, handle, bytes) = {
            let mut writer = self.writer.lock();
            let covered = write_batch(&mut writer, &mut turn)?;
            (covered, writer.log()?.sync_handle(), writer.take_written_bytes())
        };
        assert!(covered >= batch, "a batch is written before the sync that acknowledges it");
        // The writer is free during the sync, so Raft can append further entries. They belong to the next batch. If
        // the sync fails, the other threads find the log unusable when they become the committer.
        let synced = self.counted(bytes, || handle.sync())?;
        self.writer.lock().log()?.note_synced(synced);
        turn.done_batch = covered;
        self.group.check()
    }

    /// Runs `sync` and adds it to the metrics of the node. `bytes` were written since the last sync.
    fn counted<T>(&self, bytes: u64, sync: impl FnOnce() -> T) -> T {
        let Some(env) = &self.env else { return sync() };
        let begun_us = env.host.clock.monotonic_us();
        let synced = sync();
        env.efforts.log_syncs.end(begun_us, &*env.host.clock);
        env.efforts.log_syncs.wrote(bytes);
        synced
    }

    /// Begins a new segment in a new file. Returns its generation.
    pub fn begin_new_file(&self) -> Result<u64> {
        let mut turn = self.turn.take();
        let mut writer = self.writer.lock();
        let covered = write_batch(&mut writer, &mut turn)?;
        let generation = writer.log()?.begin_new_file()?;
        // The end of the earlier segment was synced.
        turn.done_batch = covered;
        Ok(generation)
    }

    /// Removes the entries up to `id`, durably, and recycles the segments that are not needed any more.
    pub fn purge(&self, id: LogId) -> Result<()> {
        let purged = self.group.state.lock().hard.purged;
        match purged {
            Some(purged) if purged.index >= id.index => self.group.check(),
            _ => self.recycle_after(Some(id)),
        }
    }

    /// Recycles the segments that are not needed any more.
    pub fn recycle(&self) -> Result<()> {
        let oldest = self.writer.lock().log()?.segments()[0].0;
        let needed = self.group.state.lock().index.oldest_generation();
        match needed.is_some_and(|needed| needed <= oldest) {
            true => self.group.check(),
            false => self.recycle_after(None),
        }
    }

    /// Removes the entries up to `id`, if it is given, and recycles segments.
    fn recycle_after(&self, id: Option<LogId>) -> Result<()> {
        self.group.guard(|| {
            let mut turn = self.turn.take();
            let mut writer = self.writer.lock();
            // Another thread may have failed meanwhile. The state in memory then differs from that on disk.
            self.group.check()?;
            // Write the buffer first, because its frames may need the segment they are written to.
            writer.write()?;
            let (needed, hard) = {
                let mut state = self.group.state.lock();
                if let Some(id) = id {
                    state.purge(id);
                }
                (state.index.oldest_generation(), state.hard.clone())
            };
            let oldest = writer.log()?.segments()[0].0;
            let current = writer.log()?.current_generation();
            let before = needed.map_or(current, |needed| needed.min(current)).max(oldest);
            assert!(
                needed.is_none_or(|needed| before <= needed),
                "a segment is recycled only after all its entries were purged or truncated"
            );
            // The state must survive the recycling of its segment. Copy it to the newest segment, and sync that one
            // first.
            writer.push_state(hard, Some(before))?;
            let covered = write_batch(&mut writer, &mut turn)?;
            writer.log()?.sync()?;
            turn.done_batch = covered;
            if before > oldest { self.frames.retire(writer.log()?, before) } else { Ok(()) }
        })
    }

    /// Returns the existing entries from `start` to before `end`. If they have more than `bytes_max` bytes, returns
    /// only the first part of them, but at least one entry. `precondition` can reject the read, depending on the state
    /// of the group.
    pub fn read(
        &self,
        (start, end): (u64, u64),
        bytes_max: usize,
        admit: impl FnOnce(&GroupState) -> Result<()>,
    ) -> Result<Vec<Entry>> {
        self.group.check()?;
        let reading = self.frames.hold();
        let plan = {
            let state = self.group.state.lock();
            admit(&state)?;
            state.plan((start, end), bytes_max)
        };
        self.group.guard(|| {
            let mut entries = Vec::with_capacity(plan.places.len() + plan.newest.len());
            let mut ids = plan.ids.into_iter();
            reading.read(&plan.places, &mut |frame| {
                entries.push(self.entry_of(&frame, ids.next())?);
                Ok(())
            })?;
            entries.extend(plan.newest);
            Ok(entries)
        })
    }

    /// Decodes the entry of a frame, and checks that it is the expected one.
    fn entry_of(&self, frame: &Frame, id: Option<LogId>) -> Result<Entry> {
        let path = || self.frames.segment_path(frame.position.generation);
        let entry = decode_entry(frame)
            .map_err(|(code, what)| Error::new(code, format!("{what} ({})", path().display())))?;
        if frame.kind != FrameKind::Entry
            || frame.shard != self.group.number
            || Some(entry.log_id) != id
        {
            let what = format!("expected entry {id:?}, found {}", entry.log_id);
            return Err(Error::corrupt(&path(), frame.start().offset, what));
        }
        Ok(entry)
    }
}

/// Writes the current batch and returns its number.
///
/// If the disk is full, the group has failed, and the batch counts as done. If the log is
/// unusable, it does not. Frames of an earlier batch may have been lost by a failed sync, so the threads that wait for
/// them must become the committer and find the error.
fn write_batch(writer: &mut RaftLogWriter, turn: &mut RoleGuard<'_>) -> Result<u64> {
    let batch = writer.batch();
    let written = writer.write_batch();
    if written.is_err() && writer.open_log().is_some_and(|log| !log.poisoned()) {
        turn.done_batch = batch;
    }
    written.map(|()| batch)
}
