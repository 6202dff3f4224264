//! Keeps a read-only handle current, so that each of its reads has all writes that were acknowledged before it.
//!
//! A write is in the WAL before it is acknowledged. So each call first looks at the end of the WAL, and applies the new
//! entries in memory. When the WAL continues in another segment, the handle opens the folder again. This limits its memory,
//! and follows the files that the writer has replaced.
//!
//! ```text
//!   call ──▶ end of the WAL ─┬─ unchanged ────────────────────▶ read
//!                            ├─ grown ──▶ apply the entries ──▶ read
//!                            └─ moved on ──▶ open again ──────▶ read
//! ```
//!
//! The WAL of a cluster does not show which entries are committed. So the folder of a running node cannot be read.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use crate::database::recovery::retrying_open::has_writer_activity;
use crate::database::recovery::{SHARD_NUMBER, replay_frame};
use crate::database::{Database, Options};
use crate::disk::FileAccess;
use crate::error::{Code, Error, Result};
use crate::host::locks::Mutex;
use crate::host::non_blocking;
use crate::host::sync::atomic::Ordering;
use crate::shard::Shard;
use crate::shard::restart_point::RestartPoint;
use crate::shard::state::CollectionView;
use crate::wal::{WalChange, WalFrame, WalTail};

/// How often one call opens the folder before it gives up. A writer that starts, ends or replaces files can disturb each opening.
const OPENINGS_MAX: usize = 8;

/// What a read-only handle needs to follow its folder.
#[derive(Debug)]
pub(crate) struct FolderReader {
    pub options: Options,
    progress: Mutex<ReadProgress>,
    /// The last opening that has replaced this one. The mutex is locked before any `progress`.
    successor: Mutex<Option<Arc<Database>>>,
    /// Each iterator and transaction has a copy. While one exists, files stay open, because the writer may have deleted them.
    pub open_reads: Arc<()>,
}

/// How much of the WAL one opening has applied.
#[derive(Debug)]
enum ReadProgress {
    /// It has only the blocks of the ledgers, because a writer was running.
    NotBegun,
    Reading(WalTail),
    /// It cannot apply any further entries.
    Outdated,
}

impl FolderReader {
    pub(super) fn new(options: &Options, tail: Option<WalTail>) -> Self {
        let progress = Mutex::new(tail.map_or(ReadProgress::NotBegun, ReadProgress::Reading));
        FolderReader {
            options: options.clone(),
            progress,
            successor: Mutex::default(),
            open_reads: Arc::default(),
        }
    }

    /// Frees the memory and the files of the last opening.
    pub(super) fn close(&self) {
        *self.successor.lock() = None;
    }

    /// Applies the new entries of the WAL to `shard`. Returns false if the folder has to be opened again.
    fn catch_up(&self, shard: &Shard) -> Result<bool> {
        if shard.env.is_node_folder {
            let restart_point = shard.restart_point();
            let (vfs, dir) = (&*shard.env.host.vfs, &shard.env.dir);
            return Ok(!shard.env.has_external_writer
                && !has_writer_activity(vfs, dir, Some(&restart_point))?);
        }
        let mut progress = self.progress.lock();
        match &mut *progress {
            ReadProgress::Outdated => return Ok(false),
            ReadProgress::Reading(tail) => match tail.change()? {
                WalChange::None => return Ok(true),
                WalChange::Grown if shard.env.has_external_writer => {}
                // Without a writer, this is usually the torn write of a crash. Otherwise a writer has come.
                WalChange::Grown => {
                    let mut has_frames = false;
                    let has_ended = tail.read_new_frames(&mut |_| {
                        has_frames = true;
                        Ok(())
                    });
                    if has_frames || !matches!(has_ended, Ok(false)) {
                        *progress = ReadProgress::Outdated;
                    }
                    return Ok(!has_frames && !has_ended?);
                }
                WalChange::MovedOn => return Ok(false),
            },
            ReadProgress::NotBegun => {}
        }
        non_blocking::check_may_block()?;
        // After an error, a part of an entry may be applied.
        let tail = match std::mem::replace(&mut *progress, ReadProgress::Outdated) {
            ReadProgress::Reading(tail) => Some(tail),
            ReadProgress::NotBegun | ReadProgress::Outdated => None,
        };
        let Some(tail) = apply_new_entries(shard, tail)? else { return Ok(false) };
        *progress = ReadProgress::Reading(tail);
        Ok(true)
    }
}

