//! Published checkpoints: copies of signed checkpoints in a storage that the owner of a log cannot change.
//!
//! A checkpoint is the object `<origin>/<size>.checkpoint`. The size has 20 digits, so that names are sorted by it.
//! The object `<origin>/latest` is a copy of the newest one, for readers that cannot list the storage. A larger
//! checkpoint replaces it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use blockdb::api::operation::text::unhex;
use blockdb::api::trust::save_evidence;
use blockdb::proof::history::{
    compare_in_history, forked_history_error, given_up_log_error, needs_proof, replaced_log_error,
};
use blockdb::proof::{
    Checkpoint, ConsistencyProof, LogName, Note, VerifiedCheckpoint, VerifierKeys,
};
use blockdb::unstable::system::Host;
use blockdb::{Code, Collection, Db, Error, Result};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use tokio::runtime::Runtime;

use crate::http_checkpoints::WebSource;
use crate::runtime::new_runtime;
use crate::versions::ObjectVersions;
use crate::{ObjectStorage, ObjectStoreOptions, crashed_folder_check};

/// The collection with settings, schemas and keys.
const SYSTEM_COLLECTION: &str = "_system";
const CHECKPOINT_SUFFIX: &str = ".checkpoint";
/// The name of the copy of the newest checkpoint of a log.
pub const LATEST_OBJECT: &str = "latest";
/// Checkpoints that are read at the same time.
const CONCURRENT_READS: usize = 16;
/// Checkpoints that are in memory at the same time.
const BATCH_CHECKPOINTS: usize = 1024;

/// The name of the object with a checkpoint.
pub fn checkpoint_object_name(checkpoint: &Checkpoint) -> String {
    format!("{}/{:020}{CHECKPOINT_SUFFIX}", escape_origin(&checkpoint.origin), checkpoint.size)
}

/// Replaces characters of an origin that file systems or buckets may not allow.
pub fn escape_origin(origin: &str) -> String {
    let mut name = String::with_capacity(origin.len());
    for byte in origin.bytes() {
        match byte {
            b'/' | b'.' | b'-' | b'_' | b'~' => name.push(char::from(byte)),
            byte if byte.is_ascii_alphanumeric() => name.push(char::from(byte)),
            byte => name.push_str(&format!("%{byte:02X}")),
        }
    }
    name
}

/// Reverses [`escape_origin`].
fn unescape_origin(name: &str) -> Cow<'_, str> {
    percent_decode_str(name).decode_utf8_lossy()
}

/// The published logs with the name of `origin`.
fn logs_with_same_name<'a>(
    logs: &'a ObjectsByOrigin,
    origin: &'a str,
) -> impl Iterator<Item = (&'a String, &'a Vec<String>)> {
    let name = LogName::of(origin).name;
    let similar =
        logs.range(name.to_owned()..).take_while(move |(other, _)| other.starts_with(name));
    similar.filter(move |(other, _)| LogName::of(other).name == name)
}

/// The reserved collections that the caller may see, such as the audit log.
fn reserved_collections(db: &Db) -> Result<Vec<blockdb::CollectionInfo>> {
    match db.collections("_") {
        // The report names the published logs that were not compared.
        Err(error) if error.code() == Code::PermissionDenied => Ok(Vec::new()),
        listed => listed,
    }
}

/// The origins that are asked for where nothing can be listed: `origin`, the first log of its name, and its
/// neighbours.
fn candidate_origins(origin: &str) -> BTreeSet<String> {
    let log = LogName::of(origin);
    // The `number` of a log is its log generation.
    let numbers = [1, log.number.max(2) - 1, log.number, log.number.saturating_add(1)];
    numbers.map(|number| LogName { number, ..log }.to_string()).into()
}

/// Reads a checkpoint. The signatures are not verified.
pub fn parse_checkpoint(bytes: &[u8]) -> Result<(Note, Checkpoint)> {
    let text = std::str::from_utf8(bytes);
    let note = Note::parse(text.map_err(|_| Error::invalid("a checkpoint must be UTF-8"))?)?;
    let checkpoint = Checkpoint::parse_text(note.text())?;
    Ok((note, checkpoint))
}

/// Where published checkpoints are read.
#[derive(Debug)]
enum CheckpointSource {
    Storage(ObjectStorage),
    Web(WebSource),
}

impl fmt::Display for CheckpointSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CheckpointSource::Storage(storage) => storage.fmt(f),
            CheckpointSource::Web(web) => web.fmt(f),
        }
    }
}

