//! Tests of exports that fail: a crash or an error at any operation, and a damaged ledger.

use std::io;

use super::{Files, Log, copy, export_from, exported, open, refused};
use crate::cases::sample;
use crate::disk::simulated::{CrashMode, Fault, SimDisk};
use crate::error::Code;

/// Checks the folder as a reader sees it at any moment: all files are complete, and for a
/// checkpoint all of its files exist, or the full files that replaced them. `logs` are the expected
/// files of the exported sizes.
fn assert_readable(found: &Files, logs: &[&Files]) {
    for (name, bytes) in found.iter().filter(|(name, _)| !name.starts_with("export.")) {
        assert!(logs.iter().any(|log| log.get(name) == Some(bytes)), "{name}");
    }
    let Some(note) = found.get("checkpoint") else { return };
    let log = logs.iter().find(|log| log["checkpoint"] == *note).unwrap();
    for name in log.keys() {
        let full = name.split(".p/").next().unwrap();
        assert!(found.contains_key(name) || found.contains_key(full), "{name}");
    }
}

/// The possible states of the folder before an export of 260 leaves: missing, or with the log of
/// 250 leaves.
fn beginnings(log: &Log) -> [SimDisk; 2] {
    let grown = SimDisk::new();
    log.export(250, &grown).unwrap();
    [SimDisk::new(), copy(&grown)]
}

#[test]
fn a_crash_at_any_operation_shows_no_partial_log_and_the_next_export_completes_it() {
    let log = Log::new(260, 0);
    let earlier = log.files(250);
    let expected = log.files(260);
    for beginning in beginnings(&log) {
        let undisturbed = copy(&beginning);
        log.export(260, &undisturbed).unwrap();
        assert!(exported(&undisturbed) == expected);
        for op in sample(8, 0..undisturbed.ops()) {
            let disk = copy(&beginning);
            disk.crash_at(op);
            let ended = log.export(260, &disk);
            let mut images = vec![disk.process_crash_image()];
            for mode in CrashMode::HONEST {
                images.extend((0..3).map(|seed| disk.crash_image(mode, seed)));
                // Data that a killed process had written, and that a later power loss removed.
                images.push(images[0].crash_image(mode, 7));
            }
            for image in images {
                let found = exported(&image);
                assert_readable(&found, &[&earlier, &expected]);
                if ended.is_ok() {
                    assert_eq!(found["checkpoint"], expected["checkpoint"], "{op}");
                }
                log.export(260, &image).unwrap();
                assert!(exported(&image) == expected, "after operation {op}");
                let lost = image.crash_image(CrashMode::M3, op);
                assert_eq!(exported(&lost)["checkpoint"], expected["checkpoint"], "{op}");
                assert_readable(&exported(&lost), &[&earlier, &expected]);
            }
        }
    }
}

#[test]
fn a_fault_at_any_operation_is_reported_and_the_next_export_completes_the_log() {
    let log = Log::new(260, 0);
    let earlier = log.files(250);
    let expected = log.files(260);
    for beginning in beginnings(&log) {
        let undisturbed = copy(&beginning);
        undisturbed.count_reads(true);
        log.export(260, &undisturbed).unwrap();
        undisturbed.count_reads(false);
        assert!(exported(&undisturbed) == expected);
        for op in sample(8, 0..undisturbed.ops()) {
            for fault in [Fault::Once(io::ErrorKind::Other), Fault::ShortWrite, Fault::NoSpace] {
                let disk = copy(&beginning);
                disk.count_reads(true);
                disk.fail_at(op, fault);
                let outcome = log.export(260, &disk);
                disk.clear_faults();
                disk.count_reads(false);
                assert_readable(&exported(&disk), &[&earlier, &expected]);
                if let Err(error) = outcome {
                    let code = error.code();
                    assert!(matches!(code, Code::StorageFailed | Code::StorageFull), "{error}");
                    log.export(260, &disk).unwrap();
                    assert!(exported(&disk) == expected, "{fault:?} at operation {op}");
                }
            }
        }
    }
}

#[test]
fn a_flipped_byte_of_the_ledger_is_reported_and_not_exported() {
    let log = Log::new(1_000, 0);
    let earlier = log.files(300);
    let all = log.files(1_000);
    let position = log.ledger.position();
    let files = log.disk.files();
    let places = files.iter().flat_map(|path| {
        let bytes = log.disk.read_file(path).len() as u64;
        // Only frames are changed in segments. Their header and the block heads are not read by the
        // export.
        let step = if path.starts_with("/col/tiles") { 67 } else { 997 };
        (64..bytes).step_by(step).map(move |offset| (path, offset))
    });
    for (path, offset) in sample(8, places) {
        let damaged = copy(&log.disk);
        damaged.flip(path, offset, 0x10);
        let ledger = open(&damaged, position);
        let note = log.note(1_000);
        let root = log.root(1_000);
        let out = SimDisk::new();
        log.export(300, &out).unwrap();
        let error = export_from(&ledger, &note, 1_000, &root, &out).unwrap_err();
        assert_eq!(error.code(), Code::Corrupt, "{} {offset}: {error}", path.display());
        let (file, at) = error.place().unwrap();
        assert_eq!(file, path, "{error}");
        if path.starts_with("/col/tiles") {
            assert_eq!(at, Some(offset - offset % 32), "{error}");
        }
        let found = exported(&out);
        assert_readable(&found, &[&earlier, &all]);
        assert_eq!(found["checkpoint"], earlier["checkpoint"]);
    }
}

#[test]
fn a_damaged_tile_does_not_make_a_held_checkpoint_look_forged() {
    let log = Log::new(1_000, 0);
    let out = SimDisk::new();
    log.export(300, &out).unwrap();
    let ops = out.ops();
    let damaged = copy(&log.disk);
    damaged.flip("/col/tiles/1.dat", 64, 1);
    let ledger = open(&damaged, log.ledger.position());
    let outcome = export_from(&ledger, &log.note(600), 600, &log.root(600), &out);
    refused(outcome, Code::Corrupt, "tile below");
    assert_eq!(out.ops(), ops);
}
