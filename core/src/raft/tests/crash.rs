//! Simulates a power loss and a kill before every disk operation of random scripts. Afterwards the log
//! must contain everything that was acknowledged, and nothing else except for all or the first part of the call in
//! progress. The same must hold if the power is lost again while the log is opened.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use super::model::{RaftLogModel, RaftLogOp};
use super::*;
use crate::cases::should_run_case;
use crate::disk::simulated::CrashMode;
use crate::host::locks::Mutex;
use crate::host::simulated::SeededRng;

/// What a caller knows about the log at any moment.
#[derive(Clone)]
pub struct CrashOracle {
    /// The state after the last acknowledged call.
    pub acked: RaftLogModel,
    /// The call in progress.
    pub pending: Option<RaftLogOp>,
    /// Possible values of `committed` after a crash. A saved value becomes durable with the next sync.
    pub possible_committed: Vec<Option<LogId>>,
}

impl CrashOracle {
    /// A log whose whole state is durable.
    pub fn new(recovered: RaftLogModel) -> Self {
        CrashOracle {
            possible_committed: vec![recovered.committed],
            acked: recovered,
            pending: None,
        }
    }

    /// Records that the call in progress has succeeded.
    pub fn acknowledge(&mut self) {
        let op = self.pending.take().unwrap();
        let before = self.acked.clone();
        self.acked.apply(&op);
        // A call that changes nothing, such as a truncation after the end, does not sync.
        if op.is_durable() && self.acked != before {
            self.possible_committed.clear();
        }
        self.possible_committed.push(self.acked.committed);
    }

    /// Whether a crash may leave the state `recovered`.
    pub fn allows(&self, recovered: &RaftLogModel) -> bool {
        let acked_state = RaftLogModel { committed: recovered.committed, ..self.acked.clone() };
        if *recovered == acked_state && self.possible_committed.contains(&recovered.committed) {
            return true;
        }
        // Frames are written in order, so a later one is never found without all earlier ones.
        self.pending.iter().flat_map(RaftLogOp::partial_effects).any(|partial_op| {
            let mut model = self.acked.clone();
            model.apply(&partial_op);
            *recovered == model
        })
    }
}

/// Opens a disk image, checks it, and appends another entry.
pub fn check_image(image: &SimDisk, oracle: &CrashOracle, label: &str, crash_during_open: bool) {
    if crash_during_open {
        let reopened_disk = image.process_crash_image();
        let observer_oracle = oracle.clone();
        let name = label.to_owned();
        let next_seed = AtomicU64::new(0);
        reopened_disk.set_observer(Some(Arc::new(move |disk, op| {
            for mode in CrashMode::WITH_RELIABLE_SYNC {
                let seed = next_seed.fetch_add(1, SeqCst);
                let image = disk.crash_image(mode, seed);
                check_image(
                    &image,
                    &observer_oracle,
                    &format!("{name} / {mode:?} {seed} {op:?}"),
                    false,
                );
            }
        })));
        drop(open_log(&small_log_options(&reopened_disk)));
        reopened_disk.set_observer(None);
    }
    let options = small_log_options(image);
    let log = RaftLog::open(&options).unwrap_or_else(|error| panic!("{label}: {error}")).0;
    let mut store = log.store().unwrap();
    let mut recovered =
        RaftLogModel::from_store(&mut store).unwrap_or_else(|error| panic!("{label}: {error}"));
    assert!(oracle.allows(&recovered), "{label}: {recovered:#?}\n{:#?}", oracle.acked);
    // The log can be written again, and new entries are durable.
    let next_term_and_index =
        recovered.last_log_id().map_or((0, 0), |last| (last.leader_id.term, last.index + 1));
    let op = RaftLogOp::Append(vec![data_entry(next_term_and_index.0, next_term_and_index.1, 300)]);
    recovered.apply(&op);
    op.execute(&mut store).unwrap();
    let reopened = open_log(&small_log_options(&image.crash_image(CrashMode::LostDirEntries, 1)));
    let durable = RaftLogModel::from_store(&mut reopened.store().unwrap()).unwrap();
    assert_eq!(durable, recovered, "{label}, after one more entry");
    drop(store);
    log.close().unwrap();
}

/// Runs a random script and checks crash images of its operations: of all in a soak (a long test run), and of
/// one in three otherwise. Returns the number of images in a soak.
fn run_script(seed: u64, step_count: u64) -> u64 {
    let disk = new_sim_disk();
    let oracle = Arc::new(Mutex::new(CrashOracle::new(RaftLogModel::default())));
    let image_count = Arc::new(AtomicU64::new(0));
    let observer_oracle = oracle.clone();
    let observer_image_count = image_count.clone();
    disk.set_observer(Some(Arc::new(move |disk, op| {
        let first_image_number =
            observer_image_count.fetch_add(CrashMode::WITH_RELIABLE_SYNC.len() as u64, SeqCst);
        if !should_run_case(3, op.index) {
            return;
        }
        let oracle = observer_oracle.lock().clone();
        for (number, mode) in (first_image_number..).zip(CrashMode::WITH_RELIABLE_SYNC) {
            let image = disk.crash_image(mode, seed * 1_000_003 + number);
            let label = format!("script {seed}, {mode:?} {number} before {op:?}");
            check_image(&image, &oracle, &label, number % 97 == 0);
        }
        check_image(&disk.process_crash_image(), &oracle, &format!("killed before {op:?}"), false);
    })));
    let mut rng = SeededRng::new(seed);
    let options = small_log_options(&disk);
    let mut log = open_log(&options);
    for _ in 0..step_count {
        let op = oracle.lock().acked.random_op(&mut rng);
        oracle.lock().pending = Some(op.clone());
        op.execute(&mut log.store().unwrap()).unwrap();
        oracle.lock().acknowledge();
        if rng.chance(1, 20) {
            match rng.chance(1, 2) {
                true => drop(log.close().unwrap()),
                false => drop(log),
            }
            log = open_log(&options);
        }
    }
    image_count.load(SeqCst)
}

/// Returns the seeds of the scripts to run. The environment variable SEEDS overrides their number.
fn seeds(default_count: u64) -> std::ops::RangeInclusive<u64> {
    1..=std::env::var("SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(default_count)
}

#[test]
fn power_loss_before_any_operation_keeps_all_acknowledged_entries() {
    let script_count = u64::from(crate::cases::case_count(3));
    let image_count: u64 = seeds(script_count).map(|seed| run_script(seed, 50)).sum();
    assert!(image_count > 300 * script_count, "{image_count}");
}
