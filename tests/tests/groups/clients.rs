//! How clients reach the cluster, and which errors they must expect.

use blockdb::{Code, Db, Error, Result, TransactionOptions};

use crate::network::broken;
use crate::tasks::Checked;
use crate::world::{NODES, Node, World};

/// Options without waits for locks. No other task runs during such a wait, so it would fail at once anyway.
pub fn impatient() -> TransactionOptions {
    TransactionOptions::default().lock_timeout_ms(0)
}

/// Returns the value, or `None` after an error that faults or other clients can cause.
pub fn unless_disturbed<T>(result: Result<T>) -> Checked<Option<T>> {
    use Code::{Conflict, Deadlock, LockTimeout, NotLeader, Timeout, Unavailable};
    let expected = [Conflict, Deadlock, LockTimeout, NotLeader, Timeout, Unavailable];
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if expected.contains(&error.code()) => Ok(None),
        Err(error) => Err(format!("unexpected error {:?}: {error}", error.code())),
    }
}

/// Whether a write that has failed with this error may have had its effect.
pub fn is_unknown(error: &Error) -> bool {
    matches!(error.code(), Code::Unavailable | Code::Timeout)
}

impl World {
    /// Makes a request to a node. The client gets no answer if the node crashes meanwhile.
    pub fn ask_node<T>(&self, node: u64, request: impl FnOnce(&Node) -> Result<T>) -> Result<T> {
        let node = self.node(node).ok_or_else(broken)?;
        let answer = request(&node);
        if let Err(error) = &answer {
            self.note(format!("node {} answers {:?}: {error}", node.process.node, error.code()));
        }
        node.process.world().map_or_else(|| Err(broken()), |_| answer)
    }

    /// Makes a request to a random node.
    pub fn ask<T>(&self, request: impl FnOnce(&Db) -> Result<T>) -> Result<T> {
        self.ask_node(self.pick(&NODES), |node| request(&node.hub.cluster_db()?))
    }

    /// Repeats an attempt until it succeeds.
    pub fn persist<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> Checked<T> {
        let mut pause_us = 20_000;
        loop {
            if let Some(value) = unless_disturbed(attempt())? {
                return Ok(value);
            }
            self.tasks.sleep(self.below(pause_us));
            pause_us = (2 * pause_us).min(1_000_000);
        }
    }
}
