//! Decimals, base64, and hashes in base64, which all text formats of proofs contain. Each value has
//! one valid spelling, so that no character of a proof can be changed without being noticed.

use base64::Engine;
use base64::alphabet;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};

use super::{Hash, integrity_error};
use crate::error::Result;

/// The bytes of a hash, and of its base64 with one `=`.
const HASH_BYTES: usize = 32;
const HASH_BASE64_BYTES: usize = 44;

/// Standard base64 with padding, RFC 4648 section 4.
pub(super) fn to_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Reads base64 in its canonical form: with padding, and no bit set that belongs to no byte.
pub(super) fn from_base64(text: &str, field_name: &str) -> Result<Vec<u8>> {
    STANDARD
        .decode(text)
        .map_err(|error| integrity_error(format!("{field_name} is not base64: {error}")))
}

/// Counts the bytes of base64 whose last character may have bits set that belong to no byte, as some programs write
/// it.
pub(super) fn lenient_base64_len(text: &str) -> Option<usize> {
    const LENIENT: GeneralPurpose = GeneralPurpose::new(
        &alphabet::STANDARD,
        GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
    );
    LENIENT.decode(text).ok().map(|bytes| bytes.len())
}

/// Reads a hash of 32 bytes in base64.
pub(super) fn hash_from_base64(text: &str, field_name: &str) -> Result<Hash> {
    let mut hashes = [[0; HASH_BYTES]; 2];
    decode_hash_in_place(text, &mut hashes, field_name)?;
    Ok(hashes[0])
}

/// Reads a hash into the first of `hashes` and overwrites the second, because the decoder needs space
/// for the padding too. Reading paths in place takes half the time.
pub(super) fn decode_hash_in_place(
    text: &str,
    hashes: &mut [Hash],
    field_name: &str,
) -> Result<()> {
    match STANDARD.decode_slice(text, hashes.as_flattened_mut()) {
        Ok(HASH_BYTES) if text.len() == HASH_BASE64_BYTES => Ok(()),
        _ => Err(integrity_error(format!("{field_name} is not the base64 of a hash of 32 bytes"))),
    }
}

/// Reads a decimal number of 64 bits without sign and without leading zeros.
pub(super) fn parse_decimal(text: &str, field_name: &str) -> Result<u64> {
    let is_canonical = text == "0" || text.starts_with(|c: char| c.is_ascii_digit() && c != '0');
    let number = is_canonical.then(|| text.parse().ok()).flatten();
    number.ok_or_else(|| {
        let excerpt: String = text.chars().take(30).collect();
        integrity_error(format!(
            "{field_name} must be a decimal number without leading zeros, found {excerpt:?}"
        ))
    })
}
