//! The command, `import` and `serve` in a shared folder.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use blockdb::{Code, CollectionOptions, ConnectOptions, Durability, Options, doc};
use blockdb_test_support::ports;
use blockdb_test_support::server::ServerProcess;

use super::{open_shared, owner_pid};

/// A working directory with the database `data`.
struct WorkDir(tempfile::TempDir);

/// A command that runs. Dropping this kills it.
struct RunningCommand(Child);

impl Drop for RunningCommand {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.0.kill();
        self.0.wait().unwrap();
    }
}

impl WorkDir {
    fn new() -> WorkDir {
        WorkDir(tempfile::tempdir().unwrap())
    }

    fn folder(&self) -> PathBuf {
        self.0.path().join("data")
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_blockdb"));
        command.current_dir(self.0.path()).env("BLOCKDB_DB", "data").args(line.split(' '));
        command
    }

    /// Runs a command that must succeed, and returns its output.
    fn run_ok(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn start(&self, line: &str) -> RunningCommand {
        let mut command = self.command(line);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        RunningCommand(command.spawn().unwrap())
    }

    /// Starts a server, and returns it when it is ready.
    fn serve(&self, extra_arguments: &str) -> ServerProcess {
        ServerProcess::from_command(
            self.command(&format!("--wait 60 serve --listen 127.0.0.1:0{extra_arguments}")),
        )
    }
}

impl RunningCommand {
    /// Sends a line to an import with `--acks`, and waits until it is stored.
    fn send_and_await_ack(&mut self, line: &str) {
        writeln!(self.0.stdin.as_mut().unwrap(), "{line}").unwrap();
        let mut ack = String::new();
        BufReader::new(self.0.stdout.as_mut().unwrap()).read_line(&mut ack).unwrap();
        assert!(ack.trim().parse::<u64>().is_ok(), "{ack:?}");
    }

