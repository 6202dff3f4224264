//! The folder `recovery` of `init`: the recovery key, which rebuilds the server from a backup, and the authority, which admits
//! further nodes.

use std::path::{Path, PathBuf};

use blockdb::unstable::system::{Host, RealVfs, list_if_exists};
use blockdb::{Code, Db, Error, Result, Timestamp};

use super::server_folder::has_database;
use super::{DATA_FOLDER, files};
use crate::config::Config;
use crate::jobs::backups::recovery_key::{PUBLIC_KEY_FILE, PublicRecoveryKey, RecoveryKey};
use crate::jobs::backups::server_files::{MASTER_KEY_FILE, ServerFiles};
use crate::transport::tls::authority::{
    CERTIFICATE_VALIDITY_DAYS, CertificateAndKey, CertificateAuthority, CertificateSubject,
};
use crate::transport::tls::has_issuer_in;

const RECOVERY_KEY_FILE: &str = "recovery.key";
const EARLIER_KEYS_FOLDER: &str = "earlier";

/// A recovery folder, wherever its operator has moved it, or only the file of a recovery key.
#[derive(Clone, Debug)]
pub struct RecoveryFolder {
    /// As the operator has named it.
    path: PathBuf,
    is_file: bool,
}

/// Gives the server in `root`, whose database is `db`, a new recovery key. The secret half goes into the folder `recovery`.
/// Returns the file that keeps the key which this folder had before, because earlier copies of a backup need it.
pub fn replace_recovery_key(root: &Path, db: &Db, recovery: &Path) -> Result<Option<PathBuf>> {
    if has_database(recovery) || has_database(&recovery.join(DATA_FOLDER)) {
        let detail = format!(
            "{} is no recovery folder; name that of `init`, or a new folder",
            recovery.display()
        );
        return Err(Error::invalid(detail));
    }
    let earlier = PublicRecoveryKey::in_force(db.database(), root)?;
    let (key, public_key) = RecoveryKey::generate(db.database(), earlier.as_ref())?;
    let key_path = recovery.join(RECOVERY_KEY_FILE);
    let mut kept_path = None;
    if key_path.exists() {
        let old_key = RecoveryKey::read(&key_path)?;
        if !old_key.has_same_database(&key) {
            let detail =
                format!("{} belongs to another database; nothing was changed", key_path.display());
            return Err(Error::invalid(detail));
        }
        let path =
            kept_path.insert(recovery.join(format!("{EARLIER_KEYS_FOLDER}/{}.key", old_key.id())));
        files::copy("the recovery key", &key_path, path)?;
    }
    // The server must not use a key whose secret half could still be lost.
    files::write(&files::absolute(&key_path)?, &key.to_text())?;
    for folder in [recovery, root] {
        files::write(&files::absolute(&folder.join(PUBLIC_KEY_FILE))?, &public_key.to_text())?;
    }
    Ok(kept_path)
}

impl RecoveryFolder {
    /// The folder or the key at `path`. Returns `not_found` if it has no keys.
    pub fn open(path: &Path) -> Result<RecoveryFolder> {
        let is_file = path.is_file();
        let has_keys = [RECOVERY_KEY_FILE, MASTER_KEY_FILE, "ca.key"]
            .iter()
            .any(|name| path.join(name).is_file());
        if is_file || has_keys {
            return Ok(RecoveryFolder { path: path.to_owned(), is_file });
        }
        let detail = format!(
            "{} has no keys that this user can read; give --recovery the folder `recovery` that `blockdb init` has made, or its {RECOVERY_KEY_FILE}",
            path.display()
        );
        Err(Error::new(Code::NotFound, detail))
    }

    /// Its path, as the operator has named it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Its recovery key. The folders of 0.3 and earlier have none.
    pub(super) fn key(&self) -> Result<Option<RecoveryKey>> {
        let path = if self.is_file { self.path.clone() } else { self.path.join(RECOVERY_KEY_FILE) };
        path.exists().then(|| RecoveryKey::read(&path)).transpose()
    }

    /// Its own copies of the keys and settings.
    pub(super) fn copies(&self) -> Result<ServerFiles> {
        if self.is_file {
            Ok(ServerFiles::default())
        } else {
            ServerFiles::of_recovery_folder(&self.path)
        }
    }

    /// The file that gets the master keys of a trial.
    pub(super) fn master_key_file(&self) -> PathBuf {
        if self.is_file {
            self.path.with_extension(MASTER_KEY_FILE)
        } else {
            self.path.join(MASTER_KEY_FILE)
        }
    }

    /// The keys that `key recovery` has replaced, with their files.
    pub(super) fn earlier_keys(&self) -> Result<Vec<(PathBuf, RecoveryKey)>> {
        let folder = self.path.join(EARLIER_KEYS_FOLDER);
        let entries = if self.is_file { Vec::new() } else { list_if_exists(&RealVfs, &folder)? };
        let paths = entries.into_iter().map(|entry| folder.join(entry.name));
        // Version 0.3 has kept other keys there.
        Ok(paths.filter_map(|path| RecoveryKey::read(&path).ok().map(|key| (path, key))).collect())
    }

    /// Whether the certificate in `pem` is from its authority.
    pub(super) fn has_issued(&self, pem: &[u8]) -> Result<bool> {
        has_issuer_in(pem, files::read("--recovery", self.path.join("ca.crt"))?.as_bytes())
    }

    /// Refuses this folder unless it has an authority that the server with the settings `config` trusts.
    pub(super) fn check_authority(&self, config: &Config) -> Result<()> {
        let trusted_ca_path = &config.tls.authority;
        let trusted = files::read("tls.authority", trusted_ca_path)?;
        if self.authority()?.is_trusted_by(trusted_ca_path, &trusted)? {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "the CA of {} is not in {trusted_ca_path}; name the recovery folder of this server. If you have changed the CA, copy \
             the new ca.crt and ca.key into this folder",
            self.path.display()
        )))
    }

    /// Creates a key, and a certificate for it.
    pub(super) fn issue_certificate(
        &self,
        subject: CertificateSubject<'_>,
    ) -> Result<CertificateAndKey> {
        self.authority()?.sign(subject, now(), CERTIFICATE_VALIDITY_DAYS)
    }

    /// Writes a new certificate to `certificate_path`, and its key to `key_path`.
    pub(super) fn write_certificate(
        &self,
        subject: CertificateSubject<'_>,
        certificate_path: &str,
        key_path: &str,
    ) -> Result<()> {
        let certificate_and_key = self.issue_certificate(subject)?;
        files::write(Path::new(key_path), &certificate_and_key.key)?;
        files::write(Path::new(certificate_path), &certificate_and_key.certificate)
    }

    fn authority(&self) -> Result<CertificateAuthority> {
        let read = |name: &str| files::read("the CA of --recovery", self.path.join(name));
        let certificate_and_key =
            CertificateAndKey { certificate: read("ca.crt")?, key: read("ca.key")? };
        CertificateAuthority::load(
            &self.path.join("ca.crt").to_string_lossy(),
            &certificate_and_key,
            now(),
        )
    }
}

pub(super) fn now() -> Timestamp {
    Timestamp::from_micros(Host::real().clock.wall_us())
}
