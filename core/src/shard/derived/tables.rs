//! The tables of keys and of indexes, and their manifest, as derived files. `background/flusher.rs` makes them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{Check, DerivedFiles};
use crate::error::{Code, Result};
use crate::host::cancel::Cancel;
use crate::lsm::manifest::MANIFEST_NAME;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::erasure::purge::purge_tables;
use crate::shard::erasure::tables::clean_tables;
use crate::shard::open_collection::OpenCollection;
use crate::shard::repair::heal::rebuild_in_use;
use crate::shard::state::View;

pub(in crate::shard) struct Tables;

impl DerivedFiles for Tables {
    fn folder(&self) -> &'static str {
        "indexes"
    }

    fn owns(&self, collection: &OpenCollection, file: &Path) -> bool {
        let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let is_of_keys = name == MANIFEST_NAME || collection.files.number(name).is_some();
        file.starts_with(collection.dir.join(self.folder()))
            || is_of_keys && file.parent() == Some(&collection.dir)
    }

    fn erase(
        &self,
        shard: &Shard,
        view: &View,
        due: &Positions,
        cancel: &dyn Cancel,
    ) -> Result<bool> {
        clean_tables(shard, view, due, cancel)
    }

    fn clear(&self, shard: &Shard, collection: &OpenCollection) -> Result<()> {
        purge_tables(shard, collection)
    }

    fn discard(
        &self,
        shard: &Shard,
        view: &View,
        _: &BTreeSet<PathBuf>,
        cancel: &dyn Cancel,
    ) -> Result<bool> {
        view.collection.table_work.lock().are_damaged = true;
        match rebuild_in_use(shard, view, cancel) {
            Err(error) if error.code() == Code::Corrupt => {
                // The ledger does not contain all keys any more, and neither do the tables.
                view.collection.lose_keys(error);
                Ok(true)
            }
            rebuilt => rebuilt,
        }
    }

    fn check<'v>(&self, _: &'v View) -> Result<Option<Box<dyn Check + 'v>>> {
        Ok(None)
    }
}
