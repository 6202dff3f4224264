//! What the caller supplies to a verification: kept checkpoints (`against`), and a receipt or an answer
//! (`expect`). An *answer* is a query result with its completeness proof. Their signatures are checked here,
//! by keys alone. The signed roots are then compared with a ledger (`evidence_check.rs`), or with the log
//! that a server shows (`checker`).

use std::path::Path;

use crate::error::{Code, Error, Result};
use crate::maps::ProvenResult;
use crate::proof::answer::{Answer, is_answer};
use crate::proof::history::{forked_history_error, replaced_log_error};
use crate::proof::keys::KeptCheckpoint;
use crate::proof::{
    CheckOptions, CheckStatus, Checkpoint, LogName, Note, Receipt, TlogProof, check_receipt,
    decode_leaf,
};
use crate::verify::signatures::KnownKeys;
use crate::verify::{Fault, VerifyOptions, VerifyReport};

/// The names of the arguments. A fault has one of them as its file if the data contradicts this argument, and no file
/// is damaged.
pub(crate) const ARG_AGAINST: &str = "against";
pub(crate) const EXPECT_OPTION_NAME: &str = "expect";
pub(crate) const VERIFIER_KEY_ARGUMENT_NAME: &str = "verifier_key";
/// The topic of the warning about a checkpoint that a line `accept` has put aside.
pub(super) const TOPIC_SET_ASIDE_CHECKPOINT: &str = "acceptance";
/// The topic of the warning about checkpoints of other databases.
pub(super) const TOPIC_OTHER_DATABASE_CHECKPOINTS: &str = "database";

/// A checkpoint, a receipt or an answer that the caller has supplied. It is not verified yet.
pub(crate) struct EvidenceClaim {
    /// The name of the option that has supplied it.
    pub argument: &'static str,
    pub checkpoint: Checkpoint,
    content: ClaimContent,
}

enum ClaimContent {
    Note(String),
    Receipt(Box<Receipt>),
    Answer(Box<Answer>),
}

/// An [`EvidenceClaim`] whose signature is valid.
pub(crate) struct VerifiedClaim {
    pub option_name: &'static str,
    /// Its checkpoint, as worded in a fault.
    pub description: &'static str,
    pub checkpoint: Checkpoint,
    /// The position and the bytes of the leaf of a receipt.
    pub receipt_leaf: Option<(u64, Vec<u8>)>,
    pub proven_result: Option<ProvenResult>,
}

impl VerifyOptions {
    /// Whether the caller has supplied keys, checkpoints, a receipt or an answer.
    pub(crate) fn has_caller_evidence(&self) -> bool {
        self.verifier_keys.is_some() || self.against.is_some() || self.expect.is_some()
    }

    /// Parses the claims about the collections of this run. Returns `invalid_argument` if one is malformed, or if
    /// `against` or `expect` has nothing about `collection`.
    pub(crate) fn claims(&self) -> Result<Vec<EvidenceClaim>> {
        let mut claims = self.all_claims()?;
        let Some(name) = &self.collection else { return Ok(claims) };
        for argument in [ARG_AGAINST, EXPECT_OPTION_NAME] {
            let mut argument_claims = claims.iter().filter(|it| it.argument == argument).peekable();
            if let Some(&first) = argument_claims.peek()
                && argument_claims.all(|it| it.collection() != name)
            {
                return Err(unknown_log_error(&first.checkpoint.origin, name));
            }
        }
        claims.retain(|it| it.collection() == name);
        Ok(claims)
    }

    fn all_claims(&self) -> Result<Vec<EvidenceClaim>> {
        let note_claim = |argument, KeptCheckpoint { checkpoint, note }| EvidenceClaim {
            argument,
            checkpoint,
            content: ClaimContent::Note(note),
        };
        let mut claims = Vec::new();
        if let Some(notes) = &self.against {
            let kept_checkpoints =
                KeptCheckpoint::parse_all(notes).map_err(|it| malformed_error(ARG_AGAINST, &it))?;
            claims.extend(kept_checkpoints.into_iter().map(|saved| note_claim(ARG_AGAINST, saved)));
        }
        let key_file_checkpoints = self.verifier_keys.iter().flat_map(|keys| keys.checkpoints());
        claims.extend(
            key_file_checkpoints.map(|saved| note_claim(VERIFIER_KEY_ARGUMENT_NAME, saved.clone())),
        );
        if let Some(bytes) = &self.expect {
            claims.push(
                EvidenceClaim::parse_expected(bytes)
                    .map_err(|it| malformed_error(EXPECT_OPTION_NAME, &it))?,
            );
        }
        Ok(claims)
    }

