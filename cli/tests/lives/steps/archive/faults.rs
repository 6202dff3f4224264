//! The bucket keeps remains, is away, hangs, or loses an object.

use std::sync::mpsc;

use blockdb::{Code, VerifyOptions};
use blockdb_test_support::wait;

use super::{DUE_US, bucket, close_segment, pick_archived, settle};
use crate::checks;
use crate::life::Life;
use crate::model::Fate;
use crate::outcome::{Failure, Outcome, require};
use crate::sites::{Bucket, Ending, Way};
use crate::steps::backups::{self, BACKUP};
use crate::steps::{erasing, records};

/// An outage begins with one of so many next requests.
const REQUESTS_MAX: u64 = 16;
/// After this time, the database asks a bucket again that was away.
const REST_US: i64 = 10_000_000;

/// The address of an object without its generation, and the generation. `None` for a purged object.
fn generation(address: &str) -> Option<(&str, u32)> {
    let (stem, ending) = address.rsplit_once('.')?;
    Some((stem, ending.parse().ok()?))
}

/// Some objects get the file of an interrupted write, or a hidden version of their last generation.
pub fn leave_remains(life: &mut Life) -> Outcome {
    let bucket = bucket(life);
    for (address, bytes) in bucket.own().objects {
        let Some((stem, number)) = generation(&address).filter(|_| life.dice.chance(1, 2)) else {
            continue;
        };
        let (shelf, _) = stem.rsplit_once('/').expect("an object is in a folder");
        let mut held = bucket.service.state();
        let hidden = Some(format!("{stem}.{}", number - 1));
        let hidden = hidden.filter(|it| number > 1 && !held.objects.contains_key(it));
        let address =
            hidden.unwrap_or_else(|| format!("{shelf}/.blockdb-put-{}", life.next_number()));
        held.leftovers.insert(address, bytes);
    }
    Ok(())
}

/// A rule of a bucket with versioning deletes the objects that have a later generation. Their versions stay.
fn hide_outdated(bucket: &Bucket) {
    let objects = bucket.own().objects;
    for (address, bytes) in &objects {
        let next = generation(address).map(|(stem, number)| format!("{stem}.{}", number + 1));
        if next.is_some_and(|next| objects.contains_key(&next)) {
            let mut held = bucket.service.state();
            held.objects.remove(address);
            held.leftovers.insert(address.clone(), bytes.clone());
        }
    }
}

/// Writes a record with a new key, which needs no archive.
fn write_new(life: &mut Life) -> Outcome {
    let name = life.pick_collection();
    let number = life.next_number();
    records::write_with_key(life, &life.db(), &name, (number, number))
}

/// The bucket goes away in the middle of a move, an erasure or a backup. Writes and openings work, and the rest is completed later.
pub fn outage(life: &mut Life) -> Outcome {
    close_segment(life)?;
    let bucket = bucket(life);
    let requests = life.dice.below(REQUESTS_MAX);
    let work = life.pick(&["a move", "an erasure", "a backup"]);
    let (name, key) = pick_archived(life)?;
    life.note(format!("after {requests} requests of {work}; {name}: key {key}"));
    let from = bucket.service.state().requests + requests;
    bucket.service.state().fail_from_request = Some(from);
    match work {
        "an erasure" => match erasing::call(life, &name, key, false) {
            Ok(erased) if erased.is_removed => {
                checks::absent_from_archive(
                    &life.machine(),
                    &erasing::numbers_of(life, &name, key),
                )?;
            }
            Err(error) if matches!(error.code(), Code::Unavailable | Code::Retained) => {}
            erased => _ = erased?,
        },
        "a backup" => match life.db().backup(BACKUP) {
            Err(error) if error.code() == Code::Unavailable => {}
            report => drop(backups::check(life, &report?)?),
        },
        _ => life.advance(DUE_US),
    }
    life.site.run_jobs()?;
    write_new(life)?;
    // A node of the simulated cluster verifies its data when it starts.
    if life.way != Way::Cluster && life.dice.chance(1, 2) {
        let ending = life.pick(&[Ending::Close, Ending::Kill]);
        life.restart(0, ending, |_| Ok(()))?;
    }
    if life.dice.chance(1, 2) {
        hide_outdated(&bucket);
    }
    bucket.service.state().fail_from_request = None;
    life.advance(REST_US);
    if work == "an erasure" {
        erasing::repeat(life, &name, key)?;
    }
    settle(life)
}

