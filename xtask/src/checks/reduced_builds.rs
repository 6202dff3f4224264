//! Checks that the command (the program `blockdb`) compiles without the server, as for `cargo xtask demo`,
//! while the compiler wrapper compiles it with the server.
//!
//! Cargo enables the features of the server in all crates of a build. A build without them would compile some 300
//! dependencies again. So this module runs the compiler once more on these crates. It removes the
//! features of the server and the dependencies that only these features enable, and generates no code.

use std::ffi::OsString;
use std::path::Path;

/// A crate that is compiled again without some of its features.
struct ReducedCrate {
    /// The name of the crate. The engine and the command share theirs, so `is_program` distinguishes them.
    name: &'static str,
    is_program: bool,
    removed_features: &'static [&'static str],
    /// The dependencies that only these features enable.
    removed_dependencies: &'static [&'static str],
}

const REDUCED_CRATES: [ReducedCrate; 6] = [
    ReducedCrate {
        name: "blockdb",
        is_program: false,
        removed_features: &["client", "cluster", "internals", "simulated", "tested"],
        removed_dependencies: &[
            "blockdb_proto",
            "futures_util",
            "http_body",
            "hyper_util",
            "openraft",
            "openraft_macros",
            "openraft_rt",
            "openraft_rt_tokio",
            "tokio",
            "tokio_stream",
            "tonic",
            "tonic_types",
        ],
    },
    ReducedCrate {
        name: "blockdb",
        is_program: true,
        removed_features: &["default", "otel", "parquet", "server"],
        removed_dependencies: &[
            "blockdb_audit",
            "blockdb_console",
            "blockdb_evidence",
            "blockdb_forward",
            "blockdb_otlp",
            "blockdb_postgres",
            "blockdb_server",
            "blockdb_server_add_ons",
            "blockdb_storage",
            "blockdb_unusual",
        ],
    },
    ReducedCrate {
        name: "blockdb_transfer",
        is_program: false,
        removed_features: &["parquet"],
        removed_dependencies: &["arrow_array", "arrow_schema", "blockdb_arrow", "parquet"],
    },
    ReducedCrate {
        name: "blockdb_command",
        is_program: false,
        removed_features: &["server"],
        removed_dependencies: &["blockdb_arguments", "blockdb_server", "blockdb_storage"],
    },
    ReducedCrate {
        name: "blockdb_arguments",
        is_program: false,
        removed_features: &[],
        removed_dependencies: &[],
    },
    ReducedCrate {
        name: "blockdb_logs",
        is_program: false,
        removed_features: &[],
        removed_dependencies: &[],
    },
];

/// The libraries between the engine and the command, each after those that it uses. All must have the same variant of the
/// engine.
const LIBRARIES: [&str; 4] =
    ["blockdb_arguments", "blockdb_logs", "blockdb_transfer", "blockdb_command"];

/// Returns the arguments of each run of the compiler that checks this crate without the server.
///
/// Cargo starts a library as soon as the ordinary metadata of its dependencies exists, so the variant of the engine may not
/// be ready for the [`LIBRARIES`]. Their arguments are stored in files instead, and they are checked just before the command.
pub fn reduced_check_args(args: &[OsString], folder: &Path) -> std::io::Result<Vec<Vec<OsString>>> {
    let Some(check_args) = reduced_args(args, folder) else { return Ok(Vec::new()) };
    let args_file = |library: &str| folder.join(format!("{library}.arguments"));
    if let Some(name) = option_value(args, "--crate-name").filter(|name| LIBRARIES.contains(name)) {
        std::fs::create_dir_all(folder)?;
        let lines: Vec<_> = check_args.iter().map(|arg| arg.to_string_lossy()).collect();
        std::fs::write(args_file(name), lines.join("\n"))?;
        return Ok(Vec::new());
    }
    let stored_args = |library| {
        let mut args_file_arg = OsString::from("@");
        args_file_arg.push(args_file(library));
        vec![args_file_arg]
    };
    let is_program = option_value(args, "--crate-type") == Some("bin");
    let libraries = LIBRARIES.into_iter().filter(|_| is_program);
    Ok(libraries.map(stored_args).chain([check_args]).collect())
}

/// Returns the argument after the option `name`.
fn option_value<'a>(args: &'a [OsString], name: &str) -> Option<&'a str> {
    let index = args.iter().position(|arg| arg == name)?;
    args.get(index + 1)?.to_str()
}

