//! The options that all commands accept. Parsing does no I/O.

use std::path::PathBuf;

#[cfg(feature = "server")]
use blockdb::Reads;
use blockdb::unstable::text::shell_quote;
#[cfg(feature = "server")]
use blockdb_server::setup::ServerFolder;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args};

use crate::output::OutputFormat;

/// Without the client, an address is refused before this option has an effect.
#[cfg(not(feature = "server"))]
type Reads = String;

/// The database folder, if neither `--db` nor `BLOCKDB_DB` names one.
pub const DB_DEFAULT: &str = "./blockdb-data";

/// Help heading of options for remote servers.
const SERVER_OPTIONS_HEADING: &str = "Options for servers";

/// Help heading of options that store signing keys outside the database. Most users do not need them.
const KEY_OPTIONS_HEADING: &str = "Options for signing keys outside of the database";

/// The global options, and what follows from them
#[derive(Args, Debug)]
#[group(skip)]
pub struct GlobalOptions {
    /// Database folder, URL of a server, URLs of cluster nodes with commas between them, or :memory: for a new database
    /// that ends with the command
    #[arg(
        long,
        global = true,
        env = "BLOCKDB_DB",
        default_value = DB_DEFAULT,
        value_name = "PATH|URL"
    )]
    pub db: PathBuf,

    /// Whether neither `--db` nor `BLOCKDB_DB` names the database
    #[arg(skip)]
    pub uses_default_db_path: bool,

    /// Whether the command line has `--db`
    #[arg(skip)]
    pub has_db_argument: bool,

    /// The folder of `init` that has the database
    #[arg(skip)]
    #[cfg(feature = "server")]
    pub server_folder: Option<ServerFolder>,

    /// Whether the user has named that folder itself, and not the database in it
    #[arg(skip)]
    #[cfg(feature = "server")]
    pub names_server_folder: bool,

    /// The beginning of the commands that messages advise: `blockdb`, and `--db` if this command has it
    #[arg(skip)]
    pub program: String,

    /// The name of the running program
    #[arg(skip)]
    pub program_name: String,

    /// Output format: tables, or one JSON object per line
    #[arg(long, global = true, value_enum, default_value_t = OutputFormat::Table, value_name = "FORMAT")]
    pub output: OutputFormat,

    /// How long to wait for a folder that another process has locked, or for a server that is starting, in seconds
    /// [default: 5, and 2 for a server]
    #[arg(long, global = true, value_name = "SECONDS")]
    pub wait: Option<u32>,

    /// File that contains the access token for the server. The default is the token in BLOCKDB_TOKEN
    #[arg(long, global = true, value_name = "FILE", help_heading = SERVER_OPTIONS_HEADING)]
    pub token_file: Option<PathBuf>,

    /// File with the CA certificate of the server. The default is the file in BLOCKDB_CA
    #[arg(long, global = true, value_name = "FILE", help_heading = SERVER_OPTIONS_HEADING)]
    pub ca: Option<PathBuf>,

    /// Consistency of reads from a cluster: linearizable, session, local, or a maximum staleness such as 5s. With
    /// this option, all nodes listed in --db serve reads
    #[arg(long, global = true, value_name = "LEVEL", help_heading = SERVER_OPTIONS_HEADING)]
    #[cfg_attr(feature = "server", arg(value_parser = option_parser(str::parse::<Reads>)))]
    pub reads: Option<Reads>,

    /// File with the key that signs checkpoints, if the key is stored outside the database. If the file is missing
    /// when a database is created, the key is created there
    #[arg(long, global = true, env = "BLOCKDB_SIGNING_KEY", hide_env_values = true)]
    #[arg(value_name = "FILE", help_heading = KEY_OPTIONS_HEADING)]
    pub signing_key: Option<PathBuf>,

    /// File with the key that signs COSE receipts. Requires --signing-key
    #[arg(long, global = true, env = "BLOCKDB_COSE_KEY", hide_env_values = true)]
    #[arg(value_name = "FILE", help_heading = KEY_OPTIONS_HEADING)]
    pub cose_key: Option<PathBuf>,

    /// External program that holds the signing keys; see blockdb help key
    #[arg(long, global = true, env = "BLOCKDB_SIGNING_COMMAND", hide_env_values = true)]
    #[arg(value_name = "CMD", help_heading = KEY_OPTIONS_HEADING)]
    pub signing_command: Option<String>,
}

impl GlobalOptions {
    /// Sets the fields that depend on the program, and on the source of `--db`.
    pub fn complete(&mut self, definition: &clap::Command, matches: &ArgMatches) {
        let db_source = matches.value_source("db");
        self.uses_default_db_path = db_source == Some(ValueSource::DefaultValue);
        self.has_db_argument = db_source == Some(ValueSource::CommandLine);
        self.program_name = definition.get_name().to_owned();
        self.program = "blockdb".to_owned();
        if self.has_db_argument {
            self.program += &format!(" --db {}", shell_quote(&self.db.to_string_lossy()));
        }
    }
}

/// Treats an empty environment variable like a missing one. Docker Compose passes variables without a value in this way.
pub fn without_empty_env_vars(command: clap::Command) -> clap::Command {
    let is_empty = |option: &Arg| {
        option.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty())
    };
    let command =
        command.mut_args(
            |option| if is_empty(&option) { option.env(None::<&'static str>) } else { option },
        );
    command.mut_subcommands(without_empty_env_vars)
}

/// A parser for the value of an option. The message around it says that the value is invalid, so the code of the error
/// is left out.
pub fn option_parser<T>(
    parse: fn(&str) -> blockdb::Result<T>,
) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static
where
    T: 'static,
{
    move |text| parse(text).map_err(|error| error.detail().to_owned())
}
