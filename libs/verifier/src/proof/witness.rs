//! The protocol between logs and witnesses, C2SP tlog-witness v1.0.0: the request `add-checkpoint`, the decision of a
//! witness, and its response.
//!
//! ```text
//!   log ── old size, consistency path, signed checkpoint ──▶ witness: is it signed, and does it continue the last one?
//!    ◀── 200: cosignatures · 409: size of the last one · 400, 403, 404, 422: refused ──┘
//! ```

use std::fmt;

use super::checkpoint::Checkpoint;
use super::keys::VerifierKey;
use super::merkle::{PATH_HASHES_MAX, verify_consistency};
use super::note::{Note, NoteSignature};
use super::text_encoding::{hash_from_base64, parse_decimal, to_base64};
use super::{Hash, integrity_error};
use crate::error::{Code, Error, Result};
use crate::limits::NOTE_BYTES_MAX;

/// The resource of the request, below the submission prefix of a witness.
pub const ADD_CHECKPOINT: &str = "add-checkpoint";
/// The media type of a response with the size of the last cosigned checkpoint.
pub const SIZE_MEDIA_TYPE: &str = "text/x.tlog.size";
/// The longest request: the longest path, the line with the old size, and the longest note.
pub const REQUEST_BYTES_MAX: usize = PATH_HASHES_MAX * 45 + 26 + NOTE_BYTES_MAX;

/// The body of the request `add-checkpoint`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddCheckpoint {
    /// The size of the last checkpoint that the witness has cosigned; 0 if it has cosigned none.
    pub old_size: u64,
    /// The consistency path from the old size to the size of the checkpoint.
    pub path: Vec<Hash>,
    /// The checkpoint as a signed note.
    pub note: String,
}

impl AddCheckpoint {
    /// Parses the body. The note is not parsed.
    pub fn parse(body: &str) -> Result<Self> {
        let mut rest = body;
        let mut next_line = || {
            let (line, after) = rest.split_once('\n')?;
            rest = after;
            Some(line)
        };
        let old_size = next_line().and_then(|line| line.strip_prefix("old ")).ok_or_else(|| {
            integrity_error(
                "invalid request: the first line must be `old` and the size of a checkpoint",
            )
        })?;
        let old_size = parse_decimal(old_size, "the old size")?;
        let mut path = Vec::new();
        loop {
            match next_line() {
                Some("") => break,
                Some(_) if path.len() == PATH_HASHES_MAX => {
                    let detail =
                        format!("the consistency path has more than {PATH_HASHES_MAX} lines");
                    return Err(integrity_error(detail));
                }
                Some(hash) => path.push(hash_from_base64(hash, "a line of the consistency path")?),
                None => {
                    let detail = "invalid request: the empty line before the checkpoint is missing";
                    return Err(integrity_error(detail));
                }
            }
        }
        Ok(AddCheckpoint { old_size, path, note: rest.to_owned() })
    }
}

impl fmt::Display for AddCheckpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "old {}", self.old_size)?;
        self.path.iter().try_for_each(|hash| writeln!(f, "{}", to_base64(hash)))?;
        write!(f, "\n{}", self.note)
    }
}

/// Why a witness does not cosign a checkpoint.
#[derive(Debug)]
pub enum Refusal {
    /// The request is malformed.
    Malformed(Error),
    /// The witness does not know the log with this origin.
    UnknownLog(String),
    /// No trusted key has signed the checkpoint, or the signature of one is invalid.
    Unsigned(Error),
    /// The checkpoint has fewer leaves than the old size in the request.
    Shrunk(Error),
    /// The old size is not that of the last cosigned checkpoint, which has this size.
    OtherSize(u64),
    /// The checkpoint does not continue the last cosigned one.
    Inconsistent(Error),
}

impl Refusal {
    /// The HTTP status that tlog-witness demands.
    pub fn status(&self) -> u16 {
        match self {
            Refusal::Malformed(_) | Refusal::Shrunk(_) => 400,
            Refusal::Unsigned(_) => 403,
            Refusal::UnknownLog(_) => 404,
            Refusal::OtherSize(_) => 409,
            Refusal::Inconsistent(_) => 422,
        }
    }

    /// The media type of the response.
    pub fn media_type(&self) -> &'static str {
        match self {
            Refusal::OtherSize(_) => SIZE_MEDIA_TYPE,
            _ => "text/plain; charset=utf-8",
        }
    }
}

impl fmt::Display for Refusal {
    /// Writes the body of the response.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::OtherSize(size) => writeln!(f, "{size}"),
            Refusal::UnknownLog(origin) => writeln!(f, "unknown log {origin:?}"),
            Refusal::Malformed(error)
            | Refusal::Unsigned(error)
            | Refusal::Shrunk(error)
            | Refusal::Inconsistent(error) => writeln!(f, "{}", error.detail()),
        }
    }
}

