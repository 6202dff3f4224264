//! Restores to moments between backups.

use blockdb::{ArchiveSettings, Collection, Timestamp};

use super::backups::{self, BACKUP};
use super::{Step, access};
use crate::checks;
use crate::life::Life;
use crate::model::Log;
use crate::outcome::{Outcome, require};
use crate::sites::{Bucket, FOLDER};

pub const STEPS: &[Step] =
    &[Step::new("restore to a moment", 3, restore_to_moment).when(Life::has_record)];

/// The result has exactly the records until a random moment, except for those that were erased since, or that expire by
/// the rules of that moment.
fn restore_to_moment(life: &mut Life) -> Outcome {
    let backup = backups::back_up(life)?;
    let entries = life.model.logs.values().flat_map(|log| &log.entries);
    let times: Vec<i64> = entries.map(|entry| entry.dated_us).collect();
    let time_us = life.pick(&times) + life.pick(&[-1, 0, 500_000]);
    life.note(format!("at {time_us}"));
    let mut machine = life.machine().other(&backup.disk, life.now_us, life.dice.bits());
    machine.bucket = backup.archive.clone().map(Bucket::inherited);
    machine.archive = ArchiveSettings::default();
    let report = machine.options().restore_at(BACKUP, FOLDER, Timestamp::from_micros(time_us))?;

    let db = machine.options().open(FOLDER)?;
    for (name, log) in &life.model.logs {
        // Before its first record, another collection may have had the name.
        if log.entries.first().is_none_or(|first| first.dated_us > time_us) {
            continue;
        }
        let collection = db.collection(name);
        let found = checks::by_number(collection.changes(None, None)?)?;
        let then = with_rules_of(log, &collection)?;
        let restored = || log.live().filter(|entry| entry.dated_us <= time_us);
        let kept = restored().filter(|entry| {
            found.contains_key(&entry.number) || !then.may_lose(entry, life.now_us)
        });
        let expected: Vec<u64> = kept.map(|entry| entry.number).collect();
        require!(
            found.keys().eq(&expected),
            "{name} has {:?} instead of {expected:?}",
            found.keys()
        );
        // Records can expire before or after the report.
        let counts = expected.len() as u64..=restored().count() as u64;
        let counted = report.collections.iter().find(|restored| restored.name == *name);
        require!(
            counted.is_some_and(|it| counts.contains(&it.records)),
            "{name} has {expected:?}, unlike {report:?}"
        );
    }
    for token in life.model.tokens.iter().filter(|token| token.is_revoked) {
        require!(access::log_in(&db, token).is_err(), "the revoked {token:?} is valid again");
    }
    checks::absent(&machine, FOLDER, &life.model.erased)?;
    checks::no_alarm(&db)
}

/// Returns `log` with the retention and the holds of its `restored` collection. Later changes of these are not restored.
fn with_rules_of(log: &Log, restored: &Collection) -> Outcome<Log> {
    let settings = restored.describe()?.settings;
    let holds = restored.holds()?;
    let mut log = log.clone();
    log.min_days = settings.retain_min_days as i64;
    log.max_days = settings.retain_max_days as i64;
    log.holds.retain(|name, _| holds.iter().any(|hold| hold.name == *name));
    Ok(log)
}
