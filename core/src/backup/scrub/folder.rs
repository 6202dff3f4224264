//! Scrubs a backup folder. It takes no lock, so that backups continue and read-only copies work. A running backup
//! replaces files, so a fault counts only if a second read finds it too, while no process has the lock.
//! A *slice* is the part of the backup that one call reads. A *state* is a restorable snapshot in it.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::damage_marks::DamageMark;
use super::metadata::{BackupMetadata, NewestState};
use super::{ScrubCursor, ScrubOutcome, ScrubSlice, Scrubber, VerifiedBackup, damage_to_fault};
use crate::backup::ledger_copy::LedgerCopies;
use crate::collection::CollectionId;
use crate::database::verification_fault::Fault;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::cancel::CancelFlag;
use crate::ledger::{self, LedgerFaultKind, LedgerPosition, StoredLeaf, VerifyScope};
use crate::limits::LEDGER_SEGMENT_BYTES;

/// About the stored size of a leaf without its body.
const LEAF_BYTES: u64 = 48;
/// How often a part with faults is read while backups change it.
const READS_MAX: usize = 16;
/// The interval at which the lock of a running backup is polled, and the number of polls in an hour.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);
const LOCK_POLLS_MAX: u32 = 36_000;

/// The blocks of one ledger that a call reads.
#[derive(Clone, Copy, Debug)]
pub(super) struct LedgerSlice {
    pub id: CollectionId,
    pub end: LedgerPosition,
    pub from_block: u64,
    /// It ends with the block that gives it this length.
    pub bytes_max: u64,
}

/// The findings in these blocks.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ScrubbedLedger {
    /// The first fault of each file.
    pub faults: Vec<Fault>,
    end: LedgerPosition,
    read_bytes: u64,
    next_block: Option<u64>,
}

impl Scrubber {
    /// Reads a slice of the backup in the folder `dir`, and marks its damage. The errors are those of
    /// `Options::verify_backup`, and `locked` if a running backup keeps it from confirming a fault.
    pub fn scrub_folder(&self, dir: &Path, slice: &ScrubSlice) -> Result<ScrubOutcome> {
        let vfs = &*self.host.vfs;
        let read = || {
            // An empty name in the cursor means that the pass begins.
            let findings = BackupMetadata::read(vfs, dir)?;
            if slice.start_cursor.name.is_empty() {
                findings.verify_checkpoints(&self.ledgers(dir))
            } else {
                Ok(findings)
            }
        };
        let metadata = self.confirm_faults(dir, read()?, |it| it.report.faults.is_empty(), read)?;
        let mut outcome = ScrubOutcome { report: metadata.report, ..ScrubOutcome::default() };
        if !outcome.report.faults.is_empty() {
            self.mark_damage(dir, DamageMark::Metadata, &mut outcome.report);
        }
        let Some(NewestState { restart_point, .. }) = metadata.newest else { return Ok(outcome) };

        let ends = restart_point.ledger_positions.values();
        let mut bytes_max =
            slice.budget_bytes(ends.map(|end| end.body_bytes + end.end_seq * LEAF_BYTES));
        for (id, end) in restart_point.ledger_positions {
            let name = id.to_string();
            if name < slice.start_cursor.name {
                continue;
            }
            if bytes_max == 0 {
                outcome.next_cursor = Some(ScrubCursor { name, block: 0 });
                break;
            }
            let from_block =
                if name == slice.start_cursor.name { slice.start_cursor.block } else { 0 };
            let findings =
                self.scrub_and_confirm_ledger(dir, LedgerSlice { id, end, from_block, bytes_max })?;
            bytes_max = bytes_max.saturating_sub(ScrubSlice::cost_bytes(findings.read_bytes));
            if !findings.faults.is_empty() {
                // The repair reads the rest of this ledger.
                outcome.report.faults.extend(findings.faults);
                self.mark_damage(dir, DamageMark::Ledger(id), &mut outcome.report);
            } else if let Some(block) = findings.next_block {
                outcome.next_cursor = Some(ScrubCursor { name, block });
                break;
            }
        }
        Ok(outcome)
    }

    /// Reads only the keys and the states in `dir`, which are copies of those of a backup in a bucket.
    pub fn scrub_states(&self, dir: &Path) -> Result<VerifiedBackup> {
        Ok(BackupMetadata::read(&*self.host.vfs, dir)?.report)
    }

    /// Whether the backup in the folder `dir` has marked damage.
    pub fn has_damage_marks(&self, dir: &Path) -> Result<bool> {
        Ok(!DamageMark::list(&*self.host.vfs, dir)?.is_empty())
    }

