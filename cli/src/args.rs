//! The command-line interface: global options and the list of commands. Each command defines its own options in its
//! file under `commands`, and `help` arranges their texts. Parsing does no I/O.

use std::path::PathBuf;

use blockdb::LogBound;
#[cfg(feature = "server")]
use blockdb::Reads;
use blockdb::unstable::collections::is_reserved_name;
use clap::parser::ValueSource;
use clap::{Arg, Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::commands::collection::{collections, configure, create, describe, drop, index, schema};
use crate::commands::proofs::{
    check, checkpoint, export_tlog, prove, receipt, seal, verifier_key, verify,
};
use crate::commands::protection::{access, encrypt, erase, erasures, expire, hold, key};
use crate::commands::records::{
    aggregate, diff, export, find, import, read, search, sql, txn, watch, write,
};
use crate::commands::tools::{backup, bench, manual, repair, restore, stats, top};
use crate::help;
use crate::output::OutputFormat;

/// Without the client, an address is refused before this option has an effect.
#[cfg(not(feature = "server"))]
type Reads = String;

/// The database folder, if neither `--db` nor `BLOCKDB_DB` names one.
pub const DB_DEFAULT: &str = "./blockdb-data";

/// Help heading of options for remote servers.
const SERVER_OPTIONS_HEADING: &str = "Options for servers";

/// Help heading of options that store signing keys outside the database. Most users do not need them.
const KEY_OPTIONS_HEADING: &str = "Options for signing keys outside of the database";

/// BlockDB, the append-only document database that can prove what it stores
#[derive(Parser, Debug)]
#[command(
    name = "blockdb",
    version,
    max_term_width = 100,
    subcommand_required = true,
    arg_required_else_help = true
)]
pub struct Cli {
    /// Database folder, URL of a server, URLs of cluster nodes with commas between them, or :memory: for a new database
    /// that ends with the command
    #[arg(
        long,
        global = true,
        env = "BLOCKDB_DB",
        default_value = DB_DEFAULT,
        value_name = "PATH|URL"
    )]
    pub db: PathBuf,

    /// Whether neither `--db` nor `BLOCKDB_DB` names the database
    #[arg(skip)]
    #[cfg_attr(not(feature = "server"), allow(dead_code))]
    pub uses_default_db_path: bool,

    /// Whether the command line has `--db`
    #[arg(skip)]
    pub has_db_argument: bool,

    /// Whether the command names a reserved collection, such as `_audit`
    #[arg(skip)]
    #[cfg_attr(not(feature = "server"), allow(dead_code))]
    pub names_reserved: bool,

    /// The folder of `init` that has the database
    #[arg(skip)]
    #[cfg(feature = "server")]
    pub server_folder: Option<blockdb_server::setup::ServerFolder>,

    /// Whether the user has named that folder itself, and not the database in it
    #[arg(skip)]
    #[cfg(feature = "server")]
    pub names_server_folder: bool,

    /// The beginning of the commands that messages advise: `blockdb`, and `--db` if this command has it
    #[arg(skip)]
    pub program: String,

    /// Output format: tables, or one JSON object per line
    #[arg(long, global = true, value_enum, default_value_t = OutputFormat::Table, value_name = "FORMAT")]
    pub output: OutputFormat,

    /// How long to wait for a folder that another process has locked, or for a server that is starting, in seconds
    /// [default: 5, and 2 for a server]
    #[arg(long, global = true, value_name = "SECONDS")]
    pub wait: Option<u32>,

    /// File that contains the access token for the server. The default is the token in BLOCKDB_TOKEN
    #[arg(long, global = true, value_name = "FILE", help_heading = SERVER_OPTIONS_HEADING)]
    pub token_file: Option<PathBuf>,

    /// File with the CA certificate of the server. The default is the file in BLOCKDB_CA
    #[arg(long, global = true, value_name = "FILE", help_heading = SERVER_OPTIONS_HEADING)]
    pub ca: Option<PathBuf>,

    /// Consistency of reads from a cluster: linearizable, session, local, or a maximum staleness such as 5s. With
    /// this option, all nodes listed in --db serve reads
    #[arg(long, global = true, value_name = "LEVEL", help_heading = SERVER_OPTIONS_HEADING)]
    #[cfg_attr(feature = "server", arg(value_parser = option_parser(str::parse::<Reads>)))]
    pub reads: Option<Reads>,

    /// File with the key that signs checkpoints, if the key is stored outside the database. If the file is missing
    /// when a database is created, the key is created there
    #[arg(long, global = true, env = "BLOCKDB_SIGNING_KEY", hide_env_values = true)]
    #[arg(value_name = "FILE", help_heading = KEY_OPTIONS_HEADING)]
    pub signing_key: Option<PathBuf>,

    /// File with the key that signs COSE receipts. Requires --signing-key
    #[arg(long, global = true, env = "BLOCKDB_COSE_KEY", hide_env_values = true)]
    #[arg(value_name = "FILE", help_heading = KEY_OPTIONS_HEADING)]
    pub cose_key: Option<PathBuf>,

    /// External program that holds the signing keys; see blockdb help key
    #[arg(long, global = true, env = "BLOCKDB_SIGNING_COMMAND", hide_env_values = true)]
    #[arg(value_name = "CMD", help_heading = KEY_OPTIONS_HEADING)]
    pub signing_command: Option<String>,

    /// The command to run
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// The definition of the command line, with the layout of its help.
    pub fn command_with_help_layout() -> clap::Command {
        help::for_terminal(Cli::command())
    }

    /// Parses the arguments of this process.
    pub fn from_arguments() -> Result<Cli, clap::Error> {
        let mut definition = without_empty_env_vars(Cli::command_with_help_layout());
        let mut matches = definition.try_get_matches_from_mut(std::env::args_os())?;
        if matches.subcommand_name() == Some(help::OPTIONS_TOPIC) {
            // The topic has nothing to run. clap returns its help as an error.
            definition.try_get_matches_from_mut(["blockdb", "help", help::OPTIONS_TOPIC])?;
        }
        let db_option_source = matches.value_source("db");
        let names_reserved = matches.subcommand().is_some_and(|(_, arguments)| {
            let name = |id| arguments.try_get_one::<String>(id).ok().flatten();
            ["name", "prefix"].into_iter().filter_map(name).any(|name| is_reserved_name(name))
        });
        let cli = Cli::from_arg_matches_mut(&mut matches);
        let cli = cli.map_err(|error| error.format(&mut definition))?;
        let program = match db_option_source {
            Some(ValueSource::CommandLine) => {
                format!("blockdb --db {}", shell_quote(&cli.db.to_string_lossy()))
            }
            _ => "blockdb".to_owned(),
        };
        let uses_default_db_path = db_option_source == Some(ValueSource::DefaultValue);
        let has_db_argument = db_option_source == Some(ValueSource::CommandLine);
        Ok(Cli { uses_default_db_path, has_db_argument, program, names_reserved, ..cli })
    }
}

