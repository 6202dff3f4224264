//! Runs the scenarios of `tests/conformance` on an embedded database, in memory, through a server, and as a
//! local client of the process that shares its folder. With `BLOCKDB_WRITE_SCENARIOS=1`, it writes the actual
//! results into the scenario files instead. Only this runner may write them. `tests/conformance/README.md`
//! describes the format.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test")]

mod answer;
mod arguments;
mod models;
mod play;
mod scenario;
#[path = "../serving/mod.rs"]
mod serving;

use std::path::{Path, PathBuf};

use blockdb::api::catalogue::{OPERATIONS, OperationTarget};
use blockdb::{ConnectOptions, Db, Options};
use play::ScenarioRunner;
use scenario::{Scenario, ScenarioPart};
use serving::TestServer;

fn scenario_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/conformance")
}

fn load_scenarios() -> Vec<Scenario> {
    let files = std::fs::read_dir(scenario_dir()).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = files
        .filter(|path| path.extension().is_some_and(|extension| extension == "scenario"))
        .collect();
    files.sort();
    let read = |path: PathBuf| {
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        Scenario::parse(&name, &std::fs::read_to_string(&path).unwrap()).unwrap()
    };
    files.into_iter().map(read).collect()
}

/// How a scenario reaches its database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AccessMode {
    Embedded,
    Memory,
    Server,
    LocalClient,
}

