//! The steps after the data of a scheduled backup is stored, and before the backup reports success.

use std::sync::Arc;

use blockdb::Result;
use blockdb::unstable::Database;
use blockdb_storage::ObjectStoreOptions;

use super::destination::BackupDestination;
use super::ownership;
use super::plan::BackupPlan;
use super::recovery_needs::RecoveryNeeds;
use super::state_file::DestinationState;

/// Makes sure that a restore finds the backup of `time_us`, and adds the keys and settings to it. This blocks.
pub fn complete_backup(plan: &BackupPlan, database: &Arc<Database>, time_us: i64) -> Result<()> {
    ownership::confirm(&plan.first_destination, &plan.destination, database)?;
    let options = plan.destination.store_options();
    // This comes first, because the earlier place may be another spelling of this one. It may also be gone for good.
    let mut state = DestinationState::load(database, &plan.first_destination.to_string())?;
    for earlier in std::mem::take(&mut state.earlier).into_iter().chain([state]) {
        if let Err(error) = mark_earlier_destination(earlier, plan, database, &options) {
            tracing::warn!(%error, "a restore from the earlier backup.place will not name the new one");
        }
    }
    RecoveryNeeds::record(
        database,
        &plan.destination.to_string(),
        &options,
        time_us,
        Some(&plan.schedule),
    )
}

/// After a change of `backup.place` or of its service, notes the new address in the earlier destination. A link would be
/// more convenient, but a copy of the folder with a new place would then redirect the restores of its original. The
/// original's next backup removes this note.
fn mark_earlier_destination(
    earlier: DestinationState,
    plan: &BackupPlan,
    database: &Database,
    options: &ObjectStoreOptions,
) -> Result<()> {
    let place = plan.first_destination.to_string();
    let is_other_service =
        earlier.endpoint.is_some() && earlier.endpoint != plan.destination.endpoint();
    if earlier.destination == place && !is_other_service {
        return Ok(());
    }
    let moved_to = Some(options.describe(&place));
    let endpoint = earlier.endpoint.clone().or_else(|| options.endpoint.clone());
    let options = &ObjectStoreOptions { endpoint, ..options.clone() };
    let is_node = database.restart_point_member_state().is_some();
    let own_backup_us = earlier.last_backup_us;
    let earlier = BackupDestination::open(&earlier.destination, options.clone())?;
    let Some(earlier) = ownership::owned_by(&earlier, database)? else { return Ok(()) };
    let address = earlier.to_string();
    let Some(needs) = RecoveryNeeds::read(&address, options)? else { return Ok(()) };
    let is_from_other_server = !is_node
        && needs.next_backup_us.is_some()
        && own_backup_us.is_some_and(|own_us| needs.backup_us > own_us);
    if is_from_other_server || (address == plan.destination.to_string() && !is_other_service) {
        return Ok(());
    }
    RecoveryNeeds { moved_to, ..needs }.write(&address, options)
}
