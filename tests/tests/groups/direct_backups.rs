//! Backups that the leaders send to a bucket, and backups that leave out a group.
#![allow(clippy::unwrap_used, reason = "several tests share their steps")]

mod alone;
mod archived;

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use blockdb::internals::backup::direct::{BackupBucket, UploadedBackup};
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::host::supervision;
use blockdb::internals::shard::placement::move_steps::{MoveTarget, MoveToken};
use blockdb::{BackupRetention, Code, Db, Options, Record, Result, Timestamp, VerifyOptions, doc};

use crate::Workload;
use crate::backups::Eraser;
use crate::clients::unless_disturbed;
use crate::founding::founded;
use crate::observations::MOVING;
use crate::tasks::{Checked, locked};
use crate::transfers::{COLLECTIONS, Transfers, check_sum, records_of};
use crate::world::{World, options, text};

const BACKUPS: Workload = Workload { name: "backups", tasks: &["backup"], run: backups };

/// The options of another machine with this disk, a day after the founding.
fn machine(disk: &SimDisk) -> Options {
    options(disk, &SimClock::new(founded().wall_us + 86_400_000_000), 7)
}

/// Opens the restored database, and verifies it.
fn verified(options: &Options) -> Result<Db> {
    let db = options.open("/restored")?;
    let report = db.verify(&VerifyOptions::default(), &|_, _| {})?;
    assert!(report.is_clean(), "{:?}", report.faults);
    Ok(db)
}

fn restored_with(options: &Options, bucket: &dyn BackupBucket, time_us: Option<i64>) -> Result<Db> {
    let time = time_us.map(Timestamp::from_micros);
    options.restore_direct(bucket, "/fetched".as_ref(), "/restored".as_ref(), &[], time)?;
    verified(options)
}

fn restored(bucket: &dyn BackupBucket, time_us: Option<i64>) -> Result<Db> {
    restored_with(&machine(&SimDisk::new()), bucket, time_us)
}

fn names(db: &Db) -> Vec<String> {
    db.collections("").unwrap().into_iter().map(|info| info.name).collect()
}

fn back_up(world: &World, keep: &BackupRetention, without: &[u32]) -> Result<UploadedBackup> {
    world.ask(|db| world.bucket.back_up(db.database(), keep, without))
}

/// Makes backups while money is transferred and a collection moves. After each attempt, the bucket has a whole backup.
fn backups(world: &Arc<World>) -> Checked {
    let transfers = Transfers::default();
    let keep = BackupRetention::default();
    world.begin_moving();
    let first_us = world.persist(|| back_up(world, &keep, &[]))?.time_us;
    for to in [2, 0] {
        transfers.begin_load(world);
        world.bucket.content().puts_until_failure = Some(world.below(12));
        world.client("backup", move |world| {
            let sent = unless_disturbed(back_up(world, &keep, &[]))?;
            world.count(if sent.is_some() { "backup made" } else { "backup failed" });
            Ok(())
        });
        world.move_to(MOVING, to)?;
        world.await_clients();
        check_sum(&restored(&world.bucket, None).map_err(text)?)?;
    }
    world.calm_down();
    world.persist(|| back_up(world, &keep, &[]))?;
    let db = restored(&world.bucket, None).map_err(text)?;
    for name in COLLECTIONS {
        let found: Result<Vec<Record>> =
            db.collection(name).changes(None, None).and_then(Iterator::collect);
        if found.map_err(text)? != records_of(world, name)? {
            return Err(format!("the restored collection {name} differs"));
        }
    }
    check_sum(&restored(&world.bucket, Some(first_us)).map_err(text)?)
}

#[test]
fn the_bucket_always_has_a_whole_backup_despite_faults_and_moves() {
    let test = "direct_backups::the_bucket_always_has_a_whole_backup_despite_faults_and_moves";
    BACKUPS.at_random(test, 300, (4, 60), &["crash", "backup made", "backup failed"]);
}

#[test]
fn a_direct_backup_has_the_erasure_of_each_document_that_it_lacks() {
    let run = World::run(founded(), 1, |world| {
        world.begin_chores()?;
        let eraser = Rc::new(Eraser(Cell::new(Some(world.leader(1).unwrap().db))));
        supervision::with_supervisor(eraser, || back_up(world, &BackupRetention::default(), &[]))
            .unwrap();
        let db = restored(&world.bucket, None).unwrap();
        assert_eq!(db.collection("b").get("x").unwrap_err().code(), Code::Erased);
        assert!(db.collection("b").get("y").unwrap().is_some());
        Ok(())
    });
    run.map(drop).unwrap();
}

