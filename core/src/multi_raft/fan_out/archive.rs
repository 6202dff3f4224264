//! What the nodes tell each other about their common archive: whether they see and own it, and which objects
//! they use. A *stub* is the local file that names the archive object of a ledger segment. A *marker* is the
//! object in the archive that names its owner.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::archive::{ArchiveNodeReport, ArchivePeers};
use crate::database::archive::garbage_collection::ArchiveUsage;
use crate::error::{Code, Error, Result};
use crate::multi_raft::rpc::calls::{
    CallContext, GroupCall, LONG_CALL_TIMEOUT, SHORT_CALL_TIMEOUT, define_rpc_messages,
};
use crate::multi_raft::rpc::router::{GroupRouter, upgrade_router};

define_rpc_messages! {
    /// Returns the markers that this node has read.
    struct DescribeArchiveCall as "DescribeArchive" {}
    /// Returns the archive prefixes that the replicas of this node use or can use.
    struct ListArchivePrefixesCall as "UsedShelves" {}
    /// Reads the objects that the stubs of this group name. `should_repair` requests that damage is repaired.
    struct CheckArchiveObjectsCall as "CheckObjects" { should_repair: bool, }
}

impl GroupCall for DescribeArchiveCall {
    type Reply = ArchiveNodeReport;
    const NEEDS_LEADER: bool = false;
    const TIMEOUT: Duration = SHORT_CALL_TIMEOUT.saturating_mul(3);

    fn handle(&self, context: &CallContext<'_>) -> Result<ArchiveNodeReport> {
        context.shard().env.archive.node_report()
    }
}

impl GroupCall for ListArchivePrefixesCall {
    type Reply = ArchiveUsage;
    const NEEDS_LEADER: bool = false;

    fn handle(&self, context: &CallContext<'_>) -> Result<ArchiveUsage> {
        let router = context.router;
        let replicas = context.router.replicas();
        let mut usage = ArchiveUsage::default();
        let is_stopped = |group: &&u32| {
            !replicas.contains_key(group)
                && router.nodes_with_replica(**group).contains(&router.node_id)
        };
        if let Some(group) = router.directory().groups.keys().find(is_stopped) {
            return Err(Error::new(
                Code::Unavailable,
                format!("its replica of group {group} does not run"),
            ));
        }
        // `true` also adds the prefixes to which local segments would move.
        replicas.values().try_for_each(|it| usage.add_used_prefixes(&it.database.shard, true))?;
        Ok(usage)
    }
}

impl GroupCall for CheckArchiveObjectsCall {
    /// The text says why the archive did not answer. As an error, this would look like a lost leader.
    type Reply = (ArchiveUsage, Option<String>);
    const TIMEOUT: Duration = LONG_CALL_TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        let mut usage = ArchiveUsage::default();
        match usage.verify_and_add(context.shard(), self.should_repair) {
            Err(error) if error.code() == Code::Unavailable => {
                Ok((usage, Some(error.detail().to_owned())))
            }
            result => result.map(|()| (usage, None)),
        }
    }
}

impl GroupRouter {
    /// See [`OtherGroups::archive_usage`](crate::database::other_groups::OtherGroups::archive_usage).
    pub(super) fn collect_archive_usage(
        self: &Arc<Self>,
        verify_with_repair: Option<bool>,
    ) -> Result<ArchiveUsage> {
        let mut usage = ArchiveUsage::default();
        // With `Some`, the leader of each group reads its objects. With `None`, the nodes only list prefixes.
        if let Some(should_repair) = verify_with_repair {
            for group in [0].into_iter().chain(self.newest_directory()?.groups.keys().copied()) {
                let (group_usage, outage_reason) =
                    self.call(group, &CheckArchiveObjectsCall { should_repair })?;
                outage_reason.map_or(Ok(()), |cause| Err(Error::new(Code::Unavailable, cause)))?;
                usage.merge(group_usage);
            }
            return Ok(usage);
        }
        // Each call goes to the replica of group 0 on a node.
        let calls: Vec<_> = self
            .transport
            .nodes_with_hosting_flag()?
            .into_keys()
            .map(|node| (node, 0, ListArchivePrefixesCall {}))
            .collect();
        for ((node, ..), response) in calls.iter().zip(self.call_nodes(&calls)) {
            usage.merge(response.map_err(|error| {
                let detail =
                    format!("node {node} cannot tell which objects it uses: {}", error.detail());
                Error::new(Code::Unavailable, detail)
            })?);
        }
        Ok(usage)
    }
}

impl ArchivePeers for Weak<GroupRouter> {
    fn reports(&self) -> Result<Vec<(u64, Option<ArchiveNodeReport>)>> {
        let router = upgrade_router(self)?;
        let others = router
            .transport
            .nodes_with_hosting_flag()?
            .into_keys()
            .filter(|node| *node != router.node_id);
        let calls: Vec<_> = others.map(|node| (node, 0, DescribeArchiveCall {})).collect();
        let responses = calls.iter().zip(router.call_nodes(&calls));
        Ok(responses.map(|((node, ..), response)| (*node, response.ok())).collect())
    }
}
