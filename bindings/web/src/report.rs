//! The report that the pages of `node/verifier/page` show for a receipt, an answer or an evidence file. `report.ts` has its
//! type. The verdict is the [`Assessment`] that the command shows too, and the pages only display it.
//!
//! Numbers from the data are texts, because JavaScript rounds large integers.

use serde::Serialize;

use crate::asked::Asked;
use crate::call::refuse_secret;
use crate::completeness::Complete;
use crate::error::{Code, Error, Result};
use crate::limits::VERIFIER_KEYS_BYTES_MAX;
use crate::proof::answer::{AnswerDecoder, is_answer};
use crate::proof::assessment::Line;
use crate::proof::period::stream::is_stream;
use crate::proof::{
    self, Assessment, CheckOptions, KeyKind, Receipt, Standing, TlogProof, VerifiedCheckpoint,
    VerifierKeys,
};
use crate::reader::assessing::{assess, assess_page};
use crate::reader::completeness::Completeness;
use crate::reader::file::{EvidenceFile, RECORDS_MAX, Remarks, is_html};
use crate::reader::proofs::{Findings, fingerprint, fingerprints_of_signers};
use crate::record::{Record, add_changes, record};
use crate::text::{decode, hex};

#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Verdict {
    /// Everything is proven, without a warning.
    Proven,
    /// Everything that the user's file requires is proven, but there is a warning.
    Warned,
    /// The user has given no key. An evidence file is consistent with its own keys.
    #[default]
    NeedsKey,
    /// The file is valid as far as it goes, but a required proof is missing.
    Open,
    /// The file is for another collection, period or filter than the user's.
    OtherQuery,
    /// The user's requirements cannot be read.
    Unclear,
    /// The user's key has signed the file, but its log contradicts a checkpoint of the user.
    OtherHistory,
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
    /// The reason for a verdict other than proven.
    detail: Option<String>,
    /// One line for each topic, in the order of display.
    lines: Vec<Line>,
    /// What holds for every such file.
    footnote: String,
    /// Why the user's text is not a list of verifier keys. The file is then checked as without a key.
    key_error: Option<String>,
    /// The fingerprints of the user's keys for logs.
    given_keys: Vec<String>,
    /// The fingerprints of the keys that have signed.
    signers: Vec<String>,
    remarks: Option<Remarks>,
    log: Option<Log>,
    records: Vec<Record>,
    /// The claim of an answer.
    complete: Option<Complete>,
}

#[derive(Serialize)]
struct Log {
    origin: String,
    collection: String,
    size: String,
    root: String,
    replaces: Option<String>,
}

/// What the user has given as their key.
enum Given {
    Nothing,
    Keys(VerifierKeys),
    /// It selects among the keys in an evidence file.
    Fingerprint(String),
}

impl Given {
    fn keys(&self) -> Option<&VerifierKeys> {
        if let Given::Keys(keys) = self { Some(keys) } else { None }
    }
}

/// Checks `file` with the user's `keys`, which are the bytes of a text file. Either can be empty. `pages` has the hashes of the known
/// pages, and is empty in an evidence file, which cannot vouch for itself. Returns JSON.
pub fn of(keys: &[u8], pages: &[u8], asked: &[u8], file: &[u8], now_us: i64) -> String {
    let mut report = Report::default();
    let mut given = read_keys(keys).unwrap_or_else(|error| {
        report.key_error = Some(error.detail().to_owned());
        Given::Nothing
    });
    if matches!(given, Given::Fingerprint(_)) && !file.is_empty() && !is_html(file) {
        let why = "a fingerprint is enough only for an evidence file; give the key itself";
        report.key_error = Some(why.to_owned());
        given = Given::Nothing;
    }
    report.given_keys = match &given {
        Given::Fingerprint(text) => vec![text.clone()],
        _ => given.keys().into_iter().flat_map(log_keys).map(fingerprint).collect(),
    };
    let asked = Asked::parse(asked, now_us).inspect_err(|error| {
        report.verdict = Verdict::Unclear;
        report.detail = Some(error.detail().to_owned());
    });
    if let Ok(asked) = &asked
        && let Err(error) = report.check(file, &given, pages, asked)
    {
        report.detail = Some(error.detail().to_owned());
        let is_valid_alone = |keys: &VerifierKeys| {
            let alone = Given::Keys(keys.without_requirements().into_owned());
            Report::default().check(file, &alone, pages, asked).is_ok()
        };
        let with_checkpoints = given.keys().filter(|keys| !keys.checkpoints().is_empty());
        report.verdict = match error.code() {
            _ if Assessment::of_other_question(&error).is_some() => Verdict::OtherQuery,
            Code::Unverified => Verdict::Open,
            Code::IntegrityViolation if with_checkpoints.is_some_and(is_valid_alone) => {
                Verdict::OtherHistory
            }
            Code::IntegrityViolation if report.signers.is_empty() => Verdict::Invalid,
            Code::IntegrityViolation => Verdict::OtherKey,
            _ => Verdict::Unreadable,
        };
    }
    serde_json::to_string(&report).expect("texts can always be written")
}

