//! Runs steps on one machine, in one process after another, and records their effects. Effects are in doubt before a
//! call, and acknowledged after its response.

use blockdb::{
    BlockInfo, Code, Collection, CollectionOptions, Db, EraseOptions, Error, InsertMany, OnError,
    Record,
};

use super::SimMachine;
use super::crash_images::SimCrash;
use super::crash_points::CrashPointRecorder;
use super::history::AckHistory;
use super::model::{ModelEffect, WriteAck};
use super::oracle;
use super::script::{ScriptStep, WorkloadScript};

mod batches;
mod keys;
mod plan;
mod transaction;

use batches::BatchChecker;
use plan::StepPlan;

/// Attempts to open the database before the disk counts as dead. A single fault may cause the first attempt to fail.
const OPEN_ATTEMPTS_MAX: usize = 3;

/// The outcome of a step.
#[derive(Debug)]
pub enum StepOutcome {
    /// The step succeeded, or was refused as the model predicts.
    Done,
    /// The engine reported a disk failure or an error caused by one.
    Failed(Error),
    /// The database cannot be opened at present.
    CannotOpen(Error),
}

/// A running session.
pub struct SimSession {
    /// Disk, clock and settings.
    pub machine: SimMachine,
    /// The acknowledged effects and the calls in doubt.
    pub history: AckHistory,
    /// Replaces a kill by an orderly reopening. Planned faults are attached to the disk, so it must not be replaced.
    pub should_reopen_instead_of_kill: bool,
    /// Set after the disk has lost power. Nothing can be read then, so a failed call stays in doubt.
    pub is_powered_off: bool,
    /// Counts reads as operations that can fail. Reads of the oracle are never counted.
    pub can_reads_fail: bool,
    db: Option<Db>,
    recorder: Option<CrashPointRecorder>,
    open_count: u64,
}

impl SimSession {
    /// Creates a session whose database is not open yet.
    pub fn new(machine: SimMachine, recorder: Option<CrashPointRecorder>) -> Self {
        if let Some(recorder) = &recorder {
            recorder.observe_disk(&machine.disk);
        }
        let history = AckHistory::default();
        SimSession {
            machine,
            history,
            should_reopen_instead_of_kill: false,
            is_powered_off: false,
            can_reads_fail: false,
            db: None,
            recorder,
            open_count: 0,
        }
    }

    /// The open database.
    pub fn db(&self) -> Option<&Db> {
        self.db.as_ref()
    }

    /// Opens the database and runs a whole script. Every engine failure counts as a violation.
    pub fn run(&mut self, script: &WorkloadScript) -> Result<(), String> {
        let violation = |step: usize, failure: String| {
            let description =
                script.steps.get(step).map(|step| format!("{step:?}")).unwrap_or_default();
            format!("{failure}\n  in step {step} of {}: {:.200}", script.name, description)
        };
        match self.open() {
            StepOutcome::Done => {}
            outcome => return Err(violation(0, format!("opening: {outcome:?}"))),
        }
        for (index, step) in script.steps.iter().enumerate() {
            if let Some(recorder) = &self.recorder {
                recorder.begin_step(index);
            }
            match self.run_step(step).map_err(|failure| violation(index, failure))? {
                StepOutcome::Done => {}
                outcome => return Err(violation(index, format!("without any fault: {outcome:?}"))),
            }
        }
        if let Some(recorder) = &self.recorder {
            recorder.record_crash_point(&self.machine.disk, None);
            self.machine.disk.set_observer(None);
        }
        Ok(())
    }

    /// Opens the database, with retries.
    pub fn open(&mut self) -> StepOutcome {
        self.publish_history_to_recorder();
        self.machine.disk.set_reads_can_fail(self.can_reads_fail);
        for attempt in 1.. {
            self.open_count += 1;
            let machine = self.machine.with_disk(self.machine.disk.clone(), self.open_count);
            match machine.with_master_keys(&self.history).open() {
                Ok(db) => {
                    self.db = Some(db);
                    break;
                }
                Err(error) if attempt >= OPEN_ATTEMPTS_MAX => {
                    return StepOutcome::CannotOpen(error);
                }
                Err(_) => {}
            }
        }
        self.history.was_ever_opened = true;
        self.publish_history_to_recorder();
        StepOutcome::Done
    }

    fn publish_history_to_recorder(&self) {
        if let Some(recorder) = &self.recorder {
            recorder.publish_history(&self.history);
        }
    }

