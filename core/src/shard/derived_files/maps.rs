//! The runs of maps as derived files. `shard/maps` keeps track of them. A *run* is the file of a map for one
//! range of leaves. Full runs consist of whole *units* of 65,536 leaves.

pub(crate) mod commitment;
pub(crate) mod schedule;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use super::{DerivedCheck, DerivedFiles};
use crate::collection::CollectionDescriptor;
use crate::error::Result;
use crate::host::cancel::Cancellation;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::derived_files::maps::schedule::RunBuilder;
use crate::shard::environment::ShardEnv;
use crate::shard::environment::paced_queue::{NextStep, PacedQueue};
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;

pub(super) struct DerivedMaps;

impl DerivedFiles for DerivedMaps {
    fn folder_name(&self) -> &'static str {
        crate::maps::MAPS_FOLDER
    }

    fn build_queue<'e>(&self, env: &'e ShardEnv) -> Option<&'e PacedQueue> {
        Some(&env.map_queue)
    }

    /// The block may complete a unit.
    fn on_block_written(&self, env: &ShardEnv, view: &CollectionView, seqs: Range<u64>) {
        let leaves_per_unit = view.collection.leaves_per_shortest_run();
        if view.descriptor.settings.provable
            && seqs.start / leaves_per_unit != seqs.end / leaves_per_unit
        {
            env.map_queue.add(view.collection.id, false);
        }
    }

    fn on_descriptor(
        &self,
        env: &ShardEnv,
        collection: &OpenCollection,
        old: Option<&CollectionDescriptor>,
        new: &CollectionDescriptor,
    ) {
        if new.settings.provable || old.is_some_and(|old| old.settings.provable) {
            env.map_queue.add_when_published(collection.id, false);
        }
    }

    fn build(
        &self,
        shard: &Shard,
        view: &CollectionView,
        cancel: &dyn Cancellation,
    ) -> Result<NextStep> {
        let report_progress = || view.report_map_progress(&shard.env, cancel);
        RunBuilder::new(shard, view, &report_progress).build_next().map(NextStep::from)
    }

    fn erase(
        &self,
        shard: &Shard,
        view: &CollectionView,
        _: &Positions,
        cancel: &dyn Cancellation,
    ) -> Result<bool> {
        view.collection
            .remove_erased_map_entries(&shard.env, &|| view.report_map_progress(&shard.env, cancel))
    }

    fn delete_all(&self, _: &Shard, collection: &OpenCollection) -> Result<()> {
        collection.remove_maps()
    }

    fn repair(
        &self,
        shard: &Shard,
        view: &CollectionView,
        damaged: &BTreeSet<PathBuf>,
        _: &dyn Cancellation,
    ) -> Result<bool> {
        damaged
            .iter()
            .try_for_each(|file| view.collection.discard_run_file(&shard.env, file))
            .map(|()| true)
    }

    fn begin_check<'v>(&self, _: &'v CollectionView) -> Result<Option<Box<dyn DerivedCheck + 'v>>> {
        Ok(None)
    }
}
