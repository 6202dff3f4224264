//! The Raft log of one replica. Opens and closes the log, and creates its store.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::encoding::decode_entry;
use super::inner::RaftLogInner;
use super::shared_state::RaftLogGroup;
use super::state::RaftLogState;
use super::store::LogStore;
use crate::collection::CollectionId;
use crate::disk::Vfs;
use crate::disk::pool::FilePool;
use crate::disk::reserve::ReserveUse;
use crate::error::{Code, Error, Result};
use crate::raft::state_transfer::missing_entries::MissingEntries;
use crate::raft::types::{LogId, RaftLogEntry, RaftPayload, Vote};
use crate::shard::environment::ShardEnv;
use crate::shard::replica::raft_entry::{batch_entry_count, contains_erasure};
use crate::wal::{
    self, FrameReader, ReplayOutcome, SEGMENT_BYTES_DEFAULT, WalFrame, WalFrameKind, WalOptions,
    WalPosition, WalWriter,
};

/// Maximum number of segments kept open for reading. Lagging followers read in a few places only.
const SEGMENTS_OPEN_MAX: usize = 16;
/// Default size of the newest entries kept in memory, in bytes.
const CACHE_BYTES_DEFAULT: usize = 16 << 20;

/// Location and sizes of a Raft log.
#[derive(Clone, Debug)]
pub struct RaftLogOptions {
    /// The file system.
    pub vfs: Arc<dyn Vfs>,
    /// Folder of the log. It is created if it does not exist.
    pub dir: PathBuf,
    /// Id of the database. It is part of every segment's header.
    pub database_id: [u8; 16],
    /// Number of the Raft group. It is part of every frame.
    pub group_number: u32,
    /// Size of a segment, in bytes.
    pub segment_bytes: u64,
    /// Size of the newest entries kept in memory, in bytes.
    pub cache_bytes: usize,
    /// Position up to which the log is known to be synced, if this is known. Invalid data before it is corruption and
    /// not an interrupted write.
    pub known_synced_end: Option<WalPosition>,
    /// The environment of the node, whose metrics count the syncs. `None` if nothing is counted.
    pub env: Option<Arc<ShardEnv>>,
}

impl RaftLogOptions {
    /// Returns options for the first group, with the default sizes.
    pub fn new(vfs: Arc<dyn Vfs>, dir: impl Into<PathBuf>, database_id: [u8; 16]) -> Self {
        RaftLogOptions {
            vfs,
            dir: dir.into(),
            database_id,
            group_number: 0,
            segment_bytes: SEGMENT_BYTES_DEFAULT,
            cache_bytes: CACHE_BYTES_DEFAULT,
            known_synced_end: None,
            env: None,
        }
    }
}

/// The vote and the progress of a Raft log at one moment. They may not be synced yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RaftLogSummary {
    /// The newest vote.
    pub vote: Option<Vote>,
    /// The last entry, or the last purged one if the log is empty.
    pub last_log_id: Option<LogId>,
    /// The newest entry known to be committed.
    pub committed: Option<LogId>,
}

/// What [`replay`] has found in the files of a log.
struct ReplayedLog {
    /// The vote, the commit position and the index of the entries.
    state: RaftLogState,
    /// The segments, and the position at which writing continues.
    outcome: ReplayOutcome,
    /// Whether an entry erases documents.
    has_erasure: bool,
}

/// The log of one Raft group on this node. Clones refer to the same log.
#[derive(Clone, Debug)]
pub struct RaftLog {
    inner: Arc<RaftLogInner>,
    /// Whether the log contained an erasure entry when it was opened.
    has_erasure_entry: bool,
}

impl RaftLog {
    /// Opens the log, or creates it if it does not exist. Also returns what recovery found. The caller must hold the
    /// lock of the database. Fails with `corrupt` if the log has a frame of another group.
    pub fn open(options: &RaftLogOptions) -> Result<(RaftLog, ReplayOutcome)> {
        let pool = Arc::new(FilePool::new(options.vfs.clone(), SEGMENTS_OPEN_MAX));
        let frame_reader = FrameReader::new(pool, &options.dir, options.database_id);
        let ReplayedLog { state, outcome: replay_outcome, has_erasure } =
            replay(options, &frame_reader)?;
        let log_options = WalOptions {
            segment_bytes: options.segment_bytes,
            ..WalOptions::new(options.database_id)
        };
        let existing_log = (replay_outcome.end.generation > 0).then_some(&replay_outcome);
        let writer = WalWriter::open(options.vfs.clone(), &options.dir, log_options, existing_log)?;
        let group = RaftLogGroup::new(options.group_number, state);
        let inner = RaftLogInner::new(writer, frame_reader, group, options.env.clone());
        Ok((RaftLog { inner: Arc::new(inner), has_erasure_entry: has_erasure }, replay_outcome))
    }

