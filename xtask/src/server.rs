//! A server for tests that send requests. It uses a temporary database and is stopped when [`TestServer`] is dropped.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};

use anyhow::Context;

use crate::{artifacts, workspace};

/// A running server.
pub struct TestServer {
    process: Child,
    /// The address, such as `http://127.0.0.1:7420`.
    pub url: String,
}

impl Drop for TestServer {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl TestServer {
    /// Builds the command and starts a server on a free port. Its database is in this subfolder of the build
    /// folder; the one of an earlier run is deleted first.
    pub fn start(db_folder_name: &str) -> anyhow::Result<Self> {
        artifacts::build_cli_and_libraries()?;
        let db_folder = workspace::target_dir().join(db_folder_name);
        if db_folder.exists() {
            std::fs::remove_dir_all(&db_folder)?;
        }
        let mut process = Command::new(artifacts::cli_path())
            .arg("--db")
            .arg(&db_folder)
            .args(["serve", "--listen", "127.0.0.1:0"])
            .env("BLOCKDB_LOG_FORMAT", "json")
            .stderr(Stdio::piped())
            .spawn()
            .context("the server starts")?;
        let mut log = BufReader::new(process.stderr.take().context("piped")?);
        let mut server = TestServer { process, url: String::new() };
        while server.url.is_empty() {
            let mut line = String::new();
            anyhow::ensure!(log.read_line(&mut line)? > 0, "the server ended before it was ready");
            let line: serde_json::Value = serde_json::from_str(&line).unwrap_or_default();
            if let Some(address) = line["address"].as_str() {
                server.url = format!("http://{address}");
            }
        }
        // Keep reading, because a full pipe would block the server.
        std::thread::spawn(move || log.read_to_end(&mut Vec::new()));
        Ok(server)
    }
}
