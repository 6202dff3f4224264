//! Tests of refused exports: arguments that contradict the ledger, a folder with other content, and
//! a folder in use.

use std::path::Path;
use std::sync::Arc;

use super::{Log, ORIGIN, OUT, copy, export_from, exported, names, note_of, refused};
use crate::disk::Vfs;
use crate::disk::simulated::SimDisk;
use crate::error::Code;

/// One byte more than the limit of a note.
const NOTE_BYTES: usize = crate::limits::NOTE_BYTES_MAX + 1;

#[test]
fn an_inconsistent_export_is_refused_before_anything_is_written() {
    let log = Log::new(700, 0);
    let held = SimDisk::new();
    let empty = SimDisk::new();
    log.export(600, &held).unwrap();
    let before = exported(&held);
    let ops = held.ops();
    let other = Log::new(1_000, 1);
    for disk in [&held, &empty] {
        let root = log.root(650);
        let export = |note: &str, size, root| export_from(&log.ledger, note, size, root, disk);
        refused(export(&log.note(649), 650, &root), Code::InvalidArgument, "650 leaves");
        refused(export(&log.note(650), 650, &[1; 32]), Code::InvalidArgument, "this root");
        refused(export("no note", 650, &root), Code::IntegrityViolation, "blank line");
        let beyond = note_of(ORIGIN, 5_000, [1; 32]);
        let root = [1; 32];
        refused(export(&beyond, 5_000, &root), Code::InvalidArgument, "the ledger has");
        let wrong = note_of(ORIGIN, 650, [1; 32]);
        refused(export(&wrong, 650, &root), Code::IntegrityViolation, "root of the checkpoint");
    }
    assert_eq!((empty.files(), empty.ops()), (vec![], 0));

    let elsewhere = note_of("blockdb.example/shop/other", 700, log.root(700));
    let outcome = log.export_note(&elsewhere, 700, &held);
    refused(outcome, Code::InvalidArgument, "blockdb.example/shop/orders");
    refused(log.export(599, &held), Code::IntegrityViolation, "rolled back");
    refused(other.export(700, &held), Code::IntegrityViolation, "a fork");
    refused(other.export(600, &held), Code::IntegrityViolation, "a fork");
    assert_eq!(held.ops(), ops);
    assert!(exported(&held) == before);
    for text in [&b"hello\n"[..], b"\xff", &[b'a'; NOTE_BYTES]] {
        held.write_file("/out/log/checkpoint", text);
        refused(log.export(700, &held), Code::IntegrityViolation, "/out/log");
        assert_eq!((held.ops(), &*held.read_file("/out/log/checkpoint")), (ops, text));
    }
}

#[test]
fn a_file_with_other_content_is_named_and_stays() {
    let log = Log::new(1_000, 0);
    let full = SimDisk::new();
    log.export(600, &full).unwrap();
    for name in log.files(600).keys().filter(|name| *name != "checkpoint") {
        let path = Path::new(OUT).join(name);
        let right = full.read_file(&path);
        let mut flipped = right.clone();
        *flipped.last_mut().unwrap() ^= 1;
        let longer = [&right[..], &[0]].concat();
        for wrong in [&flipped, &right[..right.len() - 1], &longer, b""] {
            let disk = copy(&full);
            disk.write_file(&path, wrong);
            let before = exported(&disk);
            refused(log.export(600, &disk), Code::IntegrityViolation, name);
            assert!(exported(&disk) == before, "{name}");
            // A larger size has other partial files.
            let later = log.export(1_000, &disk);
            if name.contains(".p/") {
                assert!(later.is_ok(), "{name}");
            } else {
                refused(later, Code::IntegrityViolation, name);
                assert_eq!(disk.read_file("/out/log/checkpoint"), log.note(600).as_bytes());
            }
            assert_eq!(names(&disk).iter().filter(|name| name.starts_with("export")).count(), 0);
        }
    }
}

#[test]
fn another_log_without_a_checkpoint_is_not_continued() {
    let disk = SimDisk::new();
    Log::new(700, 1).export(700, &disk).unwrap();
    disk.unlink(Path::new("/out/log/checkpoint")).unwrap();
    let before = exported(&disk);
    let log = Log::new(700, 0);
    refused(log.export(700, &disk), Code::IntegrityViolation, "tile/0/000 exists");
    assert!(exported(&disk) == before);
}

#[test]
fn one_export_at_a_time_writes_into_a_folder() {
    let log = Log::new(600, 0);
    let disk = SimDisk::new();
    log.export(5, &disk).unwrap();
    let lock = disk.lock(Path::new("/out/log/export.lock"), "somebody").unwrap();
    let before = exported(&disk);
    refused(log.export(600, &disk), Code::Locked, "another export");
    assert!(exported(&disk) == before);
    drop(lock);
    // A killed export leaves the lock file and a partly written file.
    disk.write_file("/out/log/export.tmp", "half");
    log.export(600, &disk).unwrap();
    assert!(exported(&disk) == log.files(600));
}

#[test]
fn a_lock_whose_file_was_removed_does_not_block_other_exports() {
    let log = Log::new(600, 0);
    let disk = SimDisk::new();
    log.export(5, &disk).unwrap();
    let before = exported(&disk);
    // The owner's name is written after the file was opened and locked.
    disk.observe(Some(Arc::new(|disk: &SimDisk, op| {
        if op.path.ends_with("export.lock") && op.len > 0 {
            disk.observe(None);
            disk.unlink(Path::new("/out/log/export.lock")).unwrap();
        }
    })));
    refused(log.export(600, &disk), Code::Locked, "another export");
    assert!(exported(&disk) == before);
}
