//! The format of evidence files: finds the data block in an HTML file and parses it. No proof is checked here.
//!
//! The block is found by its bytes, without an HTML parser. Its lines contain only base64 and hexadecimal digits, so no
//! data can end the element or become markup.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::error::{Code, Error, Result};
use crate::proof::ConsistencyProof;
use crate::proof::period::is_period;
use crate::text::{decode_text, hex, strip_bom};

/// Records in one file. A browser shows this many within seconds.
pub const RECORDS_MAX: usize = 5_000;
/// Bytes of a file that is read. There is room for the receipts in base64, also after an editor has saved them in UTF-16.
pub const FILE_BYTES_MAX: usize = 64 << 20;

/// The media type of the data block. It occurs once in a file.
const MEDIA_TYPE: &str = "application/vnd.blockdb.evidence";
/// The text before the data block.
pub const OPENING_TAG: &str = "<script type=\"application/vnd.blockdb.evidence\">\n";
const CLOSING_TAG: &str = "</script>";
/// The text between the data block and the proof of a period. This has an element of its own, so that readers without periods
/// still check the receipts.
pub const PERIOD_OPENING_TAG: &str = "</script><script type=\"application/vnd.blockdb.period\">\n";
/// The first line of a data block without receipts that such a proof follows.
pub const EMPTY_PERIOD_VERSION_LINE: &str = "blockdb/evidence@4";
/// The first line of the data block.
pub const BASIC_VERSION_LINE: &str = "blockdb/evidence@1";
/// The first line of a data block with an answer (a completeness proof). Readers without answers then report
/// a newer format, and no damage.
pub const ANSWER_VERSION_LINE: &str = "blockdb/evidence@2";
/// The first line of a data block with a consistency proof from the reader's checkpoint. It can have an answer.
pub const CONSISTENCY_PROOF_VERSION_LINE: &str = "blockdb/evidence@3";

/// How the maker of a file describes it. Nothing of this is signed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UnsignedMetadata {
    /// When the file was made, in RFC 3339.
    pub made_at: String,
    /// The filter, as JSON text.
    pub filter: String,
    /// The fields by which the records are sorted.
    pub sort: Vec<String>,
    /// The requested maximum number of records, as digits.
    pub limit: Option<String>,
    /// The earlier moment whose state was read, in words.
    pub as_of: Option<String>,
    /// Whether all revisions were searched.
    pub all_revisions: bool,
    /// The verifier keys of the database, one per line. They show that the file is consistent, and prove nothing.
    pub keys: String,
}

/// The content of an evidence file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvidenceFile {
    /// The unsigned description.
    pub remarks: UnsignedMetadata,
    /// The consistency proof from the reader's checkpoint to the larger of two checkpoints: that of the last
    /// record's receipt, and that of the answer.
    pub consistency_proof: Option<ConsistencyProof>,
    /// The encoded completeness proof of a query or of a period, which shows that no record was omitted.
    pub answer: Option<Vec<u8>>,
    /// The receipts in CBOR. Without an answer, there is at least one.
    pub receipts: Vec<Vec<u8>>,
    /// SHA-256 of the file without the lines of the data block, in hexadecimal digits.
    pub page_hash: String,
}

/// Whether a file begins with markup, in any encoding of text. No receipt does.
pub fn is_html(bytes: &[u8]) -> bool {
    let is_skipped = |byte: &&u8| byte.is_ascii_whitespace() || [0, 0xFE, 0xFF].contains(byte);
    strip_bom(bytes).iter().find(|byte| !is_skipped(byte)) == Some(&b'<')
}

impl EvidenceFile {
    /// Parses a file. Line ends, a byte-order mark and UTF-16 do not matter, as for a browser.
    ///
    /// Errors: `invalid_argument` if it has no data block; `integrity_violation` if the block is changed or there are
    /// several; `unsupported` for a newer format; `too_large`.
    pub fn read(bytes: &[u8]) -> Result<Self> {
        if bytes.len() > FILE_BYTES_MAX {
            let actual = bytes.len() as u64;
            let max = FILE_BYTES_MAX as u64;
            return Err(Error::too_large("the size of the file in bytes", actual, max));
        }
        let html = decode_text(bytes)
            .map_err(|error| tampered_error(&format!("it is {}", error.detail())))?;
        let html = html.replace("\r\n", "\n").replace('\r', "\n");
        let (html_before, block, after) = split_data_block(&html)?;
        let (period_proof, after) = split_period(after)?;
        let page_hash =
            hex(&Sha256::new().chain_update(html_before).chain_update(after).finalize());
        parse_block(block, period_proof, page_hash)
    }
}

/// The last line of a data block, which follows `lines`. It detects damage to the parts that are not signed.
pub fn checksum_line(lines: &str) -> String {
    format!("sha256 {}\n", hex(&Sha256::digest(lines)))
}

