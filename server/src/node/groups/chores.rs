//! The background tasks of a node with further groups. Each repeats one function of `core/src/sharding`. They are
//! separate, so that a group which does not answer delays only the tasks that need it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::Result;
use blockdb::hosting::node::groups::{Healer, Mover, ReplicaAllocator, Settler};
use tokio::time::{Instant, sleep, timeout};

use super::{Groups, replica};
use crate::beat;
use crate::tasks::{Task, spawn, spawn_blocking};

/// Interval of tasks that have work, or that other nodes wait for.
const OFTEN: Duration = Duration::from_millis(100);
/// Interval of the tasks for transactions, and of tasks without work.
const REGULARLY: Duration = Duration::from_millis(500);
/// Interval at which the leader of group 0 asks all nodes, and at which the data of tenants is counted.
const SELDOM: Duration = Duration::from_secs(2);

/// From this number of replicas on, a node avoids huge pages.
const MANY_REPLICAS: usize = 8;

/// Runs the replicas and all tasks of the node until it stops.
pub async fn run(groups: Arc<Groups>) {
    let chores = async {
        while !groups.exist() {
            // An operator waits for the first groups.
            let _ = timeout(beat::until_next(OFTEN * 2), groups.ordered.notified()).await;
        }
        groups.root.share_raft_thread();
        let groups = &groups;
        tokio::join!(
            keep_branches(groups),
            expire(groups),
            settle(groups, 0),
            arrange(groups),
            move_collections(groups),
            delete_stray_copies(groups),
            count_tenants(groups),
            follow_tokens(groups)
        );
    };
    let chores = async {
        tokio::select! {
            _ = async { tokio::join!(chores, heal(&groups), enlist(&groups)) } => {}
            () = groups.stopping() => {}
        }
    };
    tokio::join!(chores, supervise(&groups));
}

/// Starts the replicas that the directory lists for this node, and deletes the folders of the others.
async fn supervise(groups: &Arc<Groups>) {
    let mut running = BTreeMap::<u32, Task<()>>::new();
    // The groups without a replica on this node whose folders are gone.
    let mut absent = std::collections::BTreeSet::new();
    while !*groups.is_stopping.borrow() && groups.root.contact().ended().is_none() {
        running.retain(|_, task| !task.is_finished());
        let directory = groups.hub.directory();
        let wanted = groups.hub.wanted_replicas();
        if wanted.len() >= MANY_REPLICAS {
            avoid_huge_pages();
        }
        for &group in directory.groups.keys() {
            match wanted.get(&group) {
                _ if running.contains_key(&group) => {}
                Some(&id) => {
                    absent.remove(&group);
                    running.insert(group, spawn(replica::run(groups.clone(), group, id)));
                }
                None if absent.contains(&group) => {}
                None => match groups.blocking(move |hub| hub.delete_replica(group)).await {
                    Ok(is_gone) => absent.extend(is_gone.then_some(group)),
                    Err(error) => {
                        tracing::error!(group, %error, "the folder of a former replica was not deleted");
                        absent.insert(group);
                    }
                },
            }
        }
        let pause = if directory.groups.is_empty() { OFTEN * 2 } else { OFTEN };
        let _ = timeout(beat::until_next(pause), groups.stopping()).await;
    }
    for (group, task) in running {
        if task.await.is_err() {
            tracing::error!(group, "a replica panicked");
        }
    }
}

/// Reports the replicas that this node has kept of groups which a recovered group 0 lacks.
async fn enlist(groups: &Groups) {
    while let Err(error) = groups.blocking(|hub| hub.enlist_unknown_groups()).await {
        tracing::warn!(%error, "the folders of unknown groups are not reported yet");
        sleep(SELDOM).await;
    }
}

/// Stops Linux from giving this process further pages of 2 MiB. Many threads open the replicas, and the allocator
/// reserves space for each of them. With huge pages, all this space occupies memory: about 6 MiB per replica.
fn avoid_huge_pages() {
    #[cfg(target_os = "linux")]
    {
        static ONCE: std::sync::Once = std::sync::Once::new();
        ONCE.call_once(|| {
            if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
                tracing::warn!(%error, "huge pages stay in use, so replicas need more memory");
            }
        });
    }
}

/// Logs the failure of a round. The next round tries again, and lasting causes are reported as problems of the
/// cluster.
fn passing<T>(task: &str, round: Result<T>) -> Option<T> {
    round.inspect_err(|error| tracing::debug!(task, %error, "a task of the groups has failed")).ok()
}

async fn keep_branches(groups: &Groups) {
    loop {
        groups.hub.keep_branches();
        beat::next(REGULARLY).await;
    }
}

