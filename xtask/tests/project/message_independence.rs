//! No code decides by the text of BlockDB's own messages, or cuts them. So a message can be reworded without changing a retry,
//! a route or a verdict.

use crate::source_tree::{SourceTree, has_extension};

/// The type that owns the text.
const EXEMPT_FILES: &[&str] = &["libs/verifier/src/error.rs"];

/// How the languages name a message, without white space.
const MESSAGE_ACCESSORS: &[&str] = &["detail()", "detail_with_place()", "detail", ".what"];
/// What inspects the text before it.
const STRING_INSPECTION_CALLS: &[&str] = &[
    ".contains(",
    ".includes(",
    ".starts",
    ".ends",
    ".hasPrefix(",
    ".hasSuffix(",
    ".strip_",
    ".split",
    ".rsplit",
    ".find(",
    ".indexOf(",
    ".match",
    ".replace(\"",
    "==\"",
];
/// Other signs of a decision by text, and of copies that lose the reason.
const OTHER_PATTERNS: &[&str] = &[
    ".detail_contains(\"",
    ".shows(\"",
    "error.to_string().contains(",
    "not_checked.iter().find(",
    "not_checked.iter().any(",
    "Error::new(error.code(),",
    "inerror.detail",
    "inrejected.detail",
    "instr(error)",
];

fn is_product_source(path: &str) -> bool {
    let is_test = |part: &str| matches!(part, "test" | "tests" | "Tests" | "tests.rs" | "xtask");
    has_extension(path, &["rs", "py", "ts", "kt", "swift"])
        && !path.split('/').any(is_test)
        && !path.ends_with("_tests.rs")
        && !EXEMPT_FILES.contains(&path)
}

fn find_decisions_by_text(tree: &SourceTree) -> Vec<String> {
    let pairs = MESSAGE_ACCESSORS
        .iter()
        .flat_map(|text| STRING_INSPECTION_CALLS.iter().map(move |it| [*text, *it].concat()));
    let patterns: Vec<String> =
        pairs.chain(OTHER_PATTERNS.iter().map(|it| (*it).to_owned())).collect();
    let mut found = Vec::new();
    for (path, text) in tree.text_files.iter().filter(|(path, _)| is_product_source(path)) {
        let lines = text.lines().take_while(|line| *line != "mod tests {");
        let lines = lines.filter(|line| !line.trim_start().starts_with("//"));
        let code: String = lines.flat_map(str::split_whitespace).collect();
        let used = patterns.iter().filter(|pattern| code.contains(*pattern));
        found.extend(used.map(|pattern| format!("{path}: {pattern}")));
    }
    found
}

#[test]
fn no_code_decides_by_the_text_of_a_message() {
    let Some(tree) = SourceTree::read() else { return };
    let found = find_decisions_by_text(&tree).join("\n");
    assert!(found.is_empty(), "use a `Reason`, a typed field or `Error::with_detail`:\n{found}");
}

#[test]
fn a_decision_by_text_is_found_in_the_product_but_not_in_its_tests() {
    let decision = "error\n    .detail()\n    .contains(\"locked\")";
    let tree = SourceTree::from_files(&[
        ("core/src/a.rs", decision),
        ("core/src/b.rs", &format!("mod tests {{\n{decision}")),
        ("core/tests/c.rs", decision),
        ("python/src/d.py", "'unique' not in rejected.detail"),
    ]);
    assert_eq!(
        find_decisions_by_text(&tree),
        ["core/src/a.rs: detail().contains(", "python/src/d.py: inrejected.detail"]
    );
}
