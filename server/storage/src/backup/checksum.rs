//! The checksum of a manifest: a last field with the hash of all bytes before it. Earlier versions ignore this field,
//! and write none.

use bytes::Bytes;

use super::sha256_hex;

const CHECKSUM_FIELD_PREFIX: &str = ",\"checksum\":\"";

/// Adds the checksum to a JSON object that has other fields.
pub(super) fn with_checksum(object: &[u8]) -> Bytes {
    let fields = object.strip_suffix(b"}").expect("a list is a JSON object");
    [fields, CHECKSUM_FIELD_PREFIX.as_bytes(), sha256_hex(fields).as_bytes(), b"\"}"]
        .concat()
        .into()
}

/// Whether `object` has a checksum, and differs from it.
pub(super) fn has_wrong_checksum(object: &[u8]) -> bool {
    let text = String::from_utf8_lossy(object);
    let parts = text.rsplit_once(CHECKSUM_FIELD_PREFIX);
    parts.is_some_and(|(fields, sum)| !sum.starts_with(&sha256_hex(fields.as_bytes())))
}
