//! `foreign`: third-party implementations check our proofs (`tests/foreign`). The Rust suite writes two corpora to
//! the build folder: one with logs created in memory, one with the output of a real database. Python, Node and Go
//! programs then check the same files, with packages of pinned versions that are installed once below the build
//! folder.
//!
//! Python 3.11 or later and Node with npm are required. Checks that need Python 3.12 or Go are skipped with a message
//! if these are missing.

use std::path::PathBuf;
use std::process::Command;

use super::summary::skipped;
use crate::packages::{install_npm_packages, python_venv};
use crate::step::TaskStep;
use crate::workspace;
use crate::workspace::path_arg;

/// Installs the packages of all languages and returns the steps.
pub fn steps() -> anyhow::Result<Vec<TaskStep>> {
    let corpora = workspace::target().join("foreign").join("corpus");
    let crates = TaskStep::cargo_workspace(
        "foreign rust",
        ["test"],
        ["--test", "evidence", "--", "foreign::", "--nocapture"],
    );
    let mut steps = vec![crates.env("BLOCKDB_FOREIGN_CORPUS", path_arg(&corpora))];
    let import = TaskStep::cargo("aics-tlog", ["-c", "import aics_tlog"]).program(interpreter()?);
    if import.output().is_err() {
        skipped::record("in foreign", "the checker aics-tlog needs Python 3.12 or later");
    }
    let mut languages = vec![("python", python()?), ("node", node()?)];
    match go()? {
        Some(step) => languages.push(("go", step)),
        None => skipped::record("in foreign", "checkers and witnesses in Go need Go 1.25 or later"),
    }
    for (language, step) in languages {
        for corpus in ["parts", "database"] {
            let step = step.clone().named(&format!("foreign {language}, {corpus}"));
            steps.push(step.arg(path_arg(&corpora.join(corpus))));
        }
    }
    steps.push(answers_step()?);
    if let Some(programs) = witness()? {
        let tests = ["--test", "servers", "--", "witness::", "--ignored", "--nocapture"];
        let step = TaskStep::cargo_workspace("foreign witness", ["test"], tests);
        steps.push(step.env("BLOCKDB_FOREIGN_WITNESS", path_arg(&programs)));
    }
    Ok(steps)
}

fn source_folder(language: &str) -> PathBuf {
    workspace::root().join("tests/foreign").join(language)
}

/// The interpreter of the environment with the pinned checkers.
fn interpreter() -> anyhow::Result<PathBuf> {
    python_venv("foreign/python", &source_folder("python").join("requirements.txt"))
}

/// The Python checks, without the path of the corpus.
pub fn python() -> anyhow::Result<TaskStep> {
    let python_path = interpreter()?;
    Ok(TaskStep::cargo("foreign python", [])
        .program(python_path)
        .arg(path_arg(&source_folder("python").join("check.py"))))
}

/// Checks the vectors of answers and maps with a verifier and an audit that follow only the format pages.
fn answers_step() -> anyhow::Result<TaskStep> {
    let step = TaskStep::cargo("foreign python, answers", []).program(interpreter()?);
    let vectors = workspace::root().join("tests/vectors");
    Ok(step.arg(path_arg(&source_folder("python").join("answers"))).arg(path_arg(&vectors)))
}

/// The Node checks, without the path of the corpus.
pub fn node() -> anyhow::Result<TaskStep> {
    // Node searches packages relative to the program.
    let program = install_npm_packages("foreign/node", &source_folder("node"))?.join("check.mjs");
    std::fs::copy(source_folder("node").join("check.mjs"), &program)?;
    Ok(TaskStep::cargo("foreign node", []).program("node").arg(path_arg(&program)))
}

/// Builds the Go checks, and returns them without the path of the corpus. Returns `None` without Go 1.25.
pub fn go() -> anyhow::Result<Option<TaskStep>> {
    let folder = build_go_programs("go", &["."])?;
    Ok(folder.map(|folder| {
        TaskStep::cargo("foreign go", []).program(folder.join(executable_name("foreign")))
    }))
}

/// Builds the programs for tests of witnesses, and returns their folder. Returns `None` without Go 1.25.
pub fn witness() -> anyhow::Result<Option<PathBuf>> {
    build_go_programs(
        "witness",
        &[".", "filippo.io/torchwood/cmd/litewitness", "filippo.io/torchwood/cmd/witnessctl"],
    )
}

fn executable_name(name: &str) -> String {
    format!("{name}{}", std::env::consts::EXE_SUFFIX)
}

/// Builds Go programs with the module in `tests/foreign/<module>`, and returns their folder. The modules are pinned by
/// go.sum and downloaded by the first build.
fn build_go_programs(module: &str, packages: &[&str]) -> anyhow::Result<Option<PathBuf>> {
    let output = Command::new("go").args(["env", "GOVERSION"]).env("GOTOOLCHAIN", "local").output();
    let version = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    let minor = version.unwrap_or_default();
    let minor =
        minor.trim().strip_prefix("go1.").and_then(|rest| rest.split('.').next()?.parse().ok());
    if minor.is_none_or(|minor: u32| minor < 25) {
        return Ok(None);
    }
    let folder = workspace::target().join("foreign");
    let programs = folder.join("programs").join(module);
    std::fs::create_dir_all(&programs)?;
    TaskStep::cargo(&format!("go {module}"), ["-C"])
        .program("go")
        .arg(path_arg(&source_folder(module)))
        // Without optimisation and inlining, the programs compile faster, and they run only briefly.
        .args([
            "build".to_owned(),
            "-gcflags=all=-N -l".to_owned(),
            "-o".to_owned(),
            path_arg(&programs),
        ])
        .args(packages.iter().map(|package| (*package).to_owned()))
        .env("GOMODCACHE", path_arg(&folder.join("go")))
        .env("GOFLAGS", "-modcacherw -mod=readonly -buildvcs=false")
        .env("GOTOOLCHAIN", "local")
        .run()?;
    Ok(Some(programs))
}
