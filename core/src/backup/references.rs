//! Decides whether a backup folder copies archived segments or refers to them, and brings its references up to date.
//!
//! A backup with copies can be restored alone. One with references needs the archive, so each run checks its
//! objects. For each collection, a restart point names the first erasure leaf whose documents may still be in
//! the files. Setting this position to 0 repeats all removals.

use std::collections::BTreeMap;
use std::path::Path;

use super::BackupReport;
use super::ledger_copy::LedgerCopies;
use crate::archive::Archive;
use crate::collection::CollectionId;
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::BackupSourceArchive;
use crate::shard::restart_point::RestartPoint;

/// Copies are known to fit if this much stays free, and a quarter of their length.
const FREE_BYTES_MARGIN: u64 = 64 << 20;
/// One pass for each kind of [`BackupPassOutcome`], and one for a purge that happens meanwhile.
const PASSES_MAX: usize = 4;

/// The result of [`LedgerCopies::align_with_archive`].
#[derive(Debug)]
pub(super) struct ArchiveAlignment {
    /// The number of records to which the backup only refers.
    pub referenced_records: u64,
    /// Whether blocks were fetched for references.
    pub has_fetched_blocks: bool,
    /// The first failure. It must not keep erased documents in the backup, so the caller returns it last.
    pub first_failure: Result<()>,
}

impl LedgerCopies {
    /// Whether the next run of the backup with the restart point `previous` has references.
    pub(super) fn uses_references(
        &self,
        archive: &Archive,
        previous: &RestartPoint,
    ) -> Result<bool> {
        let mut archived_bytes = 0;
        for (id, ledger_end) in
            previous.ledger_positions.iter().filter(|(_, ledger_end)| ledger_end.segment_number > 1)
        {
            archived_bytes +=
                self.ledger(*id, *ledger_end).archived_part()?.map_or(0, |part| part.bytes);
        }
        let fits =
            |free_bytes: u64| free_bytes >= archived_bytes + archived_bytes / 4 + FREE_BYTES_MARGIN;
        Ok(archive
            .settings()
            .should_back_up_references(archived_bytes > 0 && !self.free_bytes()?.is_some_and(fits)))
    }

    /// Stores `restart_point`, and gives its ledgers the references of their `sources`.
    pub(super) fn align_with_archive(
        &self,
        restart_point: &mut RestartPoint,
        database_id: CollectionId,
        sources: &BTreeMap<CollectionId, BackupSourceArchive<'_>>,
    ) -> Result<ArchiveAlignment> {
        let ledgers = sources.iter().filter_map(|(id, source)| {
            Some((*id, self.ledger(*id, *restart_point.ledger_positions.get(id)?), source))
        });
        let ledgers: Vec<_> = ledgers.collect();
        let mut interim_point = restart_point.clone();
        for (id, ledger, _) in &ledgers {
            // Blocks that are fetched may have documents that were erased since.
            if ledger.referenced_record_count()? > 0 {
                interim_point.first_unremoved_erasure_seqs.entry(*id).and_modify(|seq| *seq = 0);
            }
        }
        self.store_restart_point(&interim_point, database_id)?;

        let mut alignment = ArchiveAlignment {
            referenced_records: 0,
            has_fetched_blocks: false,
            first_failure: Ok(()),
        };
        for (id, ledger, source) in ledgers {
            let fetch_result = ledger.sync_references(source).map_err(explain_missing_object);
            if !matches!(fetch_result, Ok(false)) {
                restart_point.first_unremoved_erasure_seqs.entry(id).and_modify(|seq| *seq = 0);
            }
            alignment.has_fetched_blocks |= matches!(fetch_result, Ok(true));
            alignment.first_failure = alignment.first_failure.and(fetch_result.map(drop));
            // Its blocks were read back when they were copied, but a whole file is easily lost.
            alignment.first_failure = alignment.first_failure.and(ledger.check_segments_complete());
            alignment.referenced_records += ledger.referenced_record_count()?;
        }
        if interim_point.first_unremoved_erasure_seqs != restart_point.first_unremoved_erasure_seqs
        {
            self.store_restart_point(restart_point, database_id)?;
        }
        Ok(alignment)
    }
}

/// What one pass of a backup has achieved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupPassOutcome {
    /// It has stored the new state.
    Complete,
    /// It has stored the state, and fetched blocks for references. They may lack documents that were erased after this
    /// state.
    FetchedBlocks,
    /// It has stored no state, because it has deleted the damaged copy of a purged log.
    StateNotStored,
}

impl BackupPassOutcome {
    pub(super) fn from_fetched_blocks(has_fetched: bool) -> BackupPassOutcome {
        if has_fetched { BackupPassOutcome::FetchedBlocks } else { BackupPassOutcome::Complete }
    }
}

/// Runs `pass`, which makes a backup, until it is complete.
pub(crate) fn repeat_backup_until_complete(
    pass: impl Fn() -> Result<(BackupReport, BackupPassOutcome)>,
) -> Result<BackupReport> {
    let mut block_count = 0;
    let mut bytes = 0;
    for _ in 0..PASSES_MAX {
        let (report, outcome) = pass()?;
        block_count += report.blocks;
        bytes += report.bytes;
        if outcome == BackupPassOutcome::Complete {
            return Ok(BackupReport { blocks: block_count, bytes, ..report });
        }
    }
    let detail = format!(
        "the backup is not complete after {PASSES_MAX} passes, because its files change or get damaged; check its disk, and try again"
    );
    Err(Error::new(Code::Unavailable, detail))
}

/// Explains why an object matters to a backup.
pub(super) fn explain_missing_object(error: Error) -> Error {
    let is_object = |(path, _): (&Path, _)| crate::archive::is_archive_object(path);
    // The place of an error is the file and the offset of the damage.
    match error.code() == Code::Corrupt && error.file_and_offset().is_some_and(is_object) {
        true => error.note(
            "the backup needs this object, and keeps the copies that it has; if the database does not use it any more, back up to a new destination",
        ),
        false if error.reason() == Some(Reason::ArchiveUnavailable) => {
            error.note("the backup refers to this archive; if it is gone for good, back up to a new destination")
        }
        false => error,
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_a_complete_pass_is_a_success() {
        let run = |passes: &[BackupPassOutcome]| {
            let pass_count = Cell::new(0);
            repeat_backup_until_complete(|| {
                let outcome =
                    passes[pass_count.replace(pass_count.get() + 1).min(passes.len() - 1)];
                Ok((BackupReport { blocks: 1, ..BackupReport::default() }, outcome))
            })
        };
        assert_eq!(run(&[BackupPassOutcome::Complete]).unwrap().blocks, 1);
        assert_eq!(
            run(&[
                BackupPassOutcome::StateNotStored,
                BackupPassOutcome::FetchedBlocks,
                BackupPassOutcome::Complete
            ])
            .unwrap()
            .blocks,
            3
        );
        assert_eq!(
            run(&[BackupPassOutcome::FetchedBlocks, BackupPassOutcome::StateNotStored])
                .unwrap_err()
                .code(),
            Code::Unavailable
        );
    }
}
