//! The rules of direct backups that do not depend on groups, with a single database.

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

use super::{machine, names, restored, restored_with};
use crate::bucket::SimBucket;
use crate::founding::founded;

/// Texts that compression leaves as they are.
const MARKS: [&str; 3] = ["QZ7WXK-JVY9-HPLM", "GB3NRD-TCF8-USAE", "OI5KZM-WQH2-YXJB"];

fn options(disk: &SimDisk) -> Options {
    let clock = SimClock::new(founded().wall_us);
    Options::new().host(Host::simulated(Arc::new(disk.clone()), clock, 3))
}

/// Opens a database whose collections `a`, `b` and `c` have one of the marks each, in the record `ada`.
fn marked(options: &Options) -> Db {
    let db = options.open("/data").unwrap();
    for (name, mark) in ["a", "b", "c"].into_iter().zip(MARKS) {
        let settings = CollectionOptions::new().personal_keys(name == "a");
        let collection = db.create_collection(name, settings).unwrap();
        collection.insert(("ada", doc! { "text": mark })).unwrap();
        collection.insert(("bob", doc! {})).unwrap();
    }
    db
}

fn back_up(bucket: &SimBucket, db: &Db) -> Result<UploadedBackup> {
    bucket.back_up(db.database(), &BackupRetention::default(), &[])
}

/// Adds a record that cannot be compressed.
fn add_noise(db: &Db, name: &str, bytes: usize) {
    let mut dice = SeededRng::new(db.collection(name).count().unwrap());
    let text: String = (0..bytes).map(|_| char::from(b'0' + dice.below(64) as u8)).collect();
    db.collection(name).insert(doc! { "text": text }).unwrap();
}

fn erase(db: &Db, name: &str, key: &str) {
    let options = EraseOptions { reason: "a request".into(), ..EraseOptions::default() };
    db.collection(name).erase(&[key], &options).unwrap();
}

#[test]
fn later_backups_send_what_is_new_and_the_pieces_with_erased_documents() {
    let bucket = SimBucket::default();
    let db = marked(&options(&SimDisk::new()));
    // More than one piece.
    (0..13).for_each(|_| add_noise(&db, "b", 1 << 20));
    let first = back_up(&bucket, &db).unwrap();
    assert!(first.report.bytes > 13 << 20, "{first:?}");
    assert!(first.objects.values().all(|bytes| *bytes < 13 << 20), "{first:?}");
    // Without a change, it adds no state that would displace an earlier one.
    let same = back_up(&bucket, &db).unwrap();
    assert_eq!((same.report.bytes, same.objects.len()), (0, first.objects.len()));

    add_noise(&db, "b", 300 << 10);
    let next = back_up(&bucket, &db).unwrap().report;
    assert!((300 << 10..400 << 10).contains(&next.bytes), "{next:?}");
    assert_eq!(next.records, first.report.records + 1);

    // The pieces after the first one stay.
    erase(&db, "b", "ada");
    let next = back_up(&bucket, &db).unwrap().report;
    assert!((8 << 20..13 << 20).contains(&next.bytes), "{next:?}");
    assert_eq!(restored(&bucket, None).unwrap().collection("b").count().unwrap(), 15);
}

#[test]
fn erased_and_purged_documents_leave_all_states_and_dropped_ones_stay() {
    let bucket = SimBucket::default();
    let db = marked(&options(&SimDisk::new()));
    // The pieces are too long to be sent again for another reason.
    ["a", "b"].into_iter().for_each(|name| add_noise(&db, name, 300 << 10));
    let first_us = back_up(&bucket, &db).unwrap().time_us;
    assert_eq!(MARKS.map(|mark| bucket.has(mark)), [true; 3]);
    erase(&db, "a", "ada");
    db.drop_collection("b", false).unwrap();
    back_up(&bucket, &db).unwrap();
    assert_eq!(MARKS.map(|mark| bucket.has(mark)), [false, true, true]);
    db.drop_collection("b", true).unwrap();
    db.drop_collection("c", false).unwrap();
    back_up(&bucket, &db).unwrap();
    assert_eq!(MARKS.map(|mark| bucket.has(mark)), [false, false, true]);

    assert_eq!(names(&restored(&bucket, None).unwrap()), ["a"]);
    let earlier = restored(&bucket, Some(first_us)).unwrap();
    assert_eq!(names(&earlier), ["a", "c"]);
    assert_eq!(earlier.collection("a").count().unwrap(), 2);
    assert_eq!(names(&restored(&bucket, Some(first_us - 1)).unwrap()), ["a", "c"]);
    assert_eq!(restored(&bucket, Some(0)).unwrap_err().code(), Code::NotFound);
}

