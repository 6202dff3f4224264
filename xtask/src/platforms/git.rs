//! Installs BlockDB from a git address with pip, npm and cargo, and runs a program with each result. The address is that
//! of this source tree, so its last commit is installed.

use std::path::Path;

use crate::step::Step;
use crate::workspace::word;
use crate::{node, packages, python, workspace};

const PROGRAM: &str = r#"fn main() -> blockdb::Result<()> {
    let db = blockdb::Db::open("data")?;
    let events = db.create_collection("events", Default::default())?;
    events.insert(("e-1", blockdb::doc! { "hello": "world" }))?;
    assert!(events.get("e-1")?.is_some());
    db.close()
}
"#;

/// Runs all four installations below `folder`.
pub fn run(folder: &Path) -> anyhow::Result<()> {
    let address = format!("file://{}", word(&workspace::root()));
    // Outside the source tree, because cargo and npm would take a project in it for a part of BlockDB.
    let projects = tempfile::tempdir()?;
    pip(&address, projects.path())?;
    npm(&address, &projects.path().join("node"))?;
    cargo_add(&address, projects.path())?;
    cargo_install(&address, folder)
}

fn pip(address: &str, folder: &Path) -> anyhow::Result<()> {
    packages::python_step("git venv", ["-m", "venv", "venv"])?.within(folder).run()?;
    let python = packages::interpreter(&folder.join("venv"));
    Step::cargo("git pip", ["-m", "pip", "install", "--quiet", "--disable-pip-version-check"])
        .program(&python)
        .arg(format!("git+{address}#subdirectory=python"))
        .run()?;
    let smoke = Step::cargo("git Python", ["-c", python::SMOKE, "python-data"]);
    smoke.program(python).within(folder).run()
}

fn npm(address: &str, project: &Path) -> anyhow::Result<()> {
    let program = node::smoke_project(project)?;
    Step::cargo("git npm", ["install", "--no-audit", "--no-fund", &format!("git+{address}")])
        .program("npm")
        .within(project)
        .run()?;
    Step::cargo("git Node", [&word(&program), "data"]).program("node").within(project).run()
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
