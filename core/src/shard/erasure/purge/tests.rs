//! Tests of purging: with a damaged ledger, and that no file contains the documents afterwards.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::disk::compression::Compression;
use crate::disk::simulated::{CrashMode, SimDisk};
use crate::document::Document;
use crate::host::Host;
use crate::host::locks::Mutex;
use crate::host::simulated::SimClock;
use crate::{Code, CollectionOptions, Db, IndexOptions, Options, Tuning, doc};

fn open(disk: SimDisk, seed: u64) -> Db {
    let host = Host::simulated(Arc::new(disk), SimClock::new(0), seed);
    Options::new().host(host).open("/db").unwrap()
}

#[test]
fn a_damaged_file_of_a_dropped_collection_prevents_neither_writes_nor_opening() {
    for should_purge_now in [true, false] {
        let disk = SimDisk::new();
        let db = open(disk.clone(), 1);
        let create = |name| db.create_collection(name, Default::default()).unwrap();
        let dropped = create("dropped");
        let other = create("other");
        dropped.insert(("a", doc! { "n": 1 })).unwrap();
        // Waits until all records are in blocks and no background work is left.
        db.wait_until_idle().unwrap();
        let shard = &db.database().shard;
        let dir = shard.snapshot().by_name("dropped").unwrap().collection.dir.clone();
        // A purge cannot pass over a damaged file header.
        let ledger = dir.join("blockchain_000001.dat");
        (40..44).for_each(|offset| disk.flip_bits(&ledger, offset, 1));

        match (should_purge_now, db.drop_collection("dropped", should_purge_now)) {
            (true, Err(error)) => {
                assert_eq!(error.code(), Code::Corrupt, "{error}");
                assert!(error.detail().contains("were not deleted"), "{error}");
            }
            (false, Ok(_)) => {
                assert_eq!(shard.purger.expire_and_purge(shard, Duration::ZERO).unwrap(), 1)
            }
            (_, result) => panic!("{result:?}"),
        }
        other.insert(("b", doc! {})).unwrap();
        db.wait_until_idle().unwrap();

        let reopened = open(disk.process_crash_image(), 2);
        assert!(reopened.collection("other").get("b").unwrap().is_some());
        reopened.collection("other").insert(("c", doc! {})).unwrap();
        reopened.close().unwrap();
    }
}

#[test]
fn the_purge_of_a_dropped_collection_leaves_a_newer_one_with_its_name() {
    let db = open(SimDisk::new(), 1);
    db.create_collection("events", Default::default()).unwrap();
    db.drop_collection("events", false).unwrap();
    db.create_collection("events", Default::default()).unwrap().insert(("a", doc! {})).unwrap();
    let shard = &db.database().shard;
    assert_eq!(shard.purger.expire_and_purge(shard, Duration::ZERO).unwrap(), 1);
    assert!(db.collection("events").get("a").unwrap().is_some());
}

/// A text in each purged document. It is too irregular for LZ4 to encode any part of it as a repetition of an earlier
/// part.
const SENTINEL: &[u8] = b"7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4-sJf2aUo6";
const START_US: i64 = 1_767_225_600_000_000;

/// Opens a database whose log, tables and memory are so small that every part of the engine is used.
fn open_small(disk: &SimDisk, seed: u64) -> Db {
    let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(START_US), seed);
    let tuning = Tuning {
        log_bytes_max: 48 << 10,
        log_segment_bytes: 8 << 10,
        ledger_segment_bytes: 16 << 10,
        table_bytes_max: 4 << 10,
        flush_bytes_max: 16 << 10,
        close_flush_entries_min: 24,
        ..Tuning::for_memory(4 << 20)
    };
    Options::new().host(host).tuning(tuning).open("/db").unwrap()
}

fn sentinel_document(number: usize) -> Document {
    let sentinel = String::from_utf8_lossy(SENTINEL);
    doc! { "n": number as i64, "text": format!("{sentinel} {sentinel}"), "more": "the same in each document ".repeat(4) }
}

/// The files in which `SENTINEL` is found, as it is or in a compressed frame of a ledger.
fn files_with_sentinel(disk: &SimDisk) -> Vec<PathBuf> {
    let has_sentinel =
        |bytes: &[u8]| bytes.windows(SENTINEL.len()).any(|window| window == SENTINEL);
    let file_has_sentinel = |path: &PathBuf| {
        let bytes = disk.read_file(path);
        has_sentinel(&bytes) || decompressed_frames(&bytes).iter().any(|frame| has_sentinel(frame))
    };
    disk.files().into_iter().filter(file_has_sentinel).collect()
}

/// The uncompressed frames of all blocks in a file, found by the magic bytes of the block heads.
/// `docs/internals/format/ledger.md` describes the layout.
fn decompressed_frames(bytes: &[u8]) -> Vec<Vec<u8>> {
    let read_u32 =
        |offset: usize| u32::from_le_bytes(*bytes[offset..].first_chunk().unwrap()) as usize;
    let block_magics =
        bytes.windows(4).enumerate().filter(|(offset, magic)| *offset >= 4 && *magic == b"BLCK");
    let mut frames = Vec::new();
    for (magic_offset, _) in block_magics {
        let block_offset = magic_offset - 4;
        let mut start = read_u32(block_offset + 8);
        for frame_index in 0..read_u32(block_offset + 16) + read_u32(block_offset + 20) {
            let entry_offset = block_offset + 160 + 17 * frame_index;
            let end = read_u32(entry_offset + 4);
            let uncompressed_len = read_u32(entry_offset + 8);
            let codec = Compression::from_number(bytes[entry_offset + 16]).unwrap();
            let stored = &bytes[block_offset + start..block_offset + end];
            frames.push(codec.decompress(stored, uncompressed_len, Path::new("frame"), 0).unwrap());
            start = end;
        }
    }
    frames
}

