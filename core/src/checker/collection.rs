//! Verifies one collection of a server: its signed log, the caller's checkpoints, the missing documents, and
//! the caller's completeness proof.
//!
//! A *claim* is a checkpoint, a receipt or an *answer* that the caller has kept. An answer is the result of a
//! query with its completeness proof. The *opening* of a leaf is the salt and the body that it commits to.
//! A *waiver* is a line of the verifier keys which accepts that a log does not continue a checkpoint.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::{LogChecker, SERVER_FAULT_FILE_NAME, SignedLog, interrupted_error};
use crate::api::trust::missing_documents::check_no_documents_withheld;
use crate::backup::mirror::to_stored_leaf;
use crate::document::Timestamp;
use crate::error::{Code, IoResultExt, Reason, Result};
use crate::host::parallel::Workers;
use crate::ledger::{Ledger, LedgerOptions, LedgerPosition};
use crate::lsm::BlockCache;
use crate::maps::ProvenResult;
use crate::proof::assessment::removals::max_days_of;
use crate::proof::{CheckStatus, LeafKind, LogName, Removals, verify_consistency};
use crate::text::hex;
use crate::verify::evidence::VerifiedClaim;
use crate::verify::maps::{AuditedLog, MapCheck, MapCheckInputs};
use crate::verify::retention_audit::LogSummary;
use crate::verify::scratch_folder::with_scratch_dir;
use crate::verify::{ErasedBy, Fault, VerifiedCollection, VerifyReport};

/// The number of further checkpoints that are requested before a missing document counts as withheld. A record can be erased while
/// the log is read, and in a cluster the node that signs can apply that a moment later.
const EXTRA_CHECKPOINTS_MAX: usize = 3;
/// The cache of the temporary ledger of an audit.
const CACHE_BYTES: u64 = 4 << 20;

