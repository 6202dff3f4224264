//! `import`: reads files into a collection. The crate `blockdb-transfer` does the work. The command opens the input before the
//! database, so that an unreadable input leaves no new database behind.

mod console;
mod prompts;
mod summary;
mod table;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use blockdb::{Error, OnError};
use blockdb_transfer::steps::ImportSources;
use blockdb_transfer::{Caller, Encoding, ImportOptions, OnExisting};
use clap::Args;

use crate::args::Cli;
use crate::exit::{CommandFailure, CommandResult};
use crate::output::{Output, print_note};
use crate::stopwatch::Stopwatch;

use console::ImportConsole;
use table::TableArgs;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb import packages packages.jsonl.gz --key-field name
  zcat packages.jsonl.gz | blockdb import packages - --key-field name
  journalctl -f -o json | blockdb import log -
  blockdb import people people.json --key-field id --on-existing revise
  blockdb import sales sales.csv --key-field number --type sold_at=timestamp
  blockdb import events today.jsonl logs/ 'old/*.json.gz' --state events.state

The input can contain JSON documents in any layout: one per line, printed over several lines, in an
array, or in concatenated files. It can be a table: CSV, TSV or a dump of PostgreSQL. It can be
compressed with gzip, zstd, xz, bzip2 or zip. Exports of BlockDB, MongoDB (mongoexport),
Elasticsearch, CouchDB and DynamoDB, GeoJSON, FHIR bundles and logs of AWS and journald are detected and
converted. An unreadable input is rejected before anything is stored. The collection and the
database are created if they do not exist.

Amounts, the time of the events, lines above the header, totals and the list in pages of JSON are
recognised. If a file can be read in several ways, nothing is stored: import asks on a terminal, and
otherwise prints the command for each way. The collection remembers the answers and options.

Documents that arrive slowly through a pipe are stored within a second. The rows of a table in a pipe
wait for its first 4 MiB, which determine the types, unless --separator and --type '*=text' are
given.

With --on-error skip, rejected documents are reported on stderr and skipped (exit status 1). With
stop, the first one ends the import, and nothing of its batch is stored.

With a key field, an import can be repeated safely: documents that already exist are rejected as
duplicate_key, and nothing changes. With --on-existing revise, changed documents become the next
revision, and equal ones change nothing. A row of a table changes only the fields whose cells differ.

Without a key field, a file whose import was interrupted or rejected rows is continued, also after you
have corrected it. A file that was imported completely is stored again, and so are known rows: import
asks first on a terminal, and otherwise prints a note. For files that overlap, add --on-existing skip.

If the input is a complete export of the source, --mark-missing soft-deletes the records that are not
in it any more. find, count and scan leave them out, and history shows them.

Several files are read in the order of the arguments. A folder means all files in it, except
for hidden ones. With --state, a repeated import skips the files that are stored already, and
continues within a file after an interruption. A file is recognised by its documents, also after it
was renamed, copied or compressed.

--dry-run shows what would be stored. If the collection does not exist, but others do, import asks on
a terminal before it creates the collection.

Ctrl-C ends the import after the current batches and reports how many records were stored.

