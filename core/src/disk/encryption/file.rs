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

use super::folder::FolderKeys;
use super::key::{DataKey, new_nonce, new_nonces};
use super::page::{
    CHUNK_BYTES, ContentId, HEAD_BYTES, PAGE_BYTES, PageHead, Pages, decrypt, encrypt,
};
use super::preamble::{self, PREAMBLE_BYTES};
use crate::disk::VfsFile;
use crate::disk::header::{FileHeader, FileKind};
use crate::host::Random;
use crate::host::sync::{ArcSwap, Mutex};
use crate::sorting::ColdSort;

/// Up to three slots can be needed at the same time.
const SLOTS: usize = 4;
pub(super) const FIRST_SLOT: u64 = 1;
/// The page with the copy of the preamble. Files without a complete chunk do not have it.
pub(super) const COPY_PAGE: u64 = FIRST_SLOT + SLOTS as u64;
pub(super) const FIRST_CHUNK: u64 = COPY_PAGE + 1;
/// Chunks that are encrypted or decrypted together. They fit in the processor's cache.
const CHUNKS_AT_ONCE: usize = 32;

thread_local! {
    /// The pages that the thread has read last. They stay in the processor's cache.
    static PAGES: Cell<Pages> = const { Cell::new(Pages::new()) };
}

/// The chunk that begins here was changed or is missing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Damage {
    pub offset: u64,
}

impl std::fmt::Display for Damage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the encrypted data at byte {} was changed or is missing", self.offset)
    }
}

impl std::error::Error for Damage {}

/// The end of the file.
#[derive(Clone, Debug, Default)]
struct Tail {
    /// Identifies the content for the decrypted chunk that each thread caches. An append keeps it,
    /// and a truncation replaces it.
    content: ContentId,
    /// The length of the plain text in bytes.
    size: u64,
    /// The incomplete last chunk.
    rest: Vec<u8>,
}

impl Tail {
    /// The number of complete chunks.
    fn chunks(&self) -> u64 {
        self.size / CHUNK_BYTES as u64
    }
}

/// The state of the slots.
#[derive(Clone, Copy, Debug, Default)]
struct Slots {
    /// The version in the newest slot.
    version: u64,
    /// The index of the slot that was written last. `None` in a new file.
    newest: Option<usize>,
    /// The last version that this process has synced.
    durable: u64,
    /// A bit for each slot that may contain the last durable version, and must not be overwritten.
    needed: u8,
    /// Whether no page follows the complete chunks. A failed or interrupted write can leave pages there.
    is_cut: bool,
}

impl Slots {
    fn bit(slot: usize) -> u8 {
        1 << slot
    }

    /// A slot that can be overwritten. If possible, the newest one stays for readers in other processes.
    fn free(&self) -> Option<usize> {
        let free = || (0..SLOTS).filter(|slot| self.needed & Self::bit(*slot) == 0);
        free().find(|slot| Some(*slot) != self.newest).or_else(|| free().next())
    }

