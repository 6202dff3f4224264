//! A cluster replaces nodes that stay silent. The leader of group 0 records such a node as *gone*, and everything else
//! follows from this record:
//!
//! ```text
//!   silent ──▶ gone ──┬─▶ the plan moves its replicas to other nodes (`placement/plan.rs`)
//!                     └─▶ it loses its vote in group 0 ──▶ a light node copies group 0, and gets the vote
//! ```
//!
//! A gone node stays a member, and each step is an ordinary change of a Raft group. So a wrong guess costs only
//! copies: a node that returns is noted as present, catches up, and gets a vote and replicas like a new one. Only an
//! operator removes a node.
//!
//! The silence is measured by the leader's monotonic clock, and begins again with each leader. `actions.rs` has the
//! rules.

mod actions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use self::actions::{Action, ClusterState, NodeState};
use crate::error::{Code, Error, Result};
use crate::raft::membership::joining::VOTERS_MAX;
use crate::raft::membership::records::{self, Absence, NodeRecord, Role};
use crate::sharding::messages::calls::{BRIEF, Call, CallContext, messages};
use crate::sharding::messages::hub::{Hub, Replica};
use crate::sharding::messages::links::{Change, Members};
use crate::sharding::placement::survey::Survey;

messages! {
    /// Records that a node is drained for maintenance.
    struct Announce { node: u64, }
    /// Whether the replica of a node has all collections of its group.
    /// Nodes also infer the level of an earlier program from this call (`raft/peer/feature_level.rs`).
    struct IsWhole {}
}

impl Call for Announce {
    type Reply = ();

    fn answer(&self, at: &CallContext<'_>) -> Result<()> {
        let note = |record: &mut NodeRecord| record.absence = Some(Absence::Maintenance);
        records::change(at.database(), self.node, note)
    }
}

impl Call for IsWhole {
    type Reply = bool;
    const NEEDS_LEAD: bool = false;
    const WITHIN: Duration = BRIEF;

    fn answer(&self, at: &CallContext<'_>) -> Result<bool> {
        Ok(at.shard().current().light.is_none())
    }
}

impl Hub {
    /// Tells the cluster that this node is about to stop for maintenance, so that it is not replaced.
    pub fn announce_maintenance(self: &Arc<Self>) -> Result<()> {
        match self.call(0, &Announce { node: self.node }) {
            // A leader of an earlier version replaces no nodes.
            Err(error) if error.code() == Code::Unsupported => Ok(()),
            announced => announced,
        }
    }

    fn root_replica(&self) -> Result<Arc<Replica>> {
        self.replica(0).ok_or_else(|| Error::new(Code::Closed, "the node has stopped"))
    }
}

impl Action {
    fn apply(self, hub: &Arc<Hub>, number: u64) -> Result<()> {
        let change = |change: &dyn Fn(&mut NodeRecord)| records::change(&hub.root, number, change);
        match self {
            Action::Note(absence) => change(&|record| record.absence = absence),
            Action::Demote => hub.root_replica()?.lead.change(Change::Demote(number)),
            Action::Fill => change(&|record| record.role = Role::Filling),
            Action::Enrol if hub.call_at(number, 0, &IsWhole {})? => {
                change(&|record| record.role = Role::Voter)
            }
            Action::Enrol => Ok(()),
        }
    }
}

/// Watches the nodes while its own node leads group 0.
#[derive(Debug, Default)]
pub struct Healer {
    /// When each silent node was first missed, in monotonic microseconds.
    missed: BTreeMap<u64, u64>,
    /// What the cluster does about silent nodes, or why it does nothing.
    pub problems: Vec<String>,
}

impl Healer {
    /// Takes the steps that are due. A node is replaced after it was silent for `replace_after`, and never without
    /// one. Must be called every few seconds. After an error, the next round tries again.
    pub fn round(&mut self, hub: &Arc<Hub>, patience: Option<Duration>) -> Result<()> {
        let members = hub.root_replica()?.lead.members();
        if !hub.root.shard.leads() || !members.has_majority() {
            *self = Healer::default();
            return Ok(());
        }
        // The records are read first. So a response from before a node was drained cannot end its maintenance.
        let records = records::of_nodes(&hub.root)?;
        let is_usual = |(number, record): (&u64, &NodeRecord)| {
            members.caught_up.contains(number) && record.absence.is_none()
        };
        let has = |role: Role| records.values().any(|record| record.role == role);
        let may_fill =
            has(Role::Filling) || (has(Role::Light) && members.voters.len() < VOTERS_MAX);
        if records.iter().all(is_usual) && !may_fill {
            *self = Healer::default();
            return Ok(());
        }
        let survey = hub.survey()?;
        let nodes = self.examine(records, &members, &survey, hub.now_us());
        let cluster = ClusterState { nodes, are_groups_whole: survey.are_groups_whole(), patience };
        self.problems = cluster.problems();
        let applied = cluster.actions().into_iter().map(|(node, action)| action.apply(hub, node));
        applied.fold(Ok(()), Result::and)
    }

    fn examine(
        &mut self,
        records: BTreeMap<u64, NodeRecord>,
        members: &Members,
        survey: &Survey,
        now_us: u64,
    ) -> BTreeMap<u64, NodeState> {
        // A node of an earlier version may follow the log without knowing the request of the survey.
        let is_silent =
            |node: &u64| survey.facts(*node).is_none() && !members.caught_up.contains(node);
        let since = |node: &u64| (*node, self.missed.get(node).copied().unwrap_or(now_us));
        self.missed = records.keys().filter(|node| is_silent(node)).map(since).collect();
        let state = |(number, record): (u64, NodeRecord)| {
            let since_us = self.missed.get(&number);
            let state = NodeState {
                record,
                votes: members.voters.contains(&number),
                silence: since_us.map(|since_us| Duration::from_micros(now_us - since_us)),
                is_drained: survey.facts(number).map(|facts| facts.is_drained),
            };
            (number, state)
        };
        records.into_iter().map(state).collect()
    }
}
