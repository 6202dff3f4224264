//! Applies a file of erasures to a replica that continues without the majority of its group, and may have missed some
//! of them.
//!
//! Only completed erasures are repeated. A postponed one may wait for a hold that the replica has missed too.

use super::{AppliedErasures, ErasureFile, has_retention_rules, records_with_documents};
use crate::collection::{CollectionId, CollectionStatus};
use crate::error::{Code, Error, Result};
use crate::proof::Positions;
use crate::shard::erasure::postponed::postponed_positions;
use crate::shard::state::CollectionView;

impl ErasureFile {
    /// Reads a file for a recovery in the database `database_id`.
    pub fn for_recovery(text: &str, database_id: CollectionId) -> Result<ErasureFile> {
        let file = ErasureFile::parse(text)?;
        if file.database_id != database_id {
            return Err(Error::invalid(format!(
                "the file of erasures belongs to the database {}, and this is {database_id}; use the file that `blockdb \
                 erasures` has printed for this cluster",
                file.database_id
            )));
        }
        Ok(file)
    }

    /// Returns the records of `view` whose erasure the replica has missed. All its leaves must be in blocks. Adds the
    /// result to `applied`.
    pub fn missed_erasures(
        &self,
        view: &CollectionView,
        applied: &mut AppliedErasures,
    ) -> Result<Positions> {
        let descriptor = &*view.descriptor;
        let name = &view.descriptor.name;
        let Some(entry) = self.find_collection(descriptor.id) else {
            return Ok(Positions::default());
        };
        let mut mismatched_block_count = 0;
        let mut find_live_records = |blocks| {
            let is_ignorable = |error: &Error| error.code() == Code::Corrupt;
            records_with_documents(
                blocks,
                descriptor,
                (&view.collection.ledger, &is_ignorable),
                view.end_seq,
                &mut mismatched_block_count,
            )
        };
        let mut erased = find_live_records(&entry.blocks[..])?;
        let mut postponed = find_live_records(&entry.postponed[..])?;
        let known_erasures = view.collection.erasures.load_full();
        erased.remove(&known_erasures.positions);
        for handled in [&known_erasures.positions, &erased, &postponed_positions(view)?] {
            postponed.remove(handled);
        }
        let mut warn = |warning: String| applied.not_applied.push(format!("{name}: {warning}"));
        if mismatched_block_count > 0 {
            warn(format!(
                "{mismatched_block_count} blocks in the file of erasures differ from those of this replica, so their records were kept. \
                 Repeat these erasures"
            ));
        }
        if !postponed.is_empty() {
            warn(format!(
                "the postponed erasure of {} records is lost. Set the holds again, and then repeat it",
                postponed.count()
            ));
        }
        if entry.status != CollectionStatus::Live {
            warn(format!(
                "the collection was dropped, and is back. When all groups are recovered, and `describe` shows the id {}, run \
                 `blockdb drop {name}` again",
                descriptor.id
            ));
        }
        let is_other_lineage = mismatched_block_count > 0 && has_retention_rules(descriptor)
            || !entry.lineage.may_override_retention(descriptor, view.end_seq);
        if is_other_lineage && !erased.is_empty() {
            warn(format!(
                "{} listed records were kept, because the collection has a minimum age or a hold, and the file is from a log \
                 that does not continue this replica. Repeat these erasures",
                erased.count()
            ));
            return Ok(Positions::default());
        }
        applied.records += erased.count();
        Ok(erased)
    }
}