If the input is an export of BlockDB and the collection is new, it gets the settings, the schema and
the indexes of the exported one after the last record.")]
pub struct ImportCommand {
    /// Name of the collection
    name: String,
    /// Files, folders or patterns such as 'logs/*.json.gz', or - for standard input
    #[arg(value_name = "FILE|-", required = true)]
    files: Vec<PathBuf>,
    /// Document field that contains the key; documents without it are rejected. A key can have several: A,B
    #[arg(long, value_name = "FIELD")]
    key_field: Vec<String>,
    /// What to do with a document whose key exists [default: reject]. Without keys, skip compares whole rows. With revise, a new
    /// collection keeps revisions
    #[arg(long, value_enum, value_name = "skip|revise|reject")]
    on_existing: Option<OnExistingArg>,
    /// Field with the time of the events, if another one is recognised; DATE,TIME for two, $time for none
    #[arg(long, value_name = "FIELD")]
    time_field: Option<String>,
    /// Notation of these times, such as %d/%m/%Y, if it is not recognised
    #[arg(long, value_name = "FORMAT")]
    time_format: Option<String>,
    /// Zone of times without an offset, such as Europe/Zurich [default: UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Soft-delete the records whose keys are not in the input. Needs --on-existing revise and a complete input
    #[arg(long, conflicts_with = "state")]
    mark_missing: bool,
    /// Number of records that --mark-missing may end. By default half of them, and none if a file is empty
    #[arg(long, value_name = "N", requires = "mark_missing")]
    missing_max: Option<u64>,
    /// Show format, fields, keys and the first records, and store nothing
    #[arg(long, conflicts_with_all = ["acks", "state"])]
    dry_run: bool,
    /// File that remembers how far each file is stored. The next import with it continues there
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Field with the list that contains the documents, if the input is an object around it, or a sheet of a workbook
    #[arg(long, value_name = "FIELD", conflicts_with = "as_is")]
    records_at: Option<String>,
    /// Number of documents per commit (at most 8 MiB). If you set it, documents from a slow pipe wait until their batch is
    /// full
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1000,
        value_parser = clap::value_parser!(u32).range(1..=100_000)
    )]
    batch: u32,
    /// What to do with a rejected document
    #[arg(long, value_enum, default_value_t = OnErrorArg::Skip, value_name = "skip|stop")]
    on_error: OnErrorArg,
    /// Read the format of `blockdb export`: use key and document of each record, in the same order
    #[arg(long, conflicts_with = "as_is")]
    records: bool,
    /// Store every document unchanged, even if the input is a known export format. Keep the totals and balances of a table
    #[arg(long)]
    as_is: bool,
    /// Round decimals that a 64-bit float cannot represent, and report their number, instead of rejecting them
    #[arg(long)]
    round_decimals: bool,
    /// Store values that would be rejected in another form, mostly as text: numbers with too many digits, a name that is
    /// given twice, and cells that do not fit their column
    #[arg(long)]
    keep_all: bool,
    /// Convert field names that contain a dot to nested objects
    #[arg(long)]
    expand_dots: bool,
    /// Store the JSON object in the text of this field as an object, such as "log" in the files of Docker
    #[arg(long, value_name = "FIELD")]
    unpack: Option<String>,
    /// Add a text field with this value to each document, such as account=checking. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_added_field)]
    add_field: Vec<(String, String)>,
    /// Encoding of the input, if it is neither UTF-8 nor UTF-16, such as windows-1252, gbk or shift_jis
    #[arg(long, value_name = "NAME", value_parser = Encoding::parse)]
    encoding: Option<Encoding>,
    /// After each commit, print the number of the last committed line
    #[arg(long)]
    acks: bool,
    #[command(flatten)]
    table: TableArgs,
}

/// What to do with a document whose key exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum OnExistingArg {
    /// Keep the stored document
    Skip,
    /// Append the document as the next revision, unless it is equal
    Revise,
    /// Reject the document
    Reject,
}

/// What to do with a rejected document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum OnErrorArg {
    /// Report it and continue
    Skip,
    /// End the import
    Stop,
}

