//! The copy and the webhook of a monitor.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use blockdb_test_support::server::ServerProcess;

use crate::shell::{Ran, Shell};

pub fn serve(shell: &Shell) -> ServerProcess {
    ServerProcess::start(&shell.path(""), "127.0.0.1:0")
}

pub fn monitor(shell: &Shell, url: &str, options: &str) -> Ran {
    let line = format!("blockdb monitor {url} --verifier-key auditor.key --once --folder seen");
    shell.run(&format!("{line} {options}"))
}

/// A database with a marked document in `users`, and its verifier key.
fn database() -> Shell {
    let shell = Shell::new();
    shell.ok("blockdb create users && blockdb configure users compression=none");
    shell.ok("blockdb insert users --key ada '{\"text\":\"marked\"}'");
    shell.ok("blockdb verifier-key > auditor.key");
    shell
}

#[test]
fn a_copy_that_lacks_the_end_of_a_dropped_collection_is_restored_clean_and_names_the_gap() {
    for drop in ["drop users --yes", "drop users --purge --yes"] {
        let shell = database();
        shell.ok("blockdb create unseen && blockdb drop unseen --yes");
        let server = serve(&shell);
        let on_server = |command: &str| shell.ok(&format!("blockdb --db {} {command}", server.url));
        assert_eq!(monitor(&shell, &server.url, "--copy copy").status, 0);
        on_server("insert users '{}'");
        on_server(drop);
        assert_eq!(monitor(&shell, &server.url, "--copy copy --ignore users").status, 0);
        shell.ok("blockdb --db again restore copy");
        let ran = shell.run("blockdb --db again verify");
        assert_eq!(ran.status, 0, "{ran:?}");
        assert!(format!("{ran:?}").contains("users: it was dropped with"), "{ran:?}");
    }
}

#[test]
fn erased_documents_of_an_ignored_collection_leave_the_copy() {
    let shell = database();
    let server = serve(&shell);
    let is_copied_after_a_round = || {
        let ran = monitor(&shell, &server.url, "--copy copy --ignore users");
        assert_eq!(ran.status, 0, "{ran:?}");
        shell.files("copy").iter().any(|(_, bytes)| bytes.windows(6).any(|it| it == b"marked"))
    };
    assert!(is_copied_after_a_round());
    shell.ok(&format!("blockdb --db {} erase users ada --reason test --yes", server.url));
    assert!(!is_copied_after_a_round());
}

#[test]
fn a_webhook_gets_the_user_and_the_password_of_its_url() {
    let shell = database();
    let server = serve(&shell);
    let url = server.url.clone();
    server.terminate();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // The example of RFC 7617, section 2.
    let hook = format!("http://Aladdin:open%20sesame@{}/", listener.local_addr().unwrap());
    let receiving = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
        (head, stream)
    });
    let ran = monitor(&shell, &url, &format!("--patience 0 --webhook {hook}"));
    assert!(ran.status == 4 && !ran.stderr.contains("sesame"), "{ran:?}");
    let (head, _) = receiving.join().unwrap();
    let expected = "authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==".to_owned();
    assert!(head.contains(&expected), "{head:?}");
}

#[test]
fn a_copy_continues_after_a_restore_that_has_lost_only_events_of_the_audit_log() {
    let shell = database();
    shell.write("token", shell.ok("blockdb token create all --role auditor"));
    shell.ok("blockdb auditor init --verifier-key auditor.key");
    let round = |status: i32| {
        let server = ServerProcess::start_with(&shell.path(""), &["--auth"]);
        let remote = format!("blockdb --token-file token --db {}", server.url);
        // The refusal is an event.
        assert_ne!(shell.run(&format!("{remote} create other")).status, 0);
        let ran = shell.run(&format!("{remote} monitor {} --once --copy copy", server.url));
        server.terminate();
        assert_eq!(ran.status, status, "{ran:?}");
        ran.stdout
    };
    round(0);
    shell.ok("blockdb backup saved");
    round(0);
    shell.ok("mv data lost && blockdb restore saved && cp -R lost/global_metadata/keys data/global_metadata/");
    assert!(round(3).contains("as most restores do"));
    shell.ok("blockdb auditor accept && blockdb erase users ada --reason test --yes && blockdb insert users --key bob '{}'");
    assert!(round(0).contains("the copy keeps them"));
    assert!(
        shell.files("copy").iter().all(|(_, bytes)| bytes.windows(6).all(|it| it != b"marked"))
    );
    shell.ok("blockdb --db again restore copy && blockdb --db again get users bob");
    shell.ok("mv blockdb-auditor aside && blockdb --db again verify");
}