/// Returns the text before the data block, the block, and the text after it.
fn split_data_block(html: &str) -> Result<(&str, &str, &str)> {
    match html.matches(MEDIA_TYPE).count() {
        0 => {
            return Err(Error::invalid(
                "this HTML file contains no evidence; use a file that `blockdb evidence` or the console has written",
            ));
        }
        1 => {}
        count => return Err(tampered_error(&format!("it has {count} data blocks instead of one"))),
    }
    let start =
        html.find(OPENING_TAG).ok_or_else(|| tampered_error("its data block has no beginning"))?;
    let (before, rest) = html.split_at(start + OPENING_TAG.len());
    let end = rest.find(CLOSING_TAG).ok_or_else(|| tampered_error("its data block has no end"))?;
    Ok((before, &rest[..end], &rest[end..]))
}

/// Returns the proof of a period at the beginning of `text`, and the text after it.
fn split_period(text: &str) -> Result<(Option<Vec<u8>>, &str)> {
    let Some(rest) = text.strip_prefix(PERIOD_OPENING_TAG) else { return Ok((None, text)) };
    let (line, after) = rest.split_once('\n').unwrap_or_default();
    let period = STANDARD.decode(line).ok().filter(|bytes| is_period(bytes));
    Ok((Some(period.ok_or_else(|| tampered_error("the proof of its period is malformed"))?), after))
}

fn parse_block(
    block: &str,
    period_proof: Option<Vec<u8>>,
    page_hash: String,
) -> Result<EvidenceFile> {
    // All versions end with the checksum, so that damage is never reported as a newer version.
    let checksummed_text = &block[..block.rfind("\nsha256 ").map_or(0, |at| at + 1)];
    if block[checksummed_text.len()..] != checksum_line(checksummed_text) {
        return Err(tampered_error("its data does not match the checksum"));
    }
    let mut lines = checksummed_text.split_terminator('\n').peekable();
    let (allows_answer, consistency_proof) = match lines.next() {
        Some(BASIC_VERSION_LINE) => (false, None),
        Some(EMPTY_PERIOD_VERSION_LINE) if period_proof.is_some() => (false, None),
        Some(ANSWER_VERSION_LINE) => (true, None),
        Some(CONSISTENCY_PROOF_VERSION_LINE) => {
            (true, Some(parse_consistency_proof_line(lines.next().unwrap_or_default())?))
        }
        Some(line) if line.starts_with("blockdb/evidence@") => {
            let detail =
                "the evidence file has a newer format; check it with a newer version of BlockDB";
            return Err(Error::new(Code::Unsupported, detail));
        }
        _ => {
            return Err(tampered_error(&format!(
                "its data does not begin with {BASIC_VERSION_LINE}"
            )));
        }
    };
    let remarks =
        serde_json::from_slice(&decode_line("remarks", lines.next().unwrap_or_default())?)
            .map_err(|error| tampered_error(&format!("its remarks are invalid: {error}")))?;
    let answer = lines.next_if(|line| allows_answer && line.starts_with("answer "));
    let answer = answer.map(|line| decode_line("answer", line)).transpose()?;
    if answer.is_some() && period_proof.is_some() {
        return Err(tampered_error("it has both a completeness proof and the proof of a period"));
    }
    let answer = answer.or(period_proof);
    match lines.clone().count() {
        0 if answer.is_none() => return Err(tampered_error("it contains no record")),
        0..=RECORDS_MAX => {}
        count => {
            let actual = count as u64;
            let max = RECORDS_MAX as u64;
            return Err(Error::too_large("the number of records in the file", actual, max));
        }
    }
    let receipts = lines.map(|line| decode_line("receipt", line)).collect::<Result<_>>()?;
    Ok(EvidenceFile { remarks, consistency_proof, answer, receipts, page_hash })
}

fn parse_consistency_proof_line(line: &str) -> Result<ConsistencyProof> {
    let bytes = decode_line("since", line)?;
    match bytes.split_first_chunk().map(|(size, path)| (size, path.as_chunks())) {
        Some((size, (path, []))) => {
            Ok(ConsistencyProof { held_size: u64::from_be_bytes(*size), path: path.to_vec() })
        }
        _ => Err(tampered_error("its line `since` is not a size with hashes")),
    }
}

/// Decodes the line `NAME BASE64`.
fn decode_line(name: &str, line: &str) -> Result<Vec<u8>> {
    let text = line.strip_prefix(name).and_then(|rest| rest.strip_prefix(' '));
    let value = text.and_then(|text| STANDARD.decode(text).ok());
    value.ok_or_else(|| tampered_error(&format!("a line of its data is not `{name}` with base64")))
}

fn tampered_error(detail: &str) -> Error {
    Error::new(
        Code::IntegrityViolation,
        format!("the evidence file was changed or damaged: {detail}"),
    )
}
