//! Steps of a life (one simulated history of a database): erasures by key and by person,
//! also interrupted ones.

use std::collections::BTreeSet;

use blockdb::{Code, EraseOptions, Erased, ErasedRevisions};

use super::{Step, restarts};
use crate::check_result::{CheckResult, ensure};
use crate::checks;
use crate::deployments::{DB_FOLDER, Deployment, StopMode};
use crate::life::LifeSimulation;
use crate::model::{ModelRecord, PERSON_COUNT, RecordState, email_address, key_text};

pub const STEPS: &[Step] = &[
    // The number is the weight with which a step is chosen.
    Step::new("erase a key", 4, erase_key).possible_if(LifeSimulation::has_live_record),
    Step::new("erase a person", 2, erase_person).possible_if(LifeSimulation::has_live_record),
    Step::new("an erasure is interrupted", 2, interrupt_erasure)
        .possible_if(LifeSimulation::has_live_record)
        .not_in_cluster(),
];

/// The manual promises a removal within seconds. Each round of background work is this much later than the last one.
const ROUND_INTERVAL_US: i64 = 3_000_000;
const ROUNDS_MAX: usize = 10;

/// Runs an operation that destroys the records of a collection that `is_target` selects. It must be refused if a rule protects
/// one of them, or if `is_under_legal_hold`. Otherwise it must succeed, at the latest when the clock is confirmed. Returns `None` if it
/// was refused.
pub fn attempt_removal<T>(
    life: &mut LifeSimulation,
    name: &str,
    is_target: impl Fn(&ModelRecord) -> bool,
    is_under_legal_hold: bool,
    operation: impl Fn(&LifeSimulation) -> blockdb::Result<T>,
) -> CheckResult<Option<T>> {
    let model_collection = &life.model.collections[name];
    let now_us = life.true_time_us;
    let targets = || model_collection.live_records().filter(|entry| is_target(entry));
    let error = match operation(life) {
        Ok(value) => {
            let protected = targets().find(|entry| model_collection.must_keep(entry, now_us));
            ensure!(
                protected.is_none() && !is_under_legal_hold,
                "a protected record is destroyed: {protected:?}"
            );
            return Ok(Some(value));
        }
        Err(error) if error.code() == Code::Retained => error,
        Err(error) => return Err(error.into()),
    };
    let has_reason = is_under_legal_hold
        || targets().any(|entry| model_collection.may_keep(entry, now_us))
        || model_collection.retain_min_days > 0 && !life.has_correct_clock();
    if has_reason {
        life.log_detail("refused by a rule");
        life.count_event("refused by a rule");
        return Ok(None);
    }
    ensure!(life.database_may_doubt_clock, "no rule protects the records, but: {error}");
    life.confirm_clock()?;
    let has_live_target = life.model.collections[name].live_records().any(&is_target);
    if has_live_target {
        attempt_removal(life, name, is_target, is_under_legal_hold, operation)
    } else {
        Ok(None)
    }
}

/// Erases all revisions of a key.
pub fn erase_all_revisions(
    life: &LifeSimulation,
    name: &str,
    key: u64,
    in_background: bool,
) -> blockdb::Result<Erased> {
    let revisions = ErasedRevisions::All;
    let reason = "a request".to_owned();
    let options = EraseOptions { revisions, reason, in_background };
    life.db().collection(name).erase(&[&key_text(key)], &options)
}

/// The numbers of the records with a key that are not erased.
pub fn live_serial_numbers(life: &LifeSimulation, name: &str, key: u64) -> BTreeSet<u64> {
    let entries = life.model.collections[name].live_records().filter(|entry| entry.key == key);
    entries.map(|entry| entry.serial_number).collect()
}

fn erase_key(life: &mut LifeSimulation) -> CheckResult {
    let (name, key) = life.pick_record();
    let in_background = life.rng.chance(1, 2);
    erase(life, &name, key, in_background)
}

/// Erases a key, unless a rule protects it.
pub fn erase(life: &mut LifeSimulation, name: &str, key: u64, in_background: bool) -> CheckResult {
    life.log_detail(format!("{name}: key {key}, in the background: {in_background}"));
    let operation = |life: &LifeSimulation| erase_all_revisions(life, name, key, in_background);
    let Some(erased) = attempt_removal(life, name, |entry| entry.key == key, false, operation)?
    else {
        return Ok(());
    };
    let numbers = live_serial_numbers(life, name, key);
    ensure!(erased.records == numbers.len() as u64, "{erased:?} for the records {numbers:?}");
    let is_synchronous = !in_background && life.deployment != Deployment::Cluster;
    ensure!(erased.is_removed || !is_synchronous, "the documents are not removed: {erased:?}");
    life.model.mark_erased(&numbers);
    if erased.is_removed {
        checks::check_absent_from_files(&life.leader_machine(), DB_FOLDER, &numbers)?;
        checks::check_absent_from_archive(&life.leader_machine(), &numbers)?;
    }
    Ok(())
}

