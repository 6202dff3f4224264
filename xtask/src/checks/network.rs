//! `network`: tests the server setup for other machines from the manual, with a client in another network namespace
//! (`tests/network`).

use std::process::Command;

use super::summary::skipped::Skipped;
use crate::languages::python;
use crate::step::Step;
use crate::workspace::word;
use crate::{products, workspace};

/// Whether this process may create network namespaces.
pub fn has_namespaces() -> bool {
    let name = format!("blockdb-try-{}", std::process::id());
    ["add", "delete"].into_iter().all(|act| {
        let ran = Command::new("ip").args(["netns", act, &name]).output();
        ran.is_ok_and(|ran| ran.status.success())
    })
}

/// Uses the Python and Node packages built by the parts `python` and `node`.
pub fn run() -> anyhow::Result<()> {
    if !has_namespaces() {
        return Err(Skipped("it needs root and iproute2".to_owned()).into());
    }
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
