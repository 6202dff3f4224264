//! Indexes of a version that did not index the objects of arrays. Queries must be right before, during and after their
//! rebuild.
//!
//! The golden database `nested-indexes` has the keys `e-00` to `e-39`, and indexes on `scores.type,-scores.score`, on
//! `tags,scores.type`, on `address.city`, and a unique sparse one on `contacts.mail`. Two records share the mail `both@x`.
//! `e-30` has too many scores for an index, and `e-31` has a mail that is too long.
//!
//! `dotted-names` is from a version that did not reach names with dots. It has indexes on `tags,attributes.tool.name` and on
//! `steps.tool.name`, and a unique sparse one on `trace.id`. `e-01`, `e-02` and `e-40` share the id `both`. `e-30` and `e-41`
//! have values that are too long, `e-31` and `e-40` have two arrays. The server was killed after `e-40` and `e-41`.

use std::path::Path;
use std::sync::{Arc, Mutex};

use blockdb::internals::disk::simulated::{CrashMode, DiskFault, SimDisk};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::{Code, EraseOptions, ErasedRevisions, Options, Result, doc};

use super::*;

fn nested_indexes_disk() -> SimDisk {
    golden_disk("nested-indexes")
}

/// A disk with a golden database in `/db`.
fn golden_disk(name: &str) -> SimDisk {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden").join(name).join("db");
    let loaded_disk = SimDisk::load_from(&*Host::real().vfs, &folder).expect("it is there");
    let disk = SimDisk::new();
    for file in loaded_disk.files() {
        let name = file.strip_prefix(&folder).expect("a file of the folder");
        disk.write_file(Path::new("/db").join(name), loaded_disk.read_file(&file));
    }
    disk
}

fn options(disk: &SimDisk) -> Options {
    let clock = SimClock::new(1_800_000_000_000_000);
    Options::new().create(false).host(Host::simulated(
        Arc::new(disk.clone()),
        clock,
        disk.op_count(),
    ))
}

/// Checks the results of queries and all files. Returns whether the indexes are used.
fn check_nested_indexes(db: &Db) -> Result<bool> {
    let events = db.collection("events");
    assert_eq!(events.count()?, 40);
    let mut index_used_flags = Vec::new();
    for (filter, expected_key_numbers) in [
        (doc! { "scores.type": "exam", "scores.score": { "$lt": 9 } }, &[0, 4, 8][..]),
        (doc! { "scores.type": "many", "scores.score": 1500 }, &[30]),
        (doc! { "tags": "t37", "scores.type": "quiz" }, &[37]),
        (doc! { "contacts.mail": "both@x" }, &[1, 2]),
        (doc! { "contacts.mail": "m31@x" }, &[31]),
        (doc! { "address.city": "c5" }, &[5]),
    ] {
        let find = events.find(filter.clone())?;
        index_used_flags.push(find.explain()?.index.is_some());
        let found: Vec<String> = find.sort("$key")?.all()?.into_iter().map(|it| it.key).collect();
        let expected: Vec<String> =
            expected_key_numbers.iter().map(|n| format!("e-{n:02}")).collect();
        assert_eq!(found, expected, "{filter:?}");
    }
    assert_eq!(events.find(doc! { "scores.type": null })?.count()?, 0);
    let report = db.verify(&Default::default(), &|_, _| {})?;
    assert!(report.is_clean(), "{:?}", report.faults);
    assert!(
        has_usable_index(&events)? || !index_used_flags.contains(&true),
        "{index_used_flags:?}"
    );
    has_usable_index(&events)
}

/// Asks a query for which an index is better than the ledger, even with so few records.
fn has_usable_index(events: &Collection) -> Result<bool> {
    Ok(events.find(doc! {})?.sort("address.city,-$seq")?.limit(1).explain()?.index.is_some())
}

/// Erases all revisions of `key`. Returns whether no file contains their documents any more.
fn erase(events: &Collection, key: &str) -> Result<bool> {
    let revisions = ErasedRevisions::All;
    let reason = "test".to_owned();
    Ok(events.erase(&[key], &EraseOptions { revisions, reason, in_background: false })?.is_removed)
}

