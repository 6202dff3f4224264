//! The list of all checks, with what each of them installs and runs.

use clap::ValueEnum;

use super::{clients, foreign, network, nextest, openapi, otlp, sql, storage, types};
use crate::languages::{console, kotlin, node, python, verifier};
use crate::step::Step;
use crate::{tools, workspace};

/// A check that `cargo xtask test --only` can run alone.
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
const LINT: [Part; 3] = [Part::Fmt, Part::Deny, Part::Clippy];

impl Part {
    /// The name on the command line.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The parts that this name selects.
    pub fn expanded(self) -> Vec<Part> {
        match self {
            Part::Lint => LINT.to_vec(),
            part => vec![part],
        }
    }

    /// Installs the tools and packages of this part ahead of time. Otherwise [`Part::run`] installs them.
    pub fn install(self) -> anyhow::Result<()> {
        match self {
            Part::Tests | Part::Machine | Part::Processes => tools::tool("cargo-nextest").map(drop),
            Part::Deny => tools::tool("cargo-deny").map(drop),
            Part::Python => python::python().and_then(|_| storage::python()).map(drop),
            Part::Node => node::tools().and_then(|()| storage::python()).map(drop),
            Part::Verifier | Part::Wasm => node::tools(),
            Part::Storage => storage::python().map(drop),
            Part::Console => console::packages(),
            Part::Otlp => otlp::packages(),
            Part::Openapi => openapi::packages(),
            Part::Clients => clients::python().map(drop),
            Part::Foreign => foreign::steps().map(drop),
            Part::Kotlin => kotlin::packages(),
            Part::Cross => types::library(),
            _ => Ok(()),
        }
    }

    /// Runs this part.
    pub fn run(self) -> anyhow::Result<()> {
        match self {
            Part::Lint => LINT.into_iter().try_for_each(Part::run),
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
            Part::Demo => Step::cargo("demo", ["check"])
                .args(workspace::DEMO.map(str::to_owned))
                .compiles()
                .run(),
            Part::Sql => types::sql(),
            Part::Cross => types::windows_and_arm(),
            Part::Tests => nextest::rest(),
            Part::Processes => nextest::processes(),
            Part::Machine => nextest::with_needs(),
            Part::Unit => nextest::unit(),
            Part::Suites => nextest::suites(),
            Part::Schedules => nextest::schedules(),
            Part::Doctest => Step::tree("doctest", ["test"], ["--doc"]).compiles().run(),
            Part::Foreign => foreign::steps()?.iter().try_for_each(Step::run),
            Part::Openapi => openapi::run(),
            Part::Clients => clients::run(),
            Part::Python => python::steps()?.iter().try_for_each(Step::run),
            Part::Node => node::run(),
            Part::Verifier => verifier::run(),
            Part::Wasm => verifier::compare_with_sources(),
            Part::Console => console::run(),
            Part::Otlp => otlp::run(),
            Part::Kotlin => kotlin::run(),
            Part::Storage => storage::run(),
            Part::Network => network::run(),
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
