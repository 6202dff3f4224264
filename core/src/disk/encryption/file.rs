//! An encrypted file. It is used like any other file, at any offset and in pieces of any length.
//! `docs/internals/format/encryption.md` specifies its bytes.
//!
//! ```text
//!   page 0     1 … 4            5             6         7         …
//!   preamble   slots for        copy of the   chunk 0   chunk 1
//!              the last chunk   preamble
//! ```
//!
//! The content is divided into chunks, and each is encrypted on its own. A complete chunk is written once, at its own
//! place. The last chunk is incomplete, and every write changes it. It must not be overwritten, because a power loss
//! could destroy bytes that were synced before. So each version of it is written to another slot, and no slot is used
//! again before a later version is durable. The slot also contains the length of the file.
//!
//! - Every piece gets a new random nonce. So none repeats, whatever is written again after a crash, in a restored
//!   folder, or in a copy of it.
//! - Each piece is bound to its file by the key, and to its page and version. So exchanged pieces are detected.
//! - Bytes are only appended or cut. `rewrite.rs` replaces the whole file for other changes.

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use super::cipher::{DataKey, new_nonce, new_nonces};
use super::folder_keys::FolderKeys;
use super::page::{
    ContentId, ENCRYPTION_CHUNK_BYTES, PAGE_BYTES, PAGE_HEADER_BYTES, PageBuffer, PageHeader,
    decrypt_page, encrypt_page,
};
use super::preamble::{self, PREAMBLE_BYTES};
use crate::disk::VfsFile;
use crate::disk::header::{FileHeader, FileKind};
use crate::host::Random;
use crate::host::sync::{ArcSwap, Mutex};
use crate::sorting::SizeOptimizedSort;

/// Up to three slots can be needed at the same time.
const SLOT_COUNT: usize = 4;
pub(super) const FIRST_SLOT_PAGE: u64 = 1;
/// The page with the copy of the preamble. Files without a complete chunk do not have it.
pub(super) const PREAMBLE_COPY_PAGE: u64 = FIRST_SLOT_PAGE + SLOT_COUNT as u64;
pub(super) const FIRST_CHUNK_PAGE: u64 = PREAMBLE_COPY_PAGE + 1;
/// Chunks that are encrypted or decrypted together. They fit in the processor's cache.
const CHUNKS_PER_BATCH: usize = 32;

thread_local! {
    /// The pages that the thread has read last. They stay in the processor's cache.
    static THREAD_PAGE_BUFFER: Cell<PageBuffer> = const { Cell::new(PageBuffer::new()) };
}

/// The chunk that begins here was changed or is missing.
#[derive(Clone, Copy, Debug)]
pub(super) struct DamagedChunk {
    pub offset: u64,
}

impl std::fmt::Display for DamagedChunk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the encrypted data at byte {} was changed or is missing", self.offset)
    }
}

impl std::error::Error for DamagedChunk {}

/// The end of the file.
#[derive(Clone, Debug, Default)]
struct FileTail {
    /// Identifies the content for the decrypted chunk that each thread caches. An append keeps it,
    /// and a truncation replaces it.
    content_id: ContentId,
    /// The length of the plain text in bytes.
    size: u64,
    /// The incomplete last chunk.
    partial_chunk: Vec<u8>,
}

impl FileTail {
    /// The number of complete chunks.
    fn complete_chunk_count(&self) -> u64 {
        self.size / ENCRYPTION_CHUNK_BYTES as u64
    }
}

/// The state of the slots.
#[derive(Clone, Copy, Debug, Default)]
struct SlotState {
    /// The version in the newest slot.
    version: u64,
    /// The index of the slot that was written last. `None` in a new file.
    newest_slot: Option<usize>,
    /// The last version that this process has synced.
    durable_version: u64,
    /// A bit for each slot that may contain the last durable version, and must not be overwritten.
    pinned_slots: u8,
    /// Whether no page follows the complete chunks. A failed or interrupted write can leave pages there.
    is_trimmed: bool,
}

impl SlotState {
    fn slot_mask(slot: usize) -> u8 {
        1 << slot
    }

    /// A slot that can be overwritten. If possible, the newest one stays for readers in other processes.
    fn find_free(&self) -> Option<usize> {
        let free =
            || (0..SLOT_COUNT).filter(|slot| self.pinned_slots & Self::slot_mask(*slot) == 0);
        free().find(|slot| Some(*slot) != self.newest_slot).or_else(|| free().next())
    }

