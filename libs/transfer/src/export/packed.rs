//! The file of an export. It is locked while it is written, compressed if its name says so, and empty after an error.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::time::Duration;

use blockdb::{Code, Error};
use flate2::write::GzEncoder;

use super::format;
use super::selection::interrupted;
use crate::failure::Outcome;
use crate::{Observer, files};

const WRITE_BYTES: usize = 256 << 10;
/// How long an export waits for another one with the same file. A cancelled export holds it until its next record, and an
/// asynchronous caller does not wait for that.
const FILE_WAIT: Duration = Duration::from_secs(5);

/// Replaces the content of the file `path` by what `write` writes.
pub fn write_file<T>(
    path: &Path,
    observer: &dyn Observer,
    write: impl FnOnce(&mut dyn Write) -> Outcome<T>,
) -> Outcome<T> {
    let file = files::lock_output(path, FILE_WAIT)?.ok_or_else(|| {
        let detail = format!("another program writes {}; wait until it has ended", path.display());
        Error::new(Code::Locked, detail)
    })?;
    // The caller of a cancelled export may have written the file again meanwhile.
    if observer.is_cancelled() {
        return Err(interrupted().into());
    }
    files::empty(&file)?;
    let complete = || -> Outcome<T> {
        let mut packed = Packed::create(path, &file)?;
        let written = write(packed.writer())?;
        packed.finish()?;
        Ok(written)
    };
    // A part would look complete: it ends with a whole line, and a dropped encoder writes its end marker.
    complete().or_else(|failure| {
        files::empty(&file)?;
        Err(failure)
    })
}

/// An output file, compressed according to its extension.
enum Packed<'a> {
    Plain(BufWriter<&'a File>),
    Gzip(GzEncoder<BufWriter<&'a File>>),
    Zstd(zstd::Encoder<'static, BufWriter<&'a File>>),
}

impl<'a> Packed<'a> {
    fn create(path: &Path, file: &'a File) -> std::io::Result<Self> {
        let file = BufWriter::with_capacity(WRITE_BYTES, file);
        Ok(match &*format::extension(path) {
            ending if format::GZIP.contains(&ending) => {
                Packed::Gzip(GzEncoder::new(file, flate2::Compression::default()))
            }
            ending if format::ZSTD.contains(&ending) => Packed::Zstd(zstd::Encoder::new(file, 0)?),
            _ => Packed::Plain(file),
        })
    }

    fn writer(&mut self) -> &mut dyn Write {
        match self {
            Packed::Plain(file) => file,
            Packed::Gzip(packer) => packer,
            Packed::Zstd(packer) => packer,
        }
    }

    /// Flushes buffered data and writes the end marker of a compressed file.
    fn finish(self) -> std::io::Result<()> {
        match self {
            Packed::Plain(file) => file,
            Packed::Gzip(packer) => packer.finish()?,
            Packed::Zstd(packer) => packer.finish()?,
        }
        .flush()
    }
}
