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
mod direct;
mod fetch;
mod marks;
mod scrub;
mod sums;

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use blockdb::hosting::backups::Head;
use blockdb::hosting::text::hex;
use blockdb::{Code, Error, Result};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};

use crate::Place;
use crate::runtime::blocking;
use crate::versions::Stored;
pub use direct::BlockingBucket;
pub use fetch::{fetch, reset};
pub use marks::has_marks;
pub use scrub::verify_backup;
pub use sums::Sums;

/// Size of a part. A change near the end of a file sends at most one unchanged part again.
const PART_BYTES: u64 = 8 << 20;
/// Parts that are sent or received at the same time. Each is in memory.
const PARTS_AT_ONCE: usize = 4;
/// The attempts to read the newest manifest. New backups can delete it before it is read.
const LOOKS_MAX: usize = 5;
/// The version of a manifest of files.
const FORMAT: u32 = 1;
/// The version of the manifest of a direct backup.
const FORMAT_DIRECT: u32 = 2;
/// The same for one with copies of objects of the archive.
const FORMAT_COPIES: u32 = 3;

/// The list of all files of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    format: u32,
    /// The time of the newest state in the backup, in microseconds since 1970.
    pub time_us: i64,
    /// The id of the local copy from which it was stored.
    pub copy: String,
    /// The id of the database. Manifests of earlier builds have none.
    #[serde(default)]
    database: String,
    /// The log generation of the database that has stored it. Manifests of earlier builds have none.
    #[serde(default)]
    pub incarnation: Option<u64>,
    /// The groups that the newest state lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<u32>,
    files: Vec<StoredFile>,
    /// The head of a direct backup, which has no files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    direct: Option<Head>,
    /// Whether its object has changed since it was stored. A restore still tries to use it.
    #[serde(skip)]
    differs_from_checksum: bool,
}

impl List {
    /// Whether the backup was sent without a local copy.
    pub fn is_direct(&self) -> bool {
        self.format >= FORMAT_DIRECT
    }

