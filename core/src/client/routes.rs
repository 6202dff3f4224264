//! Remembers the group of each collection and the leader of each group, in a cluster with several Raft groups. So a call
//! on one collection goes directly to the node that executes it.
//!
//! The entries come from the headers of responses. A missing or outdated entry is harmless, because every node
//! forwards calls, and the response corrects the entry. A single server and a cluster with one group do not send these
//! headers. Their clients never take the lock in this file, and copy no names.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::limits::COLLECTION_NAME_BYTES_MAX;

/// Maximum number of remembered collections. They need about 3 MiB if all names have the maximum length.
const COLLECTIONS_MAX: usize = 16_384;
/// Maximum number of remembered groups. Clusters have far fewer, but the numbers come from the server.
pub const GROUPS_MAX: usize = 1024;

/// Which node a call is sent to.
#[derive(Clone, Debug)]
pub struct Destination {
    /// Whether the node is chosen round-robin. This is only for reads of clients that have set a read consistency.
    pub is_spread: bool,
    /// The collection of the call. `None` if it has none, or if no response has named a group yet.
    collection: Option<Box<str>>,
}

impl Destination {
    /// The current address of the client, which all calls of transactions and of the whole database use.
    pub const CURRENT: Destination = Destination { is_spread: false, collection: None };

    /// The next node in round-robin order if the call `is_balanced`, and otherwise the current address.
    pub fn any(is_spread: bool) -> Self {
        Destination { is_spread, collection: None }
    }
}

/// The groups and leaders that a client knows. A leader is an index into the addresses that the user has given, so a
/// server cannot direct the client and its token to any other address.
#[derive(Debug, Default)]
pub struct Routes {
    /// True once a response has named a group.
    has_groups: AtomicBool,
    /// Responses add entries, and a failed call removes its leader. The lock is never held during a
    /// call.
    known: Mutex<KnownRoutes>,
}

/// The routing tables, guarded by `RouteCache::tables`.
#[derive(Debug, Default)]
struct KnownRoutes {
    /// The group of each collection, by its name.
    groups: HashMap<Box<str>, u32>,
    /// The leader of each group, as an index into the addresses of the client.
    leaders: HashMap<u32, usize>,
}

impl Routes {
    /// Returns the destination of a call on `collection`.
    pub fn destination(&self, collection: &str, is_spread: bool) -> Destination {
        let is_routed = self.has_groups.load(Ordering::Relaxed)
            && collection.len() <= COLLECTION_NAME_BYTES_MAX;
        Destination { is_spread, collection: is_routed.then(|| collection.into()) }
    }

    /// Returns the group of `collection`, if it is known.
    pub fn group(&self, collection: &str) -> Option<u32> {
        if !self.has_groups.load(Ordering::Relaxed) {
            return None;
        }
        self.known.lock().groups.get(collection).copied()
    }

    /// Returns the leader of the group of a call, if both are known.
    pub fn leader(&self, to: &Destination) -> Option<usize> {
        let collection = to.collection.as_ref()?;
        let known = self.known.lock();
        known.leaders.get(known.groups.get(collection)?).copied()
    }

    /// Stores the `group` and its `leader` from the response to a call. A response names no leader if the node has not
    /// forwarded the call. The known leader is kept then.
    pub fn note(&self, to: &Destination, group: u32, leader: Option<usize>) {
        self.has_groups.store(true, Ordering::Relaxed);
        let mut known = self.known.lock();
        if let Some(collection) = &to.collection
            && known.groups.get(collection) != Some(&group)
        {
            insert_bounded(&mut known.groups, COLLECTIONS_MAX, collection.clone(), group);
        }
        if let Some(leader) = leader {
            insert_bounded(&mut known.leaders, GROUPS_MAX, group, leader);
        }
    }

    /// Forgets that `node` leads the group of a call that has failed there. Another call may already have found the new
    /// leader, which is kept.
    pub fn forget(&self, to: &Destination, node: usize) {
        let Some(collection) = &to.collection else { return };
        let KnownRoutes { groups, leaders } = &mut *self.known.lock();
        if let Some(group) = groups.get(collection)
            && leaders.get(group) == Some(&node)
        {
            leaders.remove(group);
        }
    }
}

/// Inserts an entry, and first empties a map that is full. The entries that are still in use return with the next calls.
pub fn insert_bounded<K: Eq + Hash, V>(map: &mut HashMap<K, V>, len_max: usize, key: K, value: V) {
    if map.len() >= len_max && !map.contains_key(&key) {
        map.clear();
    }
    map.insert(key, value);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Routes of a client that has received a response with a group.
    fn routes() -> Routes {
        let routes = Routes::default();
        routes.note(&Destination::CURRENT, 0, None);
        routes
    }

    #[test]
    fn no_name_is_copied_until_an_answer_names_a_group() {
        assert_eq!(Routes::default().destination("orders", false).collection, None);
        assert_eq!(routes().destination("orders", false).collection, Some("orders".into()));
    }

    #[test]
    fn collections_of_one_group_share_its_leader() {
        let routes = routes();
        let [a, b, c] = ["a", "b", "c"].map(|name| routes.destination(name, false));
        routes.note(&a, 1, Some(2));
        routes.note(&b, 1, None);
        routes.note(&c, 2, None);
        assert_eq!([&a, &b, &c].map(|to| routes.leader(to)), [Some(2), Some(2), None]);
        assert_eq!(["b", "c", "d"].map(|name| routes.group(name)), [Some(1), Some(2), None]);
        assert_eq!(routes.leader(&Destination::CURRENT), None);
    }

    #[test]
    fn answers_correct_the_leader_and_the_group() {
        let routes = routes();
        let to = routes.destination("orders", false);
        for (group, leader) in [(1, 2), (1, 0), (2, 1)] {
            routes.note(&to, group, Some(leader));
            assert_eq!((routes.group("orders"), routes.leader(&to)), (Some(group), Some(leader)));
        }
    }

    #[test]
    fn a_failed_leader_is_forgotten_but_its_successor_is_not() {
        let routes = routes();
        let to = routes.destination("orders", false);
        routes.note(&to, 1, Some(2));
        routes.forget(&to, 0);
        assert_eq!(routes.leader(&to), Some(2));
        routes.forget(&to, 2);
        assert_eq!((routes.group("orders"), routes.leader(&to)), (Some(1), None));
    }

    #[test]
    fn the_memory_is_bounded() {
        let routes = routes();
        for number in 0..=COLLECTIONS_MAX as u32 {
            routes.note(&routes.destination(&number.to_string(), false), number, Some(0));
        }
        assert_eq!(routes.group(&COLLECTIONS_MAX.to_string()), Some(COLLECTIONS_MAX as u32));
        let long = "a".repeat(COLLECTION_NAME_BYTES_MAX + 1);
        routes.note(&routes.destination(&long, false), 1, None);
        assert_eq!(routes.group(&long), None);
        let known = routes.known.lock();
        assert!(known.groups.len() <= COLLECTIONS_MAX && known.leaders.len() <= GROUPS_MAX);
    }
}
