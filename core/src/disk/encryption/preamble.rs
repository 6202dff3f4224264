//! The first 128 bytes of an encrypted file: a file header that names the cipher and the key of the folder, then the
//! key of the file, encrypted with the key of the folder. It is bound to the header, so it opens no other file.

use super::cipher::{Cipher, DataKey, SecretKeyBytes, WRAPPED_KEY_BYTES, unwrap_key, wrap_key};
use super::folder_keys::FolderKeys;
use crate::disk::header::{FileHeader, HEADER_BYTES};
use crate::host::Random;

/// Length of the preamble.
pub const PREAMBLE_BYTES: usize = 128;

/// The bytes of a header that the key is bound to: all except its checksum.
const AAD_BYTES: usize = HEADER_BYTES - 4;
const WRAPPED_KEY_END_OFFSET: usize = HEADER_BYTES + WRAPPED_KEY_BYTES;

/// Why a preamble cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreambleError {
    /// The folder does not have this key.
    UnknownKey(u32),
    /// A newer version uses this cipher.
    UnknownCipher(u32),
    /// Bytes were changed.
    Damaged,
}

/// Makes a new key for a file with this header. Returns it with the preamble of the file.
pub fn create_preamble(
    header: &FileHeader,
    folder_keys: &FolderKeys,
    random: &dyn Random,
) -> (DataKey, [u8; PREAMBLE_BYTES]) {
    let (key_id, folder_key) = folder_keys.newest_key();
    let cipher = Cipher::fastest();
    let secret = SecretKeyBytes::random(random);
    let mut bytes = [0; PREAMBLE_BYTES];
    bytes[..HEADER_BYTES].copy_from_slice(&header.encode_encrypted(cipher as u32, key_id));
    let wrapped = wrap_key(folder_key, random, &bytes[..AAD_BYTES], &secret);
    bytes[HEADER_BYTES..WRAPPED_KEY_END_OFFSET].copy_from_slice(&wrapped);
    let checksum = crc32c::crc32c(&bytes[HEADER_BYTES..WRAPPED_KEY_END_OFFSET]);
    bytes[WRAPPED_KEY_END_OFFSET..].copy_from_slice(&checksum.to_le_bytes());
    (DataKey::new(cipher, &secret), bytes)
}

/// Returns the key of the file with this preamble. The caller has checked its header.
pub fn unwrap_file_key(
    bytes: &[u8; PREAMBLE_BYTES],
    folder_keys: &FolderKeys,
) -> Result<DataKey, PreambleError> {
    if crc32c::crc32c(&bytes[HEADER_BYTES..WRAPPED_KEY_END_OFFSET]).to_le_bytes()
        != bytes[WRAPPED_KEY_END_OFFSET..]
    {
        return Err(PreambleError::Damaged);
    }
    let header = bytes.first_chunk().expect("the preamble begins with a header");
    let (cipher, key_id) = FileHeader::cipher_and_key_id(header).ok_or(PreambleError::Damaged)?;
    let folder_key = folder_keys.key(key_id).ok_or(PreambleError::UnknownKey(key_id))?;
    let cipher = Cipher::from_number(cipher).ok_or(PreambleError::UnknownCipher(cipher))?;
    let wrapped =
        bytes[HEADER_BYTES..WRAPPED_KEY_END_OFFSET].try_into().expect("the length of such a key");
    let secret =
        unwrap_key(folder_key, &bytes[..AAD_BYTES], wrapped).ok_or(PreambleError::Damaged)?;
    Ok(DataKey::new(cipher, &secret))
}

/// The number of the folder key that a preamble names; `None` if it is not that of an encrypted file.
pub fn folder_key_id(bytes: &[u8; PREAMBLE_BYTES]) -> Option<u32> {
    let header = bytes.first_chunk().expect("the preamble begins with a header");
    FileHeader::cipher_and_key_id(header).map(|(_, key_id)| key_id)
}
