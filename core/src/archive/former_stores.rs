//! Keeps the nodes of a cluster agreed on the object stores that its settings named earlier. Erasures must
//! reach them, also after all nodes that have used them are replaced. So the owner marker in the current
//! object store lists them, in its field `former`. A claim with the term 0 there has been given up.
//!
//! The *owner marker* is an object that names the owner of a folder in an object store. A *claim* is the
//! local record that this database has marked such a folder as its own.

use super::Archive;
use super::claims::ArchiveClaim;
use super::owner_marker::{OwnerMarker, contention_error};
use crate::error::Result;

/// Limit of the markers that one call writes. Other nodes may get their numbers.
const ATTEMPTS_MAX: usize = 8;

fn is_same_claim(a: &ArchiveClaim, b: &ArchiveClaim) -> bool {
    (&a.address, &a.folder, &a.id) == (&b.address, &b.folder, &b.id)
}

impl Archive {
    /// Adds the former object stores of this node to the marker, and those in the marker to its claims. `to_release`
    /// is the address and the folder of one that all nodes release. Returns false if this is not a cluster, if the
    /// marker does not name this node, or if the current object store itself is released.
    pub(super) fn sync_former_stores_with_marker(
        &self,
        to_release: Option<(&str, &str)>,
    ) -> Result<bool> {
        let folder = self.database_folder();
        let Some(store) = self.configured_store().filter(|_| self.identity().is_cluster_node)
        else {
            return Ok(false);
        };
        if to_release == Some((store.address(), &folder)) {
            return Ok(false);
        }
        // This lock is held while a marker is read or written.
        let _guard = self.ownership.token_renewed_at_us.lock();
        // The fingerprint distinguishes the folder of this database from its copies.
        let fingerprint = self.fingerprint()?.hash;
        let is_former = |it: &ArchiveClaim| it.address != store.address();
        for _ in 0..ATTEMPTS_MAX {
            let marker = OwnerMarker::read(&store.markers(&folder))?
                .filter(|it| it.owners.contains_key(&fingerprint));
            let Some(marker) = marker else { return Ok(false) };
            let mut former_claims = marker.former.clone();
            for claim in self
                .claims()?
                .claims
                .into_iter()
                .filter(|it| is_former(it) && it.term > 0 && it.fingerprint == fingerprint)
            {
                if !former_claims.iter().any(|it| is_same_claim(it, &claim)) {
                    former_claims.push(ArchiveClaim {
                        fingerprint: String::new(),
                        tokens: Vec::new(),
                        ..claim
                    });
                }
            }
            former_claims
                .iter_mut()
                .filter(|it| to_release == Some((&it.address, &it.folder)))
                .for_each(|it| it.term = 0);
            if former_claims != marker.former {
                OwnerMarker { number: marker.number + 1, former: former_claims, ..marker }
                    .write(&store.markers(&folder))?;
                continue;
            }
            let update_result = self.update_claims(|claims| {
                for shared_claim in former_claims.iter().filter(|it| is_former(it)) {
                    // A claim with the term 0 is one that a moved folder has inherited.
                    claims.claims.retain(|it| {
                        !is_same_claim(it, shared_claim) || shared_claim.term > 0 && it.term > 0
                    });
                    if shared_claim.term > 0
                        && claims.find(&shared_claim.address, &shared_claim.folder).is_none()
                    {
                        claims.claims.push(ArchiveClaim {
                            fingerprint: fingerprint.clone(),
                            ..shared_claim.clone()
                        });
                    }
                }
            });
            return update_result.map(|_| true);
        }
        Err(contention_error(&store.markers(&folder)))
    }
}
