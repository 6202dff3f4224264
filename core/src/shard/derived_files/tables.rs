//! The tables of keys and of indexes, and their manifest, as derived files. `background/flush_and_compaction.rs` makes them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{DerivedCheck, DerivedFiles};
use crate::error::{Code, Result};
use crate::host::cancel::Cancellation;
use crate::lsm::manifest::MANIFEST_NAME;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::erasure::purge::purge_tables;
use crate::shard::erasure::tables::remove_erased_table_entries;
use crate::shard::open_collection::OpenCollection;
use crate::shard::repair::online_rebuild::rebuild_tables_online;
use crate::shard::state::CollectionView;

pub(in crate::shard) struct DerivedTables;

impl DerivedFiles for DerivedTables {
    fn folder_name(&self) -> &'static str {
        "indexes"
    }

    fn owns_file(&self, collection: &OpenCollection, file: &Path) -> bool {
        let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let is_key_table_or_manifest =
            name == MANIFEST_NAME || collection.table_files.parse_number(name).is_some();
        file.starts_with(collection.dir.join(self.folder_name()))
            || is_key_table_or_manifest && file.parent() == Some(&collection.dir)
    }

    fn erase(
        &self,
        shard: &Shard,
        view: &CollectionView,
        erased: &Positions,
        cancel: &dyn Cancellation,
    ) -> Result<bool> {
        remove_erased_table_entries(shard, view, erased, cancel)
    }

    fn delete_all(&self, shard: &Shard, collection: &OpenCollection) -> Result<()> {
        purge_tables(shard, collection)
    }

    fn repair(
        &self,
        shard: &Shard,
        view: &CollectionView,
        _: &BTreeSet<PathBuf>,
        cancel: &dyn Cancellation,
    ) -> Result<bool> {
        view.collection.lsm_state.lock().has_damaged_tables = true;
        match rebuild_tables_online(shard, view, cancel) {
            Err(error) if error.code() == Code::Corrupt => {
                // The ledger does not contain all keys any more, and neither do the tables.
                view.collection.mark_keys_lost(error);
                Ok(true)
            }
            result => result,
        }
    }

    fn begin_check<'v>(&self, _: &'v CollectionView) -> Result<Option<Box<dyn DerivedCheck + 'v>>> {
        Ok(None)
    }
}
