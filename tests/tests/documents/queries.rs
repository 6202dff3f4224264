//! Generated filters, sorts and limits must give the same results as SQLite over the same JSON. This is tested without
//! indexes, with every kind of index, with columns, and with several revisions of a key, of which only the newest counts. The records
//! are Debian packages: the project's sample, or all packages of a file with `BLOCKDB_PACKAGES=FILE`. `BLOCKDB_SEED`
//! and `BLOCKDB_IMAGES` (the number of queries) repeat a run.

#![allow(clippy::disallowed_methods)] // SQLite and the input are outside the engine.

mod amounts;
mod arrays;
mod as_of;
mod defaults;
mod field_names;
mod groups;
mod provenance;
mod skipped_values;
mod upgrade;
mod words;

use std::collections::BTreeMap;
use std::path::Path;

use blockdb::{
    Collection, CollectionOptions, Db, Document, IndexOptions, Object, Options, Tuning, Value, doc,
};
use blockdb_tests::packages::load_packages;
use rusqlite::types::Value as Sql;
use rusqlite::{Connection, params};

const FILTERED_FIELDS: [&str; 8] = [
    "section",
    "priority",
    "architecture",
    "source",
    "multi_arch",
    "size",
    "installed_kib",
    "tags",
];

fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Deterministic random numbers (SplitMix64).
struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound as u64) as usize
    }

    fn pick<'a, T>(&mut self, choices: &'a [T]) -> &'a T {
        &choices[self.below(choices.len())]
    }
}

/// A filter, as a BlockDB filter and as SQL.
struct GeneratedQuery {
    filter: Value,
    sql: String,
    sql_params: Vec<Sql>,
}

/// Generates a filter.
type QueryGenerator<'a> = &'a dyn Fn(&mut SplitMix64) -> GeneratedQuery;

fn single_field_object(name: &str, value: impl Into<Value>) -> Value {
    let mut object = Object::new();
    object.insert(name, value);
    Value::Object(object)
}

fn sql_value(value: &Value) -> Sql {
    match value {
        Value::Int(number) => Sql::Integer(*number),
        Value::Float(number) => Sql::Real(*number),
        Value::String(text) => Sql::Text(text.clone()),
        _ => Sql::Null,
    }
}

/// Values that occur in the documents, by field.
type SampleValues = BTreeMap<&'static str, Vec<Value>>;

fn sample_values(packages: &[(String, Document)]) -> SampleValues {
    let mut values = SampleValues::new();
    for (index, (_, document)) in packages.iter().enumerate() {
        for field in FILTERED_FIELDS.iter().filter(|_| index % 7 == 0) {
            let found = match document.get(field).expect("whole") {
                Some(Value::Array(elements)) => elements,
                Some(value) => vec![value],
                None => Vec::new(),
            };
            values.entry(field).or_default().extend(found);
        }
    }
    values
}

impl GeneratedQuery {
    /// One condition on one field.
    fn random_condition(rng: &mut SplitMix64, values: &SampleValues) -> GeneratedQuery {
        let field = *rng.pick(&FILTERED_FIELDS);
        let value = rng.pick(&values[field]).clone();
        let is_text = matches!(value, Value::String(_));
        let path = format!("'$.{field}'");
        // The value, or each element of an array, as rows of (v, t).
        let rows = match field {
            "tags" => format!("(SELECT e.value AS v, e.type AS t FROM json_each(doc, {path}) e)"),
            _ => format!("(SELECT json_extract(doc, {path}) AS v, json_type(doc, {path}) AS t)"),
        };
        let type_check_sql = if is_text { "t = 'text'" } else { "t IN ('integer', 'real')" };
        let exists_sql =
            |test: &str| format!("EXISTS (SELECT 1 FROM {rows} WHERE {type_check_sql} AND {test})");
        let field_query = |filter: Value, sql: String, values: Vec<Sql>| GeneratedQuery {
            filter: single_field_object(field, filter),
            sql,
            sql_params: values,
        };
        let sql_param = sql_value(&value);
        match rng.below(12) {
            0 | 1 => field_query(value, exists_sql("v = ?"), vec![sql_param]),
            2 => field_query(
                single_field_object("$ne", value),
                format!("NOT {}", exists_sql("v = ?")),
                vec![sql_param],
            ),
            operator @ 3..=6 => {
                let (name, sql_operator) =
                    [("$gt", ">"), ("$gte", ">="), ("$lt", "<"), ("$lte", "<=")][operator - 3];
                field_query(
                    single_field_object(name, value),
                    exists_sql(&format!("v {sql_operator} ?")),
                    vec![sql_param],
                )
            }
            7 => {
                let mut range = Object::new();
                let other = rng.pick(&values[field]).clone();
                let bounds = vec![sql_param, sql_value(&other)];
                range.insert("$gte", value);
                range.insert("$lt", other);
                let sql = format!("({} AND {})", exists_sql("v >= ?"), exists_sql("v < ?"));
                field_query(Value::Object(range), sql, bounds)
            }
            operator @ (8 | 9) => {
                let listed: Vec<Value> = (0..3).map(|_| rng.pick(&values[field]).clone()).collect();
                let sql_params = listed.iter().map(sql_value).collect();
                let match_sql = exists_sql("v IN (?, ?, ?)");
                match operator {
                    8 => field_query(
                        single_field_object("$in", Value::Array(listed)),
                        match_sql,
                        sql_params,
                    ),
                    _ => field_query(
                        single_field_object("$nin", Value::Array(listed)),
                        format!("NOT {match_sql}"),
                        sql_params,
                    ),
                }
            }
            10 if is_text => {
                let prefix: String = value.as_str().expect("text").chars().take(3).collect();
                let prefix_param = [Sql::Text(prefix.clone())];
                let match_sql = exists_sql("substr(v, 1, length(?1)) = ?1").replace("?1", "?");
                let sql_params =
                    prefix_param.iter().cloned().chain(prefix_param.iter().cloned()).collect();
                field_query(single_field_object("$prefix", prefix), match_sql, sql_params)
            }
            _ => {
                let exists = rng.below(2) == 0;
                let sql = format!("coalesce(json_type(doc, {path}), 'null') <> 'null'");
                let sql = if exists { sql } else { format!("NOT {sql}") };
                field_query(single_field_object("$exists", exists), sql, Vec::new())
            }
        }
    }

