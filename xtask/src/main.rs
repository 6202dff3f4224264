//! Development tasks: `cargo xtask demo|test|lint|bench|sql|soak|golden|upgrade|foreign|package|release|platforms|vectors|reports|pages|notices`.
//!
//! Every step prints its name, its duration, and the plain cargo command that repeats it. A fresh machine needs a
//! Rust toolchain and a C compiler. `test --rest` names the other programs that it needs. Tracked files
//! are only changed by `test console`, `bench --page`, `golden --write`, `vectors --write`, `pages`, `reports` and `notices`.

// These lints make the engine access the system through traits. This program is not part of the engine.
#![allow(clippy::disallowed_methods)]

mod artifacts;
mod bench;
mod checks;
mod folders;
mod languages;
mod packages;
mod parallel;
mod platforms;
mod release;
mod reports;
mod server;
mod step;
mod terminal;
mod tools;
mod workspace;

use anyhow::Context;
use clap::{Parser, Subcommand};
use std::path::PathBuf;
use std::process::ExitCode;

use crate::checks::{CiPart, compiler, plan, quick_tests, schema, soak, sql, suites, upgrade};
use crate::languages::{bundlers, console, node, python, swift, verifier};
use crate::release::target::ReleaseTarget;
use crate::release::{archives, notices, sql_package};
use crate::step::TaskStep;

/// Development tasks of BlockDB
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct XtaskCli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run the demonstration of BlockDB on a temporary database
    Demo {
        /// Arguments for `blockdb demo`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Run the tests of the engine and the verifier. This needs only Rust and a C compiler
    #[command(group = clap::ArgGroup::new("instead").multiple(false))]
    Test {
        /// Build this package, and run its tests instead
        #[arg(value_enum, group = "instead")]
        package: Option<Package>,
        /// Arguments for the package's test runner, such as a file
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, requires = "package")]
        args: Vec<String>,
        /// Run all other checks and tests of CI instead
        #[arg(long, group = "instead")]
        rest: bool,
        /// Run the checks that CI leaves out instead: SQL, Kotlin, Windows, upgrades, seeded defects and benchmarks
        #[arg(long, group = "instead")]
        nightly: bool,
        /// Run only these parts of `--rest` and `--nightly`
        #[arg(long, value_enum, value_delimiter = ',', group = "instead")]
        only: Vec<CiPart>,
        /// Test the Swift package instead. Needs Linux, root, debootstrap, and 3 GB for a separate Debian
        #[arg(long, group = "instead")]
        swift: bool,
        /// Test the Python package in free-threaded Python instead. Needs python3.15t in PATH
        #[arg(long, group = "instead")]
        free_threaded: bool,
        /// Run the cases of a copy of the JSON Schema Test Suite instead. Needs Python
        #[arg(long, value_name = "FOLDER", group = "instead")]
        schema: Option<PathBuf>,
        /// Build programs that use the npm package with several bundlers instead. Needs 500 MB for the bundlers
        #[arg(long, group = "instead")]
        bundlers: bool,
    },
    /// Check formatting, clippy with warnings denied, and licences and sources of the dependencies
    Lint,
    /// Compare BlockDB with RocksDB, fjall and SQLite (see tests/benchmarks; the first build takes long)
    Bench {
        /// Measure all figures of docs/reference/benchmarks.md instead, and write them there and to README.md
        #[arg(long, conflicts_with = "args")]
        page: bool,
        /// Arguments for the benchmark; `--help` lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Build and test `blockdb-sql`, also with psql, JDBC, pandas and the driver of Grafana (the first build takes long)
    Sql,
    /// Run one suite with large counts, the suites with seeded defects (`bugs`), or the tests with processes under load (`processes`)
    Soak(soak::SoakArgs),
    /// Open the golden folders of every released format, or write one for the current format
    Golden {
        /// Write tests/golden/NAME with this build. Existing folders are never overwritten
        #[arg(long, value_name = "NAME")]
        write: Option<String>,
    },
    /// Build the command of an earlier commit, and upgrade a cluster of it to this build while clients write
    Upgrade {
        /// A commit or a tag of version 0.3 or later
        revision: String,
    },
    /// Check our proofs with third-party implementations: Rust crates, and packages from PyPI, npm and Go
    Foreign,
    /// Build the release packages for a language or of the command, and test them in a fresh environment
    Package {
        #[arg(value_enum)]
        language: Language,
        /// Build for these platforms. Packages for Linux then also run on older systems. Without this option, packages for
        /// Python and Node are made of this machine's release build
        #[arg(long, value_enum, value_delimiter = ',')]
        platform: Vec<ReleaseTarget>,
        /// For `sql`: pack and try this build of `blockdb-sql` instead of making a release build
        #[arg(long, value_name = "FILE")]
        program: Option<PathBuf>,
    },
    /// Make a release of packages: try them, and add the npm package `blockdb`, the checker, notes, checksums and the list of crates
    Release {
        /// The folder with the packages of all platforms, which `package --platform` has built. Without it, the command and the
        /// packages for Python and Node are built for this machine, and the release is written to dist/release below the build folder
        folder: Option<PathBuf>,
    },
    /// Build the release packages and try them on Debian 11, under wine and under qemu; check the types for macOS
    Platforms {
        /// Only these platforms
        #[arg(long, value_enum, value_delimiter = ',')]
        only: Vec<platforms::Platform>,
    },
    /// Check the test vectors in tests/vectors, or regenerate them after a change of their generator
    Vectors {
        /// Write the files
        #[arg(long)]
        write: bool,
    },
    /// Generate the report types of Python, TypeScript, Kotlin and Swift from server/openapi.json
    Reports,
    /// Compile the verifier for browsers, and build the pages in add-ons/evidence/pages with it
    Pages,
    /// Collect the licences of the dependencies in the files THIRD-PARTY-NOTICES
    Notices,
}

