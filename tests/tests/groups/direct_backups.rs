//! Direct backups, in which the leaders send their blocks to a bucket and no machine keeps a copy, and
//! backups that leave out a group. A *state* of a backup is a snapshot that can be restored.
#![allow(clippy::unwrap_used, reason = "several tests share their steps")]

mod archived;
mod following;
mod single_node;

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use blockdb::internals::backup::direct::tail_writer::TailStep;
use blockdb::internals::backup::direct::{BackupBucket, BackupRequest, UploadedBackup};
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::host::supervision;
use blockdb::internals::shard::placement::move_steps::{MoveTarget, MoveToken};
use blockdb::{
    BackupRetention, Code, Db, EraseOptions, Options, Record, Result, Timestamp, VerifyOptions, doc,
};

use crate::backups::ErasingSupervisor;
use crate::clients::none_if_transient;
use crate::cluster_bootstrap::bootstrapped_image;
use crate::observations::MOVING_COLLECTION;
use crate::tasks::{CheckResult, lock_ignoring_poison};
use crate::transfers::{COLLECTIONS, Transfers, check_total_balance, collection_records};
use crate::world::{SimCluster, error_text, options};
use crate::{RandomFaults, Workload};

const BACKUP_WORKLOAD: Workload =
    Workload { name: "backups", faulty_tasks: &["backup"], run: run_backup_workload };

/// After this time, a run removes the documents of an erasure.
const REMOVAL_DELAY_US: u64 = (24 * 60 + 10) * 60_000_000;

/// The options of another machine with this disk, a day after the founding.
fn restore_machine_options(disk: &SimDisk) -> Options {
    options(disk, &SimClock::new(bootstrapped_image().wall_us + 86_400_000_000), 7)
}

/// Opens the restored database, and verifies it.
fn open_and_verify_restored(options: &Options) -> Result<Db> {
    let db = options.open("/restored")?;
    let report = db.verify(&VerifyOptions::default(), &|_, _| {})?;
    assert!(report.is_clean(), "{:?}", report.faults);
    Ok(db)
}

fn restore_with_options(
    options: &Options,
    bucket: &dyn BackupBucket,
    time_us: Option<i64>,
) -> Result<Db> {
    let time = time_us.map(Timestamp::from_micros);
    options.restore_direct(bucket, "/fetched".as_ref(), "/restored".as_ref(), &[], time)?;
    open_and_verify_restored(options)
}

fn restore_from_bucket(bucket: &dyn BackupBucket, time_us: Option<i64>) -> Result<Db> {
    restore_with_options(&restore_machine_options(&SimDisk::new()), bucket, time_us)
}

fn collection_names(db: &Db) -> Vec<String> {
    db.collections("").unwrap().into_iter().map(|info| info.name).collect()
}

fn back_up(
    world: &SimCluster,
    retention: &BackupRetention,
    skipped_groups: &[u32],
) -> Result<UploadedBackup> {
    world.request_any_node(|db| world.bucket.back_up(db.database(), retention, skipped_groups))
}

fn append_to_tail(world: &SimCluster) -> Result<TailStep> {
    world.request_any_node(|db| {
        world.bucket.open_tail(db.database())?.append(&db.database().backups(), &world.bucket, &[])
    })
}

/// Makes backups while money is transferred and a collection moves. After each attempt, the bucket has a whole backup.
fn run_backup_workload(world: &Arc<SimCluster>) -> CheckResult {
    let transfers = Transfers::default();
    let retention = BackupRetention::default();
    world.start_mover_tasks();
    let first_us = world.retry_until_ok(|| back_up(world, &retention, &[]))?.time_us;
    for target_group in [2, 0] {
        transfers.spawn_clients(world);
        world.bucket.lock_state().puts_until_failure = Some(world.random_below(12));
        world.spawn_client("backup", move |world| {
            let uploaded = none_if_transient(back_up(world, &retention, &[]))?;
            world.count_event(if uploaded.is_some() { "backup made" } else { "backup failed" });
            // Any node appends, also after a failed step, and while a collection moves.
            for _ in 0..2 {
                if none_if_transient(append_to_tail(world))? == Some(TailStep::Appended) {
                    world.count_event("increment stored");
                }
            }
            Ok(())
        });
        world.move_collection_to_group(MOVING_COLLECTION, target_group)?;
        world.await_clients();
        check_total_balance(&restore_from_bucket(&world.bucket, None).map_err(error_text)?)?;
    }
    world.stop_faults_and_quiesce();
    // The tail alone must bring the backup up to date.
    if world.retry_until_ok(|| append_to_tail(world))? == TailStep::NeedsRun {
        return Err("the tail cannot continue the backup".to_owned());
    }
    let db = restore_from_bucket(&world.bucket, None).map_err(error_text)?;
    for name in COLLECTIONS {
        let found: Result<Vec<Record>> =
            db.collection(name).revisions(None, None).and_then(Iterator::collect);
        if found.map_err(error_text)? != collection_records(world, name)? {
            return Err(format!("the restored collection {name} differs"));
        }
    }
    world.retry_until_ok(|| back_up(world, &retention, &[]))?;
    check_total_balance(&restore_from_bucket(&world.bucket, Some(first_us)).map_err(error_text)?)
}

