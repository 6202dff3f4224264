//! Compares the page of errors with the codes of the engine.

use blockdb::Code;

const PAGE: &str = include_str!("../../../docs/reference/errors.md");

#[test]
fn the_page_of_errors_has_every_code_with_its_statuses() {
    let rows: Vec<&str> = PAGE.lines().filter(|line| line.starts_with("| `")).collect();
    for code in Code::ALL {
        let http = match code.http_status() {
            0 => "-".to_owned(),
            status => status.to_string(),
        };
        let retryable = if code.retryable() { "yes" } else { "no" };
        let start = format!("| `{code}` | {http} | {} | {retryable} | ", code.exit_status());
        assert!(rows.iter().any(|row| row.starts_with(&start)), "errors.md needs the row {start}");
    }
    assert_eq!(rows.len(), Code::ALL.len(), "errors.md has a code that does not exist");
}
