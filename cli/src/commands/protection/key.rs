//! `key`: lists, rotates and revokes the signing keys of the database. It never prints private keys.

use std::path::PathBuf;
use std::time::Duration;

use blockdb::unstable::system::Host;
use blockdb::{Error, KeyPair, MasterKey, Timestamp};
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::args::Cli;
use crate::commands::proofs::verifier_key;
use crate::commands::protection::encrypt;
use crate::exit::CommandResult;
use crate::open::key_source;
use crate::output::{Output, print_note};

const HEADINGS: [&str; 5] = ["number", "id", "created", "overlap", "state"];
/// One hundred years, as a sanity limit.
const OVERLAP_DAYS_MAX: u64 = 36_500;
const NEW_MASTER_KEY_NOTE: &str = "the new master key opens the database from now on. After the next backup, all states in its destination \
                          need the new key, also the earlier ones. Until then they need the previous key, as other copies do";
const RENEW_COPY_NOTE: &str = "renew your copy of the keys on another machine, because a restore of later backups needs the new key";

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb key list
  blockdb key rotate --overlap-days 30
  blockdb key revoke 1d03dbd7
  blockdb --signing-command '/usr/local/bin/hsm-sign slot-7' create events

A new database gets two signing keys: one for checkpoints and one for COSE receipts. By default they
are files in the database folder, readable only by their owner. --signing-key and --cose-key name
other files, which can also come from `openssl genpkey -algorithm ed25519`. --signing-command names
an external program that holds the keys. Its command line is split at white space and run without a
shell, with two more arguments:
  CMD public log|cose   prints the verifier key in the format of signed-note.
                        Its name is ignored. A non-zero exit status for cose
                        means that there is no such key
  CMD sign log|cose     reads a message from stdin, and prints its Ed25519
                        signature in base64
Any other failure, or no response within 10 s, is reported as unavailable with the first line of
stderr. Records are still written, and signed later.

Signing keys are managed with a folder in --db, not with a URL. To rotate or revoke them, stop all
processes that have the database open.")]
pub struct KeyCommand {
    #[command(subcommand)]
    operation: KeyOp,
}

#[derive(Subcommand, Debug)]
enum KeyOp {
    /// List the signing keys, oldest first
    #[command(after_help = "\
Example:
  blockdb key list

The id is that of the checkpoint key. overlap is the time until which it signs together with its
successor.")]
    List,
    /// Create new signing keys, or switch to a new master key
    #[command(after_help = "\
Example:
  blockdb key rotate
  blockdb --signing-key old.key key rotate \\
      --new-signing-key new.key --new-cose-key new-cose.key
  blockdb key master >> master.key
  blockdb key rotate --master

It prints the verifier keys, like verifier-key. Distribute them to your auditors. The rotation is
recorded in the system collection, signed by the old key and the new one. The old key signs during
the overlap only if its file is available, so keep it. If the current keys are stored outside the
database, also name files or a program for the new ones.

With --master, the database gets the newest master key in the file of BLOCKDB_MASTER_KEY, also
through a server, which has its own file. The earlier keys in this file open earlier backups.")]
    Rotate {
        /// Replace the master key of an encrypted database instead; the signing keys stay. The new key is the last one in
        /// the file, variable or program of the master key
        #[arg(long)]
        master: bool,
        /// File with the new master key, if it is another file than before
        #[arg(long, value_name = "FILE", requires = "master")]
        new_master_key: Option<PathBuf>,
        /// Number of days for which the old keys also sign
        #[arg(long, value_name = "N", default_value_t = 30)]
        #[arg(value_parser = clap::value_parser!(u64).range(..=OVERLAP_DAYS_MAX))]
        overlap_days: u64,
        /// File for the new checkpoint key, created if it is missing
        #[arg(long, value_name = "FILE")]
        new_signing_key: Option<PathBuf>,
        /// File for the new COSE receipt key, created if it is missing
        #[arg(long, value_name = "FILE")]
        new_cose_key: Option<PathBuf>,
        /// External program that holds the new keys
        #[arg(long, value_name = "CMD")]
        new_signing_command: Option<String>,
        /// The current signing key is lost: let an earlier one that is not revoked sign the rotation. Auditors then need this
        /// version of `verify`
        #[arg(long, conflicts_with_all = ["master", "overlap_days"])]
        lost: bool,
    },
    /// Print a new master key for an encrypted database
    #[command(after_help = "\
Example:
  blockdb key master >> master.key

The key is the base64 of 32 random bytes. Append it with >>, because > would destroy a key that the
file already has. See encrypt.")]
    Master,
    /// Give a server a new recovery key, which opens the keys and settings in its backups
    #[cfg(feature = "server")]
    #[command(after_help = "\
Example:
  blockdb --db ./shop key recovery ./safe

init has made such a key. Run this command only if it was lost or stolen, or once for a server of 0.3.
The server may be running, and in a cluster any node will do. It keeps only the public half, and uses
it from its next backup on.")]
    Recovery {
        /// The recovery folder, created if it is missing. It keeps its earlier key
        #[arg(value_name = "RECOVERY")]
        folder: PathBuf,
    },
    /// Revoke a signing key that has been replaced
    #[command(after_help = "\
Example:
  blockdb key list
  blockdb key revoke 1d03dbd7

Distribute the printed lines: with them, auditors reject everything that this key signs from now on,
beyond the current size of each log. To revoke the newest key, rotate it first.")]
    Revoke {
        /// Id of the key, eight hexadecimal digits
        id: String,
    },
}

