//! Scrubs a direct backup. Objects never change, and those of later backups have later names. So a pass in the order
//! of the names reads each object once, also if backups replace the catalog meanwhile.

use std::collections::BTreeMap;

use super::catalog::{Catalog, Piece, SentState};
use super::objects::{StoredObject, Unpacker};
use super::outdated::leaves_of;
use super::{Bucket, Head};
use crate::backup::scrub::{BackupState, ScrubCursor, ScrubSlice, Scrubbed, Scrubber};
use crate::collection::CollectionId;
use crate::error::{Code, Result};
use crate::ledger::Reference;

/// An object that the catalog names.
enum Listed<'a> {
    State(&'a StoredObject),
    Piece(CollectionId, &'a Piece),
}

impl<'a> Listed<'a> {
    fn object(&self) -> &'a StoredObject {
        match self {
            Listed::State(object) => object,
            Listed::Piece(_, piece) => &piece.object,
        }
    }
}

impl Scrubber {
    /// Reads a slice of the direct backup `head`. It ends early if a newer backup has deleted one of its objects.
    pub fn direct(&self, bucket: &dyn Bucket, head: &Head, slice: &ScrubSlice) -> Result<Scrubbed> {
        let mut scrubbed = Scrubbed::default();
        scrubbed.report.master_key = head.key.as_ref().map(|key| key.master.clone());
        scrubbed.next = Some(slice.from.clone());
        match self.read_objects(bucket, head, slice, &mut scrubbed) {
            Ok(()) => {}
            Err(error) if error.code() == Code::Unavailable && bucket.head()? != *head => {}
            Err(error) => {
                scrubbed.note_damage(&head.catalog.name, error)?;
                scrubbed.next = None;
            }
        }
        Ok(scrubbed)
    }

    /// Returns `corrupt` only if the catalog or its key is damaged.
    fn read_objects(
        &self,
        bucket: &dyn Bucket,
        head: &Head,
        slice: &ScrubSlice,
        scrubbed: &mut Scrubbed,
    ) -> Result<()> {
        let unpacker = Unpacker::new(&self.host, bucket, head, true)?;
        let catalog: Catalog = unpacker.read(&head.catalog)?;
        let mut objects = BTreeMap::new();
        for (time_us, state) in &catalog.states {
            scrubbed.report.states.push(BackupState::new(*time_us, state.is_partial));
            objects.insert(&state.object.name, Listed::State(&state.object));
        }
        for (id, log) in &catalog.logs {
            objects.extend(log.pieces.values().map(|it| (&it.object.name, Listed::Piece(*id, it))));
        }

        let mut budget = slice.budget(catalog.objects().map(|object| object.bytes));
        for (name, listed) in objects.into_iter().filter(|(name, _)| **name >= slice.from.name) {
            scrubbed.next = Some(ScrubCursor { name: name.clone(), block: 0 });
            if budget == 0 {
                return Ok(());
            }
            budget = budget.saturating_sub(ScrubSlice::cost(listed.object().bytes));
            let read = match listed {
                Listed::State(object) => unpacker.read::<SentState>(object).map(drop),
                Listed::Piece(_, piece) if piece.is_reference() => {
                    unpacker.read::<Reference>(&piece.object).map(drop)
                }
                Listed::Piece(id, piece) => {
                    let content = bucket.get(&[name])?.pop().flatten();
                    leaves_of(&self.host, &unpacker, id, piece, content).map(drop)
                }
            };
            read.or_else(|error| scrubbed.note_damage(name, error))?;
        }
        scrubbed.next = None;
        Ok(())
    }
}
