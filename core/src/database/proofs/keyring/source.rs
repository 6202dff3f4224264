//! Creates and loads the secret keys, which can be stored in the database folder, in other files, in
//! a program, or in signers of the caller.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::files::{create_key_folder, generate_key, key_paths, read_key};
use super::pair::KeyPair;
use crate::disk::Vfs;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::host::signing_command::{CommandSigner, SigningCommand};
use crate::proof::{KeyKind, Signer, VerifierKey};

/// Where the secret keys of a database are stored.
#[derive(Clone, Debug, Default)]
pub enum KeySource {
    /// In the database folder. Missing keys are created.
    #[default]
    Folder,
    /// In these files. Missing files are created. A file can also have an Ed25519 key in PEM, which the database uses
    /// under its own key name.
    Files {
        /// The key for checkpoints.
        log: PathBuf,
        /// The key for COSE receipts. Without it, no COSE receipts can be made.
        cose: Option<PathBuf>,
    },
    /// In a program that runs once for every signature. The program identifies its keys only by
    /// kind; the database uses them under its own key name.
    Command(SigningCommand),
    /// In signers of the caller, which are called for every signature.
    Signers {
        /// For checkpoints.
        log: Arc<dyn Signer>,
        /// For COSE receipts. Without it, no COSE receipts can be made.
        cose: Option<Arc<dyn Signer>>,
    },
}

/// The secrets of one pair.
#[derive(Clone, Debug)]
pub(super) struct SecretKeys {
    pub log_signer: Arc<dyn Signer>,
    pub cose_signer: Option<Arc<dyn Signer>>,
}

/// The secrets of a new pair. They are created in the source, unless an earlier call was
/// interrupted after it had created them.
pub(super) fn load_or_create_secrets(
    host: &Host,
    dir: &Path,
    key_name: &str,
    number: u32,
    source: &KeySource,
) -> Result<SecretKeys> {
    let (checkpoint_key_path, cose_key_path) = match source {
        KeySource::Signers { .. } => {
            let secrets = provided_secrets(&*host.vfs, source, key_name)?
                .expect("`given` returns the secrets of this source");
            check_key_names(&secrets, key_name)?;
            return Ok(secrets);
        }
        KeySource::Command(command) => {
            let log = CommandSigner::request_key(command, KeyKind::Log, key_name)?
                .ok_or_else(|| Error::invalid(format!("{command} holds no key for checkpoints")))?;
            let cose = CommandSigner::request_key(command, KeyKind::Cose, key_name)?;
            let cose = cose.map(|cose| Arc::new(cose) as Arc<dyn Signer>);
            return Ok(SecretKeys { log_signer: Arc::new(log), cose_signer: cose });
        }
        KeySource::Files { log, cose } => (log.clone(), cose.clone()),
        KeySource::Folder => {
            create_key_folder(&*host.vfs, dir)?;
            let [log, cose] = key_paths(dir, number);
            (log, Some(cose))
        }
    };
    let load_or_generate_key = |path: &Path, kind: KeyKind| -> Result<Arc<dyn Signer>> {
        let key = match read_key(&*host.vfs, path, key_name, kind)? {
            Some(key) => key,
            None => generate_key(host, path, key_name, kind)?,
        };
        if key.kind() != kind {
            return Err(Error::invalid(format!("{} is not a {kind:?} key", path.display())));
        }
        Ok(Arc::new(key))
    };
    let secrets = SecretKeys {
        log_signer: load_or_generate_key(&checkpoint_key_path, KeyKind::Log)?,
        cose_signer: cose_key_path
            .map(|path| load_or_generate_key(&path, KeyKind::Cose))
            .transpose()?,
    };
    check_key_names(&secrets, key_name)?;
    Ok(secrets)
}

fn check_key_names(secrets: &SecretKeys, key_name: &str) -> Result<()> {
    for signer in std::iter::once(&secrets.log_signer).chain(&secrets.cose_signer) {
        let key = signer.verifier();
        if key.name() != key_name {
            return Err(Error::invalid(format!(
                "the signing key is named {:?}, this database's keys are named {key_name:?}",
                key.name()
            )));
        }
    }
    Ok(())
}

/// The secrets of a recorded pair if the source is a program. The public keys come from the record,
/// so the database opens even while the program does not respond.
pub(super) fn external_program_signers(source: &KeySource, pair: &KeyPair) -> Option<SecretKeys> {
    let KeySource::Command(command) = source else { return None };
    let signer = |key: &VerifierKey| -> Arc<dyn Signer> {
        Arc::new(CommandSigner::new(command, key.clone()))
    };
    Some(SecretKeys { log_signer: signer(&pair.log), cose_signer: pair.cose.as_ref().map(signer) })
}

/// The secrets that the source holds now; `None` for sources without files of their own and for
/// missing files.
pub(super) fn provided_secrets(
    vfs: &dyn Vfs,
    source: &KeySource,
    key_name: &str,
) -> Result<Option<SecretKeys>> {
    match source {
        KeySource::Folder | KeySource::Command(_) => Ok(None),
        KeySource::Signers { log, cose } => {
            Ok(Some(SecretKeys { log_signer: log.clone(), cose_signer: cose.clone() }))
        }
        KeySource::Files { log, cose } => {
            let Some(key) = read_key(vfs, log, key_name, KeyKind::Log)? else { return Ok(None) };
            let cose = cose.as_ref().map(|path| read_key(vfs, path, key_name, KeyKind::Cose));
            let cose = cose.transpose()?.flatten().map(|key| Arc::new(key) as Arc<dyn Signer>);
            Ok(Some(SecretKeys { log_signer: Arc::new(key), cose_signer: cose }))
        }
    }
}

pub(super) fn read_pair_secrets(
    vfs: &dyn Vfs,
    dir: &Path,
    pair: &KeyPair,
) -> Result<Option<SecretKeys>> {
    let [log, cose] = key_paths(dir, pair.number);
    let source = KeySource::Files { log, cose: Some(cose) };
    provided_secrets(vfs, &source, pair.log.name())
}
