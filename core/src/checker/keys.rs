//! Finds the keys that a verification trusts, and checks the signatures of the caller's files with them.

use super::is_hidden;
use crate::api::Db;
use crate::collection::SYSTEM_NAME;
use crate::database::proofs::keyring::{KeyPair, RECORD_PREFIX};
use crate::error::Result;
use crate::proof::{KeyKind, VerifierKey, VerifierKeys};
use crate::verify::evidence::{EvidenceClaim, VerifiedClaim, retain_this_database};
use crate::verify::signatures::KnownKeys;
use crate::verify::{VerifyOptions, VerifyReport};

/// The caller's keys with their signed successors, or else those that the server names.
pub fn load_trusted_keys(
    db: &Db,
    options: &VerifyOptions,
    report: &mut VerifyReport,
) -> Result<KnownKeys> {
    let recorded = VerifierKeys::parse(&db.verifier_key()?)?;
    let trusted = options.verifier_keys.clone().unwrap_or_else(|| recorded.clone());
    let is_new = |key: &VerifierKey| {
        key.kind() == KeyKind::Log
            && trusted.iter().all(|known| known.public_bytes() != key.public_bytes())
    };
    let mut pairs = Vec::new();
    if recorded.iter().any(is_new) {
        // These records need no proof, because both keys sign each rotation.
        let read = db.collection(SYSTEM_NAME).changes(None, None).and_then(|records| {
            for record in records {
                let record = record?;
                if record.key.starts_with(RECORD_PREFIX) && record.revision == 1 {
                    pairs.push(KeyPair::from_document(&record.document)?);
                }
            }
            Ok(())
        });
        match read {
            Err(error) if is_hidden(&error) => {
                report
                    .not_checked
                    .push(format!("rotations of the signing key: {}", error.detail()));
            }
            read => read?,
        }
    }
    let trusted = Some(trusted);
    let recorded = Some(recorded);
    let are_pinned = options.verifier_keys.is_some();
    let mut keys = KnownKeys { pairs, trusted, recorded, are_pinned, are_unreadable: false };
    keys.follow_rotations(report)?;
    Ok(keys)
}

/// The claims about this database whose signatures are valid. The others are faults in `report`.
pub fn verify_claims(
    mut claims: Vec<EvidenceClaim>,
    keys: &KnownKeys,
    report: &mut VerifyReport,
) -> Result<Vec<VerifiedClaim>> {
    retain_this_database(&mut claims, keys, report);
    let mut verified_claims = Vec::new();
    for claim in claims {
        verified_claims.extend(claim.verify(keys, &mut report.faults)?);
    }
    Ok(verified_claims)
}
