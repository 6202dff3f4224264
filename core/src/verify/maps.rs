//! Verifies the maps of a collection: the bytes of its run files, its newest map commitments, and an answer of the
//! caller. The audit builds its own runs, so it also works on a folder that is read-only.

use std::path::Path;

use super::evidence::ARG_EXPECT;
use super::scratch::with_scratch_dir;
use super::{Fault, VerifyOptions, VerifyReport, add_fault_once};
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::host::cancel::Cancel;
use crate::ledger::{Ledger, StoredLeaf};
use crate::maps::audit::{MapAudit, MapAuditResult};
use crate::maps::{ProvenResult, RunFolder};
use crate::proof::answer::Statement;
use crate::proof::{LeafKind, Standing};

/// The number of the newest map commitments that are audited. A monitor audits all of them as they arrive.
const AUDITED_COMMITMENTS_MAX: usize = 100;
/// The runs of a collection within these limits are built in memory.
const IN_MEMORY_LEAVES: u64 = 1 << 17;
const IN_MEMORY_BYTES: u64 = 32 << 20;
/// The number of positions that a sentence lists.
const LISTED_SEQS_MAX: usize = 10;

/// A log whose leaves were read: that of a folder, or a temporary copy of a server's.
pub(crate) struct AuditedLog<'a> {
    pub name: &'a str,
    /// The file that its faults name.
    pub file: &'a Path,
    pub ledger: &'a Ledger,
    /// The run files of the database.
    pub runs: Option<&'a RunFolder>,
    /// Whether an erasure names a position.
    pub is_erased: &'a dyn Fn(u64) -> bool,
    /// Whether a leaf after a number of leaves may have erased one of them.
    pub is_erased_after: &'a dyn Fn(u64) -> bool,
    /// The number of leaves, and the bytes of the documents.
    pub size: (u64, u64),
}

/// Collects and audits the map commitments of a ledger. Messages call them statements.
#[derive(Default)]
pub(crate) struct MapCheck {
    commitment_seqs: Vec<u64>,
}

impl MapCheck {
    pub fn add_leaf(&mut self, leaf: &StoredLeaf) {
        if leaf.kind == LeafKind::Settings
            && leaf.body().is_none_or(|body| Statement::is_claimed(leaf.kind, &body))
        {
            self.commitment_seqs.push(leaf.seq);
        }
    }

