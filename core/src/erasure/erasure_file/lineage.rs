//! Whether the log that wrote a file of erasures continues a backup. Only then has it obeyed the rules in this backup.
//!
//! The hash of the backup's last block would prove it, but the file cannot have the hashes of all blocks. So it has
//! what separates copies: a restored copy begins a new generation, and a copied folder lacks the rules that were set
//! later.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::collection::CollectionDescriptor;
use crate::database::restored::generation_start_seq;
use crate::document::Document;
use crate::error::Result;
use crate::ledger::LedgerBodySlot;
use crate::proof::LeafKind;
use crate::shard::Shard;
use crate::shard::state::CollectionView;

/// The past of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LogLineage {
    /// Each generation, with the number of leaves at its end.
    pub generation_ends: Vec<(u64, u64)>,
    /// The minimum age. It can only be raised.
    pub retain_min_days: u64,
    /// When each legal hold was set, also those that were released.
    pub hold_times_us: BTreeSet<i64>,
}

impl LogLineage {
    /// Reads the revisions of the descriptor in the system collections of `shards`. The first one is Raft
    /// group 0.
    pub fn read(view: &CollectionView, shards: [&Arc<Shard>; 2]) -> Result<LogLineage> {
        let hold_times = |it: &CollectionDescriptor| {
            it.holds.iter().map(|hold| hold.set_at_us).collect::<Vec<_>>()
        };
        let mut hold_times_us = BTreeSet::from_iter(hold_times(&view.descriptor));
        let mut generations = BTreeSet::new();
        for shard in shards {
            let state = shard.snapshot();
            let system = &state.collections[&state.system_collection_id];
            for leaf in system.history(view.descriptor.key().as_bytes())? {
                let LedgerBodySlot::Live { body, .. } = leaf.body_slot else { continue };
                let descriptor =
                    CollectionDescriptor::from_document(&Document::from_trusted(body))?;
                hold_times_us.extend(hold_times(&descriptor));
                generations.insert((descriptor.log_generation(), leaf.time_us));
            }
        }
        let mut generations = Vec::from_iter(generations);
        generations.dedup_by_key(|(generation, _)| *generation);
        let mut generation_ends = Vec::new();
        let mut from_seq = 0;
        for ((generation, _), (next_generation, next_generation_time_us)) in
            generations.iter().zip(generations.iter().skip(1))
        {
            let start_seq = match generation_start_seq(shards[0], view, *next_generation)? {
                None => find_generation_leaf(view, *next_generation_time_us, from_seq)?,
                start_seq => start_seq,
            };
            if let Some(end_seq) = start_seq {
                generation_ends.push((*generation, end_seq));
                from_seq = end_seq + 1;
            }
        }
        generation_ends.push((view.descriptor.log_generation(), view.end_seq));
        Ok(LogLineage {
            generation_ends,
            retain_min_days: view.descriptor.settings.retain_min_days,
            hold_times_us,
        })
    }

    /// Whether the erasures of this log apply to a backup with this descriptor and `end_seq` leaves, whatever its
    /// rules say.
    pub fn may_override_retention(&self, backup: &CollectionDescriptor, end_seq: u64) -> bool {
        let covers_backup = |(generation, end): &(u64, u64)| {
            *generation == backup.log_generation() && *end >= end_seq
        };
        !has_retention_rules(backup)
            || self.generation_ends.iter().any(covers_backup)
                && self.retain_min_days >= backup.settings.retain_min_days
                && backup.holds.iter().all(|hold| self.hold_times_us.contains(&hold.set_at_us))
    }
}

/// Whether a rule can protect records of the collection.
pub(super) fn has_retention_rules(descriptor: &CollectionDescriptor) -> bool {
    descriptor.settings.retain_min_days > 0 || !descriptor.holds.is_empty()
}

/// The first leaf from `from_seq` on that begins a generation and has the commit time `time_us`.
fn find_generation_leaf(view: &CollectionView, time_us: i64, from_seq: u64) -> Result<Option<u64>> {
    let mut reader = view.collection.ledger.reader();
    for seq in view.seq_at_time(time_us)?.max(from_seq)..view.end_seq {
        match view.collection.try_read_with(&mut reader, seq)? {
            Some(leaf) if leaf.time_us > time_us => break,
            Some(leaf) if leaf.kind == LeafKind::Incarnation => return Ok(Some(seq)),
            _ => {}
        }
    }
    Ok(None)
}
