//! What a program checks before it relies on the owner of a shared folder: that its writes are as durable as
//! it has asked for, and that it can take over. A program is an application that embeds the database, unlike
//! a command or a server of the `blockdb` CLI.

use std::io::ErrorKind;
use std::path::Path;

use crate::database::folder_lock::{
    CLI_PROCESS_MARKER, DURABILITY_MARKER, SHARED_SUFFIX, is_locked,
};
use crate::database::local_clients::ProcessKind;
use crate::database::proofs::keyring::key_folder;
use crate::database::{KeySource, Options};
use crate::disk::if_exists::list_if_exists;
use crate::disk::{FileAccess, Vfs};
use crate::error::{Code, Error, IoResultExt, Result};

/// The text of a lock file is far shorter.
const LOCK_TEXT_BYTES_MAX: usize = 512;

/// The description of the owner of the folder `dir`, from its lock file.
pub fn describe_owner(options: &Options, dir: &Path) -> Result<String> {
    let text = read_lock_text(options, dir)?;
    Ok(if text.is_empty() { "another process".to_owned() } else { text })
}

/// The description of the process that has the folder `dir` open, if it has announced that it shares it.
pub fn describe_sharing_owner(options: &Options, dir: &Path) -> Result<Option<String>> {
    // Opening the folder reports a wrong path better.
    if !dir.join("LOCK").exists() || !is_locked(&*options.host.vfs, dir)? {
        return Ok(None);
    }
    Ok(Some(read_lock_text(options, dir)?).filter(|text| text.ends_with(SHARED_SUFFIX)))
}

/// Refuses an owner with another durability, because a local client's writes have that of the owner. Each local client
/// can become the owner, so a stronger one is refused too. A command that syncs is accepted: the operator may start it
/// before the programs.
pub fn check_same_durability(options: &Options, dir: &Path) -> Result<()> {
    if options.process_kind != ProcessKind::LibraryUser || options.local_client_server.is_none() {
        return Ok(());
    }
    let text = read_lock_text(options, dir)?;
    let description = text.trim_end_matches(SHARED_SUFFIX);
    let (owner, owner_durability) =
        description.split_once(DURABILITY_MARKER).unwrap_or((description, "sync"));
    let requested_durability = options.durability.to_string();
    // Without a text, the owner has just ended, and the local client connects again.
    if text.is_empty()
        || owner_durability == requested_durability
        || (owner_durability == "sync" && owner.ends_with(CLI_PROCESS_MARKER))
    {
        return Ok(());
    }
    let detail = format!(
        "the database in {} is open in {owner} with durability {owner_durability}, not {requested_durability}: use the same durability in all \
         processes that share the folder",
        dir.display()
    );
    Err(Error::new(Code::Locked, detail))
}

/// Refuses a program that may not read the signing keys. It would fail only later, when the owner ends.
pub fn check_can_take_over(options: &Options, dir: &Path) -> Result<()> {
    if options.process_kind != ProcessKind::LibraryUser
        || !matches!(options.key_source, KeySource::Folder)
    {
        return Ok(());
    }
    let vfs = unencrypted_vfs(options);
    let folder = key_folder(dir);
    let keys = list_if_exists(vfs, &folder)?;
    for key in keys.iter().filter(|key| key.name.ends_with(".key")) {
        let path = folder.join(&key.name);
        match vfs.open(&path, FileAccess::Read) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return Err(Error::storage("open", &path, error).note(format!(
                    "each process that shares a folder must be able to take it over, so it needs the signing keys: run \
                     all of them as one user, or let their group read the keys with `chmod g+r {}/*.key`",
                    folder.display()
                )));
            }
            // Other errors do not depend on the user, and the owner has read the key.
            _ => {}
        }
    }
    Ok(())
}

fn read_lock_text(options: &Options, dir: &Path) -> Result<String> {
    let path = dir.join("LOCK");
    let read = || {
        let file = unencrypted_vfs(options).open(&path, FileAccess::Read)?;
        let mut bytes = vec![0; (file.size()? as usize).min(LOCK_TEXT_BYTES_MAX)];
        match file.read_exact_at(&mut bytes, 0) {
            // The owner has just emptied the file.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(String::new()),
            read => read.map(|()| String::from_utf8_lossy(&bytes).into_owned()),
        }
    };
    read().during("read", &path)
}

/// The file system without encryption.
fn unencrypted_vfs(options: &Options) -> &dyn Vfs {
    let vfs = &*options.host.vfs;
    vfs.encryption().map_or(vfs, |encryption| &**encryption.inner())
}
