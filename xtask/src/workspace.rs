//! Paths of the source tree and the build folder.

use std::path::{Path, PathBuf};

/// The root of the source tree. Cargo sets CARGO_MANIFEST_DIR when it runs this program, so a copied tree works too.
/// If the program was started directly, the tree in which it was built is used.
pub fn root() -> PathBuf {
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR");
    let xtask = manifest.map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    xtask.parent().map_or_else(|| xtask.clone(), Path::to_path_buf)
}

/// All crates with all features. Every unoptimised build must use exactly this selection and include at least one
/// test. For another selection, cargo enables other features of dependencies, and compiles the engine again.
pub const TREE: [&str; 4] = [
    "--workspace",
    "--locked",
    "--features",
    "blockdb/cluster,blockdb-mobile/bindgen,blockdb-server/otel",
];

/// Selects the command as `cargo xtask demo` builds it: without the server, because new users wait for this build.
pub const DEMO: [&str; 4] = ["--locked", "-p", "blockdb-cli", "--no-default-features"];

/// The profile of release packages, and the name of its folder below the build folder.
pub const PACKAGES: &str = "packages";

/// Converts a path to a command-line argument.
pub fn word(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// The build folder, for any cargo configuration: this program is stored two levels below it.
pub fn target() -> PathBuf {
    let exe = std::env::current_exe().ok();
    let target = exe.as_deref().and_then(|exe| exe.ancestors().nth(2));
    target.map_or_else(|| root().join("target"), Path::to_path_buf)
}
