//! A backup in a bucket: the files of a backup folder, cut into parts.
//!
//! ```text
//!   parts/<number>-<run>/<hash>   up to 8 MiB of a file; written once and read back
//!   backups/<number>              the list of all files and their parts; written last, and never replaced
//! ```
//!
//! The manifest, which messages call the list, names all files and their parts. The one with the highest number is the
//! backup. Each run stores the next number, and reuses the unchanged parts of the last manifest. If two nodes run at
//! the same time, only one of them can store its number, and the other one fails. After that, older manifests and
//! parts that the new one does not name are deleted. So erased documents disappear from the bucket, too.
//!
//! A run also uses the parts that interrupted runs with its number have sent. They remain until a run has stored this
//! number, and then all others with this number fail.
//!
//! A run deletes only parts of its own number or earlier ones that its manifest does not name. A later manifest names
//! none of these, because it only reuses parts of the one before.
//!
//! A backup without a local copy has other parts, and the same rules (`backup/direct.rs`).

mod checksum;
mod damage_marks;
mod direct;
mod fetch;
mod hashes;
mod probe;
mod scrub;

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use blockdb::unstable::backups::{BackupHead, sha256_hex};
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};

use crate::ObjectStorage;
use crate::runtime::run_blocking;
use crate::versions::ObjectVersions;
pub use damage_marks::has_damage_marks;
pub use direct::BlockingBucket;
pub use fetch::{fetch, reset_local_copy};
pub use hashes::FolderHashes;
pub use probe::{PROBE_OBJECT, probe};
pub use scrub::verify_backup;

/// Size of a part. A change near the end of a file sends at most one unchanged part again.
const PART_BYTES: u64 = 8 << 20;
/// Parts that are sent or received at the same time. Each is in memory.
const CONCURRENT_PARTS: usize = 4;
/// The attempts to read the newest manifest. New backups can delete it before it is read.
const READ_ATTEMPTS_MAX: usize = 5;
/// The version of a manifest of files.
const FORMAT_FILES: u32 = 1;
/// The version of the manifest of a direct backup.
const FORMAT_DIRECT: u32 = 2;
/// The same for one with copies of objects of the archive.
const FORMAT_ARCHIVE_COPIES: u32 = 3;

/// The list of all files of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketManifest {
    format: u32,
    /// The time of the newest state in the backup, in microseconds since 1970.
    pub time_us: i64,
    /// The id of the local copy from which it was stored.
    #[serde(rename = "copy")]
    pub local_copy_id: String,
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
    /// The head of a direct backup, which the engine has sent without a local copy, and which has no files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    direct: Option<BackupHead>,
    /// Whether its object has changed since it was stored. A restore still tries to use it.
    #[serde(skip)]
    differs_from_checksum: bool,
}

impl BucketManifest {
    /// Whether the backup was sent without a local copy.
    pub fn is_direct(&self) -> bool {
        self.format >= FORMAT_DIRECT
    }

