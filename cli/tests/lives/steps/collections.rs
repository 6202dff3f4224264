//! Indexes, schemas, and collections that are dropped.

use std::collections::BTreeSet;

use blockdb::{Document, IndexOptions, doc};

use super::{Step, erasing};
use crate::checks;
use crate::life::Life;
use crate::model::{Fate, PEOPLE, address};
use crate::outcome::{Outcome, require};
use crate::sites::Way;

pub const STEPS: &[Step] = &[
    Step::new("create or drop an index", 2, change_index).when(Life::has_collection),
    Step::new("set a schema", 1, set_schema).when(Life::has_collection),
    Step::new("find the records of a person", 1, find).when(Life::has_record),
    Step::new("drop a collection", 2, drop_collection).when(Life::has_collection),
];

/// A schema that marks the field with the person.
pub fn schema() -> Document {
    doc! { "type": "object", "properties": { "person": { "type": "string", "x-subject": true } } }
}

fn change_index(life: &mut Life) -> Outcome {
    let name = life.pick_collection();
    let collection = life.db().collection(&name);
    let log = life.model.log(&name);
    match log.has_index {
        true => collection.drop_index("by_person")?,
        // The index contains the texts, so erasures must reach it.
        false => drop(collection.create_index("by_person", &["person", "text"], IndexOptions::default())?),
    }
    log.has_index = !log.has_index;
    life.note(name);
    Ok(())
}

fn set_schema(life: &mut Life) -> Outcome {
    let name = life.pick_collection();
    life.note(&name);
    life.db().collection(&name).set_schema(&schema())?;
    life.model.log(&name).marks_person = true;
    Ok(())
}

/// A query finds the newest revision of each key, unless it is erased.
fn find(life: &mut Life) -> Outcome {
    let (name, key) = life.pick_record();
    let filter = doc! { "person": address(key % PEOPLE) };
    let found = checks::by_number(life.db().collection(&name).find(filter)?.into_iter())?;
    let newest = life.model.logs[&name].newest(u64::MAX);
    let wanted = newest.filter(|it| it.fate != Fate::Erased && it.key % PEOPLE == key % PEOPLE);
    let wanted: BTreeSet<u64> = wanted.map(|entry| entry.number).collect();
    require!(found.keys().eq(&wanted), "{name}: found {:?}, not {wanted:?}", found.keys());
    Ok(())
}

fn drop_collection(life: &mut Life) -> Outcome {
    let name = life.pick_collection();
    let purge = life.dice.chance(1, 2);
    life.note(format!("{name}, purge: {purge}"));
    // Each hold prevents a drop, also one that protects no record.
    let is_held = !life.model.logs[&name].holds.is_empty();
    let act = |life: &Life| life.db().drop_collection(&name, purge);
    if erasing::destroy(life, &name, |_| true, is_held, act)?.is_none() {
        return Ok(());
    }
    let log = life.model.logs.remove(&name).expect("it was live");
    if purge {
        let numbers = || log.entries.iter().map(|entry| entry.number);
        life.model.purged.extend(numbers());
        if life.way != Way::Cluster {
            life.model.removed.extend(numbers());
        }
    }
    Ok(())
}
