//! Verifies records that are in no block yet. After a crash only the log holds them, and a
//! read-only open keeps them in memory. `count` and `get` include these records, so a verification
//! looks up each of them. They have no stored hash yet: checksums protect them in the log.

use std::sync::Arc;

use crate::collection::CollectionStatus;
use crate::database::recovery_report::clock_skew_warning;
use crate::error::Result;
use crate::proof::LeafKind;
use crate::shard::pending_records::{PendingPart, pending_leaves};
use crate::shard::state::CollectionView;
use crate::verify::{Fault, Verification, VerifyReport, add_fault_once};

/// Records that were in no block when the verification began.
pub(crate) struct PendingCheck(Vec<Arc<PendingPart>>);

/// The number of records hashed by [`PendingCheck::finish`], and their bytes.
#[derive(Default)]
pub(crate) struct HashedPending {
    pub records: u64,
    pub body_bytes: u64,
}

impl PendingCheck {
    /// Collects the records before the ledger is read. Records that are sealed meanwhile are then
    /// found in the ledger.
    pub fn begin(view: &CollectionView) -> Self {
        PendingCheck(view.collection.pending.parts_from(0))
    }

    /// Hashes the records of `view` from `from_seq` on, where the ledger ended, and looks each up
    /// as `get` does.
    pub fn finish(
        self,
        verification: &Verification<'_>,
        view: &CollectionView,
        from_seq: u64,
        faults: &mut Vec<Fault>,
    ) -> Result<HashedPending> {
        let wal_dir = verification.shard.env.dir.join("log");
        let tables = view.collection.tables.load_full();
        let mut hashed = HashedPending::default();
        for part in self.0 {
            let record_slots = part.batch_part.record_slots.iter().zip(part.batch_part.first_seq..);
            for ((record_slot, seq), leaf) in
                record_slots.zip(pending_leaves(std::slice::from_ref(&part)))
            {
                if seq < from_seq || seq >= view.end_seq || leaf.kind != LeafKind::Record {
                    continue;
                }
                let key = record_slot.key(&part.payload).unwrap_or_default();
                // The rank orders the entries of one key in the tables: the revision, or `seq` if keys are personal.
                let rank = view.collection.table_entry_rank(leaf.revision.unwrap_or(1), seq);
                match tables.get_exact(key, rank, view.end_seq) {
                    Ok(Some(hit)) if hit.seq == seq => {}
                    Ok(_)
                        if view.collection.has_personal_keys && view.collection.is_erased(seq) => {}
                    Ok(_) => {
                        let detail = "a lookup of its key does not find this record".to_owned();
                        faults.push(Fault::in_file(view, wal_dir.clone(), Some(seq), detail));
                    }
                    // A table is damaged.
                    Err(error) => add_fault_once(&view.descriptor.name, &wal_dir, error, faults)?,
                }
                hashed.records += 1;
                hashed.body_bytes += leaf.body.len() as u64;
            }
        }
        Ok(hashed)
    }
}

impl Verification<'_> {
    /// Reports the removed end of the log, and commit times that differ from the machine's clock.
    pub(crate) fn report_recovery(&self, report: &mut VerifyReport) {
        report
            .not_checked
            .extend(self.database.recovery.torn_tail_warning(self.shard.env.read_only));
        report
            .not_checked
            .extend(clock_skew_warning(self.shard.clock_guard().commit_time_ahead_ms()));
    }

    /// Reports the first leaf that is dated in the future, and the last block before it. A restore
    /// up to that block excludes the wrong times.
    pub(crate) fn report_future_times(
        &self,
        view: &CollectionView,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let now_us = self.shard.env.host.clock.wall_us();
        let is_ahead =
            clock_skew_warning(self.shard.clock_guard().commit_time_ahead_ms().max(0)).is_some();
        if !is_ahead || view.descriptor.status != CollectionStatus::Live {
            return Ok(());
        }
        let first_future_seq = view.seq_at_time(now_us.saturating_add(1))?;
        if first_future_seq == view.end_seq {
            return Ok(());
        }
        let ledger = &view.collection.ledger;
        // Times never decrease, so a binary search finds the first block after the jump.
        let mut low = 0;
        let mut high = ledger.position().block_count;
        while low < high {
            let middle = low + (high - low) / 2;
            match ledger.header(middle)? {
                Some((header, _)) if header.timestamp <= now_us => low = middle + 1,
                _ => high = middle,
            }
        }
        let last_block_text = match low.checked_sub(1) {
            Some(block) => format!("block {block} is the last before them"),
            None => "no block is before them".to_owned(),
        };
        let name = &view.descriptor.name;
        report.not_checked.push(format!(
            "{name}: leaves from {first_future_seq} on are dated in the future; {last_block_text}"
        ));
        Ok(())
    }
}