impl CheckpointSource {
    async fn get(&self, name: &str, version: Option<&str>) -> Result<Option<Bytes>> {
        match self {
            CheckpointSource::Storage(storage) => match storage.bucket() {
                Some(bucket) => bucket.get_version(name, version).await,
                None => storage.get(name).await,
            },
            CheckpointSource::Web(web) => web.get(name).await,
        }
    }
}

/// Names of objects by the escaped origin, each sorted by size.
type ObjectsByOrigin = BTreeMap<String, Vec<String>>;

/// The published checkpoints of a storage, to be compared with a database. The methods wait for the storage, so async
/// code must call them on a thread of its own.
///
/// ```no_run
/// use blockdb::Db;
/// use blockdb_storage::{ObjectStoreOptions, PublishedCheckpoints};
///
/// // First, because the database may grow meanwhile.
/// let published = PublishedCheckpoints::list("s3://audit/checkpoints", &ObjectStoreOptions::default())?;
/// let db = Db::open("./blockdb-data")?;
/// let checked = published.check(&db, None, None, "orders-audit")?;
/// println!("{} checkpoints are in the logs", checked.checkpoints);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Debug)]
pub struct PublishedCheckpoints {
    source: CheckpointSource,
    runtime: Runtime,
    /// Empty if the source cannot be listed.
    logs: ObjectsByOrigin,
    /// The versions of each object. `None` unless the source is a bucket that lists them.
    versions: Option<BTreeMap<String, ObjectVersions>>,
}

/// The result of a comparison without contradictions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PublishedReport {
    /// Number of published checkpoints that the logs contain.
    pub checkpoints: u64,
    /// Number of logs with published checkpoints.
    pub logs: u64,
    /// Sentences that describe what was not compared.
    pub not_checked: Vec<String>,
}

impl PublishedCheckpoints {
    /// Lists the checkpoints in the storage at `address`. Returns `not_found` if there are none. The address can also
    /// be that of a web server or a public bucket, as `https://audit.example.com/checkpoints`. It cannot be listed, so
    /// [`PublishedCheckpoints::check`] reads the newest checkpoint of each log there.
    pub fn list(address: &str, options: &ObjectStoreOptions) -> Result<PublishedCheckpoints> {
        let runtime = new_runtime()?;
        if let Some(web) = WebSource::open(address)? {
            return Ok(PublishedCheckpoints {
                source: CheckpointSource::Web(web),
                runtime,
                logs: ObjectsByOrigin::new(),
                versions: None,
            });
        }
        let storage = ObjectStorage::open(address, options)?;
        let versions = match storage.bucket() {
            Some(bucket) => runtime.block_on(bucket.list_versions("", CHECKPOINT_SUFFIX))?,
            None => None,
        };
        let names: Vec<String> = match &versions {
            Some(versions) => versions.keys().cloned().collect(),
            None => runtime.block_on(storage.list(""))?.into_iter().map(|item| item.name).collect(),
        };
        let mut logs = ObjectsByOrigin::new();
        for name in names.into_iter().filter(|name| name.ends_with(CHECKPOINT_SUFFIX)) {
            if let Some((origin, _)) = name.rsplit_once('/') {
                logs.entry(origin.to_owned()).or_default().push(name);
            }
        }
        match logs.is_empty() {
            true => Err(Error::new(Code::NotFound, format!("{storage} has no checkpoints"))),
            false => Ok(PublishedCheckpoints {
                source: CheckpointSource::Storage(storage),
                runtime,
                logs,
                versions,
            }),
        }
    }

