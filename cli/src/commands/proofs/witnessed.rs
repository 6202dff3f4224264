//! `--witnesses` of `monitor` and `verify`: waits until the witnesses have signed a checkpoint.

use std::time::Duration;

use blockdb::api::witnessed::require_witnessed;
use blockdb::host::Host;
use blockdb::proof::{Checkpoint, VerifiedCheckpoint, VerifierKeys};
use blockdb::{Code, Collection, Db, Error, Result, VerifyReport};

/// A server sends a new checkpoint to its witnesses within a second or two.
const WAIT_US: u64 = 8_000_000;
const LOOK: Duration = Duration::from_millis(200);

/// One time limit for all checkpoints that were signed before it began.
pub struct Patience {
    host: Host,
    until_us: u64,
}

impl Patience {
    /// `is_served` is false if no server runs that would ask the witnesses.
    pub fn begin(is_served: bool) -> Self {
        let host = Host::real();
        let until_us = host.clock.monotonic_us() + if is_served { WAIT_US } else { 0 };
        Patience { host, until_us }
    }

    /// Waits until the witnesses that `keys` require have signed all leaves of `checkpoint`.
    #[allow(clippy::disallowed_methods, reason = "this delay is never replayed")]
    pub fn require(
        &self,
        collection: &Collection,
        keys: &VerifierKeys,
        checkpoint: &Checkpoint,
    ) -> Result<()> {
        loop {
            let is_last = self.host.clock.monotonic_us() >= self.until_us;
            match require_witnessed(collection, keys, checkpoint) {
                Err(error) if error.code() == Code::Unverified && !is_last => {
                    std::thread::sleep(LOOK)
                }
                ended => return ended,
            }
        }
    }
}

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
    let patience = Patience::begin(is_served);
    let mut signed = signed.iter();
    signed.try_for_each(|(collection, note)| patience.require(collection, keys, note.checkpoint()))
}
