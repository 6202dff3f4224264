//! Runs `blockdb serve` as a process, and kills it at the end of the test.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    dead_code,
    reason = "a part of tests, which look at processes themselves; not each uses all of it"
)]

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};

use super::process;

pub struct Server {
    child: Child,
    /// The URL of the server, with `http://` or `https://`.
    pub url: String,
    /// The log lines until the server accepted requests.
    pub beginning: String,
    log: Arc<Mutex<String>>,
}

impl Server {
    /// Serves `data` in `folder` on `address`. Returns when the server accepts requests.
    pub fn start(folder: &Path, address: &str) -> Server {
        Server::start_with(folder, &["--listen", address])
    }

    /// Serves `data` in `folder`, on a free port unless the arguments set one.
    pub fn start_with(folder: &Path, arguments: &[&str]) -> Server {
        Server::start_in(folder, arguments, &[])
    }

    /// [`Server::start_with`] with these variables in the environment.
    pub fn start_in(folder: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Server {
        let mut command = process::blockdb();
        command.args(["--db", "data", "serve"]).args(arguments).current_dir(folder);
        command.envs(variables.iter().copied());
        if !arguments.contains(&"--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        }
        let mut server = Server::of(command);
        if arguments.contains(&"--certs") {
            server.url = server.url.replace("http:", "https:");
        }
        server
    }

    /// Runs `command`, which is `blockdb serve` without TLS. Returns when the server accepts requests.
    pub fn of(mut command: Command) -> Server {
        command.env("BLOCKDB_LOG_FORMAT", "json").stderr(Stdio::piped()).stdout(Stdio::null());
        let mut child = command.spawn().unwrap();
        let mut log = BufReader::new(child.stderr.take().unwrap());
        let mut before = String::new();
        let url = loop {
            let mut line = String::new();
            assert!(log.read_line(&mut line).unwrap() > 0, "the server has ended: {before}");
            before += &line;
            let Ok(line) = serde_json::from_str::<serde_json::Value>(&line) else { continue };
            if let Some(address) = line["address"].as_str() {
                break format!("http://{address}");
            }
        };
        let read = Arc::<Mutex<String>>::default();
        let target = read.clone();
        // Read the log continuously, because a full pipe would block the server.
        std::thread::spawn(move || {
            for line in log.lines().map_while(Result::ok) {
                *target.lock().unwrap() += &(line + "\n");
            }
        });
        Server { child, url, beginning: before, log: read }
    }

    /// The id of the process.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The log lines since the server started to accept requests.
    pub fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    /// Waits until the server ends by itself, and returns its log.
    pub fn log_at_its_end(mut self) -> String {
        self.child.wait().unwrap();
        // The thread that reads the log may not have received the last lines yet.
        std::thread::sleep(std::time::Duration::from_millis(200));
        self.log()
    }

    /// The resident memory of the process.
    #[cfg(target_os = "linux")]
    pub fn resident_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
    }

    #[cfg(unix)]
    pub fn signal(&self, signal: process::Signal) {
        process::signal(&self.child, signal);
    }

    /// Asks the process to end, and waits until it has ended.
    pub fn terminate(mut self) -> ExitStatus {
        process::ask_to_end(&self.child);
        self.child.wait().unwrap()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
