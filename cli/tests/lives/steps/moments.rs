//! Restores to moments between backups.

use blockdb::{ArchiveSettings, Timestamp};

use super::backups::{self, BACKUP};
use super::{Step, access};
use crate::checks;
use crate::life::Life;
use crate::outcome::{Outcome, require};
use crate::sites::{Bucket, FOLDER};

pub const STEPS: &[Step] = &[Step::new("restore to a moment", 3, restore_to_moment).when(Life::has_record)];

/// The result has exactly the records until a random moment, except for those that were erased since.
fn restore_to_moment(life: &mut Life) -> Outcome {
    let backup = backups::back_up(life)?;
    let entries = life.model.logs.values().flat_map(|log| &log.entries);
    let times: Vec<i64> = entries.map(|entry| entry.dated_us).collect();
    let time_us = life.pick(&times) + life.pick(&[-1, 0, 500_000]);
    life.note(format!("at {time_us}"));
    let mut machine = life.machine().other(&backup.disk, life.now_us, life.dice.next_u64());
    machine.bucket = backup.archive.clone().map(Bucket::inherited);
    machine.archive = ArchiveSettings::default();
    let report = machine.options().restore_at(BACKUP, FOLDER, Timestamp::from_micros(time_us))?;

    let db = machine.options().open(FOLDER)?;
    for (name, log) in &life.model.logs {
        // Before its first record, another collection may have had the name.
        if log.entries.first().is_none_or(|first| first.dated_us > time_us) {
            continue;
        }
        let expected = log.live().filter(|entry| entry.dated_us <= time_us);
        let expected: Vec<u64> = expected.map(|entry| entry.number).collect();
        let found = checks::by_number(db.collection(name).changes(None, None)?)?;
        require!(found.keys().eq(&expected), "{name} has {:?} instead of {expected:?}", found.keys());
        let counted = report.collections.iter().find(|restored| restored.name == *name);
        require!(counted.is_some_and(|it| it.records == expected.len() as u64), "{name} has {expected:?}, unlike {report:?}");
    }
    for token in life.model.tokens.iter().filter(|token| token.is_revoked) {
        require!(access::log_in(&db, token).is_err(), "the revoked {token:?} is valid again");
    }
    checks::absent(&machine, FOLDER, &life.model.erased)?;
    checks::no_alarm(&db)
}
