//! The background tasks of a node with further groups, which are the Raft groups other than group 0. Each
//! repeats one function of `core/src/multi_raft`. They are separate, so that a group which does not answer
//! delays only the tasks that need it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::Result;
use blockdb::unstable::node::groups::{
    CollectionMover, InDoubtResolver, ReplicaAllocator, SilentNodeReplacer,
};
use tokio::time::{Instant, sleep, timeout};

use super::{GroupManager, replica_runner};
use crate::tasks::{Task, spawn, spawn_blocking};
use crate::timer_alignment;

/// Interval of tasks that have work, or that other nodes wait for.
const SHORT_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of the tasks for transactions, and of tasks without work.
const DEFAULT_INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which the leader of group 0 asks all nodes, and at which the data of tenants is counted.
const LONG_INTERVAL: Duration = Duration::from_secs(2);

/// Runs the replicas and all tasks of the node until it stops.
pub async fn run(groups: Arc<GroupManager>) {
    let tasks = async {
        while !groups.has_secondary_groups() {
            // An operator waits for the first groups.
            let _ = timeout(
                timer_alignment::time_until_next_tick(SHORT_INTERVAL * 2),
                groups.admin_request_signal.notified(),
            )
            .await;
        }
        groups.group_zero_node.mark_raft_thread_shared();
        let groups = &groups;
        tokio::join!(
            send_branch_heartbeats(groups),
            expire_transactions(groups),
            resolve_in_doubt(groups, 0),
            place_replicas(groups),
            move_collections(groups),
            delete_stray_copies(groups),
            refresh_tenant_usage(groups),
            keep_tokens_fresh(groups)
        );
    };
    let tasks = async {
        tokio::select! {
            _ = async { tokio::join!(tasks, replace_silent_nodes(&groups), register_unknown_groups(&groups)) } => {}
            () = groups.wait_for_stop() => {}
        }
    };
    tokio::join!(tasks, supervise_replicas(&groups));
}

/// Starts the replicas that the directory lists for this node, and deletes the folders of the others.
async fn supervise_replicas(groups: &Arc<GroupManager>) {
    let mut replica_tasks = BTreeMap::<u32, Task<()>>::new();
    // The groups without a replica on this node whose folders are gone.
    let mut deleted_groups = std::collections::BTreeSet::new();
    while !*groups.is_stopping.borrow()
        // A node is retired when it does not belong to the cluster any more.
        && groups.group_zero_node.leader_contact().retirement_error().is_none()
    {
        replica_tasks.retain(|_, task| !task.is_finished());
        let directory = groups.router.directory();
        let assigned_replicas = groups.router.assigned_replicas();
        for &group in directory.groups.keys() {
            match assigned_replicas.get(&group) {
                _ if replica_tasks.contains_key(&group) => {}
                Some(&id) => {
                    deleted_groups.remove(&group);
                    replica_tasks.insert(
                        group,
                        spawn(replica_runner::run_replica(groups.clone(), group, id)),
                    );
                }
                None if deleted_groups.contains(&group) => {}
                None => match groups.run_blocking(move |router| router.delete_replica(group)).await
                {
                    Ok(is_gone) => deleted_groups.extend(is_gone.then_some(group)),
                    Err(error) => {
                        tracing::error!(group, %error, "the folder of a former replica was not deleted");
                        deleted_groups.insert(group);
                    }
                },
            }
        }
        let pause = if directory.groups.is_empty() { SHORT_INTERVAL * 2 } else { SHORT_INTERVAL };
        let _ = timeout(timer_alignment::time_until_next_tick(pause), groups.wait_for_stop()).await;
    }
    for (group, task) in replica_tasks {
        if task.await.is_err() {
            tracing::error!(group, "a replica panicked");
        }
    }
}

/// Reports the replicas that this node has kept of groups which a recovered group 0 lacks.
async fn register_unknown_groups(groups: &GroupManager) {
    while let Err(error) = groups.run_blocking(|router| router.register_unknown_groups()).await {
        tracing::warn!(%error, "the folders of unknown groups are not reported yet");
        sleep(LONG_INTERVAL).await;
    }
}

/// Logs the failure of a round. The next round tries again, and lasting causes are reported as problems of the
/// cluster.
fn ok_or_log<T>(task: &str, result: Result<T>) -> Option<T> {
    result
        .inspect_err(|error| tracing::debug!(task, %error, "a task of the groups has failed"))
        .ok()
}

/// Tells the branches of this node's open transactions, their parts in each group, that it still runs.
async fn send_branch_heartbeats(groups: &GroupManager) {
    loop {
        groups.router.send_branch_heartbeats();
        timer_alignment::wait_for_next_tick(DEFAULT_INTERVAL).await;
    }
}

async fn expire_transactions(groups: &GroupManager) {
    loop {
        let transactions = groups.all_groups_app.transactions.clone();
        let round = groups.run_blocking(move |router| {
            router.expire_branches();
            transactions.roll_back_abandoned();
            Ok(())
        });
        ok_or_log("expire", round.await);
        timer_alignment::wait_for_next_tick(DEFAULT_INTERVAL).await;
    }
}

