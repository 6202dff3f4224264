//! Erasures by key and by person, also interrupted ones.

use std::collections::BTreeSet;

use blockdb::{Code, EraseOptions, Erased, ErasedRevisions};

use super::{Step, restarts};
use crate::checks;
use crate::life::Life;
use crate::model::{Entry, Fate, PEOPLE, address, key_text};
use crate::outcome::{Outcome, require};
use crate::sites::{Ending, FOLDER, Way};

pub const STEPS: &[Step] = &[
    Step::new("erase a key", 4, erase_key).when(Life::has_record),
    Step::new("erase a person", 2, erase_person).when(Life::has_record),
    Step::new("an erasure is interrupted", 2, interrupt).when(Life::has_record).not_in_cluster(),
];

/// The manual promises a removal within seconds. Each round of background work is this much later than the last one.
const ROUND_US: i64 = 3_000_000;
const ROUNDS_MAX: usize = 10;

/// Runs an operation that destroys the records of a collection that `is_meant` selects. It must be refused if a rule protects
/// one of them, or if `is_held`. Otherwise it must succeed, at the latest when the clock is confirmed. Returns `None` if it
/// was refused.
pub fn destroy<T>(
    life: &mut Life,
    name: &str,
    is_meant: impl Fn(&Entry) -> bool,
    is_held: bool,
    act: impl Fn(&Life) -> blockdb::Result<T>,
) -> Outcome<Option<T>> {
    let log = &life.model.logs[name];
    let now_us = life.now_us;
    let meant = || log.live().filter(|entry| is_meant(entry));
    let error = match act(life) {
        Ok(done) => {
            let protected = meant().find(|entry| log.must_keep(entry, now_us));
            require!(protected.is_none() && !is_held, "a protected record is destroyed: {protected:?}");
            return Ok(Some(done));
        }
        Err(error) if error.code() == Code::Retained => error,
        Err(error) => return Err(error.into()),
    };
    let has_reason = is_held
        || meant().any(|entry| log.may_keep(entry, now_us))
        || log.min_days > 0 && !life.has_right_clock();
    if has_reason {
        life.note("refused by a rule");
        life.count("refused by a rule");
        return Ok(None);
    }
    require!(life.may_doubt, "no rule protects the records, but: {error}");
    life.confirm_clock()?;
    let has_any = life.model.logs[name].live().any(&is_meant);
    match has_any {
        true => destroy(life, name, is_meant, is_held, act),
        false => Ok(None),
    }
}

/// Erases all revisions of a key.
pub fn call(life: &Life, name: &str, key: u64, in_background: bool) -> blockdb::Result<Erased> {
    let revisions = ErasedRevisions::All;
    let reason = "a request".to_owned();
    let options = EraseOptions { revisions, reason, in_background };
    life.db().collection(name).erase(&[&key_text(key)], &options)
}

/// The numbers of the records with a key that are not erased.
pub fn numbers_of(life: &Life, name: &str, key: u64) -> BTreeSet<u64> {
    let entries = life.model.logs[name].live().filter(|entry| entry.key == key);
    entries.map(|entry| entry.number).collect()
}

fn erase_key(life: &mut Life) -> Outcome {
    let (name, key) = life.pick_record();
    let in_background = life.dice.chance(1, 2);
    erase(life, &name, key, in_background)
}

/// Erases a key, unless a rule protects it.
pub fn erase(life: &mut Life, name: &str, key: u64, in_background: bool) -> Outcome {
    life.note(format!("{name}: key {key}, in the background: {in_background}"));
    let act = |life: &Life| call(life, name, key, in_background);
    let Some(erased) = destroy(life, name, |entry| entry.key == key, false, act)? else {
        return Ok(());
    };
    let numbers = numbers_of(life, name, key);
    require!(erased.records == numbers.len() as u64, "{erased:?} for the records {numbers:?}");
    let is_awaited = !in_background && life.way != Way::Cluster;
    require!(erased.is_removed || !is_awaited, "the documents are not removed: {erased:?}");
    life.model.erase(&numbers);
    if erased.is_removed {
        checks::absent(&life.machine(), FOLDER, &numbers)?;
        checks::absent_from_archive(&life.machine(), &numbers)?;
    }
    Ok(())
}

/// The process is killed during an erasure. After the next start, the operator repeats it and closes the database.
fn interrupt(life: &mut Life) -> Outcome {
    let (name, key) = life.pick_record();
    life.note(format!("{name}: key {key}"));
    let (done, ending) = restarts::kill_during(life, |life| {
        destroy(life, &name, |entry| entry.key == key, false, |life| call(life, &name, key, false))
    });
    if done?.is_none() {
        return Ok(());
    }
    life.restart(0, ending, |_| Ok(()))?;
    repeat(life, &name, key)?;
    life.model.promise_removal();
    life.restart(0, Ending::Close, |_| Ok(()))
}

/// Repeats an erasure whose result is unknown.
pub fn repeat(life: &mut Life, name: &str, key: u64) -> Outcome {
    let numbers = numbers_of(life, name, key);
    let repeated = |life: &Life| match call(life, name, key, false) {
        // Nothing knows an erased personal key.
        Err(error) if error.code() == Code::NotFound => Ok(()),
        repeated => repeated.map(drop),
    };
    if destroy(life, name, |entry| entry.key == key, false, repeated)?.is_some() {
        life.model.erase(&numbers);
    }
    Ok(())
}

fn erase_person(life: &mut Life) -> Outcome {
    let person = life.dice.below(PEOPLE);
    let reason = format!("request {}", life.next_number());
    life.note(format!("person {person}"));
    // The spelling of an address does not matter.
    let report = life.db().erase_subject(&address(person).to_uppercase(), &reason)?;
    let mut meant = BTreeSet::new();
    for log in life.model.logs.values_mut().filter(|log| log.marks_person) {
        let entries = log.entries.iter_mut().filter(|entry| entry.fate != Fate::Erased);
        for entry in entries.filter(|entry| entry.key % PEOPLE == person) {
            entry.fate = Fate::Requested;
            meant.insert(entry.number);
        }
    }
    life.model.requested.extend(&meant);
    checks::records(life)?;
    let mut kept = 0;
    for log in life.model.logs.values() {
        for entry in log.live().filter(|entry| meant.contains(&entry.number)) {
            let has_reason = log.may_keep(entry, life.now_us) || log.min_days > 0 && life.may_doubt;
            require!(has_reason, "a record of the person is left: {entry:?}");
            kept += 1;
        }
    }
    let retained = report.collections.iter().map(|collection| collection.retained).sum();
    let counts = (meant.len() as u64 - kept, kept);
    require!((report.records(), retained) == counts, "erased and kept: {counts:?}, but {report:?}");
    Ok(())
}

/// Lets some seconds pass. Then no object, and no file of any node, may contain a document that was erased before.
pub fn await_removal(life: &mut Life) -> Outcome {
    let before = life.model.removed.len();
    life.model.promise_removal();
    for _ in 0..ROUNDS_MAX {
        let is_clean = |machine| {
            checks::absent(&machine, FOLDER, &life.model.removed).is_ok()
                && checks::absent_from_archive(&machine, &life.model.removed).is_ok()
        };
        if life.model.removed.len() == before || life.site.machines().into_iter().all(is_clean) {
            break;
        }
        life.advance(ROUND_US);
        life.site.work()?;
    }
    // The check after the step reports the documents that are left.
    Ok(())
}
