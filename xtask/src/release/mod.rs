//! Describes the files of a release. `SHA256SUMS` has their checksums, in the format of `sha256sum --check`.
//! `blockdb.cdx.json` lists the crates from which they are built, in the format CycloneDX 1.6.

pub mod archives;
pub mod sql_package;
pub mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Context;
use clap::ValueEnum;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::checks::sql;
use crate::languages::{node, python, verifier};
use crate::release::target::ReleaseTarget;
use crate::step::TaskStep;
use crate::workspace::path_arg;

const SBOM_FILE: &str = "blockdb.cdx.json";
/// The list for `blockdb-sql`, which has a workspace of its own.
const SQL_SBOM_FILE: &str = "blockdb-sql.cdx.json";
const CHECKSUMS_FILE: &str = "SHA256SUMS";
/// The identifier of the release itself in the list of components.
const RELEASE_REF: &str = "release";

/// Completes a release whose packages were built on several machines and copied to `folder`. Adds the parts that are the
/// same for all platforms, and describes the files.
pub fn add_platform_independent_files(folder: &Path) -> anyhow::Result<()> {
    node::add_main_package(folder)?;
    python::write_source_distribution(folder)?;
    verifier::write_checker(folder)?;
    let platforms: Vec<&str> =
        ReleaseTarget::value_variants().iter().map(|platform| platform.release_triple()).collect();
    write_sql_release_metadata(folder, &platforms)?;
    write_release_metadata(folder, &["blockdb-cli", "blockdb-node", "blockdb-python"], &platforms)
}

/// Writes both files for the packages in `folder`, which are built from the workspace members `roots` for `platforms`, by
/// default for this machine.
pub fn write_release_metadata(
    folder: &Path,
    roots: &[&str],
    platforms: &[&str],
) -> anyhow::Result<()> {
    write_sbom_and_checksums(
        folder,
        SBOM_FILE,
        &build_sbom(&cargo_metadata("Cargo.toml", platforms)?, roots)?,
    )
}

/// [`write_release_metadata`] for the packages of `blockdb-sql`.
pub fn write_sql_release_metadata(folder: &Path, platforms: &[&str]) -> anyhow::Result<()> {
    let metadata = cargo_metadata(sql::MANIFEST, platforms)?;
    write_sbom_and_checksums(
        folder,
        SQL_SBOM_FILE,
        &build_sbom(&metadata, &[sql_package::PROGRAM])?,
    )
}

fn write_sbom_and_checksums(folder: &Path, name: &str, sbom: &Value) -> anyhow::Result<()> {
    std::fs::write(folder.join(name), serde_json::to_string_pretty(sbom)? + "\n")?;
    Ok(std::fs::write(folder.join(CHECKSUMS_FILE), checksums(folder)?)?)
}

/// The packages of the workspace and their dependencies on `platforms`, as cargo resolves them without a compiler.
fn cargo_metadata(manifest: &str, platforms: &[&str]) -> anyhow::Result<Value> {
    let version = TaskStep::new("release platform", ["-vV"]).override_program("rustc").output()?;
    let host = version.lines().find_map(|line| line.strip_prefix("host: "));
    let host = [host.context("`rustc -vV` names no host")?];
    let platforms = if platforms.is_empty() { &host[..] } else { platforms };
    let filters = platforms.iter().map(|platform| format!("--filter-platform={platform}"));
    let metadata = ["metadata", "--format-version", "1", "--locked", "--manifest-path", manifest];
    Ok(serde_json::from_str(&TaskStep::new("release crates", metadata).args(filters).output()?)?)
}

