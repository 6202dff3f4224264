//! Read access to a ledger: its files, the current view of them, and reads through the block cache.
//! `locate.rs` finds the position of a block. Readers never block: they load one immutable [`View`]
//! and use it. Operations that change the files (append, cut, extend, purge) hold the appender's
//! mutex and publish a new view at the end. Files are only read when needed.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::LedgerOptions;
use super::append::Appender;
use super::block::{BlockHead, FrameKind, FrameRef};
use super::footer::Wanted;
use super::frame::{copy_slot, read_leaf, read_slot};
use super::hidden::Hidden;
use super::leaf::{Slot, StoredLeaf};
use super::levels::Stored;
use super::locate::Place;
use super::position::LedgerPosition;
use super::row::{self, CachedRecord};
use super::view::View;
use super::window::{Window, check_frame};
use crate::disk::compression::Compression;
use crate::disk::pool::FilePool;
use crate::disk::{Access, VfsFile};
use crate::error::{Code, Error, Result, Storage};
use crate::host::quick;
use crate::host::sync::ArcSwap;
use crate::host::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use crate::host::sync::{Mutex, MutexGuard};
use crate::table::cache::{BlockCache, CacheKey};
use crate::table::filter;

/// Larger frames are not decompressed into the buffers of a thread, which stay allocated.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// A frame is needed again for another of its records if it was among this many misses. A thread that
/// reads neighbours one by one finds its last miss, even next to a few hundred other readers. A read
/// misses a frame and a record.
const NEIGHBOUR_MISSES: u32 = 2000;

/// Memory for reading one record of a frame. It belongs to the thread and stays in the processor's
/// cache, while each frame of the block cache is written to other memory.
#[derive(Debug, Default)]
struct Buffers {
    stored: Vec<u8>,
    raw: Vec<u8>,
}

thread_local! {
    static BUFFERS: Cell<Option<Box<Buffers>>> = const { Cell::new(None) };
}

/// Number of files in [`Store::files`].
const FILES_MAX: usize = 16;

/// A segment file that was read lately. The pool may have closed it since.
#[derive(Debug)]
struct SegmentFile {
    id: u64,
    path: Arc<Path>,
    file: Weak<dyn VfsFile>,
}

/// The files of one ledger.
#[derive(Debug)]
pub(super) struct Store {
    pool: Arc<FilePool>,
    cache: Arc<BlockCache>,
    dir: PathBuf,
    collection: [u8; 16],
    options: LedgerOptions,
    compression: AtomicU8,
    view: ArcSwap<View>,
    /// The epoch of the view. It is set after the view, and costs less to read.
    epoch: AtomicU64,
    /// The cache id of the newest records of keys. Each epoch has another one.
    rows_id: AtomicU64,
    /// Erased records whose documents are still in the files.
    pub hidden: Hidden,
    tiles_file_id: AtomicU64,
    /// Whether there is a file of leaf hashes.
    pub leaf_level: Stored,
    /// Whether there are files of half levels.
    pub half_levels: Stored,
    /// The segment files that were read last.
    files: Mutex<Vec<SegmentFile>>,
    appender: Mutex<Appender>,
    /// Locked by a purge or an erasure from the replacement of a file until the view of the new file is published.
    pub replacing: Mutex<()>,
    /// Locked by a purge, and by an erasure for each segment, because both write the same new file. Lock it before
    /// the appender.
    pub rewriting: Mutex<()>,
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
        let (epoch, rows_id) = (AtomicU64::new(view.epoch), AtomicU64::new(cache.new_file_id()));
        let tiles_file_id = AtomicU64::new(cache.new_file_id());
        let (view, appender) = (ArcSwap::from_pointee(view), Mutex::default());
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
            leaf_level: Stored::unknown(),
            half_levels: Stored::unknown(),
            files: Mutex::default(),
            appender,
            replacing: Mutex::default(),
            rewriting: Mutex::default(),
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

