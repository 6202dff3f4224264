//! `auditor`: sets up the folder of an auditor, and changes it. The work is done by [`AuditorFolder`].

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use blockdb::proof::{KeyKind, LogName, VerifierKey, VerifierKeys};
use blockdb::{Code, Error, Reason, Result};
use blockdb_audit::monitor::{
    AcceptOptions, AuditorExport, AuditorFolder, DatabaseAddress, MonitorOptions,
};
use blockdb_transfer::files::check_output_path;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::args::Cli;
use crate::commands::proofs::verifier_key::load_trust;
use crate::commands::proofs::verify::VerifyCommand;
use crate::exit::{CommandFailure, CommandResult};
use crate::input;
use crate::output::{Output, escape_control_chars, print_note};

const FOLDER_DEFAULT: &str = "./blockdb-auditor";

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb auditor init --db https://db.example.com:7420 \\
      --token-file auditor.token --verifier-key verifier.key
  blockdb verify
  blockdb check march.period --since 2026-03-01 --until 2026-03-31

The folder holds the keys, the required witnesses, the verified history, and
a journal of all findings and checks. verify, monitor and check use it
without further options. Keep it where the operator cannot change it.")]
pub struct AuditorCommand {
    #[command(subcommand)]
    operation: AuditorOp,
}

#[derive(Subcommand, Debug)]
enum AuditorOp {
    /// Make the folder, and verify the database for the first time
    Init(AuditorInitArgs),
    /// Accept the findings of the last verdict
    #[command(after_help = "\
Example:
  blockdb auditor accept --reason 'disk failure, ticket 4711'
  blockdb auditor accept 3 4

Run it when the operator has explained what verify has reported. Later verdicts
leave these findings out, and verify --report lists them with your name and
reason. Damage that still exists is found again.")]
    Accept {
        /// Numbers of the findings; by default all that the last verdict has shown. Or the new log that the check of a file
        /// has named, if your folder has no database
        #[arg(value_name = "NUMBER|LOG")]
        findings: Vec<String>,
        /// The explanation that has satisfied you, for the report
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Your name, for the report [default: your user name on this computer]
        #[arg(long, value_name = "NAME")]
        by: Option<String>,
        #[command(flatten)]
        folder: AuditorFolderArg,
    },
    /// Print the auditor's file, for pages and for makers of proofs
    #[command(after_help = "\
Example:
  blockdb auditor export > auditor.key

The file has the keys, the required witnesses and the newest checkpoints, and
no secret. A reader gives it to a page, and the operator to --verifier-key of
evidence or prove.")]
    Export(AuditorFolderArg),
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb auditor init --db https://db.example.com:7420 \\
      --token-file auditor.token --verifier-key verifier.key
  blockdb auditor init --verifier-key rotated.key

The folder remembers --db, and the locations of --token-file and --ca. Without
a database, it serves only to check received files. Run the command again to
add a key, or to change the witnesses, the address or the token. The verified
history stays.")]
struct AuditorInitArgs {
    /// Keys of the database, which you have got over a channel that you trust
    #[arg(long, value_name = "KEY|FILE", env = "BLOCKDB_VERIFIER_KEY")]
    verifier_key: Option<OsString>,
    /// Require the witnesses in this file, which their owner has given you; can be repeated
    #[arg(long, value_name = "FILE")]
    witness_keys: Vec<PathBuf>,
    #[command(flatten)]
    folder: AuditorFolderArg,
}

/// The option that names the folder of an auditor.
#[derive(Args, Clone, Debug, Default)]
pub struct AuditorFolderArg {
    /// The auditor's folder [default: ./blockdb-auditor]
    #[arg(long, value_name = "DIR", env = "BLOCKDB_AUDITOR")]
    pub folder: Option<PathBuf>,
}

impl AuditorFolderArg {
    fn path(&self) -> &Path {
        self.folder.as_deref().unwrap_or(Path::new(FOLDER_DEFAULT))
    }

