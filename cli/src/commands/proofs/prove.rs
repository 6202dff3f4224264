//! `prove`: writes the receipt of a record, or an answer, which proves that a query result is complete.

mod answer;

use std::path::{Path, PathBuf};

use blockdb::api::trust::{is_state_file, trusted_note_in_state_file};
use blockdb::api::witnessed::{IssuedProof, ProofRecipient};
use blockdb::proof::{Receipt, VerifierKeys};
use blockdb::{Code, Error, ProveOptions};
use blockdb_transfer::steps::input_display_name;
use clap::{ArgGroup, Args};

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::files;
use crate::input;
use crate::output::{Output, OutputFormat, print_note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb prove events e-1 -o e-1.receipt
  blockdb verifier-key > auditor.key
  blockdb check e-1.receipt --verifier-key auditor.key

A receipt contains the record and its proof. Anyone with the verifier key can check it offline. The
format is CBOR, or JSON with --output json. If the record is not in a signed block yet, it is sealed
and signed first, which needs write access. Otherwise read access is enough. If another process has
the database open without sharing it, records that it has not signed yet become provable after at
most a minute. A receipt never proves that a revision is the newest.

A collection with provable=true also gives completeness proofs, which show that nothing was left out:
  blockdb prove payments p-17 --newest -o a.answer
  blockdb prove payments --filter '{\"customer\": 17}' --totals -o a.answer

A filter has equalities on the first fields of a provable index, and at most one range or $prefix on
the next one. It can also be such a condition on $key. A completeness proof is always CBOR.")]
#[command(group = ArgGroup::new("question").args(["newest", "history", "filter"]).conflicts_with_all(["revision", "block", "cose"]))]
pub struct ProveCommand {
    /// Name of the collection
    name: String,
    /// Key of the record
    #[arg(required_unless_present = "filter", conflicts_with = "filter")]
    key: Option<String>,
    /// Revision number; the newest revision by default
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
    /// Checkpoint that the auditor has stored, or their file of keys or state: add a proof that the log only grew since then
    #[arg(long, value_name = "FILE")]
    since: Option<PathBuf>,
    /// The reader's file: make a proof that their check accepts, with their witnesses and from their checkpoint
    #[arg(long, value_name = "FILE", conflicts_with = "since")]
    verifier_key: Option<PathBuf>,
    /// Add the header of the record's block, and its proof
    #[arg(long)]
    block: bool,
    /// Add a COSE receipt (RFC 9942); needs write access to the database
    #[arg(long)]
    cose: bool,
    #[command(flatten)]
    query: answer::AnswerArgs,
    /// File to write instead of standard output; an existing file is overwritten
    #[arg(short, long = "out", value_name = "FILE|-")]
    out: Option<PathBuf>,
}

impl ProveCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let output_path = self.out.as_deref().filter(|output_path| *output_path != Path::new("-"));
        let Some(key) = self.key.as_deref().filter(|_| !self.query.wants_completeness_proof())
        else {
            return self.prove_completeness(cli, output_path, output);
        };
        if output_path.is_none() && output.is_terminal() && !output.is_json() {
            return Err(Error::invalid(
                "a receipt is binary and cannot be shown in a terminal: write it to a file with -o FILE, or use \
                 --output json",
            )
            .into());
        }
        let since = self
            .since
            .as_deref()
            .map(|path| self.since_checkpoint(cli, path))
            .transpose()?
            .flatten();
        let revision = self.revision;
        let block = self.block;
        let cose = self.cose;
        let receipt =
            self.make_receipt(cli, key, &ProveOptions { revision, since, block, cose })?;
        let bytes = match output.format() {
            OutputFormat::Table => receipt,
            OutputFormat::Json => {
                format!("{}\n", Receipt::decode(&receipt)?.to_json()).into_bytes()
            }
        };
        let Some(path) = output_path else { return Ok(output.write_raw(&bytes)?) };
        files::write(path, &bytes)?;
        let file_name = path.display();
        print_note(
            cli.output,
            &format!("the receipt of {key:?}, {} bytes, is in {file_name}", bytes.len()),
        );
        Ok(())
    }

    /// The checkpoint in the file `path`. `None` for an auditor's file or a state file without one of this collection, whose owner needs no proof.
    fn since_checkpoint(&self, cli: &Cli, path: &Path) -> CommandResult<Option<String>> {
        let text = read_note_text(path)?;
        let origin = || CommandResult::Ok(cli.open_for_reading()?.collection(&self.name).origin()?);
        if is_state_file(&text) {
            return Ok(trusted_note_in_state_file(&text, path, &origin()?)?);
        }
        match VerifierKeys::parse(&text) {
            Ok(keys) => Ok(keys.kept_checkpoint_for(&origin()?).map(|stored| stored.note.clone())),
            Err(_) => Ok(Some(validate_checkpoint(text, path)?)),
        }
    }

    fn make_receipt(&self, cli: &Cli, key: &str, options: &ProveOptions) -> CommandResult<Vec<u8>> {
        let keys = self.recipient_keys()?;
        let prove = |db: &blockdb::Db| {
            let recipient = proof_recipient(db, keys.as_ref());
            recipient.issue_receipt(&db.collection(&self.name), key, options)
        };
        if self.cose {
            return Ok(warn_if_unwitnessed(cli.run_with_write_access(|db| Ok(prove(db)?))?, cli));
        }
        let try_read_only = |db: &blockdb::Db| match prove(db) {
            Err(error) if error.code() == Code::ReadOnly => Ok(None),
            result => result.map(Some),
        };
        Ok(warn_if_unwitnessed(cli.read_or_sign_if_needed(try_read_only, prove)?, cli))
    }

    fn recipient_keys(&self) -> blockdb::Result<Option<VerifierKeys>> {
        self.verifier_key.as_ref().map(VerifierKeys::from_file).transpose()
    }
}

/// The reader with these `keys`, for whom `db` makes a proof.
pub fn proof_recipient<'a>(db: &blockdb::Db, keys: Option<&'a VerifierKeys>) -> ProofRecipient<'a> {
    ProofRecipient { keys, has_server: !db.is_embedded() }
}

/// Returns the proof, after a note if it lacks the witnesses.
pub fn warn_if_unwitnessed<T>(issued: IssuedProof<T>, cli: &Cli) -> T {
    if issued.lacks_witnesses {
        let missing_witnesses_advice =
            ProofRecipient { keys: None, has_server: cli.url().is_some() }
                .missing_witnesses_advice();
        print_note(
            cli.output,
            &format!(
                "the witnesses have not signed this file, so a reader who requires them refuses it; {missing_witnesses_advice}"
            ),
        );
    }
    issued.proof
}

/// Reads a stored checkpoint as text. Editors and shells may have changed the encoding, the line ends and the end of the
/// file; this restores the original. The signatures are not checked here.
pub fn read_checkpoint(path: &Path) -> blockdb::Result<String> {
    validate_checkpoint(read_note_text(path)?, path)
}

fn read_note_text(path: &Path) -> blockdb::Result<String> {
    let text = input::read_text(path, "checkpoint")?;
    Ok(format!("{}\n", text.replace("\r\n", "\n").trim_end()))
}

fn validate_checkpoint(text: String, path: &Path) -> blockdb::Result<String> {
    match super::checkpoint::parse_note(&text) {
        Ok(_) => Ok(text),
        Err(error) => Err(Error::invalid(format!(
            "{} is not a checkpoint, or it is damaged: {}",
            input_display_name(path).display(),
            error.detail()
        ))),
    }
}
