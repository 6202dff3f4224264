//! Receives the data of another node in the folder of a new node, or of a node that lacks purged log entries. The node
//! verifies all hashes, and then applies the group's log from that point. Tables and indexes are rebuilt, unless they
//! were copied (`derived_files.rs`).
//!
//! The restart point is stored last. Without it the folder is not a database, and an interrupted copy starts again.
//! The file `copy_sender` marks such a folder.
//!
//! A node that replaces its data keeps its Raft log until the end. The log contains the vote of the node, without
//! which it could vote twice in one term. It also shows which entries the node has confirmed to a leader. A copy that
//! lacks one of them is refused, because the leader may have counted this node when it acknowledged the write.

use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use blockdb_proto::cluster::{CopyPiece, Target};

use super::copy_sender::RESTART_POINT_CHUNK_NAME;
use super::missing_entries::MissingEntries;
use crate::access::admin_bootstrap;
use crate::backup::ledger_copy::LedgerCopies;
use crate::collection::CollectionId;
use crate::database::Options;
use crate::database::recovery::{
    COPY_MARKER_FILE, DATABASE_FOLDERS, SHARD_NUMBER, acquire_folder_lock, check_no_orphaned_data,
    make_folders,
};
use crate::disk::atomic_replace::{FileReadPermission, FileReplacement};
use crate::disk::encryption::is_encrypted_folder;
use crate::disk::if_exists::{if_exists, list_if_exists};
use crate::disk::{Vfs, VfsFile, VfsLock};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::raft::membership::bootstrap::{log_folder, open_stopped_log};
use crate::raft::membership::members;
use crate::raft::types::LogId;
use crate::shard::restart_point::RestartPoint;

/// Returns the restart point that an incomplete copy replaces, and the id of its database. If there was no database,
/// the restart point is empty, and the id identifies the folder.
pub(in crate::raft) fn read_copy_marker(
    vfs: &dyn Vfs,
    dir: &Path,
) -> Result<Option<(CollectionId, RestartPoint)>> {
    RestartPoint::read(vfs, &dir.join(COPY_MARKER_FILE), SHARD_NUMBER)
}

/// Returns the identity of the node in `dir` and the addresses of the others, if the process of the node ended during
/// a copy. The node has no data then, and must copy it again.
pub fn interrupted_copy_identity_and_peers(
    options: &Options,
    dir: &Path,
) -> Result<Option<(Target, Vec<String>)>> {
    let vfs = &*options.host.vfs;
    if RestartPoint::load(vfs, dir, SHARD_NUMBER)?.is_some() {
        return Ok(None);
    }
    let member_state = read_copy_marker(vfs, dir)?.and_then(|(_, restart)| restart.member_state);
    member_state
        .map(|member_state| members::peer_addresses(&member_state, options.group_id, None))
        .transpose()
}

/// The content of the file that marks a folder with an incomplete copy.
#[derive(Debug)]
struct CopyMarker {
    /// The id of the database, or the random id of a new node's folder.
    id: CollectionId,
    /// The restart point that the copy replaces. It is empty for a new node.
    restart_point: RestartPoint,
}

impl CopyMarker {
    fn for_new_node(options: &Options) -> Self {
        let id = CollectionId::random(&*options.host.random);
        CopyMarker { id, restart_point: RestartPoint::default() }
    }
}

/// A folder for a copy. It is locked until this value is dropped, so no other process changes it between two attempts
/// to copy.
#[derive(Debug)]
pub struct ReceivingFolder {
    options: Options,
    dir: PathBuf,
    /// The content of the marker file: see [`read_copy_marker`].
    marker: CopyMarker,
    _lock: Box<dyn VfsLock>,
}

