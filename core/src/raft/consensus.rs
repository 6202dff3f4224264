//! Connects a shard to the Raft group of its replicas. The shard proposes its batches to the group, and the leader
//! opens a write epoch.
//!
//! Raft runs on the threads of an async runtime. Threads of the engine block until the runtime has a result. The
//! runtime never blocks on them. Simulations use another runtime, which runs while a thread waits.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::network::{NetAppend, NetSnapshot};
use openraft::type_config::TypeConfigExt;
use openraft::{Config, Raft, RaftMetrics, RaftNetworkFactory, SnapshotPolicy};
use tokio::sync::Notify;

use super::leading::leases::Leases;
use super::leading::{heartbeats, roles};
use super::log::flushes::{Background, Syncing};
use super::log::raft_log::RaftLog;
use super::log::store::LogStore;
use super::piggyback::{Announced, Piggybacking};
use super::replica::Replica;
use super::types::{Command, GroupTypes, NodeId};
use crate::database::Database;
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::shard::Shard;
use crate::shard::replica::agreement::Agreement;

/// Interval for checking that the epoch matches the role of the node. A former leader can apply the entry that opens
/// its epoch late, and no notification reports this.
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// Pause before a leader retries to open an epoch. It is short because no client can write in the meantime.
const OPEN_AGAIN: Duration = Duration::from_millis(20);

/// Time limit for building a snapshot. It only reads the last restart point.
const SNAPSHOT_WITHIN: Duration = Duration::from_secs(5);

/// Entries of a follower up to this size may be synced on the thread of Raft. On a slow disk, larger ones can take
/// longer than the time until an election.
const SYNCED_HERE_BYTES_MAX: usize = 2 << 20;

/// The number of the first group. Every cluster has it, and most have no other.
pub const GROUP: u32 = 0;

/// A node's handle on its group.
pub type Node<C> = Raft<C, Replica<C>>;

/// How quickly a group notices that its leader is lost. All nodes use the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Interval of the heartbeats that the leader sends.
    pub heartbeat_ms: u64,
    /// Minimum time without a heartbeat after which a follower starts an election. The maximum is twice as long.
    pub election_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Timing { heartbeat_ms: 100, election_ms: 500 }
    }
}

/// The settings of a group.
#[derive(Clone, Debug)]
pub struct Settings {
    raft: Arc<Config>,
    /// Interval of the heartbeats that the leader sends.
    heartbeat: Duration,
    /// Time limit for the response to a heartbeat or to a request with entries.
    answer_within: Duration,
}

/// Returns the settings of a group with this `timing`.
pub fn config(timing: &Timing) -> Result<Settings> {
    let Timing { heartbeat_ms, election_ms } = *timing;
    // A follower waits for at most four times `election_ms` before it asks for votes. So if a leader sends entries but
    // gets no responses, the followers elect another one before it sends the entries again.
    let answer_ms = 5 * election_ms;
    let config = Config {
        // `leader/heartbeats.rs` sends the heartbeats, and does so more often. This is the time that a removed leader
        // gives its successor, and after which openraft logs a heartbeat as late.
        heartbeat_interval: (election_ms * 4 / 5).max(heartbeat_ms),
        enable_heartbeat: false,
        // A follower that gets no message waits for the maximum, and then for a random time between the two.
        election_timeout_min: election_ms,
        election_timeout_max: 2 * election_ms,
        // `membership/rejoin.rs` allows elections when the node knows what it has promised to the others.
        enable_elect: false,
        // Without it, a node that was disconnected would force an election when it reconnects.
        enable_pre_vote: Some(true),
        // A restarted leader has lost its locks and transactions, so it must be elected again.
        enable_leader_restore: Some(false),
        // A leader that has lost its quorum sends nothing for this time, so that the nodes that hear it can elect
        // another one.
        quorum_loss_probe_interval: Some(8 * election_ms),
        // The restart points of the shard are the snapshots, and `RaftConsensus::covered` decides what the log keeps.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // Time limit for the request that a node copies all data.
        install_snapshot_timeout: answer_ms,
        ..Config::default()
    };
    let config = config.validate();
    let config = config.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
    Ok(Settings {
        raft: Arc::new(config),
        heartbeat: Duration::from_millis(heartbeat_ms),
        answer_within: Duration::from_millis(answer_ms),
    })
}

