//! Signed checkpoints in the log. Before a checkpoint is signed, its size and root are logged and synced. So no crash,
//! restart or other replica can lead to a second signature for a smaller tree, or for another root with the same size.
//! Restart points contain the last signed checkpoint of each collection.
//!
//! Entry: `7, count u16`, then per checkpoint `collection 16, size u64, root 32`, little-endian.

use crate::collection::{CollectionId, Status};
use crate::disk::fields::{Field, Short, fields};
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::Ordering;
use crate::proof::Hash;
use crate::shard::commit::committer::Committed;
use crate::shard::commit::entry::{Reader, TAG_SIGNED};
use crate::shard::commit::stage::{Stage, Staged};
use crate::shard::commit::state::CommitState;
use crate::shard::environment::Environment;
use crate::shard::state::{ShardState, View};

/// The size and the root of a Merkle log, which a checkpoint signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signed {
    /// Number of leaves.
    pub size: u64,
    /// Merkle root over these leaves.
    pub root: Hash,
}
fields!(Signed { size, root });

/// Maximum number of checkpoints in one entry. The entry stores their number in 16 bits.
pub const SIGNED_OF_ENTRY_MAX: usize = 10_000;

/// Encodes an entry.
pub fn encode_signed(all: &[(CollectionId, Signed)]) -> Vec<u8> {
    let mut out = Vec::with_capacity(3 + all.len() * 56);
    (TAG_SIGNED, Short(all.to_vec())).put(&mut out);
    out
}

/// Decodes an entry after its first byte.
pub(in crate::shard) fn decode_signed(
    reader: &mut Reader<'_>,
) -> Result<Vec<(CollectionId, Signed)>> {
    let Short(all) = reader.get()?;
    reader.end()?;
    Ok(all)
}

impl Signed {
    /// Whether `next` may be signed after this checkpoint.
    fn admits(&self, next: &Signed) -> bool {
        next.size > self.size || next == self
    }
}

/// Stages an entry with checkpoints that are about to be signed. The inner error rejects all of them.
pub(in crate::shard) fn stage_signed(
    env: &Environment,
    commit_state: &mut CommitState,
    stage: &mut Stage,
    mut all: Vec<(CollectionId, Signed)>,
) -> Result<Result<Committed>> {
    // A replica may have deleted a collection that has moved meanwhile.
    let is_here = |view: &View| view.descriptor.status != Status::Moved;
    all.retain(|(id, _)| commit_state.state.collections.get(id).is_some_and(is_here));
    for (id, next) in &all {
        let view = commit_state.state.collections.get(id);
        if let Some(last) = view.and_then(|view| view.signed).filter(|last| !last.admits(next)) {
            return Ok(Err(Error::new(
                Code::IntegrityViolation,
                format!(
                    "collection {id}: a checkpoint of {} leaves was signed, so a contradicting \
                     one of {} leaves cannot be signed",
                    last.size, next.size
                ),
            )));
        }
    }
    stage.append(commit_state, env.shard_number, None, &encode_signed(&all).into())?;
    // Clients rely on the signature, so the entry must be durable in mode `interval` too.
    stage.built_on = true;
    stage.entries.push(Staged::Signed(all));
    Ok(Ok(Committed::default()))
}

/// Applies an entry. Older checkpoints are skipped, because the restart point may contain newer ones. If the log is
/// being replayed, the notes with the signatures may not be durable.
pub(in crate::shard) fn apply_signed(
    state: &mut ShardState,
    all: &[(CollectionId, Signed)],
    is_replay: bool,
) -> Result<()> {
    for (id, next) in all {
        let view = state
            .collections
            .get_mut(id)
            .ok_or_else(|| crate::shard::commit::apply::unknown(*id))?;
        if view.signed.is_none_or(|last| next.size > last.size) {
            view.signed = Some(*next);
            view.collection.has_unsynced_note.fetch_or(is_replay, Ordering::AcqRel);
        }
    }
    Ok(())
}
