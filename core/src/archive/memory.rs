//! Object stores in memory, for tests. They count their requests, and can hang, or fail from a chosen request on.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::{ArchiveSettings, ObjectStore, Stores, is_object};
use crate::error::{Code, Error, Result};

/// All object stores. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct MemoryStores {
    /// The objects and the faults of all stores.
    state: Arc<Mutex<Held>>,
    /// Notified when requests begin or cease to hang.
    hang_changed: Arc<Condvar>,
}

/// The state of all object stores.
#[derive(Debug, Default)]
pub struct Held {
    /// The objects by their addresses.
    pub objects: BTreeMap<String, Bytes>,
    /// The number of all requests.
    pub requests: u64,
    /// The bytes that reads have returned.
    pub read_bytes: u64,
    /// The number of objects with blocks that were created.
    pub created: u64,
    /// The request with this number has its effect but fails, and all later ones fail without an effect.
    pub away_from: Option<u64>,
    /// Content that is kept under addresses without an object: of interrupted writes, and versions of objects that
    /// others have deleted.
    pub remains: BTreeMap<String, Bytes>,
    /// Whether a new object replaces one of its name, as in a service without conditional writes.
    pub overwrites: bool,
    /// Whether deletions fail, as with object lock.
    pub is_locked: bool,
    /// The number of requests that hang at the moment.
    pub hanging: u64,
    /// Whether requests block. `MemoryStores::set_hanging` changes it, and notifies the condition
    /// variable.
    hangs: bool,
}

#[derive(Debug)]
struct MemoryStore {
    stores: MemoryStores,
    /// The endpoint and the address, with which the addresses of its objects begin.
    root: String,
}

impl MemoryStores {
    /// The state, to look at it or to change it.
    pub fn held(&self) -> MutexGuard<'_, Held> {
        self.state.lock()
    }

    /// Lets all requests hang, or lets them continue.
    pub fn hang(&self, hangs: bool) {
        self.held().hangs = hangs;
        self.hang_changed.notify_all();
    }
}

impl Stores for MemoryStores {
    fn open(&self, address: &str, settings: &ArchiveSettings) -> Result<Arc<dyn ObjectStore>> {
        let root = settings.endpoint.clone() + address.trim_end_matches('/');
        Ok(Arc::new(MemoryStore { stores: self.clone(), root }))
    }
}

impl MemoryStore {
    /// The names and lengths of the entries below the folder at `address`.
    fn below(&self, all: &BTreeMap<String, Bytes>, address: &str) -> Vec<(String, u64)> {
        let prefix = format!("{}/", address.trim_end_matches('/'));
        let below = all.iter().filter(|(known, _)| known.starts_with(&prefix));
        below
            .map(|(known, it)| (known[self.root.len() + 1..].to_owned(), it.len() as u64))
            .collect()
    }

    fn request<T>(&self, name: &str, act: impl FnOnce(&mut Held, String) -> T) -> Result<T> {
        let away = || Error::new(Code::Unavailable, "no connection");
        let mut held = self.stores.held();
        held.hanging += 1;
        self.stores.hang_changed.wait_while(&mut held, |held| held.hangs);
        held.hanging -= 1;
        held.requests += 1;
        if held.away_from.is_some_and(|from| held.requests > from) {
            return Err(away());
        }
        let answer = act(&mut held, format!("{}/{name}", self.root));
        if held.away_from == Some(held.requests) { Err(away()) } else { Ok(answer) }
    }
}

impl ObjectStore for MemoryStore {
    fn prepare(&self) -> Result<()> {
        Ok(())
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>> {
        self.request(name, |held, address| {
            let object = held.objects.get(&address)?;
            let length = object.len() as u64;
            let Range { start, end } = range.unwrap_or(0..length);
            let part = object.slice(start.min(length) as usize..end.min(length) as usize);
            held.read_bytes += part.len() as u64;
            Some((part, length))
        })
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.request(name, |held, address| {
            if held.overwrites || !held.objects.contains_key(&address) {
                held.created += u64::from(is_object(address.as_ref()));
                held.objects.insert(address, bytes);
            }
        })
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        self.request(folder, |held, address| self.below(&held.objects, &address))
    }

    fn folders(&self, folder: &str) -> Result<Vec<String>> {
        let start = if folder.is_empty() { 0 } else { folder.len() + 1 };
        let first =
            |(name, _): (String, u64)| Some(name[..start + name[start..].find('/')?].to_owned());
        let folders: BTreeSet<String> = self.list(folder)?.into_iter().filter_map(first).collect();
        Ok(folders.into_iter().collect())
    }

    fn remains(&self, folder: &str) -> Result<Vec<String>> {
        let found = self.request(folder, |held, address| self.below(&held.remains, &address))?;
        Ok(found.into_iter().map(|(name, _)| name).collect())
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.request(name, |held, address| {
            if held.is_locked {
                return Err(Error::new(Code::PermissionDenied, "the object is locked"));
            }
            held.objects.remove(&address);
            held.remains.remove(&address);
            Ok(())
        })?
    }
}
