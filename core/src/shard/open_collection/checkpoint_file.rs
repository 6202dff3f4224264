//! The file with the last signed checkpoint of a collection. Its content is a *note*, in the C2SP signed-note format.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::atomic_replace::{FileReplacement, ReplaceSync};
use crate::disk::if_exists::read_if_exists;
use crate::disk::{FileAccess, Vfs};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::sync::atomic::Ordering;
use crate::limits::NOTE_BYTES_MAX;
use crate::proof::{Checkpoint, Note};
use crate::shard::entry::signed::{SignedNote, TreeHead};
use crate::shard::environment::ShardEnv;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;

/// The file in which a restore leaves the last note of the log that it has continued.
pub const EARLIER_NOTE_FILE: &str = "earlier_checkpoint";

/// Returns the path of the file that contains the last note of a collection.
pub fn checkpoint_note_path(collection: &OpenCollection) -> PathBuf {
    collection.dir.join("checkpoint")
}

/// Replaces the note file. Returns whether there was one. If `should_sync`, the file contains this note or the previous one
/// after a power loss. The checkpoint itself is in the log.
pub(in crate::shard) fn store_note(
    vfs: &dyn Vfs,
    collection: &OpenCollection,
    note: &SignedNote,
    should_sync: bool,
) -> Result<bool> {
    let path = checkpoint_note_path(collection);
    let had_previous = vfs.open(&path, FileAccess::Read).is_ok();
    let sync_mode = if should_sync { ReplaceSync::ContentOnly } else { ReplaceSync::Nothing };
    FileReplacement::new(&path).sync(sync_mode).write(vfs, note.text.as_bytes())?;
    Ok(had_previous)
}

/// Reads the note file. Returns `None` if it does not exist.
pub(in crate::shard) fn load_note(
    vfs: &dyn Vfs,
    collection: &OpenCollection,
) -> Result<Option<SignedNote>> {
    read_note(vfs, &checkpoint_note_path(collection))
}

/// Reads the last note from before the restore of a collection, if the restore has left one.
pub fn load_earlier_note(vfs: &dyn Vfs, view: &CollectionView) -> Result<Option<Arc<SignedNote>>> {
    if view.descriptor.log_generation() == 1 {
        return Ok(None);
    }
    Ok(read_note(vfs, &view.collection.dir.join(EARLIER_NOTE_FILE))?.map(Arc::new))
}

/// Reads the note in the file `path`, without checking its signatures.
pub fn read_note(vfs: &dyn Vfs, path: &Path) -> Result<Option<SignedNote>> {
    let Some(bytes) = read_if_exists(vfs, path, NOTE_BYTES_MAX + 1)? else { return Ok(None) };
    let malformed_error =
        |detail: String| Error::corrupt(path, 0, format!("not a signed note: {detail}"));
    let text = String::from_utf8(bytes).map_err(|error| malformed_error(error.to_string()))?;
    let parsed = Note::parse(&text).and_then(|note| Checkpoint::parse_text(note.text()));
    let checkpoint = parsed.map_err(|error| malformed_error(error.detail().to_owned()))?;
    let tree_head = TreeHead { size: checkpoint.size, root: checkpoint.root };
    Ok(Some(SignedNote { tree_head, text }))
}

/// Makes the note files of a collection durable, if they are not yet.
pub(in crate::shard) fn sync_checkpoint_files(
    env: &ShardEnv,
    collection: &OpenCollection,
) -> Result<()> {
    collection.cosigned_file.sync(env, &collection.dir)?;
    if !collection.has_unsynced_checkpoint_file.swap(false, Ordering::AcqRel) {
        return Ok(());
    }
    let path = checkpoint_note_path(collection);
    let vfs = &*env.host.vfs;
    match vfs.open(&path, FileAccess::ReadWrite).and_then(|file| file.sync_data()) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        result => result.and_then(|()| vfs.sync_dir(&collection.dir)).during("sync", &path),
    }
}

/// Reads the note file of a collection. Returns `None` if it does not exist, or if a power loss has damaged it.
pub fn load_note_unless_torn(
    env: &ShardEnv,
    collection: &OpenCollection,
) -> Result<Option<SignedNote>> {
    let may_be_damaged = !env.was_closed_cleanly && collection.signed_note.load().is_none();
    match load_note(&*env.host.vfs, collection) {
        Err(error) if error.code() == Code::Corrupt && may_be_damaged => Ok(None),
        result => result,
    }
}
