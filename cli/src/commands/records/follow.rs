//! `follow` and `compare`: keep the history of PostgreSQL tables, and compare the tables with it. The work is done by
//! [`blockdb_postgres`].

use std::io::Write;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use blockdb::unstable::system::spawn_error;
use blockdb::{Code, Db, Error, Reason, Result};
use blockdb_postgres::client::Address;
use blockdb_postgres::{
    Comparison, Difference, DifferenceKind, FollowerPhase, FollowerProgress, FollowerStatus,
    Settings,
};
use clap::Args;
use indicatif::{HumanBytes, ProgressBar};
use serde_json::json;

use crate::args::Cli;
use crate::exit::{CommandFailure, CommandResult};
use crate::interrupt;
use crate::output::{Output, OutputFormat, escape_control_chars, print_note, progress_bar};

/// The budget of an embedded database. A follower mostly writes, so a larger cache would hardly help it.
const MEMORY_MB: u64 = 32;
const DRAW_INTERVAL: Duration = Duration::from_millis(250);
/// Without a terminal, the status is printed when the state changes, and after this many intervals.
const DRAWS_PER_LINE: u32 = 240;

#[derive(Args)]
struct PostgresSourceArgs {
    /// Address of the PostgreSQL database, as for psql
    #[arg(value_name = "URL")]
    url: String,
    /// Name of the replication slot and of the publication [default: blockdb_DATABASE]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Text before the name of each collection, such as shop.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
}

/// The address can contain a password.
impl std::fmt::Debug for PostgresSourceArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PostgresSourceArgs").finish_non_exhaustive()
    }
}

impl PostgresSourceArgs {
    fn settings(&self, cli: &Cli, tables: &[String]) -> Result<Settings> {
        // `--reads` selects the consistency level of reads from a cluster.
        if cli.reads.is_some() {
            return Err(Error::invalid("this command must read the newest state; remove --reads"));
        }
        let mut settings = Settings::new(Address::parse(&self.url)?, split_name_lists(tables));
        settings.name = self.name.clone();
        settings.prefix = self.prefix.clone().unwrap_or_default();
        Ok(settings)
    }
}

/// The names in all occurrences of an option.
fn split_name_lists(lists: &[String]) -> Vec<String> {
    lists.iter().flat_map(|list| blockdb_postgres::split_names(list)).collect()
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb follow postgres://audit@localhost/shop --tables orders,payments
  blockdb follow postgres:///shop --tables 'public.*' --exclude users.password
  blockdb follow postgres://audit@localhost/shop --remove

Each table becomes a collection, each row a record, and each change a revision. The command copies
the rows, and then stores changes until Ctrl-C. The next run continues where this one has ended.
Passwords and TLS work as in psql, so prefer ~/.pgpass or PGPASSWORD to a password in the URL.

PostgreSQL keeps its WAL for the follower, also while the command does not run. If you stop
following for good, run it with --remove. Otherwise the WAL fills PostgreSQL's disk.
docs/reference/postgres-rules.md describes the records, the rights and gaps.")]
pub struct FollowCommand {
    #[command(flatten)]
    source: PostgresSourceArgs,
    /// Tables to follow, with commas between them; SCHEMA.* also follows future tables [default with --resync: those of the last run]
    #[arg(long, value_name = "TABLES", required_unless_present_any = ["remove", "resync"])]
    tables: Vec<String>,
    /// Columns that are never stored, as table.column, or table.* for a whole table; * in a name is any text. They need not exist yet, and stay excluded in later runs
    #[arg(long, value_name = "COLUMNS")]
    exclude: Vec<String>,
    /// Record a gap if there is one, read the tables again, and continue
    #[arg(long)]
    resync: bool,
    /// Remove the slot and the publication, and exit. The history stays
    #[arg(long, conflicts_with = "resync")]
    remove: bool,
}

impl FollowCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let mut settings = self.source.settings(cli, &self.tables)?;
        if self.remove {
            return remove_replication(cli, &settings, output);
        }
        settings.exclude = split_name_lists(&self.exclude);
        settings.resync = self.resync;
        if settings.tables.is_empty() && cli.has_database() {
            settings.tables =
                blockdb_postgres::followed_tables(&cli.open_for_reading()?, &settings)?;
        }
        settings.validate()?;
        let format = output.format();
        // A mistyped address must not leave an empty database, or an endless wait.
        let check_source = || {
            blockdb_postgres::check(&settings).map_err(|error| print_source_problems(error, format))
        };
        let has_database = cli.has_database();
        if !has_database {
            check_source()?;
        }
        cli.run_write_with_options(cli.write_options()?.create(true).memory_mb(MEMORY_MB), |db| {
            if has_database && is_first_run(db, &settings)? {
                check_source()?;
            }
            let stop_flag = interrupt::install_handler()?;
            let follow = |progress: &FollowerProgress| {
                blockdb_postgres::follow(db, &settings, progress, &stop_flag)
            };
            run_with_progress(format, true, |progress, _| follow(progress))?;
            let message =
                "stopped; PostgreSQL keeps its WAL until follow runs again, or runs with --remove";
            print_note(format, message);
            Ok(())
        })
    }
}

