//! Verifiers and monitors of an earlier build accept a log with map commitments. An engine without maps
//! refuses a folder with map runs (the sorted files of a map), because its erasures would not reach them.

use blockdb_test_support::server::ServerProcess;

use crate::shell::Shell;

const AUDIT_OPTIONS: &str = "--once --folder auditing --copy audited --sign-as audit.example";

#[test]
#[ignore = "`cargo xtask upgrade REVISION` builds the earlier program"]
fn verifiers_and_monitors_of_an_earlier_build_accept_a_log_with_statements() {
    let shell = Shell::new();
    let old_binary = format!("'{}'", std::env::var("BLOCKDB_OLDER").unwrap());
    shell.run_ok(&format!(
        "{old_binary} create payments --revisions && {old_binary} verifier-key > log.key"
    ));
    let server = ServerProcess::start_with(&shell.path(""), &[]);
    let new_client = format!("blockdb --db {}", server.url);
    let url = &server.url;
    let monitor = format!("{old_binary} monitor {url} --verifier-key log.key --once --patience 0");
    shell.run_ok(&format!(
        "{new_client} index create payments by_customer customer --provable --sum n"
    ));
    shell.run_ok(&format!("{new_client} configure payments time_field=at time_zone=Europe/Zurich"));
    // Each map commitment of this collection follows a leaf that states its settings, such as the soft-delete
    // field. Its completeness proofs carry this leaf.
    shell.run_ok(&format!("{new_client} create people --revisions"));
    shell.run_ok(&format!("{new_client} configure people provable=true ended_field=left"));
    shell.run_ok(&format!(
        "{new_client} put people ada '{{}}' && {new_client} prove people ada --newest -o ada.answer"
    ));
    let has_completeness_proofs =
        shell.run_ok(&format!("{old_binary} prove --help")).contains("--newest");
    for n in 1..=3 {
        shell.run_ok(&format!("{new_client} checkpoint payments > held"));
        shell.run_ok(&format!(r#"{new_client} put payments p-{n} '{{"customer":17,"n":{n}}}'"#));
        shell.run_ok(&format!(
            r#"{new_client} prove payments --filter '{{"customer":17}}' -o a.answer"#
        ));
        // An audit needs each record before it is erased.
        if has_completeness_proofs {
            shell.run_ok(&format!(
                "{old_binary} monitor {url} --verifier-key log.key {AUDIT_OPTIONS}"
            ));
        }
        if n == 2 {
            shell.run_ok(&format!("{new_client} erase payments p-1 --reason 'request 17' --yes"));
            // The receipt carries the erasure in a line that the earlier program ignores.
            shell.run_ok(&format!("{new_client} prove payments p-1 -o erased.receipt"));
            shell.run_ok(&format!("{old_binary} check erased.receipt --verifier-key log.key"));
        }
        shell.run_ok(&format!(
            "{new_client} prove payments p-{n} --since held --block -o p.receipt"
        ));
        shell.run_ok(&format!("{old_binary} check p.receipt --verifier-key log.key --since held"));
        for options in ["--folder plain", "--folder copying --copy copy"] {
            let output = shell.run(&format!("{monitor} {options}"));
            assert!(output.status == 0 && !output.stderr.contains(" alarm: "), "{output:?}");
        }
    }
    if has_completeness_proofs {
        audit_as_client(&shell, &old_binary, url);
    }
    assert!(server.terminate().success());

    // The copy of the earlier monitor has all that an audit of the newest statement needs.
    shell.run_ok("blockdb --db again restore copy");
    shell.run_ok("blockdb --db again verify --verifier-key log.key --expect a.answer");

    let files = shell.database_files();
    assert!(files.iter().any(|(path, _)| path.extension() == Some("run".as_ref())));
    if has_completeness_proofs {
        shell.run_ok(&format!("{old_binary} verify --expect a.answer"));
        shell.run_ok(&format!(
            "{old_binary} check ada.answer --verifier-key log.key --key ada --newest"
        ));
        shell.run_ok(&format!("{old_binary} verify --expect ada.answer"));

        // It does not know the new page, but it checks the receipts next to the proof of a period.
        shell.run_ok("blockdb evidence people --since 1h -o period.html");
        let output = shell.run(&format!("{old_binary} check period.html --verifier-key log.key"));
        assert!(output.status <= 1 && output.stdout.contains("ada"), "{output:?}");
        return;
    }
    let output = shell.run(&format!("{old_binary} erase payments p-2 --reason 'request 18' --yes"));
    assert!(output.status == 1 && output.stderr.contains("newer"), "{output:?}");
    let is_unchanged = |file| shell.database_files().contains(file);
    assert!(files.iter().filter(|(path, _)| !path.ends_with("LOCK")).all(is_unchanged));
}

/// The earlier program requests completeness proofs from the new server, checks them, and audits their
/// map commitments.
fn audit_as_client(shell: &Shell, old_binary: &str, url: &str) {
    let new_client = format!("blockdb --db {url}");
    let old_client = format!("{old_binary} --db {url}");
    shell.run_ok(&format!("{new_client} configure people ended_field=gone"));
    shell.run_ok(&format!(
        "{new_client} put people bob '{{}}' && {new_client} put people eve '{{}}'"
    ));
    shell.run_ok(&format!("{new_client} evidence people --since 1h -o marked.html"));
    for (name, request, check_options) in [
        ("people", "bob --newest", "--key bob --newest"),
        ("people", "eve --history", "--key eve --history"),
        ("payments", r#"--filter '{"customer":17}'"#, r#"--filter '{"customer":17}'"#),
        ("payments", r#"--filter '{"customer":17}' --sum n"#, "--sum n"),
    ] {
        shell.run_ok(&format!("{old_client} prove {name} {request} -o own.answer"));
        shell.run_ok(&format!("{old_binary} monitor {url} --verifier-key log.key {AUDIT_OPTIONS}"));
        let audit_options = "--auditor auditing/auditor.key --audits auditing/audits";
        for checker in [old_binary, "blockdb"] {
            shell.run_ok(&format!(
                "{checker} check own.answer --verifier-key log.key {check_options} {audit_options}"
            ));
        }
        shell.run_ok(&format!("{old_client} verify --verifier-key log.key --expect own.answer"));
    }
    shell.run_ok(&format!("{old_client} evidence people -o own.html"));
    shell.run_ok(&format!("{old_binary} check own.html --verifier-key log.key"));
}
