//! The command-line interface: global options and the list of commands. Each command defines its own options in its
//! file under `commands`. Parsing does no I/O.

use std::path::PathBuf;

use blockdb::LogBound;
#[cfg(feature = "server")]
use blockdb::Reads;
use clap::parser::ValueSource;
use clap::{Arg, Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::commands::collection::{collections, configure, create, describe, drop, index, schema};
use crate::commands::proofs::{
    check, checkpoint, export_tlog, prove, receipt, seal, verifier_key, verify,
};
use crate::commands::protection::{access, encrypt, erase, erasures, expire, hold, key};
use crate::commands::records::{aggregate, diff, find, read, sql, txn, watch, write};
use crate::commands::tools::{backup, bench, manual, repair, restore, stats, top};
use crate::commands::{export, import};
use crate::output::Format;

/// Without the client, an address is refused before this option has an effect.
#[cfg(not(feature = "server"))]
type Reads = String;

/// The database folder, if neither `--db` nor `BLOCKDB_DB` names one.
pub const DB_DEFAULT: &str = "./blockdb-data";

/// Help heading of options for remote servers.
const SERVERS: &str = "Servers with authentication";

/// Help heading of options that store signing keys outside the database. Most users do not need them.
const KEYS: &str = "Signing keys outside of the database";

/// Position of the global options in the help of a command: after its own options, and before `--help`.
const GLOBAL_ORDER: usize = 900;

/// BlockDB, the append-only document database that can prove what it stores
#[derive(Parser, Debug)]
#[command(
    name = "blockdb",
    version,
    max_term_width = 100,
    subcommand_required = true,
    arg_required_else_help = true,
    after_help = "\
Start here:
  blockdb demo                                    try the main features
  blockdb import packages FILE --key-field name   import your own records
  blockdb scan packages --prefix lib --limit 5    read them back by key
  blockdb verify                                  verify all records
  blockdb prove packages bash -o bash.receipt     write a proof for auditors

Exit status: 0 done · 1 failed, or input lines were rejected · 2 wrong usage ·
             3 integrity violation, corrupt data, rejected receipt ·
             4 missing key, collection or database"
)]
pub struct Cli {
    /// Database folder, URL of a server, or :memory: for a new database that ends with the command
    #[arg(
        long,
        global = true,
        display_order = GLOBAL_ORDER,
        env = "BLOCKDB_DB",
        default_value = DB_DEFAULT,
        value_name = "PATH|URL"
    )]
    pub db: PathBuf,

    /// Whether neither `--db` nor `BLOCKDB_DB` names the database
    #[arg(skip)]
    #[cfg_attr(not(feature = "server"), allow(dead_code))]
    pub has_default_db: bool,

    /// The beginning of the commands that messages advise: `blockdb`, and `--db` if this command has it
    #[arg(skip)]
    pub program: String,

    /// Output format: tables, or one JSON object per line
    #[arg(long, global = true, value_enum, default_value_t = Format::Table, value_name = "FORMAT")]
    #[arg(display_order = GLOBAL_ORDER)]
    pub output: Format,

    /// How long to wait for a folder that another process has locked, or for a server that is starting, in seconds [default: 5, and 2 for a server]
    #[arg(long, global = true, value_name = "SECONDS", hide_short_help = true)]
    #[arg(display_order = GLOBAL_ORDER)]
    pub wait: Option<u32>,

    /// File that contains the access token for the server. The default is the token in BLOCKDB_TOKEN
    #[arg(long, global = true, value_name = "FILE", help_heading = SERVERS, hide_short_help = true)]
    pub token_file: Option<PathBuf>,

    /// File with the CA certificate of the server. The default is the file in BLOCKDB_CA
    #[arg(long, global = true, value_name = "FILE", help_heading = SERVERS, hide_short_help = true)]
    pub ca: Option<PathBuf>,

    /// Consistency of reads from a cluster: linearizable, session, local, or a maximum staleness such as 5s. With
    /// this option, all nodes listed in --db answer reads
    #[arg(long, global = true, value_name = "LEVEL", help_heading = SERVERS, hide_short_help = true)]
    #[cfg_attr(feature = "server", arg(value_parser = parsed(str::parse::<Reads>)))]
    pub reads: Option<Reads>,

    /// File with the key that signs checkpoints, if the key is stored outside the database. If the file is missing
    /// when a database is created, the key is created there
    #[arg(long, global = true, env = "BLOCKDB_SIGNING_KEY", hide_env_values = true)]
    #[arg(value_name = "FILE", help_heading = KEYS, hide_short_help = true)]
    pub signing_key: Option<PathBuf>,

    /// File with the key that signs COSE receipts. Requires --signing-key
    #[arg(long, global = true, env = "BLOCKDB_COSE_KEY", hide_env_values = true)]
    #[arg(value_name = "FILE", help_heading = KEYS, hide_short_help = true)]
    pub cose_key: Option<PathBuf>,

    /// External program that holds the signing keys; see blockdb help key
    #[arg(long, global = true, env = "BLOCKDB_SIGNING_COMMAND", hide_env_values = true)]
    #[arg(value_name = "CMD", help_heading = KEYS, hide_short_help = true)]
    pub signing_command: Option<String>,

    /// The command to run
    #[command(subcommand)]
    pub command: Command,
}

