//! Plays the scenarios of `tests/conformance` on clusters whose leader is killed during a call.

use std::path::Path;
use std::time::Duration;

use blockdb::{ConnectOptions, Reads};
use blockdb_test_support::wait;

use crate::play::ScenarioRunner;
use crate::scenario::{Scenario, ScenarioCommand};
use crate::shell::cluster::Cluster;

/// The scenarios with the most kinds of calls. `BLOCKDB_FULL` also plays the others.
pub const DEFAULT_SCENARIOS: [&str; 6] =
    ["bulk", "changes", "erasure", "proofs", "retries", "transactions"];
/// The client repeats these calls with their request id, so the loss of the leader must not change their results. A bulk
/// insert has no such id, and ends with `unavailable` (docs/concepts/ways-to-run.md).
const IDEMPOTENT_WRITES: [&str; 2] = ["insert", "put"];

pub fn scenarios() -> Vec<Scenario> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/conformance");
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = files
        .filter(|path| path.extension().is_some_and(|extension| extension == "scenario"))
        .collect();
    files.sort();
    let read = |path: std::path::PathBuf| {
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        Scenario::parse(&name, &std::fs::read_to_string(&path).unwrap()).unwrap()
    };
    files.into_iter().map(read).filter(|scenario| !scenario.is_embedded_only).collect()
}

/// The lines of the commands during which the leader is killed. No transaction is open then, because it would be lost.
fn lines_with_kills(scenario: &Scenario) -> Vec<usize> {
    let mut open_transactions = Vec::new();
    let mut lines = Vec::new();
    for command in scenario.commands() {
        match &*command.operation {
            "begin" => open_transactions.extend(command.variable.as_ref()),
            "commit" | "rollback" => open_transactions.retain(|name| **name != command.target),
            call if IDEMPOTENT_WRITES.contains(&call) && open_transactions.is_empty() => {
                lines.push(command.line_number)
            }
            _ => {}
        }
    }
    // The kills are spread over the scenario. Each one costs an election.
    let kill_count = if crate::is_full_run() { 3 } else { 1 };
    (1..=kill_count)
        .filter_map(|kill| lines.get(lines.len() * kill / (kill_count + 1)).copied())
        .collect()
}

/// Runs a command, and kills the leader after `delay`. Returns the answer when all nodes run again.
fn run_command_while_killing_leader(
    runner: &mut ScenarioRunner<'_>,
    command: &ScenarioCommand,
    cluster: &mut Cluster,
    delay: Duration,
) -> Vec<String> {
    let leader = cluster.leader();
    let response = std::thread::scope(|scope| {
        scope.spawn(|| {
            // The delay selects the moment of the fault. The answer must be the same for each moment.
            wait::let_time_pass(delay);
            cluster.kill(leader);
            cluster.start_node(leader);
        });
        runner.execute(command)
    });
    cluster.await_followers_caught_up();
    response
}

/// Runs a scenario on a new cluster, and returns the number of killed leaders. The elections are long, because some calls of a
/// scenario fail if the leader changes at another moment.
fn run_scenario(scenario: &Scenario, delay: Duration) -> usize {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), |_| {});
    let state_file = folder.path().join("state");
    let mut options = ConnectOptions::new().verifier_key(&cluster.verifier_key).state(state_file);
    if scenario.name.len().is_multiple_of(2) {
        options = options.reads(Reads::Linearizable);
    }
    let db = options.connect(&cluster.urls()).unwrap();
    let mut runner = ScenarioRunner::new(&db, folder.path());
    let lines_with_kills = lines_with_kills(scenario);
    let mut kill_count = 0;
    for command in scenario.commands() {
        let response = if lines_with_kills.contains(&command.line_number) {
            kill_count += 1;
            run_command_while_killing_leader(&mut runner, command, &mut cluster, delay)
        } else {
            runner.execute(command)
        };
        let location = format!("{}.scenario:{}", scenario.name, command.line_number);
        assert_eq!(response, command.expected, "{location}: {}", command.text);
    }
    kill_count
}

#[test]
fn scenarios_hold_although_the_leader_is_killed_during_a_write() {
    let mut scenarios = scenarios();
    scenarios.retain(|scenario| {
        crate::is_full_run() || DEFAULT_SCENARIOS.contains(&scenario.name.as_str())
    });
    assert!(
        scenarios.len() >= DEFAULT_SCENARIOS.len(),
        "a scenario of {DEFAULT_SCENARIOS:?} is missing"
    );
    // A write takes some milliseconds, so these delays reach its different phases.
    let delays = [0, 1, 2, 3, 5].map(Duration::from_millis).into_iter().cycle();
    let kill_count: usize =
        scenarios.iter().zip(delays).map(|(it, delay)| run_scenario(it, delay)).sum();
    assert!(kill_count >= scenarios.len(), "{kill_count} leaders killed");
}
