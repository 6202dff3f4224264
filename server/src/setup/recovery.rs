//! The folder `recovery` of `init`: what is needed to restore a backup, to rebuild the server, and to admit further
//! nodes.

use std::path::{Path, PathBuf};

use blockdb::unstable::system::Host;
use blockdb::{Code, Error, MasterKey, Result, Timestamp};

use super::{NAMED_FILES_FOLDER, SETTINGS_FILE, files};
use crate::config::{Config, ConfigSources};
use crate::transport::tls::authority::{
    CERTIFICATE_VALIDITY_DAYS, CertificateAndKey, CertificateAuthority, CertificateSubject,
};

/// A recovery folder, wherever its operator has moved it.
#[derive(Clone, Debug)]
pub struct RecoveryFolder {
    root: PathBuf,
}

impl RecoveryFolder {
    /// The folder `root`. Returns `not_found` if it has no keys.
    pub fn open(root: &Path) -> Result<RecoveryFolder> {
        if ["master.key", "ca.key"].iter().any(|name| root.join(name).is_file()) {
            return Ok(RecoveryFolder { root: root.to_owned() });
        }
        let detail = format!(
            "{} has no keys that this user can read; give --recovery the folder `recovery` that `blockdb init` has made",
            root.display()
        );
        Err(Error::new(Code::NotFound, detail))
    }

    /// Its copy of the master key.
    pub fn master_key(&self) -> MasterKey {
        MasterKey::file(self.path("master.key"))
    }

    /// Its copy of the settings. An earlier `init` has put none there.
    pub fn settings(&self) -> Result<Option<Config>> {
        let file = Some(self.path(SETTINGS_FILE)).filter(|file| file.exists());
        file.is_some()
            .then(|| ConfigSources { file, ..ConfigSources::default() }.load_without_validation())
            .transpose()
    }

    /// The path of one of its files.
    pub fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// The path of its copy of the file that `setting` names.
    pub(super) fn named_file(&self, setting: &str) -> PathBuf {
        self.root.join(NAMED_FILES_FOLDER).join(setting)
    }

    /// Fails unless its authority can issue a certificate.
    pub(super) fn check_can_issue(&self) -> Result<()> {
        self.issue_certificate(CertificateSubject::Node).map(drop)
    }

    /// Whether its authority is among the certificates in `pem`, which are from `source`.
    pub(super) fn is_trusted_by(&self, source: &str, pem: &str) -> Result<bool> {
        self.authority()?.is_trusted_by(source, pem)
    }

    pub(super) fn read(&self, name: &str) -> Result<String> {
        files::read("--recovery", self.path(name))
    }

    /// Refuses this folder if the server with the settings `config` trusts another authority.
    pub(super) fn check_authority(&self, config: &Config) -> Result<()> {
        let trusted_ca_path = &config.tls.authority;
        if self.is_trusted_by(trusted_ca_path, &files::read("tls.authority", trusted_ca_path)?)? {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "the CA of {} is not in {trusted_ca_path}; name the recovery folder of this server. If you have changed the CA, run \
             `blockdb renew-recovery` with --authority and the folder of the new one",
            self.root.display()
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
        let certificate_and_key =
            CertificateAndKey { certificate: self.read("ca.crt")?, key: self.read("ca.key")? };
        CertificateAuthority::load(
            &self.path("ca.crt").to_string_lossy(),
            &certificate_and_key,
            now(),
        )
    }
}

pub(super) fn now() -> Timestamp {
    Timestamp::from_micros(Host::real().clock.wall_us())
}