    /// Returns the number of the group.
    pub fn group_number(&self) -> u32 {
        self.inner.group.group_number
    }

    pub(super) fn group(&self) -> &RaftLogGroup {
        &self.inner.group
    }

    /// Returns the store. Fails with `locked` while another store exists, because a log has only one writer.
    pub fn store(&self) -> Result<LogStore> {
        let group = &self.inner.group;
        group.check_not_poisoned()?;
        if group.has_log_store.swap(true, Ordering::AcqRel) {
            let detail = format!("the log of group {} is in use", group.group_number);
            return Err(Error::new(Code::Locked, detail));
        }
        Ok(LogStore::new(self.inner.clone()))
    }

    /// Fails with `storage_full` if the disk has no space for these entries of the leader. The caller must then keep
    /// them from Raft, because a failed write ends the node. The entries of an election always pass.
    pub fn check_entries_fit(&self, entries: &[RaftLogEntry]) -> Result<()> {
        let Some(reserve) = self.inner.env.as_ref().and_then(|env| env.disk_reserve.as_ref())
        else {
            return Ok(());
        };
        let batch_bytes = |entry: &RaftLogEntry| match &entry.payload {
            RaftPayload::Normal(command) if batch_entry_count(command.entry_bytes()) > 0 => {
                command.entry_bytes().len() as u64
            }
            _ => 0,
        };
        match entries.iter().map(batch_bytes).sum() {
            0 => Ok(()),
            bytes => reserve.check_entries_fit(ReserveUse::ReplicatedEntry, bytes, || {
                self.preallocated_bytes()
            }),
        }
    }

    /// Returns the space that the newest segment has on disk after its frames.
    pub(in crate::raft) fn preallocated_bytes(&self) -> u64 {
        self.inner.writer.lock().wal_if_open().map_or(0, WalWriter::preallocated_bytes)
    }

    /// Returns the reason why this node can keep its data although `missing` was reported. Returns `None` if it
    /// lacks these entries and has to copy all data.
    pub fn reason_to_skip_full_copy(&self, missing: &MissingEntries) -> Option<String> {
        missing.reason_to_keep_data(&self.inner.group.state.lock())
    }

    /// Returns the newest vote, the last entry, and the newest entry known to be committed.
    pub(crate) fn summary(&self) -> RaftLogSummary {
        let state = self.inner.group.state.lock();
        RaftLogSummary {
            vote: state.hard_state.vote,
            last_log_id: state.last_log_id(),
            committed: state.hard_state.committed,
        }
    }

    /// Returns the last entry, and the index of the last one that has changed the members since the log was opened, or
    /// 0.
    pub(in crate::raft) fn last_entry_and_membership(&self) -> (Option<LogId>, u64) {
        let state = self.inner.group.state.lock();
        (state.last_log_id(), state.membership_indexes.last().copied().unwrap_or(0))
    }

    /// Records that the entries up to `index` are to be deleted.
    pub(in crate::raft) fn schedule_purge(&self, index: u64) {
        let mut state = self.inner.group.state.lock();
        state.scheduled_purge_index = state.scheduled_purge_index.max(index);
    }

    /// Returns generation and size in bytes of every segment, oldest first.
    pub fn segments(&self) -> Vec<(u64, u64)> {
        let writer = self.inner.writer.lock();
        writer.wal_if_open().map(WalWriter::segments).unwrap_or_default()
    }

    /// Returns the first entry to keep, if the log may have at most `bytes_max` bytes in addition to the
    /// newest segment.
    pub fn first_index_to_keep(&self, bytes_max: u64) -> u64 {
        let mut segments = self.segments();
        segments.pop();
        let mut kept_bytes = 0;
        let newer = segments.iter().rev().take_while(|(_, bytes)| {
            kept_bytes += bytes;
            kept_bytes <= bytes_max
        });
        let Some(last_dropped) = segments.len().checked_sub(newer.count() + 1) else { return 0 };
        self.inner
            .group
            .state
            .lock()
            .entry_index
            .first_index_after_segment(segments[last_dropped].0)
    }

