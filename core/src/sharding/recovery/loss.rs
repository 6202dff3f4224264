//! What is left of a group without a majority, and what its recovery would lose.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::copies::{CollectionCopy, CopyChoice};
use crate::database::Database;
use crate::error::{Code, Error, Result};
use crate::host::sync::{Mutex, RwLock};
use crate::raft::RaftLog;
use crate::raft::membership::recovering::{newest_of_replica, read_replica};
use crate::shard::prepared::TxnId;
use crate::shard::state::directory::{Group, Placement, ReplicaId, node_of};
use crate::sharding::messages::calls::{BRIEF, Call, CallContext, messages};
use crate::sharding::messages::hub::Hub;
use crate::sharding::messages::links::{Lead, Members};
use crate::sharding::placement::survey::Survey;

messages! {
    /// Asks a node about the group `group`. Its replica of group 0 answers, because one without a leader may answer no
    /// calls.
    struct Examine { group: u32, }
    /// The log position and the collections of a surviving replica.
    struct Remains {
        /// Its id.
        id: ReplicaId,
        /// The generation of its system collection. Each recovery of the group raises it.
        incarnation: u64,
        /// The term of its last entry.
        term: u64,
        /// The index of this entry.
        entry: u64,
        /// The members of the group, as it knows them.
        members: Members,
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
    pub lead: Arc<dyn Lead>,
}

impl Remains {
    /// Describes the replica `id`, whose log ends with this term and entry.
    fn of(id: ReplicaId, (term, entry): (u64, u64), members: Members, data: &Database) -> Self {
        let state = data.shard.snapshot();
        Remains {
            id,
            incarnation: data.incarnation(),
            term,
            entry,
            members,
            time_us: state.last_time_us,
            copies: CollectionCopy::all(data.shard.env.group, &state),
        }
    }
}

impl StartedReplica {
    fn remains(&self) -> Remains {
        // The log of a replica that was just copied is empty.
        let applied = self.database.shard.applied_member().map(|(at, _)| (at.term, at.index));
        let logged = self.log.newest().last.map(|last| (last.leader_id.term, last.index));
        let end = logged.max(applied).unwrap_or_default();
        Remains::of(self.id, end, self.lead.members(), &self.database)
    }
}

/// The replicas of this node from which a group could be recovered.
#[derive(Default)]
pub struct Survivors {
    /// The replicas whose Raft nodes run, also those that answer no calls yet.
    started: RwLock<BTreeMap<u32, Arc<StartedReplica>>>,
    /// The content of the stopped replicas that a recovery has examined. Reading it again would replay their logs.
    examined: Mutex<BTreeMap<u32, Remains>>,
}

impl Survivors {
    /// Records the replica of `group` whose Raft node has started, or with `None` that it has stopped.
    pub fn note_started(&self, group: u32, started: Option<StartedReplica>) {
        match started {
            Some(started) => self.started.write().insert(group, Arc::new(started)),
            None => self.started.write().remove(&group),
        };
    }

    /// The replica that an unfinished recovery has stopped on this node, or that the node had before the recovery of
    /// group 0.
    fn set_aside(&self, hub: &Hub, group: u32) -> Result<Option<Remains>> {
        let is_unlisted = |it: &Arc<Group>| it.is_recovering() && it.replica_on(hub.node).is_none();
        if !hub.directory().groups.get(&group).is_some_and(is_unlisted) {
            return Ok(None);
        }
        let dir = hub.root.group_dir(group);
        let options = hub.root.group_options(group)?;
        let mut examined = self.examined.lock();
        let Some(end) = newest_of_replica(&dir, &options)? else { return Ok(None) };
        let is_same = |it: &&Remains| (it.id, it.term, it.entry) == (end.node, end.term, end.entry);
        if let Some(known) = examined.get(&group).filter(is_same) {
            return Ok(Some(known.clone()));
        }
        let read = |data: &Database| {
            Remains::of(end.node, (end.term, end.entry), Members::default(), data)
        };
        let remains = read_replica(&dir, &options, read)?;
        examined.insert(group, remains.clone());
        Ok(Some(remains))
    }
}

impl Call for Examine {
    /// The replica of the node, and the prepared transactions of its other groups that write to the group.
    type Reply = (Option<Remains>, Vec<TxnId>);
    const NEEDS_LEAD: bool = false;
    const WITHIN: Duration = BRIEF.saturating_mul(20);

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        let started = at.hub.survivors.started.read().get(&self.group).cloned();
        let mut open = Vec::new();
        for replica in at.hub.replicas().values() {
            let shard = &replica.database.shard;
            let prepared = shard.participant().prepared().into_iter().map(|it| it.terms);
            let concerned = prepared.filter(|terms| terms.participants.contains(&self.group));
            open.extend(concerned.map(|terms| terms.txn));
            let state = shard.snapshot();
            let concerned = state.two_phase.decisions().filter(|(_, decision)| {
                decision.shares.iter().any(|share| share.shard == self.group)
            });
            open.extend(concerned.map(|(txn, _)| txn));
        }
        match started {
            Some(started) => Ok((Some(started.remains()), open)),
            None => Ok((at.hub.survivors.set_aside(at.hub, self.group)?, open)),
        }
    }
}