    pub fn tiles_file_id(&self) -> u64 {
        self.tiles_file_id.load(Ordering::Acquire)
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
        self.view.store(Arc::new(view));
        if epoch != self.epoch() {
            self.rows_id.store(self.cache.new_file_id(), Ordering::Release);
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
        self.tiles_file_id.store(self.cache.new_file_id(), Ordering::Release);
        self.publish(View::at(position, &self.cache, epoch), appender);
    }

    /// Discards all cached tile hashes.
    pub fn forget_tiles(&self) {
        self.tiles_file_id.store(self.cache.new_file_id(), Ordering::Release);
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

    /// Opens a file for reading. A missing file is `corrupt`.
    pub fn existing(&self, path: &Path) -> Result<Arc<dyn VfsFile>> {
        self.pool.get(path, Access::Read).map_err(|error| match error.is_not_found() {
            true => Error::corrupt(path, 0, "the file is missing"),
            false => error,
        })
    }

    /// The open file of a segment, and its path. The pool finds a file by its path, which has to be
    /// built and hashed for each call. So it is asked only if it has closed the file.
    pub fn segment_file(&self, place: Place) -> Result<(Arc<dyn VfsFile>, Arc<Path>)> {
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
        self.check_segment(number, &mut window)?;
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

    /// The leaf at `seq`; `None` after the end.
    pub fn read(&self, seq: u64, with_body: bool) -> Result<Option<StoredLeaf>> {
        self.retrying(|view| {
            if seq >= view.end.end_seq {
                return Ok(None);
            }
            let (head, place) = self.find(view, Wanted::Seq(seq))?;
            let leaf = seq - head.first_seq();
            if leaf == head.count() {
                return Ok(Some(StoredLeaf::of_header(head.header())));
            }
            let frame = head.frame_of(FrameKind::Leaves, leaf);
            let raw = self.frame(place, &frame)?;
            let mut stored = self.leaf_in(&raw, &frame, place, seq, leaf)?;
            if with_body || stored.lacks_key() {
                let frame = head.frame_of(FrameKind::Bodies, leaf);
                stored.slot = self.single_slot(&frame, place, stored.body_len, leaf)?;
                if !stored.take_key() {
                    return Err(self.malformed(place, &frame));
                }
                if self.is_hidden(seq, view.epoch)? {
                    return Ok(Some(stored.erased()));
                }
            }
            Ok(Some(stored))
        })
    }

    /// The slot of one leaf, for a reader that needs nothing else of its frame. If the cache is full,
    /// it gets the frame only if this was needed shortly before. Otherwise frames with one record that
    /// is read would replace about nine times as many records.
    fn single_slot(
        &self,
        frame: &FrameRef,
        place: Place,
        body_len: u64,
        leaf: u64,
    ) -> Result<Slot> {
        let key = (place.file_id, place.offset + frame.offset);
        if let Some(raw) = self.cache.get(key) {
            return self.slot_in(&raw, frame, place, body_len, leaf);
        }
        let is_small = frame.raw_bytes.max(frame.stored_bytes) <= BUFFER_BYTES_MAX;
        let is_wanted =
            || self.cache.has_room() || self.cache.is_missed_again(key, NEIGHBOUR_MISSES);
        if frame.count == 1 || !is_small || is_wanted() {
            let raw = self.read_frame(place, frame)?;
            self.cache.insert(key, raw.clone());
            return self.slot_in(&raw, frame, place, body_len, leaf);
        }
        let mut buffers = BUFFERS.take().unwrap_or_default();
        let slot = self.copy_slot(&mut buffers, frame, place, body_len, leaf);
        BUFFERS.set(Some(buffers));
        slot
    }

    /// Reads a frame into `buffers` and copies one of its slots.
    fn copy_slot(
        &self,
        buffers: &mut Buffers,
        frame: &FrameRef,
        place: Place,
        body_len: u64,
        leaf: u64,
    ) -> Result<Slot> {
        let ((file, path), offset) = (self.segment_file(place)?, place.offset + frame.offset);
        let bytes = first_bytes(&mut buffers.stored, frame.stored_bytes);
        read_exact(&*file, &path, offset, bytes)?;
        check_frame(bytes, frame, &path, offset)?;
        let raw = first_bytes(&mut buffers.raw, frame.raw_bytes);
        frame.codec.decompress_into(bytes, raw, &path, offset)?;
        match copy_slot(raw, frame.count, (leaf - frame.first_leaf) as usize) {
            Some(slot) if slot_fits(&slot, body_len) => Ok(slot),
            _ => Err(self.malformed(place, frame)),
        }
    }

    /// The cache key of the newest record of `key`.
    pub fn record_place(&self, key: &[u8]) -> CacheKey {
        (self.rows_id(), filter::hash(key))
    }

    /// The newest record of `key`, if it is cached at `place`.
    #[inline(always)]
    pub fn cached_record(&self, place: CacheKey, key: &[u8]) -> Option<CachedRecord> {
        let record = row::decode(self.cache.find(place)?, key)?;
        // In this order: when the document is in no file any more, the place is outdated before the record is shown.
        if self.hidden.contains(record.leaf.seq) || self.rows_id() != place.0 {
            return None;
        }
        Some(record)
    }

    /// Caches a record at `place`, if it is small. If the cache is full and has no earlier row of the
    /// key, it only takes the record if this is read repeatedly.
    pub fn cache_record(&self, place: CacheKey, leaf: &StoredLeaf, end_seq: u64, is_cached: bool) {
        if (is_cached || self.cache.is_wanted(place))
            && let Some(row) = row::encode(leaf, end_seq)
        {
            self.cache.insert(place, row);
        }
    }

    /// The head of the block `wanted`; `None` after the end.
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
                Err(error)
                    if error.code() == Code::Corrupt && self.is_replaced_since(view.epoch) => {}
                result => return result.inspect_err(|error| self.pool.damages().note(error)),
            }
        }
    }

