//! The software bill of materials (SBOM) of packages: the crates from which they are built, in the format CycloneDX 1.6.

use std::path::Path;

use serde_json::{Value, json};

use super::linked_crates::{self, LinkedCrate, LinkedCrates};
use super::sql_package;
use crate::checks::sql;

/// The identifier of the release itself in the list of components.
const RELEASE_REF: &str = "release";

/// Lists the crates of the packages in `folder`, which are built from the workspace members `roots` for `platforms`, by
/// default for this machine.
pub fn write(folder: &Path, roots: &[&str], platforms: &[&str]) -> anyhow::Result<()> {
    let crates = linked_crates::find("Cargo.toml", roots, platforms)?;
    write_file(&folder.join("blockdb.cdx.json"), &crates)
}

/// [`write()`] for the packages of `blockdb-sql`, which has a workspace of its own.
pub fn write_for_sql(folder: &Path, platforms: &[&str]) -> anyhow::Result<()> {
    let crates = linked_crates::find(sql::MANIFEST, &[sql_package::PROGRAM], platforms)?;
    write_file(&folder.join("blockdb-sql.cdx.json"), &crates)
}

fn write_file(path: &Path, crates: &LinkedCrates) -> anyhow::Result<()> {
    Ok(std::fs::write(path, serde_json::to_string_pretty(&build_sbom(crates))? + "\n")?)
}

fn build_sbom(crates: &LinkedCrates) -> Value {
    let mut components = Vec::new();
    let mut dependencies = Vec::new();
    let mut roots = Vec::new();
    for (reference, linked) in crates {
        components.push(component(reference, linked));
        dependencies.push(json!({ "ref": reference, "dependsOn": linked.dependencies }));
        if linked.is_root {
            roots.push(reference);
        }
    }
    dependencies.push(json!({ "ref": RELEASE_REF, "dependsOn": roots }));
    let release = json!({
        "type": "application",
        "bom-ref": RELEASE_REF,
        "name": "blockdb",
        "version": env!("CARGO_PKG_VERSION"),
    });
    json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": { "component": release },
        "components": components,
        "dependencies": dependencies,
    })
}

fn component(reference: &str, linked: &LinkedCrate) -> Value {
    let package = &linked.package;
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
    if linked.is_third_party() {
        component["purl"] = format!("pkg:cargo/{reference}").into();
    }
    component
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
        let sbom = build_sbom(&linked_crates::from_metadata(&metadata, &["own"]).unwrap());
        let names: Vec<&Value> =
            sbom["components"].as_array().unwrap().iter().map(|it| &it["name"]).collect();
        assert_eq!(names, ["deep", "linked", "own"]);
        assert_eq!(sbom["components"][0]["purl"], "pkg:cargo/deep@1.0.0");
        assert_eq!(sbom["components"][0]["licenses"][0]["expression"], "MIT OR Apache-2.0");
        assert_eq!(
            sbom["dependencies"][2],
            json!({ "ref": "own@1.0.0", "dependsOn": ["linked@1.0.0"] })
        );
        assert!(linked_crates::from_metadata(&metadata, &["linked"]).is_err());
    }
}
