//! Gives the logs of a replica new origins, before it continues without the majority of its group.
//!
//! The lost replicas may have signed leaves that this one lacks. Its own last entries may even be some that the group
//! has replaced. So it must sign nothing more under the old origins. Each log gets a new generation, as after a
//! restore (`shard/incarnation.rs`).
//!
//! This runs while the replica is stopped, and has no signer. All other replicas of the group are later copies of this
//! one.

use std::collections::BTreeMap;

use crate::archive::CLAIMS_FILE;
use crate::collection::{CollectionId, Descriptor, Status};
use crate::disk::found::remove_found;
use crate::error::{Code, Error, Result, Storage};
use crate::ledger::Followed;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::archive::destinations;
use crate::shard::commit::acts::Act;
use crate::shard::incarnation::{
    COLLECTIONS_OF_ENTRY_MAX, Cause, record_incarnations, record_lost_purges,
};
use crate::shard::open_collection::cosigned;
use crate::shard::open_collection::note_file::note_path;
use crate::shard::state::directory::Directory;
use crate::shard::state::{ShardState, View};
use crate::sorting::ColdSort;

/// Begins the generation `generation` of each log that can still grow. The same entry erases the records that
/// `missed_erasures` returns for this log, and those whose documents have left the archive. A collection whose objects
/// are purged is purged. It can be repeated after a crash.
pub fn renew_logs(
    shard: &Shard,
    incarnation: u64,
    directory: &Directory,
    missed: &mut dyn FnMut(&View) -> Result<Positions>,
) -> Result<()> {
    let act = Act::begin(shard)?;
    // The new leaves name the roots of the old logs.
    end_blocks(shard)?;
    let state = shard.snapshot();
    let may_grow = |view: &&View| matches!(view.descriptor.status, Status::Live | Status::Leaving);
    let mut views: Vec<&View> = state.collections.values().filter(may_grow).collect();
    // The system collection comes first, because the descriptors of the others are records of it.
    views.cold_sort_by_key(|view| (view.collection.id != state.system, view.collection.id));
    let ids: Vec<CollectionId> = views.iter().map(|view| view.collection.id).collect();
    views.retain(|view| view.descriptor.incarnation() < incarnation);
    views.iter().try_for_each(|view| view.collection.check_end())?;
    let mut purged = Vec::new();
    for view in state.collections.values().filter(|view| view.descriptor.status == Status::Dropped)
    {
        purged.extend(follow_archive(shard, view)?.is_purged.then_some(view.collection.id));
    }
    for views in views.chunks(COLLECTIONS_OF_ENTRY_MAX) {
        let mut erased = BTreeMap::new();
        for &view in views {
            let followed = follow_archive(shard, view)?;
            if followed.is_purged {
                purged.push(view.collection.id);
                continue;
            }
            let mut lost = followed.missing_since;
            lost.add(&missed(view)?);
            erased.extend((!lost.is_empty()).then_some((view.collection.id, lost)));
        }
        record_incarnations(&act, views, incarnation, Cause::Recovery, &erased)?;
    }

    // The lost replicas have purged these, so their archived records are gone.
    end_blocks(shard)?;
    purged.cold_sort();
    let state = shard.snapshot();
    for ids in purged.chunks(COLLECTIONS_OF_ENTRY_MAX) {
        record_lost_purges(&act, &ids.iter().map(|id| &state.collections[id]).collect::<Vec<_>>())?;
    }

    // The replica may have missed that a collection has left. A signature of its copy would replace the log in the
    // other group.
    let state = shard.snapshot();
    for view in ids.iter().filter_map(|id| state.live(*id)) {
        if !directory.lets_sign(shard.env.group, &view.descriptor) {
            let descriptor = Descriptor::clone(&view.descriptor);
            act.record(&Descriptor { status: Status::Leaving, ..descriptor }, None)?;
        }
    }
    end_blocks(shard)?;
    forget_checkpoints(shard, &ids)
}

/// What the lost replicas have removed from the archive. They may also have moved segments that are still local here.
fn follow_archive(shard: &Shard, view: &View) -> Result<Followed> {
    let mut followed =
        view.collection.ledger.follow_archive(&|error| error.code() == Code::Corrupt)?;
    if view.collection.id != shard.env.database_id {
        for to in destinations(&shard.env, view.collection.id)? {
            if !shard.env.archive.is_mounted(&to.place, &to.folder)? {
                let detail = format!(
                    "the archive {} is empty, so the erasures of the lost nodes cannot be repeated; mount it, and repeat the recovery. If \
                     it is lost for good, first delete the file {CLAIMS_FILE} in the folder of the node",
                    to.place.address()
                );
                return Err(Error::new(Code::PreconditionFailed, detail));
            }
            view.collection.ledger.follow_unused(&to, &mut followed)?;
        }
    }
    Ok(followed)
}

/// Makes an empty group begin with the generation `generation` of its system collection. It replaces a group without
/// any replica.
pub fn begin_empty(shard: &Shard, incarnation: u64) -> Result<()> {
    let act = Act::begin(shard)?;
    let state = shard.snapshot();
    let descriptor = Descriptor::clone(&state.collections[&state.system].descriptor);
    act.record(&Descriptor { predecessors: incarnation - 1, ..descriptor }, None)
}

fn end_blocks(shard: &Shard) -> Result<()> {
    shard.seal_all()?;
    shard.write_blocks().map(drop)
}

/// Removes the checkpoints of the old logs. The restart point covers all entries, so no replay brings them back.
fn forget_checkpoints(shard: &Shard, ids: &[CollectionId]) -> Result<()> {
    let vfs = &*shard.env.host.vfs;
    for id in ids {
        let collection = shard.collection(*id)?;
        remove_found(vfs, &note_path(&collection))?;
        remove_found(vfs, &cosigned::path(&collection.dir))?;
        vfs.sync_dir(&collection.dir).during("sync folder", &collection.dir)?;
    }
    let mut commit_state = shard.committer.lock_state();
    let mut state = ShardState::clone(&commit_state.state);
    for id in ids {
        state.collections.get_mut(id).expect("only a running replica removes collections").signed =
            None;
    }
    shard.publish(&mut commit_state, state);
    drop(commit_state);
    shard.make_restart_point()
}
