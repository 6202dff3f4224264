//! A step of a life (one simulated history of a database): the signing keys are rotated.
//! The keys of a cluster cannot be changed.

use std::time::Duration;

use blockdb::KeySource;

use super::Step;
use crate::check_result::CheckResult;
use crate::life::LifeSimulation;

/// The number after the name is the weight with which the step is chosen at random.
pub const STEPS: &[Step] = &[Step::new("rotate the signing keys", 1, rotate).not_in_cluster()];

fn rotate(life: &mut LifeSimulation) -> CheckResult {
    let days = life.pick_random(&[0, 30]);
    life.log_detail(format!("with an overlap of {days} days"));
    let overlap = Duration::from_secs(days * 24 * 3600);
    life.running_db.leader_db().rotate_key_with(&KeySource::Folder, overlap)?;
    // The operator hands out the new keys, and all others add them to their files.
    for key_line in life.db().verifier_key()?.lines() {
        if !life.verifier_keys.contains(key_line) {
            life.verifier_keys = format!("{key_line}\n{}", life.verifier_keys);
        }
    }
    Ok(())
}
