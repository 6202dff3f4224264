//! The tables of keys and of indexes, and their manifest, as derived files. `background/flush_and_compaction.rs` makes them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{DerivedCheck, DerivedFiles};
use crate::error::{Code, Result};
use crate::host::cancel::Cancel;
use crate::lsm::manifest::MANIFEST_NAME;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::erasure::purge::purge_tables;
use crate::shard::erasure::tables::clean_tables;
use crate::shard::open_collection::OpenCollection;
use crate::shard::repair::online_rebuild::rebuild_tables_online;
use crate::shard::state::CollectionView;

pub(in crate::shard) struct DerivedTables;

impl DerivedFiles for DerivedTables {
    fn folder(&self) -> &'static str {
        "indexes"
    }

    fn owns(&self, collection: &OpenCollection, file: &Path) -> bool {
        let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let is_primary =
            name == MANIFEST_NAME || collection.table_files.parse_number(name).is_some();
        file.starts_with(collection.dir.join(self.folder()))
            || is_primary && file.parent() == Some(&collection.dir)
    }

    fn erase(
        &self,
        shard: &Shard,
        view: &CollectionView,
        due: &Positions,
        cancel: &dyn Cancel,
    ) -> Result<bool> {
        clean_tables(shard, view, due, cancel)
    }

    fn clear(&self, shard: &Shard, collection: &OpenCollection) -> Result<()> {
        purge_tables(shard, collection)
    }

    fn repair(
        &self,
        shard: &Shard,
        view: &CollectionView,
        _: &BTreeSet<PathBuf>,
        cancel: &dyn Cancel,
    ) -> Result<bool> {
        view.collection.lsm_state.lock().are_damaged = true;
        match rebuild_tables_online(shard, view, cancel) {
            Err(error) if error.code() == Code::Corrupt => {
                // The ledger does not contain all keys any more, and neither do the tables.
                view.collection.mark_keys_lost(error);
                Ok(true)
            }
            rebuilt => rebuilt,
        }
    }

    fn check<'v>(&self, _: &'v CollectionView) -> Result<Option<Box<dyn DerivedCheck + 'v>>> {
        Ok(None)
    }
}