fn parse_added_field(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl ImportCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let mut options = self.options();
        options.asks_about_known_rows =
            prompts::is_interactive() && !output.is_json() && !self.dry_run;
        let mut is_collection_confirmed = false;
        loop {
            let console = Arc::new(ImportConsole::new(cli.output));
            options.observer = Some(console.clone());
            let sources = self.find_sources(cli, &options, is_collection_confirmed)?;
            let ambiguities = sources.ambiguities();
            let import_result = self.import(cli, sources, &console, output);
            console.clear_progress_bar();
            let ambiguity = match (import_result, ambiguities.first()) {
                (Err(CommandFailure::Error(_)), Some(ambiguity)) if !output.is_json() => ambiguity,
                (import_result, _) => {
                    return if import_result? == 0 {
                        Ok(())
                    } else {
                        Err(CommandFailure::RejectedLines)
                    };
                }
            };
            prompts::prompt_for_choice(&ambiguity, &console)?.apply(&mut options);
            is_collection_confirmed = true;
        }
    }

    /// Imports and prints the result. Returns the number of rejected lines.
    fn import(
        &self,
        cli: &Cli,
        sources: ImportSources,
        console: &ImportConsole,
        output: &mut Output,
    ) -> CommandResult<u64> {
        let stopwatch = Stopwatch::start();
        let mut running_import = sources.open()?;
        // Until here a read from standard input may block, and nothing is stored yet. So Ctrl-C may end the process.
        console.watch_interrupts()?;
        if self.dry_run {
            let db = cli.has_database().then(|| cli.open_for_reading()).transpose()?;
            let preview = running_import.preview(db.as_ref())?;
            console.clear_progress_bar();
            summary::print_preview(&preview, output)?;
            output.flush()?;
            print_note(cli.output, "nothing was stored");
            return Ok(preview.rejected);
        }
        // The key field of an existing collection is needed before reading. Without a database there is none.
        if !cli.has_database() {
            running_import = running_import.read_first_batch()?;
        }
        let report = cli.run_write_with_options(cli.write_options()?.create(true), |db| {
            let report = running_import.store(db);
            console.clear_progress_bar();
            Ok(report?)
        })?;
        self.print_report(output, &report, stopwatch.seconds())?;
        Ok(report.rejected)
    }

    /// Finds the files, and asks before a new collection unless the user has agreed.
    fn find_sources(
        &self,
        cli: &Cli,
        options: &ImportOptions,
        is_collection_confirmed: bool,
    ) -> CommandResult<ImportSources> {
        let mut sources =
            ImportSources::find(&self.name, &self.files, options, Some(&cli.db), Duration::ZERO)?;
        if sources.is_resumed() && !cli.has_database() {
            return Err(Error::invalid(format!(
                "there is no database in {}, but --state names the state of an earlier import; delete \
                 this file to import everything again",
                cli.db.display()
            ))
            .into());
        }
        if !self.dry_run && prompts::is_interactive() && cli.has_database() {
            if !is_collection_confirmed {
                prompts::confirm_collection(&cli.open_for_reading()?, &self.name)?;
            }
            sources.confirm_new_collection();
        }
        Ok(sources)
    }

    fn options(&self) -> ImportOptions {
        ImportOptions {
            key_field: (!self.key_field.is_empty()).then(|| self.key_field.join(",")),
            time_field: self.time_field.clone(),
            time_format: self.time_format.clone(),
            time_zone: self.time_zone.clone(),
            is_on_existing_given: self.on_existing.is_some(),
            on_existing: match self.on_existing.unwrap_or(OnExistingArg::Reject) {
                OnExistingArg::Skip => OnExisting::Skip,
                OnExistingArg::Revise => OnExisting::Revise,
                OnExistingArg::Reject => OnExisting::Reject,
            },
            on_error: match self.on_error {
                OnErrorArg::Skip => OnError::Skip,
                OnErrorArg::Stop => OnError::Stop,
            },
            mark_missing: self.mark_missing,
            missing_max: self.missing_max,
            state: self.state.clone(),
            batch: self.batch as usize,
            records_at: self.records_at.clone(),
            records: self.records,
            as_is: self.as_is,
            round_decimals: self.round_decimals,
            keep_all: self.keep_all,
            expand_dots: self.expand_dots,
            unpack: self.unpack.clone(),
            add_fields: self.add_field.clone(),
            encoding: self.encoding,
            acks: self.acks,
            // The caller decides whether the advice in messages names options of the command or of a binding.
            caller: Caller::Command,
            ..self.table.options()
        }
    }
}
