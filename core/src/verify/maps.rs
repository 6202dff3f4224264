//! Verifies the maps of a collection: the bytes of its run files, its newest map commitments, and an answer of the
//! caller. The audit builds its own runs, so it also works on a folder that is read-only.

use std::path::Path;

use super::claims::EXPECT;
use super::scratch::in_scratch;
use super::{Fault, VerifyOptions, VerifyReport, add_error};
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::host::cancel::Cancel;
use crate::ledger::{Ledger, StoredLeaf};
use crate::maps::audit::{Audit, Finding};
use crate::maps::{Expected, Folder};
use crate::proof::answer::Statement;
use crate::proof::{LeafKind, Standing};

/// The number of the newest map commitments that are audited. A monitor audits all of them as they arrive.
const STATEMENTS_MAX: usize = 100;
/// The runs of a collection within these limits are built in memory.
const IN_MEMORY_LEAVES: u64 = 1 << 17;
const IN_MEMORY_BYTES: u64 = 32 << 20;
/// The number of positions that a sentence lists.
const LISTED_MAX: usize = 10;

/// A log whose leaves were read: that of a folder, or a temporary copy of a server's.
pub(crate) struct AuditedLog<'a> {
    pub name: &'a str,
    /// The file that its faults name.
    pub file: &'a Path,
    pub ledger: &'a Ledger,
    /// The run files of the database.
    pub runs: Option<&'a Folder>,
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
    seqs: Vec<u64>,
}

impl MapCheck {
    pub fn add_leaf(&mut self, leaf: &StoredLeaf) {
        if leaf.kind == LeafKind::Settings
            && leaf.body().is_none_or(|body| Statement::is_claimed(leaf.kind, &body))
        {
            self.seqs.push(leaf.seq);
        }
    }

