//! The proof of all records of a period (`proof/answer/period.rs`). It is checked as a client does before it is
//! returned.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::completeness::{CompletenessProofRequest, only_prevents_new_leaf};
use super::period_range::{PeriodTimes, find_coverage_leaf, salt_and_body};
use super::{LeafInclusion, Prover, encode_leaf, root_mismatch_error};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::limits::{PERIOD_PROOF_BYTES_MAX, PROOF_FRESHNESS_US};
use crate::proof::answer::followed::messages::PERIOD_HAS_ALL_REVISIONS;
use crate::proof::answer::period::{self, Period};
use crate::proof::answer::{AnswerHeader, DisclosedLeaf, ProvenQuery, ResultForm};
use crate::proof::multi::multi_path;
use crate::proof::{Checkpoint, Erasure, LeafKind, Opening, Positions};
use crate::shard::derived_files::maps::commitment::MapCommitmentWriter;
use crate::shard::entry::signed::SignedNote;
use crate::shard::environment::Durability;
use crate::shard::state::CollectionView;
use crate::shard::two_phase::ReadScope;

impl Prover<'_> {
    /// Returns the proof of all records whose commit times match the filter. If the request is for the last
    /// commitment, the log ends at the last checkpoint that witnesses have cosigned, and nothing is written.
    pub fn prove_period(
        &self,
        name: &str,
        request: &CompletenessProofRequest<'_>,
    ) -> Result<Vec<u8>> {
        self.handle.check_open()?;
        let query = &request.query;
        let period_times = PeriodTimes::from_filter(&query.filter)?;
        if query.form == ResultForm::Totals || request.since_checkpoint.or(request.cursor).is_some()
        {
            return Err(Error::invalid("the proof of a period takes no totals, since or cursor"));
        }
        if period_times.is_source_time
            && (query.form != ResultForm::History || query.as_of_seq.is_some())
        {
            return Err(Error::invalid(PERIOD_HAS_ALL_REVISIONS));
        }
        let (view, note) = self.checkpoint_for_period(
            name,
            &period_times,
            query.as_of_seq,
            request.uses_last_commitment,
        )?;
        let end_seq = note.tree_head.size.min(view.end_seq);
        let proof_leaves =
            PeriodLeaves::collect(&view.clone().truncated_to(end_seq), query, &period_times)?
                .leaves;
        let positions: Vec<u64> = proof_leaves.keys().copied().collect();
        let last_seq = positions.last().copied().unwrap_or(0);
        let inclusion = LeafInclusion::new(view.clone(), view.collection.read(last_seq)?, note)?;
        let note = self.with_replaced_log_note(self.prefer_cosigned(inclusion)?)?.checkpoint;
        let size = note.tree_head.size;
        let root = note.tree_head.root;
        // A period is proven from the log alone, so the proof uses no map and no consistency proof.
        let header = AnswerHeader {
            question: query.clone(),
            map: 0,
            checkpoint: note.text.clone(),
            leaves: proof_leaves.into_values().collect(),
            path: multi_path(&view.collection.ledger.tiles().proof_source(), &positions, size)?,
            since: None,
        };
        let checkpoint = Checkpoint { origin: String::new(), size, root, extensions: Vec::new() };
        Period::verify(&header, &checkpoint)
            .map_err(|error| root_mismatch_error(&view, last_seq).note(error.detail()))?;
        Ok(period::encode(&header))
    }

    /// The checkpoint for a period that ends at `end_us`. A quiet log gets a leaf with the present time first, which
    /// shows that no record is missing up to it. The log of a followed table gets one with its coverage.
    pub(super) fn checkpoint_for_period(
        &self,
        name: &str,
        period_times: &PeriodTimes,
        as_of_seq: Option<u64>,
        uses_last_checkpoint: bool,
    ) -> Result<(CollectionView, Arc<SignedNote>)> {
        let env = &self.shard.env;
        let resolved_view = || {
            self.shard
                .prepared_txn_barrier()
                .view_after_prepared_resolved(name, ReadScope::Collection)
        };
        // The coverage says what the history of a followed table is known to contain.
        let coverage = self.handle.coverage(name)?.filter(|_| !uses_last_checkpoint);
        let view = resolved_view()?;
        let end_us = *period_times.range_us.end();
        if view.descriptor.settings.retain_max_days > 0 {
            self.erase_expired(&view, period_times.leaf_range(&view)?)?;
        }
        let view = resolved_view()?;
        if let Some(coverage) = coverage
            && !find_coverage_leaf(&view)?.is_some_and(|it| it.is_sufficient(&coverage, end_us))
        {
            self.handle.check_writable()?;
            MapCommitmentWriter::new(self.shard, &view).commit_coverage(coverage)?;
        }
        let reaches_log_end = as_of_seq.is_none_or(|seq| seq.saturating_add(2) >= view.end_seq);
        if reaches_log_end
            && !uses_last_checkpoint
            && !env.read_only
            && env.durability != Durability::None
        {
            let now_us = env.commit_clock.now_us();
            let marker_time_us_min =
                if end_us < now_us { end_us + 1 } else { now_us - PROOF_FRESHNESS_US };
            match MapCommitmentWriter::new(self.shard, &view).commit_time_marker(marker_time_us_min)
            {
                // After such an error, a proof up to an earlier time is still possible.
                Err(error) if only_prevents_new_leaf(&error) => {}
                result => result?,
            }
        }
        let witnessed_note =
            if uses_last_checkpoint { self.last_cosigned_checkpoint(name)? } else { None };
        let view = resolved_view()?;
        match witnessed_note {
            Some(note) => Ok((view, note)),
            None => self.checkpoint_covering(&view, view.end_seq - 1),
        }
    }
}

