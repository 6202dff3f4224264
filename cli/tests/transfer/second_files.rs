//! Tests that a second file, or a repeat with other options, stores no row twice without saying so, and loses none.

use crate::shell::Shell;

const JANUARY: &str =
    "Time,Event ID,Name\n2026-01-15T10:00:00Z,e1,Login\n2026-01-26T10:00:00Z,e2,Logout\n";
const FEBRUARY: &str =
    "Time,Event ID,Name\n2026-01-26T10:00:00Z,e2,Logout\n2026-02-15T10:00:00Z,e3,Login\n";

fn shell_with_two_months(shell: Shell) -> Shell {
    shell.write("a.csv", JANUARY);
    shell.write("b.csv", FEBRUARY);
    shell
}

fn count(shell: &Shell, name: &str) -> String {
    shell.run_ok(&format!("blockdb count {name}")).trim().to_owned()
}

#[test]
fn a_key_field_finds_the_rows_of_an_import_without_it() {
    let shell = shell_with_two_months(Shell::with_server());
    shell.run_ok("blockdb import c a.csv && blockdb import c a.csv --key-field 'Event ID'");
    shell.run_ok("blockdb import c b.csv --key-field 'Event ID' --on-existing skip");
    assert_eq!(count(&shell, "c"), "3");

    shell.write("changed.csv", JANUARY.replace("Login", "Failure"));
    let output = shell.run("blockdb import c changed.csv --key-field 'Event ID'");
    assert!(output.status == 1 && output.stderr.contains("line 2: duplicate_key"), "{output:?}");
    assert_eq!(count(&shell, "c"), "3");
}

#[test]
fn a_key_field_does_not_bring_back_a_row_that_was_erased_under_another_key() {
    for first_options in ["", "--on-existing skip"] {
        let shell = shell_with_two_months(Shell::new());
        shell.run_ok(&format!("blockdb import c a.csv {first_options}"));
        let key = shell.run_json("find c --query Logout", 0)[0]["key"].clone();
        shell.run_ok(&format!("blockdb erase c {key} --reason r --yes"));
        shell.run_ok("blockdb import c a.csv --key-field 'Event ID' --on-existing skip");
        assert_eq!(count(&shell, "c --query Logout"), "0", "{first_options}");
    }
}

#[test]
fn a_script_stores_known_rows_again_and_gets_a_note() {
    let shell = shell_with_two_months(Shell::with_server());
    shell.run_ok("blockdb import c a.csv");
    let expected = "the row in line 2 is already in the collection, and is stored again";
    assert!(shell.run("blockdb import c b.csv --dry-run").stderr.contains(expected));
    assert!(shell.run("blockdb import c b.csv").stderr.contains(expected));
    assert_eq!(count(&shell, "c"), "4");

    let notes = shell.run("blockdb import together a.csv b.csv").stderr;
    assert!(
        notes.contains("b.csv, line 2 is already in the collection or in an earlier file"),
        "{notes}"
    );
    let notes = shell.run("cat a.csv | blockdb import c -").stderr;
    assert!(notes.contains("the rows of a pipe are not compared"), "{notes}");
}

#[cfg(target_os = "linux")]
#[test]
fn a_terminal_asks_before_it_stores_known_rows() {
    for (file, answer, expected_count) in
        [("a", "1", "2"), ("a", "2", "4"), ("b", "1", "3"), ("b", "2", "4"), ("b", "", "2")]
    {
        let shell = shell_with_two_months(Shell::new());
        shell.run_ok("blockdb import c a.csv");
        let command = format!("blockdb import c {file}.csv");
        let (_, screen) = crate::import_preview::run_on_terminal(&shell, &command, answer);
        assert!(screen.contains("leave out stored rows"), "{screen}");
        assert_eq!(count(&shell, "c"), expected_count, "{screen}");
    }
}

#[test]
fn a_repeat_adds_the_rows_that_were_left_out() {
    let shell = Shell::new();
    shell.write(
        "a.csv",
        "Date;Text;Amount\n14.03.2026;a;1.200,00\n15.03.2026;b;1.300\nTotal;;2.500,00\n",
    );
    let skip = "--on-existing skip";
    for (name, first, second) in [("a", "", ""), ("b", "", skip), ("c", skip, "")] {
        shell.run_ok(&format!("blockdb import {name} a.csv {first}"));
        assert_eq!(count(&shell, name), "2");
        shell.run_ok(&format!("blockdb import {name} a.csv --as-is {second}"));
        assert_eq!(count(&shell, name), "3", "{name}");
        shell.run_ok(&format!("blockdb import {name} a.csv --as-is {skip}"));
        assert_eq!(count(&shell, name), "3", "{name}");
    }
}

