//! `network`: tests the server setup for other machines from README.md, with a client in another network namespace
//! (`tests/network`).

use std::process::Command;

use crate::languages::python;
use crate::step::Step;
use crate::workspace::word;
use crate::{products, terminal, workspace};

/// Uses the Python and Node packages built by the parts `python` and `node`.
pub fn run() -> anyhow::Result<()> {
    let name = format!("blockdb-try-{}", std::process::id());
    let netns = |act: &str| Command::new("ip").args(["netns", act, &name]).output();
    if !netns("add").is_ok_and(|made| made.status.success()) {
        terminal::row(false, "network skipped: it needs root and iproute2");
        return Ok(());
    }
    netns("delete")?;
    products::build()?;
    let folder = products::command().parent().map(word).unwrap_or_default();
    let path = std::env::var("PATH").unwrap_or_default();
    Step::cargo("network", [])
        .program("bash")
        .arg(word(&workspace::root().join("tests/network/run.sh")))
        .arg(word(&python::python()?))
        .arg(word(&workspace::root().join("node")))
        .env("PATH", format!("{folder}:{path}"))
        .run()
}
