//! Steps of a life (one simulated history of a database): a database is encrypted later, or gets another
//! master key. A quarter of the lives begins encrypted.

use super::{Step, restarts};
use crate::check_result::{CheckResult, ensure};
use crate::deployments::{DB_FOLDER, Machine, StopMode, master_key_from_numbers};
use crate::life::LifeSimulation;

pub const STEPS: &[Step] = &[
    Step::new("encrypt", 2, encrypt)
        .possible_if(|life| {
            life.has_live_record() && life.leader_machine().master_key_numbers.is_empty()
        })
        .not_in_cluster(),
    Step::new("rotate the master key", 2, rotate)
        .possible_if(|life| !life.leader_machine().master_key_numbers.is_empty())
        .not_in_cluster(),
];

fn encrypt(life: &mut LifeSimulation) -> CheckResult {
    let stop_mode = life.pick_random(&[StopMode::Close, StopMode::Kill]);
    // The first argument of `restart` is the index of the machine.
    life.restart(0, stop_mode, |machine| {
        machine.master_key_numbers.push(1);
        Ok(())
    })?;
    if life.rng.chance(1, 2) {
        let (encrypt_result, stop_mode) = restarts::kill_during(life, |life| life.db().encrypt());
        encrypt_result?;
        life.restart(0, stop_mode, |_| Ok(()))?;
    }
    let status = life.db().encrypt()?;
    ensure!(status.is_encrypted && status.files_left == 0, "the encryption ends with {status:?}");
    Ok(())
}

/// Afterwards the earlier master keys do not open the database.
fn rotate(life: &mut LifeSimulation) -> CheckResult {
    let old_key_numbers = life.leader_machine().master_key_numbers;
    let new_key_numbers =
        [&old_key_numbers[..], &[old_key_numbers[old_key_numbers.len() - 1] + 1]].concat();
    life.running_db
        .leader_db()
        .database()
        .encryptor()
        .rotate_master_key(master_key_from_numbers(&new_key_numbers))?;
    let stop_mode = life.pick_random(&[StopMode::Close, StopMode::Kill]);
    life.restart(0, stop_mode, |machine| {
        let disk = machine.disk.process_crash_image();
        let mut old_key_machine = Machine { disk, ..machine.clone() };
        let open_result = old_key_machine.options().read_only(true).open(DB_FOLDER);
        ensure!(
            open_result.is_err(),
            "the master keys {old_key_numbers:?} still open the database"
        );
        machine.master_key_numbers.clone_from(&new_key_numbers);
        Ok(())
    })?;
    // This writes the files of earlier keys again.
    life.db().encrypt()?;
    Ok(())
}
