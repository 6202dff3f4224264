//! Scrubs a direct backup: one that was sent to a bucket without a local copy. Its *head* names the catalog
//! of its objects. A *piece* is an object with whole blocks of one log. A *slice* is what one call reads.
//!
//! Objects never change, and those of later backups have later names. So a pass in the order of the names
//! reads each object once, also if backups replace the catalog meanwhile.

use std::collections::BTreeMap;

use super::catalog::{BackupCatalog, LogPiece, StateObject};
use super::objects::{ObjectUnpacker, StoredObject};
use super::previous_pieces::decode_leaves;
use super::tail::{TAIL_FOLDER, Tail};
use super::{BackupBucket, BackupHead};
use crate::backup::scrub::{BackupState, ScrubCursor, ScrubOutcome, ScrubSlice, Scrubber};
use crate::collection::CollectionId;
use crate::error::{Code, Result};
use crate::ledger::SegmentReference;

/// An object that the catalog names.
enum CatalogObject<'a> {
    State(&'a StoredObject),
    Piece(CollectionId, &'a LogPiece),
}

impl<'a> CatalogObject<'a> {
    fn object(&self) -> &'a StoredObject {
        match self {
            CatalogObject::State(object) => object,
            CatalogObject::Piece(_, piece) => &piece.object,
        }
    }
}

impl Scrubber {
    /// Reads a slice of the direct backup `head`. It ends early if a newer backup has deleted one of its objects.
    pub fn scrub_direct(
        &self,
        bucket: &dyn BackupBucket,
        head: &BackupHead,
        slice: &ScrubSlice,
    ) -> Result<ScrubOutcome> {
        let mut outcome = ScrubOutcome::default();
        outcome.report.master_key = head.key.as_ref().map(|key| key.master_key_id.clone());
        outcome.next_cursor = Some(slice.start_cursor.clone());
        match self.read_objects(bucket, head, slice, &mut outcome) {
            Ok(()) => {}
            Err(error) if error.code() == Code::Unavailable && bucket.head()? != *head => {}
            Err(error) => {
                outcome.record_damage(&head.catalog.name, error)?;
                outcome.next_cursor = None;
            }
        }
        Ok(outcome)
    }

    fn follow_reference(&self, reference: &SegmentReference) -> Result<()> {
        // A server verifies its archive by itself.
        if self.is_in_background { Ok(()) } else { reference.verify_objects(&self.archive) }
    }

    /// Returns `corrupt` only if the catalog or its key is damaged.
    fn read_objects(
        &self,
        bucket: &dyn BackupBucket,
        head: &BackupHead,
        slice: &ScrubSlice,
        outcome: &mut ScrubOutcome,
    ) -> Result<()> {
        // The flag says that `head` is the newest backup, whose objects a later one can delete meanwhile.
        let unpacker = ObjectUnpacker::new(&self.host, bucket, head, true)?;
        let mut catalog: BackupCatalog = unpacker.read(&head.catalog)?;
        let mut objects = BTreeMap::new();
        for (time_us, state) in &catalog.states {
            // The next run replaces an interim state, and a restore to its time does not need it.
            if Some(*time_us) != catalog.interim_us {
                outcome.report.states.push(BackupState::new(*time_us, state.is_partial));
            }
            objects.insert(&state.object.name, CatalogObject::State(&state.object));
        }
        for (id, log) in catalog.logs.iter().filter(|_| !self.skips_pieces) {
            objects.extend(
                log.pieces.values().map(|it| (&it.object.name, CatalogObject::Piece(*id, it))),
            );
        }

        let mut budget_bytes = slice.budget_bytes(catalog.objects().map(|object| object.bytes));
        for (name, entry) in
            objects.into_iter().filter(|(name, _)| **name >= slice.start_cursor.name)
        {
            outcome.next_cursor = Some(ScrubCursor { name: name.clone(), block: 0 });
            if budget_bytes == 0 {
                return Ok(());
            }
            budget_bytes =
                budget_bytes.saturating_sub(ScrubSlice::cost_bytes(entry.object().bytes));
            let read_result = match entry {
                CatalogObject::State(object) => unpacker.read::<StateObject>(object).map(drop),
                CatalogObject::Piece(_, piece) if piece.is_archive_reference() => {
                    unpacker.read(&piece.object).and_then(|it| self.follow_reference(&it))
                }
                CatalogObject::Piece(id, piece) => {
                    let content = bucket.get(&[name])?.pop().flatten();
                    decode_leaves(&self.host, &unpacker, id, piece, content).map(drop)
                }
            };
            read_result.or_else(|error| outcome.record_damage(name, error))?;
        }
        // The tail is short, and its name is the last one.
        outcome.next_cursor = Some(ScrubCursor { name: TAIL_FOLDER.to_owned(), block: 0 });
        if let Some((name, error)) = Tail::read(&unpacker, head, &mut catalog)?.damage {
            outcome.record_damage(&name, error)?;
        }
        outcome.next_cursor = None;
        Ok(())
    }
}
