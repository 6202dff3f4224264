//! What a database must know about the restore that created it. The restore itself is in `backup/`.

pub(crate) mod retention;

use std::path::Path;

use crate::collection::CollectionId;
use crate::document::{Document, Value};
use crate::error::{Error, Result};
use crate::ledger::BodySlot;
use crate::proof::LeafKind;
use crate::shard::Shard;
use crate::shard::state::CollectionView;

/// The record of the system collection with the position at which a restore in a further group has begun a new log.
pub(crate) fn log_key(id: CollectionId, incarnation: u64) -> String {
    format!("restore/log/{id}/{incarnation}")
}

/// The value of a record that `backup/sharded_restore.rs` has written in group 0.
pub(crate) fn recorded(root: &Shard, key: &str) -> Result<Option<Value>> {
    let state = root.snapshot();
    let found = state.collections[&state.system_id].get(key.as_bytes(), None)?;
    let Some(BodySlot::Live { body, .. }) = found.map(|leaf| leaf.slot) else { return Ok(None) };
    Ok(Document::from_canonical(body)?.try_to_object()?.get("value").cloned())
}

/// The position of the leaf that begins a generation of a log, if a further group has restored it. In group 0, this
/// leaf has the time of the descriptor instead.
pub(crate) fn generation_start_seq(
    root: &Shard,
    view: &CollectionView,
    incarnation: u64,
) -> Result<Option<u64>> {
    let seq = recorded(root, &log_key(view.collection.id, incarnation))?;
    let seq = seq.as_ref().and_then(Value::as_i64).map(i64::unsigned_abs);
    // A later restore can have ended the log at an earlier block.
    let Some(seq) = seq.filter(|seq| *seq < view.end_seq) else { return Ok(None) };
    Ok((view.collection.read_leaf(seq)?.kind == LeafKind::Incarnation).then_some(seq))
}

/// The error for a folder whose restore is running or was interrupted.
pub(crate) fn unfinished(dir: &Path) -> Error {
    let dir = dir.display();
    Error::invalid(format!(
        "the restore into {dir} has not finished; if it was interrupted, delete this folder, and repeat the restore \
         with the same options: `blockdb --db {dir} restore BACKUP`. If it had an archive, `blockdb archive --clean` \
         then names the objects that it has left there"
    ))
}
