//! Compares a restored state with the rest of its backup, for the report.

use std::collections::BTreeMap;

use super::RestoreReport;
use crate::collection::name::is_reserved;
use crate::collection::{CollectionId, CollectionStatus, Descriptor};
use crate::database::Database;
use crate::document::Timestamp;
use crate::error::Result;

impl RestoreReport {
    /// Adds a warning if the restored state, that of `state_us`, is from before `requested_time`.
    pub(in crate::backup) fn warn_if_older(
        mut self,
        state_us: i64,
        requested_time: Option<Timestamp>,
    ) -> Self {
        if let Some(requested_time) =
            requested_time.filter(|requested_time| state_us < requested_time.micros())
        {
            let cause = match self.is_earlier {
                true => "only the stored states of this backup are consistent",
                false => "the backup ends there, and all of it was restored",
            };
            self.since.insert(
                0,
                format!("warning: this state is from before {requested_time}, because {cause}"),
            );
        }
        self
    }

    /// Names the collections that were dropped, purged or created between the `restored` descriptors and the `newest`
    /// ones.
    pub(super) fn add_collection_changes(
        &mut self,
        restored: &BTreeMap<CollectionId, Descriptor>,
        newest: &BTreeMap<CollectionId, Descriptor>,
    ) {
        for (id, Descriptor { name, status, .. }) in newest {
            // The copy of a monitor can keep the documents of a purged collection.
            let is_missing = self.collections.iter().all(|collection| collection.name != *name);
            let outcome = match (restored.get(id).map(|earlier| earlier.status), status) {
                (Some(CollectionStatus::Live), CollectionStatus::Purged) if is_missing => {
                    "was purged since, so the backup no longer has its documents"
                }
                (Some(CollectionStatus::Live), CollectionStatus::Dropped) if !is_missing => {
                    "was dropped since, and is back"
                }
                (None, CollectionStatus::Live) if !is_reserved(name) => {
                    "was created since, and is left out"
                }
                _ => continue,
            };
            self.since.push(format!("the collection {name:?} {outcome}"));
        }
    }

    /// Subtracts the erased records of the restored `database` from the counts, and names those that were erased after
    /// its state.
    pub(super) fn count_readable(&mut self, database: &Database) -> Result<()> {
        let state = database.shard.snapshot();
        for restored in &mut self.collections {
            let collection = &state.by_name(&restored.name)?.collection;
            let mut erased_since = 0;
            for leaf in &collection.erasures.load_full().leaves {
                let records = collection.erasure_at(leaf.seq)?.records;
                restored.records = restored.records.saturating_sub(records);
                if leaf.seq >= restored.leaves {
                    erased_since += records;
                }
            }
            if erased_since > 0 {
                self.since.push(format!(
                    "records of {:?} that were erased or have expired since, and stay erased: {erased_since}",
                    restored.name
                ));
            }
        }
        Ok(())
    }
}
