//! Tests of exports that fail: a crash or an error at any operation, and a damaged ledger.

use std::io;

use super::{Files, TestLog, assert_refused, clone_disk, export_from, exported_files, open_ledger};
use crate::cases::sample;
use crate::disk::simulated::{CrashMode, DiskFault, SimDisk};
use crate::error::Code;

/// Checks the folder as a reader sees it at any moment: all files are complete, and for a
/// checkpoint all of its files exist, or the full files that replaced them. `logs` are the expected
/// files of the exported sizes.
fn assert_readable(actual: &Files, logs: &[&Files]) {
    for (name, bytes) in actual.iter().filter(|(name, _)| !name.starts_with("export.")) {
        assert!(logs.iter().any(|log| log.get(name) == Some(bytes)), "{name}");
    }
    let Some(note) = actual.get("checkpoint") else { return };
    let log = logs.iter().find(|log| log["checkpoint"] == *note).unwrap();
    for name in log.keys() {
        let full = name.split(".p/").next().unwrap();
        assert!(actual.contains_key(name) || actual.contains_key(full), "{name}");
    }
}

/// The possible states of the folder before an export of 260 leaves: missing, or with the log of
/// 250 leaves.
fn initial_disks(log: &TestLog) -> [SimDisk; 2] {
    let grown = SimDisk::new();
    log.export(250, &grown).unwrap();
    [SimDisk::new(), clone_disk(&grown)]
}

#[test]
fn a_crash_at_any_operation_shows_no_partial_log_and_the_next_export_completes_it() {
    let log = TestLog::new(260, 0);
    let earlier = log.expected_files(250);
    let expected = log.expected_files(260);
    for initial_disk in initial_disks(&log) {
        let undisturbed = clone_disk(&initial_disk);
        log.export(260, &undisturbed).unwrap();
        assert!(exported_files(&undisturbed) == expected);
        for op in sample(8, 0..undisturbed.ops()) {
            let disk = clone_disk(&initial_disk);
            disk.crash_at(op);
            let outcome = log.export(260, &disk);
            let mut images = vec![disk.process_crash_image()];
            for mode in CrashMode::HONEST {
                images.extend((0..3).map(|seed| disk.crash_image(mode, seed)));
                // Data that a killed process had written, and that a later power loss removed.
                images.push(images[0].crash_image(mode, 7));
            }
            for image in images {
                let actual = exported_files(&image);
                assert_readable(&actual, &[&earlier, &expected]);
                if outcome.is_ok() {
                    assert_eq!(actual["checkpoint"], expected["checkpoint"], "{op}");
                }
                log.export(260, &image).unwrap();
                assert!(exported_files(&image) == expected, "after operation {op}");
                let after_power_loss = image.crash_image(CrashMode::M3, op);
                assert_eq!(
                    exported_files(&after_power_loss)["checkpoint"],
                    expected["checkpoint"],
                    "{op}"
                );
                assert_readable(&exported_files(&after_power_loss), &[&earlier, &expected]);
            }
        }
    }
}

#[test]
fn a_fault_at_any_operation_is_reported_and_the_next_export_completes_the_log() {
    let log = TestLog::new(260, 0);
    let earlier = log.expected_files(250);
    let expected = log.expected_files(260);
    for initial_disk in initial_disks(&log) {
        let undisturbed = clone_disk(&initial_disk);
        undisturbed.count_reads(true);
        log.export(260, &undisturbed).unwrap();
        undisturbed.count_reads(false);
        assert!(exported_files(&undisturbed) == expected);
        for op in sample(8, 0..undisturbed.ops()) {
            for fault in
                [DiskFault::Once(io::ErrorKind::Other), DiskFault::ShortWrite, DiskFault::NoSpace]
            {
                let disk = clone_disk(&initial_disk);
                disk.count_reads(true);
                disk.fail_at(op, fault);
                let outcome = log.export(260, &disk);
                disk.clear_faults();
                disk.count_reads(false);
                assert_readable(&exported_files(&disk), &[&earlier, &expected]);
                if let Err(error) = outcome {
                    let code = error.code();
                    assert!(matches!(code, Code::StorageFailed | Code::StorageFull), "{error}");
                    log.export(260, &disk).unwrap();
                    assert!(exported_files(&disk) == expected, "{fault:?} at operation {op}");
                }
            }
        }
    }
}

#[test]
fn a_flipped_byte_of_the_ledger_is_reported_and_not_exported() {
    let log = TestLog::new(1_000, 0);
    let earlier = log.expected_files(300);
    let all = log.expected_files(1_000);
    let position = log.ledger.position();
    let files = log.disk.files();
    let positions = files.iter().flat_map(|path| {
        let bytes = log.disk.read_file(path).len() as u64;
        // Only frames are changed in segments. Their header and the block heads are not read by the
        // export.
        let step = if path.starts_with("/col/tiles") { 67 } else { 997 };
        (64..bytes).step_by(step).map(move |offset| (path, offset))
    });
    for (path, offset) in sample(8, positions) {
        let damaged = clone_disk(&log.disk);
        damaged.flip_bits(path, offset, 0x10);
        let ledger = open_ledger(&damaged, position);
        let note = log.note(1_000);
        let root = log.root(1_000);
        let out = SimDisk::new();
        log.export(300, &out).unwrap();
        let error = export_from(&ledger, &note, 1_000, &root, &out).unwrap_err();
        assert_eq!(error.code(), Code::Corrupt, "{} {offset}: {error}", path.display());
        let (file, error_offset) = error.place().unwrap();
        assert_eq!(file, path, "{error}");
        if path.starts_with("/col/tiles") {
            assert_eq!(error_offset, Some(offset - offset % 32), "{error}");
        }
        let actual = exported_files(&out);
        assert_readable(&actual, &[&earlier, &all]);
        assert_eq!(actual["checkpoint"], earlier["checkpoint"]);
    }
}

#[test]
fn a_damaged_tile_does_not_make_a_held_checkpoint_look_forged() {
    let log = TestLog::new(1_000, 0);
    let out = SimDisk::new();
    log.export(300, &out).unwrap();
    let ops = out.ops();
    let damaged = clone_disk(&log.disk);
    damaged.flip_bits("/col/tiles/1.dat", 64, 1);
    let ledger = open_ledger(&damaged, log.ledger.position());
    let outcome = export_from(&ledger, &log.note(600), 600, &log.root(600), &out);
    assert_refused(outcome, Code::Corrupt, "tile below");
    assert_eq!(out.ops(), ops);
}
