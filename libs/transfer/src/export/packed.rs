//! The file of an export, which is compressed if its name says so.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;

use flate2::write::GzEncoder;

use super::format;

const WRITE_BYTES: usize = 256 << 10;

/// An output file, compressed according to its extension.
pub enum Packed {
    Plain(BufWriter<File>),
    Gzip(GzEncoder<BufWriter<File>>),
    Zstd(zstd::Encoder<'static, BufWriter<File>>),
}

impl Packed {
    pub fn create(path: &Path, file: File) -> std::io::Result<Packed> {
        let file = BufWriter::with_capacity(WRITE_BYTES, file);
        Ok(match &*format::extension(path) {
            ending if format::GZIP.contains(&ending) => {
                Packed::Gzip(GzEncoder::new(file, flate2::Compression::default()))
            }
            ending if format::ZSTD.contains(&ending) => Packed::Zstd(zstd::Encoder::new(file, 0)?),
            _ => Packed::Plain(file),
        })
    }

    pub fn writer(&mut self) -> &mut dyn Write {
        match self {
            Packed::Plain(file) => file,
            Packed::Gzip(packer) => packer,
            Packed::Zstd(packer) => packer,
        }
    }

    /// Flushes buffered data and writes the end marker of a compressed file.
    pub fn finish(self) -> std::io::Result<()> {
        match self {
            Packed::Plain(file) => file,
            Packed::Gzip(packer) => packer.finish()?,
            Packed::Zstd(packer) => packer.finish()?,
        }
        .flush()
    }
}
