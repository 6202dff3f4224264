//! What the caller supplies to a verification: kept checkpoints, and a receipt or an answer. Their signatures are
//! checked here, by keys alone. The signed roots are then compared with a ledger (`evidence_check.rs`), or with the
//! log that a server shows (`checker`).

use std::path::Path;

use crate::error::{Code, Error, Result};
use crate::maps::Expected;
use crate::proof::answer::{Answer, is_answer};
use crate::proof::history::{replaced_log, second_history};
use crate::proof::keys::KeptCheckpoint;
use crate::proof::{
    CheckOptions, Checkpoint, LogName, Note, Receipt, Standing, TlogProof, check_receipt,
    decode_leaf,
};
use crate::verify::signatures::KnownKeys;
use crate::verify::{Fault, VerifyOptions, VerifyReport};

/// The names of the arguments. A fault has one of them as its file if the data contradicts this argument, and no file
/// is damaged.
pub(crate) const AGAINST: &str = "against";
pub(crate) const EXPECT: &str = "expect";
pub(crate) const KEYS: &str = "verifier_key";
/// The topic of the warning about a checkpoint that a line `accept` has put aside.
pub(super) const ACCEPTANCE: &str = "acceptance";
/// The topic of the warning about checkpoints of other databases.
pub(super) const DATABASE: &str = "database";

/// A checkpoint, a receipt or an answer that the caller has supplied. It is not verified yet.
pub(crate) struct Claim {
    /// The name of the option that has supplied it.
    pub argument: &'static str,
    pub checkpoint: Checkpoint,
    content: Content,
}

enum Content {
    Note(String),
    Receipt(Box<Receipt>),
    Answer(Box<Answer>),
}

/// A [`EvidenceClaim`] whose signature is valid.
pub(crate) struct Held {
    pub argument: &'static str,
    /// Its checkpoint, as worded in a fault.
    pub what: &'static str,
    pub checkpoint: Checkpoint,
    /// The position and the bytes of the leaf of a receipt.
    pub leaf: Option<(u64, Vec<u8>)>,
    pub answer: Option<Expected>,
}

impl VerifyOptions {
    /// Whether the caller has supplied keys, checkpoints, a receipt or an answer.
    pub(crate) fn has_evidence(&self) -> bool {
        self.verifier_keys.is_some() || self.against.is_some() || self.expect.is_some()
    }

    /// Parses the claims about the collections of this run. Returns `invalid_argument` if one is malformed, or if
    /// `against` or `expect` has nothing about `collection`.
    pub(crate) fn claims(&self) -> Result<Vec<Claim>> {
        let mut claims = self.all_claims()?;
        let Some(name) = &self.collection else { return Ok(claims) };
        for argument in [AGAINST, EXPECT] {
            let mut given = claims.iter().filter(|it| it.argument == argument).peekable();
            if let Some(&first) = given.peek()
                && given.all(|it| it.collection() != name)
            {
                return Err(never_had(&first.checkpoint.origin, name));
            }
        }
        claims.retain(|it| it.collection() == name);
        Ok(claims)
    }

    fn all_claims(&self) -> Result<Vec<Claim>> {
        let of_note = |argument, KeptCheckpoint { checkpoint, note }| Claim {
            argument,
            checkpoint,
            content: Content::Note(note),
        };
        let mut claims = Vec::new();
        if let Some(notes) = &self.against {
            let kept = KeptCheckpoint::parse_all(notes).map_err(|it| malformed(AGAINST, &it))?;
            claims.extend(kept.into_iter().map(|kept| of_note(AGAINST, kept)));
        }
        let of_keys = self.verifier_keys.iter().flat_map(|keys| keys.checkpoints());
        claims.extend(of_keys.map(|kept| of_note(KEYS, kept.clone())));
        if let Some(bytes) = &self.expect {
            claims.push(Claim::expected(bytes).map_err(|it| malformed(EXPECT, &it))?);
        }
        Ok(claims)
    }

