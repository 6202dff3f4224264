//! The protections that a database can require, and the settings of each.

use std::sync::LazyLock;

use blockdb::{Error, Result};
use serde::{Deserialize, Serialize};
use toml::Table;

use super::Config;

/// All settings with their defaults.
static DEFAULTS: LazyLock<Table> = LazyLock::new(|| to_table(&Config::default()));

/// The settings of one protection that differ from their defaults, by their names.
pub type ProtectionValues = Table;

/// A safeguard of a database that its servers must not turn off by accident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protection {
    /// Each client needs a token.
    Tokens,
    /// The files of each node are encrypted.
    Encryption,
    /// Witnesses cosign the checkpoints.
    Witnesses,
    /// Checkpoints are copied to a folder or bucket.
    Publishing,
    /// Backups are made on a schedule.
    Backups,
    /// An authority confirms when checkpoints existed.
    Timestamps,
}

/// The table of the configuration file that describes a protection.
#[derive(Clone, Copy, Debug)]
pub struct ProtectionSection {
    /// Its name.
    pub name: &'static str,
    /// The settings that must be the same on all nodes. The first one turns the protection on.
    pub cluster_wide_settings: &'static [&'static str],
    /// Returns all its settings. Servers do this each second, so it converts no other table.
    read_table: fn(&Config) -> Table,
    /// Replaces all its settings. Missing ones get their defaults.
    write_table: fn(&mut Config, Table) -> Result<(), toml::de::Error>,
}

/// The [`ProtectionSection`] for a field of [`Config`].
macro_rules! section {
    ($field:ident, $cluster_wide_settings:expr) => {
        ProtectionSection {
            name: stringify!($field),
            cluster_wide_settings: $cluster_wide_settings,
            read_table: |config| to_table(&config.$field),
            write_table: |config, table| {
                config.$field = table.try_into()?;
                Ok(())
            },
        }
    };
}

impl Protection {
    /// All of them, in the order of reports.
    pub const ALL: [Protection; 6] = [
        Protection::Tokens,
        Protection::Encryption,
        Protection::Witnesses,
        Protection::Publishing,
        Protection::Backups,
        Protection::Timestamps,
    ];

    /// The name in settings, records and messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Protection::Tokens => "tokens",
            Protection::Encryption => "encryption",
            Protection::Witnesses => "witnesses",
            Protection::Publishing => "publishing",
            Protection::Backups => "backups",
            Protection::Timestamps => "timestamps",
        }
    }

    /// Its table, if it is a job that one node can take over from another.
    pub fn section(self) -> Option<ProtectionSection> {
        match self {
            Protection::Tokens | Protection::Encryption => None,
            Protection::Witnesses => Some(section!(witness, &["witnesses", "policy"])),
            Protection::Publishing => Some(section!(publish, &["place", "retain_days"])),
            Protection::Backups => Some(section!(backup, &["place"])),
            Protection::Timestamps => Some(section!(timestamp, &["url"])),
        }
    }
}

impl ProtectionSection {
    /// The full name of the setting that turns the protection on.
    pub fn enabling_setting(self) -> String {
        format!("{}.{}", self.name, self.cluster_wide_settings[0])
    }

    /// Its values in `config`. Returns `None` if the protection is turned off.
    pub fn values_if_enabled(self, config: &Config) -> Option<ProtectionValues> {
        Some(self.non_default_values(config))
            .filter(|values| values.contains_key(self.cluster_wide_settings[0]))
    }

    /// Its values in `config`, also if the protection is turned off.
    pub fn non_default_values(self, config: &Config) -> ProtectionValues {
        let mut values = (self.read_table)(config);
        values.retain(|name, value| DEFAULTS[self.name][name] != *value);
        values
    }

    /// Returns `config` with `values` for those settings of this table that have their defaults.
    pub fn fill_defaults_from(self, config: &Config, values: &ProtectionValues) -> Result<Config> {
        let mut table = (self.read_table)(config);
        for (name, value) in values {
            // A later version can have recorded a setting that this one lacks.
            if let Some(current) = table.get_mut(name)
                && *current == DEFAULTS[self.name][name]
            {
                current.clone_from(value);
            }
        }
        let mut filled = config.clone();
        (self.write_table)(&mut filled, table).map_err(|error| {
            Error::invalid(format!(
                "the recorded table [{}] is invalid: {}",
                self.name,
                error.message()
            ))
        })?;
        Ok(filled)
    }

    /// Returns `config` without this table.
    pub fn reset_to_defaults(self, config: &Config) -> Config {
        let mut cleared = config.clone();
        (self.write_table)(&mut cleared, Table::new())
            .expect("missing settings get their defaults");
        cleared
    }
}

/// Refuses settings that give up a protection and also ask for it.
pub(super) fn check_no_conflicting_give_up(config: &Config) -> Result<()> {
    for protection in &config.server.give_up {
        let setting = match protection.section() {
            Some(section) if section.values_if_enabled(config).is_some() => {
                section.enabling_setting()
            }
            _ if *protection == Protection::Tokens && config.auth.required => {
                "auth.required".to_owned()
            }
            _ => continue,
        };
        let name = protection.as_str();
        return Err(Error::invalid(format!(
            "server.give_up has {name:?}, but {setting} is set; delete one of them"
        )));
    }
    Ok(())
}

fn to_table(settings: &impl Serialize) -> Table {
    Table::try_from(settings).expect("every setting has a form in TOML")
}