fn read_keys(bytes: &[u8]) -> Result<Given> {
    if bytes.len() as u64 > VERIFIER_KEYS_BYTES_MAX {
        return Err(Error::invalid("it is too long for a file of verifier keys"));
    }
    let text = decode(bytes).map_err(|_| Error::invalid("it is not text in UTF-8 or UTF-16"))?;
    refuse_secret(&text, "it")?;
    let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    if digits.is_empty() {
        return Ok(Given::Nothing);
    }
    if digits.len() == 64 && digits.iter().all(u8::is_ascii_hexdigit) {
        let groups: Vec<_> = digits.chunks(4).map(String::from_utf8_lossy).collect();
        return Ok(Given::Fingerprint(groups.join(" ").to_ascii_lowercase()));
    }
    let keys = VerifierKeys::parse(&text)?;
    if log_keys(&keys).next().is_none() {
        return Err(Error::invalid("it lacks the line with the key of the log; give all lines"));
    }
    for kept in keys.checkpoints() {
        VerifiedCheckpoint::verify(&kept.note, &keys)
            .map_err(|error| error.within("one of its checkpoints"))?;
    }
    Ok(Given::Keys(keys))
}

fn log_keys(keys: &VerifierKeys) -> impl Iterator<Item = &proof::VerifierKey> {
    keys.iter().filter(|key| key.kind() == KeyKind::Log)
}

impl Report {
    fn check(&mut self, file: &[u8], given: &Given, pages: &[u8], asked: &Asked) -> Result<()> {
        match is_html(file) {
            true => self.check_evidence(file, given, pages, asked),
            false if is_answer(file) => self.check_answer(file, given.keys(), asked),
            false if is_stream(file) => Err(Error::invalid(
                "it is a period file; check it with the command `blockdb check`, or ask for the period as an HTML file",
            )),
            false => self.check_receipt(file, given.keys(), asked),
        }
    }

    fn check_evidence(
        &mut self,
        html: &[u8],
        given: &Given,
        pages: &[u8],
        asked: &Asked,
    ) -> Result<()> {
        let file = EvidenceFile::read(html)?;
        // The pages never get these keys, so that they cannot offer them as the user's own.
        self.remarks = Some(Remarks { keys: String::new(), ..file.remarks.clone() });
        let check_with = |keys: &VerifierKeys| {
            let reader = asked.reader(keys);
            assess(&file, &reader, CheckOptions::default(), asked.result())
        };
        let enclosed = |only| check_with(&enclosed_keys(&file.remarks.keys, only)?);
        let checked = match given {
            Given::Nothing => enclosed(None),
            Given::Keys(keys) => check_with(keys),
            Given::Fingerprint(text) => enclosed(Some(text.as_str())),
        };
        let (findings, mut assessment) = checked.inspect_err(|_| {
            self.signers = enclosed(None).map(|(it, _)| it.fingerprints).unwrap_or_default();
        })?;
        if !pages.is_empty() {
            let mut known = pages.split(u8::is_ascii_whitespace);
            assess_page(&mut assessment, known.any(|hash| hash == file.page_hash.as_bytes()));
        }
        let Findings { records, anchor, fingerprints, completeness } = findings;
        let records = records.into_iter().zip(&file.receipts).map(|(it, bytes)| record(it, bytes));
        let records = records.collect::<Result<_>>()?;
        self.show(Findings { records, anchor, fingerprints, completeness });
        match given {
            Given::Nothing => {
                let foreign = assessment.deciding().filter(|it| it.topic == "page");
                self.detail = foreign.map(|it| it.text.clone());
            }
            _ => self.conclude(&assessment),
        }
        Ok(())
    }

