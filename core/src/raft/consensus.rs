//! Connects a shard to the Raft group of its replicas. The shard proposes its batches to the group, and the leader
//! opens a write epoch: the period in which it may evaluate writes.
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

use super::apply_budget::ApplyBudget;
use super::leader::leases::ReadLeases;
use super::leader::{heartbeats, role_watch};
use super::log::raft_log::RaftLog;
use super::log::store::LogStore;
use super::log::sync_queue::{BlockingSpawner, SyncScheduler};
use super::network_adapter::{AnnouncedCommitIndex, RaftNetworkAdapter};
use super::state_machine::ShardStateMachine;
use super::types::{GroupTypeConfig, NodeId, RaftCommand};
use crate::database::Database;
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::limits::RAFT_BACKLOG_ENTRIES_MAX;
use crate::shard::Shard;
use crate::shard::replica::consensus::Consensus;

/// Interval for checking that the epoch matches the role of the node. A former leader can apply the entry that opens
/// its epoch late, and no notification reports this.
const EPOCH_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Pause before a leader retries to open an epoch. It is short because no client can write in the meantime.
const EPOCH_RETRY_DELAY: Duration = Duration::from_millis(20);

/// Time limit for building a snapshot. It only reads the last restart point.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);

/// Entries of a follower up to this size may be synced on the thread of Raft. On a slow disk, larger ones can take
/// longer than the time until an election.
const INLINE_SYNC_BYTES_MAX: usize = 2 << 20;

/// The number of the first group. Every cluster has it, and most have no other.
pub const PRIMARY_GROUP: u32 = 0;

/// A node's handle on its group.
pub type RaftNode<C> = Raft<C, ShardStateMachine<C>>;

/// How quickly a group notices that its leader is lost. All nodes use the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    /// Interval of the heartbeats that the leader sends.
    pub heartbeat_interval_ms: u64,
    /// Minimum time without a heartbeat after which a follower starts an election. The maximum is twice as long.
    pub election_timeout_ms: u64,
}

impl Default for RaftTiming {
    fn default() -> Self {
        RaftTiming { heartbeat_interval_ms: 100, election_timeout_ms: 500 }
    }
}

/// The settings of a group.
#[derive(Clone, Debug)]
pub struct RaftSettings {
    openraft_config: Arc<Config>,
    /// Interval of the heartbeats that the leader sends.
    heartbeat_interval: Duration,
    /// Time limit for the response to a heartbeat or to a request with entries.
    response_timeout: Duration,
}

/// Returns the settings of a group with this `timing`.
pub fn settings_from_timing(timing: &RaftTiming) -> Result<RaftSettings> {
    let RaftTiming { heartbeat_interval_ms, election_timeout_ms: election_ms } = *timing;
    // A follower waits for at most four times `election_ms` before it asks for votes. So if a leader sends entries but
    // gets no responses, the followers elect another one before it sends the entries again.
    let response_timeout_ms = 5 * election_ms;
    let config = Config {
        // `leader/heartbeats.rs` sends the heartbeats, and does so more often. This is the time that a removed leader
        // gives its successor, and after which openraft logs a heartbeat as late.
        heartbeat_interval: (election_ms * 4 / 5).max(heartbeat_interval_ms),
        enable_heartbeat: false,
        // A follower that gets no message waits for the maximum, and then for a random time between the two.
        election_timeout_min: election_ms,
        election_timeout_max: 2 * election_ms,
        // `membership/rejoin.rs` allows elections when the node knows its earlier votes and entries.
        enable_elect: false,
        // Without it, a node that was disconnected would force an election when it reconnects.
        enable_pre_vote: Some(true),
        // A restarted leader has lost its locks and transactions, so it must be elected again.
        enable_leader_restore: Some(false),
        // A leader that has lost its quorum sends nothing for this time, so that the nodes that hear it can elect
        // another one.
        quorum_loss_probe_interval: Some(8 * election_ms),
        // The restart points of the shard are the snapshots, and `RaftConsensus::release_log_up_to` decides what the log keeps.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // Time limit for the request that a node copies all data.
        install_snapshot_timeout: response_timeout_ms,
        // While this queue is full, Raft answers no heartbeat. It has room for the largest backlog (`log/backlog.rs`).
        state_machine_channel_size: Some(2 * RAFT_BACKLOG_ENTRIES_MAX),
        ..Config::default()
    };
    let config = config.validate();
    let config = config.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
    Ok(RaftSettings {
        openraft_config: Arc::new(config),
        heartbeat_interval: Duration::from_millis(heartbeat_interval_ms),
        response_timeout: Duration::from_millis(response_timeout_ms),
    })
}

