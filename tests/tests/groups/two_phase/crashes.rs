//! A shard takes part in three transfers, and crashes at each disk operation of these steps.

use blockdb::internals::disk::simulated::CrashMode;
use blockdb::internals::host::Clock;
use blockdb::internals::host::simulated::SimRandom;
use blockdb::internals::shard::prepared::{PrepareParams, PrepareVote, TxnId, TxnVerdict};
use blockdb::internals::transaction::locks::LockStats;
use blockdb::{Result, Tuning};
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};
use blockdb_tests::simulation::crash_images::SimCrash;
use blockdb_tests::simulation::{SimMachine, mix_seeds, oracle, replica, tiny_tuning};

use super::node::{ShardNode, TransferLeg};
use super::{INITIAL_BALANCE, new_machine};

/// The change of each account of a transfer.
const DELTA: i64 = 5;

/// A step of the shard. The numbers are those of transfers. Transfer `n` changes account `n`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Prepare(u64),
    Resolve(u64, TxnVerdict),
    PrepareAndCommit(u64),
    /// Records at the primary shard that all participants have resolved the transfer.
    Acknowledge(u64),
    RestartPoint,
    WaitForBackgroundWork,
}

/// Another shard commits transfer 0 and aborts transfer 2. This shard is the primary of transfer 1: its log
/// has the decision. Restart points are made while transfers are prepared, and while their records are in no
/// block.
const STEPS: [Step; 11] = [
    Step::Prepare(0),
    Step::RestartPoint,
    Step::Prepare(2),
    Step::PrepareAndCommit(1),
    Step::RestartPoint,
    Step::WaitForBackgroundWork,
    Step::Resolve(0, TxnVerdict::Commit),
    Step::RestartPoint,
    Step::Resolve(2, TxnVerdict::Abort),
    Step::Acknowledge(1),
    Step::RestartPoint,
];

/// A shard, and the parameters of its transfers.
struct ShardScenario {
    node: ShardNode,
    params: [PrepareParams; 3],
}

