//! An auditor's signed attestation that a statement, the commitment to a collection's maps, is correct. It names the
//! statement's leaf and the root of the leaves that it covers. So it holds in each log that has both, and in no other
//! one.

use std::fmt;

use super::CompletenessClaim;
use crate::error::{Code, Error, Result};
use crate::proof::keys::{check_key_kind, sign_statement};
use crate::proof::text_encoding::to_base64;
use crate::proof::{Hash, KeyKind, Note, Signer, VerifierKey};

/// A statement whose maps were built again from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditedCommitment {
    /// The position of the statement.
    pub seq: u64,
    /// The hash of its leaf.
    pub leaf_hash: Hash,
    /// The number of leaves that it covers.
    pub end: u64,
    /// Their root.
    pub root: Hash,
    /// The position of the one map that is right, if others could not be built. `None` means all maps.
    pub map: Option<u64>,
}

impl AuditedCommitment {
    /// Whether this covers the map of an answer.
    pub fn covers_map_of(&self, claim: &CompletenessClaim) -> bool {
        let CompletenessClaim { statement: commitment, map: map_index, .. } = *claim;
        AuditedCommitment { map: None, ..*self } == commitment
            && self.map.is_none_or(|it| it == map_index)
    }

    /// The signed note.
    pub fn sign(&self, signer: &dyn Signer) -> Result<String> {
        Ok(sign_statement(&self.to_string(), &[signer])?.to_string())
    }
}

impl fmt::Display for AuditedCommitment {
    /// The text that is signed. Its second line is not a number, so it cannot pass for a checkpoint.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "blockdb/audit/v1\nstatement {} {}", self.seq, to_base64(&self.leaf_hash))?;
        writeln!(f, "log {} {}", self.end, to_base64(&self.root))?;
        self.map.map_or(Ok(()), |map| writeln!(f, "map {map}"))
    }
}

/// An auditor who must have signed the statement of an answer.
#[derive(Clone, Copy, Debug)]
pub struct Auditor<'a> {
    /// The line with the auditor's public key.
    pub key: &'a str,
    /// The signed notes of the auditor, one after the other.
    pub audits: &'a str,
}

impl<'a> Auditor<'a> {
    /// Combines the options `auditor` and `audits`. Returns `None` without both, and fails if only one is given.
    pub fn of(key: Option<&'a str>, audits: Option<&'a str>) -> Result<Option<Self>> {
        if key.is_some() != audits.is_some() {
            return Err(Error::invalid("only one of auditor and audits is given; give both"));
        }
        Ok(key.zip(audits).map(|(key, audits)| Auditor { key, audits }))
    }

    /// Returns the name of the auditor. Fails with `unverified` if no note about the map of `claim` has the signature.
    pub(super) fn require_signature(&self, claim: &CompletenessClaim) -> Result<String> {
        let key_line = self.key.trim_start_matches('\u{FEFF}').trim();
        if key_line.contains('\n') {
            return Err(Error::invalid(
                "the auditor's key has several lines; it is the one line of the file auditor.key in the monitor's folder",
            ));
        }
        let key = VerifierKey::parse(key_line)
            .map_err(|error| Error::invalid(format!("the auditor's key: {}", error.detail())))?;
        check_key_kind(&key, KeyKind::Log)?;
        let commitment = claim.statement;
        let audits = self.audits.replace("\r\n", "\n");
        let expected_note_texts = [None, Some(claim.map)]
            .map(|map| format!("{}\n", AuditedCommitment { map, ..commitment }));
        let split_after = |text| audits.split(text).skip(1).map(move |rest| (text, rest));
        for (text, rest) in expected_note_texts.iter().map(String::as_str).flat_map(split_after) {
            let note = Note::parse(&format!("{text}{}\n", rest.lines().next().unwrap_or_default()));
            // A crash of the auditor can leave half a line. It is followed by a whole note.
            let signers = note.and_then(|note| note.signers(std::slice::from_ref(&key)));
            if signers.is_ok_and(|signers| !signers.is_empty()) {
                return Ok(key.name().to_owned());
            }
        }
        let detail = format!(
            "the completeness proof is valid, but {} has not signed its statement, leaf {}, in these audits; get them again after the \
             monitor's next round; if it is still missing, the monitor could not check it or has raised an alarm",
            key.name(),
            commitment.seq
        );
        Err(Error::new(Code::Unverified, detail))
    }
}
