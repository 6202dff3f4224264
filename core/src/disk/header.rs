//! The 64-byte header of every file. It contains the kind of the file, its format version, and the
//! collection or database it belongs to. A reader rejects files with a newer format, and files that
//! were moved from another collection or renamed to another number.
//!
//! Layout (little-endian): magic 8, kind u16, version u16, feature bits compatible u32, read-only
//! compatible u32, incompatible u32, cipher u32, key id u32, nonce epoch u64, owner 16 bytes,
//! number u32, CRC-32C of the first 60 bytes u32. Cipher and key id are zero in files that are not
//! encrypted (`encryption/preamble.rs`). The nonce epoch is always zero.

use std::path::Path;

use crate::disk::VfsFile;
use crate::disk::fields::BinaryField;
use crate::error::{Code, Error, IoResultExt, Result};

/// Bytes of a file header.
pub const HEADER_BYTES: usize = 64;
const MAGIC: &[u8; 8] = b"BLOCKDB\0";
const FORMAT_VERSION: u16 = 1;

/// The content of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum FileKind {
    /// A segment of the write-ahead log; number: low 32 bits of its generation.
    LogSegment = 1,
    /// A ledger segment; number: its position in the collection.
    LedgerSegment = 2,
    /// One level of Merkle tiles; number: the level.
    Tiles = 3,
    /// A sorted table that maps keys to sequence numbers; number: its file number.
    Table = 4,
    /// The list of live tables of a collection.
    Manifest = 5,
    /// A shard's restart point; number: the shard.
    RestartPoint = 6,
    /// Counters of a shard's operations; number: the shard.
    Statistics = 7,
    /// Any file in encrypted form; owner: the id of the folder's keys.
    Encrypted = 8,
    /// The values of one field in some leaves; number: low 32 bits of the field's id.
    Column = 9,
    /// The sorted entries of some leaves in one map.
    MapRun = 10,
    /// The progress of an audit of map commitments.
    MapAuditProgress = 11,
}

/// The identity of a file: kind, owner (collection or database id) and number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileHeader {
    /// The kind of file.
    pub kind: FileKind,
    /// The collection (or database) it belongs to.
    pub owner_id: [u8; 16],
    /// Its number among files of the same kind.
    pub number: u32,
}

/// Sets the checksum of a header.
fn with_checksum(mut bytes: [u8; HEADER_BYTES]) -> [u8; HEADER_BYTES] {
    let checksum = crc32c::crc32c(&bytes[..60]);
    bytes[60..].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

/// Returns a file with this header, and with a body that has its length and CRC-32C before it.
pub fn encode_file(header: [u8; HEADER_BYTES], body: &[u8]) -> Vec<u8> {
    let mut bytes = header.to_vec();
    (body.len() as u32, crc32c::crc32c(body)).encode_to(&mut bytes);
    bytes.extend_from_slice(body);
    bytes
}

/// Returns the header of such a file. The caller must check it before it reads the body.
pub fn decode_header<'a>(bytes: &'a [u8], path: &Path) -> Result<&'a [u8; HEADER_BYTES]> {
    let truncated_error =
        || Error::corrupt(path, bytes.len() as u64, "the file ends in its header");
    bytes.first_chunk().ok_or_else(truncated_error)
}

/// Returns the body of such a file.
pub fn checksum_verified_body<'a>(bytes: &'a [u8], path: &Path) -> Result<&'a [u8]> {
    let mut body = bytes.get(HEADER_BYTES..).unwrap_or_default();
    let len_and_checksum: Option<(u32, u32)> = BinaryField::decode_from(&mut body);
    match len_and_checksum == Some((body.len() as u32, crc32c::crc32c(body))) {
        true => Ok(body),
        false => Err(Error::corrupt(path, 64, "the file does not match its length and checksum")),
    }
}

