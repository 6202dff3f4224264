//! A shard takes part in three transfers, and crashes at each disk operation of these steps.

use blockdb::internals::disk::simulated::CrashMode;
use blockdb::internals::host::Clock;
use blockdb::internals::host::simulated::SimRandom;
use blockdb::internals::shard::prepared::{PrepareParams, PrepareVote, TxnId, TxnVerdict};
use blockdb::internals::transaction::locks::LockStats;
use blockdb::{Result, Tuning};
use blockdb_tests::simulation::campaign::{Campaign, CaseId};
use blockdb_tests::simulation::crash_images::Crash;
use blockdb_tests::simulation::{SimMachine, mix_seeds, oracle, replica, tiny_tuning};

use super::node::{Leg, Node};
use super::{BALANCE, machine};

/// The change of each account of a transfer.
const DELTA: i64 = 5;

/// A step of the shard. The numbers are those of transfers. Transfer `n` changes account `n`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Prepare(u64),
    Resolve(u64, TxnVerdict),
    Close(u64),
    Acknowledge(u64),
    RestartPoint,
    Settle,
}

/// Another shard commits transfer 0 and aborts transfer 2. This shard is the home of transfer 1. Restart points are made
/// while transfers are prepared, and while their records are in no block.
const STEPS: [Step; 11] = [
    Step::Prepare(0),
    Step::RestartPoint,
    Step::Prepare(2),
    Step::Close(1),
    Step::RestartPoint,
    Step::Settle,
    Step::Resolve(0, TxnVerdict::Commit),
    Step::RestartPoint,
    Step::Resolve(2, TxnVerdict::Abort),
    Step::Acknowledge(1),
    Step::RestartPoint,
];

/// A shard, and the terms of its transfers.
struct Life {
    node: Node,
    terms: [PrepareParams; 3],
}

impl Life {
    fn begin(machine: SimMachine) -> Life {
        let node = Node::new(machine).expect("a node");
        let terms = [(0, 1), (1, 0), (2, 1)].map(|(number, primary)| PrepareParams {
            txn: TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(number)),
            attempt: 1,
            primary,
            local_shard: 0,
            participants: vec![0, 1],
        });
        Life { node, terms }
    }

    fn take(&self, step: Step) -> Result<()> {
        let terms = |number: u64| &self.terms[number as usize];
        let legs = |account| [Leg { shard: 0, account, delta: DELTA }];
        let node = &self.node;
        let others = [PrepareVote { shard: 1, digest: Some([1; 32]) }];
        match step {
            Step::Prepare(n) => node.prepare(terms(n), &legs(n)).map(drop),
            Step::Resolve(n, verdict) => {
                let decided_us = node.machine.clock.wall_us();
                node.participant().resolve(terms(n).txn, verdict, decided_us).map(drop)
            }
            Step::Close(n) => match node.shard().snapshot().two_phase.get(terms(n).txn) {
                None => node.close_transfer(terms(n), &legs(n), &others).map(drop),
                // The crash has cut the log between the three entries of this step.
                Some(own) => {
                    let shares =
                        vec![PrepareVote { shard: 0, digest: Some(own.digest) }, others[0]];
                    let home = node.participant();
                    let txn = terms(n).txn;
                    let (verdict, time_us) = home.decide(txn, TxnVerdict::Commit, 1, shares)?;
                    home.resolve(txn, verdict, time_us).map(drop)
                }
            },
            Step::Acknowledge(n) => node.participant().acknowledge(terms(n).txn),
            Step::RestartPoint => node.db().make_restart_point(),
            Step::Settle => node.db().settle(),
        }
    }

    /// Takes the steps until one fails. Returns the number of those that succeeded.
    fn run(&self, steps: &[Step]) -> usize {
        steps.iter().take_while(|step| self.take(**step).is_ok()).count()
    }

    /// Continues after `done` steps and a crash. No step that succeeded is repeated, so it must not have been lost.
    fn finish(&self, done: usize) -> Result<(), String> {
        let node = &self.node;
        let text = |error: blockdb::Error| error.to_string();
        let prepared = node.participant().prepared();
        let locks = &node.db().database().locks;
        if locks.stats().detached != prepared.len() {
            return Err(format!("{prepared:?} are prepared, with {:?}", locks.stats()));
        }
        for step in &STEPS[done..] {
            self.take(*step).map_err(|error| format!("{step:?}: {error}"))?;
        }
        let balances = node.balances().map_err(text)?;
        let shown = self.terms.iter().map(|terms| node.shows(terms.txn));
        let shown = shown.collect::<Result<Vec<bool>>>().map_err(text)?;
        let expected = [BALANCE + DELTA, BALANCE + DELTA, BALANCE, BALANCE];
        if balances != expected || shown != [true, true, false] {
            return Err(format!("the balances are {balances:?}, and the transfers {shown:?}"));
        }
        let decisions = node.shard().snapshot().two_phase.decisions().count();
        if decisions > 0 || locks.stats() != LockStats::default() {
            return Err(format!("{decisions} decisions and {:?} are left", locks.stats()));
        }
        oracle::verify(node.db()).map(drop)
    }
}

