//! The checks of `cargo xtask test --rest`, `--compatibility` and `lint`. [`quick`] has the tests that come before them.
//!
//! [`parts`] lists the checks, and [`plan`] says which command runs which of them. A run first compiles everything, and
//! installs packages meanwhile. Then two workers take the other parts from one queue, longest first, so that the processors
//! are busy while a part waits for a timer or a server. If a part fails, the others still run, except after a failed build.

pub mod bugs;
pub mod clients;
pub mod compiler;
pub mod embedded;
pub mod foreign;
pub mod leftovers;
mod loaded;
pub mod needs;
pub mod network;
mod nextest;
pub mod openapi;
pub mod otlp;
mod parts;
pub mod plan;
pub mod postponed;
pub mod quick;
pub mod schema;
pub mod scratch;
pub mod soak;
pub mod sql;
pub mod storage;
pub mod suites;
pub mod summary;
mod types;
pub mod upgrade;

use std::process::Command;
use std::time::Instant;

pub use self::parts::Part;
use self::plan::Plan;
use self::summary::table::{self, Outcome, Spent, spend};
use self::summary::{failed, skipped, slowest};
use crate::parallel::each;
use crate::{products, terminal, workspace};

/// Runs the chosen parts one at a time, and prints a table. Returns an error if a part failed.
pub fn run_only(only: &[Part]) -> anyhow::Result<()> {
    let started = Instant::now();
    let parts: Vec<Part> = only.iter().flat_map(|part| part.expanded()).collect();
    let spent = scratch::during(|| in_turn(&parts, Part::run))?;
    finish(&spent, skipped::take(), started)
}

/// Runs all parts of `plan`, and prints a table that also names the checks that did not run. Returns an error if a part failed.
pub fn run(plan: &Plan) -> anyhow::Result<()> {
    let started = Instant::now();
    needs::check(&plan.parts())?;
    let spent = scratch::during(|| run_parts(plan))??;
    let mut not_run = skipped::take();
    let unreached = plan.parts().into_iter().filter(|part| spent.iter().all(|it| it.part != *part));
    not_run.extend(unreached.map(|part| (part.name(), "the build has failed".to_owned())));
    not_run.extend(plan.not_run());
    slowest::print();
    finish(&spent, not_run, started)
}

fn run_parts(plan: &Plan) -> anyhow::Result<Vec<Spent>> {
    let mut spent = in_turn(plan.first, |part| match part {
        Part::Build => build_and_install(plan),
        part => part.run(),
    });
    if !spent.iter().any(is_hopeless) {
        spent.extend(in_pairs(plan.queue)?);
        spent.extend(in_turn(plan.last, Part::run));
    }
    Ok(spent)
}

/// Prints the last table and the failed tests. Returns an error if a part failed.
fn finish(spent: &[Spent], not_run: Vec<(String, String)>, started: Instant) -> anyhow::Result<()> {
    table::print(spent, &not_run, started.elapsed());
    failed::take().iter().for_each(|test| terminal::row(false, test));
    let failed = spent.iter().filter(|spent| spent.outcome == Outcome::Failed);
    let failed: Vec<String> = failed.map(|spent| spent.part.name()).collect();
    anyhow::ensure!(failed.is_empty(), "{} failed; see the errors above", failed.join(", "));
    Ok(())
}

/// Whether later parts would fail too.
fn is_hopeless(spent: &Spent) -> bool {
    spent.part == Part::Build && spent.outcome == Outcome::Failed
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
        let spent = terminal::collect(&file, || spend(*part, Part::run))?;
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

/// Runs the part `build`. Downloads wait for the network, so the packages of later parts are installed at the same time.
fn build_and_install(plan: &Plan) -> anyhow::Result<()> {
    let parts = plan.parts();
    let packages = std::thread::spawn(move || parts.into_iter().try_for_each(Part::install));
    // Parts that run at the same time then do not wait for each other's compiler.
    let built = Part::Build.run().and_then(|()| products::build());
    let installed = packages.join().map_err(|_| anyhow::anyhow!("the installation panicked"));
    if let Err(error) = installed.flatten() {
        terminal::row(false, &format!("{error:#}\nThe parts that need these packages try again."));
    }
    built
}

/// Whether this is a run of CI. There, a check fails if a program is missing that a package manager could install.
fn is_ci() -> bool {
    std::env::var_os("CI").is_some_and(|value| !value.is_empty())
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