/// One client repeats an archived key, and waits for the bucket. Others write meanwhile.
pub fn hang(life: &mut Life) -> Outcome {
    settle(life)?;
    if !life.has_record() {
        return Ok(());
    }
    if life.way != Way::Cluster {
        // This empties the caches.
        life.restart(0, Ending::Close, |_| Ok(()))?;
    }
    let service = &bucket(life).service;
    let (name, key) = pick_archived(life)?;
    let db = life.db();
    let engine = life.site.engine();
    let is_kept =
        life.model.logs[&name].newest(u64::MAX).any(|it| it.key == key && it.fate != Fate::Erased);
    let (written, watchdog) = mpsc::channel::<()>();
    service.set_hanging(true);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| {
            if is_kept {
                let code = records::store(&db, &name, key, key).err().map(|error| error.code());
                require!(code == Some(Code::DuplicateKey), "a repeated insert ends with {code:?}");
            }
            // If a cache had the record, this waits instead.
            checks::no_alarm(&engine)
        });
        let watchdog = scope.spawn(move || {
            // A write that takes so long waits for the bucket.
            let is_late =
                watchdog.recv_timeout(wait::TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout);
            service.set_hanging(false);
            is_late
        });
        wait::until("the client waits for the bucket, or has ended", || {
            service.state().blocked_requests > 0 || waiting.is_finished()
        });
        let wrote = (0..3).try_for_each(|_| write_new(life));
        drop(written);
        let panicked = |_| Failure("a panic, whose message is printed above".to_owned());
        require!(!watchdog.join().map_err(panicked)?, "a new record waits for the bucket");
        wrote.and(waiting.join().map_err(panicked)?)
    })
}

/// An object is lost while a backup runs, and is put back afterwards. The backup must not drop the last copy of its records.
pub fn lose_object(life: &mut Life) -> Outcome {
    settle(life)?;
    close_segment(life)?;
    backups::back_up(life)?;
    let bucket = bucket(life);
    let leading = life.site.leading();
    let earlier = bucket.own().objects;
    settle(life)?;
    let all: Vec<String> = bucket.own().objects.into_keys().collect();
    let is_new = |it: &String| it.ends_with(".1") && !earlier.contains_key(it);
    let new: Vec<String> = all.iter().filter(|it| is_new(it)).cloned().collect();
    let takes_new = !new.is_empty() && life.dice.chance(2, 3);
    let address = life.pick(if takes_new { &new } else { &all });
    life.note(&address);
    let bytes = bucket.service.state().objects.remove(&address).expect("it was listed");
    if life.way != Way::Cluster && life.dice.chance(1, 2) {
        life.restart(0, Ending::Close, |_| Ok(()))?;
    }

    let options = VerifyOptions { threads: 1, ..VerifyOptions::default() };
    let faults = life.site.engine().verify(&options, &|_, _| {})?.faults;
    if !faults.is_empty() {
        let is_named = faults.iter().any(|fault| fault.file.to_str() == Some(&address));
        require!(is_named, "verify does not name the lost object: {faults:?}");
        life.count("a lost object is named");
    }
    match life.db().backup(BACKUP) {
        Err(error) if error.code() == Code::Corrupt && error.to_string().contains(&address) => {
            life.count("a lost object stops a backup");
            if is_new(&address) && leading == life.site.leading() {
                let backup = backups::take_away(life, true)?;
                backups::restore_alone(life, &backup)?;
            }
        }
        report => drop(backups::check(life, &report?)?),
    }
    bucket.service.state().objects.insert(address, bytes);
    if life.way == Way::Server {
        // The server may have met the fault in a sample, and would keep its alert for a while.
        life.restart(0, Ending::Close, |_| Ok(()))?;
    }
    Ok(())
}
