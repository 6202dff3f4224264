//! The commands of `cluster` that concern Raft groups. The cluster completes an admin request in the background, so a
//! command that waits can be interrupted at any time.
#![allow(clippy::disallowed_methods, reason = "these waits for other processes are never replayed")]

use std::time::{Duration, Instant};

use blockdb::{Code, ConnectOptions, Error, Result};
use blockdb_server::node::cluster::{
    AddGroupsRequest, GroupStatus, GroupsResponse, Order, PlaceStatus, PlannedStep, order,
};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Value, json};

use super::cluster::urls_of;
use crate::args::Cli;
use crate::exit::Outcome;
use crate::output::{Format, Output, note, printable};

const HEADINGS: [&str; 6] = ["group", "leader", "nodes", "collections", "bytes", "state"];
/// A waiting command fails if the cluster does not respond for this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// A waiting command prints its reason after this time, and at most this often.
const NOTE_EVERY: Duration = Duration::from_secs(2);

#[derive(Subcommand, Debug)]
pub enum Action {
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
        patience: Patience,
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
        patience: Patience,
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
        patience: Patience,
    },
    /// Set whether each new collection goes to the group with the fewest collections
    #[command(after_help = "Example:\n  blockdb --db http://127.0.0.1:7420 cluster spread on")]
    Spread {
        /// With off, new collections stay in group 0
        switch: Switch,
    },
}

#[derive(Args, Debug)]
pub struct Patience {
    /// Return at once; the cluster continues, and cluster groups shows its progress
    #[arg(long)]
    no_wait: bool,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switch {
    On,
    Off,
}

impl Action {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        let cluster = Asked::new(cli, output.format())?;
        let status = match self {
            Self::Groups { collection } => {
                let mut status = cluster.send(&Order::Show(collection.clone()))?;
                if let Some(name) = collection {
                    status.places.retain(|place| place.collection == *name);
                }
                status
            }
            Self::AddGroups { count, replicas, lead_in, election_ms, patience } => {
                let status = cluster.send(&Order::Add(AddGroupsRequest {
                    count: *count,
                    replicas: *replicas,
                    lead_in: lead_in.clone(),
                    election_ms: *election_ms,
                }))?;
                let old = status.groups.len().saturating_sub(*count as usize);
                cluster.wait(status, None, patience, |status| {
                    let late = status.groups.iter().skip(old).find(|group| !group.is_complete)?;
                    Some(format!("group {} is being set up", late.group))
                })?
            }
            Self::Move { collection, to, patience, .. } => {
                cluster.move_collection(collection, *to, patience)?
            }
            Self::Plan => return print_plan(&cluster.send(&Order::Show(None))?, output),
            Self::Balance { stop, patience } => {
                let status = cluster.send(&Order::Balance(!stop))?;
                cluster.wait(status, None, patience, |status| {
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
                    let late = || status.groups.iter().find(|group| is_changing(group));
                    next.or_else(|| late().map(|late| format!("group {} is changing", late.group)))
                })?
            }
            Self::Spread { switch } => cluster.send(&Order::Spread(*switch == Switch::On))?,
        };
        print_status(&status, output)
    }
}

/// Whether a group is incomplete for another reason than unreachable nodes, which may never return.
fn is_changing(group: &GroupStatus) -> bool {
    let has_steps = group.group > 0 && !(group.joining.is_empty() && group.leaving.is_empty());
    !group.is_complete && (group.silent.is_empty() || has_steps)
}

/// Fails unless `--db` names a cluster with this group.
pub fn check_exists(cli: &Cli, group: u32) -> Result<()> {
    if cli.url().is_none() {
        return Err(Error::invalid(
            "--group needs the URL of a cluster, such as `--db http://127.0.0.1:7420`",
        ));
    }
    let status = Asked::new(cli, Format::Table)?.send(&Order::Show(None))?;
    if status.groups.iter().any(|found| found.group == group) {
        return Ok(());
    }
    Err(Error::new(
        Code::NotFound,
        format!("the cluster has no group {group}; see `blockdb cluster groups`"),
    ))
}

