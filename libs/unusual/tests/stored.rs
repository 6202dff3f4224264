//! Judges the records of a real collection.
#![allow(clippy::unwrap_used, reason = "a test")]

use blockdb::{Aggregate, Code, Collection, Db, Timestamp, doc};
use blockdb_unusual::stored::{AnomalyQuery, AnomalyReport, find_anomalies};

fn time(hour: i64) -> Timestamp {
    Timestamp::from_micros(hour * 3_600_000_000)
}

/// 15 days of two sensors, and one record without a time. `door` has a burst in hour 230, and `gate` is silent from hour 250.
fn sensors(db: &Db) -> Collection {
    let events = db.create_collection("events", Default::default()).unwrap();
    let mut records = vec![doc! { "sensor": "door" }];
    for hour in 0..360 {
        let counts =
            [("door", if hour == 230 { 200 } else { 1 }), ("gate", if hour < 250 { 6 } else { 0 })];
        for (sensor, count) in counts {
            records.extend(vec![doc! { "sensor": sensor, "at": time(hour) }; count]);
        }
    }
    events.insert_many(records).unwrap();
    events
}

fn query(since: Option<i64>, until: Option<i64>) -> AnomalyQuery {
    let records = Aggregate::new().by("sensor").time("at");
    AnomalyQuery { records, since: since.map(time), until: until.map(time) }
}

#[test]
fn each_group_has_its_own_episodes_within_the_period_of_the_query() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = sensors(&db);
    let strong = |since, until| {
        let episodes = find_anomalies(&events, &query(since, until)).unwrap().episodes;
        let strong = episodes.into_iter().filter(|it| it.is_strong);
        Vec::from_iter(strong.map(|it| (it.from, it.to, it.observed, it.baseline)))
    };
    let burst = (time(230), time(231), 200, 1);
    let silence = (time(250), time(360), 0, 660);
    assert_eq!(strong(None, None), [burst, silence]);
    assert_eq!(strong(Some(340), None), [silence]);
    assert_eq!(strong(None, Some(240)), [burst]);

    let all = find_anomalies(&events, &query(None, None)).unwrap();
    assert_eq!((all.history_hours, all.analyzed_hours, all.groups), (360, 168, 2));
    let early = find_anomalies(&events, &query(None, Some(100))).unwrap();
    assert_eq!((early.history_hours, early.analyzed_hours, early.episodes.len()), (100, 0, 0));
    let late = find_anomalies(&events, &query(Some(2000), Some(2100))).unwrap();
    assert_eq!((late.episodes.len(), late.silent_since), (0, Some(time(360))));
    let endless = find_anomalies(&events, &query(None, Some(3_000_000))).unwrap_err();
    assert_eq!(endless.code(), Code::TooLarge);
}

#[test]
fn a_source_that_a_filter_selects_is_judged_over_the_history_of_the_collection() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = sensors(&db);
    events.insert_many(vec![doc! { "sensor": "roof", "at": time(300) }; 500]).unwrap();
    let first = |sensor: &str| {
        let mut question = query(None, None);
        question.records.filter = doc! { "sensor": sensor }.try_to_object().unwrap();
        let report = find_anomalies(&events, &question).unwrap();
        assert_eq!((report.history_hours, report.end), (360, Some(time(360))));
        let strong = report.episodes.into_iter().find(|it| it.is_strong);
        strong.map(|it| (it.from, it.to, it.observed))
    };
    assert_eq!(first("gate"), Some((time(250), time(360), 0)));
    assert_eq!(first("roof"), Some((time(300), time(301), 500)));
    assert_eq!(first("none"), None);
}

#[test]
fn a_few_times_far_from_all_others_change_no_finding() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = sensors(&db);
    let clean = find_anomalies(&events, &query(None, None)).unwrap();
    assert_eq!((clean.untimed_records, clean.time_outliers), (1, 0));
    let outliers = [-16 * 24, -7 * 24, 360 + 10 * 24, 800_000, 70_000_000];
    events.insert_many(outliers.map(|hour| doc! { "sensor": "gate", "at": time(hour) })).unwrap();
    let analyze = || find_anomalies(&events, &query(None, None)).unwrap();
    assert_eq!(analyze(), AnomalyReport { time_outliers: 5, ..clean.clone() });
    events.insert_many(vec![doc! { "sensor": "gate", "at": time(-400_000) }; 300]).unwrap();
    assert!(analyze().history_hours < 1000, "{:?}", analyze());

    // The advice of the error works.
    events.insert(doc! { "sensor": "gate", "at": "junk" }).unwrap();
    let mut question = query(None, None);
    assert!(find_anomalies(&events, &question).unwrap_err().detail().contains("with a filter"));
    question.records.filter = doc! { "at": { "$ne": "junk" } }.try_to_object().unwrap();
    assert_eq!(find_anomalies(&events, &question).unwrap().end, clean.end);
}

#[test]
fn a_missed_job_counts_once_if_the_next_one_is_late() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    for day in (0..15).filter(|day| *day != 12) {
        let at = time(24 * day + if day < 12 { 2 } else { 3 });
        events.insert_many(vec![doc! { "sensor": "job", "at": at }; 150]).unwrap();
    }
    let episodes = find_anomalies(&events, &query(None, None)).unwrap().episodes;
    let strong = episodes.iter().filter(|it| it.is_strong).map(|it| (it.observed, it.baseline));
    assert_eq!(Vec::from_iter(strong), [(0, 150)]);
}

#[test]
fn a_long_rise_a_second_burst_and_a_bad_day_are_shown_whole() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let mut records = Vec::new();
    for hour in 0..35 * 24 {
        let day = hour / 24;
        for (sensor, count) in [
            ("long", if (25..28).contains(&day) { 90 } else { usize::from(hour % 5 == 0) }),
            ("twice", if hour == 146 || hour == 590 { 1500 } else { 2 }),
            ("storm", if day == 20 { 20 } else { 1 }),
            ("weekly", if day % 7 == 3 && hour % 24 == 4 { 400 } else { 0 }),
        ] {
            records.extend(vec![doc! { "sensor": sensor, "at": time(hour) }; count]);
        }
    }
    events.insert_many(records).unwrap();
    let episodes = find_anomalies(&events, &query(None, None)).unwrap().episodes;
    let strong = episodes.iter().filter(|it| it.is_strong).map(|it| (it.from, it.to, it.observed));
    let expected =
        [(time(480), time(504), 480), (time(590), time(591), 1500), (time(600), time(672), 6480)];
    assert_eq!(Vec::from_iter(strong), expected);
}