/// A key pair in the output.
#[derive(Serialize)]
struct KeyPairRow {
    number: u32,
    id: String,
    created_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    overlap_until: Option<String>,
    state: &'static str,
    #[serde(rename = "log")]
    checkpoint_key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    cose: Option<String>,
}

/// Says how a restore gets the new key.
fn print_renewal_note(cli: &Cli) {
    #[cfg(feature = "server")]
    if cli.server_folder.is_some() || cli.url().is_some() {
        let note = "after the next backup, the drill shows whether a restore has the new key: `blockdb backup --verify PLACE --recovery RECOVERY`";
        return print_note(cli.output, note);
    }
    print_note(cli.output, RENEW_COPY_NOTE);
}

#[cfg(feature = "server")]
fn replace_recovery_key(cli: &Cli, recovery: &std::path::Path) -> CommandResult {
    let server = cli.server_folder.as_ref().ok_or_else(|| {
        Error::invalid("`key recovery` needs the folder of a server from `init` in --db")
    })?;
    cli.check_os_user()?;
    cli.check_server_folder_has_database()?;
    let db = cli.options()?.read_only(true).open(server.database_dir())?;
    let earlier_key = blockdb_server::setup::replace_recovery_key(server.root(), &db, recovery)?;
    let text = format!(
        "{} has the new recovery key; keep it on another machine. While this server runs, make a backup, and then run the drill",
        recovery.display()
    );
    print_note(cli.output, &text);
    if !recovery.join("ca.key").exists() {
        let note = "copy ca.key, ca.crt and admin.token from the earlier recovery folder, because no backup has them";
        print_note(cli.output, note);
    }
    if let Some(path) = earlier_key {
        print_note(
            cli.output,
            &format!(
                "until then, and for earlier copies of the backup, name {} as --recovery",
                path.display()
            ),
        );
    }
    Ok(())
}

