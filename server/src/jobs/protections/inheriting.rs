//! Compares the settings of one server with the required protections. The server takes the settings that it lacks from
//! the record, and reports what it still cannot do.

use std::collections::BTreeMap;
use std::path::Path;

use blockdb::{Error, Result};

use super::required::{Declaration, Required, Requirement};
use crate::config::Config;
use crate::config::places::is_next_to;
use crate::config::protection::{Protection, Section, Values};
use crate::jobs::{backups, cosigning, publishing, timestamping};

/// The settings that a server takes from the record.
pub type Inherited = BTreeMap<Protection, Values>;

/// The inputs for comparing one server with the required protections.
pub struct Comparison<'a> {
    /// Its own settings.
    pub own: &'a Config,
    /// The protections that its own settings turn on or off.
    pub declared: &'a Declaration,
    /// The folder of its database.
    pub dir: &'a Path,
    /// What it has inherited so far. These settings need no further check.
    pub in_use: &'a Inherited,
}

/// The result of a [`Comparison`].
#[derive(Debug, Default)]
pub struct Compared {
    /// The settings that the server takes from the record.
    pub inherited: Inherited,
    /// For each required protection that the server does not provide, the cause and the cure.
    pub shortfalls: BTreeMap<Protection, String>,
}

/// Combines the server's own settings with those that it has inherited.
pub fn in_force(own: &Config, inherited: &Inherited) -> Result<Config> {
    let mut config = own.clone();
    for (protection, values) in inherited {
        if let Some(section) = protection.section()
            && !own.server.give_up.contains(protection)
        {
            config = section.fill(&config, values)?;
        }
    }
    Ok(config)
}

impl Comparison<'_> {
    /// Compares the server with all that is `required`. This can wait for a mounted folder.
    pub fn with(&self, required: &Required) -> Compared {
        let mut compared = Compared::default();
        for protection in Protection::ALL {
            let Some(requirement) = required.get(protection) else { continue };
            let name = protection.as_str();
            let outcome = match (protection, protection.section()) {
                _ if self.declared.given_up.contains(name) => Err(Error::invalid(
                    "server.give_up names this, but the database still requires it; if another node has set it again, delete that line",
                )),
                (_, Some(section)) => {
                    self.compare_job(protection, section, requirement, &mut compared.inherited)
                }
                _ if self.declared.wanted.contains_key(name) => Ok(()),
                (Protection::Tokens, None) => Err(lacking(
                    protection,
                    "clients need no token here; set auth.required and restart",
                )),
                (_, None) => Err(lacking(
                    protection,
                    "the files are not encrypted here; restart with the master key and --encrypt",
                )),
            };
            compared
                .shortfalls
                .extend(outcome.err().map(|error| (protection, error.detail().to_owned())));
        }
        compared
    }

    fn compare_job(
        &self,
        protection: Protection,
        section: Section,
        requirement: &Requirement,
        inherited: &mut Inherited,
    ) -> Result<()> {
        let site = &self.declared.site;
        let settings = requirement.settings_for(site.folder.as_deref());
        let mut values = section.changed_in(self.own);
        let switch = section.essential[0];
        let may_inherit = !settings.is_empty() && requirement.is_for(site);
        if !values.contains_key(switch) && !may_inherit {
            let last =
                settings.get(switch).map(|value| format!(" (it was {value})")).unwrap_or_default();
            let cause =
                format!("{} is missing{last}; set it, unless this is a copy", section.switch());
            return Err(lacking(protection, &cause));
        }

        // The recorded settings do not suit another destination.
        let mut missing = settings.clone();
        missing.retain(|name, _| !values.contains_key(name));
        if may_inherit
            && !missing.is_empty()
            && values.get(switch).is_none_or(|own| Some(own) == settings.get(switch))
        {
            let config = section.fill(self.own, &missing)?;
            self.check_folder(&missing)?;
            if self.in_use.get(&protection) != Some(&missing) {
                check_job(protection, &config)?;
            }
            values = section.changed_in(&config);
            inherited.insert(protection, missing);
        }

        let differs = |name: &&&str| {
            let own = values.get(**name);
            !settings.is_empty()
                && own != settings.get(**name)
                && own != requirement.settings.get(**name)
        };
        let Some(name) = section.essential.iter().find(differs) else { return Ok(()) };
        let wanted = settings.get(*name).map_or("the default".to_owned(), ToString::to_string);
        Err(Error::invalid(format!(
            "{table}.{name} differs from what the database requires, {wanted}; delete the table [{table}] from the settings of this node",
            table = section.name
        )))
    }

    /// Refuses a destination that this machine has not mounted. The job would create it on the local disk.
    fn check_folder(&self, settings: &Values) -> Result<()> {
        let place = settings.get("place").and_then(|place| place.as_str());
        let Some(place) = place.filter(|place| !place.starts_with("s3://")) else { return Ok(()) };
        let folder = blockdb_storage::folder_of(place).unwrap_or_else(|| place.into());
        let is_own = self.declared.site.folder.as_ref().is_some_and(|own| folder.starts_with(own));
        let is_mounted = || {
            folder.parent().is_some_and(Path::is_dir)
                && !is_next_to(&folder.to_string_lossy(), self.dir)
        };
        match is_own || folder.is_dir() || is_mounted() {
            true => Ok(()),
            false => Err(Error::invalid(format!(
                "the folder {place} is missing on this machine; mount or create it"
            ))),
        }
    }
}

/// Fails if this process cannot do a job, for example without the credentials of its bucket.
fn check_job(protection: Protection, config: &Config) -> Result<()> {
    match protection {
        Protection::Witnesses => cosigning::settings::read(&config.witness).map(drop),
        Protection::Publishing => publishing::open(&config.publish).map(drop),
        Protection::Backups => backups::check(&config.backup),
        Protection::Timestamps => timestamping::check(&config.timestamp),
        Protection::Tokens | Protection::Encryption => Ok(()),
    }
}

fn lacking(protection: Protection, cause: &str) -> Error {
    Error::invalid(format!(
        "{cause}. To do without, add {:?} to server.give_up",
        protection.as_str()
    ))
}
