//! The parts of `lint` and `test --rest`, cheapest first, so that a formatting error is reported before minutes of
//! compilation. If a part fails, the others still run, except after a failed build. [`quick`] has the tests that come before.
//!
//! A full run installs packages during the build. After the Rust tests it runs two parts at a time, because most of these
//! parts keep only one processor busy. Checks of types run in the background of all tests.

pub mod bugs;
pub mod clients;
pub mod compiler;
pub mod embedded;
mod failed;
pub mod foreign;
pub mod leftovers;
pub mod needs;
pub mod network;
pub mod openapi;
pub mod otlp;
pub mod postponed;
pub mod quick;
pub mod schema;
pub mod skipped;
pub mod soak;
pub mod sql;
pub mod storage;
pub mod suites;
mod table;
mod types;
pub mod upgrade;

use std::process::Command;
use std::time::Instant;

use clap::ValueEnum;

use self::table::{Outcome, Spent, spend};
use crate::languages::{console, kotlin, node, python, verifier};
use crate::parallel::each;
use crate::step::Step;
use crate::{products, terminal, tools, workspace};

/// A part of `cargo xtask test --rest` that can be run alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// fmt, deny and clippy
    Lint,
    /// Formatting of the Rust code
    Fmt,
    /// Licences, sources and duplicates of the dependencies
    Deny,
    /// Compile all crates, tests, examples and benchmarks once, with clippy and documentation, warnings denied
    Build,
    /// Only clippy, without code generation
    Clippy,
    /// Only the documentation, warnings denied
    Doc,
    /// Check that the command compiles without the server, as for `cargo xtask demo`
    Demo,
    /// Check the types of `blockdb-sql`
    Sql,
    /// Check the types of the command, the server and the engine for Windows and ARM
    Cross,
    /// The Rust tests that `cargo xtask test` leaves out
    Tests,
    /// Unit and integration tests of all crates except tests/
    Unit,
    /// The test suites in tests/: crash, kill, tamper, model and others
    Suites,
    /// The Rust tests that need PostgreSQL, libfaketime or private mounts
    Machine,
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
    /// The npm package for browsers, the page of evidence files and the checker, with all receipts of the test vectors
    Verifier,
    /// The console: linted, built and used in Chromium
    Console,
    /// Logs and spans from the SDKs of OpenTelemetry, while the server is killed
    Otlp,
    /// The Kotlin SDK: built, tested, installed and used in another project
    Kotlin,
    /// Copies of checkpoints and backups in buckets of an S3-compatible server
    Storage,
    /// The server setup for other machines from the manual, used from another network namespace
    Network,
}

/// The groups of parts of a full run, in the order in which they begin.
const FULL: [&[Part]; 5] = [&FIRST, &IN_BACKGROUND, &ALONE, &IN_PAIRS, &LAST];

/// `build` includes `clippy`, `doc` and `demo`.
const FIRST: [Part; 2] = [Part::Fmt, Part::Build];

/// These parts use the processors while the tests of all later parts wait for timers, disks and other processes.
const IN_BACKGROUND: [Part; 2] = [Part::Sql, Part::Cross];

/// These parts use all processors. With the quick tests, `tests` includes `unit`, `suites` and `schedules`.
const ALONE: [Part; 1] = [Part::Tests];

/// The next parts of a full run, of which two run at a time. They are sorted by duration.
const IN_PAIRS: [Part; 13] = [
    Part::Python,
    Part::Kotlin,
    Part::Console,
    Part::Doctest,
    Part::Machine,
    Part::Openapi,
    Part::Node,
    Part::Storage,
    Part::Verifier,
    Part::Otlp,
    Part::Foreign,
    Part::Clients,
    Part::Deny,
];

/// `network` uses the packages that `python` and `node` have built.
const LAST: [Part; 1] = [Part::Network];

/// The parts of `--only lint` and `cargo xtask lint`.
const LINT: [Part; 3] = [Part::Fmt, Part::Deny, Part::Clippy];

