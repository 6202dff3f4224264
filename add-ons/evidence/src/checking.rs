//! Checks an evidence file offline.

use blockdb::proof::period::is_period;
use blockdb::proof::{Assessment, CheckOptions, Reader, VerifierKeys};
use blockdb::unstable::system::Host;
use blockdb::{AnswerOptions, Checked, Code, Error, Result};

use crate::pages;
use crate::reader::assessing::{self, UNKNOWN_PAGE_MESSAGE, assess_page};
use crate::reader::file::{EvidenceFile, UnsignedMetadata};
use crate::reader::proofs::ReceiptFindings;

/// An evidence file whose data is valid.
#[derive(Clone, Debug)]
pub struct CheckedEvidence {
    /// The proven facts.
    pub findings: ReceiptFindings<Checked>,
    /// The receipt of each record, in CBOR.
    pub receipts: Vec<Vec<u8>>,
    /// The encoded completeness proof, in the form that `check_answer` takes.
    pub answer: Option<Vec<u8>>,
    /// The signed checkpoints of its proofs.
    pub signed_checkpoints: Vec<String>,
    /// The maker's description, which is not proven.
    pub remarks: UnsignedMetadata,
    /// Whether the HTML around the data is a page that BlockDB writes. If not, a browser may show other records.
    pub is_page_known: bool,
    /// What is proven and what is not, also about the page. The assessment of each record is that of the file's data.
    pub assessment: Assessment,
}

impl CheckedEvidence {
    /// Returns `unverified` unless [`CheckedEvidence::is_page_known`].
    pub fn require_known_page(&self) -> Result<()> {
        if self.is_page_known {
            Ok(())
        } else {
            Err(Error::new(Code::Unverified, UNKNOWN_PAGE_MESSAGE))
        }
    }
}

/// Checks an evidence file with the keys that the caller trusts. The keys in the file are not used. Each record must meet
/// `options`. In a file without records, the answer must meet them.
///
/// Errors: `integrity_violation` if the data is changed or a proof is invalid; `unverified` without a key, or if witnesses
/// or the proof from a checkpoint in `keys` are missing; `invalid_argument` if the file contains no evidence; `unsupported` for a newer format.
pub fn check(
    html: &[u8],
    keys: &VerifierKeys,
    options: CheckOptions<'_>,
) -> Result<CheckedEvidence> {
    let reader = Reader { now_us: Some(Host::real().clock.wall_us()), ..Reader::new(keys) };
    let mut checked = assess_data(html, &reader, options, None)?;
    checked.assessment.to_result()?;
    assess_page(&mut checked.assessment, checked.is_page_known);
    Ok(checked)
}

/// Like [`check`], but it only fails for invalid data: the assessment says whether the file is proven. With
/// `required_query`, the file must prove that it has the complete result of this query.
pub fn assess(
    html: &[u8],
    reader: &Reader<'_>,
    options: CheckOptions<'_>,
    required_query: Option<AnswerOptions<'_>>,
) -> Result<CheckedEvidence> {
    let mut checked = assess_data(html, reader, options, required_query)?;
    assess_page(&mut checked.assessment, checked.is_page_known);
    Ok(checked)
}

/// The encoded completeness proof of an evidence file, if it has one. It is not checked.
pub fn completeness_proof(html: &[u8]) -> Result<Option<Vec<u8>>> {
    Ok(EvidenceFile::read(html)?.answer)
}

fn assess_data(
    html: &[u8],
    reader: &Reader<'_>,
    options: CheckOptions<'_>,
    required_query: Option<AnswerOptions<'_>>,
) -> Result<CheckedEvidence> {
    let file = EvidenceFile::read(html)?;
    let (findings, assessment) = assessing::assess(&file, reader, options, required_query)?;
    let ReceiptFindings {
        records,
        records_checkpoint: anchor,
        signer_fingerprints: fingerprints,
        completeness,
    } = findings;
    let signed_checkpoints =
        assessing::signed_checkpoints(&file, &completeness)?.into_iter().collect();
    let records = records.into_iter().map(|record| Checked::of(record, assessment.clone()));
    let records = records.collect::<Result<_>>()?;
    Ok(CheckedEvidence {
        findings: ReceiptFindings {
            records,
            records_checkpoint: anchor,
            signer_fingerprints: fingerprints,
            completeness,
        },
        is_page_known: pages::is_known_page(&file.page_hash),
        receipts: file.receipts,
        signed_checkpoints,
        answer: file.answer,
        remarks: file.remarks,
        assessment,
    })
}

/// What a database must contain if an evidence file is of its history.
#[derive(Clone, Debug)]
pub struct ExpectedHistory {
    /// The signed checkpoints of the file, one after the other.
    pub signed_checkpoints: String,
    /// The encoded completeness proof of the file, for a database that audits it.
    pub answer: Option<Vec<u8>>,
}

/// Checks the data of an evidence file with `keys`, and returns what `verify` compares with the log.
pub fn expected_history(html: &[u8], keys: &VerifierKeys) -> Result<ExpectedHistory> {
    let file = EvidenceFile::read(html)?;
    let keys = keys.without_requirements();
    let (findings, _) =
        assessing::assess(&file, &Reader::new(&keys), CheckOptions::default(), None)?;
    let signed_checkpoints =
        assessing::signed_checkpoints(&file, &findings.completeness)?.into_iter().collect();
    Ok(ExpectedHistory {
        signed_checkpoints,
        answer: file.answer.filter(|bytes| !is_period(bytes)),
    })
}
