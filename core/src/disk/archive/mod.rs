//! The places to which closed segments move: buckets and folders. The engine gets them from outside ([`Stores`]), so it needs no
//! runtime and no HTTP client. `ledger/archive` decides what is in the objects, and `shard/archive` when segments move.

mod cache;
#[cfg(any(test, feature = "simulated"))]
pub mod memory;
mod place;
mod settings;

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::Vfs;
use crate::disk::found::{found, remove_found};
use crate::error::{Code, Error, Result, Storage};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::{Clock, Host, Random, quick};

pub(crate) use cache::ChunkCache;
pub use place::{Place, Traffic};
pub use settings::{ArchiveSettings, SETTINGS_FILE};

/// A file in the folder of the database that is deleted if the disk is too full for the step that frees it.
pub const SPARE_FILE: &str = "archive.spare";
const SPARE_BYTES: usize = 1 << 20;
/// How long background work leaves archived segments alone after a read has failed.
const REST_US: u64 = 3_000_000;

/// Named objects that never change. All methods block. Names have parts that are separated by `/`.
pub trait ObjectStore: Send + Sync + Debug {
    /// Creates the folder of a place that was never used. Other methods fail while it is missing.
    fn prepare(&self) -> Result<()>;

    /// The part `range` of an object, or all of it, and the length of the whole object. The part is shorter if the object ends
    /// before it. `None` if the object does not exist.
    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>>;

    /// Stores an object durably, unless one of this name exists. If two callers do this at once, one of the contents is stored.
    fn create(&self, name: &str, bytes: Bytes) -> Result<()>;

    /// The names of all objects below `folder`, including those that were created a moment ago.
    fn list(&self, folder: &str) -> Result<Vec<String>>;

    /// Deletes an object with all its versions. This succeeds if it does not exist.
    fn delete(&self, name: &str) -> Result<()>;
}

/// Whether the file that a fault names is an object in an archive. Its name has two positions with 20 digits, which no local file has.
pub fn is_object(file: &Path) -> bool {
    let is_position = |text: &str| text.len() == 20 && text.bytes().all(|it| it.is_ascii_digit());
    let positions = file.file_stem().and_then(|stem| stem.to_str()?.split_once('-'));
    positions.is_some_and(|(first, end)| is_position(first) && is_position(end))
}

/// Opens places by their addresses.
pub trait Stores: Send + Sync + Debug {
    /// Returns the store at `address`, without a request. `settings` say how to reach a bucket.
    fn open(&self, address: &str, settings: &ArchiveSettings) -> Result<Arc<dyn ObjectStore>>;
}

/// The settings, places and cache of the archive of one database. All its groups share it.
#[derive(Debug)]
pub struct Archive {
    settings: ArchiveSettings,
    stores: Option<Arc<dyn Stores>>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    places: Mutex<BTreeMap<String, Arc<Place>>>,
    cache: ChunkCache,
    /// The path of [`SPARE_FILE`]. It is locked while the file changes.
    spare: Mutex<PathBuf>,
    /// The incarnation with which the database was created or restored.
    lineage: AtomicU64,
    /// Until when background work rests, in monotonic microseconds. 0 if it does not.
    rest_us: AtomicU64,
}

impl Archive {
    /// The archive of the database in `dir`, whose memory budget is `memory_bytes`.
    pub fn new(
        host: &Host,
        dir: &Path,
        memory_bytes: u64,
        settings: ArchiveSettings,
        stores: Option<Arc<dyn Stores>>,
    ) -> Archive {
        Archive {
            settings,
            stores,
            clock: host.clock.clone(),
            random: host.random.clone(),
            places: Mutex::default(),
            cache: ChunkCache::for_memory(memory_bytes),
            spare: Mutex::new(dir.join(SPARE_FILE)),
            lineage: AtomicU64::new(1),
            rest_us: AtomicU64::new(0),
        }
    }

    /// The settings. They are empty if the database has none.
    pub fn settings(&self) -> &ArchiveSettings {
        &self.settings
    }

