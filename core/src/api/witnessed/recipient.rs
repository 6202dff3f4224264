//! The one way to make a proof for a reader. Receipts, completeness proofs, evidence and period files wait for the witnesses here, and
//! get the consistency proof from the reader's checkpoint.

use super::{POLL_INTERVAL, WitnessWait, parse_size_and_has_cosignature};
use crate::api::answers::ProveFindOptions;
use crate::api::collection::Collection;
use crate::api::operation::witnesses::GetLastCosigned;
use crate::api::position::LogBound;
use crate::database::proofs::ProveOptions;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::proof::answer::AnswerDecoder;
use crate::proof::history::{compare_in_history, needs_proof};
use crate::proof::{
    Checkpoint, ConsistencyProof, Receipt, TlogProof, VerifiedCheckpoint, VerifierKeys,
};

/// The reader for whom a proof is made.
#[derive(Clone, Copy, Debug)]
pub struct ProofRecipient<'a> {
    /// The reader's file, with its required witnesses and its checkpoints. `None` if the maker does not have it.
    pub keys: Option<&'a VerifierKeys>,
    /// Whether a server runs that asks the witnesses, so that waiting can help.
    pub has_server: bool,
}

/// A new proof.
#[derive(Clone, Debug)]
pub struct IssuedProof<T> {
    /// The proof.
    pub proof: T,
    /// Whether witnesses have signed this log earlier, but not this proof. The recipient is not known to require them.
    pub lacks_witnesses: bool,
}

