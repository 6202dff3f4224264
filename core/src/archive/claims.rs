//! The file in the folder of a database that lists the object stores in which it has objects. A copy of the
//! folder has the same file, so it only proves an ownership together with the fingerprint of the folder
//! (`ownership.rs`). A *marker* is the object in the object store that names the owners and their tokens.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Archive;
use crate::disk::atomic_replace::replace_file;
use crate::disk::if_exists::read_if_exists;
use crate::error::{Code, Error, Result};

/// The name of the file.
pub const OWNERSHIP_CLAIMS_FILE: &str = "archive.claims";
/// It has a line for each archived collection of an encrypted database.
const FILE_BYTES_MAX: usize = 64 << 20;

/// The content of the file.
/// The mutex `Archive::claims` guards the copy in memory, and is held while the file is replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArchiveClaims {
    /// One claim for each pair of an address and a folder.
    pub claims: Vec<ArchiveClaim>,
    /// The backups that a copy of the folder has begun, with its fingerprint.
    #[serde(default)]
    pub backups: BTreeMap<String, String>,
    /// Whether this folder or its original has ever claimed an object store.
    #[serde(default)]
    pub has_claimed: bool,
    /// Whether the file was found damaged since the last clean-up. It may have listed further object stores.
    #[serde(default)]
    pub was_damaged: bool,
    /// The id of the master key that `encrypt` has last requested.
    pub wanted_master: Option<String>,
    /// For each collection, the id of the master key that all its objects were found to have.
    pub masters: BTreeMap<String, String>,
}

/// A folder in an object store that this database has marked as its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArchiveClaim {
    /// The path or URL of the object store.
    pub address: String,
    /// The folder of this database in the object store.
    pub folder: String,
    /// How the object store was reached. The settings may name another service by now.
    pub endpoint: String,
    pub region: String,
    /// The fingerprint of the folder of the database at that time.
    pub fingerprint: String,
    /// The id and the term of the marker. The term is 0 until the first marker is known to exist.
    pub id: String,
    pub term: u64,
    /// The token in the marker, and the one that was about to replace it.
    pub tokens: Vec<String>,
}

impl ArchiveClaim {
    /// The end of its address if the settings name the same bucket in another service.
    pub fn service_suffix(&self) -> String {
        format!(
            " at {}",
            if self.endpoint.is_empty() { "the default service" } else { &self.endpoint }
        )
    }
}

impl ArchiveClaims {
    /// If the bucket at `address` was claimed in another service than `endpoint`, that one becomes a former object
    /// store.
    fn with_endpoint(mut self, address: &str, endpoint: &str) -> ArchiveClaims {
        let has_other_endpoint = |it: &&mut ArchiveClaim| {
            it.address == address && address.contains("://") && it.endpoint != endpoint
        };
        let mut former_claims = Vec::new();
        for claim in self.claims.iter_mut().filter(has_other_endpoint) {
            former_claims.push(ArchiveClaim {
                address: claim.address.clone() + &claim.service_suffix(),
                ..claim.clone()
            });
            endpoint.clone_into(&mut claim.endpoint);
        }
        for claim in former_claims {
            self.remove(&claim.address, &claim.folder);
            self.claims.push(claim);
        }
        self
    }

    pub fn find(&self, address: &str, folder: &str) -> Option<&ArchiveClaim> {
        self.claims.iter().find(|it| it.address == address && it.folder == folder)
    }

    pub fn remove(&mut self, address: &str, folder: &str) {
        self.claims.retain(|it| it.address != address || it.folder != folder);
    }
}

/// The master key of an encrypted database folder.
pub(super) struct MasterKeyStatus {
    /// The id of the current key.
    pub id: String,
    /// Whether the folder has had another master key, which archived objects may still use.
    pub has_former_key: bool,
}

impl Archive {
    /// The content of the file. A damaged one counts as empty. This is safe, because the markers then require a
    /// take-over.
    pub(super) fn claims(&self) -> Result<ArchiveClaims> {
        self.update_claims(|_| {})
    }

