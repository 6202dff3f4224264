//! The layout of the sources. Each module of the engine and of the server uses only modules that are listed before it,
//! so that it can be understood and tested without the later ones. No folder has more files than a reader can survey.
//! Other crates use the engine only through its public API and the module `hosting`.

#![allow(clippy::disallowed_methods)] // The test reads the project's own sources.

use std::path::{Path, PathBuf};

/// The modules of `core/src` in order. All of them may use `limits.rs` and the verifier.
const ENGINE: &[&str] = &[
    "host",
    "disk",
    "archive",
    "wal",
    "lsm",
    "ledger",
    "maps",
    "schema",
    "query",
    "collection",
    "shard",
    "transaction",
    "database",
    "erasure",
    "backup",
    "verify",
    "access",
    "raft",
    "legacy_messages",
    "api",
    "checker",
    "client",
    "embedded",
    "sharding",
    "hosting",
    "schedules",
];

/// The layers of `core/src/shard` in order. The parts of one layer may use each other. The struct `Shard` has a field for most
/// later parts, and they add methods to it. This test sees paths, and not the calls of such methods.
const SHARD: &[&[&str]] = &[
    &["metrics"],
    &["retention_stats"],
    &["epoch"],
    &["member"],
    &["environment"],
    &["open_transactions"],
    // The data: log entries, open collections, and the snapshots that readers use.
    &[
        "entry",
        "prepared",
        "pending_records",
        "secondary_index",
        "columns",
        "maps",
        "open_collection",
        "state",
        "read",
    ],
    &["restart_point"],
    &["Shard"],
    // The path of a write, up to the log.
    &["commit", "replica", "placement", "two_phase"],
    &["context"],
    // The work that loads, writes, repairs and deletes the files of collections.
    &["recovery", "load_collection", "derived", "background", "erasure", "repair"],
    &["apply"],
    &["clock"],
    &["signing"],
    &["archive"],
    &["log_generation"],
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

/// An allowed use of a later module.
#[derive(Debug)]
struct Exception {
    /// The file or folder that has the use.
    user: &'static str,
    /// The path that it may use, with everything below it.
    used: &'static str,
}

const ENGINE_EXCEPTIONS: &[Exception] = &[
    // A host includes a file system.
    Exception { user: "host", used: "disk" },
    // The pool of open files hands the archive to the ledgers. It never calls it.
    Exception { user: "disk/pool.rs", used: "archive::Archive" },
    // The tests of locks explore thread schedules.
    Exception { user: "transaction/locks/tests", used: "schedules" },
    // A database stores which backups run, reports their schedule, and lets a cluster back up its other groups.
    Exception { user: "database/mod.rs", used: "backup::BackupActivity" },
    Exception { user: "database/stats.rs", used: "backup::schedule::ScheduledBackups" },
    Exception { user: "database/other_groups.rs", used: "backup" },
    // The one description of an operation includes how the embedded engine runs it.
    Exception { user: "api/operation", used: "embedded" },
    // Programs use parts of both engines through aliases in `api`.
    Exception { user: "api/mod.rs", used: "client" },
    Exception { user: "api/mod.rs", used: "embedded" },
];

/// The facts about a collection include its earlier descriptors, which are in the system collection of the shard.
const SHARD_EXCEPTIONS: &[Exception] = &[Exception { user: "maps/facts.rs", used: "Shard" }];

const SERVER_EXCEPTIONS: &[Exception] = &[
    // Each job checks its own settings.
    Exception { user: "config", used: "jobs" },
    // The queue of inserts is tested through both protocols.
    Exception { user: "requests/insert_queue/tests.rs", used: "http" },
    Exception { user: "requests/insert_queue/tests.rs", used: "grpc" },
];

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
    let is_type = module.starts_with(char::is_uppercase);
    assert!(is_type || !files.is_empty(), "{} has no module {module}", source.display());
    files
}

/// The paths at the start of `text`. A list in braces gives a path for each of its items.
fn leading_paths(text: &str) -> Vec<String> {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
    let (path, rest) = text.split_at(end.unwrap_or(text.len()));
    if !rest.starts_with('{') {
        return vec![path.to_owned()];
    }
    let mut items = Vec::new();
    let mut depth = 0;
    for (offset, character) in rest.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 1 => break,
            '}' => depth -= 1,
            _ => {}
        }
        if depth == 1 && matches!(character, '{' | ',') {
            items.extend(leading_paths(rest[offset + 1..].trim_start()));
        }
    }
    items.iter().filter(|item| !item.is_empty()).map(|item| format!("{path}{item}")).collect()
}

/// The paths that begin with `prefix`, without it. Comments are left out.
fn used_paths(text: &str, prefix: &str) -> Vec<String> {
    let lines = text.lines().map(|line| line.split("//").next().unwrap_or_default());
    let code = lines.collect::<Vec<_>>().join("\n");
    code.split(prefix).skip(1).flat_map(leading_paths).collect()
}

