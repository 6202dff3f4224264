//! One life: the database, the model, the defences, and the loop that plays steps.

use std::collections::BTreeMap;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Clock;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::{ArchiveSettings, Db};

use crate::checks;
use crate::defences::{self, Watch};
use crate::model::{HOUR_US, Model};
use crate::outcome::{Failure, Outcome};
use crate::sites::{self, Bucket, Content, Ending, Machine, Site, Way};
use crate::steps::{self, Step};

/// 2026-01-01, in microseconds since 1970.
const START_US: i64 = 1_767_225_600_000_000;
/// The time between two steps.
const STEP_US: i64 = 1_000_000;
/// The names of all collections. There are few, so that names are used again.
pub const NAMES: [&str; 2] = ["orders", "eu.users"];

/// How often each event has happened.
pub type Seen = BTreeMap<&'static str, u64>;

/// An earlier state of the database.
#[derive(Clone)]
pub struct Backup {
    /// A disk with the backup folder and the signing keys.
    pub disk: SimDisk,
    pub model: Model,
    /// The archive at that moment, if the backup has reported references.
    pub archive: Option<Content>,
}

pub struct Life {
    pub way: Way,
    pub site: Box<dyn Site>,
    pub model: Model,
    pub dice: SeededRng,
    /// The true time.
    pub now_us: i64,
    /// The true time at which a clock was set wrong, if one is wrong now.
    pub wrong_since_us: Option<i64>,
    /// Whether the database can have a reason to doubt its clock.
    pub may_doubt: bool,
    pub backups: Vec<Backup>,
    pub watches: Vec<Watch>,
    /// All verifier keys that the operator has handed out.
    pub keys: String,
    /// The number of restores that can have lost a part of the history.
    pub losses: u64,
    last_number: u64,
    story: Vec<String>,
    seen: Seen,
}

/// The steps of a life.
#[derive(Clone, Copy)]
pub enum Plan {
    /// This many steps, which the seed chooses.
    Random(u64),
    /// The same with a fixed list of features, so that a seed keeps its story when features are added.
    Pinned(u64),
    /// The steps with these names. The seed chooses their details.
    Fixed(&'static [&'static str]),
    /// The same for an encrypted database with an archive, whose backups have references.
    Referring(&'static [&'static str]),
}

/// Plays the life with this seed. The text of a failure lists its steps.
pub fn play(way: Way, seed: u64, plan: Plan) -> Result<Seen, String> {
    let mut life = Life::begin(way, seed, plan).map_err(|Failure(what)| what)?;
    let lived = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| life.live(plan)));
    let what = match lived {
        Ok(Ok(())) => return Ok(life.seen),
        Ok(Err(Failure(what))) => what,
        Err(_) => "a panic, whose message is printed above".to_owned(),
    };
    Err(format!("{way:?} life {seed}: {what}\n{}", life.story.join("\n")))
}

impl Life {
    fn begin(way: Way, seed: u64, plan: Plan) -> Outcome<Life> {
        let mut dice = SeededRng::new(seed);
        let is_encrypted = dice.chance(1, 4) || matches!(plan, Plan::Referring(_));
        let masters = if is_encrypted { vec![1] } else { Vec::new() };
        let archive = match plan {
            Plan::Random(_) | Plan::Pinned(_) => {
                dice.chance(2, 5).then(|| steps::archive::settings(&mut dice))
            }
            Plan::Fixed(_) => None,
            Plan::Referring(_) => {
                let backups = "references".to_owned();
                Some(ArchiveSettings { backups, ..steps::archive::settings(&mut dice) })
            }
        };
        let story = vec![format!("     begins with the master keys {masters:?}, and {archive:?}")];
        let (bucket, archive) = archive.map(|settings| (Bucket::default(), settings)).unzip();
        let disk = SimDisk::new();
        let clock = SimClock::new(START_US);
        let seed = dice.next_u64();
        let archive = archive.unwrap_or_default();
        let site = sites::start(way, Machine { disk, clock, masters, seed, bucket, archive })?;
        let keys = site.db().verifier_key()?;
        Ok(Life {
            way,
            site,
            model: Model::default(),
            watches: defences::choose(way, &mut dice)?,
            dice,
            now_us: START_US,
            wrong_since_us: None,
            may_doubt: false,
            backups: Vec::new(),
            keys,
            losses: 0,
            last_number: 0,
            story,
            seen: Seen::new(),
        })
    }

