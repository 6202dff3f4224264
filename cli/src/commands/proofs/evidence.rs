//! `evidence`: writes records, their receipts and a checker into one HTML file.

use std::path::{Path, PathBuf};

use blockdb::hosting::collections::FieldPath;
use blockdb::hosting::system::Host;
use blockdb::proof::VerifierKeys;
use blockdb::proof::answer::followed;
use blockdb::{Code, Db, LogBound, Timestamp};
use blockdb_evidence::{Selection, collect};
use blockdb_transfer::files::check_output;
use blockdb_transfer::similar;
use clap::Args;

use crate::args::{Cli, Moment};
use crate::commands::records::find::parse_filter;
use crate::commands::records::source::Source;
use crate::exit::Outcome;
use crate::files;
use crate::output::{Output, note, note_types};
use crate::period::LogPeriod;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb evidence orders --filter '{\"customer\": \"c-4\"}' -o case-17.html
  blockdb evidence people --filter '{\"$key\": \"ada\"}' --all-revisions -o ada.html
  blockdb evidence orders --since 2026-03-01 --until 2026-03-31 -o march.html
  blockdb check case-17.html --verifier-key auditor.key

The file contains the whole records that find shows with the same arguments, at most 5,000 and
20 MiB. It opens offline in a browser, and checks itself with the reader's verifier key. Give that
key to the reader separately. Records that are not signed yet are signed first, as by prove.

For a period without a filter, or if the collection can prove the filter as for prove --filter,
the file also proves that no other record matches, or that none does. Otherwise a note gives the
reason. This proof is not possible with --as-of, or with a --limit that leaves records out.
The command waits some seconds for the witnesses of a server.")]
pub struct Evidence {
    /// Name of the collection
    name: String,
    /// Only records that match this JSON object
    #[arg(long, value_name = "JSON", default_value = "{}", hide_default_value = true)]
    filter: String,
    /// Fields to sort by; prefix a field with - for descending order
    #[arg(long, value_name = "F,-G", allow_hyphen_values = true)]
    sort: Option<String>,
    /// At most this many records
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Search all revisions of each key, not only the newest one
    #[arg(long)]
    all_revisions: bool,
    #[command(flatten)]
    period: LogPeriod,
    #[command(flatten)]
    moment: Moment,
    /// The reader's file of verifier keys: add a proof that the log only grew since its checkpoint
    #[arg(long, value_name = "FILE")]
    verifier_key: Option<PathBuf>,
    /// HTML file to write, or - for standard output; an existing file is overwritten
    #[arg(short, long = "out", value_name = "FILE|-")]
    out: PathBuf,
}

