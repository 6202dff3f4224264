//! Generates the manual's tables of alerts, metrics, error codes and limits, and tests that its pages are up to date. It
//! reads the sources as text, so that it needs no build, and also finds the metrics of jobs that do not run.

use std::path::{Path, PathBuf};

/// The limits that users meet, in the order of the page. The others protect the engine from itself.
const PUBLIC_LIMITS: &[&str] = &[
    "DOCUMENT_BYTES_MAX",
    "DOCUMENT_VALUES_MAX",
    "DOCUMENT_DEPTH_MAX",
    "KEY_BYTES_MAX",
    "COLLECTION_NAME_BYTES_MAX",
    "BATCH_RECORDS_MAX",
    "BATCH_BYTES_MAX",
    "TRANSACTION_MS_MAX",
    "PAGE_RECORDS_MAX",
    "PAGE_BYTES_MAX",
    "FILTER_CONDITIONS_MAX",
    "FILTER_DEPTH_MAX",
    "FILTER_VALUES_MAX",
    "ARGUMENT_VALUES_MAX",
    "FILTER_NETWORKS_MAX",
    "SCHEMA_PATTERN_BYTES_MAX",
    "FILTER_PATTERN_PROGRAM_BYTES_MAX",
    "SORT_FIELDS_MAX",
    "SORT_BYTES_MAX",
    "AGGREGATE_PASSES_MAX",
    "AGGREGATE_RESULT_BYTES_MAX",
    "GROUP_FIELDS_MAX",
    "AGGREGATE_VALUES_MAX",
    "INDEXES_MAX",
    "INDEX_FIELDS_MAX",
    "INDEX_VALUE_BYTES_MAX",
    "INDEX_ELEMENTS_MAX",
    "SCHEMA_BYTES_MAX",
    "SCHEMA_DEPTH_MAX",
    "HOLDS_MAX",
    "HOLD_KEYS_MAX",
    "ERASURE_REASON_BYTES_MAX",
];

fn project_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn read(path: &str) -> String {
    std::fs::read_to_string(project_path(path)).unwrap().replace("\r\n", "\n")
}

/// The text after the first `start`, up to the next `end`.
fn between<'t>(text: &'t str, start: &str, end: &str) -> &'t str {
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("{start:?} is missing"));
    rest.split_once(end).unwrap_or_else(|| panic!("{end:?} is missing after {start:?}")).0
}

/// A line of code, and the paragraphs of its documentation.
struct DocumentedLine<'t> {
    code: &'t str,
    paragraphs: Vec<String>,
}

fn documented_lines(source: &str) -> Vec<DocumentedLine<'_>> {
    let mut lines = Vec::new();
    let mut comment = Vec::new();
    for line in source.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("///") {
            comment.push(text.trim());
        } else if !comment.is_empty() && !line.starts_with("#[") {
            let paragraphs = comment.split(|text| text.is_empty()).map(|it| it.join(" ")).collect();
            lines.push(DocumentedLine { code: line, paragraphs });
            comment.clear();
        }
    }
    lines
}

/// Turns each path of a page in backquotes into a link from the folder `reference`. The link shows the heading.
fn link_pages(text: &str) -> String {
    let mut parts = text.split("`docs/");
    let mut linked = parts.next().unwrap().to_owned();
    for part in parts {
        let (address, rest) = part.split_once('`').unwrap();
        let (path, anchor) = address.split_once('#').unwrap_or((address, ""));
        let page = read(&format!("docs/{path}"));
        let headings = page.lines().filter(|line| line.starts_with('#'));
        let heading = headings
            .map(|line| line.trim_start_matches(['#', ' ']))
            .find(|heading| anchor.is_empty() || crate::pages::anchor(heading) == anchor)
            .unwrap_or_else(|| panic!("{path} has no heading {anchor}"));
        linked += &format!("[{heading}](../{address}){rest}");
    }
    linked
}

/// A table of a page. It follows a comment with its name.
struct Table {
    name: &'static str,
    head: &'static [&'static str],
    rows: Vec<String>,
}

