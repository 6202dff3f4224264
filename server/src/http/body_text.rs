//! Converts the bytes of a JSON body to text, and estimates the memory for parsing it.

use blockdb::unstable::supervision::NON_BLOCKING_BYTES_MAX;
use blockdb::unstable::text::{not_utf8_error, utf8_body};
use blockdb::{Error, Result};

/// The memory of one decoded value, with its name or the spare capacity of its list.
const VALUE_BYTES: u64 = 64;

/// The text of a body. It keeps the memory of `bytes`.
pub fn decode_body(mut bytes: Vec<u8>) -> Result<String> {
    let mark_bytes = bytes.len() - utf8_body(&bytes)?.len();
    bytes.drain(..mark_bytes);
    String::from_utf8(bytes).map_err(|error| {
        let error = not_utf8_error(error.as_bytes(), error.utf8_error());
        Error::invalid(format!("the body is {}", error.detail()))
    })
}

/// The approximate memory for parsing `body`: two copies of it, and its decoded values. Commas and brackets in strings
/// count as values too, which can only make the request wait longer. A small body needs no reservation.
pub fn parsing_bytes(body: &[u8]) -> u64 {
    if body.len() <= NON_BLOCKING_BYTES_MAX {
        return 0;
    }
    let value_count = body.iter().filter(|byte| matches!(byte, b',' | b'[' | b'{')).count();
    2 * body.len() as u64 + VALUE_BYTES * value_count as u64
}