    /// Records the end of a sync. `state_at_sync` is the state at its start, whose newest version is durable now.
    fn mark_synced(&mut self, state_at_sync: &SlotState) {
        if let Some(newest) =
            state_at_sync.newest_slot.filter(|_| state_at_sync.version >= self.durable_version)
        {
            self.durable_version = state_at_sync.version;
            self.pinned_slots = Self::slot_mask(newest);
        }
    }
}

/// An open encrypted file.
#[derive(Debug)]
pub(super) struct EncryptedFile {
    /// The underlying file, which has the encrypted pages.
    file: Arc<dyn VfsFile>,
    /// The key of this file. `preamble` has it in encrypted form.
    key: DataKey,
    /// The first bytes of the file. They are kept because their copy is written with the first
    /// chunk.
    preamble: [u8; PREAMBLE_BYTES],
    /// Gives each written page a new nonce.
    random: Arc<dyn Random>,
    /// Whether nothing else changes the file. Otherwise its end is read again when it is needed.
    is_sole_writer: bool,
    /// Replaced only under the lock of `slots`. Readers load it without a lock.
    tail: ArcSwap<FileTail>,
    /// Locked by every change of the file.
    slots: Mutex<SlotState>,
    /// Locked by each sync.
    sync_lock: Mutex<()>,
}

impl EncryptedFile {
    /// Initialises an empty file as an encrypted one.
    pub fn create(
        file: Arc<dyn VfsFile>,
        folder_keys: &FolderKeys,
        random: Arc<dyn Random>,
        is_sole_writer: bool,
    ) -> io::Result<Self> {
        let header = FileHeader { kind: FileKind::Encrypted, owner_id: folder_keys.id, number: 0 };
        let (key, preamble) = preamble::create_preamble(&header, folder_keys, &*random);
        file.write_all_at(&preamble, 0)?;
        let slots_and_tail =
            (SlotState { is_trimmed: true, ..SlotState::default() }, FileTail::default());
        Ok(Self::from_parts(file, key, preamble, random, is_sole_writer, slots_and_tail))
    }

    /// Opens a file with this preamble and key.
    pub fn open(
        file: Arc<dyn VfsFile>,
        key: DataKey,
        preamble: [u8; PREAMBLE_BYTES],
        random: Arc<dyn Random>,
        is_sole_writer: bool,
    ) -> io::Result<Self> {
        let slots_and_tail = load_newest_slot(&*file, &key)?;
        Ok(Self::from_parts(file, key, preamble, random, is_sole_writer, slots_and_tail))
    }

    fn from_parts(
        file: Arc<dyn VfsFile>,
        key: DataKey,
        preamble: [u8; PREAMBLE_BYTES],
        random: Arc<dyn Random>,
        is_sole_writer: bool,
        (slots, tail): (SlotState, FileTail),
    ) -> Self {
        let tail = ArcSwap::from_pointee(tail);
        let slots = Mutex::new(slots);
        let sync_lock = Mutex::default();
        EncryptedFile { file, key, preamble, random, is_sole_writer, tail, slots, sync_lock }
    }

    /// The number of the folder key that encrypts the key of this file.
    pub fn key_number(&self) -> Option<u32> {
        preamble::folder_key_id(&self.preamble)
    }

    pub fn key(&self) -> &DataKey {
        &self.key
    }

    /// The version of the newest valid slot.
    pub fn version(&self) -> u64 {
        self.slots.lock().version
    }

    pub fn size(&self) -> io::Result<u64> {
        if !self.is_sole_writer {
            self.reload_tail()?;
        }
        Ok(self.tail.load().size)
    }

    /// Reads the end of the file again, which another process may have moved.
    pub fn reload_tail(&self) -> io::Result<()> {
        let mut slots = self.slots.lock();
        let (loaded_slots, tail) = load_newest_slot(&*self.file, &self.key)?;
        if loaded_slots.version != slots.version {
            *slots = loaded_slots;
            self.tail.store(Arc::new(tail));
        }
        Ok(())
    }

