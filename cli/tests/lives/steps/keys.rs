//! The signing keys are rotated. The keys of a cluster cannot be changed.

use std::time::Duration;

use blockdb::KeySource;

use super::Step;
use crate::life::Life;
use crate::outcome::Outcome;

pub const STEPS: &[Step] = &[Step::new("rotate the signing keys", 1, rotate).not_in_cluster()];

fn rotate(life: &mut Life) -> Outcome {
    let days = life.pick(&[0, 30]);
    life.note(format!("with an overlap of {days} days"));
    let overlap = Duration::from_secs(days * 24 * 3600);
    life.site.engine().rotate_key_with(&KeySource::Folder, overlap)?;
    // The operator hands out the new keys, and all others add them to their files.
    for line in life.db().verifier_key()?.lines() {
        if !life.keys.contains(line) {
            life.keys = format!("{line}\n{}", life.keys);
        }
    }
    Ok(())
}
