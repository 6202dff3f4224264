//! Tests wait for conditions. A test that sleeps instead fails on a busy machine, so only one module of each language may sleep.

use crate::source_tree::{SourceTree, has_extension};

/// The calls that sleep, in all languages.
const SLEEP_CALLS: &[&str] = &["sleep(", "setTimeout(", "waitForTimeout(", "delay("];

const SOURCE_EXTENSIONS: &[&str] = &["kt", "mjs", "py", "rs", "swift"];

/// The modules through which tests wait.
const WAITING_MODULES: &[&str] = &[
    "tests/support/src/wait.rs",
    "python/tests/waiting.py",
    "node/test/support/waiting.mjs",
    "bindings/mobile/kotlin/src/test/kotlin/blockdb/Waiting.kt",
    "bindings/mobile/swift/Tests/BlockDBTests/Waiting.swift",
];

/// Beginnings of the paths of other files that may sleep.
const EXEMPT_PREFIXES: &[&str] = &[
    // Their clock is simulated or paused.
    "server/src/http/progress.rs",
    "server/src/requests/feed.rs",
    "tests/runtime/",
    "tests/tests/cluster/",
    "tests/tests/groups/",
    // An asynchronous mock needs time for its responses.
    "core/src/client/batching/tests.rs",
    // These programs measure, and CI does not run them.
    "tests/archive/",
    "tests/benchmarks/",
    "tests/queues/",
    // It names the calls.
    "xtask/tests/project/sleeps.rs",
];

fn is_test_file(path: &str) -> bool {
    path.split('/').any(|name| ["test", "tests", "Tests", "tests.rs"].contains(&name))
}

/// The lines of a file that belong to tests, with their numbers. In a file of the product, these are the unit tests at its end.
fn test_lines<'a>(path: &str, text: &'a str) -> impl Iterator<Item = (usize, &'a str)> {
    let is_product = !is_test_file(path);
    (1..).zip(text.lines()).skip_while(move |(_, line)| is_product && *line != "mod tests {")
}

/// Whether `line` has one of [`SLEEP_CALLS`], and not only a longer name that ends with it, such as `pg_sleep`.
fn has_sleep_call(line: &str) -> bool {
    let is_in_name = |c: char| c.is_alphanumeric() || c == '_';
    let mut found = SLEEP_CALLS.iter().flat_map(|call| line.match_indices(call));
    found.any(|(start, _)| !line[..start].ends_with(is_in_name))
}

fn findings(tree: &SourceTree) -> Vec<String> {
    let mut findings = Vec::new();
    for (path, text) in &tree.text_files {
        let may_sleep = WAITING_MODULES.contains(&path.as_str())
            || EXEMPT_PREFIXES.iter().any(|start| path.starts_with(start));
        if has_extension(path, SOURCE_EXTENSIONS) && !may_sleep {
            let lines = test_lines(path, text).filter(|(_, line)| has_sleep_call(line));
            findings.extend(lines.map(|(number, _)| format!("{path}:{number}")));
        }
    }
    findings
}

#[test]
fn no_test_sleeps() {
    let Some(tree) = SourceTree::read() else { return };
    for module in WAITING_MODULES {
        assert!(tree.text_files.contains_key(*module), "{module} is missing");
    }
    let findings = findings(&tree).join("\n");
    assert!(
        findings.is_empty(),
        "wait for a condition with one of {WAITING_MODULES:?}:\n{findings}"
    );
}

#[test]
fn sleeps_are_found_in_tests_but_not_in_the_product() {
    let tree = SourceTree::from_files(&[
        ("a/src/pause.rs", "sleep(1);\nmod tests {\nthread::sleep(2);"),
        ("a/tests/b.py", "select pg_sleep(1)\ntime.sleep(1)"),
        ("node/test/c.mjs", "await setTimeout(5)"),
        ("python/tests/waiting.py", "time.sleep(1)"),
    ]);
    assert_eq!(findings(&tree), ["a/src/pause.rs:3", "a/tests/b.py:2", "node/test/c.mjs:1"]);
}
