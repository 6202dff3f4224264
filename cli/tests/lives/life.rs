//! One life, which is a simulated run of a database through years: the database, the model, the defences
//! (parties that can detect a forged history), and the loop that plays steps.

use std::collections::BTreeMap;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Clock;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::{ArchiveSettings, Db};

use crate::check_result::{CheckResult, Failure};
use crate::checks;
use crate::defences::{self, TrackedDefence};
use crate::deployments::{
    self, Bucket, BucketContent, Deployment, Machine, RunningDatabase, StopMode,
};
use crate::feed_copy::FeedCopy;
use crate::model::{HOUR_US, Model};
use crate::steps::{self, Step};

/// 2026-01-01, in microseconds since 1970.
const START_US: i64 = 1_767_225_600_000_000;
/// The time between two steps.
const STEP_US: i64 = 1_000_000;
/// The names of all collections. There are few, so that names are used again.
pub const COLLECTION_NAMES: [&str; 2] = ["orders", "eu.users"];

/// How often each event has happened.
pub type EventCounts = BTreeMap<&'static str, u64>;

/// An earlier state of the database.
#[derive(Clone)]
pub struct Backup {
    /// A disk with the backup folder and the signing keys.
    pub disk: SimDisk,
    pub model: Model,
    /// The content of the archive at that moment, if the backup refers to archived objects instead of copying them.
    pub referenced_objects: Option<BucketContent>,
}

/// One simulated life of a database: its deployment, the model of its true content, and its defences.
pub struct LifeSimulation {
    pub deployment: Deployment,
    pub running_db: Box<dyn RunningDatabase>,
    pub model: Model,
    pub rng: SeededRng,
    /// The true time.
    pub true_time_us: i64,
    /// The true time at which a clock was set wrong, if one is wrong now.
    pub clock_wrong_since_us: Option<i64>,
    /// Whether the database can have a reason to doubt its clock.
    pub database_may_doubt_clock: bool,
    pub backups: Vec<Backup>,
    pub defences: Vec<TrackedDefence>,
    /// All verifier keys that the operator has handed out.
    pub verifier_keys: String,
    /// The number of restores that can have lost a part of the history.
    pub lossy_restore_count: u64,
    /// Whether each write of a record has a request id.
    pub has_named_writes: bool,
    /// A copy from the feed, and the `lossy_restore_count` at its beginning.
    pub feed_copy: (FeedCopy, u64),
    last_serial_number: u64,
    trace: Vec<String>,
    event_counts: EventCounts,
}

/// The steps of a life.
#[derive(Clone, Copy)]
pub enum StepPlan {
    /// This many steps, which the seed chooses.
    Random(u64),
    /// The same with only the first features (groups of steps), so that a seed keeps its steps when more are added.
    Pinned { step_count: u64, feature_count: usize },
    /// The steps with these names. The seed chooses their details.
    Fixed(&'static [&'static str]),
    /// The same for an encrypted database with an archive, whose backups have references.
    FixedWithReferences(&'static [&'static str]),
}

/// Plays the life with this seed. The text of a failure lists its steps.
pub fn run_life(deployment: Deployment, seed: u64, plan: StepPlan) -> Result<EventCounts, String> {
    let mut life =
        LifeSimulation::start(deployment, seed, plan).map_err(|Failure(message)| message)?;
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| life.run_plan(plan)));
    let message = match result {
        Ok(Ok(())) => return Ok(life.event_counts),
        Ok(Err(Failure(message))) => message,
        Err(_) => "a panic, whose message is printed above".to_owned(),
    };
    Err(format!("{deployment:?} life {seed}: {message}\n{}", life.trace.join("\n")))
}