impl ShardScenario {
    fn begin(machine: SimMachine) -> ShardScenario {
        let node = ShardNode::new(machine).expect("a node");
        let params = [(0, 1), (1, 0), (2, 1)].map(|(number, primary_shard)| PrepareParams {
            txn: TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(number)),
            attempt: 1,
            primary_shard,
            local_shard: 0,
            participants: vec![0, 1],
        });
        ShardScenario { node, params }
    }

    fn run_step(&self, step: Step) -> Result<()> {
        let params = |number: u64| &self.params[number as usize];
        let legs = |account| [TransferLeg { shard: 0, account, delta: DELTA }];
        let node = &self.node;
        let other_votes = [PrepareVote { shard: 1, digest: Some([1; 32]) }];
        match step {
            Step::Prepare(n) => node.prepare(params(n), &legs(n)).map(drop),
            Step::Resolve(n, verdict) => {
                let decided_us = node.machine.clock.wall_us();
                node.participant().resolve(params(n).txn, verdict, decided_us).map(drop)
            }
            Step::PrepareAndCommit(n) => {
                match node.shard().snapshot().two_phase.prepared_txn(params(n).txn) {
                    None => node
                        .prepare_and_commit_transfer(params(n), &legs(n), &other_votes)
                        .map(drop),
                    // The crash has cut the log between the three entries of this step.
                    Some(prepared) => {
                        let votes = vec![
                            PrepareVote { shard: 0, digest: Some(prepared.digest) },
                            other_votes[0],
                        ];
                        let primary_participant = node.participant();
                        let txn = params(n).txn;
                        let (verdict, time_us) =
                            primary_participant.decide(txn, TxnVerdict::Commit, 1, votes)?;
                        primary_participant.resolve(txn, verdict, time_us).map(drop)
                    }
                }
            }
            Step::Acknowledge(n) => node.participant().acknowledge_all_resolved(params(n).txn),
            Step::RestartPoint => node.db().make_restart_point(),
            Step::WaitForBackgroundWork => node.db().wait_until_idle(),
        }
    }

    /// Takes the steps until one fails. Returns the number of those that succeeded.
    fn run(&self, steps: &[Step]) -> usize {
        steps.iter().take_while(|step| self.run_step(**step).is_ok()).count()
    }

    /// Continues after `completed_steps` steps and a crash. No step that succeeded is repeated, so it must not have been lost.
    fn finish(&self, completed_steps: usize) -> Result<(), String> {
        let node = &self.node;
        let to_message = |error: blockdb::Error| error.to_string();
        let prepared = node.participant().prepared_txns();
        let locks = &node.db().database().locks;
        if locks.stats().prepared_owner_count != prepared.len() {
            return Err(format!("{prepared:?} are prepared, with {:?}", locks.stats()));
        }
        for step in &STEPS[completed_steps..] {
            self.run_step(*step).map_err(|error| format!("{step:?}: {error}"))?;
        }
        let balances = node.balances().map_err(to_message)?;
        let visible = self.params.iter().map(|params| node.has_transfer(params.txn));
        let visible = visible.collect::<Result<Vec<bool>>>().map_err(to_message)?;
        let expected =
            [INITIAL_BALANCE + DELTA, INITIAL_BALANCE + DELTA, INITIAL_BALANCE, INITIAL_BALANCE];
        if balances != expected || visible != [true, true, false] {
            return Err(format!("the balances are {balances:?}, and the transfers {visible:?}"));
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
    TestCampaign::begin("groups", test, 4_000).run_rounds(|campaign, seed| {
        let uncrashed = ShardScenario::begin(new_machine(seed));
        let first_op = uncrashed.node.machine.disk.op_count();
        assert_eq!(uncrashed.run(&STEPS), STEPS.len());
        // The last crash comes after all steps.
        let crash_point_count = uncrashed.node.machine.disk.op_count() - first_op + 1;
        let case_numbers: Vec<u64> = match campaign.selected_step {
            Some(step) => vec![step],
            None => (0..campaign.case_count.max(crash_point_count)).collect(),
        };
        campaign.for_each_parallel(&case_numbers, |number| {
            let case_id =
                CaseId { seed, workload: "steps".into(), step: Some(*number), crash: None };
            campaign.run_case(&case_id, || {
                let mut scenario = ShardScenario::begin(new_machine(seed));
                scenario.node.machine.disk.crash_at_op(first_op + number % crash_point_count);
                let completed_steps = scenario.run(&STEPS);
                let crash = SimCrash::variants_at_crash_point(
                    mix_seeds(seed, *number),
                    number / crash_point_count + number,
                    1,
                )
                .next();
                scenario
                    .node
                    .crash(crash.expect("one crash"))
                    .map_err(|error| error.to_string())?;
                scenario.finish(completed_steps).map(|()| 1)
            });
        });
    });
}

#[test]
fn a_kill_after_any_step_keeps_prepared_transactions_decisions_and_locks() {
    for completed_steps in 1..=STEPS.len() {
        let mut scenario = ShardScenario::begin(new_machine(1));
        assert_eq!(scenario.run(&STEPS[..completed_steps]), completed_steps);
        let before = scenario.node.shard().snapshot().two_phase.clone();
        scenario.node.crash(SimCrash { power_loss: None, seed: 0 }).expect("it opens");
        assert_eq!(
            scenario.node.shard().snapshot().two_phase,
            before,
            "after {completed_steps} steps"
        );
        scenario
            .finish(completed_steps)
            .unwrap_or_else(|error| panic!("after {completed_steps} steps: {error}"));
    }
}

#[test]
fn a_replay_with_other_size_limits_gives_the_same_leaves_and_the_same_open_transactions() {
    let large_tuning = Tuning { log_segment_bytes: 64 << 10, ..Tuning::for_memory(256 << 20) };
    let is_logged = |step: &Step| !matches!(step, Step::RestartPoint | Step::WaitForBackgroundWork);
    let steps: Vec<Step> = STEPS.into_iter().filter(is_logged).collect();
    for completed_steps in 1..=steps.len() {
        let mut scenario =
            ShardScenario::begin(SimMachine { tuning: large_tuning.clone(), ..new_machine(2) });
        assert_eq!(scenario.run(&steps[..completed_steps]), completed_steps);
        let state = |node: &ShardNode| {
            let leaves = replica::read_merkle_content(node.db().database()).expect("readable");
            (leaves, node.shard().snapshot().two_phase.clone())
        };
        let shard = scenario.node.shard();
        shard.seal_all().and_then(|()| shard.write_sealed_blocks()).expect("it works");
        let before = state(&scenario.node);
        scenario.node.machine.tuning = tiny_tuning();
        for power_loss in [None, Some(CrashMode::LostDirEntries)] {
            scenario
                .node
                .crash(SimCrash { power_loss, seed: completed_steps as u64 })
                .expect("it opens");
            scenario.node.shard().wait_for_background_work().expect("it settles");
            let after = state(&scenario.node);
            assert_eq!(
                replica::first_difference(&before.0, &after.0),
                None,
                "after {completed_steps} steps"
            );
            assert_eq!(before.1, after.1, "after {completed_steps} steps");
        }
    }
}
