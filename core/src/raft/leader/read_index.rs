//! Raft's ReadIndex: confirms for many reads at once that this node still leads.
//!
//! A linearizable read must see every write that was acknowledged before it began. The leader has applied all of them,
//! unless another node has become the leader. So before a read is answered, the leader asks the other voters whether
//! they have voted in a later term (`leadership_probe.rs`). They answer from memory. Reads that arrive while a request
//! is open share the next one (`request_coalescing.rs`).
//!
//! **Why this is safe.** Let T be the term in which this node opened its write epoch, and t the beginning of a round.
//! If a majority has not voted in a term after T when it answers, then no later leader was elected before t, because
//! its majority would share a voter with this one. So every write that was acknowledged before t belongs to a term up
//! to T. This node has applied those of earlier terms, because they come before the entry that opened its epoch. It
//! has applied those of T, because it acknowledges a write only afterwards. This also holds in these cases:
//! - **Lost leadership.** If this node loses the leadership and gets it back, its write permit still belongs
//!   to T, and a majority has voted in a later term. So the response is `Code::NotLeader` until this node has
//!   opened a new epoch.
//! - **Paused process.** Responses can be read much later. They still prove that the data was the newest at time t,
//!   which is after the read began. A request of an earlier round proves nothing for this one, so its voter is asked
//!   again.
//! - **Clocks** only limit how long a round waits. Reads that rely on clocks are an option (`leases/`).
//! - **Changed members.** A change of the voters is committed before the next one begins, and the majorities of two
//!   successive sets overlap: openraft passes through a joint set, of which it needs both majorities. The set that
//!   openraft reports can be older than the newest one in the log by one change. The first later leader was elected by
//!   one of these sets, or by one that this node has proposed after t.
//! - **Restarts.** A restarted voter knows its vote, because the vote was durable before a candidate got it. If the
//!   folder of a voter was replaced by an older copy, the voter answers after it has learnt the votes of the others
//!   (`membership/rejoin.rs`).
//!
//! **Reads on followers.** A follower asks the leader for its newest entry, and names its own newest vote in the
//! request ([`VoterAck`]). This is the response that a round would get from it, and it is from after the reads began.
//! If the two nodes are a majority, as among three voters, no round is needed.
//!
//! **Other nodes can be ahead.** They apply an entry as soon as they know that it is committed, which can be before
//! the leader has applied it. A client that has read the entry there must not read older data from the leader
//! afterwards. So the leader first applies everything that it has announced as committed ([`ReadIndex::wait_for_announced_commit`]).

use std::sync::Arc;
use std::time::Duration;

use openraft::RaftNetworkFactory;
use openraft::async_runtime::WatchReceiver;
use openraft::network::NetAppend;
use openraft::type_config::TypeConfigExt;
use tokio::sync::Mutex;

use super::leases::{LeaderView, ReadLease, ReadLeases};
use super::quorum_check::{QuorumCheck, VoterProber};
use super::request_coalescing::RequestCoalescer;
use crate::database::Database;
use crate::error::{Code, Error, Result};
use crate::raft::consensus::RaftNode;
use crate::raft::log::raft_log::RaftLog;
use crate::raft::network_adapter::AnnouncedCommitIndex;
use crate::raft::peer::PeerNetwork;
use crate::raft::types::{GroupTypeConfig, NodeId, TypeConfig, Vote};
use crate::shard::Shard;
use crate::shard::epoch::EpochWritePermit;

/// Time limit for applying entries that other nodes may have applied already.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

pub(in crate::raft) fn not_leader_error(detail: impl Into<String>) -> Error {
    Error::new(Code::NotLeader, detail)
}

/// States that a node has not voted in a term after `term`. It must be made after the reads that rely on it have
/// begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterAck {
    /// The number of the node.
    pub node: NodeId,
    /// The term of its newest vote.
    pub term: u64,
}

/// The rounds in which the other voters confirm the leadership of this node.
pub struct ReadIndex<C = TypeConfig, N = PeerNetwork>
where
    C: GroupTypeConfig,
    N: RaftNetworkFactory<C>,
{
    /// The local Raft node, whose metrics name the voters.
    node: RaftNode<C>,
    /// The Raft log, which has the newest vote of this node.
    log: RaftLog,
    /// The state machine, which has the write epoch and the applied index.
    shard: Arc<Shard>,
    /// The newest commit index that this node has sent to another node.
    announced_commit: AnnouncedCommitIndex,
    /// The read leases, if this node uses them.
    leases: Option<Arc<ReadLeases<C>>>,
    /// Time limit of a round. All later reads wait for its end.
    round_timeout: Duration,
    /// Lets concurrent reads share one round. Its result is the permit of the confirmed epoch.
    round: RequestCoalescer<EpochWritePermit>,
    /// The connections to the other voters. The running round holds the lock.
    voter_prober: Mutex<VoterProber<C, N>>,
}

