//! The parts of `lint` and `test`, cheapest first, so that a formatting error is reported before minutes of
//! compilation. If a part fails, the others still run, except after a failed build.
//!
//! A full run installs packages during the build. After the Rust tests it runs two parts at a time, because most of these
//! parts keep only one processor busy.

pub mod bugs;
pub mod clients;
pub mod compiler;
pub mod embedded;
pub mod foreign;
pub mod network;
pub mod openapi;
pub mod schema;
pub mod soak;
pub mod sql;
pub mod storage;
pub mod suites;

use std::process::Command;
use std::time::{Duration, Instant};

use clap::ValueEnum;

use crate::languages::{kotlin, node, python, verifier};
use crate::parallel::each;
use crate::step::{self, Step};
use crate::{products, terminal, tools, workspace};

/// A part of `cargo xtask test` that can be run alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// fmt, deny and clippy
    Lint,
    /// Formatting of the Rust code
    Fmt,
    /// Licences, sources and duplicates of the dependencies
    Deny,
    /// Compile all crates and tests once, with clippy and documentation, warnings denied
    Build,
    /// Only clippy, without code generation
    Clippy,
    /// Only the documentation, warnings denied
    Doc,
    /// Check that the command compiles without the server, as for `cargo xtask demo`
    Demo,
    /// `unit` and `suites` together
    Tests,
    /// Unit and integration tests of all crates except tests/
    Unit,
    /// The test suites in tests/: crash, kill, tamper, model and others
    Suites,
    /// Examples in the documentation
    Doctest,
    /// The engine under thousands of thread schedules
    Schedules,
    /// Check our proofs with independent implementations in four languages
    Foreign,
    /// Requests generated from the OpenAPI document, sent to a running server
    Openapi,
    /// HTTP, gRPC, generated and browser clients that others made, and Prometheus, against a running server
    Clients,
    /// The installed Python package
    Python,
    /// The npm package: tested, packed, installed and used in another project
    Node,
    /// The npm package for browsers, with all receipts of the test vectors
    Verifier,
    /// The Kotlin SDK: built, tested, installed and used in another project
    Kotlin,
    /// Copies of checkpoints and backups in buckets of an S3-compatible server
    Storage,
    /// The server setup for other machines from README.md, used from another network namespace
    Network,
}

/// The first parts of a full run, which use all processors. `build` includes `clippy`, `doc` and `demo`, and `tests` includes
/// `unit`, `suites` and `schedules`.
const ALONE: [Part; 4] = [Part::Fmt, Part::Build, Part::Tests, Part::Doctest];

/// The next parts of a full run, of which two run at a time. They are sorted by duration.
const IN_PAIRS: [Part; 9] = [
    Part::Kotlin,
    Part::Python,
    Part::Openapi,
    Part::Node,
    Part::Storage,
    Part::Verifier,
    Part::Foreign,
    Part::Clients,
    Part::Deny,
];

/// The parts of `--only lint` and `cargo xtask lint`.
const LINT: [Part; 3] = [Part::Fmt, Part::Deny, Part::Clippy];

/// Selects the crate of the suites with seeded defects, and its profile. The profile is optimised, because more
/// iterations find more bugs. It keeps all assertions, and has no link-time optimisation, because the suites are linked
/// often.
pub const SUITES: [&str; 5] = ["-p", "blockdb-tests", "--profile", "suites", "--locked"];

/// Compile time and remaining run time of a part.
struct Spent {
    part: Part,
    compiling: Duration,
    running: Duration,
    outcome: anyhow::Result<()>,
}

impl Spent {
    /// Whether later parts would fail too.
    fn is_hopeless(&self) -> bool {
        self.part == Part::Build && self.outcome.is_err()
    }
}

/// Runs the chosen parts, or all of them, and prints a table. Returns an error if a part failed.
pub fn run(only: &[Part]) -> anyhow::Result<()> {
    let started = Instant::now();
    let spent = if only.is_empty() { full()? } else { in_turn(&chosen(only), run_part) };
    table(&spent, started.elapsed());
    let failed: Vec<String> =
        spent.iter().filter(|part| part.outcome.is_err()).map(|spent| name(spent.part)).collect();
    anyhow::ensure!(failed.is_empty(), "{} failed; see the errors above", failed.join(", "));
    Ok(())
}