/// Commands that open no database, so the global options except `--output` have no effect on them.
const WITHOUT_DATABASE: [&str; 6] = ["demo", "check", "receipt", "certs", "completions", "man"];

impl Cli {
    /// The definition of the command line. The help of the commands in [`WITHOUT_DATABASE`] does not show options that
    /// have no effect on them. These commands still accept the options, because existing scripts pass them.
    pub fn definition() -> clap::Command {
        let command = with_paragraphs(Cli::command());
        let options = command.get_arguments().filter(|option| option.is_global_set());
        let hidden: Vec<Arg> = options
            .filter(|option| option.get_id().as_str() != "output")
            .map(|option| option.clone().hide(true))
            .collect();
        command.mut_subcommands(|command| match WITHOUT_DATABASE.contains(&command.get_name()) {
            true => command.args(hidden.clone()),
            false => command,
        })
    }

    /// Parses the arguments of this process.
    pub fn from_arguments() -> Result<Cli, clap::Error> {
        let mut definition = without_empty_variables(Cli::definition());
        let mut matches = definition.try_get_matches_from_mut(std::env::args_os())?;
        let source = matches.value_source("db");
        let cli = Cli::from_arg_matches_mut(&mut matches);
        let cli = cli.map_err(|error| error.format(&mut definition))?;
        let program = match source {
            Some(ValueSource::CommandLine) => {
                format!("blockdb --db {}", quoted(&cli.db.to_string_lossy()))
            }
            _ => "blockdb".to_owned(),
        };
        Ok(Cli { has_default_db: source == Some(ValueSource::DefaultValue), program, ..cli })
    }
}

/// Treats an empty environment variable like a missing one. Docker Compose passes variables without a value in this way.
fn without_empty_variables(command: clap::Command) -> clap::Command {
    let is_empty = |option: &Arg| {
        option.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty())
    };
    let command = command.mut_args(|option| match is_empty(&option) {
        true => option.env(None::<&'static str>),
        false => option,
    });
    command.mut_subcommands(without_empty_variables)
}

/// Joins the lines of each paragraph after the options, so that the help fits the width of any terminal. Indented lines
/// remain.
fn with_paragraphs(command: clap::Command) -> clap::Command {
    let help = command.get_after_help().map(|help| paragraphs(&help.to_string()));
    let command = command.mut_subcommands(with_paragraphs);
    match help {
        Some(help) => command.after_help(help),
        None => command,
    }
}

fn paragraphs(text: &str) -> String {
    let mut joined = String::new();
    let mut was_text = false;
    for line in text.lines() {
        let is_text = !line.is_empty() && !line.starts_with(' ');
        if !joined.is_empty() {
            joined.push(if was_text && is_text { ' ' } else { '\n' });
        }
        joined += line;
        was_text = is_text;
    }
    joined
}

/// The paths in a list that was cut at every comma. A comma after a backslash is a part of a name.
pub fn field_list(pieces: &[String]) -> Vec<String> {
    let is_open = |path: &str| (path.len() - path.trim_end_matches('\\').len()) % 2 == 1;
    let mut paths: Vec<String> = Vec::new();
    for piece in pieces {
        match paths.last_mut() {
            Some(path) if is_open(path) => path.extend([",", piece.as_str()]),
            _ => paths.push(piece.clone()),
        }
    }
    paths
}

/// A parser for the value of an option. The message around it says that the value is invalid, so the code of the error
/// is left out.
pub fn parsed<T>(
    parse: fn(&str) -> blockdb::Result<T>,
) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static
where
    T: 'static,
{
    move |text| parse(text).map_err(|error| error.detail().to_owned())
}

