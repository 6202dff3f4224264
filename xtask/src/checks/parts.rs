//! The list of all checks, with what each of them installs and runs.

use clap::ValueEnum;

use super::{
    bugs, clients, foreign, network, nextest, openapi, otlp, sql, storage, type_checks, upgrade,
};
use crate::languages::{console, kotlin, node, python, verifier};
use crate::release::rehearsal;
use crate::step::TaskStep;
use crate::{bench, tools, workspace};

/// A check that `cargo xtask test --only` can run alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CiPart {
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
    /// Check the types of `blockdb-server` with only its own dependencies
    SmallServer,
    /// Check the types of the library for Android, with the engine as phones use it
    Phones,
    /// Check the types of the command, the server and the engine for Windows and ARM
    Cross,
    /// The Rust tests that `cargo xtask test` leaves out
    Tests,
    /// Unit and integration tests of all crates except tests/
    Unit,
    /// The test suites in tests/: crash, kill, tamper, model and others
    Suites,
    /// The Rust tests that start servers or other processes
    Processes,
    /// The Rust tests that need PostgreSQL, libfaketime, private mounts, root or both programs
    Machine,
    /// Examples in the documentation
    Doctest,
    /// The engine under thousands of thread schedules
    Schedules,
    /// Check our proofs with independent implementations in four languages
    Foreign,
    /// Requests generated from the OpenAPI document, sent to a running server
    Openapi,
    /// HTTP, gRPC, generated and browser clients that others made, nginx and Prometheus, against a running server
    Clients,
    /// The installed Python package
    Python,
    /// The npm package: tested, packed, installed and used in another project
    Node,
    /// The npm package for browsers, the page of evidence files and the checker, with all receipts of the test vectors
    Verifier,
    /// Compile the verifier to WebAssembly again, and compare it with the committed one
    Wasm,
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
    /// The steps of `cargo xtask release`, with packages of the unoptimised build
    Release,
    /// Build and test `blockdb-sql`, also with real clients
    SqlTests,
    /// Upgrade a cluster of the last release to this build
    Upgrades,
    /// The suites must find each seeded defect of core/bugs.txt
    Defects,
    /// Build all benchmarks, also those of RocksDB and fjall
    Benchmarks,
    /// Build both programs with optimisation, report their sizes and build times, and test `blockdb-server`
    Programs,
}

/// The parts of `--only lint` and `cargo xtask lint`.
const LINT_PARTS: [CiPart; 3] = [CiPart::Fmt, CiPart::Deny, CiPart::Clippy];

impl CiPart {
    /// The name on the command line.
    pub fn name(self) -> String {
        let value = self.to_possible_value().expect("no part is hidden from the command line");
        value.get_name().to_owned()
    }

    /// The parts that this name selects.
    pub fn selected_parts(self) -> Vec<CiPart> {
        match self {
            CiPart::Lint => LINT_PARTS.to_vec(),
            part => vec![part],
        }
    }

