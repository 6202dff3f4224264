//! Copies one ledger of a backup into the new database: block by block, or, if parts of it are lost, with holes or up
//! to the first of them.

use super::erasures_from;
use super::losses::Losses;
use crate::archive::Archive;
use crate::backup::copy::{Archived, Copy};
use crate::collection::CollectionId;
use crate::disk::damage::unless_corrupt;
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::{Destination, Ledger, LedgerPosition, OldestLocal, Slot};
use crate::proof::{LeafKind, Positions};
use crate::shard::archive::is_due;

/// The copy of one ledger.
pub(super) struct OneLedger<'a> {
    pub target: &'a Copy,
    /// The archive of the new database.
    pub archive: &'a Archive,
    pub id: CollectionId,
    /// The name of its collection.
    pub name: &'a str,
    pub from: &'a Ledger,
    /// The number of leaves to restore. The last one can be within a block.
    pub end_seq: u64,
    /// The current time, which decides which segments move to the archive. `None` if all stay local.
    pub now_us: Option<i64>,
    /// Which errors mean that bytes are lost. `None` if the restore has to fail then.
    pub is_lost: Option<&'a dyn Fn(&Error) -> bool>,
    /// Why `source` ends early, if a part of the backup is lost.
    pub shortened: Option<&'a Error>,
    /// Whether the collection is purged, and whether its objects are. If only these are, they were purged after the
    /// backup. The records that the backup has itself are restored then.
    pub is_purged: bool,
    pub has_purged_objects: bool,
}

/// The end of a restored ledger, and its missing parts.
#[derive(Default)]
pub(super) struct Restored {
    pub end: LedgerPosition,
    /// The archived leaves before the end that are lost.
    pub holes: Positions,
    /// If later leaves are lost: the records without a document, whose erasures may be among them.
    pub cut: Option<Positions>,
    /// The records that lack their document, although no erasure in the backup names them. A backup has such records
    /// if its files were copied while a run erased documents.
    pub unexplained: Positions,
}

impl OneLedger<'_> {
    /// Copies all that is intact, and adds the rest to `losses`.
    pub fn copy(&self, losses: &mut Losses) -> Result<Restored> {
        // First try to copy all blocks.
        let was_purged = self.has_purged_objects && !self.is_purged;
        let copied = match self.shortened {
            Some(cause) => Err(cause.again()),
            None if was_purged => Err(Error::new(
                Code::Corrupt,
                "the backup refers to archived records that were purged since",
            )),
            None => self.copy_blocks(),
        };
        let cause = match copied {
            Ok(end) => {
                let unexplained = self.unexplained()?;
                return Ok(Restored { end, unexplained, ..Restored::default() });
            }
            Err(error) => error,
        };
        let Some(is_lost) = self.is_lost.filter(|is_lost| is_lost(&cause)) else {
            return Err(explain_outage(cause));
        };

        // Then try to copy the ledger with holes. Only the end of the whole ledger is known without reading its
        // blocks.
        let end = self.from.position();
        if self.shortened.is_none() && !self.is_purged && self.end_seq == end.end_seq {
            let holes = self.target.salvage(self.id, self.from, is_lost);
            match holes.and_then(|holes| self.target.ledger(self.id, end).root().map(|_| holes)) {
                // The tree cannot grow without the hashes of its last leaves.
                Err(error) if error.code() == Code::Corrupt => {}
                holes => {
                    losses.note_holes(cause);
                    return holes.map(|holes| Restored { end, holes, ..Restored::default() });
                }
            }
        }

        // Otherwise, copy the blocks up to the first loss.
        self.from.drop_lost_tail()?;
        let end = self.from.position();
        let ledger = self.target.begin(self.id, LedgerPosition::default())?;
        let end_seq = if was_purged { 0 } else { self.end_seq.min(end.end_seq) };
        let copied = self.end_of_whole_blocks(end_seq).and_then(|blocks_end| {
            ledger.copy_blocks(self.from, blocks_end)?;
            if blocks_end < end_seq { ledger.append_beginning(self.from, end_seq) } else { Ok(()) }
        });
        match copied {
            Err(error) if !is_lost(&error) => return Err(error),
            _ => {}
        }
        let end = ledger.sync()?;
        let mut missing = Positions::default();
        for leaf in ledger.iter(0, true).for_hashing() {
            let leaf = leaf?;
            if matches!(leaf.slot, Slot::Erased(_)) {
                missing.push_last(leaf.seq);
            }
        }
        if end.end_seq < self.end_seq {
            losses.note_end(self.name, end.end_seq, cause);
        }
        Ok(Restored { end, cut: Some(missing), ..Restored::default() })
    }

    fn unexplained(&self) -> Result<Positions> {
        let mut missing = Positions::default();
        if self.is_purged {
            return Ok(missing);
        }
        // The archived part is compared with its objects instead.
        let first_seq = self.from.archived_end()?;
        let leaves = self.from.iter(first_seq, true).for_hashing();
        for leaf in leaves.take(self.end_seq.saturating_sub(first_seq) as usize) {
            let leaf = leaf?;
            if leaf.kind == LeafKind::Record && matches!(leaf.slot, Slot::Erased(_)) {
                missing.push_last(leaf.seq);
            }
        }
        if !missing.is_empty() {
            missing.remove(&erasures_from(self.from, first_seq)?);
        }
        Ok(missing)
    }

    fn copy_blocks(&self) -> Result<LedgerPosition> {
        let settings = self.archive.settings();
        let place =
            self.archive.own_place().filter(|_| settings.moves_segments() && self.now_us.is_some());
        let to = place.map(|place| Destination { place, folder: self.archive.folder(self.id) });
        let is_due =
            |oldest: &OldestLocal| is_due(settings, oldest, self.now_us.unwrap_or_default());
        let archived = to.as_ref().map_or(Archived::Copied, |to| Archived::Sent(to, &is_due));
        let blocks_end = self.end_of_whole_blocks(self.end_seq)?;
        let start = LedgerPosition::default();
        let end = self.target.grow(self.id, start, self.from, blocks_end, archived)?.end;
        if blocks_end >= self.end_seq {
            return Ok(end);
        }
        let ledger = self.target.begin(self.id, end)?;
        ledger.append_beginning(self.from, self.end_seq)?;
        let end = ledger.sync()?;
        if ledger.root_read_back(blocks_end)? != ledger.root()? {
            let what = "the last block differs when it is read back";
            return Err(Error::corrupt(&self.target.folder(self.id), 0, what));
        }
        Ok(end)
    }

    /// Rounds `end_seq` down to the end of a block, or up if only the header of its block is missing.
    fn end_of_whole_blocks(&self, end_seq: u64) -> Result<u64> {
        if end_seq == 0 || end_seq >= self.from.position().end_seq {
            return Ok(end_seq);
        }
        // The copy reports a damaged header.
        let found = unless_corrupt(self.from.header_of_seq(end_seq - 1))?.flatten();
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
        records +=
            u64::from(reader.read_leaf(seq)?.is_some_and(|leaf| leaf.kind == LeafKind::Record));
    }
    Ok(records)
}

/// Adds advice to the error of an archive that does not respond.
pub(super) fn explain_outage(error: Error) -> Error {
    match error.reason() {
        Some(Reason::ArchiveUnavailable) => {
            error.note("if the backup refers to this archive, and it is gone for good, --partial restores all other records")
        }
        _ => error,
    }
}