/// The process is killed during an erasure. After the next start, the operator repeats it and closes the database.
fn interrupt_erasure(life: &mut LifeSimulation) -> CheckResult {
    let (name, key) = life.pick_record();
    life.log_detail(format!("{name}: key {key}"));
    let (result, stop_mode) = restarts::kill_during(life, |life| {
        attempt_removal(
            life,
            &name,
            |entry| entry.key == key,
            false,
            |life| erase_all_revisions(life, &name, key, false),
        )
    });
    if result?.is_none() {
        return Ok(());
    }
    // 0 is the index of the machine. The function could change the machine while it is stopped.
    life.restart(0, stop_mode, |_| Ok(()))?;
    retry_erasure(life, &name, key)?;
    life.model.expect_removal_from_files();
    life.restart(0, StopMode::Close, |_| Ok(()))
}

/// Repeats an erasure whose result is unknown.
pub fn retry_erasure(life: &mut LifeSimulation, name: &str, key: u64) -> CheckResult {
    let numbers = live_serial_numbers(life, name, key);
    let retry = |life: &LifeSimulation| match erase_all_revisions(life, name, key, false) {
        // Nothing knows an erased personal key.
        Err(error) if error.code() == Code::NotFound => Ok(()),
        retry => retry.map(drop),
    };
    if attempt_removal(life, name, |entry| entry.key == key, false, retry)?.is_some() {
        life.model.mark_erased(&numbers);
    }
    Ok(())
}

fn erase_person(life: &mut LifeSimulation) -> CheckResult {
    let person = life.rng.next_below(PERSON_COUNT);
    let reason = format!("request {}", life.next_serial_number());
    life.log_detail(format!("person {person}"));
    // The spelling of an address does not matter.
    let report = life.db().erase_subject(&email_address(person).to_uppercase(), &reason)?;
    let mut target_numbers = BTreeSet::new();
    for model_collection in life
        .model
        .collections
        .values_mut()
        .filter(|model_collection| model_collection.has_data_subject_field)
    {
        let entries =
            model_collection.records.iter_mut().filter(|entry| entry.state != RecordState::Erased);
        for entry in entries.filter(|entry| entry.key % PERSON_COUNT == person) {
            entry.state = RecordState::ErasureRequested;
            target_numbers.insert(entry.serial_number);
        }
    }
    life.model.erasure_requested.extend(&target_numbers);
    checks::check_records(life)?;
    let mut retained_count = 0;
    for model_collection in life.model.collections.values() {
        for entry in model_collection
            .live_records()
            .filter(|entry| target_numbers.contains(&entry.serial_number))
        {
            let has_reason = model_collection.may_keep(entry, life.true_time_us)
                || model_collection.retain_min_days > 0 && life.database_may_doubt_clock;
            ensure!(has_reason, "a record of the person is left: {entry:?}");
            retained_count += 1;
        }
    }
    let retained = report.collections.iter().map(|collection| collection.retained).sum();
    let expected_counts = (target_numbers.len() as u64 - retained_count, retained_count);
    ensure!(
        (report.records(), retained) == expected_counts,
        "erased and kept: {expected_counts:?}, but {report:?}"
    );
    Ok(())
}

/// Lets some seconds pass. Then no object, and no file of any node, may contain a document that was erased before.
pub fn await_erased_documents_removed_from_files(life: &mut LifeSimulation) -> CheckResult {
    let absent_count_before = life.model.numbers_absent_from_files.len();
    life.model.expect_removal_from_files();
    for _ in 0..ROUNDS_MAX {
        let is_clean = |machine| {
            checks::check_absent_from_files(
                &machine,
                DB_FOLDER,
                &life.model.numbers_absent_from_files,
            )
            .is_ok()
                && checks::check_absent_from_archive(
                    &machine,
                    &life.model.numbers_absent_from_files,
                )
                .is_ok()
        };
        if life.model.numbers_absent_from_files.len() == absent_count_before
            || life.running_db.machines().into_iter().all(is_clean)
        {
            break;
        }
        life.advance_time(ROUND_INTERVAL_US);
        life.running_db.run_expiry_and_jobs()?;
    }
    // The check after the step reports the documents that are left.
    Ok(())
}
