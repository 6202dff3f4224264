//! The table `[archive]`: in the settings of a server, or in a file in the folder of the database. With the file, all programs
//! and commands that open the folder use the same archive.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::disk::Vfs;
use crate::disk::atomic_replace::replace_file;
use crate::disk::if_exists::read_if_exists;
use crate::error::{Code, Error, Result};
use crate::text::duration::{DAYS, HOURS, MINUTES, SECONDS, WEEKS, parse_duration};

/// The name of the file.
pub const ARCHIVE_SETTINGS_FILE: &str = "archive.toml";
/// The file has a few lines.
const FILE_BYTES_MAX: usize = 64 << 10;

/// Where closed segments move, and when. A segment moves as soon as one of the two rules says so.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ArchiveSettings {
    /// The absolute path of a folder, or `s3://bucket/prefix`. Empty to move nothing.
    pub place: String,
    /// The URL of an S3-compatible service. Empty for the one in `AWS_ENDPOINT_URL`, or that of Amazon.
    pub endpoint: String,
    /// The region of the bucket. Empty for the one in `AWS_REGION`.
    pub region: String,
    /// A segment moves when its newest record has this age, as `90d`. Empty for no such rule.
    pub after: String,
    /// The oldest segments move while those of their collection take more local space, in MiB. 0 for no such rule.
    pub local_mb: u32,
    /// Whether archived segments return to the local disk. Then no segment moves to the archive.
    pub bring_back: bool,
    /// What backups have of archived segments: `copies`, or `references` to the archive. If it is empty, they have copies, but a
    /// backup with references keeps these unless the copies are known to fit.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub backups: String,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct SettingsFile {
    archive: ArchiveSettings,
}

impl ArchiveSettings {
    /// Returns `invalid_argument` if a value is malformed, or if the values do not fit together.
    pub fn check(&self) -> Result<()> {
        let has_rule = self.age()?.is_some() || self.local_mb > 0;
        let is_address = self.place.contains("://") || Path::new(&self.place).is_absolute();
        let error_message = match (self.place.is_empty(), has_rule) {
            _ if !["", "copies", "references"].contains(&self.backups.as_str()) => {
                "archive.backups must be \"copies\" or \"references\""
            }
            (true, true) => "archive.place is missing: name a folder, or s3://bucket/prefix",
            (false, _) if !is_address => {
                "archive.place must be the absolute path of a folder, or s3://bucket/prefix"
            }
            (false, false) if !self.bring_back => {
                "no segment would move to archive.place: set archive.after, as \"90d\", or archive.local_mb"
            }
            _ => return Ok(()),
        };
        Err(Error::invalid(error_message))
    }

    /// The value of `after`.
    pub fn age(&self) -> Result<Option<Duration>> {
        let invalid_age_error = || {
            Error::invalid(format!(
                "invalid archive.after {:?}: use a number with s, m, h, d or w, as 90d",
                self.after
            ))
        };
        let age = || {
            parse_duration(&self.after, &[SECONDS, MINUTES, HOURS, DAYS, WEEKS])
                .ok_or_else(invalid_age_error)
        };
        (!self.after.is_empty()).then(age).transpose()
    }

    /// Whether segments move to the archive.
    pub fn moves_segments(&self) -> bool {
        !self.place.is_empty() && !self.bring_back
    }

    /// Whether a backup refers to archived segments instead of copying them. `lacks_space_for_copies` means that it has
    /// references, and that their copies are not known to fit.
    pub(crate) fn should_back_up_references(&self, lacks_space_for_copies: bool) -> bool {
        self.backups == "references" || self.backups.is_empty() && lacks_space_for_copies
    }

    /// Reads the file in the folder `dir`. Without a file, the settings are empty.
    pub fn load(vfs: &dyn Vfs, dir: &Path) -> Result<ArchiveSettings> {
        let path = dir.join(ARCHIVE_SETTINGS_FILE);
        let Some(bytes) = read_if_exists(vfs, &path, FILE_BYTES_MAX)? else {
            return Ok(ArchiveSettings::default());
        };
        let read = || {
            let file: SettingsFile = toml::from_str(&crate::text::decode_text(&bytes)?)
                .map_err(|error| Error::invalid(error.message()))?;
            file.archive.check().map(|()| file.archive)
        };
        read().map_err(|error| Error::invalid(format!("{}: {}", path.display(), error.detail())))
    }

    /// Replaces the file in the folder `dir`. It takes effect when the database is opened.
    pub fn store(&self, vfs: &dyn Vfs, dir: &Path) -> Result<()> {
        self.check()?;
        let text = toml::to_string(&SettingsFile { archive: self.clone() });
        let text = text.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
        replace_file(vfs, &dir.join(ARCHIVE_SETTINGS_FILE), text.as_bytes())
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::disk::simulated::SimDisk;

    fn load_bytes(bytes: &[u8]) -> Result<ArchiveSettings> {
        let disk = SimDisk::new();
        let dir = Path::new("db");
        disk.create_dir(dir).unwrap();
        replace_file(&disk, &dir.join(ARCHIVE_SETTINGS_FILE), bytes).unwrap();
        ArchiveSettings::load(&disk, dir)
    }

    #[test]
    fn a_file_from_any_editor_gives_the_same_settings() {
        let text = "[archive]\nplace = \"s3://old/shop\"\nafter = \"90d\"\n";
        let expected = load_bytes(text.as_bytes()).unwrap();
        assert_eq!(expected.age().unwrap(), Some(Duration::from_secs(90 * 86_400)));
        let with_bom = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(load_bytes(with_bom.as_bytes()).unwrap(), expected);
        assert_eq!(load_bytes(&utf16).unwrap(), expected);
    }

    #[test]
    fn a_mistake_is_named_with_its_file() {
        for (lines, cause) in [
            ("place = \"s3://old\"", "set archive.after"),
            ("after = \"90d\"", "archive.place is missing"),
            ("place = \"old\"\nlocal_mb = 1", "absolute path"),
            ("place = \"s3://old\"\nafter = \"90 days\"", "invalid archive.after"),
            ("plaec = \"s3://old\"", "plaec"),
        ] {
            let error = load_bytes(format!("[archive]\n{lines}").as_bytes()).unwrap_err();
            assert!(error.detail().contains(cause), "{error}");
            assert!(error.detail().contains(ARCHIVE_SETTINGS_FILE), "{error}");
        }
    }
}
