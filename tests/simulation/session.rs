//! Runs steps on one machine, in one process after another, and records their effects. Effects are in doubt before a
//! call, and acknowledged after its response.

use blockdb::{
    BlockInfo, Code, Collection, CollectionOptions, Db, EraseOptions, Error, InsertMany, OnError,
    Record,
};

use super::Machine;
use super::history::History;
use super::images::Crash;
use super::model::{Effect, Receipt};
use super::moments::Recorder;
use super::oracle;
use super::script::{Script, Step};

mod batches;
mod keys;
mod plan;
mod transaction;

use batches::Batches;
use plan::Plan;

/// Attempts to open the database before the disk counts as dead. A single fault may cause the first attempt to fail.
const OPENINGS_TRIED: usize = 3;

/// The outcome of a step.
#[derive(Debug)]
pub enum Outcome {
    /// The step succeeded, or was refused as the model predicts.
    Done,
    /// The engine reported a disk failure or an error caused by one.
    Failed(Error),
    /// The database cannot be opened at present.
    Dead(Error),
}

/// A running session.
pub struct Session {
    /// Disk, clock and settings.
    pub machine: Machine,
    /// The acknowledged effects and the calls in doubt.
    pub history: History,
    /// Replaces a kill by an orderly reopening. Planned faults are attached to the disk, so it must not be replaced.
    pub keep_disk: bool,
    /// Set after the disk has lost power. Nothing can be read then, so a failed call stays in doubt.
    pub blind: bool,
    /// Counts reads as operations that can fail. Reads of the oracle are never counted.
    pub reads_fail: bool,
    db: Option<Db>,
    recorder: Option<Recorder>,
    openings: u64,
}

impl Session {
    /// Creates a session whose database is not open yet.
    pub fn new(machine: Machine, recorder: Option<Recorder>) -> Self {
        if let Some(recorder) = &recorder {
            recorder.watch(&machine.disk);
        }
        let history = History::default();
        Session {
            machine,
            history,
            keep_disk: false,
            blind: false,
            reads_fail: false,
            db: None,
            recorder,
            openings: 0,
        }
    }

    /// The open database.
    pub fn db(&self) -> Option<&Db> {
        self.db.as_ref()
    }

    /// Opens the database and runs a whole script. Every engine failure counts as a violation.
    pub fn run(&mut self, script: &Script) -> Result<(), String> {
        let violation = |step: usize, what: String| {
            let shown = script.steps.get(step).map(|step| format!("{step:?}")).unwrap_or_default();
            format!("{what}\n  in step {step} of {}: {:.200}", script.name, shown)
        };
        match self.open() {
            Outcome::Done => {}
            outcome => return Err(violation(0, format!("opening: {outcome:?}"))),
        }
        for (index, step) in script.steps.iter().enumerate() {
            if let Some(recorder) = &self.recorder {
                recorder.begin_step(index);
            }
            match self.perform(step).map_err(|what| violation(index, what))? {
                Outcome::Done => {}
                outcome => return Err(violation(index, format!("without any fault: {outcome:?}"))),
            }
        }
        if let Some(recorder) = &self.recorder {
            recorder.take(&self.machine.disk, None);
            self.machine.disk.observe(None);
        }
        Ok(())
    }

    /// Opens the database, with retries.
    pub fn open(&mut self) -> Outcome {
        self.publish();
        self.machine.disk.count_reads(self.reads_fail);
        for attempt in 1.. {
            self.openings += 1;
            let machine = self.machine.with_disk(self.machine.disk.clone(), self.openings);
            match machine.with_masters(&self.history).open() {
                Ok(db) => {
                    self.db = Some(db);
                    break;
                }
                Err(error) if attempt >= OPENINGS_TRIED => return Outcome::Dead(error),
                Err(_) => {}
            }
        }
        self.history.exists = true;
        self.publish();
        Outcome::Done
    }

    fn publish(&self) {
        if let Some(recorder) = &self.recorder {
            recorder.publish(&self.history);
        }
    }

