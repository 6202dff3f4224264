//! Encoding of this state in a restart point: `floor_ms u64`; `count u32` and the prepared transactions, then `count
//! u32` and the decisions, each as `len u32` and the bytes of its log entry; `count u32` and the tombstones, each as
//! `txn 16, verdict u8, time_us i64, since_us i64, parts u16`, then `first_seq u64` per part. Each list is sorted by
//! transaction id.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use crate::disk::fields::{Field, Short};
use crate::shard::prepared::state::{Contents, Tombstone, TwoPhase};
use crate::shard::prepared::step::Step;

impl Field for TwoPhase {
    fn put(&self, out: &mut Vec<u8>) {
        let Contents { floor_ms, prepared, decisions, tombstones } = self.contents();
        let prepared = prepared.values().map(|prepared| prepared.payload.clone());
        let decisions = decisions.iter().map(|(txn, decided)| Step::Decide(*txn, decided.clone()));
        let decisions = decisions.map(|step| step.encode());
        let tombstones = tombstones.iter().map(|(txn, tombstone)| {
            let Tombstone { verdict, time_us, first_seqs, since_us } = Tombstone::clone(tombstone);
            (*txn, verdict, time_us, since_us, Short(first_seqs))
        });
        (floor_ms, prepared.collect::<Vec<_>>(), decisions.collect::<Vec<_>>()).put(out);
        tombstones.collect::<Vec<_>>().put(out);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        let (floor_ms, steps, decided): (_, Vec<Bytes>, Vec<Bytes>) = Field::take(from)?;
        let mut prepared = OrdMap::new();
        let mut decisions = OrdMap::new();
        for step in steps.into_iter().chain(decided) {
            match Step::decode(step).ok()? {
                Step::Prepare(found) => drop(prepared.insert(found.terms.txn, found)),
                Step::Decide(txn, decision) => drop(decisions.insert(txn, decision)),
                Step::Resolve(_) | Step::Acknowledge { .. } => return None,
            }
        }
        let mut tombstones = OrdMap::new();
        for (txn, verdict, time_us, since_us, Short(first_seqs)) in Vec::take(from)? {
            let tombstone = Tombstone { verdict, time_us, first_seqs, since_us };
            tombstones.insert(txn, Arc::new(tombstone));
        }
        Some(TwoPhase::restore(Contents { floor_ms, prepared, decisions, tombstones }))
    }
}