/// How threads of the engine wait for the runtime of Raft.
pub trait RaftRuntime: Clone + Send + Sync + 'static {
    /// Blocks until `future` is ready and returns its output.
    fn block_on_future<F: Future<Output: Send> + Send>(&self, future: F) -> F::Output;

    /// Runs `future` in the background.
    fn spawn_task(&self, future: impl Future<Output = ()> + Send + 'static);

    /// Runs `task` in the background, on a thread that it may block.
    fn spawn_blocking_task(&self, task: impl FnOnce() + Send + 'static);

    /// Runs `sync`, which makes entries of a follower durable. It may also run on the calling thread, the one of Raft,
    /// because the follower cannot answer its leader before the sync has ended.
    fn run_follower_sync(&self, sync: impl FnOnce() + Send + 'static) {
        self.spawn_blocking_task(sync);
    }

    /// Returns the pause before the next run of a task that runs every `interval`. It may be shorter, so that the
    /// tasks of many groups wake together.
    fn until_next_tick(&self, interval: Duration) -> Duration {
        interval
    }
}

impl RaftRuntime for tokio::runtime::Handle {
    fn block_on_future<F: Future<Output: Send> + Send>(&self, future: F) -> F::Output {
        self.block_on(future)
    }

    fn spawn_task(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.spawn(future);
    }

    fn spawn_blocking_task(&self, task: impl FnOnce() + Send + 'static) {
        self.spawn_blocking(task);
    }
}

/// The Raft group of a shard.
struct RaftConsensus<C: GroupTypeConfig, W> {
    /// The handle of the local Raft node, which takes the proposals.
    node: RaftNode<C>,
    /// The Raft log, which replaces the WAL of the shard.
    log: RaftLog,
    /// The entries that the newest erasure has to purge. Only `begin_erasure` and `force_purge`
    /// write it.
    erasure: Mutex<LogErasure>,
    /// How much of the log is kept even if no other node needs it.
    retained_log_bytes: u64,
    /// How much of the log a leader keeps for nodes that lack entries.
    lag_bytes_max: u64,
    /// Lets threads of the engine block on the runtime of Raft.
    runtime: W,
    /// The timeout of a proposal.
    proposal_timeout: Duration,
    /// Wakes the task that opens epochs.
    epoch_closed: Arc<Notify>,
}

/// Entries that have to be removed from all files of the log, because they contain erased documents.
#[derive(Clone, Copy, Debug, Default)]
struct LogErasure {
    /// The first segment without such entries.
    first_clean_segment: u64,
    /// The last such entry.
    last_index: u64,
    /// The first entry that may be kept for other nodes. The time limit for earlier ones is over.
    first_index_for_peers: u64,
}

impl<C: GroupTypeConfig, W> RaftConsensus<C, W> {
    /// Returns the last entry that this node does not have to keep for itself or others.
    fn last_purgeable_index(&self) -> u64 {
        // Only the leader knows which entries the others have. A new node has none until it has copied the ledgers.
        let metrics = self.node.metrics();
        let first_unreplicated = metrics
            .borrow_watched()
            .replication
            .iter()
            .flatten()
            .map(|(_, last_index)| last_index.as_ref().map_or(0, |last_index| last_index.index + 1))
            .min();
        let first_to_keep = |bytes_max| self.log.first_index_to_keep(bytes_max);
        // Entries with erased documents are kept only for nodes that lack them, and only for some time.
        let LogErasure { last_index, first_index_for_peers, .. } = *self.erasure.lock();
        let earliest_kept_index = first_to_keep(self.lag_bytes_max.max(self.retained_log_bytes))
            .max(first_index_for_peers);
        let latest_kept_index = first_to_keep(self.retained_log_bytes).max(last_index + 1);
        let first_kept_index = first_unreplicated.map_or(latest_kept_index, |unreplicated| {
            unreplicated.min(latest_kept_index).max(earliest_kept_index)
        });
        first_kept_index.saturating_sub(1)
    }
}

impl<C: GroupTypeConfig, W: RaftRuntime> Consensus for RaftConsensus<C, W> {
    fn propose(&self, entry: Bytes) -> Result<()> {
        let command = RaftCommand::new(entry)?;
        self.runtime.block_on_future(propose_command(&self.node, command, self.proposal_timeout))
    }

    fn on_epoch_closed(&self) {
        self.epoch_closed.notify_one();
    }

    fn log_bytes(&self) -> u64 {
        self.log.segments().iter().map(|(_, bytes)| bytes).sum()
    }

    fn log_preallocated_bytes(&self) -> u64 {
        self.log.preallocated_bytes()
    }

    fn sync_log(&self) -> Result<()> {
        self.log.sync()
    }

    fn begin_erasure(&self) -> Result<u64> {
        let (first_clean_segment, last_index) = self.log.rotate_to_new_file()?;
        let mut erasure = self.erasure.lock();
        *erasure = LogErasure { first_clean_segment, last_index, ..*erasure };
        Ok(last_index)
    }

    fn force_purge(&self, index: u64) {
        self.erasure.lock().first_index_for_peers = index + 1;
    }

    fn is_erasure_complete(&self) -> Result<bool> {
        let erasure = *self.erasure.lock();
        self.log.try_delete_segments_before(erasure.first_clean_segment)
    }

    fn release_log_up_to(&self, index: u64) {
        let purge_index = self.last_purgeable_index().min(index);
        let node = self.node.clone();
        let log = self.log.clone();
        self.runtime.spawn_task(async move {
            // These calls only fail if the node has stopped. The next restart point repeats them.
            if node.trigger().snapshot().await.is_err() || purge_index == 0 {
                return;
            }
            // Raft removes only entries that its newest snapshot contains.
            let snapshot_covers = |metrics: &RaftMetrics<C>| {
                metrics.snapshot.is_some_and(|snapshot| snapshot.index >= purge_index)
            };
            let wait_result =
                node.wait(Some(SNAPSHOT_TIMEOUT)).metrics(snapshot_covers, "a snapshot").await;
            if wait_result.is_ok() {
                log.schedule_purge(purge_index);
                let _ = node.trigger().purge_log(purge_index).await;
            }
        });
    }
}

/// Proposes a command. Returns when this node has applied it.
async fn propose_command<C: GroupTypeConfig>(
    node: &RaftNode<C>,
    command: RaftCommand,
    proposal_timeout: Duration,
) -> Result<()> {
    match C::timeout(proposal_timeout, node.client_write(command)).await {
        Ok(Ok(_)) => Ok(()),
        // Raft rejected the command before adding it to its log.
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(leader)))) => {
            Err(Error::new(Code::NotLeader, leader.to_string()))
        }
        Ok(Err(error)) => Err(Error::new(Code::Unavailable, error.to_string())),
        Err(_) => {
            let detail =
                format!("the replicas did not agree within {} ms", proposal_timeout.as_millis());
            Err(Error::new(Code::Timeout, detail))
        }
    }
}