/// Treats an empty environment variable like a missing one. Docker Compose passes variables without a value in this way.
fn without_empty_env_vars(command: clap::Command) -> clap::Command {
    let is_empty = |option: &Arg| {
        option.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty())
    };
    let command =
        command.mut_args(
            |option| if is_empty(&option) { option.env(None::<&'static str>) } else { option },
        );
    command.mut_subcommands(without_empty_env_vars)
}

/// Rejoins the field paths of a list that was split at every comma. A comma after a backslash is a part of a name.
pub fn rejoin_field_paths(parts: &[String]) -> Vec<String> {
    let ends_in_escape = |path: &str| (path.len() - path.trim_end_matches('\\').len()) % 2 == 1;
    let mut paths: Vec<String> = Vec::new();
    for part in parts {
        match paths.last_mut() {
            Some(path) if ends_in_escape(path) => path.extend([",", part.as_str()]),
            _ => paths.push(part.clone()),
        }
    }
    paths
}

/// A parser for the value of an option. The message around it says that the value is invalid, so the code of the error
/// is left out.
pub fn option_parser<T>(
    parse: fn(&str) -> blockdb::Result<T>,
) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static
where
    T: 'static,
{
    move |text| parse(text).map_err(|error| error.detail().to_owned())
}

/// Quotes a path, a name or a key as one word of a shell command.
pub fn shell_quote(text: &str) -> String {
    let is_plain =
        |c: char| c.is_alphanumeric() || std::path::is_separator(c) || ".,:_-@%+=[]".contains(c);
    // cmd knows only double quotes. Other characters, or a final backslash, have a meaning in them there or in PowerShell.
    let fits_double_quotes = text.chars().all(|c| (is_plain(c) && c != '%') || " '()~".contains(c))
        && !text.ends_with('\\');
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false if cfg!(windows) && fits_double_quotes => format!("\"{text}\""),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// The moment whose state a command reads. The default is the present.
#[derive(Args, Clone, Debug, Default)]
pub struct AsOfArgs {
    /// Read the state at this time, such as 2026-03-03T12:00:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "as_of_seq")]
    pub as_of: Option<String>,
    /// Read the state after the record with this sequence number
    #[arg(long, value_name = "N")]
    pub as_of_seq: Option<u64>,
}

impl AsOfArgs {
    /// Parses the time.
    pub fn to_bound(&self) -> blockdb::Result<LogBound> {
        LogBound::moment(self.as_of.as_deref(), self.as_of_seq)
    }
}

/// All commands. The first line of each must fit into 64 columns. `help` assigns them to its headings.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Try the main features on a temporary database
    #[command(after_help = "\
Example:
  blockdb demo
  blockdb demo --ui

The demo imports sample data, queries it, proves a record, changes a byte in a file, and detects the
change. It needs no database and removes its temporary files.

With --ui, it shows the console on a month of made-up audit events, with one incident to find.
To keep this database, name a new folder with --db.")]
    Demo(crate::commands::tools::demo::DemoCommand),
    /// Create a collection, and the database if it does not exist
    Create(create::CreateCommand),
    /// Change the settings of a collection
    Configure(configure::ConfigureCommand),
    /// List the collections
    Collections(collections::CollectionsCommand),
    /// Show the identity, settings and size of a collection
    Describe(describe::DescribeCommand),
    /// Drop a collection, and release its name
    Drop(drop::DropCommand),
    /// Erase documents for ever, by key or by person
    Erase(erase::EraseCommand),
    /// List what was erased, so that a restore can erase it again
    Erasures(erasures::ErasuresCommand),
    /// Set legal holds, and see how many records expire soon
    Hold(hold::HoldCommand),
    /// Confirm the clock, and erase expired records now
    Expire(expire::ExpireCommand),
    /// Insert one document under a new key
    Insert(write::InsertCommand),
    /// Append a revision of a key, or insert the key if it is new
    Put(write::PutCommand),
    /// Import JSON, CSV and the exports of other databases
    Import(import::ImportCommand),
    /// Export records as JSON lines, CSV or Parquet
    Export(export::ExportCommand),
    /// Store every change of PostgreSQL tables as a revision
    #[cfg(feature = "server")]
    Follow(crate::commands::records::follow::FollowCommand),
    /// List the rows of PostgreSQL that differ from their history
    #[cfg(feature = "server")]
    Compare(crate::commands::records::follow::CompareCommand),
    /// Show a record by its key
    Get(read::GetCommand),
    /// Show who wrote which revisions, and when
    History(read::HistoryCommand),
    /// Show which fields changed between two revisions or moments
    Diff(diff::DiffCommand),
    /// Show the spans and logs of an OpenTelemetry trace
    #[cfg(feature = "server")]
    Trace(crate::commands::records::trace::TraceCommand),
    /// Show records in key order
    Scan(read::ScanCommand),
    /// Show the records that match a filter
    Find(find::FindCommand),
    /// Show the records that contain some words
    Search(search::SearchCommand),
    /// Count all records, or those that match a filter
    Count(find::CountCommand),
    /// Show counts, sums and other values for groups of records
    Aggregate(aggregate::AggregateCommand),
    /// Show the hours with unusually many or few records
    #[cfg(feature = "server")]
    Unusual(crate::commands::records::unusual::UnusualCommand),
    /// Run SQL, or serve the PostgreSQL protocol (needs blockdb-sql)
    Sql(sql::SqlCommand),
    /// Print records as they are committed
    Watch(watch::WatchCommand),
    /// Set or show the JSON Schema that documents must match
    Schema(schema::SchemaCommand),
    /// Run a list of operations as one atomic transaction
    Txn(txn::TxnCommand),
    /// Create, drop or list secondary indexes
    Index(index::IndexCommand),
    /// Seal pending records into a block now
    Seal(seal::SealCommand),
    /// Print a signed checkpoint: the size and root hash of a log
    Checkpoint(checkpoint::CheckpointCommand),
    /// Write a receipt, which proves that a record is in the log
    Prove(prove::ProveCommand),
    /// Prove a period or the result of a query, in one file
    #[cfg(feature = "server")]
    Evidence(crate::commands::proofs::evidence::EvidenceCommand),
    /// Check a receipt or evidence offline, with only the verifier key
    Check(check::CheckCommand),
    /// Show a receipt, or split it into files for third-party tools
    Receipt(receipt::ReceiptCommand),
    /// Print the public keys that auditors need
    VerifierKey(verifier_key::VerifierKeyCommand),
    /// List, rotate or revoke signing keys; rotate the master key
    Key(key::KeyCommand),
    /// Encrypt the files of the database
    Encrypt(encrypt::EncryptCommand),
    /// Create, list or revoke access tokens
    Token(access::TokenCommand),
    /// List, define or remove roles for tokens
    Role(access::RoleCommand),
    /// Manage tenants, which have their own collections and limits
    Tenant(access::TenantCommand),
    /// Create TLS certificates for servers, nodes and clients
    #[cfg(feature = "server")]
    Certs(crate::commands::protection::certs::CertsCommand),
    /// Export a log to a folder for transparency-log tools
    ExportTlog(export_tlog::ExportTlogCommand),
    /// Set up the folder in which an auditor's commands remember
    #[cfg(feature = "server")]
    Auditor(crate::commands::proofs::auditor::AuditorCommand),
    /// Check all data against its hashes and signatures
    Verify(verify::VerifyCommand),
    /// Rebuild tables, indexes and tiles from the ledger
    Repair(repair::RepairCommand),
    /// Back up the database; later backups copy only new data
    Backup(backup::BackupCommand),
    /// Create a database from a backup in a folder or bucket
    Restore(restore::RestoreCommand),
    /// Move old segments to a bucket or a folder, or bring them back
    #[cfg(feature = "server")]
    Archive(crate::commands::tools::archive::ArchiveCommand),
    /// Show statistics of the database or of a collection
    Stats(stats::StatsCommand),
    /// Show live statistics of the database in the terminal
    Top(top::TopCommand),
    /// Measure the speed of BlockDB on this machine
    Bench(bench::BenchCommand),
    /// Set up a server with TLS, tokens, encryption and backups
    #[cfg(feature = "server")]
    Init(crate::commands::servers::init::InitCommand),
    /// Copy a server's keys and settings to its recovery folder
    #[cfg(feature = "server")]
    RenewRecovery(crate::commands::servers::renew_recovery::RenewRecoveryCommand),
    /// Start a server for the database, with HTTP and gRPC
    #[cfg(feature = "server")]
    Serve(crate::commands::servers::serve::ServeCommand),
    /// Open the console in a browser
    #[cfg(feature = "server")]
    Ui(crate::commands::servers::ui::UiCommand),
    /// Ask a server whether it is ready
    #[cfg(feature = "server")]
    Health(crate::commands::servers::health::HealthCommand),
    /// Create and administer a cluster
    #[cfg(feature = "server")]
    Cluster(crate::commands::servers::cluster::ClusterCommand),
    /// Run a cluster on this machine for tests and development
    #[cfg(feature = "server")]
    Dev(crate::commands::servers::dev::DevCommand),
    /// Run a witness, or ask witnesses to cosign checkpoints
    #[cfg(feature = "server")]
    Witness(crate::commands::proofs::witness::WitnessCommand),
    /// Verify a server from another machine, and raise alarms
    #[cfg(feature = "server")]
    Monitor(crate::commands::proofs::monitor::MonitorCommand),
    /// Print a completion script for a shell
    Completions(manual::CompletionsCommand),
    /// Print a manual page
    Man(manual::ManCommand),
}

#[cfg(test)]
mod tests {
    use super::{Cli, shell_quote};

    #[test]
    fn a_folder_in_an_advised_command_is_one_word() {
        let words = ["./data", "http://[::1]:7420,b", "$a", r"a b\"];
        assert_eq!(words.map(shell_quote), ["./data", "http://[::1]:7420,b", "'$a'", r"'a b\'"]);
        let expected = if cfg!(windows) {
            [r#""C:\my data""#, r#""it's""#]
        } else {
            [r"'C:\my data'", r"'it'\''s'"]
        };
        assert_eq!([r"C:\my data", "it's"].map(shell_quote), expected);
    }

    #[test]
    fn the_arguments_of_the_command_line_are_consistent() {
        Cli::command_with_help_layout().debug_assert();
    }

    #[test]
    fn every_command_that_an_operation_names_exists() {
        let commands = Cli::command_with_help_layout();
        for operation in blockdb::api::catalogue::OPERATIONS {
            let exists = operation.command.map(|name| commands.find_subcommand(name).is_some());
            assert_ne!(exists, Some(false), "{operation:?}");
        }
    }
}
