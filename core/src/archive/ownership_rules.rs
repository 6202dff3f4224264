//! Decides whether a folder of a database owns its archive, or the destination of its backups. Nothing here accesses
//! a file or the object store. The *marker* in the store names the owners, and a *claim* is the folder's own note of
//! a marker. The *term* of a marker increases when the ownership is taken or disputed.
//!
//! | what differs | between the original and |
//! |---|---|
//! | the fingerprint of the folder: its machine, path and inode | a copy of the files |
//! | the token, which an owner replaces at each start and at intervals | a snapshot of the whole disk or machine |
//! | the log generation | the other side of a recovery |
//!
//! A copy of the files knows that it is one. In the other two cases, neither side can tell. So the one that notices it
//! disputes the ownership, and no copy changes objects until an operator has decided.

use super::claims::ArchiveClaims;
use super::owner_marker::OwnerMarker;

/// The facts about the local folder from which its ownership is decided.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnershipEvidence<'a> {
    pub fingerprint: &'a str,
    pub log_generation: u64,
    pub is_replica: bool,
    /// Whether the folder is younger than the database in it.
    pub is_newer_than_database: bool,
    pub claims: &'a ArchiveClaims,
    /// The term of its claim of these objects, if it has one.
    pub claimed_term: Option<u64>,
    /// Whether the object store has objects in the folder. This only matters without a marker.
    pub has_objects: bool,
    /// Whether this process has owned them before.
    pub was_owner: bool,
    /// Whether another node of its cluster owns them.
    pub has_owning_peer: bool,
}

/// Whether the local folder owns the objects, and what it may do to the marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnershipStatus {
    /// The marker names this folder.
    Owner,
    /// It may add itself to the marker, or write the first one.
    MayClaim,
    /// It must remove all owners from the marker.
    MustDispute,
    /// The objects may be those of another copy.
    NotOwner,
    /// The marker that it has written is not there.
    MarkerMissing,
}

/// Decides the ownership from the newest marker, if there is one, and from the local facts.
pub(crate) fn decide_ownership(
    marker: Option<&OwnerMarker>,
    evidence: &OwnershipEvidence<'_>,
) -> OwnershipStatus {
    let claims = &evidence.claims.claims;
    // A node that has joined is younger than its database too.
    let is_copy = claims.iter().any(|it| it.fingerprint != evidence.fingerprint)
        || evidence.is_newer_than_database && !evidence.is_replica;
    let Some(marker) = marker else {
        return match evidence.claimed_term {
            Some(1..) => OwnershipStatus::MarkerMissing,
            _ if is_copy && evidence.has_objects => OwnershipStatus::NotOwner,
            _ => OwnershipStatus::MayClaim,
        };
    };
    let token = marker.owners.get(evidence.fingerprint);
    if marker.log_generation != evidence.log_generation {
        let is_recovered = token.is_some() && marker.log_generation < evidence.log_generation;
        return if is_recovered { OwnershipStatus::MustDispute } else { OwnershipStatus::NotOwner };
    }
    match token {
        // The marker may have been copied from another object store with the objects.
        Some(token) if claims.iter().any(|claim| claim.tokens.contains(token)) => {
            OwnershipStatus::Owner
        }
        Some(_) if evidence.has_owning_peer && !evidence.was_owner => OwnershipStatus::MayClaim,
        Some(_) if evidence.claimed_term.is_some_and(|term| term < marker.term) => {
            OwnershipStatus::NotOwner
        }
        Some(_) => OwnershipStatus::MustDispute,
        None if evidence.has_owning_peer => OwnershipStatus::MayClaim,
        // Two folders look like the original, and the other one was only the first to write a marker.
        None if marker.term == 1 && claims.is_empty() && !is_copy && !evidence.is_replica => {
            OwnershipStatus::MustDispute
        }
        None => OwnershipStatus::NotOwner,
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::super::claims::ArchiveClaim;
    use super::OwnershipStatus::{MarkerMissing, MayClaim, MustDispute, NotOwner, Owner};
    use super::*;

    fn marker(term: u64, fingerprint: &str, token: &str) -> OwnerMarker {
        let owners = [(fingerprint.to_owned(), token.to_owned())].into();
        OwnerMarker { term, log_generation: 1, owners, ..OwnerMarker::default() }
    }

    fn base_evidence(claims: &ArchiveClaims) -> OwnershipEvidence<'_> {
        OwnershipEvidence {
            fingerprint: "here",
            log_generation: 1,
            is_replica: false,
            is_newer_than_database: false,
            claims,
            claimed_term: claims.claims.first().map(|claim| claim.term),
            has_objects: true,
            was_owner: false,
            has_owning_peer: false,
        }
    }

    #[test]
    fn only_a_folder_that_looks_like_the_original_claims_objects_without_a_marker() {
        let no_claims = ArchiveClaims::default();
        let original = base_evidence(&no_claims);
        let other_marker = marker(1, "there", "t");
        let copy = OwnershipEvidence { is_newer_than_database: true, ..original };
        assert_eq!(decide_ownership(None, &original), MayClaim);
        assert_eq!(decide_ownership(None, &copy), NotOwner);
        assert_eq!(
            decide_ownership(None, &OwnershipEvidence { has_objects: false, ..copy }),
            MayClaim
        );
        assert_eq!(decide_ownership(Some(&other_marker), &copy), NotOwner);
        assert_eq!(decide_ownership(Some(&other_marker), &original), MustDispute);
        assert_eq!(decide_ownership(Some(&marker(2, "there", "t")), &original), NotOwner);
    }

    #[test]
    fn an_owner_needs_its_fingerprint_its_token_and_its_generation() {
        let fingerprint = "here".to_owned();
        let tokens = vec!["t".to_owned()];
        let claims = vec![ArchiveClaim { fingerprint, term: 1, tokens, ..ArchiveClaim::default() }];
        let claims = ArchiveClaims { claims, ..ArchiveClaims::default() };
        let evidence = base_evidence(&claims);
        let own_marker = marker(1, "here", "t");
        let snapshot_marker = marker(1, "here", "u");
        assert_eq!(decide_ownership(Some(&own_marker), &evidence), Owner);
        assert_eq!(decide_ownership(None, &evidence), MarkerMissing);
        assert_eq!(decide_ownership(Some(&snapshot_marker), &evidence), MustDispute);
        assert_eq!(decide_ownership(Some(&marker(3, "here", "u")), &evidence), NotOwner);

        let copy = OwnershipEvidence { fingerprint: "copy", ..evidence };
        assert_eq!(decide_ownership(Some(&own_marker), &copy), NotOwner);
        assert_eq!(
            decide_ownership(Some(&own_marker), &OwnershipEvidence { log_generation: 9, ..copy }),
            NotOwner
        );
        assert_eq!(
            decide_ownership(
                Some(&own_marker),
                &OwnershipEvidence { log_generation: 9, ..evidence }
            ),
            MustDispute
        );

        let cluster_node =
            OwnershipEvidence { is_replica: true, has_owning_peer: true, ..evidence };
        assert_eq!(
            decide_ownership(
                Some(&own_marker),
                &OwnershipEvidence { fingerprint: "moved", ..cluster_node }
            ),
            MayClaim
        );
        assert_eq!(decide_ownership(Some(&snapshot_marker), &cluster_node), MayClaim);
        assert_eq!(
            decide_ownership(
                Some(&snapshot_marker),
                &OwnershipEvidence { was_owner: true, ..cluster_node }
            ),
            MustDispute
        );
    }
}
