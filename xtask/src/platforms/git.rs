//! Installs BlockDB from a git address with pip, npm and cargo, and runs a program with each result. The address is that
//! of this source tree, so its last commit is installed.

use std::path::Path;

use anyhow::ensure;

use crate::languages::{node, python};
use crate::step::Step;
use crate::workspace::word;
use crate::{packages, terminal, workspace};

const PROGRAM: &str = r#"fn main() -> blockdb::Result<()> {
    let db = blockdb::Db::open("data")?;
    let events = db.create_collection("events", Default::default())?;
    events.insert(("e-1", blockdb::doc! { "hello": "world" }))?;
    let keys = blockdb::proof::VerifierKeys::parse(&db.verifier_key()?)?;
    assert!(blockdb::check(&events.prove("e-1")?, &keys)?.body_matches);
    db.close()
}
"#;

/// Runs all four installations below `folder`.
pub fn run(folder: &Path) -> anyhow::Result<()> {
    let address = format!("file://{}", word(&workspace::root()));
    // Outside the source tree, because cargo and npm would take a project in it for a part of BlockDB.
    let projects = tempfile::tempdir()?;
    let (pip, python_program) = pip(&address, projects.path())?;
    let (npm, node_program) = npm(&address, &projects.path().join("node"))?;
    [&pip, &npm].into_iter().try_for_each(without_rust)?;
    [pip, python_program, npm, node_program].iter().try_for_each(Step::run)?;
    cargo_add(&address, projects.path())?;
    cargo_install(&address, folder)
}

/// Returns the installation with pip, and a program that uses the package.
fn pip(address: &str, folder: &Path) -> anyhow::Result<(Step, Step)> {
    packages::python_step("git venv", ["-m", "venv", "venv"])?.within(folder).run()?;
    let python = packages::interpreter(&folder.join("venv"));
    let words = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check"];
    let install = Step::cargo("git pip", words).arg(format!("git+{address}"));
    let smoke = Step::cargo("git Python", ["-c", python::SMOKE, "python-data"]);
    Ok((install.program(&python), smoke.program(python).within(folder)))
}

/// Returns the installation with npm, and a program that uses the package.
fn npm(address: &str, project: &Path) -> anyhow::Result<(Step, Step)> {
    let program = node::smoke_project(project)?;
    let words =
        ["install", "--no-audit", "--no-fund", "--allow-git=root", &format!("git+{address}")];
    let install = Step::cargo("git npm", words).program("npm").within(project);
    let smoke = Step::cargo("git Node", [&word(&program), "data"]).program("node").within(project);
    Ok((install, smoke))
}

/// Runs an installation as on a machine without Rust. It must fail, and name what is missing.
fn without_rust(install: &Step) -> anyhow::Result<()> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::split_paths(&path).filter(|folder| !folder.join("cargo").exists());
    let mut command = install.command()?;
    command.env("PATH", std::env::join_paths(path)?).env_remove("CARGO");
    // Otherwise maturin downloads Rust by itself.
    let ran = command.env("MATURIN_NO_INSTALL_RUST", "1").output()?;
    let messages = String::from_utf8_lossy(&ran.stderr);
    let advice = messages.lines().find(|line| line.contains("Rust") && line.contains("install"));
    ensure!(!ran.status.success() && advice.is_some(), "no advice to install Rust: {messages}");
    terminal::row(true, &format!("without Rust: {}", advice.unwrap_or_default().trim()));
    Ok(())
}

fn cargo_add(address: &str, folder: &Path) -> anyhow::Result<()> {
    Step::cargo("git project", ["new", "--quiet", "--vcs", "none", "rust"]).within(folder).run()?;
    let project = folder.join("rust");
    std::fs::write(project.join("src/main.rs"), PROGRAM)?;
    Step::cargo("git cargo add", ["add", "blockdb", "--git", address]).within(&project).run()?;
    Step::cargo("git Rust", ["run", "--quiet"]).within(&project).run()
}

fn cargo_install(address: &str, root: &Path) -> anyhow::Result<()> {
    let options = ["install", "--quiet", "--locked", "--git", address, "--root", &word(root)];
    Step::cargo("git cargo install", options).arg("blockdb-cli").run()?;
    Step::cargo("git command", ["demo"]).program(root.join("bin/blockdb")).run()
}
