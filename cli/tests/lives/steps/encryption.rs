//! A database is encrypted later, or gets another master key. A quarter of the lives begins encrypted.

use super::{Step, restarts};
use crate::life::Life;
use crate::outcome::{Outcome, require};
use crate::sites::{Ending, FOLDER, Machine, master_key};

pub const STEPS: &[Step] = &[
    Step::new("encrypt", 2, encrypt)
        .when(|life| life.has_record() && life.machine().masters.is_empty())
        .not_in_cluster(),
    Step::new("rotate the master key", 2, rotate)
        .when(|life| !life.machine().masters.is_empty())
        .not_in_cluster(),
];

fn encrypt(life: &mut Life) -> Outcome {
    let ending = life.pick(&[Ending::Close, Ending::Kill]);
    life.restart(0, ending, |machine| {
        machine.masters.push(1);
        Ok(())
    })?;
    if life.dice.chance(1, 2) {
        let (begun, ending) = restarts::kill_during(life, |life| life.db().encrypt());
        begun?;
        life.restart(0, ending, |_| Ok(()))?;
    }
    let status = life.db().encrypt()?;
    require!(status.is_encrypted && status.files_left == 0, "the encryption ends with {status:?}");
    Ok(())
}

/// Afterwards the earlier master keys do not open the database.
fn rotate(life: &mut Life) -> Outcome {
    let earlier = life.machine().masters;
    let masters = [&earlier[..], &[earlier[earlier.len() - 1] + 1]].concat();
    life.site.engine().database().encryptor().rotate_master_key(master_key(&masters))?;
    let ending = life.pick(&[Ending::Close, Ending::Kill]);
    life.restart(0, ending, |machine| {
        let disk = machine.disk.process_crash_image();
        let mut leaked = Machine { disk, ..machine.clone() };
        let opened = leaked.options().read_only(true).open(FOLDER);
        require!(opened.is_err(), "the master keys {earlier:?} still open the database");
        machine.masters.clone_from(&masters);
        Ok(())
    })?;
    // This writes the files of earlier keys again.
    life.db().encrypt()?;
    Ok(())
}
