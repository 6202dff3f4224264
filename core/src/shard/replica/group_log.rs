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
use crate::shard::entry::{Reader, malformed};
use crate::shard::member::LogPosition;
use crate::shard::replica::agreed::ENTRY_HEAD;
use crate::wal::{self, Frame, FrameKind, Position};

/// The format version at the beginning of each payload.
const VERSION: u8 = ENTRY_HEAD[0];
const KIND_NORMAL: u8 = ENTRY_HEAD[1];
const KIND_MEMBERSHIP: u8 = 2;
/// The flag of a state with a committed entry, and the offset of its index.
const FLAG_COMMITTED: u8 = 4;
const COMMITTED_OFFSET: usize = 34;

/// The entries of a replicated log that were applied, and the remaining ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// Number of applied entries.
    pub applied: u64,
    /// Number of later entries with writes. The node does not know whether they are committed.
    pub unknown: u64,
}

/// The positions of the valid entries of a group, and its last committed entry.
#[derive(Default)]
struct Contents {
    /// The entries by their Raft index.
    entries: BTreeMap<u64, IndexedEntry>,
    committed: u64,
}

struct IndexedEntry {
    /// The start of its frame in the log.
    start: Position,
    /// False for a blank entry and for a change of the members.
    has_writes: bool,
}

impl Contents {
    fn read(&mut self, frame: &Frame) -> Result<()> {
        match frame.kind {
            FrameKind::Entry => {
                let kind = kind_of(frame)?;
                let entry = IndexedEntry { start: frame.start(), has_writes: kind == KIND_NORMAL };
                self.entries.insert(frame.index, entry);
            }
            FrameKind::Truncate => drop(self.entries.split_off(&frame.index)),
            FrameKind::State => {
                let mut reader = Reader { bytes: &frame.payload, at: 0 };
                check_version(reader.get()?)?;
                let has_committed = reader.get::<u8>()? & FLAG_COMMITTED != 0;
                reader.at = COMMITTED_OFFSET;
                self.committed = if has_committed { reader.get()? } else { 0 };
            }
            FrameKind::End | FrameKind::Close => {}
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

fn kind_of(frame: &Frame) -> Result<u8> {
    let [version, kind, ..] = frame.payload[..] else { return Err(malformed("unexpected end")) };
    check_version(version)?;
    Ok(kind)
}

/// Applies the committed entries of the replicated log in the folder `dir`. The shard must be read-only and in the
/// state of its restart point.
pub fn replay(shard: &Shard, dir: &Path) -> Result<Replayed> {
    let vfs = &shard.env.host.vfs;
    let id = shard.env.database_id.0;
    let read = |each: &mut dyn FnMut(Frame) -> Result<()>| {
        let mut of_group = |frame: Frame| match frame.shard == shard.env.group {
            true => each(frame),
            false => Ok(()),
        };
        wal::replay(vfs, dir, id, None, 0, &mut of_group)
    };
    // The last committed entry is only known at the end of the log, so it is read twice.
    let mut contents = Contents::default();
    read(&mut |frame| contents.read(&frame))?;
    let from = shard.snapshot().applied + 1;
    let committed = contents.committed;
    let mut replayed = Replayed::default();
    if committed >= from {
        read(&mut |frame| {
            let is_valid = |entry: &IndexedEntry| entry.start == frame.start();
            let is_entry = frame.kind == FrameKind::Entry
                && (from..=committed).contains(&frame.index)
                && contents.entries.get(&frame.index).is_some_and(is_valid);
            if is_entry {
                replay_agreed(shard, &frame)?;
                replayed.applied += 1;
            }
            Ok(())
        })?;
    }
    let later = contents.entries.range(committed.max(from - 1) + 1..);
    replayed.unknown = later.filter(|(_, entry)| entry.has_writes).count() as u64;
    // Applying the log has ended the write epoch. Readers have none.
    shard.committer.epoch.begin(0, 0);
    Ok(replayed)
}

fn replay_agreed(shard: &Shard, frame: &Frame) -> Result<()> {
    let position = LogPosition { term: frame.term, index: frame.index };
    match kind_of(frame)? {
        KIND_NORMAL => shard.apply_agreed(position, &frame.payload)?,
        KIND_MEMBERSHIP => {
            let members = frame.payload.slice(ENTRY_HEAD.len()..);
            shard.pass_agreed(position, Some(members));
        }
        _ => shard.pass_agreed(position, None),
    }
    Ok(())
}