    pub fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut tail = self.tail.load_full();
        if !self.is_sole_writer && offset.saturating_add(buf.len() as u64) > tail.size {
            self.reload_tail()?;
            tail = self.tail.load_full();
        }
        let remaining = usize::try_from(tail.size.saturating_sub(offset)).unwrap_or(usize::MAX);
        let read_len = buf.len().min(remaining);
        let mut pages = THREAD_PAGE_BUFFER.take();
        let result = self.read_chunks(&tail, &mut buf[..read_len], offset, &mut pages);
        THREAD_PAGE_BUFFER.set(pages);
        result.map(|()| read_len)
    }

    fn read_chunks(
        &self,
        tail: &FileTail,
        mut buf: &mut [u8],
        mut offset: u64,
        pages: &mut PageBuffer,
    ) -> io::Result<()> {
        while !buf.is_empty() {
            let chunk_index = offset / ENCRYPTION_CHUNK_BYTES as u64;
            let chunk_offset = (offset % ENCRYPTION_CHUNK_BYTES as u64) as usize;
            // The incomplete last chunk is in memory.
            if chunk_index == tail.complete_chunk_count() {
                buf.copy_from_slice(&tail.partial_chunk[chunk_offset..chunk_offset + buf.len()]);
                return Ok(());
            }
            // This thread may have decrypted the chunk in its previous read.
            if let Some(plaintext) = pages.cached_plaintext(&tail.content_id, chunk_index) {
                let copy_len = (ENCRYPTION_CHUNK_BYTES - chunk_offset).min(buf.len());
                let (out, rest) = std::mem::take(&mut buf).split_at_mut(copy_len);
                out.copy_from_slice(&plaintext[chunk_offset..chunk_offset + copy_len]);
                buf = rest;
                offset += copy_len as u64;
                continue;
            }
            // Read a batch of pages, and decrypt them in place.
            let chunk_count =
                (chunk_offset + buf.len()).div_ceil(ENCRYPTION_CHUNK_BYTES).min(CHUNKS_PER_BATCH);
            let chunk_count = chunk_count.min((tail.complete_chunk_count() - chunk_index) as usize);
            let bytes = pages.reset_and_borrow(chunk_count * PAGE_BYTES);
            let bytes_read =
                self.file.read_at(bytes, (FIRST_CHUNK_PAGE + chunk_index) * PAGE_BYTES as u64)?;
            bytes[bytes_read..].fill(0);
            let mut chunk_offset = chunk_offset;
            let mut is_last_valid = false;
            for (page_chunk_index, page) in
                (chunk_index..).zip(bytes.as_chunks_mut::<PAGE_BYTES>().0)
            {
                let copy_len = (ENCRYPTION_CHUNK_BYTES - chunk_offset).min(buf.len());
                let (out, rest) = std::mem::take(&mut buf).split_at_mut(copy_len);
                let plaintext = decrypt_page(
                    &self.key,
                    FIRST_CHUNK_PAGE + page_chunk_index,
                    page,
                    ENCRYPTION_CHUNK_BYTES,
                );
                is_last_valid = plaintext.is_some();
                match plaintext {
                    Some(plaintext) => {
                        out.copy_from_slice(&plaintext[chunk_offset..chunk_offset + copy_len])
                    }
                    None => self.read_from_slot(page_chunk_index, out, chunk_offset)?,
                }
                buf = rest;
                chunk_offset = 0;
                offset += copy_len as u64;
            }
            if is_last_valid {
                pages.mark_cached(
                    &tail.content_id,
                    chunk_index + chunk_count as u64 - 1,
                    chunk_count - 1,
                );
            }
        }
        Ok(())
    }

    /// Reads from a version of a chunk that was synced before the chunk was complete. A power loss may have prevented
    /// the write of the complete one.
    fn read_from_slot(
        &self,
        chunk_index: u64,
        out: &mut [u8],
        chunk_offset: usize,
    ) -> io::Result<()> {
        let mut pages = read_slots(&*self.file)?;
        let mut newest: Option<(u64, Vec<u8>)> = None;
        for (slot, page) in pages.as_chunks_mut::<PAGE_BYTES>().0.iter_mut().enumerate() {
            let header = PageHeader::parse(page);
            let is_newer = newest.as_ref().is_none_or(|(version, _)| header.version > *version);
            if header.version > 0
                && header.file_size / ENCRYPTION_CHUNK_BYTES as u64 == chunk_index
                && is_newer
                && let Some(plaintext) =
                    decrypt_page(&self.key, slot_page(slot), page, header.partial_chunk_bytes())
            {
                newest = Some((header.version, plaintext.to_vec()));
            }
        }
        let plaintext = newest
            .as_ref()
            .and_then(|(_, plaintext)| plaintext.get(chunk_offset..chunk_offset + out.len()));
        let damage = DamagedChunk { offset: chunk_index * ENCRYPTION_CHUNK_BYTES as u64 };
        out.copy_from_slice(
            plaintext.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, damage))?,
        );
        Ok(())
    }

    /// Writes `bytes` at `offset`. Returns false if bytes after them would remain, which only `rewrite.rs` can do.
    pub fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<bool> {
        if bytes.is_empty() {
            return Ok(true);
        }
        let mut slots = self.slots.lock();
        let size = self.tail.load().size;
        if offset + (bytes.len() as u64) < size {
            return Ok(false);
        }
        if offset < size {
            self.truncate(&mut slots, offset)?;
        }
        self.append_zeros(&mut slots, offset)?;
        self.append(&mut slots, bytes).map(|()| true)
    }

    pub fn set_len(&self, size: u64) -> io::Result<()> {
        let mut slots = self.slots.lock();
        match size < self.tail.load().size {
            true => self.truncate(&mut slots, size),
            false => self.append_zeros(&mut slots, size),
        }
    }

    fn append_zeros(&self, slots: &mut SlotState, size: u64) -> io::Result<()> {
        static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
        loop {
            let missing_bytes = size.saturating_sub(self.tail.load().size);
            if missing_bytes == 0 {
                return Ok(());
            }
            self.append(slots, &ZEROS[..ZEROS.len().min(missing_bytes as usize)])?;
        }
    }

    fn append(&self, slots: &mut SlotState, mut bytes: &[u8]) -> io::Result<()> {
        let tail = self.tail.load_full();
        let size = tail.size + bytes.len() as u64;
        let mut chunk_index = tail.complete_chunk_count();
        if !slots.is_trimmed {
            self.truncate_pages(chunk_index)?;
            slots.is_trimmed = true;
        }
        // Write each chunk that becomes complete to its own page.
        let mut carried_bytes = &tail.partial_chunk[..];
        let header = PageHeader { version: slots.version + 1, ..PageHeader::default() };
        while carried_bytes.len() + bytes.len() >= ENCRYPTION_CHUNK_BYTES {
            slots.is_trimmed = false;
            let chunk_count = ((carried_bytes.len() + bytes.len()) / ENCRYPTION_CHUNK_BYTES)
                .min(CHUNKS_PER_BATCH);
            // The first chunk is written together with the copy of the preamble before it.
            let preamble_pages = usize::from(chunk_index == 0);
            let mut pages = vec![0; (preamble_pages + chunk_count) * PAGE_BYTES];
            if preamble_pages > 0 {
                pages[..PREAMBLE_BYTES].copy_from_slice(&self.preamble);
            }
            let first_page = FIRST_CHUNK_PAGE + chunk_index;
            let nonces = new_nonces(&*self.random, chunk_count).into_iter();
            let chunk_pages =
                pages[preamble_pages * PAGE_BYTES..].as_chunks_mut::<PAGE_BYTES>().0.iter_mut();
            for ((page, nonce), page_number) in chunk_pages.zip(nonces).zip(first_page..) {
                let plaintext =
                    &mut page[PAGE_HEADER_BYTES..PAGE_HEADER_BYTES + ENCRYPTION_CHUNK_BYTES];
                let (carried_part, new_part) = plaintext.split_at_mut(carried_bytes.len());
                carried_part.copy_from_slice(std::mem::take(&mut carried_bytes));
                let source_bytes;
                (source_bytes, bytes) = bytes.split_at(new_part.len());
                new_part.copy_from_slice(source_bytes);
                encrypt_page(&self.key, page_number, header, nonce, page, ENCRYPTION_CHUNK_BYTES);
            }
            self.file
                .write_all_at(&pages, (first_page - preamble_pages as u64) * PAGE_BYTES as u64)?;
            chunk_index += chunk_count as u64;
        }
        // Write the remaining bytes and the new length to a slot.
        let content_id = tail.content_id.clone();
        let partial_chunk = [carried_bytes, bytes].concat();
        self.store_tail(slots, FileTail { content_id, size, partial_chunk })?;
        slots.is_trimmed = true;
        Ok(())
    }

    /// Writes the end of the file to a free slot, and shows it to readers.
    fn store_tail(&self, slots: &mut SlotState, tail: FileTail) -> io::Result<()> {
        let slot = match slots.find_free() {
            Some(slot) => slot,
            None => {
                // This only happens after several crashes without a sync in between.
                self.file.sync_data()?;
                let current = *slots;
                slots.mark_synced(&current);
                slots.find_free().expect("one slot is needed")
            }
        };
        let mut page = vec![0; PAGE_BYTES];
        page[PAGE_HEADER_BYTES..PAGE_HEADER_BYTES + tail.partial_chunk.len()]
            .copy_from_slice(&tail.partial_chunk);
        let header = PageHeader {
            version: slots.version + 1,
            file_size: tail.size,
            pinned_slots: slots.pinned_slots,
        };
        let nonce = new_nonce(&*self.random);
        encrypt_page(
            &self.key,
            slot_page(slot),
            header,
            nonce,
            &mut page,
            tail.partial_chunk.len(),
        );
        self.file.write_all_at(&page, slot_page(slot) * PAGE_BYTES as u64)?;
        slots.version = header.version;
        slots.newest_slot = Some(slot);
        self.tail.store(Arc::new(tail));
        Ok(())
    }

    /// Makes the file end at `size`.
    fn truncate(&self, slots: &mut SlotState, size: u64) -> io::Result<()> {
        let mut partial_chunk = vec![0; (size % ENCRYPTION_CHUNK_BYTES as u64) as usize];
        let tail = self.tail.load_full();
        let chunk_start = size - partial_chunk.len() as u64;
        let mut pages = PageBuffer::default();
        self.read_chunks(&tail, &mut partial_chunk, chunk_start, &mut pages)?;
        let was_complete = size / (ENCRYPTION_CHUNK_BYTES as u64) < tail.complete_chunk_count()
            && !partial_chunk.is_empty();
        let tail = FileTail { content_id: ContentId::default(), size, partial_chunk };
        let chunk_count = tail.complete_chunk_count();
        self.store_tail(slots, tail)?;
        if was_complete {
            // The chunk is in a slot now. This must be durable before its own page is removed.
            self.file.sync_data()?;
            let current = *slots;
            slots.mark_synced(&current);
        }
        slots.is_trimmed = false;
        self.truncate_pages(chunk_count)?;
        slots.is_trimmed = true;
        Ok(())
    }

    /// Removes the pages after the first `chunk_count` chunks.
    fn truncate_pages(&self, chunk_count: u64) -> io::Result<()> {
        let end = (FIRST_CHUNK_PAGE + chunk_count) * PAGE_BYTES as u64;
        match self.file.size()? > end {
            true => self.file.set_len(end),
            false => Ok(()),
        }
    }

    pub fn sync_data(&self) -> io::Result<()> {
        let _guard = self.sync_lock.lock();
        let state_at_sync = {
            let mut slots = self.slots.lock();
            // Later writes must keep this slot until the sync has ended.
            slots.pinned_slots |= slots.newest_slot.map_or(0, SlotState::slot_mask);
            *slots
        };
        self.file.sync_data()?;
        self.slots.lock().mark_synced(&state_at_sync);
        Ok(())
    }

    pub fn drop_cache(&self) {
        self.file.drop_cache();
    }
}