    /// The names of the logs that the claims are about, without the name of the database.
    #[cfg(all(feature = "cluster", feature = "client"))]
    pub(crate) fn log_names_in_evidence(&self) -> Result<Vec<String>> {
        Ok(self.claims()?.iter().map(|it| log_name(&it.checkpoint).to_owned()).collect())
    }

    /// The options for one group of a database, with only the claims about the logs for which `is_in_group` is true.
    pub(crate) fn for_group(&self, is_in_group: &dyn Fn(&str) -> bool) -> Result<VerifyOptions> {
        let mut options = VerifyOptions { against: None, expect: None, ..self.clone() };
        if let Some(keys) = &mut options.verifier_keys {
            keys.retain_checkpoints(|saved| is_in_group(log_name(&saved.checkpoint)));
        }
        for claim in self.claims()?.iter().filter(|it| is_in_group(log_name(&it.checkpoint))) {
            match (claim.argument, &claim.content) {
                (ARG_AGAINST, ClaimContent::Note(note)) => {
                    options.against.get_or_insert_default().push_str(note)
                }
                (EXPECT_OPTION_NAME, _) => options.expect.clone_from(&self.expect),
                _ => {}
            }
        }
        Ok(options)
    }
}

fn log_name(checkpoint: &Checkpoint) -> &str {
    checkpoint.origin.rsplit('/').next().unwrap_or_default()
}

/// Removes the checkpoints that the caller's file has of other databases, if it also has one of this database.
/// Otherwise this can be a database that has replaced the right one.
pub(crate) fn retain_claims_of_this_database(
    claims: &mut Vec<EvidenceClaim>,
    keys: &KnownKeys,
    report: &mut VerifyReport,
) {
    let Some((database, trusted_keys)) = keys.database_name().zip(keys.trusted.as_ref()) else {
        return;
    };
    let is_of_this_database =
        |it: &Checkpoint| LogName::of(&it.origin).database().strip_suffix('/') == Some(database);
    if !trusted_keys.checkpoints().iter().any(|it| is_of_this_database(&it.checkpoint)) {
        return;
    }
    let count_before = claims.len();
    claims.retain(|it| {
        it.argument != VERIFIER_KEY_ARGUMENT_NAME || is_of_this_database(&it.checkpoint)
    });
    if claims.len() < count_before {
        let text = format!(
            "this is {database}; your file also has checkpoints of other databases, which were not compared"
        );
        report.assessment.add_warning(TOPIC_OTHER_DATABASE_CHECKPOINTS, CheckStatus::Open, text);
    }
}

impl EvidenceClaim {
    fn parse_expected(bytes: &[u8]) -> Result<EvidenceClaim> {
        let (note, content) = if is_answer(bytes) {
            let answer = Answer::decode(bytes)?;
            (answer.head.checkpoint.clone(), ClaimContent::Answer(Box::new(answer)))
        } else {
            let receipt = Receipt::read(bytes)?;
            (TlogProof::parse(&receipt.proof)?.checkpoint, ClaimContent::Receipt(Box::new(receipt)))
        };
        let checkpoint = Checkpoint::parse_text(Note::parse(&note)?.text())?;
        Ok(EvidenceClaim { argument: EXPECT_OPTION_NAME, checkpoint, content })
    }

    /// The name of its collection.
    pub fn collection(&self) -> &str {
        LogName::of(&self.checkpoint.origin).collection()
    }

    /// Verifies its signature and its proofs, which needs no log. Adds a fault and returns `None` if they are invalid.
    /// Returns `invalid_argument` if the claim then belongs to another database.
    pub fn verify(
        self,
        keys: &KnownKeys,
        faults: &mut Vec<Fault>,
    ) -> Result<Option<VerifiedClaim>> {
        let EvidenceClaim { argument, checkpoint, content } = self;
        let verified = match content {
            ClaimContent::Note(note) => {
                keys.verify(&note).map(|_| ("the checkpoint given", None, None))
            }
            ClaimContent::Receipt(receipt) => verify_receipt(&receipt, keys).map(|seq| {
                ("the checkpoint of the receipt given", Some((seq, receipt.leaf)), None)
            }),
            ClaimContent::Answer(answer) => keys
                .verify(&answer.head.checkpoint)
                .and_then(|_| ProvenResult::from_proof(&answer, &checkpoint))
                .map(|it| ("the checkpoint of the answer given", None, Some(it))),
        };
        let origin = &checkpoint.origin;
        let is_origin_in_database =
            |database: &str| origin.strip_prefix(database).is_some_and(|it| it.starts_with('/'));
        match verified {
            Ok((description, leaf, proven_result)) => Ok(Some(VerifiedClaim {
                option_name: argument,
                description,
                checkpoint,
                receipt_leaf: leaf,
                proven_result,
            })),
            Err(_)
                if !keys.are_recorded_keys_unreadable
                    && !keys.database_name().is_some_and(is_origin_in_database) =>
            {
                let database = keys.database_name().unwrap_or("a database without keys");
                Err(Error::invalid(format!(
                    "the checkpoint or receipt is of {origin:?}, this is {database}"
                )))
            }
            Err(error) => {
                faults
                    .push(Fault::new(argument, format!("verification failed: {}", error.detail())));
                Ok(None)
            }
        }
    }
}

