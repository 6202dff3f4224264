//! Collects the nonces of everything that an encrypted database writes, and checks that none repeats, also after
//! crashes.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::*;
use crate::disk::{DirEntry, FileAccess, Vfs, VfsFile, VfsLock};
use crate::host::locks::Mutex;

// The byte offsets in this file are those of `docs/internals/format/encryption.md`. A *slot* is a page with
// the length of a file and its last chunk.
const PAGE_BYTES: usize = 4096;

/// Maps each nonce to the tag of the chunk that it encrypted. A chunk copied to another file has the same tag.
type NonceTags = Arc<Mutex<HashMap<Vec<u8>, Vec<u8>>>>;

fn record_nonce(nonces: &NonceTags, nonce: &[u8], tag: &[u8]) {
    let previous_tag = nonces.lock().insert(nonce.to_owned(), tag.to_owned());
    assert!(
        previous_tag.is_none_or(|previous_tag| previous_tag == tag),
        "a nonce has encrypted two pieces"
    );
}

/// Records the nonce of a wrapped key after a file header.
fn record_key_nonce(nonces: &NonceTags, bytes: &[u8]) {
    record_nonce(nonces, &bytes[64..76], &bytes[108..124]);
}

/// Records the nonces of the pages of an encrypted file.
fn record_page_nonces(nonces: &NonceTags, bytes: &[u8]) {
    for page in bytes.chunks(PAGE_BYTES) {
        if page.starts_with(b"BLOCKDB\0") {
            record_key_nonce(nonces, page);
        } else if page[..12] != [0; 12] {
            let size = u64::from_le_bytes(page[20..28].try_into().unwrap()) as usize;
            let end = 32 + if size == 0 { 4048 } else { size % 4048 };
            // An empty slot has no length either, and nothing after its tag.
            let is_slot = size > 0 || page[48..].iter().all(|byte| *byte == 0);
            let end = if is_slot { 32 + size % 4048 } else { end };
            record_nonce(nonces, &page[..12], &page[end..end + 16]);
        }
    }
}

/// Records the nonces of the frames in a write to the log.
fn record_frame_nonces(nonces: &NonceTags, mut bytes: &[u8]) {
    if bytes.starts_with(b"BLOCKDB\0") {
        record_key_nonce(nonces, bytes);
        return;
    }
    while bytes.len() >= 64 && bytes[20] != 0 {
        let payload_bytes = u32::from_le_bytes(bytes[4..8].try_into().unwrap()) as usize;
        let end = 64 + usize::from(bytes[22]) + payload_bytes;
        if bytes[23] == 1 {
            record_nonce(nonces, &bytes[end - 12..end], &bytes[end - 28..end - 12]);
        }
        bytes = &bytes[end.next_multiple_of(8)..];
    }
}

#[derive(Debug)]
struct RecordingVfs {
    disk: SimDisk,
    nonces: NonceTags,
}

#[derive(Debug)]
struct RecordingFile {
    file: Arc<dyn VfsFile>,
    path: PathBuf,
    nonces: NonceTags,
}

impl RecordingVfs {
    fn wrap_file(&self, path: &Path, file: Arc<dyn VfsFile>) -> Arc<dyn VfsFile> {
        Arc::new(RecordingFile { file, path: path.to_owned(), nonces: self.nonces.clone() })
    }
}

impl Vfs for RecordingVfs {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }
    fn open(&self, path: &Path, access: FileAccess) -> io::Result<Arc<dyn VfsFile>> {
        Ok(self.wrap_file(path, self.disk.open(path, access)?))
    }
    fn create(&self, path: &Path, private: bool) -> io::Result<Arc<dyn VfsFile>> {
        Ok(self.wrap_file(path, self.disk.create(path, private)?))
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn unlink(&self, path: &Path) -> io::Result<()> {
        self.disk.unlink(path)
    }
    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(path)
    }
    fn lock(&self, path: &Path, owner: &str) -> io::Result<Box<dyn VfsLock>> {
        self.disk.lock(path, owner)
    }
    fn is_locked(&self, path: &Path) -> io::Result<bool> {
        self.disk.is_locked(path)
    }
    fn free_bytes(&self, path: &Path) -> io::Result<Option<u64>> {
        self.disk.free_bytes(path)
    }
}

impl VfsFile for RecordingFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let is_in_folder = |folder: &str| self.path.starts_with(Path::new("db").join(folder));
        if is_in_folder("log") {
            record_frame_nonces(&self.nonces, buf);
        } else if is_in_folder("shard") || is_in_folder("collections") {
            record_page_nonces(&self.nonces, buf);
        }
        self.file.write_all_at(buf, offset)
    }
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }
    fn set_len(&self, size: u64) -> io::Result<()> {
        self.file.set_len(size)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[test]
fn no_nonce_repeats_in_a_database_that_crashes_again_and_again() {
    let mut disk = SimDisk::new();
    let key = new_master_key();
    let nonces = NonceTags::default();
    for run in 0..6 {
        let vfs = RecordingVfs { disk: disk.clone(), nonces: nonces.clone() };
        let host = Host { vfs: Arc::new(vfs), ..simulated_host(&disk, run) };
        let db = Options::new().host(host).master_key(key.clone()).open("db").unwrap();
        let first_key = run as u32 * 100;
        insert_records(&db, first_key..first_key + 30);
        db.rotate_memtable("default").unwrap();
        db.run_background().unwrap();
        insert_records(&db, first_key + 30..first_key + 40);
        db.make_restart_point().unwrap();
        insert_records(&db, first_key + 40..first_key + 50);
        assert_intact(&db, 50 * (run + 1));
        disk = disk.crash_image(CrashMode::WITH_RELIABLE_SYNC[run as usize % 4], run);
    }
    let count = nonces.lock().len();
    assert!(count > 500, "{count} nonces");
}