    /// Runs one step. `Err` reports a violation of the engine's contract.
    pub fn run_step(&mut self, step: &ScriptStep) -> Result<StepOutcome, String> {
        self.machine.clock.advance_us(1_000);
        let Some(db) = self.db.clone() else { return Err("the session is over".to_owned()) };
        let outcome = match step {
            ScriptStep::AdvanceClock { ms } => {
                self.machine.clock.advance_us(ms * 1_000);
                return Ok(StepOutcome::Done);
            }
            ScriptStep::ClockJump { seconds } => {
                self.machine.clock.advance_wall_us(seconds * 1_000_000);
                return Ok(StepOutcome::Done);
            }
            ScriptStep::Reopen => return self.reopen(db),
            ScriptStep::Kill if self.should_reopen_instead_of_kill => return self.reopen(db),
            ScriptStep::Kill => return self.kill(db),
            ScriptStep::RotateMemtable { name } => to_outcome(db.rotate_memtable(name)),
            ScriptStep::RunBackground => to_outcome(db.run_background()),
            ScriptStep::MakeRestartPoint | ScriptStep::WaitForBackgroundWork => {
                let result = match step {
                    ScriptStep::WaitForBackgroundWork => db.wait_until_idle(),
                    _ => db.make_restart_point(),
                };
                if result.is_ok() {
                    self.history.mark_durable();
                }
                to_outcome(result)
            }
            ScriptStep::Seal { name } => return self.seal(&db.collection(name)),
            ScriptStep::ReopenWithKey { master_key_number } => {
                return self.reopen_with_key(db, *master_key_number);
            }
            ScriptStep::Encrypt => self.encrypt(&db)?,
            ScriptStep::ChangeMasterKey { master_key_number } => {
                self.change_key(&db, *master_key_number)
            }
            _ => return self.write(&db, step),
        };
        self.publish_history_to_recorder();
        Ok(outcome)
    }

    fn write(&mut self, db: &Db, step: &ScriptStep) -> Result<StepOutcome, String> {
        let plan = StepPlan::predict(step, &self.history.visible_state());
        if let ScriptStep::Transaction { writes, should_roll_back } = step {
            return self.transaction(db, plan, writes, *should_roll_back);
        }
        self.mark_in_doubt(&plan);
        let result = self.make_call(db, step, &plan)?;
        let is_durable = matches!(step, ScriptStep::Erase { .. }) && result.is_ok();
        // `make_call` has already acknowledged records, for each call or batch.
        let acknowledged_count = match (step, &result) {
            (ScriptStep::InsertMany { .. }, _) => {
                plan.batches.last().map_or(0, |last| last.effect_range.end)
            }
            (ScriptStep::Insert { .. } | ScriptStep::Put { .. }, Ok(())) => plan.effects.len(),
            _ => 0,
        };
        let outcome = self.check_result(db, result, &plan, acknowledged_count)?;
        if is_durable && !plan.effects.is_empty() {
            // An erasure syncs the log in every mode.
            self.history.mark_durable();
            self.publish_history_to_recorder();
        }
        Ok(outcome)
    }

    /// Records the effects of a call that is about to be made.
    fn mark_in_doubt(&mut self, plan: &StepPlan) {
        if !plan.effects.is_empty() {
            self.history.in_doubt_calls.push(plan.effects.clone());
            self.publish_history_to_recorder();
        }
    }

    /// Compares a response with the plan. The first `acknowledged_count` effects are already acknowledged.
    fn check_result(
        &mut self,
        db: &Db,
        result: Result<(), Error>,
        plan: &StepPlan,
        acknowledged_count: usize,
    ) -> Result<StepOutcome, String> {
        let outcome = match (result, plan.refusal_code) {
            (Ok(()), Some(code)) => Err(format!("expected {}, but it succeeded", code.as_str())),
            (Err(error), None) => self.handle_failure(db, error),
            (Err(error), Some(code)) if error.code() != code => self.handle_failure(db, error),
            // The call succeeded, or was refused after the planned effects.
            _ => {
                if !plan.effects[acknowledged_count..].is_empty() {
                    self.history
                        .acknowledge(&plan.effects[acknowledged_count..], self.machine.durability);
                }
                Ok(StepOutcome::Done)
            }
        };
        self.publish_history_to_recorder();
        outcome
    }