/// How threads of the engine wait for the runtime of Raft.
pub trait Waiting: Clone + Send + Sync + 'static {
    /// Blocks until `future` is ready and returns its output.
    fn wait<F: Future<Output: Send> + Send>(&self, future: F) -> F::Output;

    /// Runs `future` in the background.
    fn run_later(&self, future: impl Future<Output = ()> + Send + 'static);

    /// Runs `task` in the background, on a thread that it may block.
    fn block_later(&self, act: impl FnOnce() + Send + 'static);

    /// Runs `sync`, which makes entries of a follower durable. It may also run on the calling thread, the one of Raft,
    /// because the follower cannot answer its leader before the sync has ended.
    fn sync_follower(&self, sync: impl FnOnce() + Send + 'static) {
        self.block_later(sync);
    }

    /// Returns the pause before the next run of a task that runs every `interval`. It may be shorter, so that the
    /// tasks of many groups wake together.
    fn until_next(&self, interval: Duration) -> Duration {
        interval
    }
}

impl Waiting for tokio::runtime::Handle {
    fn wait<F: Future<Output: Send> + Send>(&self, future: F) -> F::Output {
        self.block_on(future)
    }

    fn run_later(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.spawn(future);
    }

    fn block_later(&self, act: impl FnOnce() + Send + 'static) {
        self.spawn_blocking(act);
    }
}

/// The Raft group of a shard.
struct Consensus<C: GroupTypes, W> {
    /// The handle of the local Raft node, which takes the proposals.
    node: Node<C>,
    /// The Raft log, which replaces the WAL of the shard.
    log: RaftLog,
    /// The entries that the newest erasure has to purge. Only `begin_erasure` and `stop_keeping`
    /// write it.
    erasing: Mutex<LogErasure>,
    /// How much of the log is kept even if no other node needs it.
    log_bytes_max: u64,
    /// How much of the log a leader keeps for nodes that lack entries.
    behind_bytes_max: u64,
    /// Lets threads of the engine block on the runtime of Raft.
    waiting: W,
    /// The timeout of a proposal.
    patience: Duration,
    /// Wakes the task that opens epochs.
    suspended: Arc<Notify>,
}

/// Entries that have to be removed from all files of the log, because they contain erased documents.
#[derive(Clone, Copy, Debug, Default)]
struct LogErasure {
    /// The first segment without such entries.
    first_kept: u64,
    /// The last such entry.
    last: u64,
    /// The first entry that may be kept for other nodes. The time limit for earlier ones is over.
    first_for_others: u64,
}

impl<C: GroupTypes, W> Consensus<C, W> {
    /// Returns the last entry that this node does not have to keep for itself or others.
    fn last_unneeded(&self) -> u64 {
        // Only the leader knows which entries the others have. A new node has none until it has copied the ledgers.
        let metrics = self.node.metrics();
        let first_lacking = metrics
            .borrow_watched()
            .replication
            .iter()
            .flatten()
            .map(|(_, last)| last.as_ref().map_or(0, |last| last.index + 1))
            .min();
        let first_to_keep = |bytes_max| self.log.first_to_keep(bytes_max);
        // Entries with erased documents are kept only for nodes that lack them, and only for some time.
        let LogErasure { last, first_for_others, .. } = *self.erasing.lock();
        let earliest =
            first_to_keep(self.behind_bytes_max.max(self.log_bytes_max)).max(first_for_others);
        let latest = first_to_keep(self.log_bytes_max).max(last + 1);
        let first = first_lacking.map_or(latest, |lacking| lacking.min(latest).max(earliest));
        first.saturating_sub(1)
    }
}

impl<C: GroupTypes, W: Waiting> Agreement for Consensus<C, W> {
    fn propose(&self, entry: Bytes) -> Result<()> {
        let command = Command::new(entry)?;
        self.waiting.wait(write(&self.node, command, self.patience))
    }

    fn suspended(&self) {
        self.suspended.notify_one();
    }

    fn log_bytes(&self) -> u64 {
        self.log.segments().iter().map(|(_, bytes)| bytes).sum()
    }

    fn sync_log(&self) -> Result<()> {
        self.log.sync()
    }

    fn begin_erasure(&self) -> Result<u64> {
        let (first_kept, last) = self.log.begin_new_file()?;
        let mut erasing = self.erasing.lock();
        *erasing = LogErasure { first_kept, last, ..*erasing };
        Ok(last)
    }

    fn stop_keeping(&self, index: u64) {
        self.erasing.lock().first_for_others = index + 1;
    }

    fn has_erased(&self) -> Result<bool> {
        let erasing = *self.erasing.lock();
        self.log.is_gone_before(erasing.first_kept)
    }

    fn covered(&self, index: u64) {
        let upto = self.last_unneeded().min(index);
        let node = self.node.clone();
        let log = self.log.clone();
        self.waiting.run_later(async move {
            // These calls only fail if the node has stopped. The next restart point repeats them.
            if node.trigger().snapshot().await.is_err() || upto == 0 {
                return;
            }
            // Raft removes only entries that its newest snapshot contains.
            let holds = |metrics: &RaftMetrics<C>| {
                metrics.snapshot.is_some_and(|snapshot| snapshot.index >= upto)
            };
            let held = node.wait(Some(SNAPSHOT_WITHIN)).metrics(holds, "a snapshot").await;
            if held.is_ok() {
                log.note_unneeded(upto);
                let _ = node.trigger().purge_log(upto).await;
            }
        });
    }
}

/// Proposes a command. Returns when this node has applied it.
async fn write<C: GroupTypes>(node: &Node<C>, command: Command, patience: Duration) -> Result<()> {
    match C::timeout(patience, node.client_write(command)).await {
        Ok(Ok(_)) => Ok(()),
        // Raft rejected the command before adding it to its log.
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(leader)))) => {
            Err(Error::new(Code::NotLeader, leader.to_string()))
        }
        Ok(Err(error)) => Err(Error::new(Code::Unavailable, error.to_string())),
        Err(_) => {
            let detail = format!("the replicas did not agree within {} ms", patience.as_millis());
            Err(Error::new(Code::Timeout, detail))
        }
    }
}

