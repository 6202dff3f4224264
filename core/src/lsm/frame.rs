//! A checksummed piece of a table file: a data block, a filter page or the index. The checksum
//! includes the identity of the file and the offset, so bytes from another file or position are
//! never valid. The checksum is verified before anything is decompressed or allocated by a stored
//! length.
//!
//! Layout: the stored bytes, codec u8, raw length u32, and a CRC-32C u32 over everything before it.

use std::path::Path;

use bytes::Bytes;

use crate::disk::compression::Compression;
use crate::error::{Error, Result};

/// Length of the trailer after the stored bytes.
pub(crate) const TRAILER_BYTES: usize = 9;
/// The largest possible expansion of LZ4. A larger stated length is invalid.
const LZ4_EXPANSION_FACTOR_MAX: usize = 255;

/// The checksum of `bytes` at `offset` in the file whose header checksum is `header_checksum`.
pub(crate) fn checksum(header_checksum: u32, offset: u64, bytes: &[u8]) -> u32 {
    let mut prefix = [0; 12];
    prefix[..4].copy_from_slice(&header_checksum.to_le_bytes());
    prefix[4..].copy_from_slice(&offset.to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c(&prefix), bytes)
}

/// Appends `raw` as a frame for the file offset `offset`. Returns the length of the frame.
pub(crate) fn encode(
    raw: &[u8],
    compression: Compression,
    header_checksum: u32,
    offset: u64,
    out: &mut Vec<u8>,
) -> usize {
    let start = out.len();
    let codec = compression.compress(raw, out);
    out.push(codec as u8);
    out.extend_from_slice(&(raw.len() as u32).to_le_bytes());
    let crc = checksum(header_checksum, offset, &out[start..]);
    out.extend_from_slice(&crc.to_le_bytes());
    out.len() - start
}

/// Decodes the frame `stored`, which was read at `offset` of `path`.
pub(crate) fn decode(
    mut stored: Vec<u8>,
    header_checksum: u32,
    offset: u64,
    path: &Path,
) -> Result<Bytes> {
    let corrupt_error = |detail: &str| Error::corrupt(path, offset, detail);
    let Some(end) = stored.len().checked_sub(TRAILER_BYTES) else {
        return Err(corrupt_error("a table frame is shorter than its trailer"));
    };
    let crc = u32::from_le_bytes(stored[end + 5..].try_into().expect("four bytes"));
    if checksum(header_checksum, offset, &stored[..end + 5]) != crc {
        return Err(corrupt_error("a table frame does not match its checksum"));
    }
    let raw_bytes = u32::from_le_bytes(stored[end + 1..end + 5].try_into().expect("four bytes"));
    let raw_bytes = raw_bytes as usize;
    let codec = Compression::from_number(stored[end])
        .ok_or_else(|| corrupt_error("a table frame names an unknown codec"))?;
    stored.truncate(end);
    match codec {
        Compression::None if raw_bytes == end => Ok(Bytes::from(stored)),
        Compression::None => Err(corrupt_error("a table frame does not have its stated length")),
        _ if raw_bytes > end.saturating_mul(LZ4_EXPANSION_FACTOR_MAX) => {
            Err(corrupt_error("a table frame has an invalid length"))
        }
        codec => Ok(Bytes::from(codec.decompress(&stored, raw_bytes, path, offset)?)),
    }
}
