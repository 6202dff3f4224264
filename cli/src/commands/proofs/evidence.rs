//! `evidence`: writes records, their receipts and a checker into one HTML file, or a period of any size into a period file.

use std::path::{Path, PathBuf};

use blockdb::api::witnessed::IssuedProof;
use blockdb::proof::VerifierKeys;
use blockdb::proof::answer::followed;
use blockdb::proof::period::period_time_range;
use blockdb::unstable::collections::FieldPath;
use blockdb::unstable::system::Host;
use blockdb::{Code, Db, Document, Error, LogBound, Object, Timestamp};
use blockdb_evidence::{PeriodWriter, Selection, collect_for_recipient};
use blockdb_transfer::files::{check_output_path, replace_file_with};
use blockdb_transfer::period::COMMIT_TIME_FIELD;
use blockdb_transfer::suggestions;
use clap::Args;

use crate::args::{AsOfArgs, Cli};
use crate::commands::proofs::prove::{proof_recipient, warn_if_unwitnessed};
use crate::commands::records::find::parse_filter;
use crate::exit::{CommandFailure, CommandResult};
use crate::files;
use crate::output::{Output, print_note, print_type_mismatch_notes, print_warnings, progress_bar};
use crate::period::LogPeriodArgs;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb evidence orders --filter '{\"customer\": \"c-4\"}' -o case-17.html
  blockdb evidence people --filter '{\"$key\": \"ada\"}' --all-revisions -o ada.html
  blockdb evidence orders --since 2026-03 --until 2026-03 -o march.html
  blockdb evidence orders --since 2026-03 --until 2026-03 -o march.period
  blockdb evidence orders --since 2026-03 --time paid_at -o paid.period
  blockdb check case-17.html --verifier-key auditor.key

A period without a filter has every revision and erasure in it, and the proof
that none is missing. FILE.period has any size, and is for blockdb check.
FILE.html holds at most 5,000 records and 20 MiB. It also opens offline in a
browser, and checks itself with the reader's verifier key. Other names get a
page if the records fit.

With --time, the period is that of the times in a field. Its proof needs a
provable index, and the command names the one to create. A collection with an
event time needs --time; '$time' is the commit time.

With a filter, the page has the records that find shows. If the collection can
prove the filter as for prove --filter, the file also proves that no other
record matches, or that none does. Otherwise a note gives the reason. This proof
is not possible with --as-of, or with a --limit that leaves records out.

Records that are not signed yet are signed first, as by prove. The command
waits some seconds for the witnesses of a server.")]
pub struct EvidenceCommand {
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
    period: LogPeriodArgs,
    #[command(flatten)]
    as_of: AsOfArgs,
    /// The reader's file: make a proof that their check accepts, with their witnesses and from their checkpoint
    #[arg(long, value_name = "FILE")]
    verifier_key: Option<PathBuf>,
    /// FILE.html or FILE.period to write, or - for standard output; an existing file is overwritten
    #[arg(short, long = "out", value_name = "FILE|-")]
    out: PathBuf,
}

