//! What is left of a group without a majority, and what its recovery would lose.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::copy_choice::{CollectionCopy, CopyChoice};
use crate::database::Database;
use crate::error::{Code, Error, Result};
use crate::host::sync::{Mutex, RwLock};
use crate::multi_raft::placement::node_state_survey::ClusterSurvey;
use crate::multi_raft::rpc::calls::{
    CallContext, GroupCall, SHORT_CALL_TIMEOUT, define_rpc_messages,
};
use crate::multi_raft::rpc::router::GroupRouter;
use crate::multi_raft::rpc::transport::{GroupMembership, RaftGroup};
use crate::raft::RaftLog;
use crate::raft::membership::quorum_loss::{read_replica, replica_log_end};
use crate::shard::prepared::TxnId;
use crate::shard::state::directory::{GroupRecord, Placement, ReplicaId, replica_node_id};

define_rpc_messages! {
    /// Asks a node about the group `group`. Its replica of group 0 answers, because one without a leader may answer no
    /// calls.
    struct ExamineSurvivorCall as "Examine" { group: u32, }
    /// The log position and the collections of a surviving replica.
    struct SurvivorReport as "Remains" {
        /// Its id.
        id: ReplicaId,
        /// The generation of its system collection. Each recovery of the group raises it.
        log_generation: u64,
        /// The term of its last entry.
        term: u64,
        /// The index of this entry.
        last_index: u64,
        /// The members of the group, as it knows them.
        members: GroupMembership,
        /// The time of the newest entry that it has applied, in microseconds since 1970.
        time_us: i64,
        /// Its collections, as far as it has applied its log.
        copies: Vec<CollectionCopy>,
    }
}

/// A replica whose Raft node runs. It may still wait for a leader.
pub struct StartedReplica {
    /// Its id.
    pub id: ReplicaId,
    /// Its data.
    pub database: Arc<Database>,
    /// Its log.
    pub log: RaftLog,
    /// Its Raft node.
    pub raft: Arc<dyn RaftGroup>,
}

impl SurvivorReport {
    /// Describes the replica `id`, whose log ends with this term and entry.
    fn capture(
        id: ReplicaId,
        (term, last_index): (u64, u64),
        members: GroupMembership,
        database: &Database,
    ) -> Self {
        let state = database.shard.snapshot();
        SurvivorReport {
            id,
            log_generation: database.restore_generation(),
            term,
            last_index,
            members,
            time_us: state.last_time_us,
            copies: CollectionCopy::list(database.shard.env.group_id, &state),
        }
    }
}

impl StartedReplica {
    fn describe(&self) -> SurvivorReport {
        // The log of a replica that was just copied is empty.
        let applied = self
            .database
            .shard
            .applied_member_state()
            .map(|(position, _)| (position.term, position.index));
        let logged = self.log.summary().last_log_id.map(|last| (last.leader_id.term, last.index));
        let log_end = logged.max(applied).unwrap_or_default();
        SurvivorReport::capture(self.id, log_end, self.raft.members(), &self.database)
    }
}

/// The replicas of this node from which a group could be recovered.
#[derive(Default)]
pub struct SurvivingReplicas {
    /// The replicas whose Raft nodes run, also those that answer no calls yet.
    started: RwLock<BTreeMap<u32, Arc<StartedReplica>>>,
    /// The content of the stopped replicas that a recovery has examined. Reading it again would replay their logs.
    stopped_cache: Mutex<BTreeMap<u32, SurvivorReport>>,
}

impl SurvivingReplicas {
    /// Records the replica of `group` whose Raft node has started, or with `None` that it has stopped.
    pub fn set_started_replica(&self, group: u32, started: Option<StartedReplica>) {
        match started {
            Some(started) => self.started.write().insert(group, Arc::new(started)),
            None => self.started.write().remove(&group),
        };
    }

    /// The replica that an unfinished recovery has stopped on this node, or that the node had before the recovery of
    /// group 0.
    fn examine_stopped(&self, router: &GroupRouter, group: u32) -> Result<Option<SurvivorReport>> {
        let is_unlisted =
            |it: &Arc<GroupRecord>| it.is_recovering() && it.replica_on(router.node_id).is_none();
        if !router.directory().groups.get(&group).is_some_and(is_unlisted) {
            return Ok(None);
        }
        let dir = router.group_zero_database.group_dir(group);
        let options = router.group_zero_database.group_options(group)?;
        let mut cache = self.stopped_cache.lock();
        let Some(log_end) = replica_log_end(&dir, &options)? else { return Ok(None) };
        let is_same = |it: &&SurvivorReport| {
            // Raft knows a replica by its id, and not by the number of its node.
            (it.id, it.term, it.last_index) == (log_end.node, log_end.term, log_end.index)
        };
        if let Some(cached) = cache.get(&group).filter(is_same) {
            return Ok(Some(cached.clone()));
        }
        let read = |database: &Database| {
            SurvivorReport::capture(
                log_end.node,
                (log_end.term, log_end.index),
                GroupMembership::default(),
                database,
            )
        };
        let survivor = read_replica(&dir, &options, read)?;
        cache.insert(group, survivor.clone());
        Ok(Some(survivor))
    }
}

