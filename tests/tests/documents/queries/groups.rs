//! Generated aggregations must return the same groups as SQLite: by fields and by periods, with filters, functions, sorts
//! and limits.

use blockdb::{Aggregate, Period, Timestamp, doc};

use super::*;

const GROUPED: [&str; 5] = ["section", "priority", "architecture", "source", "multi_arch"];
const NUMBERS: [&str; 2] = ["size", "installed_kib"];

/// An aggregation for BlockDB and for SQLite, and the paths of the columns in a group.
#[derive(Default)]
struct Grouping {
    wanted: Aggregate,
    columns: Vec<String>,
    paths: Vec<String>,
}

impl Grouping {
    fn by(&mut self, field: &str) {
        self.wanted.by.push(field.to_owned());
        self.columns.push(format!("json_extract(doc, '$.{field}')"));
        self.paths.push(format!("by.{field}"));
    }

    /// Adds the result of a function.
    fn value(&mut self, function: &str, field: &str) {
        let value = format!("json_extract(doc, '$.{field}')");
        let (list, sql) = match function {
            "sum" => (&mut self.wanted.sum, format!("sum({value})")),
            "min" => (&mut self.wanted.min, format!("min({value})")),
            "max" => (&mut self.wanted.max, format!("max({value})")),
            "avg" => (&mut self.wanted.avg, format!("avg({value})")),
            _ => (&mut self.wanted.distinct, format!("count(DISTINCT {value})")),
        };
        if !list.iter().any(|known| known == field) {
            list.push(field.to_owned());
            self.columns.push(sql);
            self.paths.push(format!("{function}.{field}"));
        }
    }

    fn generate(chance: &mut Chance) -> Grouping {
        let mut grouping = Grouping::default();
        for _ in 0..chance.below(3) {
            let field = *chance.pick(&GROUPED);
            if !grouping.wanted.by.iter().any(|known| known == field) {
                grouping.by(field);
            }
        }
        grouping.columns.push("count(*)".to_owned());
        grouping.paths.push("count".to_owned());
        for _ in 0..chance.below(4) {
            match *chance.pick(&["sum", "min", "max", "avg", "distinct"]) {
                function @ ("sum" | "avg") => {
                    let field = *chance.pick(&NUMBERS);
                    grouping.value(function, field);
                }
                function => {
                    let fields = [&GROUPED[..], &NUMBERS[..]].concat();
                    let field = *chance.pick(&fields);
                    grouping.value(function, field);
                }
            }
        }
        grouping
    }

    /// The SQL with the first `groups` columns as groups. Groups with equal sort values are in the order of their own values.
    fn sql(&self, groups: usize, condition: &str, sort: Option<(usize, bool)>) -> String {
        let numbers: Vec<String> = (1..=groups).map(|column| column.to_string()).collect();
        let by = match groups {
            0 => String::new(),
            _ => format!("GROUP BY {}", numbers.join(", ")),
        };
        let sorted = sort.map(|(column, descending)| {
            format!("{}{}", column + 1, if descending { " DESC" } else { "" })
        });
        let order: Vec<String> = sorted.into_iter().chain(numbers).collect();
        let order =
            if order.is_empty() { String::new() } else { format!("ORDER BY {}", order.join(", ")) };
        format!("SELECT {} FROM t WHERE {condition} {by} {order}", self.columns.join(", "))
    }

    fn rows(&self, groups: &[Document]) -> Vec<Vec<Sql>> {
        let value = |group: &Document, path: &String| {
            group.get(path).expect("whole").as_ref().map_or(Sql::Null, sql_value)
        };
        groups
            .iter()
            .map(|group| self.paths.iter().map(|path| value(group, path)).collect())
            .collect()
    }
}

fn rows(sqlite: &Connection, sql: &str, values: &[Sql]) -> Vec<Vec<Sql>> {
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
    name: &str,
    ask: Ask<'_>,
) {
    let questions =
        variable("BLOCKDB_IMAGES", if blockdb_tests::is_debug_build() { 25 } else { 200 });
    for number in 0..questions {
        let mut chance = Chance(seed.wrapping_mul(1_000_003).wrapping_add(number));
        let mut grouping = Grouping::generate(&mut chance);
        let mut condition = "1".to_owned();
        let mut bound = Vec::new();
        if chance.below(3) > 0 {
            let question = ask(&mut chance);
            grouping.wanted.filter = question.filter.as_object().expect("an object").clone();
            condition = question.sql;
            bound = question.values;
        }
        let mut sort = None;
        if chance.below(2) == 0 {
            let column = chance.below(grouping.paths.len());
            let descending = chance.below(2) == 0;
            let sign = if descending { "-" } else { "" };
            grouping.wanted.sort = vec![format!("{sign}{}", grouping.paths[column])];
            sort = Some((column, descending));
        }
        let told = format!(
            "{name}, aggregation {number} of seed {seed}: {:?}; again: BLOCKDB_SEED={seed} cargo test -p \
             blockdb-tests --test documents queries::groups",
            grouping.wanted
        );
        let sql = grouping.sql(grouping.wanted.by.len(), &condition, sort);
        let mut expected = rows(sqlite, &sql, &bound);
        let found = collection.aggregate(&grouping.wanted);
        let found = grouping.rows(&found.unwrap_or_else(|error| panic!("{error}: {told}")));
        assert_eq!(found, expected, "{told}");
        let limit = chance.below(8);
        let limited = collection.aggregate(&grouping.wanted.clone().limit(limit as u64));
        expected.truncate(limit);
        assert_eq!(grouping.rows(&limited.expect("groups")), expected, "limit {limit}, {told}");
    }
}

