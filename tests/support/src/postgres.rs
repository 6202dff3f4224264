//! A private PostgreSQL for one test, with `wal_level = logical`, on a reserved loopback port.
//!
//! The superuser is `postgres`, and it needs no password until a test calls [`PostgresServer::set_auth_rules`].

use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;
use std::{env, fs};

use tempfile::TempDir;

use crate::{ports, wait};

/// PostgreSQL refuses to run as root. Linux systems have this user and group, without rights.
const NOBODY_ID: u32 = 65534;
/// Becomes the server, and ends it if the test dies: standard input then closes without a line.
const WATCHDOG_SCRIPT: &str = r#"exec 3<&0; (read -r line <&3 || kill -QUIT $$) & exec "$@" 3<&-"#;
/// Without `fsync`, commits still survive the death of all processes of the server.
const SETTINGS: &str = "wal_level = logical\nlisten_addresses = '127.0.0.1'\nfsync = off\n\
    shared_buffers = 32MB\nmax_connections = 40\ndynamic_shared_memory_type = mmap\n";
/// An orderly shutdown waits for replication clients, which may never respond. After this time, the server is ended at once.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// A running or stopped server. Dropping it ends the server and deletes its files.
pub struct PostgresServer {
    bin_folder: PathBuf,
    folder: TempDir,
    port: u16,
    process: Option<Child>,
}

impl PostgresServer {
    /// Starts a server. A test that calls this has the attribute `#[ignore = "needs PostgreSQL"]`.
    pub fn start() -> PostgresServer {
        PostgresServer::start_with(&[])
    }

    /// The same with more lines for `postgresql.conf`, such as `"wal_level = replica"`.
    pub fn start_with(settings: &[&str]) -> PostgresServer {
        let mut server = PostgresServer::new_unstarted();
        let template = template_folder(&server.bin_folder);
        run(command_as_owner("cp").arg("-Rp").arg(template).arg(server.data_folder()));
        let sockets = format!("unix_socket_directories = '{}'", server.folder().display());
        server.configure(&[SETTINGS, &sockets]);
        server.configure(settings);
        assert!(server.launch(), "PostgreSQL did not start:\n{}", server.log());
        server
    }

    /// A server that only has its port, until [`PostgresServer::start_as_standby_of`] starts it.
    pub fn new_unstarted() -> PostgresServer {
        let bin_folder = find_bin_folder()
            .expect("PostgreSQL is missing; install it, or set BLOCKDB_POSTGRES_BIN");
        PostgresServer {
            bin_folder,
            folder: private_folder(),
            port: ports::reserve(),
            process: None,
        }
    }

    /// The main process of a running server. It changes with each start.
    pub fn process_id(&self) -> u32 {
        self.process.as_ref().expect("the server runs").id()
    }

    /// Replaces all data by a copy of `primary`, and starts as its standby. From version 17 on, it copies failover slots.
    pub fn start_as_standby_of(&mut self, primary: &PostgresServer) {
        self.stop_with_signal("-QUIT");
        if self.data_folder().exists() {
            fs::remove_dir_all(self.data_folder()).unwrap();
        }
        let mut backup = command_as_owner(self.bin_folder.join("pg_basebackup"));
        run(backup
            .args(["-NRC", "-cfast", "--no-manifest", "-Sstandby", "-d", &primary.url(), "-D"])
            .arg(self.data_folder()));
        let sockets = format!("unix_socket_directories = '{}'", self.folder().display());
        self.configure(&[
            &sockets,
            "hot_standby_feedback = on",
            "wal_receiver_status_interval = 1",
        ]);
        self.restart();
    }

    /// The TCP port on 127.0.0.1. It stays the same after a restart.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The address of the database `postgres` for the superuser.
    pub fn url(&self) -> String {
        self.url_for_user_and_database("postgres", "postgres")
    }

    /// The address of `database` for `user`, which can also be `name:password`.
    pub fn url_for_user_and_database(&self, user: &str, database: &str) -> String {
        format!("postgres://{user}@127.0.0.1:{}/{database}", self.port)
    }

    /// The folder of the Unix socket. Tests can put their own files there.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The data folder.
    pub fn data_folder(&self) -> PathBuf {
        self.folder().join("data")
    }

