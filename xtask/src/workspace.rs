//! Paths of the source tree and the build folder.

use std::path::{Path, PathBuf};

/// The root of the source tree. Cargo sets CARGO_MANIFEST_DIR when it runs this program, so a copied tree works too.
/// If the program was started directly, the tree in which it was built is used.
pub fn root() -> PathBuf {
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR");
    let xtask = manifest.map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    xtask.parent().map_or_else(|| xtask.clone(), Path::to_path_buf)
}

/// All crates with all features, except the generator for Kotlin and Swift, which takes minutes to compile.
/// The other selections for unoptimised builds enable the same features of dependencies,
/// through the packages in `xtask/features`. Otherwise cargo would compile these dependencies again.
pub const WORKSPACE_ARGS: [&str; 4] =
    ["--workspace", "--locked", "--features", "blockdb/tested,blockdb-server/otel"];

/// Selects the command as `cargo xtask demo` builds it: without the server, because new users wait for this build.
pub const DEMO_ARGS: [&str; 6] =
    ["--locked", "-p", "blockdb-cli", "-p", "blockdb-features-base", "--no-default-features"];

/// Selects what the tests of Python, Node and the console need.
pub const BINDING_TEST_ARGS: [&str; 11] = [
    "--locked",
    "-p",
    "blockdb-cli",
    "-p",
    "blockdb-python",
    "-p",
    "blockdb-node",
    "-p",
    "blockdb-features",
    "--features",
    "blockdb/tested",
];

/// The profile of release packages, and the name of its folder below the build folder.
pub const PACKAGES_PROFILE: &str = "packages";

/// Converts a path to a command-line argument.
pub fn path_arg(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// The build folder, for any cargo configuration: this program is stored two levels below it.
pub fn target() -> PathBuf {
    let exe = std::env::current_exe().ok();
    let target = exe.as_deref().and_then(|exe| exe.ancestors().nth(2));
    target.map_or_else(|| root().join("target"), Path::to_path_buf)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::step::TaskStep;

    /// The crates that `selection` compiles, each with its features. `edges` are the kinds of dependencies that count.
    fn crates(selection: &[&str], edges: &str) -> BTreeSet<String> {
        let tree = ["tree", "--prefix", "none", "--format", "{p} [{f}]", "--edges", edges];
        let step =
            TaskStep::cargo("tree", tree).args(selection.iter().map(|arg| (*arg).to_owned()));
        step.output().unwrap().lines().map(|line| line.replace(" (*)", "")).collect()
    }

    fn name(line: &str) -> &str {
        line.split(" [").next().unwrap()
    }

    /// The crates that `full_build` compiles too, but only with other features.
    fn compiled_again(part: &BTreeSet<String>, full_build: &BTreeSet<String>) -> Vec<String> {
        let pairs = part.difference(full_build).filter_map(|line| {
            let other = full_build.iter().find(|other| name(other) == name(line))?;
            Some(format!("{line}\n  and {other}"))
        });
        pairs.collect()
    }

    #[test]
    fn all_unoptimised_builds_share_their_dependencies() {
        const TESTS: &str = "normal,build,dev";
        let full_build = crates(&WORKSPACE_ARGS, TESTS);
        let mut parts = vec![
            crates(&["-p", "xtask"], "normal,build"),
            crates(&DEMO_ARGS, "normal,build"),
            crates(&BINDING_TEST_ARGS, "normal,build"),
            crates(&["-p", "blockdb"], TESTS),
            crates(&["-p", "blockdb-verifier"], TESTS),
        ];
        let names =
            "arrow audit cli console evidence otlp postgres server storage tests transfer unusual";
        for package in names.split(' ') {
            let part = crates(&["-p", &format!("blockdb-{package}")], TESTS);
            let engine = part.iter().find(|line| line.starts_with("blockdb v")).unwrap();
            assert!(
                full_build.contains(engine),
                "the tests of {package} need the feature `tested`"
            );
            parts.push(part);
        }
        for mut part in parts {
            part.retain(|line| !line.starts_with("blockdb"));
            let duplicates = compiled_again(&part, &full_build).join("\n");
            assert!(
                duplicates.is_empty(),
                "add the missing features in xtask/features:\n{duplicates}"
            );
        }
    }

    #[test]
    fn the_command_and_the_packages_share_one_release_build() {
        let command = crates(&["-p", "blockdb-cli"], "normal,build");
        for package in ["blockdb-python", "blockdb-node"] {
            let both = crates(&["-p", "blockdb-cli", "-p", package], "normal,build");
            let duplicates = compiled_again(&command, &both).join("\n");
            assert!(
                duplicates.is_empty(),
                "enable the features of {package} in Cargo.toml:\n{duplicates}"
            );
            assert!(!both.iter().any(|line| line.starts_with("blockdb-features")));
        }
    }
}
