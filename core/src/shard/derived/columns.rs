//! Columns as derived files. `shard/columns` does the work.

mod check;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use super::{DerivedCheck, DerivedFiles};
use crate::collection::{CollectionStatus, Descriptor};
use crate::error::Result;
use crate::host::cancel::{Cancel, CancelFlag};
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::columns::FOLDER;
use crate::shard::derived::columns::check::ColumnCheck;
use crate::shard::environment::ShardEnv;
use crate::shard::environment::paced_queue::PacedQueue;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;

pub(super) struct DerivedColumns;

impl DerivedFiles for DerivedColumns {
    fn folder(&self) -> &'static str {
        FOLDER
    }

    fn queue<'e>(&self, env: &'e ShardEnv) -> Option<&'e PacedQueue> {
        Some(&env.columns.queue)
    }

    /// The block may complete a stripe, or make the collection large enough for columns.
    fn on_block(&self, env: &ShardEnv, view: &CollectionView, seqs: Range<u64>) {
        let collection = &view.collection;
        let rows = view.collection.columns.stripe_rows();
        let is_due = seqs.start / rows != seqs.end / rows
            || seqs.contains(&(collection.columns.rows_min() - 1));
        if is_due && collection.may_have_columns(&view.descriptor) {
            env.columns.queue.add(collection.id, collection.columns.has_import());
        }
    }

    fn on_descriptor(
        &self,
        env: &ShardEnv,
        collection: &OpenCollection,
        old: Option<&Descriptor>,
        new: &Descriptor,
    ) {
        let is_changed = old.is_some_and(|old| {
            (&old.settings.columns, old.settings.revisions)
                != (&new.settings.columns, new.settings.revisions)
        });
        if collection.may_have_columns(new) {
            env.columns.queue.add_when_published(collection.id, is_changed);
        }
    }

    fn build(&self, shard: &Shard, view: &CollectionView, cancel: &dyn Cancel) -> Result<bool> {
        Ok(view.descriptor.status == CollectionStatus::Live
            && view.build_columns(&shard.env, false, cancel)?)
    }

    fn build_at_close(&self, env: &ShardEnv, view: &CollectionView) -> Option<Result<bool>> {
        let is_due = view.descriptor.settings.columns.is_some()
            || view.collection.columns.builds_all_at_close();
        is_due.then(|| view.build_columns(env, true, &CancelFlag::default()))
    }

    fn erase(
        &self,
        _: &Shard,
        view: &CollectionView,
        _: &Positions,
        _: &dyn Cancel,
    ) -> Result<bool> {
        view.collection.remove_erased_columns(&view.descriptor.settings).map(|()| true)
    }

    fn clear(&self, _: &Shard, collection: &OpenCollection) -> Result<()> {
        collection.remove_columns()
    }

    fn repair(
        &self,
        _: &Shard,
        view: &CollectionView,
        damaged: &BTreeSet<PathBuf>,
        _: &dyn Cancel,
    ) -> Result<bool> {
        let collection = &view.collection;
        let files = view.collection.column_files()?;
        let files = files.values().filter(|file| damaged.contains(&collection.column_path(file)));
        files.for_each(|file| collection.discard_column(file));
        Ok(true)
    }

    fn check<'v>(&self, view: &'v CollectionView) -> Result<Option<Box<dyn DerivedCheck + 'v>>> {
        Ok(Some(Box::new(ColumnCheck::new(view)?)))
    }
}
