//! Build results used by steps other than cargo: the command `blockdb`, and the native libraries of the Node and
//! Kotlin packages.

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use crate::step::Step;
use crate::workspace;

/// Whether [`build`] has succeeded.
static IS_BUILT: Mutex<bool> = Mutex::new(false);

/// Builds all of them without optimisation. After the tests were built, this takes no time. Later calls do nothing, so
/// that no part changes a program that another part runs.
pub fn build() -> anyhow::Result<()> {
    let mut is_built = IS_BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    if !*is_built {
        Step::tree("products", ["build"], ["--lib", "--bins", "--test", "modules"])
            .compiles()
            .run()?;
        *is_built = true;
    }
    Ok(())
}

/// The path of the command after the build.
pub fn command() -> PathBuf {
    workspace::target().join("debug").join(format!("blockdb{}", std::env::consts::EXE_SUFFIX))
}

/// Builds the command for release packages, and returns its path.
pub fn release_command() -> anyhow::Result<PathBuf> {
    let build = ["build", "--profile", workspace::PACKAGES, "-p", "blockdb-cli", "--locked"];
    Step::cargo("release command", build).run()?;
    let name = format!("blockdb{}", std::env::consts::EXE_SUFFIX);
    Ok(workspace::target().join(workspace::PACKAGES).join(name))
}