impl<C, N> ReadIndex<C, N>
where
    C: GroupTypeConfig,
    N: RaftNetworkFactory<C>,
    N::Network: NetAppend<C>,
{
    /// Creates the rounds of `node`, which replicates `shard` with `log`. It was started with `announced_commit` and
    /// `leases`, and reaches the others through `network`.
    pub fn new(
        node: RaftNode<C>,
        log: RaftLog,
        database: &Database,
        announced_commit: AnnouncedCommitIndex,
        leases: Option<Arc<ReadLeases<C>>>,
        network: N,
    ) -> Self {
        // In a slow network, a response takes up to four fifths of the shortest time until an election.
        let round_timeout = Duration::from_millis(2 * node.config().election_timeout_max);
        let voter_prober = Mutex::new(VoterProber::new(network, round_timeout));
        ReadIndex {
            node,
            log,
            shard: database.shard.clone(),
            announced_commit,
            leases,
            round_timeout,
            round: RequestCoalescer::default(),
            voter_prober,
        }
    }

    /// Confirms that this node has led since it gave `permit`, so that data read between then and this call was
    /// the newest. Fails with `Code::NotLeader` if it has not, or if no majority answers in time.
    pub async fn confirm_leadership(&self, permit: EpochWritePermit) -> Result<()> {
        let confirmed_permit = self.round.join_next_round(|| async {
            let timeout_ms = self.round_timeout.as_millis();
            let result = C::timeout(self.round_timeout, self.run_round()).await;
            result.unwrap_or_else(|_| {
                Err(not_leader_error(format!("the lead was not confirmed within {timeout_ms} ms")))
            })
        });
        match confirmed_permit.await? == permit {
            true => Ok(()),
            false => Err(not_leader_error("another node may have led in the meantime")),
        }
    }

    /// Returns the newest entry that this node has applied, after it has confirmed its leadership. A node that has
    /// applied this entry has the data for all reads that began before this call, and before `ack` was made.
    pub async fn confirmed_index(&self, ack: Option<VoterAck>) -> Result<u64> {
        self.confirm_epoch_and_index(ack).await.map(|(_, applied_index)| applied_index)
    }

    /// [`ReadIndex::confirmed_index`], and the permit whose epoch is confirmed.
    async fn confirm_epoch_and_index(
        &self,
        ack: Option<VoterAck>,
    ) -> Result<(EpochWritePermit, u64)> {
        let permit =
            self.shard.write_permit().map_err(|_| not_leader_error("this node does not lead"))?;
        let applied_index = self.wait_for_announced_commit().await?;
        match ack {
            Some(ack) if self.quorum_check(permit)?.has_majority_with(ack) => {}
            _ => self.confirm_leadership(permit).await?,
        }
        Ok((permit, applied_index))
    }

    /// Announces the newest entry as committed, unless this was done before. Otherwise, a node that needs this entry
    /// for a read would have to wait until it gets the next ones (`network_adapter.rs`).
    pub async fn announce_commit(&self) {
        if self.announced_commit.index() < self.shard.snapshot().applied_index {
            // This fails only if the node has stopped.
            let _ = self.node.trigger().heartbeat().await;
        }
    }

    /// Waits until this node has applied all entries that other nodes may have applied. Returns the newest applied
    /// entry. Usually, this does not wait.
    pub async fn wait_for_announced_commit(&self) -> Result<u64> {
        let commit_index = self.announced_commit.index();
        let applied_index = || self.shard.snapshot().applied_index;
        if applied_index() >= commit_index {
            return Ok(applied_index());
        }
        let mut progress = self.node.watch_apply_progress();
        let commit_applied = progress.wait_until(move |log_id| {
            log_id.as_ref().is_some_and(|log_id| log_id.index >= commit_index)
        });
        match C::timeout(APPLY_TIMEOUT, commit_applied).await {
            Ok(Ok(_)) => Ok(applied_index()),
            _ => Err(Error::new(
                Code::Unavailable,
                format!("this node has not applied log entry {commit_index} in time; try again"),
            )),
        }
    }

    /// Returns the entry that this node needs for a linearizable read that has begun, if it has a lease.
    pub fn read_index_from_lease(&self) -> Option<u64> {
        let (lease, last_index) = self.leases.as_ref()?.valid_local_lease()?;
        let permit = self.shard.is_leader().then(|| self.shard.write_permit().ok()).flatten();
        let epoch_term = permit.and_then(|permit| self.shard.epoch().term_of_permit(permit));
        // The leader knows which entries others may have applied, so it need not wait for those that are on their way.
        Some(if epoch_term == Some(lease.term) {
            lease.start_index.max(self.announced_commit.index())
        } else {
            last_index
        })
    }

    /// [`ReadIndex::confirmed_index`] for a node that asks for a lease of this `length`. Without `ack`, this node asks
    /// itself.
    pub async fn grant_lease(
        &self,
        ack: Option<VoterAck>,
        length: Duration,
    ) -> Result<(u64, Option<ReadLease>)> {
        let (permit, applied_index) = self.confirm_epoch_and_index(ack).await?;
        let grant = || {
            let leases = self.leases.as_ref()?;
            let view = self.leader_view(permit, applied_index)?;
            leases.grant(ack.map_or(view.leader, |it| it.node), length, &view)
        };
        Ok((applied_index, grant()))
    }

    /// Renews the lease of this node while it votes, until it stops. `request_lease` asks another node that leads for
    /// a lease of the given length. Returns at once if the node uses no leases.
    pub async fn renew_lease_loop<F: Future<Output = Option<ReadLease>>>(
        &self,
        request_lease: impl Fn(Duration) -> F,
    ) {
        let Some(leases) = &self.leases else { return };
        let length = leases.lease_duration();
        loop {
            let (is_running, is_voter) = {
                let metrics = self.node.metrics();
                let metrics = metrics.borrow_watched();
                let is_voter =
                    metrics.membership_config.voter_ids().any(|voter| voter == metrics.id);
                (metrics.running_state.is_ok(), is_voter)
            };
            if !is_running {
                return;
            }
            let next_renewal = C::now() + length / 3;
            // Without a lease, reads ask the leader, and report why that fails.
            let request = async {
                match (is_voter, self.shard.is_leader()) {
                    (false, _) => None,
                    (true, true) => self.grant_lease(None, length).await.ok()?.1,
                    (true, false) => request_lease(length).await,
                }
            };
            leases.renew(request).await;
            C::sleep_until(next_renewal).await;
        }
    }

    /// Returns the group in the epoch of `permit`, unless this has ended or the voters are being changed.
    fn leader_view(&self, permit: EpochWritePermit, applied_index: u64) -> Option<LeaderView> {
        let term = self.shard.epoch().term_of_permit(permit)?;
        let metrics = self.node.metrics();
        let metrics = metrics.borrow_watched();
        let [voters] = &metrics.membership_config.get_joint_config()[..] else { return None };
        let membership_index = metrics.membership_config.log_id().as_ref().map_or(0, |it| it.index);
        Some(LeaderView {
            leader: metrics.id,
            term,
            applied_index,
            voters: voters.clone(),
            membership_index,
        })
    }

    /// Runs a round. Returns the permit whose epoch is confirmed.
    async fn run_round(&self) -> Result<EpochWritePermit> {
        let permit =
            self.shard.write_permit().map_err(|_| not_leader_error("this node does not lead"))?;
        let check = self.quorum_check(permit)?;
        self.voter_prober.lock().await.confirm(&check).await?;
        Ok(permit)
    }

    /// Returns what a round must confirm for the epoch of `permit`. Fails if this node knows that the epoch has ended.
    fn quorum_check(&self, permit: EpochWritePermit) -> Result<QuorumCheck> {
        let epoch_ended_error = || not_leader_error("another node may lead now");
        let term = self.shard.epoch().term_of_permit(permit).ok_or_else(epoch_ended_error)?;
        let (local_id, members) = {
            let metrics = self.node.metrics();
            let metrics = metrics.borrow_watched();
            if let Err(error) = &metrics.running_state {
                return Err(not_leader_error(error.to_string()));
            }
            (metrics.id, metrics.membership_config.clone())
        };
        let vote = self.log.summary().vote;
        if vote.is_some_and(|vote| vote.leader_id.term > term) {
            return Err(epoch_ended_error());
        }
        let with_address = |voter: NodeId| Some((voter, members.get_node(&voter)?.clone()));
        Ok(QuorumCheck {
            leader_vote: Vote::new_committed(term, local_id),
            voter_sets: members.get_joint_config().clone(),
            other_voters: members
                .voter_ids()
                .filter(|voter| *voter != local_id)
                .filter_map(with_address)
                .collect(),
        })
    }
}
