//! Columns as derived files. `shard/columns` does the work.

mod check;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use super::{DerivedCheck, DerivedFiles};
use crate::collection::{CollectionDescriptor, CollectionStatus};
use crate::error::Result;
use crate::host::cancel::{CancelFlag, Cancellation};
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::columns::COLUMNS_FOLDER;
use crate::shard::derived_files::columns::check::ColumnCheck;
use crate::shard::environment::ShardEnv;
use crate::shard::environment::paced_queue::PacedQueue;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;

pub(super) struct DerivedColumns;

impl DerivedFiles for DerivedColumns {
    fn folder_name(&self) -> &'static str {
        COLUMNS_FOLDER
    }

    fn build_queue<'e>(&self, env: &'e ShardEnv) -> Option<&'e PacedQueue> {
        Some(&env.column_context.queue)
    }

    /// The block may complete a stripe, or make the collection large enough for columns.
    fn on_block_written(&self, env: &ShardEnv, view: &CollectionView, seqs: Range<u64>) {
        let collection = &view.collection;
        let stripe_rows = view.collection.columns.stripe_rows();
        let is_due = seqs.start / stripe_rows != seqs.end / stripe_rows
            || seqs.contains(&(collection.columns.min_leaves_for_columns() - 1));
        if is_due && collection.may_have_columns(&view.descriptor) {
            // The last argument makes the build urgent.
            env.column_context.queue.add(collection.id, collection.columns.has_import_begun());
        }
    }

    fn on_descriptor(
        &self,
        env: &ShardEnv,
        collection: &OpenCollection,
        old: Option<&CollectionDescriptor>,
        new: &CollectionDescriptor,
    ) {
        let is_changed = old.is_some_and(|old| {
            (&old.settings.columns, old.settings.revisions)
                != (&new.settings.columns, new.settings.revisions)
        });
        if collection.may_have_columns(new) {
            env.column_context.queue.add_when_published(collection.id, is_changed);
        }
    }

    fn build(
        &self,
        shard: &Shard,
        view: &CollectionView,
        cancel: &dyn Cancellation,
    ) -> Result<bool> {
        Ok(view.descriptor.status == CollectionStatus::Live
            && view.build_columns(&shard.env, false, cancel)?)
    }

    fn build_at_close(&self, env: &ShardEnv, view: &CollectionView) -> Option<Result<bool>> {
        let is_due = view.descriptor.settings.columns.is_some()
            || view.collection.columns.should_build_all_at_close();
        is_due.then(|| view.build_columns(env, true, &CancelFlag::default()))
    }

    fn erase(
        &self,
        _: &Shard,
        view: &CollectionView,
        _: &Positions,
        _: &dyn Cancellation,
    ) -> Result<bool> {
        view.collection.remove_erased_columns(&view.descriptor.settings).map(|()| true)
    }

    fn delete_all(&self, _: &Shard, collection: &OpenCollection) -> Result<()> {
        collection.remove_columns()
    }

    fn repair(
        &self,
        _: &Shard,
        view: &CollectionView,
        damaged: &BTreeSet<PathBuf>,
        _: &dyn Cancellation,
    ) -> Result<bool> {
        let collection = &view.collection;
        let files = view.collection.column_files()?;
        let files = files.values().filter(|file| damaged.contains(&collection.column_path(file)));
        files.for_each(|file| collection.discard_column(file));
        Ok(true)
    }

    fn begin_check<'v>(
        &self,
        view: &'v CollectionView,
    ) -> Result<Option<Box<dyn DerivedCheck + 'v>>> {
        Ok(Some(Box::new(ColumnCheck::new(view)?)))
    }
}
