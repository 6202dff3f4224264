//! The claims that a copied or moved folder inherits. They still have the fingerprint of the original folder.
//! A *claim* records that the database owns a folder in an object store. The *marker* is the object there
//! that names the owner, and the `term` of a claim is 0 until a marker is known to exist.
//!
//! A folder that takes over an object store succeeds the folder that has claimed this object store, and no other one.
//! It gets the former object stores and the backups of that predecessor. All other inherited claims stay as they are
//! until an operator names them.

use std::path::Path;
use std::sync::Arc;

use super::claims::{ArchiveClaim, ArchiveClaims};
use super::ownership::FolderFingerprint;
use super::{Archive, ArchiveStore};
use crate::error::{Code, Error, IoResultExt, Result};

/// A folder in an object store that another copy of the database has claimed, or this folder before it was moved.
#[derive(Debug)]
pub(crate) struct InheritedClaim {
    pub store: Arc<ArchiveStore>,
    pub folder: String,
    /// The fingerprint of the folder that has claimed it.
    pub claimant_fingerprint: String,
}

impl Archive {
    /// The claims of other folders.
    pub(crate) fn inherited_claims(&self) -> Result<Vec<InheritedClaim>> {
        let own_fingerprint = self.fingerprint()?.hash;
        let claims = self
            .claims()?
            .claims
            .into_iter()
            .filter(|it| it.term > 0 && it.fingerprint != own_fingerprint);
        let to_inherited_claim =
            |ArchiveClaim { address, folder, fingerprint, .. }| InheritedClaim {
                store: self.store_at(&address),
                folder,
                claimant_fingerprint: fingerprint,
            };
        Ok(claims.map(to_inherited_claim).collect())
    }

    /// Makes the claim of `folder` and the backups of its predecessor those of this folder.
    pub(crate) fn take_over_claim(&self, store: &ArchiveStore, folder: &str) -> Result<()> {
        let own_fingerprint = self.fingerprint()?.hash;
        let take_over = |claims: &mut ArchiveClaims| {
            let Some(predecessor) =
                claims.find(store.address(), folder).map(|it| it.fingerprint.clone())
            else {
                return;
            };
            claims
                .backups
                .values_mut()
                .filter(|it| **it == predecessor)
                .for_each(|it| it.clone_from(&own_fingerprint));
            // A claim without a marker was an attempt that failed.
            let should_take_over = |it: &&mut ArchiveClaim| {
                it.fingerprint == predecessor
                    && (it.term == 0 || it.address == store.address() && it.folder == folder)
            };
            claims
                .claims
                .iter_mut()
                .filter(should_take_over)
                .for_each(|it| it.fingerprint.clone_from(&own_fingerprint));
        };
        self.update_claims(take_over).map(drop)
    }

    /// Gives the inherited claims of a node of a cluster its own fingerprint, so that it no longer counts as a copy.
    /// They only keep their endpoints, because the marker lists the former object stores.
    pub(super) fn adopt_inherited_claims(&self, own_fingerprint: &str) -> Result<()> {
        let adopt = |claim: &mut ArchiveClaim| {
            (claim.fingerprint, claim.term) = (own_fingerprint.to_owned(), 0)
        };
        self.update_claims(|it| {
            it.claims.iter_mut().filter(|it| it.fingerprint != own_fingerprint).for_each(adopt)
        })
        .map(drop)
    }

    /// Refuses to let a copy of the folder continue the backup of its original at `address`. Its erasures would reach
    /// that backup, and the original could not continue it any more.
    pub(crate) fn check_may_continue_backup(
        &self,
        address: &str,
        is_new_backup: bool,
    ) -> Result<()> {
        let ArchiveClaims { claims, backups, has_claimed, .. } = self.claims()?;
        if claims.is_empty()
            && (has_claimed || self.settings.place.is_empty() || self.identity().is_cluster_node)
        {
            return Ok(());
        }
        let FolderFingerprint { hash: own_fingerprint, created_us } = self.fingerprint()?;
        // Earlier versions wrote no claims, so a copy of such a folder is recognised only by its age.
        let is_copy = if claims.is_empty() {
            self.identity().predates_folder(created_us)
        } else {
            claims.iter().any(|it| it.fingerprint != own_fingerprint)
        };
        // A folder has many spellings, and a mount can put another one under the same path.
        let backup_key = if address.contains("://") || !is_copy {
            address.to_owned()
        } else {
            let path = self
                .vfs
                .resolve_symlinks(Path::new(address))
                .during("resolve", Path::new(address))?;
            let created_us = self.vfs.folder_identity(&path).during("inspect", &path)?.created_us;
            format!("{} {}", path.display(), created_us.unwrap_or_default())
        };
        if !is_copy || backups.get(&backup_key) == Some(&own_fingerprint) {
            return Ok(());
        }
        if is_new_backup {
            return self
                .update_claims(|it| drop(it.backups.insert(backup_key, own_fingerprint)))
                .map(drop);
        }
        let detail = format!(
            "this folder is a copy, or was moved, so it does not continue the backup in {address}. Back up to a new destination. If it has \
             replaced its original for good, run `blockdb archive --take-over`, and follow its notes"
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}