impl LifeSimulation {
    fn start(deployment: Deployment, seed: u64, plan: StepPlan) -> CheckResult<LifeSimulation> {
        let mut rng = SeededRng::new(seed);
        // Names add files and changes of the disk, which would alter the faults of pinned lives.
        let has_named_writes = seed % 2 == 1 && !matches!(plan, StepPlan::Pinned { .. });
        let is_encrypted = rng.chance(1, 4) || matches!(plan, StepPlan::FixedWithReferences(_));
        let master_key_numbers = if is_encrypted { vec![1] } else { Vec::new() };
        let archive = match plan {
            StepPlan::Random(_) | StepPlan::Pinned { .. } => {
                rng.chance(2, 5).then(|| steps::archive::random_settings(&mut rng))
            }
            StepPlan::Fixed(_) => None,
            StepPlan::FixedWithReferences(_) => {
                let backups = "references".to_owned();
                Some(ArchiveSettings { backups, ..steps::archive::random_settings(&mut rng) })
            }
        };
        let trace = vec![format!(
            "     begins with the master keys {master_key_numbers:?}, and {archive:?}"
        )];
        let (bucket, archive) = archive.map(|settings| (Bucket::default(), settings)).unzip();
        let disk = SimDisk::new();
        let clock = SimClock::new(START_US);
        let seed = rng.next_u64();
        let archive = archive.unwrap_or_default();
        let running_db = deployments::start(
            deployment,
            Machine { disk, clock, master_key_numbers, seed, bucket, archive_settings: archive },
        )?;
        let keys = running_db.db().verifier_key()?;
        Ok(LifeSimulation {
            deployment,
            running_db,
            model: Model::default(),
            defences: defences::choose_defences(deployment, &mut rng)?,
            rng,
            true_time_us: START_US,
            clock_wrong_since_us: None,
            database_may_doubt_clock: false,
            backups: Vec::new(),
            verifier_keys: keys,
            lossy_restore_count: 0,
            has_named_writes,
            feed_copy: (FeedCopy::default(), 0),
            last_serial_number: 0,
            trace,
            event_counts: EventCounts::new(),
        })
    }

    fn run_plan(&mut self, plan: StepPlan) -> CheckResult {
        match plan {
            StepPlan::Random(count) => self.run_random_steps(count, usize::MAX)?,
            StepPlan::Pinned { step_count, feature_count } => {
                self.run_random_steps(step_count, feature_count)?
            }
            StepPlan::Fixed(names) | StepPlan::FixedWithReferences(names) => {
                for (number, name) in (1..).zip(names) {
                    let step = steps::all_steps(self.deployment).find(|step| step.name == *name);
                    let step = step.filter(|step| (step.is_possible)(self));
                    self.run_step(
                        number,
                        step.ok_or(Failure(format!("{name:?} is not possible")))?,
                    )?;
                }
            }
        }
        self.trace.push("     at the end, all defences look".to_owned());
        defences::inspect_with_all(self)
    }

    fn run_random_steps(&mut self, count: u64, features_max: usize) -> CheckResult {
        let steps = steps::choose_steps(self.deployment, features_max, &mut self.rng);
        let weighted = steps.iter().flat_map(|step| std::iter::repeat_n(*step, step.weight));
        let weighted: Vec<&Step> = weighted.collect();
        let mut number = 0;
        while number < count {
            let step = self.pick_random(&weighted);
            if (step.is_possible)(self) {
                number += 1;
                self.run_step(number, step)?;
            }
        }
        Ok(())
    }

    fn run_step(&mut self, number: u64, step: &Step) -> CheckResult {
        let day = (self.true_time_us - START_US) / (24 * HOUR_US);
        self.trace.push(format!("{number:>3}. day {day}: {}", step.name));
        self.count_event(step.name);
        self.advance_time(STEP_US);
        (step.run)(self)?;
        checks::check_after_step(self)
    }

    /// The database as its clients use it.
    pub fn db(&self) -> Db {
        self.running_db.db()
    }

    /// The machine that takes the writes.
    pub fn leader_machine(&self) -> Machine {
        self.running_db.machines()[self.running_db.leader_index()].clone()
    }

