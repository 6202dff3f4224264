//! A direct backup that follows the log. After each step, a restore has all earlier writes, and nothing that was taken away.

use blockdb::internals::backup::direct::tail_writer::{TailStep, TailWriter};
use blockdb::internals::backup::direct::{BackupBucket, BackupRequest, UploadedBackup};
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::proof::VerifierKeys;
use blockdb::{BackupRetention, Code, Db, Record, doc};

use super::single_node::{
    INCOMPRESSIBLE_MARKERS, add_incompressible_record, back_up, erase, open_with_markers,
    options_and_clock,
};
use super::{
    REMOVAL_DELAY_US, collection_names, restore_from_bucket, restore_machine_options,
    restore_with_options,
};
use crate::bucket::SimBucket;

/// A database with its first backup.
struct Followed {
    db: Db,
    clock: SimClock,
    bucket: SimBucket,
    tail: TailWriter,
}

impl Followed {
    fn new() -> Followed {
        let (options, clock) = options_and_clock(&SimDisk::new());
        let (db, bucket) = (open_with_markers(&options), SimBucket::default());
        back_up(&bucket, &db).unwrap();
        let tail = bucket.open_tail(db.database()).unwrap();
        Followed { db, clock, bucket, tail }
    }

    /// Lets a second pass, and appends the new writes.
    fn step(&mut self) -> TailStep {
        self.clock.advance_us(1_000_000);
        self.tail.append(&self.db.database().backups(), &self.bucket, &[]).unwrap()
    }

    fn merge(&mut self) -> UploadedBackup {
        let request = BackupRequest {
            retention: &BackupRetention::default(),
            skipped_groups: &[],
            keeps_state: false,
        };
        let uploaded = self.bucket.run(self.db.database(), request).unwrap();
        self.tail = self.bucket.open_tail(self.db.database()).unwrap();
        uploaded
    }

    /// Inserts a record, and returns its time.
    fn insert(&self, name: &str, key: &str) -> i64 {
        self.clock.advance_us(1000);
        let time_us = self.db.collection(name).insert((key, doc! {})).unwrap().timestamp.micros();
        self.clock.advance_us(1000);
        time_us
    }

    fn object_count(&self) -> usize {
        self.bucket.lock_state().objects.len()
    }

    fn markers(&self) -> [bool; 3] {
        INCOMPRESSIBLE_MARKERS.map(|marker| self.bucket.contains_text(marker))
    }

    #[track_caller]
    fn assert_restored_equals(&self) {
        let restored = restore_from_bucket(&self.bucket, None).unwrap();
        assert_eq!(collection_names(&restored), collection_names(&self.db));
        for name in collection_names(&self.db) {
            assert_eq!(records(&restored, &name), records(&self.db, &name), "{name}");
        }
    }
}

fn records(db: &Db, name: &str) -> Vec<Record> {
    db.collection(name).revisions(None, None).unwrap().map(Result::unwrap).collect()
}

#[test]
fn after_each_step_a_restore_equals_the_database() {
    for seed in 0..6 {
        let (mut followed, mut rng) = (Followed::new(), SeededRng::new(seed));
        let mut erasable: Vec<(String, String)> = Vec::new();
        for number in 0..40 {
            let names = collection_names(&followed.db);
            let name = names[rng.next_below(names.len() as u64) as usize].clone();
            match rng.next_below(10) {
                0 => drop(
                    followed
                        .db
                        .create_collection(&format!("new-{number}"), Default::default())
                        .unwrap(),
                ),
                1 if names.len() > 1 => {
                    followed.db.drop_collection(&name, rng.chance(1, 2)).unwrap();
                    erasable.retain(|(collection, _)| *collection != name);
                }
                2 | 3 if let Some((name, key)) = erasable.pop() => erase(&followed.db, &name, &key),
                4 => drop(followed.merge()),
                5 => followed.clock.advance_us(REMOVAL_DELAY_US / 2),
                _ => {
                    followed.insert(&name, &format!("k{number}"));
                    erasable.push((name, format!("k{number}")));
                }
            }
            if rng.chance(2, 3) {
                assert_ne!(followed.step(), TailStep::NeedsRun, "seed {seed}");
                followed.assert_restored_equals();
            }
        }
    }
}

#[test]
fn an_idle_database_sends_nothing_and_objects_do_not_grow_with_time() {
    let mut followed = Followed::new();
    let first_count = followed.object_count();
    for _ in 0..5 {
        assert_eq!(followed.step(), TailStep::Unchanged);
    }
    assert_eq!(followed.object_count(), first_count);

    for round in 0..3 {
        for number in 0.. {
            followed.insert("b", &format!("k{round}-{number}"));
            assert_eq!(followed.step(), TailStep::Appended);
            if followed.tail.is_merge_due() {
                break;
            }
        }
        followed.merge();
        assert_eq!(followed.object_count(), first_count + 1, "only the newest state is added");
    }
    followed.assert_restored_equals();
}

