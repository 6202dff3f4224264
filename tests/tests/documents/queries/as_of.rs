//! A read as of an earlier point must equal a read of a database whose writes stopped there: for all kinds of
//! reads, with and without revisions, with indexes created later, and with documents erased later.

use blockdb::{Aggregate, EraseOptions, ErasedRevisions, LogBound, Record, Result, Timestamp, doc};

use super::*;

const STEPS: i64 = 60;

/// Writes the first `steps` records of a history, and returns them.
fn write_history(people: &Collection, steps: i64, has_revisions: bool) -> Result<Vec<Record>> {
    let mut records = Vec::new();
    for step in 0..steps {
        let key = format!("k{:02}", if has_revisions { step * 7 % 13 } else { step * 7 % STEPS });
        let team = step % 4;
        let size = step * 31 % 17;
        let mut document = doc! { "team": team, "size": size, "tags": [step % 3, "all"] };
        if step % 11 == 5 {
            document = doc! { "team": team, "size": size, "left": true };
        }
        records.push(match has_revisions {
            true => people.put(&key, document, None)?,
            false => people.insert((key, document))?,
        });
        // Block headers are leaves, too.
        if step % 20 == 9 {
            people.seal()?;
        }
    }
    Ok(records)
}

/// Creates indexes and erases documents. Both also apply to reads as of an earlier point.
fn add_indexes_and_erase(people: &Collection) -> Result<()> {
    for fields in [&["size"][..], &["team", "-size"], &["tags"], &["left"]] {
        people.create_index(&fields.join("").replace('-', "_"), fields, IndexOptions::default())?;
    }
    for key in ["k03", "k07"] {
        if people.get(key)?.is_some() {
            // Without a revision number, the flag selects all revisions.
            let revisions = ErasedRevisions::of(None, true);
            let reason = "test".to_owned();
            people.erase(&[key], &EraseOptions { revisions, reason, in_background: false })?;
        }
    }
    Ok(())
}

fn format_record(record: &Record) -> String {
    format!("{} {} {} {}", record.key, record.seq, record.revision, record.document.to_json())
}

/// Returns the results of all kinds of reads as text. `LogBound::Open` reads the present state.
fn read_results(people: &Collection, as_of: LogBound) -> Result<Vec<String>> {
    let mut results = Vec::new();
    let mut add = |records: Vec<Record>| {
        results.push(records.iter().map(format_record).collect::<Vec<_>>().join("\n"));
    };
    add(people.scan(..).as_of(as_of).all()?);
    add(people.scan("k02".."k09").reverse(true).limit(3).as_of(as_of).all()?);
    let filters = [
        doc! {},
        doc! { "team": 1 },
        doc! { "size": { "$gte": 5, "$lt": 12 } },
        doc! { "tags": { "$in": [1, 2] } },
        doc! { "left": true },
        doc! { "$key": { "$in": ["k01", "k05", "k07"] } },
    ];
    for filter in &filters {
        for sort in ["$seq", "-size,$seq", "team,-size,$key"] {
            let find = people.find(filter.clone())?.sort(sort)?.as_of(as_of);
            add(find.all()?);
            let first = find.page(4, None)?;
            let next = first.next_cursor.as_deref().map(|next| find.page(4, Some(next)));
            add(first.records);
            add(next.transpose()?.map(|page| page.records).unwrap_or_default());
        }
    }
    for key in ["k01", "k03", "k05"] {
        results.push(match people.get_as_of(key, as_of) {
            Ok(found) => found.as_ref().map_or_else(|| "none".to_owned(), format_record),
            Err(error) => error.code().as_str().to_owned(),
        });
    }
    for filter in filters {
        results.push(people.find(filter.clone())?.as_of(as_of).count()?.to_string());
        let mut grouped_aggregate =
            Aggregate::new().filter(filter.to_object()).by("team").max("size");
        let mut extremes = Aggregate::new().min("size").max("size");
        if as_of != LogBound::Open {
            grouped_aggregate.as_of = Some(as_of.to_string());
            extremes.as_of = Some(as_of.to_string());
        }
        results.push(format!("{:?}", people.aggregate(&grouped_aggregate)?));
        results.push(format!("{:?}", people.aggregate(&extremes)?));
    }
    Ok(results)
}

