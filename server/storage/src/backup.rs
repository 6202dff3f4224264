//! The backup of a server, in a bucket or in a folder.
//!
//! ```text
//!   parts/<number>-<run>/<hash>   a piece, a state or a catalog; written once and read back
//!   backups/<number>              the list, which names the catalog; written last, and never replaced
//!   tail/<series>/<number>        an increment, with the writes of about a second
//! ```
//!
//! The manifest, which messages call the list, with the highest number is the backup. Each run stores the next number,
//! and reuses the unchanged parts of the last one. If two nodes run at the same time, only one of them can store its number,
//! and the other one fails. After that, older manifests are deleted, and then the objects that the new one does not use. So
//! erased documents disappear, too.
//!
//! A run also uses the parts that interrupted runs with its number have sent. They remain until a run has stored this
//! number, and then all others with this number fail.
//!
//! A run deletes only parts of its own number or earlier ones that its manifest does not name. A later manifest names
//! none of these, because it only reuses parts of the one before.
//!
//! In format 1, the manifest lists the files of a backup folder instead. Such a backup is restored, scrubbed and converted.

mod checksum;
mod conversion;
mod damage_marks;
mod direct;
mod fetch;
mod markers;
mod probe;
mod scrub;
mod tail;

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use blockdb::unstable::backups::{BackupHead, TAIL_FOLDER, sha256_hex};
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};

use crate::ObjectStorage;
use crate::versions::ObjectVersions;
pub use conversion::{LEDGER_FOLDERS, has_ledgers, ledger_folder};
pub use damage_marks::has_damage_marks;
pub use direct::BlockingBucket;
pub(crate) use fetch::fetch;
pub use markers::BackupMarkers;
pub use probe::{PROBE_OBJECT, probe};
pub use scrub::verify_backup;
pub use tail::BackupTail;

/// The folders that have the data of a backup.
pub const DATA_FOLDERS: [&str; 3] = ["backups", "parts", TAIL_FOLDER];
/// Parts that are sent or received at the same time. Each is in memory.
const CONCURRENT_PARTS: usize = 4;
/// Requests for small objects, or without content, that run at the same time.
const CONCURRENT_REQUESTS: usize = 16;
/// The attempts to read the newest manifest. New backups can delete it before it is read.
const READ_ATTEMPTS_MAX: usize = 5;
/// The version of a manifest of files.
const FORMAT_FILES: u32 = 1;
/// The version of a manifest with a catalog.
const FORMAT_DIRECT: u32 = 2;
/// The same with copies of objects of the archive.
const FORMAT_ARCHIVE_COPIES: u32 = 3;
/// The same with a tail.
const FORMAT_TAIL: u32 = 4;

/// The object that completes a backup. Times are microseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketManifest {
    format: u32,
    /// The time of its newest state.
    pub time_us: i64,
    /// The time of the newest state that later runs keep, if it is an earlier one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_us: Option<i64>,
    /// When a run has to remove the next erased documents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removal_us: Option<i64>,
    /// Empty since format 2. Nodes of 0.3 require the field.
    copy: String,
    /// The id of the database. Manifests of earlier builds have none.
    #[serde(default)]
    database: String,
    /// The log generation of the database that has stored it. Manifests of earlier builds have none.
    #[serde(default)]
    pub incarnation: Option<u64>,
    /// The groups that the newest state lacks.
    #[serde(rename = "lacks", default, skip_serializing_if = "Vec::is_empty")]
    pub skipped_groups: Vec<u32>,
    files: Vec<StoredFile>,
    /// The head, which replaces the files since format 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    direct: Option<BackupHead>,
    /// Whether its object has changed since it was stored. A restore still tries to use it.
    #[serde(skip)]
    differs_from_checksum: bool,
}

impl BucketManifest {
    /// Whether it has a catalog instead of files.
    pub fn is_direct(&self) -> bool {
        self.format >= FORMAT_DIRECT
    }