impl EvidenceCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let path = Some(self.out.as_path()).filter(|out| *out != Path::new("-"));
        path.map(check_output_path).transpose()?;
        // Select the records. A followed table is one whose changes are captured from PostgreSQL. Its period refers
        // to the commit times there.
        let filter = parse_filter(&self.filter)?;
        let uses_source_time = self.period.time.is_none()
            && !self.period.is_unbounded()
            && cli.open_for_reading()?.collection(&self.name).describe()?.settings.is_followed();
        let selection = Selection {
            filter: self.add_period(cli, filter, uses_source_time)?,
            sort: self.sort.as_deref().map(FieldPath::split_list).unwrap_or_default(),
            limit: self.limit,
            as_of: self.as_of.as_of.clone(),
            as_of_seq: self.as_of.as_of_seq,
            all_revisions: self.all_revisions || uses_source_time,
        };
        self.warn_of_coverage_gaps(cli)?;
        let keys = self.verifier_key.as_ref().map(VerifierKeys::from_file).transpose()?;
        // Choose the format by the name of the file. Without a known extension, try a page first.
        let extension = path.and_then(Path::extension).map(|it| it.to_ascii_lowercase());
        let has_extension = |name: &str| extension.as_ref().is_some_and(|it| it == name);
        let period_filter = period_only_filter(&selection)?;
        let page =
            (!has_extension("period")).then(|| self.build_page(cli, &selection, keys.as_ref()));
        let can_use_period_file =
            period_filter.is_some() && !has_extension("html") && !has_extension("htm");
        let evidence = match page {
            Some(Err(CommandFailure::Error(error)))
                if error.code() == Code::TooLarge && can_use_period_file =>
            {
                print_note(
                    cli.output,
                    "the period is too large for a page, so this is a period file, which `blockdb check` reads",
                );
                self.write_period_file(cli, period_filter, keys.as_ref(), path, output)?
            }
            None => self.write_period_file(cli, period_filter, keys.as_ref(), path, output)?,
            Some(page) => {
                let page = page?;
                match path {
                    Some(path) => files::write(path, page.html.as_bytes())?,
                    None => output.write_raw(page.html.as_bytes())?,
                }
                page
            }
        };
        // Report the limits and the contents of the file.
        let evidence = warn_if_unwitnessed(
            IssuedProof { lacks_witnesses: evidence.lacks_witnesses, proof: evidence },
            cli,
        );
        if let Some(period) = evidence.period.as_ref().filter(|it| it.is_unfinished()) {
            let end = Timestamp::from_micros(period.time_us);
            print_note(
                cli.output,
                &format!(
                    "the file ends at {end}, before the end of the period, so a reader who requires the whole period refuses it"
                ),
            );
        }
        path.map_or(Ok(()), |path| self.print_summary(evidence, path, cli, output))
    }

    /// Adds the period to `filter`. The reader must know its zone.
    fn add_period(
        &self,
        cli: &Cli,
        filter: Object,
        uses_source_time: bool,
    ) -> blockdb::Result<Object> {
        if self.period.is_unbounded() {
            return self.period.add_to_filter(filter);
        }
        let collection = cli.open_for_reading()?.collection(&self.name);
        let period = match uses_source_time {
            true => self.period.for_collection(&collection, Some(followed::COMMIT_TIME_FIELD))?,
            false => self.period.resolve(&collection)?,
        };
        if let (None, Some(zone)) = (&self.period.time_zone, period.time_zone()) {
            let text = format!(
                "days begin in {zone}, the zone of the collection; the reader must give this zone too, \
                 as --time-zone {zone} or in the page"
            );
            print_note(cli.output, &text);
        }
        period.add_to_filter(filter)
    }

    /// Prints what the history of a followed table does not cover of the selection.
    fn warn_of_coverage_gaps(&self, cli: &Cli) -> CommandResult {
        let db = cli.open_for_reading()?;
        let collection = db.collection(&self.name);
        let (start_time, end_time) = self.period.bounds()?;
        let as_of = self.as_of.to_bound()?;
        let warnings = if self.period.is_unbounded() && !self.all_revisions {
            collection.warnings_at(as_of)?
        } else {
            collection.warnings_between(
                start_time.map_or(LogBound::Open, LogBound::from),
                end_time.map_or(as_of, LogBound::from),
            )?
        };
        print_warnings(cli.output, &warnings);
        Ok(())
    }

    /// Writes the period file for the filter `period_filter`, to `path` or to standard output.
    fn write_period_file(
        &self,
        cli: &Cli,
        period_filter: Option<Document>,
        keys: Option<&VerifierKeys>,
        path: Option<&Path>,
        output: &mut Output,
    ) -> CommandResult<blockdb_evidence::Evidence> {
        let filter = period_filter.ok_or_else(|| {
            Error::invalid(
                "a period file has all records between --since and --until; give at least one of them, and no sort, \
                 limit or earlier state; with --time FIELD, it can have a filter, but not --all-revisions",
            )
        })?;
        if path.is_none() && output.is_terminal() {
            return Err(Error::invalid("a period file is binary and cannot be shown in a terminal: write it with -o FILE.period").into());
        }
        let bar = progress_bar(0, "{bar:30} {percent}% of the period, {eta} left");
        let progress = |done, total| {
            bar.set_length(total);
            bar.set_position(done);
        };
        let write = |db: &Db| {
            let writer = PeriodWriter::begin(db, &self.name, &filter, proof_recipient(db, keys))?;
            match path {
                Some(path) => replace_file_with(path, |file| writer.write(file, path, &progress)),
                None => writer.write(output.writer(), Path::new("standard output"), &progress),
            }
        };
        let result = cli.read_or_sign_if_needed(|_| Ok(None), write);
        bar.finish_and_clear();
        let is_refused = match &result {
            Err(CommandFailure::Error(error)) => error.code() == Code::PreconditionFailed,
            _ => false,
        };
        if period_time_range(&filter).is_none() && (result.is_ok() || is_refused) {
            let db = cli.open_for_reading()?;
            let collection = db.collection(&self.name);
            if !result.as_ref().is_ok_and(|evidence| evidence.records > 0) {
                let notes =
                    suggestions::unknown_field_notes(&collection, &filter.to_object(), false)?;
                notes.iter().for_each(|note| print_note(cli.output, note));
            }
            print_type_mismatch_notes(&collection.find(filter)?, cli.output);
        }
        result
    }

    /// Makes the HTML file.
    fn build_page(
        &self,
        cli: &Cli,
        selection: &Selection,
        keys: Option<&VerifierKeys>,
    ) -> CommandResult<blockdb_evidence::Evidence> {
        let collect = |db: &Db| {
            let now = Timestamp::from_micros(Host::real().clock.wall_us());
            collect_for_recipient(db, &self.name, selection, now, proof_recipient(db, keys))
        };
        let with_printed_notes = |db: &Db, evidence| self.print_notes(db, selection, evidence, cli);
        // A missing signature or map commitment needs write access.
        let try_read_only = |db: &Db| match collect(db) {
            // The witnesses must be asked after a writer has added the leaves of this proof.
            Err(error) if matches!(error.code(), Code::ReadOnly | Code::Unverified) => Ok(None),
            Ok(evidence)
                if evidence
                    .unproven_reason
                    .as_ref()
                    .is_some_and(|reason| reason.code == Code::ReadOnly) =>
            {
                Ok(None)
            }
            evidence => with_printed_notes(db, evidence).map(Some),
        };
        cli.read_fresh_or_sign(
            try_read_only,
            |evidence| evidence.is_stale,
            |db| with_printed_notes(db, collect(db)),
        )
    }

    /// Prints what the file at `path` contains.
    fn print_summary(
        &self,
        evidence: blockdb_evidence::Evidence,
        path: &Path,
        cli: &Cli,
        output: &mut Output,
    ) -> CommandResult {
        let is_complete = evidence.unproven_reason.is_none();
        if output.is_json() {
            let records = evidence.records;
            let fingerprints = evidence.fingerprints;
            let file = path.to_string_lossy();
            let summary = serde_json::json!({ "file": file, "records": records, "fingerprints": fingerprints, "complete": is_complete, "witnesses": evidence.witnesses });
            return Ok(output.write_object(&summary)?);
        }
        let mut rows = vec![
            vec!["file".to_owned(), path.display().to_string()],
            vec!["records".to_owned(), evidence.records.to_string()],
        ];
        rows.extend(
            evidence.fingerprints.into_iter().map(|key| vec!["key fingerprint".to_owned(), key]),
        );
        let witnesses = if evidence.witnesses.is_empty() {
            "none has signed this file".to_owned()
        } else {
            Vec::from_iter(evidence.witnesses).join(", ")
        };
        rows.push(vec!["witnesses".to_owned(), witnesses]);
        if let Some(period) = &evidence.period {
            let end = Timestamp::from_micros(period.time_us);
            // Source times are the commit times of PostgreSQL.
            let contents = if period.uses_source_times() {
                "change of the period that the history covers"
            } else {
                "revision and erasure of the period"
            };
            rows.push(vec![
                "complete".to_owned(),
                format!("the file has every {contents}, up to {end}"),
            ]);
            if period.erased.records() > 0 {
                rows.push(vec!["erased".to_owned(), period.erased.records().to_string()]);
            }
        } else if is_complete {
            let text = "the file has the proof that no other record matches";
            rows.push(vec!["complete".to_owned(), text.to_owned()]);
        }
        output.write_rows(&[], rows)?;
        output.flush()?;
        if self.verifier_key.is_none() {
            print_note(
                cli.output,
                "the reader needs the output of `blockdb verifier-key`; send it over another channel",
            );
        }
        Ok(())
    }

    /// Prints the notes of `find` about a filter that may miss records, and why the file has no completeness proof.
    /// Returns `evidence` unchanged.
    fn print_notes(
        &self,
        db: &Db,
        selection: &Selection,
        evidence: blockdb::Result<blockdb_evidence::Evidence>,
        cli: &Cli,
    ) -> blockdb::Result<blockdb_evidence::Evidence> {
        let collection = db.collection(&self.name);
        let has_no_match = match &evidence {
            Ok(evidence) => evidence.records == 0,
            Err(error) => error.code() == Code::NotFound,
        };
        if has_no_match {
            let warnings = suggestions::unknown_field_notes(
                &collection,
                &selection.filter,
                self.all_revisions,
            )?;
            warnings.iter().for_each(|warning| print_note(cli.output, warning));
        }
        if evidence.is_ok() || has_no_match {
            print_type_mismatch_notes(&selection.find(&collection)?, cli.output);
        }
        if let Some(reason) =
            evidence.as_ref().ok().and_then(|evidence| evidence.unproven_reason.as_ref())
        {
            let limitation = "the file does not prove that no other record matches";
            print_note(cli.output, &format!("{limitation}: {}", reason.detail));
        }
        evidence
    }
}

/// The filter of a selection that a file of any size can prove: a range of the log, or all newest revisions that match.
fn period_only_filter(selection: &Selection) -> blockdb::Result<Option<Document>> {
    let Selection { filter, sort, limit, as_of, as_of_seq, all_revisions } = selection;
    let is_unrestricted =
        sort.is_empty() && limit.is_none() && as_of.is_none() && as_of_seq.is_none();
    let can_use_index = !filter.is_empty() && !filter.contains(COMMIT_TIME_FIELD) && !all_revisions;
    Ok(Some(Document::from_value(filter)?)
        .filter(|it| is_unrestricted && (can_use_index || period_time_range(it).is_some())))
}
