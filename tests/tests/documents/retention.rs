//! Records are destroyed only by a time that the database trusts, and only after their number was shown.
//! After a jump of the clock, the database *doubts* the skipped time, and delays expiry and purges by it.
//! `expire(false)` only counts what is due. `expire(true)` confirms the clock and erases it.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::host::trusted_clock::TrustedClock;
use blockdb::internals::host::{Clock, Host};
use blockdb::{Code, CollectionOptions, Db, EraseOptions, Options, Result, Value, doc};

const START_US: i64 = 1_790_000_000_000_000;
const DAY_US: i64 = 86_400_000_000;
const ELEVEN_YEARS_IN_DAYS: i64 = 4018;

struct Machine {
    disk: SimDisk,
    clock: SimClock,
}

impl Machine {
    /// A closed database whose collection `c` has these rules and the records `a` and `b`.
    fn with_retention(min_days: i64, max_days: i64) -> Machine {
        let machine = Machine { disk: SimDisk::new(), clock: SimClock::new(START_US) };
        let db = machine.open();
        let rules = CollectionOptions::new().set("retain_min_days", min_days);
        let c = db.create_collection("c", rules.set("retain_max_days", max_days)).unwrap();
        c.insert_many(["a", "b"].map(|key| (key, doc! { "name": key }))).unwrap();
        db.create_collection("other", CollectionOptions::new()).unwrap();
        db.close().unwrap();
        machine.clock.advance_us(1_000_000);
        machine
    }

    fn options(&self) -> Options {
        let seed = self.clock.monotonic_us() ^ self.clock.wall_us().unsigned_abs();
        Options::new().host(Host::simulated(Arc::new(self.disk.clone()), self.clock.clone(), seed))
    }

    fn open(&self) -> Db {
        self.clock.advance_us(1_000);
        self.options().open("/db").unwrap()
    }

    fn jump_wall_clock(&self, days: i64) {
        self.clock.advance_wall_us(days * DAY_US);
    }

    fn advance_days(&self, days: i64) {
        self.clock.advance_us((days * DAY_US).unsigned_abs());
    }

    /// A short run that writes to another collection. Returns the number of records in `c` after it.
    fn run_and_count(&self) -> u64 {
        let db = self.open();
        db.collection("other").insert(doc! {}).unwrap();
        db.close().unwrap();
        let db = self.options().read_only(true).open("/db").unwrap();
        db.collection("c").count().unwrap()
    }
}

fn erase(db: &Db, key: &str) -> Result<u64> {
    let options = EraseOptions { reason: "request 17".to_owned(), ..EraseOptions::default() };
    db.collection("c").erase(&[key], &options).map(|erased| erased.records)
}

fn configure(db: &Db, setting: &str, value: impl Into<Value>, confirm: bool) -> Result<()> {
    let changes = [(setting.to_owned(), value.into()), ("confirm".to_owned(), confirm.into())];
    db.collection("c").configure(&changes).map(drop)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T>, code: Code, expected_message: &str) {
    let error = result.unwrap_err();
    assert!(error.code() == code && error.detail().contains(expected_message), "{error}");
}

#[test]
fn a_jump_of_years_destroys_nothing_until_the_clock_is_confirmed() {
    let machine = Machine::with_retention(2555, 3650);
    machine.jump_wall_clock(ELEVEN_YEARS_IN_DAYS);
    for _ in 0..3 {
        assert_eq!(machine.run_and_count(), 2);
        machine.advance_days(1);
    }
    let db = machine.open();
    let warnings = db.recovery().unwrap().warnings.clone();
    assert!(warnings.iter().any(|it| it.contains("blockdb expire --yes")), "{warnings:?}");
    assert_eq!(
        db.stats().unwrap().clock_doubt_ms / 86_400_000,
        ELEVEN_YEARS_IN_DAYS.unsigned_abs()
    );
    let dry_run = db.expire(false).unwrap();
    assert_eq!((dry_run.records, dry_run.is_done), (2, false));
    assert_eq!(db.collection("c").count().unwrap(), 2);
    assert_eq!(db.expire(true).unwrap().records, 2);
    let stats = db.stats().unwrap();
    assert_eq!((stats.clock_doubt_ms, stats.expired_records), (0, 2));
    assert_eq!(db.collection("c").count().unwrap(), 0);
}

