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
    /// Its name, and whether it is a program.
    name: &'static str,
    is_program: bool,
    features: &'static [&'static str],
    /// The dependencies that only these features enable.
    dependencies: &'static [&'static str],
}

const VARIANTS: [Variant; 3] = [
    Variant {
        name: "blockdb",
        is_program: false,
        features: &["client", "cluster", "internals", "simulated"],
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
            "blockdb_arrow",
            "blockdb_audit",
            "blockdb_server",
            "blockdb_storage",
            "parquet",
            "rcgen",
        ],
    },
    // Packages for phones have only the feature `client`. The part `sql` checks the engine with only this feature.
    Variant {
        name: "blockdb_mobile",
        is_program: false,
        features: &["bindgen", "default", "published", "shared", "witnesses"],
        dependencies: &["blockdb_audit", "blockdb_server", "blockdb_storage"],
    },
];

/// Returns the arguments that check this crate without the server. `words` are the compiler's arguments for an ordinary
/// build, and `folder` is for the results. Returns `None` for tests and for crates that have no such variant.
pub fn variant(words: &[OsString], folder: &Path) -> Option<Vec<OsString>> {
    let value = |name: &str| {
        let place = words.iter().position(|word| word == name)?;
        words.get(place + 1)?.to_str()
    };
    let is_program = value("--crate-type") == Some("bin");
    let name = value("--crate-name")?;
    let variant = VARIANTS.iter().find(|v| v.name == name && v.is_program == is_program)?;
    if words.iter().any(|word| word == "--test") {
        return None;
    }
    let engine = folder.join("libblockdb.rmeta");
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
                if is_program && key == "blockdb" {
                    let mut own = OsString::from("blockdb=");
                    own.push(&engine);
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
    const COMMAND: &str = include_str!("../../../cli/Cargo.toml");

    #[test]
    fn the_features_of_the_server_are_left_out_with_their_dependencies() {
        let line = "--crate-name blockdb src/main.rs --error-format=json --crate-type bin --emit=link \
                    -C metadata=1 -C extra-filename=-1 --cfg feature=\"server\" --cfg feature=\"x\" --out-dir a \
                    --extern blockdb=a/libblockdb-1.rlib --extern rcgen=a/librcgen.rlib --extern clap=a/libclap.rlib";
        let words: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        let kept = variant(&words, Path::new("out")).unwrap();
        let kept: Vec<&str> = kept.iter().map(|word| word.to_str().unwrap()).collect();
        assert_eq!(
            kept.join(" "),
            "--crate-name blockdb src/main.rs --crate-type bin -C metadata=1 --cfg feature=\"x\" \
             --extern blockdb=out/libblockdb.rmeta --extern clap=a/libclap.rlib --emit=metadata --out-dir out/program"
        );
        assert!(variant(&[words, vec!["--test".into()]].concat(), Path::new("out")).is_none());
    }

    #[test]
    fn the_list_names_all_optional_dependencies() {
        for (variant, manifest) in VARIANTS.iter().zip([ENGINE, COMMAND, MOBILE]) {
            let optional = manifest.lines().filter(|line| line.contains("optional = true"));
            let names =
                optional.map(|line| line.split(['.', ' ']).next().unwrap().replace('-', "_"));
            let mut names: Vec<String> = names.collect();
            names.sort();
            assert_eq!(names, variant.dependencies);
        }
    }
}
