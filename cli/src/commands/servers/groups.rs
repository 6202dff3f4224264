//! The commands of `cluster` that concern Raft groups. The cluster completes an admin request in the background, so a
//! command that waits can be interrupted at any time.
#![allow(clippy::disallowed_methods, reason = "these waits for other processes are never replayed")]

use std::time::{Duration, Instant};

use blockdb::unstable::system::Backoff;
use blockdb::{Code, ConnectOptions, Error, Result};
use blockdb_server::node::cluster::{
    AddGroupsRequest, GroupAdminRequest, GroupStatus, GroupsResponse, PlaceStatus, PlannedStep,
    send_group_request,
};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Value, json};

use super::cluster::cluster_urls;
use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, OutputFormat, escape_control_chars, print_note};

const GROUP_TABLE_HEADINGS: [&str; 6] =
    ["group", "leader", "nodes", "collections", "bytes", "state"];
/// A waiting command fails if the cluster does not respond for this long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// A waiting command prints its reason after this time, and at most this often.
const NOTE_INTERVAL: Duration = Duration::from_secs(2);
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

#[derive(Subcommand, Debug)]
pub enum GroupOp {
    /// Show the groups, the collections that move, and problems
    #[command(after_help = "\
Example:
  blockdb --db http://127.0.0.1:7420 cluster groups
  blockdb --db http://127.0.0.1:7420 cluster groups events")]
    Groups {
        /// Show the group of this collection, instead of the collections that move
        collection: Option<String>,
    },
    /// Add groups, so that collections can have different leaders and nodes
    #[command(after_help = "\
Example:
  blockdb --db http://127.0.0.1:7420 cluster add-groups 2
  blockdb --db http://127.0.0.1:7420 cluster move events --to 1

Groups cannot be removed.")]
    AddGroups {
        /// Number of new groups
        count: u32,
        /// Number of nodes that keep each group [default: 3]
        #[arg(long, value_name = "N")]
        replicas: Option<u32>,
        /// Region in which the groups have their leaders (see serve --region)
        #[arg(long, value_name = "REGION")]
        lead_in: Option<String>,
        /// Time without a heartbeat until these groups elect a leader, in milliseconds
        #[arg(long, value_name = "N")]
        election_ms: Option<u32>,
        #[command(flatten)]
        patience: WaitArg,
    },
    /// Move a collection to another group while it is in use
    #[command(after_help = "\
Example:
  blockdb --db http://127.0.0.1:7420 cluster move events --to 1
  blockdb --db http://127.0.0.1:7420 cluster move events --cancel

The cluster continues the move if this command is interrupted.")]
    Move {
        /// Name of the collection
        collection: String,
        /// Number of the group
        #[arg(long, value_name = "N", required_unless_present = "cancel")]
        to: Option<u32>,
        /// Cancel the running move
        #[arg(long, conflicts_with = "to")]
        cancel: bool,
        #[command(flatten)]
        patience: WaitArg,
    },
    /// Show the steps that the cluster will take, and those that balance would add
    #[command(after_help = "Example:\n  blockdb --db http://127.0.0.1:7420 cluster plan")]
    Plan,
    /// Move replicas until all nodes have equal shares, for example after a node has joined
    #[command(after_help = "\
Example:
  blockdb --db http://127.0.0.1:7420 cluster balance
  blockdb --db http://127.0.0.1:7420 cluster balance --stop")]
    Balance {
        /// Begin no further moves
        #[arg(long)]
        stop: bool,
        #[command(flatten)]
        patience: WaitArg,
    },
    /// Set whether each new collection goes to the group with the fewest collections
    #[command(after_help = "Example:\n  blockdb --db http://127.0.0.1:7420 cluster spread on")]
    Spread {
        /// With off, new collections stay in group 0
        switch: Switch,
    },
}