impl GroupCall for ExamineSurvivorCall {
    /// The replica of the node, and the prepared transactions of its other groups that write to the group.
    type Reply = (Option<SurvivorReport>, Vec<TxnId>);
    const NEEDS_LEADER: bool = false;
    const TIMEOUT: Duration = SHORT_CALL_TIMEOUT.saturating_mul(20);

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        let started = context.router.recovery_candidates.started.read().get(&self.group).cloned();
        let mut open_transactions = Vec::new();
        for replica in context.router.replicas().values() {
            let shard = &replica.database.shard;
            let prepared =
                shard.two_phase_participant().prepared_txns().into_iter().map(|it| it.params);
            let affected = prepared.filter(|params| params.participants.contains(&self.group));
            open_transactions.extend(affected.map(|params| params.txn));
            let state = shard.snapshot();
            let affected = state
                .two_phase
                .decisions()
                .filter(|(_, decision)| decision.votes.iter().any(|vote| vote.shard == self.group));
            open_transactions.extend(affected.map(|(txn, _)| txn));
        }
        match started {
            Some(started) => Ok((Some(started.describe()), open_transactions)),
            None => Ok((
                context.router.recovery_candidates.examine_stopped(context.router, self.group)?,
                open_transactions,
            )),
        }
    }
}

/// What is left of a group without a majority, and what its recovery would keep and lose.
#[derive(Debug)]
pub struct RecoveryPlan {
    /// Its number.
    pub group: u32,
    /// Its nodes, each with its replica if it answers and has one that runs.
    pub nodes: BTreeMap<u64, Option<SurvivorReport>>,
    /// Its collections, each with the records that the best replica has at least. `None` if this replica lacks the
    /// collection.
    pub collections: BTreeMap<String, Option<u64>>,
    /// The transactions over several groups that have not ended in all of them.
    pub unresolved_transactions: Vec<TxnId>,
    /// The collections whose moves from or to the group would be given up.
    pub abandoned_moves: Vec<String>,
    /// Sentences that name the collections which change their group, and the copies which are deleted.
    pub operator_messages: Vec<String>,
    /// What happens to the collections of a group that waits after the recovery of group 0.
    pub(super) copy_choices: Vec<CopyChoice>,
    pub(super) group_record: Arc<GroupRecord>,
    /// The node on which the group would begin again.
    pub(super) bootstrap_node: u64,
}