/// Runs all parts.
fn full() -> anyhow::Result<Vec<Spent>> {
    let mut spent = in_turn(&ALONE, |part| match part {
        Part::Build => build_and_install(),
        part => run_part(part),
    });
    if spent.iter().any(Spent::is_hopeless) {
        return Ok(spent);
    }
    let folder = workspace::target().join("output");
    std::fs::create_dir_all(&folder)?;
    spent.extend(each(&IN_PAIRS, |part| {
        let file = folder.join(name(*part)).with_extension("txt");
        let note = format!("(its output follows at its end; until then see {})", file.display());
        terminal::begin(&name(*part), &note);
        Ok(terminal::collect(&file, || spend(*part, run_part))?)
    })?);
    // This part uses the packages that `python` and `node` have built.
    spent.push(spend(Part::Network, run_part));
    Ok(spent)
}

/// Runs parts one at a time, until a build fails.
fn in_turn(parts: &[Part], work: impl Fn(Part) -> anyhow::Result<()>) -> Vec<Spent> {
    let mut spent = Vec::new();
    for part in parts {
        spent.push(spend(*part, &work));
        if spent.last().is_some_and(Spent::is_hopeless) {
            break;
        }
    }
    spent
}

/// Runs a part with `work`, and measures it.
fn spend(part: Part, work: impl Fn(Part) -> anyhow::Result<()>) -> Spent {
    let (started, compiled) = (Instant::now(), step::compiling());
    let outcome = work(part);
    let compiling = step::compiling() - compiled;
    let running = started.elapsed().saturating_sub(compiling);
    if let Err(error) = &outcome {
        terminal::row(false, &format!("{}: {error:#}", name(part)));
    }
    Spent { part, compiling, running, outcome }
}

/// The name of a part on the command line.
fn name(part: Part) -> String {
    format!("{part:?}").to_lowercase()
}

/// Returns the parts selected by `only`.
fn chosen(only: &[Part]) -> Vec<Part> {
    let parts = |part: &Part| match part {
        Part::Lint => LINT.to_vec(),
        part => vec![*part],
    };
    only.iter().flat_map(parts).collect()
}

/// Runs the part `build`. Downloads wait for the network, so the packages of later parts are installed at the same time.
fn build_and_install() -> anyhow::Result<()> {
    let packages = std::thread::spawn(install_packages);
    // Parts that run at the same time then do not wait for each other's compiler.
    let built = run_part(Part::Build).and_then(|()| products::build());
    let installed = packages.join().map_err(|_| anyhow::anyhow!("the installation panicked"));
    if let Err(error) = installed.flatten() {
        terminal::row(false, &format!("{error:#}\nThe parts that need these packages try again."));
    }
    built
}

/// Installs the tools and packages that later parts need.
fn install_packages() -> anyhow::Result<()> {
    tools::tool("cargo-nextest")?;
    tools::tool("cargo-deny")?;
    python::python()?;
    foreign::python()?;
    foreign::node()?;
    clients::python()?;
    node::tools()?;
    openapi::packages()?;
    storage::python()?;
    foreign::go()?;
    foreign::witness()?;
    verifier::library()?;
    kotlin::packages()
}

/// Prints the times of all parts, their sums, and the duration of the run. The sums are larger if parts ran at the same
/// time.
fn table(spent: &[Spent], elapsed: Duration) {
    let row = |is_ok: bool, name: &str, compiling: Duration, running: Duration| {
        let (compiling, running) = (terminal::seconds(compiling), terminal::seconds(running));
        terminal::row(is_ok, &format!("{name:<10} {compiling:>14} {running:>14}"));
    };
    terminal::row(true, &format!("{:<10} {:>14} {:>14}", "part", "compiling", "running"));
    for Spent { part, compiling, running, outcome } in spent {
        row(outcome.is_ok(), &name(*part), *compiling, *running);
    }
    let sum = |of: fn(&Spent) -> Duration| spent.iter().map(of).sum();
    let is_ok = spent.iter().all(|part| part.outcome.is_ok());
    row(is_ok, "sum", sum(|part| part.compiling), sum(|part| part.running));
    terminal::row(is_ok, &format!("{:<10} {:>29}", "duration", terminal::seconds(elapsed)));
}

