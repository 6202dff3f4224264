//! Adds the consistency proof from the reader's checkpoint to an evidence file.

use blockdb::proof::assessment::Reader;
use blockdb::proof::history::{compare_in_history, needs_proof};
use blockdb::proof::{CheckOptions, ConsistencyProof, VerifierKeys};
use blockdb::{Code, Collection, Error, Result};

use crate::pages::with_since;
use crate::reader::assessing::{assess, largest};
use crate::reader::file::EvidenceFile;

/// Returns the new evidence file `html` of `collection` for the reader who has these `keys`. It is unchanged if they have no checkpoint
/// that needs a proof. Fails with `integrity_violation` if the log does not continue their checkpoint.
pub fn connect(html: String, collection: &Collection, keys: &VerifierKeys) -> Result<String> {
    let file = EvidenceFile::read(html.as_bytes())?;
    let (findings, _) = assess(&file, &Reader::new(keys), CheckOptions::default(), None)?;
    let shown = largest(&findings).checkpoint;
    let held = keys.checkpoint_for(&shown.origin).map(|kept| &kept.checkpoint);
    let Some(held) = held.filter(|held| needs_proof(held, shown)) else { return Ok(html) };
    let proof = collection.consistency(held.size.min(shown.size), held.size.max(shown.size));
    let proof = proof.map_err(|error| match error.code() {
        Code::NotFound | Code::InvalidArgument => {
            Error::new(Code::IntegrityViolation, error.detail())
        }
        _ => error,
    });
    let proof = proof.map(|proof| ConsistencyProof { held_size: held.size, ..proof });
    let proof =
        proof.and_then(|proof| compare_in_history(held, shown, Some(&proof)).map(|_| proof));
    let part = "the log is not shown to continue the reader's checkpoint";
    Ok(with_since(&html, &proof.map_err(|error| error.within(part))?))
}
