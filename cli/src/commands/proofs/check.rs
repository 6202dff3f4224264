//! `check`: verifies a receipt, an answer (a completeness proof), an evidence file or a period file. It trusts only
//! the verifier keys or the auditor's folder of the user.

mod answer;
#[cfg(feature = "server")]
mod evidence;
#[cfg(feature = "server")]
mod period;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use blockdb::api::proofs::progress_word;
use blockdb::hosting::system::Host;
use blockdb::proof::assessment::{counted, relation};
use blockdb::proof::{
    Assessment, CheckOptions, Checkpoint, ConsistencyProof, LogName, Progress, Reader, Receipt,
    Replacement, Standing, TlogProof, VerifierKeys,
};
use blockdb::{Checked, Code, Error, Reason, Record, Timestamp, Trust};
#[cfg(feature = "server")]
use blockdb_audit::timestamp::Authority;
use blockdb_transfer::When;
use blockdb_transfer::files::check_output;
use blockdb_transfer::steps::write_records;
use clap::Args;

use crate::args::shell_quote;
#[cfg(feature = "server")]
use crate::commands::proofs::auditor::{self, AuditorFolderArg};
use crate::commands::proofs::prove::read_checkpoint;
use crate::commands::proofs::verifier_key::load_trust;
use crate::commands::proofs::{checkpoint, receipt, verdict};
use crate::exit::{CommandFailure, Outcome};
use crate::input::{self, Proof};
use crate::output::{Output, print_note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb check march.period --since 2026-03-01 --until 2026-03-31
  blockdb check march.period --export march.csv
  blockdb check e-1.receipt --verifier-key auditor.key --key e-1
  blockdb check case-17.html --verifier-key auditor.key
  blockdb check a.answer --verifier-key auditor.key --collection pay --totals
  blockdb check a.answer --verifier-key auditor.key --filter '{\"customer\": 17}'
  blockdb check --write-checker checker.html

Require what you have asked for, with the options that have made the file.

Without --verifier-key, check uses the folder of blockdb auditor init. If the
file is newer than the history in that folder, check verifies the new part of
the database first. Nothing else needs a database or a network.

A file of verifier keys can also hold required witnesses and checkpoints. A
checkpoint there or in --since needs a proof that was made with it: by prove or
evidence with --verifier-key. With --state, the last checkpoint of each log is
stored, and later receipts must be consistent with it. For an evidence file,
--key and --timestamp-authority apply to each record.

Exit status: 0 proven, 1 not proven (the file is for another query, ends before
your period does, lacks witnesses or a time stamp, is not compared with your
checkpoint, or has a changed page around valid data), 2 not a proof, 3 a changed
or forged file, or a second history.")]
pub struct Check {
    /// Receipt in CBOR or JSON, completeness proof, evidence file in HTML, period file, or - for standard input
    #[arg(required_unless_present = "write_checker")]
    receipt: Option<PathBuf>,
    /// Trusted verifier keys: one key, or a file with keys, required witnesses and checkpoints
    #[arg(long, value_name = "KEY|FILE", env = "BLOCKDB_VERIFIER_KEY")]
    verifier_key: Option<OsString>,
    #[cfg(feature = "server")]
    #[command(flatten)]
    auditor: AuditorFolderArg,
    /// Beginning of the required period, such as 2026-03-01. Or a checkpoint that you have stored: fail if the log was rewritten since
    #[arg(long, value_name = "TIME|FILE")]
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
    /// Required collection
    #[arg(long, value_name = "NAME")]
    collection: Option<String>,
    /// Required origin of the log, NAME/DATABASE/COLLECTION
    #[arg(long, value_name = "ORIGIN")]
    origin: Option<String>,
    /// Required key of the record
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    of_answer: answer::AnswerRequirements,
    /// Write the records to this file if they are proven: JSON lines, or CSV or Parquet by its name
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// Instead of a check, write the checker: a page that checks files in a browser
    #[arg(long, value_name = "FILE", conflicts_with = "receipt")]
    write_checker: Option<PathBuf>,
}

/// A file to check, and what the user requires of it.
#[derive(Clone, Copy)]
struct CheckRequest<'a> {
    path: &'a Path,
    bytes: &'a [u8],
    reader: Reader<'a>,
    options: CheckOptions<'a>,
    /// Stores a signed checkpoint in the auditor's folder, if there is one.
    save_checkpoint: SaveCheckpoint<'a>,
}

type SaveCheckpoint<'a> = &'a dyn Fn(&str) -> blockdb::Result<()>;

