//! `verifier-key`: prints the public keys that auditors need to check receipts.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use blockdb::proof::{KeyKind, VerifierKey, VerifierKeys};
use blockdb::unstable::system::Host;
use blockdb::{Code, Db, Error, Result, Trust};
use blockdb_transfer::files::check_output_path;
use clap::Args;
use serde::Serialize;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb verifier-key > auditor.key
  blockdb verifier-key --checkpoints --witness-keys witness.keys > auditor.key
  blockdb verifier-key --collection orders > log.key   # for third-party tools
  blockdb verifier-key --pem > cose.pem

The output has one key per line, the newest pair first. Each pair has a key for checkpoints and one
for COSE receipts. A revoked key is followed by until SIZE. Give the lines to your auditors over a
channel that they trust, and again after each rotation. Third-party tools identify a log by a single
name: with --collection, the checkpoint keys are printed under the origin of this collection,
and with --collection '*' under the origin of each log.

With --checkpoints and --witness-keys, the output is the whole file of an auditor, and check, verify
and the pages need no further options. Give only the plain keys to witness serve --logs.")]
pub struct VerifierKeyCommand {
    /// Print the keys for checkpoints of this collection, under its origin; * means all logs
    #[arg(long, value_name = "NAME", conflicts_with = "pem")]
    collection: Option<String>,
    /// Print the keys for COSE receipts in PEM format, as used by COSE tools
    #[arg(long)]
    pem: bool,
    /// Add a checkpoint of each collection; pending records are signed first
    #[arg(long, conflicts_with_all = ["collection", "pem"])]
    checkpoints: bool,
    /// Add the witnesses in this file, which their owner has given you, and require their signatures; can be repeated
    #[arg(long, value_name = "FILE", conflicts_with_all = ["collection", "pem"])]
    witness_keys: Vec<PathBuf>,
}

/// A key in the JSON output.
#[derive(Serialize)]
struct KeyJson<'a> {
    kind: &'static str,
    name: &'a str,
    id: String,
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pem: Option<String>,
}

impl VerifierKeyCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        if self.checkpoints || !self.witness_keys.is_empty() {
            let file_text = self.auditor_file(cli)?.to_string();
            return Ok(match output.is_json() {
                true => output.write_object(&serde_json::json!({ "file": file_text })),
                false => output.write_raw(file_text.as_bytes()),
            }?);
        }
        let db = cli.open_for_reading()?;
        let keys = match &self.collection {
            None => all_keys(&db)?,
            Some(name) => log_keys(&db, name)?,
        };
        if !self.pem {
            return print_keys(output, &keys);
        }
        let keys: Vec<VerifierKey> =
            keys.into_iter().filter(|key| key.kind() == KeyKind::Cose).collect();
        if keys.is_empty() {
            let detail = "the database has no key for COSE receipts";
            return Err(Error::new(Code::NotFound, detail).into());
        }
        for key in &keys {
            if output.is_json() {
                output.write_object(&KeyJson { pem: Some(key.to_pem()), ..key_json(key) })?
            } else {
                output.write_raw(key.to_pem().as_bytes())?
            }
        }
        Ok(())
    }

    fn auditor_file(&self, cli: &Cli) -> CommandResult<VerifierKeys> {
        let mut witnesses = Vec::new();
        for path in &self.witness_keys {
            witnesses.extend(VerifierKeys::from_file(path)?.iter().cloned());
        }
        if self.checkpoints {
            return cli.read_or_sign_if_needed(|_| Ok(None), |db| db.auditor_file(&witnesses));
        }
        let mut keys = VerifierKeys::parse(&cli.open_for_reading()?.verifier_key()?)?;
        keys.add_witnesses(&witnesses)?;
        Ok(keys)
    }
}

/// Reads the trusted keys from the option `--verifier-key`, which is a key or a file, and the state file from
/// `--state`.
pub fn load_trust(verifier_key: Option<&OsStr>, state: Option<&Path>) -> Result<Trust> {
    state.map(check_output_path).transpose()?;
    let vfs = Host::real().vfs;
    match verifier_key {
        // Keys are ASCII, so this is the name of a file.
        Some(path) if path.to_str().is_none() => {
            Trust::new(VerifierKeys::from_file(path)?, state.map(|state| (vfs, state.to_owned())))
        }
        key => Trust::from_config(&vfs, key.and_then(OsStr::to_str), state),
    }
}

/// Returns all verifier keys of a database.
pub fn all_keys(db: &Db) -> Result<Vec<VerifierKey>> {
    Ok(VerifierKeys::parse(&db.verifier_key()?)?.iter().cloned().collect())
}

/// Returns the keys for checkpoints of the collection `name` under its origin. `*` means all collections, also the reserved
/// ones, whose checkpoints a server sends to its witnesses too.
fn log_keys(db: &Db, name: &str) -> Result<Vec<VerifierKey>> {
    let keys = VerifierKeys::parse(&db.verifier_key()?)?;
    let names = match name {
        "*" => {
            let all = [db.collections("")?, db.collections("_")?].concat();
            all.into_iter().map(|info| info.name).collect()
        }
        name => vec![name.to_owned()],
    };
    let mut log_keys_by_origin = Vec::new();
    for name in names {
        log_keys_by_origin.extend(keys.log_keys_for(&db.collection(&name).origin()?));
    }
    Ok(log_keys_by_origin)
}

/// Prints one key per line.
pub fn print_keys(output: &mut Output, keys: &[VerifierKey]) -> CommandResult {
    for key in keys {
        match (output.is_json(), key.trusted_until_size()) {
            (true, _) => output.write_object(&key_json(key))?,
            (false, None) => output.write_line(&key.to_string())?,
            (false, Some(until)) => output.write_line(&format!("{key} until {until}"))?,
        }
    }
    Ok(())
}

fn key_json(key: &VerifierKey) -> KeyJson<'_> {
    KeyJson {
        kind: match key.kind() {
            KeyKind::Log => "log",
            KeyKind::Cose => "cose",
            KeyKind::Witness => "witness",
        },
        name: key.name(),
        id: format!("{:08x}", key.id()),
        key: key.to_string(),
        until: key.trusted_until_size(),
        pem: None,
    }
}
