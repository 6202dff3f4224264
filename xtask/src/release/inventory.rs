//! Which packages a release has for which platform. It needs those of the supported platform. An experimental platform
//! may be missing, and the release notes then say so.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, ensure};
use clap::ValueEnum;

use super::target::ReleaseTarget;
use super::{archives, sql_package};
use crate::languages::node;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The only platform that is not experimental.
const SUPPORTED_PLATFORM: ReleaseTarget = ReleaseTarget::LinuxX64;

/// The packages for phones, by the name of their system.
const PHONE_PACKAGES: [(&str, &str); 2] =
    [("Android", "blockdb.aar"), ("iOS", "blockdb-swift.tar.gz")];

/// A package that is built for each platform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PackageKind {
    Command,
    Python,
    Node,
    Sql,
}

impl PackageKind {
    /// What a release must have for the supported platform.
    pub const REQUIRED: [PackageKind; 3] =
        [PackageKind::Command, PackageKind::Python, PackageKind::Node];
    const ALL: [PackageKind; 4] =
        [PackageKind::Command, PackageKind::Python, PackageKind::Node, PackageKind::Sql];

    /// The argument of `cargo xtask package`.
    fn name(self) -> &'static str {
        match self {
            PackageKind::Command => "command",
            PackageKind::Python => "python",
            PackageKind::Node => "node",
            PackageKind::Sql => "sql",
        }
    }
}

/// Refuses a platform whose packages are not enough for a release.
pub fn ensure_is_supported(platform: ReleaseTarget) -> anyhow::Result<()> {
    ensure!(
        platform == SUPPORTED_PLATFORM,
        "a release needs the packages for {}, and this machine is {}; build them with \
         `cargo xtask package`, and name their folder",
        SUPPORTED_PLATFORM.name(),
        platform.name()
    );
    Ok(())
}

/// The files of a release.
#[derive(Debug)]
pub struct Inventory {
    file_names: BTreeSet<String>,
}

impl Inventory {
    /// Lists `folder`. Fails if a required package is missing, or if a package has another version.
    pub fn read(folder: &Path) -> anyhow::Result<Inventory> {
        let mut file_names = BTreeSet::new();
        for entry in std::fs::read_dir(folder).with_context(|| folder.display().to_string())? {
            file_names.insert(entry?.file_name().to_string_lossy().into_owned());
        }
        Inventory::new(file_names).with_context(|| folder.display().to_string())
    }

    fn new(file_names: BTreeSet<String>) -> anyhow::Result<Inventory> {
        for name in &file_names {
            ensure!(
                version_in(name).is_none_or(|version| version == VERSION),
                "{name} is not of version {VERSION}; remove it"
            );
        }
        let inventory = Inventory { file_names };
        let platform = SUPPORTED_PLATFORM.name();
        for kind in PackageKind::REQUIRED {
            ensure!(
                inventory.has(SUPPORTED_PLATFORM, kind),
                "the package `{kind}` for {platform} is missing; build it with \
                 `cargo xtask package {kind} --platform {platform}`, and copy it to this folder",
                kind = kind.name()
            );
        }
        Ok(inventory)
    }

    /// Whether the release has this package.
    pub fn has(&self, platform: ReleaseTarget, kind: PackageKind) -> bool {
        let has_archive =
            |product| self.file_names.contains(&archives::archive_file_name(product, platform));
        match kind {
            PackageKind::Command => {
                has_archive(archives::CLI_NAME) && has_archive(archives::SMALL_SERVER_NAME)
            }
            PackageKind::Python => self.has_wheel("blockdb", platform),
            PackageKind::Node => self.file_names.contains(&node::package_file_name(platform)),
            PackageKind::Sql => {
                has_archive(sql_package::PROGRAM) && self.has_wheel("blockdb_sql", platform)
            }
        }
    }

    fn has_wheel(&self, distribution: &str, platform: ReleaseTarget) -> bool {
        let prefix = format!("{distribution}-{VERSION}-");
        let tags = [platform.wheel_tag().to_owned(), platform.local_wheel_tag()];
        let has_tag = |name: &str| tags.iter().any(|tag| name.ends_with(&format!("-{tag}.whl")));
        self.file_names.iter().any(|name| name.starts_with(&prefix) && has_tag(name))
    }