/// Fails if a table of the page differs. With `BLOCKDB_WRITE_REFERENCE`, writes the tables instead.
fn assert_page_has(path: &str, tables: &[Table]) {
    let page = read(path);
    let mut expected = page.clone();
    for Table { name, head, rows } in tables {
        assert!(!rows.is_empty(), "the sources have no {name}");
        let marker = format!("<!-- generated from the code: {name} -->\n");
        let (before, rest) =
            expected.split_once(&marker).unwrap_or_else(|| panic!("{path} lacks {marker}"));
        let old_table = rest.split_inclusive('\n').skip(1).take_while(|it| it.starts_with('|'));
        let after = &rest[1 + old_table.map(str::len).sum::<usize>()..];
        let separator = "---|".repeat(head.len());
        let table = format!("| {} |\n|{separator}\n{}\n", head.join(" | "), rows.join("\n"));
        expected = format!("{before}{marker}\n{table}{after}");
    }
    if std::env::var_os("BLOCKDB_WRITE_REFERENCE").is_some() {
        std::fs::write(project_path(path), expected).unwrap();
        return;
    }
    assert!(
        page == expected,
        "{path} is out of date; this command writes it:\n\
         BLOCKDB_WRITE_REFERENCE=1 cargo test -p xtask --test project reference::"
    );
}

#[test]
fn the_page_of_alerts_is_up_to_date() {
    let source = read("server/src/health/monitor/alerts.rs");
    let names = between(&source, "pub const ALL: &[Alert]", "pub fn severity");
    let critical_variants = between(&source, "pub fn severity", "Severity::Critical");
    let mut critical = Vec::new();
    let mut warnings = Vec::new();
    for line in documented_lines(between(&source, "pub enum Alert {", "\n}")) {
        let variant = format!("Alert::{}", line.code.trim_end_matches(','));
        let name = between(names, &format!("{variant} => \""), "\"");
        let [meaning, advice] = &line.paragraphs[..] else {
            panic!("{variant} needs two paragraphs of documentation: its meaning, and what to do");
        };
        let row = link_pages(&format!("| `{name}` | {meaning} | {advice} |"));
        if critical_variants.split_whitespace().any(|word| word == variant) {
            critical.push(row);
        } else {
            warnings.push(row);
        }
    }
    let head = &["alert", "meaning", "what to do"];
    let tables = [
        Table { name: "critical alerts", head, rows: critical },
        Table { name: "warnings", head, rows: warnings },
    ];
    assert_page_has("docs/reference/alerts.md", &tables);
}

/// The rows for the metrics in `source`. The name of a metric is a string literal, and the next argument is its
/// description: a literal that begins with a capital or a digit, or the variable `help`.
fn metric_rows(source: &str) -> Vec<String> {
    let code_lines = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    let code = code_lines.collect::<Vec<_>>().join("\n");
    // The parts with odd indexes are the literals.
    let parts: Vec<&str> = code.split('"').collect();
    let mut rows = Vec::new();
    let mut help = "";
    for index in (1..parts.len()).step_by(2) {
        let literal = parts[index];
        let code_after: String = parts[index + 1].split_whitespace().collect();
        let next_literal = parts.get(index + 2).copied().unwrap_or_default();
        let is_description = |text: &str| text.starts_with(|c: char| matches!(c, 'A'..='Z' | '1'));
        if parts[index - 1].trim_end().ends_with("let help =") {
            help = literal;
        } else if code_after.starts_with(",help,") {
            rows.push(format!("| `blockdb_{literal}` | {help} |"));
        } else if code_after == "," && is_description(next_literal) {
            rows.push(format!("| `blockdb_{literal}` | {next_literal} |"));
        }
    }
    rows
}

#[test]
fn the_page_of_metrics_is_up_to_date() {
    let table = |name, files: &[&str]| {
        let sources = files.iter().map(|file| read(&format!("server/src/health/metrics/{file}")));
        let rows = sources.flat_map(|source| metric_rows(&source)).collect();
        Table { name, head: &["metric", "meaning"], rows }
    };
    let tables = [
        table("metrics of the server", &["requests.rs", "mod.rs"]),
        table("metrics of the engine", &["engine.rs"]),
        table("metrics of jobs", &["jobs.rs"]),
        table("metrics of a cluster", &["cluster.rs"]),
    ];
    assert_page_has("docs/reference/metrics.md", &tables);
}

