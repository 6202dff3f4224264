//! The last bytes of a table file: positions of index and filter, statistics about the content, and
//! a checksum for the whole file. The manifest repeats that checksum, so a valid file that is not
//! the published one is refused.

use std::path::Path;

use super::decode::{u32_at, u64_at};
use super::frame::checksum;
use super::{MalformedTable, ParseResult};
use crate::disk::fields::BinaryField;
use crate::error::{Error, Result};

/// Length of a footer.
pub const FOOTER_BYTES: usize = 88;
const MAGIC: &[u8; 8] = b"BDBTABLE";

/// The description of a table in the manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableMeta {
    /// The number in the file name.
    pub number: u32,
    /// The level of the table.
    pub level: u8,
    /// The length of the file.
    pub file_bytes: u64,
    /// The number of entries.
    pub entry_count: u64,
    /// The smallest key.
    pub first_key: Vec<u8>,
    /// The greatest key.
    pub last_key: Vec<u8>,
    /// The smallest sequence number.
    pub min_seq: u64,
    /// The greatest sequence number.
    pub max_seq: u64,
    /// The checksum of the footer. It covers a checksum of everything before the footer.
    pub checksum: u32,
}

/// The footer of a table file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableFooter {
    /// Offset of the index frame, which follows the filter.
    pub index_offset: u64,
    /// Length of the index frame. The footer follows it.
    pub index_bytes: u32,
    /// The number of data blocks.
    pub data_block_count: u32,
    /// Offset of the filter, which follows the data blocks.
    pub filter_offset: u64,
    /// The number of filter blocks.
    pub filter_block_count: u32,
    /// The number of entries.
    pub entry_count: u64,
    /// The smallest sequence number.
    pub min_seq: u64,
    /// The greatest sequence number.
    pub max_seq: u64,
    /// The length of the file.
    pub file_bytes: u64,
    /// The number of distinct keys.
    pub key_count: u64,
    /// CRC-32C of all bytes before the footer.
    pub contents_checksum: u32,
}

impl TableFooter {
    /// The offset of the footer.
    pub fn offset(&self) -> u64 {
        self.file_bytes - FOOTER_BYTES as u64
    }

    /// Encodes the footer of a file whose header checksum is `header_checksum`. Also returns the footer's
    /// checksum.
    pub fn encode(&self, header_checksum: u32) -> (Vec<u8>, u32) {
        let mut bytes = MAGIC.to_vec();
        (self.index_offset, self.index_bytes, self.data_block_count).encode_to(&mut bytes);
        (self.filter_offset, self.filter_block_count, 0u32).encode_to(&mut bytes);
        (self.entry_count, self.min_seq, self.max_seq).encode_to(&mut bytes);
        (self.file_bytes, self.key_count, self.contents_checksum).encode_to(&mut bytes);
        let crc = checksum(header_checksum, self.offset(), &bytes);
        crc.encode_to(&mut bytes);
        (bytes, crc)
    }

    /// Decodes the footer of a file of `file_bytes`. Its checksum must be `expected_checksum`, which comes
    /// from the manifest.
    pub fn decode(
        bytes: &[u8; FOOTER_BYTES],
        header_checksum: u32,
        file_bytes: u64,
        expected_checksum: u32,
        path: &Path,
    ) -> Result<Self> {
        let offset = file_bytes.saturating_sub(FOOTER_BYTES as u64);
        let corrupt_error =
            |field_offset: u64, detail: &str| Error::corrupt(path, offset + field_offset, detail);
        let stored_crc = u32_at(bytes, 84).map_err(|error| error.into_error(path, offset))?;
        if &bytes[..8] != MAGIC {
            return Err(corrupt_error(0, "the file does not end as a table: wrong magic"));
        }
        if checksum(header_checksum, offset, &bytes[..84]) != stored_crc {
            return Err(corrupt_error(84, "the table footer does not match its checksum"));
        }
        if stored_crc != expected_checksum {
            return Err(corrupt_error(84, "the table is not the one in the manifest"));
        }
        let footer = Self::parse(bytes).map_err(|error| error.into_error(path, offset))?;
        if footer.file_bytes != file_bytes || !footer.is_contiguous() {
            return Err(corrupt_error(8, "the parts of the table do not fill the file"));
        }
        Ok(footer)
    }

    fn parse(bytes: &[u8; FOOTER_BYTES]) -> ParseResult<Self> {
        if u32_at(bytes, 36)? != 0 {
            return Err(MalformedTable("a reserved field of the table footer is used"));
        }
        Ok(TableFooter {
            index_offset: u64_at(bytes, 8)?,
            index_bytes: u32_at(bytes, 16)?,
            data_block_count: u32_at(bytes, 20)?,
            filter_offset: u64_at(bytes, 24)?,
            filter_block_count: u32_at(bytes, 32)?,
            entry_count: u64_at(bytes, 40)?,
            min_seq: u64_at(bytes, 48)?,
            max_seq: u64_at(bytes, 56)?,
            file_bytes: u64_at(bytes, 64)?,
            key_count: u64_at(bytes, 72)?,
            contents_checksum: u32_at(bytes, 80)?,
        })
    }

    /// Whether filter, index and footer follow each other without gaps, and none is empty.
    fn is_contiguous(&self) -> bool {
        let filter_end =
            self.filter_page_offset(super::bloom_filter::page_count(self.filter_block_count));
        let index_end = self.index_offset.checked_add(u64::from(self.index_bytes));
        self.filter_block_count > 0
            && self.data_block_count > 0
            && self.filter_offset > crate::disk::header::HEADER_BYTES as u64
            && filter_end == Some(self.index_offset)
            && index_end == self.file_bytes.checked_sub(FOOTER_BYTES as u64)
    }

    /// The offset of filter page `page`. For the number of pages, this is the end of the filter.
    #[inline]
    pub(crate) fn filter_page_offset(&self, page: u32) -> Option<u64> {
        let trailer_bytes = u64::from(page) * super::frame::TRAILER_BYTES as u64;
        let full_page_bytes = u64::from(page) * super::bloom_filter::PAGE_BYTES as u64;
        let filter_bytes =
            u64::from(self.filter_block_count) * super::bloom_filter::BLOCK_BYTES as u64;
        self.filter_offset.checked_add(full_page_bytes.min(filter_bytes) + trailer_bytes)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn random_footers_are_refused_and_never_panic(
            bytes in proptest::array::uniform32(any::<u8>()),
            has_valid_checksum in any::<bool>(),
            file_bytes in any::<u64>(),
        ) {
            let mut footer = [0; FOOTER_BYTES];
            footer[..8].copy_from_slice(MAGIC);
            footer[8..40].copy_from_slice(&bytes);
            footer[40..72].copy_from_slice(&bytes);
            let offset = file_bytes.saturating_sub(FOOTER_BYTES as u64);
            let crc = if has_valid_checksum { checksum(1, offset, &footer[..84]) } else { 0 };
            footer[84..].copy_from_slice(&crc.to_le_bytes());
            let path = Path::new("t.sst");
            prop_assert!(TableFooter::decode(&footer, 1, file_bytes, crc, path).is_err());
        }
    }
}
