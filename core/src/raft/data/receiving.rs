//! Receives the data of another node in the folder of a new node, or of a node that lacks purged log entries. The node
//! verifies all hashes, and then applies the group's log from that point. Tables and indexes are rebuilt, unless they
//! were copied (`derived_files.rs`).
//!
//! The restart point is stored last. Without it the folder is not a database, and an interrupted copy starts again.
//! The file `copying` marks such a folder.
//!
//! A node that replaces its data keeps its Raft log until the end. The log contains the vote of the node, without
//! which it could vote twice in one term. It also shows which entries the node has confirmed to a leader. A copy that
//! lacks one of them is refused, because the leader may have counted this node when it acknowledged the write.

use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use blockdb_proto::cluster::{CopyPiece, Target};

use super::copying::RESTART;
use super::missing::MissingEntries;
use crate::access::administrator;
use crate::backup::copy::Copy;
use crate::collection::CollectionId;
use crate::database::Options;
use crate::database::recovery::{COPYING, FOLDERS, SHARD, make_folders, refuse_remains, take_lock};
use crate::disk::encryption::is_encrypted_folder;
use crate::disk::found::{found, list_found};
use crate::disk::replace::{Readers, Replacement};
use crate::disk::{Vfs, VfsFile, VfsLock};
use crate::error::{Code, Error, Result, Storage};
use crate::raft::membership::founding::{log_folder, open_stopped_log};
use crate::raft::membership::members;
use crate::raft::types::LogId;
use crate::shard::restart_point::RestartPoint;

/// Returns the restart point that an incomplete copy replaces, and the id of its database. If there was no database,
/// the restart point is empty, and the id identifies the folder.
pub(in crate::raft) fn replaced(
    vfs: &dyn Vfs,
    dir: &Path,
) -> Result<Option<(CollectionId, RestartPoint)>> {
    RestartPoint::read(vfs, &dir.join(COPYING), SHARD)
}

/// Returns the identity of the node in `dir` and the addresses of the others, if the process of the node ended during
/// a copy. The node has no data then, and must copy it again.
pub fn interrupted(options: &Options, dir: &Path) -> Result<Option<(Target, Vec<String>)>> {
    let vfs = &*options.host.vfs;
    if RestartPoint::load(vfs, dir, SHARD)?.is_some() {
        return Ok(None);
    }
    let node = replaced(vfs, dir)?.and_then(|(_, restart)| restart.member);
    node.map(|node| members::others_than(&node, options.group, None)).transpose()
}

/// The content of the file that marks a folder with an incomplete copy.
#[derive(Debug)]
struct CopyMarker {
    /// The id of the database, or the random id of a new node's folder.
    id: CollectionId,
    /// The restart point that the copy replaces. It is empty for a new node.
    restart: RestartPoint,
}

impl CopyMarker {
    fn for_new_node(options: &Options) -> Self {
        let id = CollectionId::random(&*options.host.random);
        CopyMarker { id, restart: RestartPoint::default() }
    }
}

/// A folder for a copy. It is locked until this value is dropped, so no other process changes it between two attempts
/// to copy.
#[derive(Debug)]
pub struct ReceivingFolder {
    options: Options,
    dir: PathBuf,
    /// The content of the marker file: see [`read_copy_marker`].
    before: CopyMarker,
    _lock: Box<dyn VfsLock>,
}

impl ReceivingFolder {
    /// Prepares the folder of a new node, or of a node whose copy was interrupted. Creates it if it does not exist.
    /// Fails if it contains a database.
    pub fn without_data(dir: &Path, options: &Options) -> Result<ReceivingFolder> {
        let vfs = &*options.host.vfs;
        let lock = take_lock(vfs, dir, true)?;
        // A marker file does not rule out a database. A failed attempt to join leaves the marker, and a database can
        // be created later.
        if RestartPoint::load(vfs, dir, SHARD)?.is_some() {
            return Err(Error::invalid(format!(
                "{} already contains a database: a new node needs an empty folder",
                dir.display()
            )));
        }
        let encryption = vfs.encryption().filter(|_| options.parent.is_none());
        let before = match replaced(vfs, dir)? {
            Some((id, restart)) => {
                let found = CopyMarker { id, restart };
                // The last attempt to join may have been refused because it had no master key.
                if let Some(encryption) = encryption
                    && found.restart.member.is_none()
                    && !is_encrypted_folder(vfs, dir)?
                {
                    encryption.begin(dir, false)?;
                    mark(vfs, dir, &found)?;
                }
                found
            }
            None => {
                // A damaged database must not be taken for an empty folder.
                refuse_remains(vfs, dir)?;
                refuse_files(vfs, dir)?;
                if let Some(encryption) = encryption {
                    encryption.begin(dir, false)?;
                }
                let new = CopyMarker::for_new_node(options);
                mark(vfs, dir, &new)?;
                new
            }
        };
        Ok(ReceivingFolder { options: options.clone(), dir: dir.to_owned(), before, _lock: lock })
    }