impl VerifiedClaim {
    /// The name of its collection.
    pub fn collection(&self) -> &str {
        LogName::of(&self.checkpoint.origin).collection()
    }

    /// A fault that names its argument and its collection.
    pub fn fault(&self, detail: impl Into<String>) -> Fault {
        Fault {
            collection: Some(self.collection().to_owned()),
            ..Fault::new(self.option_name, detail)
        }
    }

    /// The fault if the database has no log of its name.
    pub fn missing_log_fault(&self) -> Fault {
        let origin = &self.checkpoint.origin;
        self.fault(format!(
            "the checkpoint or receipt was signed by the log {origin:?}, which is missing: the database was rolled back or \
             replaced, or the collection is hidden"
        ))
    }

    /// A sentence if a line of the verifier keys accepts that the log `origin` does not continue this checkpoint.
    pub fn waiver_reason(&self, origin: &str, keys: &KnownKeys) -> Option<String> {
        let claimed_log = LogName::of(&self.checkpoint.origin);
        let current_log = LogName::of(origin);
        let is_accepted = is_other_generation(origin, &self.checkpoint.origin)
            && keys
                .trusted
                .as_ref()
                .is_some_and(|keys| keys.accepts_as_separate_histories(claimed_log, current_log));
        let description = self.description;
        is_accepted
            .then(|| format!("{description}, because the verifier keys accept {current_log} instead of {claimed_log}"))
    }

    /// Reports that this checkpoint was not compared, for the reason that [`VerifiedClaim::waiver_reason`] has given.
    pub fn report_waiver(&self, reason: &str, report: &mut VerifyReport) {
        let name = self.collection();
        report.not_checked.push(format!("{name}: {reason}"));
        let text = format!(
            "your checkpoint of {name:?} was not compared, because you accept another log; keep a new one"
        );
        report.assessment.add_warning(TOPIC_SET_ASIDE_CHECKPOINT, CheckStatus::Open, text);
    }

    /// The text of the fault if `origin` is another log of its name, and lacks this checkpoint.
    pub fn fork_description(&self, origin: &str) -> Option<String> {
        let claimed_origin = &self.checkpoint.origin;
        let error = if LogName::of(claimed_origin).number < LogName::of(origin).number {
            forked_history_error(&self.checkpoint, origin)
        } else {
            replaced_log_error(origin, claimed_origin)
        };
        is_other_generation(origin, claimed_origin).then(|| error.detail().to_owned())
    }
}

impl Fault {
    /// Whether the data contradicts the caller's keys, checkpoints, receipt or answer. No file needs a repair then.
    pub fn is_of_argument(&self) -> bool {
        [ARG_AGAINST, EXPECT_OPTION_NAME, VERIFIER_KEY_ARGUMENT_NAME]
            .iter()
            .any(|argument| self.file == Path::new(argument))
    }
}

/// Whether two origins are those of different logs with one name.
pub(crate) fn is_other_generation(origin: &str, other_origin: &str) -> bool {
    origin != other_origin && LogName::of(origin).name == LogName::of(other_origin).name
}

fn unknown_log_error(origin: &str, name: &str) -> Error {
    Error::invalid(format!(
        "the checkpoint or receipt is of the log {origin:?}, which collection {name:?} of this database never had; check that \
         this is the right database"
    ))
}

/// Checks a receipt. Returns the sequence number of its leaf.
fn verify_receipt(receipt: &Receipt, keys: &KnownKeys) -> Result<u64> {
    let Some(trusted_keys) = &keys.trusted else {
        let detail = "the database has no key to verify it";
        return Err(Error::new(Code::Unverified, detail));
    };
    match check_receipt(receipt, trusted_keys, CheckOptions::default()) {
        // Only witnesses are missing. The signature of the log is enough to compare its leaf.
        Err(error) if error.code() == Code::Unverified => {}
        checked => drop(checked?),
    }
    Ok(decode_leaf(&receipt.leaf)?.seq)
}

fn malformed_error(argument: &str, error: &Error) -> Error {
    Error::invalid(format!("{argument}: {}", error.detail()))
}
