//! The calls of operators that concern groups. The leader of group 0 answers them.

use std::sync::Arc;

use blockdb::hosting::node::groups::{
    Hub, NewGroups, Phase, ReplicaAllocator, Survey, Wishes, node_of,
};
use blockdb::{Code, Error, Result};
use blockdb_proto::cluster::{
    AddGroupsRequest, GroupStatus, GroupsResponse, MoveRequest, PlaceStatus, PlannedStep,
};

use super::Groups;

/// The most steps of a plan that are shown.
const STEPS_MAX: usize = 1_000;

impl Groups {
    /// Returns the state of all groups, with the placement of `collection`.
    pub async fn status(&self, collection: Option<String>) -> Result<GroupsResponse> {
        let obstacles = self.obstacles.lock().clone();
        self.blocking(move |hub| {
            collection.iter().try_for_each(|name| hub.check_exists(name))?;
            let survey = hub.survey()?;
            let mut status = status_of(&survey);
            let others =
                survey.directory.moving.iter().filter(|name| Some(*name) != collection.as_ref());
            for name in collection.iter().chain(others) {
                let obstacle = obstacles.get(name).cloned().unwrap_or_default();
                status.places.push(PlaceStatus { obstacle, ..place_of(&survey, name) });
            }
            Ok(status)
        })
        .await
    }

    /// Adds groups.
    pub async fn add(&self, request: AddGroupsRequest) -> Result<GroupsResponse> {
        let AddGroupsRequest { count, replicas, lead_in, election_ms } = request;
        self.order(None, move |hub| {
            hub.add_groups(&NewGroups { count, replicas, lead_in, election_ms }).map(drop)
        })
        .await
    }

    /// Begins or cancels a move.
    pub async fn move_collection(&self, request: MoveRequest) -> Result<GroupsResponse> {
        let MoveRequest { collection, group } = request;
        let order = self.order(Some(collection.clone()), move |hub| match group {
            Some(group) => hub.begin_move(&collection, group),
            None => hub.cancel_move(&collection),
        });
        order.await
    }

    /// Begins or ends the balancing of replicas. Nodes whose removal was given up get their shares too.
    pub async fn balance(&self, is_on: bool) -> Result<GroupsResponse> {
        self.check_exist(is_on)?;
        let change = move |wishes: &mut Wishes| {
            wishes.is_balancing = is_on;
            if is_on {
                wishes.leaving.clear();
            }
        };
        self.order(None, move |hub| hub.change_wishes(change)).await
    }

    /// Sets whether new collections are spread over the groups.
    pub async fn spread(&self, is_on: bool) -> Result<GroupsResponse> {
        self.check_exist(is_on)?;
        self.order(None, move |hub| hub.change_wishes(|wishes| wishes.spreads_collections = is_on))
            .await
    }

    /// Fails with `conflict` while the node `node` has replicas. They begin to move to other nodes.
    pub async fn vacate(&self, node: u64) -> Result<()> {
        let left = if self.exist() {
            self.blocking(move |hub| ReplicaAllocator::new(hub)?.vacate(node)).await?
        } else {
            Vec::new()
        };
        self.ordered.notify_waiters();
        if left.is_empty() {
            return Ok(());
        }
        let left: Vec<String> = left.iter().map(u32::to_string).collect();
        let detail = format!(
            "node {node} is removed when its replicas have moved to other nodes; left are those of group {}",
            left.join(", ")
        );
        Err(Error::new(Code::Conflict, detail))
    }

    fn check_exist(&self, is_needed: bool) -> Result<()> {
        match is_needed && !self.exist() {
            true => Err(Error::new(
                Code::PreconditionFailed,
                "the cluster has only group 0; add others with `blockdb cluster add-groups`",
            )),
            false => Ok(()),
        }
    }

    async fn order(
        &self,
        collection: Option<String>,
        record: impl FnOnce(&Arc<Hub>) -> Result<()> + Send + 'static,
    ) -> Result<GroupsResponse> {
        self.blocking(record).await?;
        self.ordered.notify_waiters();
        self.status(collection).await
    }
}