    /// Records the end of a sync. `at_sync` is the state at its start, whose newest version is durable now.
    fn synced(&mut self, then: &Slots) {
        if let Some(newest) = then.newest.filter(|_| then.version >= self.durable) {
            self.durable = then.version;
            self.needed = Self::bit(newest);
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
    is_owned: bool,
    /// Replaced only under the lock of `slots`. Readers load it without a lock.
    tail: ArcSwap<Tail>,
    /// Locked by every change of the file.
    slots: Mutex<Slots>,
    /// Locked by each sync.
    syncing: Mutex<()>,
}

impl EncryptedFile {
    /// Initialises an empty file as an encrypted one.
    pub fn create(
        file: Arc<dyn VfsFile>,
        folder: &FolderKeys,
        random: Arc<dyn Random>,
        is_owned: bool,
    ) -> io::Result<Self> {
        let header = FileHeader { kind: FileKind::Encrypted, owner: folder.id, number: 0 };
        let (key, preamble) = preamble::create(&header, folder, &*random);
        file.write_all_at(&preamble, 0)?;
        let end = (Slots { is_cut: true, ..Slots::default() }, Tail::default());
        Ok(Self::ending(file, key, preamble, random, is_owned, end))
    }

    /// Opens a file with this preamble and key.
    pub fn open(
        file: Arc<dyn VfsFile>,
        key: DataKey,
        preamble: [u8; PREAMBLE_BYTES],
        random: Arc<dyn Random>,
        is_owned: bool,
    ) -> io::Result<Self> {
        let end = load_newest(&*file, &key)?;
        Ok(Self::ending(file, key, preamble, random, is_owned, end))
    }

    fn ending(
        file: Arc<dyn VfsFile>,
        key: DataKey,
        preamble: [u8; PREAMBLE_BYTES],
        random: Arc<dyn Random>,
        is_owned: bool,
        (slots, tail): (Slots, Tail),
    ) -> Self {
        let tail = ArcSwap::from_pointee(tail);
        let slots = Mutex::new(slots);
        let syncing = Mutex::default();
        EncryptedFile { file, key, preamble, random, is_owned, tail, slots, syncing }
    }

    /// The number of the folder key that encrypts the key of this file.
    pub fn key_number(&self) -> Option<u32> {
        preamble::key_number(&self.preamble)
    }

    pub fn key(&self) -> &DataKey {
        &self.key
    }

    /// The version of the newest valid slot.
    pub fn version(&self) -> u64 {
        self.slots.lock().version
    }

    pub fn size(&self) -> io::Result<u64> {
        if !self.is_owned {
            self.look_again()?;
        }
        Ok(self.tail.load().size)
    }

    /// Reads the end of the file again, which another process may have moved.
    pub fn look_again(&self) -> io::Result<()> {
        let mut slots = self.slots.lock();
        let (found, tail) = load_newest(&*self.file, &self.key)?;
        if found.version != slots.version {
            *slots = found;
            self.tail.store(Arc::new(tail));
        }
        Ok(())
    }

    pub fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut tail = self.tail.load_full();
        if !self.is_owned && offset.saturating_add(buf.len() as u64) > tail.size {
            self.look_again()?;
            tail = self.tail.load_full();
        }
        let left = usize::try_from(tail.size.saturating_sub(offset)).unwrap_or(usize::MAX);
        let wanted = buf.len().min(left);
        let mut pages = PAGES.take();
        let read = self.read_chunks(&tail, &mut buf[..wanted], offset, &mut pages);
        PAGES.set(pages);
        read.map(|()| wanted)
    }

    fn read_chunks(
        &self,
        tail: &Tail,
        mut buf: &mut [u8],
        mut offset: u64,
        pages: &mut Pages,
    ) -> io::Result<()> {
        while !buf.is_empty() {
            let chunk = offset / CHUNK_BYTES as u64;
            let within = (offset % CHUNK_BYTES as u64) as usize;
            // The incomplete last chunk is in memory.
            if chunk == tail.chunks() {
                buf.copy_from_slice(&tail.rest[within..within + buf.len()]);
                return Ok(());
            }
            // This thread may have decrypted the chunk in its previous read.
            if let Some(text) = pages.last_text(&tail.content, chunk) {
                let taken = (CHUNK_BYTES - within).min(buf.len());
                let (out, rest) = std::mem::take(&mut buf).split_at_mut(taken);
                out.copy_from_slice(&text[within..within + taken]);
                buf = rest;
                offset += taken as u64;
                continue;
            }
            // Read a batch of pages, and decrypt them in place.
            let count = (within + buf.len()).div_ceil(CHUNK_BYTES).min(CHUNKS_AT_ONCE);
            let count = count.min((tail.chunks() - chunk) as usize);
            let bytes = pages.overwrite(count * PAGE_BYTES);
            let found = self.file.read_at(bytes, (FIRST_CHUNK + chunk) * PAGE_BYTES as u64)?;
            bytes[found..].fill(0);
            let mut within = within;
            let mut is_last_valid = false;
            for (number, page) in (chunk..).zip(bytes.chunks_exact_mut(PAGE_BYTES)) {
                let taken = (CHUNK_BYTES - within).min(buf.len());
                let (out, rest) = std::mem::take(&mut buf).split_at_mut(taken);
                let text = decrypt(&self.key, FIRST_CHUNK + number, page, CHUNK_BYTES);
                is_last_valid = text.is_some();
                match text {
                    Some(text) => out.copy_from_slice(&text[within..within + taken]),
                    None => self.read_earlier(number, out, within)?,
                }
                buf = rest;
                within = 0;
                offset += taken as u64;
            }
            if is_last_valid {
                pages.keep(&tail.content, chunk + count as u64 - 1, count - 1);
            }
        }
        Ok(())
    }

    /// Reads from a version of a chunk that was synced before the chunk was complete. A power loss may have prevented
    /// the write of the complete one.
    fn read_earlier(&self, chunk: u64, out: &mut [u8], within: usize) -> io::Result<()> {
        let mut pages = read_slots(&*self.file)?;
        let mut found: Option<(u64, Vec<u8>)> = None;
        for (slot, page) in pages.chunks_exact_mut(PAGE_BYTES).enumerate() {
            let head = PageHead::of(page);
            let is_newer = found.as_ref().is_none_or(|(version, _)| head.version > *version);
            if head.version > 0
                && head.size / CHUNK_BYTES as u64 == chunk
                && is_newer
                && let Some(text) = decrypt(&self.key, slot_page(slot), page, head.rest_bytes())
            {
                found = Some((head.version, text.to_vec()));
            }
        }
        let text = found.as_ref().and_then(|(_, text)| text.get(within..within + out.len()));
        let damage = Damage { offset: chunk * CHUNK_BYTES as u64 };
        out.copy_from_slice(
            text.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, damage))?,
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
            self.cut(&mut slots, offset)?;
        }
        self.append_zeros(&mut slots, offset)?;
        self.append(&mut slots, bytes).map(|()| true)
    }

    pub fn set_len(&self, size: u64) -> io::Result<()> {
        let mut slots = self.slots.lock();
        match size < self.tail.load().size {
            true => self.cut(&mut slots, size),
            false => self.append_zeros(&mut slots, size),
        }
    }

    fn append_zeros(&self, slots: &mut Slots, size: u64) -> io::Result<()> {
        static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
        loop {
            let missing = size.saturating_sub(self.tail.load().size);
            if missing == 0 {
                return Ok(());
            }
            self.append(slots, &ZEROS[..ZEROS.len().min(missing as usize)])?;
        }
    }

    fn append(&self, slots: &mut Slots, mut bytes: &[u8]) -> io::Result<()> {
        let tail = self.tail.load_full();
        let size = tail.size + bytes.len() as u64;
        let mut chunk = tail.chunks();
        if !slots.is_cut {
            self.cut_pages(chunk)?;
            slots.is_cut = true;
        }
        // Write each chunk that becomes complete to its own page.
        let mut begun = &tail.rest[..];
        let head = PageHead { version: slots.version + 1, ..PageHead::default() };
        while begun.len() + bytes.len() >= CHUNK_BYTES {
            slots.is_cut = false;
            let count = ((begun.len() + bytes.len()) / CHUNK_BYTES).min(CHUNKS_AT_ONCE);
            // The first chunk is written together with the copy of the preamble before it.
            let before = usize::from(chunk == 0);
            let mut pages = vec![0; (before + count) * PAGE_BYTES];
            if before > 0 {
                pages[..PREAMBLE_BYTES].copy_from_slice(&self.preamble);
            }
            let first = FIRST_CHUNK + chunk;
            let nonces = new_nonces(&*self.random, count).into_iter();
            let each = pages[before * PAGE_BYTES..].chunks_exact_mut(PAGE_BYTES);
            for ((page, nonce), number) in each.zip(nonces).zip(first..) {
                let text = &mut page[HEAD_BYTES..HEAD_BYTES + CHUNK_BYTES];
                let (start, rest) = text.split_at_mut(begun.len());
                start.copy_from_slice(std::mem::take(&mut begun));
                let taken;
                (taken, bytes) = bytes.split_at(rest.len());
                rest.copy_from_slice(taken);
                encrypt(&self.key, number, head, nonce, page, CHUNK_BYTES);
            }
            self.file.write_all_at(&pages, (first - before as u64) * PAGE_BYTES as u64)?;
            chunk += count as u64;
        }
        // Write the remaining bytes and the new length to a slot.
        let content = tail.content.clone();
        let rest = [begun, bytes].concat();
        self.store_tail(slots, Tail { content, size, rest })?;
        slots.is_cut = true;
        Ok(())
    }

    /// Writes the end of the file to a free slot, and shows it to readers.
    fn store_tail(&self, slots: &mut Slots, tail: Tail) -> io::Result<()> {
        let slot = match slots.free() {
            Some(slot) => slot,
            None => {
                // This only happens after several crashes without a sync in between.
                self.file.sync_data()?;
                let now = *slots;
                slots.synced(&now);
                slots.free().expect("one slot is needed")
            }
        };
        let mut page = vec![0; PAGE_BYTES];
        page[HEAD_BYTES..HEAD_BYTES + tail.rest.len()].copy_from_slice(&tail.rest);
        let head = PageHead { version: slots.version + 1, size: tail.size, needed: slots.needed };
        let nonce = new_nonce(&*self.random);
        encrypt(&self.key, slot_page(slot), head, nonce, &mut page, tail.rest.len());
        self.file.write_all_at(&page, slot_page(slot) * PAGE_BYTES as u64)?;
        slots.version = head.version;
        slots.newest = Some(slot);
        self.tail.store(Arc::new(tail));
        Ok(())
    }

    /// Makes the file end at `size`.
    fn cut(&self, slots: &mut Slots, size: u64) -> io::Result<()> {
        let mut rest = vec![0; (size % CHUNK_BYTES as u64) as usize];
        let tail = self.tail.load_full();
        let from = size - rest.len() as u64;
        let mut pages = Pages::default();
        self.read_chunks(&tail, &mut rest, from, &mut pages)?;
        let was_complete = size / (CHUNK_BYTES as u64) < tail.chunks() && !rest.is_empty();
        let tail = Tail { content: ContentId::default(), size, rest };
        let chunks = tail.chunks();
        self.store_tail(slots, tail)?;
        if was_complete {
            // The chunk is in a slot now. This must be durable before its own page is removed.
            self.file.sync_data()?;
            let now = *slots;
            slots.synced(&now);
        }
        slots.is_cut = false;
        self.cut_pages(chunks)?;
        slots.is_cut = true;
        Ok(())
    }

    /// Removes the pages after the first `chunks` chunks.
    fn cut_pages(&self, chunks: u64) -> io::Result<()> {
        let end = (FIRST_CHUNK + chunks) * PAGE_BYTES as u64;
        match self.file.size()? > end {
            true => self.file.set_len(end),
            false => Ok(()),
        }
    }

    pub fn sync_data(&self) -> io::Result<()> {
        let _turn = self.syncing.lock();
        let then = {
            let mut slots = self.slots.lock();
            // Later writes must keep this slot until the sync has ended.
            slots.needed |= slots.newest.map_or(0, Slots::bit);
            *slots
        };
        self.file.sync_data()?;
        self.slots.lock().synced(&then);
        Ok(())
    }

    pub fn drop_cache(&self) {
        self.file.drop_cache();
    }
}

