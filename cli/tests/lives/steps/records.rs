//! The steps of every life: collections are created, records are written, and time passes.

use blockdb::{CollectionOptions, Db, Record};

use super::{Step, collections, erasing};
use crate::checks;
use crate::life::{Life, NAMES};
use crate::model::{DAY_US, Entry, Fate, Log, document, key_text};
use crate::outcome::{Outcome, require};

pub const STEPS: &[Step] = &[
    Step::new("create a collection", 4, create).when(|life| life.model.logs.len() < NAMES.len()),
    Step::new("write records", 8, write).when(Life::has_collection),
    Step::new("days pass", 3, let_days_pass).when(Life::has_collection),
];

/// The periods of retention rules and of idle times, in days.
pub const DAYS: [i64; 5] = [3, 20, 90, 400, 2555];

fn create(life: &mut Life) -> Outcome {
    let free = NAMES.into_iter().filter(|name| !life.model.logs.contains_key(*name));
    let name = life.pick(&free.collect::<Vec<_>>());
    let mut log = Log {
        number: life.next_number(),
        has_revisions: life.dice.chance(1, 2),
        has_personal_keys: life.dice.chance(1, 3),
        marks_person: life.dice.chance(1, 2),
        ..Log::default()
    };
    let block_records = life.pick(&[2, 5, 100]);
    let mut options = CollectionOptions::new().block_records(block_records);
    options = options.revisions(log.has_revisions).personal_keys(log.has_personal_keys);
    if log.marks_person {
        options = options.schema(collections::schema().try_to_object()?);
    }
    if life.dice.chance(1, 3) {
        log.max_days = life.pick(&DAYS);
        log.min_days = life.pick(&[0, log.max_days / 2, log.max_days]);
        options = options.set("retain_min_days", log.min_days).set("retain_max_days", log.max_days);
    }
    life.note(format!("{name}: {log:?}"));
    life.db().create_collection(name, options)?;
    life.model.logs.insert(name.to_owned(), log);
    Ok(())
}

fn write(life: &mut Life) -> Outcome {
    let name = life.pick_collection();
    let db = life.db();
    for _ in 0..=life.dice.below(3) {
        write_one(life, &db, &name)?;
    }
    Ok(())
}

/// Writes a record with a new key, or the next revision of an earlier one.
pub fn write_one(life: &mut Life, db: &Db, name: &str) -> Outcome {
    let number = life.next_number();
    let log = life.model.log(name);
    let mut keys = vec![number; 1 + log.entries.len()];
    keys.extend(log.entries.iter().filter(|_| log.has_revisions).map(|entry| entry.key));
    let key = life.pick(&keys);
    write_with_key(life, db, name, (number, key))
}

/// Writes the record with a new number. Its key is new too if it equals this number.
pub fn write_with_key(life: &mut Life, db: &Db, name: &str, (number, key): (u64, u64)) -> Outcome {
    life.note(format!("{name}: record {number} with the key {key}"));
    let record = store(db, name, number, key)?;
    let written_us = life.now_us;
    let dated_us = record.timestamp.micros();
    life.model.log(name).entries.push(Entry { number, key, written_us, dated_us, fate: Fate::Kept });
    Ok(())
}

/// Writes a record without a change of the model.
pub fn store(db: &Db, name: &str, number: u64, key: u64) -> blockdb::Result<Record> {
    match key == number {
        true => db.collection(name).insert((key_text(key), document(number, key))),
        false => db.collection(name).put(&key_text(key), document(number, key), None),
    }
}

/// The database runs for a long time. Then all records that are due are gone, also from the files.
fn let_days_pass(life: &mut Life) -> Outcome {
    life.correct_clocks()?;
    let days = life.pick(&DAYS) + 1;
    life.note(format!("{days} days"));
    life.advance(days * DAY_US);
    life.site.work()?;
    checks::records(life)?;
    if overdue(life).is_some() && life.may_doubt {
        life.confirm_clock()?;
    }
    require!(overdue(life).is_none(), "a record is kept for too long: {:?}", overdue(life));
    erasing::await_removal(life)
}

fn overdue(life: &Life) -> Option<&Entry> {
    let mut logs = life.model.logs.values();
    logs.find_map(|log| log.live().find(|entry| log.is_due(entry, life.now_us)))
}
