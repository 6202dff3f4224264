//! Feature levels: the formats that the nodes of a cluster can read. A node writes a new format only when all nodes
//! can read it, so a rolling upgrade stops none of them.
//!
//! Each version of the program has a level. When all nodes have reported a higher one, the leader of group 0 records
//! it in the system collection as the level of the cluster. From then on, the nodes refuse programs with a lower one.
//!
//! To write a new format, add a constant with the next number to [`FeatureLevel`], and make it `CURRENT`. Then call
//! [`FeatureLevels::all_nodes_support`] in background work, or [`FeatureLevels::check_all_support`] in a call of a user.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::shard::member::ReplicaIdentity;
use crate::text::hex;

/// The entries, leaves and shared files that a program can read. Each level includes the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeatureLevel(u64);

impl FeatureLevel {
    /// The formats of version 0.3. Nodes refuse programs below this level. So all nodes can read these formats, even
    /// if the record of their cluster is missing or has a lower number.
    pub const OLDEST: FeatureLevel = FeatureLevel(5);
    /// Defaults for older records in descriptors, and `$zone` and `$text(…)` in the filters of legal holds.
    pub const ONE_ORDER: FeatureLevel = FeatureLevel(6);
    /// The collection `_requests`, and the calls between groups that use it.
    pub const NAMES: FeatureLevel = FeatureLevel(7);
    /// Backups with a tail, with waiting removals and with the checkpoints of live logs, also as pieces in a folder.
    /// The call between groups for the removals of feeds.
    pub const FOLLOWING_BACKUPS: FeatureLevel = FeatureLevel(8);
    /// The level of this program.
    pub const CURRENT: FeatureLevel = FeatureLevel::FOLLOWING_BACKUPS;

    /// The number in records and messages. Those of later programs can be higher than all that this one knows.
    pub const fn number(self) -> u64 {
        self.0
    }
}

