//! The report that the pages of `node/verifier/page` show for a receipt, an answer or an evidence file. `report.ts` has its
//! type. The verdict is the [`Assessment`] that the command shows too, and the pages only display it.
//!
//! Numbers from the data are texts, because JavaScript rounds large integers.

use serde::Serialize;

use crate::call::refuse_secret;
use crate::completeness::CompletenessReport;
use crate::error::{Code, Error, Result};
use crate::limits::VERIFIER_KEYS_BYTES_MAX;
use crate::proof::answer::{AnswerDecoder, is_answer};
use crate::proof::assessment::Line;
use crate::proof::period::stream::is_period_file;
use crate::proof::{
    self, Assessment, CheckOptions, CheckStatus, KeyKind, Receipt, TlogProof, VerifiedCheckpoint,
    VerifierKeys,
};
use crate::reader::assessing::{assess, assess_page};
use crate::reader::completeness::Completeness;
use crate::reader::file::{EvidenceFile, RECORDS_MAX, UnsignedMetadata, is_html};
use crate::reader::proofs::{ReceiptFindings, fingerprint, fingerprints_of_signers};
use crate::record::{ReportRecord, add_changes, record_from_receipt};
use crate::requirements::Requirements;
use crate::text::{decode_text, hex};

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
    // What the maker of an evidence file has noted in it, such as the time at which it was made.
    remarks: Option<UnsignedMetadata>,
    log: Option<LogSummary>,
    records: Vec<ReportRecord>,
    /// The claim of an answer.
    complete: Option<CompletenessReport>,
}

#[derive(Serialize)]
struct LogSummary {
    origin: String,
    collection: String,
    size: String,
    root: String,
    replaces: Option<String>,
}

/// What the user has given as their key.
enum UserKey {
    Absent,
    Keys(VerifierKeys),
    /// It selects among the keys in an evidence file.
    Fingerprint(String),
}

impl UserKey {
    fn keys(&self) -> Option<&VerifierKeys> {
        if let UserKey::Keys(keys) = self { Some(keys) } else { None }
    }
}

/// Checks `file` with the user's `keys`, which are the bytes of a text file. Either can be empty.
/// `known_page_hashes` has the hashes of the known pages, and is empty in an evidence file, which
/// cannot vouch for itself. Returns JSON.
pub fn build_report(
    keys: &[u8],
    known_page_hashes: &[u8],
    requirements: &[u8],
    file: &[u8],
    now_us: i64,
) -> String {
    let mut report = Report::default();
    let mut user_key = read_keys(keys).unwrap_or_else(|error| {
        report.key_error = Some(error.detail().to_owned());
        UserKey::Absent
    });
    if matches!(user_key, UserKey::Fingerprint(_)) && !file.is_empty() && !is_html(file) {
        let message = "a fingerprint is enough only for an evidence file; give the key itself";
        report.key_error = Some(message.to_owned());
        user_key = UserKey::Absent;
    }
    report.given_keys = match &user_key {
        UserKey::Fingerprint(text) => vec![text.clone()],
        _ => user_key.keys().into_iter().flat_map(log_keys).map(fingerprint).collect(),
    };
    let requirements = Requirements::parse(requirements, now_us).inspect_err(|error| {
        report.verdict = Verdict::Unclear;
        report.detail = Some(error.detail().to_owned());
    });
    if let Ok(requirements) = &requirements
        && let Err(error) = report.check(file, &user_key, known_page_hashes, requirements)
    {
        report.detail = Some(error.detail().to_owned());
        let is_valid_without_checkpoints = |keys: &VerifierKeys| {
            let keys_only = UserKey::Keys(keys.without_requirements().into_owned());
            Report::default().check(file, &keys_only, known_page_hashes, requirements).is_ok()
        };
        let keys_with_checkpoints = user_key.keys().filter(|keys| !keys.checkpoints().is_empty());
        report.verdict = match error.code() {
            _ if Assessment::from_other_query_error(&error).is_some() => Verdict::OtherQuery,
            Code::Unverified => Verdict::Open,
            Code::IntegrityViolation
                if keys_with_checkpoints.is_some_and(is_valid_without_checkpoints) =>
            {
                Verdict::OtherHistory
            }
            Code::IntegrityViolation if report.signers.is_empty() => Verdict::Invalid,
            Code::IntegrityViolation => Verdict::OtherKey,
            _ => Verdict::Unreadable,
        };
    }
    serde_json::to_string(&report).expect("texts can always be written")
}