    /// Makes the call and checks its response. Records are acknowledged for each call or batch.
    fn make_call(
        &mut self,
        db: &Db,
        step: &ScriptStep,
        plan: &StepPlan,
    ) -> Result<Result<(), Error>, String> {
        match step {
            ScriptStep::Create { name, settings } => {
                let options =
                    settings.iter().fold(CollectionOptions::new(), |options, (key, value)| {
                        options.set(key, value.clone())
                    });
                Ok(db.create_collection(name, options).map(drop))
            }
            ScriptStep::Configure { name, settings } => {
                Ok(db.collection(name).configure(settings).map(drop))
            }
            ScriptStep::Drop { name, purge } => Ok(db.drop_collection(name, *purge).map(drop)),
            ScriptStep::Erase { name, keys, revisions, in_background } => {
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                let options = EraseOptions {
                    revisions: *revisions,
                    reason: "request 17".to_owned(),
                    in_background: *in_background,
                };
                plan.check_erased(db.collection(name).erase(&keys, &options), *in_background)
            }
            ScriptStep::Insert { name, key, body } => {
                let write_result = db.collection(name).insert((key.clone(), body.clone()));
                self.acknowledge_record(plan, write_result)
            }
            ScriptStep::Put { name, key, body, expected_revision } => {
                let write_result = db.collection(name).put(key, body.clone(), *expected_revision);
                self.acknowledge_record(plan, write_result)
            }
            ScriptStep::InsertMany { name, items, batch_size, should_skip_refused } => {
                let on_error = if *should_skip_refused { OnError::Skip } else { OnError::Stop };
                let options = InsertMany { batch: *batch_size, on_error };
                let mut batches =
                    BatchChecker { session: self, plan, report_count: 0, mismatch: None };
                let write_result = db.collection(name).insert_many_with(
                    items.iter().cloned(),
                    options,
                    &mut |processed, result| batches.check_progress(processed, result),
                );
                match batches.mismatch {
                    Some(mismatch) => Err(mismatch),
                    None => Ok(write_result.map(drop)),
                }
            }
            _ => Ok(Ok(())),
        }
    }

    fn acknowledge_record(
        &mut self,
        plan: &StepPlan,
        result: Result<Record, Error>,
    ) -> Result<Result<(), Error>, String> {
        let record = match result {
            Ok(record) => record,
            Err(error) => return Ok(Err(error)),
        };
        let mut effects = plan.effects.clone();
        if let Some(ModelEffect::Append { entries, .. }) = effects.last_mut() {
            let entry = &mut entries[0];
            if (&record.key, record.revision, &record.document)
                != (&entry.key, entry.revision, &entry.body)
            {
                return Err(format!("the answer is {record:?}, expected was {entry:?}"));
            }
            entry.ack = Some(WriteAck { seq: record.seq, timestamp: Some(record.timestamp) });
        }
        self.history.acknowledge(&effects, self.machine.durability);
        Ok(Ok(()))
    }

    /// Handles a failed call. Effects that a reader can see have happened; the rest stays in doubt.
    fn handle_failure(&mut self, db: &Db, error: Error) -> Result<StepOutcome, String> {
        if self.is_powered_off {
            return Ok(StepOutcome::Failed(error));
        }
        let in_doubt = self.history.in_doubt_calls.last().cloned().unwrap_or_default();
        let visible = self.history.visible_state();
        let states = (0..=in_doubt.len()).map(|count| visible.with_effects(&in_doubt[..count]));
        let mut first_mismatch = None;
        for (count, state) in states.enumerate() {
            match self.without_read_faults(|_| oracle::compare_with_model(db, &state)) {
                Ok(()) => {
                    if count > 0 {
                        self.history.acknowledge(&in_doubt[..count], self.machine.durability);
                        self.history.in_doubt_calls.push(in_doubt[count..].to_vec());
                    }
                    return Ok(StepOutcome::Failed(error));
                }
                Err(failure) => first_mismatch = first_mismatch.or(Some(failure)),
            }
        }
        Err(format!(
            "after {error}, readers see neither the old state nor the new: {first_mismatch:?}"
        ))
    }

    fn seal(&mut self, collection: &Collection) -> Result<StepOutcome, String> {
        let name = collection.name().to_owned();
        let model = self.history.visible_state();
        let result = collection.seal();
        let newest = match (result, model.collections.get(&name)) {
            (Ok(newest), Some(_)) => newest,
            (Ok(_), None) => return Err(format!("sealed {name}, which does not exist")),
            (Err(error), None) if error.code() == Code::CollectionNotFound => {
                return Ok(StepOutcome::Done);
            }
            (Err(error), _) => return Ok(StepOutcome::Failed(error)),
        };
        self.history.mark_durable_through_last_change_of(&name);
        if let Some(newest) = newest {
            self.without_read_faults(|session| session.record_blocks(collection, newest.id + 1))?;
        }
        self.publish_history_to_recorder();
        Ok(StepOutcome::Done)
    }

