//! An operator with the genuine key makes a second history on another machine, and shows it to the defences. The life
//! continues with the first one.

use blockdb::{Code, CollectionOptions};

use super::{Step, archive, backups, records};
use crate::defences;
use crate::life::Life;
use crate::outcome::Outcome;
use crate::sites::{self, Bucket, Machine, Site, Way};

pub const STEPS: &[Step] = &[
    Step::new("cheat with a copy of the folder", 1, with_copy).when(is_watched).not_in_cluster(),
    Step::new("cheat with a restore", 1, with_restore).when(is_watched),
    Step::new("cheat with drop and create", 1, with_drop).when(is_watched).not_in_cluster(),
];

fn is_watched(life: &Life) -> bool {
    life.has_collection() && !life.watches.is_empty()
}

fn copy_machine(life: &mut Life) -> Machine {
    let machine = life.machine();
    let bucket = machine.bucket.as_ref().map(Bucket::copied);
    Machine { bucket, ..machine.other(&machine.disk, life.now_us, life.dice.next_u64()) }
}

/// Writes a record that the cheater wants to get rid of, and lets all defences see it. Returns its collection.
fn write_and_show(life: &mut Life) -> Outcome<String> {
    let name = life.pick_collection();
    records::write_one(life, &life.db(), &name)?;
    defences::look_all(life)?;
    Ok(name)
}

fn start(life: &Life, machine: Machine) -> Outcome<Box<dyn Site>> {
    sites::start(if life.way == Way::Server { Way::Server } else { Way::Embedded }, machine)
}

/// The second history is shorter than the first one, as long, or longer.
fn forge_and_show(life: &mut Life, site: &dyn Site, name: &str) -> Outcome {
    let count = life.pick(&[0, 1, 8]);
    life.note(format!("{name}: the cheater writes {count} records"));
    for _ in 0..count {
        let number = life.next_number();
        records::store(&site.db(), name, number, number)?;
    }
    life.count("second history noticed");
    defences::notice(life, site, name)
}

fn with_copy(life: &mut Life) -> Outcome {
    let machine = copy_machine(life);
    let name = write_and_show(life)?;
    forge_and_show(life, &*start(life, machine)?, &name)
}

fn with_restore(life: &mut Life) -> Outcome {
    let backup = backups::back_up(life)?;
    let name = write_and_show(life)?;
    let machine = backups::restore(life, &backup, |options| options)?;
    forge_and_show(life, &*start(life, machine)?, &name)
}

fn with_drop(life: &mut Life) -> Outcome {
    let name = write_and_show(life)?;
    let machine = copy_machine(life);
    let site = start(life, machine)?;
    match site.db().drop_collection(&name, life.dice.chance(1, 2)) {
        // The rules also bind this operator.
        Err(error) if error.code() == Code::Retained => return Ok(()),
        // The collection is purged, but a copy cannot change the objects of its original.
        Err(error) if error.code() == Code::PreconditionFailed && archive::exists(life) => {}
        dropped => dropped.map(|_| ())?,
    }
    site.db().create_collection(&name, CollectionOptions::new())?;
    forge_and_show(life, &*site, &name)
}
