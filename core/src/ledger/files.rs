//! Read access to a ledger: its files, the current view of them, and the block cache. `read/locate.rs` finds the
//! position of a block, and `files/frames.rs` reads its leaves. Readers never block: they load one immutable [`LedgerView`]
//! and use it. Operations that change the files (append, truncate, extend, purge) hold the appender's mutex and
//! publish a new view at the end. Files are only read when needed. [`Appender`], [`MerkleTree`], [`ArchivedSegments`]
//! and the types in `write/` and `erasure/` borrow [`LedgerFiles`].

mod frames;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::LedgerOptions;
use super::archive::{ArchivedSegments, StubState};
use super::erasure::hidden::HiddenRecords;
use super::format::block::BlockHead;
use super::format::footer::BlockTarget;
use super::format::leaf::LedgerBodySlot;
use super::position::LedgerPosition;
use super::read::buffered_file::FileWindow;
use super::read::locate::BlockAddress;
use super::tree::stored_levels::LedgerFileHeaders;
use super::tree::tiles::{MerkleTree, tile_file_name};
use super::view::LedgerView;
use super::write::append::Appender;
use crate::disk::compression::Compression;
use crate::disk::if_exists::if_exists;
use crate::disk::pool::FilePool;
use crate::disk::{DirEntry, FileAccess, FolderIdentity, VfsFile};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::non_blocking;
use crate::host::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use crate::host::sync::{ArcSwap, Mutex, MutexGuard};
use crate::lsm::cache::{BlockCache, CacheKind};

/// Number of files in [`LedgerFiles::recent_files`]. With fewer, random reads of two gigabytes would search the pool for most
/// files.
const RECENT_FILES_MAX: usize = 128;

/// A segment file that was read recently. The pool may have closed it since.
#[derive(Debug)]
struct RecentSegmentFile {
    /// The id of the segment in the block cache.
    file_id: u64,
    /// Kept so that a read need not build the path again.
    path: Arc<Path>,
    /// A weak reference, so that the pool can still close the file.
    file: Weak<dyn VfsFile>,
}

/// The files of one ledger.
#[derive(Debug)]
pub(super) struct LedgerFiles {
    /// The open files, shared with other collections.
    pool: Arc<FilePool>,
    /// The block cache, shared with other collections.
    cache: Arc<BlockCache>,
    /// The folder of the collection, which has the segments.
    dir: PathBuf,
    /// The id of the collection, which is part of every leaf.
    collection_id: [u8; 16],
    /// The options at the time of opening. The field `compression` overrides theirs.
    options: LedgerOptions,
    /// The number of the `Compression` for new frames. It is atomic because the setting can change
    /// while blocks are sealed.
    compression: AtomicU8,
    /// Only `publish` replaces it, under the lock of `appender`. Readers load it without a lock.
    view: ArcSwap<LedgerView>,
    /// How often files were replaced, as in the view. It is set after the view, and costs less to read.
    replacement_count: AtomicU64,
    /// The cache id of the newest records of keys. It changes whenever files are replaced.
    row_cache_id: AtomicU64,
    /// Erased records whose documents are still in the files.
    pub hidden_records: HiddenRecords,
    /// The cache id of tile hashes.
    tile_cache_id: AtomicU64,
    /// Makes and checks the headers of segment and tile files.
    pub file_headers: LedgerFileHeaders,
    /// The segment files that were read last.
    recent_files: Mutex<Vec<RecentSegmentFile>>,
    /// Serializes the changes of files and the publication of views. It is locked after
    /// `Ledger::sealer` and `rewrite_lock`.
    appender: Mutex<Appender>,
    /// Locked by a purge or an erasure from the replacement of a file until the view of the new file is published.
    pub replace_lock: Mutex<()>,
    /// Locked by a purge, and by an erasure for each segment, because both write the same new file. Lock it before
    /// the appender.
    pub rewrite_lock: Mutex<()>,
    /// The file whose error has last made a read-only ledger load its segments again.
    last_reloaded_file: Mutex<Option<Box<FolderIdentity>>>,
    /// The state of the archived segments in memory.
    archived_segment_state: StubState,
}

