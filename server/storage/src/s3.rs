//! An object storage in a bucket of Amazon S3 or of a compatible service.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{Read, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use blockdb::{Code, Error, Result};
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum, S3ConditionalPut};
use object_store::path::Path as Key;
use object_store::{
    Attribute, Attributes, BackoffConfig, GetOptions, ObjectStore, ObjectStoreExt, PutMode,
    PutOptions, RetryConfig, WriteMultipart,
};
use url::Url;
use uuid::Uuid;

use crate::address::{check_name_allowing_temp, folder_prefix};
use crate::folder::{create_temp_file, persist_temp_file};
use crate::region::BucketRegion;
use crate::runtime::run_blocking;
use crate::s3_transport::{RequestSigner, S3Connector, error_code_of, root_cause_text};
use crate::signed_client::{CopyOutcome, SignedClient};
use crate::versions::ObjectVersions;
use crate::{ObjectInfo, ObjectStoreOptions, credentials};

/// Files above this size are sent in parts of at least this size.
const PART_BYTES: u64 = 8 << 20;
/// S3 allows 10 000 parts.
const PARTS_MAX: u64 = 9_000;
/// Parts that are sent at the same time.
const CONCURRENT_PARTS_MAX: usize = 4;
/// Received bytes are collected up to this size, and then written.
const WRITE_BUFFER_BYTES: usize = 1 << 20;

/// The default timeout of a response.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Retries after an error of the connection or of the service.
pub const RETRIES: usize = 4;
/// The pause after two requests for a new object have collided.
const CONFLICT_PAUSE: Duration = Duration::from_millis(200);
/// No retry begins after this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct S3Storage {
    store: AmazonS3,
    signed_client: Arc<SignedClient>,
    prefix: Key,
    address: String,
}

impl fmt::Display for S3Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

impl S3Storage {
    pub fn open(
        bucket: &str,
        prefix: &str,
        options: &ObjectStoreOptions,
        retries: usize,
    ) -> Result<Self> {
        let address = match prefix {
            "" => format!("s3://{bucket}"),
            prefix => format!("s3://{bucket}/{prefix}"),
        };
        let config_error = |error: &dyn fmt::Display| Error::invalid(format!("{address}: {error}"));
        // Set up the retries, the credentials and the HTTP client that signs the requests.
        let timeout = options.timeout.unwrap_or(TIMEOUT);
        let retry = RetryConfig {
            backoff: BackoffConfig {
                init_backoff: Duration::from_millis(200),
                max_backoff: Duration::from_secs(5),
                base: 2.0,
            },
            max_retries: retries,
            retry_timeout: RETRY_TIMEOUT,
        };
        let credentials = credentials::credential_provider(options, timeout, &retry);
        let credentials = credentials.map_err(|error| config_error(&error.detail()))?;
        let region = options.region();
        if options.retain_days == Some(0) {
            return Err(config_error(&"objects must be retained for at least one day"));
        }
        let signer = RequestSigner {
            retain_days: options.retain_days,
            credentials: credentials.clone(),
            region: BucketRegion::new(&region),
        };
        let connector =
            S3Connector::new(timeout, options.authority_file().as_deref(), Some(signer))?;
        let client = connector.client();
        // Configure the object store for Amazon, or for the service at the given endpoint.
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(&region)
            .with_credentials(credentials.clone())
            .with_http_connector(connector)
            .with_conditional_put(S3ConditionalPut::ETagMatch)
            // Buckets with object lock require a checksum.
            .with_checksum_algorithm(Checksum::SHA256)
            // Not all services can delete several objects at once.
            .with_disable_bulk_delete(true)
            .with_retry(retry);
        if let Some(endpoint) = options.endpoint() {
            let is_valid = Url::parse(&endpoint).is_ok_and(|url| {
                matches!(url.scheme(), "http" | "https")
                    && url.has_host()
                    && url.username().is_empty()
                    && url.password().is_none()
            });
            if !is_valid {
                return Err(config_error(
                    &"invalid endpoint; use a URL like https://s3.example.com",
                ));
            }
            builder = builder.with_endpoint(endpoint);
        }
        let store = builder.build().map_err(|error| config_error(&error))?;
        let prefix = Key::parse(prefix).map_err(|error| config_error(&error))?;
        // Add a client for the requests that the object store does not offer.
        let endpoint = options.endpoint();
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let endpoint =
            Url::parse(endpoint.trim_end_matches('/')).map_err(|error| config_error(&error))?;
        let bucket = bucket.to_owned();
        let signed_client = SignedClient { client, endpoint, bucket, credentials, region, retries };
        Ok(S3Storage { store, signed_client: Arc::new(signed_client), prefix, address })
    }

