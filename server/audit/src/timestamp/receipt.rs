//! The time stamps in a receipt. Each is a signature line of its checkpoint, and confirms this checkpoint or an earlier one
//! that already contained the record.

use blockdb::proof::timestamp::{EarlierStamp, is_timestamp};
use blockdb::proof::{
    CheckOptions, Checkpoint, Note, NoteSignature, Receipt, TlogProof, VerifierKeys,
};
use blockdb::{Checked, Code, Error, Result, Timestamp, check_with};

use super::TimestampAuthority;

/// The facts that a receipt with a time stamp has proven.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Stamped {
    /// The record and its log.
    pub checked: Checked,
    /// The earliest time before which, as the authority confirms, the record existed.
    pub existed_before: Timestamp,
}

/// Verifies a receipt like [`check_with`], and also its time stamps. It uses no network.
///
/// - `unverified`: the receipt is valid, but it has no time stamp;
/// - `integrity_violation`: the receipt is invalid, or none of its time stamps is a valid one of `authority`;
/// - `unsupported`: the authority signs with an unknown or weak algorithm.
///
/// ```
/// # std::env::set_current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stamped"))?;
/// use blockdb::proof::{CheckOptions, VerifierKeys};
/// use blockdb_audit::timestamp::{self, TimestampAuthority};
///
/// let receipt = std::fs::read("stamped.receipt")?;
/// let keys = VerifierKeys::from_file("verifier.txt")?;
/// let authority = TimestampAuthority::from_file("authority.crt")?;
/// let stamped = timestamp::check(&receipt, &keys, CheckOptions::default(), &authority)?;
/// assert_eq!(stamped.checked.record.key, "e-1");
/// println!("the record existed before {}", stamped.existed_before);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn check(
    receipt: &[u8],
    keys: &VerifierKeys,
    options: CheckOptions<'_>,
    authority: &TimestampAuthority,
) -> Result<Stamped> {
    let mut checked = check_with(receipt, keys, options)?;
    let (existed_before, signer_name) = authority.confirm(&Receipt::read(receipt)?)?;
    checked.assessment.add_time_stamp(existed_before, &signer_name);
    checked.assessment.check_commit_times([(checked.record.timestamp, existed_before)]);
    Ok(Stamped { checked, existed_before })
}

impl TimestampAuthority {
    /// The second half of [`check`], for a caller that has verified the receipt. Also returns the name in the signer's
    /// certificate.
    pub fn confirm(&self, receipt: &Receipt) -> Result<(Timestamp, String)> {
        let with_advice = |error: Error| {
            match error.code() {
            Code::IntegrityViolation => error.note(
                "the record is proven, but not its time; ask the operator which authority stamps the log, and get \
                 the certificate from that authority",
            ),
            _ => error,
        }
        };
        self.existed_before(&TlogProof::parse(&receipt.proof)?).map_err(with_advice)?.ok_or_else(|| {
            let detail = "the receipt is valid, but it has no time stamp; request a new one after the server has \
                          received a time stamp";
            Error::new(Code::Unverified, detail)
        })
    }

    /// Returns the earliest time before which the leaf of `proof` existed, and the name in the signer's certificate. The name
    /// of a signature line proves nothing, because anyone can change it. The caller must have
    /// verified the proof. Returns `None` if it has no time stamp, and the error of the first one if none is valid.
    pub fn existed_before(&self, proof: &TlogProof) -> Result<Option<(Timestamp, String)>> {
        let note = Note::parse(&proof.checkpoint)?;
        let checkpoint = Checkpoint::parse_text(note.text())?;
        let verify_line = |line: &NoteSignature| {
            if is_timestamp(line) {
                return self.verify_token(&line.signature, note.text().as_bytes()).map(Some);
            }
            let Some(earlier) = EarlierStamp::from_signature_line(line)? else { return Ok(None) };
            earlier.check_contains(&checkpoint, proof.index)?;
            self.verify_token(&earlier.token, earlier.text.as_bytes()).map(Some)
        };
        let mut times = Vec::new();
        let mut first_error = None;
        for line in note.signatures() {
            match verify_line(line) {
                Ok(token) => times.extend(token.map(|token| (token.time, token.signer))),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        match (times.into_iter().min_by_key(|(time, _)| time.micros()), first_error) {
            (None, Some(error)) => Err(error),
            (earliest, _) => Ok(earliest),
        }
    }
}
