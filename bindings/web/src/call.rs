//! The exported functions, and the encoding of requests and results.

use std::sync::{Mutex, MutexGuard, PoisonError};

use minicbor::Encoder;
use serde::Deserialize;

use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::proof::{
    Assessment, CheckOptions, CheckpointRelation, CoseStatus, Leaf, Reader, Verdict, VerifierKeys,
};

pub const INFALLIBLE_WRITE: &str = "writing to a vector cannot fail";

/// The request, and after the call the result. JavaScript reads and writes its bytes.
static EXCHANGE_BUFFER: Mutex<Vec<u8>> = Mutex::new(Vec::new());

fn lock_exchange_buffer() -> MutexGuard<'static, Vec<u8>> {
    EXCHANGE_BUFFER.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the address where JavaScript writes a request of `length` bytes.
#[allow(unsafe_code, reason = "no other library is linked that could export the same name")]
#[unsafe(no_mangle)]
pub extern "C" fn reserve(length: usize) -> *mut u8 {
    let mut exchange = lock_exchange_buffer();
    *exchange = vec![0; length];
    exchange.as_mut_ptr()
}

/// Checks the receipt in the request. Its first `options` bytes are the options. Returns the address of the result.
#[allow(unsafe_code, reason = "no other library is linked that could export the same name")]
#[unsafe(no_mangle)]
pub extern "C" fn check(options: usize) -> *const u8 {
    let mut exchange = lock_exchange_buffer();
    let request = std::mem::take(&mut *exchange);
    let (options, receipt) = request.split_at(options);
    *exchange =
        check_and_encode_receipt(options, receipt).unwrap_or_else(|error| encode_error(&error));
    exchange.as_ptr()
}

/// Like [`check`], for an answer.
#[allow(unsafe_code, reason = "no other library is linked that could export the same name")]
#[unsafe(no_mangle)]
pub extern "C" fn check_answer(options: usize) -> *const u8 {
    let mut exchange = lock_exchange_buffer();
    let request = std::mem::take(&mut *exchange);
    let (options, answer) = request.split_at(options);
    *exchange = crate::answer::check_and_encode(options, answer)
        .unwrap_or_else(|error| encode_error(&error));
    exchange.as_ptr()
}

/// Checks the file in the request for a page. Its first `keys` bytes are the user's keys, and the
/// next `pages` bytes the hashes of the known pages, if the page can judge this. Then follow
/// `requirements` bytes with the user's requirements in JSON. Returns the address of the result, a
/// text with the report in JSON.
#[allow(unsafe_code, reason = "no other library is linked that could export the same name")]
#[unsafe(no_mangle)]
pub extern "C" fn report(keys: usize, pages: usize, requirements: usize, now_ms: f64) -> *const u8 {
    let mut exchange = lock_exchange_buffer();
    let request = std::mem::take(&mut *exchange);
    let (keys, rest) = request.split_at(keys);
    let (pages, rest) = rest.split_at(pages);
    let (requirements, file) = rest.split_at(requirements);
    let report =
        crate::report::build_report(keys, pages, requirements, file, (now_ms * 1e3) as i64);
    Encoder::new(&mut *exchange).str(&report).expect(INFALLIBLE_WRITE);
    exchange.as_ptr()
}

/// The options of `check` and `checkAnswer` in `node/verifier`. Those after `witnesses` are only for answers.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VerifierOptions {
    verifier_key: Option<String>,
    since: Option<String>,
    origin: Option<String>,
    key: Option<String>,
    pub collection: Option<String>,
    witnesses: Option<u64>,
    /// In RFC 3339.
    pub complete_until: Option<String>,
    /// As JSON text, because the parser of documents keeps the types of numbers.
    pub filter: Option<String>,
    pub history: Option<bool>,
    pub totals: Option<bool>,
    pub sum: Option<String>,
    pub as_of_seq: Option<u64>,
    pub auditor: Option<String>,
    pub audits: Option<String>,
    /// The caller's clock.
    pub now_ms: Option<i64>,
}

impl VerifierOptions {
    pub fn parse(json: &[u8]) -> Result<VerifierOptions> {
        serde_json::from_slice(json)
            .map_err(|error| Error::invalid(format!("invalid options: {error}")))
    }

    /// The requirements for the checkpoint and the key.
    pub fn check_options(&self) -> CheckOptions<'_> {
        CheckOptions {
            since: self.since.as_deref(),
            origin: self.origin.as_deref(),
            key: self.key.as_deref(),
            witnesses_min: self
                .witnesses
                .map_or(0, |witnesses| witnesses.try_into().unwrap_or(usize::MAX)),
            known: None,
        }
    }

    pub fn trusted_keys(&self) -> Result<VerifierKeys> {
        let Some(text) = &self.verifier_key else {
            let detail = "no verifier key is given, so nothing can be proven: set verifierKey to the line that \
                          `blockdb verifier-key` prints on the database's machine";
            return Err(Error::new(Code::Unverified, detail));
        };
        refuse_secret(text, "verifierKey")?;
        VerifierKeys::parse(text)
            .map_err(|error| Error::invalid(format!("verifierKey: {}", error.detail())))
    }
}

