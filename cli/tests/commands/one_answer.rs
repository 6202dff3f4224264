//! A filter, a sort and a period select the same records in every call, interface and file. Each result is compared with a
//! plain evaluation of generated payments. `BLOCKDB_SEED` repeats a run.
#![allow(clippy::unwrap_used, reason = "a test")]

mod model;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{
    Aggregate, Collection, CollectionOptions, Db, Document, EraseOptions, ErasedRevisions, Options,
    Record, Tuning, Value, doc,
};
use blockdb_test_support::ports;
use blockdb_test_support::server::ServerProcess;

use crate::shell::{Shell, parse_json_lines};
use model::{DEFAULT_FEE, Payment, Payments, Question, ZONES, amount_text};

/// Two thirds of these keys are written, twice. So each seed gives the 512 records from which a query reads columns.
const KEY_COUNT: u64 = 450;
const QUESTIONS_OF_CALLS: usize = 40;
const QUESTIONS_OF_FILES: usize = 4;

/// Returns a field of a payment as a number.
type PlainValue = fn(&Payment) -> i64;

/// What the collection has besides its records.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Access {
    Scans,
    Indexes,
    Columns,
}

/// A collection, and what a plain reader knows about it.
struct Ledger {
    rng: SeededRng,
    payments: Payments,
    has_mixed_notations: bool,
    /// The offset of the collection's zone.
    offset_hours: i64,
}

impl Ledger {
    fn create(db: &Db, seed: u64, access: Access, has_mixed_notations: bool) -> Ledger {
        let mut rng = SeededRng::new(seed);
        let mut options = CollectionOptions::new().revisions(true).set("ended_field", "deleted");
        let mut offset_hours = 0;
        if rng.chance(1, 2) {
            let zone;
            (zone, offset_hours) = ZONES[rng.next_below(3) as usize];
            options = options.set("time_field", "paid").set("time_zone", zone);
        }
        if access == Access::Columns {
            options = options.set("columns", "amount,paid,due,id,fee");
        }
        let collection = db.create_collection("payments", options).unwrap();
        let indexed_fields = ["amount", "paid", "due", "id", "fee"];
        for field in indexed_fields.into_iter().filter(|_| access == Access::Indexes) {
            collection.create_index(field, &[field], Default::default()).unwrap();
        }
        let mut ledger =
            Ledger { rng, payments: Payments::new(), has_mixed_notations, offset_hours };
        ledger.write(db, false);
        // Stored records keep the first default, and new ones are stored with the one of their day.
        for default in [DEFAULT_FEE, 9] {
            collection
                .set_schema(&doc! { "properties": { "fee": { "default": default } } })
                .unwrap();
        }
        ledger.write(db, true);
        let erased = ledger.payments.pop_first().unwrap().0;
        let options = EraseOptions {
            revisions: ErasedRevisions::All,
            reason: "a request".into(),
            in_background: false,
        };
        collection.erase(&[&erased], &options).unwrap();
        db.wait_until_idle().unwrap();
        ledger
    }

    /// Writes new keys, revisions and soft deletes.
    fn write(&mut self, db: &Db, has_fees: bool) {
        let transaction = db.begin(Default::default()).unwrap();
        let collection = transaction.collection("payments");
        for key in (0..KEY_COUNT).map(|number| format!("k{number:03}")) {
            if self.rng.chance(1, 3) {
                continue;
            }
            let fee = has_fees.then(|| 4 + self.rng.next_below(3) as i64);
            let payment = Payment { fee, ..Payment::random(&mut self.rng) };
            let mut document =
                payment.to_document(&mut self.rng, self.has_mixed_notations).to_object();
            let is_deleted = self.rng.chance(1, 10);
            document.insert("deleted", is_deleted);
            collection.put(&key, Document::from_value(&document).unwrap(), None).unwrap();
            match is_deleted {
                true => self.payments.remove(&key),
                false => self.payments.insert(key, payment),
            };
        }
        transaction.commit().unwrap();
    }

    fn next_question(&mut self) -> Question {
        Question::random(&mut self.rng, &self.payments, self.offset_hours)
    }

    /// The values of the matches of `question`, in ascending order.
    fn sorted_values(&self, question: &Question, value: PlainValue) -> Vec<i64> {
        let mut values: Vec<i64> =
            question.keys.iter().map(|key| value(&self.payments[key])).collect();
        values.sort_unstable();
        values
    }

