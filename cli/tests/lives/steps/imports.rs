//! A step of a life (one simulated history of a database): imports change the profile in which a collection
//! remembers how to read its files. No auditor may take this for a change of its rules.

use blockdb::unstable::collections::ImportProfile;

use super::Step;
use crate::check_result::{CheckResult, ensure};
use crate::life::LifeSimulation;

// The number is the weight with which the step is chosen.
pub const STEPS: &[Step] =
    &[Step::new("remember an import", 2, swap_profile).possible_if(LifeSimulation::has_collection)];

fn swap_profile(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_collection();
    let collection = life.db().collection(&name);
    let before = collection.import_profile()?;
    let text = format!(r#"{{"order":["column_{}"]}}"#, life.next_serial_number());
    let next = ImportProfile { text, secret: "the secret".to_owned() };
    collection.swap_import_profile(before.text.clone(), next.clone())?;
    let stale = ImportProfile { text: "{}".to_owned(), ..next.clone() };
    let stored = collection.swap_import_profile(before.text, stale)?;
    ensure!(stored == next, "the profile of {name} is {stored:?}");
    Ok(())
}