/// Parameters for starting a node.
pub struct Start<C: GroupTypes, N, W> {
    /// Number of the node.
    pub number: NodeId,
    /// The settings of the group.
    pub config: Settings,
    /// Connections to the other nodes.
    pub network: N,
    /// The log of the group.
    pub log: RaftLog,
    /// How much of the log this node always keeps, in bytes.
    pub log_bytes_max: u64,
    /// How much of the log this node keeps while it leads and another node lacks entries, in bytes. This includes
    /// nodes that copy the ledgers, which need all entries since the beginning of the copy.
    pub behind_bytes_max: u64,
    /// Receives the newest entry that this node announces as committed.
    /// [`ReadIndex`](super::leader::read_index::ReadIndex) need it.
    pub announced: Announced,
    /// The leases of this node, if it uses them. `ReadIndex` needs them too.
    pub leases: Option<Arc<Leases<C>>>,
    /// How the shard's threads wait for the runtime.
    pub waiting: W,
    /// Time limit for agreeing on a command.
    pub patience: Duration,
}

/// Starts a node and makes `database` write through the group. Runs on the runtime of the caller.
pub async fn start<C, N, W>(database: &Database, start: Start<C, N, W>) -> Result<Node<C>>
where
    C: GroupTypes,
    N: RaftNetworkFactory<C>,
    N::Network: NetAppend<C> + NetSnapshot<C, SnapshotData = ()>,
    W: Waiting,
{
    let shard = &database.shard;
    let Start { number, config, network, log, log_bytes_max, behind_bytes_max, .. } = start;
    let Start { announced, leases, waiting, patience, .. } = start;
    // Start Raft with the shard as its state machine.
    let blocking = waiting.clone();
    let background: Background = Arc::new(move |act| blocking.block_later(act));
    let role = shard.clone();
    let store: LogStore = log.store()?.sync_on(syncing(waiting.clone(), move || role.leads()));
    let replica = Replica::<C>::of(shard.clone(), store.reader(), background);
    let Settings { raft, heartbeat, answer_within } = config;
    let network = Piggybacking { network, answer_within, announced, leases };
    let node = Node::<C>::new(number, raft, network, store, replica).await;
    let node = node.map_err(|error| Error::new(Code::Unavailable, error.to_string()))?;
    if log.orders_erasure() {
        shard.erasure.note_due();
    }
    // Send the writes of the shard through Raft from now on.
    let erasing = Mutex::default();
    let suspended = Arc::<Notify>::default();
    let agreement = Consensus {
        node: node.clone(),
        log,
        erasing,
        log_bytes_max,
        behind_bytes_max,
        waiting: waiting.clone(),
        patience,
        suspended: suspended.clone(),
    };
    if let Err(error) = shard.join(Arc::new(agreement)) {
        // The node must not vote without a shard that applies its log. The first error is the cause, so a further one
        // is not reported.
        let _ = node.shutdown().await;
        return Err(error);
    }
    drop(C::spawn(heartbeats::send(node.clone(), heartbeat, waiting.clone())));
    drop(C::spawn(follow_lead(node.clone(), shard.clone(), patience, suspended, waiting)));
    Ok(node)
}