/// Checks backups without group 2. `back_up` makes one without some groups, and `restore` restores a state.
fn check_partial(
    world: &Arc<World>,
    back_up: impl Fn(&[u32]) -> Result<i64>,
    restore: impl Fn(bool, Option<i64>) -> Result<Db>,
) -> Checked {
    world.begin_chores()?;
    let add = |key: &str| world.leader(1).unwrap().db.collection("b").insert((key, doc! {}));
    let complete_us = back_up(&[]).unwrap();
    assert_eq!(back_up(&[3]).unwrap_err().code(), Code::InvalidArgument);

    // Group 0 expects `c`, and then the group of `c` is lost.
    let source = world.leader(2).unwrap().shard().snapshot();
    let arriving = &source.by_name("c").unwrap().descriptor;
    let order = MoveToken { id: arriving.id, stamp: 100 };
    MoveTarget(world.leader(0).unwrap().shard()).prepare(order, arriving).unwrap();
    let leader = world.log(2).leader.take().unwrap();
    world.replica(leader, 2).unwrap().shard().close_epoch();
    let refusal = back_up(&[]).unwrap_err();
    assert!(refusal.detail().contains("backup.without_groups"), "{refusal}");
    for key in ["k1", "k2", "k3"] {
        add(key).unwrap();
        back_up(&[2]).unwrap();
    }

    let refusal = restore(false, None).unwrap_err();
    assert_eq!(refusal.code(), Code::PreconditionFailed);
    let advice = format!("--at {}", Timestamp::from_micros(complete_us));
    for words in ["it lacks group 2 with the collections c.", "--partial", advice.as_str()] {
        assert!(refusal.detail().contains(words), "{refusal}");
    }
    let db = restore(true, None).unwrap();
    assert_eq!(names(&db), ["a", "b"]);
    assert!(db.collection("b").get("k3").unwrap().is_some());
    db.create_collection("c", Default::default()).unwrap().insert(doc! {}).unwrap();
    // Only one state is to be kept, but the complete one stays too.
    let db = restore(false, Some(complete_us)).unwrap();
    assert_eq!(names(&db), COLLECTIONS);
    assert!(db.collection("b").get("k1").unwrap().is_none());

    world.elect(2)?;
    back_up(&[]).unwrap();
    assert_eq!(names(&restore(false, None).unwrap()), COLLECTIONS);
    assert_eq!(restore(false, Some(complete_us)).unwrap_err().code(), Code::NotFound);
    Ok(())
}

const ONLY_LAST: BackupRetention = BackupRetention { last: 1, daily: 0, weekly: 0, monthly: 0 };

#[test]
fn a_partial_backup_in_a_bucket_needs_consent_and_keeps_the_complete_one() {
    let run = World::run(founded(), 1, |world| {
        let back_up = |without: &[u32]| back_up(world, &ONLY_LAST, without).map(|it| it.time_us);
        check_partial(world, back_up, |accepts, time_us| {
            restored_with(&machine(&SimDisk::new()).accept_partial(accepts), &world.bucket, time_us)
        })
    });
    run.map(drop).unwrap();
}

#[test]
fn a_partial_backup_in_a_folder_needs_consent_and_keeps_the_complete_one() {
    let run = World::run(founded(), 1, |world| {
        let root = world.replica(1, 0).unwrap().db;
        let dir = Path::new("/backup");
        let back_up = |without: &[u32]| -> Result<i64> {
            root.database().backups().write(dir, &ONLY_LAST, without)?;
            assert_eq!(root.database().backups().missing_groups(dir)?, without);
            Ok(root.database().backups().state_times(dir)?.pop().unwrap().micros())
        };
        check_partial(world, back_up, |accepts, time_us| {
            let disk = locked(&world.disks)[0].process_crash_image();
            let options = machine(&disk).accept_partial(accepts);
            options.restore_given(dir, "/restored", &[], time_us.map(Timestamp::from_micros))?;
            verified(&options)
        })
    });
    run.map(drop).unwrap();
}