#[test]
fn the_bucket_always_has_a_whole_backup_despite_faults_and_moves() {
    let test = "direct_backups::the_bucket_always_has_a_whole_backup_despite_faults_and_moves";
    // 300 cases, each with up to 4 faults among its first 60 fault points. Each of the events must occur.
    BACKUP_WORKLOAD.run_with_random_faults(
        test,
        300,
        RandomFaults { count_max: 4, point_count: 60 },
        &["crash", "backup made", "backup failed", "increment stored"],
    );
}

#[test]
fn a_direct_backup_has_the_erasure_of_each_document_that_it_lacks() {
    let run = SimCluster::run(bootstrapped_image(), 1, |world| {
        world.start_background_tasks()?;
        let eraser = Rc::new(ErasingSupervisor(Cell::new(Some(world.leader(1).unwrap().db))));
        supervision::with_supervisor(eraser, || back_up(world, &BackupRetention::default(), &[]))
            .unwrap();
        let db = restore_from_bucket(&world.bucket, None).unwrap();
        assert_eq!(db.collection("b").get("x").unwrap_err().code(), Code::Erased);
        assert!(db.collection("b").get("y").unwrap().is_some());
        Ok(())
    });
    run.map(drop).unwrap();
}

/// Checks backups without group 2. `back_up` makes one without some groups, and `restore` restores a state.
fn check_partial_backups(
    world: &Arc<SimCluster>,
    back_up: impl Fn(&[u32]) -> Result<i64>,
    restore: impl Fn(bool, Option<i64>) -> Result<Db>,
) -> CheckResult {
    world.start_background_tasks()?;
    let add = |key: &str| world.leader(1).unwrap().db.collection("b").insert((key, doc! {}));
    let complete_us = back_up(&[]).unwrap();
    assert_eq!(back_up(&[3]).unwrap_err().code(), Code::InvalidArgument);

    // Group 0 expects `c`, and then the group of `c` is lost.
    let source = world.leader(2).unwrap().shard().snapshot();
    let arriving = &source.by_name("c").unwrap().descriptor;
    let token = MoveToken { id: arriving.id, fencing_token: 100 };
    MoveTarget(world.leader(0).unwrap().shard()).prepare(token, arriving).unwrap();
    let leader = world.group_log(2).leader.take().unwrap();
    world.replica(leader, 2).unwrap().shard().end_leader_epoch();
    let error = back_up(&[]).unwrap_err();
    assert!(error.detail().contains("backup.without_groups"), "{error}");
    for key in ["k1", "k2", "k3"] {
        add(key).unwrap();
        back_up(&[2]).unwrap();
    }

    let error = restore(false, None).unwrap_err();
    assert_eq!(error.code(), Code::PreconditionFailed);
    let advice = format!("--at {}", Timestamp::from_micros(complete_us));
    for expected_text in ["it lacks group 2 with the collections c.", "--partial", advice.as_str()]
    {
        assert!(error.detail().contains(expected_text), "{error}");
    }
    let db = restore(true, None).unwrap();
    assert_eq!(collection_names(&db), ["a", "b"]);
    assert!(db.collection("b").get("k3").unwrap().is_some());
    db.create_collection("c", Default::default()).unwrap().insert(doc! {}).unwrap();
    // Only one state is to be kept, but the complete one stays too.
    let db = restore(false, Some(complete_us)).unwrap();
    assert_eq!(collection_names(&db), COLLECTIONS);
    assert!(db.collection("b").get("k1").unwrap().is_none());

    world.elect_random_leader(2)?;
    back_up(&[]).unwrap();
    assert_eq!(collection_names(&restore(false, None).unwrap()), COLLECTIONS);
    assert_eq!(restore(false, Some(complete_us)).unwrap_err().code(), Code::NotFound);
    Ok(())
}

