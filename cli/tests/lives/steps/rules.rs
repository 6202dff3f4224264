//! Retention periods and legal holds.

use blockdb::{Code, Value, doc};

use super::Step;
use super::records::DAYS;
use crate::life::Life;
use crate::model::{Hold, PEOPLE, address, key_text};
use crate::outcome::{Outcome, require};

pub const STEPS: &[Step] = &[
    Step::new("set a minimum", 2, set_minimum).when(Life::has_collection),
    Step::new("set a maximum", 2, set_maximum).when(Life::has_collection),
    Step::new("set a hold", 2, hold).when(Life::has_record),
    Step::new("release a hold", 2, release)
        .when(|life| life.model.logs.values().any(|log| !log.holds.is_empty())),
];

fn set_minimum(life: &mut Life) -> Outcome {
    let name = life.pick_collection();
    let days = life.pick(&DAYS);
    let log = life.model.log(&name);
    let is_valid = days >= log.min_days && (log.max_days == 0 || days <= log.max_days);
    if configure(life, &name, "retain_min_days", days, is_valid)? {
        life.model.log(&name).min_days = days;
    }
    Ok(())
}

fn set_maximum(life: &mut Life) -> Outcome {
    let name = life.pick_collection();
    let days = life.pick(&DAYS);
    let is_valid = days >= life.model.log(&name).min_days;
    if configure(life, &name, "retain_max_days", days, is_valid)? {
        life.model.log(&name).max_days = days;
    }
    Ok(())
}

/// Changes a setting, with a confirmation if the database asks for one. Returns whether it has changed.
fn configure(life: &mut Life, name: &str, setting: &str, days: i64, is_valid: bool) -> Outcome<bool> {
    life.note(format!("{name}: {setting}={days}"));
    let collection = life.db().collection(name);
    let mut changes = vec![(setting.to_owned(), Value::from(days))];
    match collection.configure(&changes) {
        Ok(_) => require!(is_valid, "the setting has weakened a minimum, or contradicts it"),
        Err(error) if is_valid && error.code() == Code::PreconditionFailed => {
            life.count("loss confirmed");
            changes.push(("confirm".to_owned(), Value::from(true)));
            collection.configure(&changes)?;
        }
        Err(error) => {
            let is_refusal = matches!(error.code(), Code::InvalidArgument | Code::Retained);
            require!(!is_valid && is_refusal, "the setting is refused: {error}");
        }
    }
    Ok(is_valid)
}

fn hold(life: &mut Life) -> Outcome {
    let (name, key) = life.pick_record();
    let hold = life.pick(&[Hold::All, Hold::Key(key), Hold::Key(key), Hold::Person(key % PEOPLE)]);
    let case = format!("case-{}", life.next_number());
    life.note(format!("{name}: {case} protects {hold:?}"));
    let collection = life.db().collection(&name);
    match hold {
        Hold::All => collection.hold(&case, &[], None)?,
        Hold::Key(key) => collection.hold(&case, &[&key_text(key)], None)?,
        Hold::Person(person) => {
            collection.hold(&case, &[], Some(&doc! { "person": address(person) }))?;
        }
    }
    life.model.log(&name).holds.insert(case, hold);
    Ok(())
}

fn release(life: &mut Life) -> Outcome {
    let logs = life.model.logs.iter();
    let holds = logs.flat_map(|(name, log)| log.holds.keys().map(|it| (name.clone(), it.clone())));
    let (name, case) = life.pick(&holds.collect::<Vec<_>>());
    life.note(format!("{name}: {case}"));
    let collection = life.db().collection(&name);
    match collection.release(&case) {
        Err(error) if error.code() == Code::PreconditionFailed => {
            life.count("loss confirmed");
            collection.release_confirmed(&case)?;
        }
        released => released?,
    }
    life.model.log(&name).holds.remove(&case);
    Ok(())
}
