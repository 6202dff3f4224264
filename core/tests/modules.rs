//! The layout of the sources. Each module of the engine and of the server uses only modules that are listed before it,
//! so that it can be understood and tested without the later ones. No folder has more files than a reader can survey.
//! Other crates use the engine only through its public API and the module `unstable`. What the engine and the verifier
//! know of PostgreSQL is in one module of each.

#![allow(clippy::disallowed_methods)] // The test reads the project's own sources.

use std::path::{Path, PathBuf};

/// The modules of `core/src` in order. All of them may use `limits.rs` and the verifier.
const ENGINE_MODULES: &[&str] = &[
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
    "api",
    "checker",
    "client",
    "named_writes",
    "embedded",
    "followed",
    "multi_raft",
    "unstable",
    "schedules",
];

/// The layers of `core/src/shard` in order. The parts of one layer may use each other. The struct `Shard` has a field for most
/// later parts, and they add methods to it. This test sees paths, and not the calls of such methods.
const SHARD_LAYERS: &[&[&str]] = &[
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
    &["recovery", "load_collection", "derived_files", "background", "erasure", "repair"],
    &["apply"],
    &["clock"],
    &["signing"],
    &["archive"],
    &["log_generation"],
];

/// The folders of `server/src` in order. All of them may use the files next to them, which hold the shared state.
const SERVER_FOLDERS: [&str; 11] = [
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
struct LayerException {
    /// The file or folder that has the use.
    importer: &'static str,
    /// The path that it may use, with everything below it.
    allowed_path: &'static str,
}

const ENGINE_EXCEPTIONS: &[LayerException] = &[
    // A host includes a file system.
    LayerException { importer: "host", allowed_path: "disk" },
    // The pool of open files hands the archive to the ledgers. It never calls it.
    LayerException { importer: "disk/pool.rs", allowed_path: "archive::Archive" },
    // The tests of locks explore thread schedules.
    LayerException { importer: "transaction/locks/tests", allowed_path: "schedules" },
    // The tests of columns open a database as a command does.
    LayerException {
        importer: "shard/columns/tests/sampling.rs",
        allowed_path: "database::local_clients::ProcessKind",
    },
    // A database stores which backups run, reports their schedule, and lets a cluster back up its other groups.
    LayerException { importer: "database/mod.rs", allowed_path: "backup::BackupActivity" },
    LayerException {
        importer: "database/stats.rs",
        allowed_path: "backup::schedule::ScheduledBackups",
    },
    LayerException {
        importer: "database/options.rs",
        allowed_path: "backup::schedule::BackupStarter",
    },
    LayerException { importer: "database/other_groups.rs", allowed_path: "backup" },
    LayerException {
        importer: "erasure/subjects/report.rs",
        allowed_path: "backup::schedule::BackupDelivery",
    },
    // A name is a record that a transaction of the embedded engine writes, also for a collection of another group.
    LayerException { importer: "named_writes/mod.rs", allowed_path: "embedded::transaction" },
    LayerException { importer: "transaction/session", allowed_path: "named_writes::written" },
    LayerException { importer: "database/other_groups.rs", allowed_path: "named_writes::written" },
    LayerException { importer: "database/other_groups.rs", allowed_path: "api::engine::Engine" },
    // The one description of an operation includes how the embedded engine runs it.
    LayerException { importer: "api/operation", allowed_path: "embedded" },
    // The places that call the guards and readers of followed collections by their paths.
    LayerException { importer: "transaction/session", allowed_path: "followed::erasure_fence" },
    LayerException { importer: "erasure", allowed_path: "followed::subjects" },
    LayerException { importer: "verify/retention_audit", allowed_path: "followed::writer_audit" },
    LayerException { importer: "embedded/query.rs", allowed_path: "followed::query_warnings" },
    // Programs use parts of both engines through aliases in `api`.
    LayerException { importer: "api/mod.rs", allowed_path: "client" },
    LayerException { importer: "api/mod.rs", allowed_path: "embedded" },
];

/// The facts about a collection include its earlier descriptors, which are in the system collection of the shard.
const SHARD_EXCEPTIONS: &[LayerException] =
    &[LayerException { importer: "maps/proof_metadata.rs", allowed_path: "Shard" }];

const SERVER_EXCEPTIONS: &[LayerException] = &[
    // Each job checks its own settings.
    LayerException { importer: "config", allowed_path: "jobs" },
    // The queue of inserts is tested through both protocols.
    LayerException { importer: "requests/insert_queue/tests.rs", allowed_path: "http" },
    LayerException { importer: "requests/insert_queue/tests.rs", allowed_path: "grpc" },
];

const FILES_PER_FOLDER_MAX: usize = 25;

fn project_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("core is in the project").to_owned()
}