impl ReceivingFolder {
    /// Prepares the folder of a new node, or of a node whose copy was interrupted. Creates it if it does not exist.
    /// Fails if it contains a database.
    pub fn for_empty_node(dir: &Path, options: &Options) -> Result<ReceivingFolder> {
        let vfs = &*options.host.vfs;
        let lock = acquire_folder_lock(vfs, dir, true)?;
        // A marker file does not rule out a database. A failed attempt to join leaves the marker, and a database can
        // be created later.
        if RestartPoint::load(vfs, dir, SHARD_NUMBER)?.is_some() {
            return Err(Error::invalid(format!(
                "{} already contains a database: a new node needs an empty folder",
                dir.display()
            )));
        }
        let encryption = vfs.encryption().filter(|_| options.parent_group.is_none());
        let marker = match read_copy_marker(vfs, dir)? {
            Some((id, restart_point)) => {
                let old_marker = CopyMarker { id, restart_point };
                // The last attempt to join may have been refused because it had no master key.
                if let Some(encryption) = encryption
                    && old_marker.restart_point.member_state.is_none()
                    && !is_encrypted_folder(vfs, dir)?
                {
                    encryption.enable_encryption(dir, false)?;
                    write_copy_marker(vfs, dir, &old_marker)?;
                }
                old_marker
            }
            None => {
                // A damaged database must not be taken for an empty folder.
                check_no_orphaned_data(vfs, dir)?;
                check_no_foreign_files(vfs, dir)?;
                if let Some(encryption) = encryption {
                    encryption.enable_encryption(dir, false)?;
                }
                let new_marker = CopyMarker::for_new_node(options);
                write_copy_marker(vfs, dir, &new_marker)?;
                new_marker
            }
        };
        Ok(ReceivingFolder { options: options.clone(), dir: dir.to_owned(), marker, _lock: lock })
    }

    /// Prepares the folder of a node that has stopped because it lacks `missing_entries`. Returns `None` if it does not,
    /// because its vote or log has changed since the leader compared the logs. Then the node keeps its data. Nothing
    /// can change after this check, because a node runs only with the lock of its folder. Without `missing_entries`, the node
    /// must be a light one that is to get all data.
    pub fn for_stopped_node(
        dir: &Path,
        options: &Options,
        missing_entries: Option<&MissingEntries>,
    ) -> Result<Option<ReceivingFolder>> {
        let vfs = &*options.host.vfs;
        let lock = acquire_folder_lock(vfs, dir, false)?;
        let stored_restart = RestartPoint::load(vfs, dir, SHARD_NUMBER)?;
        let (id, restart_point) = stored_restart
            .filter(|(_, restart)| restart.member_state.is_some())
            .ok_or_else(|| {
                Error::invalid(format!("{} does not contain a node of a cluster", dir.display()))
            })?;
        let marker = CopyMarker { id, restart_point };
        let log = open_stopped_log(options, dir, id)?;
        // A light node stores only the system collection of group 0, so it always lacks data.
        let lacks_data = missing_entries.map_or(marker.restart_point.is_light_replica, |it| {
            log.reason_to_skip_full_copy(it).is_none()
        });
        log.close()?;
        Ok(lacks_data.then(|| {
            let options = options.clone();
            let dir = dir.to_owned();
            ReceivingFolder { options, dir, marker, _lock: lock }
        }))
    }

    /// Returns the random id of a new node's folder. It is the same after an interrupted copy.
    pub fn folder_id(&self) -> [u8; 16] {
        self.marker.id.0
    }

    /// Whether the copy will be encrypted.
    pub fn is_encrypted(&self) -> Result<bool> {
        is_encrypted_folder(&*self.options.host.vfs, &self.dir)
    }

    /// Deletes the data in the folder and begins to receive a copy.
    pub fn begin_copy(&self) -> Result<IncomingCopy<'_>> {
        let vfs = &*self.options.host.vfs;
        let dir = &self.dir;
        write_copy_marker(vfs, dir, &self.marker)?;
        make_folders(vfs, dir, &DATABASE_FOLDERS)?;
        remove_restart_point(vfs, dir)?;
        let log_dir = self.marker.restart_point.member_state.is_none().then(|| log_folder(dir));
        // The token may be the only one of an administrator, and no other node has it.
        let token_path = admin_bootstrap::token_path(dir);
        for folder in DATABASE_FOLDERS.iter().map(|folder| dir.join(folder)).chain(log_dir) {
            remove_contents_except(vfs, &folder, Some(&token_path))?;
        }
        make_folders(vfs, dir, &DATABASE_FOLDERS)?;
        Ok(IncomingCopy { folder: self, open_file: None, restart_point: None })
    }
}

