//! Two collections get the same records, but only one has columns. All queries must have the same results, also if
//! these are errors.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{STRIPE_ROWS, faults_found_by_verify, test_options};
use crate::cases::reduced_case_count;
use crate::disk::simulated::SimDisk;
use crate::host::simulated::SimClock;
use crate::{
    Aggregate, Collection, CollectionOptions, Document, EraseOptions, ErasedRevisions, Object,
    Period, Result, Timestamp, Tuning, Value, doc,
};

pub(super) const FIELDS: [&str; 24] = [
    "word",
    "int",
    "amount",
    "stamp",
    "iso",
    "epoch",
    "day",
    "local",
    "trimmed",
    "price",
    "short",
    "ratio",
    "mixed",
    "tags",
    "lines.word",
    "lines.int",
    "lines.price",
    "lines.day",
    "lines.parts.int",
    "o.a",
    "$number(mixed)",
    "$revision",
    "$seq",
    "gone",
];
/// The first ones of [`FIELDS`] that are at the top of a document, and those of them that have no arrays.
const TOP_LEVEL_FIELD_COUNT: usize = 14;
const SCALAR_FIELD_COUNT: usize = 12;
const TIME_FIELDS: [&str; 6] = ["stamp", "iso", "epoch", "day", "local", "trimmed"];
/// The fields of the objects in `lines`.
const LINE_FIELDS: [&str; 5] = ["word", "int", "price", "day", "parts.int"];
const KEY_COUNT: u64 = 700;
/// Two days before summer time ends in Zurich.
const START_S: i64 = 1_792_713_600;

pub(super) struct DataAndQueryGenerator(pub StdRng);

