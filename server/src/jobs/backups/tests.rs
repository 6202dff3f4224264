//! Tests backups in an object store. A store in a folder replaces the bucket, because both have the same operations.
#![allow(clippy::disallowed_methods, reason = "the tests damage and remove files")]

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::mpsc;
use std::task::Poll;

use blockdb::{Db, EraseOptions, Options, VerifyOptions, doc};
use blockdb_proto::cluster::NodeStatus;
use blockdb_storage::{ObjectStorage, ObjectStoreOptions, backup};
use tempfile::TempDir;
use tokio::task::spawn_blocking;

use super::status::NODE_STAGGER_US;
use super::*;

mod damage;

struct BackupFixture {
    dir: TempDir,
    db: Db,
}

impl BackupFixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        BackupFixture { dir, db }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn object_store(&self) -> ObjectStorage {
        ObjectStorage::open(self.path("place").to_str().unwrap(), &ObjectStoreOptions::default())
            .unwrap()
    }

    fn plan_with_local_copy(&self, local_copy_dir_name: &str) -> BackupPlan {
        BackupPlan::for_test(self.object_store(), self.path(local_copy_dir_name))
    }

    fn insert(&self, key: &str) {
        self.db
            .collection("default")
            .insert((key, doc! { "text": format!("text-of-{key}") }))
            .unwrap();
    }

    async fn back_up(&self, plan: &BackupPlan, cache: &mut LocalCopyCache) -> Result<i64> {
        plan.run(self.db.database(), cache).await.map(|(_, time_us)| time_us)
    }

    /// Restores the backup in the object store, also as of `time_us`. Returns the keys.
    async fn restore_keys(&self, name: &str, time_us: Option<i64>) -> BTreeSet<String> {
        let fetched = self.path(&format!("{name}-fetched"));
        backup::fetch(&self.object_store(), &fetched).await.unwrap();
        self.restore_keys_from(&fetched, name, time_us)
    }

    /// Restores the backup in the folder `fetched`.
    fn restore_keys_from(
        &self,
        fetched: &Path,
        name: &str,
        time_us: Option<i64>,
    ) -> BTreeSet<String> {
        let options = Options::new();
        let restore_dir = self.path(name);
        match time_us {
            None => options.restore(fetched, &restore_dir, &[]).unwrap(),
            Some(time_us) => {
                options.restore_at(fetched, &restore_dir, Timestamp::from_micros(time_us)).unwrap()
            }
        };
        let db = options.open(&restore_dir).unwrap();
        let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
        assert!(report.is_clean(), "{:?}", report.faults);
        stored_keys(&db)
    }

    async fn newest_backup_us(&self) -> Option<i64> {
        backup::newest_manifest(&self.object_store())
            .await
            .unwrap()
            .map(|(_, manifest)| manifest.time_us)
    }
}

fn stored_keys(db: &Db) -> BTreeSet<String> {
    let records = db.collection("default").scan(..).all().unwrap();
    records.into_iter().map(|record| record.key).collect()
}

fn list_files_recursively(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let nested_files = entries
        .flat_map(|path| if path.is_dir() { list_files_recursively(&path) } else { vec![path] });
    nested_files.collect()
}

fn key_set(keys: &[&str]) -> BTreeSet<String> {
    keys.iter().map(|key| (*key).to_owned()).collect()
}

#[tokio::test]
async fn a_backup_in_a_bucket_is_restored_in_each_state_and_loses_erased_documents() {
    let fixture = BackupFixture::new();
    let mut cache = LocalCopyCache::default();
    let plan = fixture.plan_with_local_copy("copy");
    fixture.insert("a");
    fixture.insert("b");
    let first_us = fixture.back_up(&plan, &mut cache).await.unwrap();
    fixture.insert("c");
    // Another process continues the backup.
    fixture.back_up(&plan, &mut LocalCopyCache::default()).await.unwrap();
    assert_eq!(fixture.restore_keys("newest", None).await, key_set(&["a", "b", "c"]));
    assert_eq!(fixture.restore_keys("first", Some(first_us)).await, key_set(&["a", "b"]));
    let file_count_before = list_files_recursively(&fixture.path("place")).len();

    let options = EraseOptions { reason: "a request".into(), ..EraseOptions::default() };
    fixture.db.collection("default").erase(&["a"], &options).unwrap();
    for _ in 0..3 {
        fixture.back_up(&plan, &mut cache).await.unwrap();
    }
    assert!(
        list_files_recursively(&fixture.path("place")).len() < file_count_before + 20,
        "unused parts are deleted"
    );
    assert_eq!(fixture.restore_keys("erased", Some(first_us)).await.len(), 1);
    assert_eq!(
        plan.newest_backup(fixture.db.database()).await.unwrap().unzip().0,
        fixture.newest_backup_us().await
    );
}

