//! Decides whether a backup folder copies archived segments or refers to them, and brings its references up to date.
//!
//! A backup with copies can be restored alone. One with references needs the archive, so each run checks its objects.

use std::collections::BTreeMap;
use std::path::Path;

use super::BackupReport;
use super::copy::Copy;
use crate::collection::CollectionId;
use crate::disk::archive::Archive;
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::ArchivedSource;
use crate::shard::background::restart::RestartPoint;

/// Copies are known to fit if this much stays free, and a quarter of their length.
const SPARE_BYTES: u64 = 64 << 20;

/// The result of [`Copy::align`].
#[derive(Debug)]
pub(super) struct Aligned {
    /// The number of records to which the backup only refers.
    pub referred: u64,
    /// Whether blocks were fetched for references.
    pub has_fetched: bool,
    /// The first failure. It must not keep erased documents in the backup, so the caller returns it last.
    pub outcome: Result<()>,
}

impl Copy {
    /// Whether the next run of the backup with the restart point `before` has references.
    pub(super) fn refers(&self, archive: &Archive, before: &RestartPoint) -> Result<bool> {
        let mut bytes = 0;
        for (id, end) in before.collections.iter().filter(|(_, end)| end.segment > 1) {
            bytes += self.ledger(*id, *end).archived()?.map_or(0, |part| part.bytes);
        }
        let fits = |free: u64| free >= bytes + bytes / 4 + SPARE_BYTES;
        Ok(archive.settings().refers(bytes > 0 && !self.free_bytes()?.is_some_and(fits)))
    }

    /// Stores `next`, and gives its ledgers the references of their `sources`.
    pub(super) fn align(
        &self,
        next: &mut RestartPoint,
        database_id: CollectionId,
        sources: &BTreeMap<CollectionId, ArchivedSource<'_>>,
    ) -> Result<Aligned> {
        let ledgers = sources.iter().filter_map(|(id, source)| {
            Some((*id, self.ledger(*id, *next.collections.get(id)?), source))
        });
        let ledgers: Vec<_> = ledgers.collect();
        let mut unfinished = next.clone();
        for (id, ledger, _) in &ledgers {
            // Blocks that are fetched may have documents that were erased since.
            if ledger.referred_records()? > 0 {
                unfinished.removed.entry(*id).and_modify(|seq| *seq = 0);
            }
        }
        self.store(&unfinished, database_id)?;

        let mut aligned = Aligned { referred: 0, has_fetched: false, outcome: Ok(()) };
        for (id, ledger, source) in ledgers {
            let fetched = ledger.align_archive(source).map_err(needs_objects);
            if !matches!(fetched, Ok(false)) {
                next.removed.entry(id).and_modify(|seq| *seq = 0);
            }
            aligned.has_fetched |= matches!(fetched, Ok(true));
            aligned.outcome = aligned.outcome.and(fetched.map(drop));
            // Its blocks were read back when they were copied, but a whole file is easily lost.
            aligned.outcome = aligned.outcome.and(ledger.check_segments());
            aligned.referred += ledger.referred_records()?;
        }
        if unfinished.removed != next.removed {
            self.store(next, database_id)?;
        }
        Ok(aligned)
    }
}

/// Runs `pass`, which makes a backup and says whether a second one must follow. Blocks that it has fetched for references may lack
/// documents that were erased after its state, and a purged log that it has found damaged has to be copied again.
pub(crate) fn in_passes(pass: impl Fn() -> Result<(BackupReport, bool)>) -> Result<BackupReport> {
    let (first, is_unfinished) = pass()?;
    if !is_unfinished {
        return Ok(first);
    }
    let (last, _) = pass()?;
    Ok(BackupReport { blocks: first.blocks + last.blocks, bytes: first.bytes + last.bytes, ..last })
}

/// Explains why an object matters to a backup.
pub(super) fn needs_objects(error: Error) -> Error {
    let is_object = |(path, _): (&Path, _)| crate::disk::archive::is_object(path);
    match error.code() == Code::Corrupt && error.place().is_some_and(is_object) {
        true => error.note(
            "the backup needs this object, and keeps the copies that it has; if the database does not use it any more, back up to a new place",
        ),
        false if error.reason() == Some(Reason::ArchiveUnavailable) => {
            error.note("the backup refers to this archive; if it is gone for good, back up to a new place")
        }
        false => error,
    }
}
