//! Corrects single wrong bits in an encrypted file. One wrong bit makes a whole page unreadable, so the checksums of
//! the content cannot locate it. Instead, each of the 32,768 bits of the page is tried, until the tag is right. The
//! tag makes the correction certain. This takes about a tenth of a second for a page, and whole bytes would take 32
//! times as long.
//!
//! Readers never do this, so that they report the damage. A correction replaces one byte in place.
//!
//! A *chunk* is a complete page of content. The incomplete last chunk, the *tail*, is written to one of
//! several *slot* pages in turn, each time with a higher version. The preamble has the wrapped file key.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::file::{EncryptedFile, FIRST_CHUNK_PAGE, FIRST_SLOT_PAGE};
use super::file_node::FileContent;
use super::page::{ENCRYPTION_CHUNK_BYTES, PAGE_BYTES, PageHeader, decrypt_page};
use super::preamble::{self, PREAMBLE_BYTES};
use super::{EncryptedVfs, PREAMBLE_COPY_OFFSET, read_preamble};
use crate::disk::{FileAccess, VfsFile};

impl EncryptedVfs {
    /// Corrects each page of the file at `path` that has one wrong bit. Returns their offsets in the stored file.
    /// Changes only encrypted files in folders that this process has locked.
    pub(crate) fn correct_single_bit_errors(&self, path: &Path) -> io::Result<Vec<u64>> {
        if !self.is_in_dir_locked_by_this_process(path)
            || self.find_folder(path).map_err(io::Error::other)?.is_none()
        {
            return Ok(Vec::new());
        }
        let mut corrected_offsets = self.correct_preambles(path)?;
        let node = self.open_file_node(path, FileAccess::Read)?;
        let namespace_guard = self.shared.namespace_lock.read();
        if !self.find_open_node(path).is_some_and(|open_node| Arc::ptr_eq(&open_node, &node)) {
            // Another file has got the name.
            return Ok(corrected_offsets);
        }
        let raw_file = self.shared.inner.open(path, FileAccess::ReadWrite)?;
        let _write_guard = node.change_lock.write();
        drop(namespace_guard);
        let content = node.content.load_full();
        let FileContent::Encrypted(file) = &*content else { return Ok(corrected_offsets) };

        // The slots come first, because the newest one has the length of the file.
        for page_number in FIRST_SLOT_PAGE..FIRST_CHUNK_PAGE - 1 {
            corrected_offsets.extend(self.correct_page(&*raw_file, file, page_number)?);
        }
        file.reload_tail()?;
        let chunk_count = file.size()? / ENCRYPTION_CHUNK_BYTES as u64;
        for page_number in FIRST_CHUNK_PAGE..FIRST_CHUNK_PAGE + chunk_count {
            corrected_offsets.extend(self.correct_page(&*raw_file, file, page_number)?);
        }
        Ok(corrected_offsets)
    }

    /// Corrects the preamble of a file, and its copy.
    pub(super) fn correct_preambles(&self, path: &Path) -> io::Result<Vec<u64>> {
        let Some(keys) = self.folder_keys(path).map_err(io::Error::other)? else {
            return Ok(Vec::new());
        };
        let raw_file = self.shared.inner.open(path, FileAccess::ReadWrite)?;
        let is_valid = |bytes: &[u8]| {
            let bytes = <&[u8; PREAMBLE_BYTES]>::try_from(bytes);
            bytes.is_ok_and(|bytes| preamble::unwrap_file_key(bytes, &keys).is_ok())
        };
        let mut corrected_offsets = Vec::new();
        for offset in [0, PREAMBLE_COPY_OFFSET] {
            let mut bytes = read_preamble(&*raw_file, offset)?;
            if !is_valid(&bytes) {
                corrected_offsets
                    .extend(correct_single_bit(&*raw_file, offset, &mut bytes, is_valid)?);
            }
        }
        Ok(corrected_offsets)
    }

    /// Corrects a slot or a chunk.
    fn correct_page(
        &self,
        raw_file: &dyn VfsFile,
        file: &EncryptedFile,
        page_number: u64,
    ) -> io::Result<Option<u64>> {
        let offset = page_number * PAGE_BYTES as u64;
        let mut page = vec![0; PAGE_BYTES];
        raw_file.read_at(&mut page, offset)?;
        let is_slot = page_number < FIRST_CHUNK_PAGE;
        let mut scratch = vec![0; PAGE_BYTES];
        let mut can_decrypt = |page: &[u8]| {
            let header = PageHeader::parse(page);
            // These tests exclude most pages with other damage, and unused slots, without a decryption.
            // Only the header of a slot has a file size and `pinned_slots`, the slots that must not be overwritten.
            if header.version == 0
                || !(is_slot || (header.file_size, header.pinned_slots) == (0, 0))
            {
                return false;
            }
            scratch.copy_from_slice(page);
            let plaintext_bytes =
                if is_slot { header.partial_chunk_bytes() } else { ENCRYPTION_CHUNK_BYTES };
            decrypt_page(file.key(), page_number, &mut scratch, plaintext_bytes).is_some()
        };
        let page_id = (page_number, crc32c::crc32c(&page));
        if can_decrypt(&page) || self.shared.uncorrectable_pages.lock().contains(&page_id) {
            return Ok(None);
        }
        // An earlier slot is not needed, and another one may have got its version since.
        let newest_version = file.version();
        let is_valid = |page: &[u8]| {
            (!is_slot || PageHeader::parse(page).version > newest_version) && can_decrypt(page)
        };
        let corrected_offset = correct_single_bit(raw_file, offset, &mut page, is_valid)?;
        if corrected_offset.is_none() {
            self.shared.uncorrectable_pages.lock().insert(page_id);
        }
        Ok(corrected_offset)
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
