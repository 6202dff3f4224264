//! Copies one ledger of a backup into the new database: block by block, or with holes if parts of it are lost.

use super::losses::Losses;
use crate::collection::CollectionId;
use crate::database::backup::copy::{Archived, Copy};
use crate::disk::archive::Archive;
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::{Destination, Ledger, LedgerPosition, OldestLocal};
use crate::proof::{LeafKind, Positions};
use crate::shard::archive::is_due;

/// The copy of one ledger.
pub(super) struct OneLedger<'a> {
    pub target: &'a Copy,
    /// The archive of the new database.
    pub archive: &'a Archive,
    pub id: CollectionId,
    pub from: &'a Ledger,
    pub end_seq: u64,
    /// The time by which its segments are due to move there. `None` if they stay local.
    pub now_us: Option<i64>,
    /// Which errors mean that bytes are lost. `None` if the restore has to fail then.
    pub is_lost: Option<&'a dyn Fn(&Error) -> bool>,
}

impl OneLedger<'_> {
    /// Returns the end of the copy, and the archived leaves that it lacks. `was_purged` says that its objects were purged after the
    /// backup. The records that the backup has itself are restored then too.
    pub fn copy(
        &self,
        was_purged: bool,
        losses: &mut Losses,
    ) -> Result<(LedgerPosition, Positions)> {
        let purged = || {
            Error::new(
                Code::Corrupt,
                "the backup refers to archived records that were purged since",
            )
        };
        let cause = match if was_purged { Err(purged()) } else { self.copy_blocks() } {
            Ok(end) => return Ok((end, Positions::default())),
            Err(error) => error,
        };
        let Some(is_lost) = self.is_lost.filter(|is_lost| is_lost(&cause)) else {
            return Err(explain_outage(cause));
        };
        let end = self.from.position();
        if self.end_seq < end.end_seq {
            return Err(cause.note("only the newest state is restored around damage; restore this, or an earlier block"));
        }
        let holes = self.target.salvage(self.id, self.from, is_lost)?;
        // The next block continues the last one.
        self.target
            .ledger(self.id, end)
            .root()
            .map_err(|_| cause.again().note("restore an earlier state or block"))?;
        losses.note_holes(cause);
        Ok((end, holes))
    }

    fn copy_blocks(&self) -> Result<LedgerPosition> {
        let settings = self.archive.settings();
        let place =
            self.archive.own_place().filter(|_| settings.moves_segments() && self.now_us.is_some());
        let to = place.map(|place| Destination { place, folder: self.archive.folder(self.id) });
        let is_due =
            |oldest: &OldestLocal| is_due(settings, oldest, self.now_us.unwrap_or_default());
        let archived = to.as_ref().map_or(Archived::Copied, |to| Archived::Sent(to, &is_due));
        Ok(self
            .target
            .grow(self.id, LedgerPosition::default(), self.from, self.end_seq, archived)?
            .end)
    }
}

/// The number of records among the leaves `positions`.
pub(super) fn count_records(ledger: &Ledger, positions: &Positions) -> Result<u64> {
    let (mut reader, mut records) = (ledger.reader(), 0);
    for seq in positions.iter() {
        records +=
            u64::from(reader.read_leaf(seq)?.is_some_and(|leaf| leaf.kind == LeafKind::Record));
    }
    Ok(records)
}

/// Adds advice to the error of an archive that does not answer.
pub(super) fn explain_outage(error: Error) -> Error {
    match error.reason() {
        Some(Reason::ArchiveUnavailable) => {
            error.note("if the backup refers to this archive, and it is gone for good, --partial restores all other records")
        }
        _ => error,
    }
}