    pub fn open(&self) -> Result<AuditorFolder> {
        AuditorFolder::open(self.path())?.ok_or_else(|| {
            Error::invalid(format!(
                "{} is not the folder of an auditor; make it with `blockdb auditor init`",
                self.path().display()
            ))
        })
    }

    /// The folder that a command uses. The default one counts only if it exists, and if the user gives no keys.
    pub fn open_if_applicable(&self, has_keys: bool) -> Result<Option<AuditorFolder>> {
        match (&self.folder, has_keys) {
            (Some(_), true) => Err(Error::invalid(
                "both a verifier key and the auditor's folder are given; use one, or add the key with `blockdb auditor init`",
            )),
            (None, true) => Ok(None),
            (None, false) if !self.path().exists() => Ok(None),
            (_, false) => self.open().map(Some),
        }
    }
}

impl AuditorCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        match &self.operation {
            AuditorOp::Init(init) => init.run(cli, output),
            AuditorOp::Accept { findings, reason, by, folder } => {
                let mut options = parse_findings(findings)?;
                let user_name =
                    || ["USER", "USERNAME", "LOGNAME"].iter().find_map(|it| std::env::var(it).ok());
                options.auditor = by.clone().or_else(user_name);
                options.reason.clone_from(reason);
                if options.auditor.is_none() {
                    print_note(
                        cli.output,
                        "your user name is unknown, so the report has no name; --by gives one",
                    );
                }
                accept(&folder.open()?, options, output)
            }
            AuditorOp::Export(folder) => {
                let AuditorExport { text: file_text, truncated_collections, .. } =
                    folder.open()?.export()?;
                for name in truncated_collections {
                    let text = format!(
                        "the history of {name:?} is too long for this file, so an old proof of it fits only if you have checked it first"
                    );
                    print_note(cli.output, &text);
                }
                Ok(match output.is_json() {
                    true => output.write_object(&json!({ "file": file_text })),
                    false => output.write_raw(file_text.as_bytes()),
                }?)
            }
        }
    }
}

/// Reads the arguments of `accept`: numbers of findings, and at most one log.
fn parse_findings(arguments: &[String]) -> Result<AcceptOptions> {
    let mut options = AcceptOptions::default();
    for argument in arguments {
        match argument.parse() {
            Ok(number) => options.numbers.push(number),
            Err(_) if argument.contains('/') && options.new_origin.is_none() => {
                options.new_origin = Some(argument.clone())
            }
            Err(_) => {
                return Err(Error::invalid(format!(
                    "cannot accept {argument:?}; give the numbers of findings, or one log from a message of `blockdb check`"
                )));
            }
        }
    }
    Ok(options)
}

fn accept(folder: &AuditorFolder, options: AcceptOptions, output: &mut Output) -> CommandResult {
    let accepted = folder.accept_findings(options)?;
    if output.is_json() {
        let sentences: Vec<_> = accepted.iter().map(|it| &it.text).collect();
        return Ok(output.write_object(&json!({ "accepted": sentences, "findings": accepted }))?);
    }
    if accepted.is_empty() {
        print_note(output.format(), "the last verdict has reported nothing to accept");
    }
    for finding in &accepted {
        let text = escape_control_chars(&finding.text);
        output.write_line(&format!("accepted: {text} (finding {})", finding.number))?;
    }
    let open_count = folder.open_findings()?.len();
    if open_count > 0 {
        let text = format!("findings that stay open: {open_count}; `blockdb verify` shows them");
        print_note(output.format(), &text);
    }
    Ok(())
}

impl AuditorInitArgs {
    fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let path = self.folder.path();
        check_output_path(path)?;
        // Read the keys. Those of an existing folder take precedence.
        let existing = AuditorFolder::open(path)?;
        let mut witnesses = Vec::new();
        for file in &self.witness_keys {
            witnesses.extend(VerifierKeys::from_file(file)?.iter().cloned());
        }
        let new_keys =
            self.verifier_key.as_deref().map(|it| read_keys(it, &witnesses)).transpose()?;
        let given_keys = new_keys.as_ref();
        let trusted_keys = existing.as_ref().map(AuditorFolder::trusted_keys).transpose()?;
        let trusted_keys = trusted_keys.as_ref().or(given_keys).ok_or_else(|| {
            Error::invalid("--verifier-key is missing; ask the operator for the output of `blockdb verifier-key`, over a channel that you trust")
        })?;