    fn check_calls(&self, db: &Db, question: &Question) {
        let collection = db.collection("payments");
        let find = collection.find(question.filter_with_zone()).unwrap();
        assert_eq!(sorted_keys(find.all().unwrap()), question.keys, "find {question:?}");
        assert_eq!(find.count().unwrap(), question.keys.len() as u64, "count {question:?}");
        let transaction = db.begin(Default::default()).unwrap();
        let found = transaction.collection("payments").find(question.filter_with_zone()).unwrap();
        assert_eq!(sorted_keys(found.all().unwrap()), question.keys, "transaction {question:?}");

        let sorts: [(&str, PlainValue); 5] = [
            ("amount", |it| it.cents),
            ("-amount", |it| -it.cents),
            ("-paid", |it| -it.paid_seconds),
            ("id", |it| i64::from_str_radix(&it.id, 16).unwrap()),
            ("fee", |it| it.fee.unwrap_or(DEFAULT_FEE)),
        ];
        for (sort, value) in sorts {
            let mut expected = self.sorted_values(question, value);
            expected.truncate(7);
            let outside = find.clone().sort(sort).unwrap().limit(7).all().unwrap();
            let inside = found.clone().sort(sort).unwrap().limit(7).all().unwrap();
            for records in [outside, inside] {
                let values =
                    Vec::from_iter(records.iter().map(|it| value(&self.payments[&it.key])));
                assert_eq!(values, expected, "sort {sort} {question:?}");
            }
        }
        let query = totals_query(question);
        self.check_totals(question, &collection.aggregate(&query).unwrap()[0]);
        let totals = transaction.collection("payments").aggregate(&query).unwrap();
        self.check_totals(question, &totals[0]);
    }

    fn check_totals(&self, question: &Question, totals: &Document) {
        let cents = self.sorted_values(question, |it| it.cents);
        let fees: i64 =
            self.sorted_values(question, |it| it.fee.unwrap_or(DEFAULT_FEE)).iter().sum();
        let amount = |name: &str| match totals.get(name).unwrap() {
            Some(Value::String(text)) => text.parse::<f64>().ok(),
            other => other.and_then(|number| number.as_f64()),
        };
        let expected = |cents: Option<i64>| cents.and_then(|it| amount_text(it).parse().ok());
        assert_eq!(amount("count"), Some(cents.len() as f64), "{question:?}");
        assert_eq!(amount("min.amount"), expected(cents.first().copied()), "{question:?}");
        assert_eq!(amount("max.amount"), expected(cents.last().copied()), "{question:?}");
        assert_eq!(amount("sum.amount"), expected(cents.iter().copied().reduce(|a, b| a + b)));
        assert_eq!(amount("sum.fee").unwrap_or(0.0), fees as f64, "{question:?}");
    }

    /// Pages by `$gt` over ids of which some have only digits. An explicit spelling is needed if a bound is ambiguous.
    fn check_paging(&self, collection: &Collection) {
        let mut ids = Vec::from_iter(self.payments.values().map(|it| it.id.clone()));
        ids.sort();
        for last in ids.iter().step_by(9) {
            let page =
                |filter: Document, sort: &str| collection.find(filter)?.sort(sort)?.limit(9).all();
            let records = page(doc! { "id": { "$gt": last.as_str() } }, "id").or_else(|error| {
                assert!(error.detail().contains("$text(id)"), "{error}");
                page(doc! { "$text(id)": { "$gt": last.as_str() } }, "$text(id)")
            });
            let found = records.unwrap().into_iter().map(|it| &self.payments[&it.key].id);
            assert!(found.eq(ids.iter().filter(|id| *id > last).take(9)), "after {last}");
        }
    }
}

fn totals_query(question: &Question) -> Aggregate {
    let amount = vec!["amount".to_owned()];
    Aggregate {
        filter: question.filter.to_object(),
        time_zone: question.zone.map(str::to_owned),
        sum: vec!["amount".to_owned(), "fee".to_owned()],
        min: amount.clone(),
        max: amount,
        ..Aggregate::default()
    }
}

fn sorted(keys: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut keys = Vec::from_iter(keys);
    keys.sort();
    keys
}

fn sorted_keys(records: Vec<Record>) -> Vec<String> {
    sorted(records.into_iter().map(|record| record.key))
}