/// What is left of a group without a majority, and what its recovery would keep and lose.
#[derive(Debug)]
pub struct RecoveryPlan {
    /// Its number.
    pub group: u32,
    /// Its nodes, each with its replica if it answers and has one that runs.
    pub nodes: BTreeMap<u64, Option<Remains>>,
    /// Its collections, each with the records that the best replica has at least. `None` if this replica lacks the
    /// collection.
    pub collections: BTreeMap<String, Option<u64>>,
    /// The transactions over several groups that have not ended in all of them.
    pub transactions: Vec<TxnId>,
    /// The collections whose moves from or to the group would be given up.
    pub moves: Vec<String>,
    /// Sentences that name the collections which change their group, and the copies which are deleted.
    pub findings: Vec<String>,
    /// What happens to the collections of a group that waits after the recovery of group 0.
    pub(super) choices: Vec<CopyChoice>,
    pub(super) listed: Arc<Group>,
    /// The node on which the group would begin again.
    pub(super) founder: u64,
}

impl RecoveryPlan {
    /// Finds what a recovery of a group would keep and lose. Fails with `precondition_failed` if the group needs none.
    pub fn examine(hub: &Arc<Hub>, group: u32) -> Result<Self> {
        let survey = hub.survey()?;
        let mut plan = Self::ask_nodes(hub, &survey, group)?;
        if survey.works(group) || plan.has_majority() {
            let detail = format!(
                "group {group} need not be recovered: more than half of its replicas run, and elect a leader by themselves"
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        let copies = plan.best().map(|(_, best)| best.copies.clone()).unwrap_or_default();
        let mut places = survey.directory.places.clone();
        if plan.listed.is_waiting {
            plan.choices = plan.choose_copies(hub, &survey, &copies)?;
            plan.findings = plan.choices.iter().flat_map(CopyChoice::findings).collect();
            places.extend(
                plan.choices.iter().filter_map(|it| Some((it.name.clone(), it.next_place()?))),
            );
        } else {
            let outdated =
                copies.iter().filter(|it| !it.is_dropped && !it.is_at(places.get(&it.name)));
            plan.findings = outdated.map(describe_outdated).collect();
        }
        let records = |it: &CollectionCopy| (it.id, if it.is_dropped { 0 } else { it.records });
        let records: BTreeMap<_, _> = copies.iter().map(records).collect();
        let own = places.iter().filter(|(_, place)| place.group == group);
        plan.collections =
            own.map(|(name, place)| (name.clone(), records.get(&place.id).copied())).collect();
        Ok(plan)
    }

    /// Asks all nodes for their replicas of a group. The result lists no collections yet.
    pub(super) fn ask_nodes(hub: &Arc<Hub>, survey: &Survey, group: u32) -> Result<Self> {
        let listed = survey.directory.groups.get(&group).cloned();
        let listed = listed.ok_or_else(|| not_further(group))?;
        let mut nodes = BTreeMap::new();
        let mut transactions = Vec::new();
        nodes.extend(listed.all().map(|id| (node_of(id), None)));
        let running = survey.members.keys().filter(|node| survey.facts(**node).is_some());
        let calls: Vec<_> = running.map(|node| (*node, 0, Examine { group })).collect();
        for ((node, ..), answer) in calls.iter().zip(hub.call_each_at(&calls)) {
            // An earlier version could not apply the record of the recovery.
            let advice =
                || format!("node {node} must respond, with a version that recovers groups");
            let (remains, open) = answer.map_err(|error| error.note(advice()))?;
            transactions.extend(open);
            let counts =
                |it: &Remains| listed.is_recovering() || listed.replica_on(*node) == Some(it.id);
            if let Some(remains) = remains.filter(counts) {
                nodes.insert(*node, Some(remains));
            }
        }
        transactions.sort_unstable();
        transactions.dedup();
        let places = survey.directory.places.iter();
        let moves = places.filter(|(_, place)| is_moving_with(place, group));
        Ok(RecoveryPlan {
            group,
            nodes,
            collections: BTreeMap::new(),
            transactions,
            moves: moves.map(|(name, _)| name.clone()).collect(),
            findings: Vec::new(),
            choices: Vec::new(),
            listed,
            founder: founder(survey).unwrap_or(hub.node),
        })
    }

    /// The replica with the newest entry, and its node. It has all acknowledged writes that any of the others has. The
    /// entries of a replica that has missed an earlier recovery were given up then, so they do not count.
    pub fn best(&self) -> Option<(u64, &Remains)> {
        let found = self.nodes.iter().filter_map(|(node, it)| Some((*node, it.as_ref()?)));
        found.max_by_key(|(_, it)| (it.incarnation, it.term, it.entry, it.time_us))
    }

    /// Whether the recovery deletes a copy of a collection with records that the kept copy lacks.
    pub fn deletes_records(&self) -> bool {
        self.choices.iter().flat_map(|choice| &choice.deleted).any(|it| it.is_unique)
    }

    /// Whether the replicas that answer can elect a leader by themselves.
    fn has_majority(&self) -> bool {
        let answers = |id: &&ReplicaId| self.nodes.values().flatten().any(|it| it.id == **id);
        // During a change, the old and the new voters need a majority each.
        let members = self.best().map(|(_, best)| &best.members).filter(|it| !it.is_changing);
        members.is_some_and(|it| 2 * it.voters.iter().filter(answers).count() > it.voters.len())
    }
}

fn describe_outdated(copy: &CollectionCopy) -> String {
    let CollectionCopy { group, name, records, .. } = copy;
    format!(
        "Group {group} deletes its copy of {name:?} with {records} records, because the collection has left the group since."
    )
}

/// Whether a collection is on its way from or to `group`.
pub(super) fn is_moving_with(place: &Placement, group: u32) -> bool {
    !place.is_settled() && place.moving.is_some_and(|it| it.from == group || it.to == group)
}

fn founder(survey: &Survey) -> Option<u64> {
    let layout = survey.layout();
    let best = layout.usable_nodes().min_by_key(|(_, it)| (it.has_wrong_clock, it.is_drained));
    best.map(|(node, _)| node)
}

fn not_further(group: u32) -> Error {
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
