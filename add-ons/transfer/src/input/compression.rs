//! Decompresses inputs: gzip, zstd, xz, bzip2, and zip archives with one file.

use std::io::{BufRead, BufReader, Cursor, ErrorKind, Read};
use std::path::Path;

use blockdb::{Error, Result};
use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::MultiGzDecoder;
use lzma_rust2::XzReader;

use super::{READ_BUFFER_BYTES, zip_archive};

/// Number of bytes that identify each compression.
const MAGIC_BYTES: usize = 6;
/// Maximum memory for decompressing xz, in KiB. `xz -9` needs a quarter of it.
const XZ_MEMORY_KIB_MAX: u32 = 256 << 10;

/// Compression of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CompressionKind {
    None,
    Gzip,
    Zstd,
    Xz,
    Bzip2,
    Zip,
}

impl CompressionKind {
    /// Detects the compression from the first bytes.
    fn detect(first_bytes: &[u8]) -> CompressionKind {
        match first_bytes {
            // RFC 1952 section 2.3.1.
            [0x1F, 0x8B, ..] => CompressionKind::Gzip,
            // RFC 8878 sections 3.1.1 and 3.1.2: a frame, or a skippable frame before it.
            [0x28, 0xB5, 0x2F, 0xFD, ..] | [0x50..=0x5F, 0x2A, 0x4D, 0x18, ..] => {
                CompressionKind::Zstd
            }
            // The .xz file format, section 2.1.1.1.
            [0xFD, b'7', b'z', b'X', b'Z', 0, ..] => CompressionKind::Xz,
            // The block size, and the first byte of a block or of the end.
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31 | 0x17, ..] => CompressionKind::Bzip2,
            // APPNOTE.TXT sections 4.3.7 and 4.3.16: a file, or the end of an empty archive.
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => CompressionKind::Zip,
            _ => CompressionKind::None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            CompressionKind::None => "plain",
            CompressionKind::Gzip => "gzip",
            CompressionKind::Zstd => "zstd",
            CompressionKind::Xz => "xz",
            CompressionKind::Bzip2 => "bzip2",
            CompressionKind::Zip => "zip",
        }
    }
}

/// Whether `first_bytes` may begin a compressed input, but is too short to decide.
fn needs_more_bytes(first_bytes: &[u8]) -> bool {
    let may_be_compressed =
        matches!(first_bytes.first(), None | Some(0x1F | 0x28 | b'B' | 0x50..=0x5F | 0xFD));
    may_be_compressed && first_bytes.len() < MAGIC_BYTES && !first_bytes.contains(&b'\n')
}

/// Decompresses `raw` if necessary. It reads byte by byte until the compression is known, because a pipe may deliver
/// one short line and then block.
pub fn decompress(mut raw: Box<dyn Read + Send>, name: &Path) -> Result<Box<dyn BufRead + Send>> {
    let read_error = |error| Error::storage("read", name, error);
    let mut first_bytes = Vec::new();
    while needs_more_bytes(&first_bytes) {
        let mut byte = [0];
        match raw.read(&mut byte) {
            Ok(0) => break,
            Ok(_) => first_bytes.push(byte[0]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(read_error(error)),
        }
    }
    let compression = CompressionKind::detect(&first_bytes);
    let source = BufReader::with_capacity(READ_BUFFER_BYTES, Cursor::new(first_bytes).chain(raw));
    let decoder: Box<dyn Read + Send> = match compression {
        CompressionKind::None => return Ok(Box::new(source)),
        CompressionKind::Gzip => Box::new(MultiGzDecoder::new(source)),
        CompressionKind::Zstd => {
            Box::new(zstd::stream::read::Decoder::with_buffer(source).map_err(read_error)?)
        }
        CompressionKind::Xz => Box::new(XzReader::new_mem_limit(source, true, XZ_MEMORY_KIB_MAX)),
        CompressionKind::Bzip2 => Box::new(MultiBzDecoder::new(source)),
        CompressionKind::Zip => zip_archive::open(source, name)?,
    };
    let reader = ErrorContextReader { source: decoder, compression_name: compression.name() };
    Ok(Box::new(BufReader::with_capacity(READ_BUFFER_BYTES, reader)))
}

/// Adds the compression to errors about damaged data.
struct ErrorContextReader {
    source: Box<dyn Read + Send>,
    compression_name: &'static str,
}

impl Read for ErrorContextReader {
    fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        self.source.read(buf).map_err(|error| match error.kind() {
            ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof => {
                let detail =
                    format!("the {} data is damaged or incomplete: {error}", self.compression_name);
                std::io::Error::new(error.kind(), detail)
            }
            _ => error,
        })
    }
}

#[cfg(test)]
mod tests;
