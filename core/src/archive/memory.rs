//! Object stores in memory, for tests. They count their requests, and can hang, or fail from a chosen request on.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::{ArchiveSettings, ObjectStore, ObjectStoreFactory, is_archive_object};
use crate::error::{Code, Error, Result};
use crate::host::locks::{Condvar, Mutex, MutexGuard};

/// All object stores. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct MemoryStores {
    /// The objects and the faults of all stores.
    state: Arc<Mutex<MemoryStoreState>>,
    /// Notified when requests begin or cease to hang.
    hang_changed: Arc<Condvar>,
}

/// The state of all object stores.
#[derive(Debug, Default)]
pub struct MemoryStoreState {
    /// The objects by their addresses.
    pub objects: BTreeMap<String, Bytes>,
    /// The number of all requests.
    pub request_count: u64,
    /// The bytes that reads have returned.
    pub read_bytes: u64,
    /// The number of objects with blocks that were created.
    pub objects_created: u64,
    /// The request with this number has its effect but fails, and all later ones fail without an effect.
    pub first_failing_request: Option<u64>,
    /// Content that is kept under addresses without an object: of interrupted writes, and versions of objects that
    /// others have deleted.
    pub leftover_data: BTreeMap<String, Bytes>,
    /// Whether a new object replaces one of its name, as in a service without conditional writes.
    pub allows_overwrite: bool,
    /// Whether deletions fail, as with object lock.
    pub has_object_lock: bool,
    /// The number of requests that hang at the moment.
    pub blocked_request_count: u64,
    /// Whether requests block. `MemoryStores::set_hanging` changes it, and notifies the condition
    /// variable.
    is_hanging: bool,
}

#[derive(Debug)]
struct MemoryStore {
    stores: MemoryStores,
    /// The endpoint and the address, with which the addresses of its objects begin.
    root: String,
}

impl MemoryStores {
    /// The state, to look at it or to change it.
    pub fn state(&self) -> MutexGuard<'_, MemoryStoreState> {
        self.state.lock()
    }

    /// Lets all requests hang, or lets them continue.
    pub fn set_hanging(&self, is_hanging: bool) {
        self.state().is_hanging = is_hanging;
        self.hang_changed.notify_all();
    }
}

impl ObjectStoreFactory for MemoryStores {
    fn open(&self, address: &str, settings: &ArchiveSettings) -> Result<Arc<dyn ObjectStore>> {
        let root = settings.endpoint.clone() + address.trim_end_matches('/');
        Ok(Arc::new(MemoryStore { stores: self.clone(), root }))
    }
}

impl MemoryStore {
    /// The names and lengths of the entries below the folder at `address`.
    fn list_below(&self, entries: &BTreeMap<String, Bytes>, address: &str) -> Vec<(String, u64)> {
        let prefix = format!("{}/", address.trim_end_matches('/'));
        let matching_entries = entries.iter().filter(|(key, _)| key.starts_with(&prefix));
        matching_entries
            .map(|(key, it)| (key[self.root.len() + 1..].to_owned(), it.len() as u64))
            .collect()
    }

    fn simulate_request<T>(
        &self,
        name: &str,
        run: impl FnOnce(&mut MemoryStoreState, String) -> T,
    ) -> Result<T> {
        let unavailable_error = || Error::new(Code::Unavailable, "no connection");
        let mut state = self.stores.state();
        state.blocked_request_count += 1;
        while state.is_hanging {
            self.stores.hang_changed.wait(&mut state);
        }
        state.blocked_request_count -= 1;
        state.request_count += 1;
        if state.first_failing_request.is_some_and(|from| state.request_count > from) {
            return Err(unavailable_error());
        }
        let result = run(&mut state, format!("{}/{name}", self.root));
        if state.first_failing_request == Some(state.request_count) {
            Err(unavailable_error())
        } else {
            Ok(result)
        }
    }
}

impl ObjectStore for MemoryStore {
    fn create_root_folder(&self) -> Result<()> {
        Ok(())
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>> {
        self.simulate_request(name, |state, address| {
            let object = state.objects.get(&address)?;
            let length = object.len() as u64;
            let Range { start, end } = range.unwrap_or(0..length);
            let part = object.slice(start.min(length) as usize..end.min(length) as usize);
            state.read_bytes += part.len() as u64;
            Some((part, length))
        })
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.simulate_request(name, |state, address| {
            if state.allows_overwrite || !state.objects.contains_key(&address) {
                state.objects_created += u64::from(is_archive_object(address.as_ref()));
                state.objects.insert(address, bytes);
            }
        })
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        self.simulate_request(folder, |state, address| self.list_below(&state.objects, &address))
    }

    fn list_folders(&self, folder: &str) -> Result<Vec<String>> {
        let folder_prefix_len = if folder.is_empty() { 0 } else { folder.len() + 1 };
        let top_folder = |(name, _): (String, u64)| {
            Some(name[..folder_prefix_len + name[folder_prefix_len..].find('/')?].to_owned())
        };
        let folders: BTreeSet<String> =
            self.list(folder)?.into_iter().filter_map(top_folder).collect();
        Ok(folders.into_iter().collect())
    }

    fn list_hidden_remnants(&self, folder: &str) -> Result<Vec<String>> {
        let entries = self.simulate_request(folder, |state, address| {
            self.list_below(&state.leftover_data, &address)
        })?;
        Ok(entries.into_iter().map(|(name, _)| name).collect())
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.simulate_request(name, |state, address| {
            if state.has_object_lock {
                return Err(Error::new(Code::PermissionDenied, "the object is locked"));
            }
            state.objects.remove(&address);
            state.leftover_data.remove(&address);
            Ok(())
        })?
    }
}
