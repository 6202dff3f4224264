//! Verifies the maps of a collection: the bytes of its run files, its newest map commitments, and an answer
//! of the caller. A *map* is an index from which completeness proofs are made, stored in sorted *runs*. An
//! *answer* is a query result with such a proof. The audit builds its own runs, so it also works on a folder
//! that is read-only.

use std::path::Path;

use super::evidence::EXPECT_OPTION_NAME;
use super::scratch_folder::with_scratch_dir;
use super::{Fault, VerifyOptions, VerifyReport, add_fault_once};
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::host::cancel::Cancellation;
use crate::ledger::{Ledger, StoredLeaf};
use crate::maps::audit::{MapAudit, MapAuditResult};
use crate::maps::{ProvenResult, RunFolder};
use crate::proof::answer::MapCommitment;
use crate::proof::{CheckStatus, LeafKind};

/// The number of the newest map commitments that are audited. A monitor audits all of them as they arrive.
const AUDITED_COMMITMENTS_MAX: usize = 100;
/// The runs of a collection within these limits are built in memory.
const IN_MEMORY_LEAVES_MAX: u64 = 1 << 17;
const IN_MEMORY_BYTES_MAX: u64 = 32 << 20;
/// The number of positions that a sentence lists.
const LISTED_SEQS_MAX: usize = 10;

/// A log whose leaves were read: that of a folder, or a temporary copy of a server's.
pub(crate) struct AuditedLog<'a> {
    pub name: &'a str,
    /// The file that its faults name.
    pub file: &'a Path,
    pub ledger: &'a Ledger,
    /// The run files of the database.
    pub map_run_folder: Option<&'a RunFolder>,
    /// Whether an erasure names a position.
    pub is_erased: &'a dyn Fn(u64) -> bool,
    /// Whether a leaf after a number of leaves may have erased one of them.
    pub may_be_erased_after: &'a dyn Fn(u64) -> bool,
    pub leaf_count: u64,
    pub document_bytes: u64,
    /// Whether all leaves were read, and none has a fault.
    pub is_intact: bool,
}

/// The inputs of a [`MapCheck`] in addition to the leaves.
#[derive(Clone, Copy)]
pub(crate) struct MapCheckInputs<'a> {
    pub log: &'a AuditedLog<'a>,
    pub host: &'a Host,
    pub options: &'a VerifyOptions,
    /// The caller's answer, which is compared with the log.
    pub expected_result: Option<&'a ProvenResult>,
}

/// Collects and audits the map commitments of a ledger. Messages call them statements.
#[derive(Default)]
pub(crate) struct MapCheck {
    commitment_seqs: Vec<u64>,
}

impl MapCheck {
    pub fn add_leaf(&mut self, leaf: &StoredLeaf) {
        if leaf.kind == LeafKind::Settings
            && leaf.body().is_none_or(|body| MapCommitment::is_marked_in_leaf(leaf.kind, &body))
        {
            self.commitment_seqs.push(leaf.seq);
        }
    }

    /// Runs the checks.
    pub fn finish(
        self,
        inputs: MapCheckInputs<'_>,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let MapCheckInputs { log, options, expected_result, .. } = inputs;
        let name = log.name;
        let mut not_checked = Vec::new();
        let mut later_change_count = 0;
        let mut soft_deleted = None;
        let mut check = || {
            if let Some(runs) = log.map_run_folder {
                for error in runs.verify_runs(options)? {
                    add_fault_once(name, runs.dir(), error, faults)?;
                }
            }
            if self.commitment_seqs.is_empty() && expected_result.is_none() {
                return Ok(None);
            }
            if !log.is_intact {
                return Err(Error::new(
                    Code::PreconditionFailed,
                    "an audit needs all leaves, without a fault",
                ));
            }
            let mut report_fault = |file: &Path, seq: u64, detail: String| {
                faults.push(Fault {
                    collection: Some(name.to_owned()),
                    seq: Some(seq),
                    ..Fault::new(file, detail)
                })
            };
            if let Some(expected_result) = expected_result {
                soft_deleted = compare_answer(
                    log,
                    expected_result,
                    options,
                    &mut |seq, detail| report_fault(Path::new(EXPECT_OPTION_NAME), seq, detail),
                    &mut not_checked,
                )?;
                later_change_count = expected_result.count_later_changes(log.ledger, options)?;
            }
            self.audit(
                inputs,
                &mut |seq, detail| report_fault(log.file, seq, detail),
                &mut not_checked,
            )
        };
        match check() {
            // The ledger was read before, so this concerns the temporary folder. Without it, no run may be called
            // clean.
            Err(error)
                if matches!(error.code(), Code::StorageFailed | Code::StorageFull)
                    && faults.is_empty()
                    && report.faults.is_empty() =>
            {
                return Err(error);
            }
            // This concerns the archive, a purge, or a fault that the report has.
            Err(error) if error.code() != Code::Internal => {
                let detail = format!("its statements: {}", error.detail());
                match expected_result {
                    Some(it) => report.add_not_compared(
                        name,
                        format!("{}, and {detail}", describe_answer(it)),
                        false,
                    ),
                    None => not_checked.push(detail),
                }
            }
            result => {
                result?.into_iter().for_each(|detail| report.add_not_compared(name, detail, true))
            }
        }
        if let Some((field, seqs)) = soft_deleted {
            let text = format!(
                "the result counts the records in leaves {}, which {field:?} marks as soft-deleted",
                format_seqs(&seqs)
            );
            report.add_not_compared(name, text, true);
        }
        if let Some(expected_result) = expected_result.filter(|_| later_change_count > 0) {
            let text = format!(
                "the completeness proof is only about the first {} leaves; {later_change_count} later records match its query or revise one that does",
                expected_result.end_seq()
            );
            report.assessment.add_warning("completeness", CheckStatus::Open, text);
        }
        report.not_checked.extend(not_checked.into_iter().map(|note| format!("{name}: {note}")));
        Ok(())
    }

