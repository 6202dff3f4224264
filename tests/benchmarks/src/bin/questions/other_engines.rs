//! SQLite and DuckDB, each with a table of the events and one thread.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rusqlite::types::Value;
use rusqlite::{Connection, params};

use crate::events::Event;
use crate::queries::{BenchmarkQuery, IndexSet};
use crate::{ROUNDS, TimedRows, fastest_of_rounds};

const COLUMNS: &str = "at,user,action,outcome,cents,ip,resource,region,message";

/// Asks SQLite, which maps its whole file into memory.
pub fn measure_sqlite(
    folder: &Path,
    event_count: u64,
    queries: &[BenchmarkQuery],
) -> Result<Vec<TimedRows>> {
    let mut sqlite = Connection::open(folder.join("events.sqlite"))?;
    sqlite.pragma_update(None, "cache_size", -(256 << 10))?;
    sqlite.pragma_update(None, "mmap_size", 1_i64 << 40)?;
    sqlite.execute_batch(&format!("CREATE TABLE t ({COLUMNS})"))?;
    let transaction = sqlite.transaction()?;
    let mut insert = transaction.prepare("INSERT INTO t VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)")?;
    for number in 0..event_count {
        let Event { at, user, action, outcome, cents, ip, resource, region, message } =
            Event::new(number, event_count);
        insert.execute(params![at, user, action, outcome, cents, ip, resource, region, message])?;
    }
    drop(insert);
    transaction.commit()?;
    let mut results = Vec::new();
    for query in queries {
        if query.indexes != IndexSet::None {
            sqlite.execute_batch(
                "CREATE INDEX IF NOT EXISTS by_user ON t(user); CREATE INDEX IF NOT EXISTS by_time ON t(at)",
            )?;
        }
        let sql = query.sql.replace("{day}", "substr(at, 1, 10)").replace("{like}", "LIKE");
        let (ms, rows) = fastest_of_rounds(|| {
            let mut statement = sqlite.prepare(&sql)?;
            let width = statement.column_count();
            let rows = statement
                .query_map([], |row| (0..width).map(|column| row.get(column)).collect())?;
            Ok(rows.collect::<Result<Vec<Vec<Value>>, _>>()?)
        })?;
        let text = |value: &Value| match value {
            Value::Integer(number) => format!("{number},"),
            Value::Text(text) => format!("{text},"),
            other => format!("{other:?},"),
        };
        let rows =
            rows.iter().map(|row| row[..query.compared_column_count()].iter().map(text).collect());
        results.push(TimedRows::new(ms, rows.collect()));
    }
    Ok(results)
}

/// Loads a CSV file. For each further argument, a width and a query, it prints the shortest time and the rows.
const DUCKDB_SCRIPT: &str = "
import duckdb, sys, time
base = duckdb.connect(sys.argv[1] + '.duckdb')
base.execute('SET enable_progress_bar = false')
base.read_csv(sys.argv[1], header=True, dtype={'at': 'TIMESTAMP'}).create('t')
base.execute('CHECKPOINT; SET threads = 1')
for width, sql in (word.split(' ', 1) for word in sys.argv[3:]):
    best = float('inf')
    for _ in range(int(sys.argv[2])):
        started = time.process_time()
        rows = base.execute(sql).fetchall()
        best = min(best, time.process_time() - started)
    print(best * 1000, ';'.join(''.join(f'{value},' for value in row[:int(width)]) for row in rows))
";

/// Asks DuckDB, through the interpreter `PYTHON` or `python3`.
pub fn measure_duckdb(
    folder: &Path,
    event_count: u64,
    benchmark_queries: &[BenchmarkQuery],
) -> Result<Vec<TimedRows>> {
    let path = folder.join("events.csv");
    let mut out = BufWriter::new(File::create(&path)?);
    writeln!(out, "{COLUMNS}")?;
    for number in 0..event_count {
        let Event { at, user, action, outcome, cents, ip, resource, region, message } =
            Event::new(number, event_count);
        writeln!(out, "{at},{user},{action},{outcome},{cents},{ip},{resource},{region},{message}")?;
    }
    out.flush()?;
    let query_arguments = benchmark_queries.iter().map(|query| {
        let sql = query.sql.replace("{day}", "\"at\"::DATE").replace("{like}", "ILIKE");
        format!("{} {sql}", query.compared_column_count())
    });
    let output = python()
        .args(["-c", DUCKDB_SCRIPT])
        .arg(&path)
        .arg(ROUNDS.to_string())
        .args(query_arguments)
        .output()?;
    ensure!(output.status.success(), "DuckDB failed: {}", String::from_utf8_lossy(&output.stderr));
    let parse_result = |line: &str| {
        let (ms, rows) = line.split_once(' ').context("a time and the rows")?;
        Ok(TimedRows::new(ms.parse()?, rows.split_terminator(';').map(str::to_owned).collect()))
    };
    String::from_utf8(output.stdout)?.lines().map(parse_result).collect()
}

/// Returns the versions of both. Fails if DuckDB is missing.
pub fn versions() -> Result<String> {
    let output =
        python().args(["-c", "import duckdb; print(duckdb.__version__, end='')"]).output()?;
    ensure!(output.status.success(), "DuckDB is missing; run `pip install duckdb`, or set PYTHON");
    Ok(format!("SQLite {}, DuckDB {}", rusqlite::version(), String::from_utf8(output.stdout)?))
}

fn python() -> Command {
    Command::new(std::env::var_os("PYTHON").unwrap_or_else(|| "python3".into()))
}
