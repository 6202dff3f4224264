//! Checks the receipts of an evidence file, each alone and all together. An *answer* is a completeness proof.
//!
//! Valid receipts could come from two histories of a log. So each receipt must have the anchor (the
//! checkpoint of the last record) as its checkpoint, or a consistency proof to it. No record is later than
//! the anchor's own, and therefore the anchor contains all of them.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use super::completeness::{Completeness, check_proof_of_no_matches, invalid_completeness_error};
use crate::error::{Code, Error, Result};
use crate::proof::{
    CheckOptions, Checkpoint, Receipt, TlogProof, VerifiedCheckpoint, VerifierKey, VerifierKeys,
    compare,
};
use crate::text::hex;

/// The facts that the receipts of a file have proven.
#[derive(Clone, Debug)]
pub struct ReceiptFindings<T> {
    /// The result for each receipt, in the order of the file.
    pub records: Vec<T>,
    /// The signed checkpoint that contains all records. In a file without records, it is that of the answer.
    pub records_checkpoint: Checkpoint,
    /// The fingerprints of the caller's keys that have signed the anchor.
    pub signer_fingerprints: Vec<String>,
    /// Whether no record was left out.
    pub completeness: Completeness,
}

/// Checks `receipts` and `answer` with `keys`. `check_one` must check one receipt completely, with these keys and the given
/// options.
///
/// Errors name the record or the answer: those of `check_one`, and `integrity_violation` for a duplicate, another history, or
/// other records than those of the answer.
pub fn check_proofs<T>(
    receipts: &[Vec<u8>],
    answer: Option<&[u8]>,
    keys: &VerifierKeys,
    options: CheckOptions<'_>,
    check_one: impl Fn(&[u8], CheckOptions<'_>) -> Result<T>,
) -> Result<ReceiptFindings<T>> {
    if let (Some(answer), []) = (answer, receipts) {
        return check_empty_result(answer, keys, options);
    }
    let add_record_context = |index: usize| {
        move |error: Error| {
            let number = index + 1;
            let count = receipts.len();
            error.with_context(format!("record {number} of {count}"))
        }
    };
    let mut proofs = Vec::with_capacity(receipts.len());
    for (index, bytes) in receipts.iter().enumerate() {
        let receipt = Receipt::decode(bytes).map_err(add_record_context(index))?;
        if answer.is_some() && receipt.opening.is_none() {
            return Err(invalid_completeness_error(&format!(
                "record {} lacks its document",
                index + 1
            )));
        }
        proofs.push((
            TlogProof::parse(&receipt.proof).map_err(add_record_context(index))?,
            receipt.since,
        ));
    }
    let last_proof = proofs.iter().map(|(proof, _)| proof).max_by_key(|proof| proof.index);
    let last_proof = last_proof.ok_or_else(|| integrity_error("there is no record".to_owned()))?;
    let anchor = VerifiedCheckpoint::verify(&last_proof.checkpoint, keys)?;

    let mut records = Vec::new();
    let mut seen_seqs = BTreeSet::new();
    let mut unverified_error = None;
    let mut verified = anchor.clone();
    for (index, (bytes, (proof, consistency_proof))) in receipts.iter().zip(&proofs).enumerate() {
        if verified.note() != proof.checkpoint {
            verified = VerifiedCheckpoint::verify(&proof.checkpoint, keys)
                .map_err(add_record_context(index))?;
        }
        compare(anchor.checkpoint(), verified.checkpoint(), consistency_proof.as_ref()).map_err(
            |error| {
                let detail = "it is not shown to be of the same history as the other records";
                add_record_context(index)(integrity_error(format!("{detail}: {}", error.detail())))
            },
        )?;
        if !seen_seqs.insert(proof.index) {
            return Err(add_record_context(index)(integrity_error(format!(
                "leaf {} is in the file twice",
                proof.index
            ))));
        }
        // The signatures of this checkpoint are not verified again.
        match check_one(bytes, CheckOptions { known: Some(&verified), ..options })
            .map_err(add_record_context(index))
        {
            Ok(record) => records.push(record),
            // A missing witness must not hide an invalid record after this one.
            Err(error) if error.code() == Code::Unverified => {
                unverified_error = unverified_error.or(Some(error))
            }
            Err(error) => return Err(error),
        }
    }
    let completeness = match answer {
        Some(answer) => {
            Completeness::check(answer, anchor.checkpoint(), &seen_seqs, keys, options)?
        }
        None => Completeness::NotClaimed,
    };
    if let Some(error) = unverified_error {
        return Err(error);
    }
    let fingerprints = fingerprints_of_signers(&anchor, keys);
    Ok(ReceiptFindings {
        records,
        records_checkpoint: anchor.checkpoint().clone(),
        signer_fingerprints: fingerprints,
        completeness,
    })
}

fn check_empty_result<T>(
    answer: &[u8],
    keys: &VerifierKeys,
    options: CheckOptions<'_>,
) -> Result<ReceiptFindings<T>> {
    let (completeness, note) = check_proof_of_no_matches(answer, keys, options)?;
    let signed = VerifiedCheckpoint::verify(&note, keys)?;
    Ok(ReceiptFindings {
        records: Vec::new(),
        records_checkpoint: signed.checkpoint().clone(),
        signer_fingerprints: fingerprints_of_signers(&signed, keys),
        completeness,
    })
}

/// The fingerprints of those `keys` that have signed a checkpoint.
pub fn fingerprints_of_signers(signed: &VerifiedCheckpoint, keys: &VerifierKeys) -> Vec<String> {
    let log_keys = keys.log_keys_for(&signed.checkpoint().origin);
    log_keys
        .iter()
        .filter(|key| signed.log_key_ids().contains(&key.id()))
        .map(fingerprint)
        .collect()
}

/// SHA-256 of the public key, in groups of four hexadecimal digits. The id in a key's line is too short for this purpose:
/// an attacker can find another key with the same id.
pub fn fingerprint(key: &VerifierKey) -> String {
    let hash = Sha256::digest(key.as_bytes());
    hash.chunks(2).map(hex).collect::<Vec<_>>().join(" ")
}

fn integrity_error(detail: String) -> Error {
    Error::new(Code::IntegrityViolation, detail)
}
