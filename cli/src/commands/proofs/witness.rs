//! `witness`: runs a witness for logs, or asks witnesses to cosign the checkpoints of a database.

use std::path::PathBuf;

use blockdb::{Code, Cosigned, Db, Result};
use blockdb_audit::cosigning::{
    RESPONSE_TIMEOUT, parse_addresses, parse_policy, request_cosignatures,
};
use blockdb_audit::witness::{WitnessOptions, verifier_keys};
use blockdb_transfer::files::check_output_path;
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::Output;

const HEADINGS: [&str; 3] = ["collection", "witness", "result"];

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb witness serve ./witness --name witness.example.com --logs logs.txt
  blockdb witness ask orders \\
      --witness 'https://w1.example.com w1.example.com+20324abe+BCms...'

A witness signs checkpoints of logs after it has checked that each log only grew (C2SP
tlog-witness). With its signature, clients that hold nothing else notice a rewritten history. A
server asks the witnesses in the section [witness] of its configuration.")]
pub struct WitnessCommand {
    #[command(subcommand)]
    operation: WitnessOp,
}

#[derive(Subcommand, Debug)]
enum WitnessOp {
    /// Run a witness for the logs of others
    Serve(WitnessServeArgs),
    /// Sign the logs of the database, and ask witnesses to cosign the checkpoints
    Ask(WitnessAskArgs),
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb witness serve ./witness --name witness.example.com --print-key
  blockdb witness serve ./witness --logs logs.txt --listen 0.0.0.0:7440

--print-key prints two keys of the same witness, Ed25519 and ML-DSA-44. Give the operators of the
logs the URL and one of them. The file with the logs has one verifier key per line, as printed by
blockdb verifier-key. For a log whose key has another name, write the origin before the key. The
file is read again when it changes. The witness needs no certificate, because requests and responses
are signed. If a log contradicts its last checkpoint, both signed notes are kept in ./witness/logs.

Never restore an older copy of the folder: the witness could then sign a second history.")]
struct WitnessServeArgs {
    /// Folder with the key and the last checkpoints of the witness, created if it is missing
    dir: PathBuf,
    /// Name of a new witness: a URL without https://
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// File with the accepted logs
    #[arg(long, value_name = "FILE", required_unless_present = "print_key")]
    logs: Option<String>,
    /// Address and port to listen on
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7440")]
    listen: String,
    /// Print the verifier keys of the witness, and exit
    #[arg(long)]
    print_key: bool,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb witness ask \\
      --witness 'http://127.0.0.1:7440 witness.example.com+20324abe+BCms...'

It prints the response of each witness. Receipts and checkpoints contain the cosignatures from
then on. Exit status: 0 enough witnesses have signed, 1 too few, 3 a witness has signed another
history of a log.")]
struct WitnessAskArgs {
    /// Names of the collections; all by default
    names: Vec<String>,
    /// URL and verifier key of a witness, separated by a space; repeat it for several
    #[arg(long, value_name = "URL KEY", required = true)]
    witness: Vec<String>,
    /// How many witnesses must sign: all, any, or a number
    #[arg(long, value_name = "POLICY", default_value = "all")]
    policy: String,
}

impl WitnessCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        match &self.operation {
            WitnessOp::Serve(serve) => serve.run(output),
            WitnessOp::Ask(ask_args) => ask_args.run(cli, output),
        }
    }
}

impl WitnessServeArgs {
    fn run(&self, output: &mut Output) -> CommandResult {
        check_output_path(&self.dir)?;
        if let (false, Some(logs)) = (self.print_key, &self.logs) {
            return Ok(blockdb_server::process::witness::run(&WitnessOptions {
                dir: self.dir.clone(),
                name: self.name.clone(),
                logs: logs.clone(),
                listen: self.listen.clone(),
            })?);
        }
        for key in verifier_keys(&self.dir, self.name.as_deref())? {
            output.write_line(&key.to_string())?;
        }
        Ok(())
    }
}

impl WitnessAskArgs {
    fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let witnesses = parse_addresses(&self.witness)?;
        let quorum = parse_policy(&self.policy, witnesses.len())?;
        let results = cli.run_with_write_access(|db| {
            let mut names =
                if self.names.is_empty() { collection_names(db, "")? } else { self.names.clone() };
            // A server sends its reserved logs itself, and a user may not see them.
            if self.names.is_empty() && cli.url().is_none() {
                names.extend(collection_names(db, "_")?);
            }
            let cosign = |name: String| {
                let cosigned = request_cosignatures(
                    &db.collection(&name),
                    &witnesses,
                    quorum,
                    RESPONSE_TIMEOUT,
                )?;
                Ok((name, cosigned))
            };
            Ok(names.into_iter().map(cosign).collect::<Result<Vec<(String, Cosigned)>>>()?)
        })?;
        for (name, cosigned) in &results {
            print_cosignatures(output, name, cosigned)?;
        }
        // A witness can accept only some logs of a database. `verify` warns of reserved ones that it has not signed.
        let required_logs =
            results.iter().filter(|(name, _)| !self.names.is_empty() || !name.starts_with('_'));
        let errors = required_logs.filter_map(|(_, cosigned)| cosigned.check(quorum).err());
        // An integrity violation decides the exit status.
        match errors.max_by_key(|error| error.code() == Code::IntegrityViolation) {
            Some(error) => Err(error.into()),
            None => Ok(()),
        }
    }
}

/// The names of the collections with this prefix. Reserved ones need the prefix `_`.
fn collection_names(db: &Db, prefix: &str) -> Result<Vec<String>> {
    Ok(db.collections(prefix)?.into_iter().map(|info| info.name).collect())
}

fn print_cosignatures(output: &mut Output, name: &str, cosigned: &Cosigned) -> CommandResult {
    if output.is_json() {
        #[derive(Serialize)]
        struct CosignedJson<'a> {
            collection: &'a str,
            #[serde(flatten)]
            cosigned: &'a Cosigned,
        }
        return Ok(output.write_object(&CosignedJson { collection: name, cosigned })?);
    }
    let row = |witness: &str, result: &str| [name, witness, result].map(str::to_owned).to_vec();
    let signed_rows = cosigned.witnesses.iter().map(|witness| row(witness, "signed"));
    let failed_rows = cosigned.failures.iter().map(|(witness, error)| row(witness, error.detail()));
    Ok(output.write_rows(&HEADINGS, signed_rows.chain(failed_rows).collect())?)
}