    fn finish(&mut self) {
        drop(self.0.stdin.take());
        assert!(self.0.wait().unwrap().success());
    }
}

fn open_shared_with(folder: &Path, options: Options) -> blockdb::Result<blockdb::Db> {
    blockdb_server::shared(options).unwrap().open(folder)
}

#[test]
fn a_command_reads_proves_and_exports_what_the_command_before_it_has_written() {
    let work_dir = WorkDir::new();
    let db = open_shared(&work_dir.folder());
    // Its blocks stay open, so the files of the ledger do not have the records.
    let options = CollectionOptions::new().key_field("id").set("seal_interval_ms", 0);
    db.create_collection("events", options).unwrap();
    work_dir.run_ok(r#"insert events {"id":"a"}"#);
    assert!(work_dir.run_ok("get events a").starts_with("a\t"));
    assert_eq!(work_dir.run_ok("count events"), "1\n");
    assert_eq!(work_dir.run_ok("export events").lines().count(), 1);
    work_dir.run_ok("prove events a -o a.receipt");
    work_dir.run_ok(r#"insert events {"id":"b"}"#);
    let exported = work_dir.run_ok("--output json export-tlog events log");
    let exported: serde_json::Value = serde_json::from_str(&exported).unwrap();
    let checkpoint_text =
        std::fs::read_to_string(work_dir.0.path().join("log/checkpoint")).unwrap();
    assert_eq!(checkpoint_text, db.collection("events").checkpoint().unwrap());
    assert_eq!(exported["size"], 5, "the genesis, and two records with their block headers");
    work_dir.run_ok("token create app --role reader");
    assert!(work_dir.run_ok("token list").contains("app"));
}

#[test]
fn an_import_from_a_pipe_shares_its_folder_and_takes_it_over() {
    let work_dir = WorkDir::new();
    let mut first = work_dir.start("import log - --key-field id --acks");
    first.send_and_await_ack(r#"{"id":"a"}"#);
    // The import may not serve local clients yet, and its block is still open.
    work_dir.run_ok("--wait 60 get log a");
    work_dir.run_ok("--wait 60 prove log a -o a.receipt");
    let mut second = work_dir.start("import log - --acks");
    second.send_and_await_ack(r#"{"id":"b"}"#);
    // A program may ask for less durability than a command has.
    let db =
        open_shared_with(&work_dir.folder(), Options::new().durability(Durability::None)).unwrap();
    assert_eq!(db.collection("log").count().unwrap(), 2);
    db.close().unwrap();
    assert_eq!(owner_pid(&work_dir.folder()), Some(first.0.id()));

    first.finish();
    second.send_and_await_ack(r#"{"id":"c"}"#);
    assert_eq!(owner_pid(&work_dir.folder()), Some(second.0.id()));
    assert_eq!(work_dir.run_ok("count log"), "3\n");
    second.finish();
    assert!(!work_dir.folder().join("SOCKET").exists());
    work_dir.run_ok("verify");
}

#[test]
fn a_server_shares_its_folder_and_gets_it_back_after_a_restart() {
    let work_dir = WorkDir::new();
    let server = work_dir.serve("");
    let db = open_shared(&work_dir.folder());
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    drop(server);
    events.insert(doc! {}).unwrap();
    assert_eq!(owner_pid(&work_dir.folder()), Some(std::process::id()));

    let server = work_dir.serve("");
    events.insert(doc! {}).unwrap();
    assert_eq!(owner_pid(&work_dir.folder()), Some(server.id()));
    assert_eq!(work_dir.run_ok(&format!("--db {} count events", server.url)), "2\n");
    drop(server);
    db.close().unwrap();
    assert!(!work_dir.run_ok("verify").contains("LOCK"));

    // A program that has opened the folder first keeps it.
    let _db = open_shared(&work_dir.folder());
    let refusal = work_dir.command("--wait 0 serve --listen 127.0.0.1:0").output().unwrap();
    let message = String::from_utf8_lossy(&refusal.stderr);
    assert!(message.contains("a server that has started before them"), "{message}");
}

#[test]
fn a_server_with_tokens_lets_only_the_user_of_its_files_in_without_one() {
    let work_dir = WorkDir::new();
    work_dir.run_ok("create events");
    #[cfg(unix)]
    let file_mode = |name: &str| {
        use std::os::unix::fs::{MetadataExt, PermissionsExt};
        let lock = work_dir.folder().join("LOCK");
        std::fs::set_permissions(lock, PermissionsExt::from_mode(0o666)).unwrap();
        work_dir.folder().join(name).metadata().unwrap().mode() & 0o777
    };
    #[cfg(unix)]
    assert_eq!(file_mode("LOCK"), 0o666);
    let server = work_dir.serve(" --auth");
    #[cfg(unix)]
    assert_eq!(file_mode("SOCKET"), 0o600);

    let token = work_dir.run_ok("token create app --role reader");
    let client = ConnectOptions::new().token(token.trim()).connect(&server.url).unwrap();
    assert_eq!(client.collection("events").count().unwrap(), 0);
    work_dir.run_ok("token revoke app");
    assert_eq!(client.collection("events").count().unwrap_err().code(), Code::Unauthenticated);
    assert!(work_dir.run_ok("export _audit").contains("revoke_token"));
}

#[test]
fn a_command_waits_for_a_server_that_is_starting() {
    let work_dir = WorkDir::new();
    let address = ports::reserve_address();
    let mut early_command =
        work_dir.start(&format!("--db http://{address} --wait 120 create events"));
    let _server = work_dir.start(&format!("serve --listen {address}"));
    early_command.finish();
    assert_eq!(work_dir.run_ok("count events"), "0\n");
}

#[test]
fn a_program_is_refused_if_the_owner_has_another_durability() {
    let work_dir = WorkDir::new();
    let mut serve = work_dir.command("serve --listen 127.0.0.1:0");
    serve.env("BLOCKDB_SERVER_DURABILITY", "none");
    let _server = ServerProcess::from_command(serve);
    let refusal = open_shared_with(&work_dir.folder(), Options::new()).unwrap_err();
    assert_eq!(refusal.code(), Code::Locked);
    assert!(refusal.detail().contains("with durability none, not sync"), "{refusal}");
    open_shared_with(&work_dir.folder(), Options::new().durability(Durability::None)).unwrap();

    let other = WorkDir::new();
    let _program = super::start_owner(&other.folder());
    let refusal = open_shared_with(&other.folder(), Options::new().durability(Durability::None));
    assert!(refusal.unwrap_err().detail().contains("with durability sync, not none"));
}

#[cfg(unix)]
#[test]
fn a_stopped_owner_is_asked_again_for_as_long_as_the_caller_waits() {
    use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};

    let work_dir = WorkDir::new();
    let program = super::start_owner(&work_dir.folder());
    work_dir.run_ok("--wait 60 count events");
    let pid = Pid::from_child(&program.0);
    kill_process(pid, Signal::STOP).unwrap();
    // The threads of the program can still respond until the system reports the stop.
    waitpid(Some(pid), WaitOptions::UNTRACED).unwrap();
    let mut insert = work_dir.start("--wait 60 insert events {}");

    let refusal = open_shared_with(&work_dir.folder(), Options::new().wait_ms(500)).unwrap_err();
    let detail = refusal.detail();
    assert!(detail.contains("has not responded for 500 ms") && !detail.contains('`'), "{detail}");
    let read = work_dir.command("--wait 0 count events").output().unwrap();
    assert!(read.status.success() && read.stdout == b"0\n", "{read:?}");

    kill_process(pid, Signal::CONT).unwrap();
    insert.finish();
    assert_eq!(work_dir.run_ok("count events"), "1\n");
}

#[cfg(unix)]
#[test]
fn a_long_path_without_a_folder_for_temporary_files_is_reported_at_once() {
    let work_dir = WorkDir::new();
    let long_name = "long".repeat(30);
    let insert = || {
        let mut command =
            work_dir.command(&format!("--db {long_name} --wait 60 insert default {{}}"));
        command.env("TMPDIR", work_dir.0.path().join("missing")).output().unwrap()
    };
    let db = open_shared(&work_dir.0.path().join(&long_name));
    let message = String::from_utf8(insert().stderr).unwrap();
    assert!(message.contains("set TMPDIR"), "{message}");
    db.close().unwrap();
    assert!(insert().status.success(), "a command that is alone needs no socket");
}