/// Chooses the thread that syncs new entries. The leader sends them to the other nodes while another thread syncs
/// them.
pub(super) fn syncing(
    waiting: impl Waiting,
    leads: impl Fn() -> bool + Send + Sync + 'static,
) -> Syncing {
    Arc::new(move |bytes, sync| match leads() || bytes > SYNCED_HERE_BYTES_MAX {
        true => waiting.block_later(sync),
        false => waiting.sync_follower(sync),
    })
}

/// Opens a write epoch whenever the node leads and has none, and closes it when the node stops leading. Ends when the
/// node stops.
async fn follow_lead<C: GroupTypes>(
    node: Node<C>,
    shard: Arc<Shard>,
    patience: Duration,
    suspended: Arc<Notify>,
    waiting: impl Waiting,
) {
    loop {
        let leads = roles::leads(&node);
        let mut pause = waiting.until_next(LOOK_AGAIN);
        match (leads, shard.leads()) {
            (true, false) => {
                // This fails if the leader has not heard from the other nodes for a moment. Retry as long as the node
                // leads.
                let opened = match opening(&shard) {
                    Ok(command) => write(&node, command, patience).await,
                    Err(error) => Err(error),
                };
                if opened.is_err() || !shard.leads() {
                    pause = OPEN_AGAIN;
                }
            }
            (false, true) => shard.close_epoch(),
            _ => {}
        }
        let changed = pin!(roles::changed(&node, leads));
        let suspended = pin!(suspended.notified());
        // Waiting for a change fails when the node has stopped.
        if let Ok(Either::Left((Err(_), _))) = C::timeout(pause, select(changed, suspended)).await {
            shard.close_epoch();
            return;
        }
    }
}

fn opening(shard: &Shard) -> Result<Command> {
    Command::new(shard.opening_entry()?)
}
