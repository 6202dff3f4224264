//! Generated documents with arrays of objects must give the same results as SQLite, which follows the paths with
//! `json_each`. The documents also have the fields of packages, with values that are random, null or missing.

use blockdb::doc;

use super::*;

const DOCUMENT_COUNT: usize = 300;
const PATHS: [&str; 4] = ["s.t", "s.n", "s.p.n", "r.n"];

fn random_scalar(rng: &mut SplitMix64) -> Value {
    match rng.below(8) {
        0 => Value::Float(rng.below(12) as f64 / 2.0),
        1..=3 => Value::from(*rng.pick(&["exam", "quiz", "homework"])),
        _ => Value::Int(rng.below(6) as i64),
    }
}

/// An object with some of the fields `t`, `n` and `p`. The value of `p` is like that of `s`.
fn random_element(rng: &mut SplitMix64, depth: usize) -> Value {
    let mut fields = Object::new();
    for name in ["t", "n"] {
        match rng.below(10) {
            0 | 1 => None,
            2 => fields.insert(name, Value::Null),
            3 if name == "n" => fields.insert(name, vec![random_scalar(rng), random_scalar(rng)]),
            _ => fields.insert(name, random_scalar(rng)),
        };
    }
    if depth > 0 && rng.below(2) == 0 {
        fields.insert("p", random_elements(rng, depth - 1));
    }
    Value::Object(fields)
}

/// Usually an array of objects. Some elements are other values, and so are some results.
fn random_elements(rng: &mut SplitMix64, depth: usize) -> Value {
    let random_item = |rng: &mut SplitMix64| match rng.below(12) {
        0 => random_scalar(rng),
        1 => Value::Array(vec![random_element(rng, 0)]),
        _ => random_element(rng, depth),
    };
    match rng.below(12) {
        0 => random_scalar(rng),
        // An object with an array would be a second array in an index, which is refused.
        1 => single_field_object("t", random_scalar(rng)),
        _ => Value::Array((0..rng.below(4)).map(|_| random_item(rng)).collect()),
    }
}

fn random_document(rng: &mut SplitMix64, values: &SampleValues) -> Document {
    let mut fields = Object::new();
    for field in FILTERED_FIELDS {
        match rng.below(8) {
            0 => None,
            _ if field == "tags" => fields.insert(field, vec![rng.pick(&values[field]).clone()]),
            1 => fields.insert(field, Value::Null),
            _ => fields.insert(field, rng.pick(&values[field]).clone()),
        };
    }
    fields.insert("s", random_elements(rng, 1));
    fields.insert("r", random_elements(rng, 0));
    if rng.below(60) == 0 {
        // Too long for an index.
        let long = single_field_object("n", "x".repeat(2000));
        fields.insert("r", vec![long, random_element(rng, 0)]);
    }
    Document::from_value(&fields).expect("encodes")
}

/// Creates the table `reached`, with a row for each value at a path and for each element of such a value.
fn create_path_values_table(sqlite: &Connection) {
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
fn random_array_condition(rng: &mut SplitMix64) -> GeneratedQuery {
    let path = *rng.pick(&PATHS);
    let value = random_scalar(rng);
    let exists_sql = |test: &str| {
        format!("EXISTS (SELECT 1 FROM reached WHERE owner = t.key AND path = '{path}' AND {test})")
    };
    let type_check_sql =
        if value.as_str().is_some() { "kind = 'text'" } else { "kind IN ('integer', 'real')" };
    let comparison_sql = |sign: &str| exists_sql(&format!("{type_check_sql} AND v {sign} ?"));
    let sql_params = vec![sql_value(&value)];
    let (filter, sql, values) = match rng.below(12) {
        0..=3 => (value, comparison_sql("="), sql_params),
        4 => {
            (single_field_object("$ne", value), format!("NOT {}", comparison_sql("=")), sql_params)
        }
        5 => (single_field_object("$gte", value), comparison_sql(">="), sql_params),
        6 => (single_field_object("$lt", value), comparison_sql("<"), sql_params),
        7 => (
            single_field_object("$in", vec![value, Value::Null]),
            exists_sql("(v = ? OR kind = 'null')"),
            sql_params,
        ),
        8 => (Value::Null, exists_sql("kind = 'null'"), vec![]),
        9 => (
            single_field_object("$ne", Value::Null),
            format!("NOT {}", exists_sql("kind = 'null'")),
            vec![],
        ),
        10 => (single_field_object("$exists", true), exists_sql("kind <> 'null'"), vec![]),
        _ => (
            single_field_object("$exists", false),
            format!("NOT {}", exists_sql("kind <> 'null'")),
            vec![],
        ),
    };
    GeneratedQuery { filter: single_field_object(path, filter), sql, sql_params: values }
}

#[test]
fn generated_documents_with_arrays_of_objects_give_the_results_of_sqlite() {
    let seed = env_number("BLOCKDB_SEED", 1);
    let mut rng = SplitMix64(seed);
    let values = sample_values(&load_packages());
    let folder = tempfile::tempdir().expect("a folder");
    let db = Db::open(folder.path()).expect("it opens");
    let indexed = db.create_collection("records", Default::default()).expect("a collection");
    let mut documents: Vec<Document> =
        (0..DOCUMENT_COUNT).map(|_| random_document(&mut rng, &values)).collect();
    documents.push(doc! {});
    let unindexed = db.create_collection("plain", Default::default()).expect("a collection");
    unindexed.insert_many(documents.clone()).expect("inserted");
    // Some records are older than the indexes, and some are newer.
    indexed.insert_many(documents.drain(..DOCUMENT_COUNT / 2)).expect("inserted");
    for (name, fields, sparse) in [
        ("one_array", &["s.t", "-s.n"][..], false),
        ("nested", &["s.p.n"], true),
        ("sparse", &["s.n", "section"], true),
        ("two_arrays", &["r.n", "tags"], false),
    ] {
        let options = IndexOptions { sparse, ..IndexOptions::default() };
        indexed.create_index(name, fields, options).expect("the index is built");
    }
    indexed.insert_many(documents).expect("inserted");
    let random_condition = |rng: &mut SplitMix64| match rng.below(4) {
        0 => GeneratedQuery::random_condition(rng, &values),
        _ => random_array_condition(rng),
    };
    let generate_query =
        |rng: &mut SplitMix64| GeneratedQuery::random_nested(rng, &random_condition, 2);
    for (collection, name) in [(&unindexed, "arrays"), (&indexed, "arrays with indexes")] {
        let sqlite = load_into_sqlite(collection);
        create_path_values_table(&sqlite);
        compare_generated_queries(collection, &sqlite, seed, name, 150, &generate_query);
        groups::compare_groups(collection, &sqlite, seed, name, &generate_query);
    }
    let report = db.verify(&Default::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}