impl RecoveryPlan {
    /// Finds what a recovery of a group would keep and lose. Fails with `precondition_failed` if the group needs none.
    pub fn assess_loss(router: &Arc<GroupRouter>, group: u32) -> Result<Self> {
        let survey = router.survey()?;
        let mut plan = Self::query_nodes(router, &survey, group)?;
        if survey.has_quorum(group) || plan.has_majority() {
            let detail = format!(
                "group {group} need not be recovered: more than half of its replicas run, and elect a leader by themselves"
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        let copies = plan.best_replica().map(|(_, best)| best.copies.clone()).unwrap_or_default();
        let mut placements = survey.directory.placements.clone();
        if plan.group_record.awaits_recovery {
            plan.copy_choices = plan.choose_copies(router, &survey, &copies)?;
            plan.operator_messages =
                plan.copy_choices.iter().flat_map(CopyChoice::operator_messages).collect();
            placements.extend(
                plan.copy_choices
                    .iter()
                    .filter_map(|it| Some((it.name.clone(), it.next_placement()?))),
            );
        } else {
            let outdated = copies
                .iter()
                .filter(|it| !it.is_dropped && !it.matches_placement(placements.get(&it.name)));
            plan.operator_messages = outdated.map(describe_outdated_copy).collect();
        }
        let id_and_record_count =
            |it: &CollectionCopy| (it.id, if it.is_dropped { 0 } else { it.record_count });
        let record_counts: BTreeMap<_, _> = copies.iter().map(id_and_record_count).collect();
        let in_group = placements.iter().filter(|(_, placement)| placement.group == group);
        plan.collections = in_group
            .map(|(name, placement)| (name.clone(), record_counts.get(&placement.id).copied()))
            .collect();
        Ok(plan)
    }

    /// Asks all nodes for their replicas of a group. The result lists no collections yet.
    pub(super) fn query_nodes(
        router: &Arc<GroupRouter>,
        survey: &ClusterSurvey,
        group: u32,
    ) -> Result<Self> {
        let group_record = survey.directory.groups.get(&group).cloned();
        let group_record = group_record.ok_or_else(|| unrecoverable_group_error(group))?;
        let mut nodes = BTreeMap::new();
        let mut transactions = Vec::new();
        nodes.extend(group_record.all_replicas().map(|id| (replica_node_id(id), None)));
        let running = survey
            .may_host_replicas_by_node
            .keys()
            .filter(|node| survey.self_report(**node).is_some());
        // Each call goes to the replica of group 0 on a node.
        let calls: Vec<_> = running.map(|node| (*node, 0, ExamineSurvivorCall { group })).collect();
        for ((node, ..), response) in calls.iter().zip(router.call_nodes(&calls)) {
            let advice = || format!("node {node} must respond");
            let (survivor, open_transactions) = response.map_err(|error| error.note(advice()))?;
            transactions.extend(open_transactions);
            let is_relevant = |it: &SurvivorReport| {
                group_record.is_recovering() || group_record.replica_on(*node) == Some(it.id)
            };
            if let Some(survivor) = survivor.filter(is_relevant) {
                nodes.insert(*node, Some(survivor));
            }
        }
        transactions.sort_unstable();
        transactions.dedup();
        let placements = survey.directory.placements.iter();
        let moves = placements.filter(|(_, placement)| move_involves_group(placement, group));
        Ok(RecoveryPlan {
            group,
            nodes,
            collections: BTreeMap::new(),
            unresolved_transactions: transactions,
            abandoned_moves: moves.map(|(name, _)| name.clone()).collect(),
            operator_messages: Vec::new(),
            copy_choices: Vec::new(),
            group_record,
            bootstrap_node: choose_bootstrap_node(survey).unwrap_or(router.node_id),
        })
    }

    /// The replica with the newest entry, and its node. It has all acknowledged writes that any of the others has. The
    /// entries of a replica that has missed an earlier recovery were given up then, so they do not count.
    pub fn best_replica(&self) -> Option<(u64, &SurvivorReport)> {
        let replicas = self.nodes.iter().filter_map(|(node, it)| Some((*node, it.as_ref()?)));
        replicas.max_by_key(|(_, it)| (it.log_generation, it.term, it.last_index, it.time_us))
    }

    /// Whether the recovery deletes a copy of a collection with records that the kept copy lacks.
    pub fn deletes_records(&self) -> bool {
        self.copy_choices
            .iter()
            .flat_map(|choice| &choice.deleted_copies)
            .any(|it| it.has_unique_changes)
    }

    /// Whether the replicas that answer can elect a leader by themselves.
    fn has_majority(&self) -> bool {
        let has_responded = |id: &&ReplicaId| self.nodes.values().flatten().any(|it| it.id == **id);
        // During a change, the old and the new voters need a majority each.
        let members =
            self.best_replica().map(|(_, best)| &best.members).filter(|it| !it.is_in_joint_config);
        members
            .is_some_and(|it| 2 * it.voters.iter().filter(has_responded).count() > it.voters.len())
    }
}

fn describe_outdated_copy(copy: &CollectionCopy) -> String {
    let CollectionCopy { group, name, record_count: records, .. } = copy;
    format!(
        "Group {group} deletes its copy of {name:?} with {records} records, because the collection has left the group since."
    )
}

/// Whether a collection is on its way from or to `group`.
pub(super) fn move_involves_group(placement: &Placement, group: u32) -> bool {
    !placement.is_settled_in_group()
        && placement.active_move.is_some_and(|it| it.from == group || it.to == group)
}

fn choose_bootstrap_node(survey: &ClusterSurvey) -> Option<u64> {
    let layout = survey.layout();
    let best = layout.usable_nodes().min_by_key(|(_, it)| (it.has_wrong_clock, it.is_drained));
    best.map(|(node, _)| node)
}

fn unrecoverable_group_error(group: u32) -> Error {
    match group {
        0 => Error::new(
            Code::PreconditionFailed,
            "group 0 has responded, so it need not be recovered. Without a majority, stop a node and run `blockdb --db FOLDER cluster recover`",
        ),
        _ => Error::new(
            Code::NotFound,
            format!("the cluster has no group {group}; see `blockdb cluster groups`"),
        ),
    }
}
