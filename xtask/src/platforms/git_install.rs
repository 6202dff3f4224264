//! Installs BlockDB from a git address with pip, npm and cargo, and runs a program with each result. The address is that
//! of this source tree, so its last commit is installed.

use std::path::Path;

use anyhow::ensure;

use crate::languages::{node, python};
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{packages, terminal, workspace};

const RUST_SMOKE_PROGRAM: &str = r#"fn main() -> blockdb::Result<()> {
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
    let address = format!("file://{}", path_arg(&workspace::root()));
    // Outside the source tree, because cargo and npm would take a project in it for a part of BlockDB.
    let projects = tempfile::tempdir()?;
    let (pip_install_step, python_smoke_step) = pip_steps(&address, projects.path())?;
    let (npm_install_step, node_smoke_step) = npm_steps(&address, &projects.path().join("node"))?;
    [&pip_install_step, &npm_install_step].into_iter().try_for_each(check_fails_without_rust)?;
    [pip_install_step, python_smoke_step, npm_install_step, node_smoke_step]
        .iter()
        .try_for_each(TaskStep::run)?;
    cargo_add(&address, projects.path())?;
    cargo_install(&address, folder)
}

/// Returns the installation with pip, and a program that uses the package.
fn pip_steps(address: &str, folder: &Path) -> anyhow::Result<(TaskStep, TaskStep)> {
    packages::python_step("git venv", ["-m", "venv", "venv"])?.current_dir(folder).run()?;
    let python = packages::venv_interpreter(&folder.join("venv"));
    let args = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check"];
    let install = TaskStep::new("git pip", args).arg(format!("git+{address}"));
    let smoke = TaskStep::new("git Python", ["-c", python::SMOKE_SCRIPT, "python-data"]);
    Ok((install.override_program(&python), smoke.override_program(python).current_dir(folder)))
}

/// Returns the installation with npm, and a program that uses the package.
fn npm_steps(address: &str, project: &Path) -> anyhow::Result<(TaskStep, TaskStep)> {
    let program = node::create_smoke_project(project)?;
    let args =
        ["install", "--no-audit", "--no-fund", "--allow-git=root", &format!("git+{address}")];
    let install = TaskStep::new("git npm", args).override_program("npm").current_dir(project);
    let smoke = TaskStep::new("git Node", [&path_arg(&program), "data"])
        .override_program("node")
        .current_dir(project);
    Ok((install, smoke))
}

/// Runs an installation as on a machine without Rust. It must fail, and name what is missing.
fn check_fails_without_rust(install: &TaskStep) -> anyhow::Result<()> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::split_paths(&path).filter(|folder| !folder.join("cargo").exists());
    let mut command = install.command()?;
    command.env("PATH", std::env::join_paths(path)?).env_remove("CARGO");
    // Otherwise maturin downloads Rust by itself.
    let output = command.env("MATURIN_NO_INSTALL_RUST", "1").output()?;
    let messages = String::from_utf8_lossy(&output.stderr);
    let advice = messages.lines().find(|line| line.contains("Rust") && line.contains("install"));
    ensure!(!output.status.success() && advice.is_some(), "no advice to install Rust: {messages}");
    terminal::print_result_row(
        true,
        &format!("without Rust: {}", advice.unwrap_or_default().trim()),
    );
    Ok(())
}

fn cargo_add(address: &str, folder: &Path) -> anyhow::Result<()> {
    TaskStep::new("git project", ["new", "--quiet", "--vcs", "none", "rust"])
        .current_dir(folder)
        .run()?;
    let project = folder.join("rust");
    std::fs::write(project.join("src/main.rs"), RUST_SMOKE_PROGRAM)?;
    TaskStep::new("git cargo add", ["add", "blockdb", "--git", address])
        .current_dir(&project)
        .run()?;
    TaskStep::new("git Rust", ["run", "--quiet"]).current_dir(&project).run()
}

fn cargo_install(address: &str, root: &Path) -> anyhow::Result<()> {
    let options = ["install", "--quiet", "--locked", "--git", address, "--root", &path_arg(root)];
    TaskStep::new("git cargo install", options).arg("blockdb-cli").run()?;
    TaskStep::new("git command", ["demo"]).override_program(root.join("bin/blockdb")).run()
}