    /// Runs one step. `Err` reports a violation of the engine's contract.
    pub fn perform(&mut self, step: &Step) -> Result<Outcome, String> {
        self.machine.clock.advance_us(1_000);
        let Some(db) = self.db.clone() else { return Err("the session is over".to_owned()) };
        let outcome = match step {
            Step::Elapse { ms } => {
                self.machine.clock.advance_us(ms * 1_000);
                return Ok(Outcome::Done);
            }
            Step::Jump { seconds } => {
                self.machine.clock.advance_wall_us(seconds * 1_000_000);
                return Ok(Outcome::Done);
            }
            Step::Reopen => return self.reopen(db),
            Step::Kill if self.keep_disk => return self.reopen(db),
            Step::Kill => return self.kill(db),
            Step::Rotate { name } => internal(db.rotate(name)),
            Step::Background => internal(db.run_background()),
            Step::RestartPoint | Step::Settle => {
                let done = match step {
                    Step::Settle => db.settle(),
                    _ => db.make_restart_point(),
                };
                if done.is_ok() {
                    self.history.settle();
                }
                internal(done)
            }
            Step::Seal { name } => return self.seal(&db.collection(name)),
            Step::GiveKey { master } => return self.give_key(db, *master),
            Step::Encrypt => self.encrypt(&db)?,
            Step::ChangeKey { master } => self.change_key(&db, *master),
            _ => return self.write(&db, step),
        };
        self.publish();
        Ok(outcome)
    }

    fn write(&mut self, db: &Db, step: &Step) -> Result<Outcome, String> {
        let plan = Plan::of(step, &self.history.visible());
        if let Step::Transaction { writes, rolls_back } = step {
            return self.transaction(db, plan, writes, *rolls_back);
        }
        self.doubt(&plan);
        let answer = self.call(db, step, &plan)?;
        let is_durable = matches!(step, Step::Erase { .. }) && answer.is_ok();
        // `call` has already acknowledged records, for each call or batch.
        let known = match (step, &answer) {
            (Step::InsertMany { .. }, _) => plan.batches.last().map_or(0, |last| last.effects.end),
            (Step::Insert { .. } | Step::Put { .. }, Ok(())) => plan.effects.len(),
            _ => 0,
        };
        let outcome = self.conclude(db, answer, &plan, known)?;
        if is_durable && !plan.effects.is_empty() {
            // An erasure syncs the log in every mode.
            self.history.settle();
            self.publish();
        }
        Ok(outcome)
    }

    /// Records the effects of a call that is about to be made.
    fn doubt(&mut self, plan: &Plan) {
        if !plan.effects.is_empty() {
            self.history.doubts.push(plan.effects.clone());
            self.publish();
        }
    }

    /// Compares a response with the plan. The first `known` effects are already acknowledged.
    fn conclude(
        &mut self,
        db: &Db,
        answer: Result<(), Error>,
        plan: &Plan,
        known: usize,
    ) -> Result<Outcome, String> {
        let outcome = match (answer, plan.refusal) {
            (Ok(()), Some(code)) => Err(format!("expected {}, but it succeeded", code.as_str())),
            (Err(error), None) => self.failed(db, error),
            (Err(error), Some(code)) if error.code() != code => self.failed(db, error),
            // The call succeeded, or was refused after the planned effects.
            _ => {
                if !plan.effects[known..].is_empty() {
                    self.history.acknowledge(&plan.effects[known..], self.machine.durability);
                }
                Ok(Outcome::Done)
            }
        };
        self.publish();
        outcome
    }

