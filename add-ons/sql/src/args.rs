//! The command line. `blockdb sql` passes its arguments on (`cli/src/commands/records/sql.rs`).

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum, value_parser};

use crate::limits::StatementLimits;

/// Read-only SQL for BlockDB: runs a statement, or serves the PostgreSQL protocol
#[derive(Parser, Debug)]
#[command(version, max_term_width = 100)]
pub struct Args {
    /// The statement; - reads it from standard input
    #[arg(value_name = "SQL", required_unless_present = "listen", conflicts_with = "listen")]
    pub statement: Option<String>,

    /// Database folder, or URL of a server
    #[arg(long, env = "BLOCKDB_DB", default_value = "./blockdb-data", value_name = "PATH|URL")]
    pub db: PathBuf,

    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Table, value_name = "FORMAT")]
    pub output: Format,

    /// Print CSV with a heading
    #[arg(long, conflicts_with = "listen")]
    pub csv: bool,

    /// File that contains the access token for the server. The default is the token in BLOCKDB_TOKEN
    #[arg(long, value_name = "FILE", conflicts_with = "listen")]
    pub token_file: Option<PathBuf>,

    /// File with the CA certificate of the server. The default is the file in BLOCKDB_CA
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,

    /// Consistency of reads from a cluster
    #[arg(long, value_name = "LEVEL")]
    pub reads: Option<String>,

    /// Serve the PostgreSQL protocol at this address, such as 127.0.0.1:5432
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<SocketAddr>,

    /// Folder with server.crt and server.key, as `blockdb certs` creates it. Clients must then use TLS
    #[arg(long, value_name = "FOLDER", requires = "listen")]
    pub certs: Option<PathBuf>,

    /// Maximum number of connections
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = value_parser!(u16).range(1..))]
    pub connections: u16,

    /// Time limit of a statement in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u32).range(1..))]
    pub timeout: u32,

    /// Memory for the sorts, groups and joins of a statement, in MiB
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = value_parser!(u32).range(1..))]
    pub memory_mb: u32,

    /// Number of records from which the columns of a collection are inferred
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = value_parser!(u64).range(2..))]
    pub sample_records: u64,
}

/// Output format of results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Aligned on a terminal, tab-separated in a pipe
    Table,
    /// One JSON object per line
    Json,
}

impl Args {
    pub fn limits(&self) -> StatementLimits {
        StatementLimits {
            timeout: Duration::from_secs(self.timeout.into()),
            memory_bytes: (self.memory_mb as usize).saturating_mul(1 << 20),
            sample_records: self.sample_records,
        }
    }
}
