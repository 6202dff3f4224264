//! Sends the data of this node to a new node, or to a node that lacks purged log entries: the ledger files, the keys
//! and the restart point. `copy_receiver.rs` is the other side. A light node gets only the system collection.
//!
//! Ledger files only grow. The next opening cuts off everything after the end that the restart point names, so files
//! can be sent while the sender writes to them. The restart point is sent last. A backup instead would need the disk
//! space twice.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use blockdb_proto::cluster::CopyPiece;

use super::derived_files;
use crate::database::Database;
use crate::database::recovery::SHARD_NUMBER;
use crate::disk::{FileAccess, Vfs};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::raft::consensus::PRIMARY_GROUP;
use crate::raft::log::encoding::membership_from_bytes;
use crate::raft::membership::node_records::{self, NodeRole};
use crate::shard::restart_point::FolderCopyKind;

/// Size of the file chunks that are sent in one message.
pub(super) const CHUNK_BYTES: usize = 1 << 20;
/// Name of the chunk that contains the restart point.
pub(in crate::raft) const RESTART_POINT_CHUNK_NAME: &str = "restart";

/// Sends everything that node `node` needs, in chunks. `send_chunk` is called for each chunk. Fails if this
/// node has stopped, and before the first chunk if `node` is not a member.
pub fn send_replica_files(
    database: &Database,
    node: u64,
    send_chunk: &mut dyn FnMut(CopyPiece) -> Result<()>,
) -> Result<()> {
    database.check_open()?;
    let shard = &database.shard;
    // A node that is starting sends its last restart point. This names the log entries that the node waits for, and
    // the receiver then waits for them too. It must get the data now, because the two may need each other for a
    // majority.
    if database.has_caught_up() {
        if shard.is_leader() {
            shard.seal_all()?;
        }
        shard.make_restart_point()?;
    }
    // The receiver truncates the last segment of the restart point, so it must not move to the archive.
    let archiver_pause = shard.archiver.pause();
    let (mut restart_point, derived_snapshots) = derived_files::capture_with_restart_point(shard)?;
    let member = restart_point.member_state.as_mut();
    let member = member.ok_or_else(|| Error::new(Code::Internal, "not a cluster node"))?;
    let members = membership_from_bytes(&member.membership.bytes)?;
    // A node cannot start with a restart point that does not name it.
    if members.get_node(&node).is_none() {
        let detail = format!(
            "this node knows no member {node} of the cluster. If node {node} was removed, delete its folder and join again \
             with `blockdb cluster invite` or `blockdb --db FOLDER serve --join ADDRESS`"
        );
        return Err(Error::new(Code::Unavailable, detail));
    }
    // Turn the restart point into that of the receiver.
    member.identity.node_id = node;
    restart_point.clean_shutdown = false;
    restart_point.folder_copy_kind = Some(FolderCopyKind::Replica);
    let env = &shard.env;
    // The record with the role was logged before the entry that has added the node.
    if env.group_id == PRIMARY_GROUP
        && node_records::load_for_members(&members, database)?[&node].role == NodeRole::Light
    {
        restart_point = restart_point.for_light_replica(env.system_collection_id);
    } else if restart_point.is_light_replica {
        let detail = "this is a light node, which has only the system collection of group 0; copy from another one";
        return Err(Error::new(Code::Unavailable, detail));
    }
    // Send the keys, the tiles and the ledgers.
    let vfs = &*env.host.vfs;
    let mut folders = vec![PathBuf::from("global_metadata").join("keys")];
    for id in restart_point.ledger_positions.keys() {
        let folder = Path::new("collections").join(id.folder_name());
        folders.extend([folder.join("tiles"), folder]);
    }
    for folder in folders {
        let path = env.dir.join(&folder);
        let entries = match vfs.list(&path) {
            // A collection without blocks has no folder.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            listed => listed.during("list", &path)?,
        };
        for entry in
            entries.iter().filter(|entry| !entry.is_dir && is_copied_file(&folder, &entry.name))
        {
            send_file(vfs, &env.dir, &folder.join(&entry.name), send_chunk)?;
            shard.log_cleaner.record_ledger_copy_progress(env.host.clock.monotonic_us());
        }
    }
    drop(archiver_pause);
    // Send the derived files, and then the restart point as the last chunk.
    for snapshot in derived_snapshots
        .iter()
        .filter(|it| restart_point.ledger_positions.contains_key(&it.collection_id()))
    {
        snapshot.send(env, &mut |chunk| {
            shard.log_cleaner.record_ledger_copy_progress(env.host.clock.monotonic_us());
            send_chunk(chunk)
        })?;
    }
    let bytes = restart_point.encode(env.system_collection_id, SHARD_NUMBER).into();
    send_chunk(CopyPiece { path: RESTART_POINT_CHUNK_NAME.to_owned(), offset: 0, bytes })
}

/// Whether a file is part of a ledger, a key or a signed checkpoint. Other files are rebuilt, or sent by
/// `derived_files.rs`.
fn is_copied_file(folder: &Path, name: &str) -> bool {
    // A purge and an erasure write new segments under temporary names.
    let is_segment = name.starts_with("blockchain_") && name.ends_with(".dat");
    let is_segment_or_checkpoint = is_segment || name == "checkpoint";
    is_segment_or_checkpoint
        || folder.ends_with("tiles")
        || (folder.ends_with("keys") && name.ends_with(".key"))
}

pub(super) fn send_file(
    vfs: &dyn Vfs,
    dir: &Path,
    relative_path: &Path,
    send_chunk: &mut dyn FnMut(CopyPiece) -> Result<()>,
) -> Result<()> {
    let path = dir.join(relative_path);
    let file = vfs.open(&path, FileAccess::Read).during("read", &path)?;
    // The receiver does not need what is added later.
    let size = file.size().during("read", &path)?;
    let mut offset = 0;
    loop {
        let mut bytes = vec![0; (size - offset).min(CHUNK_BYTES as u64) as usize];
        let count = file.read_at(&mut bytes, offset).during("read", &path)?;
        bytes.truncate(count);
        // Empty files are sent too.
        if count > 0 || offset == 0 {
            let path = relative_path.to_string_lossy().into_owned();
            send_chunk(CopyPiece { path, offset, bytes: bytes.into() })?;
        }
        if count < CHUNK_BYTES {
            return Ok(());
        }
        offset += count as u64;
    }
}
