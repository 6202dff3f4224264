//! Generated aggregations must return the same groups as SQLite: by fields and by periods, with filters, functions, sorts
//! and limits.

use blockdb::{Aggregate, Period, Timestamp, doc};

use super::*;

const GROUP_BY_FIELDS: [&str; 5] = ["section", "priority", "architecture", "source", "multi_arch"];
const NUMERIC_FIELDS: [&str; 2] = ["size", "installed_kib"];

/// An aggregation for BlockDB and for SQLite, and the paths of the columns in a group.
#[derive(Default)]
struct AggregationCase {
    query: Aggregate,
    sql_columns: Vec<String>,
    result_paths: Vec<String>,
}

impl AggregationCase {
    fn add_group_by(&mut self, field: &str) {
        self.query.by.push(field.to_owned());
        self.sql_columns.push(format!("json_extract(doc, '$.{field}')"));
        self.result_paths.push(format!("by.{field}"));
    }

    /// Adds the result of a function.
    fn add_function(&mut self, function: &str, field: &str) {
        let value = format!("json_extract(doc, '$.{field}')");
        let (list, sql) = match function {
            "sum" => (&mut self.query.sum, format!("sum({value})")),
            "min" => (&mut self.query.min, format!("min({value})")),
            "max" => (&mut self.query.max, format!("max({value})")),
            "avg" => (&mut self.query.avg, format!("avg({value})")),
            _ => (&mut self.query.distinct, format!("count(DISTINCT {value})")),
        };
        if !list.iter().any(|known| known == field) {
            list.push(field.to_owned());
            self.sql_columns.push(sql);
            self.result_paths.push(format!("{function}.{field}"));
        }
    }

    fn generate(rng: &mut SplitMix64) -> AggregationCase {
        let mut case = AggregationCase::default();
        for _ in 0..rng.below(3) {
            let field = *rng.pick(&GROUP_BY_FIELDS);
            if !case.query.by.iter().any(|known| known == field) {
                case.add_group_by(field);
            }
        }
        case.sql_columns.push("count(*)".to_owned());
        case.result_paths.push("count".to_owned());
        for _ in 0..rng.below(4) {
            match *rng.pick(&["sum", "min", "max", "avg", "distinct"]) {
                function @ ("sum" | "avg") => {
                    let field = *rng.pick(&NUMERIC_FIELDS);
                    case.add_function(function, field);
                }
                function => {
                    let fields = [&GROUP_BY_FIELDS[..], &NUMERIC_FIELDS[..]].concat();
                    let field = *rng.pick(&fields);
                    case.add_function(function, field);
                }
            }
        }
        case
    }

    /// The SQL with the first `group_column_count` columns as groups. Groups with equal sort values are in the order of their own values.
    fn to_sql(
        &self,
        group_column_count: usize,
        condition: &str,
        sort: Option<(usize, bool)>,
    ) -> String {
        let column_numbers: Vec<String> =
            (1..=group_column_count).map(|column| column.to_string()).collect();
        let group_by = match group_column_count {
            0 => String::new(),
            _ => format!("GROUP BY {}", column_numbers.join(", ")),
        };
        let sort_term = sort.map(|(column, descending)| {
            format!("{}{}", column + 1, if descending { " DESC" } else { "" })
        });
        let order: Vec<String> = sort_term.into_iter().chain(column_numbers).collect();
        let order =
            if order.is_empty() { String::new() } else { format!("ORDER BY {}", order.join(", ")) };
        format!(
            "SELECT {} FROM t WHERE {condition} {group_by} {order}",
            self.sql_columns.join(", ")
        )
    }

    fn groups_to_rows(&self, groups: &[Document]) -> Vec<Vec<Sql>> {
        let value = |group: &Document, path: &String| {
            group.get(path).expect("whole").as_ref().map_or(Sql::Null, sql_value)
        };
        groups
            .iter()
            .map(|group| self.result_paths.iter().map(|path| value(group, path)).collect())
            .collect()
    }
}