#[derive(Args, Debug)]
pub struct WaitArg {
    /// Return at once; the cluster continues, and cluster groups shows its progress
    #[arg(long)]
    no_wait: bool,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switch {
    On,
    Off,
}

impl GroupOp {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let client = GroupAdminClient::new(cli, output.format())?;
        let status = match self {
            Self::Groups { collection } => {
                let mut status = client.send(&GroupAdminRequest::ListGroups(collection.clone()))?;
                if let Some(name) = collection {
                    status.places.retain(|placement| placement.collection == *name);
                }
                status
            }
            Self::AddGroups { count, replicas, lead_in, election_ms, patience: wait_arg } => {
                let status = client.send(&GroupAdminRequest::AddGroups(AddGroupsRequest {
                    count: *count,
                    replicas: *replicas,
                    lead_in: lead_in.clone(),
                    election_ms: *election_ms,
                }))?;
                let previous_group_count = status.groups.len().saturating_sub(*count as usize);
                client.poll_until_done(status, None, wait_arg, |status| {
                    let unfinished = status
                        .groups
                        .iter()
                        .skip(previous_group_count)
                        .find(|group| !group.is_complete)?;
                    Some(format!("group {} is being set up", unfinished.group))
                })?
            }
            Self::Move { collection, to, patience: wait_arg, .. } => {
                client.move_collection(collection, *to, wait_arg)?
            }
            Self::Plan => {
                return print_plan(&client.send(&GroupAdminRequest::ListGroups(None))?, output);
            }
            Self::Balance { stop, patience: wait_arg } => {
                let status = client.send(&GroupAdminRequest::SetBalancing(!stop))?;
                client.poll_until_done(status, None, wait_arg, |status| {
                    let plan =
                        if status.is_balancing { &status.balanced_plan } else { &status.plan };
                    let next = plan.first().map(|next| {
                        format!(
                            "steps left: {}; next in group {}: {}",
                            plan.len(),
                            next.group,
                            next.step
                        )
                    });
                    let unfinished = || status.groups.iter().find(|group| is_changing(group));
                    next.or_else(|| {
                        unfinished()
                            .map(|unfinished| format!("group {} is changing", unfinished.group))
                    })
                })?
            }
            Self::Spread { switch } => {
                client.send(&GroupAdminRequest::SetSpreadNewCollections(*switch == Switch::On))?
            }
        };
        print_status(&status, output)
    }
}

/// Whether a group is incomplete for another reason than unreachable nodes, which may never return.
fn is_changing(group: &GroupStatus) -> bool {
    let has_membership_changes =
        group.group > 0 && !(group.joining.is_empty() && group.leaving.is_empty());
    !group.is_complete && (group.silent.is_empty() || has_membership_changes)
}

/// Fails unless `--db` names a cluster with this group.
pub fn check_group_exists(cli: &Cli, group: u32) -> Result<()> {
    if cli.url().is_none() {
        return Err(Error::invalid(
            "--group needs the URL of a cluster, such as `--db http://127.0.0.1:7420`",
        ));
    }
    let status = GroupAdminClient::new(cli, OutputFormat::Table)?
        .send(&GroupAdminRequest::ListGroups(None))?;
    if status.groups.iter().any(|candidate| candidate.group == group) {
        return Ok(());
    }
    Err(Error::new(
        Code::NotFound,
        format!("the cluster has no group {group}; see `blockdb cluster groups`"),
    ))
}

/// Moves a collection, and waits until it has arrived.
pub fn move_collection(cli: &Cli, name: &str, to: u32, format: OutputFormat) -> Result<()> {
    GroupAdminClient::new(cli, format)?
        .move_collection(name, Some(to), &WaitArg { no_wait: false })
        .map(drop)
}

/// Returns the groups that wait for their recovery, after that of group 0.
pub fn groups_awaiting_recovery(cli: &Cli, format: OutputFormat) -> Result<Vec<u32>> {
    let status = GroupAdminClient::new(cli, format)?.send(&GroupAdminRequest::ListGroups(None))?;
    let waiting = status.groups.iter().filter(|it| it.is_recovering && it.voters.is_empty());
    Ok(waiting.map(|it| it.group).collect())
}

/// Waits until the recovery of a group has ended.
pub fn await_recovery(cli: &Cli, group: u32, format: OutputFormat) -> Result<()> {
    let client = GroupAdminClient::new(cli, format)?;
    let pending_work = |status: &GroupsResponse| {
        let recovering = status.groups.iter().find(|it| it.group == group && it.is_recovering);
        recovering.map(|_| format!("waiting for group {group}"))
    };
    client
        .poll_until_done(
            client.send(&GroupAdminRequest::ListGroups(None))?,
            None,
            &WaitArg { no_wait: false },
            pending_work,
        )
        .map(drop)
}