    fn key(&self, name: &str) -> Result<Key> {
        let key = match self.prefix.is_root() {
            true => Key::parse(name),
            false => Key::parse(format!("{}/{name}", self.prefix)),
        };
        key.map_err(|error| Error::invalid(format!("{self}: {error}")))
    }

    /// The key of a folder; that of the storage for an empty name.
    fn folder_key(&self, name: &str) -> Result<Key> {
        if name.is_empty() { Ok(self.prefix.clone()) } else { self.key(name) }
    }

    /// The name of a key within the storage.
    fn relative_name<'k>(&self, key: &'k str) -> Option<&'k str> {
        match self.prefix.is_root() {
            true => Some(key),
            // Tools create an empty object with the name of a folder.
            false => key.strip_prefix(self.prefix.as_ref())?.strip_prefix('/'),
        }
    }

    /// The error of a request. Its text contains no credentials: [`crate::s3_transport`] shortens the responses of the
    /// service.
    fn request_error(&self, action: &str, error: &object_store::Error) -> Error {
        let code = match error {
            object_store::Error::NotFound { .. } => Code::NotFound,
            _ => error_code_of(error),
        };
        Error::new(code, format!("{self}: {action} failed: {}", root_cause_text(error)))
    }

    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        let key = self.key(name)?;
        let options = PutOptions::default();
        let result = self.store.put_opts(&key, bytes.into(), options).await;
        result.map(drop).map_err(|error| self.request_error("storing an object", &error))
    }

    /// Stores an object unless it exists. Returns whether this call has created it.
    pub async fn put_if_absent(&self, name: &str, bytes: Bytes) -> Result<bool> {
        let key = self.key(name)?;
        // If a response is lost, the repeated request finds the object of the first one. The id shows which call
        // created it.
        let request_id = Uuid::new_v4().to_string();
        for _ in 0..=RETRIES {
            match self.try_put_new(&key, bytes.clone(), &request_id).await? {
                Some(was_created) => return Ok(was_created),
                None => tokio::time::sleep(CONFLICT_PAUSE).await,
            }
        }
        let detail = format!("{self}: other requests for {name} conflict with this one; try again");
        Err(Error::new(Code::Unavailable, detail))
    }

    /// `None` if the upload must be repeated. S3 responds with 409 while another request creates the object, and that
    /// one can still fail (<https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObject.html>).
    async fn try_put_new(&self, key: &Key, bytes: Bytes, request_id: &str) -> Result<Option<bool>> {
        let request_id_attribute = Attribute::Metadata("blockdb-put".into());
        let mut attributes = Attributes::new();
        attributes.insert(request_id_attribute.clone(), request_id.to_owned().into());
        let options = PutOptions { mode: PutMode::Create, attributes, ..PutOptions::default() };
        match self.store.put_opts(key, bytes.into(), options).await {
            Ok(_) => return Ok(Some(true)),
            Err(object_store::Error::AlreadyExists { .. }) => {}
            Err(error) if is_not_implemented(&error) => {
                let detail = format!(
                    "{self}: the service does not support conditional writes (PUT with If-None-Match): {}; BlockDB \
                     needs them to never replace a stored object, so use another service or a folder",
                    root_cause_text(&error)
                );
                return Err(Error::new(Code::Unsupported, detail));
            }
            Err(error) => return Err(self.request_error("storing an object", &error)),
        }
        match self.store.get_opts(key, GetOptions::new().with_head(true)).await {
            Ok(response) => Ok(Some(
                response
                    .attributes
                    .get(&request_id_attribute)
                    .is_some_and(|it| it.as_ref() == request_id),
            )),
            Err(error) if is_object_missing(&error) => Ok(None),
            Err(error) => Err(self.request_error("looking for an object", &error)),
        }
    }

    pub async fn put_file(&self, name: &str, path: &Path) -> Result<()> {
        let key = self.key(name)?;
        let from = path.to_owned();
        let (mut file, length) = run_blocking(move || open_with_len(&from)).await?;
        if length <= PART_BYTES {
            let (bytes, _) = read_chunk(file, length, path).await?;
            return self.put(name, bytes).await;
        }
        let part_bytes = PART_BYTES.max(length.div_ceil(PARTS_MAX));
        let upload = self.store.put_multipart(&key).await;
        let upload = upload.map_err(|error| self.request_error("storing a file", &error))?;
        let mut upload = WriteMultipart::new_with_chunk_size(upload, to_usize(part_bytes)?);
        let mut remaining = length;
        let upload_result = loop {
            if remaining == 0 {
                break Ok(());
            }
            if let Err(error) = upload.wait_for_capacity(CONCURRENT_PARTS_MAX).await {
                break Err(self.request_error("storing a file", &error));
            }
            match read_chunk(file, remaining.min(part_bytes), path).await {
                Ok((bytes, returned_file)) => {
                    remaining -= bytes.len() as u64;
                    upload.put(bytes);
                    file = returned_file;
                }
                Err(error) => break Err(error),
            }
        };
        match upload_result {
            Ok(()) => {
                let finished = upload.finish().await;
                finished.map(drop).map_err(|error| self.request_error("storing a file", &error))
            }
            Err(error) => Err(match upload.abort().await {
                Ok(()) => error,
                Err(abort_error) => error
                    .note(format!("its parts remain stored: {}", root_cause_text(&abort_error))),
            }),
        }
    }

    pub async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        self.get_version(name, None).await
    }

    /// The content of a version; that of the newest one for `None`.
    pub async fn get_version(&self, name: &str, version: Option<&str>) -> Result<Option<Bytes>> {
        let options = GetOptions::new().with_version(version);
        let result = match self.store.get_opts(&self.key(name)?, options).await {
            Ok(result) => result.bytes().await,
            Err(error) if is_object_missing(&error) => return Ok(None),
            Err(error) => Err(error),
        };
        result.map(Some).map_err(|error| self.request_error("reading an object", &error))
    }

    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<(Bytes, u64)>> {
        let options = GetOptions::new().with_range(Some(range));
        let result = match self.store.get_opts(&self.key(name)?, options).await {
            Ok(result) => {
                let length = result.meta.size;
                result.bytes().await.map(|bytes| (bytes, length))
            }
            Err(error) if is_object_missing(&error) => return Ok(None),
            // The object ends before the range begins.
            Err(error) if root_cause_text(&error).contains("416 Range Not Satisfiable") => {
                Ok((Bytes::new(), 0))
            }
            Err(error) => Err(error),
        };
        result.map(Some).map_err(|error| self.request_error("reading an object", &error))
    }

    /// Downloads an object to the file `to`. Returns false if the object does not exist.
    pub async fn get_file(&self, name: &str, to: &Path) -> Result<bool> {
        let read_error = |error| self.request_error("reading an object", &error);
        let response = match self.store.get(&self.key(name)?).await {
            Err(error) if is_object_missing(&error) => return Ok(false),
            response => response.map_err(read_error)?,
        };
        let length = response.meta.size;
        let path = to.to_owned();
        let mut file = run_blocking(move || create_temp_file(&path)).await?;
        let mut stream = response.into_stream();
        let mut received_bytes = 0;
        loop {
            let mut chunks = Vec::new();
            let mut buffered_bytes = 0;
            while buffered_bytes < WRITE_BUFFER_BYTES {
                let Some(chunk) = stream.try_next().await.map_err(read_error)? else { break };
                buffered_bytes += chunk.len();
                chunks.push(chunk);
            }
            if chunks.is_empty() {
                break;
            }
            received_bytes += buffered_bytes as u64;
            let path = to.to_owned();
            file = run_blocking(move || {
                let mut chunks = chunks.iter();
                let written = chunks.try_for_each(|chunk| file.as_file_mut().write_all(chunk));
                written.map_err(|error| Error::storage("writing", &path, error))?;
                Ok(file)
            })
            .await?;
        }
        if received_bytes != length {
            let detail = format!("{name} has {length} bytes, but {received_bytes} were received");
            return Err(Error::new(Code::Unavailable, format!("{self}: {detail}")));
        }
        let path = to.to_owned();
        run_blocking(move || {
            let synced = file.as_file().sync_all();
            synced.map_err(|error| Error::storage("syncing", &path, error))?;
            persist_temp_file(file, &path)
        })
        .await?;
        Ok(true)
    }

    pub async fn list(&self, prefix: &str) -> Result<Vec<ObjectInfo>> {
        let prefix = self.folder_key(prefix)?;
        let objects: Vec<_> = self
            .store
            .list(Some(&prefix).filter(|prefix| !prefix.is_root()))
            .try_collect()
            .await
            .map_err(|error| self.request_error("listing objects", &error))?;
        let to_object_info = |object: object_store::ObjectMeta| {
            let name = self.relative_name(object.location.as_ref())?;
            let modified = object.last_modified.into();
            Some(ObjectInfo { name: name.to_owned(), bytes: object.size, modified })
        };
        Ok(objects.into_iter().filter_map(to_object_info).collect())
    }

    pub async fn list_folders(&self, prefix: &str) -> Result<Vec<String>> {
        let key = self.folder_key(prefix)?;
        let listing = self.store.list_with_delimiter(Some(&key)).await;
        let listing = listing.map_err(|error| self.request_error("listing folders", &error))?;
        // A service that ignores the delimiter lists all objects below the folders.
        let parents = listing.objects.iter().filter_map(|it| it.location.as_ref().rsplit_once('/'));
        let folders = listing.common_prefixes.iter().map(Key::as_ref).chain(parents.map(|it| it.0));
        let name_prefix = folder_prefix(prefix);
        let child_folder = |key| {
            let part = self.relative_name(key)?.strip_prefix(&name_prefix)?.split('/').next()?;
            Some(format!("{name_prefix}{part}"))
        };
        Ok(folders.filter_map(child_folder).collect())
    }

    /// The names of deleted objects of which the bucket still keeps versions or a delete marker.
    pub async fn list_leftovers(&self, prefix: &str) -> Result<Vec<String>> {
        let name_prefix = folder_prefix(prefix);
        let versions_by_name = self.list_versions(prefix, "").await?;
        let hidden = versions_by_name
            .into_iter()
            .flatten()
            .filter(|(_, stored)| stored.is_hidden_by_delete_marker);
        let names = hidden.map(|(name, _)| format!("{name_prefix}{name}"));
        // Other tools can have left keys that no storage creates, such as the name of a folder.
        Ok(names.filter(|name| check_name_allowing_temp(name).is_ok()).collect())
    }

    /// All versions of the objects in `folder` whose names end with `suffix`, by their names within it. `None` if the
    /// service has no versions.
    pub async fn list_versions(
        &self,
        folder: &str,
        suffix: &str,
    ) -> Result<Option<BTreeMap<String, ObjectVersions>>> {
        let prefix = folder_prefix(self.folder_key(folder)?.as_ref());
        let listing = self.signed_client.list_versions(&prefix, suffix).await;
        listing.map_err(|error| error.with_context(format!("{self}: listing versions failed")))
    }

    /// Whether the existing object `name` would stay as a version after its deletion.
    pub async fn has_version(&self, name: &str) -> Result<bool> {
        let ids = self.version_ids(&self.key(name)?).await?;
        Ok(ids.iter().any(|id| !matches!(id.as_str(), "" | "null")))
    }

    /// Lets the service copy an object of `source`. Returns false if it cannot.
    pub async fn copy_from(&self, source: &S3Storage, from: &str, to: &str) -> Result<bool> {
        let from_key = source.key(from)?;
        let to_key = self.key(to)?;
        let copied = self
            .signed_client
            .copy(&source.signed_client, from_key.as_ref(), to_key.as_ref())
            .await;
        match copied
            .map_err(|it| it.with_context(format!("{self}: copying {source}/{from} failed")))?
        {
            CopyOutcome::Copied => Ok(true),
            CopyOutcome::Refused => Ok(false),
            CopyOutcome::StoredEmptyObject => self.delete(to).await.map(|()| false),
        }
    }

    pub async fn delete_versions(&self, name: &str) -> Result<()> {
        let key = self.key(name)?;
        let add_context = |error: Error| {
            error.with_context(format!("{self}: deleting the versions of {name} failed"))
        };
        let ids = self.version_ids(&key).await.map_err(add_context)?;
        let delete_by_id = async {
            for id in ids.iter().filter(|id| !id.is_empty()) {
                self.signed_client.delete_version(key.as_ref(), id).await?;
            }
            Ok::<_, Error>(())
        };
        // An object has the id `null` if it was stored while the bucket had no versioning. With versioning, only a
        // request with this id deletes it. Without, the service or the user's permissions may allow only the ordinary
        // request.
        let may_be_unversioned = matches!(&ids.concat()[..], "" | "null");
        let refusal = match delete_by_id.await {
            Ok(()) => None,
            Err(error) if may_be_unversioned && error.code() != Code::Unavailable => Some(error),
            Err(error) => return Err(add_context(error)),
        };
        if may_be_unversioned && self.exists(&key).await? {
            self.delete(name).await?;
        } else if ids.is_empty() {
            return Ok(());
        }
        match self.version_ids(&key).await.map_err(add_context)?.len() {
            0 => Ok(()),
            versions_left => Err(add_context(refusal.unwrap_or_else(|| {
                let detail = format!(
                    "the service has accepted the deletion, but still lists {versions_left}"
                );
                Error::new(Code::PreconditionFailed, detail)
            }))),
        }
    }

    /// The ids of all versions of a key, the oldest first, and then those of its delete markers. If a deletion in this
    /// order is interrupted, no older content becomes visible.
    async fn version_ids(&self, key: &Key) -> Result<Vec<String>> {
        let listing = self.signed_client.list_versions(key.as_ref(), "").await?;
        // Longer names begin with this one too.
        let object_versions = listing.and_then(|mut all| all.remove("")).unwrap_or_default();
        Ok([object_versions.versions, object_versions.delete_markers].concat())
    }

    async fn exists(&self, key: &Key) -> Result<bool> {
        match self.store.head(key).await {
            Ok(_) => Ok(true),
            Err(error) if is_object_missing(&error) => Ok(false),
            Err(error) => Err(self.request_error("looking for an object", &error)),
        }
    }

    pub async fn delete(&self, name: &str) -> Result<()> {
        match self.store.delete(&self.key(name)?).await {
            Err(error) if is_object_missing(&error) => Ok(()),
            deleted => deleted.map_err(|error| self.request_error("deleting an object", &error)),
        }
    }
}

