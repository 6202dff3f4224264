//! The command-line interface: the list of commands. Each command defines its own options in its
//! file under `commands`, and `help` arranges their texts. Parsing does no I/O.

use std::ops::{Deref, DerefMut};

use blockdb::LogBound;
use blockdb::unstable::collections::is_reserved_name;
pub use blockdb::unstable::text::shell_quote;
#[cfg(feature = "server")]
pub use blockdb_command::options::DB_DEFAULT;
pub use blockdb_command::options::option_parser;
use blockdb_command::options::{GlobalOptions, without_empty_env_vars};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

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
    /// The options that all commands accept
    #[command(flatten)]
    pub global: GlobalOptions,

    /// Whether the command names a reserved collection, such as `_audit`
    #[arg(skip)]
    #[cfg_attr(not(feature = "server"), allow(dead_code))]
    pub names_reserved: bool,

    /// The command to run
    #[command(subcommand)]
    pub command: Command,
}

impl Deref for Cli {
    type Target = GlobalOptions;

    fn deref(&self) -> &GlobalOptions {
        &self.global
    }
}

impl DerefMut for Cli {
    fn deref_mut(&mut self) -> &mut GlobalOptions {
        &mut self.global
    }
}

impl Cli {
    /// The definition of the command line, with the layout of its help.
    pub fn command_with_help_layout() -> clap::Command {
        help::for_terminal(Cli::command())
    }

    /// Parses the arguments of this process.
    pub fn from_arguments() -> Result<Cli, clap::Error> {
        let mut definition = without_empty_env_vars(Cli::command_with_help_layout());
        let matches = definition.try_get_matches_from_mut(std::env::args_os())?;
        if matches.subcommand_name() == Some(help::OPTIONS_TOPIC) {
            // The topic has nothing to run. clap returns its help as an error.
            definition.try_get_matches_from_mut(["blockdb", "help", help::OPTIONS_TOPIC])?;
        }
        let names_reserved = matches.subcommand().is_some_and(|(_, arguments)| {
            let name = |id| arguments.try_get_one::<String>(id).ok().flatten();
            ["name", "prefix"].into_iter().filter_map(name).any(|name| is_reserved_name(name))
        });
        let cli = Cli::from_arg_matches(&matches);
        let mut cli = cli.map_err(|error| error.format(&mut definition))?;
        cli.global.complete(&definition, &matches);
        Ok(Cli { names_reserved, ..cli })
    }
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
    Init(blockdb_command::init::InitCommand),
    /// Start a server for the database, with HTTP and gRPC
    #[cfg(feature = "server")]
    Serve(blockdb_command::serve::ServeCommand),
    /// Open the console in a browser
    #[cfg(feature = "server")]
    Ui(crate::commands::servers::ui::UiCommand),
    /// Ask a server whether it is ready
    #[cfg(feature = "server")]
    Health(blockdb_command::health::HealthCommand),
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
    use super::Cli;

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