/// Sends admin requests about groups to the cluster of `--db`.
struct GroupAdminClient {
    urls: String,
    options: ConnectOptions,
    format: OutputFormat,
}

impl GroupAdminClient {
    fn new(cli: &Cli, format: OutputFormat) -> Result<Self> {
        Ok(Self { urls: cluster_urls(cli)?, options: cli.connect_options()?, format })
    }

    fn send(&self, request: &GroupAdminRequest) -> Result<GroupsResponse> {
        send_group_request(&self.urls, request, &self.options)
    }

    /// Polls the status until `pending_work` returns `None`.
    fn poll_until_done(
        &self,
        mut status: GroupsResponse,
        collection: Option<&str>,
        wait_arg: &WaitArg,
        pending_work: impl Fn(&GroupsResponse) -> Option<String>,
    ) -> Result<GroupsResponse> {
        let mut backoff = PollBackoff::new(self.format);
        let mut last_response = Instant::now();
        while let Some(pending_work) = pending_work(&status).filter(|_| !wait_arg.no_wait) {
            let reasons: Vec<&str> =
                [&pending_work].into_iter().chain(&status.problems).map(String::as_str).collect();
            backoff.sleep(&reasons.join("; "));
            match self.send(&GroupAdminRequest::ListGroups(collection.map(str::to_owned))) {
                Ok(new_status) => {
                    status = new_status;
                    last_response = Instant::now();
                }
                // The next leader continues with the request.
                Err(error)
                    if error.code() == Code::Unavailable
                        && last_response.elapsed() < RESPONSE_TIMEOUT => {}
                Err(error) => return Err(error),
            }
        }
        Ok(status)
    }

    /// Moves a collection, or cancels its move if `to` is `None`.
    fn move_collection(
        &self,
        name: &str,
        to: Option<u32>,
        wait_arg: &WaitArg,
    ) -> Result<GroupsResponse> {
        let status = self.send(&GroupAdminRequest::MoveCollection(name.to_owned(), to))?;
        let placement_in = |status: &GroupsResponse| {
            status.places.iter().find(|placement| placement.collection == name).cloned()
        };
        let status = self.poll_until_done(status, Some(name), wait_arg, |status| {
            placement_in(status)
                .filter(|placement| placement.moves_to.is_some())
                .map(|placement| describe_placement(&placement))
        })?;
        match (placement_in(&status), to) {
            (Some(placement), Some(to))
                if placement.moves_to.is_none() && placement.group != to =>
            {
                Err(Error::new(Code::PreconditionFailed, describe_placement(&placement)))
            }
            _ => Ok(status),
        }
    }
}

/// The growing delays between the polls of a command that waits for the cluster.
pub struct PollBackoff {
    format: OutputFormat,
    delay: Duration,
    /// When the last reason was printed, or when the wait began.
    printed_at: Instant,
    printed_reason: String,
}

impl PollBackoff {
    pub fn new(format: OutputFormat) -> Self {
        Self {
            format,
            delay: POLL_BACKOFF.next_delay(None),
            printed_at: Instant::now(),
            printed_reason: String::new(),
        }
    }

    /// Waits a little longer than the last time. Prints `reason` if it is new.
    pub fn sleep(&mut self, reason: &str) {
        if self.printed_at.elapsed() >= NOTE_INTERVAL && self.printed_reason != reason {
            print_note(self.format, reason);
            self.printed_at = Instant::now();
            reason.clone_into(&mut self.printed_reason);
        }
        std::thread::sleep(self.delay);
        self.delay = POLL_BACKOFF.next_delay(Some(self.delay));
    }
}

fn describe_placement(placement: &PlaceStatus) -> String {
    let PlaceStatus { collection, group, phase, obstacle, failure, .. } = placement;
    let state = match placement.moves_to {
        Some(to) => format!("moves from group {group} to group {to} ({phase})"),
        None if failure.is_empty() => format!("is in group {group}"),
        None => format!("is in group {group}; its last move was given up: {failure}"),
    };
    let delay =
        if obstacle.is_empty() { String::new() } else { format!("; it is delayed: {obstacle}") };
    format!("collection {collection:?} {state}{delay}")
}