fn run_part(part: Part) -> anyhow::Result<()> {
    match part {
        Part::Lint => run(&LINT),
        Part::Fmt => {
            Step::cargo("fmt", ["fmt", "--all", "--check"]).run()?;
            crate::checks::sql::format().run()
        }
        Part::Deny => Step::cargo("deny", ["--locked", "check", "bans", "licenses", "sources"])
            .program(tools::tool("cargo-deny")?)
            .run(),
        Part::Build => {
            Step::tree("build", ["build"], ["--lib", "--bins", "--tests", "--keep-going"])
                .compiles()
                .run()
        }
        Part::Clippy => Step::cargo("clippy", ["clippy"])
            .args(workspace::TREE.map(str::to_owned))
            .args(["--all-targets", "--", "-D", "warnings"].map(str::to_owned))
            .compiles()
            .run(),
        Part::Doc => Step::cargo("doc", ["doc", "--no-deps"])
            .args(workspace::TREE.map(str::to_owned))
            .env("RUSTDOCFLAGS", "-D warnings")
            .compiles()
            .run(),
        // A full run checks only our own crates without the server (`embedded.rs`). This also compiles the dependencies
        // with the features that remain.
        Part::Demo => {
            Step::cargo("demo", ["check"]).args(workspace::DEMO.map(str::to_owned)).compiles().run()
        }
        Part::Tests => tests("tests", &format!("not {ENGINE_AGAIN} or {EXPLORED}")),
        Part::Unit => tests("unit", &format!("not (package(blockdb-tests) or {ENGINE_AGAIN})")),
        Part::Suites => tests("suites", "package(blockdb-tests)"),
        Part::Doctest => Step::tree("doctest", ["test"], ["--doc"]).compiles().run(),
        Part::Schedules => tests("schedules", EXPLORED),
        Part::Foreign => foreign::steps()?.iter().try_for_each(Step::run),
        Part::Openapi => openapi::run(),
        Part::Clients => clients::run(),
        Part::Python => python::steps()?.iter().try_for_each(Step::run),
        Part::Node => node::run(),
        Part::Verifier => verifier::run(),
        Part::Kotlin => kotlin::run(),
        Part::Storage => storage::run(),
        Part::Network => network::run(),
    }
}

/// Runs the tests selected by `filter`. Tests of all crates run in parallel.
fn tests(name: &str, filter: &str) -> anyhow::Result<()> {
    Step::tree(
        &format!("{name}: compile"),
        ["build"],
        ["--lib", "--bins", "--tests", "--keep-going"],
    )
    .compiles()
    .run()?;
    let nextest = tools::tool("cargo-nextest")?;
    // This includes the unit tests of libraries and programs. `--lib` would also build test programs for the native parts
    // of the Python and Node packages, which have no tests.
    let threads = tests_at_once().to_string();
    let words = ["--tests", "--no-tests", "fail", "--test-threads", &threads, "-E", filter];
    Step::tree(name, ["nextest", "run"], words)
        .program(nextest)
        .env("BLOCKDB_SEED", seed().to_string())
        .run()
}

/// Three tests for two processors, because tests of servers and clusters wait for timers most of the time.
fn tests_at_once() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    processors + processors.div_ceil(2)
}

/// The seed for random cases and thread schedules. It is derived from the git hash of the engine's sources: each version
/// of the engine tests other cases, and the same sources repeat the same cases.
fn seed() -> u64 {
    let asked = std::env::var("BLOCKDB_SEED").ok().and_then(|seed| seed.parse().ok());
    let of_engine = || {
        let answer = Command::new("git")
            .args(["rev-parse", "HEAD:core"])
            .current_dir(workspace::root())
            .output();
        let hash = String::from_utf8(answer.ok()?.stdout).ok()?;
        u64::from_str_radix(hash.get(..6)?, 16).ok()
    };
    asked.or_else(of_engine).unwrap_or(1)
}

/// The package that compiles the engine's unit tests once more, with other synchronisation primitives (`host::sync`).
/// Only the tests of thread schedules run on them.
const ENGINE_AGAIN: &str = "package(blockdb-schedules)";

/// Selects the tests of thread schedules for nextest.
const EXPLORED: &str = "(package(blockdb-schedules) and test(schedules::))";

#[cfg(test)]
mod own_tests {
    use super::*;

    #[test]
    fn lint_stands_for_its_three_parts() {
        assert_eq!(chosen(&[Part::Lint, Part::Unit]).len(), LINT.len() + 1);
    }

    #[test]
    fn a_full_run_includes_every_part_once() {
        let included = |part: &Part| match part {
            Part::Lint | Part::Clippy | Part::Doc | Part::Demo => Part::Build,
            Part::Unit | Part::Suites | Part::Schedules => Part::Tests,
            part => *part,
        };
        let full = [&ALONE[..], &IN_PAIRS, &[Part::Network]].concat();
        for part in Part::value_variants().iter().map(included) {
            assert_eq!(full.iter().filter(|other| **other == part).count(), 1, "{part:?}");
        }
    }
}
