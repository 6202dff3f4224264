//! The rule for leaves without a document in verified reads. A leaf stays verifiable without its document, so a database
//! could withhold any document by calling it erased. So a document may be missing only if an erasure leaf in the same
//! signed log names its record. This leaf always comes later, often after the range that is read.
//!
//! A purge needs no such rule: a purged collection cannot be read, and a read that has begun ends with an error.

use bytes::Bytes;

use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::proof::{Erasure, Positions};

/// The records of one log that verified erasure leaves name.
#[derive(Debug, Default)]
pub(crate) struct ProvenErasures(Positions);

impl ProvenErasures {
    /// Adds the erasure in the leaf `seq`. The caller has verified the leaf and its body.
    pub fn add(&mut self, seq: u64, body: Bytes) -> Result<()> {
        self.0.add(&Erasure::from_document(&Document::from_canonical(body)?, seq)?.positions);
        Ok(())
    }

    /// Removes the erased records from `missing`.
    pub fn remove_erased(&self, missing: &mut Positions) {
        if let Some((first, last)) = missing.first().zip(missing.last()) {
            missing.remove(&self.0.restricted_to(first, last + 1));
        }
    }
}

/// Fails if documents are `missing` after all erasures of the log were taken into account.
pub(crate) fn check_no_documents_withheld(name: &str, missing: &Positions) -> Result<()> {
    let Some(seq) = missing.first() else { return Ok(()) };
    let detail = format!(
        "the document at seq {seq} of collection {name:?} is missing, and no erasure in the signed log names it; \
         run `blockdb verify` on the database, and compare it with a backup"
    );
    Err(Error::new(Code::IntegrityViolation, detail))
}
