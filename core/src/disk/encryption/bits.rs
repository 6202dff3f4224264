//! Corrects single wrong bits in an encrypted file. One wrong bit makes a whole page unreadable, so the checksums of
//! the content cannot locate it. Instead, each of the 32,768 bits of the page is tried, until the tag is right. The
//! tag makes the correction certain. This takes about a tenth of a second for a page, and whole bytes would take 32
//! times as long.
//!
//! Readers never do this, so that they report the damage. A correction replaces one byte in place.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::file::{EncryptedFile, FIRST_CHUNK, FIRST_SLOT};
use super::node::Content;
use super::page::{CHUNK_BYTES, PAGE_BYTES, PageHead, decrypt};
use super::preamble::{self, PREAMBLE_BYTES};
use super::{COPY_OFFSET, EncryptedVfs, read_preamble};
use crate::disk::{Access, VfsFile};

impl EncryptedVfs {
    /// Corrects each page of the file at `path` that has one wrong bit. Returns their offsets in the stored file.
    /// Changes only encrypted files in folders that this process has locked.
    pub(crate) fn correct_bits(&self, path: &Path) -> io::Result<Vec<u64>> {
        if !self.is_owned(path) || self.folder(path).map_err(io::Error::other)?.is_none() {
            return Ok(Vec::new());
        }
        let mut corrected = self.correct_preambles(path)?;
        let node = self.open_node(path, Access::Read)?;
        let names = self.shared.names.read();
        if !self.known(path).is_some_and(|known| Arc::ptr_eq(&known, &node)) {
            // Another file has got the name.
            return Ok(corrected);
        }
        let stored = self.shared.files.open(path, Access::ReadWrite)?;
        let _no_changes = node.changes.write();
        drop(names);
        let content = node.content.load_full();
        let Content::Encrypted(file) = &*content else { return Ok(corrected) };

        // The slots come first, because the newest one has the length of the file.
        for number in FIRST_SLOT..FIRST_CHUNK - 1 {
            corrected.extend(self.correct_page(&*stored, file, number)?);
        }
        file.look_again()?;
        let chunks = file.size()? / CHUNK_BYTES as u64;
        for number in FIRST_CHUNK..FIRST_CHUNK + chunks {
            corrected.extend(self.correct_page(&*stored, file, number)?);
        }
        Ok(corrected)
    }

    /// Corrects the preamble of a file, and its copy.
    pub(super) fn correct_preambles(&self, path: &Path) -> io::Result<Vec<u64>> {
        let Some(keys) = self.keys(path).map_err(io::Error::other)? else { return Ok(Vec::new()) };
        let stored = self.shared.files.open(path, Access::ReadWrite)?;
        let is_right = |bytes: &[u8]| {
            let bytes = <&[u8; PREAMBLE_BYTES]>::try_from(bytes);
            bytes.is_ok_and(|bytes| preamble::open(bytes, &keys).is_ok())
        };
        let mut corrected = Vec::new();
        for offset in [0, COPY_OFFSET] {
            let mut bytes = read_preamble(&*stored, offset)?;
            if !is_right(&bytes) {
                corrected.extend(correct(&*stored, offset, &mut bytes, is_right)?);
            }
        }
        Ok(corrected)
    }

    /// Corrects a slot or a chunk.
    fn correct_page(
        &self,
        stored: &dyn VfsFile,
        file: &EncryptedFile,
        number: u64,
    ) -> io::Result<Option<u64>> {
        let offset = number * PAGE_BYTES as u64;
        let mut page = vec![0; PAGE_BYTES];
        stored.read_at(&mut page, offset)?;
        let is_slot = number < FIRST_CHUNK;
        let mut scratch = vec![0; PAGE_BYTES];
        let mut opens = |page: &[u8]| {
            let head = PageHead::of(page);
            // These tests exclude most pages with other damage, and unused slots, without a decryption.
            if head.version == 0 || !(is_slot || (head.size, head.needed) == (0, 0)) {
                return false;
            }
            scratch.copy_from_slice(page);
            let text_bytes = if is_slot { head.rest_bytes() } else { CHUNK_BYTES };
            decrypt(file.key(), number, &mut scratch, text_bytes).is_some()
        };
        let id = (number, crc32c::crc32c(&page));
        if opens(&page) || self.shared.uncorrectable.lock().contains(&id) {
            return Ok(None);
        }
        // An earlier slot is not needed, and another one may have got its version since.
        let newest = file.version();
        let is_right =
            |page: &[u8]| (!is_slot || PageHead::of(page).version > newest) && opens(page);
        let corrected = correct(stored, offset, &mut page, is_right)?;
        if corrected.is_none() {
            self.shared.uncorrectable.lock().insert(id);
        }
        Ok(corrected)
    }
}

/// Finds the bit with which the `bytes` at `offset` are right, and changes it in the file. Returns the offset of its
/// byte.
fn correct(
    file: &dyn VfsFile,
    offset: u64,
    bytes: &mut [u8],
    mut is_right: impl FnMut(&[u8]) -> bool,
) -> io::Result<Option<u64>> {
    if bytes.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    for bit in 0..bytes.len() * 8 {
        let at = bit / 8;
        let mask = 1 << (bit % 8);
        bytes[at] ^= mask;
        if is_right(bytes) {
            file.write_all_at(&bytes[at..=at], offset + at as u64)?;
            file.sync_data()?;
            return Ok(Some(offset + at as u64));
        }
        bytes[at] ^= mask;
    }
    Ok(None)
}
