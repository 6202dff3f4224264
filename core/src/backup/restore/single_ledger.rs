//! Copies one ledger of a backup into the new database: block by block, or, if parts of it are lost, with holes or up
//! to the first of them.

use super::erased_positions_from;
use super::losses::RestoreLosses;
use crate::archive::Archive;
use crate::backup::ledger_copy::{ArchiveCopyMode, LedgerCopies};
use crate::collection::CollectionId;
use crate::disk::damage::none_if_corrupt;
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::{
    ArchiveDestination, Ledger, LedgerBodySlot, LedgerPosition, OldestLocalSegment,
};
use crate::proof::{LeafKind, Positions};
use crate::shard::archive::is_due_for_archive;

/// The copy of one ledger.
pub(super) struct LedgerRestore<'a> {
    pub target_ledgers: &'a LedgerCopies,
    /// The archive of the new database.
    pub archive: &'a Archive,
    pub id: CollectionId,
    /// The name of its collection.
    pub name: &'a str,
    pub source: &'a Ledger,
    /// The number of leaves to restore. The last one can be within a block.
    pub end_seq: u64,
    /// The current time, which decides which segments move to the archive. `None` if all stay local.
    pub now_us: Option<i64>,
    /// Which errors mean that bytes are lost. `None` if the restore has to fail then.
    pub is_data_loss: Option<&'a dyn Fn(&Error) -> bool>,
    /// Why `source` ends early, if a part of the backup is lost.
    pub truncation_cause: Option<&'a Error>,
    /// Whether the collection is purged, and whether its objects are. If only these are, they were purged after the
    /// backup. The records that the backup has itself are restored then.
    pub is_purged: bool,
    pub has_purged_objects: bool,
}

/// The end of a restored ledger, and its missing parts.
#[derive(Default)]
pub(super) struct RestoredLedger {
    pub end: LedgerPosition,
    /// The archived leaves before the end that are lost.
    pub holes: Positions,
    /// If later leaves are lost: the records without a document, whose erasures may be among them.
    pub erased_in_truncated: Option<Positions>,
    /// The records that lack their document, although no erasure in the backup names them. A backup has such records
    /// if its files were copied while a run erased documents.
    pub without_erasure_leaf: Positions,
}

