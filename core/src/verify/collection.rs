//! Verification of one collection. It reads the ledger once, and passes each leaf to the checks of signatures,
//! erasures, tables, indexes, columns and maps.

use std::ops::Range;

use super::{
    Fault, Interrupted, VerifiedCollection, VerifyPass, VerifyReport, add_fault_once,
    error_to_fault,
};
use crate::collection::{CollectionStatus, Descriptor};
use crate::database::proofs::to_proof_leaf;
use crate::document::{Document, Timestamp};
use crate::error::Result;
use crate::ledger::{self, BodySlot, LedgerFaultKind, StoredLeaf, VerifyScope, VerifySummary};
use crate::limits::LEDGER_FAULTS_MAX;
use crate::proof::{Leaf, Removals, Standing};
use crate::shard::derived::{DERIVED_KINDS, DerivedFileError};
use crate::shard::state::CollectionView;
use crate::text::hex;
use crate::verify::erasures::{ErasureCheck, describe_pending_removals};
use crate::verify::maps::{AuditedLog, MapCheck};
use crate::verify::pending::{HashedPending, PendingCheck};
use crate::verify::retention_audit::LogSummary;
use crate::verify::tables::KeyCheck;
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
        let mut signatures = self.signature_check(view, &pass.keys, &mut faults, report)?;
        let claims =
            || pass.claims.iter().filter(|(id, _)| *id == collection.id).map(|(_, claims)| claims);
        signatures.add_expected_roots(
            claims().filter_map(|it| it.expected_root(view, &pass.keys, report)),
        );
        let is_behind = self.shard.env.has_external_writer || self.shard.recovery.is_behind_files();
        let (mut key_check, mut index_checks, mut erasures) = {
            let work = collection.lsm_state.lock();
            let checks = indexes::begin_checks(view, &work.manifest, is_behind);
            let watermark_seq = work.manifest.watermark_seq;
            let erasures = ErasureCheck::new(view, work.manifest.erasures.clone(), watermark_seq);
            (KeyCheck::new(view, watermark_seq), checks, erasures)
        };
        let derived_checks = DERIVED_KINDS.iter().filter_map(|kind| kind.check(view).transpose());
        let mut derived_checks = derived_checks.collect::<Result<Vec<_>>>()?;
        if view.descriptor.status == CollectionStatus::Purged {
            // The stubs may still name the objects from before the purge.
            collection.ledger.mark_purged();
        }
        let mut maps = MapCheck::default();
        let mut log_summary = LogSummary::new(name);
        let pending = PendingCheck::begin(view);
        let position = collection.ledger.position();
        let has_concurrent_writer = self.shard.env.has_external_writer;
        let sizes = signatures.sizes();
        let workers = &pass.workers;
        // Read the ledger once, and pass its leaves to all checks.
        let mut on_leaves = |leaves: &[StoredLeaf]| {
            for leaf in leaves {
                key_check.add_leaf(leaf);
                erasures.add_leaf(leaf);
                maps.add_leaf(leaf);
                log_summary.add_stored(leaf);
                signatures.add_leaf(leaf);
            }
            // These checks decode the documents, which takes longer than all others.
            indexes::add_leaves(&mut index_checks, leaves, workers)?;
            derived_checks.iter_mut().try_for_each(|check| check.add_leaves(leaves, workers))
        };
        let mut has_unsynced_tail = false;
        let listed_before = report.faults.len();
        let mut unlisted_faults = 0_u64;
        let mut on_fault = |fault: ledger::LedgerFault| {
            // After a crash, the log restores everything beyond the restart point.
            let is_tail_expected = self.is_writer()
                || has_concurrent_writer
                || !self.database.is_unchanged_since_close();
            match fault.kind {
                LedgerFaultKind::Trailing if is_tail_expected => has_unsynced_tail = true,
                _ if listed_before + faults.len() >= LEDGER_FAULTS_MAX => unlisted_faults += 1,
                _ => faults.push(ledger_fault(name, fault)),
            }
        };
        let scope = VerifyScope {
            workers,
            from_block: self.options.from_block.unwrap_or(0),
            root_sizes: &sizes,
            cancel: self.options,
        };
        let summary =
            ledger::verify(&collection.ledger, &scope, &mut on_leaves, &mut on_fault, progress)?;
        if unlisted_faults > 0 {
            let detail =
                format!("{unlisted_faults} more faults of the ledger, which are not listed");
            faults.push(Fault::in_file(view, collection.dir.clone(), None, detail));
        }
        // Complete the checks of derived files, claims, erasures, signatures and maps.
        let is_intact = faults.is_empty() && summary.from_seq == 0 && summary.next_block.is_none();
        for DerivedFileError { file, seq, error } in
            derived_checks.into_iter().flat_map(|check| check.finish())
        {
            faults.push(Fault { seq, ..error_to_fault(name, &file, error)? });
        }
        claims().try_for_each(|it| it.check_leaf(view, &mut faults, report))?;
        // A purge that was recorded meanwhile removes documents without such leaves.
        let state = self.shard.snapshot();
        let is_purged = state
            .collections
            .get(&collection.id)
            .is_some_and(|view| view.descriptor.status == CollectionStatus::Purged);
        if !is_purged {
            erasures.finish(view, &summary, &mut faults)?;
        }
        let faults_before = faults.len();
        let signed_size =
            signatures.finish(self, view, &pass.keys, &summary, &mut faults, report)?;
        // An answer of another history has a fault already.
        let answer =
            claims().find_map(|it| it.answer.as_ref()).filter(|_| faults.len() == faults_before);
        if !is_purged {
            let log = AuditedLog {
                name,
                file: &collection.dir,
                ledger: &collection.ledger,
                runs: Some(&collection.maps.folder),
                is_erased: &|seq| collection.erasures_for_table().contains(seq),
                is_erased_after: &|end| collection.is_erased_later(0..end),
                size: (view.end_seq, view.body_bytes),
            };
            maps.finish(
                (&log, &self.shard.env.host, self.options),
                (answer, is_intact),
                &mut faults,
                report,
            )?;
        } else if let Some(answer) = answer {
            let detail = format!(
                "the answer given of {} leaves was not audited, because the collection was purged",
                answer.claim.covered
            );
            report.add_not_compared(name, detail, true);
        }
        // Compare the manifest, the tables and the indexes with the leaves.
        let mut entries = 0;
        let mut index_entries = 0;
        if summary.next_block.is_none() {
            self.verify_manifest(view, &mut faults, report)?;
        }
        // A purge is recorded before it deletes data. Tables that it may have deleted meanwhile are
        // not compared.
        let state = self.shard.snapshot();
        let current_view = state.collections.get(&collection.id).unwrap_or(view);
        if summary.next_block.is_none()
            && current_view.descriptor.status != CollectionStatus::Purged
        {
            let from_seq = summary.from_seq;
            entries = key_check.finish(from_seq, workers, &mut faults)?;
            for check in index_checks {
                index_entries += check.finish(view, from_seq, workers, &mut faults)?;
            }
        }
        // The operator's own run has `report_future_times` instead.
        let now_us = self.options.has_evidence().then(|| self.shard.env.host.clock.wall_us());
        if self.options.verifier_keys.is_none() {
            log_summary.assess_writer(name, &mut report.assessment);
        }
        log_summary.assess_times(name, now_us, &mut report.assessment);
        report_skipped_blocks(view, &scope, &summary, report);
        // Hash the records that are in no block yet.
        let hashed = match summary.next_block {
            None => pending.finish(self, view, summary.leaves, &mut faults)?,
            Some(_) => HashedPending::default(),
        };
        if hashed.records > 0 {
            report.not_checked.push(format!(
                "{name}: {} records at the end were hashed, but no Merkle root covers them yet, because they \
                 are in no block",
                hashed.records
            ));
        }
        if let Err(error) = self.report_future_times(view, report) {
            add_fault_once(name, &collection.dir, error, &mut faults)?;
        }
        // Check the rules that the caller's verifier keys require.
        let leaves = |seqs: Range<u64>, visit: &mut dyn FnMut(Vec<Leaf>) -> Result<()>| {
            let mut stored =
                collection.ledger.iter(seqs.start, true).take((seqs.end - seqs.start) as usize);
            stored.try_for_each(|leaf| visit(vec![to_proof_leaf(&leaf?, collection.id.0)?]))
        };
        if let Some(keys) = &self.options.verifier_keys
            && let Some(origin) = pass.keys.origin(view)
            && faults.is_empty()
            && current_view.descriptor.status == CollectionStatus::Live
            && let Err(error) = log_summary.assess_rules(
                &origin,
                keys,
                &leaves,
                self.shard.env.host.clock.wall_us(),
                &mut report.assessment,
            )
        {
            add_fault_once(name, &collection.dir, error, &mut faults)?;
        }
        // Report drops, purges and unfinished erasures.
        let mut removals = erasures.removals;
        let is_audit = self.options.has_evidence();
        if let Err(error) =
            self.report_drop(current_view, summary.records, is_audit, &mut removals, report)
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
            blocks: summary.blocks,
            leaves: summary.leaves,
            signed_size,
            records: summary.records.saturating_sub(erasures.erased_records) + hashed.records,
            bytes: summary.body_bytes.saturating_sub(erasures.erased_bytes) + hashed.bytes,
            table_entries: entries,
            index_entries,
            root: hex(&summary.root),
            head: (position.blocks > 0).then(|| hex(&position.head_hash)),
            removals,
        })
    }

    /// Reports the end of a dropped collection: its purge, and its last leaves if they were missing when the database
    /// was restored. Warns of the drop if the caller has supplied keys or files (`is_audit`).
    fn report_drop(
        &self,
        view: &CollectionView,
        records: u64,
        is_audit: bool,
        removals: &mut Removals,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let Some(tombstone) = &view.descriptor.tombstone else { return Ok(()) };
        let state = self.shard.snapshot();
        let mut size = tombstone.size;
        let mut purge = None;
        for leaf in state.collections[&state.system_id].history(view.descriptor.key().as_bytes())? {
            if let BodySlot::Live { body, .. } = leaf.slot {
                let earlier = Descriptor::from_document(&Document::from_canonical(body)?)?;
                size = size.max(earlier.tombstone.map_or(0, |earlier| earlier.size));
                // The revisions are in the order of the log.
                if earlier.status == CollectionStatus::Purged {
                    purge.get_or_insert((leaf.time_us, leaf.actor));
                }
            }
        }
        if let Some((time_us, actor)) = &purge {
            removals.add_purge(
                records.saturating_sub(removals.records()),
                *time_us,
                actor.as_deref(),
            );
        }
        if is_audit {
            let name = &view.descriptor.name;
            let dropped_at = Timestamp::from_micros(tombstone.dropped_us);
            let purged = if purge.is_some() { ", and its documents were purged" } else { "" };
            let text = format!("the collection {name:?} was dropped at {dropped_at}{purged}");
            report.assessment.mention("drops", Standing::Open, text);
        }
        if size > tombstone.size {
            report.not_checked.push(format!(
                "{}: it was dropped with {size} leaves, and the copy from which this database was \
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
    if let Some(next_block) = summary.next_block {
        report.not_checked.push(format!(
            "{name}: interrupted; blocks from {next_block} on, tables and indexes were not read"
        ));
        report.interrupted = Some(Interrupted { collection: name.clone(), from_block: next_block });
    }
}

fn ledger_fault(collection: &str, fault: ledger::LedgerFault) -> Fault {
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