/// A package whose tests have a runner of their own.
#[derive(Clone, Copy, clap::ValueEnum)]
enum Package {
    /// Runs pytest
    Python,
    /// Runs `node --test`
    Node,
    /// Builds the pages, and runs `node --test` with Chromium
    Console,
}

/// A language with a release package, or the command.
#[derive(Clone, Copy, clap::ValueEnum)]
enum Language {
    /// The wheel, written to dist/python below the build folder
    Python,
    /// The npm packages, written to dist/node below the build folder
    Node,
    /// The npm package that checks receipts in browsers, and the checker, written to dist/verifier below the build folder
    Verifier,
    /// Archives with `blockdb` and with `blockdb-server` for each platform, written to dist/command below the build folder
    Command,
    /// An archive and a wheel with `blockdb-sql` for each platform, written to dist/sql below the build folder
    Sql,
}

fn main() -> ExitCode {
    if let Some(status) = compiler::run_if_compiler_wrapper() {
        return status;
    }
    match run(XtaskCli::parse().task) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            terminal::print_failure(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(task: Task) -> anyhow::Result<()> {
    match task {
        Task::Demo { args } => run_demo(args),
        Task::Test { swift: true, .. } => swift::run(),
        Task::Test { free_threaded: true, .. } => python::test_free_threaded(),
        Task::Test { schema: Some(suite), .. } => schema::run(&suite),
        Task::Test { bundlers: true, .. } => bundlers::run(),
        Task::Test { package: Some(Package::Python), args, .. } => python::run_tests(args),
        Task::Test { package: Some(Package::Node), args, .. } => node::run_tests(args),
        Task::Test { package: Some(Package::Console), args, .. } => console::run_tests(args),
        // These are the checks of CI that come after the quick tests.
        Task::Test { rest: true, .. } => checks::run(&plan::REST_PLAN),
        Task::Test { nightly: true, .. } => checks::run(&plan::NIGHTLY_PLAN),
        Task::Test { only, .. } if only.is_empty() => quick_tests::run(),
        Task::Test { only, .. } => checks::run_only(&only),
        Task::Lint => checks::run_only(&[CiPart::Lint]),
        Task::Bench { page: true, .. } => bench::measure_and_write_page(),
        Task::Bench { args, .. } => bench::compare_engines(args),
        Task::Sql => sql::run(),
        Task::Soak(arguments) => soak::run(&arguments),
        Task::Golden { write } => run_golden_suite(write.as_deref()),
        Task::Upgrade { revision } => upgrade::run(&revision),
        Task::Foreign => checks::run_only(&[CiPart::Foreign]),
        Task::Package { language, platform, program } => {
            build_packages(language, platform, program)
        }
        Task::Release { folder: Some(folder) } => release::complete(&std::path::absolute(folder)?),
        Task::Release { folder: None } => release::build_and_complete(),
        Task::Platforms { only } => platforms::run(&only),
        Task::Vectors { write } => {
            // The ignored test of this suite writes the files.
            let step = suites::suite_step("vectors")?;
            if write { step.arg("--ignored").run() } else { step.run() }
        }
        Task::Reports => reports::write_generated_files(),
        Task::Pages => verifier::write_pages(),
        Task::Notices => notices::write_files(),
    }
}

/// Builds the command without the server, and runs its demonstration.
fn run_demo(args: Vec<String>) -> anyhow::Result<()> {
    let build = TaskStep::new("demo", ["build"]).args(workspace::DEMO_ARGS.map(str::to_owned));
    build.env("CARGO_INCREMENTAL", "0").run_without_status_lines()?;
    // The next build of the tests replaces the program, but the demonstration tells the user to go on with it.
    let folder = workspace::target_dir().join("demo");
    folders::recreate_empty(&folder)?;
    let command = artifacts::cli_path();
    let demo_program = folder.join(command.file_name().context("the command has a name")?);
    std::fs::copy(&command, &demo_program).with_context(|| workspace::path_arg(&demo_program))?;
    TaskStep::new("demo", ["demo"])
        .override_program(demo_program)
        .args(args)
        .run_without_status_lines()
}

/// Builds the release packages for a language.
fn build_packages(
    language: Language,
    mut platforms: Vec<ReleaseTarget>,
    program: Option<PathBuf>,
) -> anyhow::Result<()> {
    anyhow::ensure!(
        program.is_none() || matches!(language, Language::Sql),
        "only the package `sql` takes a program; leave out --program"
    );
    let is_platform_specific = !matches!(language, Language::Verifier);
    anyhow::ensure!(
        is_platform_specific || platforms.is_empty(),
        "the package `verifier` is the same on all platforms; leave out --platform"
    );
    // Packages for Python and Node can use the compiler and the libraries of a Linux machine. The name of an archive
    // promises that the command runs on all machines of the platform.
    let can_use_host_build =
        cfg!(target_os = "linux") && !matches!(language, Language::Command | Language::Sql);
    if is_platform_specific && platforms.is_empty() && !can_use_host_build {
        let host = ReleaseTarget::host();
        platforms.push(host.context("this machine has no release packages; choose a --platform")?);
    }
    platforms.iter().try_for_each(|platform| platform.check_toolchain())?;
    match language {
        Language::Python if platforms.is_empty() => python::package(),
        Language::Python => python::package_for(&platforms),
        Language::Node if platforms.is_empty() => node::package(),
        Language::Node => node::package_for(&platforms),
        Language::Command => archives::package(&platforms),
        Language::Sql => sql_package::package(
            &platforms,
            program.map(std::path::absolute).transpose()?.as_deref(),
        ),
        Language::Verifier => verifier::package(),
    }
}

/// Runs the suite "golden". It opens every folder of tests/golden and compares its content with the expected
/// content stored there. With BLOCKDB_GOLDEN_WRITE, it writes a new folder instead.
fn run_golden_suite(new_folder_name: Option<&str>) -> anyhow::Result<()> {
    let step = suites::suite_step("golden")?;
    let Some(name) = new_folder_name else { return step.run() };
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    anyhow::ensure!(
        name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_allowed),
        "invalid name of a golden folder {name:?}; use A-Z a-z 0-9 . _ - and begin with a letter or digit"
    );
    let folder = workspace::root().join("tests/golden").join(name);
    anyhow::ensure!(
        !folder.exists(),
        "{} exists, and golden folders must not change; choose another name",
        folder.display()
    );
    step.env("BLOCKDB_GOLDEN_WRITE", name).run()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn every_command_line_is_well_formed() {
        XtaskCli::command().debug_assert();
    }

    #[test]
    fn arguments_after_a_command_are_passed_on_unchanged() {
        let cli = XtaskCli::parse_from(["xtask", "bench", "--rounds", "3", "--markdown"]);
        let Task::Bench { args, .. } = cli.task else { panic!("not a bench") };
        assert_eq!(args, ["--rounds", "3", "--markdown"]);
    }

    #[test]
    fn the_arguments_of_a_test_runner_follow_its_package() {
        let Task::Test { package, args, .. } =
            XtaskCli::parse_from(["xtask", "test", "python", "-k", "a"]).task
        else {
            panic!("not a test")
        };
        assert!(matches!(package, Some(Package::Python)));
        assert_eq!(args, ["-k", "a"]);
        assert!(XtaskCli::try_parse_from(["xtask", "test", "--rest", "--only", "fmt"]).is_err());
    }

    #[test]
    fn packages_are_built_for_several_platforms_at_once() {
        let line = ["xtask", "package", "python", "--platform", "linux-x64,linux-arm64"];
        let Task::Package { platform, .. } = XtaskCli::parse_from(line).task else {
            panic!("not a package")
        };
        assert_eq!(platform, [ReleaseTarget::LinuxX64, ReleaseTarget::LinuxArm64]);
    }

    #[test]
    fn the_verifier_has_no_platform() {
        let error = build_packages(Language::Verifier, vec![ReleaseTarget::LinuxX64], None)
            .unwrap_err()
            .to_string();
        assert!(error.ends_with("leave out --platform"), "{error}");
    }
}
