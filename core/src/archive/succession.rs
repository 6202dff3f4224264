//! The claims that a copied or moved folder inherits. They still have the fingerprint of the original folder.
//!
//! A folder that takes over an object store succeeds the folder that has claimed this object store, and no other one.
//! It gets the former object stores and the backups of that predecessor. All other inherited claims stay as they are
//! until an operator names them.

use std::path::Path;
use std::sync::Arc;

use super::claims::{Claim, Claims};
use super::owner::FolderFingerprint;
use super::{Archive, Place};
use crate::error::{Code, Error, Result, Storage};

/// A folder in an object store that another copy of the database has claimed, or this folder before it was moved.
#[derive(Debug)]
pub(crate) struct Inherited {
    pub place: Arc<Place>,
    pub folder: String,
    /// The fingerprint of the folder that has claimed it.
    pub predecessor: String,
}

impl Archive {
    /// The claims of other folders.
    pub(crate) fn inherited(&self) -> Result<Vec<Inherited>> {
        let own = self.fingerprint()?.hash;
        let claims =
            self.claims()?.claims.into_iter().filter(|it| it.term > 0 && it.fingerprint != own);
        let inherited = |Claim { address, folder, fingerprint, .. }| Inherited {
            place: self.place(&address),
            folder,
            predecessor: fingerprint,
        };
        Ok(claims.map(inherited).collect())
    }

    /// Makes the claim of `folder` and the backups of its predecessor those of this folder.
    pub(crate) fn succeed(&self, place: &Place, folder: &str) -> Result<()> {
        let own = self.fingerprint()?.hash;
        let succeed = |all: &mut Claims| {
            let Some(predecessor) =
                all.find(place.address(), folder).map(|it| it.fingerprint.clone())
            else {
                return;
            };
            all.backups
                .values_mut()
                .filter(|it| **it == predecessor)
                .for_each(|it| it.clone_from(&own));
            // A claim without a marker was an attempt that failed.
            let is_taken = |it: &&mut Claim| {
                it.fingerprint == predecessor
                    && (it.term == 0 || it.address == place.address() && it.folder == folder)
            };
            all.claims.iter_mut().filter(is_taken).for_each(|it| it.fingerprint.clone_from(&own));
        };
        self.change_claims(succeed).map(drop)
    }

    /// Gives the inherited claims of a node of a cluster its own fingerprint, so that it no longer counts as a copy.
    /// They only keep their endpoints, because the marker lists the former object stores.
    pub(super) fn adopt_claims(&self, own: &str) -> Result<()> {
        let adopt = |claim: &mut Claim| (claim.fingerprint, claim.term) = (own.to_owned(), 0);
        self.change_claims(|it| {
            it.claims.iter_mut().filter(|it| it.fingerprint != own).for_each(adopt)
        })
        .map(drop)
    }

    /// Refuses to let a copy of the folder continue the backup of its original at `address`. Its erasures would reach
    /// that backup, and the original could not continue it any more.
    pub(crate) fn check_backup(&self, address: &str, is_new: bool) -> Result<()> {
        let Claims { claims, backups, has_claimed, .. } = self.claims()?;
        if claims.is_empty()
            && (has_claimed || self.settings.place.is_empty() || self.identity().is_replica)
        {
            return Ok(());
        }
        let FolderFingerprint { hash: own, created_us: born_us } = self.fingerprint()?;
        // Earlier versions wrote no claims, so a copy of such a folder is recognised only by its age.
        let is_copy = match claims.is_empty() {
            true => self.identity().is_before(born_us),
            false => claims.iter().any(|it| it.fingerprint != own),
        };
        // A folder has many spellings, and a mount can put another one under the same path.
        let name = match address.contains("://") || !is_copy {
            true => address.to_owned(),
            false => {
                let path =
                    self.vfs.resolve(Path::new(address)).during("resolve", Path::new(address))?;
                let born_us = self.vfs.birth(&path).during("inspect", &path)?.time_us;
                format!("{} {}", path.display(), born_us.unwrap_or_default())
            }
        };
        if !is_copy || backups.get(&name) == Some(&own) {
            return Ok(());
        }
        if is_new {
            return self.change_claims(|it| drop(it.backups.insert(name, own))).map(drop);
        }
        let detail = format!(
            "this folder is a copy, or was moved, so it does not continue the backup in {address}. Back up to a new destination. If it has \
             replaced its original for good, run `blockdb archive --take-over`, and follow its notes"
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}
