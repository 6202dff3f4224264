//! The bucket keeps leftovers, is unavailable, hangs, or loses an object. These are steps of a *life*: one
//! simulated history of a database.

use std::sync::mpsc;

use blockdb::{Code, VerifyOptions};
use blockdb_test_support::wait;

use super::{SEGMENT_DUE_US, await_archive_idle, close_segment, pick_archived, sim_bucket};
use crate::check_result::{CheckResult, Failure, ensure};
use crate::checks;
use crate::deployments::{Bucket, Deployment, StopMode};
use crate::life::LifeSimulation;
use crate::model::RecordState;
use crate::steps::backups::{self, BACKUP_FOLDER};
use crate::steps::{erasing, records};

/// An outage begins with one of so many next requests.
const REQUESTS_BEFORE_OUTAGE_MAX: u64 = 16;
/// After this time, the database asks a bucket again that was away.
const RETRY_DELAY_US: i64 = 10_000_000;

/// The address of an object without its generation, and the generation, which increases each time the
/// object is replaced. `None` for a purged object.
fn split_generation(address: &str) -> Option<(&str, u32)> {
    let (stem, suffix) = address.rsplit_once('.')?;
    Some((stem, suffix.parse().ok()?))
}

/// Some objects get the file of an interrupted write, or a hidden version of their last generation.
pub fn add_leftovers(life: &mut LifeSimulation) -> CheckResult {
    let bucket = sim_bucket(life);
    for (address, bytes) in bucket.active_content().objects {
        let Some((stem, generation)) = split_generation(&address).filter(|_| life.rng.chance(1, 2))
        else {
            continue;
        };
        let (folder, _) = stem.rsplit_once('/').expect("an object is in a folder");
        let mut state = bucket.object_stores.state();
        let hidden = Some(format!("{stem}.{}", generation - 1));
        let hidden = hidden.filter(|it| generation > 1 && !state.objects.contains_key(it));
        let address = hidden
            .unwrap_or_else(|| format!("{folder}/.blockdb-put-{}", life.next_serial_number()));
        state.leftover_data.insert(address, bytes);
    }
    Ok(())
}

/// A rule of a bucket with versioning deletes the objects that have a later generation. Their versions stay.
fn hide_outdated_objects(bucket: &Bucket) {
    let objects = bucket.active_content().objects;
    for (address, bytes) in &objects {
        let next = split_generation(address)
            .map(|(stem, generation)| format!("{stem}.{}", generation + 1));
        if next.is_some_and(|next| objects.contains_key(&next)) {
            let mut state = bucket.object_stores.state();
            state.objects.remove(address);
            state.leftover_data.insert(address.clone(), bytes.clone());
        }
    }
}

/// Writes a record with a new key, which needs no archive.
fn write_new_record(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_collection();
    let number = life.next_serial_number();
    records::write_with_key(life, &life.db(), &name, (number, number))
}

/// The bucket goes away in the middle of a move, an erasure or a backup. Writes and openings work, and the rest is completed later.
pub fn simulate_outage(life: &mut LifeSimulation) -> CheckResult {
    close_segment(life)?;
    let bucket = sim_bucket(life);
    let requests_before_outage = life.rng.next_below(REQUESTS_BEFORE_OUTAGE_MAX);
    let interrupted_work = life.pick_random(&["a move", "an erasure", "a backup"]);
    let (name, key) = pick_archived(life)?;
    life.log_detail(format!(
        "after {requests_before_outage} requests of {interrupted_work}; {name}: key {key}"
    ));
    let first_failing_request = bucket.object_stores.state().request_count + requests_before_outage;
    bucket.object_stores.state().first_failing_request = Some(first_failing_request);
    match interrupted_work {
        "an erasure" => match erasing::erase_all_revisions(life, &name, key, false) {
            Ok(erase_result) if erase_result.is_removed => {
                checks::check_absent_from_archive(
                    &life.leader_machine(),
                    &erasing::live_serial_numbers(life, &name, key),
                )?;
            }
            Err(error) if matches!(error.code(), Code::Unavailable | Code::Retained) => {}
            erase_result => _ = erase_result?,
        },
        "a backup" => match life.db().backup(BACKUP_FOLDER) {
            Err(error) if error.code() == Code::Unavailable => {}
            report => drop(backups::check(life, &report?)?),
        },
        _ => life.advance_time(SEGMENT_DUE_US),
    }
    life.running_db.run_jobs()?;
    write_new_record(life)?;
    // A node of the simulated cluster verifies its data when it starts.
    if life.deployment != Deployment::Cluster && life.rng.chance(1, 2) {
        let stop_mode = life.pick_random(&[StopMode::Close, StopMode::Kill]);
        life.restart(0, stop_mode, |_| Ok(()))?;
    }
    if life.rng.chance(1, 2) {
        hide_outdated_objects(&bucket);
    }
    bucket.object_stores.state().first_failing_request = None;
    life.advance_time(RETRY_DELAY_US);
    if interrupted_work == "an erasure" {
        erasing::retry_erasure(life, &name, key)?;
    }
    await_archive_idle(life)
}

