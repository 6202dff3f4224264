//! Plays the scenarios of `tests/conformance` on clusters that spread their collections over groups. A caller must not notice this.

use blockdb::{ConnectOptions, Reads};

use super::Stage;
use crate::conformance::scenarios;
use crate::play::Play;
use crate::scenario::Scenario;

/// Returns the wrong results of a scenario.
fn play(scenario: &Scenario, has_replicas: bool) -> Vec<String> {
    let begun = std::time::Instant::now();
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
    let wrong = scenario.commands().filter_map(|command| {
        let answer = play.answer(command);
        let place = format!("{}.scenario:{}", scenario.name, command.line);
        let (expected, answer) = (command.expected.join("\n"), answer.join("\n"));
        (answer != expected).then(|| {
            format!("{place}: {}\nexpected:\n{expected}\nanswered:\n{answer}\n", command.text)
        })
    });
    let wrong: Vec<String> = wrong.take(3).collect();
    println!("{}: {:.1?} {}", scenario.name, begun.elapsed(), wrong.concat());
    wrong
}

/// Every second scenario talks to a node that has only group 0. `BLOCKDB_FULL` plays each in both ways.
#[test]
fn scenarios_hold_when_collections_are_in_different_groups() {
    let ways = |at: usize| {
        (0..1 + usize::from(crate::is_full())).map(move |way| (at + way).is_multiple_of(2))
    };
    let scenarios = scenarios();
    let plays = scenarios
        .iter()
        .enumerate()
        .flat_map(|(at, scenario)| ways(at).map(move |way| (scenario, way)));
    let wrong: Vec<String> =
        plays.flat_map(|(scenario, has_replicas)| play(scenario, has_replicas)).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