#[test]
fn doubt_about_the_clock_survives_a_crash_and_a_restore() {
    let mut machine = Machine::with_retention(0, 3650);
    machine.jump_wall_clock(ELEVEN_YEARS_IN_DAYS);
    let db = machine.open();
    db.collection("other").insert(doc! {}).unwrap();
    machine.disk = machine.disk.process_crash_image();
    assert_eq!(machine.run_and_count(), 2);

    let db = machine.open();
    db.backup("/backup").unwrap();
    db.close().unwrap();
    machine.options().restore("/backup", "/restored", &[]).unwrap();
    let restored = machine.options().open("/restored").unwrap();
    restored.database().shard.run_expiry().unwrap();
    assert_eq!(restored.collection("c").count().unwrap(), 2);
}

#[test]
fn the_minimum_does_not_count_doubted_time() {
    for (min_days, jump_days) in [(3650, ELEVEN_YEARS_IN_DAYS), (14, 20)] {
        let machine = Machine::with_retention(min_days, 0);
        machine.jump_wall_clock(jump_days);
        machine.run_and_count();
        let db = machine.open();
        assert_refused(erase(&db, "a"), Code::Retained, "blockdb expire --yes");
        assert_refused(db.drop_collection("c", true), Code::Retained, "blockdb expire --yes");
        db.expire(true).unwrap();
        db.close().unwrap();
        assert_eq!(erase(&machine.open(), "a").unwrap(), 1);
    }
}

#[test]
fn a_doubt_of_weeks_ends_after_a_day() {
    let machine = Machine::with_retention(14, 14);
    machine.advance_days(20);
    assert_eq!(machine.run_and_count(), 2);
    let db = machine.open();
    machine.advance_days(1);
    db.database().shard.run_expiry().unwrap();
    assert_eq!(db.collection("c").count().unwrap(), 0);
}

#[test]
fn records_expire_in_a_database_that_is_opened_rarely() {
    for (every_days, expected_counts) in [(20, [2, 0, 0]), (35, [2, 0, 0]), (365, [2, 0, 0])] {
        let machine = Machine::with_retention(0, 30);
        let counts = [(); 3].map(|()| {
            machine.advance_days(every_days);
            machine.run_and_count()
        });
        assert_eq!(counts, expected_counts, "every {every_days} days");
    }
}

#[test]
fn a_clock_that_was_wrong_once_is_trusted_when_it_is_right_and_doubted_when_it_is_wrong_again() {
    let machine = Machine::with_retention(10, 10);
    for _ in 0..2 {
        machine.jump_wall_clock(ELEVEN_YEARS_IN_DAYS);
        assert_eq!(machine.run_and_count(), 2);
        machine.jump_wall_clock(-ELEVEN_YEARS_IN_DAYS);
        machine.advance_days(1);
        assert_eq!(machine.run_and_count(), 2);
    }
    let counts = [(); 9].map(|()| {
        machine.advance_days(1);
        machine.run_and_count()
    });
    assert_eq!(counts, [2, 2, 2, 2, 2, 2, 2, 0, 0]);
}

#[test]
fn a_second_jump_does_not_end_the_day_of_doubt() {
    for second_jump_days in [1, 2, 3, 40] {
        let machine = Machine::with_retention(50, 60);
        for days in [100, second_jump_days, 1] {
            machine.jump_wall_clock(days);
            assert_eq!(machine.run_and_count(), 2, "{second_jump_days}");
        }
        assert_refused(erase(&machine.open(), "a"), Code::Retained, "blockdb expire --yes");
        machine.advance_days(1);
        assert_eq!(machine.run_and_count(), 0, "a day has passed");
    }
}

