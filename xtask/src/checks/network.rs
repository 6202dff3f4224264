//! `network`: tests the server setup for other machines from the manual, with a client in another network namespace
//! (`tests/network`).

use std::process::Command;

use super::summary::skipped::CheckSkipped;
use crate::languages::python;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{artifacts, workspace};

/// Whether this process may create network namespaces.
pub fn can_create_namespaces() -> bool {
    let name = format!("blockdb-try-{}", std::process::id());
    ["add", "delete"].into_iter().all(|action| {
        let output = Command::new("ip").args(["netns", action, &name]).output();
        output.is_ok_and(|output| output.status.success())
    })
}

/// Uses the Python and Node packages built by the parts `python` and `node`.
pub fn run() -> anyhow::Result<()> {
    if !can_create_namespaces() {
        return Err(CheckSkipped("it needs root and iproute2".to_owned()).into());
    }
    artifacts::build_cli_and_libraries()?;
    let cli_folder = artifacts::cli_path().parent().map(path_arg).unwrap_or_default();
    let path = std::env::var("PATH").unwrap_or_default();
    TaskStep::new("network", [])
        .override_program("bash")
        .arg(path_arg(&workspace::root().join("tests/network/run.sh")))
        .arg(path_arg(&python::ensure_python_venv()?))
        .arg(path_arg(&workspace::root().join("node")))
        .env("PATH", format!("{cli_folder}:{path}"))
        .run()
}
