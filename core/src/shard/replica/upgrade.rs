//! Records the feature level of a cluster in its system collection, and raises it after a rolling upgrade.

use std::collections::BTreeMap;

use crate::document::Document;
use crate::error::Result;
use crate::ledger::LedgerBodySlot;
use crate::shard::Shard;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::environment::feature_level::{
    FeatureLevel, FeatureLevels, LevelRecord, level_record_key,
};

impl FeatureLevels {
    /// Raises the level of the cluster to the lowest of these `responses`, if all members have responded and this node
    /// leads group 0. Earlier responses do not count, because a stopped node may return with another program.
    pub fn raise_cluster_level(
        &self,
        shard: &Shard,
        responses: &BTreeMap<u64, Option<u64>>,
    ) -> Result<()> {
        let (Some(key), Some(&Some(level))) = (&self.record_key, responses.values().min()) else {
            return Ok(());
        };
        if level <= self.cluster_level() || !shard.is_leader() {
            return Ok(());
        }
        AdminOp::begin(shard)?
            .commit_system_record(key, &Document::from_serialize(&LevelRecord { level })?)
    }

    /// Records the level of this program for a `cluster_id` that is about to be bootstrapped from this database.
    pub fn record_at_bootstrap(shard: &Shard, cluster_id: [u8; 16]) -> Result<()> {
        let body =
            Document::from_serialize(&LevelRecord { level: FeatureLevel::CURRENT.number() })?;
        AdminOp::begin(shard)?.commit_system_record(&level_record_key(cluster_id), &body)
    }

    /// Reads the level from the system collection while the database is opened.
    pub fn load(&self, shard: &Shard) -> Result<()> {
        let (Some(key), state) = (&self.record_key, shard.snapshot()) else { return Ok(()) };
        match state.collections[&state.system_collection_id]
            .get(key.as_bytes(), None)?
            .map(|leaf| leaf.body_slot)
        {
            Some(LedgerBodySlot::Live { body, .. }) => {
                self.apply_level_record(&Document::from_canonical(body)?, shard.env.read_only)
            }
            _ => Ok(()),
        }
    }
}
