//! Steps of a life (one simulated history of a database) in which an operator with the genuine key makes a
//! second history on another machine. It is shown to the defences: the parties that remember logs, such as
//! monitors and witnesses. The life continues with the first history.

use blockdb::{Code, CollectionOptions};

use super::{Step, archive, backups, records};
use crate::check_result::CheckResult;
use crate::defences;
use crate::deployments::{self, Bucket, Deployment, Machine, RunningDatabase};
use crate::life::LifeSimulation;

pub const STEPS: &[Step] = &[
    Step::new("cheat with a copy of the folder", 1, cheat_with_copy)
        .possible_if(has_defences)
        .not_in_cluster(),
    Step::new("cheat with a restore", 1, cheat_with_restore).possible_if(has_defences),
    Step::new("cheat with drop and create", 1, cheat_with_drop)
        .possible_if(has_defences)
        .not_in_cluster(),
];

fn has_defences(life: &LifeSimulation) -> bool {
    life.has_collection() && !life.defences.is_empty()
}

fn copy_machine(life: &mut LifeSimulation) -> Machine {
    let machine = life.leader_machine();
    let bucket = machine.bucket.as_ref().map(Bucket::deep_copy);
    Machine {
        bucket,
        ..machine.copy_with_disk(&machine.disk, life.true_time_us, life.rng.next_u64())
    }
}

/// Writes a record that the cheater wants to get rid of, and lets all defences see it. Returns its collection.
fn write_and_show_to_defences(life: &mut LifeSimulation) -> CheckResult<String> {
    let name = life.pick_collection();
    records::write_one(life, &life.db(), &name)?;
    defences::inspect_with_all(life)?;
    Ok(name)
}

fn start_single_node(
    life: &LifeSimulation,
    machine: Machine,
) -> CheckResult<Box<dyn RunningDatabase>> {
    deployments::start(
        if life.deployment == Deployment::Server {
            Deployment::Server
        } else {
            Deployment::Embedded
        },
        machine,
    )
}

/// The second history is shorter than the first one, as long, or longer.
fn forge_and_check_detected(
    life: &mut LifeSimulation,
    forged_db: &dyn RunningDatabase,
    name: &str,
) -> CheckResult {
    let count = life.pick_random(&[0, 1, 8]);
    life.log_detail(format!("{name}: the cheater writes {count} records"));
    for _ in 0..count {
        let number = life.next_serial_number();
        records::write_unmodeled(&forged_db.db(), name, number, number)?;
    }
    life.count_event("second history noticed");
    defences::check_fork_detected(life, forged_db, name)
}

fn cheat_with_copy(life: &mut LifeSimulation) -> CheckResult {
    let machine = copy_machine(life);
    let name = write_and_show_to_defences(life)?;
    forge_and_check_detected(life, &*start_single_node(life, machine)?, &name)
}

fn cheat_with_restore(life: &mut LifeSimulation) -> CheckResult {
    let backup = backups::back_up(life)?;
    let name = write_and_show_to_defences(life)?;
    let machine = backups::restore(life, &backup, |options| options)?;
    forge_and_check_detected(life, &*start_single_node(life, machine)?, &name)
}

fn cheat_with_drop(life: &mut LifeSimulation) -> CheckResult {
    let name = write_and_show_to_defences(life)?;
    let machine = copy_machine(life);
    let forged_db = start_single_node(life, machine)?;
    match forged_db.db().drop_collection(&name, life.rng.chance(1, 2)) {
        // The rules also bind this operator.
        Err(error) if error.code() == Code::Retained => return Ok(()),
        // The collection is purged, but a copy cannot change the objects of its original.
        Err(error) if error.code() == Code::PreconditionFailed && archive::has_archive(life) => {}
        result => result.map(|_| ())?,
    }
    forged_db.db().create_collection(&name, CollectionOptions::new())?;
    forge_and_check_detected(life, &*forged_db, &name)
}
