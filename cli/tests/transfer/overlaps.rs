//! Tests that overlapping bank statements store each payment once,
//! although it is written or read differently.

use crate::shell::Shell;

/// Imports a table into the collection `name`, and returns the number of new records.
fn import_table(
    shell: &Shell,
    name: &str,
    table: impl AsRef<[u8]>,
    options: &str,
) -> serde_json::Value {
    shell.write("file.csv", table);
    shell.run_json(&format!("import {name} file.csv {options}"), 0)[0]["inserted"].clone()
}

#[test]
fn padding_does_not_make_another_payment() {
    let shell = Shell::new();
    let first = "Date,Time,Amount\n03/04/2026,09:30,1.50\n03/14/2026,09:30,1.50\n";
    let second = "Date,Time,Amount\n3/4/2026,9:30,1.5\n3/14/26,9:30,1.5\n4/3/2026,9:30,1.5\n";
    for (name, options) in
        [("a", ""), ("b", "--on-existing skip"), ("c", "--key-field Date,Amount")]
    {
        assert_eq!(import_table(&shell, name, first, options), 2);
        assert_eq!(import_table(&shell, name, second, "--on-existing skip"), 1, "{options}");
    }
}

#[test]
fn another_notation_is_compared_by_the_event_time() {
    let shell = Shell::with_server();
    let header = "Date,Time,Value date,Amount\n";
    let first =
        format!("{header}04/03/2026,09:30,05/03/2026,1.50\n14/03/2026,09:30,15/03/2026,1.50\n");
    assert_eq!(import_table(&shell, "c", first, "--on-existing skip"), 2);
    let same_payment = "2026-03-04,09:30,2026-03-05,1.50\n";
    let swapped_day_and_month = "2026-04-03,09:30,2026-05-03,1.50\n";
    assert_eq!(import_table(&shell, "c", [header, swapped_day_and_month].concat(), ""), 1);
    assert_eq!(import_table(&shell, "c", [header, same_payment, same_payment].concat(), ""), 1);
    assert_eq!(
        import_table(
            &shell,
            "c",
            [header, same_payment, same_payment, swapped_day_and_month].concat(),
            ""
        ),
        0
    );
}

#[test]
fn a_corrected_option_stores_no_payment_again() {
    let shell = Shell::new();
    let first: &[u8] = b"Date;Text;Code;Amount\n2026-03-14;Pe\xF1a;007;1.200\n";
    let second = [first, b"2026-03-14;Pe\xF1a;007;120\n"].concat();
    let third = [&second[..], b"2026-03-15;Pe\xF1a;007;1.200\n"].concat();
    let wrong_options =
        "--on-existing skip --decimal point --encoding windows-1250 --type Code=int";
    for (name, corrected_option) in
        [("a", "--decimal comma"), ("b", "--encoding windows-1252"), ("c", "--type Code=text")]
    {
        assert_eq!(import_table(&shell, name, first, wrong_options), 1);
        assert_eq!(import_table(&shell, name, &second, corrected_option), 1, "{corrected_option}");
        assert_eq!(import_table(&shell, name, &third, ""), 1, "{corrected_option}");
    }
}
