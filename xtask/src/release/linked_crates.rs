//! Finds the crates whose code is in a package: those that it is built from, and their dependencies. Crates that only
//! tests and build scripts need are left out.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use serde_json::Value;

use crate::step::TaskStep;
use crate::tools;

/// A crate in a package.
pub struct LinkedCrate {
    /// Its description by `cargo metadata`.
    pub package: Value,
    /// The references of its direct dependencies.
    pub dependencies: BTreeSet<String>,
    /// Whether the package is built from this crate.
    pub is_root: bool,
}

impl LinkedCrate {
    /// Whether the crate is from a registry, and not from this project.
    pub fn is_third_party(&self) -> bool {
        !self.package["source"].is_null()
    }
}

/// Crates by their references.
pub type LinkedCrates = BTreeMap<String, LinkedCrate>;

/// The reference of a crate that `cargo metadata` describes, such as `ring@0.17.14`.
pub fn reference(package: &Value) -> String {
    format!("{}@{}", as_text(&package["name"]), as_text(&package["version"]))
}

/// The members `roots` of the workspace `manifest`, and what they link on `platforms`, by default on this machine.
pub fn find(manifest: &str, roots: &[&str], platforms: &[&str]) -> anyhow::Result<LinkedCrates> {
    let host = tools::host_triple()?;
    let platforms = if platforms.is_empty() { &[host.as_str()][..] } else { platforms };
    let mut crates = from_metadata(&cargo_metadata(manifest, platforms)?, roots)?;
    // `cargo metadata` also has optional dependencies that no build of `roots` enables.
    let compiled = compiled_references(manifest, roots, platforms)?;
    crates.retain(|reference, _| compiled.contains(reference));
    for linked in crates.values_mut() {
        linked.dependencies.retain(|reference| compiled.contains(reference));
    }
    Ok(crates)
}

/// The packages of the workspace and their dependencies on `platforms`, as cargo resolves them without a compiler.
fn cargo_metadata(manifest: &str, platforms: &[&str]) -> anyhow::Result<Value> {
    let filters = platforms.iter().map(|platform| format!("--filter-platform={platform}"));
    let metadata = ["metadata", "--format-version", "1", "--locked", "--manifest-path", manifest];
    Ok(serde_json::from_str(&TaskStep::new("release crates", metadata).args(filters).output()?)?)
}

/// The references of the crates that a build of `roots` compiles, without those for build scripts.
fn compiled_references(
    manifest: &str,
    roots: &[&str],
    platforms: &[&str],
) -> anyhow::Result<BTreeSet<String>> {
    let options =
        ["tree", "--locked", "--edges=normal", "--prefix=none", "--manifest-path", manifest];
    let tree = TaskStep::new("release crates", options)
        .args(roots.iter().map(|root| format!("--package={root}")))
        .args(platforms.iter().map(|platform| format!("--target={platform}")))
        .output()?;
    // A line begins like `ring v0.17.14`.
    let references = tree.lines().filter_map(|line| {
        let (name, rest) = line.split_once(" v")?;
        Some(format!("{name}@{}", rest.split(' ').next()?))
    });
    Ok(references.collect())
}

/// Walks the dependency graph of `cargo metadata` from `roots`.
pub fn from_metadata(metadata: &Value, roots: &[&str]) -> anyhow::Result<LinkedCrates> {
    let packages: BTreeMap<&str, &Value> =
        items(&metadata["packages"]).map(|package| (as_text(&package["id"]), package)).collect();
    let nodes: BTreeMap<&str, &Value> =
        items(&metadata["resolve"]["nodes"]).map(|node| (as_text(&node["id"]), node)).collect();
    let mut root_ids = Vec::new();
    for root in roots {
        let found = packages.iter().find(|(_, it)| it["name"] == *root && it["source"].is_null());
        let (id, _) = found.with_context(|| format!("the workspace has no crate {root}"))?;
        root_ids.push(*id);
    }

    let mut crates = LinkedCrates::new();
    let mut pending = root_ids.clone();
    while let Some(id) = pending.pop() {
        let package = packages[id];
        if crates.contains_key(&reference(package)) {
            continue;
        }
        let dependency_ids = linked_dependency_ids(nodes[id]);
        let linked = LinkedCrate {
            package: package.clone(),
            dependencies: dependency_ids.iter().map(|id| reference(packages[id])).collect(),
            is_root: root_ids.contains(&id),
        };
        crates.insert(reference(package), linked);
        pending.extend(dependency_ids);
    }
    Ok(crates)
}

fn linked_dependency_ids(node: &Value) -> Vec<&str> {
    let is_linked =
        |dependency: &&Value| items(&dependency["dep_kinds"]).any(|it| it["kind"].is_null());
    items(&node["deps"]).filter(is_linked).map(|dependency| as_text(&dependency["pkg"])).collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn as_text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
