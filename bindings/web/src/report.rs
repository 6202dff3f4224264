//! The report that the pages of `node/verifier/page` show for a receipt, an answer or an evidence file. `report.ts` has its
//! type. The verdict is decided here, and the pages only put it into words.
//!
//! Numbers from the data are texts, because JavaScript rounds large integers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;

use crate::call::{refuse_secret, take_document, transaction_id};
use crate::completeness::Complete;
use crate::document::{Document, Object, Timestamp, Value};
use crate::error::{Code, Error, Result};
use crate::limits::VERIFIER_KEYS_BYTES_MAX;
use crate::proof::answer::{AnswerOptions, Pieces, check_answer, is_answer};
use crate::proof::timestamp::{EarlierStamp, is_timestamp};
use crate::proof::{
    self, CheckOptions, Cosigner, KeyKind, Leaf, Note, Receipt, TlogProof, VerifiedCheckpoint,
    VerifierKeys,
};
use crate::reader::completeness::Completeness;
use crate::reader::file::{EvidenceFile, RECORDS_MAX, Remarks, is_html};
use crate::reader::proofs::{Findings, examine, fingerprint, fingerprints_of_signers};
use crate::text::{decode, hex};

/// A document with more values or bytes is shown as JSON text, because a browser is slow with many elements.
const TABLE_ROWS_MAX: usize = 200;
const TABLE_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Verdict {
    /// The user's key proves all records.
    Proven,
    /// The user has given no key. An evidence file is consistent with its own keys.
    #[default]
    NeedsKey,
    /// Everything is valid, but the user's keys require more witnesses.
    NeedsWitnesses,
    /// An answer is valid as far as it goes, but it lacks pages or leaves.
    Partial,
    /// The file is consistent with its own keys, but not with the user's.
    OtherKey,
    /// The data is changed, or a proof is invalid.
    Invalid,
    /// The file is something else, too large, or of a newer version.
    Unreadable,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    verdict: Verdict,
    detail: Option<String>,
    /// Why the user's text is not a list of verifier keys. The file is then checked as without a key.
    key_error: Option<String>,
    /// The fingerprints of the user's keys for logs.
    given_keys: Vec<String>,
    /// The fingerprints of the keys that have signed.
    signers: Vec<String>,
    page_hash: Option<String>,
    remarks: Option<Remarks>,
    log: Option<Log>,
    records: Vec<Record>,
    /// The claim of an answer.
    complete: Option<Complete>,
    /// Why the answer in an evidence file proves nothing, although the records are proven.
    unverified_answer: Option<String>,
    /// Whether `unverified` would be about the content of an answer, and not about witnesses.
    #[serde(skip)]
    lacks_pages: bool,
}