/// Whether the object does not exist. The bucket does.
fn is_object_missing(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotFound { .. })
        && !root_cause_text(error).contains("NoSuchBucket")
}

/// Whether the service lacks a feature that the request uses. Some respond with another status than 501.
fn is_not_implemented(error: &object_store::Error) -> bool {
    let cause = root_cause_text(error);
    cause.contains("NotImplemented") || cause.contains("501 Not Implemented")
}

#[allow(clippy::disallowed_methods, reason = "not a file of a database that is in use")]
fn open_with_len(path: &Path) -> Result<(File, u64)> {
    let opened = File::open(path).and_then(|file| {
        let length = file.metadata()?.len();
        Ok((file, length))
    });
    opened.map_err(|error| Error::storage("opening", path, error))
}

/// Reads the next `size` bytes of a file.
async fn read_chunk(mut file: File, size: u64, path: &Path) -> Result<(Bytes, File)> {
    let path = path.to_owned();
    run_blocking(move || {
        let mut bytes = Vec::with_capacity(to_usize(size)?);
        let bytes_read = Read::by_ref(&mut file).take(size).read_to_end(&mut bytes);
        let bytes_read = bytes_read.map_err(|error| Error::storage("reading", &path, error))?;
        if (bytes_read as u64) < size {
            let detail = format!("{} became shorter while it was stored", path.display());
            return Err(Error::new(Code::StorageFailed, detail));
        }
        Ok((bytes.into(), file))
    })
    .await
}

fn to_usize(size: u64) -> Result<usize> {
    usize::try_from(size).map_err(|_| Error::invalid(format!("{size} bytes are too many here")))
}
