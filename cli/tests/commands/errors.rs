//! Compares the page of errors with the codes and reasons of the engine.

use blockdb::{Code, Reason};

const PAGE: &str = include_str!("../../../docs/reference/errors.md");
const NODE_TYPES: &str = include_str!("../../../node/src/errors.ts");

/// The rows of the section with this heading that begin with a word in backticks.
fn rows_of(heading: &str) -> Vec<&'static str> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(heading));
    let section = section.expect("the page has this section");
    section.lines().filter(|line| line.starts_with("| `")).collect()
}

#[test]
fn the_page_of_errors_and_the_types_of_node_have_every_reason() {
    let rows = rows_of("Reasons");
    for reason in Reason::ALL {
        let start = format!("| `{reason}` | `{}` | ", reason.code());
        assert!(rows.iter().any(|row| row.starts_with(&start)), "errors.md needs the row {start}");
        assert!(NODE_TYPES.contains(&format!("| '{reason}'")), "errors.ts lacks {reason}");
    }
    assert_eq!(rows.len(), Reason::ALL.len(), "errors.md has a reason that does not exist");
}

#[test]
fn the_page_of_errors_has_every_code_with_its_statuses() {
    let rows = rows_of("Error codes");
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
