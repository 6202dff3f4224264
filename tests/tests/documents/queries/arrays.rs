//! Generated documents with arrays of objects must give the same results as SQLite, which follows the paths with
//! `json_each`. The documents also have the fields of packages, with values that are random, null or missing.

use blockdb::doc;

use super::*;

const DOCUMENTS: usize = 300;
const PATHS: [&str; 4] = ["s.t", "s.n", "s.p.n", "r.n"];

fn scalar(chance: &mut Chance) -> Value {
    match chance.below(8) {
        0 => Value::Float(chance.below(12) as f64 / 2.0),
        1..=3 => Value::from(*chance.pick(&["exam", "quiz", "homework"])),
        _ => Value::Int(chance.below(6) as i64),
    }
}

/// An object with some of the fields `t`, `n` and `p`. The value of `p` is like that of `s`.
fn element(chance: &mut Chance, depth: usize) -> Value {
    let mut fields = Object::new();
    for name in ["t", "n"] {
        match chance.below(10) {
            0 | 1 => None,
            2 => fields.insert(name, Value::Null),
            3 if name == "n" => fields.insert(name, vec![scalar(chance), scalar(chance)]),
            _ => fields.insert(name, scalar(chance)),
        };
    }
    if depth > 0 && chance.below(2) == 0 {
        fields.insert("p", elements(chance, depth - 1));
    }
    Value::Object(fields)
}

/// Usually an array of objects. Some elements are other values, and so are some results.
fn elements(chance: &mut Chance, depth: usize) -> Value {
    let one = |chance: &mut Chance| match chance.below(12) {
        0 => scalar(chance),
        1 => Value::Array(vec![element(chance, 0)]),
        _ => element(chance, depth),
    };
    match chance.below(12) {
        0 => scalar(chance),
        // An object with an array would be a second array in an index, which is refused.
        1 => object("t", scalar(chance)),
        _ => Value::Array((0..chance.below(4)).map(|_| one(chance)).collect()),
    }
}

fn document(chance: &mut Chance, values: &Values) -> Document {
    let mut fields = Object::new();
    for field in FIELDS {
        match chance.below(8) {
            0 => None,
            _ if field == "tags" => fields.insert(field, vec![chance.pick(&values[field]).clone()]),
            1 => fields.insert(field, Value::Null),
            _ => fields.insert(field, chance.pick(&values[field]).clone()),
        };
    }
    fields.insert("s", elements(chance, 1));
    fields.insert("r", elements(chance, 0));
    if chance.below(60) == 0 {
        // Too long for an index.
        let long = object("n", "x".repeat(2000));
        fields.insert("r", vec![long, element(chance, 0)]);
    }
    Document::from_value(&fields).expect("encodes")
}

/// Creates the table `reached`, with a row for each value at a path and for each element of such a value.
fn add_reached(sqlite: &Connection) {
    let mut sql = "CREATE TABLE reached (owner TEXT, path TEXT, v, kind TEXT);".to_owned();
    for path in PATHS {
        let rows = path.split('.').fold("SELECT key AS owner, doc AS j FROM t".to_owned(), |rows, name| {
            format!(
                "SELECT owner, coalesce(o.value -> '$.{name}', 'null') AS j FROM ({rows}) LEFT JOIN json_each(
                   CASE json_type(j) WHEN 'array' THEN j WHEN 'object' THEN '[' || j || ']' ELSE '[]' END
                 ) o ON o.type = 'object'"
            )
        });
        sql += &format!(
            "INSERT INTO reached SELECT owner, '{path}', j ->> '$', json_type(j) FROM ({rows});
             INSERT INTO reached SELECT owner, '{path}', e.value, e.type FROM ({rows}), json_each(j) e
               WHERE json_type(j) = 'array';"
        );
    }
    sql += "CREATE INDEX by_owner ON reached (owner, path)";
    sqlite.execute_batch(&sql).expect("SQLite follows the paths");
}

/// One condition on a path through arrays.
fn condition(chance: &mut Chance) -> Question {
    let path = *chance.pick(&PATHS);
    let value = scalar(chance);
    let some = |test: &str| {
        format!("EXISTS (SELECT 1 FROM reached WHERE owner = t.key AND path = '{path}' AND {test})")
    };
    let kind =
        if value.as_str().is_some() { "kind = 'text'" } else { "kind IN ('integer', 'real')" };
    let compared = |sign: &str| some(&format!("{kind} AND v {sign} ?"));
    let bound = vec![sql_value(&value)];
    let (filter, sql, values) = match chance.below(12) {
        0..=3 => (value, compared("="), bound),
        4 => (object("$ne", value), format!("NOT {}", compared("=")), bound),
        5 => (object("$gte", value), compared(">="), bound),
        6 => (object("$lt", value), compared("<"), bound),
        7 => (object("$in", vec![value, Value::Null]), some("(v = ? OR kind = 'null')"), bound),
        8 => (Value::Null, some("kind = 'null'"), vec![]),
        9 => (object("$ne", Value::Null), format!("NOT {}", some("kind = 'null'")), vec![]),
        10 => (object("$exists", true), some("kind <> 'null'"), vec![]),
        _ => (object("$exists", false), format!("NOT {}", some("kind <> 'null'")), vec![]),
    };
    Question { filter: object(path, filter), sql, values }
}

#[test]
fn generated_documents_with_arrays_of_objects_give_the_results_of_sqlite() {
    let seed = variable("BLOCKDB_SEED", 1);
    let mut chance = Chance(seed);
    let values = values_of(&packages());
    let folder = tempfile::tempdir().expect("a folder");
    let db = Db::open(folder.path()).expect("it opens");
    let records = db.create_collection("records", Default::default()).expect("a collection");
    let mut documents: Vec<Document> =
        (0..DOCUMENTS).map(|_| document(&mut chance, &values)).collect();
    documents.push(doc! {});
    let plain = db.create_collection("plain", Default::default()).expect("a collection");
    plain.insert_many(documents.clone()).expect("inserted");
    // Some records are older than the indexes, and some are newer.
    records.insert_many(documents.drain(..DOCUMENTS / 2)).expect("inserted");
    for (name, fields, sparse) in [
        ("one_array", &["s.t", "-s.n"][..], false),
        ("nested", &["s.p.n"], true),
        ("sparse", &["s.n", "section"], true),
        ("two_arrays", &["r.n", "tags"], false),
    ] {
        let options = IndexOptions { sparse, ..IndexOptions::default() };
        records.create_index(name, fields, options).expect("the index is built");
    }
    records.insert_many(documents).expect("inserted");
    let mixed = |chance: &mut Chance| match chance.below(4) {
        0 => Question::condition(chance, &values),
        _ => condition(chance),
    };
    let ask = |chance: &mut Chance| Question::nested(chance, &mixed, 2);
    for (collection, name) in [(&plain, "arrays"), (&records, "arrays with indexes")] {
        let sqlite = judge(collection);
        add_reached(&sqlite);
        compare_asked(collection, &sqlite, seed, name, 150, &ask);
        groups::compare_groups(collection, &sqlite, seed, name, &ask);
    }
    let report = db.verify(&Default::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}