impl CheckRequest<'_> {
    /// Saves the checkpoint `signed_note`, if its file is proven and belongs to the history that the user has
    /// verified.
    fn save_if_proven(&self, signed_note: &str, assessment: &Assessment, output: &Output) {
        if assessment.is_proven()
            && assessment.warnings().all(|it| it.topic != "history")
            && let Err(error) = (self.save_checkpoint)(signed_note)
        {
            print_note(
                output.format(),
                &format!("your folder does not remember this file: {}", error.detail_with_place()),
            );
        }
    }
}

impl Check {
    pub fn run(&self, output: &mut Output) -> Outcome {
        let Some(path) = &self.receipt else {
            return self.write_checker.iter().try_for_each(|path| write_checker(path, output));
        };
        let result = self.check(path, output);
        let Err(CommandFailure::Alarm(error) | CommandFailure::InvalidProof(error)) = &result
        else {
            return result;
        };
        // A file for another query is not a forgery, so it gets a verdict and status 1.
        let Some(assessment) = Assessment::of_other_question(error) else { return result };
        verdict::show(output, &assessment, Vec::new())?;
        if self.period_start().is_some() {
            print_note(
                output.format(),
                "if the file was made with --time-zone or --time, give the same here",
            );
        }
        verdict::finish(output, &assessment)
    }

    /// `--since` as the beginning of a period. A file with such a name still counts if it is a checkpoint.
    fn period_start(&self) -> Option<When> {
        let since = self.since.as_deref()?;
        let start = When::parse(since.to_str()?).ok()?;
        (!since.is_file() || read_checkpoint(since).is_err()).then_some(start)
    }

    /// `--since` as the file of a checkpoint.
    fn checkpoint_file(&self) -> Option<&Path> {
        self.since.as_deref().filter(|_| self.period_start().is_none())
    }

    /// Writes the records of a proven file, if the user has asked for this. Returns whether it has.
    fn export<I: Iterator<Item = blockdb::Result<Record>>>(
        &self,
        assessment: &Assessment,
        output: &mut Output,
        read: impl Fn() -> blockdb::Result<I>,
    ) -> Outcome<bool> {
        let Some(path) = self.export.as_deref().filter(|_| assessment.is_proven()) else {
            return Ok(false);
        };
        let count = write_records(path, read)?;
        print_note(
            output.format(),
            &format!("{} has the {} of the file", path.display(), counted(count, "record")),
        );
        Ok(true)
    }

    fn check(&self, path: &Path, output: &mut Output) -> Outcome {
        self.state.as_deref().map(check_output).transpose()?;
        if let Some(export) = &self.export {
            check_output(export)?;
            if export == Path::new("-")
                || export
                    .canonicalize()
                    .is_ok_and(|it| path.canonicalize().is_ok_and(|input_path| input_path == it))
            {
                return Err(Error::invalid(
                    "--export needs the name of another file than the checked one",
                )
                .into());
            }
        }
        let trust = load_trust(self.verifier_key.as_deref(), None)?;
        #[cfg(feature = "server")]
        if let Some(folder) = self.auditor.find(self.verifier_key.is_some())? {
            let keys = folder.trusted_keys()?;
            let reader = Reader { memory: Some(&folder), ..Reader::new(&keys) };
            return self
                .check_with_reader(reader, &|note| folder.save_checkpoint(note), path, output)
                .map_err(|it| auditor::with_folder_advice(it, &folder));
        }
        trust
            .require_key()
            .map_err(|error| error.note("or make a folder with `blockdb auditor init`"))?;
        self.check_with_reader(Reader::new(trust.keys()), &|_| Ok(()), path, output)
    }

    /// Checks the file against the keys of `reader`, with the check that fits the format of the file.
    fn check_with_reader(
        &self,
        reader: Reader<'_>,
        save_checkpoint: SaveCheckpoint<'_>,
        path: &Path,
        output: &mut Output,
    ) -> Outcome {
        let keys = reader.keys;
        for skipped in keys.skipped() {
            print_note(
                output.format(),
                &format!("the verifier key {skipped} has an unknown type and was skipped"),
            );
        }
        let witness_count = keys.witness_count();
        if self.witnesses > witness_count {
            return Err(Error::invalid(format!(
                "--witnesses requires {}, but the verifier keys contain {witness_count}; add the keys of the witnesses to the file \
                 of --verifier-key",
                self.witnesses
            ))
            .into());
        }
        let proof = input::open_proof(path)?;
        let since = self.checkpoint_file().map(|file| {
            read_checkpoint(file).map_err(|error| match file.exists() {
                true => error,
                false => error.note("for a period, give a day such as 2026-03-01"),
            })
        });
        let since = since.transpose()?;
        let reader = Reader {
            now_us: Some(Host::real().clock.wall_us()),
            collection: self.collection.as_deref(),
            complete_until_us: self.of_answer.complete_until_us()?,
            ..reader
        };
        let options = CheckOptions {
            since: since.as_deref(),
            origin: self.origin.as_deref(),
            key: self.key.as_deref(),
            witnesses_min: self.witnesses,
            known: None,
        };
        let bytes = &match proof {
            Proof::Buffered(bytes) => bytes,
            #[cfg(feature = "server")]
            Proof::Period(source) => {
                return self.run_on_period(
                    source,
                    CheckRequest { path, bytes: &[], reader, options, save_checkpoint },
                    output,
                );
            }
            #[cfg(not(feature = "server"))]
            Proof::Period(_) => return Err(no_periods().into()),
        };
        let request = CheckRequest { path, bytes, reader, options, save_checkpoint };
        if blockdb::proof::answer::is_answer(bytes) {
            return self.run_on_answer(request, output);
        }
        #[cfg(feature = "server")]
        if blockdb_evidence::is_html(bytes) {
            return self.run_on_evidence(request, output);
        }
        self.run_on_receipt(request, output)
    }

