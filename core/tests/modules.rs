//! The layout of the sources. Each module of the engine and of the server uses only modules that are listed before it,
//! so that it can be understood and tested without the later ones. No folder has more files than a reader can survey.
//! Other crates use the engine only through its public API and the module `hosting`.

#![allow(clippy::disallowed_methods)] // The test reads the project's own sources.

use std::path::{Path, PathBuf};

/// The modules of `core/src` in order. All of them may use `limits.rs` and the verifier.
const ENGINE: [&str; 16] = [
    "host",
    "disk",
    "log",
    "table",
    "ledger",
    "maps",
    "collection",
    "shard",
    "transaction",
    "database",
    "access",
    "cluster",
    "api",
    "groups",
    "hosting",
    "schedules",
];

/// The folders of `server/src` in order. All of them may use the files next to them, which hold the shared state.
const SERVER: [&str; 11] = [
    "config",
    "logs",
    "transport",
    "requests",
    "http",
    "jobs",
    "node",
    "grpc",
    "health",
    "process",
    "setup",
];

/// The only uses of a later module. A host includes a file system, the tests of locks explore thread schedules, and each
/// job checks its own settings.
const EXCEPTIONS: [(&str, &str); 3] =
    [("host", "disk"), ("transaction", "schedules"), ("config", "jobs")];

const FILES_PER_FOLDER_MAX: usize = 25;

fn project() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("core is in the project").to_owned()
}

/// The files and the subfolders of a folder.
fn entries(folder: &Path) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let listed = std::fs::read_dir(folder).expect("a folder can be listed");
    let paths = listed.map(|entry| entry.expect("a folder can be listed").path());
    paths.partition(|path| !path.is_dir())
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).expect("the project's names are UTF-8")
}

/// `folder` and all folders below it.
fn folders_from(folder: &Path) -> Vec<PathBuf> {
    let below = entries(folder).1.into_iter().flat_map(|inner| folders_from(&inner));
    below.chain([folder.to_owned()]).collect()
}

/// The Rust files of a top-level module: its folder, a file of this name, or both.
fn files_of(source: &Path, module: &str) -> Vec<PathBuf> {
    let folder = source.join(module);
    let folders = if folder.is_dir() { folders_from(&folder) } else { Vec::new() };
    let mut files: Vec<PathBuf> = folders.iter().flat_map(|folder| entries(folder).0).collect();
    files.push(folder.with_extension("rs"));
    files.retain(|file| file.is_file() && name_of(file).ends_with(".rs"));
    assert!(!files.is_empty(), "{} has no module {module}", source.display());
    files
}

/// The first names of the paths that begin with `crate::`, each with the number of its line. Comments are left out.
fn used_modules(text: &str) -> Vec<(usize, &str)> {
    let mut used = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or_default();
        for path in code.split("crate::").skip(1) {
            let name = path.split(|c: char| !c.is_alphanumeric() && c != '_').next();
            used.push((index + 1, name.unwrap_or_default()));
        }
    }
    used
}

/// Checks that `order` lists all folders of `source`, and that none of them uses a later one.
fn check_order(source: &Path, order: &[&str]) {
    let mut faults = Vec::new();
    for folder in entries(source).1.iter().filter(|folder| !order.contains(&name_of(folder))) {
        faults.push(format!("{} is not listed in this test", folder.display()));
    }
    for (place, module) in order.iter().enumerate() {
        for file in files_of(source, module) {
            let text = std::fs::read_to_string(&file).expect("a source file can be read");
            for (line, used) in used_modules(&text) {
                if order[place + 1..].contains(&used) && !EXCEPTIONS.contains(&(*module, used)) {
                    faults.push(format!("{}:{line} uses the later {used}", file.display()));
                }
            }
        }
    }
    assert!(faults.is_empty(), "the modules are not in order:\n{}", faults.join("\n"));
}

/// The folders `src` of all crates below `folder`, also of other workspaces.
fn sources_of_crates(folder: &Path) -> Vec<PathBuf> {
    let is_crate = folder.join("Cargo.toml").is_file();
    let mut sources = Vec::new();
    for inner in entries(folder).1 {
        match name_of(&inner) {
            "src" if is_crate => sources.push(inner),
            "target" | "node_modules" => {}
            name if name.starts_with('.') || inner.is_symlink() => {}
            _ => sources.extend(sources_of_crates(&inner)),
        }
    }
    sources
}

