//! The checkpoints of the proof files that an auditor has checked, in the subfolder `checked`. Each has a file of its
//! own, so a check needs no lock.

#![allow(clippy::disallowed_methods, reason = "the folder of an auditor, not of a database")]

use blockdb::hosting::system::{Host, found, replace_file};
use blockdb::hosting::text::hex;
use blockdb::proof::{
    Assessment, KeptCheckpoint, LogName, Standing, VerifiedCheckpoint, VerifierKeys, hash_leaf,
};
use blockdb::{Error, Result};

use super::AuditorFolder;

const CHECKED: &str = "checked";
const EXTENSION: &str = "checkpoint";

impl AuditorFolder {
    /// Remembers the signed checkpoint `note` of a proven file.
    pub fn remember(&self, note: &str) -> Result<()> {
        // These lines carry leaves, such as the reason of an erasure, which must not reach an exported file.
        let note: String = note.split_inclusive('\n').filter(|line| !is_carrier(line)).collect();
        let folder = self.path.join(CHECKED);
        let path = folder.join(hex(&hash_leaf(note.as_bytes()))).with_extension(EXTENSION);
        if path.exists() {
            return Ok(());
        }
        std::fs::create_dir_all(&folder)
            .map_err(|error| Error::storage("create", &folder, error))?;
        replace_file(&*Host::real().vfs, &path, note.as_bytes())
    }

    /// Adds the remembered checkpoints to `keys`, except for those that a revocation has made invalid.
    pub(super) fn add_checked(&self, keys: &mut VerifierKeys) -> Result<()> {
        for KeptCheckpoint { checkpoint, note } in self.checked()? {
            let is_new = keys.checkpoints().iter().all(|it| it.checkpoint != checkpoint);
            let is_known = self.address().is_none() || self.has_had(&checkpoint)? == Some(true);
            if is_new && is_known && VerifiedCheckpoint::verify(&note, keys).is_ok() {
                keys.keep(&note)?;
            }
        }
        Ok(())
    }

    /// Reports each checked file whose checkpoint contradicts the verified history of the database.
    pub(super) fn assess_checked(&self, verdict: &mut Assessment) -> Result<()> {
        for KeptCheckpoint { checkpoint, .. } in self.checked()? {
            if self.has_had(&checkpoint)? == Some(false) {
                let name = LogName::of(&checkpoint.origin).collection();
                let text = format!(
                    "a file of {name:?} that you have checked is of another history than the database (its root is {}); check your files again",
                    hex(&checkpoint.root)
                );
                verdict.mention("checked files", Standing::Failed, text);
            }
        }
        Ok(())
    }

    fn checked(&self) -> Result<Vec<KeptCheckpoint>> {
        let folder = self.path.join(CHECKED);
        let failed = |error| Error::storage("read", &folder, error);
        let mut all = Vec::new();
        for entry in found(std::fs::read_dir(&folder)).map_err(failed)?.into_iter().flatten() {
            let path = entry.map_err(failed)?.path();
            if path.extension().is_some_and(|it| it == EXTENSION) {
                let kept =
                    KeptCheckpoint::parse_all(&std::fs::read_to_string(&path).map_err(failed)?);
                all.extend(kept.map_err(|error| error.within(path.display().to_string()))?);
            }
        }
        all.sort_by(|a, b| a.note.cmp(&b.note));
        Ok(all)
    }
}

/// Whether a signature line of a note is an extension of BlockDB, named `blockdb/NAME`. The origin of a log has more
/// parts.
fn is_carrier(line: &str) -> bool {
    let name = line.strip_prefix("\u{2014} blockdb/").and_then(|rest| rest.split(' ').next());
    name.is_some_and(|name| !name.contains('/'))
}
