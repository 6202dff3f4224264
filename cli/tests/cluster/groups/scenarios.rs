//! Plays the scenarios of `tests/conformance` on clusters that spread their collections over groups. A caller must not notice this.
//!
//! A move ends a block, whose header takes a sequence number. So the expected responses come from an
//! embedded database that seals each new collection.

use std::collections::BTreeSet;

use blockdb::{ConnectOptions, Db, Options, Reads};

use super::MultiGroupCluster;
use crate::conformance::{DEFAULT_SCENARIOS, scenarios};
use crate::play::ScenarioRunner;
use crate::scenario::Scenario;

fn expected_responses(scenario: &Scenario) -> Vec<Vec<String>> {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let db = Db::open(&data).unwrap();
    let options = Options::new().verifier_key(&db.verifier_key().unwrap());
    db.close().unwrap();
    let db = options.state(folder.path().join("state")).open(&data).unwrap();
    let mut runner = ScenarioRunner::new(&db, folder.path());
    let mut sealed_ids = BTreeSet::new();
    let responses = scenario.commands().map(|command| {
        let mut response = runner.execute(command);
        if command.text == "db.verify {} | #faults,#collections" {
            // The two further groups have system collections, which are verified too.
            response[0] = response[0].replace(r##""#collections":2"##, r##""#collections":4"##);
        }
        if command.text.contains("create_collection") {
            for info in db
                .collections("")
                .into_iter()
                .flatten()
                .filter(|info| sealed_ids.insert(info.id.clone()))
            {
                db.collection(&info.name).seal().unwrap();
            }
        }
        response
    });
    responses.collect()
}

/// Plays a scenario on a new cluster.
fn run_scenario(scenario: &Scenario, connects_to_replicas: bool) {
    let mut fixture = MultiGroupCluster::start(&[]);
    fixture.run_ok("cluster spread on");
    let urls = if connects_to_replicas {
        fixture.cluster.urls()
    } else {
        let learner = fixture.cluster.join_new_node(&["--learner"]);
        fixture.cluster.url(learner)
    };
    let folder = fixture.shell.path("");
    let mut options = ConnectOptions::new()
        .verifier_key(&fixture.cluster.verifier_key)
        .state(folder.join("state"));
    if scenario.name.len().is_multiple_of(2) {
        options = options.reads(Reads::Linearizable);
    }
    let db = options.connect(&urls).unwrap();
    let mut runner = ScenarioRunner::new(&db, &folder);
    for (command, expected) in scenario.commands().zip(expected_responses(scenario)) {
        let location = format!("{}.scenario:{}", scenario.name, command.line_number);
        assert_eq!(runner.execute(command), expected, "{location}: {}", command.text);
    }
}

/// Every second scenario talks to a node that has only group 0.
#[test]
fn scenarios_hold_when_collections_are_in_different_groups() {
    // Nodes with groups cannot be encrypted later.
    let should_run = |name: &str| {
        DEFAULT_SCENARIOS.contains(&name) || (crate::is_full_run() && name != "encryption")
    };
    for (index, scenario) in scenarios().iter().filter(|it| should_run(&it.name)).enumerate() {
        run_scenario(scenario, index.is_multiple_of(2));
    }
}