#[test]
fn a_module_uses_only_modules_that_are_listed_before_it() {
    check_order(&project().join("core/src"), &ENGINE);
}

#[test]
fn a_folder_of_the_server_uses_only_folders_that_are_listed_before_it() {
    check_order(&project().join("server/src"), &SERVER);
}

#[test]
fn uses_are_found_in_imports_and_expressions_but_not_in_comments() {
    let text = "use crate::shard::Shard;\n// crate::api\nf(crate::log::A, $crate::table::B); // crate::api";
    assert_eq!(used_modules(text), [(1, "shard"), (3, "log"), (3, "table")]);
}

#[test]
fn a_module_of_the_verifier_uses_only_modules_that_are_listed_before_it() {
    check_order(&project().join("libs/verifier/src"), &["text", "document", "proof"]);
}

#[test]
fn no_folder_of_rust_sources_has_more_than_25_files() {
    let sources = sources_of_crates(&project());
    for expected in ["core/src", "libs/storage/src", "sql/src"] {
        assert!(sources.contains(&project().join(expected)), "{expected} was not found");
    }
    let mut crowded = Vec::new();
    for folder in sources.iter().flat_map(|source| folders_from(source)) {
        let files = entries(&folder).0.len();
        if files > FILES_PER_FOLDER_MAX {
            crowded.push(format!("{} has {files} files", folder.display()));
        }
    }
    assert!(crowded.is_empty(), "group these files into subfolders:\n{}", crowded.join("\n"));
}

/// The lines of a source that name the engine's insides. Comments and the unit tests at its end are left out.
fn uses_of_internals(text: &str) -> Vec<&str> {
    let names = |code: &str, start: &str| {
        let mut rests = code.split(start).skip(1);
        rests.any(|rest| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_'))
    };
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    let code = lines.map(|line| line.split("//").next().unwrap_or_default());
    code.filter(|code| {
        code.contains("internals::") || names(code, "::internals") || names(code, ".shard")
    })
    .collect()
}

/// The lines of a manifest that enable the engine's insides for more than its tests.
fn features_with_internals(manifest: &str) -> Vec<&str> {
    let mut is_for_tests = false;
    let mut found = Vec::new();
    for line in manifest.lines().filter(|line| !line.starts_with('#')) {
        if line.starts_with('[') {
            is_for_tests = line.contains("dev-dependencies");
        }
        if !is_for_tests && (line.contains("internals\"") || line.contains("tested\"")) {
            found.push(line);
        }
    }
    found
}

/// A build of the workspace has the feature `internals` in all crates, so the compiler would accept these uses there.
#[test]
fn no_product_code_outside_the_engine_reaches_its_internals() {
    let project = project();
    let mut sources = sources_of_crates(&project);
    sources.retain(|it| {
        !["core", "tests", "xtask"].iter().any(|own| it.starts_with(project.join(own)))
    });
    assert!(sources.contains(&project.join("server/src")), "the server was not found");
    let mut faults = Vec::new();
    let mut check = |file: &Path, find: fn(&str) -> Vec<&str>| {
        let text = std::fs::read_to_string(file).expect("a source file can be read");
        faults.extend(find(&text).iter().map(|line| format!("{}: {line}", file.display())));
    };
    check(&project.join("Cargo.toml"), features_with_internals);
    for source in &sources {
        check(&source.with_file_name("Cargo.toml"), features_with_internals);
        for file in folders_from(source).iter().flat_map(|folder| entries(folder).0) {
            let inner = file.strip_prefix(source).expect("the file is below the folder");
            let is_test = inner.iter().any(|name| name == "tests" || name == "tests.rs");
            if name_of(&file).ends_with(".rs") && !is_test {
                check(&file, uses_of_internals);
            }
        }
    }
    assert!(faults.is_empty(), "use the public API or `blockdb::hosting`:\n{}", faults.join("\n"));
}

#[test]
fn internals_are_found_in_product_code_and_its_dependencies_but_not_in_tests() {
    let source =
        "use blockdb::internals;\nit.shards; // it.shard\n    .shard\nmod tests {\nit.shard.env";
    assert_eq!(uses_of_internals(source), ["use blockdb::internals;", "    .shard"]);
    let manifest =
        "[features]\na = [\"blockdb/internals\"]\n[dev-dependencies]\nb.features = [\"tested\"]";
    assert_eq!(features_with_internals(manifest), ["a = [\"blockdb/internals\"]"]);
}
