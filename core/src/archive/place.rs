//! Requests to one object store. Each failure becomes `unavailable` with the address of the object store, because the
//! database itself is sound. During an outage, one request at a time finds out whether it has ended, and the others
//! fail at once.

use std::cell::Cell;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use super::{ArchiveSettings, ObjectStore, test_store};
use crate::error::{Code, Error, Reason, Result};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicBool, Ordering};
use crate::host::{Clock, offline, quick, supervision};

/// Time between a failed request and the next attempt.
const PAUSE_US: u64 = 500_000;
/// After this time, another request is sent although the last attempt has not ended.
const ATTEMPT_US: u64 = 60_000_000;

/// The reads of one thread from all archives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Their number.
    pub requests: u64,
    /// The bytes that they have returned.
    pub bytes: u64,
}

thread_local! {
    static TRAFFIC: Cell<Traffic> = const { Cell::new(Traffic { requests: 0, bytes: 0 }) };
}

impl Traffic {
    /// The reads of this thread so far.
    pub fn of_thread() -> Traffic {
        TRAFFIC.get()
    }

    /// The reads of this thread since `self` was taken.
    pub fn since(self) -> Traffic {
        let now = TRAFFIC.get();
        Traffic { requests: now.requests - self.requests, bytes: now.bytes - self.bytes }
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
pub struct Place {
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
    refused: Mutex<Option<String>>,
}

impl Place {
    pub(super) fn new(
        address: &str,
        settings: ArchiveSettings,
        store: Result<Arc<dyn ObjectStore>>,
        clock: Arc<dyn Clock>,
    ) -> Place {
        let is_prepared = AtomicBool::new(false);
        let outage = Mutex::default();
        let address = address.to_owned();
        let refused = Mutex::default();
        Place { address, settings, store, clock, is_prepared, outage, refused }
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
    pub fn is_away(&self) -> bool {
        self.outage.lock().is_some()
    }

    /// Repeats the kind of request that has last failed, if one has.
    pub(super) fn probe(&self) -> Result<()> {
        let refused = self.refused.lock().take();
        match refused {
            Some(name) => self.read(&name, Some(0..1)).map(drop),
            None if self.is_away() => self.list("probe").map(drop),
            None => Ok(()),
        }
    }

    /// See [`check_capabilities`].
    pub(super) fn test(&self, folder: &str, probe: &str) -> Result<()> {
        self.ask(|store| test_store(store, folder, probe))
    }

    /// See [`ObjectStore::prepare`].
    pub fn prepare(&self) -> Result<()> {
        if !self.is_prepared.load(Ordering::Acquire) {
            self.ask(|store| store.prepare())?;
            self.is_prepared.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// See [`ObjectStore::read`].
    pub fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>> {
        let note = |error: &Error| {
            // A non-blocking call fails with another reason, before it sends a request.
            if error.reason() == Some(Reason::ArchiveUnavailable) {
                *self.refused.lock() = Some(name.to_owned());
            }
        };
        let found = self.ask(|store| store.read(name, range)).inspect_err(note)?;
        let Traffic { requests, bytes } = TRAFFIC.get();
        let read = found.as_ref().map_or(0, |(read, _)| read.len() as u64);
        TRAFFIC.set(Traffic { requests: requests + 1, bytes: bytes + read });
        Ok(found)
    }

    /// See [`ObjectStore::create`].
    pub fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.ask(|store| store.create(name, bytes))
    }

    /// See [`ObjectStore::list`].
    pub fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        self.ask(|store| store.list(folder))
    }

    /// See [`ObjectStore::folders`].
    pub fn folders(&self, folder: &str) -> Result<Vec<String>> {
        self.ask(|store| store.folders(folder))
    }

    /// See [`ObjectStore::list_leftovers`].
    pub fn remains(&self, folder: &str) -> Result<Vec<String>> {
        self.ask(|store| store.remains(folder))
    }

    /// See [`ObjectStore::delete`].
    pub fn delete(&self, name: &str) -> Result<()> {
        self.ask(|store| store.delete(name))
    }

    fn ask<T>(&self, request: impl FnOnce(&dyn ObjectStore) -> Result<T>) -> Result<T> {
        quick::check()?;
        offline::check()?;
        let store = self.store.as_ref().map_err(|error| self.failure(&self.cause(error)))?;
        if let Some(Outage { cause, retry_at_us }) = &mut *self.outage.lock() {
            let now_us = self.clock.monotonic_us();
            if now_us < *retry_at_us {
                return Err(self.failure(cause));
            }
            *retry_at_us = now_us + ATTEMPT_US;
        }
        supervision::rest();
        let answer = request(&**store);
        // Only `unavailable` is an outage, because an object store that refuses one kind of request may serve the
        // others.
        let outage = answer.as_ref().err().filter(|error| error.code() == Code::Unavailable);
        *self.outage.lock() = outage.map(|error| Outage {
            cause: self.cause(error),
            retry_at_us: self.clock.monotonic_us() + PAUSE_US,
        });
        answer.map_err(|error| self.failure(&self.cause(&error)))
    }

    /// The text of an error of the store, without the address, which the caller adds.
    fn cause(&self, error: &Error) -> String {
        let address = format!("{}: ", self.address.trim_end_matches('/'));
        error.detail().replacen(&address, "", 1)
    }

    fn failure(&self, cause: &str) -> Error {
        let detail = format!("the archive {} is not available: {cause}", self.address);
        Error::because(Reason::ArchiveUnavailable, detail)
    }
}
