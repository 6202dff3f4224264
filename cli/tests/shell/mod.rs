//! Runs shell commands in a new folder. `blockdb` is the program just built, and its default database is `./data`.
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
pub mod guarded;
#[cfg(windows)]
mod portable;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, process};
use serde_json::Value;

/// The environment variables that a shell sets.
type Variables = [(&'static str, OsString); 2];

/// A folder for commands. It is removed when this value is dropped.
pub struct Shell {
    folder: tempfile::TempDir,
    /// The server that the commands connect to. Without one, they open `data` directly.
    server: Option<ServerProcess>,
}

/// The result of a command.
#[derive(Debug)]
pub struct Ran {
    pub status: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Shell {
    pub fn new() -> Self {
        Shell { folder: tempfile::tempdir().unwrap(), server: None }
    }

    /// A shell whose commands connect to a server for `data`.
    pub fn served() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let server = Some(ServerProcess::start(folder.path(), ports::ANY));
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

    fn variables(&self) -> Variables {
        let folder = Path::new(env!("CARGO_BIN_EXE_blockdb")).parent().unwrap().to_owned();
        let others = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths([folder].into_iter().chain(std::env::split_paths(&others)));
        let db = self.server.as_ref().map_or("data", |server| &server.url);
        [("PATH", path.unwrap()), ("BLOCKDB_DB", db.into())]
    }

    /// Prepares `command` to run in the folder, with the variables of this shell.
    pub fn prepare(&self, mut command: Command) -> Command {
        command.current_dir(self.folder.path()).envs(self.variables()).stdin(Stdio::null());
        command
    }

    /// Prepares `blockdb` without running it. Spaces separate the `arguments`.
    pub fn blockdb(&self, arguments: &str) -> Command {
        let mut command = self.prepare(process::blockdb());
        command.args(arguments.split_whitespace());
        command
    }

    /// Runs a command line.
    #[cfg(unix)]
    pub fn run(&self, line: &str) -> Ran {
        let output = self.prepare(Command::new("sh")).args(["-c", line]).output().unwrap();
        Ran {
            status: output.status.code().expect("a signal ended it"),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }

    /// Runs a command line.
    #[cfg(windows)]
    pub fn run(&self, line: &str) -> Ran {
        portable::run(line, self.folder.path(), self.variables())
    }

    /// Runs a command line that must succeed. Returns its standard output.
    pub fn ok(&self, line: &str) -> String {
        let ran = self.run(line);
        assert_eq!(ran.status, 0, "{line}: {ran:?}");
        ran.stdout
    }

    /// Runs `blockdb --output json …`, which must exit with `status`. Returns the JSON objects of its standard output.
    pub fn json(&self, arguments: &str, status: i32) -> Vec<Value> {
        let ran = self.run(&format!("blockdb --output json {arguments}"));
        assert_eq!(ran.status, status, "{arguments}: {ran:?}");
        objects(&ran.stdout)
    }

    /// The path and the content of every file of the database.
    pub fn database(&self) -> Vec<(PathBuf, Vec<u8>)> {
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
pub fn objects(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}
