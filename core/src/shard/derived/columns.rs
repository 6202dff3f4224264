//! Columns as derived files. `shard/columns` does the work.

mod check;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use super::{Check, DerivedFiles};
use crate::collection::{Descriptor, Status};
use crate::error::Result;
use crate::host::cancel::{Cancel, CancelFlag};
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::columns::FOLDER;
use crate::shard::derived::columns::check::ColumnCheck;
use crate::shard::environment::Environment;
use crate::shard::environment::paced::PacedQueue;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::View;

pub(super) struct Columns;

impl DerivedFiles for Columns {
    fn folder(&self) -> &'static str {
        FOLDER
    }

    fn queue<'e>(&self, env: &'e Environment) -> Option<&'e PacedQueue> {
        Some(&env.columns.queue)
    }

    /// The block may complete a stripe, or make the collection large enough for columns.
    fn note_block(&self, env: &Environment, view: &View, seqs: Range<u64>) {
        let collection = &view.collection;
        let rows = view.collection.columns.stripe_rows();
        let is_due = seqs.start / rows != seqs.end / rows
            || seqs.contains(&(collection.columns.rows_min() - 1));
        if is_due && collection.may_have_columns(&view.descriptor) {
            env.columns.queue.add(collection.id, collection.columns.has_import());
        }
    }

    fn note_descriptor(
        &self,
        env: &Environment,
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

    fn make(&self, shard: &Shard, view: &View, cancel: &dyn Cancel) -> Result<bool> {
        Ok(view.descriptor.status == Status::Live
            && view.make_columns(&shard.env, false, cancel)?)
    }

    fn make_at_close(&self, env: &Environment, view: &View) -> Option<Result<bool>> {
        let is_due =
            view.descriptor.settings.columns.is_some() || view.collection.columns.are_all_due();
        is_due.then(|| view.make_columns(env, true, &CancelFlag::default()))
    }

    fn erase(&self, _: &Shard, view: &View, _: &Positions, _: &dyn Cancel) -> Result<bool> {
        view.collection.remove_erased_columns(&view.descriptor.settings).map(|()| true)
    }

    fn clear(&self, _: &Shard, collection: &OpenCollection) -> Result<()> {
        collection.remove_columns()
    }

    fn discard(
        &self,
        _: &Shard,
        view: &View,
        damaged: &BTreeSet<PathBuf>,
        _: &dyn Cancel,
    ) -> Result<bool> {
        let collection = &view.collection;
        let files = view.collection.column_files()?;
        let files = files.values().filter(|file| damaged.contains(&collection.column_path(file)));
        files.for_each(|file| collection.discard_column(file));
        Ok(true)
    }

    fn check<'v>(&self, view: &'v View) -> Result<Option<Box<dyn Check + 'v>>> {
        Ok(Some(Box::new(ColumnCheck::new(view)?)))
    }
}