/// The page of a slot.
fn slot_page(slot: usize) -> u64 {
    FIRST_SLOT + slot as u64
}

fn read_slots(file: &dyn VfsFile) -> io::Result<Vec<u8>> {
    let mut pages = vec![0; SLOTS * PAGE_BYTES];
    file.read_at(&mut pages, FIRST_SLOT * PAGE_BYTES as u64)?;
    Ok(pages)
}

/// Finds the newest valid slot. A new file has none.
fn load_newest(file: &dyn VfsFile, key: &DataKey) -> io::Result<(Slots, Tail)> {
    let mut pages = read_slots(file)?;
    let mut pages: Vec<(usize, &mut [u8])> =
        pages.chunks_exact_mut(PAGE_BYTES).enumerate().collect();
    pages.cold_sort_by_key(|(_, page)| std::cmp::Reverse(PageHead::of(page).version));
    for (slot, page) in pages {
        let head = PageHead::of(page);
        if head.version > 0
            && let Some(rest) = decrypt(key, slot_page(slot), page, head.rest_bytes())
        {
            let content = ContentId::default();
            let tail = Tail { content, size: head.size, rest: rest.to_vec() };
            let needed = head.needed | Slots::bit(slot);
            let version = head.version;
            let newest = Some(slot);
            let slots = Slots { version, newest, needed, ..Slots::default() };
            return Ok((slots, tail));
        }
    }
    Ok((Slots::default(), Tail::default()))
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
