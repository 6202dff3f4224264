//! Read access to a ledger: its files, the current view of them, and the block cache. `read/locate.rs` finds the
//! position of a block, and `files/frames.rs` reads its leaves. Readers never block: they load one immutable [`View`]
//! and use it. Operations that change the files (append, truncate, extend, purge) hold the appender's mutex and
//! publish a new view at the end. Files are only read when needed. [`Appender`], [`MerkleTree`], [`ArchivedSegments`]
//! and the types in `write/` and `erasure/` borrow [`LedgerFiles`].

mod frames;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::LedgerOptions;
use super::archive::{ArchivedSegments, Stubs};
use super::erasure::hidden::Hidden;
use super::format::block::BlockHead;
use super::format::footer::Wanted;
use super::format::leaf::Slot;
use super::position::LedgerPosition;
use super::read::locate::BlockAddress;
use super::read::window::Window;
use super::tree::levels::FileHeaders;
use super::tree::tiles::{MerkleTree, tile_name};
use super::view::View;
use super::write::append::Appender;
use crate::disk::compression::Compression;
use crate::disk::found::found;
use crate::disk::pool::FilePool;
use crate::disk::{Access, DirEntry, VfsFile};
use crate::error::{Code, Error, Result, Storage};
use crate::host::quick;
use crate::host::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use crate::host::sync::{ArcSwap, Mutex, MutexGuard};
use crate::lsm::cache::{BlockCache, Kind};

/// Number of files in [`Store::files`]. With fewer, random reads of two gigabytes would search the pool for most
/// files.
const FILES_MAX: usize = 128;

/// A segment file that was read recently. The pool may have closed it since.
#[derive(Debug)]
struct SegmentFile {
    /// The id of the segment in the block cache.
    id: u64,
    /// Kept so that a read need not build the path again.
    path: Arc<Path>,
    /// A weak reference, so that the pool can still close the file.
    file: Weak<dyn VfsFile>,
}

/// The files of one ledger.
#[derive(Debug)]
pub(super) struct Store {
    /// The open files, shared with other collections.
    pool: Arc<FilePool>,
    /// The block cache, shared with other collections.
    cache: Arc<BlockCache>,
    /// The folder of the collection, which has the segments.
    dir: PathBuf,
    /// The id of the collection, which is part of every leaf.
    collection: [u8; 16],
    /// The options at the time of opening. The field `compression` overrides theirs.
    options: LedgerOptions,
    /// The number of the `Compression` for new frames. It is atomic because the setting can change
    /// while blocks are sealed.
    compression: AtomicU8,
    /// Only `publish` replaces it, under the lock of `appender`. Readers load it without a lock.
    view: ArcSwap<View>,
    /// The epoch of the view. It is set after the view, and costs less to read.
    epoch: AtomicU64,
    /// The cache id of the newest records of keys. Each epoch has another one.
    rows_id: AtomicU64,
    /// Erased records whose documents are still in the files.
    pub hidden: Hidden,
    /// The cache id of tile hashes.
    tiles_file_id: AtomicU64,
    /// Makes and checks the headers of segment and tile files.
    pub headers: FileHeaders,
    /// The segment files that were read last.
    files: Mutex<Vec<SegmentFile>>,
    /// Serializes the changes of files and the publication of views. It is locked after
    /// `Ledger::sealer` and `rewrite_lock`.
    appender: Mutex<Appender>,
    /// Locked by a purge or an erasure from the replacement of a file until the view of the new file is published.
    pub replacing: Mutex<()>,
    /// Locked by a purge, and by an erasure for each segment, because both write the same new file. Lock it before
    /// the appender.
    pub rewriting: Mutex<()>,
    /// The state of the archived segments in memory.
    stubs: Stubs,
}

impl Store {
    pub fn new(
        pool: Arc<FilePool>,
        cache: Arc<BlockCache>,
        dir: PathBuf,
        collection: [u8; 16],
        options: LedgerOptions,
        position: LedgerPosition,
    ) -> Store {
        let view = View::at(position, &cache, 0);
        let epoch = AtomicU64::new(view.epoch);
        let rows_id = AtomicU64::new(cache.new_file_id(Kind::Records));
        let tiles_file_id = AtomicU64::new(cache.new_file_id(Kind::Tiles));
        let view = ArcSwap::from_pointee(view);
        let appender = Mutex::default();
        let compression = AtomicU8::new(options.compression as u8);
        Store {
            pool,
            cache,
            dir,
            collection,
            options,
            compression,
            view,
            epoch,
            rows_id,
            hidden: Hidden::default(),
            tiles_file_id,
            headers: FileHeaders::new(collection),
            files: Mutex::default(),
            appender,
            replacing: Mutex::default(),
            rewriting: Mutex::default(),
            stubs: Stubs::default(),
        }
    }

    pub fn pool(&self) -> &FilePool {
        &self.pool
    }