#[test]
fn the_state_of_a_moment_is_that_of_a_database_which_ended_then() -> Result<()> {
    for has_revisions in [true, false] {
        let create = |db: &Db| {
            let options =
                CollectionOptions::new().revisions(has_revisions).set("ended_field", "left");
            db.create_collection("people", options.set("seal_interval_ms", 0))
        };
        let db = Db::open(":memory:")?;
        let people = create(&db)?;
        let records = write_history(&people, STEPS, has_revisions)?;
        add_indexes_and_erase(&people)?;
        for steps in [0, 10, 11, 25, STEPS] {
            let model = Db::open(":memory:")?;
            let model_people = create(&model)?;
            write_history(&model_people, steps, has_revisions)?;
            add_indexes_and_erase(&model_people)?;
            let expected = read_results(&model_people, LogBound::Open)?;
            let bounds = match records[..steps as usize].last() {
                None => vec![LogBound::from(Timestamp::from_micros(0)), LogBound::from(0_u64)],
                Some(last) => vec![last.into(), last.timestamp.into(), last.seq.into()],
            };
            for bound in bounds {
                let found = read_results(&people, bound)?;
                assert_eq!(found, expected, "after {steps} steps, revisions: {has_revisions}");
            }
        }
    }
    Ok(())
}

#[test]
fn a_unique_index_can_have_equal_values_at_an_earlier_moment() -> Result<()> {
    let db = Db::open(":memory:")?;
    let desks = db.create_collection("desks", CollectionOptions::new().revisions(true))?;
    desks.put("a", doc! { "room": 1 }, None)?;
    let duplicate_record = desks.put("b", doc! { "room": 1 }, None)?;
    desks.put("b", doc! { "room": 2 }, None)?;
    let options = IndexOptions { unique: true, ..IndexOptions::default() };
    desks.create_index("room", &["room"], options)?;
    let in_room_1 = desks.find(doc! { "room": 1 })?;
    assert_eq!(in_room_1.count()?, 1);
    assert_eq!(in_room_1.as_of(&duplicate_record).sort("room")?.all()?.len(), 2);
    Ok(())
}

#[test]
fn a_moment_never_shows_a_part_of_a_batch_or_transaction() -> Result<()> {
    let db = Db::open(":memory:")?;
    let rooms = db.create_collection("rooms", CollectionOptions::new().revisions(true))?;
    rooms.insert_many((0..20).map(|room| (format!("r{room:02}"), doc! { "free": true })))?;
    let inserted = rooms.get("r00")?.expect("the first record of the batch");
    db.transaction(|tx| {
        for key in ["r00", "r01"] {
            tx.collection("rooms").put(key, doc! { "free": false }, None)?;
        }
        Ok(())
    })?;
    let changed = rooms.get("r00")?.expect("the first record of the transaction");
    for (record, free, taken) in [(&inserted, 20, 0), (&changed, 18, 2)] {
        for bound in [LogBound::from(record), record.seq.into(), record.timestamp.into()] {
            assert_eq!(rooms.find(doc! { "free": true })?.as_of(bound).count()?, free);
            assert_eq!(rooms.find(doc! { "free": false })?.as_of(bound).count()?, taken);
        }
    }
    Ok(())
}

#[test]
fn an_erased_personal_key_is_unknown_before_its_next_use() -> Result<()> {
    let db = Db::open(":memory:")?;
    let users =
        db.create_collection("users", CollectionOptions::new().set("personal_keys", true))?;
    let erased = users.insert(("ada", doc! { "n": 1 }))?;
    let revisions = ErasedRevisions::of(None, true);
    let reason = "test".to_owned();
    users.erase(&["ada"], &EraseOptions { revisions, reason, in_background: false })?;
    let next = users.insert(("ada", doc! { "n": 2 }))?;
    users.seal()?;
    // The second round finds records in the cache.
    for _ in 0..2 {
        assert_eq!(users.get("ada")?.map(|record| record.seq), Some(next.seq));
        for (bound, expected) in [(&erased, None), (&next, Some(next.seq))] {
            let seqs: Vec<u64> = expected.into_iter().collect();
            assert_eq!(users.get_as_of("ada", bound)?.map(|record| record.seq), expected);
            assert_eq!(users.find(doc! {})?.as_of(bound).count()?, seqs.len() as u64);
            let scanned = users.scan(..).as_of(bound).all()?;
            assert_eq!(scanned.iter().map(|record| record.seq).collect::<Vec<_>>(), seqs);
        }
    }
    Ok(())
}

#[test]
fn a_moment_that_cannot_be_read_is_refused() -> Result<()> {
    let db = Db::open(":memory:")?;
    let notes = db.create_collection("notes", CollectionOptions::new())?;
    notes.insert(("a", doc! {}))?;
    let beyond_end_error = notes.get_as_of("a", 1000_u64).unwrap_err();
    assert_eq!(beyond_end_error.code().as_str(), "precondition_failed");
    let transaction_result =
        db.transaction(|tx| tx.collection("notes").aggregate(&Aggregate::new().as_of_seq(1)));
    assert_eq!(transaction_result.unwrap_err().code().as_str(), "invalid_argument");
    Ok(())
}
