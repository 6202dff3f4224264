//! The file `ended` in the folder of a node that must not run any more. The other members report this to the node,
//! which stores it, because later starts may not reach any member. Then the node would offer its old data, or form a
//! second cluster with other old nodes.

use std::path::{Path, PathBuf};

use crate::disk::Vfs;
use crate::disk::atomic_replace::replace_file;
use crate::disk::if_exists::{read_if_exists, remove_if_exists};
use crate::error::{Code, Error, Result};
use crate::raft::types::NodeId;

/// Size of the file in bytes, at most.
const FILE_BYTES_MAX: usize = 64;

/// The advice for the folder of a remaining node after a recovery.
pub const KEEP_FOLDER_ADVICE: &str = "If the cluster has shards, this folder may have the best replica of one, so keep it, and run \
                               `blockdb cluster recover --rejoin` on it when the recovered node runs";

/// Why a node must not run any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetirementReason {
    /// The node was removed from its cluster.
    Removed,
    /// A newer cluster continues the database. It was created by `blockdb cluster recover` from another node.
    Superseded,
}

fn retirement_file_path(dir: &Path) -> PathBuf {
    dir.join("ended")
}

impl RetirementReason {
    const ALL: [RetirementReason; 2] = [RetirementReason::Removed, RetirementReason::Superseded];

    /// The content of the file.
    fn file_content(self) -> &'static str {
        match self {
            RetirementReason::Removed => "removed\n",
            RetirementReason::Superseded => "continued\n",
        }
    }

    /// Returns the reason that is stored in the folder `dir`, or `None` if the node may run.
    pub fn load(vfs: &dyn Vfs, dir: &Path) -> Result<Option<RetirementReason>> {
        let path = retirement_file_path(dir);
        let Some(content) = read_if_exists(vfs, &path, FILE_BYTES_MAX)? else { return Ok(None) };
        let reason = RetirementReason::ALL
            .into_iter()
            .find(|reason| reason.file_content().as_bytes() == content);
        let unknown_reason_error = || Error::corrupt(&path, 0, "the file contains no known reason");
        reason.map(Some).ok_or_else(unknown_reason_error)
    }

    /// Stores the reason in the folder `dir`.
    pub fn store(self, vfs: &dyn Vfs, dir: &Path) -> Result<()> {
        replace_file(vfs, &retirement_file_path(dir), self.file_content().as_bytes())
    }

    /// Deletes the stored reason, so that the node may run again.
    pub(in crate::raft) fn remove(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
        remove_if_exists(vfs, &retirement_file_path(dir))
    }

    /// The error of node `node`, whose folder is `dir`.
    pub fn to_error(self, node: NodeId, dir: &Path) -> Error {
        let dir = dir.display();
        let rejoin_advice = format!(
            "delete the folder {dir}. To use the machine again, let it join with `blockdb cluster invite` or `blockdb --db {dir} serve --join ADDRESS`"
        );
        match self {
            RetirementReason::Removed => Error::new(
                Code::NotFound,
                format!("node {node} was removed from its cluster: stop it, and {rejoin_advice}"),
            ),
            RetirementReason::Superseded => Error::invalid(format!(
                "a newer cluster continues the database of node {node}, because `blockdb cluster recover` was run for another \
                 node. The newer cluster lacks writes that only old nodes have: if you need them, keep a copy of the folder. \
                 {KEEP_FOLDER_ADVICE}. Otherwise {rejoin_advice}. If all nodes of the newer cluster are lost, continue with \
                 `blockdb --db {dir} cluster recover`"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::simulated::SimDisk;

    #[test]
    fn the_reason_stays_until_it_is_removed() {
        let disk = SimDisk::new();
        let dir = Path::new("/db");
        disk.create_dir(dir).unwrap();
        assert_eq!(RetirementReason::load(&disk, dir).unwrap(), None);
        for reason in RetirementReason::ALL {
            reason.store(&disk, dir).unwrap();
            assert_eq!(RetirementReason::load(&disk, dir).unwrap(), Some(reason));
        }
        RetirementReason::remove(&disk, dir).unwrap();
        RetirementReason::remove(&disk, dir).unwrap();
        assert_eq!(RetirementReason::load(&disk, dir).unwrap(), None);
        replace_file(&disk, &retirement_file_path(dir), b"something else").unwrap();
        assert_eq!(RetirementReason::load(&disk, dir).unwrap_err().code(), Code::Corrupt);
    }
}
