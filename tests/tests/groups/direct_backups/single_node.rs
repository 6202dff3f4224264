//! The rules of direct backups that do not depend on groups, with a single database.
//!
//! A direct backup goes to a bucket without a local copy. A *piece* (or chunk) is an object with whole blocks
//! of one log, a *state* is a snapshot that can be restored, and the *head* leads to all objects.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use blockdb::internals::backup::direct::{BackupBucket, BackupHead, UploadedBackup};
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::{
    BackupRetention, Code, CollectionOptions, Db, EraseOptions, Error, MasterKey, Options, Result,
    doc,
};
use bytes::Bytes;

use super::{
    REMOVAL_DELAY_US, collection_names, restore_from_bucket, restore_machine_options,
    restore_with_options,
};
use crate::bucket::SimBucket;
use crate::cluster_bootstrap::bootstrapped_image;

/// Texts that compression leaves as they are.
pub const INCOMPRESSIBLE_MARKERS: [&str; 3] =
    ["QZ7WXK-JVY9-HPLM", "GB3NRD-TCF8-USAE", "OI5KZM-WQH2-YXJB"];

fn options(disk: &SimDisk) -> Options {
    options_and_clock(disk).0
}

pub fn options_and_clock(disk: &SimDisk) -> (Options, SimClock) {
    let clock = SimClock::new(bootstrapped_image().wall_us);
    (Options::new().host(Host::simulated(Arc::new(disk.clone()), clock.clone(), 3)), clock)
}

/// Opens a database whose collections `a`, `b` and `c` have one of the markers each, in the record `ada`.
pub fn open_with_markers(options: &Options) -> Db {
    let db = options.open("/data").unwrap();
    for (name, marker) in ["a", "b", "c"].into_iter().zip(INCOMPRESSIBLE_MARKERS) {
        let settings = CollectionOptions::new().personal_keys(name == "a");
        let collection = db.create_collection(name, settings).unwrap();
        collection.insert(("ada", doc! { "text": marker })).unwrap();
        collection.insert(("bob", doc! {})).unwrap();
    }
    db
}

pub fn back_up(bucket: &SimBucket, db: &Db) -> Result<UploadedBackup> {
    bucket.back_up(db.database(), &BackupRetention::default(), &[])
}

/// Adds a record that cannot be compressed.
pub fn add_incompressible_record(db: &Db, name: &str, bytes: usize) {
    let mut rng = SeededRng::new(db.collection(name).count().unwrap());
    let text: String = (0..bytes).map(|_| char::from(b'0' + rng.next_below(64) as u8)).collect();
    db.collection(name).insert(doc! { "text": text }).unwrap();
}

pub fn erase(db: &Db, name: &str, key: &str) {
    let options = EraseOptions { reason: "a request".into(), ..EraseOptions::default() };
    db.collection(name).erase(&[key], &options).unwrap();
}

#[test]
fn later_backups_send_what_is_new_and_the_pieces_with_erased_documents() {
    let bucket = SimBucket::default();
    let (options, clock) = options_and_clock(&SimDisk::new());
    let db = open_with_markers(&options);
    // More than one chunk.
    (0..13).for_each(|_| add_incompressible_record(&db, "b", 1 << 20));
    let first = back_up(&bucket, &db).unwrap();
    assert!(first.report.bytes > 13 << 20, "{first:?}");
    assert!(first.objects.values().all(|bytes| *bytes < 13 << 20), "{first:?}");
    // Without a change, it adds no state that would displace an earlier one.
    let unchanged = back_up(&bucket, &db).unwrap();
    assert_eq!((unchanged.report.bytes, unchanged.objects.len()), (0, first.objects.len()));

    add_incompressible_record(&db, "b", 300 << 10);
    let next = back_up(&bucket, &db).unwrap().report;
    assert!((300 << 10..400 << 10).contains(&next.bytes), "{next:?}");
    assert_eq!(next.records, first.report.records + 1);

    // The chunks after the first one stay.
    erase(&db, "b", "ada");
    assert!(back_up(&bucket, &db).unwrap().report.bytes < 1 << 20);
    clock.advance_us(REMOVAL_DELAY_US);
    let next = back_up(&bucket, &db).unwrap().report;
    assert!((8 << 20..13 << 20).contains(&next.bytes), "{next:?}");
    assert_eq!(restore_from_bucket(&bucket, None).unwrap().collection("b").count().unwrap(), 15);
}

