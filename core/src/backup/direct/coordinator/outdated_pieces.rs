//! The part of a run that compares the catalog with a snapshot, and removes the pieces that have to be sent again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::{BackupRun, LOGS_PER_CALL_MAX, is_in_bucket};
use crate::backup::direct::catalog::{CatalogLog, LogPiece};
use crate::backup::direct::group_upload::{ChangedLog, LogEnd};
use crate::backup::direct::objects::ObjectUnpacker;
use crate::backup::direct::removals::removal_time_us;
use crate::backup::history_mismatch_error;
use crate::backup::snapshot::{BackupSnapshot, SourceCollection};
use crate::collection::CollectionId;
use crate::error::{Error, Reason, Result};
use crate::host::supervision;
use crate::ledger::{ObjectCheckDepth, SegmentReference};
use crate::proof::Positions;

impl BackupRun<'_> {
    /// Checks that the logs of `snapshot` continue those in the catalog, and removes the pieces that have to be sent
    /// again.
    pub(super) fn advance_catalog(&mut self, snapshot: &BackupSnapshot) -> Result<()> {
        let ids: BTreeSet<CollectionId> =
            snapshot.collections.iter().map(|(_, source)| source.descriptor.id).collect();
        // The earlier states need the pieces of a skipped log, and it cannot send any.
        let check_skipped_logs = |run: &Self, is_refused: &dyn Fn(&CatalogLog) -> bool| match run
            .catalog
            .logs
            .iter()
            .find(|(id, log)| !ids.contains(*id) && is_refused(log))
        {
            None => Ok(()),
            Some((_, log)) => {
                let name = &log.source.descriptor.name;
                Err(run.mismatch_error(format!("collection {name:?} is missing")))
            }
        };
        check_skipped_logs(self, &|_| snapshot.partial.is_none())?;
        let archived_ends = self.compare_logs(snapshot)?;
        self.replace_outdated_pieces(&ids)?;
        for (id, archived_end) in archived_ends {
            if self.uses_references {
                self.catalog_log_mut(id).align_with_archive(archived_end);
            }
        }
        check_skipped_logs(self, &|log| !log.gaps().is_empty())
    }

    fn mismatch_error(&self, difference: String) -> Error {
        history_mismatch_error(Path::new(self.attempt.bucket.address()), difference)
    }

    /// Continues the logs of the catalog with those of `snapshot`, and notes their removals. Returns how many leaves of the
    /// changed logs are archived.
    fn compare_logs(&mut self, snapshot: &BackupSnapshot) -> Result<Vec<(CollectionId, u64)>> {
        let now_us = self.env.host.clock.wall_us();
        // Nodes of 0.3 would not know that a removal waits.
        let due_us = if self.tail.is_some() { removal_time_us(now_us) } else { now_us };
        let mut changed_logs_by_group =
            BTreeMap::<u32, Vec<(ChangedLog, &SourceCollection)>>::new();
        for (group, source) in &snapshot.collections {
            let current = LogEnd::from_source(source);
            let known = self.catalog.logs.get_mut(&current.id).map(|log| {
                log.pieces.retain(|_, piece| is_in_bucket(self.attempt, &piece.object));
                (LogEnd::from_source(&log.source), log.pieces.len())
            });
            // Segments can move to the archive and back while a log stays the same. Sending one piece again would save
            // little.
            match known
                .filter(|(previous, count)| previous.head_hash != current.head_hash || *count > 1)
            {
                None => {
                    self.has_new_removals |=
                        self.catalog.advance_log(source, &Positions::default(), due_us)
                }
                Some((previous, _)) => {
                    let changed_logs = changed_logs_by_group.entry(*group).or_default();
                    changed_logs.push((ChangedLog { previous, current }, source));
                }
            }
        }
        let mut archived_ends = Vec::new();
        for (group, changed_logs) in &changed_logs_by_group {
            for chunk in changed_logs.chunks(LOGS_PER_CALL_MAX) {
                let logs = chunk.iter().map(|(log, _)| *log).collect();
                for ((_, source), changes) in
                    chunk.iter().zip(self.leaders.find_changes(*group, logs)?)
                {
                    let name = &source.descriptor.name;
                    let (erased, archived_end) = changes.ok_or_else(|| {
                        self.mismatch_error(format!(
                            "the log of {name} was rolled back or rewritten"
                        ))
                    })?;
                    self.has_new_removals |=
                        self.catalog.advance_log(source, &Positions::from_runs(erased), due_us);
                    archived_ends.push((source.descriptor.id, archived_end));
                }
            }
        }
        Ok(archived_ends)
    }

    /// Drops the small pieces, and those with documents whose removal is due. Then makes the pieces that no leader can send:
    /// those with documents whose removal still waits, and those of logs that are not among `ids`.
    fn replace_outdated_pieces(&mut self, ids: &BTreeSet<CollectionId>) -> Result<()> {
        let host = &self.env.host;
        let due = self.catalog.removals.take_due(host.clock.wall_us());
        let waiting = self.catalog.removals.by_collection();
        for (id, log) in &mut self.catalog.logs {
            let is_skipped = !ids.contains(id);
            if let Some(removed) = due.get(id) {
                self.previous_pieces.removed_positions.entry(*id).or_default().add(removed);
                log.pieces.retain(|first_seq, piece| {
                    is_skipped && piece.is_archive_reference()
                        || !removed.overlaps(*first_seq, piece.end_seq)
                });
            }
            log.drop_small_pieces();
            let waiting = waiting.get(id);
            let is_wanted = |first_seq, piece: &LogPiece| {
                is_skipped
                    || self.has_used_previous
                    || waiting
                        .is_some_and(|it| piece.is_small() || it.overlaps(first_seq, piece.end_seq))
            };
            self.previous_pieces.fill_gaps(host, &self.packer, log, &is_wanted)?;
        }
        Ok(())
    }

    /// Removes the references that this backup must not keep: all of them if it has copies. Otherwise those that do
    /// not name the current objects of this database. Their leaders then send them again, and fail if an object is
    /// lost.
    pub(super) fn drop_references(&mut self, snapshot: &BackupSnapshot) -> Result<()> {
        let archive = &self.env.archive;
        let bucket = self.attempt.bucket;
        let unpacker = ObjectUnpacker::with_key(bucket, self.packer.key.clone());
        let is_valid = |piece: &LogPiece| {
            supervision::check_caller_rights()?;
            let validity = unpacker.read::<SegmentReference>(&piece.object).and_then(|reference| {
                Ok(reference.is_current(archive)?
                    && reference
                        .check_objects_exist(archive, ObjectCheckDepth::Length)
                        .map(|()| true)?)
            });
            // A replaced object is `unavailable` too, without the reason of an outage.
            validity.or_else(|error| {
                if error.reason() == Some(Reason::ArchiveUnavailable) {
                    Err(error)
                } else {
                    Ok(false)
                }
            })
        };
        for (_, source) in &snapshot.collections {
            let id = source.descriptor.id;
            for (first_seq, piece) in self.catalog_log_mut(id).pieces.clone() {
                if piece.is_archive_reference() && !(self.uses_references && is_valid(&piece)?) {
                    self.catalog_log_mut(id).pieces.remove(&first_seq);
                }
            }
        }
        Ok(())
    }
}