    fn live(&mut self, plan: Plan) -> Outcome {
        match plan {
            Plan::Random(count) => self.take_random_steps(count, usize::MAX)?,
            Plan::Pinned(count) => self.take_random_steps(count, steps::PINNED_FEATURES)?,
            Plan::Fixed(names) | Plan::Referring(names) => {
                for (number, name) in (1..).zip(names) {
                    let step = steps::all(self.way).find(|step| step.name == *name);
                    let step = step.filter(|step| (step.is_possible)(self));
                    self.take(number, step.ok_or(Failure(format!("{name:?} is not possible")))?)?;
                }
            }
        }
        self.story.push("     at the end, all defences look".to_owned());
        defences::look_all(self)
    }

    fn take_random_steps(&mut self, count: u64, features_max: usize) -> Outcome {
        let steps = steps::choose(self.way, features_max, &mut self.dice);
        let weighted = steps.iter().flat_map(|step| std::iter::repeat_n(*step, step.weight));
        let weighted: Vec<&Step> = weighted.collect();
        let mut number = 0;
        while number < count {
            let step = self.pick(&weighted);
            if (step.is_possible)(self) {
                number += 1;
                self.take(number, step)?;
            }
        }
        Ok(())
    }

    fn take(&mut self, number: u64, step: &Step) -> Outcome {
        let day = (self.now_us - START_US) / (24 * HOUR_US);
        self.story.push(format!("{number:>3}. day {day}: {}", step.name));
        self.count(step.name);
        self.advance(STEP_US);
        (step.play)(self)?;
        checks::after_step(self)
    }

    /// The database as its clients use it.
    pub fn db(&self) -> Db {
        self.site.db()
    }

    /// The machine that takes the writes.
    pub fn machine(&self) -> Machine {
        self.site.machines()[self.site.leading()].clone()
    }

    /// Adds a detail of the current step to the story.
    pub fn note(&mut self, detail: impl AsRef<str>) {
        self.story.push(format!("       {}", detail.as_ref()));
    }

    pub fn count(&mut self, event: &'static str) {
        *self.seen.entry(event).or_default() += 1;
    }

    /// A number that no record, collection or name of this life has had.
    pub fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.dice.below(choices.len() as u64) as usize].clone()
    }

    pub fn has_collection(&self) -> bool {
        !self.model.logs.is_empty()
    }

    pub fn has_record(&self) -> bool {
        self.model.logs.values().any(|log| log.live().next().is_some())
    }

    /// The name of a live collection.
    pub fn pick_collection(&mut self) -> String {
        self.pick(&self.model.logs.keys().cloned().collect::<Vec<_>>())
    }

    /// The collection and the key of a record that is not erased.
    pub fn pick_record(&mut self) -> (String, u64) {
        let logs = self.model.logs.iter();
        let keys = logs.flat_map(|(name, log)| log.live().map(|entry| (name.clone(), entry.key)));
        self.pick(&keys.collect::<Vec<_>>())
    }

    pub fn has_right_clock(&self) -> bool {
        self.wrong_since_us.is_none()
    }

    /// Advances the true time and all clocks. No background work runs.
    pub fn advance(&mut self, by_us: i64) {
        self.now_us += by_us;
        for machine in self.site.machines() {
            machine.clock.advance_us(by_us.unsigned_abs());
        }
    }

    /// Ends the process on a machine, and starts it again. `change` runs in between.
    pub fn restart(
        &mut self,
        at: usize,
        ending: Ending,
        mut change: impl FnMut(&mut Machine) -> Outcome,
    ) -> Outcome {
        self.note(format!("machine {at}: {ending}"));
        self.may_doubt = true;
        let bucket = self.machine().bucket;
        let left = match &ending {
            Ending::Close => None,
            Ending::KilledAt(_, content) => content.clone(),
            Ending::Kill | Ending::PowerLoss(..) => bucket.as_ref().map(Bucket::content),
        };
        self.site.restart(at, ending, &mut |machine| {
            // A process cannot change objects after it was killed.
            if let Some((bucket, left)) = bucket.as_ref().zip(left.clone()) {
                bucket.replace(left);
            }
            change(machine)
        })
    }

    /// Corrects each wrong clock as the manual says: the database is closed first.
    pub fn correct_clocks(&mut self) -> Outcome {
        if self.wrong_since_us.take().is_none() {
            return Ok(());
        }
        let now_us = self.now_us;
        for (at, machine) in self.site.machines().iter().enumerate() {
            if (machine.clock.wall_us() - now_us).abs() > HOUR_US {
                self.note("the clock is corrected");
                self.restart(at, Ending::Close, |machine| {
                    machine.clock.set_wall_us(now_us);
                    Ok(())
                })?;
            }
        }
        Ok(())
    }

    /// The next step of an operator whose database doubts a clock that is right.
    pub fn confirm_clock(&mut self) -> Outcome {
        self.note("the operator confirms the clock");
        self.count("clock confirmed");
        self.db().expire(true)?;
        self.may_doubt = false;
        checks::records(self)
    }
}
