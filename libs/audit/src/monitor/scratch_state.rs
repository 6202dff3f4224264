//! A temporary copy of the state in an auditor's folder. With it, `verify` runs a round of its own while a monitor has the
//! lock, and so finds what that monitor's next round will find.
#![allow(clippy::disallowed_methods, reason = "the folder of an auditor, not of a database")]

use std::io;
use std::path::{Path, PathBuf};

use blockdb::hosting::system::{Host, if_exists};
use blockdb::hosting::text::hex;
use blockdb::{Error, Result};

/// The copied files. `monitor.json` comes before the checkpoints, which must not be older than its sizes.
const STATE_FILES: [&str; 5] =
    ["auditor.json", "monitor.json", "journal.jsonl", "unwitnessed.json", super::CHECKPOINTS_FILE];
const ROOTS_DIR: &str = "roots";

/// A subfolder that is removed when this value is dropped.
pub struct ScratchState {
    pub path: PathBuf,
}

impl ScratchState {
    pub fn copy_of(folder: &Path) -> Result<ScratchState> {
        let mut suffix = [0; 8];
        Host::real().random.fill_snapshot_safe(&mut suffix);
        let scratch = ScratchState { path: folder.join(format!("scratch-{}", hex(&suffix))) };
        scratch.copy_from(folder).map_err(|error| Error::storage("write", &scratch.path, error))?;
        Ok(scratch)
    }

    fn copy_from(&self, folder: &Path) -> io::Result<()> {
        std::fs::create_dir_all(self.path.join(ROOTS_DIR))?;
        let mut root_files = Vec::new();
        for entry in if_exists(std::fs::read_dir(folder.join(ROOTS_DIR)))?.into_iter().flatten() {
            root_files.push(Path::new(ROOTS_DIR).join(entry?.file_name()));
        }
        // This puts `NAME.json` before `NAME.roots`.
        root_files.sort();
        for file in root_files.iter().map(PathBuf::as_path).chain(STATE_FILES.map(Path::new)) {
            if_exists(std::fs::copy(folder.join(file), self.path.join(file)))?;
        }
        Ok(())
    }
}

impl Drop for ScratchState {
    fn drop(&mut self) {
        // No command reads a copy that stays behind.
        let _ = std::fs::remove_dir_all(&self.path);
    }
}
