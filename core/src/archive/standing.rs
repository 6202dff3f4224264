//! Decides whether a folder of a database owns the objects in an object store. Nothing here accesses a file or the
//! object store.
//!
//! | what differs | between the original and |
//! |---|---|
//! | the fingerprint of the folder: its machine, path and inode | a copy of the files |
//! | the token, which an owner replaces at each start and at intervals | a snapshot of the whole disk or machine |
//! | the log generation | the other side of a recovery |
//!
//! A copy of the files knows that it is one. In the other two cases, neither side can tell. So the one that notices it
//! disputes the ownership, and no copy changes objects until an operator has decided.

use super::claims::Claims;
use super::marker::Marker;

/// The facts about the local folder from which its ownership is decided.
#[derive(Clone, Copy, Debug)]
pub(super) struct Evidence<'a> {
    pub fingerprint: &'a str,
    pub incarnation: u64,
    pub is_replica: bool,
    /// Whether the folder is younger than the database in it.
    pub is_younger: bool,
    pub claims: &'a Claims,
    /// The term of its claim of these objects, if it has one.
    pub claimed_term: Option<u64>,
    /// Whether the object store has objects in the folder. This only matters without a marker.
    pub has_objects: bool,
    /// Whether this process has owned them before.
    pub has_owned: bool,
    /// Whether another node of its cluster owns them.
    pub has_owning_peer: bool,
}

/// Whether the local folder owns the objects, and what it may do to the marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// The marker names this folder.
    Owner,
    /// It may add itself to the marker, or write the first one.
    Entitled,
    /// It must remove all owners from the marker.
    Disputing,
    /// The objects may be those of another copy.
    Stranger,
    /// The marker that it has written is not there.
    Misplaced,
}

/// Decides the ownership from the newest marker, if there is one, and from the local facts.
pub(super) fn standing(marker: Option<&Marker>, own: &Evidence<'_>) -> Standing {
    let all = &own.claims.claims;
    // A node that has joined is younger than its database too.
    let is_copy =
        all.iter().any(|it| it.fingerprint != own.fingerprint) || own.is_younger && !own.is_replica;
    let Some(marker) = marker else {
        return match own.claimed_term {
            Some(1..) => Standing::Misplaced,
            _ if is_copy && own.has_objects => Standing::Stranger,
            _ => Standing::Entitled,
        };
    };
    let token = marker.owners.get(own.fingerprint);
    if marker.incarnation != own.incarnation {
        let is_recovered = token.is_some() && marker.incarnation < own.incarnation;
        return if is_recovered { Standing::Disputing } else { Standing::Stranger };
    }
    match token {
        // The marker may have been copied from another object store with the objects.
        Some(token) if all.iter().any(|claim| claim.tokens.contains(token)) => Standing::Owner,
        Some(_) if own.has_owning_peer && !own.has_owned => Standing::Entitled,
        Some(_) if own.claimed_term.is_some_and(|term| term < marker.term) => Standing::Stranger,
        Some(_) => Standing::Disputing,
        None if own.has_owning_peer => Standing::Entitled,
        // Two folders look like the original, and the other one was only the first to write a marker.
        None if marker.term == 1 && all.is_empty() && !is_copy && !own.is_replica => {
            Standing::Disputing
        }
        None => Standing::Stranger,
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::super::claims::Claim;
    use super::Standing::{Disputing, Entitled, Misplaced, Owner, Stranger};
    use super::*;

    fn marker(term: u64, fingerprint: &str, token: &str) -> Marker {
        let owners = [(fingerprint.to_owned(), token.to_owned())].into();
        Marker { term, incarnation: 1, owners, ..Marker::default() }
    }

    fn unmarked(claims: &Claims) -> Evidence<'_> {
        Evidence {
            fingerprint: "here",
            incarnation: 1,
            is_replica: false,
            is_younger: false,
            claims,
            claimed_term: claims.claims.first().map(|claim| claim.term),
            has_objects: true,
            has_owned: false,
            has_owning_peer: false,
        }
    }

    #[test]
    fn only_a_folder_that_looks_like_the_original_claims_objects_without_a_marker() {
        let none = Claims::default();
        let original = unmarked(&none);
        let other = marker(1, "there", "t");
        let copy = Evidence { is_younger: true, ..original };
        assert_eq!(standing(None, &original), Entitled);
        assert_eq!(standing(None, &copy), Stranger);
        assert_eq!(standing(None, &Evidence { has_objects: false, ..copy }), Entitled);
        assert_eq!(standing(Some(&other), &copy), Stranger);
        assert_eq!(standing(Some(&other), &original), Disputing);
        assert_eq!(standing(Some(&marker(2, "there", "t")), &original), Stranger);
    }

    #[test]
    fn an_owner_needs_its_fingerprint_its_token_and_its_incarnation() {
        let fingerprint = "here".to_owned();
        let tokens = vec!["t".to_owned()];
        let claims = vec![Claim { fingerprint, term: 1, tokens, ..Claim::default() }];
        let claims = Claims { claims, ..Claims::default() };
        let own = unmarked(&claims);
        let ours = marker(1, "here", "t");
        let twins = marker(1, "here", "u");
        assert_eq!(standing(Some(&ours), &own), Owner);
        assert_eq!(standing(None, &own), Misplaced);
        assert_eq!(standing(Some(&twins), &own), Disputing);
        assert_eq!(standing(Some(&marker(3, "here", "u")), &own), Stranger);

        let copy = Evidence { fingerprint: "copy", ..own };
        assert_eq!(standing(Some(&ours), &copy), Stranger);
        assert_eq!(standing(Some(&ours), &Evidence { incarnation: 9, ..copy }), Stranger);
        assert_eq!(standing(Some(&ours), &Evidence { incarnation: 9, ..own }), Disputing);

        let node = Evidence { is_replica: true, has_owning_peer: true, ..own };
        assert_eq!(standing(Some(&ours), &Evidence { fingerprint: "moved", ..node }), Entitled);
        assert_eq!(standing(Some(&twins), &node), Entitled);
        assert_eq!(standing(Some(&twins), &Evidence { has_owned: true, ..node }), Disputing);
    }
}
