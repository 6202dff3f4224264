//! The object stores to which closed segments move: buckets and folders. The engine gets them from outside
//! ([`ObjectStoreFactory`]), so it needs no runtime and no HTTP client. `ledger/archive` decides what is in
//! the objects, and `shard/archive` when segments move. `ownership.rs` keeps copies of a database from
//! changing its objects: the owner writes a *marker* into the store, and notes this locally as a *claim*,
//! with a *fingerprint* that tells its own folder from copies of it.

mod cache;
pub(crate) mod claims;
mod former_stores;
mod lineage;
#[cfg(any(test, feature = "simulated"))]
pub mod memory;
mod object_store;
mod owner_marker;
mod ownership;
pub(crate) mod ownership_rules;
mod settings;

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::Vfs;
use crate::disk::if_exists::{if_exists, remove_if_exists};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::{Clock, Host, Random, non_blocking};

pub(crate) use cache::ChunkCache;
use claims::ArchiveClaims;
pub use claims::OWNERSHIP_CLAIMS_FILE;
pub use object_store::{ArchiveStore, ArchiveTraffic};
pub use owner_marker::{
    MarkerFolder, OWNER_FOLDER, OwnerMarker, SuccessorLink, WritableMarkerFolder,
    check_store_capabilities, contention_error,
};
pub(crate) use ownership::ArchiveIdentity;
use ownership::OwnershipState;
pub use ownership::{ArchiveNodeReport, ArchivePeers};
pub use settings::{ARCHIVE_SETTINGS_FILE, ArchiveSettings};

/// A file that reserves disk space. It is deleted if the disk is too full for the write that lets archiving free
/// space.
pub const RESERVED_SPACE_FILE: &str = "archive.spare";
const RESERVED_SPACE_BYTES: usize = 1 << 20;
/// How long background work leaves archived segments alone after a read has failed.
const BACKOFF_US: u64 = 3_000_000;

/// Named objects that never change. All methods block. Names have parts that are separated by `/`.
pub trait ObjectStore: Send + Sync + Debug {
    /// Creates the folder of an object store that was never used. Other methods fail while it is missing.
    fn create_root_folder(&self) -> Result<()>;

    /// The part `range` of an object, or all of it, and the length of the whole object. The part is shorter if the
    /// object ends before it. `None` if the object does not exist.
    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>>;

    /// Stores an object durably, unless one of this name exists. If two callers do this at once, one of the contents
    /// is stored.
    fn create(&self, name: &str, bytes: Bytes) -> Result<()>;

    /// The names and lengths of all objects below `folder`, including those that were created a moment ago.
    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>>;

    /// The names of the folders directly below `folder`, which is empty for the whole object store. They begin with
    /// `folder`.
    fn list_folders(&self, folder: &str) -> Result<Vec<String>>;

    /// The names below `folder` that are not listed, and under which content is kept: that of interrupted writes, and
    /// versions of deleted objects. [`ObjectStore::delete`] removes them.
    fn list_hidden_remnants(&self, folder: &str) -> Result<Vec<String>>;

    /// Deletes an object with all its versions. This succeeds if it does not exist.
    fn delete(&self, name: &str) -> Result<()>;
}

/// Whether the file that a fault names is an object in an archive. Its name has two positions with 20 digits, which no
/// local file has.
pub fn is_archive_object(file: &Path) -> bool {
    let is_position = |text: &str| text.len() == 20 && text.bytes().all(|it| it.is_ascii_digit());
    let positions = file.file_stem().and_then(|stem| stem.to_str()?.split_once('-'));
    positions.is_some_and(|(first, end)| is_position(first) && is_position(end))
}

/// Opens object stores by their addresses.
pub trait ObjectStoreFactory: Send + Sync + Debug {
    /// Returns the store at `address`, without a request. `settings` say how to reach a bucket.
    fn open(&self, address: &str, settings: &ArchiveSettings) -> Result<Arc<dyn ObjectStore>>;

    /// The service that the setting `endpoint` leads to now, in a form that leads there also after the environment has
    /// changed.
    fn resolve_endpoint(&self, endpoint: &str) -> String {
        endpoint.to_owned()
    }
}

