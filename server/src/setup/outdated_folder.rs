//! Detects a server's folder that is older than the backup, such as one from an image of the machine. A replacement would
//! keep its settings, and so return to an abandoned destination or to a retired authority.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use blockdb::{Code, Error, Result};

use super::SETTINGS_FILE;
use crate::config::protection::Protection;
use crate::config::{Config, read_file};
use crate::jobs::backups::server_files::{AUTHORITIES_FILE, ServerFiles};

/// Refuses the folder `root` with the settings `own`, if a file there differs from its copy in the backup, and was not
/// changed since this copy was made. `copied` are the settings in `copies`, with the paths of `root`.
pub(super) fn check_not_outdated(
    root: &Path,
    own: &Config,
    copies: &ServerFiles,
    copied: &Config,
) -> Result<()> {
    // The nodes of a cluster have different files.
    if !copies.hosts.is_empty() {
        return Ok(());
    }
    let copied_at = UNIX_EPOCH + Duration::from_micros(copies.time_us.max(0).unsigned_abs());
    let is_older = |path: &Path| {
        path.metadata().and_then(|it| it.modified()).is_ok_and(|time| time < copied_at)
    };
    let mut differences = Vec::new();
    if is_older(&root.join(SETTINGS_FILE)) {
        differences = differing_settings(own, copied);
    }
    if let Some(authorities) = copies.get(AUTHORITIES_FILE)
        && is_older(Path::new(&own.tls.authority))
        && read_file("tls.authority", &own.tls.authority)? != authorities
    {
        differences.push("the certificate authority".to_owned());
    }
    if differences.is_empty() {
        return Ok(());
    }
    let detail = format!(
        "{} is older than the backup, and differs from it in {}; move this folder away, and repeat the restore. To keep a file as it \
         is, save it again",
        root.display(),
        differences.join(", ")
    );
    Err(Error::new(Code::PreconditionFailed, detail))
}

/// The names of the settings that differ.
fn differing_settings(own: &Config, copied: &Config) -> Vec<String> {
    let mut copied = copied.clone();
    copied.backup.take_over.clone_from(&own.backup.take_over);
    let own_settings = Config::default().changed_settings(own);
    let protections: Vec<_> = Protection::ALL.into_iter().filter_map(Protection::section).collect();
    let mut changed = own.changed_settings(&copied);
    // The copy also has the settings that the server has taken from its database.
    changed.retain(|setting| {
        protections.iter().all(|section| section.name != setting.section)
            || own_settings
                .iter()
                .any(|own| (own.section, own.name) == (setting.section, setting.name))
    });
    changed.iter().map(|setting| format!("{}.{}", setting.section, setting.name)).collect()
}
