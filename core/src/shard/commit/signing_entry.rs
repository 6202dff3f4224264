//! Stages and applies the log entry that announces signed checkpoints. `entry/signed.rs` encodes it.

use crate::collection::{CollectionId, CollectionStatus};
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::Ordering;
use crate::shard::commit::committer::CommitOutcome;
use crate::shard::commit::stage::{StagedEntry, StagedGroup};
use crate::shard::commit::state::CommitState;
use crate::shard::entry::signed::{TreeHead, encode_signing_entry};
use crate::shard::environment::ShardEnv;
use crate::shard::state::{CollectionView, ShardState};

/// Stages an entry with checkpoints that are about to be signed. The inner error rejects all of them.
pub(in crate::shard) fn stage_signing_entry(
    env: &ShardEnv,
    commit_state: &mut CommitState,
    stage: &mut StagedGroup,
    mut heads: Vec<(CollectionId, TreeHead)>,
) -> Result<Result<CommitOutcome>> {
    // A replica may have deleted a collection that has moved meanwhile.
    let is_here = |view: &CollectionView| view.descriptor.status != CollectionStatus::Moved;
    heads.retain(|(id, _)| commit_state.state.collections.get(id).is_some_and(is_here));
    for (id, next) in &heads {
        let view = commit_state.state.collections.get(id);
        if let Some(last) =
            view.and_then(|view| view.signed_head).filter(|last| !last.may_precede(next))
        {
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
    stage.append(commit_state, env.shard_number, None, &encode_signing_entry(&heads).into())?;
    // Clients rely on the signature, so the entry must be durable in mode `interval` too.
    stage.needs_sync = true;
    stage.entries.push(StagedEntry::Checkpoints(heads));
    Ok(Ok(CommitOutcome::default()))
}

/// Applies an entry. Older checkpoints are skipped, because the restart point may contain newer ones. If the log is
/// being replayed, the notes with the signatures may not be durable.
pub(in crate::shard) fn apply_signing_entry(
    state: &mut ShardState,
    heads: &[(CollectionId, TreeHead)],
    is_replay: bool,
) -> Result<()> {
    for (id, next) in heads {
        let view =
            state.collections.get_mut(id).ok_or_else(|| crate::shard::entry::unknown(*id))?;
        if view.signed_head.is_none_or(|last| next.size > last.size) {
            view.signed_head = Some(*next);
            view.collection.has_unsynced_note.fetch_or(is_replay, Ordering::AcqRel);
        }
    }
    Ok(())
}
