//! The folder with the run files of one collection. A *run* is a part of a map for completeness proofs: a
//! sorted Merkle tree over the entries of a range of leaves.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::MapRun;
use super::reader::RunScan;
use super::run::{file_name, parse_file_name};
use crate::disk::Vfs;
use crate::disk::if_exists::{if_exists, list_if_exists, remove_if_exists};
use crate::disk::pool::FilePool;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::cancel::Cancellation;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::ledger::Ledger;
use crate::proof::root_at;

/// Its name, in the folder of the collection.
pub const MAPS_FOLDER: &str = "maps";

/// A folder of runs. It is created with its first file.
#[derive(Debug)]
pub struct RunFolder {
    /// Opens the run files, and collects the reports of damage.
    pub(super) pool: Arc<FilePool>,
    /// The id of the collection, which each run file must name.
    pub(super) collection_id: [u8; 16],
    /// The path of the folder, which may not exist yet.
    dir: PathBuf,
    /// Makes the names of new runs unique. `open_all` raises it above the serial numbers of the
    /// existing files.
    next_serial: AtomicU64,
}

impl RunFolder {
    /// The folder `dir`, for the collection `collection_id`. Accesses no files.
    pub fn new(pool: Arc<FilePool>, dir: PathBuf, collection_id: [u8; 16]) -> RunFolder {
        RunFolder { pool, collection_id, dir, next_serial: AtomicU64::new(0) }
    }

    /// Its path.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Its file system.
    pub fn vfs(&self) -> &dyn Vfs {
        &**self.pool.vfs()
    }

    /// Creates the folder if it is missing.
    pub fn create(&self) -> Result<()> {
        self.vfs().create_dir(&self.dir).during("create folder", &self.dir)
    }

    pub(super) fn allocate_run_path(
        &self,
        seqs: &std::ops::Range<u64>,
        erased_count: u64,
    ) -> PathBuf {
        self.dir.join(file_name(
            seqs,
            erased_count,
            self.next_serial.fetch_add(1, Ordering::Relaxed),
        ))
    }

    /// Opens all runs. A file that is deleted meanwhile is left out.
    fn open_all(&self) -> Result<Vec<Result<MapRun>>> {
        let mut runs = Vec::new();
        for entry in list_if_exists(self.vfs(), &self.dir)? {
            let Some((seqs, erased_count, serial)) = parse_file_name(&entry.name) else { continue };
            self.next_serial.fetch_max(serial.saturating_add(1), Ordering::Relaxed);
            runs.push(MapRun::open(
                &self.pool,
                self.collection_id,
                &self.dir.join(&entry.name),
                seqs,
                erased_count,
            ));
        }
        runs.retain(|run| !run.as_ref().is_err_and(Error::is_not_found));
        Ok(runs)
    }

    /// Returns the runs that belong to `ledger`. Call this before the first run is built. Damaged files are noted
    /// for health reports. Runs of other leaves are left out too: a power loss or a recovery has shortened the log
    /// since.
    pub fn load(&self, ledger: &Ledger) -> Result<Vec<Arc<MapRun>>> {
        let tiles = ledger.tiles();
        let mut runs = Vec::new();
        for run in self.open_all()? {
            let matching_run = run.and_then(|run| {
                let end = run.seqs().end;
                Ok((end <= tiles.size() && root_at(&tiles, end)? == run.footer.log_root)
                    .then_some(run))
            });
            match matching_run {
                Ok(run) => runs.extend(run.map(Arc::new)),
                Err(error) if error.code() == Code::Corrupt => {
                    self.pool.damage_registry().report(&error)
                }
                // The root of a short run can need leaves in an archive that is unavailable.
                Err(error) if matches!(error.code(), Code::Unsupported | Code::Unavailable) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(runs)
    }

    /// Reads each byte of each run, and returns the errors. `cancel` ends this with an error.
    pub fn verify_runs(&self, cancel: &dyn Cancellation) -> Result<Vec<Error>> {
        let mut errors = Vec::new();
        for run in self.open_all()? {
            cancel.check()?;
            let result = run.and_then(|run| {
                let mut scan = RunScan::new(&run)?;
                while scan.advance()? {}
                scan.verify_remaining_pages()
            });
            errors.extend(result.err().filter(|error| !error.is_not_found()));
        }
        Ok(errors)
    }

    /// Deletes a file of this folder.
    pub fn remove(&self, path: &Path) -> Result<()> {
        self.pool.evict(path);
        remove_if_exists(self.vfs(), path)?;
        self.pool.damage_registry().mark_repaired(|file| file == path);
        Ok(())
    }

    /// Deletes all runs except `retained`, and unfinished ones. No run may be built meanwhile.
    pub fn remove_all_except(&self, retained: &[Arc<MapRun>]) -> Result<()> {
        for entry in list_if_exists(self.vfs(), &self.dir)? {
            let path = self.dir.join(&entry.name);
            let is_run = entry.name.ends_with(".run") || entry.name.ends_with(".run.tmp");
            if is_run && retained.iter().all(|run| run.path != path) {
                self.remove(&path)?;
            }
        }
        Ok(())
    }

    /// Deletes all files, durably.
    pub fn clear(&self) -> Result<()> {
        let entries = list_if_exists(self.vfs(), &self.dir)?;
        entries.iter().try_for_each(|entry| self.remove(&self.dir.join(&entry.name)))?;
        self.sync()
    }

    /// Makes new names and deletions durable.
    pub fn sync(&self) -> Result<()> {
        if_exists(self.vfs().sync_dir(&self.dir)).map(drop).during("sync folder", &self.dir)
    }
}