    /// Runs the checks. `is_intact` says that all leaves were read, and that they have no fault.
    pub fn finish(
        self,
        (log, host, options): (&AuditedLog<'_>, &Host, &VerifyOptions),
        (expected, is_sound): (Option<&Expected>, bool),
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let name = log.name;
        let mut notes = Vec::new();
        let mut later = 0;
        let mut ended = None;
        let mut check = || {
            if let Some(runs) = log.runs {
                for error in runs.check(options)? {
                    add_error(name, runs.dir(), error, faults)?;
                }
            }
            if self.seqs.is_empty() && expected.is_none() {
                return Ok(None);
            }
            if !is_sound {
                return Err(Error::new(
                    Code::PreconditionFailed,
                    "an audit needs all leaves, without a fault",
                ));
            }
            let mut wrong = |file: &Path, seq: u64, what: String| {
                faults.push(Fault {
                    collection: Some(name.to_owned()),
                    seq: Some(seq),
                    ..Fault::new(file, what)
                })
            };
            if let Some(expected) = expected {
                ended = compare(
                    log,
                    expected,
                    options,
                    &mut |seq, what| wrong(Path::new(EXPECT), seq, what),
                    &mut notes,
                )?;
                later = expected.later_changes(log.ledger, options)?;
            }
            self.audit(
                (log, host),
                expected,
                options,
                &mut |seq, what| wrong(log.file, seq, what),
                &mut notes,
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
                let what = format!("its statements: {}", error.detail());
                match expected {
                    Some(it) => {
                        report.note_not_compared(name, format!("{}, and {what}", given(it)), false)
                    }
                    None => notes.push(what),
                }
            }
            checked => {
                checked?.into_iter().for_each(|what| report.note_not_compared(name, what, true))
            }
        }
        if let Some((field, seqs)) = ended {
            let text = format!(
                "the result counts the records in leaves {}, which {field:?} marks as soft-deleted",
                listed(&seqs)
            );
            report.note_not_compared(name, text, true);
        }
        if let Some(expected) = expected.filter(|_| later > 0) {
            let text = format!(
                "the completeness proof is only about the first {} leaves; {later} later records match its query or revise one that does",
                expected.end()
            );
            report.assessment.mention("completeness", Standing::Open, text);
        }
        report.not_checked.extend(notes.into_iter().map(|note| format!("{name}: {note}")));
        Ok(())
    }

    /// Returns a sentence if the map commitment of the answer `expected` was not audited.
    fn audit(
        &self,
        (log, host): (&AuditedLog<'_>, &Host),
        expected: Option<&Expected>,
        cancel: &dyn Cancel,
        wrong: &mut dyn FnMut(u64, String),
        notes: &mut Vec<String>,
    ) -> Result<Option<String>> {
        let (older, newest) = self.seqs.split_at(self.seqs.len().saturating_sub(STATEMENTS_MAX));
        let asked_seq = expected.map(|it| it.claim.statement.seq);
        let is_wanted = |seq: u64| newest.contains(&seq) || asked_seq == Some(seq);
        let is_small = log.size.0 <= IN_MEMORY_LEAVES && log.size.1 <= IN_MEMORY_BYTES;
        let findings = in_scratch(host, is_small, |pool, dir| {
            let folder = Folder::new(pool, dir, log.ledger.collection());
            let mut audit = Audit::new(log.ledger, &folder, cancel);
            audit.is_erased = log.is_erased;
            audit.run(&is_wanted)
        })?;
        let mut unchecked = Vec::new();
        let mut unaudited = None;
        let vouches = |finding: &Finding| match (finding, expected) {
            (Finding::Right(right), Some(it)) => right.vouches_for(&it.claim),
            _ => false,
        };
        let is_audited = findings.iter().any(vouches);
        for finding in findings {
            match finding {
                Finding::Right(_) => {}
                Finding::Wrong(seq, why) => wrong(
                    seq,
                    format!(
                        "the statement is false, so the results that it proves can be incomplete: {why}"
                    ),
                ),
                Finding::Unchecked(seq, why) => match expected
                    .filter(|_| asked_seq == Some(seq) && !is_audited)
                {
                    Some(it) => {
                        unaudited = Some(format!("{} was not audited, because {why}", given(it)))
                    }
                    None => unchecked.push((seq, why)),
                },
            }
        }
        if let Some((_, why)) = unchecked.last() {
            let seqs: Vec<u64> = unchecked.iter().rev().map(|(seq, _)| *seq).collect();
            notes.push(format!("the statements in leaves {}, because {why}", listed(&seqs)));
        }
        if !older.is_empty() {
            notes.push(format!("the maps of {} statements before the newest {STATEMENTS_MAX}; `monitor --copy` audits all", older.len()));
        }
        Ok(unaudited)
    }
}

/// Names the caller's answer in a sentence about a comparison that was not made.
fn given(expected: &Expected) -> String {
    format!("the answer given of {} leaves", expected.claim.covered)
}

/// Compares the caller's answer with the log. Returns the field that marks soft-deleted records, and those of them
/// that the answer counts.
fn compare(
    log: &AuditedLog<'_>,
    expected: &Expected,
    cancel: &dyn Cancel,
    wrong: &mut dyn FnMut(u64, String),
    notes: &mut Vec<String>,
) -> Result<Option<(String, Vec<u64>)>> {
    let found = expected.compare(log.ledger, cancel)?;
    let claim = &expected.claim;
    for (seqs, what) in
        [(&found.omitted, "leaves out"), (&found.replaced, "shows as current the replaced")]
    {
        if let Some(first) = seqs.first() {
            wrong(*first, format!("the answer given {what} records in leaves {}", listed(seqs)));
        }
    }
    let is_erased_since = (log.is_erased_after)(claim.statement.end);
    if let Some(totals) = found.other_totals {
        let now = format!("the log gives the count {} and the sum {}", totals.count, totals.sum);
        match is_erased_since {
            true => notes.push(format!(
                "the totals of the answer given, because records were erased since; now {now}"
            )),
            false => {
                wrong(claim.statement.seq, format!("the answer given has false totals: {now}"))
            }
        }
    }
    if !found.erased.is_empty() {
        notes.push(format!(
            "the documents of the answer given in leaves {}, which were erased since",
            listed(&found.erased)
        ));
    }
    Ok(found.ended)
}

fn listed(seqs: &[u64]) -> String {
    let first: Vec<String> = seqs.iter().take(LISTED_MAX).map(u64::to_string).collect();
    match seqs.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