/// The settings, object stores and cache of the archive of one database. All its groups share it.
#[derive(Debug)]
pub struct Archive {
    /// Fixed when the database is opened. They are empty if it has no archive.
    settings: ArchiveSettings,
    /// Opens the object stores. `None` if this program cannot use archives.
    store_factory: Option<Arc<dyn ObjectStoreFactory>>,
    /// Times the backoff, the checks of the ownership and the outages of object stores.
    clock: Arc<dyn Clock>,
    /// The source of the tokens in markers.
    random: Arc<dyn Random>,
    /// The object stores by address, each opened at its first use. Lock order: this mutex, then `claims`.
    open_stores: Mutex<BTreeMap<String, Arc<ArchiveStore>>>,
    /// The chunks that were fetched last, from any object store.
    cache: ChunkCache,
    /// The file system of the local folder `dir`.
    vfs: Arc<dyn Vfs>,
    /// The folder of the database.
    dir: PathBuf,
    /// Locked while [`RESERVED_SPACE_FILE`] changes.
    reserved_space_lock: Mutex<()>,
    /// Which copy of the database this is. Group 0 sets it, and all groups read it.
    identity: Mutex<ArchiveIdentity>,
    /// `None` until the file is read.
    claims: Mutex<Option<ArchiveClaims>>,
    /// The results of the checks that this database owns its objects.
    ownership: OwnershipState,
    /// The end of the backoff of background work, in monotonic microseconds. 0 if there has been none.
    backoff_until_us: AtomicU64,
}

impl Archive {
    /// The archive of the database in `dir`, whose memory budget is `memory_bytes`.
    pub fn new(
        host: &Host,
        dir: &Path,
        memory_bytes: u64,
        settings: ArchiveSettings,
        store_factory: Option<Arc<dyn ObjectStoreFactory>>,
    ) -> Archive {
        Archive {
            settings,
            store_factory,
            clock: host.clock.clone(),
            random: host.random.clone(),
            open_stores: Mutex::default(),
            cache: ChunkCache::for_memory(memory_bytes),
            vfs: host.vfs.clone(),
            dir: dir.to_owned(),
            reserved_space_lock: Mutex::default(),
            identity: Mutex::default(),
            claims: Mutex::default(),
            ownership: OwnershipState::default(),
            backoff_until_us: AtomicU64::new(0),
        }
    }

    /// The settings. They are empty if the database has none.
    pub fn settings(&self) -> &ArchiveSettings {
        &self.settings
    }

    /// Notes which copy of the database this is. Only group 0 knows it.
    pub(crate) fn set_identity(&self, identity: ArchiveIdentity) {
        *self.identity.lock() = identity;
    }

    pub(crate) fn identity(&self) -> ArchiveIdentity {
        self.identity.lock().clone()
    }

    /// Connects it with the other nodes of its cluster.
    pub fn set_peers(&self, peers: Arc<dyn ArchivePeers>) {
        *self.ownership.peers.lock() = Some(peers);
    }

    /// The folder of this database in each object store. A restored database has another one than its original.
    pub(crate) fn database_folder(&self) -> String {
        let identity = self.identity.lock();
        format!("{}-{}", identity.database_id, identity.initial_generation)
    }

    /// The folder in each object store for the objects of a collection.
    pub(crate) fn collection_folder(&self, collection: impl Display) -> String {
        format!("{}/{collection}", self.database_folder())
    }

    /// Whether this program can open object stores.
    pub fn can_open_stores(&self) -> bool {
        self.store_factory.is_some()
    }

    /// The object store that the settings name.
    pub fn configured_store(&self) -> Option<Arc<ArchiveStore>> {
        (!self.settings.place.is_empty()).then(|| self.store_at(&self.settings.place))
    }

    /// The folders that this copy of the database has claimed, with their object stores, and its folder in the object
    /// store of the settings.
    pub(crate) fn claimed_folders(&self) -> Result<Vec<(Arc<ArchiveStore>, String)>> {
        let mut folders: Vec<_> =
            self.configured_store().map(|it| (it, self.database_folder())).into_iter().collect();
        let claims = self.claims()?.claims;
        let fingerprint =
            (!claims.is_empty()).then(|| self.fingerprint()).transpose()?.unwrap_or_default().hash;
        // A copy of the folder has the claims of its original, which must not concern it.
        // The term of a claim is 0 until its owner marker is known to exist.
        for claim in
            claims.into_iter().filter(|claim| claim.term > 0 && claim.fingerprint == fingerprint)
        {
            if !folders
                .iter()
                .any(|(store, it)| store.address() == claim.address && *it == claim.folder)
            {
                folders.push((self.store_at(&claim.address), claim.folder));
            }
        }
        Ok(folders)
    }

    /// Creates the folder of `store`, unless this database has used it. Then a missing folder is a disk that is not
    /// mounted.
    pub(crate) fn create_store_if_new(&self, store: &ArchiveStore) -> Result<()> {
        if self.has_ownership_marker(store)? { Ok(()) } else { store.prepare() }
    }

    /// Whether this database has had an object store. If its file cannot be read, the work on the archive reports
    /// this.
    pub(crate) fn has_ever_had_object_store(&self) -> bool {
        self.claimed_folders().map_or(true, |folders| !folders.is_empty())
    }

    /// Whether this database has written a marker to `store`.
    pub(crate) fn has_ownership_marker(&self, store: &ArchiveStore) -> Result<bool> {
        Ok(self.claims()?.claims.iter().any(|it| it.address == store.address() && it.term > 0))
    }

