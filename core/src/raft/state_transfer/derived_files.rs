//! Sends the tables and columns of collections with archived segments to a new replica. Rebuilding them would fetch
//! the whole archive.
//!
//! Each manifest is the one that was in use when the restart point was taken. So the receiver has files as a crash of
//! the sender would leave them, and opens them in the same way.

use std::path::Path;
use std::sync::Arc;

use blockdb_proto::cluster::CopyPiece;
use bytes::Bytes;

use super::copy_sender::{CHUNK_BYTES, send_file};
use crate::collection::CollectionId;
use crate::disk::if_exists::list_if_exists;
use crate::error::{Code, Error, Result};
use crate::lsm::manifest::MANIFEST_NAME;
use crate::lsm::{Table, TableManifest};
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::OpenCollection;
use crate::shard::restart_point::RestartPoint;
use crate::shard::{Shard, columns};
use crate::sorting::SizeOptimizedSort;

/// Limit of the attempts to take a restart point while no manifest changes. Each takes some microseconds.
const ATTEMPTS_MAX: usize = 32;

/// The derived files of one collection.
pub struct DerivedFilesSnapshot {
    collection: Arc<OpenCollection>,
    manifest: TableManifest,
    /// Their files exist as long as these references do.
    tables: Vec<Arc<Table>>,
}

/// Returns the last restart point, and the derived files that belong to it.
pub fn capture_with_restart_point(
    shard: &Shard,
) -> Result<(RestartPoint, Vec<DerivedFilesSnapshot>)> {
    let mut collections = Vec::new();
    for view in shard.snapshot().collections.values() {
        if !view.descriptor.status.is_data_deleted()
            && view.collection.ledger.archived_end_seq()? > 0
        {
            collections.push(view.collection.clone());
        }
    }
    collections.size_optimized_sort_by_key(|collection| collection.id);
    for _ in 0..ATTEMPTS_MAX {
        let snapshots: Vec<DerivedFilesSnapshot> =
            collections.iter().map(DerivedFilesSnapshot::capture).collect();
        let restart_point = shard.restart_point();
        if snapshots.iter().all(|snapshot| {
            DerivedFilesSnapshot::capture(&snapshot.collection).manifest == snapshot.manifest
        }) {
            return Ok((restart_point, snapshots));
        }
    }
    Err(Error::new(Code::Unavailable, "the tables keep changing, so the copy will be restarted"))
}

impl DerivedFilesSnapshot {
    fn capture(collection: &Arc<OpenCollection>) -> DerivedFilesSnapshot {
        // Manifest and tables change together under this lock.
        let lsm_state = collection.lsm_state.lock();
        let mut manifest = lsm_state.manifest.clone();
        let indexes = collection.indexes.load_full();
        manifest.indexes.retain(|stored| indexes.iter().any(|index| index.id == stored.id));
        let table_sets = indexes.iter().map(|index| &index.tables).chain([&collection.tables]);
        let tables =
            table_sets.flat_map(|set| set.load().tables().cloned().collect::<Vec<_>>()).collect();
        DerivedFilesSnapshot { collection: collection.clone(), manifest, tables }
    }

    pub fn collection_id(&self) -> CollectionId {
        self.collection.id
    }

    /// Passes all files to `send_chunk`, in chunks.
    pub fn send(
        &self,
        env: &ShardEnv,
        send_chunk: &mut dyn FnMut(CopyPiece) -> Result<()>,
    ) -> Result<()> {
        let vfs = &*env.host.vfs;
        let folder = Path::new("collections").join(self.collection_id().folder_name());
        for table in &self.tables {
            let path = table.path();
            send_file(vfs, &env.dir, path.strip_prefix(&env.dir).unwrap_or(&path), send_chunk)?;
        }
        let columns_folder = folder.join(columns::COLUMNS_FOLDER);
        for entry in list_if_exists(vfs, &env.dir.join(&columns_folder))? {
            if !entry.is_dir && !entry.name.ends_with(".tmp") {
                match send_file(vfs, &env.dir, &columns_folder.join(&entry.name), send_chunk) {
                    // It was deleted meanwhile. The receiver makes the columns that it needs.
                    Err(error) if error.is_not_found() => {}
                    send_result => send_result?,
                }
            }
        }
        let path = folder.join(MANIFEST_NAME).to_string_lossy().into_owned();
        let bytes = self.manifest.to_bytes(self.collection_id().0);
        for (chunk, offset) in bytes.chunks(CHUNK_BYTES).zip((0..).step_by(CHUNK_BYTES)) {
            send_chunk(CopyPiece {
                path: path.clone(),
                offset,
                bytes: Bytes::copy_from_slice(chunk),
            })?;
        }
        Ok(())
    }
}
