//! How clients reach the cluster, and which errors they must expect.

use blockdb::{Code, Db, Error, Result, TransactionOptions};

use crate::network::connection_error;
use crate::tasks::CheckResult;
use crate::world::{NODES, Node, SimCluster};

/// Options without waits for locks. No other task runs during such a wait, so it would fail at once anyway.
pub fn no_lock_wait_options() -> TransactionOptions {
    TransactionOptions::default().lock_timeout_ms(0)
}

/// Returns the value, or `None` after an error that faults or other clients can cause.
pub fn none_if_transient<T>(result: Result<T>) -> CheckResult<Option<T>> {
    use Code::{Conflict, Deadlock, LockTimeout, NotLeader, Timeout, Unavailable};
    let expected = [Conflict, Deadlock, LockTimeout, NotLeader, Timeout, Unavailable];
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if expected.contains(&error.code()) => Ok(None),
        Err(error) => Err(format!("unexpected error {:?}: {error}", error.code())),
    }
}

/// Whether a write that has failed with this error may have had its effect.
pub fn is_outcome_unknown(error: &Error) -> bool {
    matches!(error.code(), Code::Unavailable | Code::Timeout)
}

impl SimCluster {
    /// Makes a request to a node. The client gets no answer if the node crashes meanwhile.
    pub fn request_node<T>(
        &self,
        node: u64,
        request: impl FnOnce(&Node) -> Result<T>,
    ) -> Result<T> {
        let node = self.node(node).ok_or_else(connection_error)?;
        let response = request(&node);
        if let Err(error) = &response {
            self.trace_event(format!(
                "node {} answers {:?}: {error}",
                node.process.node,
                error.code()
            ));
        }
        node.process.cluster_unless_crashed().map_or_else(|| Err(connection_error()), |_| response)
    }

    /// Makes a request to a random node.
    pub fn request_any_node<T>(&self, request: impl FnOnce(&Db) -> Result<T>) -> Result<T> {
        self.request_node(self.pick_random(&NODES), |node| request(&node.router.cluster_db()?))
    }

    /// Repeats an attempt until it succeeds.
    pub fn retry_until_ok<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> CheckResult<T> {
        let mut pause_us = 20_000;
        loop {
            if let Some(value) = none_if_transient(attempt())? {
                return Ok(value);
            }
            self.scheduler.sleep_us(self.random_below(pause_us));
            pause_us = (2 * pause_us).min(1_000_000);
        }
    }
}