impl DataAndQueryGenerator {
    fn random_below(&mut self, end: u64) -> i64 {
        self.0.random_range(0..end) as i64
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.0).unwrap().clone()
    }

    /// A value as a field usually has it. Times grow with `position`.
    fn value(&mut self, field: &str, position: i64) -> Value {
        let seconds = START_S + position * 400 + self.random_below(3000);
        let time = jiff::Timestamp::new(seconds, 0).unwrap();
        match field.rsplit('.').next().unwrap() {
            "day" => time.strftime("%F").to_string().into(),
            "local" => time.strftime("%F %T").to_string().into(),
            "trimmed" => {
                let millis = self.pick(&[0, 500, 550, 50]) * 1_000_000;
                jiff::Timestamp::new(seconds / 2000 * 2000, millis).unwrap().to_string().into()
            }
            "price" => format!("{:.2}", (self.random_below(60) * 25 - 200) as f64 / 100.0).into(),
            "short" => ((self.random_below(60) * 25 - 200) as f64 / 100.0).to_string().into(),
            "ratio" => (self.random_below(30) as f64 / 7.0).into(),
            "word" => self.pick(&["", "a", "ab", "B", "12.50", "é"]).into(),
            "int" => ((self.random_below(40) - 20) * self.pick(&[1, 1, 1 << 30])).into(),
            "amount" => match self.random_below(800) - 200 {
                cents if cents % 10 == 0 && position < 600 => (cents / 10).into(),
                cents => (cents as f64 / 10.0).into(),
            },
            "stamp" => Timestamp::from_micros(seconds * 1_000_000).into(),
            "iso" => format!("{time:.3}").into(),
            // The unit changes in the middle of a stripe.
            "epoch" => (seconds * if position < 400 { 1 } else { 1000 }).into(),
            "tags" => Value::Array(
                (0..self.random_below(3)).map(|_| self.value("word", position)).collect(),
            ),
            "$revision" => self.random_below(3).into(),
            "$seq" => position.into(),
            _ => match self.random_below(12) {
                0 => self.pick(&[0.0, -0.0, 2.0, 0.1 + 0.2, 1e300]).into(),
                1 => self.pick(&["long".repeat(80), "2".into(), "-0.50".into()]).into(),
                2 => (self.random_below(2) == 0).into(),
                _ => {
                    let other = self.pick(&FIELDS[..SCALAR_FIELD_COUNT]);
                    self.value(other, position)
                }
            },
        }
    }

    pub fn document(&mut self, position: i64) -> Document {
        let mut object = Object::new();
        for field in &FIELDS[..TOP_LEVEL_FIELD_COUNT] {
            match self.random_below(400) {
                0 => object.insert(*field, self.value("mixed", position)),
                1..10 => object.insert(*field, Value::Null),
                10..30 => None,
                _ => object.insert(*field, self.value(field, position)),
            };
        }
        let inner = Value::from(single_field("a", self.value("word", position)));
        object.insert(
            "o",
            if self.random_below(40) == 0 { Value::Array(vec![inner]) } else { inner },
        );
        match self.random_below(300) {
            0..3 => object.insert("lines", self.line(position)),
            3 => object.insert("lines.int", 5),
            4..20 => None,
            _ => object.insert(
                "lines",
                (0..self.random_below(4)).map(|_| self.line(position)).collect::<Vec<_>>(),
            ),
        };
        if self.random_below(20) == 0 {
            object.insert("gone", true);
        }
        Document::from_value(&object).unwrap()
    }

    /// An element of `lines`.
    fn line(&mut self, position: i64) -> Value {
        let mut line = Object::new();
        for field in &LINE_FIELDS[..4] {
            match self.random_below(1500) {
                0 => line.insert(*field, self.value("mixed", position)),
                1..200 => None,
                _ => line.insert(*field, self.value(field, position)),
            };
        }
        let mut part = || Value::from(single_field("int", self.value("int", position)));
        let first = part();
        let second = part();
        line.insert(
            "parts",
            if self.random_below(60) == 0 { vec![first, second].into() } else { first },
        );
        if self.random_below(30) == 0 { 7.into() } else { line.into() }
    }

    fn condition(&mut self, fields: &[&str]) -> Object {
        let field = self.pick(fields);
        let position = self.random_below(4 * STRIPE_ROWS);
        let operand_field = match field {
            _ if TIME_FIELDS.contains(&field) => {
                self.pick(&[&TIME_FIELDS[..], &[field; 3]].concat())
            }
            "tags" | "o.a" => "word",
            "price" | "short" | "lines.price" => self.pick(&["price", "short", "amount"]),
            "$number(mixed)" => "mixed",
            _ => self.pick(&[field, field, field, "mixed"]),
        };
        let predicate = match self.random_below(12) {
            0 => single_field("$exists", self.random_below(2) == 0),
            1 => single_field(
                self.pick(&["$prefix", "$contains", "$icontains"]),
                self.pick(&["a", "2026-10-25"]),
            ),
            2 => single_field(
                self.pick(&["$in", "$nin"]),
                vec![self.value(operand_field, position), self.value(operand_field, position)],
            ),
            3 => single_field(self.pick(&["$eq", "$gt"]), single_field("$decimal", "12.5")),
            _ => single_field(
                self.pick(&["$eq", "$ne", "$gt", "$gte", "$lt", "$lte"]),
                self.value(operand_field, position),
            ),
        };
        single_field(field, predicate)
    }

    pub fn filter(&mut self, fields: &[&str], depth: u32) -> Object {
        match self.random_below(if depth < 2 { 8 } else { 4 }) {
            0 if fields == FIELDS => {
                single_field("lines", single_field("$elemMatch", self.filter(&LINE_FIELDS, 1)))
            }
            0..4 => self.condition(fields),
            4 => single_field("$not", self.filter(fields, depth + 1)),
            5 if depth == 0 => Object::new(),
            _ => single_field(
                self.pick(&["$and", "$or"]),
                vec![self.filter(fields, depth + 1), self.filter(fields, depth + 1)],
            ),
        }
    }

    pub fn aggregate(&mut self) -> Aggregate {
        let mut aggregate = Aggregate::new();
        for _ in 0..self.random_below(3) {
            let each = ["$each(tags)", "$each(lines.word)", "$each(lines.price)", "$each(o.a)"];
            aggregate = aggregate.by(self.pick(&[&FIELDS[..], &each, &["word"]].concat()));
        }
        if self.random_below(3) == 0 {
            let period = self.pick(&[Period::Hour, Period::Day, Period::Week, Period::Month]);
            aggregate = if self.random_below(8) == 0 {
                aggregate.per_minute()
            } else {
                aggregate.per(period)
            };
            aggregate = aggregate.time(self.pick(&TIME_FIELDS));
            aggregate = aggregate.time_zone(self.pick(&["UTC", "Europe/Zurich", "Asia/Kathmandu"]));
        }
        for _ in 0..self.random_below(3) {
            let numbers = ["int", "amount", "$number(mixed)", "price", "short", "ratio"];
            let numbers = [&numbers[..], &["lines.price", "lines.parts.int"]].concat();
            let any_field = self.pick(&FIELDS);
            let number = self.pick(&numbers);
            aggregate = match self.random_below(5) {
                0 => aggregate.sum(number),
                1 => aggregate.avg(number),
                2 => aggregate.min(any_field),
                3 => aggregate.max(any_field),
                _ => aggregate.distinct(any_field),
            };
        }
        aggregate
    }
}

