//! An ascending scan borrows leaves, leaves out documents, and finds replaced records without lookups. A descending
//! one does none of this. Counts, groups and sorts must be those of the records that it returns.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::equivalence::{DataAndQueryGenerator, FIELDS};
use super::{STRIPE_ROWS, open_db, test_options};
use crate::cases::case_count;
use crate::disk::simulated::SimDisk;
use crate::host::parallel::Workers;
use crate::host::simulated::SimClock;
use crate::query::{Aggregation, Aggregator, EncodedRecord, Provenance, Sort};
use crate::{
    Aggregate, Collection, CollectionOptions, Document, EraseOptions, ErasedRevisions, Record,
    Result, doc,
};

const RECORD_COUNT: u64 = 3 * STRIPE_ROWS;
const KEY_COUNT: u64 = RECORD_COUNT / 2;

fn encoded(record: &Record) -> EncodedRecord<'_> {
    EncodedRecord {
        key: &record.key,
        seq: record.seq,
        time_us: record.timestamp.micros(),
        provenance: Provenance { revision: record.revision, ..Provenance::default() },
        document: &record.document,
    }
}

fn groups_of(request: &Aggregate, records: &[Record]) -> Result<Vec<Document>> {
    let aggregation = Aggregation::parse(request)?;
    let aggregator = Aggregator::new(&aggregation, Workers::single(), u64::MAX);
    let mut writer = aggregator.writer();
    records.iter().try_for_each(|record| writer.add(&encoded(record), 1))?;
    writer.flush()?;
    aggregator.finish()
}

/// Compares the results of the random queries of `seed`. Returns whether a record has matched.
fn compare_with_descending_scan(collection: &Collection, seed: u64) -> bool {
    let generator = &mut DataAndQueryGenerator(StdRng::seed_from_u64(seed));
    // Every third query needs no documents, unless it has to hide soft-deleted records.
    let (filter, request, sort_field) = if seed.is_multiple_of(3) {
        let filters = [doc! {}, doc! { "$key": { "$contains": "1" } }, doc! { "$revision": 2 }];
        let request = Aggregate::new().by("$key").max("$seq").sum("$revision");
        (filters.choose(&mut generator.0).unwrap().to_object(), request, "-$revision")
    } else {
        let sort_field = *FIELDS.choose(&mut generator.0).unwrap();
        (generator.filter(&FIELDS, 0), generator.aggregate(), sort_field)
    };
    let filter = Aggregate { filter, ..request.clone() }.filter_with_zone();
    let all_revisions = generator.0.random_ratio(1, 3);
    let as_of_seq =
        generator.0.random_ratio(1, 3).then(|| generator.0.random_range(0..RECORD_COUNT));
    let find = || -> Result<_> {
        let find = collection.find(filter.clone())?.all_revisions(all_revisions);
        Ok(as_of_seq.into_iter().fold(find, |find, seq| find.as_of(seq)))
    };
    // The generator also makes invalid filters.
    let Ok(query) = find() else { return false };
    let Ok(mut expected) = query.sort("-$seq").unwrap().all() else {
        assert!(find().unwrap().count().is_err(), "seed {seed}");
        return false;
    };
    expected.reverse();
    let seqs = |records: &[Record]| records.iter().map(|record| record.seq).collect::<Vec<_>>();

    assert_eq!(find().unwrap().count().unwrap(), expected.len() as u64, "seed {seed}");
    let ascending = find().unwrap().sort("$seq").unwrap().all().unwrap();
    assert_eq!(seqs(&ascending), seqs(&expected), "seed {seed}");

    let request = Aggregate { filter: filter.clone(), as_of_seq, all_revisions, ..request };
    let [actual_groups, expected_groups] =
        [collection.aggregate(&request), groups_of(&request, &expected)]
            .map(|groups| groups.map_err(|error| error.code()));
    assert_eq!(actual_groups, expected_groups, "seed {seed}: {request:?}");

    let first = find().unwrap().sort(sort_field).unwrap().limit(5).all().unwrap();
    let sort = Sort::parse(&[sort_field.to_owned()]).unwrap();
    expected.sort_by_cached_key(|record| sort.sort_key(&encoded(record)).unwrap());
    expected.truncate(5);
    assert_eq!(seqs(&first), seqs(&expected), "seed {seed}: {sort_field}");
    !expected.is_empty()
}

