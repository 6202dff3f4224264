//! The commands, in one folder for each heading of the help. Each file defines the options, the help text and the
//! implementation of one command, or of a few related ones. A command opens the database, calls the engine and prints
//! the result.

pub mod collection;
pub mod proofs;
pub mod protection;
pub mod records;
#[cfg(feature = "server")]
pub mod servers;
pub mod tools;

use crate::args::{Cli, Command};
use crate::exit::CommandResult;
use crate::output::Output;

/// Runs the chosen command.
pub fn run(cli: &Cli, output: &mut Output) -> CommandResult {
    match &cli.command {
        Command::Demo(args) => args.run(cli, output),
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
        #[cfg(feature = "server")]
        Command::Follow(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Compare(args) => args.run(cli, output),
        Command::Get(args) => args.run(cli, output),
        Command::History(args) => args.run(cli, output),
        Command::Diff(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Trace(args) => args.run(cli, output),
        Command::Scan(args) => args.run(cli, output),
        Command::Find(args) => args.run(cli, output),
        Command::Search(args) => args.run(cli, output),
        Command::Count(args) => args.run(cli, output),
        Command::Aggregate(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Unusual(args) => args.run(cli, output),
        Command::Sql(args) => args.run(cli),
        Command::Watch(args) => args.run(cli, output),
        Command::Schema(args) => args.run(cli, output),
        Command::Index(args) => args.run(cli, output),
        Command::Seal(args) => args.run(cli, output),
        Command::Txn(args) => args.run(cli, output),
        Command::Checkpoint(args) => args.run(cli, output),
        Command::Prove(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Evidence(args) => args.run(cli, output),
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
        #[cfg(feature = "server")]
        Command::Auditor(args) => args.run(cli, output),
        Command::Verify(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Archive(args) => args.run(cli, output),
        Command::Repair(args) => args.run(cli, output),
        Command::Backup(args) => args.run(cli, output),
        Command::Restore(args) => args.run(cli, output),
        Command::Stats(args) => args.run(cli, output),
        Command::Top(args) => args.run(cli, output),
        Command::Bench(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Init(args) => Ok(output.write_raw(args.run(cli)?.as_bytes())?),
        #[cfg(feature = "server")]
        Command::Serve(args) => Ok(output.write_raw(args.run(cli)?.as_bytes())?),
        #[cfg(feature = "server")]
        Command::Ui(args) => args.run(cli, output),
        #[cfg(feature = "server")]
        Command::Health(args) => Ok(output.write_raw(args.run(cli)?.as_bytes())?),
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

#[cfg(feature = "server")]
impl Command {
    /// Whether the command only reads a database or proves its records. Legal holds are part of an audit too.
    pub fn is_for_auditors(&self) -> bool {
        use Command::{
            Aggregate, Checkpoint, Collections, Count, Describe, Diff, Erasures, Evidence, Export,
            ExportTlog, Find, Get, History, Hold, Index, Prove, Scan, Schema, Search, Sql, Stats,
            Top, Trace, Ui, Unusual, VerifierKey, Watch,
        };
        match self {
            Collections(_) | Describe(_) | Stats(_) | Top(_) | Ui(_) => true,
            Get(_) | History(_) | Diff(_) | Scan(_) | Export(_) | Watch(_) | Trace(_) => true,
            Find(_) | Search(_) | Count(_) | Aggregate(_) | Unusual(_) | Sql(_) => true,
            Checkpoint(_) | Prove(_) | Evidence(_) | ExportTlog(_) | VerifierKey(_) => true,
            Hold(_) | Erasures(_) => true,
            Index(index) => index.only_reads(),
            Schema(schema) => schema.only_reads(),
            _ => false,
        }
    }
}
