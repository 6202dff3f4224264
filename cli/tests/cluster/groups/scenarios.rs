//! Plays the scenarios of `tests/conformance` on clusters that spread their collections over groups. A caller must not notice this.
//!
//! A move ends a block, whose header takes a sequence number. So the right answers come from an embedded database that seals each new
//! collection.

use std::collections::BTreeSet;

use blockdb::{ConnectOptions, Db, Options, Reads};

use super::Stage;
use crate::conformance::{USUAL, scenarios};
use crate::play::Play;
use crate::scenario::Scenario;

fn right_answers(scenario: &Scenario) -> Vec<Vec<String>> {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let db = Db::open(&data).unwrap();
    let options = Options::new().verifier_key(&db.verifier_key().unwrap());
    db.close().unwrap();
    let db = options.state(folder.path().join("state")).open(&data).unwrap();
    let mut play = Play::new(&db, folder.path());
    let mut sealed = BTreeSet::new();
    let answers = scenario.commands().map(|command| {
        let mut answer = play.answer(command);
        if command.text == "db.verify {} | #faults,#collections" {
            // The two further groups have system collections, which are verified too.
            answer[0] = answer[0].replace(r##""#collections":2"##, r##""#collections":4"##);
        }
        if command.text.contains("create_collection") {
            for info in db
                .collections("")
                .into_iter()
                .flatten()
                .filter(|info| sealed.insert(info.id.clone()))
            {
                db.collection(&info.name).seal().unwrap();
            }
        }
        answer
    });
    answers.collect()
}

/// Plays a scenario on a new cluster.
fn play(scenario: &Scenario, has_replicas: bool) {
    let mut stage = Stage::start(&[]);
    stage.ok("cluster spread on");
    let urls = match has_replicas {
        true => stage.cluster.urls(),
        false => {
            let learner = stage.cluster.join(&["--learner"]);
            stage.cluster.url(learner)
        }
    };
    let folder = stage.shell.path("");
    let mut options =
        ConnectOptions::new().verifier_key(&stage.cluster.key).state(folder.join("state"));
    if scenario.name.len().is_multiple_of(2) {
        options = options.reads(Reads::Linearizable);
    }
    let db = options.connect(&urls).unwrap();
    let mut play = Play::new(&db, &folder);
    for (command, expected) in scenario.commands().zip(right_answers(scenario)) {
        let place = format!("{}.scenario:{}", scenario.name, command.line);
        assert_eq!(play.answer(command), expected, "{place}: {}", command.text);
    }
}

/// Every second scenario talks to a node that has only group 0.
#[test]
fn scenarios_hold_when_collections_are_in_different_groups() {
    // Nodes with groups cannot be encrypted later.
    let is_played =
        |name: &str| USUAL.contains(&name) || (crate::is_full() && name != "encryption");
    for (at, scenario) in scenarios().iter().filter(|it| is_played(&it.name)).enumerate() {
        play(scenario, at.is_multiple_of(2));
    }
}