    /// Makes the call and checks its response. Records are acknowledged for each call or batch.
    fn call(&mut self, db: &Db, step: &Step, plan: &Plan) -> Result<Result<(), Error>, String> {
        match step {
            Step::Create { name, settings } => {
                let options =
                    settings.iter().fold(CollectionOptions::new(), |options, (key, value)| {
                        options.set(key, value.clone())
                    });
                Ok(db.create_collection(name, options).map(drop))
            }
            Step::Configure { name, settings } => {
                Ok(db.collection(name).configure(settings).map(drop))
            }
            Step::Drop { name, purge } => Ok(db.drop_collection(name, *purge).map(drop)),
            Step::Erase { name, keys, revisions, later } => {
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                let options = EraseOptions {
                    revisions: *revisions,
                    reason: "request 17".to_owned(),
                    in_background: *later,
                };
                plan.check_erased(db.collection(name).erase(&keys, &options), *later)
            }
            Step::Insert { name, key, body } => {
                let answer = db.collection(name).insert((key.clone(), body.clone()));
                self.note_record(plan, answer)
            }
            Step::Put { name, key, body, expect } => {
                let answer = db.collection(name).put(key, body.clone(), *expect);
                self.note_record(plan, answer)
            }
            Step::InsertMany { name, items, batch, skip } => {
                let on_error = if *skip { OnError::Skip } else { OnError::Stop };
                let options = InsertMany { batch: *batch, on_error };
                let mut batches = Batches { session: self, plan, done: 0, fault: None };
                let answer = db.collection(name).insert_many_with(
                    items.iter().cloned(),
                    options,
                    &mut |dealt_with, result| batches.note(dealt_with, result),
                );
                match batches.fault {
                    Some(fault) => Err(fault),
                    None => Ok(answer.map(drop)),
                }
            }
            _ => Ok(Ok(())),
        }
    }

    fn note_record(
        &mut self,
        plan: &Plan,
        answer: Result<Record, Error>,
    ) -> Result<Result<(), Error>, String> {
        let record = match answer {
            Ok(record) => record,
            Err(error) => return Ok(Err(error)),
        };
        let mut effects = plan.effects.clone();
        if let Some(Effect::Append { entries, .. }) = effects.last_mut() {
            let entry = &mut entries[0];
            if (&record.key, record.revision, &record.document)
                != (&entry.key, entry.revision, &entry.body)
            {
                return Err(format!("the answer is {record:?}, expected was {entry:?}"));
            }
            entry.receipt = Some(Receipt { seq: record.seq, timestamp: Some(record.timestamp) });
        }
        self.history.acknowledge(&effects, self.machine.durability);
        Ok(Ok(()))
    }

    /// Handles a failed call. Effects that a reader can see have happened; the rest stays in doubt.
    fn failed(&mut self, db: &Db, error: Error) -> Result<Outcome, String> {
        if self.blind {
            return Ok(Outcome::Failed(error));
        }
        let doubted = self.history.doubts.last().cloned().unwrap_or_default();
        let visible = self.history.visible();
        let states = (0..=doubted.len()).map(|count| visible.with(&doubted[..count]));
        let mut first = None;
        for (count, state) in states.enumerate() {
            match self.quietly(|_| oracle::compare(db, &state)) {
                Ok(()) => {
                    if count > 0 {
                        self.history.acknowledge(&doubted[..count], self.machine.durability);
                        self.history.doubts.push(doubted[count..].to_vec());
                    }
                    return Ok(Outcome::Failed(error));
                }
                Err(what) => first = first.or(Some(what)),
            }
        }
        Err(format!("after {error}, readers see neither the old state nor the new: {first:?}"))
    }

    fn seal(&mut self, collection: &Collection) -> Result<Outcome, String> {
        let name = collection.name().to_owned();
        let known = self.history.visible();
        let answer = collection.seal();
        let newest = match (answer, known.collections.get(&name)) {
            (Ok(newest), Some(_)) => newest,
            (Ok(_), None) => return Err(format!("sealed {name}, which does not exist")),
            (Err(error), None) if error.code() == Code::CollectionNotFound => {
                return Ok(Outcome::Done);
            }
            (Err(error), _) => return Ok(Outcome::Failed(error)),
        };
        self.history.settle_through(&name);
        if let Some(newest) = newest {
            self.quietly(|session| session.note_blocks(collection, newest.id + 1))?;
        }
        self.publish();
        Ok(Outcome::Done)
    }

    /// Records the headers of the first `count` blocks of a collection.
    fn note_blocks(&mut self, collection: &Collection, count: u64) -> Result<(), String> {
        let Some(known) = self.history.floor.collections.get(collection.name()) else {
            return Ok(());
        };
        let mut blocks: Vec<BlockInfo> = known.blocks.clone();
        for id in blocks.len() as u64..count {
            blocks.push(collection.block(id).map_err(|error| format!("block {id}: {error}"))?);
        }
        self.history.note_blocks(collection.name(), &blocks);
        Ok(())
    }

