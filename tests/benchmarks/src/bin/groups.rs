//! Compares aggregation in BlockDB, SQLite and DuckDB: groups one million records by one field, with and without an index,
//! and asks other ordinary questions.
//! All of them have the same records in one run, and must return the same groups.
//!
//! ```console
//! $ pip install duckdb    # without it, only BlockDB and SQLite are measured
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --bin groups [RECORDS]
//! ```

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use blockdb::{Aggregate, Collection, Db, Document, Period, Timestamp, Value, doc};
use rusqlite::{Connection, params};

/// The allocator of the command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USERS: u64 = 10_000;
/// The times of the records are in the year after this second, which is the start of 2025.
const START_S: i64 = 1_735_689_600;
const PAD: &str = "some words that make the document as long as documents are in practice, about two \
                   hundred bytes and a few more, none of which is grouped";
/// Each question is asked this many times, and the fastest counts.
const ROUNDS: usize = 3;

/// What is asked: a title, the groups of BlockDB, the same in SQL, and the index that helps.
struct Question {
    title: &'static str,
    groups: Aggregate,
    sql: String,
    /// The columns of the SQL, as paths in a group.
    columns: &'static [&'static str],
    index: Option<&'static str>,
}

/// `month` is the SQL for the month of the column `at_s`, which differs between SQLite and DuckDB.
fn questions(month: &str) -> Vec<Question> {
    let question = |title, groups, sql: &str, columns, index| Question {
        title,
        groups,
        sql: sql.to_owned(),
        columns,
        index,
    };
    let by = |field| Aggregate::new().by(field);
    let per_user = "SELECT user, count(*) FROM t GROUP BY 1 ORDER BY 1";
    vec![
        question(
            "count and sum per state",
            by("state").sum("cents"),
            "SELECT state, count(*), sum(cents) FROM t GROUP BY 1 ORDER BY 1",
            &["by.state", "count", "sum.cents"],
            None,
        ),
        question("count per user", by("user"), per_user, &["by.user", "count"], None),
        question(
            "the ten users who paid most",
            by("user")
                .filter(doc! { "state": "paid" }.to_object())
                .sum("cents")
                .sort("-sum.cents")
                .limit(10),
            "SELECT user, sum(cents) FROM t WHERE state = 'paid' GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
            &["by.user", "sum.cents"],
            None,
        ),
        question(
            "different users per state",
            by("state").distinct("user"),
            "SELECT state, count(DISTINCT user) FROM t GROUP BY 1 ORDER BY 1",
            &["by.state", "distinct.user"],
            None,
        ),
        question(
            "sum per month",
            Aggregate::new().per(Period::Month).time("at").sum("cents"),
            &format!("SELECT {month}, sum(cents) FROM t GROUP BY 1 ORDER BY 1"),
            &["time", "sum.cents"],
            None,
        ),
        question(
            "count per state, index on state",
            by("state"),
            "SELECT state, count(*) FROM t GROUP BY 1 ORDER BY 1",
            &["by.state", "count"],
            Some("state"),
        ),
        question(
            "count per user, index on user",
            by("user"),
            per_user,
            &["by.user", "count"],
            Some("user"),
        ),
        question(
            "highest amount, index on cents",
            Aggregate::new().max("cents"),
            "SELECT max(cents) FROM t",
            &["max.cents"],
            Some("cents"),
        ),
    ]
}

/// User, state, amount, and time in seconds.
fn fields(number: u64) -> (String, &'static str, i64, i64) {
    let scattered = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20;
    // Each field uses other digits. Otherwise all records of a user would have one state.
    let (user, rest) = (scattered % USERS, scattered / USERS);
    let state = ["new", "paid", "sent", "done"][(rest % 4) as usize];
    let at_s = START_S + (number * 31 % (365 * 86_400)) as i64;
    (format!("u{user:05}"), state, (rest / 4 % 1_000_000) as i64, at_s)
}

fn load(db: &Db, records: u64) -> Result<Collection> {
    let collection = db.create_collection("t", Default::default())?;
    collection.insert_many((0..records).map(|number| {
        let (user, state, cents, at_s) = fields(number);
        let at = Timestamp::from_micros(at_s * 1_000_000);
        doc! { "user": user, "state": state, "cents": cents, "at": at, "pad": PAD }
    }))?;
    db.settle()?;
    Ok(collection)
}

fn load_sqlite(path: &Path, records: u64) -> Result<Connection> {
    let mut sqlite = Connection::open(path)?;
    sqlite.pragma_update(None, "cache_size", -(256 << 10))?;
    sqlite.execute_batch(
        "CREATE TABLE t (user TEXT, state TEXT, cents INTEGER, at_s INTEGER, pad TEXT)",
    )?;
    let transaction = sqlite.transaction()?;
    {
        let mut insert = transaction.prepare("INSERT INTO t VALUES (?1, ?2, ?3, ?4, ?5)")?;
        for number in 0..records {
            let (user, state, cents, at_s) = fields(number);
            insert.execute(params![user, state, cents, at_s, PAD])?;
        }
    }
    transaction.commit()?;
    Ok(sqlite)
}

/// Returns the shortest time in milliseconds, and the last result.
fn measure<T>(mut ask: impl FnMut() -> Result<T>) -> Result<(f64, T)> {
    let mut best = f64::INFINITY;
    let mut last = None;
    for _ in 0..ROUNDS {
        let started = Instant::now();
        last = Some(ask()?);
        best = best.min(started.elapsed().as_secs_f64() * 1e3);
    }
    Ok((best, last.context("at least one round")?))
}