/// The record with the level of a cluster.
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

    /// Whether the record has the level of this program, so that the nodes need not be polled any more.
    pub(crate) fn is_current_level_recorded(&self) -> bool {
        self.record_key.is_none() || self.cluster_level() >= FeatureLevel::CURRENT.number()
    }

    /// Whether all nodes can read what belongs to `level`. This sends no request.
    pub fn all_nodes_support(&self, level: FeatureLevel) -> bool {
        self.record_key.is_none()
            || level <= FeatureLevel::OLDEST
            || self.cluster_level() >= level.number()
    }

    /// Fails with `precondition_failed` unless all nodes can read `level`, to which `feature` belongs.
    pub fn check_all_support(&self, level: FeatureLevel, feature: &str) -> Result<()> {
        if self.all_nodes_support(level) {
            return Ok(());
        }
        let cause = self.describe_nodes_below(level).unwrap_or_else(|| {
            "the cluster has not confirmed this yet. Try again in a moment".to_owned()
        });
        let detail = format!("{feature} needs the newer version on all nodes, but {cause}");
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    /// Refuses a program that cannot read what the cluster writes. `reported_level` is the level in its request.
    /// `node` is its number, unless it is about to join.
    pub fn check_node_level(&self, node: Option<u64>, reported_level: u64) -> Result<()> {
        if reported_level < FeatureLevel::OLDEST.number() {
            return Err(unsupported_version_error(&node_name(node), None));
        }
        self.nodes.lock().levels.extend(node.map(|node| (node, reported_level)));
        if reported_level < self.cluster_level() { Err(level_too_low_error(node)) } else { Ok(()) }
    }

    /// Messages for operators about those of `members` that are refused, and about the nodes for which an upgrade waits.
    pub fn upgrade_problems(&self, members: &BTreeSet<u64>) -> Vec<String> {
        let cluster_level = self.cluster_level();
        let levels = self.nodes.lock().levels.clone();
        let is_refused = |node: &&u64| levels.get(node).is_some_and(|level| *level < cluster_level);
        let refusal = |node: &u64| level_too_low_error(Some(*node)).detail().to_owned();
        let refusals = members.iter().filter(is_refused).map(refusal);
        refusals.chain(self.describe_pending_upgrade(FeatureLevel::CURRENT)).collect()
    }

    /// The message for operators while the features of `level` wait for some nodes.
    fn describe_pending_upgrade(&self, level: FeatureLevel) -> Option<String> {
        if self.all_nodes_support(level) {
            return None;
        }
        let cause = self.describe_nodes_below(level)?;
        Some(format!("the upgrade is not complete, and new features wait, because {cause}"))
    }

    /// Names the polled nodes that are below `level` or have not responded, with advice. `None` if there are none.
    fn describe_nodes_below(&self, level: FeatureLevel) -> Option<String> {
        let nodes = self.nodes.lock();
        let describe_node = |node: &u64| match nodes.levels.get(node) {
            Some(known_level) if *known_level >= level.number() => None,
            Some(_) => Some(format!("node {node} runs an earlier version")),
            None => Some(format!("node {node} has not reported its version")),
        };
        let causes: Vec<String> = nodes.members.iter().filter_map(describe_node).collect();
        let advice = "Upgrade each of these nodes, or remove it if it is lost";
        (!causes.is_empty()).then(|| format!("{}. {advice}", causes.join(", ")))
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

fn node_name(node: Option<u64>) -> String {
    node.map_or("the new node".to_owned(), |node| format!("node {node}"))
}

fn level_too_low_error(node: Option<u64>) -> Error {
    let detail = format!(
        "{} is refused, because it runs an earlier version than the cluster, and cannot read what the other nodes write: \
         start it with their version",
        node_name(node)
    );
    Error::new(Code::Unsupported, detail)
}

/// The refusal of `node`, whose program is from before 0.3. Not every message of such a program names its `version`.
pub(crate) fn unsupported_version_error(node: &str, version: Option<&str>) -> Error {
    let version = version.map_or("a version before 0.3".to_owned(), |it| format!("version {it}"));
    let detail = format!(
        "{node} is refused, because it runs {version}, and this version works only with nodes of 0.3 or later: upgrade \
         that node. To upgrade a cluster one node at a time, upgrade all its nodes to 0.3 first"
    );
    Error::new(Code::Unsupported, detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doc;

    const CURRENT: u64 = FeatureLevel::CURRENT.number();
    /// The level that the next format will have.
    const NEXT: FeatureLevel = FeatureLevel(CURRENT + 1);

    fn record_level(levels: &FeatureLevels, level: u64) {
        levels.apply_level_record(&doc! { "level": level as i64 }, true).unwrap();
    }

    #[test]
    fn the_formats_of_version_0_3_need_no_record() {
        assert_eq!(FeatureLevel::OLDEST.number(), 5);
        let levels = FeatureLevels::new(Some([7; 16]));
        for recorded_level in [None, Some(1), Some(4)] {
            recorded_level.into_iter().for_each(|level| record_level(&levels, level));
            levels.check_all_support(FeatureLevel::OLDEST, "an erasure").unwrap();
            assert!(!levels.is_current_level_recorded());
        }
    }

    #[test]
    fn a_feature_of_the_next_level_waits_for_its_record_and_names_the_nodes() {
        let levels = FeatureLevels::new(Some([7; 16]));
        let refusal = || levels.check_all_support(NEXT, "a new format").unwrap_err();
        levels.record_responses(&[(1, Some(NEXT.0)), (2, Some(CURRENT)), (3, None)].into());
        let cause = "node 2 runs an earlier version, node 3 has not reported its version";
        assert_eq!(refusal().code(), Code::PreconditionFailed);
        assert!(refusal().detail().contains(cause), "{}", refusal());
        assert!(levels.describe_pending_upgrade(NEXT).unwrap().contains(cause));

        levels.record_responses(&[1, 2, 3].map(|node| (node, Some(NEXT.0))).into());
        assert!(refusal().detail().contains("Try again"), "{}", refusal());
        record_level(&levels, NEXT.0);
        levels.check_all_support(NEXT, "a new format").unwrap();
        assert_eq!(levels.describe_pending_upgrade(NEXT), None);
        assert!(FeatureLevels::new(None).all_nodes_support(NEXT));
    }

    #[test]
    fn a_node_below_the_record_is_refused_and_listed_until_it_is_upgraded() {
        let levels = FeatureLevels::new(Some([7; 16]));
        record_level(&levels, NEXT.0);
        let problems = || levels.upgrade_problems(&[1, 2].into()).concat();
        assert_eq!(levels.check_node_level(None, CURRENT).unwrap_err().code(), Code::Unsupported);
        levels.check_node_level(Some(2), CURRENT).unwrap_err();
        assert!(problems().starts_with("node 2 is refused"), "{}", problems());
        levels.check_node_level(Some(2), NEXT.0).unwrap();
        assert_eq!(problems(), "");
    }

    #[test]
    fn a_node_below_the_oldest_level_is_refused_without_a_record() {
        let levels = FeatureLevels::new(Some([7; 16]));
        for level in [0, 4] {
            let error = levels.check_node_level(Some(2), level).unwrap_err();
            assert!(error.detail().contains("to 0.3 first"), "{error}");
        }
    }
}