impl LedgerRestore<'_> {
    /// Copies all that is intact, and adds the rest to `losses`.
    pub fn copy(&self, losses: &mut RestoreLosses) -> Result<RestoredLedger> {
        // First try to copy all blocks.
        let is_purged_since_backup = self.has_purged_objects && !self.is_purged;
        let copy_result = match self.truncation_cause {
            Some(cause) => Err(cause.duplicate()),
            None if is_purged_since_backup => Err(Error::new(
                Code::Corrupt,
                "the backup refers to archived records that were purged since",
            )),
            None => self.copy_blocks(),
        };
        let cause = match copy_result {
            Ok(end) => {
                let without_erasure_leaf = self.find_unlogged_erasures()?;
                return Ok(RestoredLedger {
                    end,
                    without_erasure_leaf,
                    ..RestoredLedger::default()
                });
            }
            Err(error) => error,
        };
        let Some(is_lost) = self.is_data_loss.filter(|is_lost| is_lost(&cause)) else {
            return Err(add_archive_outage_advice(cause));
        };

        // Then try to copy the ledger with holes. Only the end of the whole ledger is known without reading its
        // blocks.
        let end = self.source.position();
        if self.truncation_cause.is_none() && !self.is_purged && self.end_seq == end.end_seq {
            let holes = self.target_ledgers.copy_with_holes(self.id, self.source, is_lost);
            match holes
                .and_then(|holes| self.target_ledgers.ledger(self.id, end).root().map(|_| holes))
            {
                // The tree cannot grow without the hashes of its last leaves.
                Err(error) if error.code() == Code::Corrupt => {}
                holes => {
                    losses.add_holes(cause);
                    return holes.map(|holes| RestoredLedger {
                        end,
                        holes,
                        ..RestoredLedger::default()
                    });
                }
            }
        }

        // Otherwise, copy the blocks up to the first loss.
        self.source.drop_lost_active_segment()?;
        let end = self.source.position();
        let ledger = self.target_ledgers.open_for_append(self.id, LedgerPosition::default())?;
        let end_seq = if is_purged_since_backup { 0 } else { self.end_seq.min(end.end_seq) };
        let copy_result = self.end_of_whole_blocks(end_seq).and_then(|blocks_end| {
            ledger.copy_blocks(self.source, blocks_end)?;
            if blocks_end < end_seq {
                ledger.append_block_prefix(self.source, end_seq)
            } else {
                Ok(())
            }
        });
        match copy_result {
            Err(error) if !is_lost(&error) => return Err(error),
            _ => {}
        }
        let end = ledger.sync()?;
        let mut erased_seqs = Positions::default();
        for leaf in ledger.iter(0).leaving_keys_in_bodies() {
            let leaf = leaf?;
            if matches!(leaf.body_slot, LedgerBodySlot::Erased(_)) {
                erased_seqs.push_last(leaf.seq);
            }
        }
        if end.end_seq < self.end_seq {
            losses.add_truncation(self.name, end.end_seq, cause);
        }
        Ok(RestoredLedger {
            end,
            erased_in_truncated: Some(erased_seqs),
            ..RestoredLedger::default()
        })
    }

    fn find_unlogged_erasures(&self) -> Result<Positions> {
        let mut missing = Positions::default();
        if self.is_purged {
            return Ok(missing);
        }
        // The archived part is compared with its objects instead.
        let first_seq = self.source.archived_end_seq()?;
        let leaves = self.source.iter(first_seq).leaving_keys_in_bodies();
        for leaf in leaves.take(self.end_seq.saturating_sub(first_seq) as usize) {
            let leaf = leaf?;
            if leaf.kind == LeafKind::Record && matches!(leaf.body_slot, LedgerBodySlot::Erased(_))
            {
                missing.push_last(leaf.seq);
            }
        }
        if !missing.is_empty() {
            missing.remove(&erased_positions_from(self.source, first_seq)?);
        }
        Ok(missing)
    }

    fn copy_blocks(&self) -> Result<LedgerPosition> {
        let settings = self.archive.settings();
        let object_store = self
            .archive
            .configured_store()
            .filter(|_| settings.moves_segments() && self.now_us.is_some());
        let destination = object_store.map(|object_store| ArchiveDestination {
            object_store,
            folder: self.archive.collection_folder(self.id),
        });
        let is_due = |oldest: &OldestLocalSegment| {
            is_due_for_archive(settings, oldest, self.now_us.unwrap_or_default())
        };
        let archive_mode =
            destination.as_ref().map_or(ArchiveCopyMode::CopyBlocks, |destination| {
                ArchiveCopyMode::Rearchive(destination, &is_due)
            });
        let blocks_end = self.end_of_whole_blocks(self.end_seq)?;
        let start = LedgerPosition::default();
        let end = self
            .target_ledgers
            .append_from(self.id, start, self.source, blocks_end, archive_mode)?
            .end;
        if blocks_end >= self.end_seq {
            return Ok(end);
        }
        let ledger = self.target_ledgers.open_for_append(self.id, end)?;
        ledger.append_block_prefix(self.source, self.end_seq)?;
        let end = ledger.sync()?;
        if ledger.recompute_root(blocks_end)? != ledger.root()? {
            let detail = "the last block differs when it is read back";
            return Err(Error::corrupt(&self.target_ledgers.collection_dir(self.id), 0, detail));
        }
        Ok(end)
    }

    /// Rounds `end_seq` down to the end of a block, or up if only the header of its block is missing.
    fn end_of_whole_blocks(&self, end_seq: u64) -> Result<u64> {
        if end_seq == 0 || end_seq >= self.source.position().end_seq {
            return Ok(end_seq);
        }
        // The copy reports a damaged header.
        let found = none_if_corrupt(self.source.block_header_containing(end_seq - 1))?.flatten();
        let Some((header, _)) = found else { return Ok(end_seq) };
        let header_seq = header.first_seq + header.count;
        Ok(if header_seq <= end_seq { header_seq + 1 } else { header.first_seq })
    }
}

/// The number of records among the leaves `positions`.
pub(super) fn count_records(ledger: &Ledger, positions: &Positions) -> Result<u64> {
    let mut reader = ledger.reader();
    let mut records = 0;
    for seq in positions.iter() {
        records += u64::from(
            reader.read_leaf_without_body(seq)?.is_some_and(|leaf| leaf.kind == LeafKind::Record),
        );
    }
    Ok(records)
}

/// Adds advice to the error of an archive that does not respond.
pub(super) fn add_archive_outage_advice(error: Error) -> Error {
    match error.reason() {
        Some(Reason::ArchiveUnavailable) => {
            error.note("if the backup refers to this archive, and it is gone for good, --partial restores all other records")
        }
        _ => error,
    }
}
