//! Decompresses the body of a request. It can have several members, as joined files do (RFC 1952, section 2.2). The
//! layer of tower-http would end after the first one without an error.

use std::io::{self, Write};

use bytes::{Buf, Bytes};
use flate2::write::MultiGzDecoder;

/// A body that is being decompressed.
pub struct Gunzip {
    decoder: MultiGzDecoder<Vec<u8>>,
    /// Received bytes that the decoder has not read yet.
    pub input: Bytes,
}

impl Gunzip {
    pub fn new() -> Self {
        Gunzip { decoder: MultiGzDecoder::new(Vec::new()), input: Bytes::new() }
    }

    /// Decompresses a part of the input. The buffers of the decoder limit the result to some ten kilobytes. It can be
    /// empty.
    pub fn decompress_chunk(&mut self) -> io::Result<Bytes> {
        match self.decoder.write(&self.input)? {
            0 => return Err(io::ErrorKind::InvalidData.into()),
            count => self.input.advance(count),
        }
        self.decoder.flush()?;
        Ok(std::mem::take(self.decoder.get_mut()).into())
    }

    /// Returns the rest. Fails if the last member is incomplete.
    pub fn finish(self) -> io::Result<Bytes> {
        self.decoder.finish().map(Bytes::from)
    }
}