    /// Returns conditions nested up to `depth`.
    fn generate(rng: &mut SplitMix64, values: &SampleValues, depth: usize) -> GeneratedQuery {
        GeneratedQuery::random_nested(
            rng,
            &|rng| GeneratedQuery::random_condition(rng, values),
            depth,
        )
    }

    /// Combines the conditions that `condition` returns.
    fn random_nested(
        rng: &mut SplitMix64,
        condition: QueryGenerator<'_>,
        depth: usize,
    ) -> GeneratedQuery {
        if depth == 0 || rng.below(3) == 0 {
            return condition(rng);
        }
        if rng.below(5) == 0 {
            let inner = GeneratedQuery::random_nested(rng, condition, depth - 1);
            let sql = format!("NOT ({})", inner.sql);
            return GeneratedQuery {
                filter: single_field_object("$not", inner.filter),
                sql,
                sql_params: inner.sql_params,
            };
        }
        let parts: Vec<GeneratedQuery> = (0..2 + rng.below(2))
            .map(|_| GeneratedQuery::random_nested(rng, condition, depth - 1))
            .collect();
        let (name, sql_separator) =
            *rng.pick(&[("$and", " AND "), ("$and", " AND "), ("$or", " OR ")]);
        let sql: Vec<String> = parts.iter().map(|part| format!("({})", part.sql)).collect();
        GeneratedQuery {
            sql: sql.join(sql_separator),
            sql_params: parts.iter().flat_map(|part| part.sql_params.clone()).collect(),
            filter: single_field_object(
                name,
                Value::Array(parts.into_iter().map(|p| p.filter).collect()),
            ),
        }
    }
}

/// Returns a sort order for both databases, or empty ones.
fn random_sort(rng: &mut SplitMix64) -> (Vec<String>, String) {
    let names = ["section", "size", "installed_kib", "source", "$key", "$seq"];
    let mut fields: Vec<String> = Vec::new();
    let mut sql: Vec<String> = Vec::new();
    for _ in 0..rng.below(3) {
        let name = *rng.pick(&names);
        if fields.iter().any(|field| field.trim_start_matches('-') == name) {
            continue;
        }
        let descending = rng.below(2) == 0;
        let column = match name {
            "$key" => "key".to_owned(),
            "$seq" => "seq".to_owned(),
            field => format!("json_extract(doc, '$.{field}')"),
        };
        fields.push(format!("{}{name}", if descending { "-" } else { "" }));
        sql.push(format!("{column}{}", if descending { " DESC" } else { "" }));
    }
    sql.push("seq".to_owned());
    (fields, sql.join(", "))
}