    /// Whether increments can follow it.
    pub fn has_tail(&self) -> bool {
        self.direct.as_ref().is_some_and(BackupHead::has_tail)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredFile {
    /// The path in the backup folder, with `/`.
    path: String,
    parts: Vec<FilePart>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FilePart {
    /// The name of the object.
    object: String,
    bytes: u64,
    /// The SHA-256 of the content, in hexadecimal.
    sha256: String,
}

/// Returns the newest manifest and its number; `None` if the storage has no backup.
pub async fn newest_manifest(storage: &ObjectStorage) -> Result<Option<(u64, BucketManifest)>> {
    for _ in 0..READ_ATTEMPTS_MAX {
        let numbers = manifest_numbers(storage).await?;
        let Some(number) = numbers.last() else { return Ok(None) };
        let name = manifest_name(*number);
        let Some(bytes) = storage.get(&name).await? else { continue };
        let mut manifest: BucketManifest = serde_json::from_slice(&bytes).map_err(|error| {
            corrupt_error(storage, &name, &format!("the list is malformed: {error}"))
        })?;
        manifest.differs_from_checksum = checksum::has_wrong_checksum(&bytes);
        return match manifest.format {
            FORMAT_FILES..=FORMAT_TAIL if manifest.is_direct() != manifest.direct.is_some() => {
                Err(corrupt_error(storage, &name, "the list does not fit its format"))
            }
            FORMAT_FILES..=FORMAT_TAIL => Ok(Some((*number, manifest))),
            _ if manifest.differs_from_checksum => {
                Err(corrupt_error(storage, &name, "the list differs from its checksum"))
            }
            found => {
                let detail =
                    format!("{storage}: the backup has format {found}; use a newer BlockDB");
                Err(Error::new(Code::Unsupported, detail))
            }
        };
    }
    Err(backup_replaced_error(storage))
}

/// Whether the storage has a backup, which may be damaged.
pub async fn has_backup(storage: &ObjectStorage) -> Result<bool> {
    Ok(!manifest_numbers(storage).await?.is_empty())
}

/// Like [`newest_manifest`]. Fails if the storage has the backups of another database than the one with the id `database_id`.
pub async fn newest_manifest_for(
    storage: &ObjectStorage,
    database_id: &str,
) -> Result<Option<(u64, BucketManifest)>> {
    let found = newest_manifest(storage).await?;
    let stored_database_id = found.as_ref().map(|(_, manifest)| manifest.database.as_str());
    match stored_database_id.filter(|stored_database_id| {
        !stored_database_id.is_empty() && *stored_database_id != database_id
    }) {
        None => Ok(found),
        Some(stored_database_id) => Err(Error::invalid(format!(
            "{storage} has the backups of another database, {stored_database_id}; use another bucket or prefix"
        ))),
    }
}

fn manifest_name(number: u64) -> String {
    format!("backups/{number:012}")
}

/// The numbers of all manifests.
async fn manifest_numbers(storage: &ObjectStorage) -> Result<BTreeSet<u64>> {
    let items = storage.list("backups").await?;
    let number = |name: &str| name.strip_prefix("backups/")?.parse().ok();
    Ok(items.iter().filter_map(|item| number(&item.name)).collect())
}

fn backup_replaced_error(storage: &ObjectStorage) -> Error {
    let detail = format!("{storage}: a new backup has replaced this one meanwhile; try again");
    Error::new(Code::Unavailable, detail)
}

fn corrupt_error(storage: &ObjectStorage, name: &str, detail: &str) -> Error {
    Error::corrupt(Path::new(&format!("{storage}/{name}")), 0, detail)
}

/// The names and lengths of all parts.
async fn list_parts(storage: &ObjectStorage) -> Result<HashMap<String, u64>> {
    Ok(storage.list("parts").await?.into_iter().map(|it| (it.name, it.bytes)).collect())
}

/// Makes `manifest` the backup `number`. `used_parts` are its parts.
async fn commit_backup(
    storage: &ObjectStorage,
    number: u64,
    manifest: &BucketManifest,
    used_parts: &BTreeSet<&str>,
) -> Result<()> {
    // A later run can begin another series as soon as this manifest is stored, so the increments are listed before.
    let mut merged_increments = storage.list(TAIL_FOLDER).await?;
    merged_increments
        .retain(|it| manifest.direct.as_ref().is_some_and(|head| head.supersedes(&it.name)));
    put_manifest(storage, number, manifest).await?;
    let merged_increments = merged_increments.into_iter().map(|it| it.name).collect();
    delete_superseded(storage, number, used_parts, merged_increments).await.map_err(|error| {
        error.note("the new backup is stored, but parts of earlier ones could not be deleted")
    })
}

fn to_json_bytes(value: &impl Serialize) -> Result<Bytes> {
    let to_error = |error| Error::new(Code::Internal, format!("cannot write the list: {error}"));
    serde_json::to_vec(value).map(Bytes::from).map_err(to_error)
}

/// A random text for names.
pub fn random_id() -> Result<String> {
    let mut bytes = [0; 8];
    let result = SystemRandom::new().fill(&mut bytes);
    result.map_err(|_| Error::new(Code::Internal, "the system has no random numbers"))?;
    Ok(format!("{:016x}", u64::from_be_bytes(bytes)))
}

/// Stores the manifest that completes a backup. Fails if another run has stored this number or a later one.
async fn put_manifest(
    storage: &ObjectStorage,
    number: u64,
    manifest: &BucketManifest,
) -> Result<()> {
    let concurrent_backup_error = || {
        let detail = format!("{storage}: another node has stored a backup at the same time");
        Error::new(Code::Unavailable, detail)
    };
    match manifest_numbers(storage).await?.pop_last().unwrap_or(0) + 1 {
        next if next > number => return Err(concurrent_backup_error()),
        next if next < number => {
            return Err(Error::new(
                Code::Unavailable,
                format!("{storage}: the earlier backup has disappeared during this one"),
            ));
        }
        _ => {}
    }
    let name = manifest_name(number);
    let text = checksum::with_checksum(&to_json_bytes(manifest)?);
    // A repeated request finds the object of the first one.
    if !storage.put_if_absent(&name, text.clone()).await? && storage.get(&name).await? != Some(text)
    {
        return Err(concurrent_backup_error());
    }
    // If other runs have stored this number and the next one, they have deleted this one, so that it was free again.
    if manifest_numbers(storage).await?.last() != Some(&number) {
        storage.delete(&name).await?;
        return Err(concurrent_backup_error());
    }
    Ok(())
}

/// Stores a part and reads it back.
async fn upload_part(storage: &ObjectStorage, object: String, bytes: Bytes) -> Result<()> {
    storage.put(&object, bytes.clone()).await?;
    match storage.get(&object).await? {
        Some(found) if found == bytes => Ok(()),
        Some(_) => Err(corrupt_error(storage, &object, "the part differs when it is read back")),
        None => Err(backup_replaced_error(storage)),
    }
}

/// Whether the bucket may keep deleted parts. A run does not delete versions, because they are the user's protection
/// against a server that deletes its backups.
pub async fn may_keep_deleted_parts(storage: &ObjectStorage) -> bool {
    let Some(bucket) = storage.bucket() else { return false };
    // A marker without a version has no content.
    let has_content =
        |stored: &ObjectVersions| stored.is_hidden_by_delete_marker && !stored.versions.is_empty();
    match bucket.list_versions("parts", "").await {
        Ok(all) => all.iter().flat_map(|all| all.values()).any(has_content),
        Err(_) => true,
    }
}

/// Deletes everything that the backup `number` has replaced.
async fn delete_superseded(
    storage: &ObjectStorage,
    number: u64,
    used_parts: &BTreeSet<&str>,
    merged_increments: Vec<String>,
) -> Result<()> {
    // The manifests go first. A node that appends an increment sees by their absence that its number may be a used one.
    for older in manifest_numbers(storage).await?.range(..number) {
        storage.delete(&manifest_name(*older)).await?;
    }
    let is_from_this_or_earlier_run = |name: &str| {
        let run_number = name.strip_prefix("parts/").and_then(|rest| rest.split_once('-'));
        run_number
            .and_then(|(run_number, _)| run_number.parse::<u64>().ok())
            .is_some_and(|run_number| run_number <= number)
    };
    let items = storage.list("parts").await?;
    let names = items.into_iter().map(|item| item.name);
    let unused: Vec<String> = names
        .filter(|name| is_from_this_or_earlier_run(name) && !used_parts.contains(name.as_str()))
        .chain(merged_increments)
        .collect();
    stream::iter(unused.into_iter().map(|name| async move { storage.delete(&name).await }))
        .buffer_unordered(CONCURRENT_REQUESTS)
        .try_collect::<()>()
        .await?;
    let Some(folder) = storage.as_folder() else { return Ok(()) };
    folder.remove_leftovers("parts").await?;
    folder.remove_leftovers(TAIL_FOLDER).await
}
