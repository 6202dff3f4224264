//! The checks that follow each step. The defences are judged when they look (`defences`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::{Db, Record, VerifyOptions};
use blockdb_tests::simulation::file_search;

use crate::life::Life;
use crate::model::{Fate, MARK, Model, document, key_text};
use crate::outcome::{Outcome, require};
use crate::sites::{FOLDER, Machine, OBJECTS};

pub fn after_step(life: &mut Life) -> Outcome {
    records(life)?;
    no_alarm(&life.site.engine())?;
    life.site.check_alarms()?;
    for machine in life.site.machines() {
        absent(&machine, FOLDER, &life.model.removed)?;
        encrypted(&machine, FOLDER)?;
    }
    archive(life)
}

/// The master keys of the operator open all objects, and nothing else does. If no node reports a waiting removal, no object and no
/// remains contain an erased document.
pub fn archive(life: &Life) -> Outcome {
    let machine = life.machine();
    let Some(bucket) = &machine.bucket else { return Ok(()) };
    let is_removed = |db: &Db| db.database().shard.waiting_removals().count == 0;
    let mut gone = life.model.removed.clone();
    if life.site.engines().iter().all(is_removed) {
        gone.extend(&life.model.erased);
    }
    absent_from_archive(&machine, &gone)?;
    if !machine.masters.is_empty() {
        let found = documents_in(&bucket.own_files(None)?, OBJECTS);
        require!(found.is_empty(), "objects are readable without the master key: {found:?}");
    }
    Ok(())
}

/// No object of the database, and no remains of one, contain the documents with these numbers.
pub fn absent_from_archive(machine: &Machine, numbers: &BTreeSet<u64>) -> Outcome {
    let mut found = documents_in(&machine.decrypted_objects()?, OBJECTS);
    found.retain(|(number, _)| numbers.contains(number));
    require!(found.is_empty(), "the archive still contains erased documents: {found:?}");
    Ok(())
}

/// No protected record is gone, and no erased one is back. Notes the records that have expired.
pub fn records(life: &mut Life) -> Outcome {
    let db = life.db();
    let missing = compare(life, &db)?;
    if !missing.is_empty() {
        life.note(format!("the records {missing:?} have gone by a rule or an earlier request"));
        life.count("gone by a rule");
        for log in life.model.logs.values() {
            let old = log.live().filter(|entry| log.may_expire(entry, life.now_us));
            life.model.expired.extend(old.map(|it| it.number).filter(|it| missing.contains(it)));
        }
        life.model.erase(&missing);
    }
    Ok(())
}

/// Compares `db` with the model. Returns the records that it lacks, if it may lack them.
pub fn compare(life: &Life, db: &Db) -> Outcome<BTreeSet<u64>> {
    compare_with(&life.model, life.now_us, db)
}

/// [`compare`] with any model, at the true time `now_us`.
pub fn compare_with(model: &Model, now_us: i64, db: &Db) -> Outcome<BTreeSet<u64>> {
    let names: Vec<String> = db.collections("")?.into_iter().map(|info| info.name).collect();
    require!(names.iter().eq(model.logs.keys()), "the collections are {names:?}");
    let mut missing = BTreeSet::new();
    for (name, log) in &model.logs {
        let mut found = by_number(db.collection(name).changes(None, None)?)?;
        for entry in &log.entries {
            match found.remove(&entry.number) {
                Some(record) => {
                    require!(entry.fate != Fate::Erased, "an erased record is back: {entry:?}");
                    let is_same = record.key == key_text(entry.key)
                        && record.document == document(entry.number, entry.key);
                    require!(is_same, "{entry:?} has changed to {}", record.to_json());
                }
                None if entry.fate == Fate::Erased => {}
                None => {
                    require!(
                        log.may_lose(entry, now_us),
                        "a record of {name} is gone at {now_us}, but must be kept: {entry:?}; minimum {}, maximum {}, {:?}",
                        log.min_days,
                        log.max_days,
                        log.holds
                    );
                    missing.insert(entry.number);
                }
            }
        }
        require!(found.is_empty(), "{name} has records of another history: {:?}", found.keys());
    }
    Ok(missing)
}

/// Collects records by the numbers in their documents.
pub fn by_number(
    records: impl Iterator<Item = blockdb::Result<Record>>,
) -> Outcome<BTreeMap<u64, Record>> {
    let mut found = BTreeMap::new();
    for record in records {
        let record = record?;
        let number = record.document.get("n")?.and_then(|number| number.as_i64());
        let number = number.expect("each document has a number").unsigned_abs();
        require!(found.insert(number, record).is_none(), "the record {number} is there twice");
    }
    Ok(found)
}

/// `verify` finds no fault in an honest database.
pub fn no_alarm(db: &Db) -> Outcome {
    let report =
        db.verify(&VerifyOptions { threads: 1, ..VerifyOptions::default() }, &|_, _| {})?;
    require!(report.is_clean(), "a false alarm of verify: {:?}", report.faults);
    Ok(())
}

/// No file of a folder contains the documents with these numbers. The log of an encrypted database is not searched.
pub fn absent(machine: &Machine, folder: &str, numbers: &BTreeSet<u64>) -> Outcome {
    if numbers.is_empty() {
        return Ok(());
    }
    let mut found = documents_in(&machine.decrypted(folder)?, folder);
    found.retain(|(number, _)| numbers.contains(number));
    require!(found.is_empty(), "files still contain erased documents: {found:?}");
    Ok(())
}

/// On a machine with a master key, no file of a folder contains a readable document.
pub fn encrypted(machine: &Machine, folder: &str) -> Outcome {
    if machine.masters.is_empty() {
        return Ok(());
    }
    let found = documents_in(&machine.disk, folder);
    require!(found.is_empty(), "documents are readable without the master key: {found:?}");
    Ok(())
}

/// The numbers of the documents in the files of a folder.
pub fn documents_in(disk: &SimDisk, folder: &str) -> BTreeSet<(u64, PathBuf)> {
    let mut found = BTreeSet::new();
    for path in disk.files().into_iter().filter(|path| path.starts_with(Path::new(folder))) {
        let bytes = file_search::contents(disk, &path);
        for at in memchr::memchr_iter(b'~', &bytes) {
            let Some(rest) = bytes[at..].strip_prefix(MARK.as_bytes()) else { continue };
            let (digits, rest) =
                rest.split_at(rest.iter().take_while(|it| it.is_ascii_digit()).count());
            let number = String::from_utf8_lossy(digits).parse().ok();
            // Compression can cut a text. Its frame is searched too.
            found.extend(number.filter(|_| rest.starts_with(b"~")).map(|it| (it, path.clone())));
        }
    }
    found
}