fn read_keys(bytes: &[u8]) -> Result<UserKey> {
    if bytes.len() as u64 > VERIFIER_KEYS_BYTES_MAX {
        return Err(Error::invalid("it is too long for a file of verifier keys"));
    }
    let text =
        decode_text(bytes).map_err(|_| Error::invalid("it is not text in UTF-8 or UTF-16"))?;
    refuse_secret(&text, "it")?;
    let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    if digits.is_empty() {
        return Ok(UserKey::Absent);
    }
    if digits.len() == 64 && digits.iter().all(u8::is_ascii_hexdigit) {
        let groups: Vec<_> = digits.chunks(4).map(String::from_utf8_lossy).collect();
        return Ok(UserKey::Fingerprint(groups.join(" ").to_ascii_lowercase()));
    }
    let keys = VerifierKeys::parse(&text)?;
    if log_keys(&keys).next().is_none() {
        return Err(Error::invalid("it lacks the line with the key of the log; give all lines"));
    }
    for pinned_checkpoint in keys.checkpoints() {
        VerifiedCheckpoint::verify(&pinned_checkpoint.note, &keys)
            .map_err(|error| error.with_context("one of its checkpoints"))?;
    }
    Ok(UserKey::Keys(keys))
}

fn log_keys(keys: &VerifierKeys) -> impl Iterator<Item = &proof::VerifierKey> {
    keys.iter().filter(|key| key.kind() == KeyKind::Log)
}

impl Report {
    fn check(
        &mut self,
        file: &[u8],
        user_key: &UserKey,
        known_page_hashes: &[u8],
        requirements: &Requirements,
    ) -> Result<()> {
        match is_html(file) {
            true => self.check_evidence(file, user_key, known_page_hashes, requirements),
            false if is_answer(file) => self.check_answer(file, user_key.keys(), requirements),
            false if is_period_file(file) => Err(Error::invalid(
                "it is a period file; check it with the command `blockdb check`, or ask for the period as an HTML file",
            )),
            false => self.check_receipt(file, user_key.keys(), requirements),
        }
    }

    fn check_evidence(
        &mut self,
        html: &[u8],
        user_key: &UserKey,
        known_page_hashes: &[u8],
        requirements: &Requirements,
    ) -> Result<()> {
        let file = EvidenceFile::read(html)?;
        // The pages never get these keys, so that they cannot offer them as the user's own.
        self.remarks = Some(UnsignedMetadata { keys: String::new(), ..file.remarks.clone() });
        let check_with = |keys: &VerifierKeys| {
            let reader = requirements.reader(keys);
            assess(&file, &reader, CheckOptions::default(), requirements.expected_query())
        };
        let check_with_embedded_keys =
            |only_fingerprint| check_with(&embedded_keys(&file.remarks.keys, only_fingerprint)?);
        let checked = match user_key {
            UserKey::Absent => check_with_embedded_keys(None),
            UserKey::Keys(keys) => check_with(keys),
            UserKey::Fingerprint(text) => check_with_embedded_keys(Some(text.as_str())),
        };
        let (findings, mut assessment) = checked.inspect_err(|_| {
            self.signers = check_with_embedded_keys(None)
                .map(|(it, _)| it.signer_fingerprints)
                .unwrap_or_default();
        })?;
        if !known_page_hashes.is_empty() {
            let mut known_hashes = known_page_hashes.split(u8::is_ascii_whitespace);
            assess_page(
                &mut assessment,
                known_hashes.any(|hash| hash == file.page_hash.as_bytes()),
            );
        }
        let ReceiptFindings { records, records_checkpoint, signer_fingerprints, completeness } =
            findings;
        let records = records
            .into_iter()
            .zip(&file.receipts)
            .map(|(it, bytes)| record_from_receipt(it, bytes));
        let records = records.collect::<Result<_>>()?;
        self.set_findings(ReceiptFindings {
            records,
            records_checkpoint,
            signer_fingerprints,
            completeness,
        });
        match user_key {
            UserKey::Absent => {
                let unknown_page_finding = assessment.deciding().filter(|it| it.topic == "page");
                self.detail = unknown_page_finding.map(|it| it.text.clone());
            }
            _ => self.set_verdict(&assessment),
        }
        Ok(())
    }

    fn check_receipt(
        &mut self,
        bytes: &[u8],
        keys: Option<&VerifierKeys>,
        requirements: &Requirements,
    ) -> Result<()> {
        // As for the command, only a readable receipt can be invalid.
        let receipt = Receipt::read(bytes).map_err(|error| Error::invalid(error.detail()))?;
        let Some(keys) = keys else { return Ok(()) };
        let (verdict, mut assessment) =
            requirements.reader(keys).check_receipt(bytes, CheckOptions::default())?;
        if requirements.expected_query().is_some() {
            assessment.add_requirement(
                "completeness",
                CheckStatus::Open,
                "a receipt proves one record, and not all records of a period or a filter",
            );
        }
        let records = vec![record_from_receipt(verdict, bytes)?];
        let verified_checkpoint =
            VerifiedCheckpoint::verify(&TlogProof::parse(&receipt.proof)?.checkpoint, keys)?;
        let records_checkpoint = verified_checkpoint.checkpoint().clone();
        let signer_fingerprints = fingerprints_of_signers(&verified_checkpoint, keys);
        self.set_findings(ReceiptFindings {
            records,
            records_checkpoint,
            signer_fingerprints,
            completeness: Completeness::NotClaimed,
        });
        self.set_verdict(&assessment);
        Ok(())
    }

