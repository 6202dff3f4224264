//! Takes a message out of its gRPC frame, and decompresses it within a limit.

use std::io::Read;

use blockdb::{Error, Result};
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};

/// A gRPC message begins with a flag for compression and its length (gRPC over HTTP/2, "Requests").
pub const GRPC_HEADER_BYTES: usize = 5;
/// Memory is reserved in chunks of this size.
const CHUNK_BYTES: u64 = 256 << 10;
/// A decoder of zstd needs at most 8 MiB, as RFC 9659 demands for HTTP.
const ZSTD_WINDOW_LOG_MAX: u32 = 23;

/// The length that the beginning of a gRPC body declares for its message. `None` if the head is incomplete.
pub fn declared_message_bytes(body: &[u8]) -> Option<u64> {
    Some(u32::from_be_bytes(body.get(1..GRPC_HEADER_BYTES)?.try_into().ok()?).into())
}

/// Returns the only message of a gRPC body, and whether it is compressed.
pub fn unframe(body: &[u8]) -> Result<(&[u8], bool)> {
    match declared_message_bytes(body) {
        Some(bytes) if bytes == (body.len() - GRPC_HEADER_BYTES) as u64 && body[0] <= 1 => {
            Ok((&body[GRPC_HEADER_BYTES..], body[0] == 1))
        }
        _ => Err(Error::invalid(format!(
            "the body of {} bytes is not exactly one gRPC message",
            body.len()
        ))),
    }
}

/// The gRPC body with one uncompressed message.
pub fn frame(message: &[u8]) -> Vec<u8> {
    [&[0], &(message.len() as u32).to_be_bytes()[..], message].concat()
}

/// A compression of the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// RFC 1952.
    Gzip,
    /// The zlib format of RFC 1950, as HTTP defines it.
    Deflate,
    /// RFC 8878.
    Zstd,
}

impl Compression {
    /// The names of all, for `grpc-accept-encoding`.
    pub const NAMES: &str = "gzip,deflate,zstd";

    /// The compression with this name in a header.
    pub fn from_name(name: &str) -> Option<Compression> {
        match name {
            "gzip" | "x-gzip" => Some(Compression::Gzip),
            "deflate" | "zlib" => Some(Compression::Deflate),
            "zstd" => Some(Compression::Zstd),
            _ => None,
        }
    }
}

/// Decompresses a body, and fails with `too_large` as soon as the result exceeds `bytes_max`. `reserve` is called with
/// the size of each piece, and can refuse it.
pub fn decompress(
    compression: Compression,
    compressed: &[u8],
    bytes_max: u64,
    mut reserve: impl FnMut(u64) -> Result<()>,
) -> Result<Vec<u8>> {
    let name = format!("{compression:?}").to_lowercase();
    let to_error = |error| Error::invalid(format!("the body is not valid {name}: {error}"));
    let mut decoder: Box<dyn Read> = match compression {
        Compression::Gzip => Box::new(MultiGzDecoder::new(compressed)),
        Compression::Deflate => Box::new(ZlibDecoder::new(compressed)),
        Compression::Zstd => {
            let mut decoder = zstd::Decoder::with_buffer(compressed).map_err(to_error)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX).map_err(to_error)?;
            Box::new(decoder)
        }
    };
    let mut decompressed = Vec::new();
    loop {
        let read_bytes =
            decoder.by_ref().take(CHUNK_BYTES).read_to_end(&mut decompressed).map_err(to_error)?;
        if read_bytes == 0 {
            return Ok(decompressed);
        }
        if decompressed.len() as u64 > bytes_max {
            let limit_name = "the size of the decompressed body in bytes";
            return Err(crate::batch::too_large_error(
                limit_name,
                decompressed.len() as u64,
                bytes_max,
            ));
        }
        reserve(read_bytes as u64)?;
    }
}
