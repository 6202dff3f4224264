//! Plays the scenarios of `tests/conformance` on clusters whose leader is killed repeatedly.

use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use blockdb::{ConnectOptions, Reads};

use crate::play::Play;
use crate::scenario::Scenario;
use crate::shell::cluster::Cluster;

/// The scenarios with the most kinds of calls. `BLOCKDB_FULL` also plays the others.
pub const USUAL: [&str; 5] = ["bulk", "changes", "erasure", "proofs", "transactions"];
/// Time between two kills: enough for an election and some normal operation. It grows with each attempt, for slow machines.
const KILL_EVERY: Duration = Duration::from_millis(2500);
/// Attempts per scenario. A scenario is repeated if its open transaction was lost with the leader.
const ATTEMPTS_MAX: u32 = 8;
/// Number of scenarios that run at the same time, each on its own cluster. Most of their time is spent waiting for
/// elections.
const CLUSTERS: usize = 1;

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

/// Runs a scenario on a new cluster whose leader is killed repeatedly. An error has the first wrong result, and whether
/// the loss of a leader explains it, because some calls cannot be repeated.
fn play(scenario: &Scenario, pause: Duration, kills: &AtomicU64) -> Result<(), (String, bool)> {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), |_| {});
    let (urls, key) = (cluster.urls(), cluster.key.clone());
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let killer = scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let leader = cluster.leader();
                cluster.kill(leader);
                kills.fetch_add(1, Ordering::Relaxed);
                std::thread::sleep(Duration::from_millis(300));
                cluster.start_node(leader);
                let killed = Instant::now();
                while killed.elapsed() < pause && !is_over.load(Ordering::Relaxed) {
                    std::thread::sleep(Duration::from_millis(20));
                }
            }
        });
        // A guard, because the killer thread must end even if a command panics.
        let ending = Ending(&is_over);
        let state = folder.path().join("state");
        let mut options = ConnectOptions::new().verifier_key(&key).state(state);
        if scenario.name.len().is_multiple_of(2) {
            options = options.reads(Reads::Linearizable);
        }
        let db = options.connect(&urls).unwrap();
        let mut play = Play::new(&db, folder.path());
        let played = scenario.commands().try_for_each(|command| {
            let answer = play.answer(command);
            if answer == command.expected {
                return Ok(());
            }
            let lost = ["! conflict", "! unavailable", "! not_leader"];
            let is_lost = lost.iter().any(|code| answer.iter().any(|line| line.starts_with(code)));
            let place = format!("{}.scenario:{}", scenario.name, command.line);
            let (expected, answer) = (command.expected.join("\n"), answer.join("\n"));
            let what =
                format!("{place}: {}\nexpected:\n{expected}\nanswered:\n{answer}\n", command.text);
            Err((what, is_lost))
        });
        drop(ending);
        killer.join().unwrap();
        played
    })
}

#[test]
fn scenarios_hold_while_the_leader_is_killed_every_few_seconds() {
    let mut scenarios = scenarios();
    scenarios.retain(|scenario| crate::is_full() || USUAL.contains(&scenario.name.as_str()));
    assert!(scenarios.len() >= USUAL.len(), "a scenario of {USUAL:?} is missing");
    let (kills, next) = (AtomicU64::new(0), AtomicUsize::new(0));
    let wrong = Mutex::new(Vec::new());
    let play_remaining = || {
        while let Some(scenario) = scenarios.get(next.fetch_add(1, Ordering::Relaxed)) {
            for attempt in 1.. {
                match play(scenario, KILL_EVERY * attempt, &kills) {
                    Ok(()) => break,
                    Err((_, true)) if attempt < ATTEMPTS_MAX => {}
                    Err((what, _)) => {
                        wrong.lock().unwrap().push(what);
                        break;
                    }
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..CLUSTERS {
            scope.spawn(play_remaining);
        }
    });
    let (kills, wrong) = (kills.into_inner(), wrong.into_inner().unwrap());
    println!("{kills} leaders killed");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(kills >= scenarios.len() as u64, "{kills} leaders killed");
}
