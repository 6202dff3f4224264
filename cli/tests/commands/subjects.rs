//! Tests what a data protection officer does with the command: seeing, exporting and erasing the records about a person.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use crate::shell::{Shell, parse_json_lines};

const ERASE_COMMAND: &str = "blockdb erase --subject ada@example.org --reason request-1 --yes";

/// Creates the collection "users", whose field "mail" is marked as the subject, and puts documents under
/// their keys.
fn create_users(shell: &Shell, options: &str, records: &[(&str, &str)]) {
    shell.write("schema.json", r#"{"properties": {"mail": {"x-subject": true}}}"#);
    shell.run_ok(&format!("blockdb create users --revisions --schema schema.json {options}"));
    for (key, document) in records {
        shell.run_ok(&format!("blockdb put users {key} '{document}'"));
    }
}

#[test]
fn records_are_exported_and_counted_before_they_are_erased() {
    for shell in [Shell::new(), Shell::with_server()] {
        let ada = r#"{"mail": "Ada@Example.org", "n": 9007199254740993}"#;
        create_users(&shell, "", &[("u1", ada), ("u2", r#"{"mail": "bob@example.org"}"#)]);
        let exported = shell.run_ok("blockdb export --subject ada@example.org");
        assert_eq!(
            parse_json_lines(&exported),
            shell.run_json("get users u1", 0).into_iter().map(without_schema).collect::<Vec<_>>()
        );
        let preview = shell.run("blockdb erase --subject ada@example.org");
        assert!(
            preview.status == 2 && preview.stdout.contains("Would erase:     1"),
            "{preview:?}"
        );
        assert_eq!(shell.run_ok("blockdb export --subject ada@example.org"), exported);
        assert!(shell.run_ok(ERASE_COMMAND).contains("Erased records:  1"));
        assert_eq!(shell.run("blockdb export --subject ada@example.org").status, 4);
        let second_erasure = shell.run(ERASE_COMMAND);
        assert!(
            second_erasure.status == 0 && second_erasure.stderr.contains("no record matches now"),
            "{second_erasure:?}"
        );
    }
}

fn without_schema(mut record: serde_json::Value) -> serde_json::Value {
    record.as_object_mut().unwrap().remove("schema");
    record
}

#[test]
fn an_erasure_that_erases_nothing_fails() {
    let shell = Shell::new();
    create_users(&shell, "", &[("u1", r#"{"mail": "ada@example.org"}"#)]);
    assert_eq!(shell.run("blockdb erase --subject ada@example.com --reason r --yes").status, 4);
    assert_eq!(shell.run("blockdb erase --subject ada@example.org --yes").status, 2);
    shell.run_ok("blockdb configure users retain_min_days=30");
    let retained = shell.run(ERASE_COMMAND);
    assert!(retained.status == 1 && retained.stderr.contains("retained"), "{retained:?}");
    assert!(retained.stdout.contains("the minimum age of the last one ends at"), "{retained:?}");
}

#[test]
fn the_advice_for_other_revisions_erases_them() {
    let shell = Shell::new();
    let revisions = [r#"{"mail": "ada@old.example"}"#, r#"{"mail": "ada@example.org"}"#];
    create_users(&shell, "", &revisions.map(|document| ("u1", document)));
    let erase_output = shell.run(ERASE_COMMAND);
    assert!(erase_output.stdout.contains("stay: 1\n    keys: [\"u1\"]"), "{erase_output:?}");
    let advice = erase_output.stderr.split_once(", run ").unwrap().1.trim();
    shell.run_ok(&advice.replace("KEY", "u1").replace("TEXT", "request-1"));
    let report = shell.run_ok(ERASE_COMMAND);
    assert!(report.contains("Erased records:  2") && !report.contains("revisions"), "{report}");
}

#[test]
fn a_marked_key_field_gets_a_note_unless_keys_are_personal() {
    let shell = Shell::new();
    create_users(&shell, "", &[]);
    shell.run_ok("blockdb create later --key-field mail");
    for (command, has_note) in [
        ("create plain --key-field mail --schema schema.json", true),
        ("create personal --key-field mail --schema schema.json --personal-keys", false),
        ("create numbered --key-field id --schema schema.json", false),
        ("configure users key_field=mail", true),
        ("schema set later schema.json", true),
    ] {
        let output = shell.run(&format!("blockdb {command}"));
        assert_eq!(
            (output.status, output.stderr.contains("--personal-keys")),
            (0, has_note),
            "{output:?}"
        );
    }
}

#[test]
#[cfg(unix)]
fn a_wrong_byte_is_corrected_and_other_damage_fails_the_command() {
    for wrong_byte_count in [1, 6] {
        let shell = Shell::new();
        create_users(&shell, "", &[]);
        shell.run_ok("blockdb configure users compression=none");
        shell.run_ok(r#"blockdb put users u1 '{"mail": "ada@example.org", "text": "SECRET"}'"#);
        shell.run_ok("blockdb put users u2 '{}'");
        let file = shell.run_ok("grep -rla SECRET .");
        let mut bytes = shell.read(file.trim());
        let offset = bytes.windows(6).position(|part| part == b"SECRET").unwrap();
        bytes[offset..offset + wrong_byte_count].iter_mut().for_each(|byte| *byte ^= 1);
        shell.write(file.trim(), bytes);

        let export = shell.run("blockdb export --subject ada@example.org");
        assert!(![0, 4].contains(&export.status) && export.stderr.contains("repair"), "{export:?}");
        let erase_output = shell.run(&format!("{ERASE_COMMAND} --output json"));
        let report = &parse_json_lines(&erase_output.stdout)[0];
        let is_corrected = wrong_byte_count == 1;
        assert_eq!(erase_output.status == 0, is_corrected, "{erase_output:?}");
        assert_eq!(report["outcome"], if is_corrected { "erased" } else { "incomplete" });
        assert_eq!(report["collections"][0]["is_removed"], is_corrected);
        assert_eq!(shell.run("grep -rqa ada@example.org .").status == 1, is_corrected);
    }
}

#[test]
fn a_pattern_that_matches_no_collection_is_named() {
    let shell = Shell::new();
    create_users(&shell, "", &[("u1", r#"{"mail": "ada@example.org"}"#)]);
    for command in ["blockdb export --subject ada@example.org", ERASE_COMMAND] {
        for (pattern_options, status) in [("--on user", 4), ("--on user --on users", 0)] {
            let output = shell.run(&format!("{command} {pattern_options}"));
            assert!(
                output.status == status && output.stderr.contains("no collection matches user;"),
                "{output:?}"
            );
        }
    }
}
