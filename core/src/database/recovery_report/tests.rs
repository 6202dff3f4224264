//! Tests of opening a database after problems: wrong clocks, killed writers, and a damaged end of
//! the log.

#![allow(clippy::disallowed_methods)] // Damages and copies real files.

use std::path::Path;
use std::sync::Arc;

use super::*;
use crate::host::simulated::SimClock;
use crate::host::{BackgroundMode, Clock, Host};
use crate::{CollectionOptions, Db, Options, VerifyOptions, VerifyReport, doc, restore};

const NOW_US: i64 = 1_790_000_000_000_000;
const SECOND_US: i64 = 1_000_000;
const TEN_YEARS_US: i64 = 3650 * 86_400 * SECOND_US;

/// Real files, a simulated clock, and no background threads.
fn options_without_threads(clock: &SimClock) -> Options {
    let background = BackgroundMode::Manual;
    Options::new().host(Host {
        clock: Arc::new(clock.clone()),
        background_mode: background,
        ..Host::real()
    })
}

fn insert_and_get_time_us(db: &Db, key: &str) -> i64 {
    let record = db.collection("events").insert((key, doc! { "n": 7 })).unwrap();
    record.timestamp.micros()
}

fn verify_clean(db: &Db) -> VerifyReport {
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:#?}", report.faults);
    report
}

/// Copies the folder in the state that a killed process leaves.
fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        if entry.file_type().unwrap().is_dir() {
            copy_folder(&entry.path(), &to.join(entry.file_name()));
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

#[test]
fn durations_are_printed_in_suitable_units() {
    let cases = [(61_000, "61 seconds"), (7_200_000, "2 hours"), (315_360_000_000, "3650 days")];
    for (ms, text) in cases {
        assert_eq!(format_duration(ms), text);
    }
}

#[test]
fn times_that_agree_within_a_minute_are_not_reported() {
    assert_eq!(clock_skew_warning(CLOCK_SKEW_MS_MAX), None);
    assert_eq!(clock_skew_warning(-CLOCK_SKEW_MS_MAX), None);
    assert!(
        clock_skew_warning(120_000).unwrap().contains("2 minutes ahead of this machine's clock")
    );
    assert!(
        clock_skew_warning(-120_000)
            .unwrap()
            .starts_with("this machine's clock is 2 minutes ahead")
    );
}

#[test]
fn an_open_database_does_not_follow_a_jump_of_the_clock() {
    let dir = tempfile::tempdir().unwrap();
    let clock = SimClock::new(NOW_US);
    let db = options_without_threads(&clock).open(dir.path().join("db")).unwrap();
    db.create_collection("events", CollectionOptions::new()).unwrap();
    let mut last_us = insert_and_get_time_us(&db, "before");
    for (key, jump_us) in [("ahead", TEN_YEARS_US), ("behind", -2 * TEN_YEARS_US)] {
        clock.advance_wall_us(jump_us);
        clock.advance_us(SECOND_US as u64);
        let time_us = insert_and_get_time_us(&db, key);
        assert!(time_us > last_us && time_us - NOW_US < 5 * SECOND_US, "{key}: {time_us}");
        last_us = time_us;
        let ahead_ms = db.stats().unwrap().times_ahead_ms;
        assert_eq!(ahead_ms > 0, jump_us < 0);
        assert_eq!(ahead_ms.abs() / 86_400_000, 3649 + i64::from(jump_us < 0), "{key}");
        let text = clock_skew_warning(ahead_ms).unwrap();
        assert!(verify_clean(&db).not_checked.contains(&text), "{text}");
    }
    clock.set_wall_us(last_us + SECOND_US);
    let time_us = insert_and_get_time_us(&db, "right");
    assert!(time_us > last_us && time_us <= clock.wall_us());
    assert_eq!(clock_skew_warning(db.stats().unwrap().times_ahead_ms), None);
}

#[test]
fn a_write_with_a_wrong_clock_is_reported_until_a_restore_leaves_it_out() {
    let dir = tempfile::tempdir().unwrap();
    let clock = SimClock::new(NOW_US);
    let path = dir.path().join("db");
    let open = || options_without_threads(&clock).open(&path).unwrap();
    let db = open();
    db.create_collection("events", CollectionOptions::new()).unwrap();
    insert_and_get_time_us(&db, "before");
    db.close().unwrap();

    // Commits without a clock advance are one microsecond apart, so the clock must first pass them.
    clock.advance_us(SECOND_US as u64);
    clock.advance_wall_us(TEN_YEARS_US);
    let db = open();
    let recovery = db.recovery().unwrap();
    assert!(recovery.clock_ahead_ms >= TEN_YEARS_US / 1000);
    assert_eq!(recovery.warnings.len(), 1);
    assert!(recovery.warnings[0].contains("3650 days later than the last commit"), "{recovery:?}");
    let ahead_us = insert_and_get_time_us(&db, "ahead");
    db.close().unwrap();

    clock.advance_wall_us(-TEN_YEARS_US);
    clock.advance_us(SECOND_US as u64);
    let db = open();
    let recovery = db.recovery().unwrap();
    assert!(recovery.clock_ahead_ms < 0 && recovery.warnings.len() == 1, "{recovery:?}");
    assert!(recovery.warnings[0].contains("days ahead of this machine's clock"), "{recovery:?}");
    let after_us = insert_and_get_time_us(&db, "after");
    assert!(after_us > ahead_us && after_us - ahead_us < 1000, "writes go on, closely behind");
    assert_eq!(db.stats().unwrap().recovery, *recovery);

    db.backup(dir.path().join("copy")).unwrap();
    let not_checked = verify_clean(&db).not_checked;
    let last_good_block = not_checked.iter().find_map(|line| {
        let (name, rest) = line.split_once(": leaves from ")?;
        let (_, block) = rest.split_once("; block ")?;
        (name == "events").then(|| block.split(' ').next().unwrap().parse::<u64>().unwrap())
    });
    db.close().unwrap();
    let last_good_block =
        last_good_block.unwrap_or_else(|| panic!("no block is named: {not_checked:#?}"));

    let restored_dir = dir.path().join("again");
    options_without_threads(&clock)
        .restore(dir.path().join("copy"), &restored_dir, &[("events", last_good_block)])
        .unwrap();
    let db = options_without_threads(&clock).open(&restored_dir).unwrap();
    assert_eq!(db.recovery().unwrap().warnings, [""; 0]);
    assert_eq!(db.collection("events").count().unwrap(), 1, "only what came before the jump");
    assert!(
        (insert_and_get_time_us(&db, "ahead") - clock.wall_us()).abs() < SECOND_US,
        "times are right again"
    );
    verify_clean(&db);
    db.close().unwrap();
    // Without a block number everything is restored, and the times remain ahead.
    let full_restore_dir = dir.path().join("whole");
    restore(dir.path().join("copy"), &full_restore_dir, &[]).unwrap();
    let db = options_without_threads(&clock).open(&full_restore_dir).unwrap();
    assert!(insert_and_get_time_us(&db, "later") > after_us);
}

#[test]
fn verify_hashes_the_records_that_a_killed_writer_left_in_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let clock = SimClock::new(NOW_US);
    let db = options_without_threads(&clock).open(dir.path().join("db")).unwrap();
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    events.insert_many((0..1500).map(|n| (format!("{n:04}"), doc! { "n": n }))).unwrap();
    copy_folder(&dir.path().join("db"), &dir.path().join("killed"));

    let reader =
        options_without_threads(&clock).read_only(true).open(dir.path().join("killed")).unwrap();
    assert_eq!(reader.collection("events").count().unwrap(), 1500);
    let recovery = reader.recovery().unwrap();
    assert_eq!((recovery.clean, recovery.records_replayed), (false, 1500));
    assert_eq!(recovery.warnings, [""; 0], "nothing was lost");
    let report = verify_clean(&reader);
    let events = report.collections.iter().find(|collection| collection.name == "events").unwrap();
    assert_eq!((events.records, events.blocks), (1500, 0));
    let not_checked = "events: 1500 records at the end were hashed";
    assert!(report.not_checked.iter().any(|line| line.starts_with(not_checked)), "{report:#?}");
    // A verification by the running writer counts them too.
    let live_report = verify_clean(&db);
    assert_eq!(
        live_report
            .collections
            .iter()
            .find(|collection| collection.name == "events")
            .unwrap()
            .records,
        1500
    );
}

