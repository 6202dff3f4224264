//! Simulates a power loss and a kill before every disk operation of random scripts. Afterwards the log
//! must contain everything that was acknowledged, and nothing else except for all or the first part of the call in
//! progress. The same must hold if the power is lost again while the log is opened.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;

use super::model::{RaftLogModel, RaftLogOp};
use super::*;
use crate::cases::is_sampled;
use crate::disk::simulated::CrashMode;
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
        let step = self.pending.take().unwrap();
        let before = self.acked.clone();
        self.acked.apply(&step);
        // A call that changes nothing, such as a truncation after the end, does not sync.
        if step.is_durable() && self.acked != before {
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
        self.pending.iter().flat_map(RaftLogOp::partial_effects).any(|part| {
            let mut model = self.acked.clone();
            model.apply(&part);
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
        let seeds = AtomicU64::new(0);
        reopened_disk.set_observer(Some(Arc::new(move |disk, op| {
            for mode in CrashMode::HONEST {
                let seed = seeds.fetch_add(1, SeqCst);
                let image = disk.crash_image(mode, seed);
                check_image(
                    &image,
                    &observer_oracle,
                    &format!("{name} / {mode:?} {seed} {op:?}"),
                    false,
                );
            }
        })));
        drop(open(&small_options(&reopened_disk)));
        reopened_disk.set_observer(None);
    }
    let options = small_options(image);
    let log = RaftLog::open(&options).unwrap_or_else(|error| panic!("{label}: {error}")).0;
    let mut store = log.store().unwrap();
    let mut recovered =
        RaftLogModel::from_store(&mut store).unwrap_or_else(|error| panic!("{label}: {error}"));
    assert!(oracle.allows(&recovered), "{label}: {recovered:#?}\n{:#?}", oracle.acked);
    // The log can be written again, and new entries are durable.
    let next = recovered.last().map_or((0, 0), |last| (last.leader_id.term, last.index + 1));
    let step = RaftLogOp::Append(vec![entry(next.0, next.1, 300)]);
    recovered.apply(&step);
    step.execute(&mut store).unwrap();
    let reopened = open(&small_options(&image.crash_image(CrashMode::M3, 1)));
    let durable = RaftLogModel::from_store(&mut reopened.store().unwrap()).unwrap();
    assert_eq!(durable, recovered, "{label}, after one more entry");
    drop(store);
    log.close().unwrap();
}

/// Runs a random script and checks crash images of its operations: of all in a soak, and of one in three otherwise.
/// Returns the number of images in a soak.
fn run_script(seed: u64, steps: u64) -> u64 {
    let disk = disk();
    let oracle = Arc::new(Mutex::new(CrashOracle::new(RaftLogModel::default())));
    let images = Arc::new(AtomicU64::new(0));
    let observer_oracle = oracle.clone();
    let count = images.clone();
    disk.set_observer(Some(Arc::new(move |disk, op| {
        let first = count.fetch_add(CrashMode::HONEST.len() as u64, SeqCst);
        if !is_sampled(3, op.index) {
            return;
        }
        let oracle = observer_oracle.lock().clone();
        for (number, mode) in (first..).zip(CrashMode::HONEST) {
            let image = disk.crash_image(mode, seed * 1_000_003 + number);
            let label = format!("script {seed}, {mode:?} {number} before {op:?}");
            check_image(&image, &oracle, &label, number % 97 == 0);
        }
        check_image(&disk.process_crash_image(), &oracle, &format!("killed before {op:?}"), false);
    })));
    let mut rng = SeededRng::new(seed);
    let options = small_options(&disk);
    let mut log = open(&options);
    for _ in 0..steps {
        let step = oracle.lock().acked.random_step(&mut rng);
        oracle.lock().pending = Some(step.clone());
        step.execute(&mut log.store().unwrap()).unwrap();
        oracle.lock().acknowledge();
        if rng.chance(1, 20) {
            match rng.chance(1, 2) {
                true => drop(log.close().unwrap()),
                false => drop(log),
            }
            log = open(&options);
        }
    }
    images.load(SeqCst)
}

/// Returns the seeds of the scripts to run. The environment variable SEEDS overrides their number.
fn seeds(default_count: u64) -> std::ops::RangeInclusive<u64> {
    1..=std::env::var("SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(default_count)
}

#[test]
fn power_loss_before_any_operation_keeps_all_acknowledged_entries() {
    let scripts = u64::from(crate::cases::cases(3));
    let images: u64 = seeds(scripts).map(|seed| run_script(seed, 50)).sum();
    assert!(images > 300 * scripts, "{images}");
}
