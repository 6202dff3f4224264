//! The code, settings and routes of the released manual still work, and each edit of them has an upgrade step.
//! tests/manual/README.md has the rules, and lists the other tests of this manual.
#![cfg(unix)]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test, and it reads files of the project"
)]

use std::collections::BTreeSet;

use blockdb::proof::answer::hashes::hash;
use blockdb::unstable::text::hex;
use regex::Regex;
use serde::Deserialize;

use crate::shell::Shell;

const MANUAL: &str = include_str!("../../../tests/manual/0.3.frozen");

/// The hash of the manual as it was released. It never changes.
const RELEASED_HASH: &str = "69d48b077f46fe66f89e357cfa05ed00ed6081961ab8efb845475778bad3e525";

/// The files with the examples that other tests compile and run.
const EXAMPLE_PATTERNS: [&str; 10] = [
    "core/tests/readme.rs",
    "core/examples/*.rs",
    "examples/axum/src/*.rs",
    "examples/express/src/*.ts",
    "examples/fastapi/*.py",
    "examples/go/grpc/*.go",
    "node/test/released-ledger.test.mjs",
    "python/tests/test_released_ledger.py",
    "bindings/mobile/kotlin/example/src/**/*.kt",
    "bindings/mobile/swift/Example/*.swift",
];

/// An entry of `edits.json`.
#[derive(Deserialize)]
struct Edit {
    before: String,
    after: String,
    upgrade_step: String,
}

/// The code blocks of `text` that have this label.
fn blocks<'a>(text: &'a str, label: &str) -> Vec<&'a str> {
    let blocks = text.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap());
    let found: Vec<&str> = blocks.filter(|it| it.0 == label).map(|(_, code)| code).collect();
    assert!(!found.is_empty(), "no block has the label {label}");
    found
}

/// The frozen commands of the page at `path`, as one block of Markdown.
pub fn session(path: &str) -> String {
    let page = MANUAL.split("==> ").find_map(|page| page.strip_prefix(path)).unwrap();
    format!("```console\n{}```\n", blocks(page, "console").concat())
}

fn collapse_whitespace(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The text of the project's files that match `pattern`.
fn read_files(pattern: &str) -> String {
    let paths = glob::glob(&format!("{}/../{pattern}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    paths.map(|path| std::fs::read_to_string(path.unwrap()).unwrap()).collect()
}

/// Returns `text` as it was before the `edits`.
fn undo_edits(text: &str, edits: &[Edit], changelog: &str) -> Result<String, String> {
    let changelog = collapse_whitespace(changelog);
    edits.iter().rev().try_fold(text.to_owned(), |text, Edit { before, after, upgrade_step }| {
        let step = collapse_whitespace(upgrade_step);
        if step.split(' ').count() < 4 || !changelog.contains(&step) {
            return Err(format!("{step:?} is not a sentence of CHANGELOG.md"));
        }
        match text.matches(after).count() {
            1 => Ok(text.replace(after, before)),
            count => Err(format!("{after:?} occurs {count} times; quote the lines around it too")),
        }
    })
}

#[test]
fn each_edit_of_the_manual_has_an_upgrade_step_in_the_changelog() {
    let edits: Vec<Edit> = serde_json::from_str(&read_files("tests/manual/edits.json")).unwrap();
    let released = undo_edits(MANUAL, &edits, &read_files("CHANGELOG.md")).unwrap();
    let advice = "the frozen manual has an edit that tests/manual/edits.json does not list";
    assert_eq!(hex(&hash(released.as_bytes())), RELEASED_HASH, "{advice}");
}

#[test]
fn an_edit_is_undone_only_if_the_changelog_has_its_step() {
    let edit = r#"[{"before": "--old", "after": "--new", "upgrade_step": "Use --new for --old."}]"#;
    let edits: Vec<Edit> = serde_json::from_str(edit).unwrap();
    let changelog = "1. Use --new\n   for --old.";
    assert_eq!(undo_edits("find --new", &edits, changelog).unwrap(), "find --old");
    assert!(undo_edits("find --new", &edits, "1. Make a backup.").is_err());
    assert!(undo_edits("find --new, count --new", &edits, changelog).is_err());
}

#[test]
fn the_server_accepts_the_settings() {
    let shell = Shell::new();
    for settings in blocks(MANUAL, "toml") {
        shell.write("settings.toml", settings);
        let file = Some(shell.path("settings.toml"));
        // A block is only a part of a configuration, and names files that are missing here.
        let sources = blockdb_server::ConfigSources { file, ..Default::default() };
        sources.load_without_validation().unwrap_or_else(|error| panic!("{settings}{error}"));
    }
}

#[test]
fn the_server_has_the_routes() {
    let shell = Shell::with_server();
    let exists = |route: &str| {
        let (method, path) = route.split_once(' ').unwrap();
        let path = path.replace(['{', '}'], "");
        let response =
            shell.run_ok(&format!("curl -s -w ' %{{http_code}}' -X {method} $BLOCKDB_DB{path}"));
        !response.contains("there is no route") && !response.ends_with(" 405")
    };
    assert!(!exists("GET /v1/collections/{collection}/missing") && !exists("DELETE /v1/stats"));
    for route in blocks(MANUAL, "routes").concat().lines().collect::<BTreeSet<_>>() {
        assert!(exists(route), "{route}");
    }
}

#[test]
fn the_excerpts_are_parts_of_the_tested_examples() {
    let examples = collapse_whitespace(&EXAMPLE_PATTERNS.map(read_files).concat());
    for language in ["rust", "python", "ts", "go", "kotlin", "swift"] {
        for excerpt in blocks(MANUAL, &format!("{language} excerpt")) {
            assert!(examples.contains(&collapse_whitespace(excerpt)), "no example has:\n{excerpt}");
        }
    }
}

/// CI has no compiler for these languages, so this test looks for the names in the declarations.
#[test]
fn the_packages_for_phones_have_the_methods_and_the_named_arguments() {
    // These belong to the languages, or to the types of the examples.
    let other_names = ["toList", "serializer", "text"];
    let name = r"[A-Za-z]\w*";
    for (language, declaration, argument_mark, pattern) in [
        ("kotlin", r"fun (<.*> )?(\S+\.)?", " = ", "bindings/mobile/kotlin/src/main/**/*.kt"),
        ("swift", "func ", ": ", "bindings/mobile/swift/Sources/BlockDB/*.swift"),
    ] {
        let sources = read_files(pattern);
        let mut fragments = blocks(MANUAL, language);
        fragments.retain(|code| !code.starts_with("plugins {"));
        let uses = Regex::new(&format!(r"\.({name})[(<]|[(,]\s*({name}){argument_mark}")).unwrap();
        for used in uses.captures_iter(&fragments.concat()) {
            let (text, [name]) = used.extract();
            let expected = match text.starts_with('.') {
                true => format!("{declaration}{name}[(<]"),
                false => format!(r"[(,]\s*(val )?{name}( \w+)?: "),
            };
            let is_declared = Regex::new(&expected).unwrap().is_match(&sources);
            assert!(is_declared || other_names.contains(&name), "{language}: {text}");
        }
    }
}
