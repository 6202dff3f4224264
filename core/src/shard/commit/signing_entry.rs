//! Stages and applies the log entry that announces signed checkpoints. `entry/signed.rs` encodes it.

use crate::collection::{CollectionId, CollectionStatus};
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::Ordering;
use crate::shard::commit::committer::CommitOutcome;
use crate::shard::commit::entry_staging::{StagedEntry, StagedGroup};
use crate::shard::commit::state::CommitState;
use crate::shard::entry::signed::{TreeHead, encode_signing_entry};
use crate::shard::environment::ShardEnv;
use crate::shard::state::{CollectionView, ShardState};

/// Stages an entry with checkpoints that are about to be signed. The inner error rejects all of them.
pub(in crate::shard) fn stage_signing_entry(
    env: &ShardEnv,
    commit_state: &mut CommitState,
    staged_group: &mut StagedGroup,
    mut heads: Vec<(CollectionId, TreeHead)>,
) -> Result<Result<CommitOutcome>> {
    // A replica may have deleted a collection that has moved meanwhile.
    let is_in_this_group =
        |view: &CollectionView| view.descriptor.status != CollectionStatus::Moved;
    heads.retain(|(id, _)| commit_state.state.collections.get(id).is_some_and(is_in_this_group));
    for (id, new_head) in &heads {
        let view = commit_state.state.collections.get(id);
        if let Some(last) = view
            .and_then(|view| view.last_signed_checkpoint)
            .filter(|last| !last.may_precede(new_head))
        {
            return Ok(Err(Error::new(
                Code::IntegrityViolation,
                format!(
                    "collection {id}: a checkpoint of {} leaves was signed, so a contradicting \
                     one of {} leaves cannot be signed",
                    last.size, new_head.size
                ),
            )));
        }
    }
    staged_group.append(
        commit_state,
        env.shard_number,
        None,
        &encode_signing_entry(&heads).into(),
    )?;
    // Clients rely on the signature, so the entry must be durable in mode `interval` too.
    staged_group.needs_sync = true;
    staged_group.entries.push(StagedEntry::Checkpoints(heads));
    Ok(Ok(CommitOutcome::default()))
}

/// Applies an entry. Older checkpoints are skipped, because the restart point may contain newer ones. If the log is
/// being replayed, the notes with the signatures may not be durable.
pub(in crate::shard) fn apply_signing_entry(
    state: &mut ShardState,
    heads: &[(CollectionId, TreeHead)],
    is_replay: bool,
) -> Result<()> {
    for (id, new_head) in heads {
        let view = state
            .collections
            .get_mut(id)
            .ok_or_else(|| crate::shard::entry::unknown_collection_error(*id))?;
        if view.last_signed_checkpoint.is_none_or(|last| new_head.size > last.size) {
            view.last_signed_checkpoint = Some(*new_head);
            view.collection.has_unsynced_checkpoint_file.fetch_or(is_replay, Ordering::AcqRel);
        }
    }
    Ok(())
}
