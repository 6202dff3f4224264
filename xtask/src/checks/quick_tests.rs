//! `cargo xtask test`: the tests of the engine and the quick suites. They need only what the build needs, so cargo runs
//! them, and nothing is installed. `--rest` reuses this build.

use std::fmt;
use std::time::Instant;

use anyhow::{Context, ensure};

use super::compiler::LintTiming;
use crate::parallel::parallel_map;
use crate::step::TaskStep;
use crate::{terminal, workspace};

const PACKAGE_ARGS: [&str; 7] =
    ["--locked", "-p", "blockdb", "-p", "blockdb-verifier", "-p", "blockdb-tests"];

/// The test programs of these packages, longest first. `lib` means the unit tests of all three.
const TEST_PROGRAMS: [&str; 9] = [
    "durability",
    "lib",
    "evidence",
    "documents",
    "concurrency",
    "api",
    "costs",
    "modules",
    "readme",
];

/// How many tests have ended in each way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct TestCounts {
    passed: u64,
    failed: u64,
    skipped: u64,
}

impl TestCounts {
    /// Adds up the closing lines of the test programs in `output`.
    fn parse(output: &str) -> TestCounts {
        let lines = output.lines().filter_map(|line| line.strip_prefix("test result: "));
        let counts = lines.map(|line| {
            let count = |word: &str| {
                let before = line.split_once(word).map(|(before, _)| before);
                before.and_then(|it| it.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
            };
            TestCounts {
                passed: count(" passed;"),
                failed: count(" failed;"),
                skipped: count(" ignored;"),
            }
        });
        counts.fold(TestCounts::default(), TestCounts::plus)
    }

    fn plus(self, other: TestCounts) -> TestCounts {
        TestCounts {
            passed: self.passed + other.passed,
            failed: self.failed + other.failed,
            skipped: self.skipped + other.skipped,
        }
    }
}

impl fmt::Display for TestCounts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TestCounts { passed, failed, skipped } = self;
        write!(formatter, "{passed} passed, {failed} failed, {skipped} skipped")
    }
}

/// Builds and runs the tests, and prints their count.
pub fn run() -> anyhow::Result<()> {
    let started = Instant::now();
    build_step().run()?;
    let seed = super::test_seed();
    terminal::print_step_start(
        "tests",
        &format!("{} programs, two at a time, seed {seed}", TEST_PROGRAMS.len()),
    );
    let results = parallel_map(&TEST_PROGRAMS, |program| run_program(program, seed))?;
    let sum =
        results.iter().map(|(counts, _)| *counts).fold(TestCounts::default(), TestCounts::plus);
    let failures: Vec<String> = results.into_iter().filter_map(|(_, failure)| failure).collect();
    terminal::print_text(&format!(
        "\n{sum}\n\nThis took {}. The skipped tests are measurements and generators of files.\n\
         Not run: lints, the server, the command, clusters and the packages. To run them: cargo xtask test --rest",
        terminal::format_duration(started.elapsed())
    ));
    ensure!(
        failures.is_empty(),
        "see the errors above; to repeat them:\n  {}",
        failures.join("\n  ")
    );
    Ok(())
}

/// The step that compiles the tests.
pub fn build_step() -> TaskStep {
    cargo_test("build")
        .arg("--no-run")
        .args(TEST_PROGRAMS.into_iter().flat_map(target_args))
        .counted_as_compile_time()
}

/// The filter of nextest for the same tests.
pub fn nextest_filter() -> String {
    let programs = TEST_PROGRAMS.map(|program| match program {
        "lib" => "kind(lib)".to_owned(),
        program => format!("binary(={program})"),
    });
    let packages = "package(=blockdb) or package(=blockdb-verifier) or package(=blockdb-tests)";
    format!("(({packages}) and ({}))", programs.join(" or "))
}

/// Runs one program. Returns its counts, and the command that repeats it if it has failed.
fn run_program(program: &str, seed: u64) -> anyhow::Result<(TestCounts, Option<String>)> {
    let step = cargo_test(program).arg("--no-fail-fast").args(target_args(program));
    let step = step.env("BLOCKDB_SEED", seed.to_string());
    let folder = workspace::target_dir().join("output");
    std::fs::create_dir_all(&folder)?;
    let path = folder.join(format!("quick-{program}.txt"));
    let file = std::fs::File::create(&path).with_context(|| workspace::path_arg(&path))?;
    let started = Instant::now();
    let status = step.command()?.stdout(file.try_clone()?).stderr(file).status();
    let status = status.with_context(|| step.shell_line())?;
    let output = String::from_utf8_lossy(&std::fs::read(&path)?).into_owned();
    let counts = TestCounts::parse(&output);
    let has_passed = status.success() && counts.passed > 0;
    if !has_passed {
        let non_passing_lines = output.lines().filter(|line| !line.ends_with(" ... ok"));
        terminal::print_text(&non_passing_lines.collect::<Vec<_>>().join("\n"));
    }
    let elapsed = terminal::format_duration(started.elapsed());
    terminal::print_result_row(has_passed, &format!("{program:<12} {elapsed:>12}  ({counts})"));
    Ok((counts, (!has_passed).then(|| step.shell_line())))
}

fn cargo_test(name: &str) -> TaskStep {
    // CI has the right version of clippy, and saves a second pass over these crates.
    let lints = if super::is_ci() { LintTiming::Now } else { LintTiming::Deferred };
    TaskStep::new(name, ["test"]).args(PACKAGE_ARGS.map(str::to_owned)).with_lints(lints)
}

fn target_args(program: &str) -> Vec<String> {
    match program {
        "lib" => vec!["--lib".to_owned()],
        program => vec!["--test".to_owned(), program.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_of_all_programs_are_added() {
        let output = "test a ... ok\n\
            test result: ok. 12 passed; 0 failed; 3 ignored; 0 measured; 0 filtered out\n\
            7 passed; 7 failed;\n\
            test result: FAILED. 100 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out\n";
        assert_eq!(TestCounts::parse(output).to_string(), "112 passed, 2 failed, 3 skipped");
    }

    #[test]
    fn every_test_program_of_the_engine_is_included() {
        for entry in std::fs::read_dir(workspace::root().join("core/tests")).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_stem().unwrap().to_str().unwrap();
            assert!(TEST_PROGRAMS.contains(&name), "add {name} to PROGRAMS");
        }
    }
}