#[test]
fn an_old_index_is_not_used_until_a_writer_has_rebuilt_it() -> Result<()> {
    let disk = nested_indexes_disk();
    assert!(!check_nested_indexes(&options(&disk).read_only(true).open("/db")?)?);
    let db = options(&disk).open("/db")?;
    assert!(check_nested_indexes(&db)?);
    db.close()?;
    assert!(check_nested_indexes(&options(&disk).read_only(true).open("/db")?)?);
    let files_after_rebuild = disk.files();
    options(&disk).open("/db")?.close()?;
    let mut tables = files_after_rebuild
        .iter()
        .filter(|file| file.extension().is_some_and(|extension| extension == "idx"));
    assert!(tables.all(|table| disk.files().contains(table)), "it is rebuilt once");
    Ok(())
}

#[test]
fn a_crash_at_every_step_of_the_rebuild_leaves_right_results() -> Result<()> {
    let disk = nested_indexes_disk();
    let images = Arc::new(Mutex::new(Vec::new()));
    let observer_images = images.clone();
    disk.set_observer(Some(Arc::new(move |disk: &SimDisk, _| {
        let power_loss_image = disk.crash_image(CrashMode::LostDirEntries, disk.op_count());
        observer_images
            .lock()
            .expect("no panic")
            .extend([disk.process_crash_image(), power_loss_image]);
    })));
    let _db = options(&disk).open("/db")?;
    disk.set_observer(None);
    let images = std::mem::take(&mut *images.lock().expect("no panic"));
    let stride = if blockdb_tests::is_debug_build() { 3 } else { 1 };
    let mut index_usable_flags = Vec::new();
    for image in images.iter().step_by(stride) {
        let reader = options(image).read_only(true).open("/db")?;
        let find = reader.collection("events").find(doc! { "contacts.mail": "both@x" })?;
        assert_eq!(find.count()?, 2);
        index_usable_flags.push(has_usable_index(&reader.collection("events"))?);
        reader.close()?;
        assert!(check_nested_indexes(&options(image).open("/db")?)?);
    }
    assert!(
        index_usable_flags.contains(&false) && index_usable_flags.contains(&true),
        "{index_usable_flags:?}"
    );
    Ok(())
}

#[test]
fn a_full_disk_postpones_the_rebuild() -> Result<()> {
    let traced_disk = nested_indexes_disk();
    traced_disk.record_trace(true);
    options(&traced_disk).open("/db")?.close()?;
    let trace = traced_disk.trace();
    let first_index_op =
        trace.iter().find(|op| op.path.extension().is_some_and(|extension| extension == "idx"));
    let disk = nested_indexes_disk();
    disk.fail_at_op(
        first_index_op.expect("a new table").index,
        DiskFault::Once(std::io::ErrorKind::StorageFull),
    );
    let db = options(&disk).open("/db")?;
    assert!(!check_nested_indexes(&db)?);
    // The old tables have another key for this record, which contains its tag.
    let is_tag_in_index_files = || {
        let tables =
            disk.files().into_iter().filter(|file| file.to_string_lossy().contains("by_tag"));
        tables
            .map(|file| disk.read_file(file))
            .any(|bytes| bytes.windows(6).any(|it| it == b"Zq7Xw9"))
    };
    assert!(is_tag_in_index_files());
    let events = db.collection("events");
    assert!(erase(&events, "e-20")? && !is_tag_in_index_files());
    events.insert(("e-40", doc! { "scores": [{ "type": "late" }] }))?;
    // Freezes the memtable, and waits until it is flushed and no background work is left.
    db.rotate_memtable("events")?;
    db.wait_until_idle()?;
    assert!(!check_nested_indexes(&db)?);
    db.close()?;
    assert!(!check_nested_indexes(&options(&disk).read_only(true).open("/db")?)?);
    assert!(check_nested_indexes(&options(&disk).open("/db")?)?);
    Ok(())
}

