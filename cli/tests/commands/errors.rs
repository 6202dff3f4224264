//! Compares the page of errors with the codes and reasons of the engine.

use blockdb::{Code, Reason};

const ERRORS_PAGE: &str = include_str!("../../../docs/reference/errors.md");
const NODEJS_ERROR_TYPES: &str = include_str!("../../../node/src/errors.ts");

/// The rows of the section with this heading that begin with a word in backticks.
fn table_rows_under(heading: &str) -> Vec<&'static str> {
    let section = ERRORS_PAGE.split("\n## ").find(|section| section.starts_with(heading));
    let section = section.expect("the page has this section");
    section.lines().filter(|line| line.starts_with("| `")).collect()
}

#[test]
fn the_page_of_errors_and_the_nodejs_types_have_every_reason() {
    let rows = table_rows_under("Reasons");
    for reason in Reason::ALL {
        let start = format!("| `{reason}` | `{}` | ", reason.code());
        assert!(rows.iter().any(|row| row.starts_with(&start)), "errors.md needs the row {start}");
        assert!(NODEJS_ERROR_TYPES.contains(&format!("| '{reason}'")), "errors.ts lacks {reason}");
    }
    assert_eq!(rows.len(), Reason::ALL.len(), "errors.md has a reason that does not exist");
}

#[test]
fn the_page_of_errors_has_every_code_with_its_statuses() {
    let rows = table_rows_under("Error codes");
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
