//! `import`: reads JSON in any layout into a collection. One thread reads, decompresses and parses the inputs; another
//! writes batches. The channel between them is short, which bounds memory for inputs of any length. A batch is
//! durable before its last line is acknowledged. While the input delivers nothing, a smaller batch is written.
//!
//! ```text
//!   sources ──▶ inputs ──thread: parse──▶ batches ──state──▶ store (existing) ──▶ the collection
//! ```
//!
//! The first batch is read before the database or the collection is created, so that an unreadable input leaves
//! nothing behind.

#[path = "../../../libs/transfer/src/import/batches.rs"]
mod batches;
#[path = "../../../libs/transfer/src/import/collection.rs"]
mod collection;
#[path = "../../../libs/transfer/src/import/columns.rs"]
mod columns;
#[path = "../../../libs/transfer/src/import/state/contents.rs"]
mod contents;
#[path = "../../../libs/transfer/src/import/dots.rs"]
mod dots;
#[path = "../../../libs/transfer/src/import/exports/dynamodb.rs"]
mod dynamodb;
#[path = "../../../libs/transfer/src/import/equality.rs"]
mod equality;
#[path = "../../../libs/transfer/src/import/existing.rs"]
mod existing;
#[path = "../../../libs/transfer/src/import/exports/mod.rs"]
mod exports;
#[path = "../../../libs/transfer/src/import/state/generated.rs"]
mod generated;
#[path = "../../../libs/transfer/src/import/inputs.rs"]
mod inputs;
#[path = "../../../libs/transfer/src/import/state/interrupted.rs"]
mod interrupted;
#[path = "../../../libs/transfer/src/import/exports/journald.rs"]
mod journald;
#[path = "../../../libs/transfer/src/import/keys.rs"]
mod keys;
#[path = "../../../libs/transfer/src/import/missing.rs"]
mod missing;
#[path = "../../../libs/transfer/src/import/exports/mongodb.rs"]
mod mongodb;
#[path = "../../../libs/transfer/src/import/state/neighbours.rs"]
mod neighbours;
#[path = "../../../libs/transfer/src/import/parse.rs"]
mod parse;
#[path = "../../../libs/transfer/src/import/pass.rs"]
mod pass;
#[path = "../../../libs/transfer/src/import/state/position.rs"]
mod position;
#[path = "../../../libs/transfer/src/import/preview.rs"]
mod preview;
mod question;
#[path = "../../../libs/transfer/src/import/repeats.rs"]
mod repeats;
#[path = "../../../libs/transfer/src/import/state/resume.rs"]
mod resume;
#[path = "../../../libs/transfer/src/import/row.rs"]
mod row;
#[path = "../../../libs/transfer/src/import/seen.rs"]
mod seen;
#[path = "../../../libs/transfer/src/import/sources.rs"]
mod sources;
#[path = "../../../libs/transfer/src/import/state/mod.rs"]
mod state;
#[path = "../../../libs/transfer/src/import/store.rs"]
mod store;
mod summary;
#[path = "../../../libs/transfer/src/import/thread.rs"]
mod thread;
#[path = "../../../libs/transfer/src/import/times.rs"]
mod times;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use blockdb::collection::name::validate_name;
use blockdb::{Code, CollectionInfo, CollectionOptions, Db, Error, OnError, Result};
use clap::Args;

use crate::args::Cli;
use crate::commands::rejected::{Rejected, is_about_item};
use crate::commands::similar;
use crate::exit::{Failure, Outcome};
use crate::input::{Encoding, Place, StoredTypes, TableOptions};
use crate::interrupt;
use crate::output::{Output, note};
use crate::stopwatch::Stopwatch;

use batches::Batches;
use existing::OnExisting;
use inputs::Inputs;
use missing::Missing;
use parse::{Batch, Parse};
use sources::Source;
use state::State;
use store::Store;
use summary::acknowledge;
use times::Times;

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

Documents that arrive slowly through a pipe are stored within a second. The rows of a table wait for
its first 4 MiB, which determine the types, unless --separator and --type '*=text' are given.

With --on-error skip, rejected documents are reported on stderr and skipped (exit status 1). With
stop, the first one ends the import, and nothing of its batch is stored.

With a key field, an import can be repeated safely: documents that already exist are rejected as
duplicate_key, and nothing changes. With --on-existing revise, changed documents become the next
revision, and equal ones change nothing. A row of a table changes only the fields whose cells differ.
Without a key field, every document gets a new key, so repeating the import doubles the records.