impl LogChecker<'_> {
    /// Verifies a log. `new_leaves` summarizes its last leaves, which are read already. Calls `progress` with the
    /// number of leaves that were read.
    pub(super) fn verify_collection(
        &self,
        log: &SignedLog,
        new_leaves: LogSummary,
        report: &mut VerifyReport,
        progress: &dyn Fn(u64),
    ) -> Result<LogSummary> {
        let name = &*log.name;
        let checkpoint = log.checkpoint();
        // Compare the log with the caller's checkpoints, receipts and answers.
        let mut consistent_claims = Vec::new();
        for claim in self.claims.iter().filter(|it| it.collection() == name) {
            if self.check_consistency(claim, log, report)? {
                consistent_claims.push(claim);
            }
        }
        // Read the remaining leaves.
        let new_count = new_leaves.seqs.end - new_leaves.seqs.start;
        let first_new_seq = checkpoint.size - new_count;
        let first_seq = self.first_seq_to_read(name, report)?.min(first_new_seq);
        let on_progress = |read_count: u64| {
            progress((first_seq + new_count + read_count).min(checkpoint.size));
            if self.options.is_stopped() { Err(interrupted_error()) } else { Ok(()) }
        };
        let summary = match consistent_claims.iter().find_map(|it| it.proven_result.as_ref()) {
            Some(proven_result) if first_seq == 0 => self.audit_completeness_proof(
                log,
                checkpoint.size,
                proven_result,
                report,
                &on_progress,
            )?,
            proven_result => {
                if proven_result.is_some() {
                    let description = "the answer given, because an audit needs the whole log";
                    report.add_not_compared(name, description.to_owned(), false);
                }
                let threads = match self.options.threads {
                    0 => Workers::for_host(&self.host).count(),
                    threads => threads,
                };
                let mut summary = log.read_parallel(
                    first_seq..first_new_seq,
                    (&self.host, threads),
                    &on_progress,
                )?;
                summary.append(new_leaves);
                self.check_missing_documents(log, checkpoint.size, &mut summary)
                    .map(|()| summary)?
            }
        };

        // Check the writer, the times and the auditor's rules.
        let now_us = self.host.clock.wall_us();
        if self.options.verifier_keys.is_none() {
            summary.assess_followed_writer(name, &mut report.assessment);
        }
        summary.assess_times(name, Some(now_us), &mut report.assessment);
        if let Some(keys) = &self.options.verifier_keys {
            summary.assess_retention_rules(
                &checkpoint.origin,
                keys,
                &|seqs, visit| log.visit_leaves(seqs, visit),
                now_us,
                report,
            )?;
        }
        // Count the erased records, and compare them with the missing documents.
        let mut removals = Removals::default();
        let receipt_seq = consistent_claims.iter().find_map(|it| Some(it.receipt_leaf.as_ref()?.0));
        let mut retain_max_days = None;
        for admin_leaf in &summary.admin_leaves {
            if admin_leaf.kind != LeafKind::Erasure {
                retain_max_days = admin_leaf
                    .body
                    .as_ref()
                    .and_then(|body| max_days_of(admin_leaf.kind, body))
                    .or(retain_max_days);
                continue;
            }
            let erasure = &admin_leaf.erasure()?;
            let mut read_result = Ok(());
            removals.add_erasure(
                erasure,
                (admin_leaf.time_us, admin_leaf.actor.as_deref()),
                retain_max_days,
                |seq| {
                    let mut time_us = None;
                    let summary = log.read(seq..seq.saturating_add(1), &mut |leaves| {
                        time_us = leaves.first().map(|(leaf, _)| leaf.time_us).or(time_us);
                        Ok(())
                    });
                    read_result = summary.map(drop);
                    time_us
                },
            );
            read_result?;
            if receipt_seq.is_some_and(|seq| erasure.positions.contains(seq)) {
                let time = Timestamp::from_micros(admin_leaf.time_us).to_string();
                report.erased_by =
                    Some(ErasedBy { seq: admin_leaf.seq, time, reason: erasure.reason.clone() });
            }
        }
        let missing_count = summary.bodyless_seqs.count();
        let erased_count = removals.records();
        if missing_count > erased_count {
            let text = format!(
                "{missing_count} documents of {name:?} are gone, but its erasures count only {erased_count}"
            );
            report.assessment.add_warning("erasures", CheckStatus::Open, text);
        }
        report.collections.push(VerifiedCollection {
            name: name.to_owned(),
            status: "live".to_owned(),
            blocks: summary.block_count,
            leaves: checkpoint.size,
            signed_size: Some(checkpoint.size),
            records: summary.record_count,
            bytes: summary.document_bytes,
            table_entries: 0,
            index_entries: 0,
            root: hex(&checkpoint.root),
            head: summary.last_header_hash.map(|hash| hex(&hash)),
            removals,
        });
        Ok(summary)
    }

    /// Whether `log` extends the checkpoint of `claim`. Then it also contains the leaf of a receipt.
    pub(super) fn check_consistency(
        &self,
        claim: &VerifiedClaim,
        log: &SignedLog,
        report: &mut VerifyReport,
    ) -> Result<bool> {
        let checkpoint = log.checkpoint();
        let name = claim.collection();
        let description = claim.description;
        let claimed_checkpoint = &claim.checkpoint;
        if LogName::of(&claimed_checkpoint.origin).name != LogName::of(&checkpoint.origin).name {
            report.faults.push(claim.missing_log_fault());
            return Ok(false);
        }
        if let Some(waiver_reason) = claim.waiver_reason(&checkpoint.origin, &self.keys) {
            if claim.receipt_leaf.is_some() || claim.proven_result.is_some() {
                report.add_not_compared(name, waiver_reason, false)
            } else {
                claim.report_waiver(&waiver_reason, report)
            }
            return Ok(false);
        }
        let claimed_size = claimed_checkpoint.size;
        let log_size = checkpoint.size;
        let contradiction = if claimed_size > log_size {
            format!(
                "{description} is of {claimed_size} entries, the log has {log_size}: it was rolled back, or this is an older copy"
            )
        } else {
            let path = if claimed_size > 0 && claimed_size < log_size {
                log.collection().consistency(claimed_size, log_size)?.path
            } else {
                Vec::new()
            };
            if claimed_size == 0
                || verify_consistency(
                    claimed_size,
                    &claimed_checkpoint.root,
                    log_size,
                    &checkpoint.root,
                    &path,
                )
                .is_ok()
            {
                return Ok(true);
            }
            format!(
                "the first {claimed_size} entries do not have the root of {description}: history was rewritten since, or it is of another history"
            )
        };
        let fork_description = claim.fork_description(&checkpoint.origin);
        let reason = fork_description.as_ref().map(|_| Reason::OtherHistory);
        report
            .faults
            .push(Fault { reason, ..claim.fault(fork_description.unwrap_or(contradiction)) });
        Ok(false)
    }

    /// The first leaf to read.
    fn first_seq_to_read(&self, name: &str, report: &mut VerifyReport) -> Result<u64> {
        let Some(block) = self.options.from_block.filter(|block| *block > 0) else { return Ok(0) };
        let first_seq = self.run_db.collection(name).block(block)?.first_seq;
        report
            .not_checked
            .push(format!("{name}: the {first_seq} entries before block {block} were not read"));
        Ok(first_seq)
    }

    /// Fails unless an erasure in the signed log names each missing document of `summary`, which ends at `end_seq`.
    fn check_missing_documents(
        &self,
        log: &SignedLog,
        mut end_seq: u64,
        summary: &mut LogSummary,
    ) -> Result<()> {
        let mut missing = summary.bodyless_seqs.clone();
        missing.remove(&summary.erased_positions()?);
        for _ in 0..EXTRA_CHECKPOINTS_MAX {
            if missing.is_empty() {
                break;
            }
            let seqs: Range<u64> = end_seq..SignedLog::fetch(&log.db, &log.name)?.checkpoint().size;
            end_seq = end_seq.max(seqs.end);
            let later_summary = log.read(seqs, &mut |_| {
                if self.options.is_stopped() { Err(interrupted_error()) } else { Ok(()) }
            })?;
            missing.remove(&later_summary.erased_positions()?);
            summary.admin_leaves.extend(later_summary.admin_leaves);
        }
        check_no_documents_withheld(&log.name, &missing)
    }

    /// Reads the first `size` leaves into a temporary ledger, and audits `proven_result` on it.
    fn audit_completeness_proof(
        &self,
        log: &SignedLog,
        size: u64,
        proven_result: &ProvenResult,
        report: &mut VerifyReport,
        on_progress: &dyn Fn(u64) -> Result<()>,
    ) -> Result<LogSummary> {
        with_scratch_dir(&self.host, false, |file_pool, dir| {
            // Copy the log, block by block.
            let mut ledger = None::<Ledger>;
            let mut block = Vec::new();
            let mut map_check = MapCheck::default();
            let dir = dir.join("log");
            file_pool.vfs().create_dir(&dir).during("create folder", &dir)?;
            let mut summary = log.read(0..size, &mut |leaves| {
                for (leaf, opening) in leaves {
                    if leaf.kind != LeafKind::BlockHeader {
                        let leaf = to_stored_leaf(
                            &leaf.to_owned(),
                            opening.map(|(salt, body)| (*salt, body.clone())),
                        );
                        map_check.add_leaf(&leaf);
                        block.push(leaf);
                        continue;
                    }
                    let ledger = ledger.get_or_insert_with(|| {
                        let cache = Arc::new(BlockCache::new(CACHE_BYTES));
                        let options = LedgerOptions::default();
                        Ledger::open(
                            file_pool.clone(),
                            cache,
                            dir.clone(),
                            leaf.collection,
                            options,
                            LedgerPosition::default(),
                        )
                    });
                    ledger.append_received(&std::mem::take(&mut block), &leaf.to_owned())?;
                }
                on_progress(leaves.last().map_or(0, |(leaf, _)| leaf.seq + 1))
            })?;
            self.check_missing_documents(log, size, &mut summary)?;
            let Some(ledger) = ledger.filter(|_| block.is_empty()) else {
                return Err(crate::Error::new(
                    Code::IntegrityViolation,
                    "the signed log does not end with a block",
                ));
            };
            // Rebuild the maps from the copy, and compare them with the answer.
            let erased = summary.erased_positions()?;
            let erasures = summary
                .admin_leaves_of(LeafKind::Erasure)
                .map(|admin_leaf| Ok((admin_leaf.seq, admin_leaf.erasure()?)));
            let erasures = erasures.collect::<Result<Vec<_>>>()?;
            let audited_log = AuditedLog {
                name: &log.name,
                file: Path::new(SERVER_FAULT_FILE_NAME),
                ledger: &ledger,
                map_run_folder: None,
                is_erased: &|seq| erased.contains(seq),
                may_be_erased_after: &|end| {
                    erasures.iter().any(|(seq, it)| *seq >= end && it.positions.overlaps(0, end))
                },
                leaf_count: size,
                document_bytes: summary.document_bytes,
                is_intact: true,
            };
            let inputs = MapCheckInputs {
                log: &audited_log,
                host: &self.host,
                options: self.options,
                expected_result: Some(proven_result),
            };
            let mut faults = Vec::new();
            map_check.finish(inputs, &mut faults, report)?;
            report.faults.extend(faults);
            Ok(summary)
        })
    }
}