    /// Whether a purge or an erasure has replaced files since the view with this epoch. If one is replacing a file at
    /// the moment, this waits for the new view.
    pub fn is_replaced_since(&self, epoch: u64) -> bool {
        drop(self.replacing.lock());
        self.current().epoch != epoch
    }

    /// The raw bytes of a frame of the block at `place`.
    pub fn frame(&self, place: Place, frame: &FrameRef) -> Result<Bytes> {
        self.cached(place.file_id, place.offset + frame.offset, || self.read_frame(place, frame))
    }

    /// The raw bytes of a frame, from the file.
    pub fn read_frame(&self, place: Place, frame: &FrameRef) -> Result<Bytes> {
        let ((file, path), offset) = (self.segment_file(place)?, place.offset + frame.offset);
        let mut stored = vec![0; frame.stored_bytes];
        read_exact(&*file, &path, offset, &mut stored)?;
        check_frame(&stored, frame, &path, offset)?;
        Ok(frame.codec.decompress(&stored, frame.raw_bytes, &path, offset)?.into())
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

    /// Reads leaf `leaf` of a block from its raw leaf frame.
    #[inline]
    pub fn leaf_in(
        &self,
        raw: &Bytes,
        frame: &FrameRef,
        place: Place,
        seq: u64,
        leaf: u64,
    ) -> Result<StoredLeaf> {
        match read_leaf(raw, frame.count, (leaf - frame.first_leaf) as usize, seq) {
            Some(stored) => Ok(stored),
            None => Err(self.malformed(place, frame)),
        }
    }

    /// Reads the slot of leaf `leaf` of a block from its raw body frame.
    #[inline]
    pub fn slot_in(
        &self,
        raw: &Bytes,
        frame: &FrameRef,
        place: Place,
        body_len: u64,
        leaf: u64,
    ) -> Result<Slot> {
        match read_slot(raw, frame.count, (leaf - frame.first_leaf) as usize) {
            Some(slot) if slot_fits(&slot, body_len) => Ok(slot),
            _ => Err(self.malformed(place, frame)),
        }
    }

    /// The error for a frame whose checksum is correct and whose content is invalid.
    #[cold]
    pub fn malformed(&self, place: Place, frame: &FrameRef) -> Error {
        let path = self.segment_path(place.number);
        Error::corrupt(&path, place.offset + frame.offset, "the frame's content is malformed")
    }
}

/// Fills `bytes` from `offset` on. A shorter file is `corrupt`.
fn read_exact(file: &dyn VfsFile, path: &Path, offset: u64, bytes: &mut [u8]) -> Result<()> {
    file.read_exact_at(bytes, offset).reading(path, offset, "the segment ends too early")
}

/// The first `size` bytes of a buffer, which grows if necessary. They may contain old data.
fn first_bytes(buffer: &mut Vec<u8>, size: usize) -> &mut [u8] {
    if buffer.len() < size {
        buffer.resize(size, 0);
    }
    &mut buffer[..size]
}

/// Whether a stored body has the length in its leaf.
pub(super) fn slot_fits(slot: &Slot, body_len: u64) -> bool {
    if let Slot::Live { body, .. } = slot { body.len() as u64 == body_len } else { true }
}