    /// Checks that the logs of `db` contain every published checkpoint: all logs, or that of the collection `name`.
    /// `keys` are the trusted verifier keys. Without them, those of the database are used.
    ///
    /// Errors: `integrity_violation` names the first checkpoint that contradicts a log. Both signed notes are then in
    /// a file next to `evidence`, whose name ends with `.evidence-` and a number. `not_found` if the storage has no
    /// checkpoint of this database.
    pub fn check(
        &self,
        db: &Db,
        name: Option<&str>,
        keys: Option<&VerifierKeys>,
        evidence_path_prefix: impl Into<PathBuf>,
    ) -> Result<PublishedReport> {
        // Choose the keys and the collections, and note what this check cannot cover.
        let evidence = evidence_path_prefix.into();
        let uses_database_keys = keys.is_none();
        let keys = match keys {
            Some(keys) => keys.clone(),
            None => VerifierKeys::parse(&db.verifier_key()?)?,
        };
        let names = match name {
            Some(name) => BTreeSet::from([name.to_owned()]),
            None => {
                let all = db.collections("")?.into_iter().chain(reserved_collections(db)?);
                all.map(|info| info.name).chain([SYSTEM_COLLECTION.to_owned()]).collect()
            }
        };
        let mut report = PublishedReport::default();
        if uses_database_keys {
            let description = "the verifier keys: those of the database were used";
            report.not_checked.push(description.to_owned());
        }
        let is_bucket = matches!(&self.source, CheckpointSource::Storage(storage) if storage.bucket().is_some());
        if is_bucket && self.versions.is_none() {
            let description =
                "replaced or deleted checkpoints: this service does not list versions";
            report.not_checked.push(description.to_owned());
        }
        // Find the origin of each collection, and the checkpoints that were published.
        let mut live_origins = BTreeMap::new();
        for name in names {
            match db.collection(&name).origin() {
                Err(error) if error.code() == Code::PermissionDenied => {
                    report.not_checked.push(format!("{name}: {}", error.detail()));
                }
                origin => drop(live_origins.insert(escape_origin(&origin?), name)),
            }
        }
        let newest_checkpoints;
        let logs = match &self.source {
            CheckpointSource::Storage(_) => &self.logs,
            CheckpointSource::Web(web) => {
                let description = "earlier checkpoints and logs: this address has no list, and only shows the newest checkpoint of each log";
                report.not_checked.push(description.to_owned());
                newest_checkpoints = self.fetch_newest(
                    web,
                    live_origins.keys().flat_map(|origin| candidate_origins(origin)).collect(),
                )?;
                &newest_checkpoints
            }
        };
        // Check each published log against the collection of its name.
        for (origin, name) in &live_origins {
            let checkpoints_before = report.checkpoints;
            for (published_origin, objects) in logs_with_same_name(logs, origin) {
                if let Some(reason) = self.skip_reason(published_origin, origin, &keys)? {
                    report.not_checked.push(reason);
                    continue;
                }
                self.check_log(db, name, published_origin == origin, objects, &keys, &evidence)?;
                report.logs += 1;
                report.checkpoints += objects.len() as u64;
            }
            if report.checkpoints == checkpoints_before {
                report.not_checked.push(format!("{name}: no checkpoint was published"));
            }
        }
        // The log of `_system` records that a collection was dropped.
        let database = live_origins.keys().next().and_then(|origin| origin.rsplit_once('/'));
        let database = database.map(|(database, _)| format!("{database}/"));
        let names: BTreeSet<&str> =
            live_origins.keys().map(|origin| LogName::of(origin).name).collect();
        let is_unlisted = |origin: &&String| {
            let is_same_database =
                database.as_ref().is_some_and(|database| origin.starts_with(database));
            is_same_database && !names.contains(LogName::of(origin).name)
        };
        if report.logs == 0 {
            let detail = format!("{} has no checkpoint of the logs of this database", self.source);
            return Err(Error::new(Code::NotFound, detail));
        }
        if name.is_none() {
            report.not_checked.extend(logs.keys().filter(is_unlisted).map(|origin| {
                format!("{origin}: published, but no such collection is listed: it was dropped, or the token may not see it")
            }));
        }
        self.check_not_deleted(live_origins.keys())?;
        Ok(report)
    }

