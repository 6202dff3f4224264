//! Checks that the command compiles without the server, as for `cargo xtask demo`, while the compiler wrapper compiles
//! it with the server. The library for phones is checked in the same way.
//!
//! Cargo enables the features of the server in all crates of a build. A build without them would compile some 300
//! dependencies again. So this module runs the compiler once more on these crates. It removes the
//! features of the server and the dependencies that only these features enable, and generates no code.

use std::ffi::OsString;
use std::path::Path;

/// A crate that is compiled again without some of its features.
struct Variant {
    /// The name of the crate. The engine and the command share theirs, so `is_program` distinguishes them.
    name: &'static str,
    is_program: bool,
    features: &'static [&'static str],
    /// The dependencies that only these features enable.
    dependencies: &'static [&'static str],
}

const VARIANTS: [Variant; 4] = [
    Variant {
        name: "blockdb",
        is_program: false,
        features: &["client", "cluster", "internals", "simulated", "tested"],
        dependencies: &[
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
    Variant {
        name: "blockdb",
        is_program: true,
        features: &["default", "otel", "parquet", "server"],
        dependencies: &[
            "blockdb_audit",
            "blockdb_console",
            "blockdb_evidence",
            "blockdb_otlp",
            "blockdb_postgres",
            "blockdb_server",
            "blockdb_storage",
            "blockdb_unusual",
        ],
    },
    // Packages for phones have only the feature `client`. The part `sql` checks the engine with only this feature.
    Variant {
        name: "blockdb_mobile",
        is_program: false,
        features: &["bindgen", "default", "periods", "published", "shared", "witnesses"],
        dependencies: &["blockdb_audit", "blockdb_evidence", "blockdb_server", "blockdb_storage"],
    },
    Variant {
        name: TRANSFER,
        is_program: false,
        features: &["parquet"],
        dependencies: &["blockdb_arrow", "parquet"],
    },
];

/// The library between the engine and the command. All three must have the same variant of the engine.
const TRANSFER: &str = "blockdb_transfer";

/// Returns the arguments of each run of the compiler that checks this crate without the server.
///
/// Cargo starts a library as soon as the ordinary metadata of its dependencies exists, so the variant of the engine may not
/// be ready for [`TRANSFER`]. Its arguments are stored in a file instead, and it is checked just before the command.
pub fn checks(words: &[OsString], folder: &Path) -> std::io::Result<Vec<Vec<OsString>>> {
    let Some(own) = variant(words, folder) else { return Ok(Vec::new()) };
    let stored = folder.join("transfer.arguments");
    if value(words, "--crate-name") == Some(TRANSFER) {
        std::fs::create_dir_all(folder)?;
        let lines: Vec<_> = own.iter().map(|word| word.to_string_lossy()).collect();
        std::fs::write(stored, lines.join("\n"))?;
        return Ok(Vec::new());
    }
    let mut from_file = OsString::from("@");
    from_file.push(stored);
    let is_program = value(words, "--crate-type") == Some("bin");
    Ok(is_program.then(|| vec![from_file]).into_iter().chain([own]).collect())
}

/// Returns the argument after the option `name`.
fn value<'a>(words: &'a [OsString], name: &str) -> Option<&'a str> {
    let place = words.iter().position(|word| word == name)?;
    words.get(place + 1)?.to_str()
}

