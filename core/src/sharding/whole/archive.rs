//! What the nodes tell each other about their common archive: whether they see and own it, and which objects they use.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::archive::{NodeReport, Peers};
use crate::database::archive::unused::Uses;
use crate::error::{Code, Error, Result};
use crate::sharding::messages::calls::{BRIEF, Call, CallContext, LONG, messages};
use crate::sharding::messages::hub::{Hub, running};

messages! {
    /// Returns the markers that this node has read.
    struct DescribeArchive {}
    /// Returns the archive prefixes that the replicas of this node use or can use.
    struct UsedShelves {}
    /// Reads the objects that the stubs of this group name. `mends` requests that damage is repaired.
    struct CheckObjects { mends: bool, }
}

impl Call for DescribeArchive {
    type Reply = NodeReport;
    const NEEDS_LEAD: bool = false;
    const WITHIN: Duration = BRIEF.saturating_mul(3);

    fn answer(&self, at: &CallContext<'_>) -> Result<NodeReport> {
        at.shard().env.archive.report()
    }
}

impl Call for UsedShelves {
    type Reply = Uses;
    const NEEDS_LEAD: bool = false;

    fn answer(&self, at: &CallContext<'_>) -> Result<Uses> {
        let hub = at.hub;
        let replicas = at.hub.replicas();
        let mut uses = Uses::default();
        let is_stopped = |group: &&u32| {
            !replicas.contains_key(group) && hub.nodes_of(**group).contains(&hub.node)
        };
        if let Some(group) = hub.directory().groups.keys().find(is_stopped) {
            return Err(Error::new(
                Code::Unavailable,
                format!("its replica of group {group} does not run"),
            ));
        }
        replicas.values().try_for_each(|it| uses.add_shelves(&it.database.shard, true))?;
        Ok(uses)
    }
}

impl Call for CheckObjects {
    /// The text says why the archive did not answer. As an error, this would look like a lost leader.
    type Reply = (Uses, Option<String>);
    const WITHIN: Duration = LONG;

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        let mut uses = Uses::default();
        match uses.add_checked(at.shard(), self.mends) {
            Err(error) if error.code() == Code::Unavailable => {
                Ok((uses, Some(error.detail().to_owned())))
            }
            checked => checked.map(|()| (uses, None)),
        }
    }
}

impl Hub {
    /// See [`OtherGroups::archive_uses`](crate::database::others::OtherGroups::archive_uses).
    pub(super) fn archive_uses(self: &Arc<Self>, checks: Option<bool>) -> Result<Uses> {
        let mut uses = Uses::default();
        if let Some(mends) = checks {
            for group in [0].into_iter().chain(self.newest_directory()?.groups.keys().copied()) {
                let (checked, outage) = self.call(group, &CheckObjects { mends })?;
                outage.map_or(Ok(()), |cause| Err(Error::new(Code::Unavailable, cause)))?;
                uses.add(checked);
            }
            return Ok(uses);
        }
        let calls: Vec<_> =
            self.links.nodes()?.into_keys().map(|node| (node, 0, UsedShelves {})).collect();
        for ((node, ..), answer) in calls.iter().zip(self.call_each_at(&calls)) {
            uses.add(answer.map_err(|error| {
                let detail =
                    format!("node {node} cannot tell which objects it uses: {}", error.detail());
                Error::new(Code::Unavailable, detail)
            })?);
        }
        Ok(uses)
    }
}

impl Peers for Weak<Hub> {
    fn reports(&self) -> Result<Vec<(u64, Option<NodeReport>)>> {
        let hub = running(self)?;
        let others = hub.links.nodes()?.into_keys().filter(|node| *node != hub.node);
        let calls: Vec<_> = others.map(|node| (node, 0, DescribeArchive {})).collect();
        let answers = calls.iter().zip(hub.call_each_at(&calls));
        Ok(answers.map(|((node, ..), answer)| (*node, answer.ok())).collect())
    }
}
