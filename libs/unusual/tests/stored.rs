//! Judges the records of a real collection.
#![allow(clippy::unwrap_used, reason = "a test")]

use blockdb::{Aggregate, Code, Collection, Db, Timestamp, doc};
use blockdb_unusual::stored::{Question, judge};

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

fn question(since: Option<i64>, until: Option<i64>) -> Question {
    let records = Aggregate::new().by("sensor").time("at");
    Question { records, since: since.map(time), until: until.map(time) }
}

#[test]
fn each_group_has_its_own_episodes_within_the_period_of_the_question() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = sensors(&db);
    let strong = |since, until| {
        let episodes = judge(&events, &question(since, until)).unwrap().episodes;
        let strong = episodes.into_iter().filter(|it| it.is_strong);
        Vec::from_iter(strong.map(|it| (it.from, it.to, it.seen, it.usual)))
    };
    let (burst, silence) = ((time(230), time(231), 200, 1), (time(250), time(360), 0, 660));
    assert_eq!(strong(None, None), [burst, silence]);
    assert_eq!(strong(Some(340), None), [silence]);
    assert_eq!(strong(None, Some(240)), [burst]);

    let all = judge(&events, &question(None, None)).unwrap();
    assert_eq!((all.history_hours, all.judged_hours, all.groups), (360, 168, 2));
    let early = judge(&events, &question(None, Some(100))).unwrap();
    assert_eq!((early.history_hours, early.judged_hours, early.episodes.len()), (100, 0, 0));
    let endless = judge(&events, &question(None, Some(3_000_000))).unwrap_err();
    assert_eq!(endless.code(), Code::TooLarge);
}
