//! Compression of I/O frames. The codec is configured per collection and stored in every frame.

use std::path::Path;

use crate::error::{Error, Result};

/// The codec of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Compression {
    /// Uncompressed.
    None = 0,
    /// LZ4 block format, without a length prefix.
    Lz4 = 1,
}

impl Compression {
    /// Returns the codec for a number read from disk.
    pub fn from_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(Compression::None),
            1 => Some(Compression::Lz4),
            _ => None,
        }
    }

    /// The name used in settings.
    pub fn as_str(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Lz4 => "lz4",
        }
    }

    /// Appends `raw` to `out`, compressed if this saves at least an eighth. Returns the codec used.
    pub fn compress(self, raw: &[u8], out: &mut Vec<u8>) -> Self {
        let start = out.len();
        if self == Compression::Lz4 {
            out.resize(start + lz4_flex::block::get_maximum_output_size(raw.len()), 0);
            if let Ok(size) = lz4_flex::block::compress_into(raw, &mut out[start..])
                && size <= raw.len() - raw.len() / 8
            {
                out.truncate(start + size);
                return Compression::Lz4;
            }
            out.truncate(start);
        }
        out.extend_from_slice(raw);
        Compression::None
    }

    /// Returns the original `raw_len` bytes of `stored`. Errors contain `path` and `offset`.
    pub fn decompress(
        self,
        stored: &[u8],
        raw_len: usize,
        path: &Path,
        offset: u64,
    ) -> Result<Vec<u8>> {
        match self {
            Compression::None if stored.len() == raw_len => Ok(stored.to_vec()),
            Compression::None => Err(wrong_length_error(path, offset)),
            Compression::Lz4 => {
                let mut raw = vec![0; raw_len];
                self.decompress_into(stored, &mut raw, path, offset)?;
                Ok(raw)
            }
        }
    }

    /// Writes the original bytes of `stored` to `raw`, which must have their length. Errors contain
    /// `path` and `offset`.
    pub fn decompress_into(
        self,
        stored: &[u8],
        raw: &mut [u8],
        path: &Path,
        offset: u64,
    ) -> Result<()> {
        match self {
            Compression::None if stored.len() == raw.len() => {
                raw.copy_from_slice(stored);
                Ok(())
            }
            Compression::None => Err(wrong_length_error(path, offset)),
            Compression::Lz4 => match lz4_flex::block::decompress_into(stored, raw) {
                Ok(size) if size == raw.len() => Ok(()),
                _ => Err(wrong_length_error(path, offset)),
            },
        }
    }
}

fn wrong_length_error(path: &Path, offset: u64) -> Error {
    Error::corrupt(path, offset, "the frame does not decompress to its length")
}