impl FileHeader {
    /// Encodes the header.
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        self.encode_with_features(0)
    }

    /// Encodes the header of a file that can be read only by versions that support these
    /// incompatible `features`.
    pub fn encode_with_features(&self, features: u32) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8..10].copy_from_slice(&(self.kind as u16).to_le_bytes());
        bytes[10..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
        bytes[20..24].copy_from_slice(&features.to_le_bytes());
        bytes[40..56].copy_from_slice(&self.owner_id);
        bytes[56..60].copy_from_slice(&self.number.to_le_bytes());
        with_checksum(bytes)
    }

    /// Encodes the header of an encrypted file.
    pub fn encode_encrypted(&self, cipher: u32, key_id: u32) -> [u8; HEADER_BYTES] {
        let mut bytes = self.encode();
        bytes[24..28].copy_from_slice(&cipher.to_le_bytes());
        bytes[28..32].copy_from_slice(&key_id.to_le_bytes());
        with_checksum(bytes)
    }

    /// Cipher and key of an encrypted file. Returns `None` if `bytes` are not the header of one.
    pub fn cipher_and_key_id(bytes: &[u8; HEADER_BYTES]) -> Option<(u32, u32)> {
        let u32_at = |offset: usize| {
            u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("4 bytes"))
        };
        let is_intact = &bytes[..8] == MAGIC && crc32c::crc32c(&bytes[..60]) == u32_at(60);
        (is_intact && u32_at(24) != 0).then(|| (u32_at(24), u32_at(28)))
    }

    /// Checks that `bytes` are exactly this header. Errors: `corrupt` for invalid bytes or a file
    /// that belongs elsewhere, `unsupported` for a newer format.
    pub fn check(&self, bytes: &[u8; HEADER_BYTES], path: &Path) -> Result<()> {
        self.check_with_features(0, bytes, path).map(drop)
    }

    /// Like [`FileHeader::check`], for a reader that knows the incompatible features `supported_features`.
    /// Returns the features that the file uses.
    pub fn check_with_features(
        &self,
        supported_features: u32,
        bytes: &[u8; HEADER_BYTES],
        path: &Path,
    ) -> Result<u32> {
        let checksum = u32::from_le_bytes(bytes[60..].try_into().expect("four bytes"));
        if &bytes[..8] != MAGIC {
            return Err(Error::corrupt(path, 0, "not a BlockDB file: wrong magic"));
        }
        if crc32c::crc32c(&bytes[..60]) != checksum {
            return Err(Error::corrupt(path, 60, "file header does not match its checksum"));
        }
        let version = u16::from_le_bytes([bytes[10], bytes[11]]);
        let incompatible_features =
            u32::from_le_bytes(bytes[20..24].try_into().expect("four bytes"));
        if version > FORMAT_VERSION
            || incompatible_features & !supported_features != 0
            || bytes[32..40] != [0; 8]
        {
            let detail = format!(
                "{} needs a newer BlockDB (format {version}, features {incompatible_features:#x})",
                path.display()
            );
            return Err(Error::new(Code::Unsupported, detail));
        }
        if Self::cipher_and_key_id(bytes).is_some() {
            return Err(Error::invalid(format!(
                "{} is encrypted; open the database with its master key: BLOCKDB_MASTER_KEY, or the option \
                 `master_key` of `open`",
                path.display()
            )));
        }
        if *bytes != self.encode_with_features(incompatible_features) {
            let detail = format!(
                "the file belongs elsewhere: expected {:?} number {}",
                self.kind, self.number
            );
            return Err(Error::corrupt(path, 8, detail));
        }
        Ok(incompatible_features)
    }

    /// Reads and checks the header of an open file.
    pub fn read_and_check(&self, file: &dyn VfsFile, path: &Path) -> Result<()> {
        self.read_with_features(0, file, path).map(drop)
    }

    /// Like [`FileHeader::read_and_check`], for a reader that knows the incompatible features `supported_features`.
    pub fn read_with_features(
        &self,
        supported_features: u32,
        file: &dyn VfsFile,
        path: &Path,
    ) -> Result<u32> {
        let mut bytes = [0; HEADER_BYTES];
        let read_result = file.read_exact_at(&mut bytes, 0);
        read_result.reading(path, 0, "the file is shorter than its header")?;
        self.check_with_features(supported_features, &bytes, path)
    }
}
