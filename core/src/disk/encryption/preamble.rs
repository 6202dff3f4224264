//! The first 128 bytes of an encrypted file: a file header that names the cipher and the key of the folder, then the
//! key of the file, encrypted with the key of the folder. It is bound to the header, so it opens no other file.

use super::folder::FolderKeys;
use super::key::{Cipher, DataKey, Secret, WRAPPED_BYTES, unwrap, wrap};
use crate::disk::header::{FileHeader, HEADER_BYTES};
use crate::host::Random;

/// Length of the preamble.
pub const PREAMBLE_BYTES: usize = 128;

/// The bytes of a header that the key is bound to: all except its checksum.
const BOUND_BYTES: usize = HEADER_BYTES - 4;
const WRAPPED_END: usize = HEADER_BYTES + WRAPPED_BYTES;

/// Why a preamble cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The folder does not have this key.
    UnknownKey(u32),
    /// A newer version uses this cipher.
    UnknownCipher(u32),
    /// Bytes were changed.
    Damaged,
}

/// Makes a new key for a file with this header. Returns it with the preamble of the file.
pub fn create(
    header: &FileHeader,
    folder: &FolderKeys,
    random: &dyn Random,
) -> (DataKey, [u8; PREAMBLE_BYTES]) {
    let (number, folder_key) = folder.newest();
    let cipher = Cipher::fastest();
    let secret = Secret::random(random);
    let mut bytes = [0; PREAMBLE_BYTES];
    bytes[..HEADER_BYTES].copy_from_slice(&header.encode_encrypted(cipher as u32, number));
    let wrapped = wrap(folder_key, random, &bytes[..BOUND_BYTES], &secret);
    bytes[HEADER_BYTES..WRAPPED_END].copy_from_slice(&wrapped);
    let sum = crc32c::crc32c(&bytes[HEADER_BYTES..WRAPPED_END]);
    bytes[WRAPPED_END..].copy_from_slice(&sum.to_le_bytes());
    (DataKey::new(cipher, &secret), bytes)
}

/// Returns the key of the file with this preamble. The caller has checked its header.
pub fn open(bytes: &[u8; PREAMBLE_BYTES], folder: &FolderKeys) -> Result<DataKey, Refusal> {
    if crc32c::crc32c(&bytes[HEADER_BYTES..WRAPPED_END]).to_le_bytes() != bytes[WRAPPED_END..] {
        return Err(Refusal::Damaged);
    }
    let header = bytes.first_chunk().expect("the preamble begins with a header");
    let (cipher, number) = FileHeader::encryption_of(header).ok_or(Refusal::Damaged)?;
    let folder_key = folder.key(number).ok_or(Refusal::UnknownKey(number))?;
    let cipher = Cipher::from_number(cipher).ok_or(Refusal::UnknownCipher(cipher))?;
    let wrapped = bytes[HEADER_BYTES..WRAPPED_END].try_into().expect("the length of such a key");
    let secret = unwrap(folder_key, &bytes[..BOUND_BYTES], wrapped).ok_or(Refusal::Damaged)?;
    Ok(DataKey::new(cipher, &secret))
}

/// The number of the folder key that a preamble names; `None` if it is not that of an encrypted file.
pub fn key_number(bytes: &[u8; PREAMBLE_BYTES]) -> Option<u32> {
    let header = bytes.first_chunk().expect("the preamble begins with a header");
    FileHeader::encryption_of(header).map(|(_, number)| number)
}
