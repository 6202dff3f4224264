//! Verifies one collection of a server: its signed log, the caller's checkpoints, the missing documents, and the caller's answer.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::{LogChecker, SERVER_FILE_NAME, SignedLog, interrupted_error};
use crate::api::trust::omissions::refuse_withheld;
use crate::backup::mirror::to_stored_leaf;
use crate::document::Timestamp;
use crate::error::{Code, Reason, Result, Storage};
use crate::host::parallel::Workers;
use crate::ledger::{Ledger, LedgerOptions, LedgerPosition};
use crate::lsm::BlockCache;
use crate::maps::ProvenResult;
use crate::proof::assessment::removals::max_days_of;
use crate::proof::{LeafKind, LogName, Removals, Standing, verify_consistency};
use crate::text::hex;
use crate::verify::evidence::VerifiedClaim;
use crate::verify::maps::{AuditedLog, MapCheck};
use crate::verify::retention_audit::LogSummary;
use crate::verify::scratch::with_scratch_dir;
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
        let new_seq = checkpoint.size - new_count;
        let first_seq = self.first_seq(name, report)?.min(new_seq);
        let on_progress = |read: u64| {
            progress((first_seq + new_count + read).min(checkpoint.size));
            if self.options.is_stopped() { Err(interrupted_error()) } else { Ok(()) }
        };
        let tally = match consistent_claims.iter().find_map(|it| it.answer.as_ref()) {
            Some(answer) if first_seq == 0 => {
                self.audit_answer(log, checkpoint.size, answer, report, &on_progress)?
            }
            answer => {
                if answer.is_some() {
                    let what = "the answer given, because an audit needs the whole log";
                    report.add_not_compared(name, what.to_owned(), false);
                }
                let threads = match self.options.threads {
                    0 => Workers::for_host(&self.host).count(),
                    threads => threads,
                };
                let mut tally =
                    log.read_parallel(first_seq..new_seq, (&self.host, threads), &on_progress)?;
                tally.append(new_leaves);
                self.check_missing_documents(log, checkpoint.size, &mut tally).map(|()| tally)?
            }
        };

        // Check the writer, the times and the auditor's rules.
        let now_us = self.host.clock.wall_us();
        if self.options.verifier_keys.is_none() {
            tally.assess_writer(name, &mut report.assessment);
        }
        tally.assess_times(name, Some(now_us), &mut report.assessment);
        if let Some(keys) = &self.options.verifier_keys {
            tally.assess_rules(
                &checkpoint.origin,
                keys,
                &|seqs, visit| log.visit_leaves(seqs, visit),
                now_us,
                &mut report.assessment,
            )?;
        }
        // Count the erased records, and compare them with the missing documents.
        let mut removals = Removals::default();
        let receipt_seq = consistent_claims.iter().find_map(|it| Some(it.leaf.as_ref()?.0));
        let mut max_days = None;
        for admin_leaf in &tally.admin_leaves {
            if admin_leaf.kind != LeafKind::Erasure {
                max_days = admin_leaf
                    .body
                    .as_ref()
                    .and_then(|body| max_days_of(admin_leaf.kind, body))
                    .or(max_days);
                continue;
            }
            let erasure = &admin_leaf.erasure()?;
            let mut read = Ok(());
            removals.add_erasure(
                erasure,
                (admin_leaf.time_us, admin_leaf.actor.as_deref()),
                max_days,
                |seq| {
                    let mut time_us = None;
                    let tally = log.read(seq..seq.saturating_add(1), &mut |leaves| {
                        time_us = leaves.first().map(|(leaf, _)| leaf.time_us).or(time_us);
                        Ok(())
                    });
                    read = tally.map(drop);
                    time_us
                },
            );
            read?;
            if receipt_seq.is_some_and(|seq| erasure.positions.contains(seq)) {
                let time = Timestamp::from_micros(admin_leaf.time_us).to_string();
                report.erased_by =
                    Some(ErasedBy { seq: admin_leaf.seq, time, reason: erasure.reason.clone() });
            }
        }
        let missing = tally.without_body.count();
        let erased_count = removals.records();
        if missing > erased_count {
            let text = format!(
                "{missing} documents of {name:?} are gone, but its erasures count only {erased_count}"
            );
            report.assessment.mention("erasures", Standing::Open, text);
        }
        report.collections.push(VerifiedCollection {
            name: name.to_owned(),
            status: "live".to_owned(),
            blocks: tally.blocks,
            leaves: checkpoint.size,
            signed_size: Some(checkpoint.size),
            records: tally.records,
            bytes: tally.bytes,
            table_entries: 0,
            index_entries: 0,
            root: hex(&checkpoint.root),
            head: tally.head.map(|hash| hex(&hash)),
            removals,
        });
        Ok(tally)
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
        let what = claim.description;
        let claimed = &claim.checkpoint;
        if LogName::of(&claimed.origin).name != LogName::of(&checkpoint.origin).name {
            report.faults.push(claim.missing_log_fault());
            return Ok(false);
        }
        if let Some(why) = claim.waiver(&checkpoint.origin, &self.keys) {
            match claim.leaf.is_some() || claim.answer.is_some() {
                true => report.add_not_compared(name, why, false),
                false => claim.report_waiver(&why, report),
            }
            return Ok(false);
        }
        let size = claimed.size;
        let end = checkpoint.size;
        let contradiction = if size > end {
            format!(
                "{what} is of {size} entries, the log has {end}: it was rolled back, or this is an older copy"
            )
        } else {
            let path = if size > 0 && size < end {
                log.collection().consistency(size, end)?.path
            } else {
                Vec::new()
            };
            if size == 0
                || verify_consistency(size, &claimed.root, end, &checkpoint.root, &path).is_ok()
            {
                return Ok(true);
            }
            format!(
                "the first {size} entries do not have the root of {what}: history was rewritten since, or it is of another history"
            )
        };
        let other = claim.fork_description(&checkpoint.origin);
        let reason = other.as_ref().map(|_| Reason::OtherHistory);
        report.faults.push(Fault { reason, ..claim.fault(other.unwrap_or(contradiction)) });
        Ok(false)
    }

    /// The first leaf to read.
    fn first_seq(&self, name: &str, report: &mut VerifyReport) -> Result<u64> {
        let Some(block) = self.options.from_block.filter(|block| *block > 0) else { return Ok(0) };
        let first_seq = self.db.collection(name).block(block)?.first_seq;
        report
            .not_checked
            .push(format!("{name}: the {first_seq} entries before block {block} were not read"));
        Ok(first_seq)
    }

    /// Fails unless an erasure in the signed log names each missing document of `tally`, which ends at `end_seq`.
    fn check_missing_documents(
        &self,
        log: &SignedLog,
        mut end_seq: u64,
        tally: &mut LogSummary,
    ) -> Result<()> {
        let mut missing = tally.without_body.clone();
        missing.remove(&tally.erased()?);
        for _ in 0..EXTRA_CHECKPOINTS_MAX {
            if missing.is_empty() {
                break;
            }
            let seqs: Range<u64> =
                end_seq..SignedLog::request(&log.db, &log.name)?.checkpoint().size;
            end_seq = end_seq.max(seqs.end);
            let later = log.read(seqs, &mut |_| {
                if self.options.is_stopped() { Err(interrupted_error()) } else { Ok(()) }
            })?;
            missing.remove(&later.erased()?);
            tally.admin_leaves.extend(later.admin_leaves);
        }
        refuse_withheld(&log.name, &missing)
    }

    /// Reads the first `size` leaves into a temporary ledger, and audits `answer` on it.
    fn audit_answer(
        &self,
        log: &SignedLog,
        size: u64,
        answer: &ProvenResult,
        report: &mut VerifyReport,
        on_progress: &dyn Fn(u64) -> Result<()>,
    ) -> Result<LogSummary> {
        with_scratch_dir(&self.host, false, |pool, dir| {
            // Copy the log, block by block.
            let mut ledger = None::<Ledger>;
            let mut block = Vec::new();
            let mut maps = MapCheck::default();
            let dir = dir.join("log");
            pool.vfs().create_dir(&dir).during("create folder", &dir)?;
            let mut tally = log.read(0..size, &mut |leaves| {
                for (leaf, opening) in leaves {
                    if leaf.kind != LeafKind::BlockHeader {
                        let leaf = to_stored_leaf(
                            &leaf.to_owned(),
                            opening.map(|(salt, body)| (*salt, body.clone())),
                        );
                        maps.add_leaf(&leaf);
                        block.push(leaf);
                        continue;
                    }
                    let ledger = ledger.get_or_insert_with(|| {
                        let cache = Arc::new(BlockCache::new(CACHE_BYTES));
                        let options = LedgerOptions::default();
                        Ledger::open(
                            pool.clone(),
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
            self.check_missing_documents(log, size, &mut tally)?;
            let Some(ledger) = ledger.filter(|_| block.is_empty()) else {
                return Err(crate::Error::new(
                    Code::IntegrityViolation,
                    "the signed log does not end with a block",
                ));
            };
            // Rebuild the maps from the copy, and compare them with the answer.
            let erased = tally.erased()?;
            let erasures = tally
                .admin_leaves_of(LeafKind::Erasure)
                .map(|admin_leaf| Ok((admin_leaf.seq, admin_leaf.erasure()?)));
            let erasures = erasures.collect::<Result<Vec<_>>>()?;
            let audited = AuditedLog {
                name: &log.name,
                file: Path::new(SERVER_FILE_NAME),
                ledger: &ledger,
                runs: None,
                is_erased: &|seq| erased.contains(seq),
                is_erased_after: &|end| {
                    erasures.iter().any(|(seq, it)| *seq >= end && it.positions.meets(0, end))
                },
                size: (size, tally.bytes),
            };
            let mut faults = Vec::new();
            maps.finish(
                (&audited, &self.host, self.options),
                (Some(answer), true),
                &mut faults,
                report,
            )?;
            report.faults.extend(faults);
            Ok(tally)
        })
    }
}