    /// Fails unless the backup in `storage` is of the kind that `is_direct` names. One kind cannot continue the other.
    pub fn check_kind(&self, place: &Place, is_direct: bool) -> Result<()> {
        let (found, advice) = match (self.is_direct(), is_direct) {
            (true, false) => ("without a local copy", "remove backup.copy"),
            (false, true) => ("from a local copy", "set backup.copy"),
            _ => return Ok(()),
        };
        let detail = format!(
            "the backups in {place} were sent {found}; {advice} to continue them, or set backup.place to a new prefix"
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredFile {
    /// The path in the backup folder, with `/`.
    path: String,
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Part {
    /// The name of the object.
    object: String,
    bytes: u64,
    /// The SHA-256 of the content, in hexadecimal.
    sha256: String,
}

/// Returns the newest manifest and its number; `None` if the storage has no backup.
pub async fn newest(place: &Place) -> Result<Option<(u64, List)>> {
    for _ in 0..LOOKS_MAX {
        let numbers = lists(place).await?;
        let Some(number) = numbers.last() else { return Ok(None) };
        let name = list_name(*number);
        let Some(bytes) = place.get(&name).await? else { continue };
        let mut list: List = serde_json::from_slice(&bytes)
            .map_err(|error| damaged(place, &name, &format!("the list is malformed: {error}")))?;
        list.differs_from_checksum = checksum::differs(&bytes);
        return match list.format {
            FORMAT..=FORMAT_COPIES if list.is_direct() != list.direct.is_some() => {
                Err(damaged(place, &name, "the list does not fit its format"))
            }
            FORMAT..=FORMAT_COPIES => Ok(Some((*number, list))),
            _ if list.differs_from_checksum => {
                Err(damaged(place, &name, "the list differs from its checksum"))
            }
            found => {
                let detail = format!("{place}: the backup has format {found}; use a newer BlockDB");
                Err(Error::new(Code::Unsupported, detail))
            }
        };
    }
    Err(changed(place))
}

/// Whether the storage has a backup, which may be damaged.
pub async fn exists(place: &Place) -> Result<bool> {
    Ok(!lists(place).await?.is_empty())
}

/// Like [`newest`]. Fails if the storage has the backups of another database than the one with the id `database`.
pub async fn newest_of(place: &Place, database: &str) -> Result<Option<(u64, List)>> {
    let found = newest(place).await?;
    let other = found.as_ref().map(|(_, list)| list.database.as_str());
    match other.filter(|other| !other.is_empty() && *other != database) {
        None => Ok(found),
        Some(other) => Err(Error::invalid(format!(
            "{place} has the backups of another database, {other}; use another bucket or prefix"
        ))),
    }
}

fn list_name(number: u64) -> String {
    format!("backups/{number:012}")
}

/// The numbers of all manifests.
async fn lists(place: &Place) -> Result<BTreeSet<u64>> {
    let items = place.list("backups").await?;
    let number = |name: &str| name.strip_prefix("backups/")?.parse().ok();
    Ok(items.iter().filter_map(|item| number(&item.name)).collect())
}

fn changed(place: &Place) -> Error {
    let detail = format!("{place}: a new backup has replaced this one meanwhile; try again");
    Error::new(Code::Unavailable, detail)
}

fn damaged(place: &Place, name: &str, what: &str) -> Error {
    Error::corrupt(Path::new(&format!("{place}/{name}")), 0, what)
}

fn sha256(bytes: &[u8]) -> String {
    hex(digest(&SHA256, bytes).as_ref())
}

/// A backup folder that is to be stored.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The folder. It must not change during the upload.
    pub folder: &'a Path,
    /// The hashes of its files.
    pub sums: &'a Sums,
    /// The id of the folder.
    pub copy: &'a str,
    /// The id of the database.
    pub database: &'a str,
    /// The log generation of the database.
    pub incarnation: u64,
    /// The time of the newest state in the folder, in microseconds since 1970.
    pub time_us: i64,
}

/// Uploads a backup folder as the next backup, and returns its number. Its newest state lacks `missing_groups`.
pub async fn store(place: &Place, source: Source<'_>, lacks: &[u32]) -> Result<u64> {
    let Source { folder, sums, copy, database, incarnation, time_us } = source;
    // Find the parts that need no upload: those of the last backup, and those of interrupted runs.
    let (last, files_before) = match newest_of(place, database).await? {
        None => (0, Vec::new()),
        Some((number, list)) => list.check_kind(place, false).map(|()| (number, list.files))?,
    };
    let damaged = marks::confirmed(place).await?;
    let mut held = held_parts(place).await?;
    held.retain(|name, _| !damaged.contains(name));
    // A rule of the bucket may have deleted old objects.
    let is_held = |part: &Part| held.get(&part.object) == Some(&part.bytes);
    let parts_before = files_before.into_iter().flat_map(|file| file.parts).filter(is_held);
    let known: HashMap<String, Part> =
        parts_before.map(|part| (part.sha256.clone(), part)).collect();
    let number = last + 1;
    let own = format!("parts/{number:012}-");
    let begun = held.keys().filter(|name| name.starts_with(&own)).filter_map(|name| {
        let (_, sha256) = name.rsplit_once('/')?;
        Some((sha256.to_owned(), name.clone()))
    });
    let begun: HashMap<String, String> = begun.collect();
    let run = format!("{own}{}", random_id()?);
    // Upload the other parts, several at a time.
    let mut files = Vec::new();
    let mut due = Vec::new();
    for (file, (name, parts)) in sums.files().enumerate() {
        files.push(StoredFile { path: name.clone(), parts: Vec::new() });
        let ranges = (0..).step_by(PART_BYTES as usize).zip(parts);
        due.extend(ranges.map(|(offset, sum)| (file, folder.join(name), offset, sum.clone())));
    }
    let known = &known;
    let begun = &begun;
    let run = &run;
    let sending = due.into_iter().map(|(file, path, offset, sum)| async move {
        if let Some(part) = known.get(&sum.sha256) {
            return Ok::<_, Error>((file, part.clone()));
        }
        let length = sum.bytes;
        let sha256 = sum.sha256.clone();
        let bytes = blocking(move || sums::read_part(&path, offset, &sum)).await?;
        let object = send(place, begun.get(&sha256), format!("{run}/{sha256}"), bytes).await?;
        Ok((file, Part { object, bytes: length, sha256 }))
    });
    let mut sending = stream::iter(sending).buffered(PARTS_AT_ONCE);
    while let Some((file, part)) = sending.try_next().await? {
        files[file].parts.push(part);
    }
    // Storing the manifest completes the backup.
    let list = List {
        format: FORMAT,
        time_us,
        copy: copy.to_owned(),
        database: database.to_owned(),
        incarnation: Some(incarnation),
        lacks: lacks.to_vec(),
        files,
        direct: None,
        differs_from_checksum: false,
    };
    let parts = list.files.iter().flat_map(|file| &file.parts);
    let used: BTreeSet<&str> = parts.map(|part| part.object.as_str()).collect();
    complete(place, number, &list, &used).await?;
    marks::remove(place, &damaged, &used).await?;
    Ok(number)
}

/// The names and lengths of all parts.
async fn held_parts(place: &Place) -> Result<HashMap<String, u64>> {
    Ok(place.list("parts").await?.into_iter().map(|it| (it.name, it.bytes)).collect())
}

/// Makes `manifest` the backup `number`. `used_parts` are its parts.
async fn complete(place: &Place, number: u64, list: &List, used: &BTreeSet<&str>) -> Result<()> {
    put_list(place, number, list).await?;
    clean(place, number, used).await.map_err(|error| {
        error.note("the new backup is stored, but parts of earlier ones could not be deleted")
    })
}

fn to_json(value: &impl Serialize) -> Result<Bytes> {
    let failed = |error| Error::new(Code::Internal, format!("cannot write the list: {error}"));
    serde_json::to_vec(value).map(Bytes::from).map_err(failed)
}

/// A random text for names.
pub fn random_id() -> Result<String> {
    let mut bytes = [0; 8];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| Error::new(Code::Internal, "the system has no random numbers"))?;
    Ok(format!("{:016x}", u64::from_be_bytes(bytes)))
}

/// Stores the manifest that completes a backup. Fails if another run has stored this number or a later one.
async fn put_list(place: &Place, number: u64, list: &List) -> Result<()> {
    let overtaken = || {
        let detail = format!("{place}: another node has stored a backup at the same time");
        Error::new(Code::Unavailable, detail)
    };
    let name = list_name(number);
    let text = checksum::with_checksum(&to_json(list)?);
    // A repeated request finds the object of the first one.
    if !place.put_new(&name, text.clone()).await? && place.get(&name).await? != Some(text) {
        return Err(overtaken());
    }
    // If other runs have stored this number and the next one, they have deleted this one, so that it was free again.
    if lists(place).await?.last() != Some(&number) {
        place.delete(&name).await?;
        return Err(overtaken());
    }
    Ok(())
}

/// Stores a part and reads it back, unless an interrupted run has stored it as `resumable`. Returns the name of the
/// object.
async fn send(
    place: &Place,
    begun: Option<&String>,
    object: String,
    bytes: Bytes,
) -> Result<String> {
    if let Some(begun) = begun
        && place.get(begun).await?.is_some_and(|found| found == bytes)
    {
        return Ok(begun.clone());
    }
    place.put(&object, bytes.clone()).await?;
    match place.get(&object).await? {
        Some(found) if found == bytes => Ok(object),
        Some(_) => Err(damaged(place, &object, "the part differs when it is read back")),
        None => Err(changed(place)),
    }
}

/// Whether the bucket may keep deleted parts. A run does not delete versions, because they are the user's protection
/// against a server that deletes its backups.
pub async fn may_keep_deleted(place: &Place) -> bool {
    let Some(bucket) = place.bucket() else { return false };
    // A marker without a version has no content.
    let has_content = |stored: &Stored| stored.is_hidden && !stored.versions.is_empty();
    match bucket.versions("parts", "").await {
        Ok(all) => all.iter().flat_map(|all| all.values()).any(has_content),
        Err(_) => true,
    }
}

/// Deletes everything that the backup `number` has replaced.
async fn clean(place: &Place, number: u64, used: &BTreeSet<&str>) -> Result<()> {
    for older in lists(place).await?.range(..number) {
        place.delete(&list_name(*older)).await?;
    }
    let is_old = |name: &str| {
        let run = name.strip_prefix("parts/").and_then(|rest| rest.split_once('-'));
        run.and_then(|(run, _)| run.parse::<u64>().ok()).is_some_and(|run| run <= number)
    };
    let items = place.list("parts").await?;
    let names = items.into_iter().map(|item| item.name);
    let unused: Vec<String> =
        names.filter(|name| is_old(name) && !used.contains(name.as_str())).collect();
    stream::iter(unused.into_iter().map(|name| async move { place.delete(&name).await }))
        .buffer_unordered(PARTS_AT_ONCE)
        .try_collect()
        .await
}