fn single_field(name: &str, value: impl Into<Value>) -> Object {
    Object::from_iter([(name, value.into())])
}

/// Runs the random queries of `seed`, and returns the description and the result of each as text.
pub(super) fn query_results(records: &Collection, seed: u64) -> Vec<(String, Result<String>)> {
    let generator = &mut DataAndQueryGenerator(StdRng::seed_from_u64(seed));
    let filter = generator.filter(&FIELDS, 0);
    let all_revisions = generator.random_below(5) == 0;
    let as_of_seq =
        (generator.random_below(3) == 0).then(|| generator.random_below(4 * STRIPE_ROWS) as u64);
    let aggregate =
        Aggregate { filter: filter.clone(), as_of_seq, all_revisions, ..generator.aggregate() };
    let mut sort = vec![format!("{}{}", generator.pick(&["", "-"]), generator.pick(&FIELDS))];
    sort.extend(
        generator.pick(&[None, None, Some("-$seq"), Some("-word"), Some("$key")]).map(String::from),
    );
    let limit = generator.pick(&[1, 3, 40]);
    let find = || {
        let find = records.find(filter.clone())?.all_revisions(all_revisions);
        Ok::<_, crate::Error>(as_of_seq.into_iter().fold(find, |find, seq| find.as_of(seq)))
    };
    let pages = || -> Result<Vec<u64>> {
        let find = find()?.sort_by(&sort)?;
        let mut pages = vec![find.page(limit, None)?];
        if let Some(cursor) = &pages[0].next_cursor {
            pages.push(find.page(limit, Some(cursor))?);
        }
        Ok(pages.into_iter().flat_map(|page| page.records).map(|record| record.seq).collect())
    };
    let grouped = records
        .aggregate(&aggregate)
        .map(|all| all.iter().map(Document::to_json).collect::<Vec<_>>());
    let type_mismatch_counts = || {
        let warnings = crate::QueryWarnings::default();
        find()?.with_warnings(&warnings).count()?;
        Ok(warnings.take().into_iter().map(|entry| (entry.field, entry.count)).collect::<Vec<_>>())
    };
    vec![
        (format!("left out by {filter:?}"), debug_text(type_mismatch_counts())),
        (format!("{aggregate:?}"), debug_text(grouped)),
        (format!("count {filter:?}"), debug_text(find().and_then(|find| find.count()))),
        (format!("{filter:?} {sort:?} {limit} {as_of_seq:?}"), debug_text(pages())),
    ]
}

fn debug_text(result: Result<impl std::fmt::Debug>) -> Result<String> {
    result.map(|result| format!("{result:?}"))
}

