//! The file of an export. It is locked while it is written, compressed if its name says so, and empty after an error.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::time::Duration;

use blockdb::{Code, Error};
use flate2::write::GzEncoder;

use super::format;
use super::selection::interrupted_error;
use crate::failure::TransferResult;
use crate::{Observer, files};

const WRITE_BUFFER_BYTES: usize = 256 << 10;
/// How long an export waits for another one with the same file. A cancelled export holds it until its next record, and an
/// asynchronous caller does not wait for that.
const FILE_LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// Replaces the content of the file `path` by what `write` writes.
pub fn write_file<T>(
    path: &Path,
    observer: &dyn Observer,
    write: impl FnOnce(&mut dyn Write) -> TransferResult<T>,
) -> TransferResult<T> {
    let file = files::lock_output(path, FILE_LOCK_TIMEOUT)?.ok_or_else(|| {
        let detail = format!("another program writes {}; wait until it has ended", path.display());
        Error::new(Code::Locked, detail)
    })?;
    // The caller of a cancelled export may have written the file again meanwhile.
    if observer.is_cancelled() {
        return Err(interrupted_error().into());
    }
    files::truncate(&file)?;
    let write_and_finish = || -> TransferResult<T> {
        let mut output = OutputWriter::create(path, &file)?;
        let written = write(output.writer())?;
        output.finish()?;
        Ok(written)
    };
    // A part would look complete: it ends with a whole line, and a dropped encoder writes its end marker.
    write_and_finish().or_else(|failure| {
        files::truncate(&file)?;
        Err(failure)
    })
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
