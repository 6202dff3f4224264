//! Processes that end, databases that rest, and readers next to the writer.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};

use super::Step;
use super::records::DAYS;
use crate::checks;
use crate::life::Life;
use crate::model::DAY_US;
use crate::outcome::{Outcome, require};
use crate::sites::{Bucket, Ending, FOLDER, Way};

pub const STEPS: &[Step] = &[
    Step::new("restart", 5, restart),
    Step::new("sign, and kill the process", 2, kill_after_signing).when(Life::has_collection),
    Step::new("the database is closed for days", 1, rest).not_in_cluster(),
    Step::new("open read-only", 2, read_only).not_in_cluster(),
];

/// An interrupted operation is killed at one of this many first changes of the disk.
const CHANGES_MAX: u64 = 40;

fn restart(life: &mut Life) -> Outcome {
    let at = life.dice.below(life.site.machines().len() as u64) as usize;
    let power_loss = Ending::PowerLoss(life.pick(&CrashMode::HONEST), life.dice.next_u64());
    let ending = life.pick(&[Ending::Close, Ending::Kill, power_loss]);
    if matches!(ending, Ending::Close) && life.way != Way::Cluster {
        life.model.promise_removal();
    }
    life.restart(at, ending, |_| Ok(()))
}

/// The files with the newest signatures are then ahead of the restart point.
fn kill_after_signing(life: &mut Life) -> Outcome {
    let name = life.pick_collection();
    life.db().collection(&name).checkpoint()?;
    life.restart(life.site.leading(), Ending::Kill, |_| Ok(()))
}

fn rest(life: &mut Life) -> Outcome {
    life.correct_clocks()?;
    let days = life.pick(&DAYS) + 1;
    life.note(format!("{days} days"));
    life.model.promise_removal();
    life.now_us += days * DAY_US;
    life.restart(0, Ending::Close, |machine| {
        machine.clock.advance_wall_us(days * DAY_US);
        Ok(())
    })
}

/// Another process reads the folder while the writer runs, or after it was killed. It changes no file.
fn read_only(life: &mut Life) -> Outcome {
    let mut machine = life.machine();
    if life.dice.chance(1, 2) {
        life.note("while the writer runs");
        let db = machine.options().read_only(true).open(FOLDER)?;
        return checks::no_alarm(&db);
    }
    machine.disk = machine.disk.process_crash_image();
    let changes = machine.disk.ops();
    let db = machine.options().read_only(true).open(FOLDER)?;
    checks::no_alarm(&db)?;
    let missing = checks::compare(life, &db)?;
    require!(missing.is_empty(), "a reader does not see the records {missing:?}");
    db.close()?;
    require!(machine.disk.ops() == changes, "a reader has changed the disk");
    Ok(())
}

/// Runs `act`. Returns its result, and the ending of a process that was killed at a random moment of it.
pub fn kill_during<T>(life: &mut Life, act: impl FnOnce(&mut Life) -> T) -> (T, Ending) {
    let disk = life.machine().disk;
    let image = Arc::new(OnceLock::new());
    let target = image.clone();
    let left = AtomicU64::new(life.dice.below(CHANGES_MAX));
    let bucket = life.machine().bucket;
    disk.set_observer(Some(Arc::new(move |disk: &SimDisk, _: &_| {
        if left.fetch_sub(1, Ordering::Relaxed) == 0 {
            target.get_or_init(|| {
                Ending::KilledAt(disk.process_crash_image(), bucket.as_ref().map(Bucket::content))
            });
        }
    })));
    let result = act(life);
    disk.set_observer(None);
    (result, image.get().cloned().unwrap_or(Ending::Kill))
}
