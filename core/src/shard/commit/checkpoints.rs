//! Stages and applies the log entry that announces signed checkpoints. `entry/signed.rs` encodes it.

use crate::collection::{CollectionId, Status};
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::Ordering;
use crate::shard::commit::committer::Committed;
use crate::shard::commit::stage::{Stage, Staged};
use crate::shard::commit::state::CommitState;
use crate::shard::entry::signed::{Signed, encode_signed};
use crate::shard::environment::Environment;
use crate::shard::state::{ShardState, View};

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
        let view =
            state.collections.get_mut(id).ok_or_else(|| crate::shard::entry::unknown(*id))?;
        if view.signed.is_none_or(|last| next.size > last.size) {
            view.signed = Some(*next);
            view.collection.has_unsynced_note.fetch_or(is_replay, Ordering::AcqRel);
        }
    }
    Ok(())
}