/// Parameters for starting a node.
pub struct RaftStartParams<C: GroupTypeConfig, N, W> {
    /// Number of the node.
    pub node_id: NodeId,
    /// The settings of the group.
    pub settings: RaftSettings,
    /// Connections to the other nodes.
    pub network: N,
    /// The log of the group.
    pub log: RaftLog,
    /// How much of the log this node always keeps, in bytes.
    pub retained_log_bytes: u64,
    /// How much of the log this node keeps while it leads and another node lacks entries, in bytes. This includes
    /// nodes that copy the ledgers, which need all entries since the beginning of the copy.
    pub lag_bytes_max: u64,
    /// Receives the newest entry that this node announces as committed.
    /// [`ReadIndex`](super::leader::read_index::ReadIndex) needs it.
    pub announced_commit: AnnouncedCommitIndex,
    /// The leases of this node, if it uses them. `ReadIndex` needs them too.
    pub leases: Option<Arc<ReadLeases<C>>>,
    /// The memory for applying large entries. All groups of a node share it.
    pub apply_budget: ApplyBudget,
    /// How the shard's threads wait for the runtime.
    pub runtime: W,
    /// Time limit for agreeing on a command.
    pub proposal_timeout: Duration,
}

/// Starts a node and makes `database` write through the group. Runs on the runtime of the caller.
pub async fn start_node<C, N, W>(
    database: &Database,
    params: RaftStartParams<C, N, W>,
) -> Result<RaftNode<C>>
where
    C: GroupTypeConfig,
    N: RaftNetworkFactory<C>,
    N::Network: NetAppend<C> + NetSnapshot<C, SnapshotData = ()>,
    W: RaftRuntime,
{
    let shard = &database.shard;
    let RaftStartParams {
        node_id, settings, network, log, retained_log_bytes, lag_bytes_max, ..
    } = params;
    let RaftStartParams {
        announced_commit, leases, apply_budget, runtime, proposal_timeout, ..
    } = params;
    // Start Raft with the shard as its state machine.
    let blocking_runtime = runtime.clone();
    let spawn_blocking: BlockingSpawner =
        Arc::new(move |task| blocking_runtime.spawn_blocking_task(task));
    let sync_shard = shard.clone();
    let store: LogStore = log
        .store()?
        .with_placeholders()
        .with_sync_scheduler(sync_scheduler(runtime.clone(), move || sync_shard.is_leader()));
    let state_machine =
        ShardStateMachine::<C>::new(shard.clone(), store.reader(), spawn_blocking, apply_budget);
    let RaftSettings { openraft_config, heartbeat_interval, response_timeout } = settings;
    let network = RaftNetworkAdapter {
        network,
        log: store.reader(),
        response_timeout,
        announced_commit,
        leases,
    };
    let node = RaftNode::<C>::new(node_id, openraft_config, network, store, state_machine).await;
    let node = node.map_err(|error| Error::new(Code::Unavailable, error.to_string()))?;
    if log.has_erasure_entry() {
        shard.log_cleaner.request_cleaning();
    }
    // Send the writes of the shard through Raft from now on.
    let erasure = Mutex::default();
    let epoch_closed = Arc::<Notify>::default();
    let consensus = RaftConsensus {
        node: node.clone(),
        log,
        erasure,
        retained_log_bytes,
        lag_bytes_max,
        runtime: runtime.clone(),
        proposal_timeout,
        epoch_closed: epoch_closed.clone(),
    };
    if let Err(error) = shard.join_group(Arc::new(consensus)) {
        // The node must not vote without a shard that applies its log. The first error is the cause, so a further one
        // is not reported.
        let _ = node.shutdown().await;
        return Err(error);
    }
    drop(C::spawn(heartbeats::send_heartbeats(node.clone(), heartbeat_interval, runtime.clone())));
    drop(C::spawn(maintain_epoch(
        node.clone(),
        shard.clone(),
        proposal_timeout,
        epoch_closed,
        runtime,
    )));
    Ok(node)
}