/// Returns the arguments that check this crate without the server. `words` are the compiler's arguments for an ordinary
/// build, and `folder` is for the results. Returns `None` for tests and for crates that have no such variant.
fn variant(words: &[OsString], folder: &Path) -> Option<Vec<OsString>> {
    let is_program = value(words, "--crate-type") == Some("bin");
    let name = value(words, "--crate-name")?;
    let variant = VARIANTS.iter().find(|v| v.name == name && v.is_program == is_program)?;
    if words.iter().any(|word| word == "--test") {
        return None;
    }
    let uses_variants = is_program || name == TRANSFER;
    let mut kept = Vec::new();
    let mut rest = words.iter();
    while let Some(word) = rest.next() {
        let text = word.to_str().unwrap_or_default();
        match text {
            "--out-dir" => drop(rest.next()),
            "--cfg" | "--extern" | "-C" => {
                let argument = rest.next()?;
                let text = argument.to_str().unwrap_or_default();
                let (key, setting) = text.split_once('=').unwrap_or((text, ""));
                let is_left_out = match word.to_str() {
                    Some("--cfg") => {
                        key == "feature" && variant.features.contains(&setting.trim_matches('"'))
                    }
                    Some("--extern") => variant.dependencies.contains(&key),
                    _ => ["extra-filename", "incremental"].contains(&key),
                };
                if is_left_out {
                    continue;
                }
                kept.push(word.clone());
                if uses_variants && ["blockdb", TRANSFER].contains(&key) {
                    let mut own = OsString::from(format!("{key}="));
                    own.push(folder.join(format!("lib{key}.rmeta")));
                    kept.push(own);
                } else {
                    kept.push(argument.clone());
                }
            }
            // Cargo would take these messages for results of the ordinary build.
            _ if text.starts_with("--emit") || text.starts_with("--json") => {}
            _ if text.starts_with("--error-format") => {}
            _ => kept.push(word.clone()),
        }
    }
    if uses_variants {
        // The compiler searches the dependencies of dependencies only in such folders.
        let mut search = OsString::from("-Ldependency=");
        search.push(folder);
        kept.push(search);
    }
    kept.extend(["--emit=metadata", "--out-dir"].map(OsString::from));
    // The program has the same name as the engine, and must not replace its result.
    kept.push(if is_program { folder.join("program").into() } else { folder.into() });
    Some(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENGINE: &str = include_str!("../../../core/Cargo.toml");
    const MOBILE: &str = include_str!("../../../bindings/mobile/Cargo.toml");
    const LIBRARY: &str = include_str!("../../../libs/transfer/Cargo.toml");
    const COMMAND: &str = include_str!("../../../cli/Cargo.toml");

    #[test]
    fn the_features_of_the_server_are_left_out_with_their_dependencies() {
        let line = "--crate-name blockdb src/main.rs --error-format=json --crate-type bin --emit=link \
                    -C metadata=1 -C extra-filename=-1 --cfg feature=\"server\" --cfg feature=\"x\" --out-dir a \
                    --extern blockdb=a/libblockdb-1.rlib --extern blockdb_audit=a/libaudit.rlib --extern clap=a/libclap.rlib";
        let words: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        let kept = variant(&words, Path::new("out")).unwrap();
        let kept: Vec<&str> = kept.iter().map(|word| word.to_str().unwrap()).collect();
        assert_eq!(
            kept.join(" "),
            "--crate-name blockdb src/main.rs --crate-type bin -C metadata=1 --cfg feature=\"x\" \
             --extern blockdb=out/libblockdb.rmeta --extern clap=a/libclap.rlib -Ldependency=out \
             --emit=metadata --out-dir out/program"
        );
        assert!(variant(&[words, vec!["--test".into()]].concat(), Path::new("out")).is_none());
    }

    #[test]
    fn the_library_is_checked_with_the_engine_of_the_command_and_just_before_it() {
        let folder = tempfile::tempdir().unwrap();
        let checks = |line: &str| {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            checks(&words, folder.path()).unwrap()
        };
        let library =
            "--crate-name blockdb_transfer --crate-type lib --extern blockdb=a/libblockdb-1.rmeta";
        assert!(checks(library).is_empty());
        let runs = checks("--crate-name blockdb --crate-type bin");
        assert_eq!(runs.len(), 2);
        let stored = runs[0][0].to_str().unwrap().strip_prefix('@').unwrap();
        let engine = format!("blockdb={}", folder.path().join("libblockdb.rmeta").display());
        assert!(std::fs::read_to_string(stored).unwrap().lines().any(|line| line == engine));
    }

    #[test]
    fn the_list_names_all_optional_dependencies() {
        for (variant, manifest) in VARIANTS.iter().zip([ENGINE, COMMAND, MOBILE, LIBRARY]) {
            let optional = manifest.lines().filter(|line| line.contains("optional = true"));
            let names =
                optional.map(|line| line.split(['.', ' ']).next().unwrap().replace('-', "_"));
            let mut names: Vec<String> = names.collect();
            names.sort();
            names.dedup();
            assert_eq!(names, variant.dependencies);
        }
    }
}