/// Turns the folder of a node into that of a new node whose copy was interrupted. The next copy replaces its replica
/// of group 0, and keeps those of further groups. The caller must hold the lock of the folder.
pub(in crate::raft) fn reset_to_new_node(options: &Options, dir: &Path) -> Result<()> {
    let vfs = &*options.host.vfs;
    write_copy_marker(vfs, dir, &CopyMarker::for_new_node(options))?;
    remove_restart_point(vfs, dir)
}

fn remove_restart_point(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    let restart_path = RestartPoint::path(dir, SHARD_NUMBER);
    let remove_result = if_exists(vfs.unlink(&restart_path));
    // Without this sync, a power loss could bring back the restart point, but not the ledgers that it names.
    let sync_result =
        remove_result.and_then(|_| vfs.sync_dir(restart_path.parent().unwrap_or(dir)));
    sync_result.during("remove", &restart_path)
}

/// Stores the marker file of a folder with an incomplete copy.
fn write_copy_marker(vfs: &dyn Vfs, dir: &Path, marker: &CopyMarker) -> Result<()> {
    FileReplacement::new(&dir.join(COPY_MARKER_FILE))
        .readable_by(FileReadPermission::Group)
        .write(vfs, &marker.restart_point.encode(marker.id, SHARD_NUMBER))
}

/// A copy that is being received.
pub struct IncomingCopy<'f> {
    folder: &'f ReceivingFolder,
    /// The file that the last chunk belongs to.
    open_file: Option<(PathBuf, Arc<dyn VfsFile>)>,
    /// The received restart point and the id of the database.
    restart_point: Option<(CollectionId, RestartPoint)>,
}

impl IncomingCopy<'_> {
    /// Stores a chunk.
    pub fn write_chunk(&mut self, chunk: &CopyPiece) -> Result<()> {
        if chunk.path == RESTART_POINT_CHUNK_NAME {
            self.restart_point = Some(RestartPoint::decode(
                &chunk.bytes,
                SHARD_NUMBER,
                Path::new(RESTART_POINT_CHUNK_NAME),
            )?);
            return Ok(());
        }
        let relative_path = validate_file_name(&chunk.path)?;
        let path = self.folder.dir.join(relative_path);
        let vfs = self.folder.options.host.vfs.clone();
        if self.open_file.as_ref().is_none_or(|(open, _)| *open != path) {
            self.finish_file()?;
            for folder in relative_path.ancestors().skip(1).collect::<Vec<_>>().into_iter().rev() {
                vfs.create_dir(&self.folder.dir.join(folder)).during("write", &path)?;
            }
            // Key files are readable by their owner only.
            let file = vfs
                .create(&path, relative_path.starts_with("global_metadata"))
                .during("write", &path)?;
            self.open_file = Some((path.clone(), file));
        }
        let (_, file) = self.open_file.as_ref().expect("opened above");
        file.write_all_at(&chunk.bytes, chunk.offset).during("write", &path)
    }

    fn finish_file(&mut self) -> Result<()> {
        let Some((path, file)) = self.open_file.take() else { return Ok(()) };
        let folder = path.parent().unwrap_or(&self.folder.dir);
        let sync_result =
            file.sync_data().and_then(|()| self.folder.options.host.vfs.sync_dir(folder));
        sync_result.during("sync", &path)
    }

    /// Verifies the received ledgers and makes the folder a node. Fails with `corrupt` if a ledger does not match the
    /// restart point, and with `unavailable` if the copy is incomplete.
    pub fn finish(mut self) -> Result<()> {
        self.finish_file()?;
        let incomplete_error =
            || Error::new(Code::Unavailable, "the copy is incomplete and will be restarted");
        let (database_id, restart_point) =
            self.restart_point.take().ok_or_else(incomplete_error)?;
        let member_state = restart_point.member_state.as_ref().ok_or_else(incomplete_error)?;
        let ReceivingFolder { options, dir, .. } = self.folder;
        let vfs = &*options.host.vfs;
        let ledger_copies =
            LedgerCopies::new(&options.host, dir, options.tuning.ledger_segment_bytes);
        let ledger_copies = ledger_copies.with_archive(&options.open_archive(dir)?);
        for (id, position) in
            restart_point.ledger_positions.iter().filter(|(_, end)| end.end_seq > 0)
        {
            ledger_copies.verify_local_segments(*id, *position)?;
        }
        let applied_log_id = LogId::new_term_index(member_state.term, restart_point.applied_index);
        reset_log_after(options, dir, database_id, applied_log_id)?;
        sync_parents(vfs, dir, restart_point.ledger_positions.keys().map(|id| id.folder_name()))?;
        ledger_copies.store_restart_point(&restart_point, database_id)?;
        let marker_path = dir.join(COPY_MARKER_FILE);
        vfs.unlink(&marker_path).during("remove", &marker_path)
    }
}

