//! Each module of the engine uses only modules that are listed before it, so that it can be understood, tested and
//! built without the later ones.

#![allow(clippy::disallowed_methods)] // The test reads the project's own sources.

use std::path::Path;

/// The modules in order. `error` and `limits` are files that all modules may use. `host` and `disk` use each other,
/// because a host includes a file system.
const MODULES: [&str; 15] = [
    "error",
    "limits",
    "document",
    "proof",
    "host",
    "disk",
    "log",
    "table",
    "ledger",
    "collection",
    "shard",
    "transaction",
    "database",
    "access",
    "cluster",
];

fn check(module: &str, file: &Path, faults: &mut Vec<String>) {
    let text = std::fs::read_to_string(file).expect("a source file can be read");
    let own = MODULES.iter().position(|name| *name == module).unwrap_or(MODULES.len());
    for (number, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or_default();
        for used in code.split("crate::").skip(1) {
            let used: String =
                used.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
            let place = MODULES.iter().position(|name| *name == used);
            let place = place.or_else(|| (used == "api").then_some(MODULES.len()));
            // `api` must not use the module after it either.
            let place = place
                .or_else(|| (used == "groups" && module != "groups").then_some(MODULES.len() + 1));
            let neighbours =
                ["host", "disk"].contains(&module) && ["host", "disk"].contains(&&*used);
            if place.is_some_and(|place| place > own) && !neighbours {
                faults.push(format!("{}:{} uses {used}", file.display(), number + 1));
            }
        }
    }
}

fn walk(module: &str, folder: &Path, faults: &mut Vec<String>) {
    for entry in std::fs::read_dir(folder).expect("a module is a folder") {
        let path = entry.expect("a folder can be listed").path();
        if path.is_dir() { walk(module, &path, faults) } else { check(module, &path, faults) }
    }
}

#[test]
fn a_module_uses_only_modules_that_are_listed_before_it() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut faults = Vec::new();
    for module in MODULES.iter().skip(2).chain(&["api"]) {
        walk(module, &source.join(module), &mut faults);
    }
    assert!(faults.is_empty(), "modules use later ones:\n{}", faults.join("\n"));
}

#[test]
fn proof_and_document_need_nothing_else_of_the_project() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for module in ["proof", "document"] {
        for other in MODULES.iter().skip(4).chain(&["api"]) {
            let mut texts = Vec::new();
            collect(&source.join(module), &mut texts);
            let arrow = format!("crate::{other}");
            assert!(!texts.iter().any(|text| text.contains(&arrow)), "{module} uses {other}");
        }
    }
}

fn collect(folder: &Path, texts: &mut Vec<String>) {
    for entry in std::fs::read_dir(folder).expect("a module is a folder") {
        let path = entry.expect("a folder can be listed").path();
        match path.is_dir() {
            true => collect(&path, texts),
            false => texts.push(std::fs::read_to_string(path).expect("a source file can be read")),
        }
    }
}