/// Whether `path` is `outer` or an item below it.
fn is_within(path: &str, outer: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// The paths below the module `root` that a file uses, also through `super`. `file` is relative to the folder of `root`.
fn uses_below(root: &str, file: &Path, text: &str) -> Vec<String> {
    let depth = file.iter().filter(|name| *name != "mod.rs").count();
    let mut used = used_paths(text, &format!("{root}::"));
    used.extend(used_paths(without_tests(text), &"super::".repeat(depth)));
    used
}

/// A source without the unit tests at its end.
fn without_tests(text: &str) -> &str {
    text.split("\nmod tests {").next().unwrap_or_default()
}

fn is_test(file: &Path) -> bool {
    file.iter().any(|name| name == "tests" || name == "tests.rs")
}

/// Checks that `layers` list all folders of `source`, that none of them uses a later layer, and that each exception is needed.
/// `uses` returns the paths in a file.
fn check_layers(
    source: &Path,
    layers: &[&[&str]],
    exceptions: &[Exception],
    uses: fn(&Path, &str) -> Vec<String>,
) {
    let mut faults = Vec::new();
    let listed = layers.concat();
    for folder in entries(source).1.iter().filter(|folder| !listed.contains(&name_of(folder))) {
        faults.push(format!("{} is not listed in this test", folder.display()));
    }
    let mut unneeded: Vec<&Exception> = exceptions.iter().collect();
    for (index, layer) in layers.iter().enumerate() {
        let later = layers[index + 1..].concat();
        for file in layer.iter().flat_map(|module| files_of(source, module)) {
            let text = std::fs::read_to_string(&file).expect("a source file can be read");
            let inner = file.strip_prefix(source).expect("the file is below the folder");
            for used in uses(inner, &text) {
                let allows =
                    |it: &Exception| inner.starts_with(it.user) && is_within(&used, it.used);
                unneeded.retain(|it| !allows(it));
                let is_later = later.iter().any(|module| is_within(&used, module));
                if is_later && !exceptions.iter().any(allows) {
                    faults.push(format!("{} uses the later {used}", file.display()));
                }
            }
        }
    }
    faults.extend(unneeded.iter().map(|exception| format!("{exception:?} is not needed")));
    assert!(faults.is_empty(), "the modules are not in order:\n{}", faults.join("\n"));
}

/// Checks the top modules of a crate, with their tests. Each module is a layer of its own.
fn check_order(source: &Path, order: &[&str], exceptions: &[Exception]) {
    let layers: Vec<&[&str]> = order.chunks(1).collect();
    check_layers(source, &layers, exceptions, |file, text| uses_below("crate", file, text));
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
    check_order(&project().join("core/src"), ENGINE, ENGINE_EXCEPTIONS);
}

#[test]
fn the_map_in_the_documentation_lists_the_modules_in_their_order() {
    let page = std::fs::read_to_string(project().join("docs/internals/architecture.md"));
    let page = page.expect("the page can be read");
    let table = page.lines().skip_while(|line| !line.starts_with("| module |"));
    let table: Vec<&str> = table.take_while(|line| line.starts_with('|')).collect();
    let listed: Vec<&str> = table.iter().filter_map(|row| row.split('`').nth(1)).collect();
    assert_eq!(listed, ENGINE);
    assert!(table.len() <= 30, "a reader must be able to survey the map");
}

#[test]
fn a_folder_of_the_server_uses_only_folders_that_are_listed_before_it() {
    check_order(&project().join("server/src"), &SERVER, SERVER_EXCEPTIONS);
}

#[test]
fn uses_are_found_in_imports_and_expressions_but_not_in_comments() {
    let text =
        "use crate::shard::Shard;\n// crate::api\nf(crate::wal::A, $crate::lsm::B); // crate::api";
    assert_eq!(used_paths(text, "crate::"), ["shard::Shard", "wal::A", "lsm::B"]);
}

#[test]
fn uses_are_found_in_lists_and_through_super() {
    let text = "use crate::{\n a::{B, C},\n d,\n};\nuse super::e;\nuse super::super::f;";
    assert_eq!(uses_below("crate", Path::new("x/y.rs"), text), ["a::B", "a::C", "d", "f"]);
}

#[test]
fn a_part_of_the_shard_uses_no_later_layer() {
    let source = project().join("core/src/shard");
    for file in entries(&source).0 {
        let part = name_of(&file).trim_end_matches(".rs");
        assert!(part == "mod" || SHARD.concat().contains(&part), "{part} is in no layer");
    }
    // The tests of a part run a whole shard.
    check_layers(&source, SHARD, SHARD_EXCEPTIONS, |file, text| match is_test(file) {
        true => Vec::new(),
        false => uses_below("crate::shard", file, without_tests(text)),
    });
}

#[test]
fn a_module_of_the_verifier_uses_only_modules_that_are_listed_before_it() {
    check_order(&project().join("libs/verifier/src"), &["text", "document", "proof"], &[]);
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
            if name_of(&file).ends_with(".rs") && !is_test(inner) {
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
