//! Applies the replicated log of a stopped node when its folder is opened read-only. The folder then shows the same
//! records as that of a single database, also those that are in no block yet.
//!
//! Only entries that the node knows to be committed are applied, because the other nodes may have replaced later ones.
//! A node stores the last committed entry when it stops, and otherwise together with its next write. Raft itself is
//! not needed for this. `docs/internals/format/raft.md` describes the frames.

use std::collections::BTreeMap;
use std::path::Path;

use crate::error::{Code, Error, Result};
use crate::shard::Shard;
use crate::shard::entry::{EntryReader, malformed_entry_error};
use crate::shard::member::RaftPosition;
use crate::shard::replica::raft_entry::ENTRY_HEADER;
use crate::wal::{self, WalFrame, WalFrameKind, WalPosition};

/// The format version at the beginning of each payload.
const FORMAT_VERSION: u8 = ENTRY_HEADER[0];
const KIND_COMMAND: u8 = ENTRY_HEADER[1];
const KIND_MEMBERSHIP: u8 = 2;
/// The flag of a state with a committed entry, and the offset of its index.
const FLAG_COMMITTED: u8 = 4;
const COMMITTED_INDEX_OFFSET: usize = 34;

/// The entries of a replicated log that were applied, and the remaining ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftReplayStats {
    /// Number of applied entries.
    pub applied_count: u64,
    /// Number of later entries with writes. The node does not know whether they are committed.
    pub in_doubt_count: u64,
}

/// The positions of the valid entries of a group, and its last committed entry.
#[derive(Default)]
struct RaftLogIndex {
    /// The entries by their Raft index.
    entries: BTreeMap<u64, IndexedEntry>,
    committed_index: u64,
}

struct IndexedEntry {
    /// The start of its frame in the log.
    start: WalPosition,
    /// False for a blank entry and for a change of the members.
    has_writes: bool,
}

impl RaftLogIndex {
    fn add_frame(&mut self, frame: &WalFrame) -> Result<()> {
        match frame.kind {
            WalFrameKind::Entry => {
                let kind = entry_kind(frame)?;
                let entry = IndexedEntry {
                    start: frame.start_position(),
                    has_writes: kind == KIND_COMMAND,
                };
                self.entries.insert(frame.index, entry);
            }
            WalFrameKind::Truncate => drop(self.entries.split_off(&frame.index)),
            WalFrameKind::State => {
                let mut reader = EntryReader { bytes: &frame.payload, offset: 0 };
                check_version(reader.read_field()?)?;
                let has_committed = reader.read_field::<u8>()? & FLAG_COMMITTED != 0;
                reader.offset = COMMITTED_INDEX_OFFSET;
                self.committed_index = if has_committed { reader.read_field()? } else { 0 };
            }
            WalFrameKind::End | WalFrameKind::Close => {}
        }
        Ok(())
    }
}

fn check_version(version: u8) -> Result<()> {
    match version {
        FORMAT_VERSION => Ok(()),
        newer if newer > FORMAT_VERSION => Err(Error::new(
            Code::Unsupported,
            format!("Raft entry format {newer:#x} needs a newer BlockDB version"),
        )),
        _ => Err(malformed_entry_error("not an entry of a Raft group")),
    }
}

fn entry_kind(frame: &WalFrame) -> Result<u8> {
    let [version, kind, ..] = frame.payload[..] else {
        return Err(malformed_entry_error("unexpected end"));
    };
    check_version(version)?;
    Ok(kind)
}

/// Applies the committed entries of the replicated log in the folder `dir`. The shard must be read-only and in the
/// state of its restart point.
pub fn replay(shard: &Shard, dir: &Path) -> Result<RaftReplayStats> {
    let vfs = &shard.env.host.vfs;
    let database_id = shard.env.system_collection_id.0;
    let for_each_frame = |visit: &mut dyn FnMut(WalFrame) -> Result<()>| {
        // The field `shard` of a frame has the number of its Raft group.
        let mut visit_if_in_group =
            |frame: WalFrame| match frame.shard_or_group == shard.env.group_id {
                true => visit(frame),
                false => Ok(()),
            };
        wal::replay(vfs, dir, database_id, None, 0, &mut visit_if_in_group)
    };
    // The last committed entry is only known at the end of the log, so it is read twice.
    let mut log_index = RaftLogIndex::default();
    for_each_frame(&mut |frame| log_index.add_frame(&frame))?;
    let first_index = shard.snapshot().applied_index + 1;
    let committed_index = log_index.committed_index;
    let mut stats = RaftReplayStats::default();
    if committed_index >= first_index {
        for_each_frame(&mut |frame| {
            let is_not_overwritten = |entry: &IndexedEntry| entry.start == frame.start_position();
            let should_apply = frame.kind == WalFrameKind::Entry
                && (first_index..=committed_index).contains(&frame.index)
                && log_index.entries.get(&frame.index).is_some_and(is_not_overwritten);
            if should_apply {
                replay_frame(shard, &frame)?;
                stats.applied_count += 1;
            }
            Ok(())
        })?;
    }
    let uncommitted_entries = log_index.entries.range(committed_index.max(first_index - 1) + 1..);
    stats.in_doubt_count = uncommitted_entries.filter(|(_, entry)| entry.has_writes).count() as u64;
    // Applying the log has ended the write epoch. Readers have none.
    shard.committer.epoch.begin(0, 0);
    Ok(stats)
}

fn replay_frame(shard: &Shard, frame: &WalFrame) -> Result<()> {
    let position = RaftPosition { term: frame.term, index: frame.index };
    match entry_kind(frame)? {
        KIND_COMMAND => shard.apply_replicated(position, &frame.payload)?,
        KIND_MEMBERSHIP => {
            let members = frame.payload.slice(ENTRY_HEADER.len()..);
            shard.apply_non_command_entry(position, Some(members));
        }
        _ => shard.apply_non_command_entry(position, None),
    }
    Ok(())
}