impl LedgerFiles {
    pub fn new(
        pool: Arc<FilePool>,
        cache: Arc<BlockCache>,
        dir: PathBuf,
        collection_id: [u8; 16],
        options: LedgerOptions,
        position: LedgerPosition,
    ) -> LedgerFiles {
        let view = LedgerView::from_position(position, &cache, 0);
        let replacement_count = AtomicU64::new(view.file_replacement_count);
        let row_cache_id = AtomicU64::new(cache.new_file_id(CacheKind::Records));
        let tile_cache_id = AtomicU64::new(cache.new_file_id(CacheKind::Tiles));
        let view = ArcSwap::from_pointee(view);
        let appender = Mutex::default();
        let compression = AtomicU8::new(options.compression as u8);
        LedgerFiles {
            pool,
            cache,
            dir,
            collection_id,
            options,
            compression,
            view,
            replacement_count,
            row_cache_id,
            hidden_records: HiddenRecords::default(),
            tile_cache_id,
            file_headers: LedgerFileHeaders::new(collection_id),
            recent_files: Mutex::default(),
            appender,
            replace_lock: Mutex::default(),
            rewrite_lock: Mutex::default(),
            last_reloaded_file: Mutex::default(),
            archived_segment_state: StubState::default(),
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

    pub fn collection_id(&self) -> [u8; 16] {
        self.collection_id
    }

    pub fn tree(&self) -> MerkleTree<'_> {
        MerkleTree::new(self, &self.tile_cache_id)
    }

    pub fn archived_segments(&self) -> ArchivedSegments<'_> {
        ArchivedSegments::new(self, &self.archived_segment_state)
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
    pub fn lock_appender(&self) -> MutexGuard<'_, Appender> {
        self.appender.lock()
    }

    /// The current view. Its active segment may not be indexed yet.
    pub fn current_view(&self) -> Arc<LedgerView> {
        self.view.load_full()
    }

    /// Publishes `view`. The caller must hold the appender.
    pub fn publish(&self, view: LedgerView, _appender: &mut Appender) {
        let replacement_count = view.file_replacement_count;
        let previous_count = self.file_replacement_count();
        assert!(
            replacement_count == previous_count || replacement_count == previous_count + 1,
            "a view follows from the current one"
        );
        assert_eq!(
            view.segment_count(),
            view.end.segment_number,
            "a view ends in its last segment"
        );
        debug_assert!(
            self.view.load().end.end_seq != view.end.end_seq
                || self.view.load().end.head_hash == view.end.head_hash,
            "invariant 14: a rewritten file has the same leaves"
        );
        self.view.store(Arc::new(view));
        if replacement_count != previous_count {
            self.row_cache_id.store(self.cache.new_file_id(CacheKind::Records), Ordering::Release);
            self.replacement_count.store(replacement_count, Ordering::Release);
        }
    }

    /// How often files were replaced, as in the current view.
    #[inline]
    pub fn file_replacement_count(&self) -> u64 {
        self.replacement_count.load(Ordering::Acquire)
    }

    /// The cache id of the newest records of keys in the current files.
    pub fn row_cache_id(&self) -> u64 {
        self.row_cache_id.load(Ordering::Acquire)
    }

    /// Starts again at `position` and discards all cached knowledge of the files.
    pub fn reset_to(&self, position: LedgerPosition, appender: &mut Appender) {
        let replacement_count = self.current_view().file_replacement_count + 1;
        self.tree().invalidate_cache();
        self.publish(LedgerView::from_position(position, &self.cache, replacement_count), appender);
    }

    /// Discards the loaded indexes of the segments.
    pub fn unload_indexes(&self, appender: &mut Appender) {
        let mut view = LedgerView::clone(&self.current_view());
        view.unload_indexes();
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
        self.tiles_dir().join(tile_file_name(level))
    }

