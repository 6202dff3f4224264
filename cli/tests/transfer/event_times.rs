//! Tests which event time an import chooses, and that zones and copies do not change it.

use crate::shell::Shell;

fn time_field(shell: &Shell, name: &str) -> serde_json::Value {
    shell.run_json(&format!("describe {name}"), 0)[0]["settings"]["time_field"].clone()
}

#[test]
fn the_time_of_the_row_is_preferred_and_the_others_are_named() {
    let shell = Shell::new();
    let rows = "2026-03-01 04:00:00,2026-01-15 10:00:00\n2026-03-01 04:00:01,2026-01-16 10:00:00\n";
    let periods = "2026-02-01,2026-01-16,2026-01-15\n2026-02-01,2026-01-17,2026-01-16\n2026-03-01,2026-02-17,2026-02-16\n";
    let webhook = r#"{"pull_request":{"created_at":"2026-01-15T10:00:00Z"},"repo":{"created_at":"2019-05-15T15:19:25Z"}}"#;
    let files = [
        (format!("_fivetran_synced,created\n{rows}"), "created", "_fivetran_synced"),
        (format!("Account created,Event time\n{rows}"), "Event time", "Account created"),
        (
            format!("BillingPeriodEnd,ChargePeriodEnd,ChargePeriodStart\n{periods}"),
            "ChargePeriodStart",
            "ChargePeriodEnd",
        ),
        (webhook.to_owned(), "pull_request.created_at", "repo.created_at"),
    ];
    for (number, (text, chosen, other)) in files.into_iter().enumerate() {
        shell.write("file", text);
        let notes = shell.run(&format!("blockdb import c{number} file")).stderr;
        assert_eq!(time_field(&shell, &format!("c{number}")), chosen);
        assert!(notes.contains(&format!("other times are in {other:?}")), "{notes}");
    }
}

#[test]
fn the_zone_of_a_header_stays_when_the_collection_gets_another_one() {
    let shell = Shell::new();
    shell.write("a.csv", "id,Created date (UTC)\na,2026-02-01 02:38:00\n");
    shell.write("b.csv", "id,Created date (UTC)\nb,2026-03-01 02:38:00\n");
    shell.run_ok("blockdb import c a.csv && blockdb configure c time_zone=America/New_York && blockdb import c b.csv");
    assert_eq!(
        shell.run_ok("blockdb aggregate c --per month"),
        "time,count\n2026-01,1\n2026-02,1\n"
    );

    shell.run_ok("blockdb import plain a.csv --as-is");
    let notes = shell.run("blockdb configure plain time_zone=America/New_York").stderr;
    assert!(notes.contains("says UTC, but its times without an offset are now read in"), "{notes}");
}

#[test]
fn a_zone_column_can_have_an_offset_and_an_unknown_zone_is_named() {
    let shell = Shell::new();
    shell.write("a.csv", "Date,Time,Time Zone\n01/31/2026,23:30:00,GMT-08:00\n");
    shell.run_ok("blockdb import a a.csv");
    assert_eq!(shell.run_ok(r#"blockdb count a '{"_event_time":"2026-02-01T07:30:00Z"}'"#), "1\n");
    shell.write("b.csv", "Date,Time,Time Zone\n01/31/2026,23:30:00,CST\n");
    assert!(
        shell.run("blockdb import b b.csv").stderr.contains("the zone \"CST\" in \"Time Zone\"")
    );
}

#[test]
fn copies_in_csv_and_parquet_keep_the_event_time() {
    let shell = Shell::new();
    shell.write("a.csv", "Date,Paid,Amount\n01/02/2024,03/04/2024,1.50\n");
    shell.run_ok("blockdb import c a.csv --time-field Paid --time-format %m/%d/%Y");
    for format in ["csv", "parquet"] {
        shell.run_ok(&format!(
            "blockdb export c copy.{format} && blockdb import {format} copy.{format}"
        ));
        assert_eq!(
            shell.run_ok(&format!("blockdb aggregate {format} --per month")),
            "time,count\n2024-03,1\n"
        );
    }
}

#[test]
fn a_format_without_an_effect_is_reported_with_a_command_that_has_one() {
    let shell = Shell::new();
    shell.write("a.csv", "Date,Time,Amount\n03/04/2026,10:00:00,120.00\n");
    shell.run_ok("blockdb import c a.csv --time-format %d/%m/%Y");
    let notes = shell.run("blockdb configure c time_format=%m/%d/%Y").stderr;
    shell.run_ok(notes.split_once("as the event time: ").unwrap().1.trim());
    assert_eq!(shell.run_ok("blockdb aggregate c --per month"), "time,count\n2026-03,1\n");
}

#[test]
fn a_period_says_how_many_matching_records_have_no_event_time() {
    let shell = Shell::with_server();
    shell.write("log", r#"{"time":"2026-01-05T10:00:00Z","user":"a"}"#);
    shell.run_ok(r#"blockdb import c log && blockdb insert c '{"user":"a"}' && blockdb insert c '{"user":"b"}'"#);
    assert!(
        shell.run("blockdb count c --since 2026-01-01").stderr.contains("2 records lack \"time\"")
    );
    let output = shell.run("blockdb count c --query user=a --since 2026-01-01");
    assert!(output.stderr.contains("1 record lacks \"time\""), "{output:?}");
}

#[test]
fn a_copy_computes_the_event_time_of_later_files() {
    let shell = Shell::new();
    shell.write("a.csv", "id,Created (UTC)\na,2026-02-01 02:38:00\n");
    shell.write("b.csv", "id,Created (UTC)\nb,2026-03-01 02:38:00\n");
    shell.run_ok("blockdb import c a.csv");
    for format in ["csv", "parquet"] {
        shell.run_ok(&format!("blockdb export c e.{format} && blockdb import {format} e.{format} && blockdb import {format} b.csv"));
        let months = shell.run_ok(&format!("blockdb aggregate {format} --per month"));
        assert_eq!(months, "time,count\n2026-02,1\n2026-03,1\n");
    }
}

#[test]
fn the_date_of_a_daily_export_is_the_event_time() {
    let shell = Shell::new();
    shell.write(
        "a.csv",
        "Date,Joined\n2026-03-14,2019-01-15\n2026-03-14,2020-01-15\n2026-03-14,2021-01-15\n",
    );
    shell.run_ok("blockdb import c a.csv");
    assert_eq!(time_field(&shell, "c"), "Date");
}