#[test]
fn only_a_column_that_counts_from_one_is_not_compared() {
    let shell = Shell::new();
    let header = "#,Date,Customer,Amount\n";
    shell.write("a.csv", format!("{header}1041,2026-01-31,Ada,5.00\n1042,2026-01-31,Ada,7.00\n"));
    shell.write("b.csv", format!("{header}1042,2026-01-31,Ada,7.00\n1043,2026-01-31,Ada,5.00\n"));
    shell.run_ok("blockdb import c a.csv --on-existing skip && blockdb import c b.csv");
    assert_eq!(count(&shell, "c"), "3");

    // The second file continues the numbers of the first one.
    shell.write(
        "a.csv",
        format!("{header}1,2026-01-29,Ada,5.00\n2,2026-01-30,Ada,5.00\n3,2026-01-31,Ada,7.00\n"),
    );
    shell.write("b.csv", format!("{header}3,2026-01-31,Ada,7.00\n4,2026-01-31,Ada,7.00\n"));
    let notes = shell.run("blockdb import d a.csv b.csv --on-existing skip").stderr;
    assert!(notes.contains("the column \"#\" counts 1, 2, 3"), "{notes}");
    assert_eq!(count(&shell, "d"), "4");
}

#[test]
fn an_added_field_keeps_the_equal_rows_of_two_accounts_apart() {
    let shell = Shell::with_server();
    shell.write("fee.csv", "Date,Text,Amount\n2026-01-31,Fee,-5.00\n");
    for account in ["checking", "savings", "checking"] {
        shell.run_ok(&format!(
            "blockdb import c fee.csv --on-existing skip --add-field account={account}"
        ));
    }
    assert_eq!(
        shell.run_ok("blockdb aggregate c --by account"),
        "account,count\nchecking,1\nsavings,1\n"
    );

    let refusal = shell.run("blockdb import c fee.csv");
    assert!(
        refusal.status == 2 && refusal.stderr.contains("--add-field account=VALUE"),
        "{refusal:?}"
    );
    shell.run_ok("blockdb import c fee.csv --add-field account=");
    shell.write("later.csv", "Date,Text,Amount\n2026-01-31,Fee,-5.00\n2026-02-28,Fee,-5.00\n");
    let notes = shell.run("blockdb import c later.csv --add-field account=card").stderr;
    assert!(notes.contains("line 2 equals a record without \"account\""), "{notes}");

    let rejection = shell.run("blockdb import d fee.csv --add-field Text=other");
    assert!(rejection.status == 1 && rejection.stderr.contains("its own value"), "{rejection:?}");
}

#[test]
fn texts_that_look_like_the_same_number_are_different_rows() {
    let shell = Shell::new();
    let write = |name: &str, texts: &[&str]| {
        let lines = texts.iter().map(|it| format!("{{\"v\":\"{it}\"}}\n"));
        shell.write(name, String::from_iter(lines));
    };
    write("a", &["5 USD", "5 EUR", "1.1"]);
    write("b", &["5 GBP", "5 EUR", "5 EUR", "1.10"]);
    write("c", &["1.10", "5 EUR", "5 EUR", "5 USD", "5 GBP", "1.1"]);
    let skip = "--on-existing skip";
    shell.run_ok(&format!(
        "blockdb import keys a {skip} && blockdb import keys b && blockdb import keys c"
    ));
    shell.run_ok(&format!("blockdb import values a && blockdb import values b {skip}"));
    shell.run_ok(&format!("blockdb import together a b c {skip}"));
    for name in ["keys", "values", "together"] {
        let counts = shell.run_ok(&format!("blockdb aggregate {name} --by v"));
        let mut counts: Vec<&str> = counts.lines().skip(1).collect();
        counts.sort_unstable();
        assert_eq!(counts, ["1.1,1", "1.10,1", "5 EUR,2", "5 GBP,1", "5 USD,1"], "{name}");
    }
}

#[test]
fn a_key_or_a_mark_does_not_mix_the_records_of_two_accounts() {
    let shell = Shell::new();
    shell.write("a.csv", "id,v\n1,a\n");
    shell.write("b.csv", "id,v\n1,x\n2,y\n");
    shell
        .run_ok("blockdb import c a.csv --key-field id --on-existing revise --add-field account=a");
    for mode in ["skip", "revise"] {
        let output = shell
            .run(&format!("blockdb import c b.csv --on-existing {mode} --add-field account=b"));
        assert!(
            output.status == 1 && output.stderr.contains("--key-field account,FIELD"),
            "{output:?}"
        );
    }
    let output = shell
        .run("blockdb import c b.csv --on-existing revise --mark-missing --add-field account=b");
    assert!(output.status == 2 && output.stderr.contains("would also end"), "{output:?}");
}
