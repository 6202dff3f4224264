//! The levels of its Merkle tree that a ledger stores. New ledgers store all levels above the leaves:
//! `leaf_hashes.rs` computes the hashes of leaves from the blocks. Ledgers of earlier versions also
//! store the leaf level. *Half levels* are those halfway between the levels of tlog-tiles.
//!
//! A ledger keeps the levels with which it began, because a change would rewrite all its segments.
//! The file headers name them. All segments of a ledger must agree.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::tiles::{MerkleTree, hash_count, hash_offset};
use crate::disk::VfsFile;
use crate::disk::header::{FileHeader, FileKind, HEADER_BYTES};
use crate::error::{Code, Error, Result};
use crate::host::sync::atomic::{AtomicU8, Ordering};
use crate::ledger::files::LedgerFiles;
use crate::ledger::read::buffered_file::FileWindow;

/// Feature flag of segments. With it, the ledger stores no leaf level, and leaf frames contain some
/// commitments. Versions that do not know it refuse the ledger.
const FEATURE_NO_LEAF_LEVEL: u32 = 1;
/// Feature flag of segments that an erasure has written again. A restart point from before it names an offset in the
/// old file. Versions that do not know this flag refuse the ledger.
const FEATURE_REWRITTEN: u32 = 2;
/// Feature flag of a stub: the file does not have the blocks of its segment, but names their objects in an archive.
const FEATURE_ARCHIVED: u32 = 4;
/// Feature flag of tile files. The ledger also stores the levels between those of tlog-tiles. All
/// releases set it, and a file without it is refused.
const FEATURE_HALF_LEVELS: u32 = 1;
/// All feature flags of segments.
const SEGMENT_FEATURES: u32 = FEATURE_NO_LEAF_LEVEL | FEATURE_REWRITTEN | FEATURE_ARCHIVED;
/// Offset of the features in a file header.
const FEATURES_OFFSET: u64 = 20;

/// What the header of a segment file states about the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(in crate::ledger) enum SegmentKind {
    Original = 0,
    Rewritten = FEATURE_REWRITTEN,
    Stub = FEATURE_ARCHIVED,
}

/// Encodes and checks the file headers of one ledger, and remembers the levels that they state.
#[derive(Debug)]
pub(in crate::ledger) struct LedgerFileHeaders {
    collection_id: [u8; 16],
    /// Whether there is a file of leaf hashes.
    pub leaf_level_presence: LevelPresence,
}

/// Whether a ledger stores its leaf level. This is unknown until a file header was read.
#[derive(Debug, Default)]
pub(in crate::ledger) struct LevelPresence(AtomicU8);

impl LevelPresence {
    fn get(&self) -> Option<bool> {
        match self.0.load(Ordering::Relaxed) {
            0 => None,
            cached => Some(cached == 2),
        }
    }

    pub fn set(&self, is_present: bool) {
        self.0.store(1 + u8::from(is_present), Ordering::Relaxed);
    }
}

impl MerkleTree<'_> {
    /// Whether the ledger stores the hashes of its leaves. A new ledger does not.
    pub fn stores_leaf_hashes(&self) -> Result<bool> {
        if let Some(cached) = self.files.file_headers.leaf_level_presence.get() {
            return Ok(cached);
        }
        let number = self.files.current_view().end.segment_number;
        if number == 0 {
            return Ok(false);
        }
        self.files.open_window(number, HEADER_BYTES)?;
        // `open_window` has recorded the features from the file header.
        Ok(self.files.file_headers.leaf_level_presence.get() == Some(true))
    }

    /// Whether the ledger stores the hashes of `level`.
    pub fn has_level(&self, level: u8) -> Result<bool> {
        Ok(level > 0 || self.stores_leaf_hashes()?)
    }

    /// Returns `error`, which a tile file has caused, unless the ledger has no half levels. Then the
    /// file is not damaged, and the refusal of this format is returned.
    pub fn explain_tile_error(&self, error: Error) -> Error {
        let path = self.files.tile_path(0);
        let file = self.files.open_existing(&path);
        match file.and_then(|file| self.files.file_headers.check_tile_header(0, &*file, &path)) {
            Err(refusal) if refusal.code() == Code::Unsupported => refusal,
            _ => error,
        }
    }

    /// The exact length of the file of `level` in a log of `size` leaves; `None` if there is no
    /// such file.
    pub fn tile_file_bytes(&self, level: u8, size: u64) -> Result<Option<u64>> {
        let stored_hash_count = hash_count(level, size);
        Ok((stored_hash_count > 0 && self.has_level(level)?)
            .then(|| hash_offset(stored_hash_count)))
    }

    /// The file that an error names if the tree of the first `size` leaves is wrong: the lowest
    /// stored level, or the folder of the collection if the ledger has no tile file yet.
    pub fn lowest_tile_path(&self, size: u64) -> Result<PathBuf> {
        let lowest_level = u8::from(!self.stores_leaf_hashes()?);
        Ok(match self.tile_file_bytes(lowest_level, size)? {
            Some(_) => self.files.tile_path(lowest_level),
            None => self.files.dir().to_owned(),
        })
    }
}

