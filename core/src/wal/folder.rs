//! The folder of the log: file names, and creating, installing, recycling and removing segments.
//!
//! Two rules make this safe in a crash:
//! - A segment gets its `wal_` name only after its header and first zeros are synced. None of its
//!   frames is acknowledged before the name is durable.
//! - A file that is reused is renamed durably before its header is overwritten.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::cipher::{SegmentPreamble, first_frame_offset};
use super::frame::SECTOR_BYTES;
use super::live_segment::{ActiveWalSegment, PAGE_BYTES, ZERO_FILL_BYTES_MIN};
use super::segment_reader::{WalSegmentReader, file_header};
use super::sync::SharedSyncState;
use super::{WalOptions, WalPosition};
use crate::disk::encryption::is_encrypted_folder;
use crate::disk::if_exists::list_if_exists;
use crate::disk::{FileAccess, Vfs, VfsFile, is_disk_full};
use crate::error::{Error, IoResultExt, Result};

/// Name of a new file until it becomes a segment.
const NEW_FILE_NAME: &str = "spare.tmp";
/// Names of old segments that are kept for reuse.
const SPARE_NAMES: [&str; 2] = ["spare_1.tmp", "spare_2.tmp"];
const SEGMENT_BYTES_MAX: u64 = 4 << 30;

/// The file name of a segment.
pub fn segment_name(generation: u64) -> String {
    format!("wal_{generation:010}.log")
}

fn parse_segment_name(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("wal_")?.strip_suffix(".log")?;
    let generation = digits.parse().ok()?;
    (segment_name(generation) == name).then_some(generation)
}

/// Generations of the segments in `dir`, oldest first. Returns an empty list if the folder does not
/// exist.
pub(super) fn list_segments(vfs: &dyn Vfs, dir: &Path) -> Result<Vec<u64>> {
    let entries = list_if_exists(vfs, dir)?;
    let mut generations: Vec<u64> =
        entries.iter().filter_map(|entry| parse_segment_name(&entry.name)).collect();
    generations.sort_unstable();
    Ok(generations)
}

/// Whether the newest segment in folder `dir` ends at `end`. This is so if `end` is the end of a
/// closed log, and no writer has opened it since. Reads no frames.
pub fn log_ends_at(vfs: &dyn Vfs, dir: &Path, end: WalPosition) -> Result<bool> {
    if list_segments(vfs, dir)?.last() != Some(&end.generation) {
        return Ok(false);
    }
    let path = dir.join(segment_name(end.generation));
    let size = vfs.open(&path, FileAccess::Read).and_then(|file| file.size());
    Ok(size.during("open", &path)? == end.offset)
}

/// Deletes all files of the closed log in `dir`. Does nothing if there is none.
pub fn remove_log(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    let entries = list_if_exists(vfs, dir)?;
    let is_wal_file = |name: &str| parse_segment_name(name).is_some() || is_spare(name);
    let files: Vec<PathBuf> =
        entries.iter().filter(|e| is_wal_file(&e.name)).map(|e| dir.join(&e.name)).collect();
    if files.is_empty() {
        return Ok(());
    }
    for path in files {
        vfs.unlink(&path).during("unlink", &path)?;
    }
    vfs.sync_dir(dir).during("sync", dir)
}

fn is_spare(name: &str) -> bool {
    name == NEW_FILE_NAME || SPARE_NAMES.contains(&name)
}

/// The folder as the writer uses it.
#[derive(Debug)]
pub(super) struct WalFolder {
    pub vfs: Arc<dyn Vfs>,
    pub dir: PathBuf,
    pub sync_state: Arc<SharedSyncState>,
    database_id: [u8; 16],
    segment_bytes: u64,
    syncs_each_group: bool,
    /// The names of retired segment files that are ready for reuse.
    spares: Vec<&'static str>,
    /// Segments of earlier generations are deleted instead of kept for reuse.
    min_reusable_generation: u64,
    /// Whether new segments are encrypted.
    pub is_encrypted: bool,
}

impl WalFolder {
    /// Opens the folder `dir`, creates it if it is missing, and deletes spare files of an earlier
    /// run.
    pub fn open(vfs: Arc<dyn Vfs>, dir: &Path, options: &WalOptions) -> Result<Self> {
        if options.segment_bytes > SEGMENT_BYTES_MAX {
            return Err(Error::invalid("segment_bytes is limited to 4 GiB"));
        }
        let mut folder = WalFolder {
            vfs,
            dir: dir.to_owned(),
            sync_state: Arc::new(SharedSyncState::default()),
            database_id: options.database_id,
            segment_bytes: options.segment_bytes.max(1).next_multiple_of(PAGE_BYTES),
            syncs_each_group: options.syncs_each_group,
            spares: Vec::new(),
            min_reusable_generation: 0,
            is_encrypted: false,
        };
        // The folder gets its first file only after its name is durable.
        if folder.vfs.list(dir).map_or(true, |entries| entries.is_empty()) {
            folder.vfs.create_dir(dir).during("create", dir)?;
            let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
            let parent = parent.unwrap_or(Path::new("."));
            folder.vfs.sync_dir(parent).during("sync", parent)?;
        }
        folder.remove_spares()?;
        folder.detect_encryption()?;
        Ok(folder)
    }

