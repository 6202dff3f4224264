//! Signs the logs before a node stops, as a single server does when it closes its database. Only the leader can do
//! this, so the other nodes ask it.

use std::time::Duration;

use blockdb::unstable::node::members;
use blockdb::{Code, Error, Result};
use tokio::time::{sleep, timeout};

use super::{ClusterNode, POLL_INTERVAL};
use crate::tasks::run_blocking;

/// Time limit for committing the signing entry, and for storing the signatures. All nodes may be stopping at the same
/// time, and then too few are left for a majority.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the leader waits for the other nodes to learn the result. Some of them may have stopped, and clients wait
/// for the next leader meanwhile.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(250);

impl ClusterNode {
    /// Signs all logs if a majority of the nodes runs, and stores the signatures in the folder of this node.
    pub async fn sign_logs(&self) {
        let commit_result = with_timeout(STEP_TIMEOUT, self.commit_signing_entry()).await;
        if self.database.is_leader()
            && let Err(error) =
                with_timeout(ANNOUNCE_TIMEOUT, members::replicate_commit_to_peers(&self.raft_node))
                    .await
        {
            tracing::debug!(%error, "not all nodes have confirmed the last signatures");
        }
        // Store the signatures even if the commit has failed: a leader that has just stopped has signed the logs
        // before.
        let failure =
            match (with_timeout(STEP_TIMEOUT, self.store_checkpoints()).await, commit_result) {
                (Ok(0), _) => return,
                (Err(error), _) | (_, Err(error)) => error.to_string(),
                (Ok(unsigned_count), Ok(())) => format!("{unsigned_count} logs are left"),
            };
        tracing::warn!(
            failure,
            "this node stops before all logs are signed; the cluster signs them when it runs again"
        );
    }

    /// Lets the leader sign all logs, and waits until this node has applied the entry with the signatures.
    async fn commit_signing_entry(&self) -> Result<()> {
        let database = self.database.clone();
        if database.is_leader() {
            let sign = move || database.seal_and_sign_all();
            return run_blocking("signing the logs", sign).await.map(drop);
        }
        let (_, leader) = self.leader_client.leader_connection()?;
        let signing_entry_index = leader.sign_logs().await?;
        while self.applied_index() < signing_entry_index {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the number of logs whose signatures this node has not stored.
    async fn store_checkpoints(&self) -> Result<usize> {
        let database = self.database.clone();
        let deadline_us = database.host().clock.monotonic_us() + STEP_TIMEOUT.as_micros() as u64;
        members::wait_until_committed_applied(&self.raft_node).await;
        let store = move || database.store_committed_checkpoints(deadline_us);
        run_blocking("signing the logs", store).await
    }
}

async fn with_timeout<T>(limit: Duration, step: impl Future<Output = Result<T>>) -> Result<T> {
    let timeout_error = |_| Error::new(Code::Unavailable, format!("no result within {limit:?}"));
    timeout(limit, step).await.map_err(timeout_error)?
}
