//! The list of all checks, with what each of them installs and runs.

use clap::ValueEnum;

use super::{clients, foreign, network, nextest, openapi, otlp, sql, storage, type_checks};
use crate::languages::{console, kotlin, node, python, verifier};
use crate::step::TaskStep;
use crate::{tools, workspace};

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
    /// The Rust tests that need PostgreSQL, libfaketime, private mounts or root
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
}

/// The parts of `--only lint` and `cargo xtask lint`.
const LINT: [CiPart; 3] = [CiPart::Fmt, CiPart::Deny, CiPart::Clippy];

impl CiPart {
    /// The name on the command line.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The parts that this name selects.
    pub fn expanded(self) -> Vec<CiPart> {
        match self {
            CiPart::Lint => LINT.to_vec(),
            part => vec![part],
        }
    }

    /// Installs the tools and packages of this part ahead of time. Otherwise [`CiPart::run`] installs them.
    pub fn install(self) -> anyhow::Result<()> {
        match self {
            CiPart::Tests | CiPart::Machine | CiPart::Processes => {
                tools::tool("cargo-nextest").map(drop)
            }
            CiPart::Deny => tools::tool("cargo-deny").map(drop),
            CiPart::Python => python::python().and_then(|_| storage::python()).map(drop),
            CiPart::Node => node::install_tools().and_then(|()| storage::python()).map(drop),
            CiPart::Verifier | CiPart::Wasm => node::install_tools(),
            CiPart::Storage => storage::python().map(drop),
            CiPart::Console => console::install_packages(),
            CiPart::Otlp => otlp::install_packages(),
            CiPart::Openapi => openapi::install_packages(),
            CiPart::Clients => clients::python().map(drop),
            CiPart::Foreign => foreign::steps().map(drop),
            CiPart::Kotlin => kotlin::download_packages(),
            CiPart::Cross => type_checks::install_std(),
            _ => Ok(()),
        }
    }

    /// Runs this part.
    pub fn run(self) -> anyhow::Result<()> {
        match self {
            CiPart::Lint => LINT.into_iter().try_for_each(CiPart::run),
            CiPart::Fmt => {
                TaskStep::cargo("fmt", ["fmt", "--all", "--check"]).run()?;
                sql::format().run()
            }
            CiPart::Deny => {
                TaskStep::cargo("deny", ["--locked", "check", "bans", "licenses", "sources"])
                    .program(tools::tool("cargo-deny")?)
                    .run()
            }
            CiPart::Build => TaskStep::cargo_workspace(
                "build",
                ["build", "--keep-going"],
                ["--lib", "--bins", "--tests", "--examples"],
            )
            .compiles()
            .run(),
            CiPart::Clippy => TaskStep::cargo("clippy", ["clippy"])
                .args(workspace::WORKSPACE_ARGS.map(str::to_owned))
                .args(["--all-targets", "--", "-D", "warnings"].map(str::to_owned))
                .compiles()
                .run(),
            CiPart::Doc => TaskStep::cargo("doc", ["doc", "--no-deps"])
                .args(workspace::WORKSPACE_ARGS.map(str::to_owned))
                .env("RUSTDOCFLAGS", "-D warnings")
                .compiles()
                .run(),
            // A full run checks only our own crates without the server (`embedded.rs`). This also compiles the dependencies
            // with the features that remain.
            CiPart::Demo => TaskStep::cargo("demo", ["check"])
                .args(workspace::DEMO_ARGS.map(str::to_owned))
                .compiles()
                .run(),
            CiPart::Sql => type_checks::sql(),
            CiPart::Cross => type_checks::windows_and_arm(),
            CiPart::Tests => nextest::rest(),
            CiPart::Processes => nextest::processes(),
            CiPart::Machine => nextest::with_prerequisites(),
            CiPart::Unit => nextest::unit(),
            CiPart::Suites => nextest::suites(),
            CiPart::Schedules => nextest::schedules(),
            CiPart::Doctest => {
                TaskStep::cargo_workspace("doctest", ["test"], ["--doc"]).compiles().run()
            }
            CiPart::Foreign => foreign::steps()?.iter().try_for_each(TaskStep::run),
            CiPart::Openapi => openapi::run(),
            CiPart::Clients => clients::run(),
            CiPart::Python => python::steps()?.iter().try_for_each(TaskStep::run),
            CiPart::Node => node::run(),
            CiPart::Verifier => verifier::run(),
            CiPart::Wasm => verifier::compare_with_sources(),
            CiPart::Console => console::run(),
            CiPart::Otlp => otlp::run(),
            CiPart::Kotlin => kotlin::run(),
            CiPart::Storage => storage::run(),
            CiPart::Network => network::run(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_build_includes_every_benchmark() {
        let folder = workspace::root().join("tests/benchmarks");
        let compiled = std::fs::read_to_string(folder.join("compiled/Cargo.toml")).unwrap();
        for entry in std::fs::read_dir(folder.join("src/bin")).unwrap() {
            let path = format!("../src/bin/{}", entry.unwrap().file_name().display());
            assert!(compiled.contains(&path), "add {path} to tests/benchmarks/compiled/Cargo.toml");
        }
    }
}