    /// The names of the logs that the claims are about, without the name of the database.
    #[cfg(all(feature = "cluster", feature = "client"))]
    pub(crate) fn claimed_logs(&self) -> Result<Vec<String>> {
        Ok(self.claims()?.iter().map(|it| log_name(&it.checkpoint).to_owned()).collect())
    }

    /// The options for one group of a database, with only the claims about the logs for which `is_in_group` is true.
    pub(crate) fn of_group(&self, is_own: &dyn Fn(&str) -> bool) -> Result<VerifyOptions> {
        let mut options = VerifyOptions { against: None, expect: None, ..self.clone() };
        if let Some(keys) = &mut options.verifier_keys {
            keys.retain_checkpoints(|kept| is_own(log_name(&kept.checkpoint)));
        }
        for claim in self.claims()?.iter().filter(|it| is_own(log_name(&it.checkpoint))) {
            match (claim.argument, &claim.content) {
                (AGAINST, Content::Note(note)) => {
                    options.against.get_or_insert_default().push_str(note)
                }
                (EXPECT, _) => options.expect.clone_from(&self.expect),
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
pub(crate) fn retain_own(claims: &mut Vec<Claim>, keys: &KnownKeys, report: &mut VerifyReport) {
    let Some((own, kept)) = keys.database().zip(keys.deciding.as_ref()) else { return };
    let is_own =
        |it: &Checkpoint| LogName::of(&it.origin).database().strip_suffix('/') == Some(own);
    if !kept.checkpoints().iter().any(|it| is_own(&it.checkpoint)) {
        return;
    }
    let before = claims.len();
    claims.retain(|it| it.argument != KEYS || is_own(&it.checkpoint));
    if claims.len() < before {
        let text = format!(
            "this is {own}; your file also has checkpoints of other databases, which were not compared"
        );
        report.assessment.mention(DATABASE, Standing::Open, text);
    }
}

impl Claim {
    fn expected(bytes: &[u8]) -> Result<Claim> {
        let (note, content) = if is_answer(bytes) {
            let answer = Answer::decode(bytes)?;
            (answer.head.checkpoint.clone(), Content::Answer(Box::new(answer)))
        } else {
            let receipt = Receipt::read(bytes)?;
            (TlogProof::parse(&receipt.proof)?.checkpoint, Content::Receipt(Box::new(receipt)))
        };
        let checkpoint = Checkpoint::parse_text(Note::parse(&note)?.text())?;
        Ok(Claim { argument: EXPECT, checkpoint, content })
    }

    /// The name of its collection.
    pub fn collection(&self) -> &str {
        LogName::of(&self.checkpoint.origin).collection()
    }

    /// Verifies its signature and its proofs, which needs no log. Adds a fault and returns `None` if they are invalid.
    /// Returns `invalid_argument` if the claim then belongs to another database.
    pub fn verify(self, keys: &KnownKeys, faults: &mut Vec<Fault>) -> Result<Option<Held>> {
        let Claim { argument, checkpoint, content } = self;
        let verified = match content {
            Content::Note(note) => keys.verify(&note).map(|_| ("the checkpoint given", None, None)),
            Content::Receipt(receipt) => checked(&receipt, keys).map(|seq| {
                ("the checkpoint of the receipt given", Some((seq, receipt.leaf)), None)
            }),
            Content::Answer(answer) => keys
                .verify(&answer.head.checkpoint)
                .and_then(|_| Expected::of(&answer, &checkpoint))
                .map(|it| ("the checkpoint of the answer given", None, Some(it))),
        };
        let origin = &checkpoint.origin;
        let is_ours = |own: &str| origin.strip_prefix(own).is_some_and(|it| it.starts_with('/'));
        match verified {
            Ok((what, leaf, answer)) => Ok(Some(Held { argument, what, checkpoint, leaf, answer })),
            Err(_) if !keys.unreadable && !keys.database().is_some_and(is_ours) => {
                let own = keys.database().unwrap_or("a database without keys");
                Err(Error::invalid(format!(
                    "the checkpoint or receipt is of {origin:?}, this is {own}"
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

impl Held {
    /// The name of its collection.
    pub fn collection(&self) -> &str {
        LogName::of(&self.checkpoint.origin).collection()
    }

    /// A fault that names its argument and its collection.
    pub fn fault(&self, what: impl Into<String>) -> Fault {
        Fault { collection: Some(self.collection().to_owned()), ..Fault::new(self.argument, what) }
    }

    /// The fault if the database has no log of its name.
    pub fn missing(&self) -> Fault {
        let origin = &self.checkpoint.origin;
        self.fault(format!(
            "the checkpoint or receipt was signed by the log {origin:?}, which is missing: the database was rolled back or \
             replaced, or the collection is hidden"
        ))
    }

    /// A sentence if a line of the verifier keys accepts that the log `origin` does not continue this checkpoint.
    pub fn waiver(&self, origin: &str, keys: &KnownKeys) -> Option<String> {
        let given = LogName::of(&self.checkpoint.origin);
        let own = LogName::of(origin);
        let is_accepted = is_other_log(origin, &self.checkpoint.origin)
            && keys.deciding.as_ref().is_some_and(|keys| keys.separates(given, own));
        let what = self.what;
        is_accepted
            .then(|| format!("{what}, because the verifier keys accept {own} instead of {given}"))
    }

    /// Reports that this checkpoint was not compared, for the reason that [`VerifiedClaim::waiver`] has given.
    pub fn note_waiver(&self, why: &str, report: &mut VerifyReport) {
        let name = self.collection();
        report.not_checked.push(format!("{name}: {why}"));
        let text = format!(
            "your checkpoint of {name:?} was not compared, because you accept another log; keep a new one"
        );
        report.assessment.mention(ACCEPTANCE, Standing::Open, text);
    }

    /// The text of the fault if `origin` is another log of its name, and lacks this checkpoint.
    pub fn other_history(&self, origin: &str) -> Option<String> {
        let given = &self.checkpoint.origin;
        let error = match LogName::of(given).number < LogName::of(origin).number {
            true => second_history(&self.checkpoint, origin),
            false => replaced_log(origin, given),
        };
        is_other_log(origin, given).then(|| error.detail().to_owned())
    }
}

impl Fault {
    /// Whether the data contradicts the caller's keys, checkpoints, receipt or answer. No file needs a repair then.
    pub fn is_of_argument(&self) -> bool {
        [AGAINST, EXPECT, KEYS].iter().any(|argument| self.file == Path::new(argument))
    }
}

/// Whether two origins are those of different logs with one name.
pub(crate) fn is_other_log(one: &str, other: &str) -> bool {
    one != other && LogName::of(one).name == LogName::of(other).name
}

fn never_had(origin: &str, name: &str) -> Error {
    Error::invalid(format!(
        "the checkpoint or receipt is of the log {origin:?}, which collection {name:?} of this database never had; check that \
         this is the right database"
    ))
}

/// Checks a receipt. Returns the sequence number of its leaf.
fn checked(receipt: &Receipt, keys: &KnownKeys) -> Result<u64> {
    let Some(deciding) = &keys.deciding else {
        let detail = "the database has no key to verify it";
        return Err(Error::new(Code::Unverified, detail));
    };
    match check_receipt(receipt, deciding, CheckOptions::default()) {
        // Only witnesses are missing. The signature of the log is enough to compare its leaf.
        Err(error) if error.code() == Code::Unverified => {}
        checked => drop(checked?),
    }
    Ok(decode_leaf(&receipt.leaf)?.seq)
}

fn malformed(argument: &str, error: &Error) -> Error {
    Error::invalid(format!("{argument}: {}", error.detail()))
}
