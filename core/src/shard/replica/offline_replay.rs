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
use crate::shard::entry::{EntryReader, malformed};
use crate::shard::member::RaftPosition;
use crate::shard::replica::raft_entry::ENTRY_HEADER;
use crate::wal::{self, WalFrame, WalFrameKind, WalPosition};

/// The format version at the beginning of each payload.
const VERSION: u8 = ENTRY_HEADER[0];
const KIND_NORMAL: u8 = ENTRY_HEADER[1];
const KIND_MEMBERSHIP: u8 = 2;
/// The flag of a state with a committed entry, and the offset of its index.
const FLAG_COMMITTED: u8 = 4;
const COMMITTED_OFFSET: usize = 34;

/// The entries of a replicated log that were applied, and the remaining ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftReplayStats {
    /// Number of applied entries.
    pub applied: u64,
    /// Number of later entries with writes. The node does not know whether they are committed.
    pub in_doubt: u64,
}

/// The positions of the valid entries of a group, and its last committed entry.
#[derive(Default)]
struct RaftLogIndex {
    /// The entries by their Raft index.
    entries: BTreeMap<u64, IndexedEntry>,
    committed: u64,
}

struct IndexedEntry {
    /// The start of its frame in the log.
    start: WalPosition,
    /// False for a blank entry and for a change of the members.
    has_writes: bool,
}

impl RaftLogIndex {
    fn read(&mut self, frame: &WalFrame) -> Result<()> {
        match frame.kind {
            WalFrameKind::Entry => {
                let kind = kind_of(frame)?;
                let entry = IndexedEntry { start: frame.start(), has_writes: kind == KIND_NORMAL };
                self.entries.insert(frame.index, entry);
            }
            WalFrameKind::Truncate => drop(self.entries.split_off(&frame.index)),
            WalFrameKind::State => {
                let mut reader = EntryReader { bytes: &frame.payload, offset: 0 };
                check_version(reader.get()?)?;
                let has_committed = reader.get::<u8>()? & FLAG_COMMITTED != 0;
                reader.offset = COMMITTED_OFFSET;
                self.committed = if has_committed { reader.get()? } else { 0 };
            }
            WalFrameKind::End | WalFrameKind::Close => {}
        }
        Ok(())
    }
}

fn check_version(version: u8) -> Result<()> {
    match version {
        VERSION => Ok(()),
        newer if newer > VERSION => Err(Error::new(
            Code::Unsupported,
            format!("Raft entry format {newer:#x} needs a newer BlockDB version"),
        )),
        _ => Err(malformed("not an entry of a Raft group")),
    }
}

fn kind_of(frame: &WalFrame) -> Result<u8> {
    let [version, kind, ..] = frame.payload[..] else { return Err(malformed("unexpected end")) };
    check_version(version)?;
    Ok(kind)
}

/// Applies the committed entries of the replicated log in the folder `dir`. The shard must be read-only and in the
/// state of its restart point.
pub fn replay(shard: &Shard, dir: &Path) -> Result<RaftReplayStats> {
    let vfs = &shard.env.host.vfs;
    let id = shard.env.database_id.0;
    let read = |visit: &mut dyn FnMut(WalFrame) -> Result<()>| {
        let mut visit_if_in_group = |frame: WalFrame| match frame.shard == shard.env.group {
            true => visit(frame),
            false => Ok(()),
        };
        wal::replay(vfs, dir, id, None, 0, &mut visit_if_in_group)
    };
    // The last committed entry is only known at the end of the log, so it is read twice.
    let mut log_index = RaftLogIndex::default();
    read(&mut |frame| log_index.read(&frame))?;
    let from = shard.snapshot().applied + 1;
    let committed = log_index.committed;
    let mut replayed = RaftReplayStats::default();
    if committed >= from {
        read(&mut |frame| {
            let is_valid = |entry: &IndexedEntry| entry.start == frame.start();
            let is_entry = frame.kind == WalFrameKind::Entry
                && (from..=committed).contains(&frame.index)
                && log_index.entries.get(&frame.index).is_some_and(is_valid);
            if is_entry {
                replay_frame(shard, &frame)?;
                replayed.applied += 1;
            }
            Ok(())
        })?;
    }
    let later = log_index.entries.range(committed.max(from - 1) + 1..);
    replayed.in_doubt = later.filter(|(_, entry)| entry.has_writes).count() as u64;
    // Applying the log has ended the write epoch. Readers have none.
    shard.committer.epoch.begin(0, 0);
    Ok(replayed)
}

fn replay_frame(shard: &Shard, frame: &WalFrame) -> Result<()> {
    let position = RaftPosition { term: frame.term, index: frame.index };
    match kind_of(frame)? {
        KIND_NORMAL => shard.apply_replicated(position, &frame.payload)?,
        KIND_MEMBERSHIP => {
            let members = frame.payload.slice(ENTRY_HEADER.len()..);
            shard.skip_replicated(position, Some(members));
        }
        _ => shard.skip_replicated(position, None),
    }
    Ok(())
}