    fn check_answer(
        &mut self,
        bytes: &[u8],
        keys: Option<&VerifierKeys>,
        requirements: &Requirements,
    ) -> Result<()> {
        // As for the command, only an answer with a readable head can be invalid.
        let head =
            AnswerDecoder(bytes).read_header().map_err(|error| Error::invalid(error.detail()))?;
        let Some(keys) = keys else { return Ok(()) };
        let reader = requirements.reader(keys);
        let (verdict, assessment) =
            reader.check_answer(bytes, requirements.expected_query().unwrap_or_default())?;
        let unerased_records =
            verdict.records.iter().filter_map(|it| Some((it, it.content.as_ref().ok()?)));
        let count = unerased_records.clone().count();
        if count > RECORDS_MAX {
            let error = Error::too_large(
                "the number of records on a page",
                count as u64,
                RECORDS_MAX as u64,
            );
            return Err(error.note("use `blockdb check`"));
        }
        let records = unerased_records.map(|(found, document)| {
            ReportRecord::from_leaf(&found.key, &found.leaf, Some(document), &verdict.witnesses)
        });
        let verified_checkpoint = VerifiedCheckpoint::verify(&head.checkpoint, keys)?;
        self.set_findings(ReceiptFindings {
            records: records.collect::<Result<_>>()?,
            records_checkpoint: verdict.checkpoint.clone(),
            signer_fingerprints: fingerprints_of_signers(&verified_checkpoint, keys),
            completeness: Completeness::ByMapCommitment(Box::new(verdict)),
        });
        self.set_verdict(&assessment);
        Ok(())
    }

    fn set_findings(&mut self, findings: ReceiptFindings<ReportRecord>) {
        let ReceiptFindings { mut records, records_checkpoint, signer_fingerprints, completeness } =
            findings;
        let mut replaces = records.first().and_then(|record| record.replaces.clone());
        match completeness {
            // A period is proven by the log itself, and any other answer by the operator's map commitment.
            Completeness::ByMapCommitment(answer) => {
                replaces = answer.replaces.as_ref().map(ToString::to_string);
                self.complete = Some(CompletenessReport::from_answer(&answer));
            }
            Completeness::ByLogPeriod(verdict) => {
                replaces = verdict.replaces.as_ref().map(ToString::to_string);
                self.complete = Some(CompletenessReport::from_period(&verdict));
                if verdict.period.uses_source_times() {
                    add_changes(&mut records, &verdict.period.earlier);
                }
            }
            Completeness::NotClaimed | Completeness::Unverified(_) => {}
        }
        self.log = Some(LogSummary {
            collection: proof::LogName::of(&records_checkpoint.origin).collection().to_owned(),
            size: records_checkpoint.size.to_string(),
            root: hex(&records_checkpoint.root),
            replaces,
            origin: records_checkpoint.origin,
        });
        self.signers = signer_fingerprints;
        self.records = records;
    }

    fn set_verdict(&mut self, assessment: &Assessment) {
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

/// The keys for logs among those in a file, or just the one with `only_fingerprint`. Witnesses and
/// rules are left out, because only the user can choose them.
fn embedded_keys(text: &str, only_fingerprint: Option<&str>) -> Result<VerifierKeys> {
    let invalid_keys_error = |detail: &str| {
        Error::new(Code::IntegrityViolation, format!("the keys in the file are invalid: {detail}"))
    };
    let mut keys = VerifierKeys::new();
    let all_keys = VerifierKeys::parse(text).map_err(|error| invalid_keys_error(error.detail()))?;
    for key in log_keys(&all_keys).filter(|key| {
        only_fingerprint.is_none_or(|only_fingerprint| fingerprint(key) == only_fingerprint)
    }) {
        keys.push(key.clone())?;
    }
    match (keys.is_empty(), only_fingerprint) {
        (false, _) => Ok(keys),
        (true, None) => Err(invalid_keys_error("none is for a log")),
        (true, Some(_)) => {
            Err(Error::new(Code::IntegrityViolation, "no key in the file has your fingerprint"))
        }
    }
}