fn status_of(survey: &Survey) -> GroupsResponse {
    let plan = |balances: bool| -> Vec<PlannedStep> {
        survey
            .plan(balances)
            .take(STEPS_MAX)
            .map(|(group, step)| PlannedStep { group, step: step.to_string() })
            .collect()
    };
    let (plan, balanced_plan, wishes) = (plan(false), plan(true), &survey.directory.wishes);
    let facts =
        survey.reports.iter().filter_map(|(node, report)| Some((*node, &report.as_ref().ok()?.0)));
    let numbers = std::iter::once(0).chain(survey.directory.groups.keys().copied());
    let groups = numbers.map(|number| {
        let status = group_of(survey, number);
        GroupStatus {
            is_complete: status.is_complete && plan.iter().all(|step| step.group != number),
            ..status
        }
    });
    GroupsResponse {
        groups: groups.collect(),
        places: Vec::new(),
        plan,
        balanced_plan,
        is_balancing: wishes.is_balancing,
        spreads: wishes.spreads_collections,
        regions: facts
            .filter(|(_, facts)| !facts.region.is_empty())
            .map(|(node, facts)| (node, facts.region.clone()))
            .collect(),
        problems: survey.problems(),
    }
}

fn group_of(survey: &Survey, number: u32) -> GroupStatus {
    let leader = survey.leader(number);
    let listed = survey.directory.groups.get(&number);
    let nodes = |ids: &mut dyn Iterator<Item = &u64>| {
        let mut nodes: Vec<u64> = ids.copied().map(node_of).collect();
        nodes.sort_unstable();
        nodes
    };
    let members = leader.map(|leader| leader.members.clone()).unwrap_or_default();
    // Without a leader it is not known which replicas vote.
    let votes = |id: &&u64| leader.is_none() || members.voters.contains(id);
    let (voters, joining) = match listed {
        Some(group) => (
            nodes(&mut group.replicas.iter().filter(votes)),
            nodes(&mut group.replicas.iter().filter(|id| !votes(id))),
        ),
        None => (nodes(&mut members.voters.iter()), nodes(&mut members.learners.iter())),
    };
    let is_silent = |node: &u64| survey.facts(*node).is_none();
    let silent: Vec<u64> = voters.iter().copied().filter(is_silent).collect();
    let is_recovering = listed.is_some_and(|group| group.is_recovering());
    GroupStatus {
        group: number,
        leader: leader.map_or(0, |leader| node_of(leader.id)),
        voters,
        joining,
        leaving: listed.map(|group| nodes(&mut group.leaving.iter())).unwrap_or_default(),
        is_complete: silent.is_empty()
            && !is_recovering
            && listed.map_or(leader.is_some(), |group| {
                group.is_founded && group.leaving.is_empty() && survey.is_complete(number)
            }),
        collections: leader.map_or(0, |leader| leader.collections),
        bytes: leader.map_or(0, |leader| leader.bytes),
        lead_in: listed.and_then(|group| group.lead_in.clone()),
        silent,
        is_recovering,
    }
}

fn place_of(survey: &Survey, name: &str) -> PlaceStatus {
    let place = survey.directory.places.get(name);
    let moving = place.and_then(|place| place.moving);
    let phase = moving.map_or("", |moving| match moving.phase {
        Phase::Copying => "copying",
        Phase::Switching => "switching",
        Phase::Cleaning => "cleaning",
        Phase::Cancelling | Phase::Withdrawing => "cancelling",
    });
    PlaceStatus {
        collection: name.to_owned(),
        group: survey.directory.group_of(name),
        moves_to: moving.filter(|moving| moving.phase != Phase::Cleaning).map(|moving| moving.to),
        phase: phase.to_owned(),
        obstacle: String::new(),
        failure: place.and_then(|place| place.failure.clone()).unwrap_or_default(),
    }
}