#[test]
fn a_clock_that_is_corrected_after_two_jumps_is_doubted_when_it_jumps_again() {
    let machine = Machine::with_retention(50, 60);
    for (jump_days, wait_days) in [(100, 0), (1, 0), (-101, 2), (0, 0), (100, 0)] {
        machine.jump_wall_clock(jump_days);
        assert_eq!(machine.run_and_count(), 2);
        machine.advance_days(wait_days);
    }
}

#[test]
fn an_open_before_the_last_commit_warns_that_ages_will_be_wrong() {
    let warnings = |machine: &Machine| machine.open().recovery().unwrap().warnings.join("\n");
    let behind = Machine::with_retention(20, 21);
    behind.advance_days(25);
    behind.jump_wall_clock(-ELEVEN_YEARS_IN_DAYS);
    assert!(warnings(&behind).contains("before you write, or their retain_min_days ends early"));

    let corrected = Machine::with_retention(0, 2);
    corrected.jump_wall_clock(ELEVEN_YEARS_IN_DAYS);
    corrected.run_and_count();
    corrected.jump_wall_clock(-ELEVEN_YEARS_IN_DAYS);
    assert!(warnings(&corrected).contains("they expire 4017 days late"));
}

#[test]
fn a_clock_that_was_in_the_past_leaves_no_doubt() {
    let machine = Machine::with_retention(1, 0);
    machine.jump_wall_clock(-ELEVEN_YEARS_IN_DAYS);
    machine.run_and_count();
    machine.jump_wall_clock(ELEVEN_YEARS_IN_DAYS);
    machine.advance_days(1);
    assert_eq!(erase(&machine.open(), "a").unwrap(), 1);
}

#[test]
fn a_jump_while_the_database_is_open_does_not_shorten_the_minimum() {
    let machine = Machine::with_retention(100, 100);
    let db = machine.open();
    machine.jump_wall_clock(ELEVEN_YEARS_IN_DAYS);
    // Commit times have gained almost five days by now.
    machine.advance_days(98);
    assert_refused(erase(&db, "a"), Code::Retained, "has not seen this time pass");
    db.close().unwrap();
    assert_eq!(machine.run_and_count(), 2);
}

#[test]
fn a_dropped_collection_is_purged_by_trusted_time_or_on_request() {
    let machine = Machine::with_retention(0, 0);
    let db = machine.open();
    db.drop_collection("c", false).unwrap();
    db.drop_collection("other", false).unwrap();
    db.close().unwrap();
    machine.jump_wall_clock(ELEVEN_YEARS_IN_DAYS);
    machine.open().close().unwrap();
    let db = machine.open();
    assert_eq!(db.expire(false).unwrap().dropped_collections, 2);
    // The flag requests a purge.
    assert!(db.drop_collection("c", true).unwrap().erased);
    assert_refused(db.drop_collection("c", true), Code::CollectionNotFound, "\"c\"");
    assert_eq!(db.expire(true).unwrap().dropped_collections, 1);
}

#[test]
fn the_time_of_a_cluster_is_the_latest_that_most_voters_have_reached() {
    let ahead_us = START_US + 20 * DAY_US;
    let trusted_clock = TrustedClock::new(Arc::new(SimClock::new(ahead_us)));
    trusted_clock.distrust_until_cluster_time();
    let trusted_time_us = || {
        trusted_clock
            .times(ahead_us)
            .map(|trusted_times| trusted_times.for_min_age_us.max(trusted_times.time_for_expiry_us))
    };
    assert_eq!((trusted_clock.update_voter_times(&[ahead_us], 3), trusted_time_us()), (None, None));
    assert_eq!(
        (trusted_clock.update_voter_times(&[ahead_us, START_US], 3), trusted_time_us()),
        (None, Some(START_US))
    );
    let agreed = trusted_clock.update_voter_times(&[ahead_us, START_US, START_US], 3);
    assert_eq!((agreed, trusted_time_us()), (Some(START_US), Some(START_US)));
    trusted_clock.update_voter_times(&[ahead_us, ahead_us, START_US], 3);
    assert_eq!(trusted_time_us(), Some(ahead_us));
}