impl ProofRecipient<'_> {
    /// Makes a receipt. Errors are those of [`Collection::prove_with`] and [`ProofRecipient::issue_witnessed_proof`].
    pub fn issue_receipt(
        &self,
        collection: &Collection,
        key: &str,
        options: &ProveOptions,
    ) -> Result<IssuedProof<Vec<u8>>> {
        let mut options = ProveOptions {
            since: self.base_checkpoint(collection, &options.since)?,
            ..options.clone()
        };
        self.issue_witnessed_proof(collection, |_| {
            let bytes = collection.prove_with(key, &options)?;
            let receipt = Receipt::decode(&bytes)?;
            // A newer revision would lack the witnesses again.
            options.revision = crate::proof::decode_leaf(&receipt.leaf)?.revision;
            Ok((bytes, TlogProof::parse(&receipt.proof)?.checkpoint))
        })
    }

    /// Makes a completeness proof. Errors are those of [`Collection::prove_find`] and [`ProofRecipient::issue_witnessed_proof`].
    pub fn issue_completeness_proof(
        &self,
        collection: &Collection,
        filter: &Document,
        options: &ProveFindOptions,
    ) -> Result<IssuedProof<Vec<u8>>> {
        let mut options = ProveFindOptions {
            since: self.base_checkpoint(collection, &options.since)?,
            ..options.clone()
        };
        self.issue_witnessed_proof(collection, |use_last_cosigned| {
            options.last |= use_last_cosigned;
            let proof_bytes = collection.prove_find(filter.clone(), &options)?;
            let note = AnswerDecoder(&proof_bytes).read_header()?.checkpoint;
            Ok((proof_bytes, note))
        })
    }

    /// Calls `make_proof`, which returns a proof and its signed checkpoint. If that lacks the witnesses, this waits for them, and calls
    /// `make_proof(true)` for a proof of the state that they have signed.
    ///
    /// Errors: `unverified` if the recipient would refuse the proof, because its keys or its witnesses have not signed.
    pub fn issue_witnessed_proof<T>(
        &self,
        collection: &Collection,
        mut make_proof: impl FnMut(bool) -> Result<(T, String)>,
    ) -> Result<IssuedProof<T>> {
        let (proof, note) = make_proof(false)?;
        if self.has_witnesses(&note)? {
            return Ok(IssuedProof { proof, lacks_witnesses: false });
        }
        let (size, _) = parse_size_and_has_cosignature(&note)?;
        let cosigned_size =
            self.await_cosignatures(&WitnessWait::begin(self.has_server), collection, size)?;
        // Without a server, each new proof can add a leaf with the time. So the last witnessed state serves if it has all records.
        let is_usable = match cosigned_size {
            Some(cosigned_size) if cosigned_size >= size => true,
            Some(cosigned_size) if self.witnesses_min() > 0 && !self.has_server => collection
                .changes(cosigned_size.saturating_sub(1), LogBound::Open)?
                .next()
                .transpose()?
                .is_none(),
            _ => false,
        };
        if is_usable {
            match make_proof(true) {
                Ok((proof, note)) if self.has_witnesses(&note)? => {
                    return Ok(IssuedProof { proof, lacks_witnesses: false });
                }
                // The witnessed state can be from before an erasure, or before the first map commitment.
                Err(error) if error.code() != Code::PreconditionFailed => return Err(error),
                _ => {}
            }
        }
        match self.witnesses_min() {
            0 => Ok(IssuedProof { proof, lacks_witnesses: cosigned_size.is_some() }),
            _ => Err(self.unwitnessed_error()),
        }
    }

    /// The error for a proof that lacks required witnesses.
    pub fn unwitnessed_error(&self) -> Error {
        let detail = format!(
            "the witnesses that the reader requires have not signed this state of the collection; {}",
            self.missing_witnesses_advice()
        );
        Error::new(Code::Unverified, detail)
    }

    /// What the maker can do about missing witnesses.
    pub fn missing_witnesses_advice(&self) -> &'static str {
        if self.has_server {
            "check that the server reaches them, and make the file again"
        } else {
            "run `blockdb witness ask`, and make the file again with the reader's file as --verifier-key"
        }
    }

    /// The consistency proof between the recipient's checkpoint and `checkpoint`. `None` if it needs none. Fails with
    /// `integrity_violation` if they are not of one history.
    pub fn consistency_proof_to(
        &self,
        collection: &Collection,
        checkpoint: &Checkpoint,
    ) -> Result<Option<ConsistencyProof>> {
        let Some(pinned) = self.keys.and_then(|keys| keys.kept_checkpoint_for(&checkpoint.origin))
        else {
            return Ok(None);
        };
        let trusted = &pinned.checkpoint;
        let inconsistency_error = |error: Error| {
            error.with_context("the log is not shown to continue the reader's checkpoint")
        };
        let proof = needs_proof(trusted, checkpoint).then(|| {
            collection
                .consistency(trusted.size.min(checkpoint.size), trusted.size.max(checkpoint.size))
        });
        let proof = proof.transpose().map_err(|error| match error.code() {
            Code::NotFound | Code::InvalidArgument => {
                inconsistency_error(Error::new(Code::IntegrityViolation, error.detail()))
            }
            _ => error,
        })?;
        let proof = proof.map(|proof| ConsistencyProof { held_size: trusted.size, ..proof });
        compare_in_history(trusted, checkpoint, proof.as_ref()).map_err(inconsistency_error)?;
        Ok(proof)
    }

    /// Returns the `explicit` checkpoint, or else that of the recipient.
    fn base_checkpoint(
        &self,
        collection: &Collection,
        explicit: &Option<String>,
    ) -> Result<Option<String>> {
        match self.keys.filter(|_| explicit.is_none()) {
            Some(keys) => {
                Ok(keys.kept_checkpoint_for(&collection.origin()?).map(|it| it.note.clone()))
            }
            None => Ok(explicit.clone()),
        }
    }

    fn witnesses_min(&self) -> usize {
        self.keys.map_or(0, VerifierKeys::witnesses_min)
    }

    /// Whether the required witnesses have signed `note`, or without such, whether any witness has.
    fn has_witnesses(&self, note: &str) -> Result<bool> {
        let verified = self
            .keys
            .map(|keys| VerifiedCheckpoint::verify(note, keys))
            .transpose()
            .map_err(|error| {
                let detail = format!(
                    "the reader's keys are of another database, or from before a key rotation: {}",
                    error.detail()
                );
                Error::new(Code::Unverified, detail)
            })?;
        match verified.filter(|_| self.witnesses_min() > 0) {
            Some(verified) => Ok(verified.witnesses().len() >= self.witnesses_min()),
            None => Ok(parse_size_and_has_cosignature(note)?.1),
        }
    }

    /// Waits until the witnesses have signed `size` leaves. Returns how many they have signed, or `None` if none.
    #[allow(clippy::disallowed_methods, reason = "this delay is never replayed")]
    pub(super) fn await_cosignatures(
        &self,
        wait: &WitnessWait,
        collection: &Collection,
        size: u64,
    ) -> Result<Option<u64>> {
        let operation = GetLastCosigned { collection: collection.name().to_owned() };
        loop {
            let note = collection.perform(&operation)?.note;
            let cosigned_size = match note {
                Some(note) if self.has_witnesses(&note)? => {
                    Some(parse_size_and_has_cosignature(&note)?.0)
                }
                _ => None,
            };
            let expects_no_witness = cosigned_size.is_none() && self.witnesses_min() == 0;
            if expects_no_witness
                || cosigned_size >= Some(size)
                || wait.host.clock.monotonic_us() >= wait.deadline_us
            {
                return Ok(cosigned_size);
            }
            supervision::release_cpu_permit();
            supervision::check_cancelled()?;
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