/// Moves a collection, and waits until it has arrived.
pub fn move_collection(cli: &Cli, name: &str, to: u32, format: Format) -> Result<()> {
    Asked::new(cli, format)?.move_collection(name, Some(to), &Patience { no_wait: false }).map(drop)
}

/// Returns the groups that wait for their recovery, after that of group 0.
pub fn waiting(cli: &Cli, format: Format) -> Result<Vec<u32>> {
    let status = Asked::new(cli, format)?.send(&Order::Show(None))?;
    let waiting = status.groups.iter().filter(|it| it.is_recovering && it.voters.is_empty());
    Ok(waiting.map(|it| it.group).collect())
}

/// Waits until the recovery of a group has ended.
pub fn await_recovery(cli: &Cli, group: u32, format: Format) -> Result<()> {
    let asked = Asked::new(cli, format)?;
    let left = |status: &GroupsResponse| {
        let recovering = status.groups.iter().find(|it| it.group == group && it.is_recovering);
        recovering.map(|_| format!("waiting for group {group}"))
    };
    asked.wait(asked.send(&Order::Show(None))?, None, &Patience { no_wait: false }, left).map(drop)
}

/// Sends admin requests about groups to the cluster of `--db`.
struct Asked {
    urls: String,
    options: ConnectOptions,
    format: Format,
}

impl Asked {
    fn new(cli: &Cli, format: Format) -> Result<Self> {
        Ok(Self { urls: urls_of(cli)?, options: cli.connect_options()?, format })
    }

    fn send(&self, what: &Order) -> Result<GroupsResponse> {
        order(&self.urls, what, &self.options)
    }