    /// Whether the log contained an erasure entry when it was opened. Then it may also contain the erased documents.
    pub fn has_erasure_entry(&self) -> bool {
        self.has_erasure_entry
    }

    /// Begins a new segment in a new file, so that earlier segments are deleted instead of reused when they are not
    /// needed any more. Returns its generation, and the last entry in earlier segments.
    pub fn rotate_to_new_file(&self) -> Result<(u64, u64)> {
        let generation = self.inner.rotate_to_new_file()?;
        let last = self.inner.group.state.lock().last_log_id();
        Ok((generation, last.map_or(0, |last| last.index)))
    }

    /// Whether no file contains entries of segments before `generation`. Deletes segments that are not needed.
    pub fn try_delete_segments_before(&self, generation: u64) -> Result<bool> {
        let are_segments_deleted =
            || self.segments().first().is_none_or(|(oldest, _)| *oldest >= generation);
        if !are_segments_deleted() {
            self.inner.recycle_segments()?;
        }
        Ok(are_segments_deleted())
    }

    /// Syncs the log, which reports data that the disk has lost since the last sync.
    pub fn sync(&self) -> Result<()> {
        let handle = self.inner.writer.lock().wal()?.sync_handle();
        handle.sync().map(drop)
    }

    /// Returns the position up to which the log is durable. It can be used as `known_synced_end` later.
    pub fn synced_end(&self) -> Option<WalPosition> {
        self.inner.writer.lock().wal_if_open().map(WalWriter::synced_end)
    }

    /// Closes the log and returns its end. Fails while a store exists.
    pub fn close(self) -> Result<WalPosition> {
        let group = &self.inner.group;
        if group.has_log_store.load(Ordering::Acquire) {
            let detail = format!("the log of group {} is still in use", group.group_number);
            return Err(Error::new(Code::Locked, detail));
        }
        // Readers may still exist. Make them fail, so that they never read files of a log opened later.
        group.poison(&Error::new(Code::Closed, "the Raft log was closed"));
        let mut writer = self.inner.writer.lock();
        writer.write()?;
        writer.take_wal()?.close()
    }
}

/// Rebuilds the state of the group from the frames in the log.
fn replay(options: &RaftLogOptions, frame_reader: &FrameReader) -> Result<ReplayedLog> {
    let mut has_erasure_entry = false;
    let mut state = RaftLogState::new(options.cache_bytes);
    let mut oldest_needed_generation = 1;
    let mut replay_frame = |frame: WalFrame| {
        let replay_result = match (frame.shard_or_group, options.group_number) {
            (frame_group, expected_group) if frame_group == expected_group => state.replay(&frame),
            (frame_group, expected_group) => Err((
                Code::Corrupt,
                format!("a frame of group {frame_group} is in the log of group {expected_group}"),
            )),
        };
        let frame_oldest_generation = replay_result.map_err(|(code, detail)| {
            let start = frame.start_position();
            let path = frame_reader.segment_path(frame.start_position().generation);
            match code {
                Code::Corrupt => Error::corrupt(&path, start.offset, detail),
                _ => Error::new(
                    code,
                    format!("{detail} ({} at byte {})", path.display(), start.offset),
                ),
            }
        })?;
        oldest_needed_generation =
            oldest_needed_generation.max(frame_oldest_generation.unwrap_or(0));
        if frame.kind == WalFrameKind::Entry
            && let Ok(entry) = decode_entry(&frame)
            && let RaftPayload::Normal(command) = &entry.payload
        {
            // The replica reports an invalid entry when it applies it.
            let system_collection_id = CollectionId(options.database_id);
            has_erasure_entry |=
                contains_erasure(command.entry_bytes(), system_collection_id).unwrap_or(false);
        }
        Ok(())
    };
    let vfs = &options.vfs;
    let dir = &options.dir;
    let replay_outcome =
        wal::replay(vfs, dir, options.database_id, options.known_synced_end, 0, &mut replay_frame)?;
    let corrupt_error = |detail: String| Error::corrupt(&options.dir, 0, detail);
    if replay_outcome.oldest_generation > oldest_needed_generation {
        return Err(corrupt_error(format!(
            "segment {oldest_needed_generation} of the log is missing"
        )));
    }
    if let Some(detail) = state.describe_gap() {
        return Err(corrupt_error(format!("group {}: {detail}", options.group_number)));
    }
    Ok(ReplayedLog { state, outcome: replay_outcome, has_erasure: has_erasure_entry })
}