fn is_first_run(db: &Db, settings: &Settings) -> Result<bool> {
    // The journal is the collection in which the follower keeps its own state.
    match db.collection(&settings.journal_name()).describe() {
        Err(error) if error.code() == Code::CollectionNotFound => Ok(true),
        info => info.map(|_| false),
    }
}

fn remove_replication(cli: &Cli, settings: &Settings, output: &mut Output) -> CommandResult {
    let removed = if cli.has_database() {
        cli.run_with_write_access(|db| Ok(blockdb_postgres::remove(Some(db), settings)?))?
    } else {
        blockdb_postgres::remove(None, settings)?
    };
    let name = settings.slot_name();
    let removed_objects = match (removed.slot, removed.publication) {
        (true, true) => "the slot and the publication",
        (true, false) => "the slot",
        (false, true) => "the publication",
        (false, false) => {
            let detail =
                format!("there is no slot or publication {name}; use the --name of follow");
            return Err(Error::new(Code::NotFound, detail).into());
        }
    };
    if !removed.is_end_recorded {
        let message = "this database does not have the history of the slot, so its end is not recorded; \
                        in the one that has it, follow reports a gap";
        print_note(output.format(), message);
    }
    if output.is_json() {
        Ok(output.write_object(&removed)?)
    } else {
        Ok(output.write_line(&format!("removed {removed_objects} {name}"))?)
    }
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb compare postgres://audit@localhost/shop
  blockdb compare postgres://audit@localhost/shop --tables orders

Lists the rows that were inserted, changed or deleted without a revision in the history of blockdb
follow. The application can keep writing. Exit status: 0 no row differs, 3 rows differ or a
selected table is not followed. To store the differences, run blockdb follow once with --resync.")]
pub struct CompareCommand {
    #[command(flatten)]
    source: PostgresSourceArgs,
    /// Tables to compare, with commas between them [default: all followed tables]
    #[arg(long, value_name = "TABLES")]
    tables: Vec<String>,
}

impl CompareCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let settings = self.source.settings(cli, &self.tables)?;
        let format = output.format();
        let db = cli.open_for_reading()?;
        let totals = run_with_progress(format, false, |progress, bar| {
            blockdb_postgres::compare(&db, &settings, progress, |difference| {
                let line = match format {
                    OutputFormat::Json => json!(difference).to_string(),
                    OutputFormat::Table => escape_control_chars(&describe_difference(&difference)),
                };
                // Also a closed pipe is an error, because the status 0 would mean that no row differs.
                let write_result =
                    bar.suspend(|| output.write_line(&line).and_then(|()| output.flush()));
                write_result
                    .map_err(|error| Error::storage("write", "standard output".as_ref(), error))
            })
        })?;
        // Neither pending rows nor tables that are not followed were compared.
        let Comparison {
            rows,
            tables,
            differences,
            erased,
            pending_rows: pending,
            unfollowed_tables: unfollowed,
            ..
        } = totals;
        if erased > 0 {
            print_note(
                format,
                &format!("rows with erased or missing values, which were left out: {erased}"),
            );
        }
        if pending > 0 {
            print_note(
                format,
                &format!("rows that were left out until follow stores their changes: {pending}"),
            );
        }
        match format {
            OutputFormat::Json => output.write_object(&totals)?,
            OutputFormat::Table => output.write_line(&format!(
                "tables: {tables}, rows: {rows}, differences: {differences}"
            ))?,
        }
        output.flush()?;
        let detail = match (differences, unfollowed) {
            (0, 0) => return Ok(()),
            (0, _) => {
                "a selected table is not followed, so its changes are not stored; see the note above, or add --exclude 'TABLE.*' to follow"
            }
            _ => {
                "rows differ from their history; find the cause, and then store them with blockdb follow --resync"
            }
        };
        Err(CommandFailure::AlarmWithAdvice(Error::new(Code::IntegrityViolation, detail)))
    }
}