    /// Polls the status until `pending_work` returns `None`.
    fn wait(
        &self,
        mut status: GroupsResponse,
        collection: Option<&str>,
        patience: &Patience,
        left: impl Fn(&GroupsResponse) -> Option<String>,
    ) -> Result<GroupsResponse> {
        let mut waiting = Waiting::new(self.format);
        let mut answered = Instant::now();
        while let Some(left) = left(&status).filter(|_| !patience.no_wait) {
            let reasons: Vec<&str> =
                [&left].into_iter().chain(&status.problems).map(String::as_str).collect();
            waiting.pause(&reasons.join("; "));
            match self.send(&Order::Show(collection.map(str::to_owned))) {
                Ok(newer) => {
                    status = newer;
                    answered = Instant::now();
                }
                // The next leader continues with the request.
                Err(error)
                    if error.code() == Code::Unavailable && answered.elapsed() < SILENCE_MAX => {}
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
        patience: &Patience,
    ) -> Result<GroupsResponse> {
        let status = self.send(&Order::Move(name.to_owned(), to))?;
        let place_in = |status: &GroupsResponse| {
            status.places.iter().find(|place| place.collection == name).cloned()
        };
        let status = self.wait(status, Some(name), patience, |status| {
            place_in(status).filter(|place| place.moves_to.is_some()).map(|place| sentence(&place))
        })?;
        match (place_in(&status), to) {
            (Some(place), Some(to)) if place.moves_to.is_none() && place.group != to => {
                Err(Error::new(Code::PreconditionFailed, sentence(&place)))
            }
            _ => Ok(status),
        }
    }
}

/// The growing delays between the polls of a command that waits for the cluster.
pub struct Waiting {
    format: Format,
    pause: Duration,
    /// When the last reason was printed, or when the wait began.
    printed_at: Instant,
    printed_reason: String,
}

impl Waiting {
    pub fn new(format: Format) -> Self {
        Self {
            format,
            pause: Duration::from_millis(10),
            printed_at: Instant::now(),
            printed_reason: String::new(),
        }
    }

    /// Waits a little longer than the last time. Prints `reason` if it is new.
    pub fn pause(&mut self, reason: &str) {
        if self.printed_at.elapsed() >= NOTE_EVERY && self.printed_reason != reason {
            note(self.format, reason);
            self.printed_at = Instant::now();
            reason.clone_into(&mut self.printed_reason);
        }
        std::thread::sleep(self.pause);
        self.pause = (self.pause * 3 / 2).min(Duration::from_millis(500));
    }
}

fn sentence(place: &PlaceStatus) -> String {
    let PlaceStatus { collection, group, phase, obstacle, failure, .. } = place;
    let state = match place.moves_to {
        Some(to) => format!("moves from group {group} to group {to} ({phase})"),
        None if failure.is_empty() => format!("is in group {group}"),
        None => format!("is in group {group}; its last move was given up: {failure}"),
    };
    let delay =
        if obstacle.is_empty() { String::new() } else { format!("; it is delayed: {obstacle}") };
    format!("collection {collection:?} {state}{delay}")
}

fn print_status(status: &GroupsResponse, output: &mut Output) -> Outcome {
    if output.is_json() {
        return Ok(output.object(&to_json(status))?);
    }
    let named = |node: &u64| match status.regions.get(node) {
        Some(region) => format!("{node} ({region})"),
        None => node.to_string(),
    };
    let listed = |nodes: &[u64]| nodes.iter().map(named).collect::<Vec<_>>().join(", ");
    let rows = status.groups.iter().map(|group| {
        let state = match (&group.joining[..], &group.leaving[..]) {
            _ if group.is_complete => "complete".to_owned(),
            _ if group.is_recovering => "recovering".to_owned(),
            _ if group.leader == 0 => "no leader".to_owned(),
            ([], []) if !group.silent.is_empty() => {
                let all = group.voters.len();
                format!("{} of {all} replicas", all - group.silent.len())
            }
            ([], []) => "changing".to_owned(),
            ([], leaving) => format!("leaving: {}", listed(leaving)),
            (joining, _) => format!("joining: {}", listed(joining)),
        };
        vec![
            group.group.to_string(),
            if group.leader == 0 { String::new() } else { named(&group.leader) },
            listed(&group.voters),
            group.collections.to_string(),
            group.bytes.to_string(),
            state,
        ]
    });
    output.rows(&HEADINGS, rows.collect())?;
    let spreading = status.spreads.then(|| "new collections are spread over the groups".to_owned());
    let problems = status.problems.iter().map(|problem| format!("! {problem}"));
    for line in status.places.iter().map(sentence).chain(spreading).chain(problems) {
        output.line(&printable(&line))?;
    }
    Ok(())
}

fn print_plan(status: &GroupsResponse, output: &mut Output) -> Outcome {
    if output.is_json() {
        return Ok(output.object(&to_json(status))?);
    }
    let is_extra = |step: &&PlannedStep| !status.plan.contains(step);
    let when = if status.is_balancing { "planned" } else { "with cluster balance" };
    let extra = status.balanced_plan.iter().filter(is_extra).map(|step| (step, when));
    let steps = status.plan.iter().map(|step| (step, "planned")).chain(extra);
    let rows: Vec<_> = steps
        .map(|(step, when)| vec![step.group.to_string(), step.step.clone(), when.to_owned()])
        .collect();
    match (rows.is_empty(), status.problems.is_empty()) {
        (true, true) => output.line("nothing is left to do, and the nodes have equal shares")?,
        (true, false) => output.line("no step is planned at the moment")?,
        (false, _) => output.rows(&["group", "step", "when"], rows)?,
    }
    for problem in &status.problems {
        output.line(&printable(&format!("! {problem}")))?;
    }
    Ok(())
}

fn to_json(status: &GroupsResponse) -> Value {
    let text = |text: &String| (!text.is_empty()).then(|| text.clone());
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
    let places = status.places.iter().map(|place| {
        json!({
            "collection": place.collection,
            "group": place.group,
            "moves_to": place.moves_to,
            "phase": text(&place.phase),
            "obstacle": text(&place.obstacle),
            "failure": text(&place.failure),
        })
    });
    json!({
        "groups": groups.collect::<Value>(),
        "places": places.collect::<Value>(),
        "plan": steps(&status.plan),
        "balanced_plan": steps(&status.balanced_plan),
        "balancing": status.is_balancing,
        "spreads": status.spreads,
        "regions": status.regions,
        "problems": status.problems,
    })
}