fn print_status(status: &GroupsResponse, output: &mut Output) -> CommandResult {
    if output.is_json() {
        return Ok(output.write_object(&to_json(status))?);
    }
    let format_node = |node: &u64| match status.regions.get(node) {
        Some(region) => format!("{node} ({region})"),
        None => node.to_string(),
    };
    let format_nodes = |nodes: &[u64]| nodes.iter().map(format_node).collect::<Vec<_>>().join(", ");
    let rows = status.groups.iter().map(|group| {
        let state = match (&group.joining[..], &group.leaving[..]) {
            _ if group.is_complete => "complete".to_owned(),
            _ if group.is_recovering => "recovering".to_owned(),
            _ if group.leader == 0 => "no leader".to_owned(),
            ([], []) if !group.silent.is_empty() => {
                let voter_count = group.voters.len();
                format!("{} of {voter_count} replicas", voter_count - group.silent.len())
            }
            ([], []) => "changing".to_owned(),
            ([], leaving) => format!("leaving: {}", format_nodes(leaving)),
            (joining, _) => format!("joining: {}", format_nodes(joining)),
        };
        vec![
            group.group.to_string(),
            if group.leader == 0 { String::new() } else { format_node(&group.leader) },
            format_nodes(&group.voters),
            group.collections.to_string(),
            group.bytes.to_string(),
            state,
        ]
    });
    output.write_rows(&GROUP_TABLE_HEADINGS, rows.collect())?;
    let spread_note =
        status.spreads.then(|| "new collections are spread over the groups".to_owned());
    let problems = status.problems.iter().map(|problem| format!("! {problem}"));
    for line in status.places.iter().map(describe_placement).chain(spread_note).chain(problems) {
        output.write_line(&escape_control_chars(&line))?;
    }
    Ok(())
}

fn print_plan(status: &GroupsResponse, output: &mut Output) -> CommandResult {
    if output.is_json() {
        return Ok(output.write_object(&to_json(status))?);
    }
    let is_balancing_step = |step: &&PlannedStep| !status.plan.contains(step);
    let when = if status.is_balancing { "planned" } else { "with cluster balance" };
    let extra = status.balanced_plan.iter().filter(is_balancing_step).map(|step| (step, when));
    let steps = status.plan.iter().map(|step| (step, "planned")).chain(extra);
    let rows: Vec<_> = steps
        .map(|(step, when)| vec![step.group.to_string(), step.step.clone(), when.to_owned()])
        .collect();
    match (rows.is_empty(), status.problems.is_empty()) {
        (true, true) => {
            output.write_line("nothing is left to do, and the nodes have equal shares")?
        }
        (true, false) => output.write_line("no step is planned at the moment")?,
        (false, _) => output.write_rows(&["group", "step", "when"], rows)?,
    }
    for problem in &status.problems {
        output.write_line(&escape_control_chars(&format!("! {problem}")))?;
    }
    Ok(())
}

fn to_json(status: &GroupsResponse) -> Value {
    let non_empty = |non_empty: &String| (!non_empty.is_empty()).then(|| non_empty.clone());
    let steps = |steps: &[PlannedStep]| -> Value {
        steps.iter().map(|step| json!({ "group": step.group, "step": step.step })).collect()
    };
    let groups = status.groups.iter().map(|group| {
        json!({
            "group": group.group,
            "leader": (group.leader > 0).then_some(group.leader),
            "voters": group.voters,
            "joining": group.joining,
            "leaving": group.leaving,
            "silent": group.silent,
            "recovering": group.is_recovering,
            "complete": group.is_complete,
            "collections": group.collections,
            "bytes": group.bytes,
            "lead_in": group.lead_in,
        })
    });
    let placements = status.places.iter().map(|placement| {
        json!({
            "collection": placement.collection,
            "group": placement.group,
            "moves_to": placement.moves_to,
            "phase": non_empty(&placement.phase),
            "obstacle": non_empty(&placement.obstacle),
            "failure": non_empty(&placement.failure),
        })
    });
    json!({
        "groups": groups.collect::<Value>(),
        "places": placements.collect::<Value>(),
        "plan": steps(&status.plan),
        "balanced_plan": steps(&status.balanced_plan),
        "balancing": status.is_balancing,
        "spreads": status.spreads,
        "regions": status.regions,
        "problems": status.problems,
    })
}
