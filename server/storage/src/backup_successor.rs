//! Links a backup to the one that follows it. A backup has one history, so a database that was restored to an earlier
//! moment begins another one. Operators and their scripts keep the first address, and must not get the abandoned
//! history from it.

use std::path::{Path, PathBuf};

use blockdb::unstable::backups::{MARKER_FOLDER, OwnerMarker, SUCCESSOR_LINK_FILE, SuccessorLink};
use blockdb::{Code, Error, Result, Timestamp};
use bytes::Bytes;

use crate::backup::BlockingBucket;
use crate::runtime::block_on;
use crate::{ObjectStorage, ObjectStoreOptions, backup, folder_from_file_url};

/// More links than this are a cycle.
const LINKS_MAX: usize = 1000;

fn describe(link: &SuccessorLink) -> String {
    format!(
        "a restore or a recovery has replaced this database at {}",
        Timestamp::from_micros(link.time_us)
    )
}

/// The error for a link that leads to no backup. One that was deleted looks like one that was never made.
fn missing_backup_error(link: &SuccessorLink) -> Error {
    let advice = match &link.restored {
        Some(time) => format!("`blockdb restore --at {time}` gives the state with which it began"),
        None => "use `blockdb restore --at` with a time before the replacement".to_owned(),
    };
    let detail = format!(
        "{}, but its destination {} has no backup; mount it, or name a later backup. If the new server has left none, {advice}",
        describe(link),
        link.destination
    );
    Error::new(Code::NotFound, detail)
}

/// The result of [`locate_backup`].
#[derive(Debug)]
pub struct LocatedBackup {
    /// The backup to read.
    pub address: PathBuf,
    /// A sentence for the operator, if the database was replaced.
    pub note: Option<String>,
}

/// Finds the backup of the history that was in use `at` a time, or is in use now. `first_address` is the address of an earlier
/// one, or its own. Returns `not_found` if a link leads to this history, but its backup is missing.
pub fn locate_backup(
    first_address: &Path,
    at: Option<Timestamp>,
    options: &ObjectStoreOptions,
) -> Result<LocatedBackup> {
    let mut located = LocatedBackup { address: first_address.to_owned(), note: None };
    let Some(first_address) = first_address.to_str() else { return Ok(located) };
    let links = read_links(first_address, at, options)?;
    let has_begun = |link: &&SuccessorLink| at.is_none_or(|at| link.time_us <= at.micros());
    let (begun_links, later_links) = links.split_at(links.iter().take_while(has_begun).count());
    if let Some(link @ SuccessorLink { destination: place, .. }) = begun_links.last() {
        if !has_backup(place, options)? {
            return Err(missing_backup_error(link));
        }
        located.address = place.into();
        located.note = Some(format!(
            "{}, so the backups of {first_address} continue in {place}",
            describe(link)
        ));
    }
    if let Some(link @ SuccessorLink { destination: place, .. }) = later_links.first() {
        located.note = Some(format!(
            "warning: {}; later records, erasures and revocations can only be in {place}",
            describe(link)
        ));
    }
    Ok(located)
}

/// The last destination that follows `first_address`, and since when it does. It may have no backup yet.
pub fn last_successor(
    first_address: &str,
    options: &ObjectStoreOptions,
) -> Result<Option<(String, Timestamp)>> {
    let last_link = read_links(first_address, None, options)?.pop();
    Ok(last_link.map(|link| (link.destination, Timestamp::from_micros(link.time_us))))
}

/// The destinations from `first_address` on that another one follows.
pub fn abandoned_addresses(
    first_address: &str,
    options: &ObjectStoreOptions,
) -> Result<Vec<String>> {
    let successors =
        read_links(first_address, None, options)?.into_iter().map(|link| link.destination);
    let mut addresses = Vec::from_iter([first_address.to_owned()].into_iter().chain(successors));
    addresses.pop();
    Ok(addresses)
}