    /// All that the server has logged.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.folder().join("log")).unwrap()).into_owned()
    }

    /// Runs statements as the superuser, and panics if one fails. Returns a line for each row, with
    /// `|` between the columns. Each statement is a transaction, unless it follows `BEGIN`.
    pub fn psql(&self, sql: &str) -> String {
        self.try_psql(sql).unwrap_or_else(|error| panic!("{sql}\n{error}"))
    }

    /// The same, but returns the message of a statement that fails.
    pub fn try_psql(&self, sql: &str) -> Result<String, String> {
        let mut script = tempfile::NamedTempFile::new_in(self.folder()).unwrap();
        script.write_all(sql.as_bytes()).unwrap();
        let mut psql = self.command("psql");
        try_run(psql.args(["-XqAtw", "-v", "ON_ERROR_STOP=1", "-f"]).arg(script.path()))
    }

    /// Runs `pgbench` to its end, and returns its report.
    pub fn pgbench(&self, arguments: &[&str]) -> String {
        run(self.command("pgbench").args(arguments))
    }

    /// A program of PostgreSQL that connects to this server as the superuser.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.bin_folder.join(program));
        command.env_clear().env("HOME", self.folder()).env("PGHOST", self.folder());
        command.env("PGPORT", self.port.to_string()).env("PGCLIENTENCODING", "UTF8");
        command.env("PGUSER", "postgres").env("PGDATABASE", "postgres");
        command
    }

    /// Adds lines to `postgresql.conf`. They apply after [`PostgresServer::restart`].
    pub fn configure(&self, settings: &[&str]) {
        let path = self.data_folder().join("postgresql.conf");
        let mut file = fs::OpenOptions::new().append(true).open(path).unwrap();
        writeln!(file, "{}", settings.join("\n")).unwrap();
    }

    /// Replaces the rules of `pg_hba.conf` for TCP. They apply after [`PostgresServer::restart`].
    pub fn set_auth_rules(&self, rules: &[&str]) {
        self.write_data_file("pg_hba.conf", format!("local all all trust\n{}\n", rules.join("\n")));
    }

    /// Writes a file into the data folder that only the server can read.
    pub fn write_data_file(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.data_folder().join(name);
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        chown_to_server(&path);
    }

    /// Kills all processes of the server, as a crash does.
    pub fn kill(&mut self) {
        let Some(pid) = self.process.as_ref().map(Child::id) else { return };
        // A stopped server starts no process, and the ids of its processes stay reserved.
        send_signal("-STOP", &[pid]);
        send_signal("-KILL", &children(pid));
        self.stop_with_signal("-KILL");
    }

    /// Shuts the server down in order, as `pg_ctl stop` does.
    pub fn stop(&mut self) {
        self.stop_with_signal("-INT");
    }

    /// Stops the server if it runs, starts it, and waits until it accepts connections.
    pub fn restart(&mut self) {
        self.stop();
        // Killed processes hold the shared memory for a moment.
        let started = wait::retry_within(wait::TIMEOUT, || self.launch().then_some(()).ok_or(()));
        assert!(started.is_ok(), "PostgreSQL did not start again:\n{}", self.log());
    }

    /// Returns whether the server became ready.
    fn launch(&mut self) -> bool {
        let log = self.folder().join("log");
        let log = fs::OpenOptions::new().create(true).append(true).open(log).unwrap();
        let mut command = command_as_owner("sh");
        command.args(["-c", WATCHDOG_SCRIPT, "sh"]).arg(self.bin_folder.join("postgres"));
        command.arg("-D").arg(self.data_folder()).args(["-p", &self.port.to_string()]);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log);
        let pid_file = self.data_folder().join("postmaster.pid");
        let process = self.process.insert(command.spawn().unwrap());
        let pid = process.id();
        let is_ready = wait::retry_within(wait::TIMEOUT, || {
            if has_ended(process) {
                return Ok(false);
            }
            accepts_connections(&pid_file, pid).then_some(true).ok_or(())
        });
        match is_ready {
            Ok(true) => true,
            Ok(false) => {
                stop_watchdog(process);
                self.process = None;
                false
            }
            Err(()) => panic!("PostgreSQL has not become ready:\n{}", self.log()),
        }
    }

    /// Sends the signal `signal_name`, and waits until the server has ended.
    fn stop_with_signal(&mut self, signal_name: &str) {
        let Some(mut process) = self.process.take() else { return };
        send_signal(signal_name, &[process.id()]);
        let ended = wait::retry_within(SHUTDOWN_TIMEOUT, || {
            has_ended(&mut process).then_some(()).ok_or(())
        });
        if ended.is_err() {
            send_signal("-QUIT", &[process.id()]);
            wait::until("PostgreSQL has ended", || has_ended(&mut process));
        }
        stop_watchdog(&mut process);
    }
}