    /// Installs the tools and packages of this part ahead of time. Otherwise [`CiPart::run`] installs them.
    pub fn install_dependencies(self) -> anyhow::Result<()> {
        match self {
            CiPart::Tests | CiPart::Machine | CiPart::Processes => {
                tools::ensure_tool("cargo-nextest").map(drop)
            }
            CiPart::Deny => tools::ensure_tool("cargo-deny").map(drop),
            // Moto is the S3-compatible server of the tests.
            CiPart::Python => {
                python::ensure_python_venv().and_then(|_| storage::install_moto_s3_mock()).map(drop)
            }
            CiPart::Node => {
                node::install_tools().and_then(|()| storage::install_moto_s3_mock()).map(drop)
            }
            CiPart::Verifier | CiPart::Wasm => node::install_tools(),
            CiPart::Storage => {
                storage::install_moto_s3_mock().and_then(|_| storage::install_minio()).map(drop)
            }
            CiPart::Console => console::install_packages(),
            CiPart::Otlp => otlp::install_packages(),
            CiPart::Openapi => openapi::install_packages(),
            CiPart::Clients => clients::ensure_python_venv().map(drop),
            CiPart::Foreign => foreign::install_and_plan_steps().map(drop),
            CiPart::Kotlin => kotlin::download_packages(),
            CiPart::Release => {
                node::install_tools().and_then(|()| python::ensure_packing_venv()).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Runs this part.
    pub fn run(self) -> anyhow::Result<()> {
        match self {
            CiPart::Lint => LINT_PARTS.into_iter().try_for_each(CiPart::run),
            CiPart::Fmt => {
                TaskStep::new("fmt", ["fmt", "--all", "--check"]).run()?;
                sql::format_check_step().run()
            }
            CiPart::Deny => {
                TaskStep::new("deny", ["--locked", "check", "bans", "licenses", "sources"])
                    .override_program(tools::ensure_tool("cargo-deny")?)
                    .run()
            }
            CiPart::Build => TaskStep::cargo_workspace(
                "build",
                ["build", "--keep-going"],
                ["--lib", "--bins", "--tests", "--examples"],
            )
            .counted_as_compile_time()
            .run(),
            CiPart::Clippy => TaskStep::new("clippy", ["clippy"])
                .args(workspace::WORKSPACE_ARGS.map(str::to_owned))
                .args(["--all-targets", "--", "-D", "warnings"].map(str::to_owned))
                .counted_as_compile_time()
                .run(),
            CiPart::Doc => TaskStep::new("doc", ["doc", "--no-deps"])
                .args(workspace::WORKSPACE_ARGS.map(str::to_owned))
                .env("RUSTDOCFLAGS", "-D warnings")
                .counted_as_compile_time()
                .run(),
            // A full run checks only our own crates without the server (`reduced_builds.rs`). This also compiles the dependencies
            // with the features that remain.
            CiPart::Demo => TaskStep::new("demo", ["check"])
                .args(workspace::DEMO_ARGS.map(str::to_owned))
                .counted_as_compile_time()
                .run(),
            CiPart::Sql => type_checks::check_sql(),
            CiPart::SmallServer => type_checks::check_small_server(),
            CiPart::Phones => type_checks::check_phones(),
            CiPart::Cross => type_checks::check_windows_and_arm(),
            CiPart::Tests => nextest::run_remaining_tests(),
            CiPart::Processes => nextest::run_process_tests(),
            CiPart::Machine => nextest::run_tests_with_prerequisites(),
            CiPart::Unit => nextest::run_unit_tests(),
            CiPart::Suites => nextest::run_suites(),
            CiPart::Schedules => nextest::run_schedule_tests(),
            CiPart::Doctest => TaskStep::cargo_workspace("doctest", ["test"], ["--doc"])
                .counted_as_compile_time()
                .run(),
            CiPart::Foreign => {
                foreign::install_and_plan_steps()?.iter().try_for_each(TaskStep::run)
            }
            CiPart::Openapi => openapi::run(),
            CiPart::Clients => clients::run(),
            CiPart::Python => python::install_and_plan_steps()?.iter().try_for_each(TaskStep::run),
            CiPart::Node => node::run(),
            CiPart::Verifier => verifier::run(),
            CiPart::Wasm => verifier::check_committed_wasm(),
            CiPart::Console => console::run(),
            CiPart::Otlp => otlp::run(),
            CiPart::Kotlin => kotlin::run(),
            CiPart::Storage => storage::run(),
            CiPart::Network => network::run(),
            CiPart::Release => rehearsal::run(),
            CiPart::SqlTests => sql::run(),
            CiPart::Upgrades => upgrade::run(upgrade::LAST_RELEASE),
            CiPart::Defects => bugs::run(&[], None, None),
            CiPart::Benchmarks => bench::build_with_all_engines(),
            CiPart::Programs => crate::release::programs::run(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_build_includes_every_benchmark() {
        let folder = workspace::root().join("tests/benchmarks");
        let compiled_manifest =
            std::fs::read_to_string(folder.join("compiled/Cargo.toml")).unwrap();
        for entry in std::fs::read_dir(folder.join("src/bin")).unwrap() {
            let path = format!("../src/bin/{}", entry.unwrap().file_name().display());
            assert!(
                compiled_manifest.contains(&path),
                "add {path} to tests/benchmarks/compiled/Cargo.toml"
            );
        }
    }
}