/// One client repeats an archived key, and waits for the bucket. Others write meanwhile.
pub fn simulate_hang(life: &mut LifeSimulation) -> CheckResult {
    await_archive_idle(life)?;
    if !life.has_live_record() {
        return Ok(());
    }
    if life.deployment != Deployment::Cluster {
        // This empties the caches.
        life.restart(0, StopMode::Close, |_| Ok(()))?;
    }
    let object_stores = &sim_bucket(life).object_stores;
    let (name, key) = pick_archived(life)?;
    let db = life.db();
    let leader_db = life.running_db.leader_db();
    let is_live = life.model.collections[&name]
        .newest_revisions(u64::MAX)
        .any(|it| it.key == key && it.state != RecordState::Erased);
    let (writes_done_sender, writes_done_receiver) = mpsc::channel::<()>();
    object_stores.set_hanging(true);
    std::thread::scope(|scope| {
        let blocked_client = scope.spawn(|| {
            if is_live {
                let code =
                    records::write_unmodeled(&db, &name, key, key).err().map(|error| error.code());
                ensure!(code == Some(Code::DuplicateKey), "a repeated insert ends with {code:?}");
            }
            // If a cache had the record, this waits instead.
            checks::check_verify_clean(&leader_db)
        });
        let watchdog = scope.spawn(move || {
            // A write that takes so long waits for the bucket.
            let is_late = writes_done_receiver.recv_timeout(wait::TIMEOUT)
                == Err(mpsc::RecvTimeoutError::Timeout);
            object_stores.set_hanging(false);
            is_late
        });
        wait::until("the client waits for the bucket, or has ended", || {
            object_stores.state().blocked_request_count > 0 || blocked_client.is_finished()
        });
        let write_result = (0..3).try_for_each(|_| write_new_record(life));
        drop(writes_done_sender);
        let panic_failure = |_| Failure("a panic, whose message is printed above".to_owned());
        ensure!(!watchdog.join().map_err(panic_failure)?, "a new record waits for the bucket");
        write_result.and(blocked_client.join().map_err(panic_failure)?)
    })
}

/// An object is lost while a backup runs, and is put back afterwards. The backup must not drop the last copy of its records.
pub fn lose_object(life: &mut LifeSimulation) -> CheckResult {
    await_archive_idle(life)?;
    close_segment(life)?;
    backups::back_up(life)?;
    let bucket = sim_bucket(life);
    let leader_index = life.running_db.leader_index();
    let earlier_objects = bucket.active_content().objects;
    await_archive_idle(life)?;
    let all_addresses: Vec<String> = bucket.active_content().objects.into_keys().collect();
    let is_new = |it: &String| it.ends_with(".1") && !earlier_objects.contains_key(it);
    let new_addresses: Vec<String> =
        all_addresses.iter().filter(|it| is_new(it)).cloned().collect();
    let should_lose_new_object = !new_addresses.is_empty() && life.rng.chance(2, 3);
    let address =
        life.pick_random(if should_lose_new_object { &new_addresses } else { &all_addresses });
    life.log_detail(&address);
    let bytes = bucket.object_stores.state().objects.remove(&address).expect("it was listed");
    if life.deployment != Deployment::Cluster && life.rng.chance(1, 2) {
        life.restart(0, StopMode::Close, |_| Ok(()))?;
    }

    let options = VerifyOptions { threads: 1, ..VerifyOptions::default() };
    let faults = life.running_db.leader_db().verify(&options, &|_, _| {})?.faults;
    if !faults.is_empty() {
        let is_named = faults.iter().any(|fault| fault.file.to_str() == Some(&address));
        ensure!(is_named, "verify does not name the lost object: {faults:?}");
        life.count_event("a lost object is named");
    }
    match life.db().backup(BACKUP_FOLDER) {
        Err(error) if error.code() == Code::Corrupt && error.to_string().contains(&address) => {
            life.count_event("a lost object stops a backup");
            if is_new(&address) && leader_index == life.running_db.leader_index() {
                let backup = backups::copy_backup(life, true)?;
                backups::check_standalone_restore(life, &backup)?;
            }
        }
        report => drop(backups::check(life, &report?)?),
    }
    bucket.object_stores.state().objects.insert(address, bytes);
    if life.deployment == Deployment::Server {
        // The server may have met the fault in a sample, and would keep its alert for a while.
        life.restart(0, StopMode::Close, |_| Ok(()))?;
    }
    Ok(())
}
