//! `export-tlog`: exports a collection's log as a folder for transparency-log tools.

use std::path::PathBuf;

use blockdb::Code;
use blockdb_transfer::files::check_output_path;
use clap::Args;

use crate::args::Cli;
use crate::commands::proofs::checkpoint::needs_signing;
use crate::exit::CommandResult;
use crate::output::{Output, progress_bar};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb export-tlog orders log/
  blockdb verifier-key --collection orders > log.key
  aics-tlog verify-inclusion --tiles log --vkey-file log.key --index 30

The folder contains leaves, tiles and the signed checkpoint in the layout of C2SP tlog-tiles. Leaves
commit to documents but do not contain them. Each leaf is hashed again during the export. A later
export to the same folder adds new entries. It refuses a folder with another log, or with a history
that the log does not continue. Pending records are sealed and signed first, as by checkpoint; if
this is not possible, the last signed state is exported. The command needs a folder in --db. A server
offers the same files at /v1/collections/NAME/tlog.")]
pub struct ExportTlogCommand {
    /// Name of the collection
    name: String,
    /// Output folder, created if it is missing
    dir: PathBuf,
}

impl ExportTlogCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        check_output_path(&self.dir)?;
        let name = &self.name;
        let bar = progress_bar(0, "{bar:30} {human_pos} of {human_len} leaves, {eta} left");
        let export = |db: &blockdb::Db| {
            db.collection(name).export_tlog(&self.dir, &|done, total| {
                bar.set_length(total);
                bar.set_position(done);
            })
        };
        // The first function runs with read access. If it returns `None`, the second one runs, with write access if
        // possible, so that it can sign.
        let export_result = cli.read_or_sign_if_needed(
            |db| match needs_signing(db, name) {
                Ok(false) => export(db).map(Some),
                // The files of a running node do not show whether it has newer records.
                Err(error) if error.code() != Code::NotLeader => Err(error),
                Ok(true) | Err(_) => Ok(None),
            },
            export,
        );
        bar.finish_and_clear();
        Ok(output.write_object(&export_result?)?)
    }
}
