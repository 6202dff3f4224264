//! Finds the keys that a verification trusts, and checks the signatures of the caller's files with them.

use super::is_hidden_collection_error;
use crate::api::Db;
use crate::collection::SYSTEM_COLLECTION_NAME;
use crate::database::proofs::keyring::{KEY_PAIR_RECORD_PREFIX, KeyPair};
use crate::error::Result;
use crate::proof::{KeyKind, VerifierKey, VerifierKeys};
use crate::verify::evidence::{EvidenceClaim, VerifiedClaim, retain_claims_of_this_database};
use crate::verify::signatures::KnownKeys;
use crate::verify::{VerifyOptions, VerifyReport};

/// The caller's keys with their signed successors, or else those that the server names.
pub fn load_trusted_keys(
    db: &Db,
    options: &VerifyOptions,
    report: &mut VerifyReport,
) -> Result<KnownKeys> {
    let recorded_keys = VerifierKeys::parse(&db.verifier_key()?)?;
    let trusted_keys = options.verifier_keys.clone().unwrap_or_else(|| recorded_keys.clone());
    let is_new = |key: &VerifierKey| {
        key.kind() == KeyKind::Log
            && trusted_keys.iter().all(|known| known.public_bytes() != key.public_bytes())
    };
    let mut key_pairs = Vec::new();
    if recorded_keys.iter().any(is_new) {
        // These records need no proof, because both keys sign each rotation.
        let read_result =
            db.collection(SYSTEM_COLLECTION_NAME).revisions(None, None).and_then(|records| {
                for record in records {
                    let record = record?;
                    if record.key.starts_with(KEY_PAIR_RECORD_PREFIX) && record.revision == 1 {
                        key_pairs.push(KeyPair::from_document(&record.document)?);
                    }
                }
                Ok(())
            });
        match read_result {
            Err(error) if is_hidden_collection_error(&error) => {
                report
                    .not_checked
                    .push(format!("rotations of the signing key: {}", error.detail()));
            }
            read_result => read_result?,
        }
    }
    let trusted_keys = Some(trusted_keys);
    let recorded_keys = Some(recorded_keys);
    let are_from_caller = options.verifier_keys.is_some();
    let mut keys = KnownKeys {
        recorded_key_pairs: key_pairs,
        trusted: trusted_keys,
        recorded_keys,
        are_from_caller,
        are_recorded_keys_unreadable: false,
    };
    keys.follow_rotations(report)?;
    Ok(keys)
}

/// The claims about this database whose signatures are valid. The others are faults in `report`.
pub fn verify_claims(
    mut claims: Vec<EvidenceClaim>,
    keys: &KnownKeys,
    report: &mut VerifyReport,
) -> Result<Vec<VerifiedClaim>> {
    retain_claims_of_this_database(&mut claims, keys, report);
    let mut verified_claims = Vec::new();
    for claim in claims {
        verified_claims.extend(claim.verify(keys, &mut report.faults)?);
    }
    Ok(verified_claims)
}