    /// The entries of `dir`.
    pub fn list(&self, dir: &Path) -> Result<Vec<DirEntry>> {
        self.pool().vfs().list(dir).during("list", dir)
    }

    /// The names of the files in `dir`.
    pub fn file_names(&self, dir: &Path) -> Result<Vec<String>> {
        let files = self.list(dir)?.into_iter().filter(|entry| !entry.is_dir);
        Ok(files.map(|entry| entry.name).collect())
    }

    /// Syncs a folder.
    pub fn sync_dir(&self, dir: &Path) -> Result<()> {
        self.pool().vfs().sync_dir(dir).during("sync", dir)
    }

    /// Creates a file that begins with `header`. It replaces a leftover file of this name.
    pub fn create_file(&self, path: &Path, header: &[u8]) -> Result<Arc<dyn VfsFile>> {
        let create = || {
            if_exists(self.pool().vfs().unlink(path))?;
            let file = self.pool().vfs().create(path, false)?;
            file.write_all_at(header, 0).map(|()| file)
        };
        create().during("write", path)
    }

    /// Gives the file of a rewritten segment the name of the old one.
    pub fn rename_segment(&self, from: &Path, number: u32) -> Result<()> {
        let path = self.segment_path(number);
        // A reader may open the old file again between the first `evict` and the rename. The second `evict`
        // closes that handle.
        self.pool().evict(&path);
        self.pool().vfs().rename(from, &path).during("rename", &path)?;
        self.pool().evict(&path);
        Ok(())
    }

    /// Opens a file for reading. A missing file is `corrupt`. A stub, the local file that is left of an
    /// archived segment, is read as that segment.
    pub fn open_existing(&self, path: &Path) -> Result<Arc<dyn VfsFile>> {
        let file = self.pool.get_or_open_wrapped(path, FileAccess::Read, |file| {
            self.archived_segments().wrap_if_stub(path, file)
        });
        file.map_err(|error| {
            if error.is_not_found() {
                Error::corrupt(path, 0, "the file is missing")
            } else {
                error
            }
        })
    }

    /// The open file of a segment, and its path. A lookup in the pool has to build and hash the path, so this tries
    /// `recent_files` first.
    pub fn segment_file(&self, address: BlockAddress) -> Result<(Arc<dyn VfsFile>, Arc<Path>)> {
        {
            let files = self.recent_files.lock();
            let entry = files.iter().find(|entry| entry.file_id == address.file_id);
            if let Some(entry) = entry
                && let Some(file) = entry.file.upgrade()
            {
                return Ok((file, entry.path.clone()));
            }
        }
        let path: Arc<Path> = self.segment_path(address.segment_number).into();
        let file = self.open_existing(&path)?;
        let recent_file = RecentSegmentFile {
            file_id: address.file_id,
            path: path.clone(),
            file: Arc::downgrade(&file),
        };
        let mut files = self.recent_files.lock();
        files.retain(|entry| entry.file_id != address.file_id && entry.file.strong_count() > 0);
        if files.len() == RECENT_FILES_MAX {
            files.remove(0);
        }
        files.push(recent_file);
        Ok((file, path))
    }

    /// A window on segment `number`, whose file header has been checked.
    pub fn open_window(&self, number: u32, read_bytes: usize) -> Result<FileWindow> {
        let path = self.segment_path(number);
        let file = self.open_existing(&path)?;
        let mut window = FileWindow::new(file, path, read_bytes)?;
        self.file_headers.check_segment_header(number, &mut window)?;
        Ok(window)
    }

    /// The current view, with the index of the active segment.
    pub fn indexed_view(&self) -> Result<Arc<LedgerView>> {
        loop {
            let view = self.current_view();
            if view.is_active_segment_indexed() {
                return Ok(view);
            }
            // This reads many block heads, and a writer can hold the lock while it waits for the disk.
            non_blocking::check_may_block()?;
            self.index_active_segment(&mut self.lock_appender())?;
        }
    }