/// The files and the subfolders of a folder.
fn files_and_subfolders(folder: &Path) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let listed = std::fs::read_dir(folder).expect("a folder can be listed");
    let paths = listed.map(|entry| entry.expect("a folder can be listed").path());
    paths.partition(|path| !path.is_dir())
}

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).expect("the project's names are UTF-8")
}

/// `folder` and all folders below it.
fn folder_tree(folder: &Path) -> Vec<PathBuf> {
    let descendants =
        files_and_subfolders(folder).1.into_iter().flat_map(|subfolder| folder_tree(&subfolder));
    descendants.chain([folder.to_owned()]).collect()
}

/// The Rust files of a top-level module: its folder, a file of this name, or both.
fn module_files(source: &Path, module: &str) -> Vec<PathBuf> {
    let folder = source.join(module);
    let folders = if folder.is_dir() { folder_tree(&folder) } else { Vec::new() };
    let mut files: Vec<PathBuf> =
        folders.iter().flat_map(|folder| files_and_subfolders(folder).0).collect();
    files.push(folder.with_extension("rs"));
    files.retain(|file| file.is_file() && file_name(file).ends_with(".rs"));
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
fn used_paths_below(root: &str, file: &Path, text: &str) -> Vec<String> {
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
/// `find_used_paths` returns the paths in a file.
fn check_layers(
    source: &Path,
    layers: &[&[&str]],
    exceptions: &[LayerException],
    find_used_paths: fn(&Path, &str) -> Vec<String>,
) {
    let mut violations = Vec::new();
    let listed = layers.concat();
    for folder in
        files_and_subfolders(source).1.iter().filter(|folder| !listed.contains(&file_name(folder)))
    {
        violations.push(format!("{} is not listed in this test", folder.display()));
    }
    let mut unused_exceptions: Vec<&LayerException> = exceptions.iter().collect();
    for (index, layer) in layers.iter().enumerate() {
        let later_modules = layers[index + 1..].concat();
        for file in layer.iter().flat_map(|module| module_files(source, module)) {
            let text = std::fs::read_to_string(&file).expect("a source file can be read");
            let relative_path = file.strip_prefix(source).expect("the file is below the folder");
            for used_path in find_used_paths(relative_path, &text) {
                let allows = |it: &LayerException| {
                    relative_path.starts_with(it.importer) && is_within(&used_path, it.allowed_path)
                };
                unused_exceptions.retain(|it| !allows(it));
                let is_later = later_modules.iter().any(|module| is_within(&used_path, module));
                if is_later && !exceptions.iter().any(allows) {
                    violations.push(format!("{} uses the later {used_path}", file.display()));
                }
            }
        }
    }
    violations
        .extend(unused_exceptions.iter().map(|exception| format!("{exception:?} is not needed")));
    assert!(violations.is_empty(), "the modules are not in order:\n{}", violations.join("\n"));
}

/// Checks the top modules of a crate, with their tests. Each module is a layer of its own.
fn check_order(source: &Path, order: &[&str], exceptions: &[LayerException]) {
    let layers: Vec<&[&str]> = order.chunks(1).collect();
    check_layers(source, &layers, exceptions, |file, text| used_paths_below("crate", file, text));
}

/// The folders `src` of all crates below `folder`, also of other workspaces.
fn sources_of_crates(folder: &Path) -> Vec<PathBuf> {
    let is_crate = folder.join("Cargo.toml").is_file();
    let mut sources = Vec::new();
    for subfolder in files_and_subfolders(folder).1 {
        match file_name(&subfolder) {
            "src" if is_crate => sources.push(subfolder),
            "target" | "node_modules" => {}
            name if name.starts_with('.') || subfolder.is_symlink() => {}
            _ => sources.extend(sources_of_crates(&subfolder)),
        }
    }
    sources
}

#[test]
fn a_module_uses_only_modules_that_are_listed_before_it() {
    check_order(&project_root().join("core/src"), ENGINE_MODULES, ENGINE_EXCEPTIONS);
}

#[test]
fn the_map_in_the_documentation_lists_the_modules_in_their_order() {
    let page = std::fs::read_to_string(project_root().join("docs/internals/architecture.md"));
    let page = page.expect("the page can be read");
    let table = page.lines().skip_while(|line| !line.starts_with("| module |"));
    let table: Vec<&str> = table.take_while(|line| line.starts_with('|')).collect();
    let listed: Vec<&str> = table.iter().filter_map(|row| row.split('`').nth(1)).collect();
    assert_eq!(listed, ENGINE_MODULES);
    assert!(table.len() <= 30, "a reader must be able to survey the map");
}

#[test]
fn a_folder_of_the_server_uses_only_folders_that_are_listed_before_it() {
    check_order(&project_root().join("server/src"), &SERVER_FOLDERS, SERVER_EXCEPTIONS);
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
    assert_eq!(used_paths_below("crate", Path::new("x/y.rs"), text), ["a::B", "a::C", "d", "f"]);
}

#[test]
fn a_part_of_the_shard_uses_no_later_layer() {
    let source = project_root().join("core/src/shard");
    for file in files_and_subfolders(&source).0 {
        let part = file_name(&file).trim_end_matches(".rs");
        assert!(part == "mod" || SHARD_LAYERS.concat().contains(&part), "{part} is in no layer");
    }
    // The tests of a part run a whole shard.
    check_layers(&source, SHARD_LAYERS, SHARD_EXCEPTIONS, |file, text| match is_test(file) {
        true => Vec::new(),
        false => used_paths_below("crate::shard", file, without_tests(text)),
    });
}

#[test]
fn a_module_of_the_verifier_uses_only_modules_that_are_listed_before_it() {
    check_order(
        &project_root().join("libs/verifier/src"),
        &["error", "text", "document", "proof"],
        &[],
    );
}

/// The modules that `text` declares only with the feature `client` or `cluster`.
fn modules_of_network_features(text: &str) -> impl Iterator<Item = &str> {
    let items = text.split("feature = \"cl").skip(1).filter_map(|rest| rest.lines().nth(1));
    items.filter_map(|item| item.split_once("mod ")?.1.strip_suffix(';'))
}

/// `cargo xtask test` lacks these features, and `--rest` repeats the unit tests of only these modules.
#[test]
fn only_the_modules_of_the_network_have_tests_that_need_its_features() {
    let source = project_root().join("core/src");
    let is_of_network = |file: &Path| {
        ["client", "multi_raft", "raft"].iter().any(|name| file.starts_with(source.join(name)))
    };
    let files = folder_tree(&source).into_iter().flat_map(|folder| files_and_subfolders(&folder).0);
    let read =
        |file: PathBuf| (std::fs::read_to_string(&file).expect("a source file can be read"), file);
    let sources: Vec<_> = files.filter(|file| !is_of_network(file)).map(read).collect();
    for (text, file) in &sources {
        let is_test_file = is_test(file.strip_prefix(&source).expect("it is below the folder"));
        let tests = if is_test_file { text } else { &text[without_tests(text).len()..] };
        assert!(!tests.contains("feature = \"cl"), "move these tests out of {}", file.display());
        let folder = match file_name(file) {
            "lib.rs" | "mod.rs" => file.with_file_name(""),
            _ => file.with_extension(""),
        };
        for module in modules_of_network_features(text).map(|name| folder.join(name)) {
            let mut parts =
                sources.iter().filter(|it| it.1.with_extension("").starts_with(&module));
            assert!(
                parts.all(|it| !it.0.contains("#[test]")),
                "move the tests out of {}",
                module.display()
            );
        }
    }
}

#[test]
fn no_folder_of_rust_sources_has_more_than_25_files() {
    let sources = sources_of_crates(&project_root());
    for expected in ["core/src", "server/storage/src", "add-ons/sql/src"] {
        assert!(sources.contains(&project_root().join(expected)), "{expected} was not found");
    }
    let mut crowded_folders = Vec::new();
    for folder in sources.iter().flat_map(|source| folder_tree(source)) {
        let files = files_and_subfolders(&folder).0.len();
        if files > FILES_PER_FOLDER_MAX {
            crowded_folders.push(format!("{} has {files} files", folder.display()));
        }
    }
    assert!(
        crowded_folders.is_empty(),
        "group these files into subfolders:\n{}",
        crowded_folders.join("\n")
    );
}

/// The lines of a source that name the engine's insides. Comments and the unit tests at its end are left out.
fn uses_of_internals(text: &str) -> Vec<&str> {
    let contains_token = |code: &str, token: &str| {
        let mut rests = code.split(token).skip(1);
        rests.any(|rest| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_'))
    };
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    let code = lines.map(|line| line.split("//").next().unwrap_or_default());
    code.filter(|code| {
        code.contains("internals::")
            || contains_token(code, "::internals")
            || contains_token(code, ".shard")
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
        // The feature `tested` is meant for tests only, as is `internals`.
        if !is_for_tests && (line.contains("internals\"") || line.contains("tested\"")) {
            found.push(line);
        }
    }
    found
}

/// A build of the workspace has the feature `internals` in all crates, so the compiler would accept these uses there.
#[test]
fn no_product_code_outside_the_engine_reaches_its_internals() {
    let project = project_root();
    let mut sources = sources_of_crates(&project);
    sources.retain(|it| {
        !["core", "tests", "xtask"]
            .iter()
            .any(|excluded_folder| it.starts_with(project.join(excluded_folder)))
    });
    assert!(sources.contains(&project.join("server/src")), "the server was not found");
    let mut violations = Vec::new();
    let mut check = |file: &Path, find_violations: fn(&str) -> Vec<&str>| {
        let text = std::fs::read_to_string(file).expect("a source file can be read");
        violations.extend(
            find_violations(&text).iter().map(|line| format!("{}: {line}", file.display())),
        );
    };
    check(&project.join("Cargo.toml"), features_with_internals);
    for source in &sources {
        check(&source.with_file_name("Cargo.toml"), features_with_internals);
        for file in folder_tree(source).iter().flat_map(|folder| files_and_subfolders(folder).0) {
            let relative_path = file.strip_prefix(source).expect("the file is below the folder");
            if file_name(&file).ends_with(".rs") && !is_test(relative_path) {
                check(&file, uses_of_internals);
            }
        }
    }
    assert!(
        violations.is_empty(),
        "use the public API or `blockdb::unstable`:\n{}",
        violations.join("\n")
    );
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

/// The sources of the engine and the verifier, without their tests, by their paths in the project.
fn trusted_sources() -> Vec<(String, String)> {
    let project = project_root();
    let folders = ["core/src", "libs/verifier/src"].map(|it| folder_tree(&project.join(it)));
    let mut sources = Vec::new();
    for file in folders.iter().flatten().flat_map(|folder| files_and_subfolders(folder).0) {
        let path = file.strip_prefix(&project).expect("the file is in the project");
        if file_name(path).ends_with(".rs") && !is_test(path) {
            let text = std::fs::read_to_string(&file).expect("a source file can be read");
            let path = path.to_string_lossy().replace('\\', "/");
            sources.push((path, without_tests(&text).to_owned()));
        }
    }
    sources.sort();
    sources
}

fn is_in_followed_module(path: &str) -> bool {
    path.contains("/followed/") || path.ends_with("/followed.rs")
}

#[test]
fn only_the_modules_for_followed_collections_mention_postgresql() {
    let mut sources = trusted_sources();
    sources.retain(|(_, text)| text.to_lowercase().contains("postgres"));
    assert!(!sources.is_empty(), "the sources were not found");
    let paths = sources.iter().map(|(path, _)| path);
    let others: Vec<&String> = paths.filter(|path| !is_in_followed_module(path)).collect();
    assert!(others.is_empty(), "move this knowledge to the module `followed`: {others:#?}");
}

/// The files that treat followed collections specially. This list may only shrink: a new rule belongs in the add-on.
const FOLLOWED_COLLECTION_USERS: &[&str] = &[
    "core/src/api/collection/followed_tables.rs",
    "core/src/api/diff/comparison.rs",
    "core/src/api/diff/mod.rs",
    "core/src/api/info.rs",
    "core/src/api/operation/followed_tables.rs",
    "core/src/collection/descriptor.rs",
    "core/src/database/admin.rs",
    "core/src/database/proofs/completeness.rs",
    "core/src/database/proofs/period.rs",
    "core/src/database/proofs/period_range.rs",
    "core/src/database/recovery.rs",
    "core/src/embedded/collection.rs",
    "core/src/embedded/group_insert.rs",
    "core/src/embedded/query.rs",
    "core/src/embedded/soft_delete.rs",
    "core/src/erasure/subjects.rs",
    "core/src/erasure/subjects/search.rs",
    "core/src/multi_raft/transactions/branch_calls.rs",
    "core/src/multi_raft/transactions/coordinator.rs",
    "core/src/shard/apply.rs",
    "core/src/shard/derived_files/maps/commitment.rs",
    "core/src/shard/maps/proof_metadata.rs",
    "core/src/transaction/branch_commit.rs",
    "core/src/transaction/commit.rs",
    "core/src/transaction/session/reads.rs",
    "core/src/unstable/mod.rs",
    "core/src/verify/retention_audit/audit_state.rs",
    "core/src/verify/retention_audit/log_summary.rs",
    "core/src/verify/retention_audit/verdict.rs",
    "libs/verifier/src/proof/answer/caveats.rs",
    "libs/verifier/src/proof/answer/log_facts.rs",
    "libs/verifier/src/proof/answer/period.rs",
    "libs/verifier/src/proof/answer/period/accumulator.rs",
];

#[test]
fn no_further_file_treats_followed_collections_specially() {
    let markers = ["followed::", "is_followed(", "follower_journal", "is_journal("];
    let mut sources = trusted_sources();
    sources.retain(|(path, text)| {
        !is_in_followed_module(path) && markers.iter().any(|marker| text.contains(marker))
    });
    let paths: Vec<&str> = sources.iter().map(|(path, _)| path.as_str()).collect();
    assert_eq!(paths, FOLLOWED_COLLECTION_USERS);
}

#[test]
fn each_invariant_of_the_design_has_an_assertion_or_a_reason_for_having_none() {
    let page = std::fs::read_to_string(project_root().join("docs/internals/design.md"));
    let page = page.expect("the page can be read");
    let section = page.split("\n## ").find(|it| it.starts_with("Invariants"));
    let section = section.expect("the page lists the invariants");
    let numbers = section.lines().filter_map(|line| line.split_once(". ")?.0.parse::<u32>().ok());
    let numbers: Vec<u32> = numbers.collect();
    assert!(numbers.len() >= 23, "the invariants were not found");
    let sources = trusted_sources();
    for number in numbers {
        let message_start = format!("\"invariant {number}: ");
        let is_asserted = sources.iter().any(|(_, text)| text.contains(&message_start));
        let has_reason = section.contains(&format!("\n| {number} |"));
        assert_ne!(is_asserted, has_reason, "invariant {number} needs exactly one of the two");
    }
}