impl KeyCommand {
    /// Whether a running server can do this.
    #[cfg(feature = "server")]
    pub fn can_run_on_server(&self) -> bool {
        matches!(self.operation, KeyOp::Rotate { master: true, new_master_key: None, .. })
    }

    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        match &self.operation {
            KeyOp::List => {
                let pairs = cli.open_read_only_or_connect()?.key_pairs()?;
                let now_us = Host::real().clock.wall_us();
                let successors = pairs.iter().skip(1).map(Some).chain([None]);
                let rows: Vec<KeyPairRow> = pairs
                    .iter()
                    .zip(successors)
                    .map(|(pair, next)| KeyPairRow::new(pair, next, now_us))
                    .collect();
                Ok(output.write_list(&rows, &HEADINGS, KeyPairRow::to_cells)?)
            }
            #[cfg(feature = "server")]
            KeyOp::Recovery { folder } => replace_recovery_key(cli, folder),
            KeyOp::Master => {
                let key = MasterKey::generate();
                Ok(output.write_raw(format!("{}\n", *key).as_bytes())?)
            }
            KeyOp::Rotate { master: true, new_master_key, .. } => {
                let status = cli.run_with_exclusive_access(|db| match new_master_key {
                    None => Ok(db.rotate_master_key()?),
                    Some(_) if cli.url().is_some() => Err(Error::invalid(
                        "a master key is never sent to a server: add it to the end of the server's own file, and leave \
                         out --new-master-key",
                    )
                    .into()),
                    Some(path) => Ok(db.database().encryptor().rotate_master_key(MasterKey::file(path))?),
                })?;
                print_note(cli.output, NEW_MASTER_KEY_NOTE);
                print_renewal_note(cli);
                print_note(
                    cli.output,
                    "to protect the existing files from the previous key too, run `blockdb encrypt`",
                );
                encrypt::print_status(output, status)
            }
            KeyOp::Rotate {
                overlap_days,
                new_signing_key,
                new_cose_key,
                new_signing_command,
                lost,
                ..
            } => {
                // Otherwise the operator would be told to stop the node first.
                #[cfg(feature = "server")]
                if cli.is_node_folder()? {
                    let refusal = blockdb::unstable::CLUSTER_ROTATION_REFUSAL;
                    return Err(Error::new(blockdb::Code::Unsupported, refusal).into());
                }
                let source = key_source(
                    new_signing_key.as_deref(),
                    new_cose_key.as_deref(),
                    new_signing_command.as_deref(),
                )?;
                let has_external_keys = cli.signing_key.is_some() || cli.signing_command.is_some();
                if source.is_none() && has_external_keys {
                    return Err(Error::invalid(
                        "the current keys are stored outside the database; name the new ones with \
                         --new-signing-key or --new-signing-command",
                    )
                    .into());
                }
                let overlap = Duration::from_secs(overlap_days * 24 * 3600);
                let keys = cli.run_with_exclusive_access(|db| {
                    let source = source.unwrap_or_default();
                    if *lost && cli.url().is_none() {
                        db.database().keys().replace_lost_key(&source)?;
                    } else {
                        db.rotate_key_with(&source, overlap)?;
                    }
                    Ok(verifier_key::all_keys(db)?)
                })?;
                verifier_key::print_keys(output, &keys)?;
                let advice = "send these lines to everyone who checks receipts";
                if *lost {
                    print_note(
                        cli.output,
                        &format!(
                            "{advice}, and to each witness for its logs.txt; only the new key signs"
                        ),
                    );
                } else {
                    print_note(
                        cli.output,
                        &format!("{advice}; the old keys also sign for {overlap_days} days"),
                    );
                    print_note(
                        cli.output,
                        "each witness must add them to its logs.txt before this time ends",
                    );
                }
                if new_signing_command.is_none() {
                    print_renewal_note(cli);
                }
                Ok(())
            }
            KeyOp::Revoke { id } => {
                let keys = cli.run_with_exclusive_access(|db| {
                    db.revoke_key(id)?;
                    Ok(verifier_key::all_keys(db)?)
                })?;
                verifier_key::print_keys(output, &keys)?;
                let advice = "send these lines to everyone who checks receipts now";
                print_note(cli.output, &format!("{advice}; without them, {id} is still trusted"));
                #[cfg(feature = "server")]
                if cli.server_folder.is_some() {
                    let note = "if the key was stolen, also run `key recovery`, because the recovery key still trusts it";
                    print_note(cli.output, note);
                }
                print_note(
                    cli.output,
                    "make a backup now, because a restore keeps only the revocations that its backup has",
                );
                Ok(())
            }
        }
    }
}

impl KeyPairRow {
    fn new(pair: &KeyPair, next: Option<&KeyPair>, now_us: i64) -> Self {
        let format_time = |us: i64| Timestamp::from_micros(us).to_string();
        KeyPairRow {
            number: pair.number,
            // A pair signs until the `overlap_until_us` of its successor.
            id: format!("{:08x}", pair.log.id()),
            created_at: format_time(pair.created_us),
            overlap_until: next.map(|next| format_time(next.overlap_until_us)),
            state: match next {
                _ if pair.revocation.is_some() => "revoked",
                None => "signs",
                Some(next) if now_us < next.overlap_until_us => "signs too",
                Some(_) => "rotated away",
            },
            checkpoint_key: pair.log.to_string(),
            cose: pair.cose.as_ref().map(ToString::to_string),
        }
    }

    fn to_cells(&self) -> Vec<String> {
        let overlap = self.overlap_until.clone().unwrap_or_default();
        let number = self.number.to_string();
        let state = self.state.to_owned();
        vec![number, self.id.clone(), self.created_at.clone(), overlap, state]
    }
}