    /// The head of the block `target`; `None` after the end.
    pub fn find_block_head(&self, target: BlockTarget) -> Result<Option<BlockHead>> {
        self.with_indexed_view(|view| {
            let is_past_end = match target {
                BlockTarget::Seq(seq) => seq >= view.end.end_seq,
                BlockTarget::Block(id) => id >= view.end.block_count,
            };
            if is_past_end {
                return Ok(None);
            }
            self.find_block(view, target).map(|(head, _)| Some(head))
        })
    }

    /// Runs `read` on a view whose active segment is indexed. Repeats it if it failed because a purge or an
    /// erasure had replaced files.
    pub fn with_indexed_view<T>(&self, read: impl Fn(&LedgerView) -> Result<T>) -> Result<T> {
        loop {
            let view = self.view.load();
            if !view.is_active_segment_indexed() {
                drop(view);
                self.indexed_view()?;
                continue;
            }
            match read(&view) {
                Err(error) if self.should_retry(&error, view.file_replacement_count) => {}
                result => {
                    return result.inspect_err(|error| self.pool.damage_registry().report(error));
                }
            }
        }
    }

    /// Like [`LedgerFiles::with_indexed_view`], for reads that need only finished segments.
    pub fn with_view<T>(&self, read: impl Fn(&LedgerView) -> Result<T>) -> Result<T> {
        loop {
            let view = self.current_view();
            match read(&view) {
                Err(error) if self.should_retry(&error, view.file_replacement_count) => {}
                result => return result,
            }
        }
    }

    /// Whether a read with a view of this replacement count may have failed only because files or objects were
    /// replaced since. If a file is being replaced at the moment, this waits for the new view.
    pub fn should_retry(&self, error: &Error, replacement_count: u64) -> bool {
        // After a non-blocking attempt has given up, the read runs again anyway.
        if !matches!(error.code(), Code::Corrupt | Code::Unavailable)
            || non_blocking::needs_blocking_retry()
        {
            return false;
        }
        if error.code() == Code::Unavailable && self.archived_segments().refresh_stale_segments() {
            return true;
        }
        if self.options.is_read_only && error.code() == Code::Corrupt {
            self.reload_if_replaced(error);
        }
        drop(self.replace_lock.lock());
        self.current_view().file_replacement_count != replacement_count
    }

    /// Forgets the offsets in all segments, because an erasure in another process may have replaced the file of `error`. This
    /// is done once for each version of a file, so real damage fails in the next attempt.
    fn reload_if_replaced(&self, error: &Error) {
        let Some((path, _)) = error.file_and_offset() else { return };
        let Ok(identity) = self.pool.vfs().folder_identity(path) else { return };
        let mut last_reloaded_file = self.last_reloaded_file.lock();
        if last_reloaded_file.as_deref() == Some(&identity) {
            return;
        }
        *last_reloaded_file = Some(Box::new(identity));
        let mut appender = self.lock_appender();
        let view = self.current_view();
        (1..=view.end.segment_number).for_each(|it| self.pool.evict(&self.segment_path(it)));
        let replacement_count = view.file_replacement_count + 1;
        self.publish(
            LedgerView::from_position(view.end, &self.cache, replacement_count),
            &mut appender,
        );
    }

    /// The bytes at `offset` of a file, from the cache or from `read`.
    pub fn get_or_read(
        &self,
        file_id: u64,
        offset: u64,
        read: impl FnOnce() -> Result<Bytes>,
    ) -> Result<Bytes> {
        let key = (file_id, offset);
        if let Some(bytes) = self.cache.get(key) {
            return Ok(bytes);
        }
        let bytes = read()?;
        self.cache.insert(key, bytes.clone());
        Ok(bytes)
    }

    /// Reads exactly `size` bytes. A shorter file is `corrupt`.
    pub fn read_exact(&self, path: &Path, offset: u64, size: usize) -> Result<Vec<u8>> {
        let file = self.open_existing(path)?;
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
pub(super) fn slot_len_matches(slot: &LedgerBodySlot, body_len: u64) -> bool {
    if let LedgerBodySlot::Live { body, .. } = slot { body.len() as u64 == body_len } else { true }
}