    fn run_on_receipt(&self, request: CheckRequest<'_>, output: &mut Output) -> Outcome {
        self.of_answer.reject_for_receipt(self.period_start())?;
        let receipt = receipt::parse(request.bytes, request.path)?;
        let signed_note = TlogProof::parse(&receipt.proof).map(|proof| proof.checkpoint);
        let state = self.open_state(request.reader.keys)?;
        let has_state = state
            .as_ref()
            .zip(signed_note.as_ref().ok())
            .is_some_and(|(it, note)| it.has_checkpoint_for(note));
        let assessed =
            Reader { has_state, ..request.reader }.receipt(request.bytes, request.options);
        let checked = assessed.and_then(|(verdict, assessment)| Checked::of(verdict, assessment));
        let mut checked = checked.map_err(|error| match error.reason() {
            Some(Reason::OtherQuestion) => CommandFailure::Alarm(error),
            _ => CommandFailure::from_receipt_error(error),
        })?;
        let signed_note = signed_note?;
        let mut existed_before = None;
        if checked.assessment.is_proven() {
            if let Some((time, authority)) = self.existed_before(&receipt)? {
                checked.assessment.stamped(time, &authority);
                checked.assessment.dated([(checked.record.timestamp, time)]);
                existed_before = Some(time);
            }
            if let Some(state) = &state {
                let proof = receipt.since.as_ref();
                let replaces = checked.replaces.as_ref();
                let progress =
                    state.observe(&signed_note, proof, replaces, &mut checked.assessment)?;
                checked.since = checked.since.or(progress.map(progress_word));
            }
        }
        let assessment = &checked.assessment;
        request.save_if_proven(&signed_note, assessment, output);
        verdict::show(output, assessment, detail_rows(&checked))?;
        self.export(assessment, output, || {
            Ok(checked.body_matches.then(|| Ok(checked.record.clone())).into_iter())
        })?;
        if assessment.is_proven() && output.is_json() {
            output.line(&json_line(&checked, existed_before))?;
        } else if assessment.is_proven() && checked.body_matches {
            output.record(&checked.record)?;
        }
        self.suggest_prove_command(&checked, output);
        verdict::finish(output, assessment)
    }

    /// Prints the command for a receipt that can be compared with the user's checkpoint, if this one cannot.
    fn suggest_prove_command(&self, checked: &Checked, output: &Output) {
        let missing_proof =
            checked.assessment.deciding().filter(|it| it.standing == Standing::Open);
        if self.origin.is_some()
            || self.state.is_some()
            || missing_proof.is_none_or(|it| it.topic != "history")
        {
            return;
        }
        if let Some(file) = self.since.as_deref().or(self.verifier_key.as_deref().map(Path::new)) {
            let file = shell_quote(&file.to_string_lossy());
            let record = &checked.record;
            let collection = LogName::of(&checked.origin).collection();
            let key = shell_quote(&record.key);
            let command = format!(
                "blockdb prove {collection} {key} --revision {} --since {file} -o new.receipt",
                record.revision
            );
            print_note(output.format(), &format!("request a receipt made with: {command}"));
        }
    }

    /// Opens the file of `--state`. The assessment has compared the checkpoints in `keys` already.
    fn open_state(&self, keys: &VerifierKeys) -> Outcome<Option<StoredCheckpoints>> {
        let Some(path) = &self.state else { return Ok(None) };
        let file = Some((Host::real().vfs, path.clone()));
        let trust = Trust::new(keys.without_requirements().into_owned(), file)?;
        Ok(Some(StoredCheckpoints { trust, path: path.clone() }))
    }

