//! Steps of a life (one simulated history of a database): retention periods and legal holds.

use blockdb::{Code, Value, doc};

use super::Step;
use super::records::RETENTION_AND_IDLE_PERIODS_DAYS;
use crate::check_result::{CheckResult, ensure};
use crate::life::LifeSimulation;
use crate::model::{Hold, PERSON_COUNT, email_address, key_text};

pub const STEPS: &[Step] = &[
    Step::new("set a minimum", 2, set_min_retention).possible_if(LifeSimulation::has_collection),
    Step::new("set a maximum", 2, set_max_retention).possible_if(LifeSimulation::has_collection),
    Step::new("set a hold", 2, set_hold).possible_if(LifeSimulation::has_live_record),
    Step::new("release a hold", 2, release_hold).possible_if(|life| {
        life.model.collections.values().any(|model_collection| !model_collection.holds.is_empty())
    }),
];

fn set_min_retention(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_collection();
    let days = life.pick_random(&RETENTION_AND_IDLE_PERIODS_DAYS);
    let model_collection = life.model.collection_mut(&name);
    let is_valid = days >= model_collection.retain_min_days
        && (model_collection.retain_max_days == 0 || days <= model_collection.retain_max_days);
    if configure(life, &name, "retain_min_days", days, is_valid)? {
        life.model.collection_mut(&name).retain_min_days = days;
    }
    Ok(())
}

fn set_max_retention(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_collection();
    let days = life.pick_random(&RETENTION_AND_IDLE_PERIODS_DAYS);
    let is_valid = days >= life.model.collection_mut(&name).retain_min_days;
    if configure(life, &name, "retain_max_days", days, is_valid)? {
        life.model.collection_mut(&name).retain_max_days = days;
    }
    Ok(())
}

/// Changes a setting, with a confirmation if the database asks for one. Returns whether it has changed.
fn configure(
    life: &mut LifeSimulation,
    name: &str,
    setting: &str,
    days: i64,
    is_valid: bool,
) -> CheckResult<bool> {
    life.log_detail(format!("{name}: {setting}={days}"));
    let collection = life.db().collection(name);
    let mut changes = vec![(setting.to_owned(), Value::from(days))];
    match collection.configure(&changes) {
        Ok(_) => ensure!(is_valid, "the setting has weakened a minimum, or contradicts it"),
        Err(error) if is_valid && error.code() == Code::PreconditionFailed => {
            life.count_event("loss confirmed");
            changes.push(("confirm".to_owned(), Value::from(true)));
            collection.configure(&changes)?;
        }
        Err(error) => {
            let is_refusal = matches!(error.code(), Code::InvalidArgument | Code::Retained);
            ensure!(!is_valid && is_refusal, "the setting is refused: {error}");
        }
    }
    Ok(is_valid)
}

fn set_hold(life: &mut LifeSimulation) -> CheckResult {
    let (name, key) = life.pick_record();
    let hold = life.pick_random(&[
        Hold::All,
        Hold::Key(key),
        Hold::Key(key),
        Hold::Person(key % PERSON_COUNT),
    ]);
    let hold_name = format!("case-{}", life.next_serial_number());
    life.log_detail(format!("{name}: {hold_name} protects {hold:?}"));
    let collection = life.db().collection(&name);
    match hold {
        Hold::All => collection.hold(&hold_name, &[], None)?,
        Hold::Key(key) => collection.hold(&hold_name, &[&key_text(key)], None)?,
        Hold::Person(person) => {
            collection.hold(&hold_name, &[], Some(&doc! { "person": email_address(person) }))?;
        }
    }
    life.model.collection_mut(&name).holds.insert(hold_name, hold);
    Ok(())
}

fn release_hold(life: &mut LifeSimulation) -> CheckResult {
    let model_collections = life.model.collections.iter();
    let holds = model_collections.flat_map(|(name, model_collection)| {
        model_collection.holds.keys().map(|it| (name.clone(), it.clone()))
    });
    let (name, hold_name) = life.pick_random(&holds.collect::<Vec<_>>());
    life.log_detail(format!("{name}: {hold_name}"));
    let collection = life.db().collection(&name);
    match collection.release(&hold_name) {
        Err(error) if error.code() == Code::PreconditionFailed => {
            life.count_event("loss confirmed");
            collection.release_confirmed(&hold_name)?;
        }
        result => result?,
    }
    life.model.collection_mut(&name).holds.remove(&hold_name);
    Ok(())
}
