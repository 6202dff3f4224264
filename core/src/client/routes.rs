//! Remembers the group of each collection and the leader of each group, in a cluster with several Raft groups. So a call
//! on one collection goes directly to the node that executes it.
//!
//! The entries come from the headers of responses. A missing or outdated entry is harmless, because every node
//! forwards calls, and the response corrects the entry. A single server and a cluster with one group do not send these
//! headers. Their clients never take the lock in this file, and copy no names.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::host::locks::Mutex;
use crate::limits::COLLECTION_NAME_BYTES_MAX;

/// Maximum number of remembered collections. They need about 3 MiB if all names have the maximum length.
const COLLECTIONS_MAX: usize = 16_384;
/// Maximum number of remembered groups. Clusters have far fewer, but the numbers come from the server.
pub const GROUPS_MAX: usize = 1024;

/// Which node a call is sent to.
#[derive(Clone, Debug)]
pub struct CallDestination {
    /// Whether the node is chosen round-robin. This is only for reads of clients that have set a read consistency.
    pub is_balanced: bool,
    /// The collection of the call. `None` if it has none, or if no response has named a group yet.
    collection: Option<Box<str>>,
}

impl CallDestination {
    /// The current address of the client, which all calls of transactions and of the whole database use.
    pub const CURRENT_NODE: CallDestination =
        CallDestination { is_balanced: false, collection: None };

    /// The next node in round-robin order if the call `is_balanced`, and otherwise the current address.
    pub fn any_node(is_balanced: bool) -> Self {
        CallDestination { is_balanced, collection: None }
    }
}

/// The groups and leaders that a client knows. A leader is an index into the addresses that the user has given, so a
/// server cannot direct the client and its token to any other address.
#[derive(Debug, Default)]
pub struct RouteCache {
    /// True once a response has named a group.
    has_groups: AtomicBool,
    /// Responses add entries, and a failed call removes its leader. The lock is never held during a
    /// call.
    tables: Mutex<RouteTables>,
}

/// The routing tables, guarded by `RouteCache::tables`.
#[derive(Debug, Default)]
struct RouteTables {
    /// The group of each collection, by its name.
    groups: HashMap<Box<str>, u32>,
    /// The leader of each group, as an index into the addresses of the client.
    leaders: HashMap<u32, usize>,
}

impl RouteCache {
    /// Returns the destination of a call on `collection`.
    pub fn destination(&self, collection: &str, is_balanced: bool) -> CallDestination {
        let is_routed = self.has_groups.load(Ordering::Relaxed)
            && collection.len() <= COLLECTION_NAME_BYTES_MAX;
        CallDestination { is_balanced, collection: is_routed.then(|| collection.into()) }
    }

    /// Returns the group of `collection`, if it is known.
    pub fn group(&self, collection: &str) -> Option<u32> {
        if !self.has_groups.load(Ordering::Relaxed) {
            return None;
        }
        self.tables.lock().groups.get(collection).copied()
    }

    /// Returns the leader of the group of a call, if both are known.
    pub fn leader(&self, destination: &CallDestination) -> Option<usize> {
        let collection = destination.collection.as_ref()?;
        let tables = self.tables.lock();
        tables.leaders.get(tables.groups.get(collection)?).copied()
    }

    /// Stores the `group` and its `leader` from the response to a call. A response names no leader if the node has not
    /// forwarded the call. The known leader is kept then.
    pub fn record_route(&self, destination: &CallDestination, group: u32, leader: Option<usize>) {
        self.has_groups.store(true, Ordering::Relaxed);
        let mut tables = self.tables.lock();
        if let Some(collection) = &destination.collection
            && tables.groups.get(collection) != Some(&group)
        {
            insert_bounded(&mut tables.groups, COLLECTIONS_MAX, collection.clone(), group);
        }
        if let Some(leader) = leader {
            insert_bounded(&mut tables.leaders, GROUPS_MAX, group, leader);
        }
    }

    /// Forgets that `node` leads the group of a call that has failed there. Another call may already have found the new
    /// leader, which is kept.
    pub fn forget_leader(&self, destination: &CallDestination, node: usize) {
        let Some(collection) = &destination.collection else { return };
        let RouteTables { groups, leaders } = &mut *self.tables.lock();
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
    fn routes() -> RouteCache {
        let routes = RouteCache::default();
        routes.record_route(&CallDestination::CURRENT_NODE, 0, None);
        routes
    }

    #[test]
    fn no_name_is_copied_until_a_response_names_a_group() {
        assert_eq!(RouteCache::default().destination("orders", false).collection, None);
        assert_eq!(routes().destination("orders", false).collection, Some("orders".into()));
    }

    #[test]
    fn collections_of_one_group_share_its_leader() {
        let routes = routes();
        let [a, b, c] = ["a", "b", "c"].map(|name| routes.destination(name, false));
        routes.record_route(&a, 1, Some(2));
        routes.record_route(&b, 1, None);
        routes.record_route(&c, 2, None);
        assert_eq!(
            [&a, &b, &c].map(|destination| routes.leader(destination)),
            [Some(2), Some(2), None]
        );
        assert_eq!(["b", "c", "d"].map(|name| routes.group(name)), [Some(1), Some(2), None]);
        assert_eq!(routes.leader(&CallDestination::CURRENT_NODE), None);
    }

    #[test]
    fn responses_correct_the_leader_and_the_group() {
        let routes = routes();
        let destination = routes.destination("orders", false);
        for (group, leader) in [(1, 2), (1, 0), (2, 1)] {
            routes.record_route(&destination, group, Some(leader));
            assert_eq!(
                (routes.group("orders"), routes.leader(&destination)),
                (Some(group), Some(leader))
            );
        }
    }

    #[test]
    fn a_failed_leader_is_forgotten_but_its_successor_is_not() {
        let routes = routes();
        let destination = routes.destination("orders", false);
        routes.record_route(&destination, 1, Some(2));
        routes.forget_leader(&destination, 0);
        assert_eq!(routes.leader(&destination), Some(2));
        routes.forget_leader(&destination, 2);
        assert_eq!((routes.group("orders"), routes.leader(&destination)), (Some(1), None));
    }

    #[test]
    fn the_memory_is_bounded() {
        let routes = routes();
        for number in 0..=COLLECTIONS_MAX as u32 {
            routes.record_route(&routes.destination(&number.to_string(), false), number, Some(0));
        }
        assert_eq!(routes.group(&COLLECTIONS_MAX.to_string()), Some(COLLECTIONS_MAX as u32));
        let long_name = "a".repeat(COLLECTION_NAME_BYTES_MAX + 1);
        routes.record_route(&routes.destination(&long_name, false), 1, None);
        assert_eq!(routes.group(&long_name), None);
        let tables = routes.tables.lock();
        assert!(tables.groups.len() <= COLLECTIONS_MAX && tables.leaders.len() <= GROUPS_MAX);
    }
}
