//! The webhook of a monitor, and its copy: the backup of the watched database that it keeps with `--copy`.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use blockdb_test_support::server::ServerProcess;

use crate::shell::{CommandOutput, Shell};

pub fn start_server(shell: &Shell) -> ServerProcess {
    ServerProcess::start(&shell.path(""), "127.0.0.1:0")
}

pub fn monitor(shell: &Shell, url: &str, options: &str) -> CommandOutput {
    let line = format!("blockdb monitor {url} --verifier-key auditor.key --once --folder seen");
    shell.run(&format!("{line} {options}"))
}

/// A database with its verifier key, and a document in `users` whose text a search of the files can find.
fn database_with_marker_text() -> Shell {
    let shell = Shell::new();
    shell.run_ok("blockdb create users && blockdb configure users compression=none");
    shell.run_ok("blockdb insert users --key ada '{\"text\":\"marked\"}'");
    shell.run_ok("blockdb verifier-key > auditor.key");
    shell
}

#[test]
fn a_copy_that_lacks_the_end_of_a_dropped_collection_is_restored_clean_and_names_the_gap() {
    for drop_command in ["drop users --yes", "drop users --purge --yes"] {
        let shell = database_with_marker_text();
        shell.run_ok("blockdb create unseen && blockdb drop unseen --yes");
        let server = start_server(&shell);
        let on_server =
            |command: &str| shell.run_ok(&format!("blockdb --db {} {command}", server.url));
        assert_eq!(monitor(&shell, &server.url, "--copy copy").status, 0);
        on_server("insert users '{}'");
        on_server(drop_command);
        assert_eq!(monitor(&shell, &server.url, "--copy copy --ignore users").status, 0);
        shell.run_ok("blockdb --db again restore copy");
        let output = shell.run("blockdb --db again verify");
        assert_eq!(output.status, 0, "{output:?}");
        assert!(format!("{output:?}").contains("users: it was dropped with"), "{output:?}");
    }
}

#[test]
fn erased_documents_of_an_ignored_collection_leave_the_copy() {
    let shell = database_with_marker_text();
    let server = start_server(&shell);
    let is_copied_after_a_round = || {
        let output = monitor(&shell, &server.url, "--copy copy --ignore users");
        assert_eq!(output.status, 0, "{output:?}");
        shell.files("copy").iter().any(|(_, bytes)| bytes.windows(6).any(|it| it == b"marked"))
    };
    assert!(is_copied_after_a_round());
    shell.run_ok(&format!("blockdb --db {} erase users ada --reason test --yes", server.url));
    assert!(!is_copied_after_a_round());
}

#[test]
fn a_webhook_gets_the_user_and_the_password_of_its_url() {
    let shell = database_with_marker_text();
    let server = start_server(&shell);
    let url = server.url.clone();
    server.terminate();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // The example of RFC 7617, section 2.
    let webhook_url = format!("http://Aladdin:open%20sesame@{}/", listener.local_addr().unwrap());
    let receiver_thread = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let header_lines: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
        (header_lines, stream)
    });
    let output = monitor(&shell, &url, &format!("--patience 0 --webhook {webhook_url}"));
    assert!(output.status == 4 && !output.stderr.contains("sesame"), "{output:?}");
    let (header_lines, _) = receiver_thread.join().unwrap();
    let expected = "authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==".to_owned();
    assert!(header_lines.contains(&expected), "{header_lines:?}");
}

#[test]
fn a_copy_continues_after_a_restore_that_has_lost_only_events_of_the_audit_log() {
    let shell = database_with_marker_text();
    shell.write("token", shell.run_ok("blockdb token create all --role auditor"));
    shell.run_ok("blockdb auditor init --verifier-key auditor.key");
    let run_round = |expected_status: i32| {
        let server = ServerProcess::start_with(&shell.path(""), &["--auth"]);
        let remote = format!("blockdb --token-file token --db {}", server.url);
        // The refusal is an event.
        assert_ne!(shell.run(&format!("{remote} create other")).status, 0);
        let output = shell.run(&format!("{remote} monitor {} --once --copy copy", server.url));
        server.terminate();
        assert_eq!(output.status, expected_status, "{output:?}");
        output.stdout
    };
    run_round(0);
    shell.run_ok("blockdb backup saved");
    run_round(0);
    shell.run_ok("mv data lost && blockdb restore saved && cp -R lost/global_metadata/keys data/global_metadata/");
    assert!(run_round(0).contains("as most restores do"));
    shell.run_ok("blockdb auditor accept && blockdb erase users ada --reason test --yes && blockdb insert users --key bob '{}'");
    assert!(run_round(0).contains("the copy keeps them"));
    assert!(
        shell.files("copy").iter().all(|(_, bytes)| bytes.windows(6).all(|it| it != b"marked"))
    );
    shell.run_ok("blockdb --db again restore copy && blockdb --db again get users bob");
    shell.run_ok("mv blockdb-auditor aside && blockdb --db again verify");
}