    pub fn cache(&self) -> &BlockCache {
        &self.cache
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn tiles_dir(&self) -> PathBuf {
        self.dir.join("tiles")
    }

    pub fn collection(&self) -> [u8; 16] {
        self.collection
    }

    pub fn tree(&self) -> MerkleTree<'_> {
        MerkleTree::new(self, &self.tiles_file_id)
    }

    pub fn archived(&self) -> ArchivedSegments<'_> {
        ArchivedSegments::new(self, &self.stubs)
    }

    /// The current options.
    pub fn options(&self) -> LedgerOptions {
        let number = self.compression.load(Ordering::Relaxed);
        let compression = Compression::from_number(number).unwrap_or(self.options.compression);
        LedgerOptions { compression, ..self.options.clone() }
    }

    /// Sets the compression of new frames.
    pub fn set_compression(&self, compression: Compression) {
        self.compression.store(compression as u8, Ordering::Relaxed);
    }

    /// The mutex for all operations that change files or publish views.
    pub fn lock(&self) -> MutexGuard<'_, Appender> {
        self.appender.lock()
    }

    /// The current view. Its tail may not be indexed yet.
    pub fn current(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Publishes `view`. The caller must hold the appender.
    pub fn publish(&self, view: View, _appender: &mut Appender) {
        let epoch = view.epoch;
        let before = self.epoch();
        assert!(epoch == before || epoch == before + 1, "a view follows from the current one");
        assert_eq!(view.segment_count(), view.end.segment, "a view ends in its last segment");
        self.view.store(Arc::new(view));
        if epoch != before {
            self.rows_id.store(self.cache.new_file_id(Kind::Records), Ordering::Release);
            self.epoch.store(epoch, Ordering::Release);
        }
    }

    /// The epoch of the current view.
    #[inline]
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// The cache id of the newest records of keys in the current files.
    pub fn rows_id(&self) -> u64 {
        self.rows_id.load(Ordering::Acquire)
    }

    /// Starts again at `position` and discards all cached knowledge of the files.
    pub fn restart(&self, position: LedgerPosition, appender: &mut Appender) {
        let epoch = self.current().epoch + 1;
        self.tree().forget_cached();
        self.publish(View::at(position, &self.cache, epoch), appender);
    }

    /// Discards the loaded indexes of the segments.
    pub fn forget_indexes(&self, appender: &mut Appender) {
        let mut view = View::clone(&self.current());
        view.forget_indexes();
        self.publish(view, appender);
    }

    pub fn segment_path(&self, number: u32) -> PathBuf {
        self.dir.join(format!("blockchain_{number:06}.dat"))
    }

    /// The temporary file that replaces segment `number`. The next open removes one that is left.
    pub fn temporary_path(&self, number: u32) -> PathBuf {
        self.dir.join(format!("blockchain_{number:06}.dat.tmp"))
    }

    /// Path of the file of `level`.
    pub fn tile_path(&self, level: u8) -> PathBuf {
        self.tiles_dir().join(tile_name(level))
    }

    /// The entries of `dir`.
    pub fn list(&self, dir: &Path) -> Result<Vec<DirEntry>> {
        self.pool().vfs().list(dir).during("list", dir)
    }

    /// The names of the files in `dir`.
    pub fn names(&self, dir: &Path) -> Result<Vec<String>> {
        let files = self.list(dir)?.into_iter().filter(|entry| !entry.is_dir);
        Ok(files.map(|entry| entry.name).collect())
    }

    /// Syncs a folder.
    pub fn sync_dir(&self, dir: &Path) -> Result<()> {
        self.pool().vfs().sync_dir(dir).during("sync", dir)
    }

    /// Creates a file that begins with `header`. It replaces a leftover file of this name.
    pub fn new_file(&self, path: &Path, header: &[u8]) -> Result<Arc<dyn VfsFile>> {
        let create = || {
            found(self.pool().vfs().unlink(path))?;
            let file = self.pool().vfs().create(path, false)?;
            file.write_all_at(header, 0).map(|()| file)
        };
        create().during("write", path)
    }

    /// Gives the file of a rewritten segment the name of the old one.
    pub fn rename_segment(&self, from: &Path, number: u32) -> Result<()> {
        let path = self.segment_path(number);
        // A reader may open the old file again between the first `forget` and the rename. The
        // second `forget` closes that handle.
        self.pool().forget(&path);
        self.pool().vfs().rename(from, &path).during("rename", &path)?;
        self.pool().forget(&path);
        Ok(())
    }

    /// Opens a file for reading. A missing file is `corrupt`. A stub is read as the segment that it replaces.
    pub fn existing(&self, path: &Path) -> Result<Arc<dyn VfsFile>> {
        let file =
            self.pool.get_with(path, Access::Read, |file| self.archived().through_stub(path, file));
        file.map_err(|error| match error.is_not_found() {
            true => Error::corrupt(path, 0, "the file is missing"),
            false => error,
        })
    }

    /// The open file of a segment, and its path. A lookup in the pool has to build and hash the path, so this tries
    /// `recent_files` first.
    pub fn segment_file(&self, place: BlockAddress) -> Result<(Arc<dyn VfsFile>, Arc<Path>)> {
        {
            let files = self.files.lock();
            let known = files.iter().find(|known| known.id == place.file_id);
            if let Some(known) = known
                && let Some(file) = known.file.upgrade()
            {
                return Ok((file, known.path.clone()));
            }
        }
        let path: Arc<Path> = self.segment_path(place.number).into();
        let file = self.existing(&path)?;
        let opened =
            SegmentFile { id: place.file_id, path: path.clone(), file: Arc::downgrade(&file) };
        let mut files = self.files.lock();
        files.retain(|known| known.id != place.file_id && known.file.strong_count() > 0);
        if files.len() == FILES_MAX {
            files.remove(0);
        }
        files.push(opened);
        Ok((file, path))
    }

    /// A window on segment `number`, whose file header has been checked.
    pub fn window(&self, number: u32, read_bytes: usize) -> Result<Window> {
        let path = self.segment_path(number);
        let file = self.existing(&path)?;
        let mut window = Window::new(file, path, read_bytes)?;
        self.headers.check_segment(number, &mut window)?;
        Ok(window)
    }

    /// The current view with the index of the tail.
    pub fn loaded(&self) -> Result<Arc<View>> {
        loop {
            let view = self.current();
            if view.is_loaded() {
                return Ok(view);
            }
            // This reads many block heads, and a writer can hold the lock while it waits for the disk.
            quick::check()?;
            self.load_tail(&mut self.lock())?;
        }
    }

    /// The head of the block `target`; `None` after the end.
    pub fn block(&self, wanted: Wanted) -> Result<Option<BlockHead>> {
        self.retrying(|view| {
            let beyond = match wanted {
                Wanted::Seq(seq) => seq >= view.end.end_seq,
                Wanted::Block(id) => id >= view.end.blocks,
            };
            if beyond {
                return Ok(None);
            }
            self.find(view, wanted).map(|(head, _)| Some(head))
        })
    }

    /// Runs `read` on a loaded view. Repeats it if it failed because a purge or an erasure had replaced
    /// files.
    pub fn retrying<T>(&self, read: impl Fn(&View) -> Result<T>) -> Result<T> {
        loop {
            let view = self.view.load();
            if !view.is_loaded() {
                drop(view);
                self.loaded()?;
                continue;
            }
            match read(&view) {
                Err(error) if self.is_outdated(&error, view.epoch) => {}
                result => return result.inspect_err(|error| self.pool.damages().note(error)),
            }
        }
    }

    /// Like [`Store::retrying`], for reads that need only finished segments.
    pub fn retrying_unloaded<T>(&self, read: impl Fn(&View) -> Result<T>) -> Result<T> {
        loop {
            let view = self.current();
            match read(&view) {
                Err(error) if self.is_outdated(&error, view.epoch) => {}
                result => return result,
            }
        }
    }

    /// Whether a read with the view of this epoch may have failed only because files or objects were replaced since.
    /// If a file is being replaced at the moment, this waits for the new view.
    pub fn is_outdated(&self, error: &Error, epoch: u64) -> bool {
        if !matches!(error.code(), Code::Corrupt | Code::Unavailable) || quick::has_failed() {
            return false;
        }
        if error.code() == Code::Unavailable && self.archived().follow_replaced() {
            return true;
        }
        drop(self.replacing.lock());
        self.current().epoch != epoch
    }

    /// The piece at `offset` of a file, from the cache or from `read`.
    pub fn cached(
        &self,
        file_id: u64,
        offset: u64,
        read: impl FnOnce() -> Result<Bytes>,
    ) -> Result<Bytes> {
        let key = (file_id, offset);
        if let Some(piece) = self.cache.get(key) {
            return Ok(piece);
        }
        let piece = read()?;
        self.cache.insert(key, piece.clone());
        Ok(piece)
    }

    /// Reads exactly `size` bytes. A shorter file is `corrupt`.
    pub fn read_exact(&self, path: &Path, offset: u64, size: usize) -> Result<Vec<u8>> {
        let file = self.existing(path)?;
        let mut bytes = vec![0; size];
        read_exact(&*file, path, offset, &mut bytes)?;
        Ok(bytes)
    }
}

/// Fills `bytes` from `offset` on. A shorter file is `corrupt`.
fn read_exact(file: &dyn VfsFile, path: &Path, offset: u64, bytes: &mut [u8]) -> Result<()> {
    file.read_exact_at(bytes, offset).reading(path, offset, "the segment ends too early")
}

/// Whether a stored body has the length in its leaf.
pub(super) fn slot_fits(slot: &Slot, body_len: u64) -> bool {
    if let Slot::Live { body, .. } = slot { body.len() as u64 == body_len } else { true }
}
