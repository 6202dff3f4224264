//! A step of a life (one simulated history of a database): a defence inspects the honest database.
//! A defence is a party that remembers logs to detect tampering, such as a monitor or a witness.

use super::Step;
use crate::check_result::CheckResult;
use crate::defences;
use crate::life::LifeSimulation;

// The number is the weight: how often the step is chosen, compared with other steps.
pub const STEPS: &[Step] = &[Step::new("an audit", 6, audit)
    .possible_if(|life| life.has_collection() && !life.defences.is_empty())];

fn audit(life: &mut LifeSimulation) -> CheckResult {
    let defence_index = life.rng.next_below(life.defences.len() as u64) as usize;
    defences::inspect_with(life, defence_index)
}
