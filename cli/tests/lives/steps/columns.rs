//! A step of a life (one simulated history of a database): fields get columns, or lose them. The collections of a life
//! are too small for automatic columns, so the step names the fields.

use blockdb::Value;

use super::Step;
use crate::check_result::CheckResult;
use crate::life::LifeSimulation;

pub const STEPS: &[Step] =
    &[Step::new("choose columns", 2, choose_columns).possible_if(LifeSimulation::has_collection)];

/// The columns contain the texts, so erasures must reach them. Queries for a person use them.
fn choose_columns(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_collection();
    let setting = if life.rng.chance(3, 4) { "person,text" } else { "-*" };
    life.log_detail(format!("{name}: {setting}"));
    life.db().collection(&name).configure(&[("columns".to_owned(), Value::from(setting))])?;
    Ok(())
}
