//! Compares a restored state with the rest of its backup, for the report.

use std::collections::BTreeMap;

use super::RestoreReport;
use crate::collection::name::is_reserved_name;
use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::database::Database;
use crate::document::Timestamp;
use crate::error::Result;

impl RestoreReport {
    /// Adds a warning if the restored state, that of `state_time_us`, is from before `requested_time`.
    pub(in crate::backup) fn warn_if_older(
        mut self,
        state_time_us: i64,
        requested_time: Option<Timestamp>,
    ) -> Self {
        if let Some(requested_time) =
            requested_time.filter(|requested_time| state_time_us < requested_time.micros())
        {
            let cause = if self.is_earlier {
                "only the stored states of this backup are consistent"
            } else {
                "the backup ends there, and all of it was restored"
            };
            self.since.insert(
                0,
                format!("warning: this state is from before {requested_time}, because {cause}"),
            );
        }
        self
    }

    /// Names the collections that were dropped, purged or created between `restored_descriptors` and
    /// `newest_descriptors`.
    pub(super) fn add_collection_changes(
        &mut self,
        restored_descriptors: &BTreeMap<CollectionId, CollectionDescriptor>,
        newest_descriptors: &BTreeMap<CollectionId, CollectionDescriptor>,
    ) {
        for (id, CollectionDescriptor { name, status, .. }) in newest_descriptors {
            // The copy of a monitor can keep the documents of a purged collection.
            let is_missing = self.collections.iter().all(|collection| collection.name != *name);
            let outcome = match (restored_descriptors.get(id).map(|earlier| earlier.status), status)
            {
                (Some(CollectionStatus::Live), CollectionStatus::Purged) if is_missing => {
                    "was purged since, so it is left out"
                }
                (Some(CollectionStatus::Live), CollectionStatus::Dropped) if !is_missing => {
                    "was dropped since, and is back"
                }
                (None, CollectionStatus::Live) if !is_reserved_name(name) => {
                    "was created since, and is left out"
                }
                _ => continue,
            };
            self.since.push(format!("the collection {name:?} {outcome}"));
        }
    }

    /// Subtracts the erased records of the restored `database` from the counts, and names those that were erased after
    /// its state.
    pub(super) fn subtract_erased_records(&mut self, database: &Database) -> Result<()> {
        let state = database.shard.snapshot();
        for restored in &mut self.collections {
            let collection = &state.by_name(&restored.name)?.collection;
            let mut later_erased_count = 0;
            for leaf in &collection.erasures.load_full().leaves {
                let erased_record_count = collection.erasure_at(leaf.seq)?.records;
                restored.records = restored.records.saturating_sub(erased_record_count);
                if leaf.seq >= restored.leaves {
                    later_erased_count += erased_record_count;
                }
            }
            if later_erased_count > 0 {
                self.since.push(format!(
                    "records of {:?} that were erased or have expired since, and stay erased: {later_erased_count}",
                    restored.name
                ));
            }
        }
        Ok(())
    }
}