/// The leaves of a proof.
#[derive(Default)]
struct PeriodLeaves {
    leaves: BTreeMap<u64, DisclosedLeaf>,
    total_bytes: usize,
    /// The records that the erasures among them name.
    proven_erased_seqs: Positions,
}

impl PeriodLeaves {
    /// Reads the range of the period, and the leaves that erase or replace its records. All leaves of `view` are in
    /// the ledger.
    fn collect(
        view: &CollectionView,
        query: &ProvenQuery,
        period_times: &PeriodTimes,
    ) -> Result<PeriodLeaves> {
        let query_end_seq = query.as_of_seq.map_or(u64::MAX, |seq| seq.saturating_add(1));
        let past_view = view.clone().truncated_to(query_end_seq.min(view.end_seq));
        let range = period_times.leaf_range(view)?;
        let first_seq = range.start.min(past_view.end_seq.saturating_sub(1));
        let mut proof_leaves = PeriodLeaves::default();
        for leaf in view.collection.ledger.iter(first_seq).take((range.end - first_seq) as usize) {
            supervision::check_cancelled()?;
            let leaf = leaf?;
            let is_record = leaf.kind == LeafKind::Record;
            if is_record && leaf.seq >= query_end_seq {
                break;
            }
            let includes_body = match leaf.kind {
                LeafKind::Erasure => period_times.range_us.contains(&leaf.time_us),
                _ => is_record && period_times.needs_document(&leaf, first_seq)?,
            };
            proof_leaves.add(
                view,
                &leaf,
                if includes_body { salt_and_body(&leaf) } else { None },
            )?;
            if !is_record || leaf.seq == first_seq || !period_times.contains(&leaf)? {
                continue;
            }
            if leaf.is_erased() {
                proof_leaves.add_erasure(view, leaf.seq)?;
            } else if let Some(seq) =
                leaf.prev_seq.filter(|seq| period_times.is_source_time && *seq <= first_seq)
            {
                proof_leaves.add_with_body(view, seq)?;
            } else if query.form == ResultForm::Records && view.descriptor.settings.revisions {
                let key = leaf.key.as_deref().unwrap_or_default();
                let next_revision = past_view.get(key, Some(leaf.revision.unwrap_or(1) + 1))?;
                next_revision
                    .map(|next_revision| proof_leaves.add(view, &next_revision, None))
                    .transpose()?;
            }
        }
        // A record from before the range lists no later gap.
        let gaps_seq = view.latest_gaps_record()?.map(|(leaf, _)| leaf.seq);
        for seq in gaps_seq.into_iter().chain(period_times.coverage_seq(view)?) {
            if seq >= first_seq || period_times.is_source_time {
                proof_leaves.add_with_body(view, seq)?;
            }
        }
        Ok(proof_leaves)
    }

    /// Adds the leaf at `seq` with its body, unless that is erased.
    fn add_with_body(&mut self, view: &CollectionView, seq: u64) -> Result<()> {
        let leaf = view.collection.read(seq)?;
        self.add(view, &leaf, salt_and_body(&leaf))
    }

    /// Adds the leaf that erases the record at `seq`.
    fn add_erasure(&mut self, view: &CollectionView, seq: u64) -> Result<()> {
        let erasures = view.collection.erasures_including_pending();
        let mut erasure_seqs =
            erasures.candidate_leaves_for(seq).filter(|erasure_seq| *erasure_seq < view.end_seq);
        while !self.proven_erased_seqs.contains(seq) {
            let leaf = view.collection.read(erasure_seqs.next().ok_or_else(|| {
                let detail = format!("the record of leaf {seq} was erased a moment ago; ask again");
                Error::new(Code::PreconditionFailed, detail)
            })?)?;
            let LedgerBodySlot::Live { salt, body } = &leaf.body_slot else { continue };
            let erasure = Erasure::from_document(&Document::from_trusted(body.clone()), leaf.seq)?;
            if erasure.positions.contains(seq) {
                self.proven_erased_seqs.add(&erasure.positions);
                self.add(view, &leaf, Some(Opening { salt: *salt, body: body.to_vec() }))?;
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        view: &CollectionView,
        leaf: &StoredLeaf,
        opening: Option<Opening>,
    ) -> Result<()> {
        if opening.is_none() && self.leaves.contains_key(&leaf.seq) {
            return Ok(());
        }
        let proof_leaf = DisclosedLeaf { leaf: encode_leaf(view, leaf)?, opening };
        self.total_bytes +=
            proof_leaf.leaf.len() + proof_leaf.opening.as_ref().map_or(0, |it| it.body.len());
        self.leaves.insert(leaf.seq, proof_leaf);
        if self.total_bytes <= PERIOD_PROOF_BYTES_MAX {
            return Ok(());
        }
        let detail = format!(
            "the leaves of the period exceed {} MiB, the limit of a page",
            PERIOD_PROOF_BYTES_MAX >> 20
        );
        Err(Error::new(Code::TooLarge, detail))
    }
}