#[test]
fn a_crash_at_each_disk_operation_loses_no_step_that_succeeded() {
    let test = "a_crash_at_each_disk_operation_loses_no_step_that_succeeded";
    Campaign::begin("groups", test, 4_000).run_rounds(|campaign, seed| {
        let whole = Life::begin(machine(seed));
        let first = whole.node.machine.disk.ops();
        assert_eq!(whole.run(&STEPS), STEPS.len());
        // The last crash comes after all steps.
        let count = whole.node.machine.disk.ops() - first + 1;
        let numbers: Vec<u64> = match campaign.step {
            Some(step) => vec![step],
            None => (0..campaign.cases.max(count)).collect(),
        };
        campaign.for_each_parallel(&numbers, |number| {
            let name = CaseId { seed, workload: "steps".into(), step: Some(*number), crash: None };
            campaign.run_case(&name, || {
                let mut life = Life::begin(machine(seed));
                life.node.machine.disk.crash_at(first + number % count);
                let done = life.run(&STEPS);
                let crash =
                    Crash::plan(mix_seeds(seed, *number), number / count + number, 1).next();
                life.node.crash(crash.expect("one crash")).map_err(|error| error.to_string())?;
                life.finish(done).map(|()| 1)
            });
        });
    });
}

#[test]
fn a_kill_after_any_step_keeps_prepared_transactions_decisions_and_locks() {
    for done in 1..=STEPS.len() {
        let mut life = Life::begin(machine(1));
        assert_eq!(life.run(&STEPS[..done]), done);
        let before = life.node.shard().snapshot().two_phase.clone();
        life.node.crash(Crash { power_loss: None, seed: 0 }).expect("it opens");
        assert_eq!(life.node.shard().snapshot().two_phase, before, "after {done} steps");
        life.finish(done).unwrap_or_else(|what| panic!("after {done} steps: {what}"));
    }
}

#[test]
fn a_replay_with_other_size_limits_gives_the_same_leaves_and_the_same_open_transactions() {
    let large = Tuning { log_segment_bytes: 64 << 10, ..Tuning::for_memory(256 << 20) };
    let is_logged = |step: &Step| !matches!(step, Step::RestartPoint | Step::Settle);
    let steps: Vec<Step> = STEPS.into_iter().filter(is_logged).collect();
    for done in 1..=steps.len() {
        let mut life = Life::begin(SimMachine { tuning: large.clone(), ..machine(2) });
        assert_eq!(life.run(&steps[..done]), done);
        let state = |node: &Node| {
            let leaves = replica::read_merkle_content(node.db().database()).expect("readable");
            (leaves, node.shard().snapshot().two_phase.clone())
        };
        let shard = life.node.shard();
        shard.seal_all().and_then(|()| shard.write_blocks()).expect("it works");
        let before = state(&life.node);
        life.node.machine.tuning = tiny_tuning();
        for power_loss in [None, Some(CrashMode::M3)] {
            life.node.crash(Crash { power_loss, seed: done as u64 }).expect("it opens");
            life.node.shard().quiesce().expect("it settles");
            let after = state(&life.node);
            assert_eq!(replica::first_difference(&before.0, &after.0), None, "after {done} steps");
            assert_eq!(before.1, after.1, "after {done} steps");
        }
    }
}