    fn note_all_blocks(&mut self) -> Result<(), String> {
        let Some(db) = self.db.clone() else { return Ok(()) };
        for info in db.collections("").map_err(|error| format!("collections: {error}"))? {
            self.note_blocks(&db.collection(&info.name), info.blocks)?;
        }
        self.publish();
        Ok(())
    }

    fn reopen(&mut self, db: Db) -> Result<Outcome, String> {
        let closed = db.close();
        self.db = None;
        if closed.is_ok() {
            self.history.settle();
        }
        drop(db);
        if let dead @ Outcome::Dead(_) = self.open() {
            return Ok(dead);
        }
        self.history.settle();
        self.quietly(|session| {
            session.check_all()?;
            session.note_all_blocks()
        })?;
        match closed {
            Ok(()) => Ok(Outcome::Done),
            Err(error) => Ok(Outcome::Failed(error)),
        }
    }

    fn kill(&mut self, db: Db) -> Result<Outcome, String> {
        let old = self.machine.disk.clone();
        self.machine.disk = old.process_crash_image();
        old.observe(None);
        if let Some(recorder) = &self.recorder {
            recorder.watch(&self.machine.disk);
        }
        self.db = None;
        drop(db);
        if let dead @ Outcome::Dead(_) = self.open() {
            return Ok(dead);
        }
        self.history.settle();
        self.quietly(|session| {
            session.check_all()?;
            session.note_all_blocks()
        })?;
        Ok(Outcome::Done)
    }

    /// Restarts the machine after a power loss. The database must open without repair and show a state that its history
    /// allows. That state is the expected one from then on.
    pub fn reboot(&mut self, crash: Crash) -> Result<(), String> {
        let old = self.machine.disk.clone();
        self.machine.disk = crash.of(&old);
        self.blind = false;
        self.db = None;
        if let Outcome::Dead(error) = self.open() {
            return Err(format!("it does not open after {crash}: {error}"));
        }
        let Some(db) = self.db.clone() else { return Ok(()) };
        let found = oracle::find_state(&db, &self.history)
            .map_err(|what| format!("after {crash}: {what}"))?;
        oracle::verify(&db).map_err(|what| format!("after {crash}: {what}"))?;
        self.history = self.history.after_crash(found);
        self.publish();
        self.note_all_blocks()
    }

    /// Reads from the database without counting the operations.
    fn quietly<T>(&mut self, look: impl FnOnce(&mut Self) -> T) -> T {
        self.machine.disk.count_reads(false);
        let seen = look(self);
        self.machine.disk.count_reads(self.reads_fail);
        seen
    }

    /// Checks that readers see the acknowledged state. One additional call may be visible if it was in doubt when the
    /// database was reopened. It then counts as applied.
    pub fn check_all(&mut self) -> Result<(), String> {
        let Some(db) = self.db.clone() else { return Ok(()) };
        let found = oracle::find_state(&db, &self.history)?;
        if !self.history.doubts.is_empty() {
            self.history.floor = found;
            self.history.after.clear();
            self.history.doubts.clear();
            self.publish();
        }
        Ok(())
    }

    /// Checks that readers of the running process see exactly the acknowledged state.
    pub fn check_reads(&self) -> Result<(), String> {
        match &self.db {
            Some(db) => oracle::compare(db, &self.history.visible()),
            None => Ok(()),
        }
    }

    /// Ends the session without closing the database. The disk keeps its current state.
    pub fn abandon(mut self) -> (Machine, History) {
        let disk = self.machine.disk.process_crash_image();
        self.machine.disk.observe(None);
        self.db = None;
        (Machine { disk, ..self.machine.clone() }, std::mem::take(&mut self.history))
    }
}

fn internal(done: Result<(), Error>) -> Outcome {
    match done {
        Ok(()) => Outcome::Done,
        Err(error) if error.code() == Code::CollectionNotFound => Outcome::Done,
        Err(error) => Outcome::Failed(error),
    }
}