    /// Finds out whether new segments are encrypted. This must not change while a group is collected.
    pub fn detect_encryption(&mut self) -> Result<()> {
        self.is_encrypted = is_encrypted_folder(&*self.vfs, &self.dir)?;
        Ok(())
    }

    /// Whether the master key was replaced since the encrypted segment `segment` began.
    pub fn has_newer_key(&self, segment: &ActiveWalSegment) -> Result<bool> {
        let Some((cipher, encryption)) = segment.cipher.as_ref().zip(self.vfs.encryption()) else {
            return Ok(false);
        };
        Ok(encryption
            .folder_keys(&self.dir)?
            .is_some_and(|keys| keys.newest_key().0 > cipher.folder_key_number))
    }

    /// The offset of the first frame in a new segment.
    pub fn first_frame_offset(&self) -> u64 {
        first_frame_offset(self.is_encrypted)
    }

    /// The beginning of a new segment.
    fn new_preamble(&self, generation: u64) -> Result<SegmentPreamble> {
        let header = file_header(self.database_id, generation);
        let Some(encryption) = self.vfs.encryption().filter(|_| self.is_encrypted) else {
            return Ok(SegmentPreamble::new(&header, None));
        };
        let keys = encryption.folder_keys(&self.dir)?;
        let keys = keys.ok_or_else(|| Error::invalid("the keys of the log are missing"))?;
        Ok(SegmentPreamble::new(&header, Some((&keys, &**encryption.random()))))
    }

    /// Deletes all spare files, including those of earlier runs. Returns their number.
    pub fn remove_spares(&self) -> Result<usize> {
        let entries = self.vfs.list(&self.dir).during("list", &self.dir)?;
        let spares = entries.iter().filter(|entry| is_spare(&entry.name));
        spares
            .map(|entry| self.unlink(&self.dir.join(&entry.name)))
            .try_fold(0, |count, removed| removed.map(|()| count + 1))
    }

    /// Deletes the segment of `generation`.
    pub fn remove_segment(&self, generation: u64) -> Result<()> {
        self.unlink(&self.segment_path(generation))
    }

    /// Deletes the spare files, and lets no segment before `generation` become one. So their content cannot survive
    /// in the unused part of a later segment.
    pub fn forbid_reuse_before(&mut self, generation: u64) -> Result<()> {
        self.min_reusable_generation = generation;
        self.spares.clear();
        self.remove_spares()?;
        self.sync_dir()
    }

    pub fn segment_path(&self, generation: u64) -> PathBuf {
        self.dir.join(segment_name(generation))
    }

    /// Opens the segment of `generation` for reading and checks its header.
    pub fn read_segment(&self, generation: u64) -> Result<WalSegmentReader> {
        WalSegmentReader::open(&*self.vfs, &self.dir, self.database_id, generation)
    }

    /// Atomically and durably replaces a segment with a new file that `fill` writes.
    pub fn replace_segment(
        &self,
        generation: u64,
        fill: impl FnOnce(&dyn VfsFile) -> Result<()>,
    ) -> Result<()> {
        let new_path = self.dir.join(NEW_FILE_NAME);
        let path = self.segment_path(generation);
        let file = self.create(&new_path).during("create", &new_path)?;
        let result = fill(&*file).and_then(|()| self.sync_state.sync(&*file, &new_path));
        if let Err(error) = result {
            self.discard_prepared(&new_path);
            return Err(error);
        }
        self.vfs.rename(&new_path, &path).during("rename", &new_path)?;
        self.sync_dir()
    }

    /// File size of the segment of `generation`.
    pub fn segment_size(&self, generation: u64) -> Result<u64> {
        let path = self.segment_path(generation);
        self.vfs.open(&path, FileAccess::Read).and_then(|file| file.size()).during("open", &path)
    }

