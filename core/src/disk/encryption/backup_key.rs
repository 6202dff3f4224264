//! The key of a backup that has objects instead of files. All nodes encrypt with it, although their folders have
//! different keys. The backup contains it, encrypted with a master key. The objects of an archive have such keys too.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::EncryptedVfs;
use super::cipher::{
    Cipher, DataKey, NONCE_BYTES, SecretKeyBytes, TAG_BYTES, WRAPPED_KEY_BYTES, new_nonce,
    unwrap_key, wrap_key,
};
use crate::disk::fields::{Field, fields};
use crate::error::{Code, Error, Result};
use crate::host::Random;

/// The additional data of the key and of each object.
const DOMAIN: &[u8] = b"blockdb/backup/v1\n";

/// The key of a backup.
#[derive(Clone, Debug)]
pub struct BackupKey(SecretKeyBytes);

/// The key of a backup, encrypted with a master key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    /// The id of the master key.
    pub master: String,
    /// Nonce, encrypted key and tag, in base64.
    wrapped: String,
}

fields!(WrappedKey { master, wrapped });

impl BackupKey {
    /// The length of the tag and the nonce.
    pub const OVERHEAD_BYTES: usize = TAG_BYTES + NONCE_BYTES;

    /// Returns the encrypted `text`, followed by its tag and its nonce.
    pub fn encrypt(&self, random: &dyn Random, mut text: Vec<u8>) -> Vec<u8> {
        let nonce = new_nonce(random);
        let tag = DataKey::new(Cipher::Aes256Gcm, &self.0).encrypt(nonce, DOMAIN, &mut text);
        text.extend(tag.into_iter().chain(nonce));
        text
    }

    /// Reverses [`BackupKey::encrypt`]. Returns `None` for another key, or if `stored` was changed.
    pub fn decrypt(&self, stored: &[u8]) -> Option<Vec<u8>> {
        let (rest, nonce) = stored.split_last_chunk()?;
        let (text, tag) = rest.split_last_chunk::<TAG_BYTES>()?;
        let mut text = text.to_vec();
        let key = DataKey::new(Cipher::Aes256Gcm, &self.0);
        key.decrypt(*nonce, DOMAIN, &mut text, tag).then_some(text)
    }
}

/// For calls between nodes, which carry documents too.
impl Field for BackupKey {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.bytes().put(out);
    }

    fn take(input: &mut &[u8]) -> Option<Self> {
        let mut secret = SecretKeyBytes::default();
        *secret.bytes_mut() = Field::take(input)?;
        Some(BackupKey(secret))
    }
}

impl EncryptedVfs {
    /// Returns a new key for a backup of the folder `dir`, wrapped with the master key of this folder. Returns `None`
    /// if the folder is not encrypted, or if the backup can keep its key `current`, because the master key of the
    /// folder is not newer.
    pub(crate) fn next_backup_key(
        &self,
        dir: &Path,
        current: Option<&WrappedKey>,
    ) -> Result<Option<(BackupKey, WrappedKey)>> {
        let Some(keys) = self.keys(dir)? else { return Ok(None) };
        let masters = self.master_key().load(&**self.inner())?;
        if current
            .is_some_and(|it| masters.position(&it.master) >= masters.position(&keys.master_id))
        {
            return Ok(None);
        }
        let master = masters.find(&keys.master_id).ok_or_else(|| {
            Error::invalid(format!(
                "{} is encrypted with the master key {}, which was removed from its source; add it again",
                dir.display(),
                keys.master_id
            ))
        })?;
        let secret = SecretKeyBytes::random(&**self.random());
        let wrapped = STANDARD.encode(wrap_key(&master.key, &**self.random(), DOMAIN, &secret));
        Ok(Some((BackupKey(secret), WrappedKey { master: master.id.clone(), wrapped })))
    }

    /// Decrypts the key of a backup. Returns `None` if the source of master keys lacks the one that it needs.
    pub fn open_backup_key(&self, key: &WrappedKey) -> Result<Option<BackupKey>> {
        let masters = self.master_key().load(&**self.inner())?;
        let Some(master) = masters.find(&key.master) else { return Ok(None) };
        let bytes = STANDARD.decode(&key.wrapped).unwrap_or_default();
        let wrapped = <[u8; WRAPPED_KEY_BYTES]>::try_from(bytes).ok();
        match wrapped.and_then(|wrapped| unwrap_key(&master.key, DOMAIN, &wrapped)) {
            Some(secret) => Ok(Some(BackupKey(secret))),
            None => Err(Error::new(Code::Corrupt, "the key of the backup is damaged")),
        }
    }
}