#[test]
fn erased_and_purged_documents_leave_all_states_and_dropped_ones_stay() {
    let bucket = SimBucket::default();
    let (options, clock) = options_and_clock(&SimDisk::new());
    let db = open_with_markers(&options);
    let back_up_now_and_a_day_later = || {
        back_up(&bucket, &db).unwrap();
        clock.advance_us(REMOVAL_DELAY_US);
        back_up(&bucket, &db).unwrap();
    };
    // The chunks are too long to be sent again for another reason.
    ["a", "b"].into_iter().for_each(|name| add_incompressible_record(&db, name, 300 << 10));
    let first_us = back_up(&bucket, &db).unwrap().time_us;
    assert_eq!(INCOMPRESSIBLE_MARKERS.map(|marker| bucket.contains_text(marker)), [true; 3]);
    erase(&db, "a", "ada");
    db.drop_collection("b", false).unwrap();
    back_up_now_and_a_day_later();
    assert_eq!(
        INCOMPRESSIBLE_MARKERS.map(|marker| bucket.contains_text(marker)),
        [false, true, true]
    );
    db.drop_collection("b", true).unwrap();
    db.drop_collection("c", false).unwrap();
    back_up_now_and_a_day_later();
    assert_eq!(
        INCOMPRESSIBLE_MARKERS.map(|marker| bucket.contains_text(marker)),
        [false, false, true]
    );

    assert_eq!(collection_names(&restore_from_bucket(&bucket, None).unwrap()), ["a"]);
    let earlier = restore_from_bucket(&bucket, Some(first_us)).unwrap();
    assert_eq!(collection_names(&earlier), ["a", "c"]);
    assert_eq!(earlier.collection("a").count().unwrap(), 2);
    assert_eq!(
        collection_names(&restore_from_bucket(&bucket, Some(first_us - 1)).unwrap()),
        ["a", "c"]
    );
    assert_eq!(restore_from_bucket(&bucket, Some(0)).unwrap_err().code(), Code::NotFound);
}

#[test]
fn an_attempt_after_an_outage_continues_with_the_pieces_of_the_last_one() {
    let bucket = SimBucket::default();
    let db = open_with_markers(&options(&SimDisk::new()));
    back_up(&bucket, &db).unwrap();
    add_incompressible_record(&db, "a", 300 << 10);
    // One call names only some of these, so the second call fails.
    for number in 0..70 {
        db.create_collection(&format!("more-{number}"), Default::default()).unwrap();
    }
    let uninterrupted = back_up(&bucket.deep_clone(), &db).unwrap();
    bucket.lock_state().puts_until_failure = Some(1);
    assert_eq!(back_up(&bucket, &db).unwrap_err().code(), Code::Unavailable);
    assert_eq!(collection_names(&restore_from_bucket(&bucket, None).unwrap()).len(), 3);

    let resumed = back_up(&bucket, &db).unwrap();
    assert!(resumed.report.blocks + 64 <= uninterrupted.report.blocks, "{resumed:?}");
    assert_eq!(resumed.objects.len(), uninterrupted.objects.len());
    assert_eq!(collection_names(&restore_from_bucket(&bucket, None).unwrap()).len(), 73);
}

#[test]
fn a_changed_swapped_or_missing_object_is_named_and_a_missing_piece_is_sent_again() {
    let bucket = SimBucket::default();
    let db = open_with_markers(&options(&SimDisk::new()));
    back_up(&bucket, &db).unwrap();
    let objects = Vec::from_iter(bucket.lock_state().objects.clone());
    let mut resent_count = 0;
    for (i, (name, content)) in objects.iter().enumerate() {
        let mut changed = content.to_vec();
        changed[content.len() / 2] ^= 1;
        let other = objects[(i + 1) % objects.len()].1.clone();
        let damaged = bucket.deep_clone();
        for replacement in [Some(Bytes::from(changed)), Some(other), None] {
            match replacement {
                Some(replacement) => damaged.lock_state().objects.insert(name.clone(), replacement),
                None => damaged.lock_state().objects.remove(name),
            };
            let error = restore_from_bucket(&damaged, None).unwrap_err();
            assert_eq!(error.code(), Code::Corrupt, "{error}");
            assert!(error.to_string().contains(name), "{error}");
        }
        if back_up(&damaged, &db).is_ok() {
            assert_eq!(
                collection_names(&restore_from_bucket(&damaged, None).unwrap()),
                ["a", "b", "c"]
            );
            resent_count += 1;
        }
    }
    assert_eq!(resent_count, objects.len());
}

/// A bucket that fails once at one request for objects, and gets the next backup meanwhile.
#[derive(Debug)]
struct ConcurrentBackupBucket<'a> {
    bucket: &'a SimBucket,
    db: &'a Db,
    gets_until_backup: Cell<i64>,
}