        // Check that the keys belong to the database.
        let address =
            merge_address(cli, existing.as_ref().and_then(AuditorFolder::database_address))?;
        if let Some(address) = &address {
            // A wrong key or address would leave an alarm in the folder.
            let mut options = MonitorOptions::new(&address.database, VerifierKeys::new(), path);
            options.connect = address.connect_options()?;
            options.open = cli.options()?;
            let database_keys = VerifierKeys::parse(&options.open_database()?.verifier_key()?)?;
            for keys in [Some(trusted_keys), given_keys].into_iter().flatten() {
                let mut log_keys = keys.iter().filter(|key| key.kind() == KeyKind::Log);
                if !log_keys.any(|key| {
                    database_keys.iter().any(|it| it.public_bytes() == key.public_bytes())
                }) {
                    let detail = format!(
                        "your keys are not those of the database at {}; each database needs its own key and its own --folder",
                        address.database
                    );
                    return Err(Error::invalid(detail).into());
                }
            }
        }

        // Write the folder, and run the first verification.
        let folder = AuditorFolder::init(path, given_keys, &witnesses, address)?;
        print_note(cli.output, &format!("the auditor's folder is {}", path.display()));
        if folder.database_address().is_none() {
            print_note(
                cli.output,
                "it has no database, so it only checks received files; --db adds one",
            );
            return Ok(());
        }
        VerifyCommand::for_auditor(AuditorFolderArg { folder: Some(path.to_owned()) })
            .run(cli, output)
    }
}

/// Reads `--verifier-key`. The file of `blockdb init` requires witnesses whose keys come separately.
fn read_keys(key_or_file: &OsStr, witnesses: &[VerifierKey]) -> Result<VerifierKeys> {
    let path = Path::new(key_or_file);
    if witnesses.is_empty() || !path.is_file() {
        return Ok(load_trust(Some(key_or_file), None)?.keys().clone());
    }
    let mut text = input::read_text(path, "verifier key")?;
    text.extend(witnesses.iter().map(|key| format!("\n{key}")));
    VerifierKeys::of_file(path, Some(text.as_bytes()))
}

/// The auditor's file, if the database of the command line is that of `folder` at another address.
pub fn keys_for_database_copy(cli: &Cli, folder: &AuditorFolder) -> Result<Option<VerifierKeys>> {
    let trusted_keys = folder.trusted_keys()?;
    let database_keys = VerifierKeys::parse(&cli.open_read_only_or_connect()?.verifier_key()?)?;
    if !database_keys.iter().any(|key| trusted_keys.iter().any(|it| it.name() == key.name())) {
        print_note(cli.output, "the auditor's folder is for another database, and is not used");
        return Ok(None);
    }
    print_note(
        cli.output,
        "the auditor's folder has another address, so it is compared but not changed",
    );
    let mut keys = trusted_keys.clone();
    // Only the checkpoints of logs that were not replaced are kept.
    keys.retain_checkpoints(|it| {
        trusted_keys.successor(LogName::of(&it.checkpoint.origin)).is_none()
    });
    Ok(Some(keys))
}

/// Rewords a failed check for an auditor with a folder. The advice names `blockdb auditor`, not a file of keys.
pub fn with_folder_advice(failure: CommandFailure, folder: &AuditorFolder) -> CommandFailure {
    let (CommandFailure::AlarmWithAdvice(error) | CommandFailure::InvalidProof(error)) = &failure
    else {
        return failure;
    };
    CommandFailure::AlarmWithAdvice(match error.reason() {
        Some(Reason::UnknownSigner) => Error::new(
            Code::Unverified,
            "the file proves nothing, because it is signed with a key that you do not trust; if the operator confirms a new key, add it with `blockdb auditor init --verifier-key KEY`",
        ),
        Some(Reason::OtherHistory) if folder.database_address().is_some() => Error::because(
            Reason::OtherHistory,
            "the file is of another history than the one that you have verified; `blockdb verify` shows whether a restore or a drop \
             explains this; otherwise keep the file and your folder, which prove that the operator has signed both",
        ),
        Some(Reason::OtherHistory) => Error::because(Reason::OtherHistory, error.detail()).note(
            "with your folder, run such a line as a command instead: `blockdb auditor accept LOG`",
        ),
        _ => return failure,
    })
}

