//! Requests to one object store. Each failure becomes `unavailable` with the address of the object store, because the
//! database itself is sound. During an outage, one request at a time finds out whether it has ended, and the others
//! fail at once.

use std::cell::Cell;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use super::{ArchiveSettings, ObjectStore, check_store_capabilities};
use crate::error::{Code, Error, Reason, Result};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::host::{Clock, archive_bypass, non_blocking, supervision};

/// Time between a failed request and the next attempt.
const RETRY_DELAY_US: u64 = 500_000;
/// After this time, another request is sent although the last attempt has not ended.
const ATTEMPT_TIMEOUT_US: u64 = 60_000_000;

/// The reads of one thread from all archives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveTraffic {
    /// Their number.
    pub request_count: u64,
    /// The bytes that they have returned.
    pub bytes: u64,
}

thread_local! {
    static TRAFFIC: Cell<ArchiveTraffic> = const { Cell::new(ArchiveTraffic { request_count: 0, bytes: 0 }) };
}

impl ArchiveTraffic {
    /// The reads of this thread so far.
    pub fn current_thread() -> ArchiveTraffic {
        TRAFFIC.get()
    }

    /// The reads of this thread since `self` was taken.
    pub fn traffic_since(self) -> ArchiveTraffic {
        let now = TRAFFIC.get();
        ArchiveTraffic {
            request_count: now.request_count - self.request_count,
            bytes: now.bytes - self.bytes,
        }
    }
}

/// A time in which an object store does not respond.
#[derive(Debug)]
struct Outage {
    /// The error of the last request.
    cause: String,
    /// Requests fail at once until this time, in monotonic microseconds.
    retry_at_us: u64,
}

/// A bucket or a folder with objects.
#[derive(Debug)]
pub struct ArchiveStore {
    /// The path or URL that identifies the object store in claims and errors.
    address: String,
    /// The endpoint and the region with which it is reached.
    settings: ArchiveSettings,
    /// An error if it cannot be opened, for example without credentials.
    store: Result<Arc<dyn ObjectStore>>,
    /// Times the next attempt during an outage.
    clock: Arc<dyn Clock>,
    /// Set after `prepare` has succeeded. Until then, several threads may prepare the store at the
    /// same time.
    is_prepared: AtomicBool,
    /// The current outage. The mutex is not held during a request.
    outage: Mutex<Option<Outage>>,
    /// The last object whose read has failed. All other requests may succeed, for example if this object is in cold
    /// storage.
    last_failed_object: Mutex<Option<String>>,
}

impl ArchiveStore {
    pub(super) fn new(
        address: &str,
        settings: ArchiveSettings,
        store: Result<Arc<dyn ObjectStore>>,
        clock: Arc<dyn Clock>,
    ) -> ArchiveStore {
        let is_prepared = AtomicBool::new(false);
        let outage = Mutex::default();
        let address = address.to_owned();
        let last_failed_object = Mutex::default();
        ArchiveStore { address, settings, store, clock, is_prepared, outage, last_failed_object }
    }

    /// Its address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The URL of its service. Empty for the default.
    pub fn endpoint(&self) -> &str {
        &self.settings.endpoint
    }

    /// The region of its bucket. Empty for the default.
    pub fn region(&self) -> &str {
        &self.settings.region
    }

    /// The address of an object, for errors.
    pub fn path(&self, name: &str) -> PathBuf {
        format!("{}/{name}", self.address.trim_end_matches('/')).into()
    }

    /// Whether its last request got no response.
    pub fn is_unavailable(&self) -> bool {
        self.outage.lock().is_some()
    }

    /// Repeats the kind of request that has last failed, if one has.
    pub(super) fn probe(&self) -> Result<()> {
        let failed_object = self.last_failed_object.lock().take();
        match failed_object {
            Some(name) => self.read(&name, Some(0..1)).map(drop),
            None if self.is_unavailable() => self.list("probe").map(drop),
            None => Ok(()),
        }
    }

    /// See [`check_store_capabilities`].
    pub(super) fn test_capabilities(&self, folder: &str, probe_name: &str) -> Result<()> {
        self.send_request(|store| check_store_capabilities(store, folder, probe_name))
    }

    /// See [`ObjectStore::create_root_folder`].
    pub fn prepare(&self) -> Result<()> {
        if !self.is_prepared.load(Ordering::Acquire) {
            self.send_request(|store| store.create_root_folder())?;
            self.is_prepared.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// See [`ObjectStore::read`].
    pub fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>> {
        let record_failure = |error: &Error| {
            // A non-blocking call fails with another reason, before it sends a request.
            if error.reason() == Some(Reason::ArchiveUnavailable) {
                *self.last_failed_object.lock() = Some(name.to_owned());
            }
        };
        let object =
            self.send_request(|store| store.read(name, range)).inspect_err(record_failure)?;
        let ArchiveTraffic { request_count, bytes } = TRAFFIC.get();
        let read_bytes = object.as_ref().map_or(0, |(read_bytes, _)| read_bytes.len() as u64);
        TRAFFIC.set(ArchiveTraffic { request_count: request_count + 1, bytes: bytes + read_bytes });
        Ok(object)
    }

    /// See [`ObjectStore::create`].
    pub fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.send_request(|store| store.create(name, bytes))
    }

    /// See [`ObjectStore::list`].
    pub fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        self.send_request(|store| store.list(folder))
    }

    /// See [`ObjectStore::list_folders`].
    pub fn list_folders(&self, folder: &str) -> Result<Vec<String>> {
        self.send_request(|store| store.list_folders(folder))
    }

    /// See [`ObjectStore::list_hidden_remnants`].
    pub fn list_leftovers(&self, folder: &str) -> Result<Vec<String>> {
        self.send_request(|store| store.list_hidden_remnants(folder))
    }

    /// See [`ObjectStore::delete`].
    pub fn delete(&self, name: &str) -> Result<()> {
        self.send_request(|store| store.delete(name))
    }

    fn send_request<T>(&self, request: impl FnOnce(&dyn ObjectStore) -> Result<T>) -> Result<T> {
        non_blocking::check_may_block()?;
        // This fails if the thread is trying to serve a read from local files only.
        archive_bypass::check_may_fetch()?;
        let store = self
            .store
            .as_ref()
            .map_err(|error| self.unavailable_error(&self.error_cause_text(error)))?;
        if let Some(Outage { cause, retry_at_us }) = &mut *self.outage.lock() {
            let now_us = self.clock.monotonic_us();
            if now_us < *retry_at_us {
                return Err(self.unavailable_error(cause));
            }
            *retry_at_us = now_us + ATTEMPT_TIMEOUT_US;
        }
        supervision::release_cpu_permit();
        let result = request(&**store);
        // Only `unavailable` is an outage, because an object store that refuses one kind of request may serve the
        // others.
        let outage = result.as_ref().err().filter(|error| error.code() == Code::Unavailable);
        *self.outage.lock() = outage.map(|error| Outage {
            cause: self.error_cause_text(error),
            retry_at_us: self.clock.monotonic_us() + RETRY_DELAY_US,
        });
        result.map_err(|error| self.unavailable_error(&self.error_cause_text(&error)))
    }

    /// The text of an error of the store, without the address, which the caller adds.
    fn error_cause_text(&self, error: &Error) -> String {
        let address = format!("{}: ", self.address.trim_end_matches('/'));
        error.detail().replacen(&address, "", 1)
    }

    fn unavailable_error(&self, cause: &str) -> Error {
        let detail = format!("the archive {} is not available: {cause}", self.address);
        Error::because(Reason::ArchiveUnavailable, detail)
    }
}
