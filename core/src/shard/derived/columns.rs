//! Columns as derived files. `shard/columns` does the work.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

use super::{Check, DerivedFiles};
use crate::collection::{Descriptor, Status};
use crate::error::Result;
use crate::host::cancel::Cancel;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::background::paced::PacedQueue;
use crate::shard::columns::{ColumnCheck, FOLDER};
use crate::shard::core::Core;
use crate::shard::environment::Environment;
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
        let (core, rows) = (&view.core, view.core.columns.stripe_rows());
        let is_due =
            seqs.start / rows != seqs.end / rows || seqs.contains(&(core.columns.rows_min() - 1));
        if is_due && core.may_have_columns(&view.descriptor) {
            env.columns.queue.add(core.id, false);
        }
    }

    fn note_descriptor(
        &self,
        env: &Environment,
        core: &Core,
        old: Option<&Descriptor>,
        new: &Descriptor,
    ) {
        let is_changed = old.is_some_and(|old| {
            (&old.settings.columns, old.settings.revisions)
                != (&new.settings.columns, new.settings.revisions)
        });
        if core.may_have_columns(new) {
            env.columns.queue.add_when_published(core.id, is_changed);
        }
    }

    fn make(&self, shard: &Shard, view: &View, cancel: &Cancel) -> Result<bool> {
        Ok(view.descriptor.status == Status::Live
            && view.make_columns(&shard.env, false, cancel)?)
    }

    fn erase(&self, _: &Shard, view: &View, _: &Positions, _: &Cancel) -> Result<bool> {
        view.core.remove_erased_columns().map(|()| true)
    }

    fn clear(&self, _: &Shard, core: &Core) -> Result<()> {
        core.remove_columns()
    }

    fn discard(
        &self,
        _: &Shard,
        view: &View,
        damaged: &BTreeSet<PathBuf>,
        _: &Cancel,
    ) -> Result<bool> {
        let (core, files) = (&view.core, view.core.column_files()?);
        let files = files.values().filter(|file| damaged.contains(&core.column_path(file)));
        files.for_each(|file| core.discard_column(file));
        Ok(true)
    }

    fn check<'v>(&self, view: &'v View) -> Result<Option<Box<dyn Check + 'v>>> {
        Ok(Some(Box::new(ColumnCheck::new(view)?)))
    }
}