/// Runs `future` on a runtime of its own, which accesses one file at a time. Access that has begun ends before this
/// returns.
fn block_on_serial<T>(future: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().max_blocking_threads(1).build().unwrap().block_on(future)
}

/// Polls `future` up to `steps` times, inside [`block_on_serial`]. Each step begins the next access to files and waits for its
/// end. So the progress does not depend on the speed of the threads.
async fn poll_steps<T>(mut future: Pin<&mut impl Future<Output = T>>, steps: u32) -> Option<T> {
    for _ in 0..steps {
        // While the only thread for files is occupied, no access can end during the poll.
        let (release, released) = mpsc::channel();
        let blocking_task = spawn_blocking(move || released.recv().unwrap());
        let polled = poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await;
        release.send(()).unwrap();
        blocking_task.await.unwrap();
        spawn_blocking(|| ()).await.unwrap();
        if let Poll::Ready(output) = polled {
            return Some(output);
        }
    }
    None
}

#[test]
fn a_backup_that_is_killed_at_any_moment_leaves_a_whole_one() {
    let fixture = BackupFixture::new();
    let mut cache = LocalCopyCache::default();
    let plan = fixture.plan_with_local_copy("copy");
    fixture.insert("first");
    block_on_serial(fixture.back_up(&plan, &mut cache)).unwrap();
    let mut is_finished = false;
    for (round, steps) in [1, 4, 9, 16, 25, 36, 49, 10_000].into_iter().enumerate() {
        fixture.insert(&format!("k{round}"));
        let mut in_progress = Box::pin(fixture.back_up(&plan, &mut cache));
        is_finished =
            block_on_serial(poll_steps(in_progress.as_mut(), steps)).transpose().unwrap().is_some();
        drop(in_progress);
        let restored_keys = block_on_serial(fixture.restore_keys(&format!("round-{round}"), None));
        assert!(restored_keys.contains("first"), "round {round}");
        assert!(
            !is_finished || restored_keys.len() == round + 2,
            "round {round}: {restored_keys:?}"
        );
    }
    assert!(is_finished, "the last round has enough time");
}

#[test]
fn a_restore_continues_with_the_next_backup_if_that_one_replaces_the_first() {
    let fixture = BackupFixture::new();
    let mut cache = LocalCopyCache::default();
    let plan = fixture.plan_with_local_copy("copy");
    let object_store = fixture.object_store();
    fixture.insert("first");
    block_on_serial(fixture.back_up(&plan, &mut cache)).unwrap();
    for (round, steps) in [1, 2, 3, 4, 6, 9].into_iter().enumerate() {
        let fetched = fixture.path(&format!("fetched-{round}"));
        block_on_serial(async {
            let mut fetching = Box::pin(backup::fetch(&object_store, &fetched));
            assert!(
                poll_steps(fetching.as_mut(), steps).await.is_none(),
                "it was fetched too early"
            );
            fixture.insert(&format!("k{round}"));
            fixture.back_up(&plan, &mut cache).await.unwrap();
            fetching.await.unwrap();
        });
        let restored_keys = fixture.restore_keys_from(&fetched, &format!("round-{round}"), None);
        // The fourth step receives the first part. If the new backup deletes only received parts, the earlier one is
        // fetched.
        let keys_min = if steps < 4 { round + 2 } else { round + 1 };
        assert!(restored_keys.len() >= keys_min, "after {steps} steps: {restored_keys:?}");
    }
}