    /// Fails if a checkpoint of one of these logs has a delete marker. BlockDB never deletes one.
    fn check_not_deleted<'a>(&self, origins: impl Iterator<Item = &'a String>) -> Result<()> {
        let Some(versions) = &self.versions else { return Ok(()) };
        let mut objects = origins
            .flat_map(|origin| logs_with_same_name(&self.logs, origin))
            .flat_map(|(_, objects)| objects);
        let is_deleted = |object: &&String| {
            versions.get(*object).is_some_and(|it| !it.delete_markers.is_empty())
        };
        let Some(object) = objects.find(is_deleted) else { return Ok(()) };
        let detail = format!(
            "{}: {object} has a delete marker, so a user or a rule of the bucket has tried to delete it; the logs \
             contain all versions that remain; find the cause, and then remove the marker by its version id",
            self.source
        );
        Err(Error::new(Code::IntegrityViolation, detail))
    }

    /// Why the log `published_origin` is not compared with the log `live_origin` of the same name. Both origins are escaped.
    /// Fails if it has replaced the live log.
    fn skip_reason(
        &self,
        published_origin: &str,
        live_origin: &str,
        keys: &VerifierKeys,
    ) -> Result<Option<String>> {
        let published_origin = unescape_origin(published_origin);
        let live_origin = unescape_origin(live_origin);
        let published_log = LogName::of(&published_origin);
        let live_log = LogName::of(&live_origin);
        // The keys record decisions of their owner: a log is given up if an earlier log was accepted instead of it,
        // and two logs are separated if they were accepted as different histories.
        if keys.has_given_up(live_log) {
            return Err(given_up_log_error(&live_origin));
        }
        if published_log.number > live_log.number && !keys.has_given_up(published_log) {
            return Err(replaced_log_error(&live_origin, &published_origin)
                .note(format!("it is in {}", self.source)));
        }
        let is_accepted = published_log != live_log
            && keys.accepts_as_separate_histories(published_log, live_log);
        Ok(is_accepted
            .then(|| format!("{published_origin}: you have accepted a later log instead")))
    }

    /// Finds the newest checkpoint of each of these logs.
    fn fetch_newest(&self, web: &WebSource, origins: Vec<String>) -> Result<ObjectsByOrigin> {
        let find = |origin: String| async move {
            let latest = format!("{origin}/{LATEST_OBJECT}");
            let Some(bytes) = web.get(&latest).await? else { return Ok(None) };
            let (_, checkpoint) = parse_checkpoint(&bytes)
                .map_err(|error| error.note(format!("while reading {web}/{latest}")))?;
            match escape_origin(&checkpoint.origin) == origin {
                true => Ok(Some((origin, vec![checkpoint_object_name(&checkpoint)]))),
                false => {
                    let found = format!("{web}: {latest} is a checkpoint of {}", checkpoint.origin);
                    Err(Error::new(Code::Corrupt, found))
                }
            }
        };
        let found = stream::iter(origins).map(find).buffered(CONCURRENT_READS);
        let found: Vec<Option<_>> = self.runtime.block_on(found.try_collect())?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Compares one log with the published checkpoints of itself (`is_live_log`) or of an earlier log, the smallest
    /// first.
    fn check_log(
        &self,
        db: &Db,
        name: &str,
        is_live_log: bool,
        objects: &[String],
        keys: &VerifierKeys,
        evidence_path_prefix: &Path,
    ) -> Result<()> {
        let collection = &db.collection(name);
        let is_contained =
            |note: &str| crashed_folder_check::contains_checkpoint(db, name, note, keys);
        let last_signed_note = collection.last_checkpoint()?;
        let current = match &last_signed_note {
            Some(note) => verify_note(note, keys)?.checkpoint().clone(),
            None if !is_live_log => unsigned_checkpoint(collection)?,
            None => {
                for batch in objects.chunks(BATCH_CHECKPOINTS) {
                    for (_, note) in self.read_versions(batch)? {
                        if !is_contained(&note)? {
                            let source = &self.source;
                            let detail = format!(
                                "the log of {name:?} has no signed checkpoint, but {source} has some: it was rolled back"
                            );
                            return Err(Error::new(Code::IntegrityViolation, detail));
                        }
                    }
                }
                return Ok(());
            }
        };
        for batch in objects.chunks(BATCH_CHECKPOINTS) {
            for (object, note) in self.read_versions(batch)? {
                let result =
                    find_contradiction(collection, &current, &note, keys, &object, is_contained);
                let contradiction = match result {
                    Ok(None) => continue,
                    Ok(Some(contradiction_error)) => contradiction_error,
                    Err(error) => return Err(error.note(format!("while checking {object}"))),
                };
                let save_evidence = |current: &str| {
                    save_evidence(Host::real().vfs, evidence_path_prefix, &note, current)
                };
                let evidence_text = match last_signed_note.as_deref().map(save_evidence) {
                    Some(Ok(path)) => format!("both checkpoints are kept in {}", path.display()),
                    Some(Err(error)) => format!("the evidence could not be kept: {error}"),
                    None => "the log is not signed, so no evidence is kept".to_owned(),
                };
                let detail = format!(
                    "the log of {:?} contradicts {object} in {}: {}; {evidence_text}",
                    collection.name(),
                    self.source,
                    contradiction.detail()
                );
                return Err(contradiction.with_detail(detail).with_code(Code::IntegrityViolation));
            }
        }
        Ok(())
    }

    /// Reads all versions of objects, several at a time. Returns them in their order, the oldest version first.
    fn read_versions(&self, objects: &[String]) -> Result<Vec<(String, String)>> {
        let versions_of = |object: &String| -> Vec<(String, Option<String>)> {
            match self.versions.as_ref().and_then(|all| all.get(object)) {
                // A bucket without versioning has one version, with the id `null` or without an id.
                Some(ObjectVersions { versions, delete_markers, .. })
                    if !delete_markers.is_empty()
                        || !matches!(&versions[..], [id] if id.is_empty() || id == "null") =>
                {
                    versions.iter().map(|id| (object.clone(), Some(id.clone()))).collect()
                }
                _ => vec![(object.clone(), None)],
            }
        };
        let read = |(object, version): (String, Option<String>)| async move {
            let bytes = self.source.get(&object, version.as_deref()).await?.ok_or_else(|| {
                let detail = format!("{}: {object} was deleted at the same time", self.source);
                Error::new(Code::Unavailable, detail)
            })?;
            let note = String::from_utf8_lossy(&bytes).into_owned();
            Ok::<_, Error>((object, note))
        };
        let reads =
            stream::iter(objects.iter().flat_map(versions_of)).map(read).buffered(CONCURRENT_READS);
        self.runtime.block_on(reads.try_collect())
    }
}

