//! Plays the scenarios of `tests/conformance` on clusters whose leader is killed during a call.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::{ConnectOptions, Reads};
use blockdb_test_support::wait;

use crate::play::Play;
use crate::scenario::{Command, Scenario};
use crate::shell::cluster::Cluster;

/// The scenarios with the most kinds of calls. `BLOCKDB_FULL` also plays the others.
pub const USUAL: [&str; 5] = ["bulk", "changes", "erasure", "proofs", "transactions"];
/// The client repeats these calls with their request id, so the loss of the leader must not change their results. A bulk
/// insert has no such id, and ends with `unavailable` (docs/concepts/ways-to-run.md).
const WRITES: [&str; 2] = ["insert", "put"];

pub fn scenarios() -> Vec<Scenario> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/conformance");
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|end| end == "scenario")).collect();
    files.sort();
    let read = |path: std::path::PathBuf| {
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        Scenario::parse(&name, &std::fs::read_to_string(&path).unwrap()).unwrap()
    };
    files.into_iter().map(read).filter(|scenario| !scenario.only_embedded).collect()
}

/// Sets the flag when it is dropped.
pub struct Ending<'a>(pub &'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The lines of the commands during which the leader is killed. No transaction is open then, because it would be lost.
fn lines_with_kills(scenario: &Scenario) -> Vec<usize> {
    let mut open_transactions = Vec::new();
    let mut lines = Vec::new();
    for command in scenario.commands() {
        match &*command.operation {
            "begin" => open_transactions.extend(command.variable.as_ref()),
            "commit" | "rollback" => open_transactions.retain(|name| **name != command.target),
            call if WRITES.contains(&call) && open_transactions.is_empty() => {
                lines.push(command.line)
            }
            _ => {}
        }
    }
    // The kills are spread over the scenario. Each one costs an election.
    let kills = if crate::is_full() { 3 } else { 1 };
    (1..=kills).filter_map(|kill| lines.get(lines.len() * kill / (kills + 1)).copied()).collect()
}

/// Runs a command, and kills the leader after `delay`. Returns the answer when all nodes run again.
fn answer_during_kill(
    play: &mut Play<'_>,
    command: &Command,
    cluster: &mut Cluster,
    delay: Duration,
) -> Vec<String> {
    let leader = cluster.leader();
    let answer = std::thread::scope(|scope| {
        scope.spawn(|| {
            // The delay selects the moment of the fault. The answer must be the same for each moment.
            wait::let_time_pass(delay);
            cluster.kill(leader);
            cluster.start_node(leader);
        });
        play.answer(command)
    });
    cluster.await_followers();
    answer
}

/// Runs a scenario on a new cluster, and returns the number of killed leaders. The elections are long, because some calls of a
/// scenario fail if the leader changes at another moment.
fn play(scenario: &Scenario, delay: Duration) -> usize {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), |_| {});
    let state = folder.path().join("state");
    let mut options = ConnectOptions::new().verifier_key(&cluster.key).state(state);
    if scenario.name.len().is_multiple_of(2) {
        options = options.reads(Reads::Linearizable);
    }
    let db = options.connect(&cluster.urls()).unwrap();
    let mut play = Play::new(&db, folder.path());
    let lines_with_kills = lines_with_kills(scenario);
    let mut kills = 0;
    for command in scenario.commands() {
        let answer = if lines_with_kills.contains(&command.line) {
            kills += 1;
            answer_during_kill(&mut play, command, &mut cluster, delay)
        } else {
            play.answer(command)
        };
        let place = format!("{}.scenario:{}", scenario.name, command.line);
        assert_eq!(answer, command.expected, "{place}: {}", command.text);
    }
    kills
}

#[test]
fn scenarios_hold_although_the_leader_is_killed_during_a_write() {
    let mut scenarios = scenarios();
    scenarios.retain(|scenario| crate::is_full() || USUAL.contains(&scenario.name.as_str()));
    assert!(scenarios.len() >= USUAL.len(), "a scenario of {USUAL:?} is missing");
    // A write takes some milliseconds, so these delays reach its different phases.
    let delays = [0, 1, 2, 3, 5].map(Duration::from_millis).into_iter().cycle();
    let kills: usize = scenarios.iter().zip(delays).map(|(it, delay)| play(it, delay)).sum();
    assert!(kills >= scenarios.len(), "{kills} leaders killed");
}