    /// Prepares a segment for `generation` under a spare name, with synced header and length. If
    /// the disk is full or the file cannot be created, the log remains usable.
    pub fn prepare_segment(
        &mut self,
        generation: u64,
        group_bytes: u64,
    ) -> Result<ActiveWalSegment> {
        let preamble = self.new_preamble(generation)?;
        let spare = self.spares.pop();
        let path = self.dir.join(spare.unwrap_or(NEW_FILE_NAME));
        let opened = match spare {
            Some(_) => self.vfs.open(&path, FileAccess::ReadWrite),
            None => self.create(&path),
        };
        let file = opened.during("create", &path)?;
        let first_offset = preamble.first_frame_offset();
        let capacity =
            ActiveWalSegment::capacity_for(self.segment_bytes, first_offset, group_bytes);
        match self.initialize_file(&*file, &preamble.bytes, capacity, spare.is_some()) {
            Ok(file_bytes) => {
                if self.syncs_each_group {
                    file.hint_frequent_syncs();
                }
                let end = first_offset;
                let synced_end = first_offset;
                // The page cache contains the first zeros, or old data of a recycled file, and may hold them in large
                // folios (runs of pages).
                let has_large_folios = true;
                let zero_fill_bytes = ZERO_FILL_BYTES_MIN;
                Ok(ActiveWalSegment {
                    generation,
                    path,
                    file,
                    cipher: preamble.cipher,
                    end_offset: end,
                    synced_end_offset: synced_end,
                    file_bytes,
                    capacity_bytes: capacity,
                    has_large_folios,
                    zero_fill_bytes,
                })
            }
            Err(cause) if is_disk_full(&cause) => {
                self.discard_prepared(&path);
                Err(Error::storage("write", &path, cause))
            }
            Err(cause) => Err(self.sync_state.poison("write", &path, cause)),
        }
    }

    /// Creates an empty file. Replaces a file that an earlier attempt could not remove.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn VfsFile>> {
        match self.vfs.create(path, false) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                self.vfs.unlink(path)?;
                self.vfs.create(path, false)
            }
            other => other,
        }
    }

    /// Writes the beginning of a segment and syncs. A new file also gets its first zeros. Returns the
    /// length of the file.
    fn initialize_file(
        &self,
        file: &dyn VfsFile,
        preamble: &[u8],
        capacity: u64,
        is_recycled: bool,
    ) -> io::Result<u64> {
        let file_bytes = if is_recycled {
            let aligned_bytes = file.size()?.next_multiple_of(SECTOR_BYTES);
            file.set_len(aligned_bytes)?;
            file.write_all_at(preamble, 0)?;
            aligned_bytes
        } else {
            let mut first_bytes = vec![0; ZERO_FILL_BYTES_MIN.min(capacity) as usize];
            first_bytes[..preamble.len()].copy_from_slice(preamble);
            file.write_all_at(&first_bytes, 0)?;
            first_bytes.len() as u64
        };
        file.sync_data()?;
        Ok(file_bytes)
    }

    /// Durably renames a prepared segment to its final name.
    pub fn install_segment(&self, segment: &mut ActiveWalSegment) -> Result<()> {
        let path = self.segment_path(segment.generation);
        let renamed = self.vfs.rename(&segment.path, &path);
        renamed.map_err(|cause| self.sync_state.poison("rename", &segment.path, cause))?;
        segment.path = path;
        self.sync_dir()
    }

    /// Deletes a prepared segment. If this fails, the file is deleted with the spare files later.
    pub fn discard_prepared(&self, path: &Path) {
        let _ = self.vfs.unlink(path);
    }

    /// Removes a segment from the log. Renames it to a spare name if a spare is needed and the file
    /// can be reused and has the usual size, otherwise deletes it. The caller makes this durable with
    /// [`WalFolder::sync_dir`], and only then passes the spare to [`WalFolder::add_spare`].
    pub fn retire_segment(
        &self,
        generation: u64,
        segment_file_bytes: u64,
    ) -> Result<Option<&'static str>> {
        let path = self.segment_path(generation);
        let name = SPARE_NAMES.iter().find(|name| !self.spares.contains(name));
        let is_reusable = generation >= self.min_reusable_generation
            && (self.segment_bytes / 2..=self.segment_bytes).contains(&segment_file_bytes);
        match name {
            Some(name) if is_reusable => {
                self.vfs.rename(&path, &self.dir.join(name)).during("rename", &path)?;
                Ok(Some(name))
            }
            _ => self.unlink(&path).map(|()| None),
        }
    }

    /// Adds a spare file whose new name is durable.
    pub fn add_spare(&mut self, name: Option<&'static str>) {
        self.spares.extend(name);
    }

    /// Syncs the folder. A failure poisons the log.
    pub fn sync_dir(&self) -> Result<()> {
        self.sync_state.check_not_poisoned()?;
        self.vfs
            .sync_dir(&self.dir)
            .map_err(|cause| self.sync_state.poison("sync", &self.dir, cause))
    }

    fn unlink(&self, path: &Path) -> Result<()> {
        self.vfs.unlink(path).during("unlink", path)
    }
}