    /// Fails unless the backup in `storage` is of the kind that `is_direct` names. One kind cannot continue the other.
    pub fn check_same_backup_kind(&self, storage: &ObjectStorage, is_direct: bool) -> Result<()> {
        let (found, advice) = match (self.is_direct(), is_direct) {
            (true, false) => ("without a local copy", "remove backup.copy"),
            (false, true) => ("from a local copy", "set backup.copy"),
            _ => return Ok(()),
        };
        let detail = format!(
            "the backups in {storage} were sent {found}; {advice} to continue them, or set backup.place to a new prefix"
        );
        Err(Error::new(Code::PreconditionFailed, detail))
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
            FORMAT_FILES..=FORMAT_ARCHIVE_COPIES
                if manifest.is_direct() != manifest.direct.is_some() =>
            {
                Err(corrupt_error(storage, &name, "the list does not fit its format"))
            }
            FORMAT_FILES..=FORMAT_ARCHIVE_COPIES => Ok(Some((*number, manifest))),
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

/// A backup folder that is to be stored.
#[derive(Clone, Copy, Debug)]
pub struct BackupUpload<'a> {
    /// The folder. It must not change during the upload.
    pub folder: &'a Path,
    /// The hashes of its files.
    pub hashes: &'a FolderHashes,
    /// The id of the folder.
    pub copy_id: &'a str,
    /// The id of the database.
    pub database_id: &'a str,
    /// The log generation of the database.
    pub generation: u64,
    /// The time of the newest state in the folder, in microseconds since 1970.
    pub time_us: i64,
}

/// Uploads a backup folder as the next backup, and returns its number. Its newest state lacks `missing_groups`.
pub async fn upload_backup_folder(
    storage: &ObjectStorage,
    source: BackupUpload<'_>,
    missing_groups: &[u32],
) -> Result<u64> {
    let BackupUpload { folder, hashes, copy_id, database_id, generation, time_us } = source;
    // Find the parts that need no upload: those of the last backup, and those of interrupted runs.
    let (last_number, files_before) = match newest_manifest_for(storage, database_id).await? {
        None => (0, Vec::new()),
        Some((number, manifest)) => {
            manifest.check_same_backup_kind(storage, false).map(|()| (number, manifest.files))?
        }
    };
    let damaged = damage_marks::confirmed_damaged_objects(storage).await?;
    let mut stored_parts = list_parts(storage).await?;
    stored_parts.retain(|name, _| !damaged.contains(name));
    // A rule of the bucket may have deleted old objects.
    let is_stored = |part: &FilePart| stored_parts.get(&part.object) == Some(&part.bytes);
    let parts_before = files_before.into_iter().flat_map(|file| file.parts).filter(is_stored);
    let reusable_parts: HashMap<String, FilePart> =
        parts_before.map(|part| (part.sha256.clone(), part)).collect();
    let number = last_number + 1;
    let number_prefix = format!("parts/{number:012}-");
    let resumable_parts =
        stored_parts.keys().filter(|name| name.starts_with(&number_prefix)).filter_map(|name| {
            let (_, sha256) = name.rsplit_once('/')?;
            Some((sha256.to_owned(), name.clone()))
        });
    let resumable_parts: HashMap<String, String> = resumable_parts.collect();
    let run_prefix = format!("{number_prefix}{}", random_id()?);
    // Upload the other parts, several at a time.
    let mut files = Vec::new();
    let mut uploads = Vec::new();
    for (file_index, (name, parts)) in hashes.files().enumerate() {
        files.push(StoredFile { path: name.clone(), parts: Vec::new() });
        let ranges = (0..).step_by(PART_BYTES as usize).zip(parts);
        uploads.extend(
            ranges.map(|(offset, hash)| (file_index, folder.join(name), offset, hash.clone())),
        );
    }
    let reusable_parts = &reusable_parts;
    let resumable_parts = &resumable_parts;
    let run_prefix = &run_prefix;
    let part_uploads = uploads.into_iter().map(|(file_index, path, offset, hash)| async move {
        if let Some(part) = reusable_parts.get(&hash.sha256) {
            return Ok::<_, Error>((file_index, part.clone()));
        }
        let length = hash.bytes;
        let sha256 = hash.sha256.clone();
        let bytes = run_blocking(move || hashes::read_part(&path, offset, &hash)).await?;
        let object = upload_part(
            storage,
            resumable_parts.get(&sha256),
            format!("{run_prefix}/{sha256}"),
            bytes,
        )
        .await?;
        Ok((file_index, FilePart { object, bytes: length, sha256 }))
    });
    let mut part_uploads = stream::iter(part_uploads).buffered(CONCURRENT_PARTS);
    while let Some((file_index, part)) = part_uploads.try_next().await? {
        files[file_index].parts.push(part);
    }
    // Storing the manifest completes the backup.
    let manifest = BucketManifest {
        format: FORMAT_FILES,
        time_us,
        local_copy_id: copy_id.to_owned(),
        database: database_id.to_owned(),
        incarnation: Some(generation),
        skipped_groups: missing_groups.to_vec(),
        files,
        direct: None,
        differs_from_checksum: false,
    };
    let parts = manifest.files.iter().flat_map(|file| &file.parts);
    let used_parts: BTreeSet<&str> = parts.map(|part| part.object.as_str()).collect();
    commit_backup(storage, number, &manifest, &used_parts).await?;
    damage_marks::remove_for_replaced_objects(storage, &damaged, &used_parts).await?;
    Ok(number)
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
    put_manifest(storage, number, manifest).await?;
    delete_superseded(storage, number, used_parts).await.map_err(|error| {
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

/// Stores a part and reads it back, unless an interrupted run has stored it as `resumable`. Returns the name of the
/// object.
async fn upload_part(
    storage: &ObjectStorage,
    resumable: Option<&String>,
    object: String,
    bytes: Bytes,
) -> Result<String> {
    if let Some(resumable) = resumable
        && storage.get(resumable).await?.is_some_and(|found| found == bytes)
    {
        return Ok(resumable.clone());
    }
    storage.put(&object, bytes.clone()).await?;
    match storage.get(&object).await? {
        Some(found) if found == bytes => Ok(object),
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
) -> Result<()> {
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
        .collect();
    stream::iter(unused.into_iter().map(|name| async move { storage.delete(&name).await }))
        .buffer_unordered(CONCURRENT_PARTS)
        .try_collect()
        .await
}