#[test]
fn a_merge_keeps_the_state_before_a_removal_and_the_last_one_with_a_lost_group() {
    let run = SimCluster::run(bootstrapped_image(), 1, |world| {
        world.start_background_tasks()?;
        let group_db = |group| world.leader(group).unwrap().db;
        let follow = || {
            assert_eq!(append_to_tail(world).unwrap(), TailStep::Appended);
            let options = restore_machine_options(&SimDisk::new());
            let report = options.restore_direct(
                &world.bucket,
                "/fetched".as_ref(),
                "/restored".as_ref(),
                &[],
                None,
            );
            Timestamp::parse(&report.unwrap().time).unwrap().micros()
        };
        let merge = |skipped_groups: &[u32]| {
            let request =
                BackupRequest { retention: &ONLY_LAST, skipped_groups, keeps_state: false };
            world.request_any_node(|db| world.bucket.run(db.database(), request)).unwrap();
        };
        back_up(world, &ONLY_LAST, &[]).unwrap();
        group_db(1).collection("b").insert(("new", doc! {})).unwrap();
        let good_us = follow();
        let erase_options = EraseOptions { reason: "a mistake".into(), ..EraseOptions::default() };
        group_db(1).collection("b").erase(&["new"], &erase_options).unwrap();
        follow();
        merge(&[]);
        back_up(world, &ONLY_LAST, &[]).unwrap();
        let options = restore_machine_options(&SimDisk::new()).undo_removals(true);
        let undone = restore_with_options(&options, &world.bucket, Some(good_us)).unwrap();
        assert!(undone.collection("b").get("new").unwrap().is_some());

        group_db(2).collection("c").insert(("last", doc! {})).unwrap();
        let last_us = follow();
        for _ in 0..2 {
            merge(&[2]);
        }
        let complete = restore_from_bucket(&world.bucket, Some(last_us)).unwrap();
        assert!(complete.collection("c").get("last").unwrap().is_some());
        Ok(())
    });
    run.map(drop).unwrap();
}

const ONLY_LAST: BackupRetention = BackupRetention { last: 1, daily: 0, weekly: 0, monthly: 0 };

#[test]
fn a_partial_backup_in_a_bucket_needs_consent_and_keeps_the_complete_one() {
    let run = SimCluster::run(bootstrapped_image(), 1, |world| {
        let back_up = |skipped_groups: &[u32]| {
            back_up(world, &ONLY_LAST, skipped_groups).map(|it| it.time_us)
        };
        check_partial_backups(world, back_up, |accepts_partial, time_us| {
            restore_with_options(
                &restore_machine_options(&SimDisk::new()).accept_partial(accepts_partial),
                &world.bucket,
                time_us,
            )
        })
    });
    run.map(drop).unwrap();
}

#[test]
fn a_partial_backup_in_a_folder_needs_consent_and_keeps_the_complete_one() {
    let run = SimCluster::run(bootstrapped_image(), 1, |world| {
        let group_zero_db = world.replica(1, 0).unwrap().db;
        let dir = Path::new("/backup");
        let back_up = |skipped_groups: &[u32]| -> Result<i64> {
            group_zero_db.database().backups().write_backup(dir, &ONLY_LAST, skipped_groups)?;
            assert_eq!(group_zero_db.database().backups().missing_groups(dir)?, skipped_groups);
            Ok(group_zero_db.database().backups().backup_times(dir)?.pop().unwrap().micros())
        };
        check_partial_backups(world, back_up, |accepts_partial, time_us| {
            let disk = lock_ignoring_poison(&world.disks)[0].process_crash_image();
            let options = restore_machine_options(&disk).accept_partial(accepts_partial);
            options.restore_to_blocks_or_time(
                dir,
                "/restored",
                &[],
                time_us.map(Timestamp::from_micros),
            )?;
            open_and_verify_restored(&options)
        })
    });
    run.map(drop).unwrap();
}