    /// Notes the incarnation with which group 0 was created or restored.
    pub(crate) fn set_lineage(&self, lineage: u64) {
        self.lineage.store(lineage, Ordering::Release);
    }

    /// The folder in a place for the objects of a collection. A restored database has another one than its original, so it cannot
    /// erase the documents of the original.
    pub(crate) fn folder(&self, database: impl Display, collection: impl Display) -> String {
        format!("{database}-{}/{collection}", self.lineage.load(Ordering::Acquire))
    }

    /// Whether this program can open places.
    pub fn has_stores(&self) -> bool {
        self.stores.is_some()
    }

    /// The place that the settings name.
    pub fn own_place(&self) -> Option<Arc<Place>> {
        (!self.settings.place.is_empty()).then(|| self.place(&self.settings.place))
    }

    /// The place that has the objects below `folder`, which were sent to `address`. If the settings name another place, and
    /// this has them, the operator has moved them there.
    pub fn place_of(&self, address: &str, folder: &str) -> Result<Arc<Place>> {
        let Some(own) = self.own_place().filter(|own| own.address() != address) else {
            return Ok(self.place(address));
        };
        own.prepare()?;
        Ok(if own.list(folder)?.is_empty() { self.place(address) } else { own })
    }

    fn place(&self, address: &str) -> Arc<Place> {
        let open = || {
            let store = match &self.stores {
                Some(stores) => stores.open(address, &self.settings),
                None => Err(Error::new(
                    Code::Unsupported,
                    "this program cannot open archives; connect to a server, or in Rust use `blockdb_storage::options`",
                )),
            };
            Arc::new(Place::new(address, store, self.clock.clone()))
        };
        self.places.lock().entry(address.to_owned()).or_insert_with(open).clone()
    }

    /// Asks each place again whose last request has failed. So an outage that a reader has met is known until it ends.
    pub(crate) fn probe(&self) -> Result<()> {
        let places: Vec<Arc<Place>> = self.places.lock().values().cloned().collect();
        let mut away = places.iter().filter(|place| place.is_away());
        away.try_for_each(|place| place.list("probe").map(drop))
    }

    pub(crate) fn cache(&self) -> &ChunkCache {
        &self.cache
    }

    pub(crate) fn random(&self) -> &dyn Random {
        &*self.random
    }

    /// Notes the result of a read. If the archive did not answer, background work rests.
    pub(crate) fn noting<T>(&self, result: Result<T>) -> Result<T> {
        let is_away = result.as_ref().is_err_and(|error| error.code() == Code::Unavailable);
        // A thread that must not wait has not asked.
        if is_away && !quick::has_failed() {
            self.rest_us.store(self.clock.monotonic_us() + REST_US, Ordering::Release);
        }
        result
    }

    /// Until when background work must not read archived segments, in monotonic microseconds.
    pub fn rests_until_us(&self) -> Option<u64> {
        let until_us = self.rest_us.load(Ordering::Acquire);
        (until_us > 0 && self.clock.monotonic_us() < until_us).then_some(until_us)
    }

    /// Whether the archive has probably caused `error`, which was returned a moment ago.
    pub fn has_caused(&self, error: &Error) -> bool {
        error.code() == Code::Unavailable && self.rests_until_us().is_some()
    }

    /// Creates [`SPARE_FILE`] if it is missing and the disk has space for it.
    pub(crate) fn keep_spare(&self, vfs: &dyn Vfs) -> Result<()> {
        let path = self.spare.lock();
        if found(vfs.open(&path, super::Access::Read)).during("open", &path)?.is_some() {
            return Ok(());
        }
        let create = || vfs.create(&path, false)?.write_all_at(&vec![0; SPARE_BYTES], 0);
        match create().during("write", &path) {
            Err(error) if error.code() == Code::StorageFull => remove_found(vfs, &path),
            created => created,
        }
    }

    /// Deletes [`SPARE_FILE`].
    pub(crate) fn use_spare(&self, vfs: &dyn Vfs) -> Result<()> {
        remove_found(vfs, &self.spare.lock())
    }
}