/// Creates `erased` with marked documents and an index, and `kept` with others. Some of the documents are only in the
/// log, in unused parts of its files, or in tables.
fn populate_collections(db: &Db) {
    let erased = db.create_collection("erased", CollectionOptions::new()).unwrap();
    erased.create_index("by_text", &["text"], IndexOptions::default()).unwrap();
    let kept = db.create_collection("kept", CollectionOptions::new()).unwrap();
    for round in 0..8 {
        for number in 0..40 {
            erased.insert((format!("e-{round}-{number}"), sentinel_document(number))).unwrap();
            kept.insert((format!("k-{round}-{number}"), doc! { "n": number as i64 })).unwrap();
        }
        // Freezes the memtables, so that background work flushes them to tables.
        db.rotate_memtable("erased").unwrap();
        db.run_background().unwrap();
    }
    erased.insert(("newest", sentinel_document(0))).unwrap();
}

#[test]
fn a_purged_document_is_in_no_file_when_the_call_returns() {
    let disk = SimDisk::new();
    let db = open_small(&disk, 1);
    populate_collections(&db);
    let sentinel_files = files_with_sentinel(&disk);
    let is_found =
        |part: &str| sentinel_files.iter().any(|path| path.to_string_lossy().contains(part));
    for part in ["blockchain_", "wal_", "spare_", "by_text_"] {
        assert!(is_found(part), "the documents are in no {part} before: {sentinel_files:?}");
    }
    let dir = db.database().shard.snapshot().by_name("erased").unwrap().collection.dir.clone();

    let dropped = db.drop_collection("erased", true).unwrap();
    assert!(dropped.erased);
    assert_eq!(files_with_sentinel(&disk), Vec::<PathBuf>::new());
    let is_table = |path: &PathBuf| {
        path.extension().is_some_and(|extension| extension == "sst" || extension == "idx")
    };
    let tables = disk.files().into_iter().filter(|path| path.starts_with(&dir) && is_table(path));
    assert_eq!(tables.collect::<Vec<_>>(), Vec::<PathBuf>::new(), "tables contain keys");

    for number in 0..400 {
        db.collection("kept").insert((format!("later-{number}"), doc! {})).unwrap();
    }
    assert_eq!(files_with_sentinel(&disk), Vec::<PathBuf>::new());
    db.close().unwrap();
    assert_eq!(files_with_sentinel(&disk), Vec::<PathBuf>::new());
    let reopened = open_small(&disk, 2);
    assert_eq!(reopened.collection("kept").count().unwrap(), 8 * 40 + 400);
}

#[test]
fn a_purge_after_the_retention_time_removes_the_documents_from_the_log() {
    let disk = SimDisk::new();
    let db = open_small(&disk, 1);
    populate_collections(&db);
    assert!(!db.drop_collection("erased", false).unwrap().erased);
    assert!(!files_with_sentinel(&disk).is_empty());
    assert_eq!(
        db.database().shard.purger.expire_and_purge(&db.database().shard, Duration::ZERO).unwrap(),
        1
    );
    assert_eq!(files_with_sentinel(&disk), Vec::<PathBuf>::new());
}

#[test]
fn after_a_crash_at_any_step_the_collection_exists_or_no_file_has_its_documents() {
    let disk = SimDisk::new();
    let db = open_small(&disk, 1);
    populate_collections(&db);
    let images = Arc::new(Mutex::new(Vec::new()));
    let observer_images = images.clone();
    let modes = [
        CrashMode::OrderedPrefix,
        CrashMode::LostSectors,
        CrashMode::TornSector,
        CrashMode::LostDirEntries,
    ];
    disk.set_observer(Some(Arc::new(move |disk, _| {
        let mut observer_images = observer_images.lock();
        let image_index = observer_images.len();
        observer_images
            .push(disk.crash_image(modes[image_index % modes.len()], image_index as u64));
    })));
    db.drop_collection("erased", true).unwrap();
    disk.set_observer(None);
    let images = std::mem::take(&mut *images.lock());
    let mut is_live_by_step = Vec::new();
    for (step, image) in images.iter().enumerate() {
        let reopened = open_small(image, 2 + step as u64);
        let is_live = reopened.collections("").unwrap().iter().any(|info| info.name == "erased");
        is_live_by_step.push(is_live);
        if is_live {
            assert_eq!(reopened.collection("erased").count().unwrap(), 8 * 40 + 1)
        } else {
            assert_eq!(files_with_sentinel(image), Vec::<PathBuf>::new(), "step {step}")
        }
        assert_eq!(reopened.collection("kept").count().unwrap(), 8 * 40, "step {step}");
    }
    assert!(
        is_live_by_step.contains(&true) && is_live_by_step.contains(&false),
        "{is_live_by_step:?}"
    );
}
