//! `check`: verifies a receipt, an answer or an evidence file offline. It uses no database and no network, only the verifier keys
//! configured by the user.

mod answer;
#[cfg(feature = "server")]
mod evidence;

use std::cmp::Ordering;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use blockdb::api::proofs::progress_word;
use blockdb::proof::{CheckOptions, LogName, Progress, Receipt, TlogProof, VerifiedCheckpoint};
use blockdb::{Checked, Code, Error, Timestamp, Trust, check_with};
#[cfg(feature = "server")]
use blockdb_audit::timestamp::Authority;
use clap::Args;

use crate::args::quoted;
use crate::commands::proofs::prove::read_checkpoint;
use crate::commands::proofs::receipt;
use crate::commands::proofs::verifier_key::trust;
use crate::exit::{Failure, Outcome};
use crate::input;
use crate::output::{Output, note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb check e-1.receipt --verifier-key auditor.key --key e-1
  blockdb check e-1.receipt --verifier-key auditor.key --since events.checkpoint
  blockdb check case-17.html --verifier-key auditor.key
  blockdb check a.answer --verifier-key auditor.key --filter '{\"customer\": 17}'

No database and no network are used. Get the verifier key from the operator of the database over a
channel that you trust. It is one line, or a file with one key per line. --since needs a receipt
made with prove --since and the same checkpoint. With --state, the last checkpoint of each log is
stored, and later receipts must be consistent with it, also after a restore. For an evidence file,
the other options apply to each record, and --since and --state are refused. An answer must be
complete for all leaves of the checkpoint in --since or --state.

Exit status: 0 valid, 1 not proven (no verifier key, too few witnesses, no time stamp, no
consistency proof for --since or --state, an answer that is too old or not audited, or a changed
page around valid evidence), 2 not a receipt, 3 invalid receipt, answer, evidence or time stamp, or
a second history.")]
pub struct Check {
    /// Receipt in CBOR or JSON, answer, evidence file in HTML, or - for standard input
    receipt: PathBuf,
    /// Trusted verifier keys: one key, or a file with one key per line
    #[arg(long, value_name = "KEY|FILE", env = "BLOCKDB_VERIFIER_KEY")]
    verifier_key: Option<OsString>,
    /// Checkpoint that you have stored: fail if the log was rewritten since
    #[arg(long, value_name = "FILE")]
    since: Option<PathBuf>,
    /// File that stores the last checkpoint of each log, created if it is missing
    #[arg(long, value_name = "FILE", env = "BLOCKDB_STATE")]
    state: Option<PathBuf>,
    /// Minimum number of the witnesses in the verifier keys that must have cosigned
    #[arg(long, value_name = "N", default_value_t = 0)]
    witnesses: usize,
    /// PEM file with the certificate of a time-stamping authority, which must confirm when the record existed
    #[cfg(feature = "server")]
    #[arg(long, value_name = "FILE")]
    timestamp_authority: Option<PathBuf>,
    /// Required origin of the log, NAME/DATABASE/COLLECTION
    #[arg(long, value_name = "ORIGIN")]
    origin: Option<String>,
    /// Required key of the record
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    of_answer: answer::Required,
}

impl Check {
    pub fn run(&self, output: &mut Output) -> Outcome {
        let trust = trust(self.verifier_key.as_deref(), self.state.as_deref())?;
        trust.require_key()?;
        for skipped in trust.keys().skipped() {
            note(
                output.format(),
                &format!("the verifier key {skipped} has an unknown type and was skipped"),
            );
        }
        let known = trust.keys().witness_count();
        if self.witnesses > known {
            return Err(Error::invalid(format!(
                "--witnesses requires {}, but the verifier keys contain {known}; add the keys of the witnesses to the file \
                 of --verifier-key",
                self.witnesses
            ))
            .into());
        }
        let bytes = input::read_full(&self.receipt, "receipt")?;
        if blockdb::proof::answer::is_answer(&bytes) {
            return self.run_on_answer(&bytes, &trust, output);
        }
        #[cfg(feature = "server")]
        if blockdb_evidence::is_html(&bytes) {
            return self.run_on_evidence(&bytes, &trust, output);
        }
        self.of_answer.refuse()?;
        let receipt = receipt::parse(&bytes, &self.receipt)?;
        let since = self.since.as_deref().map(read_checkpoint).transpose()?;
        let mut checked = self.check(&bytes, &receipt, since.as_deref(), &trust)?;
        let existed_before = self.existed_before(&receipt)?;
        if let Some(state) = &self.state {
            let progress = remember(&trust, state, &receipt, &checked)?;
            checked.since = checked.since.or(progress.map(progress_word));
        }
        if output.is_json() {
            return Ok(output.line(&json_line(&checked, existed_before.map(|(time, _)| time)))?);
        }
        let mut claims = self.claims(&checked, known);
        claims.extend(existed_before.map(|(time, authority)| {
            vec![
                "time".to_owned(),
                format!("the record existed before {time}, confirmed by {authority}"),
            ]
        }));
        output.rows(&[], claims)?;
        if checked.body_matches { output.record(&checked.record) } else { Ok(()) }
    }

    /// Checks the receipt. If it is valid and only lacks the consistency proof for `since`, the error names this reason.
    fn check(
        &self,
        bytes: &[u8],
        receipt: &Receipt,
        since: Option<&str>,
        trust: &Trust,
    ) -> Outcome<Checked> {
        let options = CheckOptions {
            since,
            origin: self.origin.as_deref(),
            key: self.key.as_deref(),
            witnesses_min: self.witnesses,
            known: None,
        };
        let error = match check_with(bytes, trust.keys(), options) {
            Ok(checked) => return Ok(checked),
            Err(error) => error,
        };
        let alone = CheckOptions { since: None, ..options };
        if let (Some(path), Some(held)) = (&self.since, since)
            && let Ok(held) = VerifiedCheckpoint::verify(held, trust.keys())
            && let Ok(checked) = check_with(bytes, trust.keys(), alone)
        {
            let held = held.checkpoint();
            let has_proof =
                receipt.since.as_ref().is_some_and(|proof| proof.held_size == held.size);
            let (held_log, log) = (LogName::of(&held.origin), LogName::of(&checked.origin));
            // A later log that is smaller, or that says it lacks these leaves, needs no proof to be refused.
            let is_open = match held_log.number.cmp(&log.number) {
                Ordering::Equal => held.size != checked.size,
                Ordering::Less => held.size < checked.size && may_contain(&checked, held.size),
                Ordering::Greater => held.size > checked.size,
            };
            let is_refused = error.code() == Code::IntegrityViolation;
            if held_log.name == log.name && is_refused && is_open && !has_proof {
                let path = quoted(&path.to_string_lossy());
                return Err(lacks_proof(&checked, held.size, &path).into());
            }
        }
        Err(Failure::of_receipt(error))
    }

    /// Returns the time before which the record existed, and the name of the authority that confirms it.
    #[cfg(feature = "server")]
    fn existed_before(&self, receipt: &Receipt) -> Outcome<Option<(Timestamp, String)>> {
        let Some(path) = &self.timestamp_authority else { return Ok(None) };
        match Authority::from_file(path)?.confirm(receipt) {
            Err(error) if error.code() == Code::IntegrityViolation => Err(Failure::Alarm(error)),
            confirmed => Ok(Some(confirmed?)),
        }
    }

    #[cfg(not(feature = "server"))]
    fn existed_before(&self, _: &Receipt) -> Outcome<Option<(Timestamp, String)>> {
        Ok(None)
    }

    /// The sentence about the relation to the checkpoint of `--since` or `--state`.
    fn history(&self, since: Option<&str>) -> Option<String> {
        let held = if self.since.is_some() { "your" } else { "the stored" };
        since.map(|since| match since {
            "ahead" => format!("the log only grew since {held} checkpoint"),
            "behind" => format!("the receipt is older than {held} checkpoint of the same log"),
            _ => format!("the log has the size and the root of {held} checkpoint"),
        })
    }

    /// The result as rows of claim and value.
    fn claims(&self, checked: &Checked, known: usize) -> Vec<Vec<String>> {
        let record = &checked.record;
        let mut claims = vec![
            ("record", {
                let (key, revision) = (&record.key, record.revision);
                format!("{key:?}, revision {revision}, of {}", checked.origin)
            }),
            ("in the log", {
                let (seq, size) = (record.seq, checked.size);
                format!("yes: leaf {seq} of {size} signed leaves")
            }),
            (
                "witnesses",
                match (checked.witnesses, known) {
                    (_, 0) => "none are configured".to_owned(),
                    (found, known) => format!("{found} of {known} configured witnesses signed"),
                },
            ),
            (
                "document",
                match checked.body_matches {
                    true => "matches the commitment in the leaf".to_owned(),
                    false => {
                        "not in the receipt, because it was erased or withheld; the leaf has its commitment"
                            .to_owned()
                    }
                },
            ),
        ];
        claims.extend(checked.replaces.as_ref().map(|began| ("log replaces", began.to_string())));
        if let Some(block) = checked.block {
            claims.push(("block", format!("the record is in block {block}")));
        }
        match checked.cose {
            "signed" => claims.push(("COSE receipt", "valid and signed".to_owned())),
            "path_holds" => claims.push((
                "COSE receipt",
                "valid, but no key is configured for its signature".to_owned(),
            )),
            _ => {}
        }
        claims.extend(self.history(checked.since).map(|says| ("history", says)));
        claims.push((
            "newest",
            "not proven: no receipt can tell whether a later revision exists".to_owned(),
        ));
        claims.into_iter().map(|(claim, says)| vec![claim.to_owned(), says]).collect()
    }
}

/// The result for one record in JSON.
fn json_line(checked: &Checked, existed_before: Option<Timestamp>) -> String {
    let mut line = checked.to_json();
    if let Some(time) = existed_before {
        line.truncate(line.len() - 1);
        line += &format!(",\"existed_before\":\"{time}\"}}");
    }
    line
}

/// Compares the receipt's checkpoint with the one of the same log in the file `state`, and stores the larger. Only the
/// receipt can contain the consistency proof between them.
fn remember(
    trust: &Trust,
    state: &Path,
    receipt: &Receipt,
    checked: &Checked,
) -> Outcome<Option<Progress>> {
    let note = TlogProof::parse(&receipt.proof)?.checkpoint;
    let mut missing = None;
    let is_first = trust.held(&checked.origin).is_none();
    let observed = trust.observe(&checked.origin, &note, |held, shown| match &receipt.since {
        Some(since) if since.held_size == held => Ok(since.path.clone()),
        // The smaller checkpoint is one of an earlier log.
        _ if is_first && held < shown && !may_contain(checked, held) => {
            Err(Error::new(Code::NotFound, "the log does not continue the earlier one"))
        }
        _ => {
            missing = Some(held);
            Err(Error::new(Code::Unavailable, "the receipt has no consistency proof"))
        }
    });
    match (observed, missing) {
        (Ok(observed), _) => Ok(observed.progress),
        (Err(_), Some(held)) => {
            Err(lacks_proof(checked, held, &quoted(&state.to_string_lossy())).into())
        }
        (Err(error), None) if trust.successor(&checked.origin).is_some() => {
            let advice = "check a receipt that you have kept since before that without --state";
            Err(Failure::of_receipt(error.note(advice)))
        }
        (Err(error), None) => Err(Failure::of_receipt(error)),
    }
}

/// Whether the log of the receipt can contain `size` leaves of an earlier log of its name.
fn may_contain(checked: &Checked, size: u64) -> bool {
    checked.replaces.as_ref().is_none_or(|began| began.may_contain(size))
}

/// The error for a valid receipt without a consistency proof from a checkpoint of `held` leaves, which `file` contains.
/// It is not evidence of a rewritten log, because most receipts are made without such a proof.
fn lacks_proof(checked: &Checked, held: u64, file: &str) -> Error {
    let collection = LogName::of(&checked.origin).collection();
    let (size, record) = (checked.size, &checked.record);
    let (key, revision) = (quoted(&record.key), record.revision);
    Error::new(
        Code::Unverified,
        format!(
            "the receipt is valid, but it has no consistency proof between its {size} leaves and the {held} leaves of \
             your checkpoint, so it does not show whether the log was rewritten; request a receipt made with: blockdb \
             prove {collection} {key} --revision {revision} --since {file} -o new.receipt"
        ),
    )
}
