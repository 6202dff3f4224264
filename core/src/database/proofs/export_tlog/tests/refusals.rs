//! Tests of refused exports: arguments that contradict the ledger, a folder with other content, and
//! a folder in use.

use std::path::Path;
use std::sync::Arc;

use super::{
    EXPORT_DIR, ORIGIN, TestLog, assert_refused, clone_disk, export_from, exported_files,
    exported_names, signed_checkpoint,
};
use crate::disk::Vfs;
use crate::disk::simulated::SimDisk;
use crate::error::Code;

/// One byte more than the limit of a note.
const OVERSIZED_NOTE_BYTES: usize = crate::limits::NOTE_BYTES_MAX + 1;

#[test]
fn an_inconsistent_export_is_refused_before_anything_is_written() {
    // The second argument selects the content: logs with different values are forks of each other.
    let log = TestLog::new(700, 0);
    let disk_with_export = SimDisk::new();
    let empty_disk = SimDisk::new();
    log.export(600, &disk_with_export).unwrap();
    let files_before = exported_files(&disk_with_export);
    let op_count = disk_with_export.op_count();
    let forked_log = TestLog::new(1_000, 1);
    for disk in [&disk_with_export, &empty_disk] {
        let root = log.root(650);
        let export = |note: &str, size, root| export_from(&log.ledger, note, size, root, disk);
        assert_refused(
            export(&log.signed_note(649), 650, &root),
            Code::InvalidArgument,
            "650 leaves",
        );
        assert_refused(
            export(&log.signed_note(650), 650, &[1; 32]),
            Code::InvalidArgument,
            "this root",
        );
        assert_refused(export("no note", 650, &root), Code::IntegrityViolation, "blank line");
        let checkpoint_beyond_ledger = signed_checkpoint(ORIGIN, 5_000, [1; 32]);
        let root = [1; 32];
        assert_refused(
            export(&checkpoint_beyond_ledger, 5_000, &root),
            Code::InvalidArgument,
            "the ledger has",
        );
        let wrong_root_checkpoint = signed_checkpoint(ORIGIN, 650, [1; 32]);
        assert_refused(
            export(&wrong_root_checkpoint, 650, &root),
            Code::IntegrityViolation,
            "root of the checkpoint",
        );
    }
    assert_eq!((empty_disk.files(), empty_disk.op_count()), (vec![], 0));

    let other_origin_checkpoint =
        signed_checkpoint("blockdb.example/shop/other", 700, log.root(700));
    let outcome = log.export_note(&other_origin_checkpoint, 700, &disk_with_export);
    assert_refused(outcome, Code::InvalidArgument, "blockdb.example/shop/orders");
    assert_refused(log.export(599, &disk_with_export), Code::IntegrityViolation, "rolled back");
    assert_refused(forked_log.export(700, &disk_with_export), Code::IntegrityViolation, "a fork");
    assert_refused(forked_log.export(600, &disk_with_export), Code::IntegrityViolation, "a fork");
    assert_eq!(disk_with_export.op_count(), op_count);
    assert!(exported_files(&disk_with_export) == files_before);
    for text in [&b"hello\n"[..], b"\xff", &[b'a'; OVERSIZED_NOTE_BYTES]] {
        disk_with_export.write_file("/out/log/checkpoint", text);
        assert_refused(log.export(700, &disk_with_export), Code::IntegrityViolation, "/out/log");
        assert_eq!(
            (disk_with_export.op_count(), &*disk_with_export.read_file("/out/log/checkpoint")),
            (op_count, text)
        );
    }
}

#[test]
fn a_file_with_other_content_is_named_and_stays() {
    let log = TestLog::new(1_000, 0);
    let complete_disk = SimDisk::new();
    log.export(600, &complete_disk).unwrap();
    for name in log.expected_files(600).keys().filter(|name| *name != "checkpoint") {
        let path = Path::new(EXPORT_DIR).join(name);
        let correct = complete_disk.read_file(&path);
        let mut flipped = correct.clone();
        *flipped.last_mut().unwrap() ^= 1;
        let longer = [&correct[..], &[0]].concat();
        for wrong_bytes in [&flipped, &correct[..correct.len() - 1], &longer, b""] {
            let disk = clone_disk(&complete_disk);
            disk.write_file(&path, wrong_bytes);
            let files_before = exported_files(&disk);
            assert_refused(log.export(600, &disk), Code::IntegrityViolation, name);
            assert!(exported_files(&disk) == files_before, "{name}");
            // A larger size has other partial files.
            let larger_export = log.export(1_000, &disk);
            if name.contains(".p/") {
                assert!(larger_export.is_ok(), "{name}");
            } else {
                assert_refused(larger_export, Code::IntegrityViolation, name);
                assert_eq!(disk.read_file("/out/log/checkpoint"), log.signed_note(600).as_bytes());
            }
            assert_eq!(
                exported_names(&disk).iter().filter(|name| name.starts_with("export")).count(),
                0
            );
        }
    }
}

#[test]
fn another_log_without_a_checkpoint_is_not_continued() {
    let disk = SimDisk::new();
    TestLog::new(700, 1).export(700, &disk).unwrap();
    disk.unlink(Path::new("/out/log/checkpoint")).unwrap();
    let files_before = exported_files(&disk);
    let log = TestLog::new(700, 0);
    assert_refused(log.export(700, &disk), Code::IntegrityViolation, "tile/0/000 exists");
    assert!(exported_files(&disk) == files_before);
}

#[test]
fn one_export_at_a_time_writes_into_a_folder() {
    let log = TestLog::new(600, 0);
    let disk = SimDisk::new();
    log.export(5, &disk).unwrap();
    let lock = disk.lock(Path::new("/out/log/export.lock"), "somebody").unwrap();
    let files_before = exported_files(&disk);
    assert_refused(log.export(600, &disk), Code::Locked, "another export");
    assert!(exported_files(&disk) == files_before);
    drop(lock);
    // A killed export leaves the lock file and a partly written file.
    disk.write_file("/out/log/export.tmp", "half");
    log.export(600, &disk).unwrap();
    assert!(exported_files(&disk) == log.expected_files(600));
}

#[test]
fn a_lock_whose_file_was_removed_does_not_block_other_exports() {
    let log = TestLog::new(600, 0);
    let disk = SimDisk::new();
    log.export(5, &disk).unwrap();
    let files_before = exported_files(&disk);
    // The owner's name is written after the file was opened and locked.
    disk.set_observer(Some(Arc::new(|disk: &SimDisk, op| {
        if op.path.ends_with("export.lock") && op.len > 0 {
            disk.set_observer(None);
            disk.unlink(Path::new("/out/log/export.lock")).unwrap();
        }
    })));
    assert_refused(log.export(600, &disk), Code::Locked, "another export");
    assert!(exported_files(&disk) == files_before);
}