If the input is a complete export of the source, --mark-missing marks records as ended that are not
in it any more. find, count and scan leave them out, and history shows them.

Several files are read in the order of the arguments. A folder stands for all files in it, except
for hidden ones. With --state, a repeated import skips the files that are stored already, and
continues within a file after an interruption. A file is recognised by its documents, also after it
was renamed, copied or compressed.

--dry-run shows what would be stored. If the collection does not exist, but others do, import asks on
a terminal before it creates the collection.

Ctrl-C ends the import after the current batch and reports how many records were stored.

If the input is an export of BlockDB and the collection is new, it gets the settings, the schema and
the indexes of the exported one after the last record.")]
pub struct Import {
    /// Name of the collection
    name: String,
    /// Files, folders or patterns such as 'logs/*.json.gz', or - for standard input
    #[arg(value_name = "FILE|-", required = true)]
    files: Vec<PathBuf>,
    /// Document field that contains the key; documents without it are rejected
    #[arg(long, value_name = "FIELD")]
    key_field: Option<String>,
    /// What to do with a document whose key exists. With revise, a new collection keeps revisions
    #[arg(
        long,
        value_enum,
        default_value_t = OnExisting::Reject,
        value_name = "skip|revise|reject"
    )]
    on_existing: OnExisting,
    /// Mark records as ended whose keys are not in the input. Needs --on-existing revise and a complete input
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
    /// Field with the list that contains the documents, if the input is an object around it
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
    #[arg(long, value_enum, default_value_t = Refused::Skip, value_name = "skip|stop")]
    on_error: Refused,
    /// Read the format of `blockdb export`: use key and document of each record, in the same order
    #[arg(long, conflicts_with = "as_is")]
    records: bool,
    /// Store every document unchanged, even if the input is a known export format
    #[arg(long)]
    as_is: bool,
    /// Round decimals that a 64-bit float cannot represent, and report their number, instead of rejecting them
    #[arg(long)]
    round_decimals: bool,
    /// Convert field names that contain a dot to nested objects
    #[arg(long)]
    expand_dots: bool,
    /// Encoding of the input, if it is neither UTF-8 nor UTF-16, such as windows-1252, gbk or shift_jis
    #[arg(long, value_name = "NAME", value_parser = Encoding::parse)]
    encoding: Option<Encoding>,
    /// After each commit, print the number of the last committed line
    #[arg(long)]
    acks: bool,
    #[command(flatten)]
    table: TableOptions,
}

/// Added to the error that ends an import before the setup of the exported collection is applied.
const SETUP_LEFT_OUT: &str =
    "the new collection has not got the settings, the schema and the indexes of the exported one";

/// The advice for rejected documents in an import with a state file.
const NOT_TRIED_AGAIN: &str = "--state does not read rejected lines of a stored file again, even with other options; \
                               import them without --state from a new file outside the input, in a table with its header";

/// What to do with a rejected document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Refused {
    /// Report it and continue
    Skip,
    /// End the import
    Stop,
}

/// An input whose first batch has been read.
struct Begun {
    first: Option<Batch>,
    rest: Batches,
    /// The names of the inputs.
    files: Vec<String>,
}

