//! Opens buckets and folders for the archive of a database. The engine decides what is in the objects.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::backups::{ObjectStore, Stores, test_store};
use blockdb::{ArchiveSettings, Options, Result};
use bytes::Bytes;

use crate::backup::random_id;
use crate::runtime::OwnRuntime;
use crate::{Kind, Place, PlaceOptions};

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
    with_archives(Options::new(), &PlaceOptions::default())
}

/// Lets `options` open archives. `defaults` apply where the settings of an archive say nothing.
pub fn with_archives(options: Options, defaults: &PlaceOptions) -> Options {
    options.archive_stores(Arc::new(Places(defaults.clone())))
}

/// Checks the settings of an archive, and that its storage can be opened. This sends no request.
pub fn check_archive(settings: &ArchiveSettings) -> Result<()> {
    check_archive_with(settings, &PlaceOptions::default())
}

/// [`check_archive`] with the `defaults` of [`with_archives`].
pub fn check_archive_with(settings: &ArchiveSettings, defaults: &PlaceOptions) -> Result<()> {
    settings.check()?;
    match settings.place.is_empty() {
        true => Ok(()),
        false => Places(defaults.clone()).open(&settings.place, settings).map(drop),
    }
}

/// Like [`check_archive`]. Then creates the folder of the storage, and tests that it can do what an archive relies on.
pub fn reach_archive(settings: &ArchiveSettings) -> Result<()> {
    settings.check()?;
    let store = Places(PlaceOptions::default()).open(&settings.place, settings)?;
    store.prepare()?;
    test_store(&*store, "blockdb-test", &random_id()?)
}

#[derive(Debug)]
struct Places(PlaceOptions);

#[derive(Debug)]
struct ArchivePlace {
    place: Place,
    runtime: OwnRuntime,
}

impl Stores for Places {
    fn open(&self, address: &str, settings: &ArchiveSettings) -> Result<Arc<dyn ObjectStore>> {
        let set = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let options = PlaceOptions {
            endpoint: set(&settings.endpoint).or_else(|| self.0.endpoint.clone()),
            region: set(&settings.region).or_else(|| self.0.region.clone()),
            timeout: Some(TIMEOUT),
            ..self.0.clone()
        };
        let place = Place::with_retries(address, &options, RETRIES)?;
        Ok(Arc::new(ArchivePlace { place, runtime: OwnRuntime::new()? }))
    }

    fn service(&self, endpoint: &str) -> String {
        let set = (!endpoint.is_empty()).then(|| endpoint.to_owned());
        let options = PlaceOptions {
            endpoint: set.or_else(|| self.0.endpoint.clone()),
            ..PlaceOptions::default()
        };
        options.endpoint().unwrap_or_else(|| crate::options::AMAZON.to_owned())
    }
}

impl ArchivePlace {
    /// Runs a request. If a folder is missing, its disk is probably not mounted, so its objects must not count as
    /// deleted.
    fn wait<T: Send, F: Future<Output = Result<T>>>(
        &self,
        begin: impl FnOnce() -> F + Send,
    ) -> Result<T> {
        if let Kind::Folder(folder) = &self.place.0 {
            folder.check_exists()?;
        }
        self.runtime.wait(begin)
    }
}

impl ObjectStore for ArchivePlace {
    fn prepare(&self) -> Result<()> {
        match &self.place.0 {
            Kind::Folder(folder) => folder.create(),
            Kind::Bucket(_) => Ok(()),
        }
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>> {
        self.wait(|| async {
            match range {
                Some(range) => self.place.get_range(name, range).await,
                None => Ok(self.place.get(name).await?.map(|it| (it.clone(), it.len() as u64))),
            }
        })
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.wait(|| self.place.put_new(name, bytes)).map(drop)
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        Ok(self
            .wait(|| self.place.list(folder))?
            .into_iter()
            .map(|it| (it.name, it.bytes))
            .collect())
    }

    fn folders(&self, folder: &str) -> Result<Vec<String>> {
        self.wait(|| self.place.folders(folder))
    }

    fn remains(&self, folder: &str) -> Result<Vec<String>> {
        self.wait(|| self.place.remains(folder))
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.wait(|| self.place.delete_versions(name))
    }
}
