//! Decompresses inputs: gzip, zstd, xz, bzip2, and zip archives with one file.

use std::io::{BufRead, BufReader, Cursor, ErrorKind, Read};
use std::path::Path;

use blockdb::{Error, Result};
use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::MultiGzDecoder;
use lzma_rust2::XzReader;

use super::{READ_BYTES, archive};

/// Number of bytes that identify each compression.
const MAGIC_BYTES: usize = 6;
/// Maximum memory for decompressing xz, in KiB. `xz -9` needs a quarter of it.
const XZ_KIB_MAX: u32 = 256 << 10;

/// Compression of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Packing {
    None,
    Gzip,
    Zstd,
    Xz,
    Bzip2,
    Zip,
}

impl Packing {
    /// Detects the compression from the first bytes.
    fn of(first: &[u8]) -> Packing {
        match first {
            // RFC 1952 section 2.3.1.
            [0x1F, 0x8B, ..] => Packing::Gzip,
            // RFC 8878 sections 3.1.1 and 3.1.2: a frame, or a skippable frame before it.
            [0x28, 0xB5, 0x2F, 0xFD, ..] | [0x50..=0x5F, 0x2A, 0x4D, 0x18, ..] => Packing::Zstd,
            // The .xz file format, section 2.1.1.1.
            [0xFD, b'7', b'z', b'X', b'Z', 0, ..] => Packing::Xz,
            // The block size, and the first byte of a block or of the end.
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31 | 0x17, ..] => Packing::Bzip2,
            // APPNOTE.TXT sections 4.3.7 and 4.3.16: a file, or the end of an empty archive.
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => Packing::Zip,
            _ => Packing::None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Packing::None => "plain",
            Packing::Gzip => "gzip",
            Packing::Zstd => "zstd",
            Packing::Xz => "xz",
            Packing::Bzip2 => "bzip2",
            Packing::Zip => "zip",
        }
    }
}

/// Whether `first` may begin a compressed input, but is too short to decide.
fn needs_more(first: &[u8]) -> bool {
    let may_be_packed =
        matches!(first.first(), None | Some(0x1F | 0x28 | b'B' | 0x50..=0x5F | 0xFD));
    may_be_packed && first.len() < MAGIC_BYTES && !first.contains(&b'\n')
}

/// Decompresses `raw` if necessary. It reads byte by byte until the compression is known, because a pipe may deliver
/// one short line and then block.
pub fn unpack(mut raw: Box<dyn Read + Send>, name: &Path) -> Result<Box<dyn BufRead + Send>> {
    let failed = |error| Error::storage("read", name, error);
    let mut first = Vec::new();
    while needs_more(&first) {
        let mut byte = [0];
        match raw.read(&mut byte) {
            Ok(0) => break,
            Ok(_) => first.push(byte[0]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(failed(error)),
        }
    }
    let packing = Packing::of(&first);
    let source = BufReader::with_capacity(READ_BYTES, Cursor::new(first).chain(raw));
    let unpacked: Box<dyn Read + Send> = match packing {
        Packing::None => return Ok(Box::new(source)),
        Packing::Gzip => Box::new(MultiGzDecoder::new(source)),
        Packing::Zstd => {
            Box::new(zstd::stream::read::Decoder::with_buffer(source).map_err(failed)?)
        }
        Packing::Xz => Box::new(XzReader::new_mem_limit(source, true, XZ_KIB_MAX)),
        Packing::Bzip2 => Box::new(MultiBzDecoder::new(source)),
        Packing::Zip => archive::open(source, name)?,
    };
    let named = Named { source: unpacked, packing: packing.name() };
    Ok(Box::new(BufReader::with_capacity(READ_BYTES, named)))
}

/// Adds the compression to errors about damaged data.
struct Named {
    source: Box<dyn Read + Send>,
    packing: &'static str,
}

impl Read for Named {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        self.source.read(into).map_err(|error| match error.kind() {
            ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof => {
                let detail = format!("the {} data is damaged or incomplete: {error}", self.packing);
                std::io::Error::new(error.kind(), detail)
            }
            _ => error,
        })
    }
}

#[cfg(test)]
mod tests;