fn compare_scans(options: CollectionOptions) {
    let db = open_db(&SimDisk::new());
    let options = options.revisions(true).block_records(100);
    let collection = db.create_collection("records", options).unwrap();
    let mut generator = DataAndQueryGenerator(StdRng::seed_from_u64(1));
    let mut write = |count: u64| {
        for position in 0..count {
            let key = format!("k{}", generator.0.random_range(0..KEY_COUNT));
            collection.put(&key, generator.document(position as i64), None).unwrap();
        }
    };
    write(RECORD_COUNT);
    let round_seed_count = u64::from(case_count(600)).max(60) / 3;
    let mut matched_count = 0;
    for round in 0..3 {
        // The documents of the earlier erasures are removed. Those of this one are only hidden.
        db.wait_until_idle().unwrap();
        let records = collection.find(doc! { "word": "ab" }).unwrap().limit(10).all().unwrap();
        let keys: Vec<&str> = records.iter().map(|record| &*record.key).collect();
        let reason = "a test".into();
        let revisions = ErasedRevisions::All;
        collection.erase(&keys, &EraseOptions { revisions, reason, in_background: true }).unwrap();
        // These records are in no block.
        write(30);
        let seeds = round * round_seed_count..(round + 1) * round_seed_count;
        matched_count += seeds.filter(|it| compare_with_descending_scan(&collection, *it)).count();
    }
    assert!(matched_count as u64 > round_seed_count, "only {matched_count} queries have matches");
}

#[test]
fn scans_find_the_records_of_a_descending_scan() {
    compare_scans(CollectionOptions::new().set("columns", "-*"));
}

#[test]
fn scans_find_the_records_of_a_descending_scan_with_some_columns_and_soft_deletes() {
    compare_scans(CollectionOptions::new().set("columns", "word,-*").set("ended_field", "gone"));
}

#[test]
fn scans_find_the_records_of_a_descending_scan_with_personal_keys() {
    compare_scans(CollectionOptions::new().set("columns", "-*").set("personal_keys", true));
}

#[test]
fn a_scan_fails_at_a_damaged_document_in_the_middle_of_a_block() {
    // Compression leaves the first occurrence of a text as it is.
    const MARK: &str = "QZXJVKWPGHYB";
    let disk = SimDisk::new();
    let db = open_db(&disk);
    let collection = db.create_collection("records", CollectionOptions::new().set("columns", "-*"));
    let document = |n: i64| {
        let text = if n == 150 { MARK.to_owned() } else { "a".repeat(200) };
        doc! { "n": n, "text": text }
    };
    collection.unwrap().insert_many((0..200).map(document)).unwrap();
    db.wait_until_idle().unwrap();
    db.close().unwrap();
    for file in disk.files().into_iter().filter(|file| file.starts_with("/db/collections")) {
        let position =
            disk.read_file(&file).windows(MARK.len()).position(|it| it == MARK.as_bytes());
        if let Some(offset) = position {
            disk.flip_bits(&file, offset as u64, 1);
        }
    }
    let db = test_options(&disk, &SimClock::new(0)).read_only(true).open("/db").unwrap();
    let collection = db.collection("records");
    let count = collection.find(doc! { "n": 7 }).unwrap().count();
    assert_eq!(count.unwrap_err().code(), crate::Code::Corrupt);
    let groups = collection.aggregate(&Aggregate::new().sum("n"));
    assert_eq!(groups.unwrap_err().code(), crate::Code::Corrupt);
}
