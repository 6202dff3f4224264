//! The same log entries must give the same leaves, salts, bodies, headers and roots. Size limits, threads, compression
//! and interruptions must not affect them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use blockdb::internals::database::Database;
use blockdb::internals::host::simulated::SeededRng;
use blockdb::internals::host::{BackgroundMode, Host};
use blockdb::{Durability, Options, Tuning};
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};
use blockdb_tests::simulation::crash_images::SimCrash;
use blockdb_tests::simulation::replica::{self, MerkleContent};
use blockdb_tests::simulation::script::{ScriptBuilder, ScriptStep, WorkloadScript};
use blockdb_tests::simulation::session::SimSession;
use blockdb_tests::simulation::{DB_DIR, SimMachine, mix_seeds, tiny_tuning};

type MerkleContentById = BTreeMap<[u8; 16], MerkleContent>;

/// Limits so large that nothing is flushed and no restart point is made. All entries then stay in the log.
fn large_tuning() -> Tuning {
    Tuning { log_segment_bytes: 64 << 10, ..Tuning::for_memory(256 << 20) }
}

/// Writes every kind of log entry.
fn all_entry_kinds_script(seed: u64) -> WorkloadScript {
    let mut builder = ScriptBuilder::new(seed);
    builder.create("a", true).create("b", false).create("gone", false);
    for round in 0..6u64 {
        builder.insert_each("a", round * 50, round * 50 + 7).insert_batch(
            "b",
            round * 50,
            round * 50 + 30,
        );
        builder
            .insert_batch("a", round * 50 + 10, round * 50 + 34)
            .put("a", round * 50)
            .put("a", 1);
        // `a+x` inserts the key `x` into the collection `a`, and `a=x` puts it.
        builder.transaction(&format!("a=x b+{round}.1 a=x b+{round}.2 a=y a+{round}.3"));
        builder.rolled_back_transaction(&format!("a=x b+{round}.4")).put("a", 1);
        match round {
            1 => builder.configure("b", "block_records", 3).configure("a", "compression", "none"),
            2 => builder.insert("gone", "x").drop_collection("gone", false),
            3 => {
                builder.step(ScriptStep::AdvanceClock { ms: 1_500 }).step(ScriptStep::RunBackground)
            }
            4 => builder.create("gone", true).put("gone", 1).seal("gone"),
            _ => builder.seal("a"),
        };
        builder.configure("b", "description", format!("round {round}"));
    }
    let mut script = builder.finish("entries", Durability::Sync);
    script.tuning = large_tuning();
    script
}

/// Returns random size limits.
fn random_tuning(rng: &mut SeededRng) -> Tuning {
    let mut random_power_multiple = |min: u64, shift_limit: u64| min << rng.next_below(shift_limit);
    Tuning {
        file_handles_max: random_power_multiple(16, 5) as usize,
        log_bytes_max: random_power_multiple(32 << 10, 8),
        log_segment_bytes: random_power_multiple(4 << 10, 8),
        ledger_segment_bytes: random_power_multiple(1 << 10, 12),
        frame_bytes: random_power_multiple(64, 10) as usize,
        table_bytes_max: random_power_multiple(2 << 10, 10),
        flush_bytes_max: random_power_multiple(2 << 10, 12),
        close_flush_entries_min: random_power_multiple(1, 12) as usize,
        ..if rng.chance(1, 2) { tiny_tuning() } else { Tuning::for_memory(64 << 20) }
    }
}

fn open(machine: &SimMachine, background: BackgroundMode) -> Result<Arc<Database>, String> {
    let host = Host {
        background_mode: background,
        ..Host::simulated(Arc::new(machine.disk.clone()), machine.clock.clone(), machine.seed)
    };
    let options = Options::new().host(host).tuning(machine.tuning.clone());
    options.open_database(Path::new(DB_DIR)).map_err(|error| format!("it does not open: {error}"))
}

