//! Feature levels: the formats that the nodes of a cluster can read. A node writes a new format only when all nodes
//! can read it, so a rolling upgrade stops none of them.
//!
//! Each version of the program has a level. When all nodes have reported a higher one, the leader of group 0 records
//! it in the system collection as the level of the cluster. From then on, the nodes refuse programs with a lower one.
//!
//! To write a new format, add a level at the end of the list. Then call [`FeatureLevels::all_nodes_support`] in background work, or
//! [`FeatureLevels::check_all_support`] in a call of a user.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::shard::member::ReplicaIdentity;
use crate::text::hex;

/// The entries, leaves and shared files that a program can read. Each level includes the earlier ones. Its position in
/// the list is its number in records and messages. Each level also needs a row in `LEVELS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FeatureLevel {
    /// Records, schemas and indexes.
    Records,
    /// Erasures, expiry, columns, word indexes, provable collections, new groups, and moves to the archive.
    Archives,
    /// Records of removals from the archive, new keys for its objects, and their copies in backups.
    OwnedArchives,
    /// Legal holds with $regex or $cidr, the wider protection of holds, and the setting `time_field`.
    Queries,
    /// What collections remember about imports.
    Imports,
    /// Collections that only their follower writes.
    FollowerOwnedCollections,
}

/// All levels in order, each with what it adds, in the words of `cluster status`.
const LEVELS: &[(FeatureLevel, &str)] = &[
    (FeatureLevel::Records, "records, schemas and indexes"),
    (
        FeatureLevel::Archives,
        "erasures, expiry, columns, word indexes, provable collections, new groups, and moves to the archive",
    ),
    (
        FeatureLevel::OwnedArchives,
        "records of removals from the archive, new keys for its objects, and their copies in backups",
    ),
    (
        FeatureLevel::Queries,
        "legal holds with $regex or $cidr, the wider protection of holds, and the setting time_field",
    ),
    (FeatureLevel::Imports, "what collections remember about imports"),
    (FeatureLevel::FollowerOwnedCollections, "collections that only their follower writes"),
];

impl FeatureLevel {
    /// The level of this program.
    pub const CURRENT: FeatureLevel = LEVELS[LEVELS.len() - 1].0;
    /// The highest level of a program that does not state its level.
    const UNREPORTED_MAX: FeatureLevel = FeatureLevel::Archives;

    /// The number in records and messages. Those of later programs can be higher than all that this one knows.
    pub const fn number(self) -> u64 {
        self as u64
    }
}

/// The record with the level of a cluster. Earlier programs ignore its key.
#[derive(Serialize, Deserialize)]
pub(in crate::shard) struct LevelRecord {
    pub(in crate::shard) level: u64,
}

/// The key of this record. It has the part of the cluster's id that a recovery keeps. A restored backup has the record
/// of its original, which says nothing about the nodes of a new cluster.
pub(crate) fn level_record_key(cluster_id: [u8; 16]) -> String {
    format!("level/{}", hex(&ReplicaIdentity { cluster_id, node_id: 0 }.display_id()[..4]))
}

/// The level of a cluster and those of its nodes, as one node knows them. All its groups share this.
#[derive(Debug, Default)]
pub struct FeatureLevels {
    /// The key of the record. `None` outside a cluster.
    pub(in crate::shard) record_key: Option<String>,
    /// The level in the record. It only grows.
    cluster_level: AtomicU64,
    /// The levels that the nodes have reported in requests and responses.
    nodes: Mutex<NodeLevels>,
}

#[derive(Debug, Default)]
struct NodeLevels {
    /// The nodes that were polled last. Empty before the first round.
    members: BTreeSet<u64>,
    /// The last known level of each node.
    levels: BTreeMap<u64, u64>,
}

impl NodeLevels {
    /// Names the `members` that run a program below `level`, and those whose program is unknown.
    fn describe_outdated(&self, level: FeatureLevel, members: &BTreeSet<u64>) -> Vec<String> {
        let describe_node = |node: &u64| match self.levels.get(node) {
            Some(known_level) if *known_level >= level.number() => None,
            Some(_) => Some(format!("node {node} runs an earlier version")),
            None => Some(format!("node {node} has not reported its version")),
        };
        members.iter().filter_map(describe_node).collect()
    }
}

impl FeatureLevels {
    /// The levels for a node of `cluster_id`, or for a database outside a cluster.
    pub fn new(cluster_id: Option<[u8; 16]>) -> Self {
        FeatureLevels { record_key: cluster_id.map(level_record_key), ..FeatureLevels::default() }
    }

    /// The number of the level in the record.
    pub(crate) fn cluster_level(&self) -> u64 {
        self.cluster_level.load(Ordering::Acquire)
    }

    /// Whether `key` is that of the record with the level.
    pub(in crate::shard) fn is_level_record_key(&self, key: &[u8]) -> bool {
        self.record_key.as_ref().is_some_and(|record_key| record_key.as_bytes() == key)
    }

    /// Whether all nodes can read what belongs to `level`. This sends no request.
    pub fn all_nodes_support(&self, level: FeatureLevel) -> bool {
        if self.record_key.is_none() || self.cluster_level() >= level.number() {
            return true;
        }
        // A leader that does not report its level records none. So for these levels, the responses of the nodes are
        // enough.
        let nodes = self.nodes.lock();
        level <= FeatureLevel::UNREPORTED_MAX
            && !nodes.members.is_empty()
            && nodes.describe_outdated(level, &nodes.members).is_empty()
    }