    /// Prepares the folder of a node that has stopped because it lacks `missing`. Returns `None` if it does not,
    /// because its vote or log has changed since the leader compared the logs. Then the node keeps its data. Nothing
    /// can change after this check, because a node runs only with the lock of its folder. Without `missing`, the node
    /// must be a light one that is to get all data.
    pub fn of_node(
        dir: &Path,
        options: &Options,
        missing: Option<&MissingEntries>,
    ) -> Result<Option<ReceivingFolder>> {
        let vfs = &*options.host.vfs;
        let lock = take_lock(vfs, dir, false)?;
        let found = RestartPoint::load(vfs, dir, SHARD)?;
        let (id, restart) =
            found.filter(|(_, restart)| restart.member.is_some()).ok_or_else(|| {
                Error::invalid(format!("{} does not contain a node of a cluster", dir.display()))
            })?;
        let before = CopyMarker { id, restart };
        let log = open_stopped_log(options, dir, id)?;
        let lacks_data = missing.map_or(before.restart.is_light, |it| log.refusal(it).is_none());
        log.close()?;
        Ok(lacks_data.then(|| {
            let options = options.clone();
            let dir = dir.to_owned();
            ReceivingFolder { options, dir, before, _lock: lock }
        }))
    }

    /// Returns the random id of a new node's folder. It is the same after an interrupted copy.
    pub fn id(&self) -> [u8; 16] {
        self.before.id.0
    }

    /// Whether the copy will be encrypted.
    pub fn is_encrypted(&self) -> Result<bool> {
        is_encrypted_folder(&*self.options.host.vfs, &self.dir)
    }

    /// Deletes the data in the folder and begins to receive a copy.
    pub fn begin(&self) -> Result<IncomingCopy<'_>> {
        let vfs = &*self.options.host.vfs;
        let dir = &self.dir;
        mark(vfs, dir, &self.before)?;
        make_folders(vfs, dir, &FOLDERS)?;
        remove_restart_point(vfs, dir)?;
        let log = self.before.restart.member.is_none().then(|| log_folder(dir));
        // The token may be the only one of an administrator, and no other node has it.
        let token = administrator::file_in(dir);
        for folder in FOLDERS.iter().map(|folder| dir.join(folder)).chain(log) {
            remove_others(vfs, &folder, Some(&token))?;
        }
        make_folders(vfs, dir, &FOLDERS)?;
        Ok(IncomingCopy { folder: self, open: None, restart: None })
    }
}

/// Turns the folder of a node into that of a new node whose copy was interrupted. The next copy replaces its replica
/// of group 0, and keeps those of further groups. The caller must hold the lock of the folder.
pub(in crate::raft) fn forget_node(options: &Options, dir: &Path) -> Result<()> {
    let vfs = &*options.host.vfs;
    mark(vfs, dir, &CopyMarker::for_new_node(options))?;
    remove_restart_point(vfs, dir)
}

fn remove_restart_point(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    let restart = RestartPoint::path(dir, SHARD);
    let removed = found(vfs.unlink(&restart));
    // Without this sync, a power loss could bring back the restart point, but not the ledgers that it names.
    let synced = removed.and_then(|_| vfs.sync_dir(restart.parent().unwrap_or(dir)));
    synced.during("remove", &restart)
}

/// Stores the marker file of a folder with an incomplete copy.
fn mark(vfs: &dyn Vfs, dir: &Path, before: &CopyMarker) -> Result<()> {
    Replacement::of(&dir.join(COPYING))
        .readers(Readers::Group)
        .write(vfs, &before.restart.encode(before.id, SHARD))
}

/// A copy that is being received.
pub struct IncomingCopy<'f> {
    folder: &'f ReceivingFolder,
    /// The file that the last piece belongs to.
    open: Option<(PathBuf, Arc<dyn VfsFile>)>,
    /// The received restart point and the id of the database.
    restart: Option<(CollectionId, RestartPoint)>,
}

