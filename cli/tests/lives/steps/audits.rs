//! One of the defences looks at the honest database.

use super::Step;
use crate::defences;
use crate::life::Life;
use crate::outcome::Outcome;

pub const STEPS: &[Step] =
    &[Step::new("an audit", 6, audit).when(|life| life.has_collection() && !life.watches.is_empty())];

fn audit(life: &mut Life) -> Outcome {
    let at = life.dice.below(life.watches.len() as u64) as usize;
    defences::look(life, at)
}
