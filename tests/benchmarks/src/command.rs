//! Runs servers with the command that users install. The variable `BLOCKDB_COMMAND` names another one than the release build.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use blockdb::{ConnectOptions, Db};

const COMMAND_ENV_VAR: &str = "BLOCKDB_COMMAND";
/// How long a server may need to start.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// A process that ends when this is dropped.
pub struct ChildGuard(pub Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the path of the command.
pub fn blockdb_command_path() -> Result<PathBuf> {
    let path = std::env::var_os(COMMAND_ENV_VAR).unwrap_or_else(|| "target/release/blockdb".into());
    std::fs::canonicalize(&path).with_context(|| {
        format!(
            "cannot find {path:?}; run `cargo build --release -p blockdb-cli`, or set {COMMAND_ENV_VAR}"
        )
    })
}

/// Returns the call of `program` that serves the database in `folder`. It prints only errors.
pub fn serve_command(program: &Path, folder: &Path, listen: &str) -> Command {
    let mut command = Command::new(program);
    command.arg("--db").arg(folder).args(["serve", "--listen", listen]);
    command.env("BLOCKDB_LOG_LEVEL", "error").stdin(Stdio::null()).stdout(Stdio::null());
    command
}

/// Connects to servers that may still be starting.
pub fn connect_with_retries(options: &ConnectOptions, urls: &str) -> Result<Db> {
    let started = Instant::now();
    loop {
        match options.connect(urls) {
            Err(error) if started.elapsed() < STARTUP_TIMEOUT && error.retryable() => {
                std::thread::sleep(Duration::from_millis(100));
            }
            result => return result.with_context(|| format!("connecting to {urls}")),
        }
    }
}

/// Returns addresses with ports that are free at present.
pub fn free_local_addresses(count: usize) -> Result<Vec<String>> {
    let listeners: Result<Vec<_>, _> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
    listeners?.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}