/// A path, a name or a key as one word of a shell command.
pub fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "/.,:_-@%+=[]".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// The moment whose state a command reads. The default is the present.
#[derive(Args, Clone, Debug, Default)]
pub struct Moment {
    /// Read the state at this time, such as 2026-03-03T12:00:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "as_of_seq")]
    pub as_of: Option<String>,
    /// Read the state after the record with this sequence number
    #[arg(long, value_name = "N")]
    pub as_of_seq: Option<u64>,
}

impl Moment {
    /// Parses the time.
    pub fn read(&self) -> blockdb::Result<LogBound> {
        LogBound::moment(self.as_of.as_deref(), self.as_of_seq)
    }
}

/// All commands, in the order of the help text.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Demonstrate the main features on a temporary database, and detect a changed byte
    #[command(after_help = "\
Example:
  blockdb demo

It needs no database and removes its temporary files.")]
    Demo,
    /// Create a collection, and the database if it does not exist
    Create(create::Create),
    /// Change settings of a collection
    Configure(configure::Configure),
    /// List the collections
    Collections(collections::Collections),
    /// Show identity, settings and size of a collection
    Describe(describe::Describe),
    /// Drop a collection: hide it and release its name
    Drop(drop::Drop),
    /// Erase documents for ever, by key or by person
    Erase(erase::Erase),
    /// Print the positions of erased records, as a file for restore
    Erasures(erasures::Erasures),
    /// Manage legal holds, and see which records expire soon
    Hold(hold::Hold),
    /// Confirm the clock, and erase expired records now
    Expire(expire::Expire),
    /// Insert one document under a new key
    Insert(write::Insert),
    /// Append a revision of a key, or insert the key if it is new
    Put(write::Put),
    /// Import JSON, CSV and the exports of other databases, also compressed
    Import(import::Import),
    /// Export records as JSON lines, CSV or Parquet
    Export(export::Export),
    /// Show a record by its key
    Get(read::Get),
    /// Show who wrote what: the revisions of a key, a collection or the database
    History(read::History),
    /// Show what changed between two revisions or two moments, field by field
    Diff(diff::Diff),
    /// Show records in key order
    Scan(read::Scan),
    /// Show the records that match a filter
    Find(find::Find),
    /// Count the keys of a collection, or those that match a filter
    Count(find::Count),
    /// Group records, and show counts, sums and other values of each group
    Aggregate(aggregate::Aggregate),
    /// Run a query in SQL, or serve the PostgreSQL protocol
    Sql(sql::Sql),
    /// Print records as they are committed, until interrupted
    Watch(watch::Watch),
    /// Set or show the JSON Schema that documents must match
    Schema(schema::SchemaCommand),
    /// Run a list of operations as one atomic transaction
    Txn(txn::Txn),
    /// Create, drop or list secondary indexes
    Index(index::Index),
    /// Seal pending records into a block now
    Seal(seal::Seal),
    /// Sign the current state of a collection's log, and print the checkpoint
    Checkpoint(checkpoint::Checkpoint),
    /// Write a receipt: a record with the proof that it is in the signed log
    Prove(prove::Prove),
    /// Check a receipt offline; only the verifier key is needed
    Check(check::Check),
    /// Show the content of a receipt, or split it into files for third-party tools
    Receipt(receipt::Receipt),
    /// Print the public keys that auditors need
    VerifierKey(verifier_key::VerifierKey),
    /// List, rotate or revoke the signing keys of the database
    Key(key::Key),
    /// Encrypt the files of the database
    Encrypt(encrypt::Encrypt),
    /// Create, list or revoke access tokens
    Token(access::Token),
    /// List, define or remove roles for tokens
    Role(access::Role),
    /// Manage tenants, which have their own collections and limits
    Tenant(access::Tenant),
    /// Create certificates for servers, nodes and clients
    #[cfg(feature = "server")]
    Certs(crate::commands::protection::certs::Certs),
    /// Export a collection's log to a folder for transparency-log tools
    ExportTlog(export_tlog::ExportTlog),
    /// Re-hash all data and compare it with the stored hashes and signatures
    Verify(verify::Verify),
    /// Rebuild tables, indexes, tiles and rendered files from the ledger
    Repair(repair::Repair),
    /// Back up the database to a folder; later backups copy only new data
    Backup(backup::Backup),
    /// Create a database from a backup
    Restore(restore::Restore),
    /// Show statistics of the database or of a collection
    Stats(stats::Stats),
    /// Show live statistics of the database in the terminal
    Top(top::Top),
    /// Measure the performance of this machine with a temporary database
    Bench(bench::Bench),
    /// Start a server for the database, with HTTP and gRPC
    #[cfg(feature = "server")]
    Serve(crate::commands::servers::serve::Serve),
    /// Ask a server whether it is ready
    #[cfg(feature = "server")]
    Health(crate::commands::servers::health::Health),
    /// Create and administer a cluster
    #[cfg(feature = "server")]
    Cluster(crate::commands::servers::cluster::Cluster),
    /// Run a cluster on this machine for tests and development
    #[cfg(feature = "server")]
    Dev(crate::commands::servers::dev::Dev),
    /// Run a witness for logs, or ask witnesses to cosign checkpoints
    #[cfg(feature = "server")]
    Witness(crate::commands::proofs::witness::Witness),
    /// Verify the logs of a server continuously from another machine, and raise an alarm
    #[cfg(feature = "server")]
    Monitor(crate::commands::monitor::Monitor),
    /// Print a completion script for a shell
    Completions(manual::Completions),
    /// Print the manual page
    Man(manual::Man),
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::FromArgMatches;

    use super::{Cli, WITHOUT_DATABASE, quoted};

    #[test]
    fn a_folder_in_an_advised_command_is_one_word() {
        let words = ["./data", "http://[::1]:7420,b", "my data", "it's"];
        let expected = ["./data", "http://[::1]:7420,b", "'my data'", r"'it'\''s'"];
        assert_eq!(words.map(quoted), expected);
    }

    #[test]
    fn the_arguments_of_the_command_line_are_consistent() {
        Cli::definition().debug_assert();
    }

    #[test]
    fn commands_without_a_database_accept_its_options_but_do_not_show_them() {
        let mut definition = Cli::definition();
        definition.build();
        let commands = definition.get_subcommands_mut();
        for command in commands.filter(|each| WITHOUT_DATABASE.contains(&each.get_name())) {
            let help = command.render_long_help().to_string();
            let (help, _) = help.split_once("Example:").unwrap();
            assert!(help.contains("--output"), "{help}");
            for option in ["--db", "--token-file", "--ca", "--reads", "--signing-", "--cose-key"] {
                assert!(!help.contains(option), "{option} in {help}");
            }
        }
        let line = "blockdb man --db elsewhere --signing-key a --cose-key b";
        let matches = Cli::definition().try_get_matches_from(line.split(' ')).unwrap();
        assert_eq!(Cli::from_arg_matches(&matches).unwrap().db, Path::new("elsewhere"));
    }

    #[test]
    fn every_command_that_an_operation_names_exists() {
        let commands = Cli::definition();
        for operation in blockdb::api::catalogue::OPERATIONS {
            let named = operation.command.map(|name| commands.find_subcommand(name).is_some());
            assert_ne!(named, Some(false), "{operation:?}");
        }
    }

    #[test]
    fn every_command_shows_an_example() {
        for command in Cli::definition().get_subcommands() {
            assert!(!examples(command).is_empty(), "{} has no example", command.get_name());
        }
    }

    /// The example lines in the help text of a command.
    fn examples(command: &clap::Command) -> String {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let lines = help.lines().skip_while(|line| *line != "Example:").skip(1);
        lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn the_help_fits_a_terminal_of_80_columns() {
        let mut commands = vec![Cli::definition()];
        while let Some(command) = commands.pop() {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            let mut indented = help.lines().filter(|line| line.starts_with(' '));
            let long = indented.find(|line| line.chars().count() > 80);
            assert_eq!(long, None, "a line in the help of {} is too long", command.get_name());
            let torn = help.lines().zip(help.lines().skip(1)).find(|(line, next)| {
                [line, next].iter().all(|line| !line.is_empty() && !line.starts_with(' '))
            });
            assert_eq!(
                torn,
                None,
                "a paragraph in the help of {} has several lines",
                command.get_name()
            );
            commands.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn a_shell_expands_no_variable_in_an_example() {
        let mut commands = vec![Cli::definition()];
        while let Some(command) = commands.pop() {
            let examples = examples(&command);
            // Every second part is inside single quotes.
            let unquoted: String = examples.split('\'').step_by(2).collect();
            assert!(!unquoted.contains(['$', '`', '"']), "{examples}");
            assert_eq!(examples.matches('\'').count() % 2, 0, "{examples}");
            commands.extend(command.get_subcommands().cloned());
        }
    }
}
