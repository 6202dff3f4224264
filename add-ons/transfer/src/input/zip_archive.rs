//! Reads the file in a zip archive. An archive lists its files at the end, so it is copied to a temporary file first.

use std::io::{BufReader, Error as IoError, ErrorKind, Read, Seek, SeekFrom};
use std::path::Path;

use blockdb::{Error, Result};
use flate2::CrcReader;
use flate2::bufread::DeflateDecoder;
use zip::result::ZipError;
use zip::{CompressionMethod, ZipArchive};

/// Maximum number of files that a message names.
const SHOWN_NAMES_MAX: usize = 5;
/// Files that only Office documents contain (ISO/IEC 29500-2 and 26300-3).
const OFFICE_MARKER_FILES: [&str; 2] = ["[Content_Types].xml", "mimetype"];

/// Returns the content of the only file in the archive `source`. An Office document is returned as it is.
pub fn open(mut source: impl Read, name: &Path) -> Result<Box<dyn Read + Send>> {
    let copy_error = |error| Error::storage("copying the archive to a temporary file", name, error);
    let unreadable_error = |error: ZipError| {
        Error::invalid(format!("{} is not a readable zip archive: {error}", name.display()))
    };
    let mut copy = tempfile::tempfile().map_err(copy_error)?;
    std::io::copy(&mut source, &mut copy).map_err(copy_error)?;
    let mut archive = ZipArchive::new(BufReader::new(copy)).map_err(unreadable_error)?;
    let mut files = Vec::new();
    for index in 0..archive.len() {
        let entry = archive.by_index_data(index).map_err(unreadable_error)?;
        let name = String::from_utf8_lossy(entry.name_raw()).into_owned();
        if entry.is_file() && !is_os_metadata_file(&name) {
            files.push((index, name));
        }
    }
    if files.iter().any(|(_, file)| OFFICE_MARKER_FILES.contains(&file.as_str())) {
        let mut office_document = archive.into_inner();
        office_document.rewind().map_err(copy_error)?;
        return Ok(Box::new(office_document));
    }
    let index = only_file_index(&files, name)?;

    let (start, length, checksum, method) = {
        let entry = archive.by_index_raw(index).map_err(unreadable_error)?;
        if entry.encrypted() {
            return Err(unpack_first_error(name, "is encrypted"));
        }
        let start = entry.data_start().unwrap_or_default();
        (start, entry.compressed_size(), entry.crc32(), entry.compression())
    };
    let mut compressed = archive.into_inner();
    compressed.seek(SeekFrom::Start(start)).map_err(copy_error)?;
    let compressed = compressed.take(length);
    let content: Box<dyn Read + Send> = match method {
        CompressionMethod::STORE => Box::new(compressed),
        CompressionMethod::DEFLATE => Box::new(DeflateDecoder::new(compressed)),
        _ => return Err(unpack_first_error(name, "uses a rare compression")),
    };
    Ok(Box::new(ChecksumReader { content: CrcReader::new(content), checksum }))
}

/// Whether an operating system has added the file `name` for itself.
fn is_os_metadata_file(name: &str) -> bool {
    name.starts_with("__MACOSX/") || name.ends_with(".DS_Store") || name.ends_with("Thumbs.db")
}

/// The index of the only file.
fn only_file_index(files: &[(usize, String)], name: &Path) -> Result<usize> {
    let name = name.display();
    match files {
        [(index, _)] => Ok(*index),
        [] => Err(Error::invalid(format!("the archive {name} has no file"))),
        files => {
            let shown: Vec<&str> =
                files.iter().take(SHOWN_NAMES_MAX).map(|(_, file)| file.as_str()).collect();
            Err(Error::invalid(format!(
                "the archive {name} has {} files, such as {}; unpack it, and import each file",
                files.len(),
                shown.join(", ")
            )))
        }
    }
}

fn unpack_first_error(name: &Path, cause: &str) -> Error {
    Error::invalid(format!("the archive {} {cause}; unpack it first", name.display()))
}

/// Checks the content when it ends.
struct ChecksumReader {
    content: CrcReader<Box<dyn Read + Send>>,
    checksum: u32,
}

impl Read for ChecksumReader {
    fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        let length = self.content.read(buf)?;
        if length == 0 && !buf.is_empty() && self.content.crc().sum() != self.checksum {
            return Err(IoError::new(ErrorKind::InvalidData, "the checksum is wrong"));
        }
        Ok(length)
    }
}
