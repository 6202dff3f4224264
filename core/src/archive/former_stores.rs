//! Keeps the nodes of a cluster agreed on the object stores that its settings named earlier. Erasures must reach them,
//! also after all nodes that have used them are replaced. So the marker in the current object store lists them.

use super::Archive;
use super::claims::ArchiveClaim;
use super::owner_marker::{OwnerMarker, contention_error};
use crate::error::Result;

/// Limit of the markers that one call writes. Other nodes may get their numbers.
const ATTEMPTS_MAX: usize = 8;

fn is_same_claim(one: &ArchiveClaim, other: &ArchiveClaim) -> bool {
    (&one.address, &one.folder, &one.id) == (&other.address, &other.folder, &other.id)
}

impl Archive {
    /// Adds the former object stores of this node to the marker, and those in the marker to its claims. `to_release`
    /// is the address and the folder of one that all nodes release. Returns false if this is not a cluster, if the
    /// marker does not name this node, or if the current object store itself is released.
    pub(super) fn share_former_stores(&self, to_release: Option<(&str, &str)>) -> Result<bool> {
        let folder = self.database_folder();
        let Some(store) = self.configured_store().filter(|_| self.identity().is_replica) else {
            return Ok(false);
        };
        if to_release == Some((store.address(), &folder)) {
            return Ok(false);
        }
        let _guard = self.ownership.renewed_us.lock();
        let fingerprint = self.fingerprint()?.hash;
        let is_former = |it: &ArchiveClaim| it.address != store.address();
        for _ in 0..ATTEMPTS_MAX {
            let marker = OwnerMarker::read(&store, &folder)?
                .filter(|it| it.owners.contains_key(&fingerprint));
            let Some(marker) = marker else { return Ok(false) };
            let mut former = marker.former.clone();
            for claim in self
                .claims()?
                .claims
                .into_iter()
                .filter(|it| is_former(it) && it.term > 0 && it.fingerprint == fingerprint)
            {
                if !former.iter().any(|it| is_same_claim(it, &claim)) {
                    former.push(ArchiveClaim {
                        fingerprint: String::new(),
                        tokens: Vec::new(),
                        ..claim
                    });
                }
            }
            former
                .iter_mut()
                .filter(|it| to_release == Some((&it.address, &it.folder)))
                .for_each(|it| it.term = 0);
            if former != marker.former {
                OwnerMarker { number: marker.number + 1, former, ..marker }
                    .write(&store, &folder)?;
                continue;
            }
            let adopted = self.update_claims(|claims| {
                for shared in former.iter().filter(|it| is_former(it)) {
                    // A claim with the term 0 is one that a moved folder has inherited.
                    claims
                        .claims
                        .retain(|it| !is_same_claim(it, shared) || shared.term > 0 && it.term > 0);
                    if shared.term > 0 && claims.find(&shared.address, &shared.folder).is_none() {
                        claims.claims.push(ArchiveClaim {
                            fingerprint: fingerprint.clone(),
                            ..shared.clone()
                        });
                    }
                }
            });
            return adopted.map(|_| true);
        }
        Err(contention_error(&store, &folder))
    }
}