/// Loads the newest revision of each key into SQLite, with its sequence number.
fn load_into_sqlite(collection: &Collection) -> Connection {
    let sqlite = Connection::open_in_memory().expect("SQLite opens");
    sqlite
        .execute_batch("CREATE TABLE t (key TEXT PRIMARY KEY, seq INTEGER, doc TEXT)")
        .expect("SQLite answers");
    sqlite.execute_batch("BEGIN").expect("SQLite answers");
    for record in collection.revisions(None, None).expect("changes") {
        let record = record.expect("a record");
        sqlite
            .prepare_cached("INSERT OR REPLACE INTO t VALUES (?, ?, ?)")
            .and_then(|mut insert| {
                let seq = record.seq as i64;
                let json = record.document.to_json();
                insert.execute(params![record.key, seq, json])
            })
            .expect("SQLite takes it");
    }
    sqlite.execute_batch("COMMIT").expect("SQLite answers");
    sqlite
}

fn sqlite_keys(sqlite: &Connection, query: &GeneratedQuery, order: &str) -> Vec<String> {
    let sql = format!("SELECT key FROM t WHERE {} ORDER BY {order}", query.sql);
    let mut statement = sqlite.prepare(&sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
    let values = rusqlite::params_from_iter(query.sql_params.iter());
    let rows = statement.query_map(values, |row| row.get(0)).expect("SQLite answers");
    rows.collect::<Result<_, _>>().expect("rows")
}

/// Compares the results of both databases: complete, with a limit, counted, and page by page.
fn compare_with_sqlite(collection: &Collection, sqlite: &Connection, seed: u64, case_name: &str) {
    let documents: Vec<(String, Document)> = load_packages();
    let values = sample_values(&documents);
    let is_indexed = !collection.indexes().expect("indexes").is_empty();
    // Without indexes each query reads all records several times.
    let default_query_count = match (blockdb_tests::is_debug_build(), is_indexed) {
        (true, true) => 30,
        (true, false) => 15,
        (false, _) => 200,
    };
    compare_generated_queries(collection, sqlite, seed, case_name, default_query_count, &|rng| {
        GeneratedQuery::generate(rng, &values, 2)
    });
}

/// Compares the results of `default_query_count` filters from `generate`.
fn compare_generated_queries(
    collection: &Collection,
    sqlite: &Connection,
    seed: u64,
    case_name: &str,
    default_query_count: u64,
    generate: QueryGenerator<'_>,
) {
    let is_indexed = !collection.indexes().expect("indexes").is_empty();
    let query_count = env_number("BLOCKDB_IMAGES", default_query_count);
    let mut indexed_count = 0;
    for number in 0..query_count {
        let mut rng = SplitMix64(seed.wrapping_mul(1_000_003).wrapping_add(number));
        let query = generate(&mut rng);
        let (fields, order_by_sql) = random_sort(&mut rng);
        let limit = 1 + rng.below(60);
        let filter = query.filter.as_object().expect("an object").clone();
        let describe = || {
            format!(
                "{case_name}, question {number} of seed {seed}: {} sorted by {fields:?}, limit {limit}; \
                 again: BLOCKDB_SEED={seed} cargo test -p blockdb-tests --test documents queries::",
                Document::from_value(&filter).expect("encodes").to_json()
            )
        };
        let expected = sqlite_keys(sqlite, &query, &order_by_sql);
        let find = || {
            let find =
                collection.find(filter.clone()).unwrap_or_else(|e| panic!("{e}: {}", describe()));
            find.sort_by(&fields).expect("a sort")
        };
        let keys = |records: Vec<blockdb::Record>| -> Vec<String> {
            records.into_iter().map(|record| record.key).collect()
        };
        let mut found = keys(find().all().unwrap_or_else(|e| panic!("{e}: {}", describe())));
        let mut limited = keys(find().limit(limit as u64).all().expect("an answer"));
        let mut expected_limited = expected[..limit.min(expected.len())].to_vec();
        let mut expected_all = expected.clone();
        if fields.is_empty() {
            assert!(limited.iter().all(|key| expected.contains(key)), "{}", describe());
            assert_eq!(limited.len(), expected_limited.len(), "{}", describe());
            for list in [&mut found, &mut limited, &mut expected_limited, &mut expected_all] {
                list.sort();
            }
        } else {
            assert_eq!(limited, expected_limited, "{}", describe());
        }
        assert_eq!(found, expected_all, "{}", describe());
        assert_eq!(find().count().expect("a count"), expected.len() as u64, "{}", describe());
        if number.is_multiple_of(4) {
            let mut paged = Vec::new();
            let mut cursor = None;
            // Without an index each page reads all records. Large results therefore use larger pages.
            let size = limit.max(expected.len() / 20).min(1000) as u64;
            loop {
                let page = find().page(size, cursor.as_deref()).expect("a page");
                paged.extend(keys(page.records));
                cursor = page.next_cursor;
                if cursor.is_none() {
                    break;
                }
            }
            if fields.is_empty() {
                paged.sort();
            }
            assert_eq!(paged, expected_all, "paged, {}", describe());
        }
        indexed_count +=
            u64::from(find().limit(limit as u64).explain().expect("a plan").index.is_some());
    }
    println!(
        "{case_name}: {query_count} questions of seed {seed}, {indexed_count} answered by an index"
    );
    assert_eq!(
        indexed_count > query_count / 20,
        is_indexed,
        "indexes are used where there are some"
    );
}

fn create_package_indexes(collection: &Collection) {
    let unique = IndexOptions { unique: true, ..IndexOptions::default() };
    let sparse = IndexOptions { sparse: true, ..IndexOptions::default() };
    let plain = IndexOptions::default();
    let create_index = |name: &str, fields: &[&str], options: &IndexOptions| {
        collection.create_index(name, fields, options.clone()).expect("the index is built");
    };
    create_index("by_name", &["name", "architecture"], &unique);
    create_index("by_section", &["section", "-size"], &plain);
    create_index("by_multi_arch", &["multi_arch"], &sparse);
    create_index("by_tag", &["tags"], &plain);
    create_index("by_source", &["source", "installed_kib"], &plain);
    create_index("by_size", &["size"], &plain);
}

fn create_packages_collection(db: &Db, has_revisions: bool) -> Collection {
    let options = CollectionOptions::new().key_field("name").revisions(has_revisions);
    let collection = db.create_collection("packages", options).expect("a collection");
    collection
        .insert_many(load_packages().into_iter().map(|(_, document)| document))
        .expect("inserted");
    collection
}

/// Gives some packages the values of others, in further revisions.
fn put_random_revisions(packages: &Collection, seed: u64) {
    let mut rng = SplitMix64(seed);
    let documents = blockdb_tests::packages::load_packages();
    for _ in 0..documents.len() / 2 {
        let (key, document) = rng.pick(&documents);
        let mut changed = document.to_object();
        let (_, other) = rng.pick(&documents);
        for field in ["section", "size", "tags", "source", "multi_arch"] {
            match other.get(field).expect("whole") {
                Some(value) => drop(changed.insert(field, value)),
                None => drop(changed.remove(field)),
            }
        }
        let document = Document::from_value(&changed).expect("encodes");
        packages.put(key, document, None).expect("a further revision");
    }
}

/// Opens a database in which some hundred records are enough for several column files.
fn open_db_with_small_segments(folder: &Path) -> Db {
    let tuning = Tuning { ledger_segment_bytes: 32 << 10, ..Tuning::for_memory(64 << 20) };
    Options::new().tuning(tuning).open(folder.join("db")).expect("it opens")
}

#[test]
fn queries_answer_as_sqlite_does_with_and_without_indexes() {
    let seed = env_number("BLOCKDB_SEED", 1);
    let folder = tempfile::tempdir().expect("a folder");
    let db = Db::open(folder.path().join("db")).expect("it opens");
    let packages = create_packages_collection(&db, false);
    let sqlite = load_into_sqlite(&packages);
    compare_with_sqlite(&packages, &sqlite, seed, "without indexes");
    create_package_indexes(&packages);
    compare_with_sqlite(&packages, &sqlite, seed, "with indexes");
    db.close().expect("it closes");

    let db = Db::open(folder.path().join("db")).expect("it opens again");
    compare_with_sqlite(&db.collection("packages"), &sqlite, seed + 1, "after reopening");
    let report = db.verify(&Default::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}

#[test]
fn queries_see_the_newest_revisions_alone_as_sqlite_does() {
    let seed = env_number("BLOCKDB_SEED", 1);
    let folder = tempfile::tempdir().expect("a folder");
    let db = Db::open(folder.path().join("db")).expect("it opens");
    let packages = create_packages_collection(&db, true);
    create_package_indexes(&packages);
    put_random_revisions(&packages, seed);
    let sqlite = load_into_sqlite(&packages);
    compare_with_sqlite(&packages, &sqlite, seed, "with revisions");
}

#[test]
fn queries_answer_as_sqlite_does_with_columns() {
    let seed = env_number("BLOCKDB_SEED", 1);
    let folder = tempfile::tempdir().expect("a folder");
    let db = open_db_with_small_segments(folder.path());
    let packages = create_packages_collection(&db, true);
    packages.configure(&[("columns".into(), FILTERED_FIELDS.join(",").into())]).expect("a setting");
    put_random_revisions(&packages, seed);
    // Waits until no background work is left, which includes writing the column files.
    db.wait_until_idle().expect("the columns are made");
    let plan =
        packages.find(doc! { "section": "none" }).and_then(|it| it.explain()).expect("a plan");
    assert_eq!(plan.plan["columns"], serde_json::json!(["section"]));
    let sqlite = load_into_sqlite(&packages);
    compare_with_sqlite(&packages, &sqlite, seed, "with columns");
    let report = db.verify(&Default::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}
