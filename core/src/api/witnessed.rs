//! Requires the signatures of witnesses for verified reads, for a monitor and for a verification. The line `witnesses N`
//! of the verifier keys says how many.
//!
//! The newest checkpoint of a busy log is rarely cosigned yet. So the caller verifies that checkpoint as usual, and
//! connects it with the last cosigned one by a consistency proof. The leaves that both contain are witnessed.

mod recipient;

use std::time::Duration;

pub use self::recipient::{IssuedProof, ProofRecipient};
use crate::api::collection::Collection;
use crate::api::operation::witnesses::GetLastCosigned;
use crate::api::trust::Trust;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::proof::history::{compare_in_history, needs_proof};
use crate::proof::timestamp::is_timestamp;
use crate::proof::{
    Checkpoint, ConsistencyProof, Cosigner, Note, VerifiedCheckpoint, VerifierKeys,
};

/// A server sends a new checkpoint to its witnesses within a second or two.
const WITNESS_TIMEOUT_US: u64 = 8_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits for witnesses, with one time limit for all checkpoints that were signed before it began.
#[derive(Debug)]
pub struct WitnessWait {
    host: Host,
    deadline_us: u64,
    has_server: bool,
}

impl WitnessWait {
    /// Begins the time limit. `has_server` is false if no server runs that would ask the witnesses.
    pub fn begin(has_server: bool) -> Self {
        let host = Host::real();
        let deadline_us =
            host.clock.monotonic_us() + if has_server { WITNESS_TIMEOUT_US } else { 0 };
        WitnessWait { host, deadline_us, has_server }
    }

    /// Waits until the witnesses that `keys` require have signed all leaves of `checkpoint`.
    #[allow(clippy::disallowed_methods, reason = "this delay is never replayed")]
    pub fn wait_until_cosigned(
        &self,
        collection: &Collection,
        keys: &VerifierKeys,
        checkpoint: &Checkpoint,
    ) -> Result<()> {
        loop {
            let is_past_deadline = self.host.clock.monotonic_us() >= self.deadline_us;
            match require_witnessed(collection, keys, checkpoint) {
                Err(error) if error.code() == Code::Unverified && !is_past_deadline => {
                    std::thread::sleep(POLL_INTERVAL)
                }
                result => return result,
            }
        }
    }
}

/// The result of [`WitnessWait::wait_for_proof_cosignatures`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WitnessWaitOutcome {
    /// Witnesses have signed the proof, or none are asked.
    Needless,
    /// They have signed its leaves meanwhile, so the same request now gets their signatures.
    Signed,
    /// They have not signed in time.
    TooLong,
}

impl WitnessWait {
    /// Waits for the witnesses that have signed earlier checkpoints, if the checkpoint `note` of a new proof lacks them. The maker
    /// of a proof need not know their keys, so nothing is verified.
    pub fn wait_for_proof_cosignatures(
        &self,
        collection: &Collection,
        note: &str,
    ) -> Result<WitnessWaitOutcome> {
        let (size, has_witness) = parse_size_and_has_cosignature(note)?;
        if has_witness || !self.has_server {
            return Ok(WitnessWaitOutcome::Needless);
        }
        Ok(
            match (ProofRecipient { keys: None, has_server: true })
                .await_cosignatures(self, collection, size)?
            {
                None => WitnessWaitOutcome::Needless,
                Some(cosigned_size) if cosigned_size >= size => WitnessWaitOutcome::Signed,
                Some(_) => WitnessWaitOutcome::TooLong,
            },
        )
    }
}

/// The size of a signed checkpoint, and whether it has the line of a witness. Lines that carry leaves have our own names.
fn parse_size_and_has_cosignature(note: &str) -> Result<(u64, bool)> {
    let note = Note::parse(note)?;
    let Checkpoint { origin, size, .. } = Checkpoint::parse_text(note.text())?;
    let mut lines = note.signatures().iter().filter(|line| !is_timestamp(line));
    Ok((size, lines.any(|line| line.name != origin && !line.name.starts_with("blockdb/"))))
}

/// Checks that as many witnesses as `keys` require have signed all leaves of `verified`, a checkpoint of this collection.
///
/// Errors: `unverified` if they have not; `integrity_violation` if they have signed other leaves.
pub fn require_witnessed(
    collection: &Collection,
    keys: &VerifierKeys,
    verified: &Checkpoint,
) -> Result<()> {
    if keys.witnesses_min() == 0 {
        return Ok(());
    }
    let cosigned_size = witnessed_size(collection, keys, verified)?;
    check_enough_leaves_witnessed(collection, keys, cosigned_size, verified.size)
}