/// Runs `run` on a new database that trusts its own key.
fn with_runner<T>(mode: AccessMode, run: impl FnOnce(ScenarioRunner<'_>) -> T) -> T {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let checkpoint_state_file = folder.path().join("state");
    if mode == AccessMode::Memory {
        let db = Options::new().state(checkpoint_state_file).open(":memory:").unwrap();
        return run(ScenarioRunner::new(&db, folder.path()));
    }
    let db = Db::open(&data).unwrap();
    let key = db.verifier_key().unwrap();
    db.close().unwrap();
    match mode {
        AccessMode::Embedded | AccessMode::Memory => {
            let db =
                Options::new().verifier_key(&key).state(checkpoint_state_file).open(&data).unwrap();
            run(ScenarioRunner::new(&db, folder.path()))
        }
        AccessMode::Server => {
            let server = TestServer::start_grpc(Db::open(&data).unwrap());
            let options = ConnectOptions::new().verifier_key(&key).state(checkpoint_state_file);
            run(ScenarioRunner::new(&options.connect(&server.url).unwrap(), folder.path()))
        }
        AccessMode::LocalClient => {
            let owner = blockdb_server::shared(Options::new()).unwrap().open(&data).unwrap();
            let local_client =
                Options::new().verifier_key(&key).state(checkpoint_state_file).join(&data).unwrap();
            let result = run(ScenarioRunner::new(&local_client.unwrap(), folder.path()));
            owner.close().unwrap();
            result
        }
    }
}

#[test]
fn scenarios_hold_embedded_in_memory_and_through_a_server() {
    let should_write = std::env::var_os("BLOCKDB_WRITE_SCENARIOS").is_some();
    let mut mismatches = Vec::new();
    for scenario in load_scenarios() {
        if should_write {
            let collect_outputs = |mut runner: ScenarioRunner<'_>| {
                scenario.commands().map(|command| runner.execute(command)).collect()
            };
            let text =
                scenario.render_with_outputs(with_runner(AccessMode::Embedded, collect_outputs));
            std::fs::write(scenario_dir().join(format!("{}.scenario", scenario.name)), text)
                .unwrap();
            continue;
        }
        for mode in
            [AccessMode::Embedded, AccessMode::Memory, AccessMode::Server, AccessMode::LocalClient]
        {
            if matches!(mode, AccessMode::Server | AccessMode::LocalClient)
                && scenario.is_embedded_only
            {
                continue;
            }
            with_runner(mode, |mut runner| {
                for command in scenario.commands() {
                    let actual = runner.execute(command);
                    if actual != command.expected {
                        let location =
                            format!("{}.scenario:{}", scenario.name, command.line_number);
                        let text = &command.text;
                        let expected = command.expected.join("\n");
                        let actual = actual.join("\n");
                        mismatches.push(format!(
                            "{location} ({mode:?}): {text}\nexpected:\n{expected}\nanswered:\n{actual}\n"
                        ));
                    }
                }
            });
        }
    }
    assert!(
        !should_write,
        "the answers are written: read the difference, and run without the variable"
    );
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn every_operation_is_in_a_scenario() {
    let scenarios = load_scenarios();
    let target_name = |target: OperationTarget| match target {
        OperationTarget::Database => "db",
        OperationTarget::Collection => "collection",
        OperationTarget::Transaction => "transaction",
    };
    let mut covered_operations = std::collections::BTreeSet::new();
    for scenario in &scenarios {
        let is_transaction_variable = |name: &str| {
            scenario.commands().any(|command| {
                command.operation == "begin" && command.variable.as_deref() == Some(name)
            })
        };
        for command in scenario.commands() {
            let first = command.target.split('.').next().unwrap();
            let target = match first {
                "db" | "blockdb" => first,
                name if is_transaction_variable(name) => "transaction",
                _ => "collection",
            };
            covered_operations.insert(format!("{target}.{}", command.operation));
        }
    }
    let missing: Vec<_> = OPERATIONS
        .iter()
        .map(|operation| format!("{}.{}", target_name(operation.on), operation.name))
        .filter(|name| !covered_operations.contains(name))
        .collect();
    assert!(missing.is_empty(), "no scenario plays {missing:?}");
    let has_description = |scenario: &Scenario| {
        scenario
            .parts
            .iter()
            .any(|part| matches!(part, ScenarioPart::Text(text) if !text.is_empty()))
    };
    assert!(scenarios.iter().all(has_description), "each says what it shows");
}

/// The table of docs/reference/interfaces.md: the name of each operation in every interface.
fn interface_table() -> String {
    let camel_case = |name: &str| {
        let mut words = name.split('_');
        let first = words.next().unwrap_or_default().to_owned();
        words.fold(first, |name, word| {
            let (head, tail) = word.split_at(1);
            name + &head.to_uppercase() + tail
        })
    };
    let cell = |name: Option<&str>| name.map_or(String::new(), |name| format!("`{name}`"));
    let mut table = String::from(
        "| on | Rust, Python | Node, Kotlin, Swift | command | HTTP | gRPC |\n|---|---|---|---|---|---|\n",
    );
    let mut operations = OPERATIONS.to_vec();
    operations.sort_by_key(|operation| operation.on as u8);
    for operation in operations {
        table += &format!(
            "| {} | `{}` | `{}` | {} | {} | {} |\n",
            format!("{:?}", operation.on).to_lowercase(),
            operation.name,
            camel_case(operation.name),
            cell(operation.command),
            cell(operation.http),
            cell(operation.grpc),
        );
    }
    table
}

#[test]
fn the_documentation_lists_every_operation() {
    let path = scenario_dir().join("../../docs/reference/interfaces.md");
    let text = std::fs::read_to_string(&path).unwrap();
    let table_start = text.find("| on |").unwrap();
    let documented = text[..table_start].to_owned() + &interface_table();
    if std::env::var_os("BLOCKDB_WRITE_SCENARIOS").is_some() {
        std::fs::write(&path, &documented).unwrap();
    }
    assert!(
        text == documented,
        "docs/reference/interfaces.md is old; BLOCKDB_WRITE_SCENARIOS=1 updates it"
    );
}

#[test]
fn the_protocol_has_every_operation() {
    let protocol = include_str!("../../../proto/blockdb/v1/blockdb.proto");
    for operation in OPERATIONS {
        let method = operation.grpc.map(|name| format!("rpc {name}("));
        let is_declared = method.is_none_or(|method| protocol.contains(&method));
        assert!(is_declared, "{operation:?}");
    }
}
