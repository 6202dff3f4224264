//! Refuses comments that translate a name where it is used, such as "`again` clones the error". A name that needs
//! such a comment gets a better one. A name that must stay is explained once, in the documentation of its definition.

use crate::source_tree::SourceTree;

/// The words with which a sentence continues after the name that it translates.
const TRANSLATING_VERBS: &[&str] = &[
    "adds",
    "are the",
    "clones",
    "converts",
    "counts",
    "describes",
    "has the",
    "is a",
    "is an",
    "is how",
    "is the",
    "is true",
    "is what",
    "is when",
    "is whether",
    "lists",
    "marks",
    "means",
    "returns the",
    "says",
    "stands for",
    "tests",
];

/// These are values, and have no name that could be better.
const LITERALS: &[&str] = &["true", "false", "None", "Some"];

/// Whether a sentence begins with a name in backticks, and continues with its meaning.
fn translates_name(sentence: &str) -> bool {
    let without_article = ["A ", "An ", "The "].iter().find_map(|it| sentence.strip_prefix(it));
    let quoted = without_article.unwrap_or(sentence).strip_prefix('`');
    let Some((name, rest)) = quoted.and_then(|text| text.split_once("` ")) else { return false };
    let is_name = name.starts_with(char::is_alphabetic)
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_:.!".contains(c));
    let continues_with =
        |verb: &&str| rest.strip_prefix(verb).is_some_and(|it| it.starts_with(' '));
    is_name && !LITERALS.contains(&name) && TRANSLATING_VERBS.iter().any(continues_with)
}

/// Returns the numbers of the lines at which a plain comment with such a sentence begins.
fn translating_comment_lines(source: &str) -> Vec<usize> {
    let lines: Vec<(usize, Option<&str>)> =
        (1..).zip(source.lines().map(|line| line.trim_start().strip_prefix("// "))).collect();
    let mut found = Vec::new();
    for comment in lines.chunk_by(|(_, a), (_, b)| a.is_some() && b.is_some()) {
        let text = comment.iter().filter_map(|(_, text)| *text).collect::<Vec<_>>().join(" ");
        if text.split(". ").any(translates_name) {
            found.push(comment[0].0);
        }
    }
    found
}

#[test]
fn no_comment_translates_a_name() {
    let Some(tree) = SourceTree::read() else { return };
    let mut found = Vec::new();
    for (path, source) in tree.text_files.iter().filter(|(path, _)| path.ends_with(".rs")) {
        found.extend(translating_comment_lines(source).iter().map(|line| format!("{path}:{line}")));
    }
    assert!(
        found.is_empty(),
        "{} comments translate a name; rename it, or explain it at its definition:\n{}",
        found.len(),
        found.join("\n")
    );
}

#[test]
fn translations_are_found_but_not_reasons_or_documentation() {
    for (source, line) in [
        ("// `again` clones the error.", 1),
        ("let a = 1;\n    // Retry later. A `LogBound::Open`\n    // means no bound.", 2),
    ] {
        assert_eq!(translating_comment_lines(source), [line], "{source}");
    }
    for source in [
        "/// `number` is the log generation.",
        "// `all` would stop at the first invalid value.",
        "// `None` means that no user is the author.",
        "// `2.0` is an integer in JSON Schema.",
        "// `size` is already checked.",
    ] {
        assert!(translating_comment_lines(source).is_empty(), "{source}");
    }
}