impl Import {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        let clock = Stopwatch::start();
        // Check the name first, so that an invalid one leaves no new database behind.
        validate_name(&self.name)?;
        if self.mark_missing && self.on_existing != OnExisting::Revise {
            return Err(Error::invalid("--mark-missing needs --on-existing revise").into());
        }
        let mut sources = self.sources(cli)?;
        // A folder or a pattern can have several files next time, so messages name the file.
        let are_several = !matches!(&sources[..], [source] if source.path == self.files[0]);
        let mut state = self.state.as_deref().map(State::open).transpose()?;
        if let Some(state) = &mut state {
            if state.is_begun() && !cli.has_database() {
                return Err(Error::invalid(format!(
                    "there is no database in {}, but --state names the state of an earlier import; delete \
                     this file to import everything again",
                    cli.db.display()
                ))
                .into());
            }
            sources = unfinished(cli, state, sources)?;
        }
        if !self.dry_run && question::can_ask() && cli.has_database() {
            question::confirm_collection(&cli.open_to_read()?, &self.name)?;
        }
        let (contents, tables) = state.as_ref().map(|it| (it.contents(), it.tables())).unzip();
        let tables = TableOptions { is_plain: self.as_is, tables, ..self.table.clone() };
        let mut inputs = Inputs::new(sources, are_several, self.encoding, self.place(), tables)?;
        inputs.contents = contents;
        let progress = inputs.progress();
        // Until here a read from standard input may block, and nothing is stored yet. So Ctrl-C may end the process.
        let stop = interrupt::watch()?;
        let mut rejected = Rejected::new(cli.output, progress.clone());
        if self.dry_run {
            return self.preview(cli, inputs, &stop, rejected, output);
        }
        // The key field of an existing collection is needed before reading. Without a database there is none.
        let mut begun = None;
        let mut inputs = Some(inputs);
        if !cli.has_database() {
            let begin = |inputs| self.begin(inputs, None, &stop, &mut rejected);
            begun = inputs.take().map(begin).transpose()?;
        }
        let store = cli.write_or_create(|db| {
            let info = self.existing_collection(db)?;
            if let Some(state) = &mut state {
                state.check(&db.collection(&self.name), info.as_ref())?;
            }
            let _types = info.as_ref().map(|_| self.use_stored_types(db));
            let begun = match (begun, inputs) {
                (Some(begun), _) => begun,
                (None, Some(inputs)) => self.begin(inputs, info.as_ref(), &stop, &mut rejected)?,
                (None, None) => {
                    return Err(Error::new(Code::Internal, "the input was taken").into());
                }
            };
            let store = self.import(db, info.as_ref(), begun, rejected, state, output);
            progress.finish_and_clear();
            store
        })?;
        store.rejected.finish();
        self.print(output, &store, clock.seconds())?;
        if store.rejected.count() == 0 { Ok(()) } else { Err(Failure::Rejected) }
    }

    /// Finds the files. The database and the state file can be in a folder that is imported, but do not belong to it.
    fn sources(&self, cli: &Cli) -> Result<Vec<Source>> {
        let left_out: Vec<&Path> = [Some(&cli.db), self.state.as_ref()]
            .into_iter()
            .flatten()
            .map(PathBuf::as_path)
            .collect();
        let sources = sources::find(&self.files, &left_out)?;
        if self.acks && sources.len() > 1 {
            return Err(Error::invalid("--acks prints line numbers, so it needs a single file"));
        }
        if self.state.is_some() && sources.iter().any(|source| source.path == Path::new("-")) {
            return Err(Error::invalid(
                "--state needs files, because standard input cannot be read again from its beginning",
            ));
        }
        Ok(sources)
    }

    /// Gives the columns of tables the types of the stored fields, until the result is dropped.
    fn use_stored_types(&self, db: &Db) -> StoredTypes {
        let collection = db.collection(&self.name);
        self.table.known.set_stored(move || columns::stored_types(&collection))
    }

    /// The place of the documents in the input.
    fn place(&self) -> Place {
        match &self.records_at {
            Some(path) => Place::List(path.split('.').map(str::to_owned).collect()),
            None if self.as_is || self.records => Place::Values,
            None => Place::Detected,
        }
    }

    /// Starts the reading thread, and waits for the first batch. `info` describes the collection if it exists.
    fn begin(
        &self,
        inputs: Inputs,
        info: Option<&CollectionInfo>,
        stop: &Arc<AtomicBool>,
        rejected: &mut Rejected,
    ) -> Outcome<Begun> {
        let own_key_field = || info.and_then(|info| info.settings.key_field.clone());
        let schema = info.and_then(|info| info.schema.as_ref()).filter(|_| !self.as_is);
        let parse = Parse {
            key_field: self.key_field.clone().or_else(own_key_field),
            records: self.records,
            as_is: self.as_is,
            rounds: self.round_decimals,
            expands_dots: self.expand_dots,
            times: schema.and_then(|schema| Times::of(&schema.source)).map(Arc::new),
            batch: self.batch as usize,
            skips_inputs: inputs.are_several && self.on_error == Refused::Skip,
            is_tracked: self.state.is_some(),
            repeats: self.on_existing != OnExisting::Reject,
        };
        let skips_inputs = parse.skips_inputs;
        let name = |file: usize| inputs.source(file).path.display().to_string();
        let files = (0..inputs.len()).map(name).collect();
        let mut rest = thread::spawn(inputs, parse, Arc::clone(stop))?;
        let mut first = rest.next().transpose().map_err(|error| match error.code() {
            Code::Unavailable => error.note("nothing was stored"),
            _ => error,
        })?;
        if first.is_none() && self.state.is_none() && !self.mark_missing {
            rejected.note("the input has no documents");
        }
        if self.on_existing != OnExisting::Reject && first.as_ref().is_some_and(lacks_keys) {
            return Err(Error::invalid(
                "--on-existing compares keys, but the documents have none; name the field that contains \
                 the key with --key-field",
            )
            .into());
        }
        if let Some(batch) = first.as_mut().filter(|batch| skips_inputs && batch.items.is_empty())
            && !batch.rejected.is_empty()
        {
            // None of the files has a document.
            let refused = std::mem::take(&mut batch.rejected);
            let count = refused.len() as u64;
            rejected.tell(refused, count);
            rejected.note("nothing was stored");
            return Err(Failure::Rejected);
        }
        Ok(Begun { first, rest, files })
    }

    fn import(
        &self,
        db: &Db,
        info: Option<&CollectionInfo>,
        mut begun: Begun,
        mut rejected: Rejected,
        mut state: Option<State>,
        output: &mut Output,
    ) -> Outcome<Store> {
        let first = begun.first.as_ref();
        first.into_iter().flat_map(|batch| &batch.notes).for_each(|each| rejected.note(each));
        if info.is_none() {
            let mut options =
                CollectionOptions::new().revisions(self.on_existing == OnExisting::Revise);
            if let Some(field) = first.and_then(|batch| batch.key_field.as_ref()) {
                options = options.key_field(field);
            } else if let Some(field) = &self.key_field {
                options = options.key_field(field);
            }
            if !question::can_ask()
                && let Some(other) = similar::collection(db, &self.name)?
            {
                let name = &self.name;
                rejected.note(&format!("the collection {name:?} is new; there is also {other:?}"));
            }
            db.create_collection(&self.name, options)?;
        }
        let on_error = match self.on_error {
            Refused::Skip => OnError::Skip,
            Refused::Stop => OnError::Stop,
        };
        let existing = self.existing(db, info)?;
        let mut store = Store::new(db, &self.name, on_error, existing, rejected);
        store.turns_on_revisions = info.is_none() && self.on_existing != OnExisting::Revise;
        store.begin_seq = info.map_or(0, |info| info.size);
        let ended_field =
            self.mark_missing.then(|| missing::prepare(&store.collection)).transpose()?;
        let mut missing = match self.mark_missing {
            true => Some(Missing::new(&store.collection, begun.files, self.missing_max)?),
            false => None,
        };
        let setup = first.and_then(|batch| batch.setup.clone()).filter(|_| info.is_none());
        begun.rest.reports_pauses =
            store.existing.as_ref().is_some_and(|existing| existing.may_wait);
        let mut has_marks = false;
        for batch in begun.first.map(Ok).into_iter().chain(begun.rest) {
            let written = batch.and_then(|mut batch| {
                if batch.is_empty() {
                    store.settle()?;
                }
                has_marks = has_marks || missing::has_marks(&batch);
                if let Some(missing) = &mut missing {
                    missing.add(&batch);
                }
                if let Some(state) = &mut state {
                    state.send(&store.collection, &mut batch)?;
                }
                let last_line = batch.last_line;
                store.write(batch).map(|()| last_line)
            });
            // The batches before a rejected document are stored completely.
            let written = match written {
                Err(error) if is_about_item(error.code()) => store.settle().and(Err(error)),
                written => written,
            };
            let last_line = written.map_err(|error| match setup {
                None => store.ended(error),
                Some(_) => store.ended(error).note(SETUP_LEFT_OUT),
            })?;
            if self.acks {
                acknowledge(output, last_line)?;
            }
        }
        store.settle().map_err(|error| store.ended(error))?;
        if let Some((missing, field)) = missing.zip(ended_field) {
            let marked = missing.mark(db, &store.collection, &field, &mut store.rejected);
            store.marked = Some(marked.map_err(|error| store.ended(error))?);
        }
        if let Some(state) = &mut state {
            state.finish()?;
            if store.rejected.count() > 0 {
                store.rejected.note(NOT_TRIED_AGAIN);
            }
        }
        if let Some(setup) = setup {
            self.apply(&setup, &mut store)?;
        }
        if has_marks {
            self.note_marks(&mut store)?;
        }
        Ok(store)
    }
}

/// Removes the files that are completely stored.
fn unfinished(cli: &Cli, state: &mut State, sources: Vec<Source>) -> Result<Vec<Source>> {
    let count = sources.len();
    let left = state.begin(sources)?;
    if left.len() < count {
        let stored = count - left.len();
        note(cli.output, &format!("{stored} of {count} files are stored already"));
    }
    Ok(left)
}

/// Whether the documents of an import get generated keys.
fn lacks_keys(first: &Batch) -> bool {
    first.key_field.is_none() && first.items.iter().any(|item| item.key.is_none())
}