/// Runs the script and seals everything. Returns the machine with all entries still in the log, and the data they
/// commit to.
fn run_original(seed: u64) -> Result<(SimMachine, MerkleContentById), String> {
    let script = all_entry_kinds_script(seed);
    let mut session =
        SimSession::new(SimMachine::new(script.tuning.clone(), script.durability, seed), None);
    session.run(&script)?;
    let (machine, _) = session.end_without_close();
    let database = open(&machine, BackgroundMode::Manual)?;
    database.shard.seal_all().map_err(|error| error.to_string())?;
    database.shard.write_sealed_blocks().map_err(|error| error.to_string())?;
    let ledgers = replica::read_merkle_content(&database)?;
    Ok((SimMachine { disk: machine.disk.process_crash_image(), ..machine }, ledgers))
}

/// Applies the same entries under other conditions and compares the result. Returns the number of
/// comparisons.
fn replay_and_compare(
    machine: &SimMachine,
    expected: &MerkleContentById,
    seed: u64,
) -> Result<u64, String> {
    let mut rng = SeededRng::new(seed);
    let mut disk = machine.disk.process_crash_image();
    let interruptions = rng.next_below(4);
    for attempt in 0..=interruptions {
        let machine = SimMachine {
            tuning: random_tuning(&mut rng),
            ..machine.with_disk(disk.clone(), seed + attempt)
        };
        let uses_threads = rng.chance(1, 4);
        let background =
            if uses_threads { BackgroundMode::Threads } else { BackgroundMode::Manual };
        if attempt < interruptions && !uses_threads {
            // The power fails during recovery, flushing, compaction or the restart point.
            let ops_until_crash = rng.next_below(260);
            machine.disk.crash_at_op(machine.disk.op_count() + ops_until_crash);
        }
        if let Ok(database) = open(&machine, background) {
            let quiesce_result = database.shard.wait_for_background_work();
            if attempt == interruptions {
                quiesce_result.map_err(|error| format!("settling: {error}"))?;
                let found = replica::read_merkle_content(&database)?;
                return match replica::first_difference(expected, &found) {
                    Some(difference) => {
                        Err(format!("with {:?}, {background:?}: {difference}", machine.tuning))
                    }
                    None => Ok(1),
                };
            }
        } else if attempt == interruptions || uses_threads {
            open(&machine, background)?;
        }
        let crash_mode = blockdb::internals::disk::simulated::CrashMode::WITH_RELIABLE_SYNC
            [rng.next_below(4) as usize];
        disk =
            SimCrash { power_loss: Some(crash_mode), seed: rng.next_u64() }.image_of(&machine.disk);
    }
    Ok(0)
}

#[test]
fn the_same_entries_give_the_same_leaves_headers_and_roots() {
    let test_name = "the_same_entries_give_the_same_leaves_headers_and_roots";
    // A campaign runs seeded cases. The last argument is their number.
    TestCampaign::begin("determinism", test_name, 800).run_rounds(|campaign, seed| {
        let mut original_run = None;
        let case_id = |step| CaseId { seed, workload: "entries".to_owned(), step, crash: None };
        campaign.run_case(&case_id(None), || {
            original_run = Some(run_original(seed)?);
            Ok(0)
        });
        let Some((machine, expected)) = original_run else { return };
        let case_numbers: Vec<u64> = match campaign.selected_step {
            Some(step) => vec![step],
            None => (0..campaign.case_count).collect(),
        };
        campaign.for_each_parallel(&case_numbers, |number| {
            campaign.run_case(&case_id(Some(*number)), || {
                replay_and_compare(&machine, &expected, mix_seeds(seed, *number))
            });
        });
    });
}

#[test]
fn the_same_seed_gives_the_same_files() {
    let test_name = "the_same_seed_gives_the_same_files";
    TestCampaign::begin("determinism", test_name, 10).run_rounds(|campaign, seed| {
        for script in blockdb_tests::simulation::workloads::all_scripts(seed) {
            let case_id =
                CaseId { seed, workload: script.name.to_owned(), step: None, crash: None };
            campaign.run_case(&case_id, || {
                let run = || {
                    let machine = SimMachine::new(script.tuning.clone(), script.durability, seed);
                    let mut session = SimSession::new(machine, None);
                    session.run(&script)?;
                    Ok::<_, String>(session.machine.files())
                };
                match run()? == run()? {
                    true => Ok(1),
                    false => Err(format!("{}: two runs left different files", script.name)),
                }
            });
        }
    });
}