    /// Returns a sentence if the map commitment of the expected result was not audited.
    fn audit(
        &self,
        inputs: MapCheckInputs<'_>,
        report_fault: &mut dyn FnMut(u64, String),
        not_checked: &mut Vec<String>,
    ) -> Result<Option<String>> {
        let MapCheckInputs { log, host, options, expected_result } = inputs;
        let (older_seqs, newest_seqs) = self
            .commitment_seqs
            .split_at(self.commitment_seqs.len().saturating_sub(AUDITED_COMMITMENTS_MAX));
        let expected_commitment_seq = expected_result.map(|it| it.claim.statement.seq);
        let should_audit =
            |seq: u64| newest_seqs.contains(&seq) || expected_commitment_seq == Some(seq);
        let is_small =
            log.leaf_count <= IN_MEMORY_LEAVES_MAX && log.document_bytes <= IN_MEMORY_BYTES_MAX;
        let findings = with_scratch_dir(host, is_small, |pool, dir| {
            let folder = RunFolder::new(pool, dir, log.ledger.collection_id());
            let mut audit = MapAudit::new(log.ledger, &folder, options);
            audit.is_erased = log.is_erased;
            audit.run(&should_audit)
        })?;
        let mut unchecked_commitments = Vec::new();
        let mut unaudited_reason = None;
        let covers_expected_result = |finding: &MapAuditResult| match (finding, expected_result) {
            (MapAuditResult::Valid(audited), Some(it)) => audited.covers_map_of(&it.claim),
            _ => false,
        };
        let is_audited = findings.iter().any(covers_expected_result);
        for finding in findings {
            match finding {
                MapAuditResult::Valid(_) => {}
                MapAuditResult::Invalid(seq, reason) => report_fault(
                    seq,
                    format!(
                        "the statement is false, so the results that it proves can be incomplete: {reason}"
                    ),
                ),
                MapAuditResult::Unchecked(seq, reason) => {
                    match expected_result
                        .filter(|_| expected_commitment_seq == Some(seq) && !is_audited)
                    {
                        Some(it) => {
                            unaudited_reason = Some(format!(
                                "{} was not audited, because {reason}",
                                describe_answer(it)
                            ))
                        }
                        None => unchecked_commitments.push((seq, reason)),
                    }
                }
            }
        }
        if let Some((_, reason)) = unchecked_commitments.last() {
            let seqs: Vec<u64> = unchecked_commitments.iter().rev().map(|(seq, _)| *seq).collect();
            not_checked
                .push(format!("the statements in leaves {}, because {reason}", format_seqs(&seqs)));
        }
        if !older_seqs.is_empty() {
            not_checked.push(format!("the maps of {} statements before the newest {AUDITED_COMMITMENTS_MAX}; `monitor --copy` audits all", older_seqs.len()));
        }
        Ok(unaudited_reason)
    }
}

/// Names the caller's answer in a sentence about a comparison that was not made.
fn describe_answer(expected_result: &ProvenResult) -> String {
    let covered_leaf_count = expected_result.claim.covered;
    format!("the answer given of {covered_leaf_count} leaves")
}

/// Compares the caller's answer with the log. Returns the field that marks soft-deleted records, and those of them
/// that the answer counts.
fn compare_answer(
    log: &AuditedLog<'_>,
    expected_result: &ProvenResult,
    cancel: &dyn Cancellation,
    report_fault: &mut dyn FnMut(u64, String),
    not_checked: &mut Vec<String>,
) -> Result<Option<(String, Vec<u64>)>> {
    let comparison = expected_result.compare(log.ledger, cancel)?;
    let commitment = &expected_result.claim.statement;
    for (seqs, problem) in [
        (&comparison.omitted_seqs, "leaves out"),
        (&comparison.replaced_seqs, "shows as current the replaced"),
    ] {
        if let Some(first) = seqs.first() {
            report_fault(
                *first,
                format!("the answer given {problem} records in leaves {}", format_seqs(seqs)),
            );
        }
    }
    let is_erased_since = (log.may_be_erased_after)(commitment.end);
    if let Some(totals) = comparison.actual_totals {
        let actual_totals =
            format!("the log gives the count {} and the sum {}", totals.count, totals.sum);
        if is_erased_since {
            not_checked.push(format!(
                "the totals of the answer given, because records were erased since; now {actual_totals}"
            ))
        } else {
            report_fault(
                commitment.seq,
                format!("the answer given has false totals: {actual_totals}"),
            )
        }
    }
    if !comparison.erased_seqs.is_empty() {
        not_checked.push(format!(
            "the documents of the answer given in leaves {}, which were erased since",
            format_seqs(&comparison.erased_seqs)
        ));
    }
    Ok(comparison.soft_deleted)
}

fn format_seqs(seqs: &[u64]) -> String {
    let listed_seqs: Vec<String> = seqs.iter().take(LISTED_SEQS_MAX).map(u64::to_string).collect();
    match seqs.len() - listed_seqs.len() {
        0 => listed_seqs.join(", "),
        more => format!("{} and {more} more", listed_seqs.join(", ")),
    }
}
