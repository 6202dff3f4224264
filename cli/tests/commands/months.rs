//! An auditor asks for a month, by the time of storing or by the time in a field, and reads next to the folder.
#![allow(clippy::unwrap_used, reason = "a test")]

use blockdb::{Options, doc};

use crate::shell::Shell;

const MARCH: &str = "--since 2026-03 --until 2026-03";
const CHECK: &str = "blockdb check --verifier-key log.key";

/// A collection with the event time `at` in Zurich, and a record for each of `times`.
fn shell_with_bookings(shell: Shell, times: impl IntoIterator<Item = &'static str>) -> Shell {
    let line = |(number, time)| format!("{{\"id\": \"b{number}\", \"at\": \"{time}\"}}\n");
    shell.write("in.jsonl", times.into_iter().enumerate().map(line).collect::<String>());
    shell.run_ok("blockdb import bookings in.jsonl --key-field id");
    shell.run_ok("blockdb configure bookings time_field=at time_zone=Europe/Zurich");
    shell.run_ok("blockdb verifier-key > log.key");
    shell
}

/// Asks for March, runs the command that the refusal names, and asks again. Returns that command.
fn prove_march_as_advised(shell: &Shell, file: &str) -> String {
    let evidence_command = format!("blockdb evidence bookings {MARCH} --time at -o");
    let refusal = shell.run(&format!("{evidence_command} march.period"));
    assert_eq!(refusal.status, 1, "{refusal:?}");
    let index_command = refusal.stderr.rsplit('`').nth(1).unwrap();
    shell.run_ok(&format!("{index_command} && {evidence_command} {file}"));
    index_command.to_owned()
}

fn assert_march_is_proven(shell: &Shell, file: &str, count: usize) {
    let options = "--time at --time-zone Europe/Zurich";
    let output = shell.run_ok(&format!("{CHECK} {file} {MARCH} {options} --export out.jsonl"));
    assert!(output.contains("verdict\tproven\n"), "{output}");
    assert_eq!(shell.run_ok(&format!("blockdb count bookings {MARCH}")).trim(), count.to_string());
    assert_eq!(String::from_utf8(shell.read("out.jsonl")).unwrap().lines().count(), count);
    let april = shell.run(&format!("{CHECK} {file} --since 2026-04 --until 2026-04 {options}"));
    assert!(april.status == 1 && april.stdout.contains("another query"), "{april:?}");
}

#[test]
fn a_month_of_event_times_that_exceeds_a_page_is_proven_after_one_command() {
    let edges = ["2026-02-28T22:59:59Z", "2026-02-28T23:00:00Z", "2026-03-31T22:00:00Z"];
    let times = edges.into_iter().chain(["2026-03-14T10:00:00+01:00"; 5000]);
    let shell = shell_with_bookings(Shell::with_server(), times);
    let page = shell.run(&format!("blockdb evidence bookings {MARCH} --time at -o march.html"));
    assert!(page.stderr.contains("the same period, --time and --filter"), "{page:?}");

    let command = prove_march_as_advised(&shell, "march.period");
    assert_eq!(command, "blockdb index create bookings by_at '$time(at)' --provable");
    assert_march_is_proven(&shell, "march.period", 5001);
    let in_utc = shell.run(&format!("{CHECK} march.period {MARCH} --time at"));
    assert!(in_utc.status == 1 && in_utc.stderr.contains("time_zone"), "{in_utc:?}");
}

#[test]
fn a_month_of_local_days_is_proven_by_an_index_on_the_field() {
    let times = ["2026-02-28", "2026-03-01", "2026-03-31 23:30", "2026-04-01"];
    let shell = shell_with_bookings(Shell::new(), times);
    let command = prove_march_as_advised(&shell, "march.html");
    assert_eq!(command, "blockdb index create bookings by_at 'at' --provable");
    assert_march_is_proven(&shell, "march.html", 2);
}

#[test]
fn a_month_whose_times_no_index_can_read_is_refused_and_an_empty_period_is_explained() {
    let shell = shell_with_bookings(Shell::new(), ["14.03.2026", "02.04.2026"]);
    shell.run_ok("blockdb configure bookings time_format=%d.%m.%Y");
    shell.run_ok("blockdb index create bookings by_at '$time(at)' --provable");
    let refusal = shell.run(&format!("blockdb evidence bookings {MARCH} --time at -o m.period"));
    assert!(refusal.status == 1 && refusal.stderr.contains("no index reads"), "{refusal:?}");

    shell.run_ok(
        "blockdb evidence bookings --since 2020-03 --until 2020-03 --time '$time' -o stored.period",
    );
    let checked = shell.run(&format!("{CHECK} stored.period"));
    assert!(checked.stderr.contains("--time FIELD"), "{checked:?}");
}

