//! The file `auditor.json`: what an auditor trusts, and where the database is. It makes the folder of a
//! monitor that of an auditor. Only the holder of the folder's lock writes it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use blockdb::proof::{Acceptance, VerifierKeys};
use blockdb::unstable::system::{Host, read_if_exists, replace_file};
use blockdb::{Code, ConnectOptions, Error, Result};
use serde::{Deserialize, Serialize};

const SETTINGS_FILE: &str = "auditor.json";
const SETTINGS_FILE_VERSION: u32 = 1;

/// How an auditor reaches the database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseAddress {
    /// The URL of a server, or the absolute path of a folder.
    pub database: String,
    /// The absolute path of the file with the token.
    pub token_file: Option<PathBuf>,
    /// The absolute path of the file with the certificate authority.
    pub ca: Option<PathBuf>,
}

impl DatabaseAddress {
    /// The token and the certificate authority.
    pub fn connect_options(&self) -> Result<ConnectOptions> {
        let existing_path = |path: &Path| match path.exists() {
            true => Ok(path.to_string_lossy().into_owned()),
            false => Err(Error::invalid(format!(
                "the file {} does not exist; give its location to `blockdb auditor init`",
                path.display()
            ))),
        };
        let mut options = ConnectOptions::new();
        if let Some(path) = &self.token_file {
            options = options.token(&existing_path(path)?);
        }
        if let Some(path) = &self.ca {
            options = options.ca(&existing_path(path)?);
        }
        Ok(options)
    }
}

/// Restores, drops and warnings, as version 0.2 has stored them. They are only read, for the journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryIncidents {
    /// The origins of logs that do not continue the verified ones of their names.
    pub replacing: BTreeSet<String>,
    /// The origins of verified logs whose collections are gone.
    pub dropped: BTreeSet<String>,
    /// The sentences of warnings about the past.
    pub warnings: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditorSettings {
    version: u32,
    pub address: Option<DatabaseAddress>,
    /// In the form of a file of verifier keys.
    pub keys: String,
    /// What the last verdict of version 0.2 has reported.
    pub reported: HistoryIncidents,
    /// What was accepted with that version.
    pub accepted: HistoryIncidents,
    /// Whether the last monitor of this folder had a webhook.
    pub has_webhook: bool,
    /// Whether the folder must have a journal. One of version 0.2 has none.
    #[serde(default)]
    pub has_journal: bool,
}

impl AuditorSettings {
    /// Returns `None` if `folder` is not that of an auditor.
    pub fn read(folder: &Path) -> Result<Option<AuditorSettings>> {
        let path = folder.join(SETTINGS_FILE);
        let Some(bytes) = read_if_exists(&*Host::real().vfs, &path, usize::MAX)? else {
            return Ok(None);
        };
        let damaged_error = |error| {
            Error::invalid(format!(
                "{} is damaged: {error}; put your copy of it back, or remove it and run `blockdb auditor init` again",
                path.display()
            ))
        };
        let json: serde_json::Value = serde_json::from_slice(&bytes).map_err(damaged_error)?;
        if json["version"].as_u64() > Some(SETTINGS_FILE_VERSION.into()) {
            let detail = format!("{} was written by a newer version of BlockDB", path.display());
            return Err(Error::new(Code::Unsupported, detail));
        }
        serde_json::from_value(json).map(Some).map_err(damaged_error)
    }

    pub fn store(&mut self, folder: &Path) -> Result<()> {
        self.version = SETTINGS_FILE_VERSION;
        let json = serde_json::to_vec_pretty(self).map_err(|error| {
            Error::invalid(format!("the auditor's folder cannot store this: {error}"))
        })?;
        replace_file(&*Host::real().vfs, &folder.join(SETTINGS_FILE), &json)
    }

    /// The trusted keys, with the logs that were accepted with version 0.2.
    pub fn trusted_keys(&self) -> Result<VerifierKeys> {
        let mut keys = VerifierKeys::parse(&self.keys)?;
        for origin in &self.accepted.replacing {
            keys.accept(Acceptance::of(origin))?;
        }
        Ok(keys)
    }
}
