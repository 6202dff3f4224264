//! A temporary copy of the state in an auditor's folder. With it, `verify` runs a round of its own while a monitor has the
//! lock, and so finds what that monitor's next round will find.
#![allow(clippy::disallowed_methods, reason = "the folder of an auditor, not of a database")]

use std::io;
use std::path::{Path, PathBuf};

use blockdb::unstable::system::{Host, if_exists};
use blockdb::unstable::text::hex;
use blockdb::{Error, Result};

use super::unplaced::UNPLACED_DIR;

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
        let mut files = Vec::new();
        // A monitor removes an unplaced checkpoint only after it has stored the roots that contain it.
        for subfolder in [UNPLACED_DIR, ROOTS_DIR] {
            std::fs::create_dir_all(self.path.join(subfolder))?;
            let mut names = Vec::new();
            for entry in if_exists(std::fs::read_dir(folder.join(subfolder)))?.into_iter().flatten()
            {
                names.push(Path::new(subfolder).join(entry?.file_name()));
            }
            // This puts `NAME.json` before `NAME.roots`.
            names.sort();
            files.extend(names);
        }
        for file in files.iter().map(PathBuf::as_path).chain(STATE_FILES.map(Path::new)) {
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
