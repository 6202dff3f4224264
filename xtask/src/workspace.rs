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
/// The feature "tested" enables all that tests need of the engine. The other selections for unoptimised
/// builds enable the same features of dependencies, through the packages in `xtask/features`. Otherwise cargo
/// would compile these dependencies again.
pub const WORKSPACE_ARGS: [&str; 4] =
    ["--workspace", "--locked", "--features", "blockdb/tested,blockdb-server/otel"];

/// Selects the command as `cargo xtask demo` builds it: without the server, because new users wait for this build.
pub const DEMO_ARGS: [&str; 6] =
    ["--locked", "-p", "blockdb-cli", "-p", "blockdb-features-base", "--no-default-features"];

/// Selects what `cargo xtask test` builds: the engine without Raft and without its client.
pub const QUICK_TEST_ARGS: [&str; 7] = [
    "--locked",
    "-p",
    "blockdb",
    "-p",
    "blockdb-verifier",
    "--features",
    "blockdb/internals,blockdb/simulated",
];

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

/// The same for `blockdb-server`.
pub const SMALL_SERVER_PROFILE: &str = "small-server";

/// Converts a path to a command-line argument.
pub fn path_arg(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// The build folder, for any cargo configuration: this program is stored two levels below it.
pub fn target_dir() -> PathBuf {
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
    fn compiled_crates(selection: &[&str], edges: &str) -> BTreeSet<String> {
        let tree = ["tree", "--prefix", "none", "--format", "{p} [{f}]", "--edges", edges];
        let step = TaskStep::new("tree", tree).args(selection.iter().map(|arg| (*arg).to_owned()));
        step.output().unwrap().lines().map(|line| line.replace(" (*)", "")).collect()
    }

    fn crate_name(line: &str) -> &str {
        line.split(" [").next().unwrap()
    }

    /// The crates that `full_build` compiles too, but only with other features.
    fn crates_with_other_features(
        partial_build: &BTreeSet<String>,
        full_build: &BTreeSet<String>,
    ) -> Vec<String> {
        let pairs = partial_build.difference(full_build).filter_map(|line| {
            let other = full_build.iter().find(|other| crate_name(other) == crate_name(line))?;
            Some(format!("{line}\n  and {other}"))
        });
        pairs.collect()
    }

    #[test]
    fn all_unoptimised_builds_share_their_dependencies() {
        const TEST_EDGES: &str = "normal,build,dev";
        let full_build = compiled_crates(&WORKSPACE_ARGS, TEST_EDGES);
        let mut partial_builds = vec![
            compiled_crates(&["-p", "xtask"], "normal,build"),
            compiled_crates(&DEMO_ARGS, "normal,build"),
            compiled_crates(&BINDING_TEST_ARGS, "normal,build"),
            compiled_crates(&["-p", "blockdb"], TEST_EDGES),
            compiled_crates(&QUICK_TEST_ARGS, TEST_EDGES),
            compiled_crates(&["-p", "blockdb-verifier"], TEST_EDGES),
        ];
        let names = "arguments arrow audit cli command console evidence forward otlp postgres server server-add-ons storage \
                     tests transfer unusual";
        for package in names.split(' ') {
            let partial_build = compiled_crates(&["-p", &format!("blockdb-{package}")], TEST_EDGES);
            let engine = partial_build.iter().find(|line| line.starts_with("blockdb v")).unwrap();
            assert!(
                full_build.contains(engine),
                "the tests of {package} need the feature `tested`"
            );
            partial_builds.push(partial_build);
        }
        for mut partial_build in partial_builds {
            partial_build.retain(|line| !line.starts_with("blockdb"));
            let duplicates = crates_with_other_features(&partial_build, &full_build).join("\n");
            assert!(
                duplicates.is_empty(),
                "add the missing features in xtask/features:\n{duplicates}"
            );
        }
    }

    #[test]
    fn the_command_and_the_packages_share_one_release_build() {
        let command = compiled_crates(&["-p", "blockdb-cli"], "normal,build");
        for package in ["blockdb-python", "blockdb-node", "blockdb-server-program"] {
            let both = compiled_crates(&["-p", "blockdb-cli", "-p", package], "normal,build");
            let duplicates = crates_with_other_features(&command, &both).join("\n");
            assert!(
                duplicates.is_empty(),
                "enable the features of {package} in Cargo.toml:\n{duplicates}"
            );
            assert!(!both.iter().any(|line| line.starts_with("blockdb-features")));
        }
    }

    #[test]
    fn the_tests_of_the_readme_compile_neither_raft_nor_the_client() {
        let crates = compiled_crates(&QUICK_TEST_ARGS, "normal,build,dev");
        for name in ["openraft ", "tokio ", "tonic "] {
            assert!(!crates.iter().any(|line| line.starts_with(name)), "{name}");
        }
    }

    /// The folders of our crates that `package` needs with all of its features, relative to the root.
    fn folders_of_dependencies(package: &str) -> BTreeSet<PathBuf> {
        let selection = ["-p", package, "--all-features", "--target", "all"];
        let crates = compiled_crates(&selection, "normal,build");
        let folders =
            crates.iter().filter_map(|line| crate_name(line).strip_suffix(')')?.rsplit_once(" ("));
        folders
            .filter_map(|(_, folder)| Some(Path::new(folder).strip_prefix(root()).ok()?.to_owned()))
            .collect()
    }

    #[test]
    fn the_database_depends_on_no_add_on() {
        let add_ons = |package| {
            let folders = folders_of_dependencies(package).into_iter();
            folders.filter(|folder| folder.starts_with("add-ons")).collect::<Vec<_>>()
        };
        for package in ["blockdb", "blockdb-server", "blockdb-server-program"] {
            assert_eq!(add_ons(package), [] as [PathBuf; 0], "{package}");
        }
        assert!(add_ons("blockdb-cli").contains(&PathBuf::from("add-ons/transfer")));
    }

    #[test]
    fn libs_has_only_crates_that_the_engine_uses() {
        let used = folders_of_dependencies("blockdb");
        for entry in std::fs::read_dir(root().join("libs")).unwrap() {
            let folder = Path::new("libs").join(entry.unwrap().file_name());
            assert!(used.contains(&folder), "move {} to its user", folder.display());
        }
    }
}