/// Reads the small file `name` in the folder or bucket at `address`. The folder may be missing.
pub fn read_file(address: &str, name: &str, options: &ObjectStoreOptions) -> Result<Option<Bytes>> {
    if as_folder(address).is_some_and(|folder| !folder.join(name).exists()) {
        return Ok(None);
    }
    let storage = ObjectStorage::open(address, options)?;
    block_on(|| storage.get(name))
}

/// The newest marker of the folder or bucket at `address`. The folder may be missing.
pub fn read_marker(address: &str, options: &ObjectStoreOptions) -> Result<Option<OwnerMarker>> {
    if as_folder(address).is_some_and(|folder| !folder.join(MARKER_FOLDER).exists()) {
        return Ok(None);
    }
    BlockingBucket::open(address, options)?.markers().newest()
}

/// Whether the folder or bucket at `address` has a backup, which may be damaged.
pub fn has_backup(address: &str, options: &ObjectStoreOptions) -> Result<bool> {
    if let Some(folder) = backup::ledger_folder(Path::new(address))? {
        return Ok(folder.join("collections").is_dir());
    }
    let storage = ObjectStorage::open(address, options)?;
    block_on(|| backup::has_backup(&storage))
}

/// The address `to` as seen from `from`, if it is a subfolder or a neighbour.
pub fn relative_address(from: &str, to: &str) -> Option<String> {
    let from = from.trim_end_matches('/');
    let (parent, name) = to.rsplit_once('/')?;
    match from.rsplit_once('/') {
        _ if parent == from => Some(name.to_owned()),
        Some((own_parent, _)) if own_parent == parent => Some(format!("../{name}")),
        _ => None,
    }
}

/// The reverse of [`relative_address`].
fn resolve_address(from: &str, relative: &str) -> String {
    let from = from.trim_end_matches('/');
    match (relative.strip_prefix("../"), from.rsplit_once('/')) {
        (Some(name), Some((parent, _))) => format!("{parent}/{name}"),
        _ => format!("{from}/{relative}"),
    }
}

fn as_folder(address: &str) -> Option<PathBuf> {
    if address.contains("://") { folder_from_file_url(address) } else { Some(address.into()) }
}

/// The links that begin in `first_address`, in their order. They end with the first one after `until`, so that an
/// earlier time needs no access to later destinations.
fn read_links(
    first_address: &str,
    until: Option<Timestamp>,
    options: &ObjectStoreOptions,
) -> Result<Vec<SuccessorLink>> {
    let mut links: Vec<SuccessorLink> = Vec::new();
    while links.len() < LINKS_MAX {
        if links.last().zip(until).is_some_and(|(link, until)| link.time_us > until.micros()) {
            return Ok(links);
        }
        let address = links.last().map_or(first_address, |link| &link.destination);
        let Some(mut link) = read_link(address, options)? else { return Ok(links) };
        if let Some(relative) = &link.relative {
            link.destination = resolve_address(address, relative);
        }
        links.push(link);
    }
    Err(Error::corrupt(Path::new(first_address), 0, "the backups continue each other in a cycle"))
}

fn read_link(address: &str, options: &ObjectStoreOptions) -> Result<Option<SuccessorLink>> {
    if let Some(marker) = read_marker(address, options)? {
        return Ok(marker.continued);
    }
    let parse = |bytes: Bytes| {
        serde_json::from_slice(&bytes).map_err(|error| {
            let detail = format!(
                "the address of the next backup is damaged: {error}; name that backup, or delete this file"
            );
            Error::corrupt(&Path::new(address).join(SUCCESSOR_LINK_FILE), 0, detail)
        })
    };
    read_file(address, SUCCESSOR_LINK_FILE, options)?.map(parse).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_follows_a_backup_that_was_moved_with_its_successors() {
        for (from, moved_from) in
            [("s3://b/shop", "/mnt/copy"), ("s3://b/shop/restore-5", "/mnt/copy/restore-5")]
        {
            let relative = relative_address(from, "s3://b/shop/restore-7").unwrap();
            assert_eq!(resolve_address(moved_from, &relative), "/mnt/copy/restore-7");
        }
        assert_eq!(relative_address("s3://b/shop-restore-5", "s3://b/shop/restore-7"), None);
    }
}