impl Evidence {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        let path = Some(self.out.as_path()).filter(|out| *out != Path::new("-"));
        path.map(check_output).transpose()?;
        let filter = parse_filter(&self.filter)?;
        // The range of the log that a period proves can lack changes that were stored late.
        let is_of_source = self.period.time.is_none()
            && !self.period.is_open()
            && Source::of(&cli.open_to_read()?, &self.name, cli.output)?.is_followed();
        if is_of_source {
            let sentence = "the period is that of PostgreSQL's commits, and --all-revisions adds deleted rows; \
                            --time '$time' proves all that BlockDB has stored in it";
            note(cli.output, sentence);
        } else if !self.period.is_open() {
            self.period.note(&cli.open_to_read()?.collection(&self.name), cli.output)?;
        }
        let selection = Selection {
            filter: match self.period.field().or(is_of_source.then_some(followed::TIME)) {
                Some(field) => {
                    let collection = cli.open_to_read()?.collection(&self.name);
                    self.period.by(&collection, Some(field))?.narrow_object(filter)?
                }
                None => self.period.narrow_object(filter)?,
            },
            sort: self.sort.as_deref().map(FieldPath::split_list).unwrap_or_default(),
            limit: self.limit,
            as_of: self.moment.as_of.clone(),
            as_of_seq: self.moment.as_of_seq,
            all_revisions: self.all_revisions,
        };
        let keys = self.verifier_key.as_ref().map(VerifierKeys::from_file).transpose()?;
        let collect = |db: &Db| {
            let now = Timestamp::from_micros(Host::real().clock.wall_us());
            let mut made = collect(db, &self.name, &selection, now)?;
            if let Some(keys) = &keys {
                made.html = blockdb_evidence::connect(made.html, &db.collection(&self.name), keys)?;
            }
            Ok::<_, blockdb::Error>(made)
        };
        let explain = |db: &Db, made| {
            let source = Source::of(db, &self.name, cli.output)?;
            source.note_missing(LogBound::Open, self.moment.read()?)?;
            let made = self.explain(db, &selection, made, cli)?;
            source.note_other_writers(&made.without_commit);
            Ok::<_, blockdb::Error>(made)
        };
        // A missing signature or statement needs write access.
        let already = |db: &Db| match collect(db) {
            Err(error) if error.code() == Code::ReadOnly => Ok(None),
            Ok(made) if made.unanswered.as_ref().is_some_and(|why| why.code == Code::ReadOnly) => {
                Ok(None)
            }
            made => explain(db, made).map(Some),
        };
        let evidence =
            cli.signed_now(already, |made| made.is_stale, |db| explain(db, collect(db)))?;
        if evidence.lacks_witnesses {
            let lack = "the witnesses have not signed in time, so a reader who requires them refuses this file; make it again later";
            note(cli.output, lack);
        }
        let is_complete = evidence.unanswered.is_none();
        let Some(path) = path else { return Ok(output.raw(evidence.html.as_bytes())?) };
        files::write(path, evidence.html.as_bytes())?;
        if output.is_json() {
            let (records, fingerprints) = (evidence.records, evidence.fingerprints);
            let file = path.to_string_lossy();
            let summary = serde_json::json!({ "file": file, "records": records, "fingerprints": fingerprints, "complete": is_complete, "witnesses": evidence.witnesses });
            return Ok(output.object(&summary)?);
        }
        let mut rows = vec![
            vec!["file".to_owned(), path.display().to_string()],
            vec!["records".to_owned(), evidence.records.to_string()],
        ];
        rows.extend(
            evidence.fingerprints.into_iter().map(|key| vec!["key fingerprint".to_owned(), key]),
        );
        let witnesses = match evidence.witnesses.is_empty() {
            true => "none has signed this file".to_owned(),
            false => Vec::from_iter(evidence.witnesses).join(", "),
        };
        rows.push(vec!["witnesses".to_owned(), witnesses]);
        if is_complete {
            let says = "the file has the proof that no other record matches";
            rows.push(vec!["complete".to_owned(), says.to_owned()]);
        }
        output.rows(&[], rows)?;
        output.flush()?;
        note(
            cli.output,
            "the reader needs the output of `blockdb verifier-key`; send it over another channel",
        );
        Ok(())
    }

    /// Prints the notes of `find` about a filter that may miss records, and why the file has no answer. Returns `made`.
    fn explain(
        &self,
        db: &Db,
        selection: &Selection,
        made: blockdb::Result<blockdb_evidence::Evidence>,
        cli: &Cli,
    ) -> blockdb::Result<blockdb_evidence::Evidence> {
        let collection = db.collection(&self.name);
        let is_empty = match &made {
            Ok(made) => made.records == 0,
            Err(error) => error.code() == Code::NotFound,
        };
        if is_empty {
            let sentences =
                similar::unknown_fields_in(&collection, &selection.filter, self.all_revisions)?;
            sentences.iter().for_each(|sentence| note(cli.output, sentence));
        }
        if made.is_ok() || is_empty {
            note_types(&selection.find(&collection)?, cli.output);
            if db.is_beside_writer() {
                note(
                    cli.output,
                    "another process has the database open, so only records in closed blocks were searched",
                );
            }
        }
        if let Some(why) = made.as_ref().ok().and_then(|made| made.unanswered.as_ref()) {
            let lack = "the file does not prove that no other record matches";
            note(cli.output, &format!("{lack}: {}", why.detail));
        }
        made
    }
}
