//! Searches the records of a real collection for anomalies. An *episode* is a run of hours in which a group
//! has unusually many or few records. It is *strong* if a server would raise an alert for it.
#![allow(clippy::unwrap_used, reason = "a test")]

use blockdb::{Aggregate, Code, Collection, Db, Timestamp, doc};
use blockdb_unusual::collection_analysis::{AnomalyQuery, AnomalyReport, find_anomalies};

fn hour_start(hour: i64) -> Timestamp {
    Timestamp::from_micros(hour * 3_600_000_000)
}

/// 15 days of two sensors, and one record without a time. `door` has a burst in hour 230, and `gate` is silent from hour 250.
fn create_sensor_events(db: &Db) -> Collection {
    let events = db.create_collection("events", Default::default()).unwrap();
    let mut records = vec![doc! { "sensor": "door" }];
    for hour in 0..360 {
        let counts =
            [("door", if hour == 230 { 200 } else { 1 }), ("gate", if hour < 250 { 6 } else { 0 })];
        for (sensor, count) in counts {
            records.extend(vec![doc! { "sensor": sensor, "at": hour_start(hour) }; count]);
        }
    }
    events.insert_many(records).unwrap();
    events
}

fn anomaly_query(since_hour: Option<i64>, until_hour: Option<i64>) -> AnomalyQuery {
    // The records are grouped by `sensor`, and have their time in the field `at`.
    let records = Aggregate::new().by("sensor").time("at");
    AnomalyQuery {
        aggregate: records,
        since: since_hour.map(hour_start),
        until: until_hour.map(hour_start),
    }
}

#[test]
fn each_group_has_its_own_episodes_within_the_period_of_the_query() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = create_sensor_events(&db);
    let strong_episodes = |since, until| {
        let episodes = find_anomalies(&events, &anomaly_query(since, until)).unwrap().episodes;
        let strong_episodes = episodes.into_iter().filter(|it| it.is_strong);
        Vec::from_iter(strong_episodes.map(|it| (it.from, it.to, it.observed, it.baseline)))
    };
    let burst = (hour_start(230), hour_start(231), 200, 1);
    let silence = (hour_start(250), hour_start(360), 0, 660);
    assert_eq!(strong_episodes(None, None), [burst, silence]);
    assert_eq!(strong_episodes(Some(340), None), [silence]);
    assert_eq!(strong_episodes(None, Some(240)), [burst]);

    let full_report = find_anomalies(&events, &anomaly_query(None, None)).unwrap();
    assert_eq!(
        (full_report.history_hours, full_report.analyzed_hours, full_report.groups),
        (360, 168, 2)
    );
    let early_report = find_anomalies(&events, &anomaly_query(None, Some(100))).unwrap();
    assert_eq!(
        (early_report.history_hours, early_report.analyzed_hours, early_report.episodes.len()),
        (100, 0, 0)
    );
    let late_report = find_anomalies(&events, &anomaly_query(Some(2000), Some(2100))).unwrap();
    assert_eq!((late_report.episodes.len(), late_report.silent_since), (0, Some(hour_start(360))));
    let error = find_anomalies(&events, &anomaly_query(None, Some(3_000_000))).unwrap_err();
    assert_eq!(error.code(), Code::TooLarge);
}

#[test]
fn a_source_that_a_filter_selects_is_judged_over_the_history_of_the_collection() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = create_sensor_events(&db);
    events.insert_many(vec![doc! { "sensor": "roof", "at": hour_start(300) }; 500]).unwrap();
    let first_strong_episode = |sensor: &str| {
        let mut sensor_query = anomaly_query(None, None);
        sensor_query.aggregate.filter = doc! { "sensor": sensor }.try_to_object().unwrap();
        let report = find_anomalies(&events, &sensor_query).unwrap();
        assert_eq!((report.history_hours, report.end), (360, Some(hour_start(360))));
        let strong = report.episodes.into_iter().find(|it| it.is_strong);
        strong.map(|it| (it.from, it.to, it.observed))
    };
    assert_eq!(first_strong_episode("gate"), Some((hour_start(250), hour_start(360), 0)));
    assert_eq!(first_strong_episode("roof"), Some((hour_start(300), hour_start(301), 500)));
    assert_eq!(first_strong_episode("none"), None);
}

#[test]
fn a_few_times_far_from_all_others_change_no_finding() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = create_sensor_events(&db);
    let clean_report = find_anomalies(&events, &anomaly_query(None, None)).unwrap();
    assert_eq!((clean_report.untimed_records, clean_report.time_outliers), (1, 0));
    let outliers = [-16 * 24, -7 * 24, 360 + 10 * 24, 800_000, 70_000_000];
    events
        .insert_many(outliers.map(|hour| doc! { "sensor": "gate", "at": hour_start(hour) }))
        .unwrap();
    let analyze = || find_anomalies(&events, &anomaly_query(None, None)).unwrap();
    assert_eq!(analyze(), AnomalyReport { time_outliers: 5, ..clean_report.clone() });
    events.insert_many(vec![doc! { "sensor": "gate", "at": hour_start(-400_000) }; 300]).unwrap();
    assert!(analyze().history_hours < 1000, "{:?}", analyze());

    // The advice of the error works.
    events.insert(doc! { "sensor": "gate", "at": "junk" }).unwrap();
    let mut sensor_query = anomaly_query(None, None);
    assert!(find_anomalies(&events, &sensor_query).unwrap_err().detail().contains("with a filter"));
    sensor_query.aggregate.filter = doc! { "at": { "$ne": "junk" } }.try_to_object().unwrap();
    assert_eq!(find_anomalies(&events, &sensor_query).unwrap().end, clean_report.end);
}

#[test]
fn a_missed_job_counts_once_if_the_next_one_is_late() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    for day in (0..15).filter(|day| *day != 12) {
        let event_time = hour_start(24 * day + if day < 12 { 2 } else { 3 });
        events.insert_many(vec![doc! { "sensor": "job", "at": event_time }; 150]).unwrap();
    }
    let episodes = find_anomalies(&events, &anomaly_query(None, None)).unwrap().episodes;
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
            records.extend(vec![doc! { "sensor": sensor, "at": hour_start(hour) }; count]);
        }
    }
    events.insert_many(records).unwrap();
    let episodes = find_anomalies(&events, &anomaly_query(None, None)).unwrap().episodes;
    let strong = episodes.iter().filter(|it| it.is_strong).map(|it| (it.from, it.to, it.observed));
    let expected = [
        (hour_start(480), hour_start(504), 480),
        (hour_start(590), hour_start(591), 1500),
        (hour_start(600), hour_start(672), 6480),
    ];
    assert_eq!(Vec::from_iter(strong), expected);
}
