//! Scrubs a backup folder. It takes no lock, so that backups continue and read-only copies work. A running backup
//! replaces files, so a fault counts only if a second read finds it too, while no process has the lock.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::marks::DamageMark;
use super::metadata::{BackupMetadata, NewestState};
use super::{ScrubCursor, ScrubSlice, Scrubbed, Scrubber, VerifiedBackup, fault_of};
use crate::backup::copy::Copy;
use crate::collection::CollectionId;
use crate::database::fault::Fault;
use crate::error::{Code, Error, Result, Storage};
use crate::host::cancel::CancelFlag;
use crate::ledger::{self, FaultKind, LedgerPosition, StoredLeaf, VerifyScope};
use crate::limits::LEDGER_SEGMENT_BYTES;

/// About the stored size of a leaf without its body.
const LEAF_BYTES: u64 = 48;
/// How often a part with faults is read while backups change it.
const READS_MAX: usize = 16;
/// The interval at which the lock of a running backup is polled, and the number of polls in an hour.
const LOCK_PAUSE: Duration = Duration::from_millis(100);
const LOCK_LOOKS_MAX: u32 = 36_000;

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
    bytes: u64,
    next_block: Option<u64>,
}

impl Scrubber {
    /// Reads a slice of the backup in the folder `dir`, and marks its damage. The errors are those of
    /// `Options::verify_backup`, and `locked` if a running backup keeps it from confirming a fault.
    pub fn folder(&self, dir: &Path, slice: &ScrubSlice) -> Result<Scrubbed> {
        let vfs = &*self.host.vfs;
        let read = || {
            let found = BackupMetadata::read(vfs, dir)?;
            if slice.from.name.is_empty() {
                found.with_notes(&self.ledgers(dir))
            } else {
                Ok(found)
            }
        };
        let metadata = self.confirmed(dir, read()?, |it| it.report.faults.is_empty(), read)?;
        let mut scrubbed = Scrubbed { report: metadata.report, ..Scrubbed::default() };
        if !scrubbed.report.faults.is_empty() {
            self.mark(dir, DamageMark::Metadata, &mut scrubbed.report);
        }
        let Some(NewestState { point, .. }) = metadata.newest else { return Ok(scrubbed) };

        let ends = point.collections.values();
        let mut bytes_max = slice.budget(ends.map(|end| end.body_bytes + end.end_seq * LEAF_BYTES));
        for (id, end) in point.collections {
            let name = id.to_string();
            if name < slice.from.name {
                continue;
            }
            if bytes_max == 0 {
                scrubbed.next = Some(ScrubCursor { name, block: 0 });
                break;
            }
            let from_block = if name == slice.from.name { slice.from.block } else { 0 };
            let found =
                self.confirmed_ledger(dir, LedgerSlice { id, end, from_block, bytes_max })?;
            bytes_max = bytes_max.saturating_sub(ScrubSlice::cost(found.bytes));
            if !found.faults.is_empty() {
                // The repair reads the rest of this ledger.
                scrubbed.report.faults.extend(found.faults);
                self.mark(dir, DamageMark::Ledger(id), &mut scrubbed.report);
            } else if let Some(block) = found.next_block {
                scrubbed.next = Some(ScrubCursor { name, block });
                break;
            }
        }
        Ok(scrubbed)
    }

    /// Reads only the keys and the states in `dir`, which are copies of those of a backup in a bucket.
    pub fn states(&self, dir: &Path) -> Result<VerifiedBackup> {
        Ok(BackupMetadata::read(&*self.host.vfs, dir)?.report)
    }

    /// Whether the backup in the folder `dir` has marked damage.
    pub fn has_marks(&self, dir: &Path) -> Result<bool> {
        Ok(!DamageMark::list(&*self.host.vfs, dir)?.is_empty())
    }

    fn mark(&self, dir: &Path, mark: DamageMark, report: &mut VerifiedBackup) {
        if let Err(error) = mark.add(&*self.host.vfs, dir) {
            report.not_marked = Some(error.detail_with_place());
        }
    }

