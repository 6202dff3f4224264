//! Simulates a power loss and a kill before every disk operation of random scripts. Afterwards the log
//! must contain everything that was acknowledged, and nothing else except for all or the first part of the call in
//! progress. The same must hold if the power is lost again while the log is opened.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;

use super::model::{Model, Step};
use super::*;
use crate::cases::is_sampled;
use crate::disk::simulated::CrashMode;
use crate::host::simulated::Dice;

/// What a caller knows about the log at any moment.
#[derive(Clone)]
pub struct Known {
    /// The state after the last acknowledged call.
    pub acked: Model,
    /// The call in progress.
    pub pending: Option<Step>,
    /// Possible values of `committed` after a crash. A saved value becomes durable with the next sync.
    pub committed: Vec<Option<LogId>>,
}

impl Known {
    /// A log whose whole state is durable.
    pub fn of(found: Model) -> Self {
        Known { committed: vec![found.committed], acked: found, pending: None }
    }

    /// Records that the call in progress has succeeded.
    pub fn acknowledge(&mut self) {
        let step = self.pending.take().unwrap();
        let before = self.acked.clone();
        self.acked.take(&step);
        // A call that changes nothing, such as a truncation after the end, does not sync.
        if step.is_durable() && self.acked != before {
            self.committed.clear();
        }
        self.committed.push(self.acked.committed);
    }

    /// Whether a crash may leave the state `recovered`.
    pub fn allows(&self, found: &Model) -> bool {
        let plain = Model { committed: found.committed, ..self.acked.clone() };
        if *found == plain && self.committed.contains(&found.committed) {
            return true;
        }
        // Frames are written in order, so a later one is never found without all earlier ones.
        self.pending.iter().flat_map(Step::parts).any(|part| {
            let mut model = self.acked.clone();
            model.take(&part);
            *found == model
        })
    }
}

/// Opens a disk image, checks it, and appends another entry.
pub fn check_image(image: &SimDisk, truth: &Known, label: &str, deep: bool) {
    if deep {
        let twice = image.process_crash_image();
        let seen = truth.clone();
        let name = label.to_owned();
        let seeds = AtomicU64::new(0);
        twice.observe(Some(Arc::new(move |disk, op| {
            for mode in CrashMode::HONEST {
                let seed = seeds.fetch_add(1, SeqCst);
                let image = disk.crash_image(mode, seed);
                check_image(&image, &seen, &format!("{name} / {mode:?} {seed} {op:?}"), false);
            }
        })));
        drop(open(&small(&twice)));
        twice.observe(None);
    }
    let options = small(image);
    let log = RaftLog::open(&options).unwrap_or_else(|error| panic!("{label}: {error}")).0;
    let mut store = log.store().unwrap();
    let mut found = Model::of(&mut store).unwrap_or_else(|error| panic!("{label}: {error}"));
    assert!(truth.allows(&found), "{label}: {found:#?}\n{:#?}", truth.acked);
    // The log can be written again, and new entries are durable.
    let next = found.last().map_or((0, 0), |last| (last.leader_id.term, last.index + 1));
    let step = Step::Append(vec![entry(next.0, next.1, 300)]);
    found.take(&step);
    step.call(&mut store).unwrap();
    let again = open(&small(&image.crash_image(CrashMode::M3, 1)));
    let kept = Model::of(&mut again.store().unwrap()).unwrap();
    assert_eq!(kept, found, "{label}, after one more entry");
    drop(store);
    log.close().unwrap();
}

/// Runs a random script and checks crash images of its operations: of all in a soak, and of one in three otherwise.
/// Returns the number of images in a soak.
fn script(seed: u64, steps: u64) -> u64 {
    let disk = disk();
    let truth = Arc::new(Mutex::new(Known::of(Model::default())));
    let images = Arc::new(AtomicU64::new(0));
    let seen = truth.clone();
    let count = images.clone();
    disk.observe(Some(Arc::new(move |disk, op| {
        let first = count.fetch_add(CrashMode::HONEST.len() as u64, SeqCst);
        if !is_sampled(3, op.index) {
            return;
        }
        let truth = seen.lock().clone();
        for (number, mode) in (first..).zip(CrashMode::HONEST) {
            let image = disk.crash_image(mode, seed * 1_000_003 + number);
            let label = format!("script {seed}, {mode:?} {number} before {op:?}");
            check_image(&image, &truth, &label, number % 97 == 0);
        }
        check_image(&disk.process_crash_image(), &truth, &format!("killed before {op:?}"), false);
    })));
    let mut dice = Dice::new(seed);
    let options = small(&disk);
    let mut log = open(&options);
    for _ in 0..steps {
        let step = truth.lock().acked.roll(&mut dice);
        truth.lock().pending = Some(step.clone());
        step.call(&mut log.store().unwrap()).unwrap();
        truth.lock().acknowledge();
        if dice.chance(1, 20) {
            match dice.chance(1, 2) {
                true => drop(log.close().unwrap()),
                false => drop(log),
            }
            log = open(&options);
        }
    }
    images.load(SeqCst)
}

/// Returns the seeds of the scripts to run. The environment variable SEEDS overrides their number.
fn seeds(usual: u64) -> std::ops::RangeInclusive<u64> {
    1..=std::env::var("SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(usual)
}

#[test]
fn power_loss_before_any_operation_keeps_all_acknowledged_entries() {
    let scripts = u64::from(crate::cases::cases(3));
    let images: u64 = seeds(scripts).map(|seed| script(seed, 50)).sum();
    assert!(images > 300 * scripts, "{images}");
}
