//! The restore of the drill. It receives and checks all that a real one does, but keeps only the system collection and the
//! names of writes. So it needs little space, however large the database is.

use crate::collection::name::NAMES_COLLECTION;
use crate::collection::{CollectionDescriptor, CollectionId};
use crate::database::Options;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::ledger::{Ledger, LedgerBodySlot, MissingDocuments};
use crate::proof::{Erasure, LeafKind, Positions};

/// Blocks of about this length are in memory at once.
const READ_BYTES: u64 = 8 << 20;

/// What the leaves of one log say about its documents.
#[derive(Clone, Debug, Default)]
pub(in crate::backup) struct ErasureBalance {
    /// The records without a document, unless they are known to be erased.
    pub missing: Positions,
    /// The records that erasure leaves name.
    pub erased: Positions,
}

impl Options {
    /// Lets a restore discard the records that it has checked, and fail at the first loss. Its database is of no use. A
    /// verification with these options skips the pieces, because this restore reads them.
    #[doc(hidden)]
    pub fn rehearse(mut self) -> Self {
        self.is_rehearsal = true;
        self
    }

    /// Whether a restore of the database `database_id` discards the records of this collection.
    pub(in crate::backup) fn discards(
        &self,
        descriptor: &CollectionDescriptor,
        database_id: CollectionId,
    ) -> bool {
        self.is_rehearsal && descriptor.id != database_id && descriptor.name != NAMES_COLLECTION
    }
}

/// A log that is checked instead of copied.
pub(super) struct LogRehearsal<'a> {
    /// The name of its collection.
    pub name: &'a str,
    pub source: &'a Ledger,
    pub is_purged: bool,
    /// What the objects to which `source` refers lack by now.
    pub archive_losses: &'a MissingDocuments,
    /// The balance of the leaves that the fetch has checked. `source` lacks most of them.
    pub fetched: ErasureBalance,
}

impl LogRehearsal<'_> {
    /// Reads and hashes all blocks of the source. Fails with `precondition_failed` if a restore would lack documents.
    pub fn check(self) -> Result<()> {
        let ErasureBalance { mut missing, mut erased } = self.fetched;
        let archived_end_seq = self.source.archived_end_seq()?;
        let end_seq = self.source.position().end_seq;
        let mut missing_here = Positions::default();
        let mut next_seq = 0;
        while next_seq < end_seq {
            for leaf in self.source.read_verified_blocks(next_seq..end_seq, READ_BYTES)? {
                next_seq = leaf.seq + 1;
                match (leaf.kind, leaf.body_slot) {
                    (LeafKind::Erasure, LedgerBodySlot::Live { body, .. }) => {
                        let body = Document::from_canonical(body)?;
                        erased.add(&Erasure::from_document(&body, leaf.seq)?.positions);
                    }
                    // The archived part is compared with its objects instead.
                    (LeafKind::Record, LedgerBodySlot::Erased(_))
                        if leaf.seq >= archived_end_seq =>
                    {
                        missing_here.push_last(leaf.seq)
                    }
                    _ => {}
                }
            }
        }
        missing.add(&missing_here);
        missing.add(&self.archive_losses.newly_missing_documents);
        missing.remove(&erased);
        if self.is_purged || missing.is_empty() && !self.archive_losses.is_purged {
            return Ok(());
        }
        let detail = format!(
            "a restore would fail, because documents of {:?} were erased or purged after the backup; make a new backup",
            self.name
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}
