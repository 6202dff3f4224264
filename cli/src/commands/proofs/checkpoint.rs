//! `checkpoint`: signs the current state of a collection's log, and prints the signed note.

use blockdb::proof::{Checkpoint as Signed, Note};
use blockdb::unstable::text::hex;
use blockdb::{Db, Result};
use clap::Args;
use serde_json::json;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb checkpoint events > events.checkpoint
  blockdb prove events e-9 --since events.checkpoint -o e-9.receipt

A checkpoint (C2SP tlog-checkpoint) states the size and the root hash of the log. With a stored
checkpoint, anyone can detect that the log was later rewritten or rolled back. Pending records are
sealed and signed first. If another process has the database open without sharing it, or the
database is read-only, the command prints the last signed checkpoint and says so on stderr.")]
pub struct CheckpointCommand {
    /// Name of the collection
    name: String,
}

impl CheckpointCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let name = &self.name;
        let note = cli.read_or_sign_if_needed(
            |db| {
                if needs_signing(db, name)? {
                    Ok(None)
                } else {
                    db.collection(name).checkpoint().map(Some)
                }
            },
            |db| db.collection(name).checkpoint(),
        )?;
        if !output.is_json() {
            return Ok(output.write_raw(note.as_bytes())?);
        }
        let checkpoint = parse_note(&note)?;
        let origin = checkpoint.origin;
        let root = hex(&checkpoint.root);
        Ok(output.write_object(&json!({
            "origin": origin, "size": checkpoint.size, "root": root, "note": note
        }))?)
    }
}

/// The checkpoint that a signed note states. Its signatures are not verified.
pub fn parse_note(note: &str) -> Result<Signed> {
    Signed::parse_text(Note::parse(note)?.text())
}

/// For a database opened for reading: true if the last checkpoint does not cover all leaves.
pub fn needs_signing(db: &Db, name: &str) -> Result<bool> {
    let collection = db.collection(name);
    let last_checkpoint = collection.last_checkpoint()?.as_deref().map(parse_note).transpose()?;
    let size = collection.describe()?.size;
    let is_covered = last_checkpoint.is_some_and(|checkpoint| checkpoint.size == size);
    Ok(!is_covered)
}
