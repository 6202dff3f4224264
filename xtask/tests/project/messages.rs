//! No code decides by the text of BlockDB's own messages, or cuts them. So a message can be reworded without changing a retry,
//! a route or a verdict.

use crate::tree::{Tree, has_ending};

/// The table of the messages of released servers, and the type that owns the text.
const ALLOWED: &[&str] = &["core/src/legacy_messages.rs", "libs/verifier/src/error.rs"];

/// How the languages name a message, without white space.
const MESSAGES: &[&str] = &["detail()", "detail_with_place()", "detail", ".what"];
/// What inspects the text before it.
const INSPECTIONS: &[&str] = &[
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
const OTHERS: &[&str] = &[
    ".shows(\"",
    "error.to_string().contains(",
    "not_checked.iter().find(",
    "not_checked.iter().any(",
    "Error::new(error.code(),",
    "inerror.detail",
    "inrejected.detail",
    "instr(error)",
];

fn is_product(path: &str) -> bool {
    let is_test = |part: &str| matches!(part, "test" | "tests" | "Tests" | "tests.rs" | "xtask");
    has_ending(path, &["rs", "py", "ts", "kt", "swift"])
        && !path.split('/').any(is_test)
        && !path.ends_with("_tests.rs")
        && !ALLOWED.contains(&path)
}

fn findings(tree: &Tree) -> Vec<String> {
    let pairs =
        MESSAGES.iter().flat_map(|text| INSPECTIONS.iter().map(move |it| [*text, *it].concat()));
    let signs: Vec<String> = pairs.chain(OTHERS.iter().map(|it| (*it).to_owned())).collect();
    let mut found = Vec::new();
    for (path, text) in tree.texts.iter().filter(|(path, _)| is_product(path)) {
        let lines = text.lines().take_while(|line| *line != "mod tests {");
        let lines = lines.filter(|line| !line.trim_start().starts_with("//"));
        let code: String = lines.flat_map(str::split_whitespace).collect();
        let used = signs.iter().filter(|sign| code.contains(*sign));
        found.extend(used.map(|sign| format!("{path}: {sign}")));
    }
    found
}

#[test]
fn no_code_decides_by_the_text_of_a_message() {
    let Some(tree) = Tree::read() else { return };
    let found = findings(&tree).join("\n");
    assert!(found.is_empty(), "use a `Reason`, a typed field or `Error::reworded`:\n{found}");
}

#[test]
fn a_decision_by_text_is_found_in_the_product_but_not_in_its_tests() {
    let decision = "error\n    .detail()\n    .contains(\"locked\")";
    let tree = Tree::of(&[
        ("core/src/a.rs", decision),
        ("core/src/b.rs", &format!("mod tests {{\n{decision}")),
        ("core/tests/c.rs", decision),
        ("python/src/d.py", "'unique' not in rejected.detail"),
    ]);
    assert_eq!(
        findings(&tree),
        ["core/src/a.rs: detail().contains(", "python/src/d.py: inrejected.detail"]
    );
}
