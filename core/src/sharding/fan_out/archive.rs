//! What the nodes tell each other about their common archive: whether they see and own it, and which objects they use.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::archive::{ArchiveNodeReport, ArchivePeers};
use crate::database::archive::garbage_collection::ArchiveUsage;
use crate::error::{Code, Error, Result};
use crate::sharding::rpc::calls::{
    CallContext, GroupCall, LONG_CALL_TIMEOUT, SHORT_CALL_TIMEOUT, messages,
};
use crate::sharding::rpc::router::{GroupRouter, upgrade_router};

messages! {
    /// Returns the markers that this node has read.
    struct DescribeArchive {}
    /// Returns the archive prefixes that the replicas of this node use or can use.
    struct UsedShelves {}
    /// Reads the objects that the stubs of this group name. `mends` requests that damage is repaired.
    struct CheckObjects { mends: bool, }
}

impl GroupCall for DescribeArchive {
    type Reply = ArchiveNodeReport;
    const NEEDS_LEADER: bool = false;
    const TIMEOUT: Duration = SHORT_CALL_TIMEOUT.saturating_mul(3);

    fn handle(&self, context: &CallContext<'_>) -> Result<ArchiveNodeReport> {
        context.shard().env.archive.report()
    }
}

impl GroupCall for UsedShelves {
    type Reply = ArchiveUsage;
    const NEEDS_LEADER: bool = false;

    fn handle(&self, context: &CallContext<'_>) -> Result<ArchiveUsage> {
        let router = context.router;
        let replicas = context.router.replicas();
        let mut uses = ArchiveUsage::default();
        let is_stopped = |group: &&u32| {
            !replicas.contains_key(group) && router.nodes_of(**group).contains(&router.node)
        };
        if let Some(group) = router.directory().groups.keys().find(is_stopped) {
            return Err(Error::new(
                Code::Unavailable,
                format!("its replica of group {group} does not run"),
            ));
        }
        replicas.values().try_for_each(|it| uses.add_prefixes(&it.database.shard, true))?;
        Ok(uses)
    }
}

impl GroupCall for CheckObjects {
    /// The text says why the archive did not answer. As an error, this would look like a lost leader.
    type Reply = (ArchiveUsage, Option<String>);
    const TIMEOUT: Duration = LONG_CALL_TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        let mut uses = ArchiveUsage::default();
        match uses.verify_and_add(context.shard(), self.mends) {
            Err(error) if error.code() == Code::Unavailable => {
                Ok((uses, Some(error.detail().to_owned())))
            }
            result => result.map(|()| (uses, None)),
        }
    }
}

impl GroupRouter {
    /// See [`OtherGroups::archive_usage`](crate::database::other_groups::OtherGroups::archive_usage).
    pub(super) fn archive_uses(self: &Arc<Self>, check_mode: Option<bool>) -> Result<ArchiveUsage> {
        let mut uses = ArchiveUsage::default();
        if let Some(repair) = check_mode {
            for group in [0].into_iter().chain(self.newest_directory()?.groups.keys().copied()) {
                let (result, outage) = self.call(group, &CheckObjects { mends: repair })?;
                outage.map_or(Ok(()), |cause| Err(Error::new(Code::Unavailable, cause)))?;
                uses.merge(result);
            }
            return Ok(uses);
        }
        let calls: Vec<_> =
            self.transport.nodes()?.into_keys().map(|node| (node, 0, UsedShelves {})).collect();
        for ((node, ..), response) in calls.iter().zip(self.call_each_at(&calls)) {
            uses.merge(response.map_err(|error| {
                let detail =
                    format!("node {node} cannot tell which objects it uses: {}", error.detail());
                Error::new(Code::Unavailable, detail)
            })?);
        }
        Ok(uses)
    }
}

impl ArchivePeers for Weak<GroupRouter> {
    fn reports(&self) -> Result<Vec<(u64, Option<ArchiveNodeReport>)>> {
        let router = upgrade_router(self)?;
        let others = router.transport.nodes()?.into_keys().filter(|node| *node != router.node);
        let calls: Vec<_> = others.map(|node| (node, 0, DescribeArchive {})).collect();
        let responses = calls.iter().zip(router.call_each_at(&calls));
        Ok(responses.map(|((node, ..), response)| (*node, response.ok())).collect())
    }
}