/// Lists `roots` and their dependencies, without those that only tests and build scripts need.
fn build_sbom(metadata: &Value, roots: &[&str]) -> anyhow::Result<Value> {
    let as_list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let as_text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let packages: BTreeMap<String, Value> = as_list(&metadata["packages"])
        .into_iter()
        .map(|package| (as_text(&package["id"]), package))
        .collect();
    let linked_deps: BTreeMap<String, Vec<String>> = as_list(&metadata["resolve"]["nodes"])
        .iter()
        .map(|node| (as_text(&node["id"]), as_list(&node["deps"])))
        .map(|(id, deps)| {
            let is_linked =
                |dep: &&Value| as_list(&dep["dep_kinds"]).iter().any(|it| it["kind"].is_null());
            (id, deps.iter().filter(is_linked).map(|dep| as_text(&dep["pkg"])).collect())
        })
        .collect();
    let mut pending = Vec::new();
    for root in roots {
        let found = packages.iter().find(|(_, it)| it["name"] == **root && it["source"].is_null());
        pending
            .push(found.with_context(|| format!("the workspace has no crate {root}"))?.0.clone());
    }

    // Walk the dependency graph from the roots.
    let sbom_ref = |id: &String| {
        let package = &packages[id];
        format!("{}@{}", as_text(&package["name"]), as_text(&package["version"]))
    };
    let root_refs: Vec<String> = pending.iter().map(sbom_ref).collect();
    let mut dependencies = vec![json!({ "ref": RELEASE_REF, "dependsOn": root_refs })];
    let mut components = Vec::new();
    let mut seen = BTreeSet::new();
    while let Some(id) = pending.pop() {
        if !seen.insert(id.clone()) {
            continue;
        }
        let direct_deps = linked_deps.get(&id).cloned().unwrap_or_default();
        let names: BTreeSet<String> = direct_deps.iter().map(sbom_ref).collect();
        dependencies.push(json!({ "ref": sbom_ref(&id), "dependsOn": names }));
        components.push(sbom_component(&packages[&id], &sbom_ref(&id)));
        pending.extend(direct_deps);
    }
    components.sort_by_key(|component| as_text(&component["bom-ref"]));
    dependencies.sort_by_key(|dependency| as_text(&dependency["ref"]));
    let release = json!({
        "type": "application",
        "bom-ref": RELEASE_REF,
        "name": "blockdb",
        "version": env!("CARGO_PKG_VERSION"),
    });
    Ok(json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": { "component": release },
        "components": components,
        "dependencies": dependencies,
    }))
}

fn sbom_component(package: &Value, reference: &str) -> Value {
    let mut component = json!({
        "type": "library",
        "bom-ref": reference,
        "name": package["name"],
        "version": package["version"],
    });
    if let Some(license) = package["license"].as_str() {
        // Old crates separate alternatives by a slash, which SPDX does not know.
        let expression = license.replace(" / ", " OR ").replace('/', " OR ");
        component["licenses"] = json!([{ "expression": expression }]);
    }
    // Crates of this workspace are not in the registry.
    if !package["source"].is_null() {
        component["purl"] = format!("pkg:cargo/{reference}").into();
    }
    component
}

/// The checksum and the name of each file in `folder`, sorted by name.
fn checksums(folder: &Path) -> anyhow::Result<String> {
    let mut lines = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().context("a file has a name")?.to_string_lossy().into_owned();
        if path.is_file() && name != CHECKSUMS_FILE {
            let bytes = std::fs::read(&path).with_context(|| path_arg(&path))?;
            let hash: String =
                Sha256::digest(&bytes).iter().map(|byte| format!("{byte:02x}")).collect();
            lines.insert(name.clone(), format!("{hash}  {name}\n"));
        }
    }
    Ok(lines.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_lists_linked_crates_and_not_those_of_tests_and_build_scripts() {
        let package = |name: &str, source: Value| {
            let version = "1.0.0";
            let license = "MIT/Apache-2.0";
            json!({ "id": name, "name": name, "version": version, "license": license, "source": source })
        };
        let dep = |name: &str, kind: Value| json!({ "pkg": name, "dep_kinds": [{ "kind": kind }] });
        let metadata = json!({
            "packages": [
                package("own", Value::Null),
                package("linked", json!("registry")),
                package("deep", json!("registry")),
                package("tested", json!("registry")),
                package("built", json!("registry")),
            ],
            "resolve": { "nodes": [
                { "id": "own", "deps": [
                    dep("linked", Value::Null), dep("tested", json!("dev")), dep("built", json!("build")),
                ] },
                { "id": "linked", "deps": [dep("deep", Value::Null)] },
                { "id": "deep", "deps": [] },
            ] },
        });
        let sbom = build_sbom(&metadata, &["own"]).unwrap();
        let names: Vec<&Value> =
            sbom["components"].as_array().unwrap().iter().map(|it| &it["name"]).collect();
        assert_eq!(names, ["deep", "linked", "own"]);
        assert_eq!(sbom["components"][0]["purl"], "pkg:cargo/deep@1.0.0");
        assert_eq!(sbom["components"][0]["licenses"][0]["expression"], "MIT OR Apache-2.0");
        assert_eq!(
            sbom["dependencies"][2],
            json!({ "ref": "own@1.0.0", "dependsOn": ["linked@1.0.0"] })
        );
        assert!(build_sbom(&metadata, &["linked"]).is_err());
    }

    #[test]
    fn checksums_have_the_format_of_sha256sum_and_leave_out_their_own_file() {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [("b.tgz", "abc"), ("a.whl", ""), (CHECKSUMS_FILE, "old")] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        // The hashes of the empty text and of "abc" are those of FIPS 180-4.
        assert_eq!(
            checksums(folder.path()).unwrap(),
            "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855  a.whl\n\
             ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad  b.tgz\n"
        );
    }
}