/// Unlike `Child::wait`, this leaves standard input open.
fn has_ended(process: &mut Child) -> bool {
    process.try_wait().unwrap().is_some()
}

/// Whether the file `postmaster.pid` at `path` belongs to the process `pid`, and reports that it is ready.
fn accepts_connections(path: &Path, pid: u32) -> bool {
    let state = fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = state.lines().map(str::trim).collect();
    lines.first() == Some(&pid.to_string().as_str())
        && matches!(lines.get(7), Some(&("ready" | "standby")))
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        self.stop_with_signal("-QUIT");
    }
}

/// Ends the shell that watches the test, without a signal to the server.
fn stop_watchdog(process: &mut Child) {
    // The write fails only if the shell has already ended.
    let _ = process.stdin.take().map(|mut input| input.write_all(b"\n"));
}

fn send_signal(signal_name: &str, pids: &[u32]) {
    let mut kill = Command::new("sh");
    kill.args(["-c", r#"kill "$@""#, "sh", signal_name]).args(pids.iter().map(u32::to_string));
    kill.stderr(Stdio::null()).status().unwrap();
}

/// Empty without `/proc`. The processes then end when they notice that their parent has died.
fn children(parent: u32) -> Vec<u32> {
    let child = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        status.contains(&format!("\nPPid:\t{parent}\n")).then_some(pid)
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child).collect()
}

/// The folder of PostgreSQL's programs, or `None` if this machine has none.
pub fn find_bin_folder() -> Option<PathBuf> {
    if let Some(folder) = env::var_os("BLOCKDB_POSTGRES_BIN") {
        return Some(folder.into());
    }
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut debian: Vec<PathBuf> = versions.map(|entry| entry.path().join("bin")).collect();
    debian.sort();
    let path = env::var_os("PATH").unwrap_or_default();
    let mut folders = env::split_paths(&path).chain(debian.into_iter().rev());
    folders.find(|folder| ["postgres", "initdb", "psql"].iter().all(|it| folder.join(it).exists()))
}

/// A new data folder, which all tests of this user and this version of PostgreSQL copy.
fn template_folder(bin_folder: &Path) -> PathBuf {
    static CREATING: Mutex<()> = Mutex::new(());
    let _creating = CREATING.lock();
    let binary = fs::metadata(bin_folder.join("postgres")).unwrap();
    let name = format!("blockdb-postgres-{}-{}-{}", current_uid(), binary.len(), binary.mtime());
    let template = env::temp_dir().join(name);
    if !template.exists() {
        let folder = private_folder();
        let data = folder.path().join("data");
        let options = ["-Upostgres", "-Atrust", "-EUTF8", "--locale=C", "-N", "--wal-segsize=1"];
        run(command_as_owner(bin_folder.join("initdb")).args(options).arg(&data));
        // Another test program may have been faster.
        assert!(fs::rename(data, &template).is_ok() || template.exists());
    }
    template
}

fn current_uid() -> u32 {
    tempfile::tempfile().unwrap().metadata().unwrap().uid()
}

fn private_folder() -> TempDir {
    let folder = tempfile::Builder::new().prefix("postgres").tempdir().unwrap();
    chown_to_server(folder.path());
    folder
}

fn chown_to_server(path: &Path) {
    if current_uid() == 0 {
        chown(path, Some(NOBODY_ID), Some(NOBODY_ID)).unwrap();
    }
}

/// A command that runs as the owner of the server's files.
fn command_as_owner(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir("/").env_clear().env("PATH", "/usr/bin:/bin").env("LC_ALL", "C");
    if current_uid() == 0 {
        command.uid(NOBODY_ID).gid(NOBODY_ID);
    }
    command
}

fn try_run(command: &mut Command) -> Result<String, String> {
    let result = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if result.status.success() { Ok(text(&result.stdout)) } else { Err(text(&result.stderr)) }
}

fn run(command: &mut Command) -> String {
    try_run(command).unwrap_or_else(|error| panic!("{command:?}\n{error}"))
}
