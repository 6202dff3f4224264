//! Reads the states of a backup folder, so that a direct backup can take them over. Each state is a beginning of the logs of the
//! database, so the database supplies all blocks.

use std::path::Path;

use super::catalog::StateObject;
use crate::backup::lineage::with_temporary_keys;
use crate::backup::restore::{load_backup, read_descriptors};
use crate::backup::snapshot::{BackupSnapshot, SourceCollection};
use crate::backup::{earlier_states, history_mismatch_error, partial, validate_existing_backup};
use crate::disk::damage::none_if_corrupt;
use crate::error::{Code, Result};
use crate::shard::Shard;
use crate::shard::restart_point::{PartialBackup, RestartPoint};
use crate::shard::state::directory::ShardDirectory;

/// The intact states of the backup in `dir`, oldest first. `root_shard` is group 0 on this machine. Errors name `address`.
pub(super) fn read_states(
    root_shard: &Shard,
    dir: &Path,
    address: &str,
) -> Result<Vec<StateObject>> {
    let database_id = root_shard.env.system_collection_id;
    let restart_points = with_temporary_keys(&root_shard.env.host, |vfs| {
        let newest = match load_backup(vfs, dir) {
            // Its first run was interrupted.
            Err(error) if error.code() == Code::NotFound => return Ok(Vec::new()),
            loaded => validate_existing_backup(Some(loaded?), database_id, Path::new(address))?,
        };
        let mut restart_points = Vec::new();
        for time in earlier_states::list_times(vfs, dir, &newest)? {
            let state = earlier_states::load_state_at(vfs, dir, database_id, &newest, time);
            restart_points.extend(none_if_corrupt(state)?);
        }
        Result::<_>::Ok(restart_points)
    })?;
    let states = restart_points.into_iter().map(partial::without_skipped_collections);
    states.map(|state| convert(root_shard, state, Path::new(address))).collect()
}

fn convert(root_shard: &Shard, state: RestartPoint, address: &Path) -> Result<StateObject> {
    let database_id = root_shard.env.system_collection_id;
    let system_view = root_shard.snapshot().collections[&database_id].clone();
    let system_ledger = &system_view.collection.ledger;
    let system_end_seq = state.ledger_positions.get(&database_id).map_or(0, |end| end.end_seq);
    let mut descriptors = read_descriptors(system_ledger, system_end_seq)?;
    state.merge_other_group_descriptors(&mut descriptors);
    // The first descriptor of the system collection is not stored.
    descriptors.entry(database_id).or_insert_with(|| (*system_view.descriptor).clone());
    let directory = ShardDirectory::from_ledger(system_ledger, system_end_seq)?;

    let mut collections = Vec::new();
    for (id, end) in &state.ledger_positions {
        let missing_error =
            || history_mismatch_error(address, format!("collection {id} is missing"));
        let descriptor = descriptors.remove(id).ok_or_else(missing_error)?;
        let group = if state.other_group_descriptors.iter().any(|it| it.id == *id) {
            // The directory does not name the groups of dropped collections. Any shard can restore them.
            let placement = directory.placements.get(&descriptor.name).map(|it| it.group);
            let mut candidates = placement.into_iter().chain(directory.groups.keys().copied());
            candidates.find(|group| *group != 0).unwrap_or(1)
        } else {
            0
        };
        // A restore takes the text of a checkpoint from the catalog.
        let last_checkpoint = state.signed_tree_heads.get(id).map(|head| (*head, String::new()));
        let (end_seq, head_hash) = (end.end_seq, end.head_hash);
        collections
            .push((group, SourceCollection { descriptor, end_seq, head_hash, last_checkpoint }));
    }
    let partial =
        state.partial_backup.map(|it| PartialBackup { historic_collections: Vec::new(), ..it });
    let snapshot = BackupSnapshot { time_us: state.last_time_us, collections, partial };
    Ok(StateObject { snapshot, clock: state.clock_record })
}