    fn mark_damage(&self, dir: &Path, mark: DamageMark, report: &mut VerifiedBackup) {
        if let Err(error) = mark.add(&*self.host.vfs, dir) {
            report.not_marked = Some(error.detail_with_place());
        }
    }

    /// The ledgers in `dir`, without any open file or cached byte.
    fn ledgers(&self, dir: &Path) -> LedgerCopies {
        LedgerCopies::new(&self.host, dir, LEDGER_SEGMENT_BYTES).with_archive(&self.archive)
    }

    fn scrub_and_confirm_ledger(&self, dir: &Path, slice: LedgerSlice) -> Result<ScrubbedLedger> {
        let reread = || {
            let newest = BackupMetadata::read(&*self.host.vfs, dir)?.newest;
            let end = newest
                .and_then(|newest| newest.restart_point.ledger_positions.get(&slice.id).copied());
            self.scrub_ledger(dir, LedgerSlice { end: end.unwrap_or_default(), ..slice })
        };
        self.confirm_faults(dir, self.scrub_ledger(dir, slice)?, |it| it.faults.is_empty(), reread)
    }

    /// Reads blocks once, with their tiles.
    pub(super) fn scrub_ledger(&self, dir: &Path, slice: LedgerSlice) -> Result<ScrubbedLedger> {
        let LedgerSlice { id, end, from_block, bytes_max } = slice;
        let mut findings = ScrubbedLedger { end, ..ScrubbedLedger::default() };
        if from_block >= end.block_count {
            return Ok(findings);
        }
        let ledgers = self.ledgers(dir);
        let ledger = ledgers.ledger(id, end);
        let cancel = CancelFlag::default();
        let mut count_bytes = |leaves: &[StoredLeaf]| {
            findings.read_bytes +=
                leaves.iter().map(|leaf| LEAF_BYTES + leaf.body_len).sum::<u64>();
            if findings.read_bytes >= bytes_max {
                cancel.cancel();
            }
            Ok(())
        };
        let mut faults = BTreeMap::new();
        let mut on_fault = |fault: ledger::LedgerFault| {
            // A restore reads no bytes after the end. An object of the archive matters only if its leaves are lost.
            let is_in_backup =
                fault.kind == LedgerFaultKind::Damaged && fault.path.starts_with(dir);
            if is_in_backup || fault.kind == LedgerFaultKind::Missing {
                let ledger::LedgerFault { path, offset, block, seq, detail, .. } = fault;
                let fault = Fault { offset: Some(offset), block, seq, ..Fault::new(&path, detail) };
                faults.entry(path).or_insert(fault);
            }
        };
        let scope =
            VerifyScope { from_block, cancel: &cancel, ..VerifyScope::all_blocks(&self.workers) };
        // The archive may have erased documents since this backup.
        ledger.mark_purged();
        match ledger::verify(&ledger, &scope, &mut count_bytes, &mut on_fault, &|_| {}) {
            Ok(summary) => findings.next_block = summary.resume_block,
            Err(error) => {
                findings.faults.push(damage_to_fault(&ledgers.collection_dir(id), error)?)
            }
        }
        findings.faults.extend(faults.into_values());
        Ok(findings)
    }

    /// Calls `reread` until the part is intact, or has the same faults twice.
    fn confirm_faults<T: PartialEq>(
        &self,
        dir: &Path,
        first_findings: T,
        is_intact: fn(&T) -> bool,
        reread: impl Fn() -> Result<T>,
    ) -> Result<T> {
        if is_intact(&first_findings) {
            return Ok(first_findings);
        }
        let mut previous_findings = first_findings;
        for _ in 0..READS_MAX {
            self.await_unlocked(dir)?;
            let findings = reread()?;
            if is_intact(&findings) || findings == previous_findings && !self.is_locked(dir)? {
                return Ok(findings);
            }
            previous_findings = findings;
        }
        Err(in_use_error(dir))
    }

    #[allow(clippy::disallowed_methods, reason = "the holder of the lock runs by the real clock")]
    fn await_unlocked(&self, dir: &Path) -> Result<()> {
        for _ in 0..LOCK_POLLS_MAX {
            match self.is_locked(dir)? {
                false => return Ok(()),
                true if self.is_in_background => break,
                true => std::thread::sleep(LOCK_POLL_INTERVAL),
            }
        }
        Err(in_use_error(dir))
    }

    fn is_locked(&self, dir: &Path) -> Result<bool> {
        let path = dir.join("LOCK");
        self.host.vfs.is_locked(&path).during("inspect", &path)
    }
}

fn in_use_error(dir: &Path) -> Error {
    let dir = dir.display();
    Error::new(
        Code::Locked,
        format!("a running backup changes the files in {dir}; try again later"),
    )
}
