//! Builds the crates of this version that old test programs use.
//!
//! The old programs are compiled by `rustc` itself. A Cargo package outside the workspace would compile the engine once more,
//! and would need copies of the lock file, the profiles and the features.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use serde_json::Value;

use crate::step::TaskStep;
use crate::workspace::{self, path_arg};

/// The direct dependencies of the tests of the command and the server.
pub struct RustLibraries {
    /// The `.rlib` file of each crate, by the name that programs use.
    files: BTreeMap<String, Library>,
}

struct Library {
    file: String,
    feature_count: usize,
}

impl RustLibraries {
    pub fn build() -> anyhow::Result<RustLibraries> {
        // Cargo builds the dependencies of tests only together with a test program.
        let build = ["build", "--locked", "-p", "blockdb-cli", "--test", "transfer"];
        let build = TaskStep::new("libraries for the old tests", build);
        build.run()?;
        let messages = build.arg("--message-format=json").output()?;

        let dependencies = direct_dependencies()?;
        let mut files: BTreeMap<String, Library> = BTreeMap::new();
        for line in messages.lines() {
            let Some((name, version, library)) = library_of(&serde_json::from_str(line)?) else {
                continue;
            };
            // Build scripts and macros can have a second build of a crate, which has fewer features.
            let is_for_programs =
                files.get(&name).is_none_or(|other| other.feature_count < library.feature_count);
            if is_for_programs && dependencies.contains(&(name.clone(), version)) {
                files.insert(name, library);
            }
        }
        Ok(RustLibraries { files })
    }

    /// The arguments with which `rustc` finds the libraries.
    pub fn rustc_arguments(&self) -> Vec<String> {
        let folder = workspace::target_dir().join("debug/deps");
        let mut arguments = vec![format!("-Ldependency={}", path_arg(&folder))];
        for (name, library) in &self.files {
            arguments.push(format!("--extern={name}={}", library.file));
        }
        arguments
    }
}

/// The names and versions of the crates that the tests of the command and the server may use.
fn direct_dependencies() -> anyhow::Result<BTreeSet<(String, String)>> {
    let selection = ["-p", "blockdb-cli", "-p", "blockdb-server", "--no-dedupe"];
    let tree = ["tree", "--locked", "--depth=1", "--edges=normal,dev", "--prefix=none"];
    let lines = TaskStep::new("dependencies", tree).args(selection.map(str::to_owned)).output()?;
    let parse = |line: &str| {
        let (name, rest) =
            line.split_once(" v").with_context(|| format!("no version in {line:?}"))?;
        let version = rest.split_once(' ').map_or(rest, |(version, _)| version);
        Ok((name.replace('-', "_"), version.to_owned()))
    };
    lines.lines().filter(|line| !line.is_empty()).map(parse).collect()
}

/// The name, the version and the file of the library in a message of Cargo. Returns `None` for other messages.
fn library_of(message: &Value) -> Option<(String, String, Library)> {
    let mut files = message["filenames"].as_array()?.iter().filter_map(Value::as_str);
    let file = files.find(|file| file.ends_with(".rlib"))?.to_owned();
    let name = message["target"]["name"].as_str()?.to_owned();
    let version = message["package_id"].as_str()?.rsplit(['@', '#']).next()?.to_owned();
    Some((name, version, Library { file, feature_count: message["features"].as_array()?.len() }))
}