fn compare_with_and_without_columns(
    has_revisions: bool,
    time_field: Option<&str>,
    seeds: std::ops::Range<u64>,
) {
    // A full log would end the blocks of the two collections at different records.
    let tuning = Tuning { ledger_segment_bytes: STRIPE_ROWS * 128, ..Tuning::for_memory(32 << 20) };
    let db = test_options(&SimDisk::new(), &SimClock::new(0)).tuning(tuning).open("/db").unwrap();
    // The setting "-*" turns all columns off.
    let collections = [FIELDS.join(","), "-*".to_owned()].map(|columns| {
        let options = CollectionOptions::new().revisions(has_revisions).block_records(50);
        let mut options = options.set("ended_field", "gone").set("columns", columns.as_str());
        if let Some(time_field) = time_field {
            options = options.set("time_field", time_field).set("time_zone", "Europe/Zurich");
        }
        db.create_collection(if columns == "-*" { "plain" } else { "with" }, options).unwrap()
    });
    let write = |range: std::ops::Range<i64>| {
        for records in &collections {
            let mut generator =
                DataAndQueryGenerator(StdRng::seed_from_u64(seeds.start + range.start as u64));
            for position in range.clone() {
                let key = generator.random_below(KEY_COUNT);
                let document = generator.document(position);
                match has_revisions {
                    true => records.put(&format!("k{key}"), document, None).unwrap(),
                    false => records.insert((format!("k{position}"), document)).unwrap(),
                };
            }
        }
    };
    write(0..900);
    db.wait_until_idle().unwrap();
    // Five further writes happen before the middle.
    let seeds_per_write = (seeds.end - seeds.start) / 12;
    let mut non_empty_count = 0;
    for seed in seeds.clone() {
        let step = seed - seeds.start;
        if step < 5 * seeds_per_write && step.is_multiple_of(seeds_per_write) {
            // Some records are in no column, and some in no block.
            let first = 900 + 40 * (step / seeds_per_write) as i64;
            write(first..first + 40);
        }
        if seed == seeds.start.midpoint(seeds.end) {
            for records in &collections {
                let matching_records = records.find(doc! { "word": "ab" }).unwrap().all().unwrap();
                let keys: Vec<&str> = matching_records.iter().map(|record| &*record.key).collect();
                // The files keep the erased values until the next background work.
                let revisions = ErasedRevisions::All;
                let reason = "a test".into();
                records
                    .erase(&keys, &EraseOptions { revisions, reason, in_background: true })
                    .unwrap();
            }
            collections[0].create_index("by_word", &["word"], Default::default()).unwrap();
            collections[0].create_index("by_stamp", &["stamp"], Default::default()).unwrap();
        }
        if step % 8 == 7 {
            db.wait_until_idle().unwrap();
        }
        for ((query, actual), (_, expected)) in query_results(&collections[0], seed)
            .into_iter()
            .zip(query_results(&collections[1], seed))
        {
            // A message names the collection, or the first of several unusable records.
            let [actual, expected] = [actual, expected].map(|it| it.map_err(|error| error.code()));
            assert_eq!(actual, expected, "seed {seed}: {query}");
            non_empty_count += u64::from(actual.is_ok_and(|result_text| result_text != "[]"));
        }
    }
    assert!(
        non_empty_count > 3 * (seeds.end - seeds.start) / 2,
        "only {non_empty_count} questions have results"
    );
    let (columns, records_read) =
        super::used_columns_and_read_count(&collections[0], doc! { "int": 7 });
    assert!(columns == ["int", "gone"] && records_read < STRIPE_ROWS, "{columns:?} {records_read}");
    let line_filter = doc! { "lines": { "$elemMatch": { "int": 7, "price": { "$gt": 5 } } } };
    let (columns, records_read) = super::used_columns_and_read_count(&collections[0], line_filter);
    assert!(
        columns == ["lines.int", "lines.price", "gone"] && records_read < STRIPE_ROWS,
        "{columns:?} {records_read}"
    );
    assert_eq!(super::used_columns_and_read_count(&collections[1], doc! { "int": 7 }).0, [""; 0]);
    assert_eq!(faults_found_by_verify(&db), []);
}

/// The seeds of the queries of one comparison.
fn seeds_from(first: u64) -> std::ops::Range<u64> {
    first..first + u64::from(reduced_case_count(30, 1200))
}

#[test]
fn columns_change_no_result() {
    compare_with_and_without_columns(false, None, seeds_from(0));
}

#[test]
fn columns_change_no_result_with_revisions() {
    compare_with_and_without_columns(true, None, seeds_from(1_000_000));
}

#[test]
fn columns_change_no_result_with_local_event_times() {
    for (time, first) in [("local", 2_000_000), ("day", 3_000_000)] {
        compare_with_and_without_columns(false, Some(time), seeds_from(first));
    }
}
