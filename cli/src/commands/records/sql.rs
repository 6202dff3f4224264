//! `sql`: runs the program `blockdb-sql` (`add-ons/sql/`). It is separate, because its query engine is larger than
//! this command. Only names of files are passed on. Tokens and keys stay in their files or in the environment.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::process::Command;

use blockdb::{Code, Error};
use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::open::check_is_folder_path;
use crate::output::OutputFormat;

const PROGRAM: &str = "blockdb-sql";

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb sql 'select section, count(*) from packages group by 1 order by 2'
  blockdb sql --csv 'select * from packages' > packages.csv
  blockdb --db https://localhost:7420 sql --listen 0.0.0.0:5432 --certs ./certs

Collections are tables. With --listen, clients of PostgreSQL can read them. Their password is a
token of the server.

This command needs the program blockdb-sql, in its own folder or in PATH.")]
pub struct SqlCommand {
    /// The statement; - reads it from standard input
    #[arg(value_name = "SQL", required_unless_present = "listen", conflicts_with = "listen")]
    statement: Option<String>,

    /// Print CSV with the names of the columns
    #[arg(long, conflicts_with = "listen")]
    csv: bool,

    /// Serve the PostgreSQL protocol at this address, such as 127.0.0.1:5432
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<String>,

    /// Folder with the certificate for --listen, as `blockdb certs` creates it. Clients must then use TLS
    #[arg(long, value_name = "FOLDER", requires = "listen")]
    certs: Option<PathBuf>,

    /// Maximum number of connections [default: 50]
    #[arg(long, value_name = "N", requires = "listen")]
    connections: Option<String>,

    /// Time limit of a statement in seconds [default: 60]
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<String>,

    /// Memory for the sorts, groups and joins of a statement, in MiB [default: 256]
    #[arg(long, value_name = "N")]
    memory_mb: Option<String>,

    /// Number of records from which the columns of a collection are inferred [default: 10000]
    #[arg(long, value_name = "N")]
    sample_records: Option<String>,
}

impl SqlCommand {
    pub fn run(&self, cli: &Cli) -> CommandResult {
        if cli.url().is_none() {
            check_is_folder_path(cli.folder()?)?;
        }
        // The argument may be the token itself, which must not appear on another command line.
        if cli.token_file.as_ref().is_some_and(|path| !path.exists()) {
            let detail =
                "the file given by --token-file does not exist; do not pass the token itself";
            return Err(Error::invalid(detail).into());
        }
        let mut command = Command::new(program_path());
        command.args(self.arguments(cli));
        #[cfg(feature = "server")]
        if let Some(config) = cli.server_settings_for_master_key()? {
            command.env("BLOCKDB_MASTER_KEY", &config.encryption.master_key);
        }
        if self.listen.is_some() {
            // Each client of the port brings its own token.
            command.env_remove("BLOCKDB_TOKEN");
        }
        let error = replace_process(command);
        let detail = match error.kind() {
            ErrorKind::NotFound => format!(
                "SQL needs the program {PROGRAM}, which is neither next to this command nor in PATH; \
                 run `cargo install --locked --path add-ons/sql` in the source tree of BlockDB, \
                 or see docs/start/install.md there"
            ),
            _ => format!("{PROGRAM} cannot be started: {error}"),
        };
        Err(Error::new(Code::Unsupported, detail).into())
    }

    fn arguments(&self, cli: &Cli) -> Vec<OsString> {
        let path_argument = |path: &Option<PathBuf>| path.clone().map(OsString::from);
        let text_argument = |text: &Option<String>| text.clone().map(OsString::from);
        let options: [(&str, Option<OsString>); 12] = [
            ("--db=", Some(cli.db.clone().into())),
            ("--output=", (cli.output == OutputFormat::Json).then(|| "json".into())),
            ("--token-file=", path_argument(&cli.token_file)),
            ("--ca=", path_argument(&cli.ca)),
            ("--reads=", cli.reads.as_ref().map(|reads| reads.to_string().into())),
            ("--csv", self.csv.then(OsString::new)),
            ("--listen=", text_argument(&self.listen)),
            ("--certs=", path_argument(&self.certs)),
            ("--connections=", text_argument(&self.connections)),
            ("--timeout=", text_argument(&self.timeout)),
            ("--memory-mb=", text_argument(&self.memory_mb)),
            ("--sample-records=", text_argument(&self.sample_records)),
        ];
        let flags = options.into_iter().filter_map(|(name, value)| {
            let mut word = OsString::from(name);
            word.push(value?);
            Some(word)
        });
        // A statement can begin with a comment, which looks like an option.
        let statement = self.statement.iter().flat_map(|text| ["--", text.as_str()]);
        flags.chain(statement.map(OsString::from)).collect()
    }
}

/// The program next to this command, or else its name, which the system searches in `PATH`.
fn program_path() -> PathBuf {
    let name = format!("{PROGRAM}{}", std::env::consts::EXE_SUFFIX);
    let sibling = std::env::current_exe().map(|command| command.with_file_name(&name));
    sibling.ok().filter(|path| path.is_file()).unwrap_or_else(|| name.into())
}

/// Runs `command` instead of this process, so that it gets signals and sets the exit status. Only returns an error.
#[cfg(unix)]
fn replace_process(mut command: Command) -> std::io::Error {
    std::os::unix::process::CommandExt::exec(&mut command)
}

/// Runs `command`, and ends this process with its exit status. Only returns an error.
#[cfg(not(unix))]
fn replace_process(mut command: Command) -> std::io::Error {
    match command.status() {
        Ok(status) => std::process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    }
}
