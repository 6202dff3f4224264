//! Encoding of the two-phase commit state in a restart point: `forgotten_until_ms u64`; `count u32` and the
//! prepared transactions, then `count u32` and the decisions, each as `len u32` and the bytes of its log
//! entry; `count u32` and the tombstones, each as `txn 16, verdict u8, time_us i64, created_us i64, parts
//! u16`, then `first_seq u64` per part. Each list is sorted by transaction id. Transactions that started at or
//! before `forgotten_until_ms` are forgotten, unless one of the lists has them.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use crate::disk::fields::{BinaryField, U16PrefixedVec};
use crate::shard::prepared::state::{StoredTwoPhase, TwoPhaseState, TxnTombstone};
use crate::shard::prepared::step::TwoPhaseStep;

impl BinaryField for TwoPhaseState {
    fn encode_to(&self, out: &mut Vec<u8>) {
        let StoredTwoPhase { forgotten_until_ms, prepared, decisions, tombstones } =
            self.to_stored();
        let prepared = prepared.values().map(|prepared| prepared.payload.clone());
        let decisions =
            decisions.iter().map(|(txn, decision)| TwoPhaseStep::Decide(*txn, decision.clone()));
        let decisions = decisions.map(|step| step.encode());
        let tombstones = tombstones.iter().map(|(txn, tombstone)| {
            let TxnTombstone { verdict, time_us, first_seqs, created_us } =
                TxnTombstone::clone(tombstone);
            (*txn, verdict, time_us, created_us, U16PrefixedVec(first_seqs))
        });
        (forgotten_until_ms, prepared.collect::<Vec<_>>(), decisions.collect::<Vec<_>>())
            .encode_to(out);
        tombstones.collect::<Vec<_>>().encode_to(out);
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        let (forgotten_until_ms, prepare_entries, decide_entries): (_, Vec<Bytes>, Vec<Bytes>) =
            BinaryField::decode_from(from)?;
        let mut prepared = OrdMap::new();
        let mut decisions = OrdMap::new();
        for step in prepare_entries.into_iter().chain(decide_entries) {
            match TwoPhaseStep::decode(step).ok()? {
                TwoPhaseStep::Prepare(prepared_txn) => {
                    drop(prepared.insert(prepared_txn.params.txn, prepared_txn))
                }
                TwoPhaseStep::Decide(txn, decision) => drop(decisions.insert(txn, decision)),
                TwoPhaseStep::Resolve(_) | TwoPhaseStep::AcknowledgeResolved { .. } => return None,
            }
        }
        let mut tombstones = OrdMap::new();
        for (txn, verdict, time_us, created_us, U16PrefixedVec(first_seqs)) in
            Vec::decode_from(from)?
        {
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