    /// Refuses a program that cannot read what the cluster writes. `reported_level` is the level in its request, or 0.
    /// `node` is its number, unless it is about to join.
    pub fn check_node_level(&self, node: Option<u64>, reported_level: u64) -> Result<()> {
        let max_level = if reported_level == 0 {
            FeatureLevel::UNREPORTED_MAX.number()
        } else {
            reported_level
        };
        let is_refused = max_level < self.cluster_level();
        if let Some(node) = node {
            let known_levels = &mut self.nodes.lock().levels;
            if reported_level > 0 || is_refused || known_levels.get(&node) > Some(&max_level) {
                known_levels.insert(node, max_level);
            }
        }
        if is_refused { Err(version_too_old_error(node)) } else { Ok(()) }
    }

    /// Messages for operators about those of `members` that are refused, or for which an upgrade waits.
    pub fn upgrade_problems(&self, members: &BTreeSet<u64>) -> Vec<String> {
        let nodes = self.nodes.lock();
        let cluster_level = self.cluster_level();
        let is_refused = |node: &&u64| {
            nodes.levels.get(node).is_some_and(|known_level| *known_level < cluster_level)
        };
        let refused = members.iter().filter(is_refused);
        let mut problems: Vec<String> =
            refused.map(|node| version_too_old_error(Some(*node)).detail().to_owned()).collect();
        let outdated = if nodes.members.is_empty() {
            Vec::new()
        } else {
            nodes.describe_outdated(FeatureLevel::CURRENT, members)
        };
        drop(nodes);
        let blocked_features =
            LEVELS[1..].iter().filter(|(level, _)| !self.all_nodes_support(*level));
        let blocked_features: Vec<&str> =
            blocked_features.map(|(_, description)| *description).collect();
        if !blocked_features.is_empty() && !outdated.is_empty() {
            problems.push(format!(
                "the upgrade is not complete, because {}: upgrade each of these nodes, or remove it if it is lost. Until \
                 then, these wait: {}",
                outdated.join(", "),
                blocked_features.join("; ")
            ));
        }
        problems
    }

    /// Fails with `precondition_failed` unless all nodes can read `level`, to which `feature` belongs.
    pub fn check_all_support(&self, level: FeatureLevel, feature: &str) -> Result<()> {
        if self.all_nodes_support(level) {
            return Ok(());
        }
        let nodes = self.nodes.lock();
        Err(not_upgraded_error(feature, &nodes.describe_outdated(level, &nodes.members)))
    }

    /// [`FeatureLevels::check_all_support`] without the nodes that have never responded. A recovery cannot wait for them.
    pub fn check_responding_nodes_support(&self, level: FeatureLevel, feature: &str) -> Result<()> {
        let nodes = self.nodes.lock();
        let responding_nodes =
            nodes.members.iter().copied().filter(|node| nodes.levels.contains_key(node));
        let outdated = nodes.describe_outdated(level, &responding_nodes.collect());
        drop(nodes);
        if outdated.is_empty() || self.all_nodes_support(level) {
            return Ok(());
        }
        Err(not_upgraded_error(feature, &outdated))
    }

    /// Records the level that each member has just reported, including this node. `None` means no response.
    pub fn record_responses(&self, responses: &BTreeMap<u64, Option<u64>>) {
        let mut nodes = self.nodes.lock();
        nodes.members = responses.keys().copied().collect();
        nodes.levels.extend(responses.iter().filter_map(|(node, level)| Some((*node, (*level)?))));
    }

    /// Applies the record with the level. Fails if this program is below it, unless it only reads the folder.
    pub(in crate::shard) fn apply_level_record(
        &self,
        body: &Document,
        is_read_only: bool,
    ) -> Result<()> {
        let LevelRecord { level } = body.deserialize()?;
        self.cluster_level.fetch_max(level, Ordering::AcqRel);
        match is_read_only {
            true => Ok(()),
            false => self.check_node_level(None, FeatureLevel::CURRENT.number()).map_err(|error| {
                error.with_detail(
                    "the cluster of this node was upgraded, and this version cannot read what it writes: start the node \
                     with the version of the others",
                )
            }),
        }
    }
}

fn version_too_old_error(node: Option<u64>) -> Error {
    let node = node.map_or("the new node".to_owned(), |node| format!("node {node}"));
    let detail = format!(
        "{node} is refused, because it runs an earlier version than the cluster, and cannot read what the other nodes write: \
         start it with their version"
    );
    Error::new(Code::Unsupported, detail)
}

/// The error for a `feature` that the `outdated` nodes cannot read.
fn not_upgraded_error(feature: &str, outdated: &[String]) -> Error {
    let cause = match outdated {
        [] => "the cluster has not confirmed this yet. Try again in a moment".to_owned(),
        _ => {
            format!(
                "{}. Upgrade each of these nodes, or remove it if it is lost",
                outdated.join(", ")
            )
        }
    };
    let detail = format!("{feature} needs the newer version on all nodes, but {cause}");
    Error::new(Code::PreconditionFailed, detail)
}
