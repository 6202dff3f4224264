//! What a node remembers about the destination of its backups, in the file `global_metadata/backups`. No backup
//! contains this file, so a restored database begins without it.

use std::path::PathBuf;

use blockdb::unstable::Database;
use blockdb::unstable::backups::ScrubCursor;
use blockdb::unstable::system::{read_if_exists, replace_file};
use blockdb::{Code, Error, Result};
use serde::{Deserialize, Serialize};

/// The file has a few short texts.
const FILE_BYTES_MAX: usize = 64 << 10;

/// The content of the file. Times are microseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DestinationState {
    /// The destination. All other fields are reset if it changes.
    #[serde(rename = "place")]
    pub destination: String,
    /// Whether the destination has ever had a backup of this database.
    pub had_backups: bool,
    /// The time of the last state that this node has stored.
    #[serde(rename = "made_us")]
    pub last_backup_us: Option<i64>,
    /// When the last pass of the scrub began. The scrub reads the stored backups to find damage.
    pub pass_began_us: Option<i64>,
    /// Where this pass continues. `None` if it is complete.
    pub cursor: Option<ScrubCursor>,
    /// Whether the backup has marked damage.
    pub is_damaged: bool,
    /// When the last damage was repaired.
    pub repaired_us: Option<i64>,
    /// The service of the bucket in which this node has made its last backup, or else has first seen one.
    pub endpoint: Option<String>,
    /// The states for the other destinations since this node's last backup. In a cluster, other nodes may have used them.
    pub earlier: Vec<DestinationState>,
    /// What `restore --replace` has noted for the first start of its server.
    pub replacement: Option<Replacement>,
}

/// Lets a restored database take the destination from its original.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Replacement {
    /// The generation that the restore has given to the database.
    pub generation: u64,
    /// The backup that it has restored, if it has restored all of it.
    pub full_backup: Option<PathBuf>,
    /// The time of the restored state, if `--at` with this time gives the same state.
    pub restored_time: Option<String>,
    /// The time of the newest backup in the destination, if the restore could read it.
    pub newest_backup_us: Option<i64>,
    /// The name of its last increment.
    #[serde(default)]
    pub last_increment: Option<String>,
}

impl DestinationState {
    /// The path of the file.
    pub fn path(database: &Database) -> PathBuf {
        database.dir().join("global_metadata").join("backups")
    }

    /// Reads the state for the destination `place`.
    pub fn load(database: &Database, place: &str) -> Result<DestinationState> {
        let mut earlier = Vec::new();
        if let Some(mut stored) = DestinationState::load_any(database)? {
            if stored.destination == place {
                return Ok(stored);
            }
            earlier = std::mem::take(&mut stored.earlier);
            earlier.retain(|it| it.destination != stored.destination);
            earlier.push(stored);
        }
        Ok(DestinationState {
            destination: place.to_owned(),
            earlier,
            ..DestinationState::default()
        })
    }

    /// Reads the state, for whichever destination. A damaged file is logged and counts as missing, because it must not
    /// stop backups.
    fn load_any(database: &Database) -> Result<Option<DestinationState>> {
        let path = DestinationState::path(database);
        let parse = |bytes: Vec<u8>| {
            serde_json::from_slice(&bytes)
                .map_err(|error| Error::corrupt(&path, 0, error.to_string()))
        };
        let bytes = read_if_exists(&*database.host().vfs, &path, FILE_BYTES_MAX);
        match bytes.and_then(|it| it.map(parse).transpose()) {
            Err(error) if error.code() == Code::Corrupt => {
                tracing::warn!(%error, "the server does not remember its earlier backups");
                Ok(None)
            }
            stored => stored,
        }
    }

    /// Replaces the file.
    pub fn store(&self, database: &Database) -> Result<()> {
        let bytes = serde_json::to_vec(self).expect("texts and numbers have a form in JSON");
        replace_file(&*database.host().vfs, &DestinationState::path(database), &bytes)
    }
}