/// Chooses the thread that syncs new entries. The leader sends them to the other nodes while another thread syncs
/// them.
pub(super) fn sync_scheduler(
    runtime: impl RaftRuntime,
    is_leader: impl Fn() -> bool + Send + Sync + 'static,
) -> SyncScheduler {
    Arc::new(move |bytes, sync| match is_leader() || bytes > INLINE_SYNC_BYTES_MAX {
        true => runtime.spawn_blocking_task(sync),
        false => runtime.run_follower_sync(sync),
    })
}

/// Opens a write epoch whenever the node leads and has none, and closes it when the node stops leading. Ends when the
/// node stops.
async fn maintain_epoch<C: GroupTypeConfig>(
    node: RaftNode<C>,
    shard: Arc<Shard>,
    proposal_timeout: Duration,
    epoch_closed: Arc<Notify>,
    runtime: impl RaftRuntime,
) {
    loop {
        let is_leader = role_watch::is_leader(&node);
        let mut pause = runtime.until_next_tick(EPOCH_CHECK_INTERVAL);
        match (is_leader, shard.is_leader()) {
            (true, false) => {
                // This fails if the leader has not heard from the other nodes for a moment. Retry as long as the node
                // leads.
                let open_result = match open_epoch_command(&shard) {
                    Ok(command) => propose_command(&node, command, proposal_timeout).await,
                    Err(error) => Err(error),
                };
                if open_result.is_err() || !shard.is_leader() {
                    pause = EPOCH_RETRY_DELAY;
                }
            }
            (false, true) => shard.end_leader_epoch(),
            _ => {}
        }
        let changed = pin!(role_watch::leadership_changed(&node, is_leader));
        let epoch_closed = pin!(epoch_closed.notified());
        // Waiting for a change fails when the node has stopped.
        if let Ok(Either::Left((Err(_), _))) =
            C::timeout(pause, select(changed, epoch_closed)).await
        {
            shard.end_leader_epoch();
            return;
        }
    }
}

fn open_epoch_command(shard: &Shard) -> Result<RaftCommand> {
    RaftCommand::new(shard.open_epoch_entry()?)
}