impl IncomingCopy<'_> {
    /// Stores a piece.
    pub fn take(&mut self, piece: &CopyPiece) -> Result<()> {
        if piece.path == RESTART {
            self.restart = Some(RestartPoint::decode(&piece.bytes, SHARD, Path::new(RESTART))?);
            return Ok(());
        }
        let name = checked_name(&piece.path)?;
        let path = self.folder.dir.join(name);
        let vfs = self.folder.options.host.vfs.clone();
        if self.open.as_ref().is_none_or(|(open, _)| *open != path) {
            self.end_file()?;
            for folder in name.ancestors().skip(1).collect::<Vec<_>>().into_iter().rev() {
                vfs.create_dir(&self.folder.dir.join(folder)).during("write", &path)?;
            }
            // Key files are readable by their owner only.
            let file =
                vfs.create(&path, name.starts_with("global_metadata")).during("write", &path)?;
            self.open = Some((path.clone(), file));
        }
        let (_, file) = self.open.as_ref().expect("opened above");
        file.write_all_at(&piece.bytes, piece.offset).during("write", &path)
    }

    fn end_file(&mut self) -> Result<()> {
        let Some((path, file)) = self.open.take() else { return Ok(()) };
        let folder = path.parent().unwrap_or(&self.folder.dir);
        let synced = file.sync_data().and_then(|()| self.folder.options.host.vfs.sync_dir(folder));
        synced.during("sync", &path)
    }

    /// Verifies the received ledgers and makes the folder a node. Fails with `corrupt` if a ledger does not match the
    /// restart point, and with `unavailable` if the copy is incomplete.
    pub fn end(mut self) -> Result<()> {
        self.end_file()?;
        let early =
            || Error::new(Code::Unavailable, "the copy is incomplete and will be restarted");
        let (database_id, restart) = self.restart.take().ok_or_else(early)?;
        let member = restart.member.as_ref().ok_or_else(early)?;
        let ReceivingFolder { options, dir, .. } = self.folder;
        let vfs = &*options.host.vfs;
        let copy = Copy::new(&options.host, dir, options.tuning.ledger_segment_bytes);
        let copy = copy.with_archive(&options.archive_of(dir)?);
        for (id, end) in restart.collections.iter().filter(|(_, end)| end.end_seq > 0) {
            copy.check(*id, *end)?;
        }
        let applied = LogId::new_term_index(member.term, restart.applied);
        begin_log(options, dir, database_id, applied)?;
        sync_parents(vfs, dir, restart.collections.keys().map(|id| id.folder()))?;
        copy.store(&restart, database_id)?;
        let mark = dir.join(COPYING);
        vfs.unlink(&mark).during("remove", &mark)
    }
}

/// Makes the log of a node continue after `last`. Creates the log if it does not exist, and keeps the vote of the node
/// otherwise. Fails with `unavailable` if the log contains newer entries.
pub(in crate::raft) fn begin_log(
    options: &Options,
    dir: &Path,
    database_id: CollectionId,
    last: LogId,
) -> Result<()> {
    let log = open_stopped_log(options, dir, database_id)?;
    let store = log.store()?;
    if let Some(own) = store.last().filter(|own| *own > last) {
        let detail = format!("the copy ends at entry {last}, but this node already had {own}");
        return Err(Error::new(Code::Unavailable, detail));
    }
    store.begin_behind(last)?;
    drop(store);
    log.close().map(drop)
}

fn sync_parents(
    vfs: &dyn Vfs,
    dir: &Path,
    collections: impl Iterator<Item = String>,
) -> Result<()> {
    let of_collections = collections.map(|folder| dir.join("collections").join(folder));
    for folder in of_collections.chain([dir.join("global_metadata"), dir.to_owned()]) {
        vfs.sync_dir(&folder).during("sync folder", &folder)?;
    }
    Ok(())
}

/// Checks that a received file name stays below the folder.
fn checked_name(name: &str) -> Result<&Path> {
    let path = Path::new(name);
    let is_plain = |part| matches!(part, Component::Normal(_));
    let is_known = path.starts_with("collections") || path.starts_with("global_metadata/keys");
    match is_known && path.components().all(is_plain) {
        true => Ok(path),
        false => Err(Error::invalid(format!("{name:?} is not a ledger file"))),
    }
}

/// Fails if a folder that a copy empties has a file. No attempt to join has marked `dir`, so the file belongs to
/// another program.
fn refuse_files(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    for folder in FOLDERS.iter().map(|folder| dir.join(folder)).chain([log_folder(dir)]) {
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
    for entry in list_found(vfs, dir)? {
        let path = dir.join(&entry.name);
        let found = if entry.is_dir { first_file(vfs, &path)? } else { Some(path) };
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Deletes the contents of a folder, if it exists.
pub(crate) fn remove_within(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    remove_others(vfs, dir, None)
}

/// [`remove_contents`], except for the file `exception` directly in the folder.
fn remove_others(vfs: &dyn Vfs, dir: &Path, kept: Option<&Path>) -> Result<()> {
    for entry in list_found(vfs, dir)? {
        let path = dir.join(&entry.name);
        let removed = match entry.is_dir {
            false if kept == Some(&path) => continue,
            true => {
                remove_within(vfs, &path)?;
                vfs.remove_dir(&path)
            }
            false => vfs.unlink(&path),
        };
        removed.during("remove", &path)?;
    }
    Ok(())
}
