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
use crate::shard::environment::paced_queue::{NextStep, PacedQueue};
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;

pub(super) struct DerivedColumns;

/// Whether the collection has column files, or a setting that may name some.
fn has_columns(collection: &OpenCollection, descriptor: &CollectionDescriptor) -> bool {
    descriptor.settings.columns.is_some() || collection.columns.has_folder()
}

impl DerivedFiles for DerivedColumns {
    fn folder_name(&self) -> &'static str {
        COLUMNS_FOLDER
    }

    fn build_queue<'e>(&self, env: &'e ShardEnv) -> Option<&'e PacedQueue> {
        Some(&env.column_context.queue)
    }

    /// The block may make a stripe due, or make the collection large enough for columns.
    fn on_block_written(&self, env: &ShardEnv, view: &CollectionView, seqs: Range<u64>) {
        let collection = &view.collection;
        let columns = &collection.columns;
        let context = &env.column_context;
        context.load.record_leaves(env.host.clock.monotonic_us(), seqs.end - seqs.start);
        columns.mark_new_from(seqs.start);
        let passes_multiple_of = |rows: u64| seqs.start / rows != seqs.end / rows;
        if passes_multiple_of(columns.min_leaves_for_columns())
            && (has_columns(collection, &view.descriptor) || collection.is_large(env))
        {
            let is_urgent = columns.has_import_begun() && passes_multiple_of(columns.stripe_rows());
            context.queue.add(collection.id, is_urgent);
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
            old.settings.columns != new.settings.columns
                || (old.settings.revisions != new.settings.revisions
                    && has_columns(collection, new))
        });
        if is_changed {
            collection.columns.mark_new_from(0);
        }
        let may_catch_up = env.should_catch_up_columns && collection.is_large(env);
        if is_changed || may_catch_up || has_columns(collection, new) {
            env.column_context.queue.add_when_published(collection.id, is_changed);
        }
    }

    fn build(
        &self,
        shard: &Shard,
        view: &CollectionView,
        cancel: &dyn Cancellation,
    ) -> Result<NextStep> {
        if view.descriptor.status != CollectionStatus::Live {
            return Ok(NextStep::None);
        }
        view.build_columns(&shard.env, None, cancel)
    }

    fn build_at_close(
        &self,
        env: &ShardEnv,
        view: &CollectionView,
        deadline_us: u64,
    ) -> Option<Result<NextStep>> {
        let collection = &view.collection;
        let may_get_columns = collection.columns.has_folder() || collection.is_large(env);
        let is_due = view.descriptor.settings.columns.is_some()
            || (may_get_columns && collection.has_due_stripes());
        is_due.then(|| view.build_columns(env, Some(deadline_us), &CancelFlag::default()))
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
