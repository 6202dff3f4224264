//! Whether the log that wrote a file of erasures continues a backup. Only then has it obeyed the rules in this backup.
//!
//! The hash of the backup's last block would prove it, but the file cannot have the hashes of all blocks. So it has
//! what separates copies: a restored copy begins a new generation, and a copied folder lacks the rules that were set
//! later.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::collection::Descriptor;
use crate::database::restored::restored_at;
use crate::document::Document;
use crate::error::Result;
use crate::ledger::Slot;
use crate::proof::LeafKind;
use crate::shard::Shard;
use crate::shard::state::View;

/// The past of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Lineage {
    /// Each generation, with the number of leaves at its end.
    pub ends: Vec<(u64, u64)>,
    /// The minimum age. It can only be raised.
    pub min_days: u64,
    /// When each legal hold was set, also those that were released.
    pub holds_us: BTreeSet<i64>,
}

impl Lineage {
    /// Reads the revisions of the descriptor in the system collections of `shards`. The first one is group 0.
    pub fn of(view: &View, shards: [&Arc<Shard>; 2]) -> Result<Lineage> {
        let set_us = |it: &Descriptor| it.holds.iter().map(|hold| hold.set_us).collect::<Vec<_>>();
        let mut holds_us = BTreeSet::from_iter(set_us(&view.descriptor));
        let mut incarnations = BTreeSet::new();
        for shard in shards {
            let state = shard.snapshot();
            let system = &state.collections[&state.system];
            for leaf in system.history(view.descriptor.key().as_bytes())? {
                let Slot::Live { body, .. } = leaf.slot else { continue };
                let descriptor = Descriptor::from_document(&Document::from_trusted(body))?;
                holds_us.extend(set_us(&descriptor));
                incarnations.insert((descriptor.incarnation(), leaf.time_us));
            }
        }
        let mut incarnations = Vec::from_iter(incarnations);
        incarnations.dedup_by_key(|(incarnation, _)| *incarnation);
        let mut ends = Vec::new();
        let mut from_seq = 0;
        for ((incarnation, _), (next, next_us)) in
            incarnations.iter().zip(incarnations.iter().skip(1))
        {
            let found = match restored_at(shards[0], view, *next)? {
                None => incarnation_at(view, *next_us, from_seq)?,
                found => found,
            };
            if let Some(end_seq) = found {
                ends.push((*incarnation, end_seq));
                from_seq = end_seq + 1;
            }
        }
        ends.push((view.descriptor.incarnation(), view.end_seq));
        Ok(Lineage { ends, min_days: view.descriptor.settings.retain_min_days, holds_us })
    }

    /// Whether the erasures of this log apply to a backup with this descriptor and `end_seq` leaves, whatever its
    /// rules say.
    pub fn may_override(&self, backup: &Descriptor, end_seq: u64) -> bool {
        let contains = |(incarnation, end): &(u64, u64)| {
            *incarnation == backup.incarnation() && *end >= end_seq
        };
        !has_rules(backup)
            || self.ends.iter().any(contains)
                && self.min_days >= backup.settings.retain_min_days
                && backup.holds.iter().all(|hold| self.holds_us.contains(&hold.set_us))
    }
}

/// Whether a rule can protect records of the collection.
pub(super) fn has_rules(descriptor: &Descriptor) -> bool {
    descriptor.settings.retain_min_days > 0 || !descriptor.holds.is_empty()
}

/// The first leaf from `from_seq` on that begins a generation and has the commit time `time_us`.
fn incarnation_at(view: &View, time_us: i64, from_seq: u64) -> Result<Option<u64>> {
    let mut reader = view.collection.ledger.reader();
    for seq in view.seq_at(time_us)?.max(from_seq)..view.end_seq {
        match view.collection.look_with(&mut reader, seq)? {
            Some(leaf) if leaf.time_us > time_us => break,
            Some(leaf) if leaf.kind == LeafKind::Incarnation => return Ok(Some(seq)),
            _ => {}
        }
    }
    Ok(None)
}
