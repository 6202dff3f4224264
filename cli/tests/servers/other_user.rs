//! Another user of the machine tries each file, socket and port that the usual commands create, and reads nothing.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::Read;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Output};

use blockdb_test_support::ports;
use blockdb_test_support::server::ServerProcess;

use crate::shell::Shell;
use crate::shell::protected_server::ProtectedServer;

/// The user `nobody`.
const OTHER_USER: u32 = 65_534;
const SECRET: &str = "4111-1111";

/// A shell whose folder every user can enter, as a home folder often is.
fn shell_in_public_folder() -> Shell {
    let shell = Shell::new();
    std::fs::set_permissions(shell.path("."), std::fs::Permissions::from_mode(0o755)).unwrap();
    shell
}

fn run_as_other_user(shell: &Shell, script: &str) -> Output {
    let mut command = shell.with_folder_and_env(Command::new("bash"));
    command.args(["-c", script]).uid(OTHER_USER).gid(OTHER_USER).output().unwrap()
}

/// The response to a request of the other user. `bytes` is a format of `printf`.
fn send_as_other_user(shell: &Shell, port: &str, bytes: &str) -> String {
    let script = format!("exec 3<>/dev/tcp/127.0.0.1/{port} && printf '{bytes}' >&3 && cat <&3");
    String::from_utf8_lossy(&run_as_other_user(shell, &script).stdout).into_owned()
}

fn read_payment_as_other_user(shell: &Shell, server: &ServerProcess) -> String {
    let port = server.url.rsplit(':').next().unwrap();
    send_as_other_user(shell, port, r"GET /v1/collections/payments/records/p-1 HTTP/1.0\r\n\r\n")
}

fn store_payment(shell: &Shell) {
    shell.run_ok(&format!(
        r#"umask 022; blockdb create payments && blockdb insert payments --key p-1 '{{"card": "{SECRET}"}}'"#
    ));
}

#[test]
#[ignore = "needs root"]
fn another_user_reaches_no_file_and_no_socket() {
    let shell = shell_in_public_folder();
    store_payment(&shell);
    shell.run_ok(
        "umask 022; set -e; blockdb backup backups/nightly; blockdb --db trial restore backups/nightly; \
         blockdb --db trial archive --to $PWD/cold --after 1d; blockdb verifier-key > public.key; \
         blockdb auditor init --folder audit --verifier-key public.key --db $PWD/data",
    );
    let protected = ProtectedServer::run_init(shell, "");
    let shell = &protected.shell;
    let _servers =
        [protected.serve("shop"), ServerProcess::start(&shell.path("."), ports::ANY_PORT_ADDRESS)];
    protected.run_ok_as("operator", "backup --now");

    let reached = run_as_other_user(shell, "find . -mindepth 1 -readable -printf '%P\\n' | sort");
    let reached = String::from_utf8(reached.stdout).unwrap();
    // The test itself has written the files.
    assert_eq!(Vec::from_iter(reached.lines()), ["backups", "more", "public.key"]);
    assert!(shell.path("data/SOCKET").exists());
    assert!(!run_as_other_user(shell, "test -e data/SOCKET").status.success());
}

#[test]
#[ignore = "needs root"]
fn a_server_without_tokens_serves_only_its_own_user() {
    let shell = shell_in_public_folder();
    store_payment(&shell);
    let server = ServerProcess::start(&shell.path("."), ports::ANY_PORT_ADDRESS);
    let response = read_payment_as_other_user(&shell, &server);
    assert!(response.contains(" 401 ") && response.contains("--auth"), "{response}");

    // A write whose sender has closed its socket before the server accepts it. Linux then reports the user 0.
    let port = server.url.rsplit(':').next().unwrap();
    let write = r"POST /v1/collections/payments/records HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: 15\r\n\r\n{\042document\042:{}}";
    shell.run_ok(&format!("kill -STOP {}", server.id()));
    let sent = run_as_other_user(&shell, &format!("printf '{write}' > /dev/tcp/127.0.0.1/{port}"));
    shell.run_ok(&format!("kill -CONT {}", server.id()));
    assert!(sent.status.success(), "{sent:?}");
    assert!(
        shell.run_ok(&format!("blockdb --db {} get payments p-1", server.url)).contains(SECRET)
    );
    assert!(server.terminate().success());
    assert_eq!(shell.run_ok("blockdb count payments").trim(), "1");

    let arguments = ["--listen", ports::ANY_PORT_ADDRESS, "--insecure"];
    let server = ServerProcess::start_with(&shell.path("."), &arguments);
    assert!(read_payment_as_other_user(&shell, &server).contains(SECRET));
    assert!(
        send_as_other_user(&shell, server.url.rsplit(':').next().unwrap(), write).contains(" 201 ")
    );
}

#[test]
#[ignore = "needs root"]
fn a_node_without_certificates_accepts_only_nodes_of_its_own_user() {
    let shell = shell_in_public_folder();
    store_payment(&shell);
    let port = ports::reserve_with_offsets(&[0, 1]);
    let peer_port = port + 1;
    shell.run_ok(&format!(
        "blockdb cluster init --listen 127.0.0.1:{port} --peer-listen 127.0.0.1:{peer_port}"
    ));
    let node = ServerProcess::from_command(shell.blockdb_command("serve"));
    assert!(read_payment_as_other_user(&shell, &node).contains(" 401 "));
    // A node begins HTTP/2 by sending its settings.
    assert_eq!(send_as_other_user(&shell, &peer_port.to_string(), ""), "");
    TcpStream::connect(("127.0.0.1", peer_port)).unwrap().read_exact(&mut [0; 9]).unwrap();
}

#[test]
fn a_database_requires_tokens_until_a_command_ends_that() {
    let shell = Shell::new();
    store_payment(&shell);
    let needs_token = |options: &[&str]| {
        let arguments = [&["--listen", ports::ANY_PORT_ADDRESS], options].concat();
        let server = ServerProcess::start_with(&shell.path("."), &arguments);
        let output = shell.run(&format!("blockdb --db {} get payments p-1", server.url));
        assert!(server.terminate().success());
        assert_ne!(output.stdout.contains(SECRET), output.stderr.contains("needs a token"));
        output.status != 0
    };
    assert!(!needs_token(&[]));
    assert!(needs_token(&["--auth"]));
    assert!(needs_token(&[]) && needs_token(&["--insecure"]));
    assert!(!needs_token(&["--give-up", "tokens"]));
    assert!(!needs_token(&[]));
}
