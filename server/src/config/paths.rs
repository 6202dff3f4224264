//! Relates the paths in the settings to the database. Finds the folder of its server, and detects destinations on the
//! same disk.

use std::path::{Path, PathBuf};

use super::Config;

/// The name of the database in the folder of a server.
pub const DATA_FOLDER: &str = "data";
/// The name of the settings there.
pub const SETTINGS_FILE: &str = "blockdb.toml";

/// The warning for backups that are on the disk of their database.
pub const LOCAL_BACKUPS_WARNING: &str = "backups: they are on the disk of the database, and are lost with it. Set backup.place to a bucket or to another machine";

/// A setting that names a small file which a replacement or a further node needs too.
#[derive(Debug)]
pub struct NamedFile<'a> {
    /// The full name of the setting.
    pub setting: &'static str,
    /// Its value, which may be empty.
    pub path: &'a mut String,
    /// Whether the file must stay out of invitations.
    pub is_secret: bool,
}

impl Config {
    /// Whether the server of `init` uses a certificate of its operator, instead of the one in its folder.
    pub fn has_foreign_certificate(&self) -> bool {
        let certificate = Path::new(&self.tls.certificate);
        let is_foreign = |root: &Path| certificate != root.join("certs/server.crt");
        !self.tls.certificate.is_empty() && server_folder_from_config(self).is_some_and(is_foreign)
    }

    /// The settings that name such files. The keys and certificates that `init` has made are not among them.
    pub fn named_files(&mut self) -> Vec<NamedFile<'_>> {
        let has_foreign_certificate = self.has_foreign_certificate();
        let public = |setting, path| NamedFile { setting, path, is_secret: false };
        let secret = |setting, path| NamedFile { setting, path, is_secret: true };
        let mut files = vec![
            public("auth.jwt_key", &mut self.auth.jwt_key),
            public("timestamp.certificate", &mut self.timestamp.certificate),
            public("backup.authority", &mut self.backup.authority),
            public("publish.authority", &mut self.publish.authority),
            public("archive.authority", &mut self.archive.authority),
            public("forward.authority", &mut self.forward.authority),
            secret("forward.headers", &mut self.forward.headers),
            secret("backup.credentials", &mut self.backup.credentials),
            secret("publish.credentials", &mut self.publish.credentials),
            secret("archive.credentials", &mut self.archive.credentials),
        ];
        if has_foreign_certificate {
            // The certificate belongs to one machine, and its file may have the key too.
            files.push(secret("tls.certificate", &mut self.tls.certificate));
            files.push(secret("tls.key", &mut self.tls.key));
        }
        files
    }
}

/// Whether `destination` is a folder on the file system of the database in `dir`. The folder need not exist yet.
pub fn is_on_same_device(destination: &str, dir: &Path) -> bool {
    !destination.is_empty()
        && !destination.contains("://")
        && device_of(Path::new(destination)) == device_of(dir)
}

/// The folder for which `init` has written `config`, as its paths spell it.
pub fn server_folder_from_config(config: &Config) -> Option<&Path> {
    // An operator can replace the certificate for clients by one of a public authority.
    let certificates = [
        (&config.tls.node_certificate, "certs/node.crt"),
        (&config.tls.certificate, "certs/server.crt"),
    ];
    certificates.into_iter().find_map(|(path, name)| {
        let path = Path::new(path);
        path.parent()?.parent().filter(|_| path.is_absolute() && path.ends_with(name))
    })
}

/// The absolute path of the server's folder around the database in `dir`, if there is one. A folder can have several
/// paths, and that in `config` is preferred.
pub fn server_folder_of(dir: &Path, config: &Config) -> Option<PathBuf> {
    let canonical = dir.canonicalize().ok()?;
    let absolute = std::path::absolute(dir).ok()?;
    let mut candidates = server_folder_from_config(config).into_iter().chain(absolute.parent());
    let contains_database = |root: &&Path| {
        root.join(SETTINGS_FILE).is_file()
            && root.join(DATA_FOLDER).canonicalize().is_ok_and(|data| data == canonical)
    };
    candidates.find(contains_database).map(Path::to_owned)
}

/// The device of the innermost existing folder of `path`.
#[cfg(unix)]
#[allow(clippy::disallowed_methods, reason = "a folder of the operator's, not the database's")]
fn device_of(path: &Path) -> Option<u64> {
    use std::os::unix::fs::MetadataExt;
    let path = std::path::absolute(path).ok()?;
    path.ancestors()
        .find_map(|folder| std::fs::metadata(folder).ok())
        .map(|metadata| metadata.dev())
}

/// The drive or the share of `path`.
#[cfg(not(unix))]
fn device_of(path: &Path) -> Option<std::ffi::OsString> {
    let path = std::path::absolute(path).ok()?;
    path.components().next().map(|prefix| prefix.as_os_str().to_ascii_lowercase())
}
