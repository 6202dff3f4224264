//! `cargo xtask bench`: the comparison of engines, and the run that measures all figures of the benchmarks page.

mod headlines;
mod tables;

use std::path::Path;

use anyhow::Context;

use self::tables::Table;
use crate::step::Step;
use crate::workspace::word;
use crate::{folders, packages, terminal, workspace};

const MANIFEST: &str = "tests/benchmarks/Cargo.toml";
const PAGE: &str = "docs/reference/benchmarks.md";
const COMPARISON: &str = "blockdb-benchmarks";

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
pub fn compare(args: Vec<String>) -> anyhow::Result<()> {
    Step::cargo("bench", ["run", "--release", "--manifest-path", MANIFEST])
        .args(["--bin", COMPARISON, "--features", feature(&args), "--"].map(str::to_owned))
        .args(args)
        .quietly()
}

/// The feature of the benchmarks for these arguments. RocksDB takes 20 minutes to build, so it is left out unless the
/// engines include it.
fn feature(args: &[String]) -> &'static str {
    let chooses = args.iter().any(|word| word.starts_with("--engines"));
    let names_rocksdb = args.iter().any(|word| word.contains("rocksdb"));
    if chooses && !names_rocksdb { "peers" } else { "rocksdb" }
}

/// Runs all [`PROGRAMS`], and writes their figures to the page and to README.md. If one fails, no file changes.
pub fn write_page() -> anyhow::Result<()> {
    let etcd = std::env::var("ETCD").unwrap_or_else(|_| "etcd".to_owned());
    let etcd_version = Step::cargo("etcd", ["--version"]).program(&etcd).output();
    etcd_version.context("the page needs etcd: install it, or set ETCD to its path")?;
    let openssl_version = Step::cargo("openssl", ["version"]).program("openssl").output();
    openssl_version.context("the page needs the program openssl: install it")?;
    let root = workspace::root();
    let python = packages::python_with("bench/python", &root.join("tests/benchmarks/peers.txt"))?;
    build()?;

    let folder = workspace::target().join("bench").join("run");
    folders::fresh(&folder)?;
    let mut measured = Vec::new();
    for line in PROGRAMS {
        let step = program(line, &python).env("ETCD", &etcd).env("PYTHON", word(&python));
        terminal::begin(line, &step.line());
        let output = step.within(&folder).output()?;
        println!("{output}");
        measured.extend(Table::all_in(&output));
    }
    let (headlines, ratios) = headlines::tables(&measured)?;
    measured.push(headlines);
    let read = |name: &str| std::fs::read_to_string(root.join(name)).context(name.to_owned());
    let page = tables::with_all(&read(PAGE)?, &measured).context(PAGE)?;
    let readme = tables::with_one(&read("README.md")?, &ratios).context("README.md")?;
    std::fs::write(root.join(PAGE), page)?;
    Ok(std::fs::write(root.join("README.md"), readme)?)
}

/// Builds the command as users install it, and all programs.
fn build() -> anyhow::Result<()> {
    Step::cargo("command", ["build", "--release", "--locked", "-p", "blockdb-cli"]).run()?;
    Step::cargo("benchmarks", ["build", "--release", "--locked", "--manifest-path", MANIFEST])
        .args(["--features", "server,rocksdb", "--target-dir"].map(str::to_owned))
        .arg(word(&workspace::root().join("tests/benchmarks/target")))
        .run()
}

/// The step for one of the [`PROGRAMS`].
fn program(line: &str, python: &Path) -> Step {
    let (name, arguments) = line.split_once(' ').unwrap_or((line, ""));
    let step = Step::cargo(name, []);
    let folder = workspace::root().join("tests/benchmarks");
    let command = workspace::target().join("release").join("blockdb");
    let step = if name.ends_with(".py") {
        step.program(python).arg(word(&folder.join(name))).args([
            format!("--blockdb={}", word(&command)),
            // The usual temporary folder may be in memory.
            "--folder=.".to_owned(),
        ])
    } else {
        step.program(folder.join("target/release").join(name))
            .env("BLOCKDB_COMMAND", word(&command))
    };
    step.args(arguments.split_whitespace().map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rocksdb_is_built_only_for_benchmarks_that_measure_it() {
        let of = |line: &str| feature(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(of("--rounds 3"), "rocksdb");
        assert_eq!(of("--engines blockdb,rocksdb+check"), "rocksdb");
        assert_eq!(of("--engines=blockdb,fjall"), "peers");
    }

    #[test]
    fn the_page_names_each_program_with_its_arguments() {
        let page = std::fs::read_to_string(workspace::root().join(PAGE)).unwrap();
        for line in PROGRAMS {
            assert!(page.contains(&format!("`{line}`")), "{PAGE} does not name `{line}`");
        }
    }
}
