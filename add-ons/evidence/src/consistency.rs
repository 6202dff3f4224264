//! Adds the consistency proof from the reader's checkpoint to an evidence file.

use blockdb::api::witnessed::ProofRecipient;
use blockdb::proof::{CheckOptions, Reader};
use blockdb::{Collection, Result};

use crate::pages::with_consistency_proof;
use crate::reader::assessing::{assess, largest_checkpoint};
use crate::reader::file::EvidenceFile;

/// Returns the new evidence file `html` of `collection` for its `recipient`. It is unchanged if they have no checkpoint
/// that needs a proof. Fails with `integrity_violation` if the log does not continue their checkpoint.
pub fn add_consistency_proof(
    html: String,
    collection: &Collection,
    recipient: ProofRecipient<'_>,
) -> Result<String> {
    let Some(keys) = recipient.keys else { return Ok(html) };
    let file = EvidenceFile::read(html.as_bytes())?;
    let (findings, _) = assess(&file, &Reader::new(keys), CheckOptions::default(), None)?;
    Ok(
        match recipient
            .consistency_proof_to(collection, largest_checkpoint(&findings).checkpoint)?
        {
            Some(proof) => with_consistency_proof(&html, &proof),
            None => html,
        },
    )
}
