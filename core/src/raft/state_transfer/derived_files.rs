//! Sends the tables and columns of collections with archived segments to a new replica. Rebuilding them would fetch
//! the whole archive.
//!
//! Each manifest is the one that was in use when the restart point was taken. So the receiver has files as a crash of
//! the sender would leave them, and opens them in the same way.

use std::path::Path;
use std::sync::Arc;

use blockdb_proto::cluster::CopyPiece;
use bytes::Bytes;

use super::copy_sender::{PIECE_BYTES, send_file};
use crate::collection::CollectionId;
use crate::disk::if_exists::list_if_exists;
use crate::error::{Code, Error, Result};
use crate::lsm::manifest::MANIFEST_NAME;
use crate::lsm::{Table, TableManifest};
use crate::shard::environment::ShardEnv;
use crate::shard::environment::feature_level::FeatureLevel;
use crate::shard::open_collection::OpenCollection;
use crate::shard::restart_point::RestartPoint;
use crate::shard::{Shard, columns};
use crate::sorting::ColdSort;

/// Limit of the attempts to take a restart point while no manifest changes. Each takes some microseconds.
const ATTEMPTS_MAX: usize = 32;

/// The derived files of one collection.
pub struct DerivedSnapshot {
    collection: Arc<OpenCollection>,
    manifest: TableManifest,
    /// Their files exist as long as these references do.
    tables: Vec<Arc<Table>>,
}

/// Returns the last restart point, and the derived files that belong to it.
pub fn capture_with_restart_point(shard: &Shard) -> Result<(RestartPoint, Vec<DerivedSnapshot>)> {
    let mut collections = Vec::new();
    for view in shard.snapshot().collections.values() {
        if !view.descriptor.status.is_data_deleted() && view.collection.ledger.archived_end()? > 0 {
            collections.push(view.collection.clone());
        }
    }
    collections.cold_sort_by_key(|collection| collection.id);
    for _ in 0..ATTEMPTS_MAX {
        let mut derived: Vec<DerivedSnapshot> =
            collections.iter().map(DerivedSnapshot::capture).collect();
        let restart = shard.restart_point();
        if derived.iter().all(|snapshot| {
            DerivedSnapshot::capture(&snapshot.collection).manifest == snapshot.manifest
        }) {
            // An earlier program refuses such a manifest, after it has deleted its own data. Without one, it rebuilds
            // the tables.
            let has_new_word_index = |snapshot: &DerivedSnapshot| {
                snapshot.manifest.indexes.iter().any(|index| index.has_all_words)
            };
            derived.retain(|snapshot| {
                !has_new_word_index(snapshot)
                    || shard.env.feature_levels.all_support(FeatureLevel::Queries)
            });
            return Ok((restart, derived));
        }
    }
    Err(Error::new(Code::Unavailable, "the tables keep changing, so the copy will be restarted"))
}

impl DerivedSnapshot {
    fn capture(collection: &Arc<OpenCollection>) -> DerivedSnapshot {
        // Manifest and tables change together under this lock.
        let work = collection.lsm_state.lock();
        let mut manifest = work.manifest.clone();
        let indexes = collection.indexes.load_full();
        manifest.indexes.retain(|stored| indexes.iter().any(|index| index.id == stored.id));
        let sets = indexes.iter().map(|index| &index.tables).chain([&collection.tables]);
        let tables =
            sets.flat_map(|set| set.load().tables().cloned().collect::<Vec<_>>()).collect();
        DerivedSnapshot { collection: collection.clone(), manifest, tables }
    }

    pub fn id(&self) -> CollectionId {
        self.collection.id
    }

    /// Passes all files to `send_piece`, in pieces.
    pub fn send(
        &self,
        env: &ShardEnv,
        send_piece: &mut dyn FnMut(CopyPiece) -> Result<()>,
    ) -> Result<()> {
        let vfs = &*env.host.vfs;
        let folder = Path::new("collections").join(self.id().folder());
        for table in &self.tables {
            let path = table.path();
            send_file(vfs, &env.dir, path.strip_prefix(&env.dir).unwrap_or(&path), send_piece)?;
        }
        let columns_folder = folder.join(columns::FOLDER);
        for entry in list_if_exists(vfs, &env.dir.join(&columns_folder))? {
            if !entry.is_dir && !entry.name.ends_with(".tmp") {
                match send_file(vfs, &env.dir, &columns_folder.join(&entry.name), send_piece) {
                    // It was deleted meanwhile. The receiver makes the columns that it needs.
                    Err(error) if error.is_not_found() => {}
                    sent => sent?,
                }
            }
        }
        let path = folder.join(MANIFEST_NAME).to_string_lossy().into_owned();
        let bytes = self.manifest.to_bytes(self.id().0);
        for (piece, offset) in bytes.chunks(PIECE_BYTES).zip((0..).step_by(PIECE_BYTES)) {
            send_piece(CopyPiece {
                path: path.clone(),
                offset,
                bytes: Bytes::copy_from_slice(piece),
            })?;
        }
        Ok(())
    }
}