    fn check_receipt(
        &mut self,
        bytes: &[u8],
        keys: Option<&VerifierKeys>,
        asked: &Asked,
    ) -> Result<()> {
        // As for the command, only a readable receipt can be invalid.
        let receipt = Receipt::read(bytes).map_err(|error| Error::invalid(error.detail()))?;
        let Some(keys) = keys else { return Ok(()) };
        let (verdict, mut assessment) =
            asked.reader(keys).receipt(bytes, CheckOptions::default())?;
        if asked.result().is_some() {
            assessment.require(
                "completeness",
                Standing::Open,
                "a receipt proves one record, and not all records of a period or a filter",
            );
        }
        let records = vec![record(verdict, bytes)?];
        let signed =
            VerifiedCheckpoint::verify(&TlogProof::parse(&receipt.proof)?.checkpoint, keys)?;
        let anchor = signed.checkpoint().clone();
        let fingerprints = fingerprints_of_signers(&signed, keys);
        self.show(Findings {
            records,
            anchor,
            fingerprints,
            completeness: Completeness::NotClaimed,
        });
        self.conclude(&assessment);
        Ok(())
    }

    fn check_answer(
        &mut self,
        bytes: &[u8],
        keys: Option<&VerifierKeys>,
        asked: &Asked,
    ) -> Result<()> {
        // As for the command, only an answer with a readable head can be invalid.
        let head = AnswerDecoder(bytes).head().map_err(|error| Error::invalid(error.detail()))?;
        let Some(keys) = keys else { return Ok(()) };
        let reader = asked.reader(keys);
        let (verdict, assessment) = reader.answer(bytes, asked.result().unwrap_or_default())?;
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
        self.show(Findings {
            records: records.collect::<Result<_>>()?,
            anchor: verdict.checkpoint.clone(),
            fingerprints: fingerprints_of_signers(&signed, keys),
            completeness: Completeness::Stated(Box::new(verdict)),
        });
        self.conclude(&assessment);
        Ok(())
    }

    fn show(&mut self, findings: Findings<Record>) {
        let Findings { mut records, anchor, fingerprints, completeness } = findings;
        let mut replaces = records.first().and_then(|record| record.replaces.clone());
        match completeness {
            Completeness::Stated(answer) => {
                replaces = answer.replaces.as_ref().map(ToString::to_string);
                self.complete = Some(Complete::of(&answer));
            }
            Completeness::Period(verdict) => {
                replaces = verdict.replaces.as_ref().map(ToString::to_string);
                self.complete = Some(Complete::of_period(&verdict));
                if verdict.period.is_of_source() {
                    add_changes(&mut records, &verdict.period.earlier);
                }
            }
            Completeness::NotClaimed | Completeness::Unverified(_) => {}
        }
        self.log = Some(Log {
            collection: proof::LogName::of(&anchor.origin).collection().to_owned(),
            size: anchor.size.to_string(),
            root: hex(&anchor.root),
            replaces,
            origin: anchor.origin,
        });
        self.signers = fingerprints;
        self.records = records;
    }

    fn conclude(&mut self, assessment: &Assessment) {
        (self.verdict, self.detail) = match assessment.to_result() {
            Ok(()) if assessment.is_green() => (Verdict::Proven, None),
            Ok(()) => (Verdict::Warned, assessment.warnings().next().map(|it| it.text.clone())),
            Err(error) if error.code() == Code::Unverified => {
                (Verdict::Open, Some(error.detail().to_owned()))
            }
            Err(error) => (Verdict::Invalid, Some(error.detail().to_owned())),
        };
        self.lines = assessment.lines();
        self.footnote = assessment.footnote();
    }
}

/// The keys for logs among those in a file, or `only` the one with this fingerprint. Witnesses and rules are left out, because only the
/// user can choose them.
fn enclosed_keys(text: &str, only: Option<&str>) -> Result<VerifierKeys> {
    let invalid = |detail: &str| {
        Error::new(Code::IntegrityViolation, format!("the keys in the file are invalid: {detail}"))
    };
    let mut keys = VerifierKeys::new();
    let all = VerifierKeys::parse(text).map_err(|error| invalid(error.detail()))?;
    for key in log_keys(&all).filter(|key| only.is_none_or(|only| fingerprint(key) == only)) {
        keys.push(key.clone())?;
    }
    match (keys.is_empty(), only) {
        (false, _) => Ok(keys),
        (true, None) => Err(invalid("none is for a log")),
        (true, Some(_)) => {
            Err(Error::new(Code::IntegrityViolation, "no key in the file has your fingerprint"))
        }
    }
}