fn keys_of_lines(text: &str) -> Vec<String> {
    sorted(parse_json_lines(text).iter().map(|line| line["key"].as_str().unwrap().to_owned()))
}

/// Asks through the command, its files and HTTP.
fn check_files(shell: &Shell, url: &str, question: &Question) {
    let zone = question.zone.map_or(String::new(), |zone| format!("--time-zone {zone}"));
    let filter = question.filter.to_json();
    let run = |command: &str, options: &str| {
        shell.run_ok(&format!(
            "blockdb --db {url} {command} payments --filter '{filter}' {zone} {options}"
        ))
    };
    assert_eq!(keys_of_lines(&run("--output json find", "")), question.keys, "{question:?}");
    assert_eq!(keys_of_lines(&run("export", "")), question.keys, "JSON lines {question:?}");
    let table = run("export", "--format csv --fields '$key'");
    assert_eq!(sorted(table.lines().skip(1).map(str::to_owned)), question.keys, "CSV {question:?}");

    let body = serde_json::json!({ "filter": question.filter, "time_zone": question.zone });
    shell.write("body.json", body.to_string());
    let post = |route: &str| {
        let options = "-s -H 'content-type: application/json' --data-binary @body.json";
        shell.run_ok(&format!("curl {options} {url}/v1/collections/payments/{route}"))
    };
    assert_eq!(parse_json_lines(&post("count"))[0]["count"], question.keys.len(), "{question:?}");
    assert_eq!(keys_of_lines(&post("export")), question.keys, "HTTP {question:?}");
    if question.keys.is_empty() {
        return;
    }

    run("export", "out.parquet");
    let copy = Shell::new();
    copy.write("in.parquet", shell.read("out.parquet"));
    copy.run_ok("blockdb import payments in.parquet");
    let copied = copy.run_ok("blockdb --output json find payments");
    assert_eq!(keys_of_lines(&copied), question.keys, "Parquet {question:?}");
    run("evidence", "-o out.html");
    shell.run_ok("blockdb check out.html --verifier-key log.key --export proven.jsonl");
    let proven = String::from_utf8(shell.read("proven.jsonl")).unwrap();
    assert_eq!(keys_of_lines(&proven), question.keys, "evidence {question:?}");
}

fn check_all_interfaces(access: Access) {
    let first_seed = std::env::var("BLOCKDB_SEED").map_or(1, |text| text.parse::<u64>().unwrap());
    for has_mixed_notations in [false, true] {
        let seed = first_seed ^ ((access as u64) << 8) ^ u64::from(has_mixed_notations);
        println!("repeat: BLOCKDB_SEED={first_seed}; mixed notations: {has_mixed_notations}");
        let shell = Shell::new();
        let db =
            Options::new().tuning(Tuning::for_memory(4 << 20)).open(shell.path("data")).unwrap();
        let mut ledger = Ledger::create(&db, seed, access, has_mixed_notations);
        let probe = db.collection("payments").find(doc! { "due": "2026-03-01" }).unwrap();
        let plan = probe.explain().unwrap().plan;
        assert_eq!(plan["access"] == "index", access == Access::Indexes, "{plan:?}");
        assert!(access != Access::Columns || plan["columns"].is_array(), "{plan:?}");
        for _ in 0..QUESTIONS_OF_CALLS {
            let question = ledger.next_question();
            ledger.check_calls(&db, &question);
        }
        ledger.check_paging(&db.collection("payments"));
        db.close().unwrap();

        let server = ServerProcess::start(&shell.path(""), ports::ANY_PORT_ADDRESS);
        shell.run_ok(&format!("blockdb --db {} verifier-key > log.key", server.url));
        let client = Db::connect(&server.url).unwrap();
        for _ in 0..QUESTIONS_OF_FILES {
            let question = ledger.next_question();
            ledger.check_calls(&client, &question);
            check_files(&shell, &server.url, &question);
        }
        let report = client.verify(&Default::default(), &|_, _| {}).unwrap();
        assert!(report.is_clean(), "{:?}", report.faults);
    }
}

#[test]
fn each_interface_has_the_plain_result_without_indexes() {
    check_all_interfaces(Access::Scans);
}

#[test]
fn each_interface_has_the_plain_result_with_indexes() {
    check_all_interfaces(Access::Indexes);
}

#[test]
fn each_interface_has_the_plain_result_with_columns() {
    check_all_interfaces(Access::Columns);
}