#[test]
fn a_leader_with_a_wrong_clock_erases_and_dates_records_by_the_majority() {
    let machine = Machine::with_retention(14, 14);
    machine.jump_wall_clock(20);
    let db = machine.open();
    let true_time_us = machine.clock.wall_us() - 20 * DAY_US;
    db.database()
        .shard
        .clock_guard()
        .record_voter_clocks(&[machine.clock.wall_us(), true_time_us, true_time_us], 3);
    assert_eq!(db.expire(true).unwrap().records, 0);
    assert_refused(erase(&db, "a"), Code::Retained, "most nodes");
    assert_eq!(db.collection("c").insert(doc! {}).unwrap().timestamp.micros(), true_time_us);
}

#[test]
fn a_change_that_lets_records_expire_at_once_is_refused_with_their_number() {
    let machine = Machine::with_retention(0, 0);
    let db = machine.open();
    let c = db.collection("c");
    machine.advance_days(3);
    c.hold("case-7", &["a"], None).unwrap();
    configure(&db, "retain_max_days", 10, false).unwrap();
    let lower = |confirm| configure(&db, "retain_max_days", 1, confirm);
    assert_refused(lower(false), Code::PreconditionFailed, "erase 1 records");
    assert_eq!(c.describe().unwrap().settings.retain_max_days, 10);
    lower(true).unwrap();
    assert_refused(c.release("case-7"), Code::PreconditionFailed, "erase 1 records");
    c.release_confirmed("case-7").unwrap();
    db.close().unwrap();
    assert_eq!(machine.open().collection("c").count().unwrap(), 0);
}

#[test]
fn a_long_minimum_needs_a_confirmation_and_has_a_limit() {
    let db = Machine::with_retention(3650, 0).open();
    let raise = |days: i64, confirm| configure(&db, "retain_min_days", days, confirm);
    assert_refused(raise(i64::MAX, true), Code::InvalidArgument, "the limit is 36525");
    assert_refused(raise(11_000, false), Code::PreconditionFailed, "11000 days");
    raise(11_000, true).unwrap();
    let create = |days: i64| {
        db.create_collection("new", CollectionOptions::new().set("retain_min_days", days)).map(drop)
    };
    assert_refused(create(999_999), Code::InvalidArgument, "the limit is 36525");
    assert_refused(create(11_000), Code::PreconditionFailed, "11000 days");
}

#[test]
fn holds_report_their_records_which_no_setting_hides_silently() {
    let db = Machine::with_retention(0, 0).open();
    let c = db.collection("c");
    configure(&db, "revisions", true, false).unwrap();
    c.put("a", doc! { "name": "a", "paid": true }, None).unwrap();
    c.hold("keys", &["a", "a", "typo"], None).unwrap();
    let counts = || c.holds().unwrap().iter().map(|it| it.records.unwrap()).collect::<Vec<_>>();
    assert_eq!(counts(), [2]);
    c.hold("typo", &[], Some(&doc! { "nmae": "b" })).unwrap();
    c.hold("all", &[], None).unwrap();
    assert_eq!(counts(), [2, 0, 3]);
    let hide = |confirm| configure(&db, "ended_field", "paid", confirm);
    assert_refused(hide(false), Code::PreconditionFailed, "hide 1 records");
    hide(true).unwrap();
}

#[test]
fn the_filter_of_a_hold_cannot_name_personal_keys() {
    let db = Machine::with_retention(0, 0).open();
    let options = CollectionOptions::new().personal_keys(true).key_field("email");
    let users = db.create_collection("users", options).unwrap();
    for filter in [doc! { "$or": [{ "$key": "ada" }, { "n": 1 }] }, doc! { "email": "ada" }] {
        assert_refused(users.hold("h", &[], Some(&filter)), Code::InvalidArgument, "personal");
    }
    users.hold("h", &[], Some(&doc! { "n": 1 })).unwrap();
}