/// Applies the entries after `tail`, or after the restart point. Returns `None` if the shard may still lack entries.
fn apply_new_entries(shard: &Shard, tail: Option<WalTail>) -> Result<Option<WalTail>> {
    let env = &shard.env;
    let restart_point = shard.restart_point();
    let mut apply =
        |frame: WalFrame| replay_frame(shard, restart_point.applied_index, frame).map(drop);
    let catalog_size = || shard.current_state().collections[&env.system_collection_id].record_count;
    let mut known_size = catalog_size();
    let mut has_unread_frames = tail.is_some();
    let mut tail = match tail {
        Some(tail) => tail,
        None => {
            let (dir, id) = (env.dir.join("log"), env.system_collection_id.0);
            let tail =
                WalTail::replay(&env.host.vfs, &dir, id, restart_point.synced_end(), &mut apply)?;
            // The writer deletes the entries up to its newest restart point, and need not have written a later one.
            let newest = RestartPoint::load(&*env.host.vfs, &env.dir, SHARD_NUMBER)?;
            let applied_index = shard.current_state().applied_index;
            if newest.is_none_or(|(_, newest)| newest.applied_index > applied_index) {
                return Ok(None);
            }
            tail
        }
    };
    // A new collection is loaded with all its blocks. The others must reach the same commit.
    while has_unread_frames || catalog_size() > known_size {
        has_unread_frames = false;
        known_size = catalog_size();
        if tail.read_new_frames(&mut apply)? && tail.change()? == WalChange::MovedOn {
            return Ok(None);
        }
    }
    Ok(Some(tail))
}

impl Database {
    /// Returns the database with all writes that were acknowledged before this call. A writable handle is returned itself.
    pub fn current(self: &Arc<Self>) -> Result<Arc<Database>> {
        self.current_unless(&|_| false)
    }

