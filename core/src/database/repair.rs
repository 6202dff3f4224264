//! Repair: opens a database, rebuilds all data that is derived from the ledgers, and closes it.
//! User data is only in the ledgers and the log. Tables, indexes, tiles, statistics and rendered
//! files can be rebuilt.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::collection::SYSTEM_COLLECTION_NAME;
use crate::database::{Database, Options};
use crate::error::Result;
use crate::shard::environment::repair_scope::RepairScope;
use crate::shard::repair::rebuild::RepairedCollection;
use crate::shard::state::collection_not_found_error;
use crate::sorting::SizeOptimizedSort;

/// The result of a repair.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairReport {
    /// The rebuilt data, by collection.
    pub collections: Vec<RepairedCollection>,
}

impl Options {
    /// Rebuilds tables, indexes, tiles, statistics and rendered files from the ledgers, for all
    /// collections or only for `collection`. The database must not be open elsewhere.
    ///
    /// Errors: `not_found`, `collection_not_found`, and `corrupt` if the ledger of the system
    /// collection is damaged. Lost records of other collections are in the report.
    pub fn repair(&self, dir: impl AsRef<Path>, collection: Option<&str>) -> Result<RepairReport> {
        let scope = match collection {
            None => RepairScope::All,
            Some(name) => RepairScope::Named(name.to_owned()),
        };
        let mut options = self.clone();
        options.create_if_missing = false;
        options.read_only = false;
        options.repair_scope = Some(scope);
        let database = Database::open(dir.as_ref(), &options)?;
        let mut collections = database.shard.recovery.take_repaired_collections();
        for group in database.groups.open_groups() {
            collections.extend(group.shard.recovery.take_repaired_collections());
        }
        collections.size_optimized_sort_by(|a, b| a.name.cmp(&b.name));
        if let Some(name) = collection {
            let is_repaired = collections.iter().any(|repaired| repaired.name == name);
            if !is_repaired && name != SYSTEM_COLLECTION_NAME {
                return Err(collection_not_found_error(name));
            }
        }
        database.close()?;
        Ok(RepairReport { collections })
    }
}
