//! Runs the scenarios of `tests/conformance` on an embedded database, in memory, through a server, and as a guest of the
//! process that shares its folder. With
//! `BLOCKDB_WRITE_SCENARIOS=1`, it writes the actual results into the scenario files instead. Only this runner may
//! write them. `tests/conformance/README.md` describes the format.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test")]

mod answer;
mod arguments;
mod play;
mod scenario;
#[path = "../serving/mod.rs"]
mod serving;

use std::path::{Path, PathBuf};

use blockdb::api::catalogue::{OPERATIONS, OperationTarget};
use blockdb::{ConnectOptions, Db, Options};
use play::Play;
use scenario::{Part, Scenario};
use serving::Served;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/conformance")
}

fn scenarios() -> Vec<Scenario> {
    let files = std::fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|ending| ending == "scenario")).collect();
    files.sort();
    let read = |path: PathBuf| {
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        Scenario::parse(&name, &std::fs::read_to_string(&path).unwrap()).unwrap()
    };
    files.into_iter().map(read).collect()
}

/// How a scenario reaches its database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Embedded,
    Memory,
    Server,
    Guest,
}

/// Runs `act` on a new database that trusts its own key.
fn play<T>(way: Way, act: impl FnOnce(Play<'_>) -> T) -> T {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let state = folder.path().join("state");
    if way == Way::Memory {
        let db = Options::new().state(state).open(":memory:").unwrap();
        return act(Play::new(&db, folder.path()));
    }
    let db = Db::open(&data).unwrap();
    let key = db.verifier_key().unwrap();
    db.close().unwrap();
    match way {
        Way::Embedded | Way::Memory => {
            let db = Options::new().verifier_key(&key).state(state).open(&data).unwrap();
            act(Play::new(&db, folder.path()))
        }
        Way::Server => {
            let served = Served::grpc(Db::open(&data).unwrap());
            let options = ConnectOptions::new().verifier_key(&key).state(state);
            act(Play::new(&options.connect(&served.url).unwrap(), folder.path()))
        }
        Way::Guest => {
            let owner = blockdb_server::shared(Options::new()).unwrap().open(&data).unwrap();
            let guest = Options::new().verifier_key(&key).state(state).join(&data).unwrap();
            let result = act(Play::new(&guest.unwrap(), folder.path()));
            owner.close().unwrap();
            result
        }
    }
}

#[test]
fn scenarios_hold_embedded_in_memory_and_through_a_server() {
    let write = std::env::var_os("BLOCKDB_WRITE_SCENARIOS").is_some();
    let mut wrong = Vec::new();
    for scenario in scenarios() {
        if write {
            let answers = |mut play: Play<'_>| {
                scenario.commands().map(|command| play.answer(command)).collect()
            };
            let text = scenario.with_answers(play(Way::Embedded, answers));
            std::fs::write(folder().join(format!("{}.scenario", scenario.name)), text).unwrap();
            continue;
        }
        for way in [Way::Embedded, Way::Memory, Way::Server, Way::Guest] {
            if matches!(way, Way::Server | Way::Guest) && scenario.only_embedded {
                continue;
            }
            play(way, |mut play| {
                for command in scenario.commands() {
                    let answer = play.answer(command);
                    if answer != command.expected {
                        let place = format!("{}.scenario:{}", scenario.name, command.line);
                        let text = &command.text;
                        let expected = command.expected.join("\n");
                        let answer = answer.join("\n");
                        wrong.push(format!(
                            "{place} ({way:?}): {text}\nexpected:\n{expected}\nanswered:\n{answer}\n"
                        ));
                    }
                }
            });
        }
    }
    assert!(!write, "the answers are written: read the difference, and run without the variable");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_operation_is_in_a_scenario() {
    let scenarios = scenarios();
    let of = |on: OperationTarget| match on {
        OperationTarget::Database => "db",
        OperationTarget::Collection => "collection",
        OperationTarget::Transaction => "transaction",
    };
    let mut played = std::collections::BTreeSet::new();
    for scenario in &scenarios {
        let begun = |name: &str| {
            scenario.commands().any(|command| {
                command.operation == "begin" && command.variable.as_deref() == Some(name)
            })
        };
        for command in scenario.commands() {
            let first = command.target.split('.').next().unwrap();
            let on = match first {
                "db" | "blockdb" => first,
                name if begun(name) => "transaction",
                _ => "collection",
            };
            played.insert(format!("{on}.{}", command.operation));
        }
    }
    let missing: Vec<_> = OPERATIONS
        .iter()
        .map(|operation| format!("{}.{}", of(operation.on), operation.name))
        .filter(|name| !played.contains(name))
        .collect();
    assert!(missing.is_empty(), "no scenario plays {missing:?}");
    let claims = |scenario: &Scenario| {
        scenario.parts.iter().any(|part| matches!(part, Part::Text(text) if !text.is_empty()))
    };
    assert!(scenarios.iter().all(claims), "each says what it shows");
}

/// The table of docs/reference/interfaces.md: the name of each operation in every interface.
fn table() -> String {
    let camel = |name: &str| {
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
            camel(operation.name),
            cell(operation.command),
            cell(operation.http),
            cell(operation.grpc),
        );
    }
    table
}

#[test]
fn the_documentation_lists_every_operation() {
    let path = folder().join("../../docs/reference/interfaces.md");
    let text = std::fs::read_to_string(&path).unwrap();
    let begin = text.find("| on |").unwrap();
    let documented = text[..begin].to_owned() + &table();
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
        let is_there = method.is_none_or(|method| protocol.contains(&method));
        assert!(is_there, "{operation:?}");
    }
}
