//! The proof files and the auditor's folder of an earlier build.

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};

use crate::shell::golden;

const CHECK_ATTESTATION: &str = "blockdb check --verifier-key verifier.key \
    --auditor blockdb-auditor/audits.key --audits blockdb-auditor/audits";

#[test]
fn each_kind_of_proof_file_is_proven_and_agrees_with_the_database() {
    for shell in golden::unpack("features", "audited/") {
        for receipt in ["p-3.receipt", "p-3.json"] {
            let checked =
                &shell.run_json(&format!("check {receipt} --verifier-key verifier.key"), 0)[0];
            assert_eq!(checked["record"]["document"]["amount"], 3, "{checked}");
            assert!(checked["cose"] == "signed" && checked["block"].is_u64(), "{checked}");
        }
        shell.run_ok("blockdb check all.period --verifier-key auditor.key --export found.jsonl");
        shell.run_ok("cmp found.jsonl period.jsonl");
        let records = shell.run_ok(&format!("{CHECK_ATTESTATION} filter.answer"));
        assert!(["p-1", "p-3", "p-5"].iter().all(|key| records.contains(key)), "{records}");

        // Third-party tools get the same bytes from this build: the tlog-proof, the COSE receipt and the tiles.
        shell.run_ok("blockdb receipt unpack p-3.receipt found && diff -r found unpacked");
        shell
            .run_ok("blockdb export-tlog payments found-tlog && diff -r found-tlog/tile tlog/tile");

        // The log grows, and still continues each file.
        shell.run_ok("blockdb put payments p-7 '{}' && blockdb export-tlog payments tlog");
        shell.run_ok("blockdb checkpoint payments | cmp - tlog/checkpoint");
        let since = "--since payments.checkpoint";
        shell.run_ok(&format!("blockdb prove payments p-7 {since} -o p-7.receipt"));
        shell.run_ok(&format!("blockdb check p-7.receipt {since} --verifier-key verifier.key"));
        for file in ["p-3.receipt", "filter.answer", "all.period"] {
            shell.run_ok(&format!("blockdb verify --verifier-key auditor.key --expect {file}"));
        }
    }
}

#[test]
fn an_auditors_folder_keeps_its_open_and_accepted_findings_and_its_monitor_continues() {
    for shell in golden::unpack("features", "audited/") {
        let server = ServerProcess::start(&shell.path(""), ports::ANY_PORT_ADDRESS);
        wait::until("the server has a reserve", || shell.path("data/reserved/000000").exists());
        let settings = String::from_utf8(shell.read("blockdb-auditor/auditor.json")).unwrap();
        let settings = settings.replace("http://127.0.0.1:20710", &server.url);
        shell.write("blockdb-auditor/auditor.json", settings);
        let run = |line: &str, expected_status: i32| {
            let output = shell.run(&format!("export BLOCKDB_DB={}; {line}", server.url));
            assert_eq!(output.status, expected_status, "{line}: {output:?}");
            output.stdout
        };

        // The server has the newer data again, so only the folder knows of the older copy. The drop of `drafts` was accepted.
        for _ in 0..2 {
            let verdict = run("blockdb verify", 3);
            assert!(verdict.contains("older copy") && !verdict.contains("drafts"), "{verdict}");
        }
        run("blockdb auditor accept && blockdb verify", 0);

        // The monitor extends its copy, and signs with the same key.
        run(r#"blockdb put payments p-7 '{"customer": 1}'"#, 0);
        run(r#"blockdb prove payments --filter '{"customer": 1}' -o new.answer"#, 0);
        run(&format!("{CHECK_ATTESTATION} new.answer"), 1);
        run("cp blockdb-auditor/audits.key earlier.key", 0);
        run("blockdb monitor --once --copy copy --sign-as monitor.example", 0);
        run("cmp blockdb-auditor/audits.key earlier.key", 0);
        run(&format!("{CHECK_ATTESTATION} new.answer && {CHECK_ATTESTATION} filter.answer"), 0);
        let copied = run(
            "blockdb --db again restore copy >&2 && blockdb --db again export payments --after 0",
            0,
        );
        let added = copied.strip_prefix(str::from_utf8(&shell.read("payments.jsonl")).unwrap());
        assert!(added.is_some_and(|records| records.contains("p-7")), "{copied}");
    }
}
