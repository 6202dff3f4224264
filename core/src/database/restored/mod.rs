//! What a database must know about the restore that created it. The restore itself is in `backup/`.

pub(crate) mod retention;

use std::path::Path;

use crate::collection::CollectionId;
use crate::document::{Document, Value};
use crate::error::{Error, Result};
use crate::ledger::LedgerBodySlot;
use crate::proof::LeafKind;
use crate::shard::Shard;
use crate::shard::state::CollectionView;

/// The key of the system record with the position at which a restore has begun a new log, in a group
/// other than 0.
pub(crate) fn restored_log_record_key(id: CollectionId, generation: u64) -> String {
    format!("restore/log/{id}/{generation}")
}

/// The value of a record that `backup/sharded_restore.rs` has written in group 0.
pub(crate) fn read_restore_record(group_zero_shard: &Shard, key: &str) -> Result<Option<Value>> {
    let state = group_zero_shard.snapshot();
    let stored_leaf = state.collections[&state.system_collection_id].get(key.as_bytes(), None)?;
    let Some(LedgerBodySlot::Live { body, .. }) = stored_leaf.map(|leaf| leaf.body_slot) else {
        return Ok(None);
    };
    Ok(Document::from_canonical(body)?.try_to_object()?.get("value").cloned())
}

/// The position of the leaf that begins a generation of a log, if a group other than 0 has restored it. In
/// group 0, this leaf has the time of the descriptor instead.
pub(crate) fn generation_start_seq(
    group_zero_shard: &Shard,
    view: &CollectionView,
    generation: u64,
) -> Result<Option<u64>> {
    let seq = read_restore_record(
        group_zero_shard,
        &restored_log_record_key(view.collection.id, generation),
    )?;
    let seq = seq.as_ref().and_then(Value::as_i64).map(i64::unsigned_abs);
    // A later restore can have ended the log at an earlier block.
    let Some(seq) = seq.filter(|seq| *seq < view.end_seq) else { return Ok(None) };
    // A leaf of the kind `LeafKind::Incarnation` begins a log generation.
    Ok((view.collection.read_leaf_without_body(seq)?.kind == LeafKind::Incarnation).then_some(seq))
}

/// The error for a folder whose restore is running or was interrupted.
pub(crate) fn unfinished_restore_error(dir: &Path) -> Error {
    let dir = dir.display();
    Error::invalid(format!(
        "the restore into {dir} has not finished; if it was interrupted, delete this folder, and repeat the restore \
         with the same options: `blockdb --db {dir} restore BACKUP`. If it had an archive, `blockdb archive --clean` \
         then names the objects that it has left there"
    ))
}
