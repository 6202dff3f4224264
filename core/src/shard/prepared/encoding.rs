//! Encoding of this state in a restart point: `floor_ms u64`; `count u32` and the prepared transactions, then `count
//! u32` and the decisions, each as `len u32` and the bytes of its log entry; `count u32` and the tombstones, each as
//! `txn 16, verdict u8, time_us i64, since_us i64, parts u16`, then `first_seq u64` per part. Each list is sorted by
//! transaction id.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use crate::disk::fields::{Field, ShortVec};
use crate::shard::prepared::state::{StoredTwoPhase, TwoPhaseState, TxnTombstone};
use crate::shard::prepared::step::TwoPhaseStep;

impl Field for TwoPhaseState {
    fn put(&self, out: &mut Vec<u8>) {
        let StoredTwoPhase { forgotten_until_ms, prepared, decisions, tombstones } =
            self.to_stored();
        let prepared = prepared.values().map(|prepared| prepared.payload.clone());
        let decisions =
            decisions.iter().map(|(txn, decided)| TwoPhaseStep::Decide(*txn, decided.clone()));
        let decisions = decisions.map(|step| step.encode());
        let tombstones = tombstones.iter().map(|(txn, tombstone)| {
            let TxnTombstone { verdict, time_us, first_seqs, created_us } =
                TxnTombstone::clone(tombstone);
            (*txn, verdict, time_us, created_us, ShortVec(first_seqs))
        });
        (forgotten_until_ms, prepared.collect::<Vec<_>>(), decisions.collect::<Vec<_>>()).put(out);
        tombstones.collect::<Vec<_>>().put(out);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        let (forgotten_until_ms, steps, decided): (_, Vec<Bytes>, Vec<Bytes>) = Field::take(from)?;
        let mut prepared = OrdMap::new();
        let mut decisions = OrdMap::new();
        for step in steps.into_iter().chain(decided) {
            match TwoPhaseStep::decode(step).ok()? {
                TwoPhaseStep::Prepare(found) => drop(prepared.insert(found.params.txn, found)),
                TwoPhaseStep::Decide(txn, decision) => drop(decisions.insert(txn, decision)),
                TwoPhaseStep::Resolve(_) | TwoPhaseStep::Acknowledge { .. } => return None,
            }
        }
        let mut tombstones = OrdMap::new();
        for (txn, verdict, time_us, created_us, ShortVec(first_seqs)) in Vec::take(from)? {
            let tombstone = TxnTombstone { verdict, time_us, first_seqs, created_us };
            tombstones.insert(txn, Arc::new(tombstone));
        }
        Some(TwoPhaseState::from_stored(StoredTwoPhase {
            forgotten_until_ms,
            prepared,
            decisions,
            tombstones,
        }))
    }
}