impl Part {
    /// The name on the command line.
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// Whether later parts would fail too.
fn is_hopeless(spent: &Spent) -> bool {
    spent.part == Part::Build && spent.outcome == Outcome::Failed
}

/// Runs the chosen parts, or all of them, and prints a table. Returns an error if a part failed.
pub fn run(only: &[Part]) -> anyhow::Result<()> {
    let started = Instant::now();
    let spent = if only.is_empty() { full()? } else { in_turn(&chosen(only), run_part) };
    let mut left_out = skipped::take();
    if only.is_empty() {
        let unreached =
            FULL.into_iter().flatten().filter(|part| spent.iter().all(|ran| ran.part != **part));
        left_out.extend(unreached.map(|part| (part.name(), "the build has failed".to_owned())));
        left_out.extend(skipped::ON_REQUEST.map(|(check, why)| (check.to_owned(), why.to_owned())));
    }
    table::print(&spent, &left_out, started.elapsed());
    failed::take().iter().for_each(|test| terminal::row(false, test));
    let failed = spent.iter().filter(|spent| spent.outcome == Outcome::Failed);
    let failed: Vec<String> = failed.map(|spent| spent.part.name()).collect();
    anyhow::ensure!(failed.is_empty(), "{} failed; see the errors above", failed.join(", "));
    Ok(())
}

/// Runs all parts.
fn full() -> anyhow::Result<Vec<Spent>> {
    needs::check()?;
    let mut spent = in_turn(&FIRST, |part| match part {
        Part::Build => build_and_install(),
        part => run_part(part),
    });
    if spent.iter().any(is_hopeless) {
        return Ok(spent);
    }
    std::thread::scope(|scope| {
        let background = scope.spawn(|| in_pairs(&IN_BACKGROUND));
        spent.extend(in_turn(&ALONE, run_part));
        spent.extend(in_pairs(&IN_PAIRS)?);
        spent.extend(in_turn(&LAST, run_part));
        let joined = background.join().map_err(|_| anyhow::anyhow!("a check of types panicked"));
        spent.extend(joined.flatten()?);
        Ok(spent)
    })
}

/// Runs parts one at a time, until a build fails.
fn in_turn(parts: &[Part], work: impl Fn(Part) -> anyhow::Result<()>) -> Vec<Spent> {
    let mut spent = Vec::new();
    for part in parts {
        spent.push(spend(*part, &work));
        if spent.last().is_some_and(is_hopeless) {
            break;
        }
    }
    spent
}

/// Runs parts two at a time. The output of each is printed at its end.
fn in_pairs(parts: &[Part]) -> anyhow::Result<Vec<Spent>> {
    let folder = workspace::target().join("output");
    std::fs::create_dir_all(&folder)?;
    each(parts, |part| {
        let file = folder.join(part.name()).with_extension("txt");
        let note = format!("(its output follows at its end; until then see {})", file.display());
        terminal::begin(&part.name(), &note);
        let spent = terminal::collect(&file, || spend(*part, run_part))?;
        let output = String::from_utf8_lossy(&std::fs::read(&file)?).into_owned();
        for test in skipped::of_pytest(&output) {
            skipped::note(&format!("in {}", part.name()), test);
        }
        if spent.outcome == Outcome::Failed {
            failed::note_part(&part.name(), &output);
        }
        Ok(spent)
    })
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
    console::packages()?;
    otlp::packages()?;
    openapi::packages()?;
    storage::python()?;
    foreign::go()?;
    foreign::witness()?;
    kotlin::packages()?;
    types::packages()?;
    types::library()
}

fn run_part(part: Part) -> anyhow::Result<()> {
    match part {
        Part::Lint => run(&LINT),
        Part::Fmt => {
            Step::cargo("fmt", ["fmt", "--all", "--check"]).run()?;
            sql::format().run()
        }
        Part::Deny => Step::cargo("deny", ["--locked", "check", "bans", "licenses", "sources"])
            .program(tools::tool("cargo-deny")?)
            .run(),
        Part::Build => Step::tree(
            "build",
            ["build", "--keep-going"],
            ["--lib", "--bins", "--tests", "--examples"],
        )
        .compiles()
        .run(),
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
        Part::Sql => types::sql(),
        Part::Cross => types::windows_and_arm(),
        Part::Tests => {
            tests("tests", &format!("not ({ENGINE_AGAIN} or {}) or {EXPLORED}", quick::filter()))
        }
        Part::Machine => tests_with_needs(),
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
        Part::Console => console::run(),
        Part::Otlp => otlp::run(),
        Part::Kotlin => kotlin::run(),
        Part::Storage => storage::run(),
        Part::Network => network::run(),
    }
}

/// Runs the tests selected by `filter`. Tests of all crates run in parallel.
fn tests(name: &str, filter: &str) -> anyhow::Result<()> {
    let step = nextest(name, filter)?;
    failed::during(|| step.run())
}

/// Runs the ignored tests whose need this machine meets.
fn tests_with_needs() -> anyhow::Result<()> {
    let names = needs::tests()?;
    if names.is_empty() {
        return Err(skipped::Skipped("this machine can run none of its tests".to_owned()).into());
    }
    let step = nextest("machine", &format!("test(/(^|::)({})$/)", names.join("|")))?;
    failed::during(|| step.arg("--run-ignored=only").run())
}

/// Compiles all tests, and returns the step that runs those selected by `filter`.
fn nextest(name: &str, filter: &str) -> anyhow::Result<Step> {
    Step::tree(
        &format!("{name}: compile"),
        ["build"],
        ["--lib", "--bins", "--tests", "--keep-going"],
    )
    .compiles()
    .run()?;
    // This includes the unit tests of libraries and programs. `--lib` would also build test programs for the native parts
    // of the Python and Node packages, which have no tests.
    let threads = tests_at_once().to_string();
    let words = ["--tests", "--no-tests", "fail", "--test-threads", &threads, "-E", filter];
    let step = Step::tree(name, ["nextest", "run"], words).program(tools::tool("cargo-nextest")?);
    Ok(step.env("BLOCKDB_SEED", seed().to_string()))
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
    fn the_build_includes_every_benchmark() {
        let folder = workspace::root().join("tests/benchmarks");
        let compiled = std::fs::read_to_string(folder.join("compiled/Cargo.toml")).unwrap();
        for entry in std::fs::read_dir(folder.join("src/bin")).unwrap() {
            let path = format!("../src/bin/{}", entry.unwrap().file_name().display());
            assert!(compiled.contains(&path), "add {path} to tests/benchmarks/compiled/Cargo.toml");
        }
    }

    #[test]
    fn a_full_run_includes_every_part_once() {
        let included = |part: &Part| match part {
            Part::Lint | Part::Clippy | Part::Doc | Part::Demo => Part::Build,
            Part::Unit | Part::Suites | Part::Schedules => Part::Tests,
            part => *part,
        };
        let full = FULL.concat();
        for part in Part::value_variants().iter().map(included) {
            assert_eq!(full.iter().filter(|other| **other == part).count(), 1, "{part:?}");
        }
    }
}
