//! Compares the settings of one server with the required protections: safeguards such as tokens and
//! backups, which a record in the system collection lists. The server takes the settings that it lacks from
//! this record, and reports what it still cannot do.

use std::collections::BTreeMap;
use std::path::Path;

use blockdb::{Error, Result};

use super::required::{ProtectionDeclaration, RequiredProtections, Requirement};
use crate::config::Config;
use crate::config::paths::is_on_same_device;
use crate::config::protection::{Protection, ProtectionSection, ProtectionValues};
use crate::jobs::{backups, cosigning, publishing, timestamping};

/// The settings that a server takes from the record.
pub type InheritedSettings = BTreeMap<Protection, ProtectionValues>;

/// The inputs for comparing one server with the required protections.
pub struct ProtectionCheck<'a> {
    /// Its own settings.
    pub local_config: &'a Config,
    /// The protections that its own settings turn on or off.
    pub declaration: &'a ProtectionDeclaration,
    /// The folder of its database.
    pub dir: &'a Path,
    /// What it has inherited so far. These settings need no further check.
    pub already_inherited: &'a InheritedSettings,
}

/// The result of a [`ProtectionCheck`].
#[derive(Debug, Default)]
pub struct ProtectionVerdict {
    /// The settings that the server takes from the record.
    pub inherited: InheritedSettings,
    /// For each required protection that the server does not provide, the cause and the cure.
    pub failures: BTreeMap<Protection, String>,
}

/// Combines the server's own settings with those that it has inherited.
pub fn effective_config(local_config: &Config, inherited: &InheritedSettings) -> Result<Config> {
    let mut config = local_config.clone();
    for (protection, values) in inherited {
        // Only a protection that is a job has a section of settings.
        if let Some(section) = protection.section()
            && !local_config.server.give_up.contains(protection)
        {
            config = section.fill_defaults_from(&config, values)?;
        }
    }
    Ok(config)
}

impl ProtectionCheck<'_> {
    /// Compares the server with all that is `required`. This can wait for a mounted folder.
    pub fn compare_with(&self, required: &RequiredProtections) -> ProtectionVerdict {
        let mut verdict = ProtectionVerdict::default();
        for protection in Protection::ALL {
            let Some(requirement) = required.get(protection) else { continue };
            let name = protection.as_str();
            let outcome = match (protection, protection.section()) {
                _ if self.declaration.given_up.contains(name) => Err(Error::invalid(
                    "server.give_up names this, but the database still requires it; if another node has set it again, delete that line",
                )),
                (_, Some(section)) => {
                    self.compare_job(protection, section, requirement, &mut verdict.inherited)
                }
                _ if self.declaration.enabled.contains_key(name) => Ok(()),
                (Protection::Tokens, None) => Err(missing_protection_error(
                    protection,
                    "clients need no token here; set auth.required and restart",
                )),
                (_, None) => Err(missing_protection_error(
                    protection,
                    "the files are not encrypted here; restart with the master key and --encrypt",
                )),
            };
            verdict
                .failures
                .extend(outcome.err().map(|error| (protection, error.detail().to_owned())));
        }
        verdict
    }

    fn compare_job(
        &self,
        protection: Protection,
        section: ProtectionSection,
        requirement: &Requirement,
        inherited: &mut InheritedSettings,
    ) -> Result<()> {
        // The site identifies the copy of the database that the server runs.
        let site = &self.declaration.site;
        let settings = requirement.settings_for(site.folder.as_deref());
        let mut values = section.non_default_values(self.local_config);
        // These settings must be the same on all nodes. The first one turns the protection on.
        let enabling_setting = section.cluster_wide_settings[0];
        let may_inherit = !settings.is_empty() && requirement.applies_to(site);
        if !values.contains_key(enabling_setting) && !may_inherit {
            let previous_value = settings
                .get(enabling_setting)
                .map(|value| format!(" (it was {value})"))
                .unwrap_or_default();
            let cause = format!(
                "{} is missing{previous_value}; set it, unless this is a copy",
                section.enabling_setting()
            );
            return Err(missing_protection_error(protection, &cause));
        }

        // The recorded settings do not suit another destination.
        let mut settings_to_inherit = settings.clone();
        settings_to_inherit.retain(|name, _| !values.contains_key(name));
        if may_inherit
            && !settings_to_inherit.is_empty()
            && values
                .get(enabling_setting)
                .is_none_or(|local_value| Some(local_value) == settings.get(enabling_setting))
        {
            let config = section.fill_defaults_from(self.local_config, &settings_to_inherit)?;
            self.check_folder(&settings_to_inherit)?;
            if self.already_inherited.get(&protection) != Some(&settings_to_inherit) {
                check_job(protection, &config)?;
            }
            values = section.non_default_values(&config);
            inherited.insert(protection, settings_to_inherit);
        }

        let differs = |name: &&&str| {
            let local_value = values.get(**name);
            !settings.is_empty()
                && local_value != settings.get(**name)
                && local_value != requirement.settings.get(**name)
        };
        let Some(name) = section.cluster_wide_settings.iter().find(differs) else { return Ok(()) };
        let required_value =
            settings.get(*name).map_or("the default".to_owned(), ToString::to_string);
        Err(Error::invalid(format!(
            "{table}.{name} differs from what the database requires, {required_value}; delete the table [{table}] from the settings of this node",
            table = section.name
        )))
    }

    /// Refuses a destination that this machine has not mounted. The job would create it on the local disk.
    fn check_folder(&self, settings: &ProtectionValues) -> Result<()> {
        let destination = settings.get("place").and_then(|destination| destination.as_str());
        let Some(destination) = destination.filter(|destination| !destination.starts_with("s3://"))
        else {
            return Ok(());
        };
        let folder = blockdb_storage::folder_from_file_url(destination)
            .unwrap_or_else(|| destination.into());
        let is_in_server_folder = self
            .declaration
            .site
            .folder
            .as_ref()
            .is_some_and(|server_folder| folder.starts_with(server_folder));
        let is_mounted = || {
            folder.parent().is_some_and(Path::is_dir)
                && !is_on_same_device(&folder.to_string_lossy(), self.dir)
        };
        if is_in_server_folder || folder.is_dir() || is_mounted() {
            Ok(())
        } else {
            Err(Error::invalid(format!(
                "the folder {destination} is missing on this machine; mount or create it"
            )))
        }
    }
}

/// Fails if this process cannot do a job, for example without the credentials of its bucket.
fn check_job(protection: Protection, config: &Config) -> Result<()> {
    match protection {
        Protection::Witnesses => {
            cosigning::settings::parse_witness_settings(&config.witness).map(drop)
        }
        Protection::Publishing => publishing::open_object_store(&config.publish).map(drop),
        Protection::Backups => backups::check(&config.backup),
        Protection::Timestamps => timestamping::check(&config.timestamp),
        Protection::Tokens | Protection::Encryption => Ok(()),
    }
}

fn missing_protection_error(protection: Protection, cause: &str) -> Error {
    Error::invalid(format!(
        "{cause}. To do without, add {:?} to server.give_up",
        protection.as_str()
    ))
}
