//! Signs the logs before a node stops, as a single server does when it closes its database. Only the leader can do
//! this, so the other nodes ask it.

use std::time::Duration;

use blockdb::hosting::node::members;
use blockdb::{Code, Error, Result};
use tokio::time::{sleep, timeout};

use super::{Cluster, LOOK};
use crate::tasks::blocking;

/// Time limit for committing the signing entry, and for storing the signatures. All nodes may be stopping at the same
/// time, and then too few are left for a majority.
const WITHIN: Duration = Duration::from_secs(1);
/// How long the leader waits for the other nodes to learn the result. Some of them may have stopped, and clients wait
/// for the next leader meanwhile.
const ANNOUNCED_WITHIN: Duration = Duration::from_millis(250);

impl Cluster {
    /// Signs all logs if a majority of the nodes runs, and stores the signatures in the folder of this node.
    pub async fn sign_logs(&self) {
        let agreed = within(WITHIN, self.agree()).await;
        if self.database.leads()
            && let Err(error) =
                within(ANNOUNCED_WITHIN, members::announce_committed(&self.node)).await
        {
            tracing::debug!(%error, "not all nodes have confirmed the last signatures");
        }
        // Store the signatures even if the commit has failed: a leader that has just stopped has signed the logs
        // before.
        let failure = match (within(WITHIN, self.store_notes()).await, agreed) {
            (Ok(0), _) => return,
            (Err(error), _) | (_, Err(error)) => error.to_string(),
            (Ok(left), Ok(())) => format!("{left} logs are left"),
        };
        tracing::warn!(
            failure,
            "this node stops before all logs are signed; the cluster signs them when it runs again"
        );
    }

    /// Lets the leader sign all logs, and waits until this node has applied the entry with the signatures.
    async fn agree(&self) -> Result<()> {
        let database = self.database.clone();
        if database.leads() {
            let sign = move || database.sign_all();
            return blocking("signing the logs", sign).await.map(drop);
        }
        let (_, leader) = self.way.leader()?;
        let applied = leader.sign_logs().await?;
        while self.applied() < applied {
            sleep(LOOK).await;
        }
        Ok(())
    }

    /// Returns the number of logs whose signatures this node has not stored.
    async fn store_notes(&self) -> Result<usize> {
        let database = self.database.clone();
        let deadline_us = database.host().clock.monotonic_us() + WITHIN.as_micros() as u64;
        members::apply_committed(&self.node).await;
        let store = move || database.store_agreed_notes(deadline_us);
        blocking("signing the logs", store).await
    }
}

async fn within<T>(limit: Duration, step: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| Error::new(Code::Unavailable, format!("no result within {limit:?}"));
    timeout(limit, step).await.map_err(late)?
}
