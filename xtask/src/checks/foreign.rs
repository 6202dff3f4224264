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
use crate::packages::{node_with, python_with};
use crate::step::Step;
use crate::workspace;
use crate::workspace::word;

/// Installs the packages of all languages and returns the steps.
pub fn steps() -> anyhow::Result<Vec<Step>> {
    let corpora = workspace::target().join("foreign").join("corpus");
    let crates = Step::tree(
        "foreign rust",
        ["test"],
        ["--test", "evidence", "--", "foreign::", "--nocapture"],
    );
    let mut steps = vec![crates.env("BLOCKDB_FOREIGN_CORPUS", word(&corpora))];
    let import = Step::cargo("aics-tlog", ["-c", "import aics_tlog"]).program(interpreter()?);
    if import.output().is_err() {
        skipped::note("in foreign", "the checker aics-tlog needs Python 3.12 or later");
    }
    let mut languages = vec![("python", python()?), ("node", node()?)];
    match go()? {
        Some(step) => languages.push(("go", step)),
        None => skipped::note("in foreign", "checkers and witnesses in Go need Go 1.25 or later"),
    }
    for (language, step) in languages {
        for corpus in ["parts", "database"] {
            let step = step.clone().named(&format!("foreign {language}, {corpus}"));
            steps.push(step.arg(word(&corpora.join(corpus))));
        }
    }
    steps.push(answers()?);
    if let Some(programs) = witness()? {
        let tests = ["--test", "servers", "--", "witness::", "--ignored", "--nocapture"];
        let step = Step::tree("foreign witness", ["test"], tests);
        steps.push(step.env("BLOCKDB_FOREIGN_WITNESS", word(&programs)));
    }
    Ok(steps)
}

fn source(language: &str) -> PathBuf {
    workspace::root().join("tests/foreign").join(language)
}

/// The interpreter of the environment with the pinned checkers.
fn interpreter() -> anyhow::Result<PathBuf> {
    python_with("foreign/python", &source("python").join("requirements.txt"))
}

/// The Python checks, without the path of the corpus.
pub fn python() -> anyhow::Result<Step> {
    let own = interpreter()?;
    Ok(Step::cargo("foreign python", []).program(own).arg(word(&source("python").join("check.py"))))
}

/// Checks the vectors of answers and maps with a verifier and an audit that follow only the format pages.
fn answers() -> anyhow::Result<Step> {
    let step = Step::cargo("foreign python, answers", []).program(interpreter()?);
    let vectors = workspace::root().join("tests/vectors");
    Ok(step.arg(word(&source("python").join("answers"))).arg(word(&vectors)))
}

/// The Node checks, without the path of the corpus.
pub fn node() -> anyhow::Result<Step> {
    // Node searches packages relative to the program.
    let program = node_with("foreign/node", &source("node"))?.join("check.mjs");
    std::fs::copy(source("node").join("check.mjs"), &program)?;
    Ok(Step::cargo("foreign node", []).program("node").arg(word(&program)))
}

/// Builds the Go checks, and returns them without the path of the corpus. Returns `None` without Go 1.25.
pub fn go() -> anyhow::Result<Option<Step>> {
    let folder = built("go", &["."])?;
    Ok(folder.map(|folder| Step::cargo("foreign go", []).program(folder.join(program("foreign")))))
}

/// Builds the programs for tests of witnesses, and returns their folder. Returns `None` without Go 1.25.
pub fn witness() -> anyhow::Result<Option<PathBuf>> {
    built(
        "witness",
        &[".", "filippo.io/torchwood/cmd/litewitness", "filippo.io/torchwood/cmd/witnessctl"],
    )
}

fn program(name: &str) -> String {
    format!("{name}{}", std::env::consts::EXE_SUFFIX)
}

/// Builds Go programs with the module in `tests/foreign/<module>`, and returns their folder. The modules are pinned by
/// go.sum and downloaded by the first build.
fn built(module: &str, packages: &[&str]) -> anyhow::Result<Option<PathBuf>> {
    let answer = Command::new("go").args(["env", "GOVERSION"]).env("GOTOOLCHAIN", "local").output();
    let version = answer.map(|answer| String::from_utf8_lossy(&answer.stdout).into_owned());
    let minor = version.unwrap_or_default();
    let minor =
        minor.trim().strip_prefix("go1.").and_then(|rest| rest.split('.').next()?.parse().ok());
    if minor.is_none_or(|minor: u32| minor < 25) {
        return Ok(None);
    }
    let folder = workspace::target().join("foreign");
    let programs = folder.join("programs").join(module);
    std::fs::create_dir_all(&programs)?;
    Step::cargo(&format!("go {module}"), ["-C"])
        .program("go")
        .arg(word(&source(module)))
        // Without optimisation and inlining, the programs compile faster, and they run only briefly.
        .args([
            "build".to_owned(),
            "-gcflags=all=-N -l".to_owned(),
            "-o".to_owned(),
            word(&programs),
        ])
        .args(packages.iter().map(|package| (*package).to_owned()))
        .env("GOMODCACHE", word(&folder.join("go")))
        .env("GOFLAGS", "-modcacherw -mod=readonly -buildvcs=false")
        .env("GOTOOLCHAIN", "local")
        .run()?;
    Ok(Some(programs))
}