/// Checks that the witnesses have signed the leaf `seq`, which `trust` has just verified.
pub(super) fn require_leaf_witnessed(
    collection: &Collection,
    trust: &Trust,
    seq: u64,
) -> Result<()> {
    let mut cosigned_size = 0;
    if let Some(cosigned) = last_cosigned(collection, trust.keys())? {
        let cosigned = cosigned.checkpoint();
        let origin = &cosigned.origin;
        trust.require_log(origin, collection.name())?;
        if let Some(trusted) = trust.remembered_checkpoint(origin) {
            cosigned_size = common_size(collection, trusted.checkpoint(), cosigned)?;
        }
    }
    check_enough_leaves_witnessed(collection, trust.keys(), cosigned_size, seq + 1)
}

/// The last position of a scan: `until` if the witnesses have signed it, and without `until` the last leaf of `verified`
/// that they have signed.
pub(super) fn last_witnessed_seq(
    collection: &Collection,
    keys: &VerifierKeys,
    verified: &Checkpoint,
    until: Option<u64>,
) -> Result<u64> {
    let cosigned_size = witnessed_size(collection, keys, verified)?;
    let end_seq =
        until.map_or(cosigned_size, |until| until.saturating_add(1).min(verified.size)).max(1);
    check_enough_leaves_witnessed(collection, keys, cosigned_size, end_seq)?;
    Ok(end_seq - 1)
}

/// The number of leaves of `verified` that enough witnesses have signed.
fn witnessed_size(
    collection: &Collection,
    keys: &VerifierKeys,
    verified: &Checkpoint,
) -> Result<u64> {
    match last_cosigned(collection, keys)? {
        Some(cosigned) => common_size(collection, verified, cosigned.checkpoint()),
        None => Ok(0),
    }
}

/// When the witnesses in `keys` have signed exactly the checkpoint `verified`. `None` if they state no time, or have last
/// signed another checkpoint. The time of a later checkpoint would make an old copy of the log look current.
pub(crate) fn cosigning_time(
    collection: &Collection,
    keys: &VerifierKeys,
    verified: &Checkpoint,
) -> Result<Option<Timestamp>> {
    let cosigned = last_cosigned(collection, keys)?.filter(|it| it.checkpoint() == verified);
    Ok(cosigned.and_then(|it| Cosigner::newest_time(it.witnesses())))
}

/// The last checkpoint of the log, if enough witnesses have signed it.
fn last_cosigned(
    collection: &Collection,
    keys: &VerifierKeys,
) -> Result<Option<VerifiedCheckpoint>> {
    let operation = GetLastCosigned { collection: collection.name().to_owned() };
    let Some(note) = collection.perform(&operation)?.note else { return Ok(None) };
    let verified = VerifiedCheckpoint::verify(&note, keys)?;
    Ok(Some(verified).filter(|it| it.witnesses().len() >= keys.witnesses_min()))
}

/// Proves that one of two checkpoints contains the other. Returns the smaller size.
fn common_size(
    collection: &Collection,
    trusted: &Checkpoint,
    received: &Checkpoint,
) -> Result<u64> {
    let (min_size, max_size) = (trusted.size.min(received.size), trusted.size.max(received.size));
    let proof = needs_proof(trusted, received)
        .then(|| collection.consistency(min_size, max_size))
        .transpose()?;
    let proof = proof.map(|proof| ConsistencyProof { held_size: trusted.size, ..proof });
    compare_in_history(trusted, received, proof.as_ref()).map(|_| min_size)
}

fn check_enough_leaves_witnessed(
    collection: &Collection,
    keys: &VerifierKeys,
    cosigned_size: u64,
    size: u64,
) -> Result<()> {
    if cosigned_size >= size {
        return Ok(());
    }
    let name = collection.name();
    let required_count = keys.witnesses_min();
    let detail = format!(
        "the required witnesses ({required_count}) have signed {cosigned_size} of the {size} entries of {name:?}; they sign new \
         records within seconds, so try again; if this lasts, they are not asked or they refuse this history"
    );
    Err(Error::new(Code::Unverified, detail))
}
