//! Verification of one collection. It reads the ledger once, and passes each leaf to the checks of signatures,
//! erasures, tables, indexes, columns and maps.

use std::ops::Range;

use super::{
    Fault, Interrupted, VerifiedCollection, VerifyPass, VerifyReport, add_fault_once,
    error_to_fault,
};
use crate::collection::{CollectionDescriptor, CollectionStatus};
use crate::database::proofs::to_proof_leaf;
use crate::document::{Document, Timestamp};
use crate::error::Result;
use crate::ledger::{
    self, LedgerBodySlot, LedgerFaultKind, StoredLeaf, VerifyScope, VerifySummary,
};
use crate::limits::LEDGER_FAULTS_MAX;
use crate::proof::{CheckStatus, Leaf, Removals};
use crate::shard::derived_files::{DERIVED_KINDS, DerivedFileError};
use crate::shard::state::CollectionView;
use crate::text::hex;
use crate::verify::erasures::{ErasureCheck, describe_pending_removals};
use crate::verify::maps::{AuditedLog, MapCheck, MapCheckInputs};
use crate::verify::pending::{HashedPending, PendingCheck};
use crate::verify::retention_audit::{LogSummary, RetentionEvent};
use crate::verify::tables::KeyTableCheck;
use crate::verify::{Verification, indexes};