#[test]
fn an_attempt_after_an_outage_continues_with_the_pieces_of_the_last_one() {
    let bucket = SimBucket::default();
    let db = marked(&options(&SimDisk::new()));
    back_up(&bucket, &db).unwrap();
    add_noise(&db, "a", 300 << 10);
    // One call names only some of these, so the second call fails.
    for number in 0..70 {
        db.create_collection(&format!("more-{number}"), Default::default()).unwrap();
    }
    let whole = back_up(&bucket.copy(), &db).unwrap();
    bucket.content().puts_until_failure = Some(1);
    assert_eq!(back_up(&bucket, &db).unwrap_err().code(), Code::Unavailable);
    assert_eq!(names(&restored(&bucket, None).unwrap()).len(), 3);

    let rest = back_up(&bucket, &db).unwrap();
    assert!(rest.report.blocks + 64 <= whole.report.blocks, "{rest:?}");
    assert_eq!(rest.objects.len(), whole.objects.len());
    assert_eq!(names(&restored(&bucket, None).unwrap()).len(), 73);
}

#[test]
fn a_changed_swapped_or_missing_object_is_named_and_a_missing_piece_is_sent_again() {
    let bucket = SimBucket::default();
    let db = marked(&options(&SimDisk::new()));
    back_up(&bucket, &db).unwrap();
    let objects = Vec::from_iter(bucket.content().objects.clone());
    let mut sent_again = 0;
    for (at, (name, content)) in objects.iter().enumerate() {
        let mut changed = content.to_vec();
        changed[content.len() / 2] ^= 1;
        let other = objects[(at + 1) % objects.len()].1.clone();
        let damaged = bucket.copy();
        for replacement in [Some(Bytes::from(changed)), Some(other), None] {
            match replacement {
                Some(replacement) => damaged.content().objects.insert(name.clone(), replacement),
                None => damaged.content().objects.remove(name),
            };
            let error = restored(&damaged, None).unwrap_err();
            assert_eq!(error.code(), Code::Corrupt, "{error}");
            assert!(error.to_string().contains(name), "{error}");
        }
        if back_up(&damaged, &db).is_ok() {
            assert_eq!(names(&restored(&damaged, None).unwrap()), ["a", "b", "c"]);
            sent_again += 1;
        }
    }
    assert_eq!(sent_again, objects.len());
}

/// A bucket that fails once at one request for objects, and gets the next backup meanwhile.
#[derive(Debug)]
struct Replaced<'a> {
    bucket: &'a SimBucket,
    db: &'a Db,
    gets_left: Cell<i64>,
}

impl BackupBucket for Replaced<'_> {
    fn address(&self) -> &str {
        self.bucket.address()
    }

    fn head(&self) -> Result<BackupHead> {
        self.bucket.head()
    }

    fn get(&self, names: &[&str]) -> Result<Vec<Option<Bytes>>> {
        match self.gets_left.replace(self.gets_left.get() - 1) {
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

    fn put(&self, objects: Vec<(String, Bytes)>) -> Result<()> {
        self.bucket.put(objects)
    }

    fn pause(&self, _: Duration) {}
}

#[test]
fn a_restore_continues_if_the_next_backup_replaces_its_pieces() {
    for gets in 0..3 {
        let bucket = SimBucket::default();
        let db = marked(&options(&SimDisk::new()));
        back_up(&bucket, &db).unwrap();
        let replaced = Replaced { bucket: &bucket, db: &db, gets_left: Cell::new(gets) };
        let again = restored(&replaced, None).unwrap();
        assert_eq!(again.collection("b").get("ada").unwrap_err().code(), Code::Erased);
        assert!(again.collection("b").get("bob").unwrap().is_some());
    }
}

#[test]
fn a_database_that_was_rolled_back_cannot_continue_its_backup() {
    let bucket = SimBucket::default();
    let disk = SimDisk::new();
    marked(&options(&disk)).close().unwrap();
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
    assert!(restored(&bucket, None).unwrap().collection("b").get("eve").unwrap().is_some());
}

#[test]
fn the_next_backup_follows_the_encryption_and_the_master_key_of_its_database() {
    let bucket = SimBucket::default();
    let disk = SimDisk::new();
    let [first, second] = [(); 2].map(|()| MasterKey::generate());
    let db = marked(&options(&disk));
    let plain_us = back_up(&bucket, &db).unwrap().time_us;
    db.close().unwrap();
    let restore = |key: &str| {
        let options = machine(&SimDisk::new()).master_key(MasterKey::new(key));
        restored_with(&options, &bucket, Some(plain_us)).map(|db| names(&db).len())
    };

    let db = options(&disk).master_key(MasterKey::new(&first)).open("/data").unwrap();
    db.encrypt().unwrap();
    back_up(&bucket, &db).unwrap();
    assert!(!MARKS.iter().any(|mark| bucket.has(mark)));
    assert_eq!(back_up(&bucket, &db).unwrap().report.bytes, 0);
    assert_eq!(restore(&first).unwrap(), 3);
    let refusal = restored(&bucket, None).unwrap_err();
    assert!(refusal.detail().contains("BLOCKDB_MASTER_KEY"), "{refusal}");
    db.close().unwrap();

    let both = MasterKey::new(&format!("{} {}", *first, *second));
    let db = options(&disk).master_key(both).open("/data").unwrap();
    db.rotate_master_key().unwrap();
    let before = bucket.content().objects.clone();
    let sent = back_up(&bucket, &db).unwrap();
    assert!(sent.objects.keys().all(|name| !before.contains_key(name)));
    assert_eq!(restore(&second).unwrap(), 3);
    assert_eq!(restore(&first).unwrap_err().code(), Code::InvalidArgument);
}