#[derive(Serialize)]
struct Log {
    origin: String,
    collection: String,
    size: String,
    root: String,
    replaces: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    key: String,
    seq: String,
    revision: String,
    time: String,
    actor: Option<String>,
    transaction: Option<String>,
    /// The name of each of the user's witnesses that has signed, and its time if it states one.
    witnesses: Vec<(String, Option<String>)>,
    /// Whether the receipt has a line that claims to be a time stamp. It is not verified.
    has_stamp: bool,
    content: Option<Content>,
    #[serde(skip)]
    replaces: Option<String>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Content {
    Table(Vec<Row>),
    Json(String),
}

/// A value that contains no others: the names that lead to it, its type, and its text.
#[derive(Serialize)]
struct Row(Vec<Step>, &'static str, String);

#[derive(Clone, Serialize)]
#[serde(untagged)]
enum Step {
    Field(String),
    Item(usize),
}

/// Checks `file` with the user's `keys`, which are the bytes of a text file. Either can be empty. Returns JSON.
pub fn of(keys: &[u8], file: &[u8]) -> String {
    let mut report = Report::default();
    let keys = read_keys(keys).unwrap_or_else(|error| {
        report.key_error = Some(error.detail().to_owned());
        None
    });
    let logs = keys.iter().flat_map(VerifierKeys::iter).filter(|key| key.kind() == KeyKind::Log);
    report.given_keys = logs.map(fingerprint).collect();
    let checked = match is_html(file) {
        true => report.check_evidence(file, keys.as_ref()),
        false if is_answer(file) => report.check_answer(file, keys.as_ref()),
        false => report.check_receipt(file, keys.as_ref()),
    };
    if let Err(error) = checked {
        report.detail = Some(error.detail().to_owned());
        report.verdict = match error.code() {
            Code::Unverified if report.lacks_pages => Verdict::Partial,
            Code::Unverified => Verdict::NeedsWitnesses,
            Code::IntegrityViolation if report.signers.is_empty() => Verdict::Invalid,
            Code::IntegrityViolation => Verdict::OtherKey,
            _ => Verdict::Unreadable,
        };
    }
    serde_json::to_string(&report).expect("texts can always be written")
}

fn read_keys(bytes: &[u8]) -> Result<Option<VerifierKeys>> {
    if bytes.len() as u64 > VERIFIER_KEYS_BYTES_MAX {
        return Err(Error::invalid("it is too long for a file of verifier keys"));
    }
    let text = decode(bytes).map_err(|_| Error::invalid("it is not text in UTF-8 or UTF-16"))?;
    refuse_secret(&text, "it")?;
    (!text.trim().is_empty()).then(|| VerifierKeys::parse(&text)).transpose()
}

impl Report {
    fn check_evidence(&mut self, html: &[u8], keys: Option<&VerifierKeys>) -> Result<()> {
        let EvidenceFile { mut remarks, answer, receipts, page_hash } = EvidenceFile::read(html)?;
        // The pages never get these keys, so that they cannot offer them as the user's own.
        let enclosed = enclosed_keys(&std::mem::take(&mut remarks.keys));
        (self.page_hash, self.remarks) = (Some(page_hash), Some(remarks));
        if let (Some(answer), []) = (&answer, &receipts[..]) {
            self.lacks_pages = keys.is_none_or(|keys| has_witnesses(answer, keys));
        }
        let check_with = |keys: &VerifierKeys| {
            examine(&receipts, answer.as_deref(), keys, CheckOptions::default(), |one, options| {
                record(one, keys, options)
            })
        };
        match keys.map(check_with) {
            None => self.show(Verdict::NeedsKey, check_with(&enclosed?)?),
            Some(Ok(findings)) => self.show(Verdict::Proven, findings),
            Some(Err(error)) => {
                if let Ok(findings) = enclosed.and_then(|keys| check_with(&keys)) {
                    self.signers = findings.fingerprints;
                }
                return Err(error);
            }
        }
        Ok(())
    }

    fn check_receipt(&mut self, bytes: &[u8], keys: Option<&VerifierKeys>) -> Result<()> {
        // As for the command, only a readable receipt can be invalid.
        let receipt = Receipt::read(bytes).map_err(|error| Error::invalid(error.detail()))?;
        let Some(keys) = keys else { return Ok(()) };
        let records = vec![record(bytes, keys, CheckOptions::default())?];
        let signed =
            VerifiedCheckpoint::verify(&TlogProof::parse(&receipt.proof)?.checkpoint, keys)?;
        let (anchor, fingerprints) =
            (signed.checkpoint().clone(), fingerprints_of_signers(&signed, keys));
        let completeness = Completeness::NotClaimed;
        self.show(Verdict::Proven, Findings { records, anchor, fingerprints, completeness });
        Ok(())
    }

    fn check_answer(&mut self, bytes: &[u8], keys: Option<&VerifierKeys>) -> Result<()> {
        // As for the command, only an answer with a readable head can be invalid.
        let head = Pieces(bytes).head().map_err(|error| Error::invalid(error.detail()))?;
        let Some(keys) = keys else { return Ok(()) };
        self.lacks_pages = has_witnesses(bytes, keys);
        let verdict = check_answer(bytes, keys, AnswerOptions::default())?;
        let shown = verdict.records.iter().filter_map(|it| Some((it, it.content.as_ref().ok()?)));
        let count = shown.clone().count();
        if count > RECORDS_MAX {
            let error = Error::too_large(
                "the number of records on a page",
                count as u64,
                RECORDS_MAX as u64,
            );
            return Err(error.note("use `blockdb check`"));
        }
        let records = shown.map(|(found, document)| {
            Record::of(&found.key, &found.leaf, Some(document), &verdict.witnesses)
        });
        let signed = VerifiedCheckpoint::verify(&head.checkpoint, keys)?;
        let findings = Findings {
            records: records.collect::<Result<_>>()?,
            anchor: verdict.checkpoint.clone(),
            fingerprints: fingerprints_of_signers(&signed, keys),
            completeness: Completeness::Stated(Box::new(verdict)),
        };
        self.show(Verdict::Proven, findings);
        Ok(())
    }

    fn show(&mut self, verdict: Verdict, findings: Findings<Record>) {
        let Findings { records, anchor, fingerprints, completeness } = findings;
        let mut replaces = records.first().and_then(|record| record.replaces.clone());
        match completeness {
            Completeness::NotClaimed => {}
            Completeness::Unverified(why) => self.unverified_answer = Some(why),
            Completeness::Stated(answer) => {
                replaces = answer.replaces.as_ref().map(ToString::to_string);
                self.complete = Some(Complete::of(&answer));
            }
        }
        self.log = Some(Log {
            collection: proof::LogName::of(&anchor.origin).collection().to_owned(),
            size: anchor.size.to_string(),
            root: hex(&anchor.root),
            replaces,
            origin: anchor.origin,
        });
        (self.verdict, self.signers, self.records) = (verdict, fingerprints, records);
    }
}

/// Whether the checkpoint of an answer has as many witnesses as `keys` require.
fn has_witnesses(answer: &[u8], keys: &VerifierKeys) -> bool {
    let head = Pieces(answer).head();
    let signed = head.and_then(|head| VerifiedCheckpoint::verify(&head.checkpoint, keys));
    signed.is_ok_and(|signed| signed.witnesses().len() >= keys.witnesses_min())
}

/// The keys for logs among those in a file. Witnesses and rules are left out, because only the user can choose them.
fn enclosed_keys(text: &str) -> Result<VerifierKeys> {
    let invalid = |detail: &str| {
        Error::new(Code::IntegrityViolation, format!("the keys in the file are invalid: {detail}"))
    };
    let mut keys = VerifierKeys::new();
    let all = VerifierKeys::parse(text).map_err(|error| invalid(error.detail()))?;
    for key in all.iter().filter(|key| key.kind() == KeyKind::Log) {
        keys.push(key.clone())?;
    }
    if keys.is_empty() { Err(invalid("none is for a log")) } else { Ok(keys) }
}

fn record(receipt: &[u8], keys: &VerifierKeys, options: CheckOptions<'_>) -> Result<Record> {
    let mut verdict = proof::check(receipt, keys, options)?;
    let document = take_document(&mut verdict)?;
    let note = Note::parse(&TlogProof::parse(&Receipt::read(receipt)?.proof)?.checkpoint)?;
    let is_stamp = |line| is_timestamp(line) || matches!(EarlierStamp::of_line(line), Ok(Some(_)));
    Ok(Record {
        has_stamp: note.signatures().iter().any(is_stamp),
        replaces: verdict.replaces.as_ref().map(ToString::to_string),
        ..Record::of(&verdict.key, &verdict.leaf, document.as_ref(), &verdict.witnesses)?
    })
}

impl Record {
    fn of(
        key: &str,
        leaf: &Leaf,
        document: Option<&Document>,
        witnesses: &[Cosigner],
    ) -> Result<Record> {
        let time_of = |seconds: u64| {
            let micros = i64::try_from(seconds).ok()?.checked_mul(1_000_000)?;
            (micros > 0).then(|| Timestamp::from_micros(micros).to_string())
        };
        Ok(Record {
            key: key.to_owned(),
            seq: leaf.seq.to_string(),
            revision: leaf.revision.unwrap_or(1).to_string(),
            time: Timestamp::from_micros(leaf.time_us).to_string(),
            actor: leaf.actor.clone(),
            transaction: leaf.txn.as_deref().map(transaction_id),
            witnesses: witnesses.iter().map(|it| (it.name.clone(), time_of(it.time_s))).collect(),
            has_stamp: false,
            content: document.map(content).transpose()?,
            replaces: None,
        })
    }
}

fn content(document: &Document) -> Result<Content> {
    if document.len_bytes() <= TABLE_BYTES_MAX {
        let mut rows = Vec::new();
        for (name, value) in by_name(&document.try_to_object()?) {
            add_rows(&mut vec![Step::Field(name.to_owned())], value, &mut rows);
        }
        if rows.len() <= TABLE_ROWS_MAX {
            return Ok(Content::Table(rows));
        }
    }
    Ok(Content::Json(document.to_json()))
}

/// The fields in alphabetical order. Documents store short names first, which would look random to a reader.
fn by_name(object: &Object) -> Vec<(&str, &Value)> {
    let mut fields: Vec<_> = object.iter().collect();
    fields.sort_unstable_by_key(|(name, _)| *name);
    fields
}

/// Adds the rows of `value`. It stops after one more than [`TABLE_ROWS_MAX`].
fn add_rows(path: &mut Vec<Step>, value: &Value, rows: &mut Vec<Row>) {
    if rows.len() > TABLE_ROWS_MAX {
        return;
    }
    let mut descend = |step: Step, inner: &Value| {
        path.push(step);
        add_rows(path, inner, rows);
        path.pop();
    };
    let (kind, text) = match value {
        Value::Object(fields) if !fields.is_empty() => {
            return by_name(fields)
                .into_iter()
                .for_each(|(name, it)| descend(Step::Field(name.to_owned()), it));
        }
        Value::Array(items) if !items.is_empty() => {
            return items.iter().zip(1..).for_each(|(it, number)| descend(Step::Item(number), it));
        }
        Value::Object(_) => ("literal", "{}".to_owned()),
        Value::Array(_) => ("literal", "[]".to_owned()),
        Value::Null => ("literal", "null".to_owned()),
        Value::Bool(value) => ("literal", value.to_string()),
        Value::Int(value) => ("literal", value.to_string()),
        Value::Float(value) => ("literal", serde_json::Value::from(*value).to_string()),
        Value::String(text) => ("text", text.clone()),
        Value::Binary(bytes) => ("bytes", STANDARD.encode(bytes)),
        Value::Timestamp(time) => ("time", time.to_string()),
    };
    rows.push(Row(path.clone(), kind, text));
}
