//! The runs of maps as derived files. `shard/maps` keeps track of them.

pub(crate) mod schedule;
pub(crate) mod stating;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use super::{Check, DerivedFiles};
use crate::collection::Descriptor;
use crate::error::Result;
use crate::host::cancel::Cancel;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::derived::maps::schedule::RunBuilder;
use crate::shard::environment::Environment;
use crate::shard::environment::paced::PacedQueue;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::View;

pub(super) struct Maps;

impl DerivedFiles for Maps {
    fn folder(&self) -> &'static str {
        crate::maps::FOLDER
    }

    fn queue<'e>(&self, env: &'e Environment) -> Option<&'e PacedQueue> {
        Some(&env.maps)
    }

    /// The block may complete a unit.
    fn note_block(&self, env: &Environment, view: &View, seqs: Range<u64>) {
        let unit = view.collection.unit_leaves();
        if view.descriptor.settings.provable && seqs.start / unit != seqs.end / unit {
            env.maps.add(view.collection.id, false);
        }
    }

    fn note_descriptor(
        &self,
        env: &Environment,
        collection: &OpenCollection,
        old: Option<&Descriptor>,
        new: &Descriptor,
    ) {
        if new.settings.provable || old.is_some_and(|old| old.settings.provable) {
            env.maps.add_when_published(collection.id, false);
        }
    }

    fn make(&self, shard: &Shard, view: &View, cancel: &dyn Cancel) -> Result<bool> {
        RunBuilder::new(shard, view, &|| view.go_on_mapping(&shard.env, cancel)).build_next()
    }

    fn erase(
        &self,
        shard: &Shard,
        view: &View,
        _: &Positions,
        cancel: &dyn Cancel,
    ) -> Result<bool> {
        view.collection
            .remove_erased_entries(&shard.env, &|| view.go_on_mapping(&shard.env, cancel))
    }

    fn clear(&self, _: &Shard, collection: &OpenCollection) -> Result<()> {
        collection.remove_maps()
    }

    fn discard(
        &self,
        shard: &Shard,
        view: &View,
        damaged: &BTreeSet<PathBuf>,
        _: &dyn Cancel,
    ) -> Result<bool> {
        damaged
            .iter()
            .try_for_each(|file| view.collection.discard_run_file(&shard.env, file))
            .map(|()| true)
    }

    fn check<'v>(&self, _: &'v View) -> Result<Option<Box<dyn Check + 'v>>> {
        Ok(None)
    }
}