    /// Runs the checks. `is_intact` says that all leaves were read, and that they have no fault.
    pub fn finish(
        self,
        (log, host, options): (&AuditedLog<'_>, &Host, &VerifyOptions),
        (expected, is_intact): (Option<&ProvenResult>, bool),
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let name = log.name;
        let mut not_checked = Vec::new();
        let mut later_changes = 0;
        let mut soft_deleted = None;
        let mut check = || {
            if let Some(runs) = log.runs {
                for error in runs.check(options)? {
                    add_fault_once(name, runs.dir(), error, faults)?;
                }
            }
            if self.commitment_seqs.is_empty() && expected.is_none() {
                return Ok(None);
            }
            if !is_intact {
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
            if let Some(expected) = expected {
                soft_deleted = compare_answer(
                    log,
                    expected,
                    options,
                    &mut |seq, detail| report_fault(Path::new(ARG_EXPECT), seq, detail),
                    &mut not_checked,
                )?;
                later_changes = expected.later_changes(log.ledger, options)?;
            }
            self.audit(
                (log, host),
                expected,
                options,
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
                match expected {
                    Some(it) => report.add_not_compared(
                        name,
                        format!("{}, and {detail}", describe_answer(it)),
                        false,
                    ),
                    None => not_checked.push(detail),
                }
            }
            checked => {
                checked?.into_iter().for_each(|detail| report.add_not_compared(name, detail, true))
            }
        }
        if let Some((field, seqs)) = soft_deleted {
            let text = format!(
                "the result counts the records in leaves {}, which {field:?} marks as soft-deleted",
                format_seqs(&seqs)
            );
            report.add_not_compared(name, text, true);
        }
        if let Some(expected) = expected.filter(|_| later_changes > 0) {
            let text = format!(
                "the completeness proof is only about the first {} leaves; {later_changes} later records match its query or revise one that does",
                expected.end()
            );
            report.assessment.mention("completeness", Standing::Open, text);
        }
        report.not_checked.extend(not_checked.into_iter().map(|note| format!("{name}: {note}")));
        Ok(())
    }

    /// Returns a sentence if the map commitment of the answer `expected` was not audited.
    fn audit(
        &self,
        (log, host): (&AuditedLog<'_>, &Host),
        expected: Option<&ProvenResult>,
        cancel: &dyn Cancel,
        report_fault: &mut dyn FnMut(u64, String),
        not_checked: &mut Vec<String>,
    ) -> Result<Option<String>> {
        let (older, newest) = self
            .commitment_seqs
            .split_at(self.commitment_seqs.len().saturating_sub(AUDITED_COMMITMENTS_MAX));
        let requested_seq = expected.map(|it| it.claim.statement.seq);
        let should_audit = |seq: u64| newest.contains(&seq) || requested_seq == Some(seq);
        let is_small = log.size.0 <= IN_MEMORY_LEAVES && log.size.1 <= IN_MEMORY_BYTES;
        let findings = with_scratch_dir(host, is_small, |pool, dir| {
            let folder = RunFolder::new(pool, dir, log.ledger.collection());
            let mut audit = MapAudit::new(log.ledger, &folder, cancel);
            audit.is_erased = log.is_erased;
            audit.run(&should_audit)
        })?;
        let mut unchecked = Vec::new();
        let mut unaudited = None;
        let vouches = |finding: &MapAuditResult| match (finding, expected) {
            (MapAuditResult::Valid(audited), Some(it)) => audited.vouches_for(&it.claim),
            _ => false,
        };
        let is_audited = findings.iter().any(vouches);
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
                    match expected.filter(|_| requested_seq == Some(seq) && !is_audited) {
                        Some(it) => {
                            unaudited = Some(format!(
                                "{} was not audited, because {reason}",
                                describe_answer(it)
                            ))
                        }
                        None => unchecked.push((seq, reason)),
                    }
                }
            }
        }
        if let Some((_, reason)) = unchecked.last() {
            let seqs: Vec<u64> = unchecked.iter().rev().map(|(seq, _)| *seq).collect();
            not_checked
                .push(format!("the statements in leaves {}, because {reason}", format_seqs(&seqs)));
        }
        if !older.is_empty() {
            not_checked.push(format!("the maps of {} statements before the newest {AUDITED_COMMITMENTS_MAX}; `monitor --copy` audits all", older.len()));
        }
        Ok(unaudited)
    }
}

/// Names the caller's answer in a sentence about a comparison that was not made.
fn describe_answer(expected: &ProvenResult) -> String {
    format!("the answer given of {} leaves", expected.claim.covered)
}

/// Compares the caller's answer with the log. Returns the field that marks soft-deleted records, and those of them
/// that the answer counts.
fn compare_answer(
    log: &AuditedLog<'_>,
    expected: &ProvenResult,
    cancel: &dyn Cancel,
    report_fault: &mut dyn FnMut(u64, String),
    not_checked: &mut Vec<String>,
) -> Result<Option<(String, Vec<u64>)>> {
    let comparison = expected.compare(log.ledger, cancel)?;
    let claim = &expected.claim;
    for (seqs, detail) in [
        (&comparison.omitted, "leaves out"),
        (&comparison.replaced, "shows as current the replaced"),
    ] {
        if let Some(first) = seqs.first() {
            report_fault(
                *first,
                format!("the answer given {detail} records in leaves {}", format_seqs(seqs)),
            );
        }
    }
    let is_erased_since = (log.is_erased_after)(claim.statement.end);
    if let Some(totals) = comparison.actual_totals {
        let actual_totals =
            format!("the log gives the count {} and the sum {}", totals.count, totals.sum);
        match is_erased_since {
            true => not_checked.push(format!(
                "the totals of the answer given, because records were erased since; now {actual_totals}"
            )),
            false => {
                report_fault(claim.statement.seq, format!("the answer given has false totals: {actual_totals}"))
            }
        }
    }
    if !comparison.erased.is_empty() {
        not_checked.push(format!(
            "the documents of the answer given in leaves {}, which were erased since",
            format_seqs(&comparison.erased)
        ));
    }
    Ok(comparison.soft_deleted)
}

fn format_seqs(seqs: &[u64]) -> String {
    let first: Vec<String> = seqs.iter().take(LISTED_SEQS_MAX).map(u64::to_string).collect();
    match seqs.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