fn describe_difference(Difference { collection, key, kind, columns, .. }: &Difference) -> String {
    match kind {
        DifferenceKind::Inserted => format!("inserted {collection} {key}"),
        DifferenceKind::Deleted => format!("deleted {collection} {key}"),
        DifferenceKind::Changed => format!("changed {collection} {key}: {}", columns.join(", ")),
    }
}

/// Prints each problem of an error on a line of its own.
fn print_source_problems(error: Error, format: OutputFormat) -> Error {
    if error.reason() != Some(Reason::SourceProblems) || format != OutputFormat::Table {
        return error;
    }
    // Each of these entries has the description of one problem in `found`.
    for problem in error.errors() {
        // If stderr is closed, the exit status still reports the failure.
        let _ = writeln!(std::io::stderr(), "problem: {}", escape_control_chars(&problem.found));
    }
    let detail = format!("{} problems are listed above", error.errors().len());
    error.remarks().iter().fold(Error::because(Reason::SourceProblems, detail), Error::note)
}

/// Runs `work`, and shows its notes and its status on stderr. With `should_log_status`, the status is also printed without a terminal.
fn run_with_progress<T>(
    format: OutputFormat,
    should_log_status: bool,
    work: impl FnOnce(&FollowerProgress, &ProgressBar) -> Result<T>,
) -> Result<T> {
    let bar = if format == OutputFormat::Json {
        ProgressBar::hidden()
    } else {
        progress_bar(0, "{spinner} {wide_msg}")
    };
    let note_bar = bar.clone();
    let progress =
        FollowerProgress::new(move |_, message| note_bar.suspend(|| print_note(format, message)));
    let result = std::thread::scope(|scope| {
        // Nothing is sent. The channel closes when `work` has ended.
        let (_done_sender, done_receiver) = channel::<()>();
        let progress = &progress;
        let bar = &bar;
        let status_loop = move || {
            let mut last_phase = FollowerPhase::Connecting;
            let mut draw_count = 0;
            while done_receiver.recv_timeout(DRAW_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let status = progress.status();
                draw_count += 1;
                if !bar.is_hidden() {
                    draw_status(bar, &status);
                } else if should_log_status
                    && (status.state != last_phase || draw_count >= DRAWS_PER_LINE)
                {
                    (last_phase, draw_count) = (status.state, 0);
                    let line = if format == OutputFormat::Json {
                        json!(status).to_string()
                    } else {
                        status_line(&status)
                    };
                    // A closed stderr must not end the follower.
                    let _ = writeln!(std::io::stderr(), "{line}");
                }
            }
        };
        std::thread::Builder::new()
            .spawn_scoped(scope, status_loop)
            .map_err(|error| spawn_error("status", &error))?;
        work(progress, bar)
    });
    bar.finish_and_clear();
    result.map_err(|error| print_source_problems(error, format))
}

fn draw_status(bar: &ProgressBar, status: &FollowerStatus) {
    let has_known_total =
        status.state == FollowerPhase::Copying && status.rows_estimated > status.rows_copied;
    let template = if has_known_total {
        "{bar:30} {msg} of about {human_len}"
    } else {
        "{spinner} {wide_msg}"
    };
    bar.set_style(progress_bar(0, template).style());
    bar.set_length(status.rows_estimated);
    bar.set_message(status_line(status));
    bar.set_position(status.rows_copied);
}

fn status_line(status: &FollowerStatus) -> String {
    let state = match status.state {
        FollowerPhase::Copying => return format!("read {} rows", status.rows_copied),
        FollowerPhase::Standby => return "standby".to_owned(),
        FollowerPhase::Following => format!("following: {} changes stored", status.changes),
        FollowerPhase::Connecting => "connecting".to_owned(),
        // A new replication slot waits for the open transactions of the application.
        FollowerPhase::Waiting => "waiting".to_owned(),
        FollowerPhase::Stopped => "stopped".to_owned(),
    };
    let delay = status.delay_seconds.map(|seconds| format!("delay {seconds:.2} s"));
    let retained =
        status.retained_bytes.map(|bytes| format!("{} of WAL retained", HumanBytes(bytes)));
    [Some(state), delay, retained].into_iter().flatten().collect::<Vec<_>>().join(", ")
}
