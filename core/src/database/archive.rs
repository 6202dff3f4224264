//! The archive of a database, as callers see it. The archive is the object store to which closed ledger
//! segments move. `shard/archive` does the work.

pub mod garbage_collection;
mod takeover;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::archive::{
    ARCHIVE_SETTINGS_FILE, Archive, ArchiveIdentity, ArchiveSettings, ObjectStoreFactory,
};
use crate::database::handle::GroupHandle;
use crate::database::{Database, Options};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::BackgroundMode;
use crate::shard::Shard;
use crate::shard::archive::ArchiveProgress;
use crate::shard::state::CollectionView;

/// Limit of the rounds in a row in which a due segment only waits for other work.
const WAITING_ROUNDS_MAX: usize = 240;
/// The longest wait between two such rounds.
const ROUND_WAIT_MAX: Duration = Duration::from_millis(250);

/// The part of a collection that is in an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ArchiveInfo {
    /// The bucket or folder with its oldest segment.
    pub place: String,
    /// Number of archived leaves. Records with a lower sequence number are in the archive.
    pub size: u64,
    /// When the last archived block ended, RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub until: String,
    /// Number of archived segments.
    pub segments: u64,
    /// Bytes in the archive.
    pub bytes: u64,
    /// Bytes of the ledger on the local disk, without tables and indexes.
    pub local_bytes: u64,
    /// Why the other fields are empty: the local files that name the objects cannot be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl ArchiveInfo {
    /// The archived part of a collection. `None` if all of it is local.
    pub fn of(view: &CollectionView) -> Result<Option<ArchiveInfo>> {
        let ledger = &view.collection.ledger;
        Ok(ledger.archived_part()?.map(|part| ArchiveInfo {
            place: part.address,
            size: part.end_seq,
            until: Timestamp::from_micros(part.last_time_us).to_string(),
            segments: part.segments.into(),
            bytes: part.bytes,
            local_bytes: ledger.bytes_on_disk(),
            problem: None,
        }))
    }

    /// Like [`ArchiveInfo::of`], but stores an error in `problem`, so that a damaged collection can be described.
    pub(crate) fn from_view_tolerating_damage(view: &CollectionView) -> Option<ArchiveInfo> {
        ArchiveInfo::of(view).unwrap_or_else(|error| {
            let until = Timestamp::from_micros(0).to_string();
            Some(ArchiveInfo { until, problem: Some(error.to_string()), ..ArchiveInfo::default() })
        })
    }
}

impl Options {
    /// Where closed segments move, and when (default: as the file `archive.toml` in the folder of the database says).
    /// This needs options from `blockdb_storage::options`, which can open buckets and folders.
    pub fn archive(mut self, settings: ArchiveSettings) -> Self {
        self.archive = Some(settings);
        self
    }

    /// Opens the object stores of archives with `stores`, unless these options have others.
    #[doc(hidden)]
    pub fn archive_stores(mut self, stores: Arc<dyn ObjectStoreFactory>) -> Self {
        self.store_factory.get_or_insert(stores);
        self
    }

    /// The archive of the database in `dir`.
    pub(crate) fn open_archive(&self, dir: &Path) -> Result<Arc<Archive>> {
        if let Some(parent) = &self.parent_group {
            return Ok(parent.archive().clone());
        }
        let settings = match &self.archive {
            Some(settings) => settings.check().map(|()| settings.clone())?,
            None if self.is_in_memory => ArchiveSettings::default(),
            None => ArchiveSettings::load(&*self.host.vfs, dir)?,
        };
        if self.is_in_memory && settings != ArchiveSettings::default() {
            return Err(Error::invalid("a database in memory cannot have an archive"));
        }
        let memory_bytes = self.tuning.memory_bytes;
        let stores = self.store_factory.clone();
        Ok(Arc::new(Archive::new(&self.host, dir, memory_bytes, settings, stores)))
    }
}

/// The warning for a program that writes to a database with an archive, and cannot reach it.
pub(super) fn unreachable_archive_warning(archive: &Archive) -> Option<String> {
    let address = &archive.settings().place;
    (!address.is_empty() && !archive.can_open_stores()).then(|| {
        format!("this program cannot open the archive {address} of {ARCHIVE_SETTINGS_FILE}: no segment moves, and archived ones cannot be read")
    })
}

/// Moves due segments to the archive of a database, takes its ownership, and deletes its unused objects.
#[derive(Debug)]
pub struct ArchiveManager<'a> {
    group_handle: GroupHandle<'a>,
    shard: &'a Arc<Shard>,
}

impl Database {
    /// The archive.
    pub fn archive(&self) -> ArchiveManager<'_> {
        ArchiveManager { group_handle: self.group_handle(), shard: &self.shard }
    }
}

impl ArchiveManager<'_> {
    /// Tells the archive which copy of the database this is. Only group 0 knows it.
    pub(super) fn set_archive_identity(&self) {
        let state = self.shard.snapshot();
        let env = &self.shard.env;
        if self.group_handle.parent.is_some() {
            return;
        }
        let system = &state.collections[&state.system_collection_id];
        let base_generation = system.descriptor.base_generation();
        let generation = system.descriptor.log_generation();
        // The base generation is 1 for the original database. After a restore, it is its time in milliseconds.
        let created_us = match base_generation {
            // If the leaf is damaged, the age of the folder proves nothing.
            1 => self
                .is_used()
                .then(|| system.collection.read(0).ok())
                .flatten()
                .map(|leaf| leaf.time_us),
            restore_time_ms => Some(restore_time_ms as i64 * 1000),
        };
        let database_id = env.root_database_id.to_string();
        let is_replica = self.shard.is_replica();
        let may_lack_erasures = is_replica || env.has_external_writer;
        env.archive.set_identity(ArchiveIdentity {
            database_id,
            initial_generation: base_generation,
            generation,
            created_us,
            is_cluster_node: is_replica,
            may_lack_erasures,
        });
    }

    /// Whether a thread has to work on the archive.
    pub(super) fn is_used(&self) -> bool {
        let archive = &self.shard.env.archive;
        archive.can_open_stores()
            && (*archive.settings() != ArchiveSettings::default()
                || archive.has_ever_had_object_store()
                || self.shard.has_archived_segments())
    }

    /// Moves all segments that are due to the archive, or back from it, and completes purges and encryptions there. An
    /// open database does the same in the background. `on_progress` is called after each segment.
    pub fn move_due_segments(&self, on_progress: &mut dyn FnMut()) -> Result<()> {
        self.group_handle.check_writable()?;
        let shard = self.shard;
        let mut waiting_rounds = 0;
        shard.write_sealed_blocks()?;
        loop {
            let seen_notifications = shard.env.progress_signal.count();
            match shard.archiver.run_round(shard, &|| self.group_handle.check_open())? {
                ArchiveProgress::Idle => return Ok(()),
                ArchiveProgress::SegmentMoved => {
                    waiting_rounds = 0;
                    on_progress();
                }
                ArchiveProgress::Waiting if waiting_rounds == WAITING_ROUNDS_MAX => {
                    let detail = "a due segment still waits for a flush or an erasure; `blockdb verify` names waiting erasures";
                    return Err(Error::new(Code::Timeout, detail));
                }
                ArchiveProgress::Waiting => {
                    waiting_rounds += 1;
                    shard.expedite_erasure_removals();
                    match shard.env.host.background_mode {
                        BackgroundMode::Manual => shard.run_background()?,
                        BackgroundMode::Threads => {
                            shard.env.progress_signal.wait(seen_notifications, Some(ROUND_WAIT_MAX))
                        }
                    }
                }
            }
        }
    }
}
