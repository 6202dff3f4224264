//! The state of a database at a moment between two backups.
//!
//! In one group, all leaves of a transaction have the same commit time, and the times of a log never decrease. So the
//! leaves up to a time are a state that the database really had. Several groups have several clocks, so only their
//! stored states are consistent.

use std::collections::BTreeMap;
use std::path::Path;

use super::single_ledger::add_archive_outage_advice;
use super::{RestoreSource, read_descriptors};
use crate::collection::CollectionStatus;
use crate::database::Options;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::ledger::{Ledger, LedgerPosition};
use crate::shard::restart_point::RestartPoint;
use crate::shard::state::directory::ShardDirectory;

impl RestoreSource<'_> {
    /// Returns the state at `time`, which is before the end of the ledgers, for a restore into `dir`. Its logs can end
    /// within a block. Returns `None` if the database had several groups then, or if the backup lacks one of its logs.
    pub(in crate::backup) fn restart_point_at(
        &self,
        options: &Options,
        dir: &Path,
        time: Timestamp,
    ) -> Result<Option<RestartPoint>> {
        let ledgers = options.backup_ledgers(self.dir, dir)?;
        let is_lost = |error: &Error| options.is_data_loss(error);
        let latest_restart_point = &self.newest_restart_point;
        let system_end = latest_restart_point
            .ledger_positions
            .get(&self.database_id)
            .copied()
            .unwrap_or_default();
        let system_ledger = ledgers.ledger(self.database_id, system_end);
        let system_end_seq = leaf_count_at(&system_ledger, time, &is_lost)?;
        if system_end_seq == 0 {
            return Err(before_creation_error(&system_ledger, time)?);
        }
        if !ShardDirectory::from_ledger(&system_ledger, system_end_seq)?.groups.is_empty() {
            return Ok(None);
        }

        let mut end_seqs = BTreeMap::from([(self.database_id, system_end_seq)]);
        let mut checkpoints = BTreeMap::new();
        for (id, descriptor) in read_descriptors(&system_ledger, system_end_seq)? {
            if id == self.database_id || !descriptor.status.is_owned_by_this_group() {
                continue;
            }
            let is_truncated = self.truncated_logs.contains_key(&id);
            let stored_end = match latest_restart_point.ledger_positions.get(&id) {
                Some(end) => *end,
                None if is_truncated => LedgerPosition::default(),
                None if descriptor.status == CollectionStatus::Purged => continue,
                None => return Ok(None),
            };
            let end_seq = match descriptor.status {
                CollectionStatus::Live => {
                    let ledger = ledgers.ledger(id, stored_end);
                    if stored_end.segment_number > 1 {
                        // An erasure may have replaced the objects that the backup refers to.
                        ledger
                            .switch_to_newest_archive_objects(&is_lost)
                            .map_err(add_archive_outage_advice)?;
                    }
                    leaf_count_at(&ledger, time, &is_lost)?
                }
                // The log of a dropped collection does not grow, so its last checkpoint stays valid.
                _ => {
                    checkpoints.extend(
                        latest_restart_point
                            .signed_tree_heads
                            .get(&id)
                            .map(|checkpoint| (id, *checkpoint)),
                    );
                    stored_end.end_seq
                }
            };
            // The lost part of a log may begin before the moment. One more leaf makes the restore report this.
            let may_lack_leaves = is_truncated && end_seq == stored_end.end_seq;
            end_seqs.insert(id, end_seq + u64::from(may_lack_leaves));
        }

        let position = |end_seq| LedgerPosition { end_seq, ..LedgerPosition::default() };
        Ok(Some(RestartPoint {
            ledger_positions: end_seqs
                .into_iter()
                .map(|(id, end_seq)| (id, position(end_seq)))
                .collect(),
            signed_tree_heads: checkpoints,
            last_time_us: time.micros(),
            // This says when the database last ran, and which jump of the clock it distrusts.
            clock_record: self.target_restart_point.clock_record,
            ..RestartPoint::default()
        }))
    }
}

/// The number of leaves that `ledger` had at `time`.
fn leaf_count_at(
    ledger: &Ledger,
    time: Timestamp,
    is_lost: &dyn Fn(&Error) -> bool,
) -> Result<u64> {
    let end = ledger.position();
    if end.last_time_us <= time.micros() {
        return Ok(end.end_seq);
    }
    let mut reader = ledger.reader();
    let mut candidates = 0..end.end_seq;
    // A damaged leaf counts as a later one, so that damage after the moment costs nothing.
    let mut ends_at_damage = false;
    while !candidates.is_empty() {
        let middle = candidates.start.midpoint(candidates.end);
        let middle_leaf = match reader.read_leaf_without_body(middle) {
            Err(error) if is_lost(&error) => None,
            result => result.map_err(add_archive_outage_advice)?,
        };
        match middle_leaf {
            Some(leaf) if leaf.time_us <= time.micros() => candidates.start = middle + 1,
            leaf => {
                candidates.end = middle;
                ends_at_damage = leaf.is_none();
            }
        }
    }
    // That leaf may be from before the moment. The restore then tries to copy it, and reports its loss.
    Ok(candidates.end + u64::from(ends_at_damage))
}

fn before_creation_error(system_ledger: &Ledger, time: Timestamp) -> Result<Error> {
    let created_at = Timestamp::from_micros(
        system_ledger.read_leaf_without_body(0)?.map_or(0, |leaf| leaf.time_us),
    );
    let detail = format!("the database did not exist at {time}; it was created at {created_at}");
    Ok(Error::new(Code::NotFound, detail))
}
