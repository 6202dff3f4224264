//! `--witnesses` of `verify`: waits until the witnesses have signed the last checkpoints.

use blockdb::api::witnessed::WitnessWait;
use blockdb::proof::{VerifiedCheckpoint, VerifierKeys};
use blockdb::{Code, Db, Error, Result, VerifyReport};

/// Checks that the witnesses have signed the last checkpoints of the users' collections in `report`.
pub fn require_all(
    db: &Db,
    keys: &VerifierKeys,
    report: &VerifyReport,
    is_served: bool,
) -> Result<()> {
    if keys.witnesses_min() == 0 {
        return Ok(());
    }
    let live = report.collections.iter().filter(|each| each.status == "live");
    let mut signed = Vec::new();
    for name in live.map(|each| &each.name).filter(|name| !name.starts_with('_')) {
        let collection = db.collection(name);
        let note = collection.last_checkpoint()?.ok_or_else(|| {
            Error::new(
                Code::Unverified,
                format!("{name:?} has no signed checkpoint, so no witness has seen it"),
            )
        })?;
        signed.push((collection, VerifiedCheckpoint::verify(&note, keys)?));
    }
    let wait = WitnessWait::begin(is_served);
    let mut signed = signed.iter();
    signed.try_for_each(|(collection, note)| wait.require(collection, keys, note.checkpoint()))
}
