//! Checks an evidence file offline.

use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::{Checked, Code, Error, Result, check_with};

use crate::pages;
use crate::reader::file::{EvidenceFile, Remarks};
use crate::reader::proofs::{Findings, examine};

/// An evidence file whose records are proven.
#[derive(Clone, Debug)]
pub struct CheckedEvidence {
    /// The proven facts.
    pub findings: Findings<Checked>,
    /// The receipt of each record, in CBOR.
    pub receipts: Vec<Vec<u8>>,
    /// Its answer, as `check_answer` takes it.
    pub answer: Option<Vec<u8>>,
    /// The maker's description, which is not proven.
    pub remarks: Remarks,
    /// Whether the HTML around the data is a page that BlockDB writes. If not, a browser may show other records.
    pub is_page_known: bool,
}

impl CheckedEvidence {
    /// Returns `unverified` unless [`CheckedEvidence::is_page_known`].
    pub fn require_known_page(&self) -> Result<()> {
        let detail = "the records are proven, but the HTML around them is not a page that BlockDB writes: it was changed, \
                      or it is of a newer version; do not rely on what a browser shows for this file, and use the records \
                      that this check has read";
        if self.is_page_known { Ok(()) } else { Err(Error::new(Code::Unverified, detail)) }
    }
}

/// Checks an evidence file with the keys that the caller trusts. The keys in the file are not used. Each record must meet
/// `options`. In a file without records, the answer must meet them.
///
/// Errors: `integrity_violation` if the data is changed or a proof is invalid; `unverified` without a key, or if witnesses
/// are missing; `invalid_argument` if the file contains no evidence; `unsupported` for a newer format.
pub fn check(
    html: &[u8],
    keys: &VerifierKeys,
    options: CheckOptions<'_>,
) -> Result<CheckedEvidence> {
    let EvidenceFile { remarks, answer, receipts, page_hash } = EvidenceFile::read(html)?;
    let check_one = |receipt: &[u8], options: CheckOptions<'_>| check_with(receipt, keys, options);
    let findings = examine(&receipts, answer.as_deref(), keys, options, check_one)?;
    Ok(CheckedEvidence {
        findings,
        receipts,
        answer,
        remarks,
        is_page_known: pages::is_known(&page_hash),
    })
}

/// The answer in an evidence file, for a database that audits it. Nothing is verified. Fails with `invalid_argument` if it has none.
pub fn answer_of(html: &[u8]) -> Result<Vec<u8>> {
    let lacks = || Error::invalid("this evidence file has no answer; `check` verifies its records");
    EvidenceFile::read(html)?.answer.ok_or_else(lacks)
}