impl BackupBucket for ConcurrentBackupBucket<'_> {
    fn address(&self) -> &str {
        self.bucket.address()
    }

    fn head(&self) -> Result<BackupHead> {
        self.bucket.head()
    }

    fn get(&self, names: &[&str]) -> Result<Vec<Option<Bytes>>> {
        match self.gets_until_backup.replace(self.gets_until_backup.get() - 1) {
            0 => {
                for name in ["a", "b", "c"] {
                    erase(self.db, name, "ada");
                }
                back_up(self.bucket, self.db)?;
            }
            -1 => return Err(Error::new(Code::Unavailable, "the bucket does not answer")),
            _ => {}
        }
        self.bucket.get(names)
    }

    fn list(&self, folder: &str) -> Result<Vec<String>> {
        self.bucket.list(folder)
    }

    fn put_if_absent(&self, name: &str, content: Bytes) -> Result<bool> {
        self.bucket.put_if_absent(name, content)
    }

    fn put(&self, objects: Vec<(String, Bytes)>) -> Result<()> {
        self.bucket.put(objects)
    }

    fn sleep_before_retry(&self, _: Duration) {}
}

#[test]
fn a_restore_continues_if_the_next_backup_replaces_its_pieces() {
    for gets in 0..3 {
        let bucket = SimBucket::default();
        let db = open_with_markers(&options(&SimDisk::new()));
        back_up(&bucket, &db).unwrap();
        let racing_bucket =
            ConcurrentBackupBucket { bucket: &bucket, db: &db, gets_until_backup: Cell::new(gets) };
        let restored_db = restore_from_bucket(&racing_bucket, None).unwrap();
        assert_eq!(restored_db.collection("b").get("ada").unwrap_err().code(), Code::Erased);
        assert!(restored_db.collection("b").get("bob").unwrap().is_some());
    }
}

#[test]
fn a_database_that_was_rolled_back_cannot_continue_its_backup() {
    let bucket = SimBucket::default();
    let disk = SimDisk::new();
    open_with_markers(&options(&disk)).close().unwrap();
    let older = disk.process_crash_image();
    let db = options(&disk).open("/data").unwrap();
    db.collection("b").insert(("eve", doc! {})).unwrap();
    back_up(&bucket, &db).unwrap();
    let db = options(&older).open("/data").unwrap();
    for key in ["other", "longer"] {
        let error = back_up(&bucket, &db).unwrap_err();
        assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
        db.collection("b").insert((key, doc! {})).unwrap();
    }
    assert!(
        restore_from_bucket(&bucket, None).unwrap().collection("b").get("eve").unwrap().is_some()
    );
}

#[test]
fn the_next_backup_follows_the_encryption_and_the_master_key_of_its_database() {
    let bucket = SimBucket::default();
    let disk = SimDisk::new();
    let [first_key, second_key] = [(); 2].map(|()| MasterKey::generate());
    let db = open_with_markers(&options(&disk));
    let plain_us = back_up(&bucket, &db).unwrap().time_us;
    db.close().unwrap();
    let restore = |key: &str| {
        let options = restore_machine_options(&SimDisk::new()).master_key(MasterKey::new(key));
        restore_with_options(&options, &bucket, Some(plain_us))
            .map(|db| collection_names(&db).len())
    };

    let db = options(&disk).master_key(MasterKey::new(&first_key)).open("/data").unwrap();
    db.encrypt().unwrap();
    back_up(&bucket, &db).unwrap();
    assert!(!INCOMPRESSIBLE_MARKERS.iter().any(|marker| bucket.contains_text(marker)));
    assert_eq!(back_up(&bucket, &db).unwrap().report.bytes, 0);
    assert_eq!(restore(&first_key).unwrap(), 3);
    let error = restore_from_bucket(&bucket, None).unwrap_err();
    assert!(error.detail().contains("BLOCKDB_MASTER_KEY"), "{error}");
    db.close().unwrap();

    let both = MasterKey::new(&format!("{} {}", *first_key, *second_key));
    let db = options(&disk).master_key(both).open("/data").unwrap();
    db.rotate_master_key().unwrap();
    let before = bucket.lock_state().objects.clone();
    let uploaded = back_up(&bucket, &db).unwrap();
    assert!(uploaded.objects.keys().all(|name| !before.contains_key(name)));
    assert_eq!(restore(&second_key).unwrap(), 3);
    assert_eq!(restore(&first_key).unwrap_err().code(), Code::InvalidArgument);
}