/// The values of a group in the order of the SQL columns.
fn row(group: &Document, columns: &[&str]) -> Result<String> {
    let mut row = String::new();
    for path in columns {
        match group.get(path)? {
            Some(Value::Int(number)) => write!(row, "{number},")?,
            Some(Value::String(text)) => write!(row, "{text},")?,
            other => bail!("unexpected value {other:?} of {path}"),
        }
    }
    Ok(row)
}

fn ask_sqlite(sqlite: &Connection, sql: &str) -> Result<Vec<String>> {
    let mut statement = sqlite.prepare(sql)?;
    let columns = statement.column_count();
    let rows = statement.query_map([], |row| {
        let mut line = String::new();
        for column in 0..columns {
            match row.get(column)? {
                rusqlite::types::Value::Integer(number) => line += &number.to_string(),
                rusqlite::types::Value::Text(text) => line += &text,
                other => line += &format!("{other:?}"),
            }
            line.push(',');
        }
        Ok(line)
    })?;
    Ok(rows.collect::<Result<_, _>>()?)
}

/// Loads the CSV file in its first argument, and prints the shortest time of each further argument in milliseconds. The
/// result of each query follows on the same line, so that it can be compared.
const DUCKDB: &str = "
import duckdb, sys, time
base = duckdb.connect(sys.argv[1] + '.duckdb')
base.read_csv(sys.argv[1], header=True).create('t')
for sql in sys.argv[2:]:
    best = float('inf')
    for _ in range(3):
        started = time.perf_counter()
        rows = base.execute(sql).fetchall()
        best = min(best, time.perf_counter() - started)
    print(best * 1000, ';'.join(''.join(f'{value},' for value in row) for row in rows))
";

/// The milliseconds that a query took, and its rows.
type Timed = (f64, Vec<String>);

/// Asks DuckDB, through the interpreter `PYTHON` or `python3`. Returns `None` if the Python package is missing.
fn ask_duckdb(folder: &Path, records: u64) -> Result<Option<Vec<Timed>>> {
    let python = std::env::var_os("PYTHON").unwrap_or_else(|| "python3".into());
    if !Command::new(&python).args(["-c", "import duckdb"]).output()?.status.success() {
        return Ok(None);
    }
    let path = folder.join("records.csv");
    let mut text = String::from("user,state,cents,at_s,pad\n");
    for number in 0..records {
        let (user, state, cents, at_s) = fields(number);
        writeln!(text, "{user},{state},{cents},{at_s},\"{PAD}\"")?;
    }
    std::fs::write(&path, text)?;
    let queries = questions("strftime(make_timestamp(at_s * 1000000), '%Y-%m')")
        .into_iter()
        .map(|question| question.sql);
    let ran = Command::new(&python).args(["-c", DUCKDB]).arg(&path).args(queries).output()?;
    ensure!(ran.status.success(), "DuckDB failed: {}", String::from_utf8_lossy(&ran.stderr));
    let text = String::from_utf8(ran.stdout)?;
    let answers = text.lines().map(|line| {
        let (time, rows) = line.split_once(' ').context("a time and the rows")?;
        Ok((time.parse::<f64>()?, rows.split(';').map(str::to_owned).collect()))
    });
    answers.collect::<Result<_>>().map(Some)
}

fn main() -> Result<()> {
    let records = match std::env::args().nth(1) {
        Some(word) => word.parse().context("the number of records")?,
        None => 1_000_000,
    };
    let folder = tempfile::tempdir_in(std::env::current_exe()?.parent().context("a folder")?)?;
    let db = Db::open(folder.path().join("blockdb"))?;
    let collection = load(&db, records)?;
    let sqlite = load_sqlite(&folder.path().join("t.sqlite"), records)?;
    let duckdb = ask_duckdb(folder.path(), records)?;
    println!(
        "{records} records\n\n| milliseconds | BlockDB | SQLite | DuckDB |\n|---|---|---|---|"
    );
    let mut past = Vec::new();
    for (at, question) in questions("strftime('%Y-%m', at_s, 'unixepoch')").into_iter().enumerate()
    {
        let Question { title, groups, sql, columns, index } = question;
        if let Some(field) = index {
            collection.create_index(field, &[field], Default::default())?;
            sqlite.execute_batch(&format!("CREATE INDEX by_{field} ON t({field})"))?;
            // Merging the tables of the index would compete with the measurement.
            db.settle()?;
        }
        let (own, found) = measure(|| Ok(collection.aggregate(&groups)?))?;
        let found: Vec<String> =
            found.iter().map(|group| row(group, columns)).collect::<Result<_>>()?;
        let (of_sqlite, expected) = measure(|| ask_sqlite(&sqlite, &sql))?;
        ensure!(found == expected, "{title}: the results of BlockDB and SQLite differ");
        let of_duckdb = match duckdb.as_ref().and_then(|answers| answers.get(at)) {
            Some((time, rows)) => {
                ensure!(*rows == expected, "{title}: the results of DuckDB and SQLite differ");
                format!("{time:.1}")
            }
            None => "not installed".to_owned(),
        };
        println!("| {title} | {own:.1} | {of_sqlite:.1} | {of_duckdb} |");
        let earlier = groups.as_of_seq(records * 9 / 10);
        past.push((title, own, measure(|| Ok(collection.aggregate(&earlier)?))?.0));
    }
    println!(
        "\n| BlockDB, ms | newest state | before the last tenth of the records |\n|---|---|---|"
    );
    for (title, newest, earlier) in past {
        println!("| {title} | {newest:.1} | {earlier:.1} |");
    }
    db.close()?;
    Ok(())
}
