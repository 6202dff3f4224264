//! `cargo xtask bench`: the comparison of engines, and the run that measures all figures of the benchmarks page.

mod headlines;
mod tables;

use std::path::Path;

use anyhow::Context;

use self::tables::MarkdownTable;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{folders, packages, terminal, workspace};

const BENCHMARKS_MANIFEST: &str = "tests/benchmarks/Cargo.toml";
const BENCHMARKS_PAGE: &str = "docs/reference/benchmarks.md";
const COMPARISON_PROGRAM: &str = "blockdb-benchmarks";

/// The programs that print the tables of the page, with their arguments.
const PROGRAMS: [&str; 12] = [
    "blockdb-benchmarks --engines blockdb,rocksdb,fjall,sqlite --seconds 1",
    "transactions 2",
    "encryption 1000000 0.2",
    "proofs",
    "erasing",
    "imports.py --records 300000",
    "server 1",
    "secured 1",
    "watched.py --clients 64 --rounds 3",
    "cluster 1",
    "cluster syncs 1",
    "cluster groups writes idle transactions move coordinator cut",
];

/// Runs the comparison of engines with these arguments.
pub fn compare_engines(args: Vec<String>) -> anyhow::Result<()> {
    TaskStep::new("bench", ["run", "--release", "--manifest-path", BENCHMARKS_MANIFEST])
        .args(
            ["--bin", COMPARISON_PROGRAM, "--features", required_feature(&args), "--"]
                .map(str::to_owned),
        )
        .args(args)
        .run_without_status_lines()
}

/// Builds all programs without optimisation, and runs none.
pub fn build_with_all_engines() -> anyhow::Result<()> {
    TaskStep::new("benchmarks", ["build", "--locked", "--all-features", "--all-targets"])
        .arg(format!("--manifest-path={BENCHMARKS_MANIFEST}"))
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .counted_as_compile_time()
        .run()
}

/// The feature of the benchmarks for these arguments. RocksDB takes 20 minutes to build, so it is left out unless the
/// engines include it.
fn required_feature(args: &[String]) -> &'static str {
    let selects_engines = args.iter().any(|arg| arg.starts_with("--engines"));
    let names_rocksdb = args.iter().any(|arg| arg.contains("rocksdb"));
    if selects_engines && !names_rocksdb { "peers" } else { "rocksdb" }
}

/// Runs all [`PROGRAMS`], and writes their figures to the page and to README.md. If one fails, no file changes.
pub fn measure_and_write_page() -> anyhow::Result<()> {
    let etcd = std::env::var("ETCD").unwrap_or_else(|_| "etcd".to_owned());
    let etcd_version = TaskStep::new("etcd", ["--version"]).override_program(&etcd).output();
    etcd_version.context("the page needs etcd: install it, or set ETCD to its path")?;
    let openssl_version =
        TaskStep::new("openssl", ["version"]).override_program("openssl").output();
    openssl_version.context("the page needs the program openssl: install it")?;
    let root = workspace::root();
    let python = packages::python_venv("bench/python", &root.join("tests/benchmarks/peers.txt"))?;
    build()?;

    let folder = workspace::target_dir().join("bench").join("run");
    folders::recreate_empty(&folder)?;
    let mut measured = Vec::new();
    for line in PROGRAMS {
        let step = program_step(line, &python).env("ETCD", &etcd).env("PYTHON", path_arg(&python));
        terminal::print_step_start(line, &step.shell_line());
        let output = step.current_dir(&folder).output()?;
        println!("{output}");
        measured.extend(MarkdownTable::parse_all(&output));
    }
    let (headlines, readme_table) = headlines::headline_tables(&measured)?;
    measured.push(headlines);
    let read = |name: &str| std::fs::read_to_string(root.join(name)).context(name.to_owned());
    let page =
        tables::update_all_tables(&read(BENCHMARKS_PAGE)?, &measured).context(BENCHMARKS_PAGE)?;
    let readme =
        tables::update_one_table(&read("README.md")?, &readme_table).context("README.md")?;
    std::fs::write(root.join(BENCHMARKS_PAGE), page)?;
    Ok(std::fs::write(root.join("README.md"), readme)?)
}

/// Builds the command as users install it, and all programs.
fn build() -> anyhow::Result<()> {
    TaskStep::new("command", ["build", "--release", "--locked", "-p", "blockdb-cli"]).run()?;
    TaskStep::new(
        "benchmarks",
        ["build", "--release", "--locked", "--manifest-path", BENCHMARKS_MANIFEST],
    )
    .args(["--features", "server,rocksdb", "--target-dir"].map(str::to_owned))
    .arg(path_arg(&workspace::root().join("tests/benchmarks/target")))
    .run()
}

/// The step for one of the [`PROGRAMS`].
fn program_step(line: &str, python: &Path) -> TaskStep {
    let (name, arguments) = line.split_once(' ').unwrap_or((line, ""));
    let step = TaskStep::new(name, []);
    let folder = workspace::root().join("tests/benchmarks");
    let command = workspace::target_dir().join("release").join("blockdb");
    let step = if name.ends_with(".py") {
        step.override_program(python).arg(path_arg(&folder.join(name))).args([
            format!("--blockdb={}", path_arg(&command)),
            // The usual temporary folder may be in memory.
            "--folder=.".to_owned(),
        ])
    } else {
        step.override_program(folder.join("target/release").join(name))
            .env("BLOCKDB_COMMAND", path_arg(&command))
    };
    step.args(arguments.split_whitespace().map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rocksdb_is_built_only_for_benchmarks_that_measure_it() {
        let feature_for =
            |line: &str| required_feature(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(feature_for("--rounds 3"), "rocksdb");
        assert_eq!(feature_for("--engines blockdb,rocksdb+check"), "rocksdb");
        assert_eq!(feature_for("--engines=blockdb,fjall"), "peers");
    }

    #[test]
    fn the_page_names_each_program_with_its_arguments() {
        let page = std::fs::read_to_string(workspace::root().join(BENCHMARKS_PAGE)).unwrap();
        for line in PROGRAMS {
            assert!(
                page.contains(&format!("`{line}`")),
                "{BENCHMARKS_PAGE} does not name `{line}`"
            );
        }
    }
}