fn uses(collection: &Collection) -> u64 {
    collection.stats().expect("statistics").indexes.iter().map(|index| index.uses).sum()
}

#[test]
fn groups_are_those_of_sqlite_with_and_without_indexes() {
    let seed = variable("BLOCKDB_SEED", 1);
    let db = Db::open(":memory:").expect("it opens");
    let values = values_of(&packages());
    let ask = |chance: &mut Chance| Question::generate(chance, &values, 1);
    let packages = collection(&db, false);
    let sqlite = judge(&packages);
    compare_groups(&packages, &sqlite, seed, "without indexes", &ask);
    make_indexes(&packages);
    let all = ["section", "priority", "architecture", "multi_arch", "size", "source"];
    packages.create_index("all", &all, IndexOptions::default()).expect("the index is built");
    compare_groups(&packages, &sqlite, seed, "with indexes", &ask);
    assert!(uses(&packages) > 0, "indexes are used");
}

#[test]
fn groups_are_those_of_sqlite_with_columns() {
    let seed = variable("BLOCKDB_SEED", 1);
    let folder = tempfile::tempdir().expect("a folder");
    let db = super::with_small_columns(folder.path());
    let values = values_of(&packages());
    let packages = collection(&db, true);
    packages.configure(&[("columns".into(), super::FIELDS.join(",").into())]).expect("a setting");
    super::revise(&packages, seed);
    db.settle().expect("the columns are made");
    let ask = |chance: &mut Chance| Question::generate(chance, &values, 1);
    compare_groups(&packages, &judge(&packages), seed, "with columns", &ask);
}

#[test]
fn periods_are_those_of_sqlite() {
    let seed = variable("BLOCKDB_SEED", 1);
    let mut chance = Chance(seed);
    let db = Db::open(":memory:").expect("it opens");
    let sales = db.create_collection("sales", Default::default()).expect("a collection");
    let sqlite = Connection::open_in_memory().expect("SQLite opens");
    sqlite.execute_batch("CREATE TABLE t (at INTEGER, cents)").expect("SQLite answers");
    let documents: Vec<Document> = (0..500)
        .map(|_| {
            // From 1969 to 2032. Quarters have an exact sum.
            let at = chance.below(63 * 365 * 86_400) as i64 - 365 * 86_400;
            let at = (chance.below(20) > 0).then_some(at);
            let quarters = chance.below(4000) as f64 / 4.0;
            let cents = match chance.below(3) {
                0 => Value::Float(quarters),
                _ => Value::Int(quarters as i64),
            };
            sqlite
                .execute("INSERT INTO t VALUES (?, ?)", params![at, sql_value(&cents)])
                .expect("SQLite takes it");
            let time = at.map(|at| Timestamp::from_micros(at * 1_000_000));
            doc! { "at": time, "cents": cents }
        })
        .collect();
    sales.insert_many(documents).expect("inserted");
    // SQLite knows no time zones. Since 1996, summer time in Zurich is between the last Sundays of March and October.
    let sunday = |month: &str| {
        format!("unixepoch(strftime('%Y', at, 'unixepoch') || '-{month}-25 01:00', 'weekday 0')")
    };
    let zurich = format!("(1 + (at >= {} AND at < {}))", sunday("03"), sunday("10"));
    let since_1996 = 820_454_400;
    for (zone, hours, since) in [
        ("UTC", "0", None),
        ("Etc/GMT-5", "5", None),
        ("Etc/GMT+8", "-8", None),
        ("Europe/Zurich", zurich.as_str(), Some(since_1996)),
    ] {
        let local = format!("at + {hours} * 3600, 'unixepoch'");
        let offset = format!("printf('%+03d:00', {hours})");
        let condition = since.map_or("1".to_owned(), |since| format!("at >= {since}"));
        let filter = since.map_or(doc! {}, |since| {
            doc! { "at": { "$gte": Timestamp::from_micros(since * 1_000_000) } }
        });
        for (period, text) in [
            (Period::Hour, format!("strftime('%Y-%m-%dT%H:00:00', {local}) || {offset}")),
            (Period::Day, format!("date({local})")),
            (Period::Week, format!("date({local}, 'weekday 0', '-6 days')")),
            (Period::Month, format!("strftime('%Y-%m', {local})")),
            (Period::Year, format!("strftime('%Y', {local})")),
        ] {
            let wanted = Aggregate::new().per(period).time("at").time_zone(zone).sum("cents");
            let wanted = wanted.filter(filter.to_object());
            let paths = ["time", "count", "sum.cents"].map(str::to_owned).to_vec();
            let grouping = Grouping { wanted, paths, columns: Vec::new() };
            let sql = format!(
                "SELECT {text}, count(*), sum(cents) FROM t WHERE {condition} GROUP BY 1 ORDER BY 1"
            );
            let found = sales.aggregate(&grouping.wanted).expect("groups");
            let expected = rows(&sqlite, &sql, &[]);
            assert_eq!(grouping.rows(&found), expected, "{period:?} in {zone}, seed {seed}");
        }
    }
}
