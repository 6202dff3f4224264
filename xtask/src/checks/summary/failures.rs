//! The Rust tests and the parts (checks of a CI run) that have failed, for the summary table. Their own
//! output can be thousands of lines earlier.

use std::sync::{Mutex, PoisonError};

use crate::checks::nextest;

/// Number of lines that are shown of each failure.
const LINES_MAX: usize = 6;
/// Number of lines that are shown of a failed part. Test runners list their failures last.
const PART_LINES_MAX: usize = 60;
/// Number of characters that are shown of each line.
const LINE_CHARS_MAX: usize = 300;

static FAILURES: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Records the tests that have failed according to a JUnit report of nextest.
pub fn record_tests(report: &str) {
    FAILURES.lock().unwrap_or_else(PoisonError::into_inner).extend(parse_failures(report));
}

/// Records the end of the `output` of a part that has failed.
pub fn record_part(name: &str, output: &str) {
    FAILURES.lock().unwrap_or_else(PoisonError::into_inner).push(output_tail(name, output));
}

/// Returns the name and some lines of each failure that was recorded since the last call.
pub fn take() -> Vec<String> {
    std::mem::take(&mut FAILURES.lock().unwrap_or_else(PoisonError::into_inner))
}

fn parse_failures(report: &str) -> Vec<String> {
    let parse_failure = |case: &str| {
        let (_, failure) = case.split_once("<failure").or_else(|| case.split_once("<error"))?;
        let (tag, rest) = failure.split_once('>')?;
        let text =
            if tag.ends_with('/') { tag.trim_end_matches('/') } else { rest.split('<').next()? };
        Some(append_indented_lines(
            nextest::case_full_name(case)?,
            unescape_xml(text).trim().lines().take(LINES_MAX),
        ))
    };
    nextest::junit_cases(report).filter_map(parse_failure).collect()
}

fn output_tail(name: &str, output: &str) -> String {
    let skipped_lines = output.lines().count().saturating_sub(PART_LINES_MAX);
    append_indented_lines(format!("{name} has ended with:"), output.lines().skip(skipped_lines))
}

fn append_indented_lines<'a>(mut title: String, lines: impl Iterator<Item = &'a str>) -> String {
    for line in lines {
        title.push_str("\n          ");
        title.extend(line.chars().take(LINE_CHARS_MAX));
    }
    title
}

fn unescape_xml(text: &str) -> String {
    let entities =
        [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];
    entities.iter().fold(text.to_owned(), |text, (entity, plain)| text.replace(entity, plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_part_is_shown_with_its_last_lines() {
        let shown = output_tail("node", &format!("first\n{}the cause\n", "passed\n".repeat(100)));
        assert!(shown.starts_with("node has ended with:\n          passed\n"), "{shown}");
        assert!(shown.ends_with("\n          the cause"), "{shown}");
        assert_eq!(shown.lines().count(), 1 + PART_LINES_MAX);
    }

    #[test]
    fn only_failed_tests_are_named_with_their_cause() {
        let report = r#"<testsuite name="a::b">
            <testcase name="good" classname="a::b" time="1"></testcase>
            <testcase name="m::bad" classname="a::b"><failure message="x" type="test failure">at &apos;a.rs&apos;
1 &lt; 2</failure><system-out>more</system-out></testcase>
            <testcase name="slow" classname="a::b"><failure type="test timeout"/></testcase>"#;
        let expected = [
            "a::b m::bad\n          at 'a.rs'\n          1 < 2",
            "a::b slow\n          type=\"test timeout\"",
        ];
        assert_eq!(parse_failures(report), expected);
    }
}