#[test]
fn a_damaged_last_write_is_cut_off_with_a_warning_that_names_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let clock = SimClock::new(NOW_US);
    let db = options_without_threads(&clock).open(dir.path().join("db")).unwrap();
    db.create_collection("events", CollectionOptions::new()).unwrap();
    insert_and_get_time_us(&db, "kept");
    insert_and_get_time_us(&db, "damaged");
    let path = dir.path().join("killed");
    copy_folder(&dir.path().join("db"), &path);
    let log_path = path.join("log").join(crate::wal::segment_name(1));
    let mut bytes = std::fs::read(&log_path).unwrap();
    let last_offset = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[last_offset] ^= 0x80;
    std::fs::write(&log_path, bytes).unwrap();

    for (read_only, action) in [(true, "was left out"), (false, "was cut off")] {
        let db = options_without_threads(&clock).read_only(read_only).open(&path).unwrap();
        let recovery = db.recovery().unwrap();
        assert!(recovery.damaged_write && recovery.log_bytes_cut > 64, "{recovery:?}");
        assert_eq!(recovery.log_file, Some(log_path.display().to_string()));
        assert!(recovery.log_offset.is_some_and(|offset| (offset as usize) < last_offset));
        assert!(
            recovery.warnings.len() == 1 && recovery.warnings[0].contains(action),
            "{recovery:?}"
        );
        assert_eq!(db.collection("events").count().unwrap(), 1);
        assert!(verify_clean(&db).not_checked.contains(&recovery.warnings[0]));
        db.close().unwrap();
    }
    let db = options_without_threads(&clock).open(&path).unwrap();
    let recovery = db.recovery().unwrap();
    assert!(
        recovery.clean && !recovery.damaged_write && recovery.warnings.is_empty(),
        "{recovery:?}"
    );
}