    /// Records the headers of the first `count` blocks of a collection.
    fn record_blocks(&mut self, collection: &Collection, count: u64) -> Result<(), String> {
        let Some(known) = self.history.durable.collections.get(collection.name()) else {
            return Ok(());
        };
        let mut blocks: Vec<BlockInfo> = known.returned_blocks.clone();
        for id in blocks.len() as u64..count {
            blocks.push(collection.block(id).map_err(|error| format!("block {id}: {error}"))?);
        }
        self.history.record_blocks(collection.name(), &blocks);
        Ok(())
    }

    fn record_all_blocks(&mut self) -> Result<(), String> {
        let Some(db) = self.db.clone() else { return Ok(()) };
        for info in db.collections("").map_err(|error| format!("collections: {error}"))? {
            self.record_blocks(&db.collection(&info.name), info.blocks)?;
        }
        self.publish_history_to_recorder();
        Ok(())
    }

    fn reopen(&mut self, db: Db) -> Result<StepOutcome, String> {
        let close_result = db.close();
        self.db = None;
        if close_result.is_ok() {
            self.history.mark_durable();
        }
        drop(db);
        if let outcome @ StepOutcome::CannotOpen(_) = self.open() {
            return Ok(outcome);
        }
        self.history.mark_durable();
        self.without_read_faults(|session| {
            session.check_and_resolve_in_doubt_writes()?;
            session.record_all_blocks()
        })?;
        match close_result {
            Ok(()) => Ok(StepOutcome::Done),
            Err(error) => Ok(StepOutcome::Failed(error)),
        }
    }

    fn kill(&mut self, db: Db) -> Result<StepOutcome, String> {
        let old = self.machine.disk.clone();
        self.machine.disk = old.process_crash_image();
        old.set_observer(None);
        if let Some(recorder) = &self.recorder {
            recorder.observe_disk(&self.machine.disk);
        }
        self.db = None;
        drop(db);
        if let outcome @ StepOutcome::CannotOpen(_) = self.open() {
            return Ok(outcome);
        }
        self.history.mark_durable();
        self.without_read_faults(|session| {
            session.check_and_resolve_in_doubt_writes()?;
            session.record_all_blocks()
        })?;
        Ok(StepOutcome::Done)
    }

    /// Restarts the machine after a power loss. The database must open without repair and show a state that its history
    /// allows. That state is the expected one from then on.
    pub fn reboot(&mut self, crash: SimCrash) -> Result<(), String> {
        let old = self.machine.disk.clone();
        self.machine.disk = crash.image_of(&old);
        self.is_powered_off = false;
        self.db = None;
        if let StepOutcome::CannotOpen(error) = self.open() {
            return Err(format!("it does not open after {crash}: {error}"));
        }
        let Some(db) = self.db.clone() else { return Ok(()) };
        let recovered = oracle::find_matching_state(&db, &self.history)
            .map_err(|failure| format!("after {crash}: {failure}"))?;
        oracle::verify(&db).map_err(|failure| format!("after {crash}: {failure}"))?;
        self.history = self.history.after_crash(recovered);
        self.publish_history_to_recorder();
        self.record_all_blocks()
    }

    /// Reads from the database without counting the operations.
    fn without_read_faults<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        self.machine.disk.set_reads_can_fail(false);
        let result = read(self);
        self.machine.disk.set_reads_can_fail(self.can_reads_fail);
        result
    }

    /// Checks that readers see the acknowledged state. One additional call may be visible if it was in doubt when the
    /// database was reopened. It then counts as applied.
    pub fn check_and_resolve_in_doubt_writes(&mut self) -> Result<(), String> {
        let Some(db) = self.db.clone() else { return Ok(()) };
        let recovered = oracle::find_matching_state(&db, &self.history)?;
        if !self.history.in_doubt_calls.is_empty() {
            self.history.durable = recovered;
            self.history.unsynced.clear();
            self.history.in_doubt_calls.clear();
            self.publish_history_to_recorder();
        }
        Ok(())
    }

    /// Checks that readers of the running process see exactly the acknowledged state.
    pub fn check_reads(&self) -> Result<(), String> {
        match &self.db {
            Some(db) => oracle::compare_with_model(db, &self.history.visible_state()),
            None => Ok(()),
        }
    }

    /// Ends the session without closing the database. The disk keeps its current state.
    pub fn end_without_close(mut self) -> (SimMachine, AckHistory) {
        let disk = self.machine.disk.process_crash_image();
        self.machine.disk.set_observer(None);
        self.db = None;
        (SimMachine { disk, ..self.machine.clone() }, std::mem::take(&mut self.history))
    }
}

fn to_outcome(result: Result<(), Error>) -> StepOutcome {
    match result {
        Ok(()) => StepOutcome::Done,
        Err(error) if error.code() == Code::CollectionNotFound => StepOutcome::Done,
        Err(error) => StepOutcome::Failed(error),
    }
}