    /// Stores the changes that `change` makes, if there are any. Returns the new content.
    pub(super) fn update_claims(
        &self,
        change: impl FnOnce(&mut ArchiveClaims),
    ) -> Result<ArchiveClaims> {
        let mut cached = self.claims.lock();
        let path = self.dir.join(OWNERSHIP_CLAIMS_FILE);
        if cached.is_none() {
            let damaged_claims = || ArchiveClaims { was_damaged: true, ..ArchiveClaims::default() };
            let loaded = match read_if_exists(&*self.vfs, &path, FILE_BYTES_MAX) {
                Ok(Some(bytes)) => {
                    serde_json::from_slice(&bytes).unwrap_or_else(|_| damaged_claims())
                }
                Ok(None) => ArchiveClaims::default(),
                Err(error) if error.code() == Code::Corrupt => damaged_claims(),
                Err(error) => return Err(error),
            };
            *cached = Some(match &self.store_factory {
                Some(store_factory) => loaded.with_endpoint(
                    &self.settings.place,
                    &store_factory.resolve_endpoint(&self.settings.endpoint),
                ),
                None => loaded,
            });
        }
        let mut claims = cached.clone().unwrap_or_default();
        change(&mut claims);
        if cached.as_ref() != Some(&claims) {
            let text = serde_json::to_vec_pretty(&claims);
            let text = text.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
            // If the disk is full, a file that reserves space is deleted to make room.
            self.retry_with_reserved_space(|| replace_file(&*self.vfs, &path, &text))?;
            *cached = Some(claims.clone());
        }
        Ok(claims)
    }

    /// Whether the file was found damaged, so that former object stores may be missing from it. `should_clear_flag` clears
    /// the flag.
    pub(crate) fn has_lost_claims(&self, should_clear_flag: bool) -> Result<bool> {
        let was_damaged = self.claims()?.was_damaged;
        self.update_claims(|it| it.was_damaged &= !should_clear_flag).map(|_| was_damaged)
    }

    /// The id of the master key of the folder, if it is encrypted, and whether it has had another one.
    pub(super) fn master_key_status(&self) -> Result<Option<MasterKeyStatus>> {
        let keys = self.vfs.encryption().map(|it| it.folder_keys(&self.dir)).transpose()?.flatten();
        Ok(keys.map(|keys| MasterKeyStatus {
            id: keys.master_key_id.clone(),
            has_former_key: keys.has_retired_master_keys(),
        }))
    }

    /// Requests that all objects are encrypted with the master key of the folder. The request survives restarts.
    pub(crate) fn request_encryption(&self) -> Result<()> {
        let master_key_id = self.master_key_status()?.map(|master_key_id| master_key_id.id);
        self.update_claims(|claims| claims.wanted_master = master_key_id).map(drop)
    }

    /// The id of the master key of the folder, if objects of `collection` may lack it, and whether their encryption
    /// was requested.
    pub(crate) fn pending_master_key(&self, collection: &str) -> Result<Option<(String, bool)>> {
        let Some(MasterKeyStatus { id: master_key_id, has_former_key }) =
            self.master_key_status()?
        else {
            return Ok(None);
        };
        let ArchiveClaims { wanted_master, masters, .. } = self.claims()?;
        let is_requested = wanted_master.as_ref() == Some(&master_key_id);
        let may_lack =
            (has_former_key || is_requested) && masters.get(collection) != Some(&master_key_id);
        Ok(may_lack.then_some((master_key_id, is_requested)))
    }

    /// Notes that all objects of `collection` have the master key with the id `master_key_id`.
    pub(crate) fn record_master_key_id(
        &self,
        collection: &str,
        master_key_id: String,
    ) -> Result<()> {
        self.update_claims(|it| drop(it.masters.insert(collection.to_owned(), master_key_id)))
            .map(drop)
    }
}
