//! Verifiers and monitors of an earlier build accept a log with statements. An engine without maps refuses a folder with runs,
//! because its erasures would not reach them.

use blockdb_test_support::server::ServerProcess;

use crate::shell::Shell;

const AUDITING: &str = "--once --folder auditing --copy audited --sign-as audit.example";

#[test]
#[ignore = "`cargo xtask upgrade REVISION` builds the earlier program"]
fn verifiers_and_monitors_of_an_earlier_build_accept_a_log_with_statements() {
    let shell = Shell::new();
    let older = format!("'{}'", std::env::var("BLOCKDB_OLDER").unwrap());
    shell.ok(&format!("{older} create payments --revisions && {older} verifier-key > log.key"));
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    let newer = format!("blockdb --db {}", server.url);
    let url = &server.url;
    let monitor = format!("{older} monitor {url} --verifier-key log.key --once --patience 0");
    shell.ok(&format!("{newer} index create payments by_customer customer --provable --sum n"));
    shell.ok(&format!("{newer} configure payments time_field=at time_zone=Europe/Zurich"));
    // Each statement of this collection follows a leaf with facts, which its answers carry.
    shell.ok(&format!("{newer} create people --revisions"));
    shell.ok(&format!("{newer} configure people provable=true ended_field=left"));
    shell.ok(&format!(
        "{newer} put people ada '{{}}' && {newer} prove people ada --newest -o ada.answer"
    ));
    let has_answers = shell.ok(&format!("{older} prove --help")).contains("--newest");
    for n in 1..=3 {
        shell.ok(&format!("{newer} checkpoint payments > held"));
        shell.ok(&format!(r#"{newer} put payments p-{n} '{{"customer":17,"n":{n}}}'"#));
        shell.ok(&format!(r#"{newer} prove payments --filter '{{"customer":17}}' -o a.answer"#));
        // An audit needs each record before it is erased.
        if has_answers {
            shell.ok(&format!("{older} monitor {url} --verifier-key log.key {AUDITING}"));
        }
        if n == 2 {
            shell.ok(&format!("{newer} erase payments p-1 --reason 'request 17' --yes"));
            // The receipt carries the erasure in a line that the earlier program ignores.
            shell.ok(&format!("{newer} prove payments p-1 -o erased.receipt"));
            shell.ok(&format!("{older} check erased.receipt --verifier-key log.key"));
        }
        shell.ok(&format!("{newer} prove payments p-{n} --since held --block -o p.receipt"));
        shell.ok(&format!("{older} check p.receipt --verifier-key log.key --since held"));
        for options in ["--folder plain", "--folder copying --copy copy"] {
            let ran = shell.run(&format!("{monitor} {options}"));
            assert!(ran.status == 0 && !ran.stderr.contains(" alarm: "), "{ran:?}");
        }
    }
    if has_answers {
        audit_as_client(&shell, &older, url);
    }
    assert!(server.terminate().success());

    // The copy of the earlier monitor has all that an audit of the newest statement needs.
    shell.ok("blockdb --db again restore copy");
    shell.ok("blockdb --db again verify --verifier-key log.key --expect a.answer");

    let files = shell.database();
    assert!(files.iter().any(|(path, _)| path.extension() == Some("run".as_ref())));
    if has_answers {
        shell.ok(&format!("{older} verify --expect a.answer"));
        shell.ok(&format!("{older} check ada.answer --verifier-key log.key --key ada --newest"));
        shell.ok(&format!("{older} verify --expect ada.answer"));

        // It does not know the new page, but it checks the receipts next to the proof of a period.
        shell.ok("blockdb evidence people --since 1h -o period.html");
        let ran = shell.run(&format!("{older} check period.html --verifier-key log.key"));
        assert!(ran.status <= 1 && ran.stdout.contains("ada"), "{ran:?}");
        return;
    }
    let ran = shell.run(&format!("{older} erase payments p-2 --reason 'request 18' --yes"));
    assert!(ran.status == 1 && ran.stderr.contains("newer"), "{ran:?}");
    let is_unchanged = |file| shell.database().contains(file);
    assert!(files.iter().filter(|(path, _)| !path.ends_with("LOCK")).all(is_unchanged));
}

/// The earlier program requests answers with facts from the new server, checks them, and audits their statements.
fn audit_as_client(shell: &Shell, older: &str, url: &str) {
    let newer = format!("blockdb --db {url}");
    let client = format!("{older} --db {url}");
    shell.ok(&format!("{newer} configure people ended_field=gone"));
    shell.ok(&format!("{newer} put people bob '{{}}' && {newer} put people eve '{{}}'"));
    shell.ok(&format!("{newer} evidence people --since 1h -o marked.html"));
    for (name, request, demand) in [
        ("people", "bob --newest", "--key bob --newest"),
        ("people", "eve --history", "--key eve --history"),
        ("payments", r#"--filter '{"customer":17}'"#, r#"--filter '{"customer":17}'"#),
        ("payments", r#"--filter '{"customer":17}' --sum n"#, "--sum n"),
    ] {
        shell.ok(&format!("{client} prove {name} {request} -o own.answer"));
        shell.ok(&format!("{older} monitor {url} --verifier-key log.key {AUDITING}"));
        let audited = "--auditor auditing/auditor.key --audits auditing/audits";
        for checker in [older, "blockdb"] {
            shell.ok(&format!(
                "{checker} check own.answer --verifier-key log.key {demand} {audited}"
            ));
        }
        shell.ok(&format!("{client} verify --verifier-key log.key --expect own.answer"));
    }
    shell.ok(&format!("{client} evidence people -o own.html"));
    shell.ok(&format!("{older} check own.html --verifier-key log.key"));
}
