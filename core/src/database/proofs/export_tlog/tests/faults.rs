//! Tests of exports that fail: a crash or an error at any operation, and a damaged ledger.

use std::io;

use super::{
    FilesByName, TestLog, assert_refused, clone_disk, export_from, exported_files, open_ledger,
};
use crate::cases::sample_of_cases;
use crate::disk::simulated::{CrashMode, DiskFault, SimDisk};
use crate::error::Code;

/// Checks the folder as a reader sees it at any moment: all files are complete, and for a
/// checkpoint all of its files exist, or the full files that replaced them. `expected_exports` are the expected
/// files of the exported sizes.
fn assert_readable(actual: &FilesByName, expected_exports: &[&FilesByName]) {
    for (name, bytes) in actual.iter().filter(|(name, _)| !name.starts_with("export.")) {
        assert!(
            expected_exports.iter().any(|expected_export| expected_export.get(name) == Some(bytes)),
            "{name}"
        );
    }
    let Some(note) = actual.get("checkpoint") else { return };
    let expected_export = expected_exports
        .iter()
        .find(|expected_export| expected_export["checkpoint"] == *note)
        .unwrap();
    for name in expected_export.keys() {
        // A partial tile is named `<full tile>.p/<width>` (C2SP tlog-tiles).
        let full_tile_name = name.split(".p/").next().unwrap();
        assert!(actual.contains_key(name) || actual.contains_key(full_tile_name), "{name}");
    }
}

/// The possible states of the folder before an export of 260 leaves: missing, or with the log of
/// 250 leaves.
fn initial_disks(log: &TestLog) -> [SimDisk; 2] {
    let disk_with_export = SimDisk::new();
    log.export(250, &disk_with_export).unwrap();
    [SimDisk::new(), clone_disk(&disk_with_export)]
}

#[test]
fn a_crash_at_any_operation_shows_no_partial_log_and_the_next_export_completes_it() {
    let log = TestLog::new(260, 0);
    let earlier_files = log.expected_files(250);
    let expected = log.expected_files(260);
    for initial_disk in initial_disks(&log) {
        let reference_disk = clone_disk(&initial_disk);
        log.export(260, &reference_disk).unwrap();
        assert!(exported_files(&reference_disk) == expected);
        // A normal run takes one in eight of the cases, and a soak run takes all.
        for op_index in sample_of_cases(8, 0..reference_disk.op_count()) {
            let disk = clone_disk(&initial_disk);
            disk.crash_at_op(op_index);
            let outcome = log.export(260, &disk);
            let mut images = vec![disk.process_crash_image()];
            for mode in CrashMode::WITH_RELIABLE_SYNC {
                images.extend((0..3).map(|seed| disk.crash_image(mode, seed)));
                // Data that a killed process had written, and that a later power loss removed.
                images.push(images[0].crash_image(mode, 7));
            }
            for image in images {
                let actual = exported_files(&image);
                assert_readable(&actual, &[&earlier_files, &expected]);
                if outcome.is_ok() {
                    assert_eq!(actual["checkpoint"], expected["checkpoint"], "{op_index}");
                }
                log.export(260, &image).unwrap();
                assert!(exported_files(&image) == expected, "after operation {op_index}");
                let after_power_loss = image.crash_image(CrashMode::LostDirEntries, op_index);
                assert_eq!(
                    exported_files(&after_power_loss)["checkpoint"],
                    expected["checkpoint"],
                    "{op_index}"
                );
                assert_readable(&exported_files(&after_power_loss), &[&earlier_files, &expected]);
            }
        }
    }
}

#[test]
fn a_fault_at_any_operation_is_reported_and_the_next_export_completes_the_log() {
    let log = TestLog::new(260, 0);
    let earlier_files = log.expected_files(250);
    let expected = log.expected_files(260);
    for initial_disk in initial_disks(&log) {
        let reference_disk = clone_disk(&initial_disk);
        reference_disk.set_reads_can_fail(true);
        log.export(260, &reference_disk).unwrap();
        reference_disk.set_reads_can_fail(false);
        assert!(exported_files(&reference_disk) == expected);
        for op_index in sample_of_cases(8, 0..reference_disk.op_count()) {
            for fault in
                [DiskFault::Once(io::ErrorKind::Other), DiskFault::ShortWrite, DiskFault::NoSpace]
            {
                let disk = clone_disk(&initial_disk);
                disk.set_reads_can_fail(true);
                disk.fail_at_op(op_index, fault);
                let outcome = log.export(260, &disk);
                disk.clear_faults();
                disk.set_reads_can_fail(false);
                assert_readable(&exported_files(&disk), &[&earlier_files, &expected]);
                if let Err(error) = outcome {
                    let code = error.code();
                    assert!(matches!(code, Code::StorageFailed | Code::StorageFull), "{error}");
                    log.export(260, &disk).unwrap();
                    assert!(exported_files(&disk) == expected, "{fault:?} at operation {op_index}");
                }
            }
        }
    }
}

#[test]
fn a_flipped_byte_of_the_ledger_is_reported_and_not_exported() {
    let log = TestLog::new(1_000, 0);
    let earlier_files = log.expected_files(300);
    let all_files = log.expected_files(1_000);
    let position = log.ledger.position();
    let files = log.disk.files();
    let flip_locations = files.iter().flat_map(|path| {
        let file_bytes = log.disk.read_file(path).len() as u64;
        // Only frames are changed in segments. Their header and the block heads are not read by the
        // export.
        let step = if path.starts_with("/col/tiles") { 67 } else { 997 };
        (64..file_bytes).step_by(step).map(move |offset| (path, offset))
    });
    for (path, offset) in sample_of_cases(8, flip_locations) {
        let damaged_disk = clone_disk(&log.disk);
        damaged_disk.flip_bits(path, offset, 0x10);
        let ledger = open_ledger(&damaged_disk, position);
        let note = log.signed_note(1_000);
        let root = log.root(1_000);
        let export_disk = SimDisk::new();
        log.export(300, &export_disk).unwrap();
        let error = export_from(&ledger, &note, 1_000, &root, &export_disk).unwrap_err();
        assert_eq!(error.code(), Code::Corrupt, "{} {offset}: {error}", path.display());
        let (file, error_offset) = error.file_and_offset().unwrap();
        assert_eq!(file, path, "{error}");
        if path.starts_with("/col/tiles") {
            assert_eq!(error_offset, Some(offset - offset % 32), "{error}");
        }
        let actual = exported_files(&export_disk);
        assert_readable(&actual, &[&earlier_files, &all_files]);
        assert_eq!(actual["checkpoint"], earlier_files["checkpoint"]);
    }
}

#[test]
fn a_damaged_tile_does_not_make_a_held_checkpoint_look_forged() {
    let log = TestLog::new(1_000, 0);
    let export_disk = SimDisk::new();
    log.export(300, &export_disk).unwrap();
    let op_count = export_disk.op_count();
    let damaged_disk = clone_disk(&log.disk);
    damaged_disk.flip_bits("/col/tiles/1.dat", 64, 1);
    let ledger = open_ledger(&damaged_disk, log.ledger.position());
    let outcome = export_from(&ledger, &log.signed_note(600), 600, &log.root(600), &export_disk);
    assert_refused(outcome, Code::Corrupt, "tile below");
    assert_eq!(export_disk.op_count(), op_count);
}
