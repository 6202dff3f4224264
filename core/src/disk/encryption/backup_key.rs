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
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::error::{Code, Error, Result};
use crate::host::Random;

/// The additional data of the key and of each object.
const BACKUP_AAD: &[u8] = b"blockdb/backup/v1\n";

/// The key of a backup.
#[derive(Clone, Debug)]
pub struct BackupKey(SecretKeyBytes);

/// The key of a backup, encrypted with a master key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    /// The id of the master key.
    #[serde(rename = "master")]
    pub master_key_id: String,
    /// Nonce, encrypted key and tag, in base64.
    wrapped: String,
}

impl_binary_field!(WrappedKey { master_key_id, wrapped });

impl BackupKey {
    /// The length of the tag and the nonce.
    pub const OVERHEAD_BYTES: usize = TAG_BYTES + NONCE_BYTES;

    /// Returns the encrypted `data`, followed by its tag and its nonce.
    pub fn encrypt(&self, random: &dyn Random, mut data: Vec<u8>) -> Vec<u8> {
        let nonce = new_nonce(random);
        let tag = DataKey::new(Cipher::Aes256Gcm, &self.0).encrypt(nonce, BACKUP_AAD, &mut data);
        data.extend(tag.into_iter().chain(nonce));
        data
    }

    /// Reverses [`BackupKey::encrypt`]. Returns `None` for another key, or if `stored` was changed.
    pub fn decrypt(&self, stored: &[u8]) -> Option<Vec<u8>> {
        let (rest, nonce) = stored.split_last_chunk()?;
        let (data, tag) = rest.split_last_chunk::<TAG_BYTES>()?;
        let mut data = data.to_vec();
        let key = DataKey::new(Cipher::Aes256Gcm, &self.0);
        key.decrypt(*nonce, BACKUP_AAD, &mut data, tag).then_some(data)
    }
}

/// For calls between nodes, which carry documents too.
impl BinaryField for BackupKey {
    fn encode_to(&self, out: &mut Vec<u8>) {
        self.0.bytes().encode_to(out);
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        let mut secret = SecretKeyBytes::default();
        *secret.bytes_mut() = BinaryField::decode_from(input)?;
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
        let Some(keys) = self.folder_keys(dir)? else { return Ok(None) };
        let master_keys = self.master_key_source().load(&**self.inner())?;
        // Newer master keys have higher positions.
        if current.is_some_and(|it| {
            master_keys.position(&it.master_key_id) >= master_keys.position(&keys.master_key_id)
        }) {
            return Ok(None);
        }
        let master_key = master_keys.find(&keys.master_key_id).ok_or_else(|| {
            Error::invalid(format!(
                "{} is encrypted with the master key {}, which was removed from its source; add it again",
                dir.display(),
                keys.master_key_id
            ))
        })?;
        let secret = SecretKeyBytes::random(&**self.random());
        let wrapped =
            STANDARD.encode(wrap_key(&master_key.key, &**self.random(), BACKUP_AAD, &secret));
        Ok(Some((BackupKey(secret), WrappedKey { master_key_id: master_key.id.clone(), wrapped })))
    }

    /// Decrypts the key of a backup. Returns `None` if the source of master keys lacks the one that it needs.
    pub fn open_backup_key(&self, key: &WrappedKey) -> Result<Option<BackupKey>> {
        let master_keys = self.master_key_source().load(&**self.inner())?;
        let Some(master_key) = master_keys.find(&key.master_key_id) else { return Ok(None) };
        let bytes = STANDARD.decode(&key.wrapped).unwrap_or_default();
        let wrapped = <[u8; WRAPPED_KEY_BYTES]>::try_from(bytes).ok();
        match wrapped.and_then(|wrapped| unwrap_key(&master_key.key, BACKUP_AAD, &wrapped)) {
            Some(secret) => Ok(Some(BackupKey(secret))),
            None => Err(Error::new(Code::Corrupt, "the key of the backup is damaged")),
        }
    }
}