async fn expire(groups: &Groups) {
    loop {
        let transactions = groups.whole.transactions.clone();
        let round = groups.blocking(move |hub| {
            hub.expire_branches();
            transactions.end_abandoned();
            Ok(())
        });
        passing("expire", round.await);
        beat::next(REGULARLY).await;
    }
}

/// Ends the transactions that coordinators have left in a group.
pub async fn settle(groups: &Groups, group: u32) {
    let mut settler = Settler::default();
    loop {
        beat::next(REGULARLY).await;
        if Settler::has_work(&groups.hub, group) {
            let hub = groups.hub.clone();
            let round = spawn_blocking(move || {
                passing("settle", settler.round(&hub, group));
                settler
            });
            settler = round.await.unwrap_or_default();
        }
    }
}

/// Changes the members of a group while this node leads it.
pub async fn keep_members(groups: &Groups, group: u32) {
    loop {
        let is_changing = groups.hub.lacks_members(group);
        let has_changed = is_changing
            && passing("members", groups.blocking(move |hub| hub.keep_members(group)).await)
                == Some(true);
        if !has_changed {
            beat::next(if is_changing { OFTEN } else { REGULARLY }).await;
        }
    }
}

/// Decides where replicas and leaders are, while this node leads group 0.
async fn arrange(groups: &Groups) {
    loop {
        let ordered = groups.ordered.notified();
        let mut is_busy = false;
        let mut problems = Vec::new();
        if groups.root.leads() {
            let shares_out = groups.patience().is_some();
            let round = groups.blocking(move |hub| {
                passing("recover", hub.finish_recoveries());
                let allocator = ReplicaAllocator::new(hub)?;
                passing("restore", allocator.assign_restores());
                if shares_out {
                    passing("share", allocator.share_with_empty_nodes());
                }
                let is_busy = passing("arrange", allocator.arrange()).unwrap_or(true);
                Ok((is_busy, allocator.survey.problems()))
            });
            (is_busy, problems) = passing("survey", round.await).unwrap_or_default();
        }
        let obstacles = groups.obstacles.lock().clone().into_iter();
        problems.extend(
            obstacles.map(|(name, obstacle)| {
                format!("the move of collection {name:?} waits: {obstacle}")
            }),
        );
        groups.root.set_problems_of_groups(problems);
        let _ = timeout(if is_busy { OFTEN * 2 } else { SELDOM }, ordered).await;
    }
}

/// Replaces nodes that stay silent, while this node leads group 0.
async fn heal(groups: &Groups) {
    let mut healer = Healer::default();
    loop {
        beat::next(REGULARLY * 2).await;
        let hub = groups.hub.clone();
        let patience = groups.patience();
        let before = healer.problems.clone();
        let round = spawn_blocking(move || {
            passing("heal", healer.round(&hub, patience));
            healer
        });
        healer = round.await.unwrap_or_default();
        for problem in healer.problems.iter().filter(|problem| !before.contains(problem)) {
            tracing::warn!("{problem}");
        }
        groups.root.set_problems_of_healing(healer.problems.clone());
    }
}

/// Moves collections, while this node leads group 0.
async fn move_collections(groups: &Groups) {
    let mut mover = Mover::default();
    loop {
        let ordered = groups.ordered.notified();
        let mut pause = REGULARLY;
        if !groups.hub.directory().moving.is_empty() || !mover.obstacles.is_empty() {
            let hub = groups.hub.clone();
            let is_busy;
            (is_busy, mover) =
                spawn_blocking(move || (mover.advance(&hub), mover)).await.unwrap_or_default();
            groups.obstacles.lock().clone_from(&mover.obstacles);
            pause = if is_busy { Duration::ZERO } else { OFTEN };
        }
        if !pause.is_zero() {
            let _ = timeout(pause, ordered).await;
        }
    }
}

async fn delete_stray_copies(groups: &Groups) {
    loop {
        beat::next(SELDOM).await;
        passing("copies", groups.blocking(|hub| hub.delete_stray_copies()).await);
    }
}

async fn count_tenants(groups: &Groups) {
    loop {
        let access = groups.app.access.clone();
        passing("tenants", groups.blocking(move |hub| hub.count_tenants(access.registry())).await);
        sleep(SELDOM).await;
    }
}

/// Records when this node has had all changes of tokens.
async fn follow_tokens(groups: &Groups) {
    loop {
        let begun = Instant::now();
        if groups.root.catch_up_with_leader().await.is_ok() {
            *groups.tokens_at.lock() = Some(begun);
        }
        sleep(REGULARLY * 2).await;
    }
}