    /// Like [`Database::current`], but opens the folder again if the last opening `is_unfit`.
    fn current_unless(
        self: &Arc<Self>,
        is_unfit: &dyn Fn(&Arc<Database>) -> bool,
    ) -> Result<Arc<Database>> {
        let Some(reader) = &self.folder_reader else { return Ok(self.clone()) };
        self.check_open()?;
        let mut successor = reader.successor.lock();
        if successor.is_some() && Arc::strong_count(&reader.open_reads) == 1 {
            self.shard.env.file_pool.close_unused();
        }
        let last = successor.as_ref().unwrap_or(self);
        // An error can come from a file that the writer has replaced. Real damage is still there in the next opening.
        if last.catch_up().unwrap_or(false) && !is_unfit(last) {
            return Ok(last.clone());
        }
        non_blocking::check_may_block()?;
        let mut last_error = None;
        for _ in 0..OPENINGS_MAX {
            let opening = self.open_again().and_then(|database| match database.is_running_node() {
                true => Err(running_node_error(&database)),
                false => Ok(database.catch_up()?.then_some(database)),
            });
            match opening {
                Ok(Some(database)) => return Ok(successor.insert(database).clone()),
                Ok(None) => last_error = None,
                Err(error) if may_come_from_writer(&error) => last_error = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(last_error.unwrap_or_else(|| {
            let detail = format!(
                "another process writes to {} faster than this one can read its files; try again, or let that process open \
                 the folder with the option `shared`",
                self.shard.env.dir.display()
            );
            Error::new(Code::Locked, detail)
        }))
    }

    fn catch_up(&self) -> Result<bool> {
        self.folder_reader.as_ref().map_or(Ok(true), |reader| reader.catch_up(&self.shard))
    }

    /// Opens the files of a read-only handle as they are now. While another process writes, the result has only the blocks of
    /// the ledgers. A writable handle is returned itself.
    pub(crate) fn open_again(self: &Arc<Self>) -> Result<Arc<Database>> {
        self.check_open()?;
        match &self.folder_reader {
            Some(reader) => Database::open(&self.shard.env.dir, &reader.options),
            None => Ok(self.clone()),
        }
    }

    /// Returns the database for a check of its files: this one if they are unchanged since it was opened.
    pub(crate) fn with_current_files(self: &Arc<Self>) -> Result<Arc<Database>> {
        let is_unchanged = !self.has_concurrent_writer() && self.catch_up()?;
        if is_unchanged { Ok(self.clone()) } else { self.open_again() }
    }

    /// Whether a node of a cluster was running in the folder when this handle was opened read-only.
    pub(crate) fn is_running_node(&self) -> bool {
        self.shard.env.is_node_folder && self.has_concurrent_writer()
    }

    /// Calls `read` with [`Database::current`]. With `needs_proofs`, its ledgers have all signed blocks.
    #[inline]
    pub(crate) fn read_current<T>(
        self: &Arc<Self>,
        needs_proofs: bool,
        read: &dyn Fn(&Arc<Database>) -> Result<T>,
    ) -> Result<T> {
        if self.folder_reader.is_none() {
            return read(self);
        }
        let database = self.current_unless(&|last| needs_proofs && last.lacks_signed_blocks())?;
        match read(&database) {
            // The writer may have replaced a file since the folder was opened.
            Err(error) if may_come_from_writer(&error) => {
                read(&self.current_unless(&|last| Arc::ptr_eq(last, &database))?)
            }
            result => result,
        }
    }

    /// Whether the writer has signed blocks that it has written since the folder was opened.
    fn lacks_signed_blocks(&self) -> bool {
        let lacks_blocks = |view: &CollectionView| {
            let signed_size = view.last_signed_checkpoint.map_or(0, |signed| signed.size);
            signed_size > view.collection.ledger.position().end_seq
        };
        self.has_concurrent_writer() && self.shard.snapshot().collections.values().any(lacks_blocks)
    }

    /// Keeps the files of a read-only handle open, until the result is dropped.
    pub(crate) fn pin_files(&self) -> Option<Arc<()>> {
        self.folder_reader.as_ref().map(|reader| reader.open_reads.clone())
    }

    /// The error of a long read. A read-only handle cannot keep the writer from deleting a table that it has yet to open.
    pub(crate) fn explain_missing_file(&self, error: Error) -> Error {
        let env = &self.shard.env;
        let is_missing = |(path, _): (&Path, _)| {
            env.host
                .vfs
                .open(path, FileAccess::Read)
                .is_err_and(|it| it.kind() == ErrorKind::NotFound)
        };
        let is_replaced = env.read_only
            && may_come_from_writer(&error)
            && error.file_and_offset().is_some_and(is_missing)
            && has_writer_activity(&*env.host.vfs, &env.dir, Some(&self.shard.restart_point()))
                .unwrap_or(false);
        if !is_replaced {
            return error;
        }
        let detail = format!(
            "another process has replaced files since this read began; repeat it: {}",
            error.detail_with_place()
        );
        Error::new(Code::Unavailable, detail)
    }

    /// Hides the documents in `view` that another process has erased or dropped since. A writable handle does this by itself.
    pub(crate) fn apply_later_erasures(self: &Arc<Self>, view: &CollectionView) -> Result<()> {
        if self.folder_reader.is_none() {
            return Ok(());
        }
        let collection = &view.collection;
        let Some(current) = self.current()?.shard.snapshot().live_view(collection.id).cloned()
        else {
            collection.is_dropped.store(true, Ordering::Release);
            return view.check_not_dropped();
        };
        let erasures = current.collection.erasures.load_full();
        if erasures.leaves.len() > collection.erasures.load().leaves.len() {
            collection.ledger.hide_records(&erasures.positions);
            collection.erasures.store(erasures);
        }
        Ok(())
    }
}

/// Whether a reader can get `error` from intact files that a writer shortens, replaces or deletes.
fn may_come_from_writer(error: &Error) -> bool {
    matches!(error.code(), Code::Corrupt | Code::StorageFailed)
}

fn running_node_error(database: &Database) -> Error {
    let detail = format!(
        "a node of a cluster runs in {}, and its files lack the newest records; read them through the node, with a token \
         that may read them",
        database.shard.env.dir.display()
    );
    Error::new(Code::NotLeader, detail)
}