#[test]
fn old_records_may_share_a_unique_value_and_new_ones_may_not() -> Result<()> {
    for loses_manifest in [false, true] {
        let disk = nested_indexes_disk();
        let is_in_events_folder = |file: &Path| {
            disk.files().iter().any(|it| it.starts_with(file.with_file_name("indexes")))
        };
        let is_lost =
            |file: &Path| loses_manifest && file.ends_with("MANIFEST") && is_in_events_folder(file);
        let surviving_disk = SimDisk::new();
        for file in disk.files().iter().filter(|file| !is_lost(file)) {
            surviving_disk.write_file(file, disk.read_file(file));
        }
        let db = options(&surviving_disk).open("/db")?;
        db.wait_until_idle()?;
        assert!(check_nested_indexes(&db)?);
        let events = db.collection("events");
        let insert =
            || events.insert(doc! { "id": "new", "contacts": [{ "mail": "both@x" }] }).map(drop);
        for key in ["e-02", "e-01"] {
            assert_eq!(insert().map_err(|error| error.code()), Err(Code::DuplicateKey));
            erase(&events, key)?;
        }
        insert()?;
    }
    Ok(())
}

/// Checks the results of queries on `dotted-names`, and all files. Returns whether the indexes are used.
fn check_dotted_names(db: &Db) -> Result<bool> {
    let events = db.collection("events");
    for (filter, expected) in [
        (doc! { "tags": "t5", "attributes.tool.name": "tool-5" }, "e-05"),
        (doc! { "tags": "t3", "attributes.tool.name": "tool-3" }, "e-03"),
        (doc! { "tags": "u", "attributes.tool.name": "v" }, "e-31 e-40"),
        (doc! { "tags": "t41", "attributes.tool.name": { "$prefix": "yy" } }, "e-41"),
        (doc! { "steps.tool.name": "s-7" }, "e-07"),
        (doc! { "trace.id": "both" }, "e-01 e-02 e-40"),
        (doc! { "trace.id": { "$prefix": "xx" } }, "e-30"),
    ] {
        let found = events.find(filter.clone())?.sort("$seq")?.all()?;
        let found: Vec<String> = found.into_iter().map(|record| record.key).collect();
        assert_eq!(found.join(" "), expected, "{filter:?}");
    }
    let report = db.verify(&Default::default(), &|_, _| {})?;
    assert!(report.is_clean(), "{:?}", report.faults);
    Ok(events.find(doc! { "steps.tool.name": "s-7" })?.explain()?.index.is_some())
}

#[test]
fn an_index_without_names_with_dots_is_rebuilt_and_keeps_its_old_records() -> Result<()> {
    let disk = golden_disk("dotted-names");
    assert!(!check_dotted_names(&options(&disk).read_only(true).open("/db")?)?);
    let db = options(&disk).open("/db")?;
    db.wait_until_idle()?;
    assert!(check_dotted_names(&db)?);
    let events = db.collection("events");
    assert!(events.indexes()?.iter().all(|index| index.state == "ready"));
    let error = events.insert(doc! { "id": "new", "trace.id": "both" }).expect_err("a double");
    assert_eq!(error.code(), Code::DuplicateKey);
    db.close()?;
    assert!(check_dotted_names(&options(&disk).read_only(true).open("/db")?)?);
    Ok(())
}

#[test]
fn an_erasure_finds_the_entries_that_lack_names_with_dots() -> Result<()> {
    let traced_disk = golden_disk("dotted-names");
    traced_disk.record_trace(true);
    options(&traced_disk).open("/db")?.close()?;
    let trace = traced_disk.trace();
    let first_index_op =
        trace.iter().find(|op| op.path.extension().is_some_and(|extension| extension == "idx"));
    // The full disk postpones the rebuild.
    let disk = golden_disk("dotted-names");
    disk.fail_at_op(
        first_index_op.expect("a new table").index,
        DiskFault::Once(std::io::ErrorKind::StorageFull),
    );
    let db = options(&disk).open("/db")?;
    assert!(!check_dotted_names(&db)?);
    let is_tag_in_index_files = || {
        let mut tables =
            disk.files().into_iter().filter(|file| file.to_string_lossy().contains("by_tool"));
        tables.any(|file| disk.read_file(file).windows(6).any(|it| it == b"Zq7Xw9"))
    };
    assert!(is_tag_in_index_files());
    assert!(erase(&db.collection("events"), "e-20")? && !is_tag_in_index_files());
    assert!(!check_dotted_names(&db)?);
    Ok(())
}
