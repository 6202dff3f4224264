//! `prove` for a query: writes a completeness proof (`Answer` in the API) for its result.

use std::path::Path;

use blockdb::api::witnessed::IssuedProof;
use blockdb::proof::answer::AnswerDecoder;
use blockdb::unstable::system::Host;
use blockdb::{Code, Db, Document, Error, ProveFindOptions, doc};
use clap::Args;

use super::{ProveCommand, proof_recipient, warn_if_unwitnessed};
use crate::args::Cli;
use crate::commands::records::find::parse_filter;
use crate::exit::CommandResult;
use crate::files;
use crate::output::{Output, print_note, print_type_mismatch_notes};

/// The options that ask for an answer.
#[derive(Args, Debug)]
pub struct AnswerArgs {
    /// Prove that this is the newest revision of the key, or that the key is absent
    #[arg(long)]
    newest: bool,
    /// Prove all revisions of the key
    #[arg(long)]
    history: bool,
    /// Prove all records of this filter, instead of a key
    #[arg(long, value_name = "JSON")]
    filter: Option<String>,
    /// Prove only the count of these records, and their sum if the index has one
    #[arg(long, requires = "filter", conflicts_with = "key")]
    totals: bool,
    /// Prove the count and the sum of this field
    #[arg(long, value_name = "FIELD", requires = "filter", conflicts_with = "key")]
    sum: Option<String>,
    /// Prove the result as of this position in the log
    #[arg(long, value_name = "SEQ", requires = "question")]
    as_of_seq: Option<u64>,
    /// Use the last statement that witnesses have cosigned, or else the last one; this writes nothing
    #[arg(long, requires = "question")]
    last: bool,
}

impl AnswerArgs {
    /// Whether the user wants an answer, and not a receipt.
    pub fn wants_completeness_proof(&self) -> bool {
        self.newest || self.history || self.filter.is_some() || self.totals || self.sum.is_some()
    }
}

impl ProveCommand {
    pub(super) fn prove_completeness(
        &self,
        cli: &Cli,
        output_path: Option<&Path>,
        output: &mut Output,
    ) -> CommandResult {
        if output_path.is_none() && output.is_terminal() {
            return Err(Error::invalid("a completeness proof is binary and cannot be shown in a terminal: write it to a file with -o FILE").into());
        }
        let AnswerArgs { history, totals, as_of_seq, last, .. } = self.query;
        let filter = match &self.query.filter {
            Some(text) => Document::from_value(&parse_filter(text)?)?,
            None => doc! { "$key": self.key.clone() },
        };
        let since = self
            .since
            .as_deref()
            .map(|path| self.since_checkpoint(cli, path))
            .transpose()?
            .flatten();
        let options = ProveFindOptions {
            history,
            totals,
            sum: self.query.sum.clone(),
            as_of_seq,
            since,
            last,
        };
        let keys = self.recipient_keys()?;
        let prove = |db: &Db| {
            let collection = db.collection(&self.name);
            #[cfg(feature = "server")]
            blockdb_evidence::require_readable_times(
                &collection,
                &blockdb_evidence::Selection {
                    filter: filter.to_object(),
                    as_of_seq,
                    all_revisions: history,
                    ..Default::default()
                },
            )?;
            let answer = proof_recipient(db, keys.as_ref()).issue_completeness_proof(
                &collection,
                &filter,
                &options,
            )?;
            // Warn if the filter misses records only because their values have another type.
            if self.query.filter.is_some() && !filter.to_object().contains("$key") {
                print_type_mismatch_notes(&collection.find(filter.clone())?, cli.output);
            }
            Ok::<_, Error>(answer)
        };
        let try_read_only = |db: &Db| match prove(db) {
            Err(error) if error.code() == Code::ReadOnly => Ok(None),
            result => result.map(Some),
        };
        let is_stale = |answer: &IssuedProof<Vec<u8>>| {
            !last
                && AnswerDecoder(&answer.proof)
                    .read_header()
                    .is_ok_and(|it| it.is_stale(Host::real().clock.wall_us()))
        };
        let answer =
            warn_if_unwitnessed(cli.read_fresh_or_sign(try_read_only, is_stale, prove)?, cli);
        let Some(path) = output_path else { return Ok(output.write_raw(&answer)?) };
        files::write(path, &answer)?;
        print_note(
            cli.output,
            &format!("the completeness proof, {} bytes, is in {}", answer.len(), path.display()),
        );
        Ok(())
    }
}
