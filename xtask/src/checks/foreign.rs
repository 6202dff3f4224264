//! `foreign`: third-party implementations check our proofs (`tests/foreign`). The Rust suite writes two corpora to
//! the build folder: one with logs created in memory, one with the output of a real database. Python, Node and Go
//! programs then check the same files, with packages of pinned versions that are installed once below the build
//! folder.
//!
//! Python and Node with npm are required. Checks that need Go are skipped with a message if it is missing.

use std::path::PathBuf;
use std::process::Command;

use super::summary::skipped;
use crate::packages::{install_npm_packages, python_venv};
use crate::step::TaskStep;
use crate::workspace;
use crate::workspace::path_arg;

/// Installs the packages of all languages and returns the steps.
pub fn install_and_plan_steps() -> anyhow::Result<Vec<TaskStep>> {
    let corpora = workspace::target_dir().join("foreign").join("corpus");
    let rust_step = TaskStep::cargo_workspace(
        "foreign rust",
        ["test"],
        ["--test", "evidence", "--", "foreign::", "--nocapture"],
    );
    let mut steps = vec![rust_step.env("BLOCKDB_FOREIGN_CORPUS", path_arg(&corpora))];
    let mut languages = vec![("python", python_step()?), ("node", node_step()?)];
    match go_step()? {
        Some(step) => languages.push(("go", step)),
        None => skipped::record_skipped_check(
            "in foreign",
            "checkers and witnesses in Go need Go 1.27 or later",
        ),
    }
    for (language, step) in languages {
        // "parts" is the corpus of the logs created in memory, and "database" that of the real database.
        for corpus in ["parts", "database"] {
            let step = step.clone().with_name(&format!("foreign {language}, {corpus}"));
            steps.push(step.arg(path_arg(&corpora.join(corpus))));
        }
    }
    steps.push(completeness_proof_step()?);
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
fn ensure_python_venv() -> anyhow::Result<PathBuf> {
    python_venv("foreign/python", &source_folder("python").join("requirements.txt"))
}

/// The Python checks, without the path of the corpus.
pub fn python_step() -> anyhow::Result<TaskStep> {
    let python_path = ensure_python_venv()?;
    Ok(TaskStep::new("foreign python", [])
        .override_program(python_path)
        .arg(path_arg(&source_folder("python").join("check.py"))))
}

/// Checks the vectors of completeness proofs and maps with a verifier and an audit that follow only the
/// format pages.
fn completeness_proof_step() -> anyhow::Result<TaskStep> {
    let step = TaskStep::new("foreign python, answers", []).override_program(ensure_python_venv()?);
    let vectors = workspace::root().join("tests/vectors");
    Ok(step.arg(path_arg(&source_folder("python").join("answers"))).arg(path_arg(&vectors)))
}

/// The Node checks, without the path of the corpus.
pub fn node_step() -> anyhow::Result<TaskStep> {
    // Node searches packages relative to the program.
    let program = install_npm_packages("foreign/node", &source_folder("node"))?.join("check.mjs");
    std::fs::copy(source_folder("node").join("check.mjs"), &program)?;
    Ok(TaskStep::new("foreign node", []).override_program("node").arg(path_arg(&program)))
}

/// Builds the Go checks, and returns them without the path of the corpus. Returns `None` without Go 1.27.
pub fn go_step() -> anyhow::Result<Option<TaskStep>> {
    let folder = build_go_programs("go", &["."])?;
    Ok(folder.map(|folder| {
        TaskStep::new("foreign go", []).override_program(folder.join(executable_name("foreign")))
    }))
}

/// Builds the programs for tests of witnesses, and returns their folder. Returns `None` without Go 1.27.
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
    let version_text = version.unwrap_or_default();
    let minor = version_text
        .trim()
        .strip_prefix("go1.")
        .and_then(|rest| rest.split('.').next()?.parse().ok());
    if minor.is_none_or(|minor: u32| minor < 27) {
        return Ok(None);
    }
    let folder = workspace::target_dir().join("foreign");
    let programs = folder.join("programs").join(module);
    std::fs::create_dir_all(&programs)?;
    TaskStep::new(&format!("go {module}"), ["-C"])
        .override_program("go")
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