#[test]
fn metrics_are_found_with_both_kinds_of_description_but_labels_are_not() {
    let source = r#"
        // A "comment
        writer.write_gauge("open", "Open files", 1)?;
        let help =
            "Events that were given up";
        let labels = [("reason", "erased")];
        writer.write_family("lost", help, Counter, labels)"#;
    let expected =
        ["| `blockdb_open` | Open files |", "| `blockdb_lost` | Events that were given up |"];
    assert_eq!(metric_rows(source), expected);
}

/// The rows for the call of `macro_name`. `cells` makes the first cells from the words between the variant and the
/// description.
fn error_rows(macro_name: &str, cells: impl Fn(&[&str]) -> String) -> Vec<String> {
    let source = read("libs/verifier/src/error.rs");
    let mut rows = Vec::new();
    for line in between(&source, &format!("\n{macro_name}! {{\n"), "\n}").lines() {
        let (columns, description) = line.trim_end_matches("\";").rsplit_once('"').unwrap();
        let words = columns.split_whitespace().skip(1).map(|word| word.trim_matches('"'));
        rows.push(format!("| {} | {description} |", cells(&words.collect::<Vec<_>>())));
    }
    rows
}

/// The value of a constant such as `100_000` or `16 << 20`, with the unit in its name.
fn limit_value(name: &str, expression: &str) -> String {
    let number = |text: &str| text.replace('_', "").parse::<u64>().unwrap();
    let (factor, shift) = expression.split_once(" << ").unwrap_or((expression, "0"));
    let value = number(factor) << number(shift);
    let mut digits = value.to_string();
    for position in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(position, ',');
    }
    if name.contains("_BYTES_") && value.is_multiple_of(1 << 20) {
        format!("{} MiB", value >> 20)
    } else if name.contains("_BYTES_") {
        format!("{digits} bytes")
    } else if name.contains("_MS_") {
        format!("{digits} ms")
    } else {
        digits
    }
}

/// The first sentence of a limit's documentation says what it limits. The rest is its reason.
fn limit_rows() -> Vec<String> {
    let source = read("libs/verifier/src/limits.rs") + &read("core/src/limits.rs");
    let lines = documented_lines(&source);
    let mut rows = Vec::new();
    for name in PUBLIC_LIMITS {
        let line = lines.iter().find(|line| line.code.starts_with(&format!("pub const {name}:")));
        let line = line.unwrap_or_else(|| panic!("there is no limit {name}"));
        let subject = line.paragraphs[0].split(". ").next().unwrap().trim_end_matches('.');
        let value = limit_value(name, between(line.code, "= ", ";"));
        rows.push(format!("| {subject} | {value} |"));
    }
    rows
}

#[test]
fn the_page_of_errors_and_limits_is_up_to_date() {
    let source = read("libs/verifier/src/error.rs");
    let codes = error_rows("define_codes", |words| {
        let [code, http, exit, retry] = words else { panic!("invalid code: {words:?}") };
        let http = if *http == "0" { "-" } else { http };
        let retryable = if *retry == "true" { "yes" } else { "no" };
        format!("`{code}` | {http} | {exit} | {retryable}")
    });
    let reasons = error_rows("define_reasons", |words| {
        let [reason, variant] = words else { panic!("invalid reason: {words:?}") };
        let code = between(&source, &format!("\n    {variant} \""), "\"");
        format!("`{reason}` | `{code}`")
    });
    let head = &["code", "HTTP", "exit", "retryable", "meaning"];
    let tables = [
        Table { name: "error codes", head, rows: codes },
        Table { name: "reasons", head: &["reason", "code", "meaning"], rows: reasons },
        Table { name: "limits", head: &["what", "limit"], rows: limit_rows() },
    ];
    assert_page_has("docs/reference/errors.md", &tables);
}