    /// Returns the time before which the record existed, and the name of the authority that confirms it.
    #[cfg(feature = "server")]
    fn existed_before(&self, receipt: &Receipt) -> Outcome<Option<(Timestamp, String)>> {
        let Some(path) = &self.timestamp_authority else { return Ok(None) };
        match Authority::from_file(path)?.confirm(receipt) {
            Err(error) if error.code() == Code::IntegrityViolation => {
                Err(CommandFailure::Alarm(error))
            }
            confirmed => Ok(Some(confirmed?)),
        }
    }

    #[cfg(not(feature = "server"))]
    fn existed_before(&self, _: &Receipt) -> Outcome<Option<(Timestamp, String)>> {
        Ok(None)
    }
}

#[cfg(feature = "server")]
fn write_checker(path: &Path, output: &mut Output) -> Outcome {
    crate::files::write(path, blockdb_evidence::checker_page().as_bytes())?;
    let text = format!("the checker is in {}; open it in a browser", path.display());
    print_note(output.format(), &text);
    Ok(())
}

#[cfg(not(feature = "server"))]
fn write_checker(_: &Path, _: &mut Output) -> Outcome {
    Err(Error::new(Code::Unsupported, "this build has no checker; use one with the server").into())
}

#[cfg(not(feature = "server"))]
pub fn no_periods() -> Error {
    Error::new(Code::Unsupported, "this build cannot read a period file; use one with the server")
}

/// The rows that are printed below the verdict of a receipt.
fn detail_rows(checked: &Checked) -> Vec<(&'static str, String)> {
    let key = &checked.record.key;
    let revision = checked.record.revision;
    let mut rows = vec![("record", format!("{key:?}, revision {revision}, of {}", checked.origin))];
    rows.extend(
        checked.replaces.as_ref().map(|replacement| ("log replaces", replacement.to_string())),
    );
    rows.extend(checked.block.map(|block| ("block", format!("the record is in block {block}"))));
    let cose = match checked.cose {
        "signed" => Some("valid and signed"),
        "path_holds" => Some("valid, but no key is configured for its signature"),
        _ => None,
    };
    rows.extend(cose.map(|text| ("COSE receipt", text.to_owned())));
    rows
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

/// The file of `--state`.
struct StoredCheckpoints {
    trust: Trust,
    path: PathBuf,
}

impl StoredCheckpoints {
    /// Whether it has a checkpoint of the log of `note`.
    fn has_checkpoint_for(&self, note: &str) -> bool {
        checkpoint::parse_note(note)
            .is_ok_and(|presented| self.trust.held(&presented.origin).is_some())
    }

    /// Compares the checkpoint `note` of a proven file with the stored one of its name, and stores the larger. Only the file can
    /// contain the consistency `proof` between them.
    fn observe(
        &self,
        note: &str,
        proof: Option<&ConsistencyProof>,
        replaces: Option<&Replacement>,
        assessment: &mut Assessment,
    ) -> Outcome<Option<Progress>> {
        let Checkpoint { origin, size, .. } = checkpoint::parse_note(note)?;
        let mut unproven_size = None;
        let is_first = self.trust.held(&origin).is_none();
        let observed =
            self.trust.observe(&origin, note, |stored_size, presented_size| match proof {
                Some(proof) if proof.held_size == stored_size => Ok(proof.path.clone()),
                // The smaller checkpoint is one of an earlier log.
                _ if is_first
                    && stored_size < presented_size
                    && replaces.is_some_and(|it| !it.may_contain(stored_size)) =>
                {
                    Err(Error::new(Code::NotFound, "the log does not continue the earlier one"))
                }
                _ => {
                    unproven_size = Some(stored_size);
                    Err(Error::new(Code::Unavailable, "the file has no consistency proof"))
                }
            });
        match (observed, unproven_size) {
            (Ok(observed), _) => {
                if let Some(progress) = observed.progress {
                    assessment.require(
                        "history",
                        Standing::Proven,
                        relation(progress, "the stored"),
                    );
                }
                Ok(observed.progress)
            }
            (Err(_), Some(stored_size)) => {
                let file = shell_quote(&self.path.to_string_lossy());
                let text = format!(
                    "it is not compared with the stored checkpoint: it has no consistency proof between its {size} entries and the \
                     stored {stored_size}; request a new one made with `blockdb prove --since {file}`"
                );
                assessment.require("history", Standing::Open, text);
                Ok(None)
            }
            (Err(error), None) if self.trust.successor(&origin).is_some() => {
                let advice = "check a receipt that you have kept since before that without --state";
                Err(CommandFailure::from_receipt_error(error.note(advice)))
            }
            (Err(error), None) => Err(CommandFailure::from_receipt_error(error)),
        }
    }
}