/// The page of a slot.
fn slot_page(slot: usize) -> u64 {
    FIRST_SLOT_PAGE + slot as u64
}

fn read_slots(file: &dyn VfsFile) -> io::Result<Vec<u8>> {
    let mut pages = vec![0; SLOT_COUNT * PAGE_BYTES];
    file.read_at(&mut pages, FIRST_SLOT_PAGE * PAGE_BYTES as u64)?;
    Ok(pages)
}

/// Finds the newest valid slot. A new file has none.
fn load_newest_slot(file: &dyn VfsFile, key: &DataKey) -> io::Result<(SlotState, FileTail)> {
    let mut pages = read_slots(file)?;
    let mut pages: Vec<(usize, &mut [u8])> = pages
        .as_chunks_mut::<PAGE_BYTES>()
        .0
        .iter_mut()
        .map(|page| page.as_mut_slice())
        .enumerate()
        .collect();
    pages
        .size_optimized_sort_by_key(|(_, page)| std::cmp::Reverse(PageHeader::parse(page).version));
    for (slot, page) in pages {
        let header = PageHeader::parse(page);
        if header.version > 0
            && let Some(plaintext) =
                decrypt_page(key, slot_page(slot), page, header.partial_chunk_bytes())
        {
            let content_id = ContentId::default();
            let tail =
                FileTail { content_id, size: header.file_size, partial_chunk: plaintext.to_vec() };
            let pinned_slots = header.pinned_slots | SlotState::slot_mask(slot);
            let version = header.version;
            let newest_slot = Some(slot);
            let slots = SlotState { version, newest_slot, pinned_slots, ..SlotState::default() };
            return Ok((slots, tail));
        }
    }
    Ok((SlotState::default(), FileTail::default()))
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
