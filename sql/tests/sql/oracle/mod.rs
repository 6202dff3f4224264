//! Queries give the results of a real PostgreSQL 15, or are refused. Rows are compared as texts, and columns by their types.
//!
//! `BLOCKDB_SEED` selects other data and queries, and `BLOCKDB_QUERIES` sets their number.

mod data;
mod grammar;
mod server;

use postgres::{Client, SimpleQueryMessage};
use rand::SeedableRng;
use rand::rngs::StdRng;

pub use server::Server;

use crate::oracle::grammar::Grammar;
use crate::site::{Port, Site};

/// The second one has daylight saving time.
const ZONES: [&str; 2] = ["UTC", "Europe/Zurich"];

fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |value| value.parse().unwrap())
}

fn source(name: &str) -> String {
    std::fs::read_to_string(format!("{}/tests/sql/oracle/{name}", env!("CARGO_MANIFEST_DIR")))
        .unwrap()
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    Equal,
    /// Both report an error.
    Invalid,
    Refused,
    Different,
}

/// The same tables in BlockDB and in PostgreSQL.
struct Pair {
    own: Client,
    oracle: Client,
    verdicts: Vec<Verdict>,
    _processes: (Port, Site, Server),
}

/// Whether the query has `ORDER BY` outside of all parentheses.
fn is_ordered(query: &str) -> bool {
    let is_outside = |before: &str| before.matches('(').count() == before.matches(')').count();
    query.match_indices(" order by ").any(|(place, _)| is_outside(&query[..place]))
}

/// The rows, after the types of the columns if they are wanted. An error is its SQLSTATE and its message.
fn answer(client: &mut Client, query: &str, with_types: bool) -> Result<Vec<String>, String> {
    let reason = |error: postgres::Error| {
        let error = error.as_db_error().unwrap_or_else(|| panic!("{query}: {error:?}"));
        format!("{} {}", error.code().code(), error.message())
    };
    let row = |message: &SimpleQueryMessage| {
        let SimpleQueryMessage::Row(row) = message else { return None };
        Some(format!("{:?}", (0..row.len()).map(|place| row.get(place)).collect::<Vec<_>>()))
    };
    let mut rows: Vec<_> =
        client.simple_query(query).map_err(reason)?.iter().filter_map(row).collect();
    if !is_ordered(query) {
        rows.sort();
    }
    if with_types {
        let statement = client.prepare(query).map_err(reason)?;
        let types =
            statement.columns().iter().map(|it| it.type_().name().replace("varchar", "text"));
        rows.insert(0, types.collect::<Vec<_>>().join(", "));
    }
    Ok(rows)
}

impl Pair {
    fn new(random: &mut StdRng) -> Pair {
        let (site, server) = (Site::new(), Server::start());
        let mut oracle = server.connect();
        data::fill(random, &site, &mut oracle);
        let (port, own) = site.client(&[]);
        Pair { own, oracle, verdicts: Vec::new(), _processes: (port, site, server) }
    }

    fn set_zone(&mut self, zone: &str) {
        for client in [&mut self.own, &mut self.oracle] {
            client.batch_execute(&format!("set time zone '{zone}'")).unwrap();
        }
    }

    /// Returns the verdict, and what has led to it.
    fn judge(&mut self, query: &str, zone: &str) -> (Verdict, String) {
        let found = answer(&mut self.own, query, zone == ZONES[0]);
        let (verdict, detail) = match (found, answer(&mut self.oracle, query, zone == ZONES[0])) {
            (Ok(found), Ok(expected)) if found == expected => (Verdict::Equal, String::new()),
            (Ok(found), Ok(expected)) => {
                let place = found.iter().zip(&expected).take_while(|(a, b)| a == b).count();
                (
                    Verdict::Different,
                    format!("{:?} instead of {:?}", found.get(place), expected.get(place)),
                )
            }
            (Ok(_), Err(reason)) => (Verdict::Different, format!("rows instead of {reason}")),
            (Err(_), Err(reason)) => (Verdict::Invalid, reason),
            (Err(reason), Ok(_)) => (Verdict::Refused, reason),
        };
        self.verdicts.push(verdict);
        (verdict, format!("{verdict:?} in {zone}: {query}\n    {detail}"))
    }

    fn count(&self, verdict: Verdict) -> usize {
        self.verdicts.iter().filter(|it| **it == verdict).count()
    }

    fn print_counts(&self, kind: &str) {
        let [equal, invalid, refused, different] =
            [Verdict::Equal, Verdict::Invalid, Verdict::Refused, Verdict::Different]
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
    let mut random = StdRng::seed_from_u64(number("BLOCKDB_SEED", 1));
    let (mut pair, grammar) = (Pair::new(&mut random), Grammar::parse(&source("queries.grammar")));
    let count = number("BLOCKDB_QUERIES", 2000);
    let queries: Vec<_> = (0..count).map(|_| grammar.expand("query", &mut random)).collect();
    for zone in ZONES {
        pair.set_zone(zone);
        for query in &queries {
            let (verdict, report) = pair.judge(query, zone);
            if verdict != Verdict::Equal {
                println!("{report}");
            }
        }
    }
    pair.print_counts("generated");
    assert_eq!(pair.count(Verdict::Different), 0);
    assert!(
        pair.count(Verdict::Equal) * 10 >= pair.verdicts.len() * 9,
        "too few queries have results"
    );
}

#[test]
#[ignore = "needs PostgreSQL 15"]
fn written_queries_give_the_results_of_postgresql_or_are_refused() {
    let (mut pair, mut wrong) = (Pair::new(&mut StdRng::seed_from_u64(1)), Vec::new());
    for zone in ZONES {
        pair.set_zone(zone);
        for line in
            source("written.sql").lines().filter(|it| !it.is_empty() && !it.starts_with("--"))
        {
            let (query, expected) = match line.rsplit_once(" -- ") {
                Some((query, "refused")) => (query, Verdict::Refused),
                Some((query, "invalid")) => (query, Verdict::Invalid),
                _ => (line, Verdict::Equal),
            };
            let (verdict, report) = pair.judge(query, zone);
            wrong.extend((verdict != expected).then_some(report));
        }
    }
    pair.print_counts("written");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
