//! Tests backups in a folder. A bucket has the same operations.
#![allow(clippy::disallowed_methods, reason = "the tests damage and remove files")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use blockdb::unstable::backups::sha256_hex;
use blockdb::{Db, Options, VerifyOptions, doc};
use blockdb_proto::cluster::NodeStatus;
use blockdb_storage::RestoreOptions;
use serde_json::json;
use tempfile::TempDir;

use super::destination::NewestBackup;
use super::status::NODE_STAGGER_US;
use super::*;

const NEXT_RUN: RunKind = RunKind { continues_backup: true, keeps_state: true };

/// A database with backups in the folder `place`.
struct BackupFixture {
    dir: TempDir,
    db: Db,
    backups: BackupScheduler,
}

impl BackupFixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        let fixture = BackupFixture { dir, db, backups: BackupScheduler::default() };
        fixture.backups.configure(&fixture.settings("place"), fixture.db.database().wall_us());
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn settings(&self, folder: &str) -> BackupSettings {
        let place = self.path(folder).to_str().unwrap().to_owned();
        BackupSettings { place, schedule: "1h".to_owned(), ..BackupSettings::default() }
    }

    fn insert(&self, key: &str) {
        self.db.collection("default").insert((key, doc! {})).unwrap();
    }

    /// Makes a backup, and returns its time.
    async fn back_up(&self) -> Result<i64> {
        self.backups.back_up_now(self.db.database()).await?;
        Ok(self.backups.state().unwrap().last_backup_us.unwrap())
    }

    /// Appends the new writes, and makes a run if one is due. Returns why the step has not sent them.
    async fn follow(&self) -> Option<String> {
        self.backups.follow_once(self.db.database()).await;
        let cause = self.backups.state().unwrap().following.cause().map(str::to_owned);
        self.backups.run_if_due(self.db.database(), 0).await;
        cause
    }

    /// Restores the backup, also as of `time_us`. Returns the keys.
    fn restore_keys(&self, time_us: Option<i64>) -> BTreeSet<String> {
        let dir = tempfile::tempdir().unwrap();
        let options =
            RestoreOptions { at: time_us.map(Timestamp::from_micros), ..Default::default() };
        blockdb_storage::restore(
            &Options::new(),
            self.path("place"),
            dir.path().join("db"),
            &options,
        )
        .unwrap();
        let db = Db::open(dir.path().join("db")).unwrap();
        let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
        assert!(report.is_clean(), "{:?}", report.faults);
        stored_keys(&db)
    }

    /// The times of the states in the backup, which must be intact.
    fn state_times(&self) -> Vec<String> {
        let report = blockdb_storage::verify_backup(
            &Options::new(),
            self.path("place"),
            &Default::default(),
        )
        .unwrap();
        assert_eq!(report.faults, []);
        report.states.into_iter().map(|state| state.time).collect()
    }

    /// Replaces the backup folder by a list of its files and their parts, as 0.3 has stored it with `backup.copy`.
    fn cut_into_parts(&self) {
        let (copy, place) = (self.path("copy"), self.path("place"));
        std::fs::rename(&place, &copy).unwrap();
        for folder in ["backups", "parts/000000000001-run"] {
            std::fs::create_dir_all(place.join(folder)).unwrap();
        }
        let files = list_files_recursively(&copy).into_iter().map(|path| {
            let bytes = std::fs::read(&path).unwrap();
            let sha256 = sha256_hex(&bytes);
            let object = format!("parts/000000000001-run/{sha256}");
            std::fs::write(place.join(&object), &bytes).unwrap();
            let name = path.strip_prefix(&copy).unwrap().to_str().unwrap().replace('\\', "/");
            json!({ "path": name, "parts": [{ "object": object, "bytes": bytes.len(), "sha256": sha256 }] })
        });
        let list = json!({ "format": 1, "time_us": self.db.database().wall_us(), "copy": "c", "files": Vec::from_iter(files) });
        std::fs::write(place.join("backups/000000000001"), list.to_string()).unwrap();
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
async fn the_backup_follows_the_log_and_a_merge_keeps_no_state() {
    let fixture = BackupFixture::new();
    fixture.insert("first");
    assert!(fixture.follow().await.is_some_and(|cause| cause.contains("a full run")));
    let states = fixture.state_times();
    for number in 0..310 {
        fixture.insert(&format!("k{number}"));
        assert_eq!(fixture.follow().await, None);
    }
    assert_eq!(fixture.restore_keys(None), stored_keys(&fixture.db));
    assert_eq!(list_files_recursively(&fixture.path("place/tail")).len(), 10);
    assert_eq!(
        (fixture.state_times(), fixture.backups.state().unwrap().success_count),
        (states, 1)
    );
}

#[tokio::test]
async fn a_step_after_the_run_of_another_node_continues_that_backup() {
    let fixture = BackupFixture::new();
    fixture.back_up().await.unwrap();
    for key in ["a", "b"] {
        fixture.insert(key);
        assert_eq!(fixture.follow().await, None);
        fixture.backups.plan().unwrap().run(fixture.db.database(), NEXT_RUN).await.unwrap();
    }
    fixture.insert("c");
    assert_eq!(fixture.follow().await, None);
    assert_eq!(fixture.restore_keys(None), key_set(&["a", "b", "c"]));
}

#[tokio::test]
async fn a_step_writes_nothing_below_a_lost_mount_and_continues_when_it_returns() {
    let fixture = BackupFixture::new();
    fixture.back_up().await.unwrap();
    assert_eq!(fixture.follow().await, None);
    std::fs::rename(fixture.path("place"), fixture.path("away")).unwrap();
    fixture.insert("a");
    assert!(fixture.follow().await.is_some());
    fixture.backups.plan().unwrap().run(fixture.db.database(), NEXT_RUN).await.unwrap_err();
    assert!(!fixture.path("place").exists());

    std::fs::rename(fixture.path("away"), fixture.path("place")).unwrap();
    fixture.backups.scrub_if_due(fixture.db.database()).await;
    assert_eq!(fixture.follow().await, None);
    assert_eq!(fixture.restore_keys(None), key_set(&["a"]));
}

#[tokio::test]
async fn a_backup_with_ledgers_is_restored_and_is_converted_with_its_states() {
    for is_cut_into_parts in [false, true] {
        let fixture = BackupFixture::new();
        for key in ["a", "b"] {
            fixture.insert(key);
            fixture.db.backup(fixture.path("place")).unwrap();
        }
        let earlier_files = list_files_recursively(&fixture.path("place"));
        is_cut_into_parts.then(|| fixture.cut_into_parts());
        let states = fixture.state_times();
        let first_us = Timestamp::parse(&states[0]).unwrap().micros();
        assert_eq!(fixture.restore_keys(Some(first_us)), key_set(&["a"]));

        fixture.insert("c");
        // The first round finds the backup, and the second one asks for its conversion.
        for _ in 0..2 {
            assert!(fixture.follow().await.is_some());
        }
        assert_eq!(fixture.follow().await, None);
        assert_eq!(fixture.state_times(), states);
        assert_eq!(fixture.restore_keys(Some(first_us)), key_set(&["a"]));
        assert_eq!(fixture.restore_keys(None), key_set(&["a", "b", "c"]));
        assert!(!earlier_files.iter().any(|path| path.exists()));
        assert_eq!(
            list_files_recursively(&fixture.path("place"))
                .iter()
                .find(|it| it.to_string_lossy().contains("-run")),
            None
        );
    }
}

#[test]
fn a_database_that_has_begun_another_history_merges_the_tail_of_the_abandoned_backup() {
    let fixture = BackupFixture::new();
    let place = fixture.settings("place").place;
    let open = |folder: &str, take_over: &str| {
        crate::with_backup(Options::new(), &place, take_over)?.open(fixture.path(folder))
    };
    let db = open("own", "").unwrap();
    let [good_time, bad_time] = ["good", "bad"]
        .map(|key| db.collection("default").insert((key, doc! {})).unwrap().timestamp);
    db.close().unwrap();
    let options = RestoreOptions { at: Some(good_time), ..Default::default() };
    blockdb_storage::restore(&Options::new(), &place, fixture.path("again"), &options).unwrap();
    let refusal = open("again", "").and_then(|db| db.close()).unwrap_err();
    open("again", refusal.detail().rsplit('"').nth(1).unwrap()).unwrap().close().unwrap();
    open("again", "").unwrap().close().unwrap();

    assert_eq!(list_files_recursively(&fixture.path("place/tail")), [] as [PathBuf; 0]);
    assert_eq!(fixture.restore_keys(Some(bad_time.micros())), key_set(&["good", "bad"]));
    assert_eq!(fixture.restore_keys(None), key_set(&["good"]));
}

#[tokio::test]
async fn parts_that_the_destination_has_lost_are_stored_again() {
    let fixture = BackupFixture::new();
    fixture.insert("a");
    fixture.back_up().await.unwrap();
    std::fs::remove_dir_all(fixture.path("place/parts")).unwrap();
    fixture.back_up().await.unwrap();
    assert_eq!(fixture.restore_keys(None), key_set(&["a"]));
}

#[tokio::test]
async fn a_folder_with_foreign_files_or_the_backups_of_another_database_is_refused() {
    let (fixture, other) = (BackupFixture::new(), BackupFixture::new());
    std::fs::create_dir(other.path("place")).unwrap();
    std::fs::write(other.path("place/index.html"), "own").unwrap();
    let error = other.back_up().await.unwrap_err();
    assert!(error.detail().contains("index.html"), "{error}");

    fixture.back_up().await.unwrap();
    fixture.db.backup(fixture.path("by-hand")).unwrap();
    for folder in ["place", "by-hand"] {
        other.backups.configure(&fixture.settings(folder), 1);
        let error = other.back_up().await.unwrap_err();
        assert!(error.detail().contains("another database"), "{error}");
    }
}

#[tokio::test]
async fn storage_that_fails_is_reported_and_used_again_when_it_returns() {
    let fixture = BackupFixture::new();
    fixture.insert("a");
    // A file with the name of the folder.
    std::fs::write(fixture.path("place"), "").unwrap();
    let (backups, database) = (&fixture.backups, fixture.db.database());
    backups.run_if_due(database, 0).await;
    let state = backups.state().unwrap();
    assert!(
        state.failure.is_some() && state.failure_count == 1 && state.last_backup_us.is_none(),
        "{state:?}"
    );
    let alert = state.alert_message(database.wall_us(), 60).unwrap();
    assert!(alert.contains("cannot be read"), "{alert}");
    let alert = state.alert_message(database.wall_us() + 3_700_000_000, 60).unwrap();
    assert!(alert.contains("no good backup yet"), "{alert}");
    // The next attempt waits.
    backups.run_if_due(database, 0).await;
    assert_eq!(backups.state().unwrap().failure_count, 1);

    std::fs::remove_file(fixture.path("place")).unwrap();
    backups.lock_state().retry_at_us = 0;
    backups.run_if_due(database, 0).await;
    let state = backups.state().unwrap();
    assert!(state.failure.is_none() && state.success_count == 1, "{state:?}");
    assert_eq!(state.due_us, state.last_backup_us.unwrap() + 3_600_000_000);
    // Nothing is due, but a client can ask for one.
    backups.run_if_due(database, 0).await;
    assert_eq!(backups.state().unwrap().success_count, 1);
    fixture.back_up().await.unwrap();
    assert_eq!(backups.state().unwrap().success_count, 2);
    assert_eq!(fixture.restore_keys(None), key_set(&["a"]));
}

#[tokio::test]
async fn a_backup_does_not_count_for_a_place_that_was_set_meanwhile() {
    let fixture = BackupFixture::new();
    let backups = &fixture.backups;
    let change = async { backups.configure(&fixture.settings("new"), 2) };
    let (result, ()) = tokio::join!(backups.back_up_now(fixture.db.database()), change);
    result.unwrap();
    assert!(fixture.path("place").exists());
    assert_eq!(backups.state().unwrap().last_backup_us, None);
}

#[test]
fn a_program_that_has_closed_its_database_has_a_whole_backup_or_an_error() {
    let fixture = BackupFixture::new();
    let place = fixture.settings("place").place;
    let open = |folder: &str, take_over: &str| {
        crate::with_backup(Options::new(), &place, take_over)?.open(fixture.path(folder))
    };
    let insert_and_close = |db: Db, key: &str| {
        db.collection("default").insert((key, doc! {})).and_then(|_| db.close())
    };
    for key in ["a", "b"] {
        insert_and_close(open("own", "").unwrap(), key).unwrap();
    }
    assert_eq!(fixture.restore_keys(None), key_set(&["a", "b"]));

    let db = open("own", "").unwrap();
    std::fs::rename(&place, fixture.path("away")).unwrap();
    assert_eq!(insert_and_close(db, "c").unwrap_err().code(), Code::Unavailable);
    std::fs::rename(fixture.path("away"), &place).unwrap();
    open("own", "").unwrap().close().unwrap();
    assert_eq!(fixture.restore_keys(None), key_set(&["a", "b", "c"]));

    blockdb_storage::restore(
        &Options::new(),
        &place,
        fixture.path("again"),
        &RestoreOptions::default(),
    )
    .unwrap();
    let refusal = open("again", "").and_then(|db| db.close()).unwrap_err();
    insert_and_close(open("again", refusal.detail().rsplit('"').nth(1).unwrap()).unwrap(), "d")
        .unwrap();
    assert_eq!(fixture.restore_keys(None).len(), 4);
}

#[test]
fn a_log_that_a_wrong_clock_has_dated_neither_ends_the_backups_nor_repeats_them_at_once() {
    let hour_us = 3_600_000_000;
    let plan = BackupFixture::new().backups.plan().unwrap();
    let now_us = 500_000 * hour_us;
    let backup_of = |kept_us| NewestBackup { kept_us, ..NewestBackup::default() };
    for log_us in [now_us + 9_000 * hour_us, now_us - 9_000 * hour_us] {
        let mut state = BackupStatus { due_us: now_us, ..BackupStatus::default() };
        state.record_newest_backup(&plan, Some(backup_of(log_us)), now_us);
        assert!(state.is_due(now_us, 0), "{state:?}");
        state.record_success(&plan, backup_of(log_us + 1), Some(now_us), now_us + 5);
        assert_eq!(state.due_us, now_us + hour_us);
        // The next check of the destination finds the same backup.
        state.record_newest_backup(&plan, Some(backup_of(log_us + 1)), now_us + hour_us);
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