/// Why a published checkpoint and the log contradict each other; `None` if the log contains it. An error means that
/// they cannot be compared. `is_contained` decides if the log has no proof.
fn find_contradiction(
    collection: &Collection,
    current: &Checkpoint,
    note: &str,
    keys: &VerifierKeys,
    object: &str,
    is_contained: impl Fn(&str) -> Result<bool>,
) -> Result<Option<Error>> {
    let integrity_error = |detail: String| Error::new(Code::IntegrityViolation, detail);
    let published = verify_note(note, keys)?;
    let published_checkpoint = published.checkpoint();
    if checkpoint_object_name(published_checkpoint) != object {
        return Ok(Some(integrity_error(format!(
            "it is the checkpoint {}",
            checkpoint_object_name(published_checkpoint)
        ))));
    }
    let (from, to) =
        (published_checkpoint.size.min(current.size), published_checkpoint.size.max(current.size));
    let proof = match needs_proof(published_checkpoint, current) {
        false => None,
        true => match collection.consistency(from, to) {
            Ok(proof) => Some(ConsistencyProof { held_size: published_checkpoint.size, ..proof }),
            Err(error) if is_missing_proof_code(error.code()) && is_contained(note)? => {
                return Ok(None);
            }
            Err(error)
                if is_missing_proof_code(error.code())
                    && published_checkpoint.origin != current.origin =>
            {
                return Ok(Some(forked_history_error(published_checkpoint, &current.origin)));
            }
            Err(error) if is_missing_proof_code(error.code()) => {
                let size = published_checkpoint.size;
                let signed_size = current.size;
                return Ok(Some(integrity_error(format!(
                    "no proof connects its {size} leaves with the {signed_size} signed leaves of the log, so the \
                     log was rolled back or rewritten: {}",
                    error.detail()
                ))));
            }
            Err(error) => return Err(error),
        },
    };
    Ok(compare_in_history(published_checkpoint, current, proof.as_ref()).err())
}

/// The state of a restored log before its signing keys are back: the root in the header of its last block. That block
/// has the leaf of the restore or later ones, so the root covers all restored leaves.
fn unsigned_checkpoint(collection: &Collection) -> Result<Checkpoint> {
    let block = collection.block(collection.describe()?.blocks.saturating_sub(1))?;
    let root = unhex(&block.merkle_root).ok_or_else(|| {
        Error::new(Code::Unavailable, format!("invalid root of block {}", block.id))
    })?;
    Checkpoint::new(&collection.origin()?, block.first_seq + block.count, root)
}

fn verify_note(note: &str, keys: &VerifierKeys) -> Result<VerifiedCheckpoint> {
    let verified = VerifiedCheckpoint::verify(note, keys);
    verified.map_err(|error| error.note("after a key rotation, the new verifier key is needed too"))
}

/// Whether the error means that the log has no such proof.
fn is_missing_proof_code(code: Code) -> bool {
    matches!(code, Code::NotFound | Code::InvalidArgument | Code::IntegrityViolation)
}
