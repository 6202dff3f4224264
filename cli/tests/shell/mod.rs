//! Runs shell commands in a new folder. `blockdb` is the program just built.
//! Its default database is `./data`.
//! On Unix, `sh` runs the command lines. Tests that also run on Windows use only what `portable.rs` understands.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    dead_code,
    reason = "a part of tests, which look at files themselves; not each uses all of it"
)]

pub mod cluster;
#[cfg(windows)]
mod ctrl_c;
#[cfg(windows)]
mod filters;
#[cfg(unix)]
pub mod golden;
#[cfg(windows)]
mod portable;
pub mod protected_server;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, process, wait};
use serde_json::Value;

/// The environment variables that a shell sets.
type ShellEnvVars = [(&'static str, OsString); 2];

/// A folder for commands. It is removed when this value is dropped.
pub struct Shell {
    folder: tempfile::TempDir,
    /// The server that the commands connect to. Without one, they open `data` directly.
    server: Option<ServerProcess>,
}

/// The result of a command.
#[derive(Debug)]
pub struct CommandOutput {
    pub status: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Shell {
    pub fn new() -> Self {
        Shell { folder: tempfile::tempdir().unwrap(), server: None }
    }

    /// A shell whose commands connect to a server for `data`.
    pub fn with_server() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let server = Some(ServerProcess::start(folder.path(), ports::ANY_PORT_ADDRESS));
        Shell { folder, server }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), bytes).unwrap();
    }

    pub fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.path(name)).unwrap()
    }

    fn variables(&self) -> ShellEnvVars {
        let folder = Path::new(env!("CARGO_BIN_EXE_blockdb")).parent().unwrap().to_owned();
        let inherited_path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths(
            [folder].into_iter().chain(std::env::split_paths(&inherited_path)),
        );
        let db = self.server.as_ref().map_or("data", |server| &server.url);
        [("PATH", path.unwrap()), ("BLOCKDB_DB", db.into())]
    }

    /// Prepares `command` to run in the folder, with the variables of this shell.
    pub fn with_folder_and_env(&self, mut command: Command) -> Command {
        command.current_dir(self.folder.path()).envs(self.variables()).stdin(Stdio::null());
        command
    }

    /// Prepares the program `blockdb` without running it. Spaces separate the `arguments`.
    pub fn blockdb_command(&self, arguments: &str) -> Command {
        let mut command = self.with_folder_and_env(process::blockdb_command());
        command.args(arguments.split_whitespace());
        command
    }

    /// Runs a command line.
    #[cfg(unix)]
    pub fn run(&self, line: &str) -> CommandOutput {
        let output =
            self.with_folder_and_env(Command::new("sh")).args(["-c", line]).output().unwrap();
        CommandOutput {
            status: output.status.code().expect("a signal ended it"),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }

    /// Runs a command line.
    #[cfg(windows)]
    pub fn run(&self, line: &str) -> CommandOutput {
        portable::run(line, self.folder.path(), self.variables())
    }

    /// Runs a command line that must succeed. Returns its standard output.
    pub fn run_ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(output.status, 0, "{line}: {output:?}");
        output.stdout
    }

    /// Runs a line with `verify` on a database that was restored without its signing keys. Nothing but the signatures may be
    /// missing. Returns its standard output.
    pub fn verify_unsigned(&self, line: &str) -> String {
        let output = self.run(line);
        let unproven = output.stdout.lines().filter_map(|row| row.split_once("\tnot proven"));
        let unproven = Vec::from_iter(unproven.map(|(requirement, _)| requirement));
        assert!(output.status == 1 && unproven == ["verdict", "signature"], "{line}: {output:?}");
        output.stdout
    }

    /// Runs `blockdb --output json …`, which must exit with `expected_status`. Returns the JSON objects of its standard output.
    pub fn run_json(&self, arguments: &str, expected_status: i32) -> Vec<Value> {
        let output = self.run(&format!("blockdb --output json {arguments}"));
        assert_eq!(output.status, expected_status, "{arguments}: {output:?}");
        parse_json_lines(&output.stdout)
    }

    /// Waits until the response for `url` contains `text`, and returns it.
    #[track_caller]
    pub fn wait_for_response(&self, url: &str, text: &str) -> String {
        wait::until_ok(&format!("{url} has {text}"), || {
            let response = self.run(&format!("curl -s {url}")).stdout;
            if response.contains(text) { Ok(response) } else { Err(response) }
        })
    }

    /// The path and the content of every file of the database.
    pub fn database_files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        self.files("data")
    }

    /// The path and the content of every file below the folder `name`.
    pub fn files(&self, name: &str) -> Vec<(PathBuf, Vec<u8>)> {
        let mut files = Vec::new();
        let mut folders = vec![self.path(name)];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                match path.is_dir() {
                    true => folders.push(path),
                    false if path.ends_with("SOCKET") => {}
                    false => files.push((path.clone(), std::fs::read(path).unwrap())),
                }
            }
        }
        files.sort();
        files
    }
}

/// Parses one JSON object per line.
pub fn parse_json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}
