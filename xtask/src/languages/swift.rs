//! `test --swift`: tests the SDK in bindings/mobile/swift on Linux. Few machines have Swift, so the script
//! bindings/mobile/swift/test.sh installs a Debian with Swift below the build folder. A full run does not include
//! this.

use crate::languages::kotlin;
use crate::step::TaskStep;
use crate::{artifacts, folders, workspace};

/// Builds the library and the command on this system, and tests the package inside that Debian.
pub fn run() -> anyhow::Result<()> {
    artifacts::build_cli_and_libraries()?;
    let library = kotlin::library_path();
    let sources = workspace::target_dir().join("sdk/generated/swift");
    folders::recreate_empty(&sources)?;
    kotlin::bindgen_step("swift", &library, &sources)?.run()?;
    let script = workspace::root().join("bindings/mobile/swift/test.sh");
    let args = [script, workspace::target_dir()].map(|path| path.to_string_lossy().into_owned());
    TaskStep::new("swift", []).override_program("sh").args(args).run()
}
