//! The operator answers a request with a genuine file that shows less than the auditor has asked for.

use blockdb::proof::period::stream::{END_FRAME, PERIOD_FILE_MAGIC};
use blockdb::proof::{Reader, VerifierKeys};
use blockdb::{AnswerOptions, Code, Db, doc};
use blockdb_audit::monitor::{AuditorFolder, Monitor};
use blockdb_evidence::{
    CheckPeriodOptions, PeriodOptions, PeriodReader, check_period, prove_period,
};

use crate::operator::withhold_document;
use crate::shell::Shell;

#[track_caller]
fn assert_check(shell: &Shell, arguments: &str, status: i32, expected_text: &str) {
    let output = shell.run(&format!("blockdb check {arguments}"));
    assert!(
        output.status == status
            && (output.stdout.contains(expected_text) || output.stderr.contains(expected_text)),
        "{arguments}: {output:?}"
    );
}

fn init_database_and_auditor(shell: Shell) -> Shell {
    shell.run_ok("blockdb create pay --revisions && blockdb verifier-key > log.key");
    shell.run_ok("blockdb auditor init --verifier-key log.key");
    shell
}

/// Stores a payment, and returns its time.
fn put_payment(shell: &Shell, key: &str, amount: u32) -> String {
    shell.run_ok(&format!(r#"blockdb put pay {key} '{{"customer":17,"amount":{amount}}}'"#));
    shell.run_json(&format!("get pay {key}"), 0)[0]["timestamp"].as_str().unwrap().to_owned()
}

#[test]
fn a_period_has_each_revision_and_erasure_and_must_have_ended() {
    for shell in [Shell::new(), Shell::with_server()].map(init_database_and_auditor) {
        put_payment(&shell, "earlier", 1);
        let since = put_payment(&shell, "revised", 999_999);
        put_payment(&shell, "revised", 20);
        shell.run_ok("blockdb erase pay earlier --reason 'request 1' --yes");
        let period = format!("--since {since} --until {}", put_payment(&shell, "erased", 3));
        put_payment(&shell, "revised", 777_777);
        shell.run_ok("blockdb erase pay erased --reason 'request 2' --yes");
        for file in ["a.html", "a.period"] {
            shell.run_ok(&format!("blockdb evidence pay {period} -o {file}"));
            let verdict = shell.run_ok(&format!("blockdb check {file} {period} --export a.csv"));
            let first_finding = verdict.lines().nth(1).unwrap();
            assert!(
                first_finding.contains("request 1") && first_finding.contains("request 2"),
                "{verdict}"
            );
            let table = String::from_utf8(shell.read("a.csv")).unwrap();
            assert!(
                table.lines().count() == 3
                    && table.contains(",999999")
                    && !table.contains(",777777"),
                "{table}"
            );
            assert_check(&shell, &format!("{file} --since 2020-01-01"), 1, "not a sign of forgery");
            shell.run_ok(&format!("blockdb verify --expect {file}"));

            let unfinished_period = "--since 2020-01-01 --until 2999-12-31";
            shell.run_ok(&format!("blockdb evidence pay {unfinished_period} -o {file}"));
            assert_check(
                &shell,
                &format!("{file} {unfinished_period} --export none.csv"),
                1,
                "before the end of the period",
            );
            assert!(!shell.path("none.csv").exists());
        }
        shell.run_ok("blockdb prove pay erased -o receipt");
        assert_check(&shell, "receipt", 0, "the content of the record was erased at");
        assert!(shell.run_ok("blockdb erasures --since 2020-01-01").contains("request 2"));
    }
}

#[test]
fn an_earlier_state_or_an_erasure_is_the_first_line_of_the_verdict() {
    let shell = init_database_and_auditor(Shell::new());
    shell.run_ok("blockdb index create pay by_customer customer --provable");
    put_payment(&shell, "p-1", 5);
    shell.run_ok(r#"blockdb evidence pay --filter '{"customer":17}' --as-of-seq 1 -o a.html"#);
    assert_check(
        &shell,
        "a.html --verifier-key log.key",
        0,
        "warning below\ncompleteness\twarning: the file shows an earlier state, that of 20",
    );
    assert_check(&shell, r#"a.html --filter '{"customer":17}'"#, 1, "another query");
    shell.run_ok("blockdb erase pay p-1 --reason asked --yes");
    shell.run_ok(r#"blockdb evidence pay --filter '{"customer":17}' -o a.html"#);
    assert_check(
        &shell,
        "a.html",
        0,
        "warning below\nerasures\twarning: an erased record can have matched",
    );
}

#[test]
fn the_folder_serves_next_to_its_monitor_and_for_a_copy_at_another_address() {
    let shell = init_database_and_auditor(Shell::new());
    shell.run_ok("cp -R data older");
    put_payment(&shell, "p-1", 5);
    shell.run_ok("blockdb prove pay p-1 -o receipt");
    let folder = AuditorFolder::open(&shell.path("blockdb-auditor")).unwrap().unwrap();
    let options = folder.monitor_options(folder.database_address().unwrap()).unwrap();
    let monitor = Monitor::open(options, |_, _| {}).unwrap();
    assert_check(&shell, "receipt", 0, "only grew");
    shell.run_ok("blockdb verify");
    drop(monitor);
    shell.run_ok("blockdb verify");
    assert_eq!(shell.run("blockdb --db older verify").status, 3);
    shell.run_ok("blockdb verify");
}

#[test]
fn the_folder_distinguishes_an_earlier_file_from_a_fork_without_the_database() {
    let shell = init_database_and_auditor(Shell::new());
    shell.run_ok("blockdb auditor export > sent.key && cp -R data fork");
    put_payment(&shell, "p-1", 1000);
    shell.run_ok("blockdb --db fork put pay p-1 '{}'");
    for db in ["data", "fork"] {
        shell.run_ok(&format!(
            "blockdb --db {db} prove pay p-1 --verifier-key sent.key -o {db}.receipt"
        ));
    }
    // Both continue all that the auditor has seen so far. The next run shows which of them was false.
    assert_check(&shell, "fork.receipt", 0, "only grew");
    put_payment(&shell, "p-2", 5);
    let output = shell.run("blockdb verify");
    assert!(
        output.status == 3 && output.stdout.contains("that you have checked is of another history"),
        "{output:?}"
    );
    shell.run_ok("mv data gone && blockdb auditor export > unchecked.key");
    assert_check(&shell, "data.receipt --verifier-key unchecked.key", 0, "verdict\tproven\n");
    assert_check(&shell, "fork.receipt --verifier-key unchecked.key", 1, "does not list its state");
    assert_check(&shell, "data.receipt", 0, "finding 1 is not accepted");
    assert_check(&shell, "fork.receipt", 3, "another history");
    shell.run_ok("blockdb auditor export > later.key");
    assert_check(&shell, "data.receipt --verifier-key later.key", 0, "verdict\tproven\n");
    assert_check(&shell, "fork.receipt --verifier-key later.key", 3, "a fork");
}

#[test]
#[cfg(unix)]
fn a_folder_without_a_database_remembers_the_files_that_it_has_checked() {
    let shell = Shell::new();
    shell.run_ok("blockdb create pay --revisions && blockdb verifier-key > log.key");
    shell.run_ok("BLOCKDB_DB= blockdb auditor init --verifier-key log.key");
    put_payment(&shell, "p-1", 5);
    shell.run_ok("cp -R data older");
    put_payment(&shell, "p-2", 1000);
    let evidence_command = "evidence pay --since 2020-01-01";
    shell.run_ok(&format!("blockdb {evidence_command} -o a.period && blockdb --db older {evidence_command} -o older.period"));
    assert_check(&shell, "a.period", 0, "your first file");
    let output = shell.run("blockdb check older.period");
    assert!(matches!(output.status, 1 | 3), "{output:?}");
    put_payment(&shell, "p-3", 5);
    shell.run_ok(&format!(
        "blockdb auditor export > sent.key && blockdb {evidence_command} --verifier-key sent.key -o b.period"
    ));
    assert_check(&shell, "b.period", 0, "only grew");
    assert_check(&shell, "a.period", 0, "a part of the history");

    shell.run_ok("blockdb --db older backup saved && mv data lost && blockdb restore saved");
    shell.run_ok(&format!(
        "cp -R lost/global_metadata/keys data/global_metadata/ && blockdb {evidence_command} -o c.period"
    ));
    assert_check(&shell, "c.period", 3, "blockdb auditor accept LOG");
    assert_eq!(shell.run("blockdb auditor accept pay").status, 2);
    let note = shell.run_ok("blockdb checkpoint pay");
    shell.run_ok(&format!("blockdb auditor accept '{}'", note.lines().next().unwrap()));
    assert_check(&shell, "c.period", 0, "was restored");
}

#[test]
fn a_large_period_is_not_proven_without_any_of_its_parts_or_with_a_changed_byte() {
    let shell = Shell::new();
    let db = Db::open(shell.path("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert_many((0..9000_i64).map(|n| (format!("e-{n}"), doc! { "n": n }))).unwrap();
    db.close().unwrap();
    let evidence_command = "blockdb evidence events --since 2020-01-01 --until now";
    assert!(shell.run(&format!("{evidence_command} -o a.html")).stderr.contains("FILE.period"));
    shell.run_ok(&format!(
        "blockdb erase events e-7 --reason asked --yes && {evidence_command} -o proof"
    ));

    let keys = VerifierKeys::parse(&shell.run_ok("blockdb verifier-key")).unwrap();
    let assess = |file: &[u8], filter| {
        let expected = AnswerOptions { filter, ..AnswerOptions::default() };
        let checked = PeriodReader::open(file, &keys)?.assess(&Reader::new(&keys), expected)?;
        checked.assessment.to_result().map(|()| checked.verdict.period)
    };
    let file = shell.read("proof");
    let period = assess(&file, None).unwrap();
    assert_eq!((period.count, period.erased.records()), (8999, 1));
    let filter = Some(&period.question.filter);
    assess(&file, filter).unwrap();

    // The file is a magic prefix and frames. Each begins with its length, which has the size of `END_FRAME`.
    let mut start = PERIOD_FILE_MAGIC.len();
    while start < file.len() {
        let length = u32::from_be_bytes(file[start..start + 4].try_into().unwrap());
        let end = start + END_FRAME.len() + length as usize;
        assert!(
            assess(&[&file[..start], &file[end..]].concat(), filter).is_err(),
            "without {start}"
        );
        assert!(assess(&[&file[..end], &file[start..]].concat(), filter).is_err(), "twice {start}");
        assert_eq!(assess(&file[..start], filter).unwrap_err().code(), Code::Unverified);
        let mut changed = file.clone();
        changed[end - 1] ^= 1;
        assert!(assess(&changed, filter).is_err(), "changed {start}");
        start = end;
    }
}

#[test]
fn a_period_of_a_field_is_required_with_the_options_that_have_made_it() {
    let shell = init_database_and_auditor(Shell::new());
    shell.run_ok("blockdb index create pay at '$time(at)' --provable");
    shell.run_ok(r#"blockdb put pay p-1 '{"at":"2026-03-05T10:00:00Z"}'"#);
    let march = "--since 2026-03-01 --until 2026-03-31";
    shell.run_ok(&format!("blockdb evidence pay {march} --time at -o a.html"));
    assert_check(&shell, &format!("a.html {march} --time at"), 0, "verdict\tproven\n");
    assert_check(&shell, &format!("a.html {march}"), 1, "repeat this command with --time FIELD");
    shell.run_ok(&format!("blockdb evidence pay {march} --time '$time(at)' -o a.html"));
    assert_check(&shell, &format!("a.html {march} --time '$time(at)'"), 0, "verdict\tproven\n");
    assert_check(&shell, "a.html --since 2026-02-01 --time '$time(at)'", 1, "another query");
    assert_check(&shell, &format!("a.html {march}"), 1, "another query");
}

#[test]
fn a_period_takes_documents_of_changing_sizes_and_a_failure_keeps_the_earlier_file() {
    let shell = Shell::new();
    let db = Db::open(shell.path("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let text_len = |n: usize| if n % 100 < 8 { 700_000 } else { 10 };
    events
        .insert_many((0..300).map(|n| (format!("e-{n}"), doc! { "text": "x".repeat(text_len(n)) })))
        .unwrap();
    let period = PeriodOptions {
        since: Some("2020-01-01".into()),
        verifier_key: db.verifier_key().ok(),
        ..Default::default()
    };
    let path = shell.path("all.period");
    assert_eq!(prove_period(&events, &path, &period).unwrap().records, 300);

    withhold_document(&db, "events", "e-250");
    for path in [&path, &shell.path("new.period")] {
        assert_eq!(
            prove_period(&events, path, &period).unwrap_err().code(),
            Code::IntegrityViolation
        );
    }
    assert!(!shell.path("new.period").exists());
    let options = CheckPeriodOptions { period, ..Default::default() };
    assert_eq!(check_period(&path, &options).unwrap().records, 300);
}
