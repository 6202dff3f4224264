//! Gives the logs of a replica new origins, before it continues without the majority of its group.
//!
//! The lost replicas may have signed leaves that this one lacks. Its own last entries may even be some that the group
//! has replaced. So it must sign nothing more under the old origins. Each log gets a new generation, as after a
//! restore (`shard/log_generation.rs`).
//!
//! This runs while the replica is stopped, and has no signer. All other replicas of the group are later copies of this
//! one.

use std::collections::BTreeMap;

use crate::archive::OWNERSHIP_CLAIMS_FILE;
use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::disk::if_exists::remove_if_exists;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::ledger::MissingDocuments;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::archive::all_archive_destinations;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::log_generation::{
    COLLECTIONS_PER_ENTRY_MAX, GenerationCause, record_generations, record_lost_purges,
};
use crate::shard::open_collection::checkpoint_file::checkpoint_note_path;
use crate::shard::open_collection::cosigned_file;
use crate::shard::state::directory::ShardDirectory;
use crate::shard::state::{CollectionView, ShardState};
use crate::sorting::SizeOptimizedSort;

/// Begins the generation `generation` of each log that can still grow. The same entry erases the records that
/// `missed_erasures` returns for this log, and those whose documents have left the archive. A collection whose objects
/// are purged is purged. It can be repeated after a crash.
pub fn begin_new_generation(
    shard: &Shard,
    generation: u64,
    directory: &ShardDirectory,
    missed_erasures: &mut dyn FnMut(&CollectionView) -> Result<Positions>,
) -> Result<()> {
    let admin_op = AdminOp::begin(shard)?;
    // The new leaves name the roots of the old logs.
    seal_and_write_blocks(shard)?;
    let state = shard.snapshot();
    let may_grow = |view: &&CollectionView| {
        matches!(view.descriptor.status, CollectionStatus::Live | CollectionStatus::MovingOut)
    };
    let mut views: Vec<&CollectionView> = state.collections.values().filter(may_grow).collect();
    // The system collection comes first, because the descriptors of the others are records of it.
    views.size_optimized_sort_by_key(|view| {
        (view.collection.id != state.system_collection_id, view.collection.id)
    });
    let ids: Vec<CollectionId> = views.iter().map(|view| view.collection.id).collect();
    views.retain(|view| view.descriptor.log_generation() < generation);
    views.iter().try_for_each(|view| view.collection.check_appendable())?;
    let mut purged_ids = Vec::new();
    for view in state
        .collections
        .values()
        .filter(|view| view.descriptor.status == CollectionStatus::Dropped)
    {
        purged_ids.extend(archive_removals(shard, view)?.is_purged.then_some(view.collection.id));
    }
    for views in views.chunks(COLLECTIONS_PER_ENTRY_MAX) {
        let mut lost_erasures = BTreeMap::new();
        for &view in views {
            let removals = archive_removals(shard, view)?;
            if removals.is_purged {
                purged_ids.push(view.collection.id);
                continue;
            }
            let mut lost_positions = removals.newly_missing_documents;
            lost_positions.add(&missed_erasures(view)?);
            lost_erasures.extend(
                (!lost_positions.is_empty()).then_some((view.collection.id, lost_positions)),
            );
        }
        record_generations(
            &admin_op,
            views,
            generation,
            GenerationCause::Recovery,
            &lost_erasures,
        )?;
    }

    // The lost replicas have purged these, so their archived records are gone.
    seal_and_write_blocks(shard)?;
    purged_ids.size_optimized_sort();
    let state = shard.snapshot();
    for ids in purged_ids.chunks(COLLECTIONS_PER_ENTRY_MAX) {
        record_lost_purges(
            &admin_op,
            &ids.iter().map(|id| &state.collections[id]).collect::<Vec<_>>(),
        )?;
    }

    // The replica may have missed that a collection has left. A signature of its copy would replace the log in the
    // other group.
    let state = shard.snapshot();
    for view in ids.iter().filter_map(|id| state.live_view(*id)) {
        if !directory.may_sign(shard.env.group_id, &view.descriptor) {
            let descriptor = CollectionDescriptor::clone(&view.descriptor);
            admin_op.commit_descriptor(
                &CollectionDescriptor { status: CollectionStatus::MovingOut, ..descriptor },
                None,
            )?;
        }
    }
    seal_and_write_blocks(shard)?;
    delete_checkpoints(shard, &ids)
}

/// What the lost replicas have removed from the archive. They may also have moved segments that are still local here.
fn archive_removals(shard: &Shard, view: &CollectionView) -> Result<MissingDocuments> {
    let mut removals = view
        .collection
        .ledger
        .switch_to_newest_archive_objects(&|error| error.code() == Code::Corrupt)?;
    if view.collection.id != shard.env.system_collection_id {
        for destination in all_archive_destinations(&shard.env, view.collection.id)? {
            if !shard.env.archive.is_mounted(&destination.object_store, &destination.folder)? {
                let detail = format!(
                    "the archive {} is empty, so the erasures of the lost nodes cannot be repeated; mount it, and repeat the recovery. If \
                     it is lost for good, first delete the file {OWNERSHIP_CLAIMS_FILE} in the folder of the node",
                    destination.object_store.address()
                );
                return Err(Error::new(Code::PreconditionFailed, detail));
            }
            view.collection.ledger.scan_unreferenced_objects(&destination, &mut removals)?;
        }
    }
    Ok(removals)
}

/// Makes an empty group begin with the generation `generation` of its system collection. It replaces a group without
/// any replica.
pub fn begin_empty_group(shard: &Shard, generation: u64) -> Result<()> {
    let admin_op = AdminOp::begin(shard)?;
    let state = shard.snapshot();
    let descriptor =
        CollectionDescriptor::clone(&state.collections[&state.system_collection_id].descriptor);
    // A descriptor stores its log generation as the number of earlier logs with the same name.
    admin_op.commit_descriptor(
        &CollectionDescriptor { predecessor_count: generation - 1, ..descriptor },
        None,
    )
}

fn seal_and_write_blocks(shard: &Shard) -> Result<()> {
    shard.seal_all()?;
    shard.write_sealed_blocks().map(drop)
}

/// Removes the checkpoints of the old logs. The restart point covers all entries, so no replay brings them back.
fn delete_checkpoints(shard: &Shard, ids: &[CollectionId]) -> Result<()> {
    let vfs = &*shard.env.host.vfs;
    for id in ids {
        let collection = shard.collection(*id)?;
        remove_if_exists(vfs, &checkpoint_note_path(&collection))?;
        remove_if_exists(vfs, &cosigned_file::cosigned_file_path(&collection.dir))?;
        vfs.sync_dir(&collection.dir).during("sync folder", &collection.dir)?;
    }
    let mut commit_state = shard.committer.lock_state();
    let mut state = ShardState::clone(&commit_state.state);
    for id in ids {
        state
            .collections
            .get_mut(id)
            .expect("only a running replica removes collections")
            .last_signed_checkpoint = None;
    }
    shard.publish(&mut commit_state, state);
    drop(commit_state);
    shard.make_restart_point()
}
