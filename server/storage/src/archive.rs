//! Opens buckets and folders for the archive of a database. The engine decides what is in the objects.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::backups::{ObjectStore, ObjectStoreFactory, check_store_capabilities};
use blockdb::{ArchiveSettings, Options, Result};
use bytes::Bytes;

use crate::backup::random_id;
use crate::runtime::BlockingRuntime;
use crate::{ObjectStorage, ObjectStoreOptions, StorageBackend};

/// The timeout of a response. It is short, because a reader of the database waits too.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Retries of a failed request. The engine repeats its own work, and callers get a retryable error.
const RETRIES: usize = 2;

/// The default options of a database, with which it can also use an archive.
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// # let old = dir.path().join("old").to_str().unwrap().to_owned();
/// use blockdb::ArchiveSettings;
/// let settings = ArchiveSettings { place: old, after: "90d".into(), ..Default::default() };
/// let db = blockdb_storage::options().archive(settings).open(dir.path().join("data"))?;
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn options() -> Options {
    with_archives(Options::new(), &ObjectStoreOptions::default())
}

/// Lets `options` open archives. `defaults` apply where the settings of an archive say nothing.
pub fn with_archives(options: Options, defaults: &ObjectStoreOptions) -> Options {
    options.archive_stores(Arc::new(ArchiveOpener(defaults.clone())))
}

/// Checks the settings of an archive, and that its storage can be opened. This sends no request.
pub fn check_archive(settings: &ArchiveSettings) -> Result<()> {
    check_archive_with(settings, &ObjectStoreOptions::default())
}

/// [`check_archive`] with the `defaults` of [`with_archives`].
pub fn check_archive_with(settings: &ArchiveSettings, defaults: &ObjectStoreOptions) -> Result<()> {
    settings.check()?;
    match settings.place.is_empty() {
        true => Ok(()),
        false => ArchiveOpener(defaults.clone()).open(&settings.place, settings).map(drop),
    }
}

/// Like [`check_archive`]. Then creates the folder of the storage, and tests that it can do what an archive relies on.
pub fn probe_archive(settings: &ArchiveSettings) -> Result<()> {
    settings.check()?;
    let store = ArchiveOpener(ObjectStoreOptions::default()).open(&settings.place, settings)?;
    store.create_root_folder()?;
    check_store_capabilities(&*store, "blockdb-test", &random_id()?)
}

#[derive(Debug)]
struct ArchiveOpener(ObjectStoreOptions);

#[derive(Debug)]
struct BlockingArchive {
    storage: ObjectStorage,
    runtime: BlockingRuntime,
}

impl ObjectStoreFactory for ArchiveOpener {
    fn open(&self, address: &str, settings: &ArchiveSettings) -> Result<Arc<dyn ObjectStore>> {
        let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let options = ObjectStoreOptions {
            endpoint: non_empty(&settings.endpoint).or_else(|| self.0.endpoint.clone()),
            region: non_empty(&settings.region).or_else(|| self.0.region.clone()),
            timeout: Some(TIMEOUT),
            ..self.0.clone()
        };
        let storage = ObjectStorage::open_with_retries(address, &options, RETRIES)?;
        Ok(Arc::new(BlockingArchive { storage, runtime: BlockingRuntime::new()? }))
    }

    fn resolve_endpoint(&self, endpoint: &str) -> String {
        let configured = (!endpoint.is_empty()).then(|| endpoint.to_owned());
        let options = ObjectStoreOptions {
            endpoint: configured.or_else(|| self.0.endpoint.clone()),
            ..ObjectStoreOptions::default()
        };
        options.endpoint().unwrap_or_else(|| crate::options::AMAZON_ENDPOINT_NAME.to_owned())
    }
}

impl BlockingArchive {
    /// Runs a request. If a folder is missing, its disk is probably not mounted, so its objects must not count as
    /// deleted.
    fn block_on<T: Send, F: Future<Output = Result<T>>>(
        &self,
        make_future: impl FnOnce() -> F + Send,
    ) -> Result<T> {
        if let StorageBackend::Folder(folder) = &self.storage.0 {
            folder.check_exists()?;
        }
        self.runtime.block_on(make_future)
    }
}

impl ObjectStore for BlockingArchive {
    fn create_root_folder(&self) -> Result<()> {
        match &self.storage.0 {
            StorageBackend::Folder(folder) => folder.create(),
            StorageBackend::Bucket(_) => Ok(()),
        }
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>> {
        self.block_on(|| async {
            match range {
                Some(range) => self.storage.get_range(name, range).await,
                None => Ok(self.storage.get(name).await?.map(|it| (it.clone(), it.len() as u64))),
            }
        })
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.block_on(|| self.storage.put_if_absent(name, bytes)).map(drop)
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        Ok(self
            .block_on(|| self.storage.list(folder))?
            .into_iter()
            .map(|it| (it.name, it.bytes))
            .collect())
    }

    fn list_folders(&self, folder: &str) -> Result<Vec<String>> {
        self.block_on(|| self.storage.list_folders(folder))
    }

    fn list_hidden_remnants(&self, folder: &str) -> Result<Vec<String>> {
        self.block_on(|| self.storage.list_unlisted_remnants(folder))
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.block_on(|| self.storage.delete_versions(name))
    }
}