/// A request with a checkpoint that a trusted key of its log has signed.
#[derive(Clone, Debug)]
pub struct Submission {
    /// The size of the last checkpoint that the witness has cosigned, according to the request.
    pub old_size: u64,
    /// The checkpoint.
    pub checkpoint: Checkpoint,
    /// The checkpoint with the valid signatures of trusted keys. Other signatures are left out.
    pub note: Note,
    consistency_path: Vec<Hash>,
}

impl Submission {
    /// Reads the body of a request and verifies the signature. `log_keys_for` returns the trusted keys of the log
    /// with an origin.
    pub fn read(
        body: &str,
        log_keys_for: impl FnOnce(&str) -> Vec<VerifierKey>,
    ) -> Result<Submission, Refusal> {
        let request = AddCheckpoint::parse(body).map_err(Refusal::Malformed)?;
        let note = Note::parse(&request.note).map_err(Refusal::Malformed)?;
        let checkpoint =
            Checkpoint::parse_without_root_check(note.text()).map_err(Refusal::Malformed)?;
        let origin = &checkpoint.origin;
        let mut keys = log_keys_for(origin);
        if keys.is_empty() {
            return Err(Refusal::UnknownLog(origin.clone()));
        }
        // A revoked key is trusted up to a size.
        keys.retain(|key| key.trusted_until_size().is_none_or(|until| checkpoint.size <= until));
        let (note, signer_indexes) = note.signed_by(&keys).map_err(Refusal::Unsigned)?;
        if signer_indexes.is_empty() {
            let detail = format!("no trusted key has signed this checkpoint of {origin:?}");
            return Err(Refusal::Unsigned(integrity_error(detail)));
        }
        Ok(Submission {
            old_size: request.old_size,
            checkpoint,
            note,
            consistency_path: request.path,
        })
    }

    /// Checks that the checkpoint continues `last`, the last one that the witness has cosigned for this log. No other
    /// checkpoint of the log may be cosigned between this check and storing the new one.
    pub fn check(&self, last: Option<&Checkpoint>) -> Result<(), Refusal> {
        let old_size = self.old_size;
        let next = &self.checkpoint;
        if old_size > next.size {
            let detail = format!("the log had {old_size} leaves, and now it has {}", next.size);
            return Err(Refusal::Shrunk(integrity_error(detail)));
        }
        let last_size = last.map_or(0, |last| last.size);
        if old_size != last_size {
            return Err(Refusal::OtherSize(last_size));
        }
        next.check_root().map_err(Refusal::Inconsistent)?;
        let consistency_result = match last.filter(|_| old_size > 0) {
            Some(last) => verify_consistency(
                old_size,
                &last.root,
                next.size,
                &next.root,
                &self.consistency_path,
            ),
            None if self.consistency_path.is_empty() => Ok(()),
            None => Err(integrity_error("the consistency path from size 0 must be empty")),
        };
        consistency_result.map_err(Refusal::Inconsistent)
    }
}

/// Reads the response of a witness with the status 200: signature lines. Returns the valid cosignature of `witness`
/// for the checkpoint with the text `text`. Signatures of other keys are ignored.
pub fn parse_cosignature_reply(
    response: &str,
    text: &str,
    witness: &VerifierKey,
) -> Result<NoteSignature> {
    let note = Note::parse(&format!("{text}\n{response}"))?;
    let signers = note.signers(std::slice::from_ref(witness))?;
    let is_from_witness =
        |line: &&NoteSignature| line.key_id == witness.id() && line.name == witness.name();
    match (signers.first(), note.signatures().iter().find(is_from_witness)) {
        // A witness must state the time at which it saw the checkpoint.
        (Some(signer), Some(line)) if signer.time_s.is_some_and(|time_s| time_s > 0) => {
            Ok(line.clone())
        }
        (Some(_), _) => {
            Err(integrity_error(format!("the cosignature of {} has no time", witness.name())))
        }
        (None, _) => Err(integrity_error(format!(
            "the response of {} has no signature of the key {:08x}",
            witness.name(),
            witness.id()
        ))),
    }
}

/// Reads the response of a witness with the status 409: the size of the last checkpoint that it has cosigned.
pub fn parse_size_reply(response: &str) -> Result<u64> {
    parse_decimal(
        response.strip_suffix('\n').unwrap_or(response),
        "the size in the response of a witness",
    )
    .map_err(|error| Error::new(Code::Unavailable, error.detail()))
}