#[test]
fn a_month_of_local_days_outside_the_event_time_is_not_proven_empty() {
    let shell = shell_with_bookings(Shell::new(), ["2026-02-14"]);
    shell.run_ok(r#"blockdb insert bookings '{"id": "late", "due": "2026-03-20"}'"#);
    let assert_is_refused = || {
        let refusal =
            shell.run(&format!("blockdb evidence bookings {MARCH} --time due -o m.period"));
        assert!(refusal.status != 0 && refusal.stderr.contains("'due' --provable"), "{refusal:?}");
        assert!(refusal.stderr.contains("--time-zone Europe/Zurich"), "{refusal:?}");
    };
    assert_is_refused();
    shell.run_ok("blockdb index create bookings by_due '$time(due)' --provable");
    assert_is_refused();

    shell.run_ok("blockdb index create bookings by_days due --provable");
    let filter = r#"--filter '{"due": {"$gte": "2026-03-01", "$lt": "2026-04-01"}}'"#;
    for selection in [filter, &format!("{MARCH} --time due")] {
        shell.run_ok(&format!("blockdb evidence bookings {selection} -o m.period"));
        assert!(shell.run_ok(&format!("{CHECK} m.period {MARCH} --time due")).contains("count 1"));
    }
}

#[test]
fn a_month_of_values_that_the_query_cannot_read_as_times_is_never_proven_complete() {
    let shell = Shell::with_server();
    let dates = [r#""2026/03/14""#, "20260314", r#""2026-03""#, r#""March 14 2026""#];
    for (number, date) in dates.into_iter().enumerate() {
        let name = format!("bills{number}");
        shell.run_ok(&format!("blockdb create {name}"));
        shell.run_ok(&format!(r#"blockdb insert {name} '{{"due": "2026-03-02T10:00:00Z"}}'"#));
        shell.run_ok(&format!(r#"blockdb insert {name} '{{"due": {date}}}'"#));
        let assert_is_refused = |arguments: &str| {
            let output = shell.run(&format!("blockdb {arguments}"));
            let has_reason = output.stderr.contains("whose times cannot be read");
            let has_index_advice = output.stderr.contains("index create");
            assert!(output.status == 1 && has_reason && !has_index_advice, "{date}: {output:?}");
        };
        let evidence = format!("evidence {name} {MARCH} --time due -o");
        assert_is_refused(&format!("{evidence} m.period"));
        shell.run_ok(&format!("blockdb index create {name} by_due '$time(due)' --provable"));
        assert_is_refused(&format!("{evidence} m.period"));
        let filter = r#"{"$time(due)": {"$gte": "2026-03-01T00:00:00Z"}}"#;
        assert_is_refused(&format!("prove {name} --filter '{filter}' -o m.answer"));
        let summary = shell.run_ok(&format!("blockdb --output json {evidence} m.html"));
        assert!(summary.contains(r#""complete":false"#), "{date}: {summary}");
    }
}

#[test]
fn days_in_a_filter_mean_the_same_in_queries_proofs_checks_and_verified_reads() {
    let shell = shell_with_bookings(Shell::new(), ["2026-02-28T23:30:00Z", "2026-03-31T22:30:00Z"]);
    shell.run_ok("blockdb index create bookings by_at '$time(at)' --provable");
    let filter = r#"--filter '{"$time(at)": {"$gte": "2026-03-01", "$lt": "2026-04-01"}}'"#;
    shell.run_ok(&format!("blockdb prove bookings {filter} -o m.answer"));
    let output = shell.run_ok(&format!("{CHECK} m.answer {filter}"));
    assert!(output.contains("count 1") && output.contains("b0"), "{output}");

    let key = String::from_utf8(shell.read("log.key")).unwrap();
    let db = Options::new().verifier_key(&key).open(shell.path("data")).unwrap();
    // A client of an earlier version expects the proof of its own filter, so it gets a refusal.
    let request = doc! { "collection": "bookings", "filter": { "at": "2026-03" } };
    let refusal = db.perform_named("collection.prove_find", &request).unwrap_err();
    assert!(refusal.detail().contains(r#"use the filter {"$time(at)""#), "{refusal}");
    let count = |filter| db.collection("bookings").count_verified(filter, None).map(|it| it.count);
    assert_eq!(count(doc! { "$time(at)": "2026-03" }).unwrap(), 1);
    assert_eq!(count(doc! { "at": "2026-03" }).unwrap(), 1);
}

#[test]
fn commands_that_only_read_use_the_database_of_the_auditors_folder() {
    let shell = shell_with_bookings(Shell::new(), ["2026-03-14"]);
    shell.run_ok("blockdb auditor init --verifier-key log.key");
    let run_as_auditor = |arguments: &str| {
        shell.blockdb_command(arguments).env_remove("BLOCKDB_DB").output().unwrap()
    };
    for arguments in [
        "history bookings b0",
        "get bookings b0",
        "find bookings",
        "export bookings",
        "collections",
        "describe bookings",
        "index list bookings",
    ] {
        let output = run_as_auditor(arguments);
        assert!(output.status.success(), "{arguments}: {output:?}");
    }
    assert!(!run_as_auditor("index create bookings by_at at").status.success());
    assert!(!run_as_auditor("drop bookings --yes").status.success());
}