fn sqlite_rows(sqlite: &Connection, sql: &str, values: &[Sql]) -> Vec<Vec<Sql>> {
    let mut statement = sqlite.prepare(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
    let columns = statement.column_count();
    let rows = statement
        .query_map(rusqlite::params_from_iter(values), |row| {
            (0..columns).map(|column| row.get(column)).collect()
        })
        .expect("SQLite answers");
    rows.collect::<Result<_, _>>().expect("rows")
}

pub(super) fn compare_groups(
    collection: &Collection,
    sqlite: &Connection,
    seed: u64,
    case_name: &str,
    generate_query: QueryGenerator<'_>,
) {
    // `BLOCKDB_IMAGES` overrides the number of generated queries.
    let query_count =
        env_number("BLOCKDB_IMAGES", if blockdb_tests::is_debug_build() { 25 } else { 200 });
    for number in 0..query_count {
        let mut rng = SplitMix64(seed.wrapping_mul(1_000_003).wrapping_add(number));
        let mut case = AggregationCase::generate(&mut rng);
        let mut condition = "1".to_owned();
        let mut sql_params = Vec::new();
        if rng.below(3) > 0 {
            let filter_case = generate_query(&mut rng);
            case.query.filter = filter_case.filter.as_object().expect("an object").clone();
            condition = filter_case.sql;
            sql_params = filter_case.sql_params;
        }
        let mut sort = None;
        if rng.below(2) == 0 {
            let column = rng.below(case.result_paths.len());
            let descending = rng.below(2) == 0;
            let sign = if descending { "-" } else { "" };
            case.query.sort = vec![format!("{sign}{}", case.result_paths[column])];
            sort = Some((column, descending));
        }
        let context = format!(
            "{case_name}, aggregation {number} of seed {seed}: {:?}; again: BLOCKDB_SEED={seed} cargo test -p \
             blockdb-tests --test documents queries::groups",
            case.query
        );
        let sql = case.to_sql(case.query.by.len(), &condition, sort);
        let mut expected = sqlite_rows(sqlite, &sql, &sql_params);
        let found = collection.aggregate(&case.query);
        let found =
            case.groups_to_rows(&found.unwrap_or_else(|error| panic!("{error}: {context}")));
        assert_eq!(found, expected, "{context}");
        let limit = rng.below(8);
        let limited = collection.aggregate(&case.query.clone().limit(limit as u64));
        expected.truncate(limit);
        assert_eq!(
            case.groups_to_rows(&limited.expect("groups")),
            expected,
            "limit {limit}, {context}"
        );
    }
}

fn index_use_count(collection: &Collection) -> u64 {
    collection.stats().expect("statistics").indexes.iter().map(|index| index.uses).sum()
}

#[test]
fn groups_are_those_of_sqlite_with_and_without_indexes() {
    let seed = env_number("BLOCKDB_SEED", 1);
    let db = Db::open(":memory:").expect("it opens");
    let values = sample_values(&load_packages());
    let generate_query = |rng: &mut SplitMix64| GeneratedQuery::generate(rng, &values, 1);
    let packages = create_packages_collection(&db, false);
    let sqlite = load_into_sqlite(&packages);
    compare_groups(&packages, &sqlite, seed, "without indexes", &generate_query);
    create_package_indexes(&packages);
    let all = ["section", "priority", "architecture", "multi_arch", "size", "source"];
    packages.create_index("all", &all, IndexOptions::default()).expect("the index is built");
    compare_groups(&packages, &sqlite, seed, "with indexes", &generate_query);
    assert!(index_use_count(&packages) > 0, "indexes are used");
}

#[test]
fn groups_are_those_of_sqlite_with_columns() {
    let seed = env_number("BLOCKDB_SEED", 1);
    let folder = tempfile::tempdir().expect("a folder");
    let db = super::open_db_with_small_segments(folder.path());
    let values = sample_values(&load_packages());
    let packages = create_packages_collection(&db, true);
    packages
        .configure(&[("columns".into(), super::FILTERED_FIELDS.join(",").into())])
        .expect("a setting");
    super::put_random_revisions(&packages, seed);
    // Waits until no background work is left, which includes writing the column files.
    db.wait_until_idle().expect("the columns are made");
    let generate_query = |rng: &mut SplitMix64| GeneratedQuery::generate(rng, &values, 1);
    compare_groups(&packages, &load_into_sqlite(&packages), seed, "with columns", &generate_query);
}

#[test]
fn periods_are_those_of_sqlite() {
    let seed = env_number("BLOCKDB_SEED", 1);
    let mut rng = SplitMix64(seed);
    let db = Db::open(":memory:").expect("it opens");
    let sales = db.create_collection("sales", Default::default()).expect("a collection");
    let sqlite = Connection::open_in_memory().expect("SQLite opens");
    sqlite.execute_batch("CREATE TABLE t (at INTEGER, cents)").expect("SQLite answers");
    let documents: Vec<Document> = (0..500)
        .map(|_| {
            // From 1969 to 2032. Quarters have an exact sum.
            let unix_seconds = rng.below(63 * 365 * 86_400) as i64 - 365 * 86_400;
            let unix_seconds = (rng.below(20) > 0).then_some(unix_seconds);
            let quarters = rng.below(4000) as f64 / 4.0;
            let cents = match rng.below(3) {
                0 => Value::Float(quarters),
                _ => Value::Int(quarters as i64),
            };
            sqlite
                .execute("INSERT INTO t VALUES (?, ?)", params![unix_seconds, sql_value(&cents)])
                .expect("SQLite takes it");
            let time =
                unix_seconds.map(|unix_seconds| Timestamp::from_micros(unix_seconds * 1_000_000));
            doc! { "at": time, "cents": cents }
        })
        .collect();
    sales.insert_many(documents).expect("inserted");
    // SQLite knows no time zones. Since 1996, summer time in Zurich is between the last Sundays of March and October.
    let last_sunday_sql = |month: &str| {
        format!("unixepoch(strftime('%Y', at, 'unixepoch') || '-{month}-25 01:00', 'weekday 0')")
    };
    let zurich_offset_hours_sql =
        format!("(1 + (at >= {} AND at < {}))", last_sunday_sql("03"), last_sunday_sql("10"));
    let start_of_1996_unix_seconds = 820_454_400;
    for (zone, offset_hours_sql, since) in [
        ("UTC", "0", None),
        ("Etc/GMT-5", "5", None),
        ("Etc/GMT+8", "-8", None),
        ("Europe/Zurich", zurich_offset_hours_sql.as_str(), Some(start_of_1996_unix_seconds)),
    ] {
        let local_time_sql = format!("at + {offset_hours_sql} * 3600, 'unixepoch'");
        let offset_suffix_sql = format!("printf('%+03d:00', {offset_hours_sql})");
        let condition = since.map_or("1".to_owned(), |since| format!("at >= {since}"));
        let filter = since.map_or(doc! {}, |since| {
            doc! { "at": { "$gte": Timestamp::from_micros(since * 1_000_000) } }
        });
        for (period, period_sql) in [
            (
                Period::Hour,
                format!("strftime('%Y-%m-%dT%H:00:00', {local_time_sql}) || {offset_suffix_sql}"),
            ),
            (Period::Day, format!("date({local_time_sql})")),
            (Period::Week, format!("date({local_time_sql}, 'weekday 0', '-6 days')")),
            (Period::Month, format!("strftime('%Y-%m', {local_time_sql})")),
            (Period::Year, format!("strftime('%Y', {local_time_sql})")),
        ] {
            let query = Aggregate::new().per(period).time("at").time_zone(zone).sum("cents");
            let query = query.filter(filter.to_object());
            let paths = ["time", "count", "sum.cents"].map(str::to_owned).to_vec();
            let case = AggregationCase { query, result_paths: paths, sql_columns: Vec::new() };
            let sql = format!(
                "SELECT {period_sql}, count(*), sum(cents) FROM t WHERE {condition} GROUP BY 1 ORDER BY 1"
            );
            let found = sales.aggregate(&case.query).expect("groups");
            let expected = sqlite_rows(&sqlite, &sql, &[]);
            assert_eq!(case.groups_to_rows(&found), expected, "{period:?} in {zone}, seed {seed}");
        }
    }
}