#[test]
fn removed_documents_stay_for_a_day_and_only_the_option_brings_them_back() {
    // The documents are in a piece or in the tail, and a run does or does not merge it meanwhile.
    for (is_merged_before, is_merged_after) in
        [(false, false), (false, true), (true, false), (true, true)]
    {
        let mut followed = Followed::new();
        let good_us = followed.insert("b", "late");
        followed.step();
        is_merged_before.then(|| followed.merge());
        erase(&followed.db, "a", "ada");
        followed.db.drop_collection("b", true).unwrap();
        followed.step();
        is_merged_after.then(|| followed.merge());

        let undone = |bucket: &SimBucket| {
            let options = restore_machine_options(&SimDisk::new()).undo_removals(true);
            let db = restore_with_options(&options, bucket, Some(good_us)).unwrap();
            (
                collection_names(&db),
                db.collection("a").count().unwrap(),
                db.collection("b").count().ok(),
            )
        };
        assert_eq!(
            undone(&followed.bucket),
            (["a", "b", "c"].map(String::from).to_vec(), 2, Some(3))
        );
        for time_us in [None, Some(good_us)] {
            let db = restore_from_bucket(&followed.bucket, time_us).unwrap();
            assert_eq!(
                (collection_names(&db).concat(), db.collection("a").count().unwrap()),
                ("ac".to_owned(), 1)
            );
        }

        let due_us = followed.tail.removal_us().unwrap();
        followed.clock.advance_us(REMOVAL_DELAY_US);
        assert!(due_us <= followed.db.database().wall_us());
        assert_eq!(followed.merge().removal_us, None);
        assert_eq!(followed.markers(), [false, false, true]);
        assert_eq!(undone(&followed.bucket), (["a", "c"].map(String::from).to_vec(), 1, None));
    }
}

#[test]
fn removed_documents_leave_an_abandoned_backup_on_time() {
    let mut followed = Followed::new();
    followed.insert("b", "late");
    erase(&followed.db, "b", "ada");
    followed.step();
    let expected = records(&followed.db, "b");
    for (delay_us, has_document) in [(0, true), (REMOVAL_DELAY_US, false)] {
        followed.clock.advance_us(delay_us);
        let (bucket, backups) = (&followed.bucket, followed.db.database().backups());
        bucket.commit(
            &backups
                .remove_due_documents(bucket, &bucket.head().unwrap(), &format!("parts/{delay_us}"))
                .unwrap(),
        );
        assert_eq!(followed.markers(), [true, has_document, true]);
        assert_eq!(records(&restore_from_bucket(bucket, None).unwrap(), "b"), expected);
    }
}

#[test]
fn two_writers_and_a_lost_response_leave_one_tail_without_gaps() {
    let mut followed = Followed::new();
    let mut other_tail = followed.bucket.open_tail(followed.db.database()).unwrap();
    for number in 0..4 {
        followed.insert("b", &format!("k{number}"));
        followed.bucket.lock_state().puts_until_failure = (number == 2).then_some(0);
        let result = other_tail.append(&followed.db.database().backups(), &followed.bucket, &[]);
        assert_eq!(result.is_err(), number == 2);
        followed.insert("c", &format!("k{number}"));
        assert_eq!(followed.step(), TailStep::Appended);
        followed.assert_restored_equals();
    }
}

#[test]
fn a_damaged_increment_is_named_costs_only_later_writes_and_is_replaced_by_a_run() {
    let mut followed = Followed::new();
    for key in ["first", "second", "third"] {
        followed.insert("b", key);
        followed.step();
    }
    let name = followed.bucket.lock_state().objects.keys().nth_back(1).unwrap().clone();
    followed.bucket.lock_state().objects.remove(&name);

    let options = restore_machine_options(&SimDisk::new());
    let error = restore_with_options(&options, &followed.bucket, None).unwrap_err();
    assert!(error.code() == Code::Corrupt && error.to_string().contains(&name), "{error}");
    assert_eq!(
        super::open_and_verify_restored(&options).unwrap().collection("b").count().unwrap(),
        3
    );

    followed.tail = followed.bucket.open_tail(followed.db.database()).unwrap();
    assert_eq!(followed.step(), TailStep::NeedsRun);
    followed.merge();
    followed.assert_restored_equals();
}

#[test]
fn writes_that_are_too_large_for_an_increment_need_a_run() {
    let mut followed = Followed::new();
    (0..34).for_each(|_| add_incompressible_record(&followed.db, "b", 1 << 20));
    assert_eq!(followed.step(), TailStep::NeedsRun);
    followed.merge();
    assert_eq!(followed.step(), TailStep::Unchanged);
}

#[test]
fn a_restored_database_proves_its_records_without_a_signing_key() {
    let mut followed = Followed::new();
    followed.insert("b", "late");
    followed.db.database().backups().sign_logs().unwrap();
    followed.step();
    let keys = VerifierKeys::parse(&followed.db.verifier_key().unwrap()).unwrap();
    let restored = restore_from_bucket(&followed.bucket, None).unwrap();
    for key in ["ada", "late"] {
        blockdb::check(&restored.collection("b").prove(key).unwrap(), &keys).unwrap();
    }
}
