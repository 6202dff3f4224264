//! Queries give the results of a real PostgreSQL 15, or are refused. Rows are compared as texts, and columns by their types.
//!
//! `BLOCKDB_SEED` selects other data and queries, and `BLOCKDB_QUERIES` sets their number.

mod data;
mod grammar;
mod server;

use postgres::{Client, SimpleQueryMessage};
use rand::SeedableRng;
use rand::rngs::StdRng;

pub use server::PostgresServer;

use crate::fixture::{ServerFixture, SqlListener};
use crate::oracle::grammar::Grammar;

/// The second one has daylight saving time.
const ZONES: [&str; 2] = ["UTC", "Europe/Zurich"];

fn env_number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |value| value.parse().unwrap())
}

fn read_oracle_file(name: &str) -> String {
    std::fs::read_to_string(format!("{}/tests/sql/oracle/{name}", env!("CARGO_MANIFEST_DIR")))
        .unwrap()
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    Equal,
    /// Both report an error.
    BothFailed,
    RejectedByBlockDb,
    Different,
}

/// The same tables in BlockDB and in PostgreSQL.
struct DifferentialFixture {
    blockdb_client: Client,
    postgres_client: Client,
    verdicts: Vec<Verdict>,
    _processes: (SqlListener, ServerFixture, PostgresServer),
}

/// Whether the query has `ORDER BY` outside of all parentheses.
fn is_ordered(query: &str) -> bool {
    let is_outside_parentheses =
        |before: &str| before.matches('(').count() == before.matches(')').count();
    query.match_indices(" order by ").any(|(offset, _)| is_outside_parentheses(&query[..offset]))
}

/// The rows, after the types of the columns if they are wanted. An error is its SQLSTATE and its message.
fn query_rows(
    client: &mut Client,
    query: &str,
    should_include_types: bool,
) -> Result<Vec<String>, String> {
    let format_error = |error: postgres::Error| {
        let error = error.as_db_error().unwrap_or_else(|| panic!("{query}: {error:?}"));
        format!("{} {}", error.code().code(), error.message())
    };
    let format_row = |message: &SimpleQueryMessage| {
        let SimpleQueryMessage::Row(row) = message else { return None };
        Some(format!(
            "{:?}",
            (0..row.len()).map(|column_index| row.get(column_index)).collect::<Vec<_>>()
        ))
    };
    let mut rows: Vec<_> =
        client.simple_query(query).map_err(format_error)?.iter().filter_map(format_row).collect();
    if !is_ordered(query) {
        rows.sort();
    }
    if should_include_types {
        let statement = client.prepare(query).map_err(format_error)?;
        let types =
            statement.columns().iter().map(|it| it.type_().name().replace("varchar", "text"));
        rows.insert(0, types.collect::<Vec<_>>().join(", "));
    }
    Ok(rows)
}

impl DifferentialFixture {
    fn new(rng: &mut StdRng) -> DifferentialFixture {
        let (fixture, server) = (ServerFixture::new(), PostgresServer::start());
        let mut oracle = server.connect();
        data::create_random_tables(rng, &fixture, &mut oracle);
        let (listener, blockdb_client) = fixture.start_listener_and_connect(&[]);
        DifferentialFixture {
            blockdb_client,
            postgres_client: oracle,
            verdicts: Vec::new(),
            _processes: (listener, fixture, server),
        }
    }

    fn set_zone(&mut self, zone: &str) {
        for client in [&mut self.blockdb_client, &mut self.postgres_client] {
            client.batch_execute(&format!("set time zone '{zone}'")).unwrap();
        }
    }

    /// Returns the verdict, and what has led to it.
    fn compare_query(&mut self, query: &str, zone: &str) -> (Verdict, String) {
        let actual = query_rows(&mut self.blockdb_client, query, zone == ZONES[0]);
        let (verdict, detail) =
            match (actual, query_rows(&mut self.postgres_client, query, zone == ZONES[0])) {
                (Ok(actual), Ok(expected)) if actual == expected => (Verdict::Equal, String::new()),
                (Ok(actual), Ok(expected)) => {
                    let mismatch_index =
                        actual.iter().zip(&expected).take_while(|(a, b)| a == b).count();
                    (
                        Verdict::Different,
                        format!(
                            "{:?} instead of {:?}",
                            actual.get(mismatch_index),
                            expected.get(mismatch_index)
                        ),
                    )
                }
                (Ok(_), Err(reason)) => (Verdict::Different, format!("rows instead of {reason}")),
                (Err(_), Err(reason)) => (Verdict::BothFailed, reason),
                (Err(reason), Ok(_)) => (Verdict::RejectedByBlockDb, reason),
            };
        self.verdicts.push(verdict);
        (verdict, format!("{verdict:?} in {zone}: {query}\n    {detail}"))
    }

    fn count(&self, verdict: Verdict) -> usize {
        self.verdicts.iter().filter(|it| **it == verdict).count()
    }

    fn print_counts(&self, kind: &str) {
        let [equal, invalid, refused, different] =
            [Verdict::Equal, Verdict::BothFailed, Verdict::RejectedByBlockDb, Verdict::Different]
                .map(|it| self.count(it));
        println!(
            "{} {kind} queries in {} time zones: {equal} equal, {invalid} errors in both, \
             {refused} refused, {different} different",
            self.verdicts.len() / ZONES.len(),
            ZONES.len(),
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL 15"]
fn generated_queries_give_the_results_of_postgresql_or_are_refused() {
    let mut rng = StdRng::seed_from_u64(env_number("BLOCKDB_SEED", 1));
    let (mut fixture, grammar) =
        (DifferentialFixture::new(&mut rng), Grammar::parse(&read_oracle_file("queries.grammar")));
    let count = env_number("BLOCKDB_QUERIES", 2000);
    let queries: Vec<_> = (0..count).map(|_| grammar.expand("query", &mut rng)).collect();
    for zone in ZONES {
        fixture.set_zone(zone);
        for query in &queries {
            let (verdict, report) = fixture.compare_query(query, zone);
            if verdict != Verdict::Equal {
                println!("{report}");
            }
        }
    }
    fixture.print_counts("generated");
    assert_eq!(fixture.count(Verdict::Different), 0);
    assert!(
        fixture.count(Verdict::Equal) * 10 >= fixture.verdicts.len() * 9,
        "too few queries have results"
    );
}

#[test]
#[ignore = "needs PostgreSQL 15"]
fn handwritten_queries_give_the_results_of_postgresql_or_are_refused() {
    let (mut fixture, mut failures) =
        (DifferentialFixture::new(&mut StdRng::seed_from_u64(1)), Vec::new());
    for zone in ZONES {
        fixture.set_zone(zone);
        for line in read_oracle_file("written.sql")
            .lines()
            .filter(|it| !it.is_empty() && !it.starts_with("--"))
        {
            let (query, expected) = match line.rsplit_once(" -- ") {
                Some((query, "refused")) => (query, Verdict::RejectedByBlockDb),
                Some((query, "invalid")) => (query, Verdict::BothFailed),
                _ => (line, Verdict::Equal),
            };
            let (verdict, report) = fixture.compare_query(query, zone);
            failures.extend((verdict != expected).then_some(report));
        }
    }
    fixture.print_counts("written");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
