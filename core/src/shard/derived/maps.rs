//! The runs of maps as derived files. `shard/maps` keeps track of them.

pub(crate) mod commitment;
pub(crate) mod schedule;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use super::{DerivedCheck, DerivedFiles};
use crate::collection::Descriptor;
use crate::error::Result;
use crate::host::cancel::Cancel;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::derived::maps::schedule::RunBuilder;
use crate::shard::environment::ShardEnv;
use crate::shard::environment::paced_queue::PacedQueue;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;

pub(super) struct DerivedMaps;

impl DerivedFiles for DerivedMaps {
    fn folder(&self) -> &'static str {
        crate::maps::MAPS_FOLDER
    }

    fn queue<'e>(&self, env: &'e ShardEnv) -> Option<&'e PacedQueue> {
        Some(&env.map_queue)
    }

    /// The block may complete a unit.
    fn on_block(&self, env: &ShardEnv, view: &CollectionView, seqs: Range<u64>) {
        let unit = view.collection.unit_leaves();
        if view.descriptor.settings.provable && seqs.start / unit != seqs.end / unit {
            env.map_queue.add(view.collection.id, false);
        }
    }

    fn on_descriptor(
        &self,
        env: &ShardEnv,
        collection: &OpenCollection,
        old: Option<&Descriptor>,
        new: &Descriptor,
    ) {
        if new.settings.provable || old.is_some_and(|old| old.settings.provable) {
            env.map_queue.add_when_published(collection.id, false);
        }
    }

    fn build(&self, shard: &Shard, view: &CollectionView, cancel: &dyn Cancel) -> Result<bool> {
        RunBuilder::new(shard, view, &|| view.report_map_progress(&shard.env, cancel)).build_next()
    }

    fn erase(
        &self,
        shard: &Shard,
        view: &CollectionView,
        _: &Positions,
        cancel: &dyn Cancel,
    ) -> Result<bool> {
        view.collection
            .remove_erased_entries(&shard.env, &|| view.report_map_progress(&shard.env, cancel))
    }

    fn clear(&self, _: &Shard, collection: &OpenCollection) -> Result<()> {
        collection.remove_maps()
    }

    fn repair(
        &self,
        shard: &Shard,
        view: &CollectionView,
        damaged: &BTreeSet<PathBuf>,
        _: &dyn Cancel,
    ) -> Result<bool> {
        damaged
            .iter()
            .try_for_each(|file| view.collection.discard_run_file(&shard.env, file))
            .map(|()| true)
    }

    fn check<'v>(&self, _: &'v CollectionView) -> Result<Option<Box<dyn DerivedCheck + 'v>>> {
        Ok(None)
    }
}