/// Makes the log of a node continue after `last`. Creates the log if it does not exist, and keeps the vote of the node
/// otherwise. Fails with `unavailable` if the log contains newer entries.
pub(in crate::raft) fn reset_log_after(
    options: &Options,
    dir: &Path,
    database_id: CollectionId,
    last: LogId,
) -> Result<()> {
    let log = open_stopped_log(options, dir, database_id)?;
    let store = log.store()?;
    if let Some(local_last) = store.last_log_id().filter(|local_last| *local_last > last) {
        let detail =
            format!("the copy ends at entry {last}, but this node already had {local_last}");
        return Err(Error::new(Code::Unavailable, detail));
    }
    store.reset_after(last)?;
    drop(store);
    log.close().map(drop)
}

fn sync_parents(
    vfs: &dyn Vfs,
    dir: &Path,
    collection_folder_names: impl Iterator<Item = String>,
) -> Result<()> {
    let collection_folders =
        collection_folder_names.map(|folder| dir.join("collections").join(folder));
    for folder in collection_folders.chain([dir.join("global_metadata"), dir.to_owned()]) {
        vfs.sync_dir(&folder).during("sync folder", &folder)?;
    }
    Ok(())
}

/// Checks that a received file name stays below the folder.
fn validate_file_name(name: &str) -> Result<&Path> {
    let path = Path::new(name);
    let is_plain = |part| matches!(part, Component::Normal(_));
    let is_known = path.starts_with("collections") || path.starts_with("global_metadata/keys");
    if is_known && path.components().all(is_plain) {
        Ok(path)
    } else {
        Err(Error::invalid(format!("{name:?} is not a ledger file")))
    }
}

/// Fails if a folder that a copy empties has a file. No attempt to join has marked `dir`, so the file belongs to
/// another program.
fn check_no_foreign_files(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    for folder in DATABASE_FOLDERS.iter().map(|folder| dir.join(folder)).chain([log_folder(dir)]) {
        if let Some(file) = first_file(vfs, &folder)? {
            return Err(Error::invalid(format!(
                "{} exists, and the copied data would replace it: a new node needs an empty folder",
                file.display()
            )));
        }
    }
    Ok(())
}

/// Returns a file in a folder or below it, if there is one.
fn first_file(vfs: &dyn Vfs, dir: &Path) -> Result<Option<PathBuf>> {
    for entry in list_if_exists(vfs, dir)? {
        let path = dir.join(&entry.name);
        let found = if entry.is_dir { first_file(vfs, &path)? } else { Some(path) };
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Deletes the contents of a folder, if it exists.
pub(crate) fn remove_contents(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    remove_contents_except(vfs, dir, None)
}

/// [`remove_contents`], except for the file `exception` directly in the folder.
fn remove_contents_except(vfs: &dyn Vfs, dir: &Path, exception: Option<&Path>) -> Result<()> {
    for entry in list_if_exists(vfs, dir)? {
        let path = dir.join(&entry.name);
        let remove_result = match entry.is_dir {
            false if exception == Some(&path) => continue,
            true => {
                remove_contents(vfs, &path)?;
                vfs.remove_dir(&path)
            }
            false => vfs.unlink(&path),
        };
        remove_result.during("remove", &path)?;
    }
    Ok(())
}
