//! Corrects single wrong bits in an encrypted file. One wrong bit makes a whole page unreadable, so the checksums of
//! the content cannot locate it. Instead, each of the 32,768 bits of the page is tried, until the tag is right. The
//! tag makes the correction certain. This takes about a tenth of a second for a page, and whole bytes would take 32
//! times as long.
//!
//! Readers never do this, so that they report the damage. A correction replaces one byte in place.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::file::{EncryptedFile, FIRST_CHUNK_PAGE, FIRST_SLOT_PAGE};
use super::file_node::FileContent;
use super::page::{CHUNK_BYTES, PAGE_BYTES, PageHeader, decrypt};
use super::preamble::{self, PREAMBLE_BYTES};
use super::{EncryptedVfs, PREAMBLE_COPY_OFFSET, read_preamble};
use crate::disk::{FileAccess, VfsFile};

impl EncryptedVfs {
    /// Corrects each page of the file at `path` that has one wrong bit. Returns their offsets in the stored file.
    /// Changes only encrypted files in folders that this process has locked.
    pub(crate) fn correct_bits(&self, path: &Path) -> io::Result<Vec<u64>> {
        if !self.is_owned(path) || self.find_folder(path).map_err(io::Error::other)?.is_none() {
            return Ok(Vec::new());
        }
        let mut corrected = self.correct_preambles(path)?;
        let node = self.open_node(path, FileAccess::Read)?;
        let names = self.shared.namespace_lock.read();
        if !self.find_open_node(path).is_some_and(|open_node| Arc::ptr_eq(&open_node, &node)) {
            // Another file has got the name.
            return Ok(corrected);
        }
        let raw_file = self.shared.inner.open(path, FileAccess::ReadWrite)?;
        let _write_guard = node.change_lock.write();
        drop(names);
        let content = node.content.load_full();
        let FileContent::Encrypted(file) = &*content else { return Ok(corrected) };

        // The slots come first, because the newest one has the length of the file.
        for number in FIRST_SLOT_PAGE..FIRST_CHUNK_PAGE - 1 {
            corrected.extend(self.correct_page(&*raw_file, file, number)?);
        }
        file.reload_tail()?;
        let chunks = file.size()? / CHUNK_BYTES as u64;
        for number in FIRST_CHUNK_PAGE..FIRST_CHUNK_PAGE + chunks {
            corrected.extend(self.correct_page(&*raw_file, file, number)?);
        }
        Ok(corrected)
    }

    /// Corrects the preamble of a file, and its copy.
    pub(super) fn correct_preambles(&self, path: &Path) -> io::Result<Vec<u64>> {
        let Some(keys) = self.keys(path).map_err(io::Error::other)? else { return Ok(Vec::new()) };
        let raw_file = self.shared.inner.open(path, FileAccess::ReadWrite)?;
        let is_valid = |bytes: &[u8]| {
            let bytes = <&[u8; PREAMBLE_BYTES]>::try_from(bytes);
            bytes.is_ok_and(|bytes| preamble::open(bytes, &keys).is_ok())
        };
        let mut corrected = Vec::new();
        for offset in [0, PREAMBLE_COPY_OFFSET] {
            let mut bytes = read_preamble(&*raw_file, offset)?;
            if !is_valid(&bytes) {
                corrected.extend(correct_single_bit(&*raw_file, offset, &mut bytes, is_valid)?);
            }
        }
        Ok(corrected)
    }

    /// Corrects a slot or a chunk.
    fn correct_page(
        &self,
        raw_file: &dyn VfsFile,
        file: &EncryptedFile,
        number: u64,
    ) -> io::Result<Option<u64>> {
        let offset = number * PAGE_BYTES as u64;
        let mut page = vec![0; PAGE_BYTES];
        raw_file.read_at(&mut page, offset)?;
        let is_slot = number < FIRST_CHUNK_PAGE;
        let mut scratch = vec![0; PAGE_BYTES];
        let mut decrypts = |page: &[u8]| {
            let head = PageHeader::parse(page);
            // These tests exclude most pages with other damage, and unused slots, without a decryption.
            if head.version == 0 || !(is_slot || (head.size, head.pinned_slots) == (0, 0)) {
                return false;
            }
            scratch.copy_from_slice(page);
            let text_bytes = if is_slot { head.partial_chunk_bytes() } else { CHUNK_BYTES };
            decrypt(file.key(), number, &mut scratch, text_bytes).is_some()
        };
        let id = (number, crc32c::crc32c(&page));
        if decrypts(&page) || self.shared.uncorrectable.lock().contains(&id) {
            return Ok(None);
        }
        // An earlier slot is not needed, and another one may have got its version since.
        let newest = file.version();
        let is_valid =
            |page: &[u8]| (!is_slot || PageHeader::parse(page).version > newest) && decrypts(page);
        let corrected = correct_single_bit(raw_file, offset, &mut page, is_valid)?;
        if corrected.is_none() {
            self.shared.uncorrectable.lock().insert(id);
        }
        Ok(corrected)
    }
}

/// Finds the bit with which the `bytes` at `offset` are right, and changes it in the file. Returns the offset of its
/// byte.
fn correct_single_bit(
    file: &dyn VfsFile,
    offset: u64,
    bytes: &mut [u8],
    mut is_valid: impl FnMut(&[u8]) -> bool,
) -> io::Result<Option<u64>> {
    if bytes.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    for bit in 0..bytes.len() * 8 {
        let index = bit / 8;
        let mask = 1 << (bit % 8);
        bytes[index] ^= mask;
        if is_valid(bytes) {
            file.write_all_at(&bytes[index..=index], offset + index as u64)?;
            file.sync_data()?;
            return Ok(Some(offset + index as u64));
        }
        bytes[index] ^= mask;
    }
    Ok(None)
}