/// Ends the transactions that coordinators have left in a group.
pub async fn resolve_in_doubt(groups: &GroupManager, group: u32) {
    let mut resolver = InDoubtResolver::default();
    loop {
        timer_alignment::wait_for_next_tick(DEFAULT_INTERVAL).await;
        if InDoubtResolver::has_work(&groups.router, group) {
            let router = groups.router.clone();
            let round = spawn_blocking(move || {
                ok_or_log("settle", resolver.run_once(&router, group));
                resolver
            });
            resolver = round.await.unwrap_or_default();
        }
    }
}

/// Changes the members of a group while this node leads it.
pub async fn reconcile_members(groups: &GroupManager, group: u32) {
    loop {
        let is_changing = groups.router.needs_member_change(group);
        let has_changed = is_changing
            && ok_or_log(
                "members",
                groups.run_blocking(move |router| router.reconcile_members(group)).await,
            ) == Some(true);
        if !has_changed {
            timer_alignment::wait_for_next_tick(if is_changing {
                SHORT_INTERVAL
            } else {
                DEFAULT_INTERVAL
            })
            .await;
        }
    }
}

/// Decides where replicas and leaders are, while this node leads group 0.
async fn place_replicas(groups: &GroupManager) {
    loop {
        let admin_requested = groups.admin_request_signal.notified();
        let mut is_busy = false;
        let mut problems = Vec::new();
        if groups.group_zero_node.is_leader() {
            let auto_rebalances = groups.silent_node_timeout().is_some();
            let round = groups.run_blocking(move |router| {
                ok_or_log("recover", router.finish_recoveries());
                let allocator = ReplicaAllocator::new(router)?;
                ok_or_log("restore", allocator.assign_restores());
                if auto_rebalances {
                    ok_or_log("share", allocator.rebalance_to_empty_nodes());
                }
                let is_busy = ok_or_log("arrange", allocator.apply_plan()).unwrap_or(true);
                Ok((is_busy, allocator.survey.problems()))
            });
            (is_busy, problems) = ok_or_log("survey", round.await).unwrap_or_default();
        }
        let stall_reasons = groups.move_stall_reasons.lock().clone().into_iter();
        problems.extend(stall_reasons.map(|(name, stall_reason)| {
            format!("the move of collection {name:?} waits: {stall_reason}")
        }));
        groups.group_zero_node.set_group_problems(problems);
        let _ = timeout(if is_busy { SHORT_INTERVAL * 2 } else { LONG_INTERVAL }, admin_requested)
            .await;
    }
}

/// Replaces nodes that stay silent, while this node leads group 0.
async fn replace_silent_nodes(groups: &GroupManager) {
    let mut replacer = SilentNodeReplacer::default();
    loop {
        timer_alignment::wait_for_next_tick(DEFAULT_INTERVAL * 2).await;
        let router = groups.router.clone();
        let silent_node_timeout = groups.silent_node_timeout();
        let old_problems = replacer.problems.clone();
        let round = spawn_blocking(move || {
            ok_or_log("heal", replacer.run_once(&router, silent_node_timeout));
            replacer
        });
        replacer = round.await.unwrap_or_default();
        for problem in replacer.problems.iter().filter(|problem| !old_problems.contains(problem)) {
            tracing::warn!("{problem}");
        }
        groups.group_zero_node.set_node_replacement_problems(replacer.problems.clone());
    }
}

/// Moves collections, while this node leads group 0.
async fn move_collections(groups: &GroupManager) {
    let mut mover = CollectionMover::default();
    loop {
        let admin_requested = groups.admin_request_signal.notified();
        let mut pause = DEFAULT_INTERVAL;
        if !groups.router.directory().moving_collections.is_empty()
            || !mover.stall_reasons.is_empty()
        {
            let router = groups.router.clone();
            let is_busy;
            (is_busy, mover) =
                spawn_blocking(move || (mover.advance(&router), mover)).await.unwrap_or_default();
            groups.move_stall_reasons.lock().clone_from(&mover.stall_reasons);
            pause = if is_busy { Duration::ZERO } else { SHORT_INTERVAL };
        }
        if !pause.is_zero() {
            let _ = timeout(pause, admin_requested).await;
        }
    }
}

async fn delete_stray_copies(groups: &GroupManager) {
    loop {
        timer_alignment::wait_for_next_tick(LONG_INTERVAL).await;
        ok_or_log(
            "copies",
            groups.run_blocking(|router| router.delete_stray_collection_copies()).await,
        );
    }
}

async fn refresh_tenant_usage(groups: &GroupManager) {
    loop {
        let authenticator = groups.group_zero_app.authenticator.clone();
        ok_or_log(
            "tenants",
            groups
                .run_blocking(move |router| router.refresh_tenant_usage(authenticator.registry()))
                .await,
        );
        sleep(LONG_INTERVAL).await;
    }
}

/// Records when this node has had all changes of tokens.
async fn keep_tokens_fresh(groups: &GroupManager) {
    loop {
        let started_at = Instant::now();
        if groups.group_zero_node.catch_up_with_leader().await.is_ok() {
            *groups.tokens_synced_at.lock() = Some(started_at);
        }
        sleep(DEFAULT_INTERVAL * 2).await;
    }
}