    /// The ledgers in `dir`, without any open file or cached byte.
    fn ledgers(&self, dir: &Path) -> Copy {
        Copy::new(&self.host, dir, LEDGER_SEGMENT_BYTES).with_archive(&self.archive)
    }

    fn confirmed_ledger(&self, dir: &Path, slice: LedgerSlice) -> Result<ScrubbedLedger> {
        let again = || {
            let newest = BackupMetadata::read(&*self.host.vfs, dir)?.newest;
            let end = newest.and_then(|newest| newest.point.collections.get(&slice.id).copied());
            self.ledger(dir, LedgerSlice { end: end.unwrap_or_default(), ..slice })
        };
        self.confirmed(dir, self.ledger(dir, slice)?, |it| it.faults.is_empty(), again)
    }

    /// Reads blocks once, with their tiles.
    pub(super) fn ledger(&self, dir: &Path, slice: LedgerSlice) -> Result<ScrubbedLedger> {
        let LedgerSlice { id, end, from_block, bytes_max } = slice;
        let mut found = ScrubbedLedger { end, ..ScrubbedLedger::default() };
        if from_block >= end.blocks {
            return Ok(found);
        }
        let copy = self.ledgers(dir);
        let ledger = copy.ledger(id, end);
        let cancel = CancelFlag::default();
        let mut count = |leaves: &[StoredLeaf]| {
            found.bytes += leaves.iter().map(|leaf| LEAF_BYTES + leaf.body_len).sum::<u64>();
            if found.bytes >= bytes_max {
                cancel.request();
            }
            Ok(())
        };
        let mut faults = BTreeMap::new();
        let mut note = |fault: ledger::Fault| {
            // A restore reads no bytes after the end. An object of the archive matters only if its leaves are lost.
            let is_own = fault.kind == FaultKind::Damaged && fault.path.starts_with(dir);
            if is_own || fault.kind == FaultKind::Missing {
                let ledger::Fault { path, offset, block, seq, what, .. } = fault;
                let fault = Fault { offset: Some(offset), block, seq, ..Fault::new(&path, what) };
                faults.entry(path).or_insert(fault);
            }
        };
        let scope =
            VerifyScope { from_block, cancel: &cancel, ..VerifyScope::whole(&self.workers) };
        // The archive may have erased documents since this backup.
        ledger.note_purge();
        match ledger::verify(&ledger, &scope, &mut count, &mut note, &|_| {}) {
            Ok(summary) => found.next_block = summary.next_block,
            Err(error) => found.faults.push(fault_of(&copy.folder(id), error)?),
        }
        found.faults.extend(faults.into_values());
        Ok(found)
    }

    /// Calls `reread` until the part is intact, or has the same faults twice.
    fn confirmed<T: PartialEq>(
        &self,
        dir: &Path,
        first: T,
        is_intact: fn(&T) -> bool,
        again: impl Fn() -> Result<T>,
    ) -> Result<T> {
        if is_intact(&first) {
            return Ok(first);
        }
        let mut last = first;
        for _ in 0..READS_MAX {
            self.await_unlocked(dir)?;
            let next = again()?;
            if is_intact(&next) || next == last && !self.is_locked(dir)? {
                return Ok(next);
            }
            last = next;
        }
        Err(in_use(dir))
    }

    #[allow(clippy::disallowed_methods, reason = "the holder of the lock runs by the real clock")]
    fn await_unlocked(&self, dir: &Path) -> Result<()> {
        for _ in 0..LOCK_LOOKS_MAX {
            match self.is_locked(dir)? {
                false => return Ok(()),
                true if self.waits => std::thread::sleep(LOCK_PAUSE),
                true => break,
            }
        }
        Err(in_use(dir))
    }

    fn is_locked(&self, dir: &Path) -> Result<bool> {
        let path = dir.join("LOCK");
        self.host.vfs.is_locked(&path).during("inspect", &path)
    }
}

fn in_use(dir: &Path) -> Error {
    let dir = dir.display();
    Error::new(
        Code::Locked,
        format!("a running backup changes the files in {dir}; try again later"),
    )
}