/// Refuses a signing key where verifier keys are expected. `name` is the name of that input in the message.
pub fn refuse_secret(text: &str, name: &str) -> Result<()> {
    if VerifierKeys::has_secret(text) {
        return Err(Error::invalid(format!(
            "{name} is a signing key, which is secret; use the line that `blockdb verifier-key` prints"
        )));
    }
    Ok(())
}

/// Removes the document from a verdict, and checks its encoding.
pub fn take_document(verdict: &mut Verdict) -> Result<Option<Document>> {
    let body = verdict.body.take().map(|body| Document::from_canonical(body.into()));
    body.transpose()
        .map_err(|error| Error::new(Code::IntegrityViolation, format!("body: {}", error.detail())))
}

/// Checks a receipt. The result is an array of the verdict's fields in the order in which `node/verifier/src/check.ts`
/// reads them. Absent values are null.
fn check_and_encode_receipt(options: &[u8], receipt: &[u8]) -> Result<Vec<u8>> {
    let options = VerifierOptions::parse(options)?;
    let keys = options.trusted_keys()?;
    let reader = Reader { collection: options.collection.as_deref(), ..Reader::new(&keys) };
    let (mut verdict, assessment) = reader.check_receipt(receipt, options.check_options())?;
    let document = take_document(&mut verdict)?;
    assessment.to_result()?;
    let mut result = Vec::new();
    encode_verdict(&verdict, &assessment, &mut Encoder::new(&mut result)).expect(INFALLIBLE_WRITE);
    match document {
        Some(document) => result.extend_from_slice(document.as_bytes()),
        None => drop(Encoder::new(&mut result).map(0).expect(INFALLIBLE_WRITE)),
    }
    Ok(result)
}

/// The result of writing CBOR to a vector.
pub type EncodeResult = std::result::Result<(), minicbor::encode::Error<std::convert::Infallible>>;

/// Writes all fields but the last one, the document.
fn encode_verdict(
    verdict: &Verdict,
    assessment: &Assessment,
    out: &mut Encoder<&mut Vec<u8>>,
) -> EncodeResult {
    let cose = match verdict.cose {
        CoseStatus::Absent => "absent",
        CoseStatus::PathHolds => "path_holds",
        CoseStatus::Signed => "signed",
    };
    out.array(18)?
        .str(&serde_json::json!(assessment).to_string())?
        .str(&verdict.origin)?
        .str(&verdict.collection)?
        .u64(verdict.size)?
        .u64(verdict.witnesses.len() as u64)?
        .bool(verdict.body_matches)?
        .str(cose)?
        .encode(verdict.block.as_ref().map(|header| header.id))?
        .encode(verdict.since.map(progress_label))?
        .encode(verdict.replaces.as_ref().map(ToString::to_string))?;
    encode_record(&verdict.key, &verdict.leaf, out)
}

/// Writes the seven fields of a record that come before its document.
pub fn encode_record(key: &str, leaf: &Leaf, out: &mut Encoder<&mut Vec<u8>>) -> EncodeResult {
    out.str(key)?
        .u64(leaf.seq)?
        .u64(leaf.revision.unwrap_or(1))?
        .i64(leaf.time_us)?
        .encode(leaf.schema.filter(|version| *version > 0))?
        .encode(leaf.txn.as_deref().map(format_transaction_id))?
        .encode(&leaf.actor)?
        .ok()
}

/// The value of `since` in a result: how the proof's checkpoint relates to the caller's stored one.
pub fn progress_label(progress: CheckpointRelation) -> &'static str {
    match progress {
        CheckpointRelation::Same => "same",
        CheckpointRelation::Ahead => "ahead",
        CheckpointRelation::Behind => "behind",
    }
}

/// Formats a transaction's id as a UUID, or as hexadecimal digits if it does not have 16 bytes.
pub fn format_transaction_id(bytes: &[u8]) -> String {
    match uuid::Uuid::from_slice(bytes) {
        Ok(id) => id.to_string(),
        Err(_) => crate::text::hex(bytes),
    }
}

/// The result for an error: a text with the properties of `BlockDBError` as JSON.
fn encode_error(error: &Error) -> Vec<u8> {
    let error_json = serde_json::json!({
        "code": error.code(),
        "reason": error.reason(),
        "detail": error.detail(),
        "message": error.to_string(),
        "retryable": error.retryable(),
        "errors": error.errors(),
    });
    let mut result = Vec::new();
    Encoder::new(&mut result).str(&error_json.to_string()).expect(INFALLIBLE_WRITE);
    result
}
