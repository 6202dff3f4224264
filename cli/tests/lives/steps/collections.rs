//! Steps of a life (one simulated history of a database): indexes, schemas, and dropped collections.

use std::collections::BTreeSet;

use blockdb::{Document, IndexOptions, doc};

use super::{Step, erasing};
use crate::check_result::{CheckResult, ensure};
use crate::checks;
use crate::deployments::Deployment;
use crate::life::LifeSimulation;
use crate::model::{PERSON_COUNT, RecordState, email_address};

pub const STEPS: &[Step] = &[
    Step::new("create or drop an index", 2, change_index)
        .possible_if(LifeSimulation::has_collection),
    Step::new("set a schema", 1, set_schema).possible_if(LifeSimulation::has_collection),
    Step::new("find the records of a person", 1, find_records_of_person)
        .possible_if(LifeSimulation::has_live_record),
    Step::new("drop a collection", 2, drop_collection).possible_if(LifeSimulation::has_collection),
];

/// A schema that marks the field with the person.
pub fn schema() -> Document {
    doc! { "type": "object", "properties": { "person": { "type": "string", "x-subject": true } } }
}

fn change_index(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_collection();
    let collection = life.db().collection(&name);
    let model_collection = life.model.collection_mut(&name);
    match model_collection.has_index {
        true => collection.drop_index("by_person")?,
        // The index contains the texts, so erasures must reach it.
        false => drop(collection.create_index(
            "by_person",
            &["person", "text"],
            IndexOptions::default(),
        )?),
    }
    model_collection.has_index = !model_collection.has_index;
    life.log_detail(name);
    Ok(())
}

/// Marks the field with the person, and gives the stored records a default. The second schema keeps it out of new ones,
/// whose documents the model knows.
fn set_schema(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_collection();
    life.log_detail(&name);
    let collection = life.db().collection(&name);
    let person = doc! { "type": "string", "x-subject": true }.to_object();
    for fee in [doc! { "default": 5 }, doc! {}] {
        let fields = doc! { "person": person.clone(), "fee": fee.to_object() }.to_object();
        collection.set_schema(&doc! { "type": "object", "properties": fields })?;
    }
    life.model.collection_mut(&name).has_data_subject_field = true;
    let without_default = collection.find(doc! { "fee": { "$ne": 5 } })?.count()?;
    ensure!(without_default == 0, "{name}: {without_default} records lack the default");
    Ok(())
}

/// A query finds the newest revision of each key, unless it is erased.
fn find_records_of_person(life: &mut LifeSimulation) -> CheckResult {
    let (name, key) = life.pick_record();
    let filter = doc! { "person": email_address(key % PERSON_COUNT) };
    let found =
        checks::records_by_serial_number(life.db().collection(&name).find(filter)?.into_iter())?;
    let newest = life.model.collections[&name].newest_revisions(u64::MAX);
    let expected = newest.filter(|it| {
        it.state != RecordState::Erased && it.key % PERSON_COUNT == key % PERSON_COUNT
    });
    let expected: BTreeSet<u64> = expected.map(|entry| entry.serial_number).collect();
    ensure!(found.keys().eq(&expected), "{name}: found {:?}, not {expected:?}", found.keys());
    Ok(())
}

fn drop_collection(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_collection();
    let purge = life.rng.chance(1, 2);
    life.log_detail(format!("{name}, purge: {purge}"));
    // Each hold prevents a drop, also one that protects no record.
    let is_held = !life.model.collections[&name].holds.is_empty();
    let operation = |life: &LifeSimulation| life.db().drop_collection(&name, purge);
    if erasing::attempt_removal(life, &name, |_| true, is_held, operation)?.is_none() {
        return Ok(());
    }
    let model_collection = life.model.collections.remove(&name).expect("it was live");
    if purge {
        let numbers = || model_collection.records.iter().map(|entry| entry.serial_number);
        life.model.purged_serial_numbers.extend(numbers());
        if life.deployment != Deployment::Cluster {
            life.model.numbers_absent_from_files.extend(numbers());
        }
    }
    Ok(())
}