#[tokio::test]
async fn another_node_takes_over_with_all_states_and_a_running_one_is_not_disturbed() {
    let fixture = BackupFixture::new();
    let first_node_plan = fixture.plan_with_local_copy("one");
    let second_node_plan = fixture.plan_with_local_copy("other");
    fixture.insert("a");
    let first_us = fixture.back_up(&first_node_plan, &mut LocalCopyCache::default()).await.unwrap();
    fixture.insert("b");
    fixture.back_up(&second_node_plan, &mut LocalCopyCache::default()).await.unwrap();
    assert_eq!(fixture.restore_keys("first", Some(first_us)).await, key_set(&["a"]));
    // The copy of the first node would keep documents that are erased from now on.
    assert!(fixture.path("one/current").exists());
    first_node_plan.newest_backup(fixture.db.database()).await.unwrap();
    assert!(!fixture.path("one/current").exists() && fixture.path("one/id").exists());

    let now_us = fixture.db.database().shard.env.host.clock.wall_us();
    let claim = format!(r#"{{"copy":"a third one","until_us":{}}}"#, now_us + 60_000_000);
    fixture.object_store().put("running", claim.into()).await.unwrap();
    let error =
        fixture.back_up(&first_node_plan, &mut LocalCopyCache::default()).await.unwrap_err();
    assert_eq!(error.code(), Code::Locked, "{error}");
    let claim = format!(r#"{{"copy":"a third one","until_us":{}}}"#, now_us - 1);
    fixture.object_store().put("running", claim.into()).await.unwrap();
    fixture.back_up(&first_node_plan, &mut LocalCopyCache::default()).await.unwrap();
}

#[tokio::test]
async fn parts_that_the_bucket_has_deleted_are_stored_again() {
    let fixture = BackupFixture::new();
    let mut cache = LocalCopyCache::default();
    let plan = fixture.plan_with_local_copy("copy");
    fixture.insert("a");
    fixture.back_up(&plan, &mut cache).await.unwrap();
    // The bucket stores the files of a backup in pieces, which are called parts.
    for part in list_files_recursively(&fixture.path("place/parts")) {
        std::fs::remove_file(part).unwrap();
    }
    fixture.back_up(&plan, &mut cache).await.unwrap();
    assert_eq!(fixture.restore_keys("again", None).await, key_set(&["a"]));
}

#[tokio::test]
async fn a_local_copy_that_has_lost_files_is_fetched_again() {
    let fixture = BackupFixture::new();
    let plan = fixture.plan_with_local_copy("copy");
    fixture.insert("a");
    let first_us = fixture.back_up(&plan, &mut LocalCopyCache::default()).await.unwrap();
    for file in list_files_recursively(&fixture.path("copy/current/collections")) {
        std::fs::remove_file(file).unwrap();
    }
    fixture.insert("b");
    fixture.back_up(&plan, &mut LocalCopyCache::default()).await.unwrap();
    assert_eq!(fixture.restore_keys("newest", None).await, key_set(&["a", "b"]));
    assert_eq!(fixture.restore_keys("first", Some(first_us)).await, key_set(&["a"]));
}

#[tokio::test]
async fn a_folder_of_others_is_not_taken_for_the_local_copy() {
    let fixture = BackupFixture::new();
    fixture
        .back_up(&fixture.plan_with_local_copy("copy"), &mut LocalCopyCache::default())
        .await
        .unwrap();
    let foreign_file = fixture.path("app/current/index.html");
    std::fs::create_dir_all(foreign_file.parent().unwrap()).unwrap();
    std::fs::write(&foreign_file, "own").unwrap();
    let plan = fixture.plan_with_local_copy("app");
    let error = fixture.back_up(&plan, &mut LocalCopyCache::default()).await.unwrap_err();
    assert!(error.detail().contains("backup.copy"), "{error}");
    plan.newest_backup(fixture.db.database()).await.unwrap_err();
    assert!(foreign_file.exists());
}

#[tokio::test]
async fn a_backup_uses_the_parts_that_an_interrupted_one_has_sent() {
    let fixture = BackupFixture::new();
    let plan = fixture.plan_with_local_copy("copy");
    fixture.insert("a");
    // A file has the name of the folder for the manifests, so the backup fails after it has sent its parts.
    let manifests_path = fixture.path("place/backups");
    std::fs::create_dir(fixture.path("place")).unwrap();
    std::fs::write(&manifests_path, "").unwrap();
    fixture.back_up(&plan, &mut LocalCopyCache::default()).await.unwrap_err();
    let uploaded_parts = list_files_recursively(&fixture.path("place/parts"));
    std::fs::remove_file(&manifests_path).unwrap();
    fixture.back_up(&plan, &mut LocalCopyCache::default()).await.unwrap();
    assert!(uploaded_parts.iter().any(|part| part.exists()), "{uploaded_parts:?}");
    assert_eq!(fixture.restore_keys("again", None).await, key_set(&["a"]));
}

#[tokio::test]
async fn backups_of_another_database_do_not_count() {
    let fixture = BackupFixture::new();
    let other = BackupFixture::new();
    fixture
        .back_up(&fixture.plan_with_local_copy("copy"), &mut LocalCopyCache::default())
        .await
        .unwrap();
    // A configuration that was copied to another server.
    let plan = BackupPlan::for_test(fixture.object_store(), other.path("copy"));
    let error = plan.newest_backup(other.db.database()).await.unwrap_err();
    assert!(error.detail().contains("another database"), "{error}");
    other.back_up(&plan, &mut LocalCopyCache::default()).await.unwrap_err();
    assert!(fixture.newest_backup_us().await.is_some());

    let folder = fixture.path("folder");
    fixture.db.backup(&folder).unwrap();
    let error = other.db.database().backups().backup_times(&folder).unwrap_err();
    assert!(error.detail().contains("another database"), "{error}");
}

#[tokio::test]
async fn storage_that_fails_is_reported_and_used_again_when_it_returns() {
    let fixture = BackupFixture::new();
    fixture.insert("a");
    let folder = fixture.path("backup");
    let settings = BackupSettings {
        place: folder.to_str().unwrap().to_owned(),
        schedule: "1h".to_owned(),
        ..BackupSettings::default()
    };
    // A file with the name of the folder.
    std::fs::write(&folder, "").unwrap();
    let backups = BackupScheduler::default();
    let database = fixture.db.database().clone();
    let now_us = || database.shard.env.host.clock.wall_us();
    backups.configure(&settings, now_us());
    backups.run_if_due(&database, 0).await;
    let state = backups.state().unwrap();
    assert!(
        state.failure.is_some() && state.failure_count == 1 && state.last_backup_us.is_none(),
        "{state:?}"
    );
    let alert = state.alert_message(now_us(), 60).unwrap();
    assert!(alert.contains("cannot be read"), "{alert}");
    let alert = state.alert_message(now_us() + 3_700_000_000, 60).unwrap();
    assert!(alert.contains("no good backup yet"), "{alert}");
    // The next attempt waits.
    backups.run_if_due(&database, 0).await;
    assert_eq!(backups.state().unwrap().failure_count, 1);

    std::fs::remove_file(&folder).unwrap();
    backups.lock_state().retry_at_us = 0;
    backups.run_if_due(&database, 0).await;
    let state = backups.state().unwrap();
    assert!(state.failure.is_none() && state.success_count == 1, "{state:?}");
    assert_eq!(state.due_us, state.last_backup_us.unwrap() + 3_600_000_000);
    // Nothing is due, but a client can ask for one.
    backups.run_if_due(&database, 0).await;
    assert_eq!(backups.state().unwrap().success_count, 1);
    backups.back_up_now(&database).await.unwrap();
    assert_eq!(backups.state().unwrap().success_count, 2);
    Options::new().restore(&folder, fixture.path("again"), &[]).unwrap();
    assert_eq!(stored_keys(&Db::open(fixture.path("again")).unwrap()), key_set(&["a"]));
}

#[tokio::test]
async fn a_backup_does_not_count_for_a_place_that_was_set_meanwhile() {
    let fixture = BackupFixture::new();
    let backups = BackupScheduler::default();
    let settings = |name: &str| BackupSettings {
        place: fixture.path(name).to_str().unwrap().to_owned(),
        ..BackupSettings::default()
    };
    backups.configure(&settings("old"), 1);
    let change = async { backups.configure(&settings("new"), 2) };
    let (result, ()) = tokio::join!(backups.back_up_now(fixture.db.database()), change);
    result.unwrap();
    assert!(fixture.path("old").exists());
    assert_eq!(backups.state().unwrap().last_backup_us, None);
}

#[test]
fn a_log_that_a_wrong_clock_has_dated_neither_ends_the_backups_nor_repeats_them_at_once() {
    let fixture = BackupFixture::new();
    let hour_us = 3_600_000_000;
    let plan = fixture.plan_with_local_copy("copy");
    let now_us = 500_000 * hour_us;
    for log_us in [now_us + 9_000 * hour_us, now_us - 9_000 * hour_us] {
        let mut state = BackupStatus { due_us: now_us, ..BackupStatus::default() };
        state.record_newest_backup(&plan, Some(log_us), now_us);
        assert!(state.is_due(now_us, 0), "{state:?}");
        let result = Ok((BackupReport::default(), log_us + 1));
        state.record_result(&plan, result, now_us, now_us + 5).unwrap();
        assert_eq!(state.due_us, now_us + hour_us);
        // The next check of the destination finds the same backup.
        state.record_newest_backup(&plan, Some(log_us + 1), now_us + hour_us);
        assert!(state.is_due(now_us + hour_us, 0), "{state:?}");
    }
}

#[test]
fn followers_make_the_backups_before_the_leader_and_one_after_the_other() {
    let node = |node| NodeStatus { node, ..NodeStatus::default() };
    let ranks = |leader| {
        [1, 2, 3].map(|node_id| {
            let nodes = [1, 2, 3].map(node).to_vec();
            node_rank(&StatusResponse { node: node_id, leader, nodes, ..StatusResponse::default() })
        })
    };
    assert_eq!(ranks(1), [2, 0, 1]);
    assert_eq!(ranks(3), [0, 1, 2]);
    assert_eq!(ranks(0), [0, 1, 2]);

    let state = BackupStatus { has_read_destination: true, due_us: 100, ..BackupStatus::default() };
    assert!(state.is_due(100, 0) && !state.is_due(99, 0));
    assert!(state.is_due(100 + NODE_STAGGER_US, 1) && !state.is_due(99 + NODE_STAGGER_US, 1));
}