    /// The compiler's names of the platforms that have one of these packages.
    pub fn triples_with(&self, kinds: &[PackageKind]) -> Vec<&'static str> {
        let platforms = ReleaseTarget::value_variants().iter();
        platforms
            .filter(|platform| kinds.iter().any(|kind| self.has(**platform, *kind)))
            .map(|platform| platform.release_triple())
            .collect()
    }

    /// One line for each platform that lacks packages.
    pub fn omissions(&self) -> Vec<String> {
        let mut omissions = Vec::new();
        for platform in ReleaseTarget::value_variants() {
            let missing = PackageKind::ALL.into_iter().filter(|kind| !self.has(*platform, *kind));
            let missing: Vec<&str> = missing.map(PackageKind::name).collect();
            if missing.len() == PackageKind::ALL.len() {
                omissions.push(platform.name().to_owned());
            } else if !missing.is_empty() {
                omissions.push(format!("{} for {}", missing.join(", "), platform.name()));
            }
        }
        for (system, file_name) in PHONE_PACKAGES {
            if !self.file_names.contains(file_name) {
                omissions.push(system.to_owned());
            }
        }
        omissions
    }

    /// The text for the page of the release, in Markdown.
    pub fn release_notes(&self) -> String {
        let mut notes = format!(
            "# BlockDB {VERSION}\n\n\
             `CHANGELOG.md` lists the changes, and `docs/start/install.md` shows how to install these files.\n\
             All platforms but {} are experimental.\n",
            SUPPORTED_PLATFORM.name()
        );
        let omissions = self.omissions();
        if !omissions.is_empty() {
            notes += "\nThis release leaves out:\n\n";
            notes.extend(omissions.iter().map(|omission| format!("- {omission}\n")));
        }
        notes
    }
}

/// The version in the name of a package, such as `0.3.0` in `blockdb-linux-x64-0.3.0.tgz`.
fn version_in(file_name: &str) -> Option<&str> {
    let mut parts = file_name.split('-').map(|part| {
        part.trim_end_matches(|character: char| character.is_ascii_alphabetic() || character == '.')
    });
    parts.find(|part| {
        let numbers: Vec<&str> = part.split('.').collect();
        numbers.len() == 3 && numbers.iter().all(|number| number.parse::<u32>().is_ok())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names of the files that the workflow uploads for a platform.
    fn files_of(platform: ReleaseTarget) -> Vec<String> {
        let tag = platform.wheel_tag();
        vec![
            archives::archive_file_name("blockdb", platform),
            archives::archive_file_name("blockdb-server", platform),
            format!("blockdb-{VERSION}-cp315-abi3-{tag}.whl"),
            node::package_file_name(platform),
            archives::archive_file_name("blockdb-sql", platform),
            format!("blockdb_sql-{VERSION}-py3-none-{tag}.whl"),
        ]
    }

    fn all_files() -> BTreeSet<String> {
        let platforms = ReleaseTarget::value_variants().iter().copied();
        let phones = PHONE_PACKAGES.map(|(_, file_name)| file_name.to_owned());
        platforms.flat_map(files_of).chain(phones).collect()
    }

    #[test]
    fn a_whole_release_leaves_nothing_out() {
        let notes = Inventory::new(all_files()).unwrap().release_notes();
        assert!(!notes.contains("leaves out"), "{notes}");
    }

    #[test]
    fn each_missing_file_stops_the_release_or_is_named_in_its_notes() {
        let required = &files_of(ReleaseTarget::LinuxX64)[..4];
        for missing in all_files() {
            let mut files = all_files();
            files.remove(&missing);
            match Inventory::new(files) {
                Ok(inventory) => {
                    assert!(!required.contains(&missing), "{missing}");
                    assert_eq!(inventory.omissions().len(), 1, "{missing}");
                }
                Err(error) => {
                    assert!(required.contains(&missing), "{missing}: {error}");
                    assert!(error.to_string().contains("for linux-x64 is missing"), "{error}");
                }
            }
        }
    }

    #[test]
    fn the_notes_name_the_platforms_that_have_failed() {
        let mut files = BTreeSet::from_iter(files_of(ReleaseTarget::LinuxX64));
        files.extend(files_of(ReleaseTarget::MacosArm64).into_iter().take(3));
        let inventory = Inventory::new(files).unwrap();
        let list = "- linux-arm64\n- windows-x64\n- macos-x64\n- node, sql for macos-arm64\n- Android\n- iOS\n";
        assert!(inventory.release_notes().ends_with(list), "{}", inventory.release_notes());
        assert_eq!(inventory.triples_with(&[PackageKind::Sql]), ["x86_64-unknown-linux-gnu"]);
    }

    #[test]
    fn a_package_of_another_version_is_refused() {
        for name in ["blockdb-0.0.9-linux-x64.tar.gz", "blockdb-linux-x64-0.0.9.tgz"] {
            let mut files = all_files();
            files.insert(name.to_owned());
            let error = Inventory::new(files).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{name} is not of version")), "{error}");
        }
    }
}
