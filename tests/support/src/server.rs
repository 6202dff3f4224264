//! Runs `blockdb serve` or `blockdb witness serve` as a process, and kills it at the end of the test.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use crate::{ports, process, wait};

/// A running server. Dropping it kills the process.
pub struct ServerProcess {
    child: Child,
    /// The URL of the server, with `http://` or `https://`.
    pub url: String,
    /// The log lines until the server accepted requests.
    pub startup_log: String,
    /// The later log lines. The thread `log_reader` appends to them.
    log: Arc<Mutex<String>>,
    /// The thread that fills `log`. It ends with the process.
    log_reader: Option<JoinHandle<()>>,
    /// The number of lines of `log` that [`ServerProcess::await_log_line`] has passed.
    consumed_lines: usize,
}

impl ServerProcess {
    /// Serves `data` in `folder` on `address`. Returns when the server accepts requests.
    pub fn start(folder: &Path, address: &str) -> ServerProcess {
        ServerProcess::start_with(folder, &["--listen", address])
    }

    /// Serves `data` in `folder`, on a free port unless the arguments set one.
    pub fn start_with(folder: &Path, arguments: &[&str]) -> ServerProcess {
        ServerProcess::start_with_env(folder, arguments, &[])
    }

    /// [`ServerProcess::start_with`] with these variables in the environment.
    pub fn start_with_env(
        folder: &Path,
        arguments: &[&str],
        variables: &[(&str, &str)],
    ) -> ServerProcess {
        ServerProcess::start_program(process::blockdb_command(), folder, arguments, variables)
    }

    /// [`ServerProcess::start_with_env`] with the program of `command`.
    pub fn start_program(
        mut command: Command,
        folder: &Path,
        arguments: &[&str],
        variables: &[(&str, &str)],
    ) -> ServerProcess {
        command.args(["--db", "data", "serve"]).args(arguments).current_dir(folder);
        command.envs(variables.iter().copied());
        if !arguments.contains(&"--listen") {
            command.args(["--listen", ports::ANY_PORT_ADDRESS]);
        }
        let mut server = ServerProcess::from_command(command);
        if arguments.contains(&"--certs") {
            server.url = server.url.replace("http:", "https:");
        }
        server
    }

    /// Runs `command`, which is `blockdb serve` without TLS. Returns when the server accepts requests.
    pub fn from_command(mut command: Command) -> ServerProcess {
        command.env("BLOCKDB_LOG_FORMAT", "json");
        ServerProcess::from_command_keeping_log_format(command)
    }

    /// [`ServerProcess::from_command`] for a witness, or for a server whose configuration sets the format of the log.
    pub fn from_command_keeping_log_format(mut command: Command) -> ServerProcess {
        command.stderr(Stdio::piped()).stdout(Stdio::null());
        let mut server = ServerProcess::spawn(command);
        let mut log = BufReader::new(server.child.stderr.take().unwrap());
        server.url = loop {
            let mut line = String::new();
            let has_ended = log.read_line(&mut line).unwrap() == 0;
            assert!(!has_ended, "the server has ended: {}", server.startup_log);
            server.startup_log += &line;
            if let Some(address) = listen_address_in(&line) {
                break format!("http://{address}");
            }
        };
        let shared_log = server.log.clone();
        // Read the log continuously, because a full pipe would block the server.
        server.log_reader = Some(std::thread::spawn(move || {
            for line in log.lines().map_while(Result::ok) {
                *shared_log.lock().unwrap() += &(line + "\n");
            }
        }));
        server
    }

    /// Runs `command` and returns at once, for a server that never accepts requests. Its URL and its log are empty.
    pub fn spawn(mut command: Command) -> ServerProcess {
        ServerProcess {
            child: command.spawn().unwrap(),
            url: String::new(),
            startup_log: String::new(),
            log: Arc::default(),
            log_reader: None,
            consumed_lines: 0,
        }
    }

    /// The id of the process.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The log lines since the server started to accept requests.
    pub fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    /// Waits for a log line that contains `text`. The next call searches the lines after it.
    pub fn await_log_line(&mut self, text: &str) -> String {
        wait::until_ok(&format!("the log has {text:?}"), || {
            let log = self.log();
            for line in log.lines().skip(self.consumed_lines) {
                self.consumed_lines += 1;
                if line.contains(text) {
                    return Ok(line.to_owned());
                }
            }
            Err(log)
        })
    }

    /// Waits until the server ends by itself, and returns its log.
    pub fn log_after_exit(mut self) -> String {
        self.child.wait().unwrap();
        self.log_reader.take().unwrap().join().unwrap();
        self.log()
    }

    /// Kills the process with SIGKILL, and returns its log.
    pub fn log_after_kill(mut self) -> String {
        self.child.kill().unwrap();
        self.log_after_exit()
    }

    /// The resident memory of the process.
    #[cfg(target_os = "linux")]
    pub fn resident_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
    }

    /// Sends a signal to the process.
    #[cfg(unix)]
    pub fn signal(&self, signal: process::Signal) {
        process::signal(&self.child, signal);
    }

    /// Asks the process to end, and waits until it has ended.
    pub fn terminate(mut self) -> ExitStatus {
        process::request_shutdown(&self.child);
        self.child.wait().unwrap()
    }

    /// Kills the process with SIGKILL.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

/// The address in the log line with which a server reports that it listens. The line is JSON or text.
fn listen_address_in(line: &str) -> Option<String> {
    if let Ok(event) = serde_json::from_str::<serde_json::Value>(line) {
        return event["address"].as_str().map(str::to_owned);
    }
    // Text has colours between the name of a field and its value.
    let (_, fields) = line.split_once(" is ready")?;
    let (_, rest) = fields.split_once("127.0.0.1:")?;
    let port: String = rest.chars().take_while(char::is_ascii_digit).collect();
    Some(format!("127.0.0.1:{port}"))
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