impl Verification<'_> {
    /// Verifies one collection, and adds its faults to `report`. Calls `progress` with the number of leaves that were
    /// read.
    pub(super) fn verify_collection(
        &self,
        view: &CollectionView,
        pass: &VerifyPass,
        report: &mut VerifyReport,
        progress: &dyn Fn(u64),
    ) -> Result<VerifiedCollection> {
        let collection = &view.collection;
        let name = &view.descriptor.name;
        let mut faults = Vec::new();
        // Read the signatures and the manifest first, so that the ledger contains everything to
        // which they refer.
        let mut signature_check =
            self.begin_signature_check(view, &pass.keys, &mut faults, report)?;
        let collection_claims =
            || pass.claims.iter().filter(|(id, _)| *id == collection.id).map(|(_, claims)| claims);
        signature_check.add_expected_roots(
            collection_claims().filter_map(|it| it.expected_root(view, &pass.keys, report)),
        );
        let is_behind_files =
            self.shard.env.has_external_writer || self.shard.recovery.is_behind_files();
        let (mut key_check, mut index_checks, mut erasure_check) = {
            let lsm_state = collection.lsm_state.lock();
            let checks = indexes::begin_checks(view, &lsm_state.manifest, is_behind_files);
            let watermark_seq = lsm_state.manifest.watermark_seq;
            let erasures =
                ErasureCheck::new(view, lsm_state.manifest.erasures.clone(), watermark_seq);
            (KeyTableCheck::new(view, watermark_seq), checks, erasures)
        };
        let derived_checks =
            DERIVED_KINDS.iter().filter_map(|kind| kind.begin_check(view).transpose());
        let mut derived_checks = derived_checks.collect::<Result<Vec<_>>>()?;
        if view.descriptor.status == CollectionStatus::Purged {
            // The stubs of archived segments may still name the objects from before the purge.
            collection.ledger.mark_purged();
        }
        let mut map_check = MapCheck::default();
        let mut log_summary = LogSummary::new(name);
        let pending_check = PendingCheck::begin(view);
        let position = collection.ledger.position();
        let has_concurrent_writer = self.shard.env.has_external_writer;
        let tree_sizes_needing_roots = signature_check.root_sizes();
        let workers = &pass.workers;
        // Read the ledger once, and pass its leaves to all checks.
        let mut on_leaves = |read_leaves: &[StoredLeaf]| {
            for leaf in read_leaves {
                key_check.add_leaf(leaf);
                erasure_check.add_leaf(leaf);
                map_check.add_leaf(leaf);
                log_summary.add_stored_leaf(leaf);
                signature_check.add_leaf(leaf);
            }
            // These checks decode the documents, which takes longer than all others.
            indexes::add_leaves(&mut index_checks, read_leaves, workers)?;
            derived_checks.iter_mut().try_for_each(|check| check.add_leaves(read_leaves, workers))
        };
        let mut has_unsynced_tail = false;
        let earlier_fault_count = report.faults.len();
        let mut unlisted_fault_count = 0_u64;
        let mut on_fault = |fault: ledger::LedgerFault| {
            // After a crash, the log restores everything beyond the restart point.
            let is_tail_expected = self.is_open_for_writing()
                || has_concurrent_writer
                || !self.database.is_unchanged_since_close();
            match fault.kind {
                LedgerFaultKind::BeyondEnd if is_tail_expected => has_unsynced_tail = true,
                _ if earlier_fault_count + faults.len() >= LEDGER_FAULTS_MAX => {
                    unlisted_fault_count += 1
                }
                _ => faults.push(from_ledger_fault(name, fault)),
            }
        };
        let scope = VerifyScope {
            workers,
            from_block: self.options.from_block.unwrap_or(0),
            root_sizes: &tree_sizes_needing_roots,
            cancel: self.options,
        };
        let summary =
            ledger::verify(&collection.ledger, &scope, &mut on_leaves, &mut on_fault, progress)?;
        if unlisted_fault_count > 0 {
            let detail =
                format!("{unlisted_fault_count} more faults of the ledger, which are not listed");
            faults.push(Fault::in_file(view, collection.dir.clone(), None, detail));
        }
        // Complete the checks of derived files, claims, erasures, signatures and maps.
        let is_intact =
            faults.is_empty() && summary.from_seq == 0 && summary.resume_block.is_none();
        for DerivedFileError { file, seq, error } in
            derived_checks.into_iter().flat_map(|check| check.finish())
        {
            faults.push(Fault { seq, ..error_to_fault(name, &file, error)? });
        }
        collection_claims().try_for_each(|it| it.check_leaf(view, &mut faults, report))?;
        // A purge that was recorded meanwhile removes documents without such leaves.
        let state = self.shard.snapshot();
        let is_purged = state
            .collections
            .get(&collection.id)
            .is_some_and(|view| view.descriptor.status == CollectionStatus::Purged);
        if !is_purged {
            erasure_check.finish(view, &summary, &mut faults)?;
        }
        let faults_before = faults.len();
        let signed_size =
            signature_check.finish(self, view, &pass.keys, &summary, &mut faults, report)?;
        // An answer of another history has a fault already.
        let completeness_proof = collection_claims()
            .find_map(|it| it.proven_result.as_ref())
            .filter(|_| faults.len() == faults_before);
        if !is_purged {
            let log = AuditedLog {
                name,
                file: &collection.dir,
                ledger: &collection.ledger,
                map_run_folder: Some(&collection.maps.folder),
                is_erased: &|seq| collection.erasures_including_pending().contains(seq),
                may_be_erased_after: &|end| collection.may_be_erased_by_later_leaf(0..end),
                leaf_count: view.end_seq,
                document_bytes: view.body_bytes,
                is_intact,
            };
            let inputs = MapCheckInputs {
                log: &log,
                host: &self.shard.env.host,
                options: self.options,
                expected_result: completeness_proof,
            };
            map_check.finish(inputs, &mut faults, report)?;
        } else if let Some(answer) = completeness_proof {
            let detail = format!(
                "the answer given of {} leaves was not audited, because the collection was purged",
                answer.claim.covered
            );
            report.add_not_compared(name, detail, true);
        }
        // Compare the manifest, the tables and the indexes with the leaves.
        let mut table_entries = 0;
        let mut index_entries = 0;
        if summary.resume_block.is_none() {
            self.verify_manifest(view, &mut faults, report)?;
        }
        // A purge is recorded before it deletes data. Tables that it may have deleted meanwhile are
        // not compared.
        let state = self.shard.snapshot();
        let current_view = state.collections.get(&collection.id).unwrap_or(view);
        if summary.resume_block.is_none()
            && current_view.descriptor.status != CollectionStatus::Purged
        {
            let from_seq = summary.from_seq;
            table_entries = key_check.finish(from_seq, workers, &mut faults)?;
            for check in index_checks {
                index_entries += check.finish(view, from_seq, workers, &mut faults)?;
            }
        }
        // The operator's own run has `report_future_times` instead.
        let now_us =
            self.options.has_caller_evidence().then(|| self.shard.env.host.clock.wall_us());
        if self.options.verifier_keys.is_none() {
            log_summary.assess_followed_writer(name, &mut report.assessment);
        }
        log_summary.assess_times(name, now_us, &mut report.assessment);
        report_skipped_blocks(view, &scope, &summary, report);
        // Hash the records that are in no block yet.
        let hashed_pending = match summary.resume_block {
            None => pending_check.finish(self, view, summary.end_seq, &mut faults)?,
            Some(_) => HashedPending::default(),
        };
        if hashed_pending.records > 0 {
            report.not_checked.push(format!(
                "{name}: {} records at the end were hashed, but no Merkle root covers them yet, because they \
                 are in no block",
                hashed_pending.records
            ));
        }
        if let Err(error) = self.report_future_times(view, report) {
            add_fault_once(name, &collection.dir, error, &mut faults)?;
        }
        // Check the rules that the caller's verifier keys require.
        let read_leaves = |seqs: Range<u64>, visit: &mut dyn FnMut(Vec<Leaf>) -> Result<()>| {
            let mut stored =
                collection.ledger.iter(seqs.start).take((seqs.end - seqs.start) as usize);
            stored.try_for_each(|leaf| visit(vec![to_proof_leaf(&leaf?, collection.id.0)?]))
        };
        if let Some(keys) = &self.options.verifier_keys
            && let Some(origin) = pass.keys.origin(view)
            && faults.is_empty()
            && current_view.descriptor.status == CollectionStatus::Live
            && let Err(error) = log_summary.assess_retention_rules(
                &origin,
                keys,
                &read_leaves,
                self.shard.env.host.clock.wall_us(),
                report,
            )
        {
            add_fault_once(name, &collection.dir, error, &mut faults)?;
        }
        // Report drops, purges and unfinished erasures.
        let mut removals = erasure_check.removals;
        let is_audit = self.options.has_caller_evidence();
        if let Err(error) =
            self.report_drop(current_view, summary.record_count, is_audit, &mut removals, report)
        {
            add_fault_once(name, &collection.dir, error, &mut faults)?;
        }
        report.not_checked.extend(describe_pending_removals(current_view));
        if is_purged
            && collection.ledger.archived_part().is_ok_and(|it| it.is_some_and(|it| !it.is_purged))
        {
            report
                .not_checked
                .push(format!("{name}: it is purged, but the archive still has documents of it"));
        }
        if has_unsynced_tail {
            report.not_checked.push(format!("{name}: bytes beyond the last restart point"));
        }
        report.faults.extend(faults);
        Ok(VerifiedCollection {
            name: name.clone(),
            status: view.descriptor.status.as_str().to_owned(),
            blocks: summary.block_count,
            leaves: summary.end_seq,
            signed_size,
            records: summary.record_count.saturating_sub(erasure_check.erased_records)
                + hashed_pending.records,
            bytes: summary.body_bytes.saturating_sub(erasure_check.erased_bytes)
                + hashed_pending.body_bytes,
            table_entries,
            index_entries,
            root: hex(&summary.root),
            head: (position.block_count > 0).then(|| hex(&position.head_hash)),
            removals,
        })
    }

    /// Reports the end of a dropped collection: its purge, and its last leaves if they were missing when the database
    /// was restored. Warns of the drop if the caller has supplied keys or files (`is_audit`).
    fn report_drop(
        &self,
        view: &CollectionView,
        record_count: u64,
        is_audit: bool,
        removals: &mut Removals,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let Some(tombstone) = &view.descriptor.tombstone else { return Ok(()) };
        let state = self.shard.snapshot();
        let mut leaf_count = tombstone.size;
        let mut purge = None;
        for leaf in state.collections[&state.system_collection_id]
            .history(view.descriptor.key().as_bytes())?
        {
            if let LedgerBodySlot::Live { body, .. } = leaf.body_slot {
                let earlier_descriptor =
                    CollectionDescriptor::from_document(&Document::from_canonical(body)?)?;
                leaf_count = leaf_count
                    .max(earlier_descriptor.tombstone.map_or(0, |tombstone| tombstone.size));
                // The revisions are in the order of the log.
                if earlier_descriptor.status == CollectionStatus::Purged {
                    purge.get_or_insert((leaf.time_us, leaf.actor));
                }
            }
        }
        if let Some((time_us, actor)) = &purge {
            removals.add_purge(
                record_count.saturating_sub(removals.records()),
                *time_us,
                actor.as_deref(),
            );
        }
        if is_audit {
            let name = &view.descriptor.name;
            let dropped_at = Timestamp::from_micros(tombstone.dropped_us);
            let purge_suffix = if purge.is_some() { ", and its documents were purged" } else { "" };
            let text = format!("the collection {name:?} was dropped at {dropped_at}{purge_suffix}");
            report.assessment.add_warning("drops", CheckStatus::Open, text.as_str());
            report.events.push((name.clone(), RetentionEvent::of_drop(&view.descriptor, text)));
        }
        if leaf_count > tombstone.size {
            report.not_checked.push(format!(
                "{}: it was dropped with {leaf_count} leaves, and the copy from which this database was \
                 restored had only {}",
                view.descriptor.name, tombstone.size
            ));
        }
        Ok(())
    }
}

/// Reports what was skipped because the run started at a later block or was interrupted.
fn report_skipped_blocks(
    view: &CollectionView,
    scope: &VerifyScope<'_>,
    summary: &VerifySummary,
    report: &mut VerifyReport,
) {
    let name = &view.descriptor.name;
    let from_block = scope.from_block;
    let from_seq = summary.from_seq;
    if from_seq > 0 {
        report.not_checked.push(format!(
            "{name}: blocks 0 to {} (leaves 0 to {}) were not read, so their hashes were taken \
             from the tiles, and their entries in tables and indexes were not compared",
            from_block - 1,
            from_seq - 1
        ));
    }
    if let Some(next_block) = summary.resume_block {
        report.not_checked.push(format!(
            "{name}: interrupted; blocks from {next_block} on, tables and indexes were not read"
        ));
        report.interrupted = Some(Interrupted { collection: name.clone(), from_block: next_block });
    }
}

fn from_ledger_fault(collection: &str, fault: ledger::LedgerFault) -> Fault {
    Fault {
        file: fault.path,
        offset: Some(fault.offset),
        collection: Some(collection.to_owned()),
        block: fault.block,
        seq: fault.seq,
        what: fault.detail,
        reason: None,
    }
}