/// Returns the arguments that check this crate without the server. `args` are the compiler's arguments for an ordinary
/// build, and `folder` is for the results. Returns `None` for tests and for crates that have no such variant.
fn reduced_args(args: &[OsString], folder: &Path) -> Option<Vec<OsString>> {
    let is_program = option_value(args, "--crate-type") == Some("bin");
    let name = option_value(args, "--crate-name")?;
    let reduced_crate =
        REDUCED_CRATES.iter().find(|v| v.name == name && v.is_program == is_program)?;
    if args.iter().any(|arg| arg == "--test") {
        return None;
    }
    let has_reduced_dependencies = is_program || LIBRARIES.contains(&name);
    let mut new_args = Vec::new();
    let mut rest = args.iter();
    while let Some(arg) = rest.next() {
        let text = arg.to_str().unwrap_or_default();
        match text {
            "--out-dir" => drop(rest.next()),
            "--cfg" | "--extern" | "-C" => {
                let option_argument = rest.next()?;
                let text = option_argument.to_str().unwrap_or_default();
                let (key, setting) = text.split_once('=').unwrap_or((text, ""));
                let is_skipped = match arg.to_str() {
                    Some("--cfg") => {
                        key == "feature"
                            && reduced_crate.removed_features.contains(&setting.trim_matches('"'))
                    }
                    Some("--extern") => reduced_crate.removed_dependencies.contains(&key),
                    _ => ["extra-filename", "incremental"].contains(&key),
                };
                if is_skipped {
                    continue;
                }
                new_args.push(arg.clone());
                if has_reduced_dependencies && (key == "blockdb" || LIBRARIES.contains(&key)) {
                    let mut extern_arg = OsString::from(format!("{key}="));
                    extern_arg.push(folder.join(format!("lib{key}.rmeta")));
                    new_args.push(extern_arg);
                } else {
                    new_args.push(option_argument.clone());
                }
            }
            // Cargo would take these messages for results of the ordinary build.
            _ if text.starts_with("--emit") || text.starts_with("--json") => {}
            _ if text.starts_with("--error-format") => {}
            _ => new_args.push(arg.clone()),
        }
    }
    if has_reduced_dependencies {
        // The compiler searches the dependencies of dependencies only in such folders.
        let mut search = OsString::from("-Ldependency=");
        search.push(folder);
        new_args.push(search);
    }
    new_args.extend(["--emit=metadata", "--out-dir"].map(OsString::from));
    // The program has the same name as the engine, and must not replace its result.
    new_args.push(if is_program { folder.join("program").into() } else { folder.into() });
    Some(new_args)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENGINE_MANIFEST: &str = include_str!("../../../core/Cargo.toml");
    const TRANSFER_MANIFEST: &str = include_str!("../../../add-ons/transfer/Cargo.toml");
    const COMMAND_MANIFEST: &str = include_str!("../../../server/command/Cargo.toml");
    const CLI_MANIFEST: &str = include_str!("../../../cli/Cargo.toml");

    #[test]
    fn the_features_of_the_server_are_left_out_with_their_dependencies() {
        let line = "--crate-name blockdb src/main.rs --error-format=json --crate-type bin --emit=link \
                    -C metadata=1 -C extra-filename=-1 --cfg feature=\"server\" --cfg feature=\"x\" --out-dir a \
                    --extern blockdb=a/libblockdb-1.rlib --extern blockdb_audit=a/libaudit.rlib --extern clap=a/libclap.rlib";
        let args: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        let new_args = reduced_args(&args, Path::new("out")).unwrap();
        let new_args: Vec<&str> = new_args.iter().map(|arg| arg.to_str().unwrap()).collect();
        assert_eq!(
            new_args.join(" "),
            "--crate-name blockdb src/main.rs --crate-type bin -C metadata=1 --cfg feature=\"x\" \
             --extern blockdb=out/libblockdb.rmeta --extern clap=a/libclap.rlib -Ldependency=out \
             --emit=metadata --out-dir out/program"
        );
        assert!(reduced_args(&[args, vec!["--test".into()]].concat(), Path::new("out")).is_none());
    }

    #[test]
    fn the_library_is_checked_with_the_engine_of_the_command_and_just_before_it() {
        let folder = tempfile::tempdir().unwrap();
        let checks = |line: &str| {
            let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            reduced_check_args(&args, folder.path()).unwrap()
        };
        let library =
            "--crate-name blockdb_transfer --crate-type lib --extern blockdb=a/libblockdb-1.rmeta";
        assert!(checks(library).is_empty());
        let runs = checks("--crate-name blockdb --crate-type bin");
        assert_eq!(runs.len(), LIBRARIES.len() + 1);
        let args_file = runs[2][0].to_str().unwrap().strip_prefix('@').unwrap();
        let engine = format!("blockdb={}", folder.path().join("libblockdb.rmeta").display());
        assert!(std::fs::read_to_string(args_file).unwrap().lines().any(|line| line == engine));
    }

    #[test]
    fn the_list_names_all_optional_dependencies() {
        for (variant, manifest) in REDUCED_CRATES.iter().zip([
            ENGINE_MANIFEST,
            CLI_MANIFEST,
            TRANSFER_MANIFEST,
            COMMAND_MANIFEST,
        ]) {
            let optional = manifest.lines().filter(|line| line.contains("optional = true"));
            let names =
                optional.map(|line| line.split(['.', ' ']).next().unwrap().replace('-', "_"));
            let mut names: Vec<String> = names.collect();
            names.sort();
            names.dedup();
            assert_eq!(names, variant.removed_dependencies);
        }
    }
}
