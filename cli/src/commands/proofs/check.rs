//! `check`: verifies a receipt, an answer (a completeness proof), an evidence file or a period file. It
//! trusts only the verifier keys or the auditor's folder of the user. An `Assessment` is the verdict with its
//! findings. Each finding has a `topic`; `history` is the comparison with checkpoints that the user knows.

mod answer;
#[cfg(feature = "server")]
mod evidence;
#[cfg(feature = "server")]
mod folder;
#[cfg(feature = "server")]
mod period;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use blockdb::api::proofs::checkpoint_relation_name;
use blockdb::proof::assessment::{count_with_noun, describe_relation};
use blockdb::proof::{
    Assessment, CheckOptions, CheckStatus, Checkpoint, CheckpointRelation, ConsistencyProof,
    LogName, Reader, Receipt, Replacement, TlogProof, VerifierKeys,
};
use blockdb::unstable::system::Host;
use blockdb::{Checked, Code, Error, Reason, Record, Timestamp, Trust};
#[cfg(feature = "server")]
use blockdb_audit::timestamp::TimestampAuthority;
use blockdb_transfer::PeriodBound;
use blockdb_transfer::files::check_output_path;
use blockdb_transfer::steps::write_records;
use clap::Args;

use crate::args::shell_quote;
#[cfg(feature = "server")]
use crate::commands::proofs::auditor::AuditorFolderArg;
use crate::commands::proofs::prove::read_checkpoint;
use crate::commands::proofs::verifier_key::load_trust;
use crate::commands::proofs::{checkpoint, receipt, verdict};
use crate::exit::{CommandFailure, CommandResult};
use crate::input::{self, ProofInput};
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
pub struct CheckCommand {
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
    answer_requirements: answer::AnswerRequirements,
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
    /// The party that checks: its trusted keys, its clock and its requirements.
    checking_party: Reader<'a>,
    options: CheckOptions<'a>,
    /// Gives the verdict, and a signed checkpoint to store, to the auditor's folder, if there is one.
    save_checkpoint: SaveCheckpoint<'a>,
}

type SaveCheckpoint<'a> = &'a dyn Fn(&Assessment, &str) -> blockdb::Result<()>;

impl CheckRequest<'_> {
    /// Gives the checkpoint `signed_note` and the verdict of its file to the auditor's folder.
    fn remember_checkpoint(&self, signed_note: &str, assessment: &Assessment, output: &Output) {
        if let Err(error) = (self.save_checkpoint)(assessment, signed_note) {
            print_note(
                output.format(),
                &format!("your folder does not remember this file: {}", error.detail_with_place()),
            );
        }
    }
}

impl CheckCommand {
    pub fn run(&self, output: &mut Output) -> CommandResult {
        let Some(path) = &self.receipt else {
            return self.write_checker.iter().try_for_each(|path| write_checker(path, output));
        };
        let result = self.check_file(path, output);
        let Err(CommandFailure::AlarmWithAdvice(error) | CommandFailure::InvalidProof(error)) =
            &result
        else {
            return result;
        };
        // A file for another query is not a forgery, so it gets a verdict and status 1.
        let Some(assessment) = Assessment::from_other_query_error(error) else { return result };
        verdict::print_assessment(output, &assessment, Vec::new())?;
        if self.period_start().is_some() {
            print_note(output.format(), self.answer_requirements.other_period_advice());
        }
        verdict::exit_outcome(output, &assessment)
    }

    /// `--since` as the beginning of a period. A file with such a name still counts if it is a checkpoint.
    fn period_start(&self) -> Option<PeriodBound> {
        let since = self.since.as_deref()?;
        let start = PeriodBound::parse(since.to_str()?).ok()?;
        (!since.is_file() || read_checkpoint(since).is_err()).then_some(start)
    }

    /// `--since` as the file of a checkpoint.
    fn checkpoint_file(&self) -> Option<&Path> {
        self.since.as_deref().filter(|_| self.period_start().is_none())
    }

    /// Writes the records of a proven file, if the user has asked for this. Returns whether it has.
    fn export_records<I: Iterator<Item = blockdb::Result<Record>>>(
        &self,
        assessment: &Assessment,
        output: &mut Output,
        read_records: impl Fn() -> blockdb::Result<I>,
    ) -> CommandResult<bool> {
        let Some(path) = self.export.as_deref().filter(|_| assessment.is_proven()) else {
            return Ok(false);
        };
        let count = write_records(path, read_records)?;
        print_note(
            output.format(),
            &format!("{} has the {} of the file", path.display(), count_with_noun(count, "record")),
        );
        Ok(true)
    }