impl LedgerFiles {
    /// The file header for a new file of segment `number`.
    pub fn segment_header(&self, number: u32, kind: SegmentKind) -> Result<[u8; HEADER_BYTES]> {
        let has_leaf_level = self.tree().stores_leaf_hashes()?;
        if kind == SegmentKind::Original {
            self.file_headers.leaf_level_presence.set(has_leaf_level);
        }
        let features = if has_leaf_level { 0 } else { FEATURE_NO_LEAF_LEVEL };
        Ok(self.file_headers.segment_header(number).encode_with_features(features | kind as u32))
    }

    /// Creates the file `path` with the header of segment `number`.
    pub fn create_segment(
        &self,
        path: &Path,
        number: u32,
        kind: SegmentKind,
    ) -> Result<Arc<dyn VfsFile>> {
        self.create_file(path, &self.segment_header(number, kind)?)
    }
}

impl LedgerFileHeaders {
    pub fn new(collection_id: [u8; 16]) -> LedgerFileHeaders {
        LedgerFileHeaders { collection_id, leaf_level_presence: LevelPresence::default() }
    }

    fn segment_header(&self, number: u32) -> FileHeader {
        FileHeader { kind: FileKind::LedgerSegment, owner_id: self.collection_id, number }
    }

    /// Whether `header` is that of a stub of segment `number`.
    pub fn is_stub_header(&self, number: u32, header: &[u8; HEADER_BYTES]) -> bool {
        let encode = |features| {
            self.segment_header(number).encode_with_features(features | FEATURE_ARCHIVED)
        };
        [0, FEATURE_NO_LEAF_LEVEL].map(encode).contains(header)
    }

    /// The headers that the file of segment `number` can have.
    pub fn possible_headers(&self, number: u32) -> [[u8; HEADER_BYTES]; 6] {
        [0, 1, 2, 3, 4, 5]
            .map(|features| self.segment_header(number).encode_with_features(features))
    }

    /// Whether an erasure has written segment `number` again.
    pub fn is_rewritten(&self, number: u32, window: &mut FileWindow) -> Result<bool> {
        let features = window.check_header(&self.segment_header(number), SEGMENT_FEATURES)?;
        Ok(features & FEATURE_REWRITTEN != 0)
    }

    /// Checks the file header of segment `number`, and records which levels it states. Returns
    /// `corrupt` also if another segment of the ledger states other levels.
    pub fn check_segment_header(&self, number: u32, window: &mut FileWindow) -> Result<()> {
        let header = self.segment_header(number);
        let features = window.check_header(&header, SEGMENT_FEATURES)?;
        let has_leaf_level = features & FEATURE_NO_LEAF_LEVEL == 0;
        if self.leaf_level_presence.get().is_some_and(|cached| cached != has_leaf_level) {
            let detail = "the segment is of another copy of this ledger: its features differ from \
                        those of the other segments";
            return Err(Error::corrupt(window.path(), FEATURES_OFFSET, detail));
        }
        self.leaf_level_presence.set(has_leaf_level);
        Ok(())
    }

    fn tile_header(&self, level: u8) -> FileHeader {
        let number = u32::from(level / 2) | u32::from(level % 2) << 8;
        FileHeader { kind: FileKind::Tiles, owner_id: self.collection_id, number }
    }

    /// The file header of `level`.
    pub fn encode_tile_header(&self, level: u8) -> [u8; HEADER_BYTES] {
        self.tile_header(level).encode_with_features(FEATURE_HALF_LEVELS)
    }

    /// Checks the file header of `level`. Returns `unsupported` if the ledger has no half levels.
    pub fn check_tile_header(&self, level: u8, file: &dyn VfsFile, path: &Path) -> Result<()> {
        let features =
            self.tile_header(level).read_with_features(FEATURE_HALF_LEVELS, file, path)?;
        if features & FEATURE_HALF_LEVELS == 0 {
            let detail = format!(
                "{} has a format from before the first release; run `blockdb repair` with version 0.3",
                path.display()
            );
            return Err(Error::new(Code::Unsupported, detail));
        }
        Ok(())
    }
}