    /// Adds a detail of the current step to the story.
    pub fn log_detail(&mut self, detail: impl AsRef<str>) {
        self.trace.push(format!("       {}", detail.as_ref()));
    }

    pub fn count_event(&mut self, event: &'static str) {
        *self.event_counts.entry(event).or_default() += 1;
    }

    /// A number that no record, collection or name of this life has had.
    pub fn next_serial_number(&mut self) -> u64 {
        self.last_serial_number += 1;
        self.last_serial_number
    }

    pub fn pick_random<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.rng.next_below(choices.len() as u64) as usize].clone()
    }

    pub fn has_collection(&self) -> bool {
        !self.model.collections.is_empty()
    }

    pub fn has_live_record(&self) -> bool {
        self.model
            .collections
            .values()
            .any(|model_collection| model_collection.live_records().next().is_some())
    }

    /// The name of a live collection.
    pub fn pick_collection(&mut self) -> String {
        self.pick_random(&self.model.collections.keys().cloned().collect::<Vec<_>>())
    }

    /// The collection and the key of a record that is not erased.
    pub fn pick_record(&mut self) -> (String, u64) {
        let collections = self.model.collections.iter();
        let keys = collections.flat_map(|(name, model_collection)| {
            model_collection.live_records().map(|entry| (name.clone(), entry.key))
        });
        self.pick_random(&keys.collect::<Vec<_>>())
    }

    pub fn has_correct_clock(&self) -> bool {
        self.clock_wrong_since_us.is_none()
    }

    /// Advances the true time and all clocks. No background work runs.
    pub fn advance_time(&mut self, duration_us: i64) {
        self.true_time_us += duration_us;
        for machine in self.running_db.machines() {
            machine.clock.advance_us(duration_us.unsigned_abs());
        }
    }

    /// Ends the process on a machine, and starts it again. `change` runs in between.
    pub fn restart(
        &mut self,
        machine_index: usize,
        stop_mode: StopMode,
        mut change: impl FnMut(&mut Machine) -> CheckResult,
    ) -> CheckResult {
        self.log_detail(format!("machine {machine_index}: {stop_mode}"));
        self.database_may_doubt_clock = true;
        let bucket = self.leader_machine().bucket;
        let surviving_content = match &stop_mode {
            StopMode::Close => None,
            StopMode::KilledAt(_, content) => content.clone(),
            StopMode::Kill | StopMode::PowerLoss(..) => bucket.as_ref().map(Bucket::content),
        };
        self.running_db.restart(machine_index, stop_mode, &mut |machine| {
            // A process cannot change objects after it was killed.
            if let Some((bucket, surviving_content)) =
                bucket.as_ref().zip(surviving_content.clone())
            {
                bucket.set_content(surviving_content);
            }
            change(machine)
        })
    }

    /// Corrects each wrong clock as the manual says: the database is closed first.
    pub fn correct_clocks(&mut self) -> CheckResult {
        if self.clock_wrong_since_us.take().is_none() {
            return Ok(());
        }
        let now_us = self.true_time_us;
        for (machine_index, machine) in self.running_db.machines().iter().enumerate() {
            if (machine.clock.wall_us() - now_us).abs() > HOUR_US {
                self.log_detail("the clock is corrected");
                self.restart(machine_index, StopMode::Close, |machine| {
                    machine.clock.set_wall_us(now_us);
                    Ok(())
                })?;
            }
        }
        Ok(())
    }

    /// The next step of an operator whose database doubts a clock that is right.
    pub fn confirm_clock(&mut self) -> CheckResult {
        self.log_detail("the operator confirms the clock");
        self.count_event("clock confirmed");
        let is_clock_confirmed = true;
        self.db().expire(is_clock_confirmed)?;
        self.database_may_doubt_clock = false;
        checks::check_records(self)
    }
}