    fn check_file(&self, path: &Path, output: &mut Output) -> CommandResult {
        self.state.as_deref().map(check_output_path).transpose()?;
        if let Some(export) = &self.export {
            check_output_path(export)?;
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
        if let Some(folder) = self.auditor.open_if_applicable(self.verifier_key.is_some())? {
            return self.check_with_folder(&folder, path, output);
        }
        trust
            .require_key()
            .map_err(|error| error.note("or make a folder with `blockdb auditor init`"))?;
        self.check_with_reader(Reader::new(trust.keys()), &|_, _| Ok(()), path, output)
    }

    /// Checks the file against the keys of `reader`, with the check that fits the format of the file.
    fn check_with_reader(
        &self,
        reader: Reader<'_>,
        save_checkpoint: SaveCheckpoint<'_>,
        path: &Path,
        output: &mut Output,
    ) -> CommandResult {
        let keys = reader.keys;
        for skipped_key in keys.unsupported_keys() {
            print_note(
                output.format(),
                &format!("the verifier key {skipped_key} has an unknown type and was skipped"),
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
            read_checkpoint(file).map_err(|error| {
                if file.exists() {
                    error
                } else {
                    error.note("for a period, give a day such as 2026-03-01")
                }
            })
        });
        let since = since.transpose()?;
        let reader = Reader {
            now_us: Some(Host::real().clock.wall_us()),
            collection: self.collection.as_deref(),
            complete_until_us: self.answer_requirements.complete_until_us()?,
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
            ProofInput::Buffered(bytes) => bytes,
            #[cfg(feature = "server")]
            ProofInput::PeriodFile(source) => {
                return self.check_period_file(
                    source,
                    CheckRequest {
                        path,
                        bytes: &[],
                        checking_party: reader,
                        options,
                        save_checkpoint,
                    },
                    output,
                );
            }
            #[cfg(not(feature = "server"))]
            ProofInput::PeriodFile(_) => return Err(periods_unsupported_error().into()),
        };
        let request =
            CheckRequest { path, bytes, checking_party: reader, options, save_checkpoint };
        if blockdb::proof::answer::is_answer(bytes) {
            return self.check_completeness_proof(request, output);
        }
        #[cfg(feature = "server")]
        if blockdb_evidence::is_html(bytes) {
            return self.check_evidence_file(request, output);
        }
        self.check_receipt_file(request, output)
    }

    fn check_receipt_file(&self, request: CheckRequest<'_>, output: &mut Output) -> CommandResult {
        self.answer_requirements.reject_for_receipt(self.period_start())?;
        let receipt = receipt::parse(request.bytes, request.path)?;
        let signed_note = TlogProof::parse(&receipt.proof).map(|proof| proof.checkpoint);
        let state = self.open_state(request.checking_party.keys)?;
        let has_state = state
            .as_ref()
            .zip(signed_note.as_ref().ok())
            .is_some_and(|(it, note)| it.has_checkpoint_for(note));
        let assessment_result = Reader { has_state, ..request.checking_party }
            .check_receipt(request.bytes, request.options);
        let checked =
            assessment_result.and_then(|(verdict, assessment)| Checked::of(verdict, assessment));
        let mut checked = checked.map_err(|error| match error.reason() {
            Some(Reason::OtherQuestion) => CommandFailure::AlarmWithAdvice(error),
            _ => CommandFailure::from_receipt_error(error),
        })?;
        let signed_note = signed_note?;
        let mut existed_before = None;
        if checked.assessment.is_proven() {
            if let Some((time, authority)) = self.verify_time_stamp(&receipt)? {
                checked.assessment.add_time_stamp(time, &authority);
                checked.assessment.check_commit_times([(checked.record.timestamp, time)]);
                existed_before = Some(time);
            }
            if let Some(state) = &state {
                let proof = receipt.since.as_ref();
                let replaced_log = checked.replaces.as_ref();
                let checkpoint_relation = state.compare_and_store(
                    &signed_note,
                    proof,
                    replaced_log,
                    &mut checked.assessment,
                )?;
                checked.since = checked.since.or(checkpoint_relation.map(checkpoint_relation_name));
            }
        }
        let assessment = &checked.assessment;
        request.remember_checkpoint(&signed_note, assessment, output);
        verdict::print_assessment(output, assessment, detail_rows(&checked))?;
        self.export_records(assessment, output, || {
            Ok(checked.body_matches.then(|| Ok(checked.record.clone())).into_iter())
        })?;
        if assessment.is_proven() && output.is_json() {
            output.write_line(&json_line(&checked, existed_before))?;
        } else if assessment.is_proven() && checked.body_matches {
            output.write_record(&checked.record)?;
        }
        self.suggest_prove_command(&checked, output);
        verdict::exit_outcome(output, assessment)
    }

    /// Prints the command for a receipt that can be compared with the user's checkpoint, if this one cannot.
    fn suggest_prove_command(&self, checked: &Checked, output: &Output) {
        let missing_proof =
            checked.assessment.deciding().filter(|it| it.standing == CheckStatus::Open);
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
    fn open_state(&self, keys: &VerifierKeys) -> CommandResult<Option<StoredCheckpoints>> {
        let Some(path) = &self.state else { return Ok(None) };
        let file = Some((Host::real().vfs, path.clone()));
        let trust = Trust::new(keys.without_requirements().into_owned(), file)?;
        Ok(Some(StoredCheckpoints { trust, path: path.clone() }))
    }

    /// Returns the time before which the record existed, and the name of the authority that confirms it.
    #[cfg(feature = "server")]
    fn verify_time_stamp(&self, receipt: &Receipt) -> CommandResult<Option<(Timestamp, String)>> {
        let Some(path) = &self.timestamp_authority else { return Ok(None) };
        match TimestampAuthority::from_file(path)?.confirm(receipt) {
            Err(error) if error.code() == Code::IntegrityViolation => {
                Err(CommandFailure::AlarmWithAdvice(error))
            }
            result => Ok(Some(result?)),
        }
    }

    #[cfg(not(feature = "server"))]
    fn verify_time_stamp(&self, _: &Receipt) -> CommandResult<Option<(Timestamp, String)>> {
        Ok(None)
    }
}

#[cfg(feature = "server")]
fn write_checker(path: &Path, output: &mut Output) -> CommandResult {
    crate::files::write(path, blockdb_evidence::checker_page().as_bytes())?;
    let text = format!("the checker is in {}; open it in a browser", path.display());
    print_note(output.format(), &text);
    Ok(())
}

#[cfg(not(feature = "server"))]
fn write_checker(_: &Path, _: &mut Output) -> CommandResult {
    Err(Error::new(Code::Unsupported, "this build has no checker; use one with the server").into())
}

#[cfg(not(feature = "server"))]
pub fn periods_unsupported_error() -> Error {
    Error::new(Code::Unsupported, "this build cannot read a period file; use one with the server")
}

/// The failure for an error in the check of a completeness proof, an evidence file or a period file.
pub fn to_command_failure(error: Error) -> CommandFailure {
    if error.code() != Code::IntegrityViolation {
        return error.into();
    }
    match error.reason() {
        // The advice about keys fits only an error of the checkpoint.
        Some(Reason::UnknownSigner | Reason::InvalidCheckpoint) => {
            CommandFailure::InvalidProof(error)
        }
        // The file can be genuine, but it is for another query or another history of the log.
        Some(Reason::OtherQuestion | Reason::OtherHistory) => {
            CommandFailure::AlarmWithAdvice(error)
        }
        _ => CommandFailure::AlarmWithAdvice(
            error.note("this file proves nothing; keep it, and ask its sender"),
        ),
    }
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
        checkpoint::parse_note(note).is_ok_and(|presented_checkpoint| {
            self.trust.remembered_checkpoint(&presented_checkpoint.origin).is_some()
        })
    }

    /// Compares the checkpoint `note` of a proven file with the stored one of its name, and stores the larger.
    /// Only the file can contain the consistency `proof` between them. Returns whether `note` is ahead of the
    /// stored checkpoint, behind it, or the same.
    fn compare_and_store(
        &self,
        note: &str,
        proof: Option<&ConsistencyProof>,
        replaced_log: Option<&Replacement>,
        assessment: &mut Assessment,
    ) -> CommandResult<Option<CheckpointRelation>> {
        let Checkpoint { origin, size, .. } = checkpoint::parse_note(note)?;
        let mut unproven_size = None;
        let is_new_origin = self.trust.remembered_checkpoint(&origin).is_none();
        let observed = self.trust.verify_and_remember(
            &origin,
            note,
            |stored_size, presented_size| match proof {
                Some(proof) if proof.held_size == stored_size => Ok(proof.path.clone()),
                // The smaller checkpoint is one of an earlier log.
                _ if is_new_origin
                    && stored_size < presented_size
                    && replaced_log.is_some_and(|it| !it.may_contain(stored_size)) =>
                {
                    Err(Error::new(Code::NotFound, "the log does not continue the earlier one"))
                }
                _ => {
                    unproven_size = Some(stored_size);
                    Err(Error::new(Code::Unavailable, "the file has no consistency proof"))
                }
            },
        );
        match (observed, unproven_size) {
            (Ok(observed), _) => {
                if let Some(progress) = observed.progress {
                    assessment.add_requirement(
                        "history",
                        CheckStatus::Proven,
                        describe_relation(progress, "the stored"),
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
                assessment.add_requirement("history", CheckStatus::Open, text);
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