    /// The object store that has the objects below `folder`, which were sent to `address`. If the settings name
    /// another object store, and this has them, the operator has moved them there.
    pub fn locate_store(&self, address: &str, folder: &str) -> Result<Arc<ArchiveStore>> {
        let Some(configured) =
            self.configured_store().filter(|configured| configured.address() != address)
        else {
            return Ok(self.store_at(address));
        };
        self.create_store_if_new(&configured)?;
        Ok(if configured.list(folder)?.is_empty() { self.store_at(address) } else { configured })
    }

    /// The object store at `address`. One that the settings named earlier is reached as it was then.
    pub(crate) fn store_at(&self, address: &str) -> Arc<ArchiveStore> {
        let open = || {
            let mut settings = self.settings.clone();
            let mut bare_address = address;
            let claims = (settings.place != address).then(|| self.claims()).transpose();
            let mut all_claims = claims.iter().flatten().flat_map(|it| &it.claims);
            if let Some(claim) = all_claims.find(|it| it.address == address) {
                bare_address = address.strip_suffix(&claim.service_suffix()).unwrap_or(address);
                settings.endpoint = claim.endpoint.clone();
                settings.region = claim.region.clone();
            }
            let store = claims.and_then(|_| match &self.store_factory {
                Some(factory) => factory.open(bare_address, &settings),
                None => Err(Error::new(
                    Code::Unsupported,
                    "this program cannot open archives; connect to a server, or in Rust use `blockdb_storage::options`",
                )),
            });
            Arc::new(ArchiveStore::new(address, settings, store, self.clock.clone()))
        };
        self.open_stores.lock().entry(address.to_owned()).or_insert_with(open).clone()
    }

    /// Probes each object store whose last request has failed. So a failure that a reader has met is reported until it
    /// ends.
    pub(crate) fn probe_failed_stores(&self) -> Result<()> {
        let stores: Vec<Arc<ArchiveStore>> = self.open_stores.lock().values().cloned().collect();
        stores.iter().try_for_each(|store| store.probe())
    }

    pub(crate) fn cache(&self) -> &ChunkCache {
        &self.cache
    }

    pub(crate) fn random(&self) -> &dyn Random {
        &*self.random
    }

    /// Returns the result of a read unchanged. If the archive was unavailable, background work backs off.
    pub(crate) fn back_off_on_outage<T>(&self, result: Result<T>) -> Result<T> {
        let is_unavailable = result.as_ref().is_err_and(|error| error.code() == Code::Unavailable);
        // A non-blocking call fails before it sends a request, so its error does not show an outage.
        if is_unavailable && !non_blocking::needs_blocking_retry() {
            self.back_off();
        }
        result
    }

    /// Lets background work leave archived segments alone for some time.
    pub(crate) fn back_off(&self) {
        self.backoff_until_us.store(self.clock.monotonic_us() + BACKOFF_US, Ordering::Release);
    }

    /// Until when background work must not read archived segments, in monotonic microseconds.
    pub fn backoff_deadline_us(&self) -> Option<u64> {
        let until_us = self.backoff_until_us.load(Ordering::Acquire);
        (until_us > 0 && self.clock.monotonic_us() < until_us).then_some(until_us)
    }

    /// Whether the archive has probably caused `error`, which was returned a moment ago.
    pub fn is_likely_cause_of(&self, error: &Error) -> bool {
        error.code() == Code::Unavailable && self.backoff_deadline_us().is_some()
    }

    /// Creates [`RESERVED_SPACE_FILE`] if it is missing and the disk has space for it.
    pub(crate) fn ensure_reserved_space(&self) -> Result<()> {
        let _guard = self.reserved_space_lock.lock();
        let vfs = &*self.vfs;
        let path = self.dir.join(RESERVED_SPACE_FILE);
        if if_exists(vfs.open(&path, crate::disk::FileAccess::Read))
            .during("open", &path)?
            .is_some()
        {
            return Ok(());
        }
        let create = || vfs.create(&path, false)?.write_all_at(&vec![0; RESERVED_SPACE_BYTES], 0);
        match create().during("write", &path) {
            Err(error) if error.code() == Code::StorageFull => remove_if_exists(vfs, &path),
            result => result,
        }
    }

    /// Deletes [`RESERVED_SPACE_FILE`].
    pub(crate) fn release_reserved_space(&self) -> Result<()> {
        let _guard = self.reserved_space_lock.lock();
        remove_if_exists(&*self.vfs, &self.dir.join(RESERVED_SPACE_FILE))
    }

    /// Runs `write`. If the disk is full, deletes [`RESERVED_SPACE_FILE`] and runs it again.
    pub(crate) fn retry_with_reserved_space(&self, write: impl Fn() -> Result<()>) -> Result<()> {
        match write() {
            Err(error) if error.code() == Code::StorageFull => {
                self.release_reserved_space().and_then(|()| write())
            }
            result => result,
        }
    }
}