impl Cli {
    /// Gives the database of the auditor's folder to the commands that an auditor needs, if they would have none.
    pub fn default_to_audited_database(&mut self) -> Result<()> {
        let has_own_database = !self.uses_default_db_path
            || self.has_database()
            || blockdb_server::setup::ServerFolder::detect(&self.db).is_some();
        if !self.command.is_for_auditors() || has_own_database {
            return Ok(());
        }
        let from_env = std::env::var_os("BLOCKDB_AUDITOR").filter(|it| !it.is_empty());
        let folder =
            AuditorFolderArg { folder: from_env.map(PathBuf::from) }.open_if_applicable(false)?;
        if let Some(address) = folder.as_ref().and_then(AuditorFolder::database_address).cloned() {
            self.db = address.database.into();
            self.uses_default_db_path = false;
            self.token_file = self.token_file.take().or(address.token_file);
            self.ca = self.ca.take().or(address.ca);
        }
        Ok(())
    }
}

/// The database of the command line, in the form that a folder remembers.
pub fn database_address(cli: &Cli) -> Result<String> {
    if let Some(url) = cli.url() {
        return Ok(url.trim_end_matches('/').to_owned());
    }
    let path: PathBuf = absolute_path(cli.folder()?)?.components().collect();
    let text = path.to_str().map(str::to_owned);
    text.ok_or_else(|| {
        Error::invalid(format!("the name of the folder {} is not Unicode", path.display()))
    })
}

fn absolute_path(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path).map_err(|error| Error::storage("find", path, error))
}

/// Returns the `existing` address with the changes of the command line.
fn merge_address(cli: &Cli, existing: Option<&DatabaseAddress>) -> Result<Option<DatabaseAddress>> {
    // This fails if the user has passed a token instead of the name of its file.
    cli.connect_options()?;
    let database = match existing {
        Some(existing) if !cli.has_db_argument => existing.database.clone(),
        None if cli.uses_default_db_path && !cli.has_database() => return Ok(None),
        _ => database_address(cli)?,
    };
    let resolve_file = |argument: &Option<PathBuf>, variable: &str| {
        let from_env = std::env::var_os(variable).map(PathBuf::from).filter(|it| it.is_file());
        argument.clone().or(from_env).as_deref().map(absolute_path).transpose()
    };
    Ok(Some(DatabaseAddress {
        database,
        token_file: resolve_file(&cli.token_file, "BLOCKDB_TOKEN")?
            .or(existing.and_then(|it| it.token_file.clone())),
        ca: resolve_file(&cli.ca, "BLOCKDB_CA")?.or(existing.and_then(|it| it.ca.clone())),
    }))
}

/// The options for the monitor's verification rounds with `folder`. `database` and the command line take
/// precedence over what the folder remembers.
pub fn monitor_options(
    cli: &Cli,
    folder: &AuditorFolder,
    database: Option<String>,
) -> Result<MonitorOptions> {
    let mut address = match (folder.database_address(), database) {
        (Some(saved_address), None) => saved_address.clone(),
        (Some(saved_address), Some(database)) if saved_address.database == database => {
            saved_address.clone()
        }
        // Another server does not get the remembered token.
        (_, Some(database)) => DatabaseAddress { database, token_file: None, ca: None },
        (None, None) => {
            return Err(Error::invalid(
                "the auditor's folder has no database; add it with `blockdb auditor init --db URL`",
            ));
        }
    };
    cli.connect_options()?;
    address.token_file = cli.token_file.clone().or(address.token_file);
    address.ca = cli.ca.clone().or(address.ca);
    let mut options = folder.monitor_options(&address)?;
    options.open = cli.options()?;
    Ok(options)
}
