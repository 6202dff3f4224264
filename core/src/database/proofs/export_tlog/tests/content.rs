//! Tests of the files that an export writes, keeps and removes.

use std::cell::RefCell;
use std::path::Path;

use super::super::{TlogExport, export_tlog, parse_checkpoint};
use super::{EXPORT_DIR, ORIGIN, TestLog, exported_files, exported_names, naive_root};
use crate::cases::sample_of_cases;
use crate::disk::simulated::SimDisk;
use crate::proof::tlog_tiles::{decode_bundle, decode_tile, tile_files};
use crate::proof::{hash_leaf, hash_node};

#[test]
fn every_size_has_exactly_the_files_of_the_specification() {
    let log = TestLog::new(1_000, 0);
    for size in [0, 1, 2, 3, 255, 256, 257, 511, 512, 513, 999, 1_000] {
        let disk = SimDisk::new();
        let export = log.export(size, &disk).unwrap();
        let expected = log.expected_files(size);
        assert!(exported_files(&disk) == expected, "{size}");
        let tiles = tile_files(size).count() as u64;
        let bundles = size.div_ceil(256);
        let bytes = expected.values().map(|bytes| bytes.len() as u64).sum();
        assert_eq!(export, TlogExport { size, tiles, bundles, files_kept: 0, bytes });
    }
}

#[test]
fn an_exported_folder_can_be_read_as_a_complete_log() {
    let log = TestLog::new(600, 0);
    let disk = SimDisk::new();
    log.export(600, &disk).unwrap();
    assert_eq!(
        exported_names(&disk),
        [
            "checkpoint",
            "tile/0/000",
            "tile/0/001",
            "tile/0/002.p/88",
            "tile/1/000.p/2",
            "tile/entries/000",
            "tile/entries/001",
            "tile/entries/002.p/88",
        ]
    );
    let files = exported_files(&disk);
    let hashes = decode_tile(&files["tile/0/002.p/88"], 88).unwrap();
    let leaves = decode_bundle(&files["tile/entries/002.p/88"], 88).unwrap();
    assert_eq!(hashes, leaves.iter().map(|leaf| hash_leaf(leaf)).collect::<Vec<_>>());
    let level_1_hashes = decode_tile(&files["tile/1/000.p/2"], 2).unwrap();
    let left = hash_node(&level_1_hashes[0], &level_1_hashes[1]);
    let checkpoint = parse_checkpoint(std::str::from_utf8(&files["checkpoint"]).unwrap()).unwrap();
    assert_eq!(checkpoint.root, hash_node(&left, &naive_root(&hashes)));
    assert_eq!((&*checkpoint.origin, checkpoint.size), (ORIGIN, 600));
}

#[test]
fn seventy_thousand_leaves_grow_over_the_edge_of_a_level() {
    let log = TestLog::new(70_000, 0);
    let disk = SimDisk::new();
    for size in sample_of_cases(3, [65_535, 65_536, 65_537]).chain([70_000]) {
        log.export(size, &disk).unwrap();
        // Every partial file is full or unchanged at the next size, so none remains.
        assert!(exported_files(&disk) == log.expected_files(size), "{size}");
    }
    let files = exported_files(&disk);
    assert_eq!(files["tile/1/000"].len(), 8_192);
    assert_eq!(files["tile/1/001.p/17"].len(), 17 * 32);
    assert_eq!(files["tile/2/000.p/1"], naive_root(&log.tile_levels[0][..65_536]));
    assert_eq!(files.keys().filter(|name| name.starts_with("tile/0/")).count(), 274);
}

#[test]
fn a_later_export_adds_keeps_and_removes_what_full_files_replace() {
    let log = TestLog::new(1_000, 0);
    let disk = SimDisk::new();
    log.export(5, &disk).unwrap();
    log.export(200, &disk).unwrap();
    // Clients with the checkpoint of size 5 may still request its files.
    let partial_tiles = ["tile/0/000.p/200", "tile/0/000.p/5"];
    let bundles = ["tile/entries/000.p/200", "tile/entries/000.p/5"];
    assert_eq!(exported_names(&disk), [&["checkpoint"], &partial_tiles[..], &bundles].concat());

    let export = log.export(300, &disk).unwrap();
    assert!(exported_files(&disk) == log.expected_files(300));
    assert_eq!((export.tiles, export.bundles, export.files_kept), (3, 2, 0));
    let export = log.export(1_000, &disk).unwrap();
    let mut expected = log.expected_files(1_000);
    // The tile of level 1 is not full, so its earlier versions are kept.
    expected.insert("tile/1/000.p/1".to_owned(), log.tile_levels[1][0].to_vec());
    assert!(exported_files(&disk) == expected);
    assert_eq!((export.tiles, export.bundles, export.files_kept), (4, 3, 2));

    let repeated_export = log.export(1_000, &disk).unwrap();
    let file_count = export.tiles + export.bundles + export.files_kept;
    assert_eq!(
        repeated_export,
        TlogExport { size: 1_000, files_kept: file_count, ..TlogExport::default() }
    );
    assert!(exported_files(&disk) == expected);
}

#[test]
fn a_checkpoint_with_more_signatures_replaces_that_of_the_same_size() {
    let log = TestLog::new(10, 0);
    let disk = SimDisk::new();
    log.export(10, &disk).unwrap();
    let note = log.signed_note(10);
    let (text, signature_line) = note.split_at(note.find('\u{2014}').unwrap());
    let doubly_signed_note = format!("{text}{signature_line}{signature_line}");
    log.export_note(&doubly_signed_note, 10, &disk).unwrap();
    assert_eq!(disk.read_file("/out/log/checkpoint"), doubly_signed_note.as_bytes());
}

#[test]
fn bodies_that_were_erased_change_no_byte() {
    let log = TestLog::new(700, 0);
    let disk = SimDisk::new();
    log.ledger.purge_bodies().unwrap();
    log.export(700, &disk).unwrap();
    assert!(exported_files(&disk) == log.expected_files(700));
}

#[test]
fn unrelated_files_in_the_folder_are_not_changed() {
    let log = TestLog::new(600, 0);
    let disk = SimDisk::new();
    log.export(5, &disk).unwrap();
    let unrelated_files =
        ["index.html", "tile/note", "tile/0/x000/000.p/5", "tile/0/000.p/x", "tile/9/1/2"];
    for name in unrelated_files {
        disk.write_file(Path::new(EXPORT_DIR).join(name), name);
    }
    log.export(600, &disk).unwrap();
    let mut expected = log.expected_files(600);
    expected.extend(unrelated_files.map(|name| (name.to_owned(), name.as_bytes().to_vec())));
    assert!(exported_files(&disk) == expected);
}

#[test]
fn progress_reaches_the_end() {
    let log = TestLog::new(700, 0);
    let progress_calls = RefCell::new(Vec::new());
    let progress = |done, total| progress_calls.borrow_mut().push((done, total));
    let note = log.signed_note(600);
    let root = log.root(600);
    let disk = SimDisk::new();
    export_tlog(&log.ledger, &note, 600, &root, &disk, Path::new(EXPORT_DIR), &progress).unwrap();
    assert_eq!(*progress_calls.borrow(), [(256, 600), (512, 600), (600, 600)]);
}
