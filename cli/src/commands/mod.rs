//! The commands. Each file defines the options, the help text and the implementation of one command, or of a few
//! related ones. A command opens the database, calls the engine and prints the result.

pub mod access;
pub mod aggregate;
pub mod backup;
pub mod bench;
#[cfg(feature = "server")]
pub mod certs;
pub mod check;
pub mod checkpoint;
#[cfg(feature = "server")]
pub mod cluster;
pub mod collections;
pub mod configure;
pub mod create;
pub mod demo;
pub mod describe;
#[cfg(feature = "server")]
pub mod dev;
pub mod diff;
pub mod drop;
pub mod encrypt;
pub mod erase;
pub mod erasures;
pub mod expire;
pub mod export;
pub mod export_tlog;
#[path = "../../../libs/transfer/src/export/extended_json.rs"]
mod extended_json;
pub mod find;
#[cfg(feature = "server")]
mod groups;
#[cfg(feature = "server")]
pub mod health;
pub mod hold;
pub mod import;
pub mod index;
pub mod key;
pub mod manual;
#[cfg(feature = "server")]
pub mod monitor;
mod other_types;
pub mod prove;
mod published;
pub mod read;
pub mod receipt;
#[path = "../../../libs/transfer/src/import/rejected.rs"]
pub mod rejected;
pub mod repair;
pub mod restore;
#[path = "../../../libs/transfer/src/export/salvage.rs"]
mod salvage;
pub mod schema;
pub mod seal;
#[cfg(feature = "server")]
pub mod serve;
#[path = "../../../libs/transfer/src/setup.rs"]
mod setup;
#[path = "../../../libs/transfer/src/similar.rs"]
mod similar;
pub mod sql;
pub mod stats;
mod subject;
pub mod top;
pub mod txn;
pub mod verifier_key;
pub mod verify;
pub mod watch;
#[cfg(feature = "server")]
pub mod witness;
mod witnessed;
pub mod write;

use crate::args::{Cli, Command};
use crate::exit::Outcome;
use crate::output::Output;

/// Runs the chosen command.
pub fn run(cli: &Cli, output: &mut Output) -> Outcome {
    match &cli.command {
        Command::Demo => demo::run(output),
        Command::Create(args) => args.run(cli, output),
        Command::Configure(args) => args.run(cli, output),
        Command::Collections(args) => args.run(cli, output),
        Command::Describe(args) => args.run(cli, output),
        Command::Drop(args) => args.run(cli, output),
        Command::Erase(args) => args.run(cli, output),
        Command::Erasures(args) => args.run(cli, output),
        Command::Hold(args) => args.run(cli, output),
        Command::Expire(args) => args.run(cli, output),
        Command::Insert(args) => args.run(cli, output),
        Command::Put(args) => args.run(cli, output),
        Command::Import(args) => args.run(cli, output),
        Command::Export(args) => args.run(cli, output),
        Command::Get(args) => args.run(cli, output),
        Command::History(args) => args.run(cli, output),
        Command::Diff(args) => args.run(cli, output),
        Command::Scan(args) => args.run(cli, output),
        Command::Find(args) => args.run(cli, output),
        Command::Count(args) => args.run(cli, output),
        Command::Aggregate(args) => args.run(cli, output),
        Command::Sql(args) => args.run(cli),
        Command::Watch(args) => args.run(cli, output),
        Command::Schema(args) => args.run(cli, output),
        Command::Index(args) => args.run(cli, output),
        Command::Seal(args) => args.run(cli, output),
        Command::Txn(args) => args.run(cli, output),
        Command::Checkpoint(args) => args.run(cli, output),
        Command::Prove(args) => args.run(cli, output),
        Command::Check(args) => args.run(output),
        Command::Receipt(args) => args.run(output),
        Command::VerifierKey(args) => args.run(cli, output),
        Command::Key(args) => args.run(cli, output),
        Command::Encrypt(args) => args.run(cli, output),
        Command::Token(args) => args.run(cli, output),
        Command::Role(args) => args.run(cli, output),
        Command::Tenant(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Certs(args) => args.run(cli, output),
        Command::ExportTlog(args) => args.run(cli, output),
        Command::Verify(args) => args.run(cli, output),
        Command::Repair(args) => args.run(cli, output),
        Command::Backup(args) => args.run(cli, output),
        Command::Restore(args) => args.run(cli, output),
        Command::Stats(args) => args.run(cli, output),
        Command::Top(args) => args.run(cli, output),
        Command::Bench(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Serve(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Health(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Cluster(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Dev(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Witness(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Monitor(args) => args.run(cli, output),
        Command::Completions(args) => args.run(output),
        Command::Man(args) => args.run(output),
    }
}
