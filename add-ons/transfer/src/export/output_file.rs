//! The file of an export. It is compressed if its name says so, and replaces an earlier file when it is complete.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;

use flate2::write::GzEncoder;

use super::format;
use super::selection::interrupted_error;
use crate::Observer;
use crate::failure::TransferResult;
use crate::files::OutputFile;

const WRITE_BUFFER_BYTES: usize = 256 << 10;

/// Replaces the file `path` by what `write` writes.
pub fn write_file<T>(
    path: &Path,
    observer: &dyn Observer,
    write: impl FnOnce(&mut dyn Write) -> TransferResult<T>,
) -> TransferResult<T> {
    let file = OutputFile::create(path)?;
    let mut output = OutputWriter::create(path, file.file())?;
    let written = write(output.writer())?;
    output.finish()?;
    file.sync()?;
    // The caller of a cancelled export may have written the file again meanwhile.
    if observer.is_cancelled() {
        return Err(interrupted_error().into());
    }
    file.commit()?;
    Ok(written)
}

/// An output file, compressed according to its extension.
enum OutputWriter<'a> {
    Plain(BufWriter<&'a File>),
    Gzip(GzEncoder<BufWriter<&'a File>>),
    Zstd(zstd::Encoder<'static, BufWriter<&'a File>>),
}

impl<'a> OutputWriter<'a> {
    fn create(path: &Path, file: &'a File) -> std::io::Result<Self> {
        let file = BufWriter::with_capacity(WRITE_BUFFER_BYTES, file);
        Ok(match &*format::extension(path) {
            extension if format::GZIP_EXTENSIONS.contains(&extension) => {
                OutputWriter::Gzip(GzEncoder::new(file, flate2::Compression::default()))
            }
            extension if format::ZSTD_EXTENSIONS.contains(&extension) => {
                OutputWriter::Zstd(zstd::Encoder::new(file, 0)?)
            }
            _ => OutputWriter::Plain(file),
        })
    }

    fn writer(&mut self) -> &mut dyn Write {
        match self {
            OutputWriter::Plain(file) => file,
            OutputWriter::Gzip(encoder) => encoder,
            OutputWriter::Zstd(encoder) => encoder,
        }
    }

    /// Flushes buffered data and writes the end marker of a compressed file.
    fn finish(self) -> std::io::Result<()> {
        match self {
            OutputWriter::Plain(file) => file,
            OutputWriter::Gzip(encoder) => encoder.finish()?,
            OutputWriter::Zstd(encoder) => encoder.finish()?,
        }
        .flush()
    }
}
