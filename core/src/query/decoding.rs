//! Bounds the memory of decoded documents. An encoded value can have a single byte, so the size of a document says
//! little about this memory.

use super::filter::count_values;
use crate::document::{Document, Value};
use crate::error::{Result, check_limit};
use crate::host::memory::{MEMORY_STEP_BYTES, MemoryReservation};
use crate::host::supervision;
use crate::limits::DOCUMENT_VALUES_MAX;

const VALUE_BYTES: u64 = size_of::<Value>() as u64;
/// The values of a smaller document are not counted, because this would slow a filter down. Each byte counts as one.
const UNCOUNTED_BYTES_MAX: usize = 128 << 10;

/// Fails with `too_large` if a new document has too many values.
#[inline]
pub(crate) fn check_value_count(document: &Document) -> Result<()> {
    if document.len_bytes() <= DOCUMENT_VALUES_MAX {
        return Ok(());
    }
    let limit_name = "the number of values and field names in a document";
    check_limit(limit_name, count_values(document.as_bytes())?, DOCUMENT_VALUES_MAX as u64)
        .map_err(|error| error.note("store long lists as binary data, or in several records"))
}

/// Must be called before the encoded `document` is decoded, wholly or in part. The result is the memory for its values.
#[inline]
pub fn charge_decoding(document: &[u8]) -> Result<MemoryReservation> {
    let mut memory = MemoryReservation::default();
    if VALUE_BYTES * document.len() as u64 > MEMORY_STEP_BYTES && supervision::is_supervised() {
        memory.grow_to(decoded_bytes(document)?)?;
    }
    Ok(memory)
}

fn decoded_bytes(document: &[u8]) -> Result<u64> {
    if document.len() <= UNCOUNTED_BYTES_MAX {
        return Ok(VALUE_BYTES * document.len() as u64);
    }
    // An earlier version may have stored more values. Such a document must stay readable.
    let value_count = count_values(document)?.min(DOCUMENT_VALUES_MAX as u64);
    // A list can have twice the room that it needs.
    Ok(2 * VALUE_BYTES * value_count)
}
